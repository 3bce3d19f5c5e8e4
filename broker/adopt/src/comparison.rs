//! Compares what the brokers serve with what Kafka left: the start of each partition, its end, and
//! the checksum of its last batch.

use anyhow::{Context as _, bail};
use ottla_common::cluster_tree::AdoptionPhase;
use ottla_common::coordination::client::Client;
use serde::{Deserialize, Serialize};

pub use crate::folders::survey::LastBatch;
use crate::state::State;
use crate::tree::TreeCopy;

pub(crate) const DOCUMENT: &str = "logs";

/// A partition as Kafka left it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptedLog {
    pub topic: String,
    pub partition: i32,
    /// Replicas delete old segments independently, so each has its own start.
    pub starts: Vec<i64>,
    pub end: i64,
    /// `None` if there are no records.
    pub last: Option<LastBatch>,
}

/// What a partition's leader serves now.
#[derive(Clone, Copy, Debug)]
pub struct ServedLog {
    pub start: i64,
    /// The high watermark.
    pub end: i64,
    /// The checksum of the batch at the offset of [`AdoptedLog::last`].
    pub crc: Option<u32>,
}

impl AdoptedLog {
    /// What is wrong, if anything. Records that were written since are no difference.
    pub fn difference(&self, served: ServedLog) -> Option<String> {
        let ServedLog { start, end, crc } = served;
        if !self.starts.contains(&start) {
            return Some(format!("starts at {start}, and started at {:?}", self.starts));
        }
        if end < self.end {
            return Some(format!("ends at {end}, and ended at {}", self.end));
        }
        let last = self.last.filter(|last| Some(last.crc) != crc)?;
        Some(format!("has another batch at offset {}", last.last_offset))
    }
}

/// The cluster's ID, and its partitions at the adoption.
pub async fn adopted_logs(client: &Client) -> anyhow::Result<(String, Vec<AdoptedLog>)> {
    let tree = TreeCopy::read(client).await?;
    let state = State::required(&tree, client)?;
    if !matches!(state.phase, AdoptionPhase::Held | AdoptionPhase::Confirmed) {
        bail!("there is nothing to compare; see \"ottla adopt status\"");
    }
    let logs = tree.document(DOCUMENT)?.context("the znode /adoption/logs is missing or hidden")?;
    Ok((state.cluster_id, logs))
}
