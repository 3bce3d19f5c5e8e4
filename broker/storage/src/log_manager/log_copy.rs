//! Copies a log into another one, as a follower would: for a log that moves to another directory of
//! the same broker.

use crate::error::{AppendError, StorageError};
use crate::log::reader::{LogReadError, LogReadRequest, read_region};
use crate::log::{Keep, Log};

#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Append(#[from] AppendError),
}

impl Log {
    /// Appends records that only `source` has, and truncates those that only this log has. Returns
    /// the bytes appended, about `max_bytes` at most; 0 if the logs are the same.
    ///
    /// # Errors
    /// If a disk fails, or one of the logs is closed.
    pub fn catch_up_with(
        &self,
        source: &Log,
        max_bytes: usize,
        now_ms: i64,
    ) -> Result<usize, CopyError> {
        if source.is_evicted() {
            self.set_evicted(true)?;
        }
        self.truncate_to_common(source)?;
        let offset = self.log_end_offset();
        // The source evicts whole segments, and the copy takes its start in the end.
        if source.has_segment_at(offset) {
            self.close_segment_of(1, now_ms)?;
        }
        // The original is deleted in the end, so no damage may pass.
        let upper_bound = source.log_end_offset();
        source.damage().verify_reads_at(offset);
        let read =
            source.read(LogReadRequest { offset, max_bytes, min_one_batch: true, upper_bound });
        let region = match read {
            Ok(read) => read.region,
            // Records were deleted or truncated meanwhile. Not 0, so that the caller calls again.
            Err(LogReadError::OffsetOutOfRange { .. }) => return Ok(1),
            Err(LogReadError::Storage(error)) => return Err(error.into()),
        };
        let Some(region) = region else {
            self.set_high_watermark(source.high_watermark());
            return Ok(0);
        };
        let bytes = read_region(&region).map_err(StorageError::io("read", source.folder()))?;
        let size = bytes.len();
        self.append_as_follower(bytes, now_ms, Keep::Never)?;
        self.set_high_watermark(source.high_watermark());
        // The copy evicts later, where its own segments end. Downloads could not continue a log
        // that starts inside of a segment, and no snapshot would have the producers there.
        let start = source.local_start_offset();
        if !source.was_evicted_before(start) {
            self.advance_log_start_offset(start.min(self.high_watermark()))?;
        }
        Ok(size)
    }

    /// Cuts this log where it diverges from `source`, by leader epochs as a follower does
    /// (KIP-101). Starts over if `source` has deleted the records that would come next.
    fn truncate_to_common(&self, source: &Log) -> Result<(), StorageError> {
        let from = source.offsets();
        if self.log_end_offset() < from.start && source.is_evicted() {
            // Transactions may have begun in the bucket, and their records may come back from it.
            let (start, producers) = source.start_with_producers()?;
            let leader_epoch = source.leader_epoch_for_offset(start).unwrap_or(-1);
            return self.continue_at(start, leader_epoch, producers);
        }
        if self.log_end_offset() < from.start {
            return self.truncate_fully_and_start_at(from.start);
        }
        let Some(latest) = self.latest_leader_epoch() else {
            let is_empty = self.local_start_offset() == self.log_end_offset();
            return match is_empty || self.log_end_offset() <= from.end {
                true => Ok(()),
                false => self.truncate_to(from.end),
            };
        };
        let common = source.end_offset_for_leader_epoch(latest).and_then(|theirs| {
            let ours = self.end_offset_for_leader_epoch(theirs.epoch)?;
            Some(ours.end_offset.min(theirs.end_offset))
        });
        // If the source does not know the epoch, no record is known to be common.
        let end_offset = common.unwrap_or(from.start);
        if end_offset < self.log_end_offset() { self.truncate_to(end_offset) } else { Ok(()) }
    }
}
