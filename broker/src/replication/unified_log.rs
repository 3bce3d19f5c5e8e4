//! A replica's records on disk and in the bucket, as one range of offsets. Nothing here knows the
//! replica's role: leader epochs come in as arguments.
//!
//! The *local* log is the part on disk. [`start`] says where the whole begins, [`reads`] and
//! [`remote_part`] read the two parts, [`local_tier`] moves the border between them, [`retention`]
//! says what will be deleted, and [`stalls`] keeps a disk that hangs from holding up the broker.

pub(crate) mod local_tier;
mod reads;
pub(crate) mod remote;
pub(crate) mod remote_part;
pub(crate) mod retention;
pub(super) mod stalls;
mod start;

use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use ottla_bucket::names::PartitionKey;
use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::{InterruptedTransaction, RemoteLog};
use ottla_common::types::{TopicId, TopicPartition};
use ottla_metadata::config::topic::TieringConfig;
use ottla_storage::dir::log_dirs::LogDir;
use ottla_storage::error::StorageError;
use ottla_storage::formats::leader_epochs::EpochEnd;
use ottla_storage::log::damage::Difference;
use ottla_storage::log::{Log, ProducerDescription, ProducerFigures};
use ottla_storage::log_config::LogConfig;
use ottla_storage::log_manager::LogManager;
use ottla_storage::offsets::LogOffsets;
use parking_lot::Mutex;

use super::rules::leadership::Ends;
use local_tier::LocalTier;
use retention::{LogRetention, RetentionState};

pub struct UnifiedLog {
    topic_partition: TopicPartition,
    topic_id: TopicId,
    /// Replaced when the replica moves to another log directory.
    local: ArcSwap<Log>,
    /// Held from when a move closes `local` until it has replaced it.
    replacing: Mutex<()>,
    logs: Arc<LogManager>,
    /// What the tree says of the records in the bucket; the last version that was readable.
    pointer: ArcSwapOption<RemoteLog>,
    tiering: Mutex<TieringConfig>,
    /// The log start offset in the last response of a leader.
    leader_start: AtomicI64,
    /// A log start offset that has to reach the pointer before the local log may take it.
    requested_start: AtomicI64,
    cut: Mutex<Option<MirrorCut>>,
    retention: RetentionState,
}

/// Where a mirror has cut its log, and in which leader epoch.
#[derive(Clone, Copy)]
struct MirrorCut {
    leader_epoch: i32,
    offset: i64,
}

/// What the rest of the broker may know of a replica's local log.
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

    pub(crate) fn segment_count(&self) -> usize {
        self.log.segment_count()
    }
}

impl UnifiedLog {
    pub(super) fn new(
        topic_partition: TopicPartition,
        topic_id: TopicId,
        local: Arc<Log>,
        logs: Arc<LogManager>,
    ) -> Self {
        Self {
            topic_partition,
            topic_id,
            local: ArcSwap::new(local),
            replacing: Mutex::default(),
            logs,
            pointer: ArcSwapOption::empty(),
            tiering: Mutex::default(),
            leader_start: AtomicI64::new(0),
            requested_start: AtomicI64::new(0),
            cut: Mutex::default(),
            retention: RetentionState::default(),
        }
    }

    pub(super) fn topic_partition(&self) -> &TopicPartition {
        &self.topic_partition
    }

