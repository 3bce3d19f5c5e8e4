//! The state of the whole cluster at one moment, as one user may see it. All list pages are made
//! from the latest snapshot, so that they cost the cluster nothing, however large it is.

mod groups;
mod reader;

use std::sync::Arc;
use std::time::Duration;

use ottla_client::cluster::TopicMetadata;
use ottla_common::internal_topics::{GuardedTopic, SCHEMAS};
use ottla_common::mirror::status::LinkStatus;
use ottla_common::types::TopicPartition;
use ottla_operations::losses::Losses;
use ottla_operations::rates::Rate;

use crate::connect::ConnectView;
pub(crate) use reader::SnapshotReader;

#[derive(Default)]
pub(crate) struct Snapshot {
    /// Milliseconds since 1970; 0 before the first snapshot.
    pub at_ms: i64,
    pub cluster_id: String,
    /// Whether the brokers report bytes and clients. That takes Ottla, and Describe on the cluster.
    pub has_traffic: bool,
    /// Present only if the answering broker has lost the coordinators.
    pub metadata_age: Option<Duration>,
    /// Sorted by id, with those that have replicas but are down.
    pub brokers: Vec<BrokerRow>,
    /// Sorted by name.
    pub topics: Vec<TopicRow>,
    /// Sorted by id.
    pub groups: Vec<GroupRow>,
    /// By client id, the busiest first.
    pub clients: Vec<Rate>,
    /// Empty on Kafka, and without Describe on the cluster.
    pub mirrors: Vec<LinkStatus>,
    /// `None` if the console has no Connect worker, or until the first reading has ended.
    pub connect: Option<ConnectView>,
    /// Without a URL on Kafka, without a bucket, and without Describe on the cluster.
    pub bucket: ottla_operations::bucket::BucketStatus,
    /// The controller's plans, or why they are unknown. `None` on Kafka, and without Describe on
    /// the cluster.
    pub moves: Option<Result<ottla_moves::requests::MoveReply, String>>,
    pub losses: Losses,
    pub totals: Totals,
    /// Why groups or their offsets are missing.
    pub group_warnings: Vec<String>,
}

/// Topics, partitions and records do not count the internal topics.
#[derive(Default)]
pub(crate) struct Totals {
    pub topics: usize,
    pub partitions: usize,
    /// Of all replicas.
    pub size_bytes: Option<i64>,
    pub lag: i64,
    pub flow: Flow,
}

/// Per second; `None` is unknown.
#[derive(Clone, Copy, Default)]
pub(crate) struct Flow {
    pub records_in: Option<f64>,
    pub bytes_in: Option<f64>,
    pub bytes_out: Option<f64>,
}

#[derive(Default)]
pub(crate) struct BrokerRow {
    pub id: i32,
    /// `None` if it is down.
    pub address: Option<String>,
    pub rack: Option<String>,
    pub is_controller: bool,
    pub leaders: usize,
    pub replicas: usize,
    /// Empty if they are unknown.
    pub disks: Vec<Disk>,
    pub flow: Flow,
}

#[derive(Clone)]
pub(crate) struct Disk {
    pub path: String,
    pub is_offline: bool,
    pub is_cordoned: bool,
    pub replicas: usize,
    pub log_bytes: i64,
    /// Of the file system; negative if unknown.
    pub total_bytes: i64,
    pub free_bytes: i64,
}

