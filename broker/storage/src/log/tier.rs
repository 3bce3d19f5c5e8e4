//! What a log does for tiered storage. It knows nothing of the bucket: its start is the *local*
//! start, and the file `evicted` says that the records before it were not deleted. So recovery, the
//! journal and the inventory treat an eviction like retention.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_protocol::record_batch::{RecordBatch, batches};
use ottla_retention::choice::RetentionLimits;

use super::Log;
use super::folder::LogFolder;
use super::producers::entry::RestoredProducer;
use super::producers::marker::find_marker;
use super::producers::{ProducerBatch, ProducerState, Producers, snapshot};
use super::writer::LogWriter;
use crate::error::StorageError;
use crate::formats::leader_epochs::{EpochEntry, LeaderEpochs};
use crate::segment::Segment;

pub const EVICTED_FILE: &str = "evicted";

/// A file that cannot be examined counts as present: that keeps records.
pub(super) fn is_marked(folder: &LogFolder) -> bool {
    folder.file_system().is_file(&folder.path().join(EVICTED_FILE)).unwrap_or(true)
}

/// The producers as of an offset, for a log that starts there.
#[derive(Clone, Debug, Default)]
pub struct ProducerSeed(Producers);

impl ProducerSeed {
    /// `None` if the bytes are no producer snapshot.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        snapshot::decode(bytes).ok().map(Self)
    }

    pub fn encode(&self) -> Vec<u8> {
        snapshot::encode(&self.0)
    }

    /// Adds a producer of which only its open transaction is known.
    pub fn add_open(&mut self, producer_id: i64, producer_epoch: i16, first_offset: i64) {
        let restored = RestoredProducer {
            producer_epoch,
            coordinator_epoch: -1,
            last_timestamp: -1,
            current_txn_first_offset: Some(first_offset),
            batch: None,
        };
        self.0.restore(producer_id, restored);
    }
}

/// Records from the bucket that end where a log starts.
#[derive(Debug)]
pub struct EarlierRecords {
    pub base_offset: i64,
    pub end_offset: i64,
    /// Whole batches. The first may begin before `base_offset`.
    pub batches: Bytes,
    /// Must have the aborted transactions that are open at the first batch.
    pub producers: ProducerSeed,
}

/// See [`Log::hold_tombstones`].
#[derive(Debug)]
pub struct TombstoneHold(Arc<Log>);

impl Drop for TombstoneHold {
    fn drop(&mut self) {
        self.0.offsets.hold_tombstones(false);
    }
}

impl Log {
    /// Until the result is dropped, the cleaner keeps the tombstones and markers that it has not
    /// passed yet. So one reader of the whole log that has seen a value also sees its deletion.
    pub fn hold_tombstones(self: Arc<Self>) -> TombstoneHold {
        self.offsets.hold_tombstones(true);
        TombstoneHold(self)
    }

    /// Whether records before the log's start may be in the bucket.
    pub fn is_evicted(&self) -> bool {
        self.is_evicted.load(Ordering::Acquire)
    }

    /// [`Log::is_evicted`] for a `start` that was read earlier. The records before it may have come
    /// back since, and must not pass for deleted.
    pub fn was_evicted_before(&self, start: i64) -> bool {
        // In this order: the start falls before the mark is removed.
        self.is_evicted() || self.local_start_offset() < start
    }

    /// On disk when this returns.
    pub fn set_evicted(&self, is_evicted: bool) -> Result<(), StorageError> {
        if self.is_evicted() == is_evicted {
            return Ok(());
        }
        // A restart must not find an old start without the mark.
        self.write_start()?;
        let _writer = self.writer()?;
        let (file_system, path) = (self.folder.file_system(), self.folder().join(EVICTED_FILE));
        // Empty, so that a full disk can be relieved.
        let changed =
            if is_evicted { file_system.open(&path).map(drop) } else { file_system.remove(&path) };
        let changed = changed.and_then(|()| file_system.sync_folder(self.folder()));
        changed.map_err(|error| self.folder.failed(StorageError::io("write", &path)(error)))?;
        self.is_evicted.store(is_evicted, Ordering::Release);
        Ok(())
    }

    /// Where the log would start without the segments that are beyond these limits.
    pub fn start_within(&self, limits: RetentionLimits, now_ms: i64) -> i64 {
        self.writer.lock().start_within(limits, now_ms)
    }

    /// Where the log would start after [`Log::evict`].
    pub fn evictable_end(
        &self,
        limits: RetentionLimits,
        remote_end_offset: i64,
        now_ms: i64,
    ) -> i64 {
        let writer = self.writer.lock();
        writer.start_without(writer.evictable(limits, remote_end_offset, now_ms))
    }

    /// Closes the active segment if it has at least this size, so that it can be evicted.
    pub fn close_segment_of(&self, bytes_min: u64, now_ms: i64) -> Result<(), StorageError> {
        let mut writer = self.writer()?;
        if self.segments.active().size() >= bytes_min {
            writer.roll(&self.config(), self.log_end_offset(), now_ms)?;
        }
        Ok(())
    }

    /// Where the active segment begins.
    pub fn active_base_offset(&self) -> i64 {
        self.segments.active().base_offset()
    }

    pub(crate) fn has_segment_at(&self, offset: i64) -> bool {
        self.segments.load().binary_search_by_key(&offset, |segment| segment.base_offset()).is_ok()
    }

    pub fn leader_epochs(&self) -> Vec<EpochEntry> {
        self.epochs.epochs().entries().to_vec()
    }

