//! One partition on this broker: its role, its log and its waiting clients. The submodules hold
//! what it does as leader ([`leading`], [`leadership_status`]) and as follower ([`following`]), the
//! reads ([`reader`], [`reading`]), where a produced batch goes ([`route`]), transactions
//! ([`transactions`]), DeleteRecords ([`deleting`]), the tombstones that other replicas need
//! ([`compaction`]), moves between log directories ([`moving`]), disks that hang ([`stalls`])
//! and what differs in a copy of another cluster's partition ([`mirroring`]).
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
mod reader;
mod reading;
mod remote_reads;
mod route;
pub(super) mod stalls;
mod tier;
mod transactions;

use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use ottla_common::types::{BrokerEpoch, BrokerId, TopicId, TopicPartition, Zxid};
use ottla_metadata::image::PartitionImage;
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::dir::log_dirs::LogDir;
use ottla_storage::error::StorageError;
use ottla_storage::log::{Log, ProducerFigures};
use ottla_storage::log_config::LogConfig;
use ottla_storage::log_manager::LogManager;
use ottla_storage::offsets::LogOffsets;
use parking_lot::{Mutex, RwLock};

use super::follower_session::{FollowerSession, FollowerUpdate, Key};
use super::leadership::{Beginning, Ends, Leadership};
use super::role::{CurrentRole, NextRole, next_role};
use super::settings::{Durability, PartitionSettings};
use super::waiting::Waiters;

pub use super::outcome::{
    AppendRefused, AppendRequest, Appended, Fetcher, Isolation, PartitionRead, ReadPurpose,
    ReadRefused, ReadRequest, Reader, TimestampedOffset, TransactionMarker,
};
pub use following::FollowError;
use mirroring::Intake;
pub use moving::MoveStep;
pub use ottla_common::verification::{Verification, VerificationGuard};
pub use ottla_storage::log::producers::verification::FirstWrite;
pub(crate) use route::Route;

/// The `acks` value of a produce that waits for all in-sync replicas.
pub(crate) const ACKS_ALL: i16 = -1;

/// Whether the session in which this broker registered with the given broker epoch is certainly
/// alive. If so, no other leader can have been elected without this broker's knowledge.
pub type Lease = Arc<dyn Fn(BrokerEpoch) -> bool + Send + Sync>;

/// Called when more of a follower's log is on disk, so that the fetcher reports it to the leader.
pub(crate) type FlushSignal = Arc<dyn Fn() + Send + Sync>;

/// State shared by all partitions of a broker.
pub struct Shared {
    pub broker_id: BrokerId,
    pub logs: Arc<LogManager>,
    pub lease: Lease,
}

