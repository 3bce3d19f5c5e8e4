//! What a broker says about its bucket, for `ottla bucket status`, the console and `ottla why`. It
//! travels as JSON in a tagged field of DescribeCluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BucketReport {
    /// `bucket.url`; `None` if the broker has no bucket.
    pub url: Option<String>,
    pub backs_up: bool,
    /// The bucket has all records that this broker's partitions had committed so long ago. `None`
    /// if it has not had that since the broker's start.
    pub backup_age_ms: Option<u64>,
    /// The same for the cluster's metadata. Only the controller knows it.
    pub metadata_age_ms: Option<u64>,
    pub is_controller: bool,
    /// Since the broker's start. A backup that was never complete is at least so old.
    pub running_ms: u64,
    /// Of the whole cluster; no report has them. Only the controller counts them.
    pub leaderless_partitions: usize,
    /// Why uploads, reads or deletions fail.
    pub problems: Vec<String>,
    /// This broker's partitions, summed by topic.
    pub topics: BTreeMap<String, TopicTiers>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicTiers {
    pub is_tiered: bool,
    /// Those that are led.
    pub partitions: u32,
    /// On the leaders' disks.
    pub local_bytes: u64,
    pub remote_bytes: u64,
    /// On the leaders' disks, and in no manifest yet.
    pub upload_lag_bytes: u64,
    /// The leaders and followers that have some records only in the bucket.
    pub evicted_replicas: u32,
    /// Those on brokers that are down. Only the controller counts them.
    pub unknown_replicas: u32,
}

impl TopicTiers {
    pub fn add(&mut self, other: Self) {
        self.is_tiered |= other.is_tiered;
        self.partitions = self.partitions.saturating_add(other.partitions);
        self.local_bytes = self.local_bytes.saturating_add(other.local_bytes);
        self.remote_bytes = self.remote_bytes.saturating_add(other.remote_bytes);
        self.upload_lag_bytes = self.upload_lag_bytes.saturating_add(other.upload_lag_bytes);
        self.evicted_replicas = self.evicted_replicas.saturating_add(other.evicted_replicas);
        self.unknown_replicas = self.unknown_replicas.saturating_add(other.unknown_replicas);
    }
}
