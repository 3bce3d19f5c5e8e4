//! The log of one partition, as the rest of the broker uses it; shared as `Arc<Log>`. It only
//! connects its parts, each of which owns its state:
//!
//! | part | owns | lock |
//! |---|---|---|
//! | [`LogWriter`] | what changes records; the producers | the writer's, held for each change |
//! | [`SegmentList`] | the segments; read without waiting | none |
//! | [`OffsetTracker`] | start, end, high watermark, flushed offset, recovery point | briefly |
//! | [`LeaderEpochCache`] | the leader epochs and their file | briefly |
//! | [`UnstableTransactions`] | what holds back the last stable offset | briefly |
//! | [`LogSync`] | flushes and checkpoints | its own, held during a flush; appends continue |
//! | [`CleaningState`] | whether compaction may touch the log | briefly |
//! | [`LogDamage`] | the lost records; why repairs failed | briefly; writes under the writer's |
//! | [`LogFolder`] | the place on disk; whether the log is closed | briefly |
//!
//! Replication sees only the `pub` methods; [`Log::offsets`] and [`Log::producer_figures`] give it
//! the log's state in one piece. The rest is for the log manager, the flusher and the cleaner.
//!
//! Batches are **flushed** once they are on disk, if only in the journal that the logs of a
//! directory share, and **synced** once they are on disk in their segment files.
//!
//! These words describe damage:
//!
//! - A segment is **suspect** from a failed read or a repair in place until its next check.
//! - Batches are **damaged** if a check has found them invalid. Readers stop before them. A log is
//!   damaged if it has such batches, or awaits records.
//! - Records are **awaited** if an empty batch, a *placeholder*, has replaced their damaged bytes
//!   and another replica may supply them. Readers stop there too.
//! - Records are **missing** if the log has lost them and does not await them. Readers pass over
//!   their placeholder. An empty range of missing records says that the log may have lost its end.
//! - Awaited records are **given up** when no replica has them. They are missing from then on.
//! - A transaction is **interrupted** if it is open where missing records begin.

pub(crate) mod append_validation;
pub(crate) mod cleaning_state;
pub mod damage;
pub(crate) mod deleted_files;
pub(crate) mod epoch_note;
pub(crate) mod flush_request;
pub(crate) mod folder;
pub(crate) mod inventory_entry;
pub(crate) mod journal_guard;
pub mod key_lookup;
pub(crate) mod leader_epoch_cache;
pub(crate) mod placeholders;
pub mod producers;
mod read_bytes;
pub mod reader;
mod retention;
pub(crate) mod segments;
pub(crate) mod start_mark;
pub(crate) mod sync;
pub(crate) mod temporary_files;
pub mod tier;
pub(crate) mod writer;
mod written_start;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use bytes::Bytes;
use ottla_common::types::{TopicId, TopicPartition};
use ottla_retention::holds::Holds;
use parking_lot::{Mutex, MutexGuard};

use super::error::{AppendError, StorageError};
use super::log_config::LogConfig;
use super::offsets::{LogOffsets, OffsetTracker};
use super::segment::Segment;
use crate::dir::log_dirs::LogDir;
use crate::disk::files::Syncing;
use crate::formats::leader_epochs::{EpochEnd, LeaderEpochs};
pub use crate::segment::recent_batches::Keep;
use crate::segment::timestamps::{TimestampSearch, TimestampedOffset};
pub use append_validation::AppendOrigin;
pub use append_validation::check_client_batch;
use append_validation::validate_for_leader;
use cleaning_state::CleaningState;
use damage::{DamageRecord, LogDamage};
use folder::LogFolder;
use leader_epoch_cache::LeaderEpochCache;
pub use producers::ProducerDescription;
use producers::verification::{FirstWrite, PlannedWrite};
use producers::{ProducerStateManager, UnstableTransactions};
pub use reader::AbortedTransaction;
use reader::{CommittedRead, LogRead, LogReadError, LogReadRequest, Verifying};
use segments::SegmentList;
use start_mark::StartMark;
pub use sync::FlushListener;
use sync::LogSync;
pub use writer::{AppendInfo, LeaderAppend};
use writer::{LogWriter, follower_batches};
use written_start::WrittenStart;

