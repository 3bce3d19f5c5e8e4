//! What `ottla topics scrub` asks a broker, and what a broker reports about damage.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ScrubRequest {
    pub topic: String,
    /// Starts a scrub of the broker's replicas, unless one of this topic is running.
    pub starts: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ScrubReport {
    /// `None` if no scrub of the topic was requested since the broker started.
    pub progress: Option<ScrubProgress>,
    /// Some of the damage that is not repaired.
    pub damage: Vec<DamageReport>,
    /// A repair, or the check that follows it, is under way.
    pub is_repairing: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ScrubProgress {
    pub total_bytes: u64,
    pub checked_bytes: u64,
    /// Those of them that could not be compared with another replica, although there is one.
    pub uncompared_bytes: u64,
    pub damaged_ranges: usize,
    /// In segments.
    pub rebuilt_indexes: usize,
    /// Sentences about some of the replicas that were not checked, or have lost records.
    pub failures: Vec<String>,
    pub is_finished: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DamageReport {
    pub topic: String,
    pub partition: i32,
    pub file: String,
    pub first_offset: i64,
    pub last_offset: i64,
    /// Why the last repair has failed.
    pub obstacle: Option<String>,
    /// No replica has an intact copy.
    pub is_beyond_repair: bool,
}

impl DamageReport {
    /// Without a capital or a full stop.
    pub fn sentence(&self, broker: i32) -> String {
        let Self { topic, partition, file, first_offset, last_offset, obstacle, .. } = self;
        let state = obstacle.as_deref().unwrap_or("it is being repaired");
        format!(
            "{topic}-{partition} is damaged on broker {broker} at offsets {first_offset} to \
             {last_offset} in {file}; {state}"
        )
    }
}
