//! Everything that a diagnosis looks at, and the measures that several causes share. Times are ages
//! in milliseconds.

use std::collections::BTreeMap;

use ottla_common::mirror::status::LinkStatus;
use ottla_common::types::TopicPartition;
use ottla_diagnostics::losses::{HoldWarning, LossReport};
use ottla_diagnostics::report::{
    ClientName, ClusterEvent, CoordinatorReport, DirReport, FlowReport, GroupReport, HistoryReport,
    IncidentReport, Point, ReplicaReport,
};
use ottla_diagnostics::series::Growth;

use super::answer::{Fact, RecordAddress, Subject};
use super::words;
use ottla_client::admin::Topology;

/// The shortest time over which a rate is measured, if there is that much history.
const RATE_WINDOW_MIN_MS: u64 = 5000;

#[derive(Debug, Default)]
pub(super) struct Evidence {
    pub subject: Subject,
    /// Milliseconds since 1970.
    pub now_ms: i64,
    pub patience_ms: u64,
    /// Why the subject itself could not be looked at; it follows "because".
    pub obstacle: Option<String>,
    /// The running brokers.
    pub brokers: BTreeMap<i32, BrokerEvidence>,
    /// Those that the subject depends on.
    pub partitions: Vec<PartitionEvidence>,
    pub group: GroupEvidence,
    /// Of all brokers, the latest first.
    pub incidents: Vec<IncidentReport>,
    /// From the broker with the longest uptime, the oldest first.
    pub events: Vec<ClusterEvent>,
    /// Of all brokers. If the subject is a group, only those for it.
    pub holds: Vec<HoldWarning>,
    pub mirrors: Vec<LinkStatus>,
    pub moves: ottla_moves::requests::MoveReply,
    pub bucket: crate::bucket::BucketStatus,
    /// Those that are silent or stalled.
    pub coordinators: Vec<CoordinatorReport>,
    /// The subject's configs that cannot take effect; for the cluster, those of the brokers.
    pub ineffective: Vec<crate::ineffective::Ineffective>,
    pub blind_spots: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct BrokerEvidence {
    pub address: String,
    /// Why it did not answer.
    pub failure: Option<String>,
    /// Whether connecting to its address failed.
    pub is_unreachable: bool,
    /// For how long it has been without the coordinators.
    pub isolated_ms: Option<u64>,
    /// Without the parts that have a place of their own in the evidence.
    pub history: Option<HistoryReport>,
    pub dirs: Vec<DirReport>,
}

#[derive(Debug, Default)]
pub(super) struct GroupEvidence {
    pub members: Vec<ClientName>,
    /// Whether a rebalance was under way at every look.
    pub is_rebalancing: bool,
    /// Without the commits, which the partitions have.
    pub history: GroupReport,
    /// As its coordinator last found them.
    pub losses: LossReport,
    /// Of a share group.
    pub queue: Option<QueueEvidence>,
    /// Of a streams group in the state NotReady.
    pub not_ready: Option<TopologyEvidence>,
}

/// What holds records of a share group back.
#[derive(Debug, Default)]
pub(super) struct QueueEvidence {
    pub delay_header: Option<String>,
    pub backoff_ms: Option<u64>,
    pub is_ordered_by_key: bool,
    /// How far delivery may run ahead of the first unfinished record, if that is limited.
    pub window: Option<i64>,
}

#[derive(Debug, Default)]
pub(super) struct TopologyEvidence {
    pub topology: Topology,
    /// Of those of its topics that exist.
    pub partition_counts: BTreeMap<String, usize>,
}

#[derive(Debug, Default)]
pub(super) struct PartitionEvidence {
    pub topic: String,
    pub partition: i32,
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
    pub is_reassigned: bool,
    pub min_in_sync: Option<usize>,
    /// `None` if nothing is deleted by age.
    pub retention_ms: Option<u64>,
    pub has_size_limit: bool,
    /// Whether `retention.groups` names the group, so that age deletes nothing that it needs.
    pub waits_for_group: bool,
    pub start: Option<i64>,
    pub last_stable: Option<i64>,
    /// The high watermark over time; empty if it is unknown.
    pub ends: Vec<Point>,
    /// By broker.
    pub reports: BTreeMap<i32, ReplicaReport>,
    pub transaction: Option<TransactionEvidence>,