/// What recovery found in a log's folder.
#[derive(Debug)]
pub(super) struct LoadedLog {
    pub segments: Vec<Arc<Segment>>,
    pub producers: ProducerStateManager,
    pub epochs: LeaderEpochs,
    /// The epochs differ from those in their file.
    pub epochs_are_dirty: bool,
    pub offsets: LogOffsets,
    pub damage: DamageRecord,
    pub start_mark: StartMark,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerFigures {
    /// How many producers the log remembers.
    pub producers: usize,
    pub open_transactions: usize,
    /// One has been open for too long, by the timestamps of its records: probably its marker was
    /// lost.
    pub has_late_transaction: bool,
}

pub struct Log {
    folder: Arc<LogFolder>,
    config: ArcSwap<LogConfig>,
    writer: Mutex<LogWriter>,
    segments: Arc<SegmentList>,
    offsets: Arc<OffsetTracker>,
    epochs: Arc<LeaderEpochCache>,
    transactions: Arc<UnstableTransactions>,
    /// Kept up to date by the writer, and read without its lock.
    producer_count: Arc<AtomicUsize>,
    sync: LogSync,
    cleaning: CleaningState,
    written_start: WrittenStart,
    /// The leader decides what retention deletes.
    is_follower: AtomicBool,
    holds: Mutex<Holds>,
    /// See [`Log::is_evicted`].
    is_evicted: AtomicBool,
    damage: DamageRecord,
}

type Found = Result<Option<TimestampedOffset>, StorageError>;

impl Log {
    pub(super) fn new(folder: LogFolder, config: Arc<LogConfig>, loaded: LoadedLog) -> Self {
        let folder = Arc::new(folder);
        let segments = Arc::new(SegmentList::new(loaded.segments));
        let offsets = Arc::new(OffsetTracker::new(loaded.offsets));
        if let Some(cleaned) = folder.dir().cleaner_offset(folder.topic_partition()) {
            offsets.note_cleaned(cleaned, loaded.offsets.truncations);
            offsets.note_expired(offsets.get().cleaned);
        }
        let epochs = Arc::new(LeaderEpochCache::new(loaded.epochs, loaded.epochs_are_dirty));
        let transactions = loaded.producers.transactions();
        let producer_count = loaded.producers.count();
        let writer = LogWriter::new(
            folder.clone(),
            segments.clone(),
            offsets.clone(),
            epochs.clone(),
            loaded.producers,
            loaded.start_mark,
        );
        let sync = LogSync::new(folder.clone(), segments.clone(), offsets.clone(), epochs.clone());
        let is_evicted = AtomicBool::new(tier::is_marked(&folder));
        Self {
            folder,
            config: ArcSwap::new(config),
            writer: Mutex::new(writer),
            segments,
            offsets,
            epochs,
            transactions,
            producer_count,
            sync,
            cleaning: CleaningState::default(),
            written_start: WrittenStart::default(),
            is_follower: AtomicBool::new(false),
            holds: Mutex::default(),
            is_evicted,
            damage: loaded.damage,
        }
    }

    pub fn topic_partition(&self) -> &TopicPartition {
        self.folder.topic_partition()
    }

    /// The topic ID in `partition.metadata`.
    pub fn topic_id(&self) -> Option<TopicId> {
        self.folder.topic_id()
    }

    pub(super) fn set_topic_id(&self, topic_id: TopicId) -> Result<(), StorageError> {
        self.folder.set_topic_id(topic_id)
    }

    pub fn dir(&self) -> &Arc<LogDir> {
        self.folder.dir()
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub fn config(&self) -> Arc<LogConfig> {
        self.config.load_full()
    }

    /// Takes effect with the next append.
    pub fn set_config(&self, config: Arc<LogConfig>) {
        self.config.store(config);
    }

    pub fn damage(&self) -> LogDamage<'_> {
        LogDamage::of(self)
    }

    pub(super) fn log_folder(&self) -> &LogFolder {
        &self.folder
    }

    pub(super) fn segments(&self) -> &SegmentList {
        &self.segments
    }

    pub(super) fn epochs(&self) -> &LeaderEpochCache {
        &self.epochs
    }

    pub(super) fn sync(&self) -> &LogSync {
        &self.sync
    }