    /// Removes the segments that are beyond these limits, and that the bucket has. Returns how
    /// many.
    pub fn evict(
        &self,
        limits: RetentionLimits,
        remote_end_offset: i64,
        now_ms: i64,
    ) -> Result<usize, StorageError> {
        if self.writer()?.evictable(limits, remote_end_offset, now_ms) == 0 {
            return Ok(0);
        }
        self.set_evicted(true)?;
        // Journal replay skips what lies before the recovery point, which follows the start.
        if self.offsets().synced < remote_end_offset {
            self.flush()?;
        }
        let mut writer = self.writer()?;
        let count = writer.evictable(limits, remote_end_offset, now_ms);
        LogWriter::mark_start_ahead(&mut writer, count)?;
        let count = writer.evict(limits, remote_end_offset, &self.config(), now_ms)?;
        drop(writer);
        if limits.max_bytes == Some(0) {
            // The room is wanted now. Readers keep the files that they have open.
            self.remove_deleted_files(i64::MAX);
        }
        Ok(count)
    }

    /// The log's start with the producers there, as far as a snapshot has them.
    pub fn start_with_producers(&self) -> Result<(i64, ProducerSeed), StorageError> {
        let mut writer = self.writer()?;
        let start = self.local_start_offset();
        let read = writer.producers().snapshots().read(start)?;
        Ok((start, ProducerSeed(read.unwrap_or_default())))
    }

    /// Drops all records, and continues behind those that the bucket has before `offset`.
    /// `last_epoch` is the leader epoch of the last of those, or -1.
    pub fn continue_at(
        &self,
        offset: i64,
        last_epoch: i32,
        producers: ProducerSeed,
    ) -> Result<(), StorageError> {
        self.set_evicted(true)?;
        {
            let mut writer = self.writer()?;
            writer.reset(offset)?;
            self.damage().clear_missing();
            self.epochs.assign(last_epoch, offset);
            if producers.0.entries().is_empty() {
                return Ok(());
            }
            let seeded = writer.producers().seed(offset, producers.0);
            seeded.map_err(|error| self.folder.failed(error))?;
        }
        // No batch could rebuild this snapshot.
        self.sync_snapshot(offset).map_err(|error| self.folder.failed(error))
    }

    fn sync_snapshot(&self, offset: i64) -> Result<(), StorageError> {
        let (file_system, path) =
            (self.folder.file_system(), snapshot::snapshot_file(self.folder(), offset));
        let synced = file_system.open(&path).and_then(|file| file.sync_data());
        let synced = synced.and_then(|()| file_system.sync_folder(self.folder()));
        synced.map_err(StorageError::io("flush", &path))
    }

    /// Puts records before the log's start, as a segment of their own. Returns `false` if the log
    /// does not start at their end any more, or is being compacted. The offsets must span less
    /// than 2^31.
    ///
    /// The segment counts once the lower start is on disk. Until then, a crash leaves temporary
    /// files or a complete segment before the start, which retention removes.
    pub fn prepend(&self, records: EarlierRecords, now_ms: i64) -> Result<bool, StorageError> {
        // A pass from before the eviction may use the same temporary files.
        if self.cleaning.is_in_progress() {
            return Ok(false);
        }
        let corrupt = |what: String| StorageError::Corrupt { path: self.folder().into(), what };
        let all = batches(records.batches.clone()).collect::<Result<Vec<_>, _>>();
        let all = all.map_err(|error| corrupt(error.to_string()))?;
        let first = all.first().map_or(i64::MAX, |batch| batch.header.base_offset);
        let base = first.min(records.base_offset);
        let prepended = self.write_earlier(base, &all, &records.producers, now_ms).and_then(|()| {
            let mut epochs = LeaderEpochs::default();
            for RecordBatch { header, .. } in &all {
                epochs.assign(header.partition_leader_epoch, header.base_offset);
            }
            let (offsets, seed) = (records.base_offset..records.end_offset, &records.producers.0);
            let mut writer = self.writer()?;
            if !writer.prepend(base, offsets.clone(), &epochs, seed, now_ms)? {
                return Ok(false);
            }
            self.damage().note_prepended(&writer, offsets).map(|()| true)
        });
        // Once the segment is in the log, files with these names are the cleaner's.
        if !matches!(prepended, Ok(true)) {
            self.folder.remove_cleaned(base);
        }
        prepended
    }

    fn write_earlier(
        &self,
        base: i64,
        all: &[RecordBatch],
        producers: &ProducerSeed,
        now_ms: i64,
    ) -> Result<(), StorageError> {
        self.folder.check_usable()?;
        let created =
            Segment::create_cleaned(self.folder.file_system(), self.folder(), base, now_ms);
        let segment = created.map_err(StorageError::io("create a segment in", self.folder()))?;
        let mut state = ProducerState::new(producers.0.clone());
        let interval = self.config().index_interval_bytes;
        for batch in all {
            let mut buffers = [std::io::IoSlice::new(&batch.bytes)];
            let appended = segment.append(&[batch.header], &mut buffers, interval);
            appended.map_err(|failure| segment.error("append to")(failure.source))?;
            let marker = find_marker(batch).map_err(|error| StorageError::Corrupt {
                path: self.folder().into(),
                what: error.to_string(),
            })?;
            let (header, marker) = (&batch.header, marker.as_ref());
            let aborted = state.append(ProducerBatch { header, marker, transaction_version: 0 });
            if let Some(entry) = aborted {
                segment.append_aborted(entry).map_err(segment.error("index"))?;
            }
        }
        let synced = segment.seal().and_then(|()| segment.file().sync_data());
        synced.and_then(|()| segment.sync_indexes()).map_err(segment.error("flush"))
    }
}