pub struct Partition {
    topic_partition: TopicPartition,
    topic_id: TopicId,
    topic_czxid: AtomicI64,
    /// Replaced when the replica moves to another log directory.
    log: ArcSwap<Log>,
    shared: Arc<Shared>,
    role: RwLock<Role>,
    settings: ArcSwap<PartitionSettings>,
    waiters: Arc<Waiters>,
    /// Whether this replica is throttled (as leader, as follower) while the follower is not in
    /// sync.
    throttled: (AtomicBool, AtomicBool),
    /// Bytes appended since the last flush request.
    unflushed_size: AtomicUsize,
    /// Set while this replica follows a leader.
    flush_signal: Mutex<Option<FlushSignal>>,
    committed: Committed,
    mirroring: mirroring::Mirroring,
    tier: tier::Tier,
    handover: Mutex<handover::Handover>,
    /// The followers' sessions to notify while this replica leads.
    watching: Mutex<Vec<(Weak<FollowerSession>, Key)>>,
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

/// Decides whether a follower may truncate records that it knows to be committed.
struct Committed {
    /// The last leader epoch that began with an unclean election; -1 if there was none.
    unclean_epoch: AtomicI32,
    /// `unclean.leader.election.enable`.
    may_be_lost: AtomicBool,
    /// The leader epoch whose leader lacks committed records and is therefore not followed; -1 if
    /// there is none.
    refused_epoch: AtomicI32,
}

impl Default for Committed {
    fn default() -> Self {
        Self {
            unclean_epoch: AtomicI32::new(-1),
            may_be_lost: AtomicBool::new(false),
            refused_epoch: AtomicI32::new(-1),
        }
    }
}

/// What the rest of the broker may know of a replica's log.
pub struct LogFigures {
    pub offsets: LogOffsets,
    pub latest_leader_epoch: Option<i32>,
    pub dir: Arc<LogDir>,
    log: Arc<Log>,
}

impl LogFigures {
    /// Visits every segment.
    pub fn size_bytes(&self) -> u64 {
        self.log.size_bytes()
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
        let partition = Arc::new(Self {
            topic_partition,
            topic_id,
            topic_czxid: AtomicI64::new(topic_czxid.0),
            log: ArcSwap::new(log),
            shared,
            role: RwLock::new(Role::Follower {
                leader_epoch: -1,
                leader: None,
                intake: Intake::Own,
            }),
            settings: ArcSwap::from_pointee(settings),
            waiters: Arc::default(),
            throttled: Default::default(),
            unflushed_size: AtomicUsize::new(0),
            flush_signal: Mutex::default(),
            committed: Committed::default(),
            mirroring: mirroring::Mirroring::default(),
            tier: tier::Tier::default(),
            handover: Mutex::default(),
            watching: Mutex::default(),
        });
        partition.listen_to(&partition.log());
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
        &self.topic_partition
    }