    /// The group's committed offset over time, or the start offset of a share group.
    pub commits: Vec<Point>,
    /// The records from that start offset on that the share group has not finished.
    pub unfinished: Option<i64>,
    /// For how long an offset of the group has waited in an open transaction.
    pub pending_ms: Option<u64>,
    pub owner: Option<ClientName>,
    /// Whether nothing but markers and aborted records follow the committed offset.
    pub has_only_markers: bool,
    pub sample: Option<Sample>,
}

/// The oldest transaction that is open in a partition.
#[derive(Debug, Default)]
pub(super) struct TransactionEvidence {
    pub producer_id: i64,
    pub id: Option<String>,
    pub age_ms: Option<u64>,
    pub timeout_ms: Option<u64>,
}

/// A look at the records from an offset on.
#[derive(Debug, Default)]
pub(super) struct Sample {
    pub from: i64,
    /// The offset of the first record. Markers and compaction leave offsets without one.
    pub first_offset: Option<i64>,
    pub count: usize,
    /// By the timestamp of the first record.
    pub age_ms: Option<u64>,
    /// The time in the first record's delay header, in milliseconds since 1970.
    pub due_at_ms: Option<i64>,
    /// The most frequent first.
    pub keys: Vec<(String, usize)>,
    /// One of the first records that is unlike the others, and how.
    pub odd: Option<(i64, String)>,
}

impl Evidence {
    /// Evidence about the past.
    pub(super) fn fact(&self, ago_ms: u64, text: String) -> Fact {
        Fact { at_ms: Some(self.now_ms.saturating_sub_unsigned(ago_ms)), text }
    }

    /// For how long something that should take a moment may stand still.
    pub(super) fn short_patience_ms(&self) -> u64 {
        self.patience_ms / 6
    }

    pub(super) fn rate_window_ms(&self) -> u64 {
        self.patience_ms.max(RATE_WINDOW_MIN_MS)
    }

    pub(super) fn group_name(&self) -> Option<&str> {
        if let Subject::Group(name) = &self.subject { Some(name) } else { None }
    }

    pub(super) fn select(
        &self,
        test: &dyn Fn(&PartitionEvidence) -> bool,
    ) -> Vec<&PartitionEvidence> {
        self.partitions.iter().filter(|partition| test(partition)).collect()
    }

    /// Whether the subject depends on this broker.
    pub(super) fn depends_on(&self, broker: i32) -> bool {
        self.subject == Subject::Cluster
            || self.partitions.iter().any(|partition| partition.replicas.contains(&broker))
    }

    /// Whether a client is or was a member of the group. A fetch names no group, so the client ID
    /// and the host have to do.
    pub(super) fn is_member(&self, client: &ClientName) -> bool {
        let former = self.group.history.events.iter().map(|event| &event.client);
        self.group.members.iter().chain(former).any(|member| is_same(member, client))
    }

    /// The offset up to which the group has finished with a partition: the committed one, or else
    /// where its owner began, or else the start of a log that its owner has never fetched.
    pub(super) fn position(&self, partition: &PartitionEvidence) -> Option<i64> {
        partition.committed().or_else(|| {
            partition.owner.as_ref()?;
            let own = partition.readers().filter(|flow| self.is_member(&flow.client));
            let began = own.min_by_key(|flow| flow.last_ago_ms).map(|flow| flow.first_offset);
            began.max(partition.start).filter(|_| began.is_some() || self.sees_readers(partition))
        })
    }

    /// The offsets between the group's position and the end.
    pub(super) fn lag(&self, partition: &PartitionEvidence) -> i64 {
        let position = self.position(partition).map(|at| at.max(partition.start.unwrap_or(0)));
        let lag = partition.end().zip(position).map_or(0, |(end, at)| end.saturating_sub(at));
        let lag = lag.min(partition.unfinished.unwrap_or(i64::MAX));
        if partition.has_only_markers { 0 } else { lag.max(0) }
    }

    /// For at least how long the group's next record has waited.
    pub(super) fn waited_ms(&self, partition: &PartitionEvidence) -> u64 {
        let position = self.position(partition).filter(|_| self.lag(partition) > 0);
        let Some(position) = position else { return 0 };
        // Producers choose timestamps, so they count only where the history ends.
        let sample = partition.sample.as_ref().filter(|it| it.from >= position);
        let due_at_ms = sample.and_then(|it| it.due_at_ms);
        let sample = sample.filter(|_| !partition.remembers(position));
        let waited_ms =
            partition.visible_ms(position).max(sample.and_then(|it| it.age_ms).unwrap_or(0));
        // A delayed record waits for its group only once it is due.
        let due_ms = |at_ms: i64| u64::try_from(self.now_ms.saturating_sub(at_ms)).unwrap_or(0);
        waited_ms.min(due_at_ms.map_or(u64::MAX, due_ms))
    }

