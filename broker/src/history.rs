//! What the broker remembers of the last minutes, for `ottla why`. Handlers note what clients do,
//! `sampling` adds offsets, sizes and changes of the cluster, and DescribeCluster hands it out.
//!
//! All of it is in memory, and bounded by [`ottla_diagnostics::limits`].

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};

use dashmap::DashMap;
use ottla_common::clock::monotonic_ms;
use ottla_common::types::TopicId;
use ottla_diagnostics::age_ms;
use ottla_diagnostics::flows::{Flows, Transfer, Visitor};
use ottla_diagnostics::incidents::{Incident, Incidents};
use ottla_diagnostics::limits::{CLUSTER_EVENTS_MAX, HISTORY_MS};
use ottla_diagnostics::report::{ClientName, ClusterChange, ClusterEvent, IncidentReport};
use ottla_diagnostics::series::Series;
use parking_lot::Mutex;

/// How often a connection's fetches that return nothing are noted.
const IDLE_FETCH_INTERVAL_MS: u64 = 1000;

/// The clock of the history.
pub(crate) fn now_ms() -> i64 {
    i64::try_from(monotonic_ms()).unwrap_or(i64::MAX)
}

/// A connection's part in the history.
#[derive(Debug, Default)]
pub(crate) struct ConnectionTrace {
    visitor: OnceLock<Arc<Visitor>>,
    /// A bit for each [`Milestone`] that the connection has reached.
    milestones: AtomicU8,
    next_idle_fetch_ms: AtomicI64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Milestone {
    Bootstrapped = 1,
    Worked = 2,
}

impl ConnectionTrace {
    pub(crate) fn visitor(&self, name: impl FnOnce() -> ClientName) -> &Arc<Visitor> {
        self.visitor.get_or_init(|| Visitor::new(name()))
    }

    /// The client, if it has sent a request after its login.
    pub(crate) fn name(&self) -> Option<&ClientName> {
        self.visitor.get().map(|visitor| &visitor.name)
    }

    /// Returns true the first time.
    pub(crate) fn reach(&self, milestone: Milestone) -> bool {
        let bit = milestone as u8;
        self.milestones.load(Ordering::Relaxed) & bit == 0
            && self.milestones.fetch_or(bit, Ordering::Relaxed) & bit == 0
    }

    /// Whether this fetch should also note the partitions for which it has no records.
    pub(crate) fn notes_idle_fetch(&self, now_ms: i64) -> bool {
        let is_due = now_ms >= self.next_idle_fetch_ms.load(Ordering::Relaxed);
        if is_due {
            let next_ms = now_ms.saturating_add_unsigned(IDLE_FETCH_INTERVAL_MS);
            self.next_idle_fetch_ms.store(next_ms, Ordering::Relaxed);
        }
        is_due
    }
}

impl Drop for ConnectionTrace {
    fn drop(&mut self) {
        if let Some(visitor) = self.visitor.get() {
            visitor.disconnect();
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ReplicaKey {
    pub topic_id: TopicId,
    pub partition: i32,
}

/// Records that a leader has and that are not committed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UncommittedTail {
    pub since_ms: i64,
    pub end_offset: i64,
}

#[derive(Debug, Default)]
pub(crate) struct ReplicaHistory {
    pub high_watermarks: Series,
    pub sizes: Series,
    pub uncommitted: Option<UncommittedTail>,
    pub readers: Flows,
    pub writers: Flows,
}

/// The number of syncs, and the sum of their durations in milliseconds.
#[derive(Debug, Default)]
pub(crate) struct SyncHistory {
    pub count: Series,
    pub total_ms: Series,
}

#[derive(Debug)]
pub(crate) struct NotedChange {
    pub at_ms: i64,
    pub change: ClusterChange,
    pub broker: i32,
    /// `None` for changes of brokers.
    pub topic: Option<Arc<str>>,
    pub partition: i32,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    pub replicas: DashMap<ReplicaKey, ReplicaHistory>,
    pub syncs: Mutex<SyncHistory>,
    incidents: Mutex<Incidents>,
    /// Apart from those of partitions, of which one failed broker causes thousands.
    broker_changes: Mutex<VecDeque<NotedChange>>,
    partition_changes: Mutex<VecDeque<NotedChange>>,
}

impl History {
    pub(crate) fn note_write(&self, key: ReplicaKey, writer: &Arc<Visitor>, transfer: Transfer) {
        self.replicas.entry(key).or_default().writers.note(writer, transfer, now_ms());
    }

    pub(crate) fn note_read(
        &self,
        key: ReplicaKey,
        reader: &Arc<Visitor>,
        transfer: Transfer,
        now_ms: i64,
    ) {
        self.replicas.entry(key).or_default().readers.note(reader, transfer, now_ms);
    }

    pub(crate) fn note(&self, incident: Incident<'_>) {
        self.incidents.lock().note(incident, now_ms());
    }

    pub(crate) fn note_change(&self, change: NotedChange) {
        let of_kind = match change.topic {
            Some(_) => &self.partition_changes,
            None => &self.broker_changes,
        };
        let mut changes = of_kind.lock();
        if changes.len() >= CLUSTER_EVENTS_MAX {
            changes.pop_front();
        }
        changes.push_back(change);
    }

    /// Forgets what is too old, and the replicas that were not sampled since `round_ms`. Changes of
    /// brokers stay: one that has been down for a day is still the cause.
    pub(crate) fn forget_old(&self, round_ms: i64) {
        self.replicas.retain(|_, replica| replica.high_watermarks.noted_at_ms() >= round_ms);
        self.incidents.lock().forget_old(round_ms);
        self.partition_changes.lock().retain(|it| age_ms(it.at_ms, round_ms) <= HISTORY_MS);
    }

    pub(crate) fn incidents(&self, now_ms: i64) -> Vec<IncidentReport> {
        self.incidents.lock().report(now_ms)
    }

    /// The changes of brokers, then those of the topics that `is_shown` accepts.
    pub(crate) fn events(&self, is_shown: &dyn Fn(&str) -> bool, now_ms: i64) -> Vec<ClusterEvent> {
        let (brokers, partitions) = (self.broker_changes.lock(), self.partition_changes.lock());
        let all = brokers.iter().chain(partitions.iter());
        let shown = all.filter(|noted| noted.topic.as_deref().is_none_or(is_shown));
        let events = shown.map(|noted| ClusterEvent {
            ago_ms: age_ms(noted.at_ms, now_ms),
            change: noted.change,
            broker: noted.broker,
            topic: noted.topic.as_deref().unwrap_or_default().to_owned(),
            partition: noted.partition,
        });
        events.collect()
    }
}