pub(crate) struct TopicRow {
    pub metadata: Arc<TopicMetadata>,
    /// In the order of the partitions in `metadata`.
    pub logs: Vec<LogRange>,
    /// The sum of the ranges of offsets, which compaction and markers make larger than the number
    /// of records.
    pub offsets: i64,
    /// Of one replica of each partition.
    pub size_bytes: Option<i64>,
    pub flow: Flow,
    /// Records per second, averaged over about half a minute.
    pub steady_rate: f64,
    pub offline: usize,
    pub under_replicated: usize,
    /// The groups with committed offsets, as indexes of [`Snapshot::groups`].
    pub groups: Vec<usize>,
    pub has_new_leader: bool,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct LogRange {
    pub start: Option<i64>,
    pub end: Option<i64>,
    pub size_bytes: Option<i64>,
}

#[derive(Default)]
pub(crate) struct GroupRow {
    pub id: Arc<str>,
    pub state: String,
    /// `classic`, `consumer`, `connect`, `share` and so on.
    pub kind: String,
    pub members: Option<usize>,
    /// Sorted by partition.
    pub positions: Vec<Position>,
    /// `None` if no partition's lag is known.
    pub lag: Option<i64>,
    /// The lag in time, estimated from the rate at which records arrive.
    pub behind_ms: Option<i64>,
    /// Since when the lag has not been lower than it was then, and that value.
    pub rising_since_ms: i64,
    pub rising_from: i64,
    pub state_since_ms: i64,
    pub has_rebalanced: bool,
}

pub(crate) struct Position {
    pub partition: TopicPartition,
    /// In a share group, the offset of the first unfinished record.
    pub committed: i64,
    pub log: LogRange,
    pub lag: Option<i64>,
    /// When the offset last moved, or there was nothing to read.
    pub moved_at_ms: i64,
}

impl Snapshot {
    fn topic_index(&self, name: &str) -> Option<usize> {
        self.topics.binary_search_by(|topic| topic.name().cmp(name)).ok()
    }

    pub(crate) fn topic(&self, name: &str) -> Option<&TopicRow> {
        self.topics.get(self.topic_index(name)?)
    }

    pub(crate) fn group(&self, id: &str) -> Option<&GroupRow> {
        self.groups.get(self.groups.binary_search_by(|group| (*group.id).cmp(id)).ok()?)
    }

    pub(crate) fn broker(&self, id: i32) -> Option<&BrokerRow> {
        self.brokers.iter().find(|broker| broker.id == id)
    }
}

impl BrokerRow {
    pub(crate) fn log_bytes(&self) -> Option<i64> {
        (!self.disks.is_empty()).then(|| self.disks.iter().map(|disk| disk.log_bytes).sum())
    }

    pub(crate) fn fullest_disk(&self) -> Option<f64> {
        self.disks.iter().filter_map(Disk::used_share).reduce(f64::max)
    }
}

impl Disk {
    /// From 0 to 1.
    pub(crate) fn used_share(&self) -> Option<f64> {
        let is_known = self.total_bytes > 0 && self.free_bytes >= 0;
        is_known.then(|| 1.0 - self.free_bytes as f64 / self.total_bytes as f64)
    }
}

impl TopicRow {
    pub(crate) fn name(&self) -> &str {
        &self.metadata.name
    }

    /// Whether the cluster keeps its own state in the topic.
    pub(crate) fn is_guarded(&self) -> bool {
        self.metadata.is_internal || GuardedTopic::named(self.name(), SCHEMAS).is_some()
    }

    /// Also the topics of registries and connectors, which begin with an underscore by custom.
    pub(crate) fn is_internal(&self) -> bool {
        self.metadata.is_internal || self.name().as_bytes().first() == Some(&b'_')
    }

    pub(crate) fn replication_factor(&self) -> usize {
        self.metadata.partitions.first().map_or(0, |partition| partition.replicas.len())
    }

    /// Partitions are numbered from 0 without gaps.
    fn log_mut(&mut self, partition: i32) -> Option<&mut LogRange> {
        self.logs.get_mut(usize::try_from(partition).ok()?)
    }
}

impl LogRange {
    pub(crate) fn offsets(self) -> Option<i64> {
        Some((self.end? - self.start?).max(0))
    }
}

impl GroupRow {
    /// The topics with committed offsets, sorted.
    pub(crate) fn topics(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.positions.iter().map(|at| &*at.partition.topic).collect();
        names.dedup();
        names
    }

    pub(crate) fn is_share_group(&self) -> bool {
        self.kind == "share"
    }

    /// Whether it is a streams group whose topology does not fit the topics.
    pub(crate) fn is_not_ready(&self) -> bool {
        self.state == "NotReady"
    }

    pub(crate) fn is_rebalancing(&self) -> bool {
        let states = ["PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling"];
        states.contains(&self.state.as_str())
    }
}
