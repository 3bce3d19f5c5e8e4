//! One partition on this broker: its role, and the operations that depend on it. Each locks the
//! role, calls a part, unlocks and notifies. The parts cannot lock the role: the [`Replica`] with
//! its [`UnifiedLog`] and its watchers, and the guards `Leading`, `Following` and `Copying`.
//!
//! A guard holds the role for reading, so the role never changes in the middle of an append.
//! Outside of this module its methods consume it; compute their arguments first, since a second
//! read of the role would deadlock behind a waiting change.
//!
//! Locks are taken in this order:
//!
//! 1. the role;
//! 2. the planned cut of a copy, or the lock under which a move replaces the local log;
//! 3. the leadership;
//! 4. the log manager's and then the local log's locks, which order appends;
//! 5. those of the watchers: the list of the followers' sessions and then the state of one session,
//!    the waiting requests, or the fetcher's assignments.
//!
//! The one exception is the callback after a flush, which reads the role even if its thread does so
//! already. A thread that holds the role for writing must therefore not flush the local log, as
//! `Log::move_start` and `Log::evict` may. The copy that a move makes has no callback yet.

mod committing;
pub(crate) mod copying;
pub(crate) mod following;
mod handover;
pub(crate) mod leading;
pub(crate) mod mirroring;
pub mod pause;
mod preparation;
mod reader;
mod reading;
pub(crate) mod replica;
mod role;
mod role_lock;
mod route;
mod transitions;
mod writing;

#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use ottla_bucket::rules::LocalLog;
use ottla_common::types::{BrokerEpoch, BrokerId, TopicId, TopicPartition, Zxid};
use ottla_storage::log::Log;
use ottla_storage::log_manager::LogManager;

use self::role_lock::RoleLock;
use super::rules::leadership::succession::{LeadershipStatus, Successor};
use super::rules::settings::PartitionSettings;
use super::unified_log::UnifiedLog;
use super::unified_log::remote_part::RemotePart;
use super::watchers::Watchers;
use copying::{CopyError, Copying};
use following::Following;
use handover::Handover;
use leading::Leading;
use mirroring::Intake;
use replica::Replica;
use role::{FollowerState, Role};

pub use super::outcome::{
    AppendRefused, AppendRequest, Appended, Fetcher, Isolation, PartitionRead, ReadPurpose,
    ReadRefused, ReadRequest, Reader, TimestampedOffset, TransactionMarker,
};
pub use following::FollowError;
pub use ottla_common::verification::{Verification, VerificationGuard};
pub use ottla_storage::log::producers::verification::FirstWrite;
pub(crate) use route::Route;
pub use transitions::MoveStep;

/// The `acks` value of a produce that waits for all in-sync replicas.
pub(crate) const ACKS_ALL: i16 = -1;

/// That of one which the leader acknowledges by itself.
pub(crate) const ACKS_LEADER: i16 = 1;

/// Whether the session in which this broker registered with the given broker epoch is certainly
/// alive. If so, no other leader can have been elected without this broker's knowledge.
pub type Lease = Arc<dyn Fn(BrokerEpoch) -> bool + Send + Sync>;

/// State shared by all partitions of a broker.
pub struct Shared {
    pub broker_id: BrokerId,
    pub logs: Arc<LogManager>,
    pub lease: Lease,
}

pub struct Partition {
    topic_czxid: AtomicI64,
    role: RoleLock<Role>,
    replica: Replica,
}

pub struct PartitionParts {
    pub topic_partition: TopicPartition,
    pub topic_id: TopicId,
    /// The zxid at which the topic's node was created.
    pub topic_czxid: Zxid,
    pub log: Arc<Log>,
    pub shared: Arc<Shared>,
    pub settings: PartitionSettings,
}

impl Partition {
    /// Creates a partition that has no leader yet.
    pub fn new(parts: PartitionParts) -> Arc<Self> {
        let PartitionParts { topic_partition, topic_id, topic_czxid, log, shared, settings } =
            parts;
        let log = UnifiedLog::new(topic_partition, topic_id, log, shared.logs.clone());
        let role = Role::without_leader(-1, Intake::Own);
        let partition = Arc::new(Self {
            topic_czxid: AtomicI64::new(topic_czxid.0),
            role: RoleLock::new(role),
            replica: Replica::new(log, shared, settings),
        });
        partition.listen_to(&partition.log().local());
        partition.take_retention_role();
        partition
    }

    /// Has `log` call `flushed` whenever more of it is on disk.
    fn listen_to(self: &Arc<Self>, log: &Log) {
        let listener: Weak<Self> = Arc::downgrade(self);
        log.on_flush(Arc::new(move |_flushed_offset| {
            if let Some(partition) = listener.upgrade() {
                partition.flushed();
            }
        }));
    }

