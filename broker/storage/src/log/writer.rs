//! Everything that changes a log's records: appends, truncation, retention and the replacement of
//! compacted segments. A log has one [`LogWriter`] behind a lock, so these follow one another.
//! Fetches and flushes do not take that lock; they share the parts of the log that a writer keeps
//! in step here.

mod append;
mod compaction;
mod retention;
mod truncation;

use std::sync::Arc;

use tracing::debug;

use super::folder::LogFolder;
use super::leader_epoch_cache::LeaderEpochCache;
use super::producers::ProducerStateManager;
use super::segments::{SegmentList, SegmentWriter};
use crate::error::StorageError;
use crate::log_config::LogConfig;
use crate::offsets::OffsetTracker;
use crate::segment::Segment;
pub use append::{AppendInfo, LeaderAppend, follower_batches};
pub(crate) use compaction::ReplacedSegments;
pub(crate) use retention::RetentionLimits;

#[derive(Debug)]
pub(crate) struct LogWriter {
    folder: Arc<LogFolder>,
    segments: SegmentWriter,
    offsets: Arc<OffsetTracker>,
    epochs: Arc<LeaderEpochCache>,
    producers: ProducerStateManager,
}

impl LogWriter {
    pub fn new(
        folder: Arc<LogFolder>,
        segments: Arc<SegmentList>,
        offsets: Arc<OffsetTracker>,
        epochs: Arc<LeaderEpochCache>,
        producers: ProducerStateManager,
    ) -> Self {
        let segments = SegmentWriter::new(folder.clone(), segments);
        Self { folder, segments, offsets, epochs, producers }
    }

    pub fn producers(&mut self) -> &mut ProducerStateManager {
        &mut self.producers
    }

    /// On becoming leader: the epoch starts at the log's end.
    pub fn assign_leader_epoch(&mut self, leader_epoch: i32) {
        self.epochs.assign(leader_epoch, self.offsets.get().end);
        self.producers.forget_verifications();
    }

    fn advance_start(&mut self, offset: i64) {
        self.offsets.advance_start(offset);
        self.epochs.truncate_from_start(offset);
    }

    /// Moves the log's start forward (DeleteRecords), and writes that down. Returns the log start
    /// offset, or `None` if `offset` is above the high watermark.
    pub fn delete_records(&mut self, offset: i64) -> Result<Option<i64>, StorageError> {
        let offsets = self.offsets.get();
        if offset > offsets.high_watermark {
            return Ok(None);
        }
        if offset > offsets.start {
            // In this order, so that a concurrent checkpoint does not write the old start.
            self.advance_start(offset);
            self.write_start(offset)?;
        }
        Ok(Some(self.offsets.get().start))
    }

    fn write_start(&self, offset: i64) -> Result<(), StorageError> {
        let written = self
            .folder
            .dir()
            .checkpoints()
            .set_log_start_offset(self.folder.topic_partition(), offset);
        written.map_err(|error| self.folder.failed(error))
    }

    /// Closes the active segment and creates a new one.
    pub fn roll(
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
            self.folder.note_changed_names();
        }
        Ok(())
    }

    /// Completes the indexes and the producer snapshot of a log that is being closed. `sync` brings
    /// the indexes to disk.
    pub fn finish(&mut self, sync: bool) -> Result<(), StorageError> {
        self.take_snapshot(self.offsets.get().end)?;
        let active = self.segments.list().active();
        let sealed = active.seal().and_then(|()| if sync { active.sync_indexes() } else { Ok(()) });
        sealed.map_err(active.error("close the indexes of"))
    }
}
