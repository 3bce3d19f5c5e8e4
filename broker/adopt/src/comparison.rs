//! Compares what the brokers serve with what Kafka left: the start of each partition, its end, and
//! the checksum of its last batch. What clients have deleted since is left out.

use anyhow::{Context as _, bail};
use ottla_common::cluster_tree::{AdoptionPhase, DeletedTopic, RequestedStart, TrashedTopic};
use ottla_common::coordination::client::Client;
use ottla_common::types::TopicId;
use serde::{Deserialize, Serialize};

pub use crate::folders::survey::LastBatch;
use crate::state::State;
use crate::tree::TreeCopy;

pub(crate) const DOCUMENT: &str = "logs";

/// A partition as Kafka left it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptedLog {
    pub topic: String,
    /// `None` if an earlier version has adopted the cluster.
    #[serde(default)]
    pub topic_id: Option<TopicId>,
    pub partition: i32,
    /// Replicas delete old segments independently, so each has its own start.
    pub starts: Vec<i64>,
    pub end: i64,
    /// `None` if there are no records.
    pub last: Option<LastBatch>,
    /// Clients have deleted the records before this offset since.
    #[serde(skip)]
    pub requested_start: i64,
}

/// What the brokers must still serve.
#[derive(Debug)]
pub struct AdoptedLogs {
    pub cluster_id: String,
    pub logs: Vec<AdoptedLog>,
    /// The number of other partitions: clients have deleted all that Kafka left of them.
    pub deleted: usize,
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
        let is_requested = |old: &i64| (*old..=self.requested_start).contains(&start);
        if !self.starts.contains(&start) && !self.starts.iter().any(is_requested) {
            return Some(format!("starts at {start}, and started at {:?}", self.starts));
        }
        if end < self.end {
            return Some(format!("ends at {end}, and ended at {}", self.end));
        }
        let last = self.last.filter(|last| Some(last.crc) != crc)?;
        Some(format!("has another batch at offset {}", last.last_offset))
    }
}

pub async fn adopted_logs(client: &Client) -> anyhow::Result<AdoptedLogs> {
    let tree = TreeCopy::read(client).await?;
    let state = State::required(&tree, client)?;
    if !matches!(state.phase, AdoptionPhase::Held | AdoptionPhase::Confirmed) {
        bail!("there is nothing to compare; see \"ottla adopt status\"");
    }
    let all: Vec<AdoptedLog> =
        tree.document(DOCUMENT)?.context("the znode /adoption/logs is missing or hidden")?;
    let count = all.len();
    let logs = not_deleted(all, &tree);
    Ok(AdoptedLogs { cluster_id: state.cluster_id, deleted: count - logs.len(), logs })
}

/// A note that cannot be read explains nothing.
pub(crate) fn not_deleted(logs: Vec<AdoptedLog>, tree: &TreeCopy) -> Vec<AdoptedLog> {
    let is_deleted = |id: TopicId| {
        [DeletedTopic::path(id), TrashedTopic::path(id)]
            .iter()
            .any(|it| tree.znodes.contains_key(it))
    };
    let kept = logs.into_iter().filter_map(|mut log| {
        let note = tree.znodes.get(&RequestedStart::path(&log.topic, log.partition));
        let note = note.and_then(|data| RequestedStart::decode(data).ok());
        log.requested_start = note.map_or(0, |note| note.offset);
        log.last = log.last.filter(|last| last.last_offset >= log.requested_start);
        let is_emptied = note.is_some_and(|note| note.offset >= log.end);
        (!is_emptied && !log.topic_id.is_some_and(is_deleted)).then_some(log)
    });
    kept.collect()
}
