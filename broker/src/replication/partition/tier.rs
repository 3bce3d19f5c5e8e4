//! The steps of tiering and of the backup that depend on a partition's role.

use ottla_bucket::recovery::refill::Refill;
use ottla_bucket::rules::LocalLog;
use ottla_common::clock::wall_time_ms;
use ottla_storage::error::{AppendError, StorageError};

use super::Partition;

impl Partition {
    pub(crate) fn local_log(&self) -> LocalLog {
        self.log().tier().state(self.leader_epoch(), self.replica.unclean_epoch())
    }

    /// Asks for a flush if a record that this replica took as a leader waits for one.
    pub(crate) fn flush_appended(&self) -> bool {
        let log = self.log().local();
        let offsets = log.offsets();
        let works = !self.log().is_stalled() && log.dir().offline_reason().is_none();
        let resigned_at = self.handover().resigned().map_or(0, |resigned| resigned.high_watermark);
        let end = if self.is_leader() { offsets.end } else { resigned_at.min(offsets.end) };
        let is_behind = works && offsets.flushed < end;
        if is_behind {
            self.log().request_flush();
        }
        is_behind
    }

    /// The log's start must be on disk, in the inventory too. Waits for the disk.
    pub(crate) fn mark_whole(&self) -> Result<(), StorageError> {
        // Neither a new leadership nor a follower's start marks the log meanwhile.
        let _role = self.role.write();
        if self.log().tier().has_become_whole() {
            self.log().local().set_evicted(false)
        } else {
            Ok(())
        }
    }

    /// Replaces the log's end, if the replica still waits in `leader_epoch`. Waits for the disk.
    pub(crate) fn refill(&self, leader_epoch: i32, refill: Refill) -> Result<(), AppendError> {
        let _role = self.role.read();
        if self.handover().awaited_epoch() != Some(leader_epoch) {
            return Ok(());
        }
        let log = self.log().local();
        if !log.missing_offsets().is_empty() {
            log.refetch_missing()?;
        }
        if (log.local_start_offset()..=log.log_end_offset()).contains(&refill.from) {
            log.truncate_to(refill.from)?;
        } else {
            log.truncate_fully_and_start_at(refill.from)?;
        }
        for batches in refill.batches {
            log.append_as_follower(batches, wall_time_ms())?;
        }
        log.set_high_watermark(log.flush()?);
        Ok(())
    }

    /// Aborts the open transactions if `is_wanted`, or if that was wanted during the wait.
    pub(in crate::replication) fn abort_once_leading(&self, is_wanted: bool) {
        if self.handover().is_abort_due(is_wanted) {
            self.abort_open_transactions();
        }
    }
}
