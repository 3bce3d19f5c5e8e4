//! Syncs one log to disk and tracks the flushed offset. A **flush** syncs batches, in
//! their segments or in the journal. A **checkpoint** also syncs the other files that recovery
//! needs, and advances the recovery point. The [`crate::flush::flusher`] requests flushes, the
//! [`crate::log_manager`] checkpoints. Appends continue meanwhile.
//!
//! A flush takes one of three ways: it syncs the log's own files (`flush`), shares one `syncfs` of
//! the volume with other logs (`begin_flush`), or copies the new batches into a **commit**, one
//! synced write to the journal that the logs of a directory share (`offer_to_journal`). Records are
//! *flushed* when they are on disk in either place, and *synced* when they are so in their segment.
//! A folder's *names* are its directory entries.

mod unflushed;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Instant;

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};

use super::flush_request::FlushRequest;
use super::folder::LogFolder;
use super::leader_epoch_cache::LeaderEpochCache;
use super::producers::snapshot::snapshot_file;
use super::segments::{SegmentList, segments_from};
use super::writer::LogWriter;
use crate::disk::files::{BegunSync, Syncing};
use crate::error::StorageError;
use crate::journal::JournaledSegment;
use crate::journal::format::{COMMIT_BYTES_MAX, CommitBuffer};
use crate::journal::speed::{DiskSpeed, FlushHistory};
use crate::offsets::{LogOffsets, OffsetTracker};
use crate::segment::Segment;
use unflushed::{FlushedPosition, SegmentEnd, UnflushedBatches};

/// Called with the offset up to which the log is on disk, each time it moves forward. Runs on a
/// flusher thread; must be quick and must not call back into
/// [`Log::flush`](super::Log::flush).
pub type FlushListener = Arc<dyn Fn(i64) + Send + Sync>;

/// A log with more new bytes than this syncs its own file, whatever the disk: it could wait for
/// ever for a commit with room.
const JOURNALED_BYTES_MAX: u64 = COMMIT_BYTES_MAX as u64 / 2;

pub(crate) struct LogSync {
    folder: Arc<LogFolder>,
    segments: Arc<SegmentList>,
    offsets: Arc<OffsetTracker>,
    epochs: Arc<LeaderEpochCache>,
    /// Held during a flush. `None` until the segment files were synced once.
    flushing: Mutex<Option<FlushedPosition>>,
    /// Locked after `flushing`.
    history: Mutex<FlushHistory>,
    /// Held while a checkpoint is prepared.
    checkpointing: Mutex<()>,
    /// Keeps the log from being in the flusher's queue twice.
    request: FlushRequest,
    /// Wall time of the last flush that `flush.ms` asked for.
    last_flush_ms: AtomicI64,
    listeners: ArcSwap<Vec<FlushListener>>,
}

/// A flush that ends when the whole volume was synced.
pub(crate) struct BegunFlush<'a> {
    log: &'a LogSync,
    before: LogOffsets,
    files: Vec<(Arc<Segment>, BegunSync)>,
    end: Option<FlushedPosition>,
    flushing: MutexGuard<'a, Option<FlushedPosition>>,
}

/// A flush that ends when a commit of the journal is on disk.
pub(crate) struct JournaledFlush<'a> {
    log: &'a LogSync,
    /// The segment that a roll has closed, if it has new batches too.
    closed: Option<Box<JournaledSegment>>,
    active: JournaledSegment,
    end: FlushedPosition,
    flushing: MutexGuard<'a, Option<FlushedPosition>>,
    /// The newest lap (one filling of a journal file) with batches of this log. Holding it keeps
    /// truncation and deletion out until the commit has ended.
    last_lap: MutexGuard<'a, u64>,
}

/// What became of a log's new batches when they were offered to a commit of the journal.
pub(crate) enum JournalOffer<'a> {
    Taken(JournaledFlush<'a>),
    /// Everything is on disk already.
    NothingNew,
    /// They have to wait for the next commit.
    NoRoom,
    /// The log has to sync its own files.
    Declined,
}

/// A checkpoint that counts when the whole volume was synced.
pub(crate) struct BegunCheckpoint<'a> {
    log: &'a LogSync,
    before: LogOffsets,
    _checkpointing: MutexGuard<'a, ()>,
}