    pub(super) fn cleaning(&self) -> &CleaningState {
        &self.cleaning
    }

    /// Locks the log for a change.
    pub(super) fn writer(&self) -> Result<MutexGuard<'_, LogWriter>, StorageError> {
        let writer = self.writer.lock();
        // The log may have been closed, or its disk may have failed, while this waited.
        self.folder.check_usable()?;
        Ok(writer)
    }

    #[cfg(test)]
    pub(super) fn is_being_written(&self) -> bool {
        self.writer.is_locked()
    }

    /// Checks, numbers and writes records. Their order is final when this returns.
    ///
    /// # Errors
    /// If the records are invalid or the disk fails. Nothing was appended then.
    pub fn append_as_leader(
        &self,
        records: Bytes,
        append: LeaderAppend,
    ) -> Result<AppendInfo, AppendError> {
        self.folder.check_usable()?;
        let config = self.config();
        let valid = validate_for_leader(records, &config, append.origin, append.now_ms)?;
        let size_bytes: usize = valid.iter().map(|batch| batch.bytes.len()).sum();
        let max_bytes = config.segment_bytes as usize;
        if size_bytes > max_bytes {
            return Err(AppendError::RecordListTooLarge { size_bytes, max_bytes });
        }
        self.writer()?.append_as_leader(valid, &append, &config)
    }

    /// Whether the transaction that a producer writes in is open here, or else a guard with which
    /// its first batch may be appended once the transaction coordinator has confirmed it.
    ///
    /// # Errors
    /// If the producer was fenced, or the log cannot be used.
    pub fn first_write(&self, write: &PlannedWrite) -> Result<FirstWrite, AppendError> {
        if write.producer_id < 0 || write.producer_epoch < 0 {
            let (producer_id, producer_epoch) = (write.producer_id, write.producer_epoch);
            let message = format!(
                "a transactional batch has producer ID {producer_id} and epoch {producer_epoch}: \
                 neither may be negative"
            );
            return Err(AppendError::InvalidRecord { message, record_errors: Vec::new() });
        }
        let (config, mut writer) = (self.config(), self.writer()?);
        let gaps_before_offset = writer.gaps_before_offset(&config);
        Ok(writer.producers().first_write(write, gaps_before_offset)?)
    }

    /// Writes whole batches from the leader, after checking their CRCs. A batch that is cut off at
    /// the end is ignored.
    ///
    /// # Errors
    /// If a batch is corrupt or does not continue the log, or the disk fails. Batches before that
    /// one may have been appended.
    pub fn append_as_follower(
        &self,
        records: Bytes,
        now_ms: i64,
        keep: Keep,
    ) -> Result<AppendInfo, AppendError> {
        self.folder.check_usable()?;
        let batches = follower_batches(records)?;
        let config = self.config();
        self.writer()?.append_as_follower(&batches, &config, now_ms, keep)
    }

    /// Whole batches from an offset on. Never waits for an append.
    ///
    /// # Errors
    /// If the offset is not in the log, or the disk fails.
    pub fn read(&self, request: LogReadRequest) -> Result<LogRead, LogReadError> {
        let log_start_offset = self.check_readable(request.offset)?;
        self.read_from(&self.segments.load(), log_start_offset, request)
    }

    /// [`Log::read`] with the aborted transactions that the reader must know. Both come from the
    /// same segments, because compaction removes records and their entries in the index.
    ///
    /// # Errors
    /// If the offset is not in the log, or the disk fails.
    pub fn read_committed(&self, request: LogReadRequest) -> Result<CommittedRead, LogReadError> {
        let log_start_offset = self.check_readable(request.offset)?;
        self.damage().check_transactions_known()?;
        let segments = self.segments.load();
        let read = self.read_from(&segments, log_start_offset, request)?;
        let mut aborted = Vec::new();
        if read.region.is_some() {
            aborted = reader::aborted_transactions(&segments, request.offset, read.next_offset);
        }
        Ok(CommittedRead { read, aborted })
    }

    /// Returns the log start offset.
    fn check_readable(&self, offset: i64) -> Result<i64, LogReadError> {
        self.folder.check_usable()?;
        let LogOffsets { start, end, .. } = self.offsets();
        if offset < start || offset > end {
            let (log_start_offset, log_end_offset) = (start, end);
            return Err(LogReadError::OffsetOutOfRange {
                offset,
                log_start_offset,
                log_end_offset,
            });
        }
        Ok(start)
    }

