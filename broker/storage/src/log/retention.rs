//! A log's retention limits, and their application. [`ottla_retention::choice`] has the rule.
//!
//! Only the leader applies the limits. A follower deletes what lies before the leader's log start
//! offset, which comes with each fetch, so that neither its clock nor its settings can delete what
//! the leader keeps. The leader deletes by age only while its clock is trusted
//! ([`crate::trusted_clock`]).

use std::sync::atomic::Ordering;

use ottla_retention::choice::RetentionLimits;

use super::{Log, writer};
use crate::error::StorageError;

impl Log {
    /// Whether this replica follows a leader, which then decides what retention deletes.
    pub fn set_follower(&self, is_follower: bool) {
        self.is_follower.store(is_follower, Ordering::Release);
    }

    /// The limits that a leader would apply now.
    pub fn retention_limits(&self, is_clock_trusted: bool) -> RetentionLimits {
        let config = self.config();
        if !config.cleanup_delete {
            return RetentionLimits::default();
        }
        RetentionLimits {
            max_age_ms: Some(config.retention_ms).filter(|ms| is_clock_trusted && *ms >= 0),
            max_bytes: u64::try_from(config.retention_bytes).ok(),
            ..RetentionLimits::default()
        }
    }

    /// Applies retention.ms, retention.bytes and the log start offset. Returns how many segments
    /// were deleted; none while the log is being compacted.
    pub fn delete_old_segments(&self, now_ms: i64) -> Result<usize, StorageError> {
        self.delete_segments(now_ms, true)
    }

    /// [`Log::delete_old_segments`] without retention.ms, for as long as the clock is not trusted.
    pub(crate) fn delete_excess_segments(&self, now_ms: i64) -> Result<usize, StorageError> {
        self.delete_segments(now_ms, false)
    }

    fn delete_segments(&self, now_ms: i64, is_clock_trusted: bool) -> Result<usize, StorageError> {
        let mut writer = self.writer()?;
        if self.cleaning.is_in_progress() {
            return Ok(0);
        }
        let limits = if self.is_follower.load(Ordering::Acquire) {
            RetentionLimits::default()
        } else {
            self.retention_limits(is_clock_trusted)
        };
        writer.delete_old_segments(limits, &self.config(), now_ms)
    }

    /// Where retention would leave the log's start with these limits. Never waits for an append, so
    /// the result is no basis for a deletion.
    pub fn estimate_start_within(&self, limits: RetentionLimits, now_ms: i64) -> i64 {
        let (offsets, segments) = (self.offsets(), self.segments.load_full());
        let kept = segments.get(writer::deletable(&segments, &offsets, limits, now_ms).len());
        kept.map_or(offsets.end, |segment| segment.base_offset()).max(offsets.start)
    }
}