impl LogSync {
    pub(crate) fn new(
        folder: Arc<LogFolder>,
        segments: Arc<SegmentList>,
        offsets: Arc<OffsetTracker>,
        epochs: Arc<LeaderEpochCache>,
    ) -> Self {
        Self {
            folder,
            segments,
            offsets,
            epochs,
            flushing: Mutex::default(),
            history: Mutex::default(),
            checkpointing: Mutex::default(),
            request: FlushRequest::default(),
            last_flush_ms: AtomicI64::new(0),
            listeners: ArcSwap::default(),
        }
    }

    pub(crate) fn request(&self) -> &FlushRequest {
        &self.request
    }

    pub(crate) fn add_listener(&self, listener: FlushListener) {
        self.listeners
            .rcu(|listeners| [listeners.as_slice(), std::slice::from_ref(&listener)].concat());
    }

    /// Breaks reference cycles: a listener may own the owner of this log.
    pub(crate) fn remove_listeners(&self) {
        self.listeners.store(Arc::default());
    }

    /// Waits until no flush or checkpoint is running.
    pub(crate) fn wait_until_idle(&self) {
        drop(self.flushing.lock());
        drop(self.checkpointing.lock());
    }

    /// Syncs everything appended so far. See [`Log::flush`](super::Log::flush).
    pub(crate) fn flush(&self) -> Result<(), StorageError> {
        self.folder.check_usable()?;
        self.flush_if(LogFolder::check_usable)
    }

    /// Syncs a log that accepts no more appends.
    pub(crate) fn flush_closed(&self) -> Result<(), StorageError> {
        self.flush_if(|folder| folder.dir().check_online())
    }

    fn flush_if(
        &self,
        check: fn(&LogFolder) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let flushed = {
            let mut flushing = self.flushing.lock();
            // The log may have been closed, or its disk may have failed, while this waited.
            check(&self.folder)?;
            self.folder.begin_own_sync();
            let before = self.offsets.get();
            let segments = self.segments_since(before.synced);
            let end = FlushedPosition::end_of(&segments, &before);
            let began = Instant::now();
            self.sync_files(&segments, before.synced).inspect_err(|error| {
                self.folder.note_changed_names();
                // Only a file that could not be opened may be tried again. After a failed sync,
                // even on a full disk, we do not know what is on disk.
                if !error.is_too_many_open() {
                    self.folder.dir().fail(error);
                }
            })?;
            if let Some(bytes) = self.measured_bytes(*flushing, end) {
                self.folder.dir().journal().note_own_sync(bytes, began..Instant::now());
            }
            *flushing = end;
            self.note_synced(&before)
        };
        self.notify(flushed);
        Ok(())
    }

    /// The size of a flush between these positions, if it counts towards the [`DiskSpeed`].
    fn measured_bytes(
        &self,
        start: Option<FlushedPosition>,
        end: Option<FlushedPosition>,
    ) -> Option<u64> {
        end?.bytes_since(&start?).filter(|_| self.history.lock().has_large_flushes())
    }

    /// The segments that may need a sync if the log is synced up to offset `synced`. That includes
    /// one which ends there, since a failed append may have changed it.
    fn segments_since(&self, synced: i64) -> Vec<Arc<Segment>> {
        segments_from(&self.segments.load(), synced - 1).to_vec()
    }

    /// Everything that the log had `before` is on disk in the segment files. Returns the flushed
    /// offset if it moved.
    pub(crate) fn note_synced(&self, before: &LogOffsets) -> Option<i64> {
        let after = self.offsets.note_synced(before);
        self.segments.active().recent().release(&after);
        (after.flushed > before.flushed).then_some(after.flushed)
    }

    /// Calls the listeners. Must not be called with a lock of any log: a listener may wait for
    /// somebody who wants to close it.
    pub(crate) fn notify(&self, flushed: Option<i64>) {
        let Some(flushed) = flushed else { return };
        for listener in self.listeners.load().iter() {
            listener(flushed);
        }
    }

