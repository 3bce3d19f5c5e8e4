//! A log's retention limits, and their application. [`ottla_retention::choice`] has the rule.
//!
//! Only the leader applies the limits. A follower deletes what lies before the leader's log start
//! offset, which comes with each fetch, so that neither its clock nor its settings can delete what
//! the leader keeps. The leader deletes by age only while its clock is trusted
//! ([`crate::trusted_clock`]).

use std::sync::atomic::Ordering;

use ottla_common::clock::monotonic_ms;
use ottla_retention::choice::{Cause, RetentionLimits, Span, Unwanted};
use ottla_retention::holds::Holds;
use parking_lot::MutexGuard;

use super::Log;
use super::writer::{self, LogWriter};
use crate::error::StorageError;

impl Log {
    /// Whether this replica follows a leader, which then decides what retention deletes.
    pub fn set_follower(&self, is_follower: bool) {
        self.is_follower.store(is_follower, Ordering::Release);
    }

    /// The offsets of the groups in `retention.groups`, which the broker keeps current.
    pub fn holds(&self) -> MutexGuard<'_, Holds> {
        self.holds.lock()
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
            needed_from: self.holds().needed_from(&config.retention_groups, monotonic_ms()),
            min_age_ms: Some(config.retention_min_ms).filter(|ms| is_clock_trusted && *ms >= 0),
            ..RetentionLimits::default()
        }
    }

    /// Applies retention.ms, retention.bytes and the log start offset. Returns how many segments
    /// were deleted; none while the log is being compacted.
    pub fn delete_old_segments(&self, now_ms: i64) -> Result<usize, StorageError> {
        Ok(self.delete_segments(now_ms, true, None)?.len())
    }

    /// [`Log::delete_old_segments`] without retention.ms, for as long as the clock is not trusted.
    pub(crate) fn delete_excess_segments(&self, now_ms: i64) -> Result<usize, StorageError> {
        Ok(self.delete_segments(now_ms, false, None)?.len())
    }

    /// Applies retention, and `retention.min.ms` to what is `unwanted`. Returns what was deleted.
    /// A compaction that is in the way ends, so that a later call succeeds.
    pub fn delete_for_short_disk(
        &self,
        now_ms: i64,
        is_clock_trusted: bool,
        unwanted: Option<Unwanted>,
    ) -> Result<Vec<(Span, Cause)>, StorageError> {
        // Most logs have nothing to delete, and their appends must not wait.
        if self.estimate_deletable(self.own_limits(is_clock_trusted, unwanted), now_ms).is_empty() {
            return Ok(Vec::new());
        }
        if self.config().has_min_age() {
            self.cleaning.interrupt();
        }
        self.delete_segments(now_ms, is_clock_trusted, unwanted)
    }

    fn delete_segments(
        &self,
        now_ms: i64,
        is_clock_trusted: bool,
        unwanted: Option<Unwanted>,
    ) -> Result<Vec<(Span, Cause)>, StorageError> {
        let mut writer = self.writer()?;
        let limits = || self.own_limits(is_clock_trusted, unwanted);
        if !self.cleaning.is_in_progress() {
            let count = writer.deletable(limits(), now_ms).len();
            LogWriter::mark_start_ahead(&mut writer, count)?;
        }
        if self.cleaning.is_in_progress() {
            return Ok(Vec::new());
        }
        writer.delete_old_segments(limits(), &self.config(), now_ms)
    }

    fn own_limits(&self, is_clock_trusted: bool, unwanted: Option<Unwanted>) -> RetentionLimits {
        if self.is_follower.load(Ordering::Acquire) {
            return RetentionLimits::default();
        }
        let limits = self.retention_limits(is_clock_trusted);
        // The age of awaited records is not known, and the followers may have them.
        let awaited = self.damage().awaited_offsets().first().map(|range| range.first);
        let needed_from = limits.needed_from.into_iter().chain(awaited).min();
        RetentionLimits { unwanted, needed_from, ..limits }
    }

    /// What these limits would delete. Never waits for an append.
    pub fn estimate_deletable(&self, limits: RetentionLimits, now_ms: i64) -> Vec<(Span, Cause)> {
        let offsets = self.offsets();
        writer::deletable(&self.segments.load(), &offsets, limits, now_ms)
    }

    /// Where retention would leave the log's start with these limits. Never waits for an append, so
    /// the result is no basis for a deletion.
    pub fn estimate_start_within(&self, limits: RetentionLimits, now_ms: i64) -> i64 {
        let (offsets, segments) = (self.offsets(), self.segments.load_full());
        let kept = segments.get(writer::deletable(&segments, &offsets, limits, now_ms).len());
        kept.map_or(offsets.end, |segment| segment.base_offset()).max(offsets.start)
    }
}