    fn read_from(
        &self,
        segments: &[Arc<Segment>],
        log_start_offset: i64,
        request: LogReadRequest,
    ) -> Result<LogRead, LogReadError> {
        let upper_bound = request.upper_bound.min(self.damage().repaired_until(request.offset)?);
        let request = LogReadRequest { upper_bound, ..request };
        let (epochs, before) = (|| self.epochs().epochs(), self.damage().verified_before());
        let read = reader::read(segments, Verifying { before, epochs: &epochs }, request);
        let read = read.map(|read| LogRead { log_start_offset, ..read });
        read.map_err(|error| LogReadError::Storage(self.folder.read_failed(error)))
    }

    /// About how many bytes lie between two offsets; see [`reader::bytes_between`].
    pub fn bytes_between(&self, offset: i64, upper_bound: i64) -> u64 {
        reader::bytes_between(&self.segments.load(), offset, upper_bound)
    }

    /// The aborted transactions that a reader of `from..to` must know, by first offset.
    #[cfg(test)]
    pub(super) fn aborted_transactions(
        &self,
        from: i64,
        to: i64,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        self.folder.check_usable()?;
        Ok(reader::aborted_transactions(&self.segments.load(), from, to))
    }

    /// The first record with a timestamp of at least `timestamp`.
    pub fn offset_for_timestamp(
        &self,
        timestamp: i64,
    ) -> Result<Option<TimestampedOffset>, StorageError> {
        self.search_timestamps(|search| search.first_at_least(timestamp))
    }

    /// The first record with the largest timestamp (ListOffsets -3, KIP-734).
    pub fn offset_of_max_timestamp(&self) -> Result<Option<TimestampedOffset>, StorageError> {
        self.search_timestamps(|search| search.first_of_largest())
    }