    /// Begins a flush that is part of a sync of the whole volume. `None` if this log cannot take
    /// part now: it is being flushed, or closed.
    pub(crate) fn begin_flush(&self) -> Option<BegunFlush<'_>> {
        let flushing = self.flushing.try_lock()?;
        self.folder.check_usable().ok()?;
        let before = self.offsets.get();
        let segments = self.segments_since(before.synced);
        let end = FlushedPosition::end_of(&segments, &before);
        let unsynced = segments.iter().filter(|segment| segment.needs_sync(before.synced));
        let files = unsynced.map(|segment| (segment.clone(), segment.file().begin_sync()));
        let files = files.collect();
        // Counts the folder's names as synced from now on; `BegunFlush::abort` takes that back.
        self.folder.begin_volume_sync();
        Some(BegunFlush { log: self, before, files, end, flushing })
    }

    /// Copies the batches that are not on disk into a commit of the journal. They must directly
    /// follow what is on disk, in the same segment or in the next one.
    pub(crate) fn offer_to_journal(
        &self,
        commit: &mut CommitBuffer,
        disk: &DiskSpeed,
    ) -> JournalOffer<'_> {
        self.try_offer(commit, disk).unwrap_or(JournalOffer::Declined)
    }

    /// `None` declines the offer, also after an error: the log's own sync then deals with it.
    fn try_offer(&self, commit: &mut CommitBuffer, disk: &DiskSpeed) -> Option<JournalOffer<'_>> {
        // The committer serves all logs, and waits for none.
        let flushing = self.flushing.try_lock()?;
        let last_lap = self.folder.journal_guard().try_enter()?;
        self.folder.check_usable().ok()?;
        let before = self.offsets.get();
        let batches = UnflushedBatches::behind((*flushing)?, &self.segments.load(), &before)?;
        // After the batches were found, so that an append which failed before them is noticed.
        if self.folder.needs_own_sync() {
            return None;
        }
        if before.flushed == before.end && !batches.has_rolled {
            return Some(JournalOffer::NothingNew);
        }
        let bytes = batches.bytes();
        if self.history.lock().prefers_own_sync(bytes, disk) || bytes > JOURNALED_BYTES_MAX {
            return None;
        }
        let new_in = if batches.has_rolled { Some(self.folder.keep_open()?) } else { None };
        if !batches.add_to(commit, &self.folder).ok()? {
            return Some(JournalOffer::NoRoom);
        }
        let journaled = |end: SegmentEnd, new_in| JournaledSegment {
            segment: end.segment,
            new_in,
            offsets: self.offsets.clone(),
            before,
        };
        let closed = batches.closed.map(|closed| Box::new(journaled(closed, None)));
        let (active, end) = (journaled(batches.active, new_in), batches.end);
        let flush = JournaledFlush { log: self, closed, active, end, flushing, last_lap };
        Some(JournalOffer::Taken(flush))
    }

    /// Whether a flush has anything to sync.
    pub(crate) fn has_unflushed(&self) -> bool {
        self.unflushed_records() > 0 || self.folder.has_unsynced_names()
    }

    pub(crate) fn unflushed_records(&self) -> i64 {
        let offsets = self.offsets.get();
        offsets.end - offsets.flushed
    }

    /// Syncs all files of a log that has just been recovered.
    pub(crate) fn sync_recovered(&self) -> Result<(), StorageError> {
        self.folder.distrust_names();
        let synced = self.sync_files(&self.segments.load_full(), -1);
        synced.inspect_err(|error| self.folder.dir().fail(error))
    }

    /// Syncs the segments that have records beyond offset `synced`, and their names.
    fn sync_files(&self, segments: &[Arc<Segment>], synced: i64) -> Result<(), StorageError> {
        // The topic ID goes first, unless no file can be opened: only a sync of the segments lets
        // them be closed, so every flush would fail for good.
        let topic_id = self.folder.sync_topic_id();
        topic_id.or_else(|error| if error.is_too_many_open() { Ok(()) } else { Err(error) })?;
        for segment in segments.iter().filter(|segment| segment.needs_sync(synced)) {
            segment.file().sync_data().map_err(segment.error("flush"))?;
        }
        self.folder.sync_topic_id()?;
        self.folder.sync_names()
    }

    /// Whether `flush.ms` asks for a flush now. Starts the next interval.
    pub(crate) fn is_due(&self, now_ms: i64, flush_ms: i64) -> bool {
        let since_ms = now_ms.saturating_sub(self.last_flush_ms.load(Ordering::Relaxed));
        // If the clock went back, the flush is due at once.
        if (0..flush_ms).contains(&since_ms) {
            return false;
        }
        self.last_flush_ms.store(now_ms, Ordering::Relaxed);
        self.unflushed_records() > 0
    }

    /// Writes what recovery needs for everything before the synced offset: indexes of closed
    /// segments, producer snapshots, leader epochs. `syncing` says whether this syncs them too.
    pub(crate) fn begin_checkpoint(
        &self,
        writer: &Mutex<LogWriter>,
        syncing: Syncing,
    ) -> Result<BegunCheckpoint<'_>, StorageError> {
        let checkpointing = self.checkpointing.lock();
        self.folder.check_usable()?;
        let before = self.write_side_files(writer, syncing)?;
        Ok(BegunCheckpoint { log: self, before, _checkpointing: checkpointing })
    }

    /// The last checkpoint, of a log that accepts no more appends. Returns the recovery point.
    pub(crate) fn checkpoint_closed(
        &self,
        writer: &Mutex<LogWriter>,
        syncing: Syncing,
    ) -> Result<i64, StorageError> {
        let before = self.write_side_files(writer, syncing)?;
        Ok(self.offsets.note_checkpoint(&before))
    }

    /// Returns the offsets that the files are sufficient for.
    fn write_side_files(
        &self,
        writer: &Mutex<LogWriter>,
        syncing: Syncing,
    ) -> Result<LogOffsets, StorageError> {
        // Read first: records that are synced later may need files that this call does not write.
        let before = self.offsets.get();
        let sync = || {
            if let Some((_active, closed)) = self.segments.load_full().split_last() {
                for segment in closed {
                    segment.sync_indexes().map_err(segment.error("flush the indexes of"))?;
                }
            }
            // A sync of the volume includes the snapshots; they are synced again next time.
            if syncing == Syncing::Each {
                self.sync_snapshots(writer)?;
            }
            self.epochs.write_if_dirty(self.folder.file_system(), self.folder.path(), syncing)
        };
        sync().map_err(|error| self.folder.failed(error))?;
        Ok(before)
    }

    /// Takes the writer's lock only briefly, so that appends do not wait for the disk.
    fn sync_snapshots(&self, writer: &Mutex<LogWriter>) -> Result<(), StorageError> {
        let file_system = self.folder.file_system();
        let unsynced = writer.lock().producers().snapshots().unsynced().clone();
        for offset in unsynced {
            let path = snapshot_file(self.folder.path(), offset);
            // It may have been deleted with its segment meanwhile.
            if file_system.exists(&path) {
                let synced = file_system.open(&path).and_then(|file| file.sync_data());
                synced.map_err(StorageError::io("flush", &path))?;
            }
            writer.lock().producers().snapshots().note_synced(offset);
        }
        Ok(())
    }
}

