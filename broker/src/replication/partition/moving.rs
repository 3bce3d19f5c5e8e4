//! Moves a partition's replica to another log directory of this broker, step by step; called by
//! [`log_dir_moves`](crate::replication::log_dir_moves).

use std::sync::Arc;

use ottla_common::clock::wall_time_ms;
use ottla_metadata::limits::MOVED_SIZE_AT_ONCE;
use ottla_storage::log_manager::movements::CopyError;

use super::Partition;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveStep {
    /// Copied this many bytes; more remain.
    Copied(usize),
    /// The replica is in its new directory.
    Done,
    /// There is nothing to move, or the move was cancelled.
    CalledOff,
}

impl Partition {
    /// Copies the next piece of the log to its new directory. When little is left, blocks appends,
    /// copies the rest and switches to the new log. Blocks on the disk. Fails if a disk fails or
    /// the log cannot be read.
    pub(crate) fn continue_move(self: &Arc<Self>) -> Result<MoveStep, CopyError> {
        let name = self.topic_partition();
        // The future log, as Kafka calls it, is the copy in the new directory.
        let Some(future) = self.replica.shared.logs.future(name) else {
            return Ok(MoveStep::CalledOff);
        };
        let copied =
            future.catch_up_with(&self.log().local(), MOVED_SIZE_AT_ONCE, wall_time_ms())?;
        if copied > 0 {
            return Ok(MoveStep::Copied(copied));
        }
        // Leaves little to flush while appends are blocked.
        future.flush()?;
        self.log().local().retire_journal_entries()?;
        // Blocks appends, which hold this lock for reading.
        let role = self.role.write();
        let old = self.log().local();
        let left = old.bytes_between(future.log_end_offset(), old.log_end_offset());
        if left > MOVED_SIZE_AT_ONCE as u64 {
            return Ok(MoveStep::Copied(0));
        }
        while future.catch_up_with(&old, MOVED_SIZE_AT_ONCE, wall_time_ms())? > 0 {}
        let replaced = self.log().switch_to_future(|log| self.listen_to(log));
        let is_another = !Arc::ptr_eq(&self.log().local(), &old);
        if is_another {
            self.hold_tombstones(&role);
        }
        drop(role);
        if let Err(error) = replaced {
            if is_another {
                self.watchers().disk_failed();
            }
            return Err(error.into());
        }
        // Wakes the requests that wait for a flush of the old log.
        self.flushed();
        Ok(MoveStep::Done)
    }
}
