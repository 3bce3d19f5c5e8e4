//! Everything that changes a log's records: appends, truncation, retention and the replacement of
//! compacted segments. A log has one [`LogWriter`] behind a lock, so these follow one another.
//! Fetches and flushes do not take that lock; they share the parts of the log that a writer keeps
//! in step here.

mod append;
mod compaction;
mod retention;
mod tier;
mod truncation;

use std::sync::Arc;

use ottla_retention::disk::EarlyRoll;
use tracing::debug;

use super::epoch_note::EpochNote;
use super::folder::LogFolder;
use super::leader_epoch_cache::LeaderEpochCache;
use super::producers::ProducerStateManager;
use super::segments::{SegmentList, SegmentWriter};
use super::start_mark::StartMark;
use super::written_start::WrittenStart;
use crate::disk::discard::Reason;
use crate::error::StorageError;
use crate::formats::meta_properties;
use crate::log_config::LogConfig;
use crate::offsets::OffsetTracker;
use crate::segment::Segment;
pub(crate) use append::follower_batches;
pub use append::{AppendInfo, LeaderAppend};
pub(crate) use compaction::ReplacedSegments;
pub(super) use retention::deletable;

#[derive(Debug)]
pub(crate) struct LogWriter {
    folder: Arc<LogFolder>,
    segments: SegmentWriter,
    offsets: Arc<OffsetTracker>,
    epochs: Arc<LeaderEpochCache>,
    producers: ProducerStateManager,
    early_roll: EarlyRoll,
    start_mark: Arc<StartMark>,
    epoch_note: EpochNote,
}

impl LogWriter {
    pub(crate) fn new(
        folder: Arc<LogFolder>,
        segments: Arc<SegmentList>,
        offsets: Arc<OffsetTracker>,
        epochs: Arc<LeaderEpochCache>,
        producers: ProducerStateManager,
        start_mark: StartMark,
    ) -> Self {
        let segments = SegmentWriter::new(folder.clone(), segments);
        let (early_roll, start_mark) = (EarlyRoll::default(), Arc::new(start_mark));
        Self {
            folder,
            segments,
            offsets,
            epochs,
            producers,
            early_roll,
            start_mark,
            epoch_note: EpochNote::default(),
        }
    }

    pub(crate) fn producers(&mut self) -> &mut ProducerStateManager {
        &mut self.producers
    }

    /// On becoming leader: the epoch starts at the log's end.
    pub(crate) fn assign_leader_epoch(&mut self, leader_epoch: i32) {
        self.epochs.assign(leader_epoch, self.offsets.get().end);
        self.producers.begin_leadership(leader_epoch);
    }

    fn advance_start(&mut self, offset: i64) {
        self.offsets.advance_start(offset);
        self.epochs.truncate_from_start(offset);
    }

    /// Moves the log's start forward (DeleteRecords), to an offset that is committed and synced.
    /// The next write of the directory's log start offsets includes it.
    pub(crate) fn delete_records(
        &mut self,
        offset: i64,
        written: &WrittenStart,
    ) -> Result<(), StorageError> {
        let (folder, offsets) = (self.folder.clone(), self.offsets.get());
        let reason = Reason::DeleteRecords { high_watermark: offsets.high_watermark };
        folder.discard(reason).start(offsets.start..offset)?;
        let checkpoints = folder.dir().checkpoints();
        written.moving(offsets.start, checkpoints, || {
            // In this order, so that a concurrent checkpoint does not write the old start.
            self.advance_start(offset);
            checkpoints.note_log_start(folder.topic_partition(), offset)
        });
        Ok(())
    }

    fn write_start(&self, offset: i64) -> Result<(), StorageError> {
        let checkpoints = self.folder.dir().checkpoints();
        checkpoints.note_log_start(self.folder.topic_partition(), offset);
        checkpoints.write_log_starts().map_err(|error| self.folder.failed(error))
    }

    /// Creates the log's folder again if somebody has removed it. Repairs bring its segments back.
    pub(crate) fn restore_folder(&mut self) -> Result<(), StorageError> {
        let (file_system, path) = (self.folder.file_system(), self.folder.path());
        // Without that file, the whole disk may be gone.
        let meta_properties = || self.folder.dir().path().join(meta_properties::FILE);
        if file_system.exists(path) || !file_system.exists(&meta_properties()) {
            return Ok(());
        }
        tracing::error!(folder = %path.display(), "a log's folder is gone: creating it again");
        file_system.create_folder(path).map_err(StorageError::io("create", path))?;
        self.folder.topic_id().map(|id| self.folder.set_topic_id(id)).transpose()?;
        self.start_mark.restore()?;
        self.segments.list().load().iter().for_each(|segment| segment.suspect());
        let parent = self.folder.dir().path();
        file_system.sync_folder(parent).map_err(StorageError::io("flush", parent))
    }

    /// Closes the active segment and creates a new one.
    pub(crate) fn roll(
        &mut self,
        config: &LogConfig,
        base_offset: i64,
        now_ms: i64,
    ) -> Result<Arc<Segment>, StorageError> {
        let active = self.segments.list().active();
        if active.base_offset() == base_offset {
            // It is empty, and was to be rolled for its indexes or its base offset alone.
            return Ok(active);
        }
        let mut roll = || {
            self.restore_folder()?;
            active.seal().map_err(active.error("close the indexes of"))?;
            self.take_snapshot(base_offset)?;
            self.segments.add(config, base_offset, now_ms)
        };
        let segment = roll().map_err(|error| self.folder.failed(error))?;
        debug!(log = %self.folder.topic_partition(), base_offset, "rolled a new segment");
        Ok(segment)
    }

    fn take_snapshot(&mut self, end_offset: i64) -> Result<(), StorageError> {
        if self.producers.take_snapshot(end_offset)? {
            self.folder.note_added_files();
        }
        Ok(())
    }

    /// Completes the indexes and the producer snapshot of a log that is being closed. `sync` brings
    /// the indexes to disk.
    pub(crate) fn finish(&mut self, sync: bool) -> Result<(), StorageError> {
        self.take_snapshot(self.offsets.get().end)?;
        let active = self.segments.list().active();
        let sealed = active.seal().and_then(|()| if sync { active.sync_indexes() } else { Ok(()) });
        sealed.map_err(active.error("close the indexes of"))
    }
}
