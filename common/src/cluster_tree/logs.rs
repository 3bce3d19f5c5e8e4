//! The znodes in which brokers describe their logs, so that the most complete one is elected.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{PartitionState, codec, decode, encode};
use crate::types::{BrokerEpoch, BrokerId, TopicId, Uuid};

/// Where a log ends. Of two logs of a partition, the greater one is the more complete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPosition {
    /// The leader epoch of the last record; -1 if there is none.
    pub epoch: i32,
    /// The offset after the last record.
    pub offset: i64,
}

/// What has happened to a replica since it was last in sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogHistory {
    /// Its broker has been running.
    Running,
    /// Its broker was stopped cleanly.
    Closed,
    /// Its broker crashed or lost its power.
    Recovered,
    /// It is newer than the tree, so the partition's ISR may be outdated.
    AheadOfTree,
}

/// A replica that has no leader, or none that it reaches. Its log cannot change meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedLog {
    /// The partition's leader epoch. The report is void in any other.
    pub leader_epoch: i32,
    pub end: LogPosition,
    /// The first offset of the epoch in `end`.
    pub epoch_start: i64,
    pub history: LogHistory,
    /// The first offset that the log is known to have lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_from: Option<i64>,
    /// Only the last batch has the epoch in `end`, and no checksum covers that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_epoch_unconfirmed: bool,
}

/// A page of what a broker has to say about its logs. Usually there is nothing, and no node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogReport {
    /// The registration for which `logs` holds; -1 before the broker has registered.
    pub broker_epoch: BrokerEpoch,
    /// By topic and partition number.
    pub logs: BTreeMap<TopicId, BTreeMap<i32, ReportedLog>>,
    /// Topics of which it has logs, and which the tree neither contains nor shows as deleted.
    #[serde(default)]
    pub missing_topics: BTreeSet<String>,
}

impl LogReport {
    pub const PARENT: &str = "/brokers/logs";

    pub fn path(broker_id: BrokerId, page: u32) -> String {
        format!("{}/{broker_id}-{page}", Self::PARENT)
    }

    /// The broker and the page in the name of a node.
    pub(super) fn parse_name(name: &str) -> Option<(BrokerId, u32)> {
        let (broker_id, page) = name.split_once('-')?;
        Some((BrokerId(broker_id.parse().ok()?), page.parse().ok()?))
    }

    codec!(encode, decode);
}

/// The log that a partition's last in-sync replica has lost. A replica that turns out to have it
/// becomes the ISR.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedLog {
    /// The partition's leader epoch. The node is void in any other.
    pub leader_epoch: i32,
    /// The log directories that may hold it, with their last generations.
    pub directories: BTreeMap<Uuid, i64>,
    /// Where it ended, if its broker was stopped cleanly.
    pub end: Option<LogPosition>,
}

impl AwaitedLog {
    pub fn path(topic: &str, partition: i32) -> String {
        format!("{}/awaited", PartitionState::partition_path(topic, partition))
    }

    codec!(encode, decode);
}