    /// The partitions in which the group is behind, the worst first.
    pub(super) fn overdue(&self) -> Vec<&PartitionEvidence> {
        let mut overdue = self.select(&|it| self.waited_ms(it) >= self.patience_ms.max(1));
        overdue.sort_by_cached_key(|partition| std::cmp::Reverse(self.lag(partition)));
        overdue
    }

    /// Whether the group's committed offset is known to have changed lately.
    pub(super) fn is_moving(&self, partition: &PartitionEvidence) -> bool {
        let latest_ms = partition.commits.last().map_or(u64::MAX, |last| last.ago_ms);
        partition.commits.len() > 1 && latest_ms < self.patience_ms
    }

    /// Whether a member that fetched this partition lately would be among its readers.
    pub(super) fn sees_readers(&self, partition: &PartitionEvidence) -> bool {
        let mut running = partition.replicas.iter().filter(|id| self.brokers.contains_key(id));
        let history = |id: &i32| self.brokers.get(id).and_then(|broker| broker.history.as_ref());
        let leader = partition.leader.as_ref().and_then(history);
        leader.is_some_and(|leader| leader.uptime_ms >= self.patience_ms)
            && running.all(|id| {
                history(id).is_some_and(|history| history.is_privileged)
                    && partition.reports.get(id).is_some_and(|report| !report.is_crowded)
            })
    }

    /// For how long the last stable offset has been held back, as far as is known.
    pub(super) fn unstable_ms(&self, partition: &PartitionEvidence) -> u64 {
        let Some(stable) = partition.last_stable.filter(|_| partition.is_unstable()) else {
            return 0;
        };
        let age_ms = partition.transaction.as_ref().and_then(|transaction| transaction.age_ms);
        partition.visible_ms(stable).max(age_ms.unwrap_or(0))
    }

    /// The share of its topic's recent records that a partition got, if that is at least four
    /// times what the others got on average, over at least `amount_min` records.
    pub(super) fn hot_share(&self, partition: &PartitionEvidence, amount_min: f64) -> Option<f64> {
        let appended = |it: &PartitionEvidence| Growth::of(&it.ends, self.rate_window_ms()).amount;
        let own = appended(partition);
        if own < amount_min {
            return None;
        }
        let all = self.select(&|it| it.topic == partition.topic);
        let total: f64 = all.iter().map(|it| appended(it)).sum();
        let average = (total - own) / (all.len() as f64 - 1.0);
        (all.len() > 1 && own >= 4.0 * average).then(|| own / total)
    }
}

impl PartitionEvidence {
    pub(super) fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }

    pub(super) fn key(&self) -> TopicPartition {
        TopicPartition::new(self.topic.as_str(), self.partition)
    }

    pub(super) fn record(&self, offset: i64) -> Option<RecordAddress> {
        Some(RecordAddress { topic: self.topic.clone(), partition: self.partition, offset })
    }

    pub(super) fn end(&self) -> Option<i64> {
        self.ends.last().map(|point| point.value)
    }

    pub(super) fn committed(&self) -> Option<i64> {
        self.commits.last().map(|point| point.value)
    }

    /// For at least how long the committed offset has not changed. `None` if there is none.
    pub(super) fn still_ms(&self) -> Option<u64> {
        self.commits.last().map(|point| point.ago_ms)
    }

    pub(super) fn is_unstable(&self) -> bool {
        self.last_stable.is_some() && self.last_stable < self.end()
    }

    /// For at least how long consumers have been able to read this offset.
    pub(super) fn visible_ms(&self, offset: i64) -> u64 {
        self.ends.iter().find(|end| end.value > offset).map_or(0, |end| end.ago_ms)
    }

    /// Whether the history reaches back to before this offset was appended.
    pub(super) fn remembers(&self, offset: i64) -> bool {
        self.ends.first().is_some_and(|oldest| oldest.value <= offset)
    }

    pub(super) fn readers(&self) -> impl Iterator<Item = &FlowReport> {
        self.reports.values().flat_map(|report| &report.readers)
    }

    pub(super) fn writers(&self) -> impl Iterator<Item = &FlowReport> {
        self.reports.values().flat_map(|report| &report.writers)
    }
}

/// Compares client ID and host: a group's description has no principals.
pub(super) fn is_same(one: &ClientName, other: &ClientName) -> bool {
    one.id == other.id && one.host == other.host
}

pub(super) fn names(partitions: &[&PartitionEvidence]) -> String {
    words::list(&partitions.iter().map(|partition| partition.name()).collect::<Vec<_>>())
}