    fn search_timestamps(&self, search: impl FnOnce(&TimestampSearch<'_>) -> Found) -> Found {
        self.folder.check_usable()?;
        let start_offset = self.local_start_offset();
        let found = search(&TimestampSearch { segments: &self.segments.load(), start_offset });
        found.map_err(|error| self.folder.read_failed(error))
    }

    /// All offsets at one moment.
    pub fn offsets(&self) -> LogOffsets {
        self.offsets.get()
    }

    /// The first offset that may be read from this disk. The bucket may have earlier ones.
    pub fn local_start_offset(&self) -> i64 {
        self.offsets().start
    }

    /// The offset that the next record will get.
    pub fn log_end_offset(&self) -> i64 {
        self.offsets().end
    }

    /// Everything before this offset is on disk.
    pub(crate) fn flushed_offset(&self) -> i64 {
        self.offsets().flushed
    }

    /// The high watermark; after a start, the one in the last checkpoint.
    pub fn high_watermark(&self) -> i64 {
        self.offsets().high_watermark
    }

    /// Moves the high watermark forward, at most to the log's end, and returns it. Only truncation
    /// moves it back.
    pub fn set_high_watermark(&self, high_watermark: i64) -> i64 {
        let offsets = self.offsets.advance_high_watermark(high_watermark);
        self.transactions.advance_high_watermark(offsets.high_watermark);
        self.segments.active().recent().release(&offsets);
        offsets.high_watermark
    }

    /// `read_committed` consumers read up to here: to the high watermark, or to the start of the
    /// oldest transaction that is open, or whose marker is lost or not below the high watermark.
    pub fn last_stable_offset(&self) -> i64 {
        // In this order: a transaction that begins in between begins above this high watermark.
        let LogOffsets { start, high_watermark, .. } = self.offsets();
        let first_unstable = self.transactions.first_unstable_offset();
        // The first records of an open transaction may be deleted.
        let first_pending = self.damage().unresolved().first_pending_offset();
        high_watermark.min(first_unstable.unwrap_or(high_watermark)).min(first_pending).max(start)
    }

    /// How many transactions are open here.
    pub(crate) fn open_transactions(&self) -> usize {
        self.transactions.open_count()
    }

    /// Whether the log would notice a gap in the producer's sequence numbers.
    pub fn knows_producer(&self, producer_id: i64) -> bool {
        let (config, mut writer) = (self.config(), self.writer.lock());
        let gaps_before_offset = writer.gaps_before_offset(&config);
        writer.producers().knows(producer_id, gaps_before_offset)
    }

    /// For monitoring. A transaction is late after `max_age_ms`. Never waits for an append.
    pub fn producer_figures(&self, now_ms: i64, max_age_ms: i64) -> ProducerFigures {
        ProducerFigures {
            producers: self.producer_count(),
            open_transactions: self.open_transactions(),
            has_late_transaction: self.transactions.has_late(now_ms, max_age_ms),
        }
    }

    /// The log start offset if the directory's checkpoint has to name it: recovery takes the base
    /// offset of the first segment otherwise.
    pub(crate) fn start_within_segment(&self) -> Option<i64> {
        let start = self.local_start_offset();
        let first = self.segments.load().first().map(|segment| segment.base_offset());
        (first != Some(start)).then_some(start)
    }

    pub fn size_bytes(&self) -> u64 {
        self.segments.size_bytes()
    }

    pub fn segment_count(&self) -> usize {
        self.segments.load().len()
    }

    pub fn latest_leader_epoch(&self) -> Option<i32> {
        self.epochs.latest()
    }

    /// The leader epoch that an offset was appended in.
    pub fn leader_epoch_for_offset(&self, offset: i64) -> Option<i32> {
        self.epochs.epoch_for_offset(offset)
    }

    /// The largest epoch not above `leader_epoch`, and where it ends (KIP-101).
    pub fn end_offset_for_leader_epoch(&self, leader_epoch: i32) -> Option<EpochEnd> {
        self.epochs.end_offset_for(leader_epoch, self.log_end_offset())
    }

    /// On becoming leader: the epoch starts at the log's end.
    pub fn assign_leader_epoch(&self, leader_epoch: i32) -> Result<(), StorageError> {
        self.writer()?.assign_leader_epoch(leader_epoch);
        Ok(())
    }

    /// The producers that the log remembers, by ID.
    pub fn active_producers(&self) -> Vec<ProducerDescription> {
        self.writer.lock().producers().describe()
    }

    /// How many producers the log remembers. Never waits for an append.
    pub(crate) fn producer_count(&self) -> usize {
        self.producer_count.load(Ordering::Relaxed)
    }

    /// Forgets producers that have written nothing for this long.
    pub(crate) fn expire_producers(&self, now_ms: i64, producer_id_expiration_ms: i64) {
        self.writer.lock().producers().expire(now_ms, producer_id_expiration_ms);
    }

    /// Cuts everything from `offset` on, and a batch that `offset` is inside of.
    ///
    /// # Errors
    /// If the disk fails; the directory is offline then.
    pub fn truncate_to(&self, offset: i64) -> Result<(), StorageError> {
        let mut writer = self.writer()?;
        match self.damage().kept_by_truncation(offset) {
            Some(kept) => self.damage().truncate_within_damage(&mut writer, kept)?,
            None => writer.truncate_to(offset, &self.config())?,
        }
        self.damage().unresolved().note_truncation(&mut writer)
    }

    /// Deletes all records. The next one gets `offset`.
    ///
    /// # Errors
    /// If the disk fails; the directory is offline then.
    pub fn truncate_fully_and_start_at(&self, offset: i64) -> Result<(), StorageError> {
        let mut writer = self.writer()?;
        writer.reset(offset)?;
        self.damage().unresolved().note_truncation(&mut writer)
    }

    /// Moves the log's start forward (DeleteRecords). Returns the log start offset, which is on
    /// disk then, or `None` if `offset` is above the high watermark.
    pub(crate) fn advance_log_start_offset(
        &self,
        offset: i64,
    ) -> Result<Option<i64>, StorageError> {
        let start = self.move_start(offset)?;
        self.write_start().map(|()| start)
    }

    /// [`Log::advance_log_start_offset`] for many logs: [`Log::write_start`] has to follow, and
    /// writes once for all logs of a directory.
    pub fn move_start(&self, offset: i64) -> Result<Option<i64>, StorageError> {
        loop {
            let mut writer = self.writer()?;
            let offsets = self.offsets();
            if offset > offsets.high_watermark {
                return Ok(None);
            }
            if offset <= offsets.start {
                return Ok(Some(offsets.start));
            }
            if offset <= offsets.synced {
                return writer.delete_records(offset, &self.written_start).map(|()| Some(offset));
            }
            // Committed records may not be on disk yet. The new start will be, and must not lie
            // beyond the end of the log after a power cut.
            drop(writer);
            self.flush()?;
        }
    }

    /// Brings the log start offset to disk, unless it is there.
    pub fn write_start(&self) -> Result<(), StorageError> {
        if !self.has_unwritten_start() {
            return Ok(());
        }
        // Waits for a move that is under way, which the write would miss.
        drop(self.writer()?);
        self.dir().checkpoints().write_log_starts().map_err(|error| self.folder.failed(error))
    }

    pub fn has_unwritten_start(&self) -> bool {
        let start = self.local_start_offset();
        self.written_start.get(start, self.dir().checkpoints()) < start
    }

    /// The log start offset that a restart would find.
    pub fn written_start_offset(&self) -> i64 {
        self.written_start.get(self.local_start_offset(), self.dir().checkpoints())
    }

    /// Closes the active segment of a compacted log when its time is over, so that a partition
    /// without writes is compacted too. Returns whether it did.
    pub(crate) fn roll_if_overdue(&self, now_ms: i64) -> Result<bool, StorageError> {
        let config = self.config();
        let is_overdue = || self.segments().active().is_overdue(&config, now_ms);
        if !config.cleanup_compact || !is_overdue() {
            return Ok(false);
        }
        let mut writer = self.writer()?;
        if !is_overdue() {
            return Ok(false);
        }
        writer.roll(&config, self.log_end_offset(), now_ms).map(|_| true)
    }

    /// Sets [`LogOffsets::cleaned_elsewhere`]; `i64::MAX` if there is no other replica.
    pub fn set_cleaned_elsewhere(&self, offset: i64) {
        self.offsets.set_cleaned_elsewhere(offset);
    }

    /// Called at the end of a compaction that began when the log counted `truncations`.
    pub(crate) fn note_cleaned(&self, cleaned: i64, truncations: u64) {
        self.offsets.note_cleaned(cleaned, truncations);
    }

    /// A repair brings back records from `offset` on that compaction may have removed.
    pub(crate) fn lower_cleaned(&self, offset: i64) {
        let offsets = self.offsets();
        self.note_cleaned(offsets.cleaned.min(offset), offsets.truncations);
    }

    /// The log may lack tombstones or markers before `offset`, or is about to remove some.
    pub fn note_expired(&self, offset: i64) {
        self.offsets.note_expired(offset);
    }

    /// Removes the files of deleted segments that no reader should need any more.
    pub(crate) fn remove_deleted_files(&self, now_ms: i64) {
        let delay_ms = self.config().file_delete_delay_ms;
        self.segments.deleted().remove_due(self.folder.file_system(), now_ms, delay_ms);
    }

    /// Calls `listener` whenever [`LogOffsets::flushed`] has advanced, until the log is closed. The
    /// partition uses it to advance its high watermark, which answers `acks=all`.
    pub fn on_flush(&self, listener: FlushListener) {
        self.sync.add_listener(listener);
    }

    /// Syncs everything appended so far in the segment files, on the caller's thread, and returns
    /// the flushed offset. Most callers ask the [`Flusher`](crate::flush::flusher::Flusher)
    /// instead.
    ///
    /// # Errors
    /// If the disk fails. The directory is offline then, and the flush is not retried: we do not
    /// know what the failed call left on disk, and the next one might succeed without writing it.
    pub fn flush(&self) -> Result<i64, StorageError> {
        self.sync.flush()?;
        Ok(self.flushed_offset())
    }

    /// Has the log's entries in the journal retired, which may take as long as syncing all logs of
    /// the directory. Callers do this before they take a lock that appends wait for.
    pub fn retire_journal_entries(&self) -> Result<(), StorageError> {
        self.folder.leave_journal().map(drop)
    }

    /// [`Log::retire_journal_entries`] for some closed segments, without delaying clients.
    pub(crate) fn retire_entries_of(&self, closed: &[Arc<Segment>]) -> Result<(), StorageError> {
        self.folder.journal_guard().retire_closed(self.dir(), closed)
    }

    pub(crate) fn unflushed_records(&self) -> i64 {
        self.sync.unflushed_records()
    }

    /// Whether `flush.ms` asks for a flush now.
    pub(crate) fn is_flush_due(&self, now_ms: i64) -> bool {
        self.sync.is_due(now_ms, self.config().flush_ms)
    }

    /// Brings to disk what recovery needs for everything before the synced offset, besides the
    /// batches. Returns the recovery point, which may then be checkpointed.
    ///
    /// # Errors
    /// If the disk fails; the directory is offline then, unless it is only full.
    pub(crate) fn prepare_checkpoint(&self) -> Result<i64, StorageError> {
        Ok(self.sync.begin_checkpoint(&self.writer, Syncing::Each)?.end())
    }

    /// [`Log::prepare_checkpoint`] for many logs at once: the caller syncs the volume in between.
    pub(super) fn begin_checkpoint(
        &self,
        syncing: Syncing,
    ) -> Result<sync::BegunCheckpoint<'_>, StorageError> {
        self.sync.begin_checkpoint(&self.writer, syncing)
    }

