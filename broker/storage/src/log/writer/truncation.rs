//! Cutting off a log's end, as a follower does whose leader has another history, and starting over.
//!
//! `leave_journal` drops the log's entries from the directory's journal and keeps new ones out
//! while its result is held. Otherwise a replay after a crash would bring the cut batches back.

use tracing::{info, warn};

use super::super::segments::segments_from;
use super::LogWriter;
use crate::disk::discard::Reason;
use crate::error::StorageError;
use crate::formats::checkpoints::{MISSING_OFFSETS_FILE, OffsetRange, write_ranges};
use crate::formats::leader_epochs::LeaderEpochs;
use crate::log::producers::Producers;
use crate::log_config::LogConfig;

impl LogWriter {
    /// Cuts everything from `offset` on, and a batch that `offset` is inside of. If that lowers the
    /// high watermark, it is logged: it may only happen after an unclean election.
    pub(crate) fn truncate_to(
        &mut self,
        offset: i64,
        config: &LogConfig,
    ) -> Result<(), StorageError> {
        let (offsets, log) = (self.offsets.get(), self.folder.topic_partition());
        if offset >= offsets.end {
            // This log may have led an epoch without writing anything. Its leader does not know
            // that epoch: kept here, the two logs would seem to diverge for ever.
            self.epochs.truncate_from_end(offsets.end);
            return Ok(());
        }
        if offset < offsets.start {
            return self.reset(offset);
        }
        if offset < offsets.high_watermark {
            let high_watermark = offsets.high_watermark;
            warn!(
                %log, offset, high_watermark,
                "truncating below the high watermark: committed records are lost"
            );
        }
        info!(%log, offset, end = offsets.end, "truncating the log");
        self.cut_from(offset, config)
    }

    /// Cuts the log at the first of its `missing` records, so that they are fetched from the leader
    /// again. The records behind them go to the trash.
    pub(crate) fn refetch_missing(
        &mut self,
        missing: &[OffsetRange],
        config: &LogConfig,
    ) -> Result<(), StorageError> {
        let Some(first) = missing.first() else { return Ok(()) };
        let (log, offset) = (self.folder.topic_partition(), first.first);
        warn!(%log, offset, "truncating the log to fetch missing records again");
        let segments = self.segments.list().load_full();
        let holds_first = segments.first().is_some_and(|s| s.base_offset() <= offset);
        let mut cut = || {
            match holds_first && offset >= self.offsets.get().start {
                true => self.cut_from(offset, config)?,
                false => self.reset(offset)?,
            }
            // As long as this file is there, the next start does all of this again.
            write_ranges(self.folder.file_system(), self.folder.path(), MISSING_OFFSETS_FILE, &[])
        };
        cut().inspect_err(|error| self.folder.dir().fail(error))
    }

    fn cut_from(&mut self, offset: i64, config: &LogConfig) -> Result<(), StorageError> {
        let offset = self.start_of_batch(offset)?;
        let folder = self.folder.clone();
        // Before anything changes: damage in the batches that stay fails only this attempt.
        let producers = self.producers.state_at(offset, &self.segments.list().load_full());
        let producers = producers.map_err(|error| folder.read_failed(error))?;
        let _outside_journal = folder.leave_journal()?;
        // First stop readers from looking there, and checkpoints from vouching for it.
        self.offsets.truncate(offset);
        // A failure from here on leaves the log in a state that only recovery can repair.
        self.folder
            .dir()
            .checkpoints()
            .lower_recovery_point(self.folder.topic_partition(), offset)
            .and_then(|()| self.cut(offset, producers, config))
            .inspect_err(|error| self.folder.dir().fail(error))
    }

    /// The start of the batch that `offset` is inside of. The recovery point must not lie behind
    /// the new end of the log: the records in between would seem to be lost.
    fn start_of_batch(&self, offset: i64) -> Result<i64, StorageError> {
        let segments = self.segments.list().load_full();
        let Some(segment) = segments_from(&segments, offset).first() else { return Ok(offset) };
        let tail = segment.tail_from(offset).map_err(|error| self.folder.read_failed(error))?;
        if segment.intact_around(offset).is_ok() {
            // A batch with a damaged offset would move the cut.
            let checked =
                segment.check_order_at(offset).map_err(|error| segment.scan_failed(error));
            checked.map_err(|error| self.folder.read_failed(error))?;
        }
        let start = tail.map_or(offset, |tail| tail.offsets.start.min(offset));
        Ok(start.max(self.offsets.get().start))
    }

    fn cut(
        &mut self,
        offset: i64,
        producers: Producers,
        config: &LogConfig,
    ) -> Result<(), StorageError> {
        let (folder, log_start_offset) = (self.folder.clone(), self.offsets.get().start);
        let mut discard = folder.discard(Reason::Truncation { offset, log_start_offset });
        let cut = self.segments.truncate_to(offset, config.index_interval_bytes, &mut discard)?;
        // Only whole batches are cut, so the log may end before `offset`.
        let offset = match cut {
            Some(cut) if cut.offsets.start < offset => {
                cut.offsets.start.max(self.offsets.get().start)
            }
            _ => offset,
        };
        self.offsets.truncate(offset);
        self.epochs.truncate_from_end(offset);
        self.producers.truncate(offset, producers)?;
        // Removed segments and snapshots must not come back after a power cut, when the log has
        // grown again.
        self.folder.note_changed_names();
        Ok(())
    }

    /// Deletes all records. The next one gets `offset`.
    pub(crate) fn reset(&mut self, offset: i64) -> Result<(), StorageError> {
        let folder = self.folder.clone();
        let (dir, log) = (folder.dir(), folder.topic_partition());
        let _outside_journal = folder.leave_journal()?;
        info!(%log, offset, "deleting all records of the log and starting over");
        // Before the checkpoints are cleared, so that none vouches for the deleted records again.
        self.offsets.begin_reset();
        dir.checkpoints().forget(log).map_err(|error| folder.failed(error))?;
        self.segments
            .delete_all(&mut folder.discard(Reason::StartOver { offset }))
            .and_then(|()| self.producers.remove_snapshots())
            .and_then(|()| self.mark_start(offset))
            .and_then(|()| self.segments.restart_at(offset))
            .inspect_err(|error| dir.fail(error))?;
        self.producers.clear();
        self.epochs.replace(LeaderEpochs::default());
        self.offsets.reset(offset);
        // A concurrent checkpoint may have written the old recovery point.
        let lowered = dir.checkpoints().lower_recovery_point(log, offset);
        lowered.inspect_err(|error| dir.fail(error))
    }
}
