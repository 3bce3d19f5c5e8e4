//! Deleting the oldest segments, whole, when they are too old or the log is too large.
//!
//! Only the leader applies these limits. A follower deletes what lies before the leader's log start
//! offset, which comes with each fetch, so that neither its clock nor its settings can delete what
//! the leader keeps. The leader deletes by age only while its clock is trusted
//! ([`crate::trusted_clock`]).

use tracing::info;

use super::LogWriter;
use crate::error::StorageError;
use crate::log_config::LogConfig;
use crate::segment::Segment;

/// What the oldest segments are judged by.
#[derive(Clone, Copy, Debug)]
pub struct RetentionLimits {
    /// `None`: segments are not deleted by age.
    pub max_age_ms: Option<i64>,
    /// `None`: segments are not deleted by size.
    pub max_bytes: Option<u64>,
}

impl LogWriter {
    /// Deletes the oldest segments that are beyond the limits or before the log's start, but never
    /// any above the high watermark. Returns how many.
    pub fn delete_old_segments(
        &mut self,
        limits: RetentionLimits,
        config: &LogConfig,
        now_ms: i64,
    ) -> Result<usize, StorageError> {
        let count = self.count_deletable(limits, now_ms);
        if count == 0 {
            return Ok(0);
        }
        if count == self.segments.list().load().len() {
            // The active segment goes too, so appends need a new one.
            self.roll(config, self.offsets.get().end, now_ms)?;
        }
        let start = self.segments.list().load().get(count).map(|segment| segment.base_offset());
        let Some(start) = start else { return Ok(0) };
        // The log start offset moves first, so that no reader looks for records that are gone.
        self.advance_start(start);
        let due_ms = now_ms.saturating_add(config.file_delete_delay_ms);
        // There may be thousands. Each is dropped, and so closed, before the next one is renamed.
        for segment in self.segments.take_oldest(count) {
            info!(
                log = %self.folder.topic_partition(), base_offset = segment.base_offset(),
                size = segment.size(), start, "deleting a segment"
            );
            self.delete_segment(&segment, due_ms).map_err(|error| self.folder.failed(error))?;
        }
        Ok(count)
    }

    fn count_deletable(&self, limits: RetentionLimits, now_ms: i64) -> usize {
        let offsets = self.offsets.get();
        let segments = self.segments.list().load();
        let excess = |max_bytes| self.segments.list().size_bytes().saturating_sub(max_bytes);
        let mut excess = limits.max_bytes.map_or(0, excess);
        let mut count = 0;
        for (number, segment) in segments.iter().enumerate() {
            let next = segments.get(number + 1);
            let end = next.map_or(offsets.end, |next| next.base_offset());
            let size = segment.size();
            let is_empty_active = next.is_none() && size == 0;
            if end > offsets.high_watermark || is_empty_active {
                break;
            }
            let is_before_start = next.is_some() && end <= offsets.start;
            let is_old = limits
                .max_age_ms
                .is_some_and(|max_age_ms| now_ms.saturating_sub(segment.newest_ms()) > max_age_ms);
            let is_too_much = excess > 0 && excess >= size;
            if !(is_before_start || is_old || is_too_much) {
                break;
            }
            excess = excess.saturating_sub(size);
            count += 1;
        }
        count
    }

    /// Renames the files of a segment that is out of the list, with its producer snapshot.
    pub(super) fn delete_segment(
        &mut self,
        segment: &Segment,
        due_ms: i64,
    ) -> Result<(), StorageError> {
        self.segments.delete(segment, due_ms)?;
        let snapshot = self.producers.snapshots().rename_deleted(segment.base_offset())?;
        self.segments.list().deleted().add(snapshot, due_ms);
        Ok(())
    }
}
