//! One partition on this broker: its role, and the operations that depend on it. Each locks the
//! role, calls a part, unlocks and notifies. The parts cannot reach the role: the [`Replica`] with
//! its [`UnifiedLog`], its part in the bucket and its watchers.
//!
//! The log's own lock orders appends: when [`Partition::append`] returns, the records have their
//! offsets. Appends, of leaders and followers alike, hold the role's lock for reading, so that a
//! role change never happens in the middle of one.
//!
//! The replica manager passes the changes of each metadata image to `Partition::take_role`.

mod compaction;
mod deleting;
pub(crate) mod following;
mod handover;
mod leadership_status;
pub(crate) mod leading;
pub(crate) mod mirroring;
mod moving;
mod preparation;
mod reader;
mod reading;
pub(crate) mod replica;
mod route;
mod stalls;
mod tier;
mod transactions;

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use ottla_common::types::{BrokerEpoch, BrokerId, TopicId, TopicPartition, Zxid};
use ottla_metadata::image::PartitionImage;
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::error::StorageError;
use ottla_storage::log::Log;
use ottla_storage::log_manager::LogManager;
use parking_lot::{Mutex, RwLock};

use super::leadership::{Beginning, Leadership};
use super::role::{CurrentRole, NextRole, next_role};
use super::settings::PartitionSettings;
use super::unified_log::UnifiedLog;
use super::unified_log::remote_part::RemotePart;
use super::watchers::Watchers;
use handover::Handover;
use mirroring::Intake;
use replica::Replica;

pub use super::outcome::{
    AppendRefused, AppendRequest, Appended, Fetcher, Isolation, PartitionRead, ReadPurpose,
    ReadRefused, ReadRequest, Reader, TimestampedOffset, TransactionMarker,
};
pub use following::FollowError;
pub use moving::MoveStep;
pub use ottla_common::verification::{Verification, VerificationGuard};
pub use ottla_storage::log::producers::verification::FirstWrite;
pub(crate) use route::Route;

/// The `acks` value of a produce that waits for all in-sync replicas.
pub(crate) const ACKS_ALL: i16 = -1;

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
    role: RwLock<Role>,
    replica: Replica,
}

enum Role {
    Leader {
        /// The first leader epoch of this broker's uninterrupted leadership. Everything appended
        /// since then is still in the log.
        since_epoch: i32,
        leader_epoch: i32,
        /// The broker epoch in which this broker took the leadership.
        broker_epoch: BrokerEpoch,
        leadership: Box<Mutex<Leadership>>,
        intake: Intake,
        /// Whether the leadership began with [`Intake::Copies`]. It then copies until it ends.
        copies: bool,
    },
    Follower {
        leader_epoch: i32,
        leader: Option<BrokerId>,
        intake: Intake,
    },
}

impl Role {
    fn current(&self) -> CurrentRole {
        match *self {
            Self::Leader { leader_epoch, since_epoch, broker_epoch, .. } => {
                CurrentRole::Leader { leader_epoch, since_epoch, broker_epoch }
            }
            Self::Follower { leader_epoch, .. } => CurrentRole::Follower { leader_epoch },
        }
    }