    pub fn topic_partition(&self) -> &TopicPartition {
        self.log().topic_partition()
    }

    pub fn topic_id(&self) -> TopicId {
        self.log().topic_id()
    }

    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    pub fn log(&self) -> &UnifiedLog {
        &self.replica.log
    }

    pub(crate) fn remote_part(&self) -> &Arc<RemotePart> {
        &self.replica.remote_part
    }

    pub(super) fn watchers(&self) -> &Watchers {
        &self.replica.watchers
    }

    pub(crate) fn handover(&self) -> &Handover {
        &self.replica.handover
    }

    /// The zxid at which the topic's node was created. Writes to the partition's state check it, so
    /// that they cannot affect a later topic of the same name.
    pub(crate) fn topic_czxid(&self) -> Zxid {
        Zxid(self.topic_czxid.load(Ordering::Relaxed))
    }

    /// Called when the topic's node was created again, in a tree that had lost it.
    pub(crate) fn set_topic_czxid(&self, czxid: Zxid) {
        self.topic_czxid.store(czxid.0, Ordering::Relaxed);
    }

    /// Applies new settings, starting with the next append.
    pub fn configure(&self, settings: PartitionSettings) {
        self.replica.settings.store(Arc::new(settings));
        // Another `min.insync.replicas` or durability may let the high watermark advance.
        self.in_sync_changed();
    }

    /// Locks the role if this broker leads.
    pub(crate) fn leading(&self) -> Option<Leading<'_>> {
        Leading::of(self.role.read(), &self.replica)
    }

    /// Like [`Self::leading`], but `None` during a change of role, which may wait for the disk.
    pub(in crate::replication) fn try_leading(&self) -> Option<Leading<'_>> {
        Leading::of(self.role.try_read()?, &self.replica)
    }

    /// Locks the role if this broker follows in `leader_epoch`.
    pub(crate) fn following(&self, leader_epoch: i32) -> Result<Following<'_>, FollowError> {
        Following::of(self.role.read(), &self.replica, leader_epoch)
            .ok_or(FollowError::NotFollowing(leader_epoch))
    }

    /// Locks the role if this broker leads a copy in `leader_epoch`, with its end at `end_offset`.
    pub(crate) fn copying(
        &self,
        leader_epoch: i32,
        end_offset: i64,
    ) -> Result<Copying<'_>, CopyError> {
        self.leading()
            .and_then(|leading| Copying::of(leading, leader_epoch, end_offset))
            .ok_or(CopyError::Outdated)
    }

    /// The latest leader epoch that this broker knows.
    pub fn leader_epoch(&self) -> i32 {
        self.role.read().leader_epoch()
    }

    pub fn is_leader(&self) -> bool {
        self.leadership().is_some()
    }

    /// The leader epoch in which this broker leads the partition, if it does.
    pub fn leadership(&self) -> Option<i32> {
        Some(self.leading()?.state.leader_epoch)
    }

    /// Whether this broker leads the partition and can prove that no other broker does.
    pub(crate) fn leads_for_sure(&self) -> bool {
        self.leading().is_some_and(|leading| leading.status() == LeadershipStatus::Certain)
    }

    /// The leader epoch and leader of the current role. Ignores a later election that only a
    /// replica has reported: see `Leading::successor`.
    pub fn elected(&self) -> Successor {
        let role = self.role.read();
        let leader = match &*role {
            Role::Leader(_) => Some(self.replica.shared.broker_id),
            Role::Follower(follower) => follower.leader,
        };
        Successor { leader_epoch: role.leader_epoch(), leader }
    }

    /// The leader that this broker follows, and its leader epoch. `None` if this broker leads, if
    /// there is no leader, or if the leader lacks committed records.
    pub fn follows(&self) -> Option<(BrokerId, i32)> {
        let role = self.role.read();
        let FollowerState { leader_epoch, leader, .. } = *role.as_follower()?;
        Some((leader.filter(|_| !self.replica.refuses(leader_epoch))?, leader_epoch))
    }

    /// Whether this replica refuses to follow its leader, because the leader lacks committed
    /// records.
    pub fn keeps_committed(&self) -> bool {
        self.role.read().as_follower().is_some_and(|follower| {
            follower.leader.is_some() && self.replica.refuses(follower.leader_epoch)
        })
    }

    /// Whether the partition holds the batches of another cluster.
    pub(crate) fn is_copy(&self) -> bool {
        self.role.read().is_copy()
    }

    /// The state of the local log, as the rules of the bucket need it.
    pub(crate) fn local_log(&self) -> LocalLog {
        self.log().tier().state(self.leader_epoch(), self.replica.unclean_epoch())
    }
}