    /// Closes the log with everything on disk. Returns the recovery point, which is the log's end.
    ///
    /// # Errors
    /// If the disk fails; the log has to be recovered then.
    pub(crate) fn close(&self) -> Result<i64, StorageError> {
        self.close_with(Syncing::Each)
    }

    /// With [`Syncing::Later`], the recovery point counts once the caller has synced the volume.
    pub(super) fn close_with(&self, syncing: Syncing) -> Result<i64, StorageError> {
        self.folder.check_usable()?;
        // Nothing is appended after this, so the indexes and the snapshot below are final.
        self.stop()?;
        let finished = self.writer.lock().finish(syncing == Syncing::Each);
        finished.map_err(|error| self.folder.failed(error))?;
        match syncing {
            Syncing::Each => self.sync.flush_closed()?,
            // The caller's sync of the volume covers the batches.
            Syncing::Later => drop(self.sync.note_synced(&self.offsets())),
        }
        let recovery_point = self.sync.checkpoint_closed(&self.writer, syncing)?;
        // All of them, without their delay: a closed log has no new readers.
        self.remove_deleted_files(i64::MAX);
        Ok(recovery_point)
    }

    /// Closes the log without completing its files. When this returns, no flush, checkpoint or
    /// journal entry uses the files' paths, and the folder may be renamed.
    ///
    /// # Errors
    /// If the directory is offline. The log is closed all the same.
    pub(super) fn withdraw(&self) -> Result<(), StorageError> {
        let stopped = self.stop();
        self.sync.wait_until_idle();
        stopped
    }

