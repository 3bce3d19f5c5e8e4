//! The member's status: leadership, log positions and flush times. The member's threads update it;
//! admin requests and ZooKeeper's four-letter words report it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use ottla_common::types::{MemberId, Uuid, Zxid};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::jobs::ApplyQueue;
use super::node::RaftNode;
use super::raft::{Membership, ProgressStatus, RaftStatus, Role, Standing};
use super::stall::{Positions, StallDetector};
use crate::metrics::Metrics;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    pub leader_id: Option<MemberId>,
}

/// The start of the current leaderless period, and of this member's current leadership.
#[derive(Clone, Copy, Debug, Default)]
struct Since {
    leaderless: Option<Instant>,
    leading: Option<Instant>,
}

/// The shared status of a member. See the module documentation.
#[derive(Debug, Default)]
pub struct SharedStatus {
    leadership: watch::Sender<Leadership>,
    since: Mutex<Since>,
    raft: Mutex<Option<RaftStatus>>,
    stall_detector: Mutex<StallDetector>,
    is_stalled: AtomicBool,
    is_led: AtomicBool,
    reaches_leader: AtomicBool,
    /// The reason why the member failed, once it has.
    pub(super) failure: watch::Sender<Option<Arc<str>>>,
    pub(super) first_index: AtomicU64,
    pub(super) snapshot_index: AtomicU64,
    pub(super) log_size: AtomicU64,
    /// Accepts requests for a snapshot.
    pub(super) applier: OnceLock<ApplyQueue>,
    flushes: AtomicU64,
    flush_micros_total: AtomicU64,
    flush_micros_last: AtomicU64,
    pub(super) metrics: Arc<Metrics>,
}

/// A snapshot of a member's status.
#[derive(Clone, Debug, PartialEq)]
pub struct EnsembleStatus {
    pub leader_id: Option<MemberId>,
    pub term: u64,
    /// When this member became the leader, if it is.
    pub leading_since: Option<Instant>,
    pub role: Role,
    /// Whether this member may vote.
    pub standing: Standing,
    /// The ensemble's ID, once it is certain.
    pub cluster_id: Option<Uuid>,
    /// The membership according to this member's log.
    pub membership: Membership,
    /// On the leader: the replication progress of each other member.
    pub progress: Vec<ProgressStatus>,
    /// The index of the oldest record in the log.
    pub first_index: u64,
    /// The index of the newest record in the log, committed or not.
    pub last_index: u64,
    /// The newest index that this member knows to be committed.
    pub committed_index: u64,
    /// The index of the newest applied record.
    pub applied_index: u64,
    /// The index of the newest snapshot; 0 if there is none.
    pub snapshot_index: u64,
    /// The approximate size of the log on disk, in bytes.
    pub log_size: u64,
    /// The number of log flushes since the start.
    pub flushes: u64,
    /// Their total duration, in microseconds.
    pub flush_micros_total: u64,
    /// The duration of the last flush, in microseconds.
    pub flush_micros_last: u64,
    /// The reason why the log accepts no more records, if it has failed.
    pub failure: Option<Arc<str>>,
}

impl SharedStatus {
    pub fn new(metrics: Arc<Metrics>) -> Self {
        let since = Since { leaderless: Some(Instant::now()), leading: None };
        Self { metrics, since: Mutex::new(since), ..Self::default() }
    }

    /// Updates the status from the node. `thoroughly` includes the raft status, which costs more; a
    /// leader change always includes it.
    pub fn update(&self, node: &RaftNode, thoroughly: bool) {
        let now = node.leadership();
        let has_changed = *self.leadership.borrow() != now;
        if thoroughly || has_changed {
            *self.raft.lock() = Some(node.status());
        }
        if has_changed {
            self.leader_changed(now.leader_id, node.member_id());
            // Publish this last: a reader that sees the new leader must also see the new role.
            self.leadership.send_replace(now);
        }
    }