    pub fn topic_id(&self) -> TopicId {
        self.topic_id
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

    /// The current log. A move to another log directory replaces it. Private to replication: all
    /// others use [`Partition::read`] and [`Partition::figures`].
    pub(super) fn log(&self) -> Arc<Log> {
        self.log.load_full()
    }

    pub fn figures(&self) -> LogFigures {
        let log = self.log();
        LogFigures {
            offsets: log.offsets(),
            latest_leader_epoch: log.latest_leader_epoch(),
            dir: log.dir().clone(),
            log,
        }
    }

    /// A transaction counts as late after `max_age_ms`.
    pub(crate) fn producer_figures(&self, now_ms: i64, max_age_ms: i64) -> ProducerFigures {
        self.log().producer_figures(now_ms, max_age_ms)
    }

    pub(crate) fn knows_producer(&self, producer_id: i64) -> bool {
        self.log().knows_producer(producer_id)
    }

    pub fn log_config(&self) -> Arc<LogConfig> {
        self.log().config()
    }

    pub fn settings(&self) -> PartitionSettings {
        **self.settings.load()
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
        self.settings.store(Arc::new(settings));
        // Another `min.insync.replicas` or durability may let the high watermark advance.
        self.in_sync_changed();
    }

    /// Enables throttling of what this replica sends to followers that are not in sync
    /// (`as_leader`), and of what it fetches itself (`as_follower`).
    pub fn throttle(&self, as_leader: bool, as_follower: bool) {
        self.throttled.0.store(as_leader, Ordering::Relaxed);
        self.throttled.1.store(as_follower, Ordering::Relaxed);
    }

    /// Whether this replica's fetches are throttled while it is not in sync.
    pub(crate) fn is_throttled_as_follower(&self) -> bool {
        self.throttled.1.load(Ordering::Relaxed)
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
        let mut next = next_role(role.current(), state, self.shared.broker_id, broker_epoch);
        if next == NextRole::Unchanged {
            return Ok(());
        }
        self.committed.unclean_epoch.store(state.unclean_epoch.unwrap_or(-1), Ordering::Relaxed);
        let was_leader = matches!(*role, Role::Leader { .. });
        if self.waits_for_backup(state, matches!(next, NextRole::Lead { .. }) && !was_leader) {
            next = NextRole::Follow { leader: None };
        }
        if let NextRole::Follow { leader } = next {
            if role.leader_epoch() < 0 {
                self.drop_outdated_copy(state)?;
            }
            if intake == Intake::Copies && state.leader_epoch > role.leader_epoch() {
                self.forget_unused_epoch()?;
            }
            if was_leader {
                self.note_resignation(role.leader_epoch());
            }
            *role = Role::Follower { leader_epoch: state.leader_epoch, leader, intake };
            self.hold_tombstones(&role);
            drop(role);
            if was_leader {
                // Waiting produces and fetches, of followers too, end with an error.
                self.waiters.fail(ErrorCode::NotLeaderOrFollower);
                self.tell_followers(FollowerUpdate::MoreToSend);
            } else {
                self.waiters.look_again();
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
        self.ask_again(&taken_out);
        self.in_sync_changed();
        self.waiters.look_again();
        // With disk durability, records from before can be committed only once they are flushed. An
        // empty log needs no flush before its first record. A new topic may have thousands of them.
        if self.log().log_end_offset() > 0 {
            self.request_flush();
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
            self.begin_to_copy(state, since_epoch)?;
            self.yield_to_bucket(state.leader_epoch)?;
        } else {
            self.take_planned_cut();
            self.yield_to_bucket(state.leader_epoch)?;
            self.log().assign_leader_epoch(state.leader_epoch)?;
            self.end_uploaded_transactions(state.leader_epoch)?;
        }
        let beginning = Beginning {
            broker_id: self.shared.broker_id,
            epoch_start_offset: self.log().log_end_offset(),
            high_watermark: self.log().high_watermark(),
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
        self.waiters.fail(ErrorCode::NotLeaderOrFollower);
        self.tell_followers(FollowerUpdate::MoreToSend);
    }

    /// Fails all waiting requests, because the partition's disk has failed.
    pub(crate) fn disk_failed(&self) {
        self.waiters.fail(ErrorCode::KafkaStorageError);
    }

    /// Checks the leader epoch that a client sent (KIP-320); -1 skips the check.
    pub(crate) fn check_leader_epoch(&self, current_leader_epoch: i32) -> Result<(), ErrorCode> {
        check_epoch(self.leader_epoch(), current_leader_epoch)
    }

    fn ends(&self) -> Ends {
        let offsets = self.log().offsets();
        Ends { log_end_offset: offsets.end, flushed_offset: offsets.flushed }
    }

    /// The first offset that is not committed, as far as this replica knows.
    pub fn high_watermark(&self) -> i64 {
        match &*self.role.read() {
            Role::Leader { leadership, .. } => leadership.lock().high_watermark(),
            Role::Follower { .. } => self.log().high_watermark(),
        }
    }

    /// The first offset that `read_committed` consumers cannot read.
    pub fn last_stable_offset(&self) -> i64 {
        self.log().last_stable_offset()
    }

    /// The first offset that may be read, from the log or from the bucket. 0 while that is unknown.
    pub fn log_start_offset(&self) -> i64 {
        self.known_start().unwrap_or(0)
    }

    /// The offset of the next record.
    pub fn log_end_offset(&self) -> i64 {
        self.log().log_end_offset()
    }

    /// Called when more of the log is on disk. This matters with page-cache durability too: an
    /// append from before a change of the topic's durability may still wait for the flush.
    fn flushed(&self) {
        self.advance();
        self.signal_fetcher();
    }

    /// Makes a follower report its position, if that has changed.
    fn signal_fetcher(&self) {
        let signal = self.flush_signal.lock().clone();
        if let Some(signal) = signal {
            signal();
        }
    }

    /// Requests a flush of records that no client waits for, with disk durability. Monitoring and
    /// consumers that read from followers look at the high watermark without asking the leader. A
    /// follower has such records if it wrote them as the leader, or with page-cache durability; it
    /// is not in sync until they are on disk.
    pub(crate) fn flush_tail(&self) {
        let ends = self.ends();
        if self.needs_disk() && ends.flushed_offset < ends.log_end_offset {
            self.request_flush();
        }
    }

    fn request_flush(&self) {
        self.shared.logs.flusher().request(&self.log());
    }

    fn needs_disk(&self) -> bool {
        self.settings.load().durability == Durability::Disk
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