    /// From now on nothing is appended, read or flushed.
    fn stop(&self) -> Result<(), StorageError> {
        {
            // An append that is in progress ends first.
            let _writer = self.writer.lock();
            self.folder.close();
        }
        self.sync.remove_listeners();
        // The session of a stopped follower may hold this log for long.
        self.segments.active().recent().clear();
        // Syncs the batches that are only in the journal, and drops their entries there. A replay
        // could otherwise write into the files of a later log of this name.
        self.folder.leave_journal().map(drop)
    }

    pub fn is_closed(&self) -> bool {
        self.folder.is_closed()
    }

    pub(super) fn check_usable(&self) -> Result<(), StorageError> {
        self.folder.check_usable()
    }

    /// Takes the directory offline for a disk failure. Returns the error for passing on.
    pub fn failed(&self, error: StorageError) -> StorageError {
        self.folder.failed(error)
    }

    /// Calls `each` for the files that readers open by their paths.
    pub(super) fn for_each_file(&self, each: fn(&crate::disk::files::DataFile)) {
        self.segments.load().iter().for_each(|segment| segment.for_each_file(each));
    }

    /// While a copy grows in another directory, the log is not compacted.
    pub(super) fn set_moving(&self, is_moving: bool) {
        // Compacted segments that are being put in place get there first.
        let _writer = self.writer.lock();
        self.cleaning.set_moving(is_moving);
    }
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log").field("folder", &self.folder()).finish_non_exhaustive()
    }
}