    /// Must be called every tick, after a thorough update.
    pub(super) fn check_stall(&self, node: &RaftNode, now_ms: u64) {
        let positions = self.raft.lock().as_ref().map(|raft| Positions {
            last_index: raft.last_index,
            ensemble_commit_index: node.ensemble_commit_index(),
            applied_index: raft.applied_index,
            is_leader: raft.role == Role::Leader,
        });
        let is_stalled = positions.is_some_and(|at| self.stall_detector.lock().observe(at, now_ms));
        self.is_stalled.store(is_stalled, Ordering::Relaxed);
        self.is_led.store(node.is_led(), Ordering::Relaxed);
        self.reaches_leader.store(node.reaches_leader(now_ms), Ordering::Relaxed);
    }

    pub(super) fn is_led(&self) -> bool {
        self.is_led.load(Ordering::Relaxed)
    }

    pub(super) fn reaches_leader(&self) -> bool {
        self.reaches_leader.load(Ordering::Relaxed)
    }

    pub(super) fn last_flush_micros(&self) -> u64 {
        self.flush_micros_last.load(Ordering::Relaxed)
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }

    fn leader_changed(&self, leader_id: Option<MemberId>, own_id: MemberId) {
        let (now, mut since) = (Instant::now(), self.since.lock());
        if leader_id.is_some() {
            let leaderless = since.leaderless.take().map_or(Duration::ZERO, |then| now - then);
            let micros = u64::try_from(leaderless.as_micros()).unwrap_or(u64::MAX);
            self.metrics.elections.observe_micros(micros);
            self.metrics.leader_changes.add_one();
        } else {
            since.leaderless.get_or_insert(now);
        }
        since.leading = (leader_id == Some(own_id)).then(|| since.leading.unwrap_or(now));
    }

    /// Records that the member has stopped, and neither leads nor follows.
    pub fn ended(&self) {
        self.leadership.send_modify(|leadership| leadership.leader_id = None);
    }

    pub(super) fn flushed(&self, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.flushes.fetch_add(1, Ordering::Relaxed);
        self.flush_micros_total.fetch_add(micros, Ordering::Relaxed);
        self.flush_micros_last.store(micros, Ordering::Relaxed);
        self.metrics.flushes.observe_micros(micros);
    }

    pub(super) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    pub(super) fn leader_id(&self) -> Option<MemberId> {
        let serves = self.failure.borrow().is_none();
        self.leadership.borrow().leader_id.filter(|_| serves)
    }

    pub(super) fn membership(&self) -> Membership {
        self.raft.lock().as_ref().map(|raft| raft.membership.clone()).unwrap_or_default()
    }

    pub(super) fn status(&self, applied: Zxid) -> EnsembleStatus {
        let Leadership { term, leader_id } = *self.leadership.borrow();
        let raft = self.raft.lock().clone();
        let applied_index = applied.0.unsigned_abs();
        let committed_index = raft.as_ref().map_or(0, |raft| raft.commit_index);
        let last_index = raft.as_ref().map_or(0, |raft| raft.last_index);
        let hard_state = raft.as_ref().map(|raft| raft.hard_state).unwrap_or_default();
        EnsembleStatus {
            leader_id,
            term,
            leading_since: self.since.lock().leading,
            role: raft.as_ref().map_or(Role::Follower, |raft| raft.role),
            standing: hard_state.standing,
            cluster_id: hard_state.cluster_id,
            membership: raft.as_ref().map(|raft| raft.membership.clone()).unwrap_or_default(),
            progress: raft.map(|raft| raft.progress).unwrap_or_default(),
            first_index: self.first_index.load(Ordering::Relaxed),
            // The raft status is some milliseconds old.
            last_index: last_index.max(applied_index),
            committed_index: committed_index.max(applied_index),
            applied_index,
            snapshot_index: self.snapshot_index.load(Ordering::Relaxed),
            log_size: self.log_size.load(Ordering::Relaxed),
            flushes: self.flushes.load(Ordering::Relaxed),
            flush_micros_total: self.flush_micros_total.load(Ordering::Relaxed),
            flush_micros_last: self.flush_micros_last.load(Ordering::Relaxed),
            failure: self.failure.borrow().clone(),
        }
    }
}