    pub(super) fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    pub(crate) fn tier(&self) -> LocalTier<'_> {
        LocalTier::of(self)
    }

    pub(crate) fn retention(&self) -> LogRetention<'_> {
        LogRetention::of(self)
    }

    pub(crate) fn key(&self) -> PartitionKey {
        PartitionKey { topic_id: self.topic_id, partition: self.topic_partition.partition }
    }

    /// The part on disk. A move to another log directory replaces it. Private to replication: all
    /// others use `Partition::read` and [`UnifiedLog::figures`].
    pub(super) fn local(&self) -> Arc<Log> {
        self.local.load_full()
    }

    /// Ends a move to another log directory. `prepare` gets the new local log before any reader
    /// does. Appends must be blocked meanwhile.
    pub(super) fn switch_to_future(&self, prepare: impl FnOnce(&Log)) -> Result<(), StorageError> {
        let _replacing = self.replacing.lock();
        let replaced = self.logs.replace_with_future(&self.topic_partition, wall_time_ms());
        // Even after an error, the copy may be the log that counts now.
        let current = self.logs.any_log(&self.topic_partition);
        if let Some(log) = current.filter(|log| !Arc::ptr_eq(log, &self.local())) {
            prepare(&log);
            self.local.store(log);
        }
        replaced.map(drop)
    }

    /// Runs `act` on the local log, and once more if the log was replaced meanwhile.
    pub(super) fn with_log<T, E>(&self, act: impl Fn(&Arc<Log>) -> Result<T, E>) -> Result<T, E> {
        let log = self.local();
        let result = act(&log);
        if result.is_ok() || !log.is_closed() {
            return result;
        }
        drop(self.replacing.lock());
        let current = self.local();
        if Arc::ptr_eq(&log, &current) { result } else { act(&current) }
    }

    pub fn figures(&self) -> LogFigures {
        let log = self.local();
        LogFigures {
            offsets: log.offsets(),
            latest_leader_epoch: log.latest_leader_epoch(),
            dir: log.dir().clone(),
            log,
        }
    }

    pub fn config(&self) -> Arc<LogConfig> {
        self.local().config()
    }

    /// The offset of the next record.
    pub fn log_end_offset(&self) -> i64 {
        self.local().log_end_offset()
    }

    /// The first offset that `read_committed` consumers cannot read.
    pub fn last_stable_offset(&self) -> i64 {
        self.local().last_stable_offset()
    }

    /// Whether a replay of the log might give a transaction the wrong outcome.
    pub(crate) fn has_uncertain_transactions(&self) -> bool {
        self.local().damage().unresolved().has_uncertain_transactions()
    }

    /// The transactions whose markers may be lost, and that wait for an operator.
    pub(crate) fn undecided_transactions(&self) -> Vec<InterruptedTransaction> {
        self.local().damage().unresolved().undecided()
    }

    pub(crate) fn has_losses(&self) -> bool {
        self.local().damage().has_losses()
    }

    /// The first range in which a scrub has found that another replica differs.
    pub(crate) fn difference(&self) -> Option<Difference> {
        self.local().damage().differences().undecided()
    }

    pub(super) fn ends(&self) -> Ends {
        let offsets = self.local().offsets();
        Ends { log_end_offset: offsets.end, flushed_offset: offsets.flushed }
    }

    /// The log's largest leader epoch that is not above `leader_epoch`, and its end offset;
    /// `None` for an epoch after the latest one.
    pub(crate) fn end_of_epoch(&self, leader_epoch: i32) -> Option<EpochEnd> {
        self.local().end_offset_for_leader_epoch(leader_epoch)
    }

    /// [`Log::start_of_leaders_gap`], also for the batches of a mirror's source.
    pub(crate) fn start_of_leaders_gap(&self, records: &Bytes) -> Option<i64> {
        self.local().start_of_leaders_gap(records)
    }

    /// How far all replicas are compacted, as far as this one knows.
    pub(crate) fn cleaned_everywhere(&self) -> i64 {
        let offsets = self.local().offsets();
        offsets.cleaned.min(offsets.cleaned_elsewhere)
    }

    /// The producers whose sequence numbers the log tracks.
    pub fn active_producers(&self) -> Vec<ProducerDescription> {
        self.local().active_producers()
    }

    /// A transaction counts as late after `max_age_ms`.
    pub(crate) fn producer_figures(&self, now_ms: i64, max_age_ms: i64) -> ProducerFigures {
        self.local().producer_figures(now_ms, max_age_ms)
    }

    pub(crate) fn knows_producer(&self, producer_id: i64) -> bool {
        self.local().knows_producer(producer_id)
    }

    pub(super) fn request_flush(&self) {
        self.logs.flusher().request(&self.local());
    }
}
