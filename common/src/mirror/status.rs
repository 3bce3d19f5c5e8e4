//! What brokers report about links and their topics. Offsets named `end` are exclusive.

use serde::{Deserialize, Serialize};

use super::comparison::Mismatch;
use super::{CutRecords, LinkSettings, MirrorState, StopReason};
use crate::types::{BrokerId, TopicId};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkStatus {
    pub name: String,
    /// With redacted properties.
    pub settings: LinkSettings,
    pub source_cluster_id: String,
    pub is_paused: bool,
    /// The time since the source last answered, on the broker that has waited longest.
    pub source_silence_ms: u64,
    /// The time since group offsets were last copied, on the broker that has waited longest.
    pub offsets_age_ms: Option<u64>,
    /// The groups whose offsets are copied.
    pub groups: Vec<MirroredGroup>,
    /// Sorted by name.
    pub topics: Vec<MirrorTopicStatus>,
    /// What does not work at the moment, in sentences.
    pub problems: Vec<String>,
    /// All that is not known to be equal, with the problems. `None` in the answer to `List`, and
    /// from a broker of a version that does not compare.
    pub mismatches: Option<Vec<Mismatch>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirroredGroup {
    pub name: String,
    /// Members cannot join here while this is so.
    pub has_members_at_source: bool,
    /// Offsets are not copied while this is so.
    pub has_members_here: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorTopicStatus {
    pub name: String,
    pub id: TopicId,
    pub state: MirrorState,
    /// The first leader epoch in which this cluster has written the topic itself.
    pub own_epoch: Option<i32>,
    /// Whether the topic is open, and the source is in turn a mirror of it.
    pub is_copied_back: bool,
    pub partition_count: usize,
    /// Partitions without a report from a leader, or whose end at the source is not known.
    pub unknown_partitions: usize,
    /// The sum of [`MirrorPartitionStatus::lag`].
    pub lag: u64,
    /// The sum of [`MirrorPartitionStatus::deleted_offsets`].
    pub deleted_offsets: u64,
    /// The offsets between the start and the end of the source's partitions, for a progress bar.
    pub source_records: u64,
    /// Copied per second, over the last few seconds.
    pub bytes_per_second: u64,
    pub records_per_second: u64,
    /// How fast the source's ends advance. The lag shrinks by the difference of the two rates.
    pub source_records_per_second: u64,
    pub stopped: Vec<StoppedPartition>,
    /// The producers that have written to the source directly in the last five minutes.
    pub direct_producers: Vec<DirectProducer>,
    /// Only if they were asked for.
    pub partitions: Vec<MirrorPartitionStatus>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoppedPartition {
    /// `None` for all partitions of the topic.
    pub partition: Option<i32>,
    pub reason: StopReason,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorPartitionStatus {
    pub partition: i32,
    /// `None` if no leader has reported; the offsets are then 0.
    pub leader: Option<BrokerId>,
    pub start_offset: i64,
    /// The high watermark. In an open topic: the offset at which copying has ended.
    pub end_offset: i64,
    pub source_start_offset: Option<i64>,
    pub source_end_offset: Option<i64>,
    /// The age of `source_end_offset`.
    pub source_age_ms: Option<u64>,
    /// The offsets before the copy's start that the source has, unless they have expired there.
    pub deleted_offsets: u64,
    /// The last cut that a reversal or a request to copy again has made.
    pub cut: Option<CutRecords>,
}

impl MirrorPartitionStatus {
    /// The offsets that the source has and this cluster lacks. In an open topic they stay missing.
    pub fn lag(&self) -> Option<u64> {
        let first = self.end_offset.max(self.source_start_offset.unwrap_or(0));
        Some(u64::try_from(self.source_end_offset?.saturating_sub(first)).unwrap_or(0))
    }
}

/// A producer whose batches have reached the source without passing through this cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectProducer {
    /// -1 stands for all producers that are not idempotent.
    pub producer_id: i64,
    pub is_transactional: bool,
    pub records: u64,
    /// The time since its last batch was copied.
    pub idle_ms: u64,
    /// The timestamp of its last batch.
    pub last_timestamp_ms: i64,
}

/// A topic that was promoted or has failed over.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OpenedTopic {
    pub name: String,
    /// What the source has from each partition's `end_offset` on is missing here: certainly up to
    /// `source_end_offset`, and whatever it took in the last `source_age_ms`.
    pub partitions: Vec<MirrorPartitionStatus>,
    pub aborted: Vec<AbortedTransaction>,
    pub clamped: Vec<ClampedOffset>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AbortedTransaction {
    pub partition: i32,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub first_offset: i64,
    /// The partitions, as `topic-partition`, to which the source's marker of this transaction, or
    /// of a later one of its producer, was copied. If it committed, it is only partly visible.
    pub ended_in: Vec<String>,
}

/// A committed offset that was beyond the end of the copy, and was set back to that end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClampedOffset {
    pub group: String,
    pub partition: i32,
    pub from: i64,
    pub to: i64,
}