impl BegunFlush<'_> {
    /// Its size, if it counts towards the [`DiskSpeed`].
    pub(crate) fn measured_bytes(&self) -> Option<u64> {
        self.log.measured_bytes(*self.flushing, self.end)
    }

    /// The volume was synced. Returns whether that holds for this log's files.
    pub(crate) fn end_syncs(&self) -> bool {
        self.files.iter().all(|(segment, begun)| segment.file().end_sync(begun))
    }

    /// After [`BegunFlush::end_syncs`]. Returns the flushed offset if it moved, for
    /// [`LogSync::notify`], which has to wait until all flushes that began together have ended.
    pub(crate) fn end(mut self) -> Option<i64> {
        *self.flushing = self.end;
        self.log.note_synced(&self.before)
    }

    /// The volume could not be synced.
    pub(crate) fn abort(&self) {
        self.log.folder.distrust_names();
    }
}

impl JournaledFlush<'_> {
    pub(crate) fn segments(&self) -> impl Iterator<Item = &JournaledSegment> {
        self.closed.as_deref().into_iter().chain([&self.active])
    }

    /// The commit may have reached this lap, whether it succeeded or not.
    pub(crate) fn note_lap(&mut self, lap: u64) {
        *self.last_lap = lap.max(*self.last_lap);
        self.segments().for_each(|journaled| journaled.segment.note_lap(lap));
    }

    /// The commit is on disk. Returns the flushed offset, for [`LogSync::notify`], which has to
    /// wait until all flushes of the commit have ended.
    pub(crate) fn end(mut self) -> i64 {
        *self.flushing = Some(self.end);
        let after = self.log.offsets.note_journaled(&self.active.before);
        self.active.segment.recent().release(&after);
        after.flushed
    }
}

impl BegunCheckpoint<'_> {
    /// Everything written is on disk. Returns the recovery point.
    pub(crate) fn end(self) -> i64 {
        self.log.offsets.note_checkpoint(&self.before)
    }

    /// The volume could not be synced.
    pub(crate) fn abort(self) {
        self.log.epochs.mark_dirty();
    }
}