    fn leader_epoch(&self) -> i32 {
        match self {
            Self::Leader { leader_epoch, .. } | Self::Follower { leader_epoch, .. } => {
                *leader_epoch
            }
        }
    }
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
        let role = Role::Follower { leader_epoch: -1, leader: None, intake: Intake::Own };
        let partition = Arc::new(Self {
            topic_czxid: AtomicI64::new(topic_czxid.0),
            role: RwLock::new(role),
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

    /// The latest leader epoch that this broker knows.
    pub fn leader_epoch(&self) -> i32 {
        self.role.read().leader_epoch()
    }

    pub fn is_leader(&self) -> bool {
        self.leadership().is_some()
    }

    /// The leader epoch in which this broker leads the partition, if it does.
    pub fn leadership(&self) -> Option<i32> {
        match &*self.role.read() {
            Role::Leader { leader_epoch, .. } => Some(*leader_epoch),
            Role::Follower { .. } => None,
        }
    }

    /// Applies new settings, starting with the next append.
    pub fn configure(&self, settings: PartitionSettings) {
        self.replica.settings.store(Arc::new(settings));
        // Another `min.insync.replicas` or durability may let the high watermark advance.
        self.in_sync_changed();
    }

    /// Takes the role that the image assigns, for this broker's registration `broker_epoch` (`None`
    /// if it is not registered). Ignores images that are older than the partition's state. An ISR
    /// change within the same leader epoch keeps the leadership.
    pub(crate) fn take_role(
        &self,
        state: &PartitionImage,
        broker_epoch: Option<BrokerEpoch>,
        intake: Intake,
    ) -> Result<(), StorageError> {
        let mut role = self.lock_role(state)?;
        // It belongs to the topic, so it holds even if the partition's state is outdated.
        let (Role::Leader { intake: known, .. } | Role::Follower { intake: known, .. }) =
            &mut *role;
        *known = intake;
        let mut next =
            next_role(role.current(), state, self.replica.shared.broker_id, broker_epoch);
        if next == NextRole::Unchanged {
            return Ok(());
        }
        assert!(state.leader_epoch >= role.leader_epoch(), "the leader epoch goes back");
        self.replica
            .committed
            .unclean_epoch
            .store(state.unclean_epoch.unwrap_or(-1), Ordering::Relaxed);
        let was_leader = matches!(*role, Role::Leader { .. });
        if self
            .replica
            .waits_for_backup(state, matches!(next, NextRole::Lead { .. }) && !was_leader)
        {
            next = NextRole::Follow { leader: None };
        }
        if let NextRole::Follow { leader } = next {
            if role.leader_epoch() < 0 {
                self.replica.drop_outdated_copy(state)?;
            }
            if intake == Intake::Copies && state.leader_epoch > role.leader_epoch() {
                self.replica.forget_unused_epoch()?;
            }
            if was_leader {
                self.handover()
                    .note_resignation(role.leader_epoch(), self.log().local().high_watermark());
            }
            *role = Role::Follower { leader_epoch: state.leader_epoch, leader, intake };
            self.hold_tombstones(&role);
            drop(role);
            if was_leader {
                self.watchers().leadership_ended();
            } else {
                self.watchers().waiters().look_again();
            }
            return Ok(());
        }
        let mut taken_out = Vec::new();
        match (next, &mut *role) {
            (
                NextRole::KeepLeading { broker_epoch },
                Role::Leader { leadership, broker_epoch: known, .. },
            ) => {
                *known = broker_epoch;
                taken_out = leadership.lock().update(state);
            }
            (NextRole::Lead { since_epoch, broker_epoch }, _) => {
                *role = self.begin_to_lead(state, broker_epoch, since_epoch, intake)?;
            }
            _ => unreachable!("only a leader keeps leading"),
        }
        self.hold_tombstones(&role);
        drop(role);
        // Followers that another writer removed from the ISR must report their positions again to
        // rejoin. A new ISR may also advance the high watermark, or end the wait of a request.
        self.watchers().ask_again(&taken_out);
        self.in_sync_changed();
        self.watchers().waiters().look_again();
        // With disk durability, records from before can be committed only once they are flushed. An
        // empty log needs no flush before its first record. A new topic may have thousands of them.
        if self.log().log_end_offset() > 0 {
            self.log().request_flush();
        }
        Ok(())
    }

    fn begin_to_lead(
        &self,
        state: &PartitionImage,
        broker_epoch: BrokerEpoch,
        since_epoch: i32,
        intake: Intake,
    ) -> Result<Role, StorageError> {
        let copies = intake == Intake::Copies;
        if copies {
            self.replica.begin_to_copy(state, since_epoch)?;
            self.replica.yield_to_bucket(state.leader_epoch)?;
        } else {
            self.replica.take_planned_cut();
            self.replica.yield_to_bucket(state.leader_epoch)?;
            self.log().local().assign_leader_epoch(state.leader_epoch)?;
            self.replica.end_uploaded_transactions(state.leader_epoch)?;
        }
        assert!(since_epoch <= state.leader_epoch, "a leadership begins in a later epoch");
        let offsets = self.log().local().offsets();
        let beginning = Beginning {
            broker_id: self.replica.shared.broker_id,
            epoch_start_offset: offsets.end,
            high_watermark: offsets.high_watermark,
        };
        let leadership = Box::new(Mutex::new(Leadership::begin(beginning, state)));
        Ok(Role::Leader {
            since_epoch,
            leader_epoch: state.leader_epoch,
            broker_epoch,
            leadership,
            intake,
            copies,
        })
    }

    /// Takes the partition out of service and fails all waiting requests.
    pub(crate) fn retire(&self) {
        let mut role = self.role.write();
        *role = Role::Follower {
            leader_epoch: role.leader_epoch(),
            leader: None,
            intake: role.intake(),
        };
        drop(role);
        self.watchers().leadership_ended();
    }

    /// Checks the leader epoch that a client sent (KIP-320); -1 skips the check.
    pub(crate) fn check_leader_epoch(&self, current_leader_epoch: i32) -> Result<(), ErrorCode> {
        check_epoch(self.leader_epoch(), current_leader_epoch)
    }

    /// The first offset that is not committed, as far as this replica knows.
    pub fn high_watermark(&self) -> i64 {
        match &*self.role.read() {
            Role::Leader { leadership, .. } => leadership.lock().high_watermark(),
            Role::Follower { .. } => self.log().local().high_watermark(),
        }
    }

    /// Called when more of the log is on disk. This matters with page-cache durability too: an
    /// append from before a change of the topic's durability may still wait for the flush.
    fn flushed(&self) {
        self.advance();
        self.watchers().signal_fetcher();
    }
}

/// Compares a client's leader epoch with the known one.
fn check_epoch(known: i32, current_leader_epoch: i32) -> Result<(), ErrorCode> {
    match current_leader_epoch {
        ..0 => Ok(()),
        epoch if epoch < known => Err(ErrorCode::FencedLeaderEpoch),
        epoch if epoch > known => Err(ErrorCode::UnknownLeaderEpoch),
        _ => Ok(()),
    }
}
