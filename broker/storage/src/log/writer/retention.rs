//! Deleting the oldest segments, whole, when they are too old or the log is too large.
//!
//! Only the leader applies these limits. A follower deletes what lies before the leader's log start
//! offset, which comes with each fetch, so that neither its clock nor its settings can delete what
//! the leader keeps. The leader deletes by age only while its clock is trusted
//! ([`crate::trusted_clock`]).

use std::sync::Arc;

use super::LogWriter;
use crate::disk::discard::{Discard, Reason};
use crate::error::StorageError;
use crate::log_config::LogConfig;
use crate::offsets::LogOffsets;
use crate::segment::Segment;

/// What the oldest segments are judged by.
#[derive(Clone, Copy, Debug, Default)]
pub struct RetentionLimits {
    /// `None`: segments are not deleted by age.
    pub max_age_ms: Option<i64>,
    /// `None`: segments are not deleted by size.
    pub max_bytes: Option<u64>,
    /// The records stay in the bucket. So a segment is at least as old as its last write, and a
    /// timestamp in the future does not keep it, and all later ones, on the disk.
    pub is_local: bool,
}

impl RetentionLimits {
    /// The limits that a leader applies.
    pub fn of(config: &LogConfig, is_clock_trusted: bool) -> Self {
        if !config.cleanup_delete {
            return Self::default();
        }
        Self {
            max_age_ms: Some(config.retention_ms).filter(|ms| is_clock_trusted && *ms >= 0),
            max_bytes: u64::try_from(config.retention_bytes).ok(),
            is_local: false,
        }
    }

    /// This share of each limit.
    #[must_use]
    pub fn percent(self, percent: u8) -> Self {
        Self {
            max_age_ms: self.max_age_ms.map(|ms| ms / 100 * i64::from(percent)),
            max_bytes: self.max_bytes.map(|bytes| bytes / 100 * u64::from(percent)),
            ..self
        }
    }
}

impl LogWriter {
    /// Deletes the oldest segments that are beyond the limits or before the log's start, but never
    /// any above the high watermark. Returns how many.
    pub(crate) fn delete_old_segments(
        &mut self,
        limits: RetentionLimits,
        config: &LogConfig,
        now_ms: i64,
    ) -> Result<usize, StorageError> {
        self.delete_oldest(self.deletable(limits, now_ms), config, now_ms)
    }

    /// Deletes a segment for each reason.
    pub(super) fn delete_oldest(
        &mut self,
        mut reasons: Vec<Reason>,
        config: &LogConfig,
        now_ms: i64,
    ) -> Result<usize, StorageError> {
        // If the active segment goes too, appends need a new one.
        if reasons.len() == self.segments.list().load().len()
            && let Err(error) = self.roll(config, self.offsets.get().end, now_ms)
        {
            // Deleting the others needs no space, and makes room for the next attempt.
            reasons.pop();
            if reasons.is_empty() || !error.is_disk_full() {
                return Err(error);
            }
        }
        let count = reasons.len();
        let start = self.segments.list().load().get(count).map(|segment| segment.base_offset());
        let Some(start) = start.filter(|_| count > 0) else { return Ok(0) };
        self.secure_start(count).map_err(|error| self.folder.failed(error))?;
        // The log start offset moves first, so that no reader looks for records that are gone.
        self.advance_start(start);
        let due_ms = now_ms.saturating_add(config.file_delete_delay_ms);
        let folder = self.folder.clone();
        // There may be thousands. Each is dropped, and so closed, before the next one is renamed.
        for (segment, reason) in self.segments.take_oldest(count).into_iter().zip(reasons) {
            let deleted = self.delete_segment(&segment, due_ms, &mut folder.discard(reason));
            deleted.map_err(|error| folder.failed(error))?;
        }
        Ok(count)
    }

    /// A power cut may undo the deletion of the `count` oldest segments, or keep nothing but it.
    /// The next segment has to survive either. Usually all of this has long been on disk.
    fn secure_start(&self, count: usize) -> Result<(), StorageError> {
        let (offsets, segments) = (self.offsets.get(), self.segments.list().load_full());
        // Recovery would cut the log behind a segment that comes back without its end.
        for segment in segments.iter().take(count).filter(|it| it.end_offset() > offsets.flushed) {
            segment.sync_data().map_err(segment.error("flush"))?;
        }
        // Replay creates a missing segment only behind another one.
        if segments.get(count).is_some_and(|it| it.size() > 0 && it.base_offset() >= offsets.synced)
        {
            let path = self.folder.path();
            self.folder.file_system().sync_folder(path).map_err(StorageError::io("flush", path))?;
        }
        Ok(())
    }

    pub(super) fn deletable(&self, limits: RetentionLimits, now_ms: i64) -> Vec<Reason> {
        deletable(&self.segments.list().load(), &self.offsets.get(), limits, now_ms)
    }

    /// Renames the files of a segment that is out of the list, with its producer snapshot.
    pub(super) fn delete_segment(
        &mut self,
        segment: &Segment,
        due_ms: i64,
        discard: &mut Discard<'_>,
    ) -> Result<(), StorageError> {
        self.segments.delete(segment, due_ms, discard)?;
        let snapshot = self.producers.snapshots().rename_deleted(segment.base_offset())?;
        self.segments.list().deleted().add(snapshot, due_ms);
        Ok(())
    }
}

/// Why each of the oldest of these segments may go.
pub(crate) fn deletable(
    segments: &[Arc<Segment>],
    offsets: &LogOffsets,
    limits: RetentionLimits,
    now_ms: i64,
) -> Vec<Reason> {
    let high_watermark = offsets.high_watermark;
    // Read once, since the active segment may grow.
    let sizes: Vec<u64> = segments.iter().map(|segment| segment.size()).collect();
    let mut bytes_left: u64 = sizes.iter().sum();
    let mut reasons = Vec::new();
    for (number, (segment, size)) in segments.iter().zip(sizes).enumerate() {
        let next = segments.get(number + 1);
        let end = next.map_or(offsets.end, |next| next.base_offset());
        let is_empty_active = next.is_none() && size == 0;
        if end > high_watermark || is_empty_active {
            break;
        }
        let is_too_much = |max: &u64| bytes_left > *max && bytes_left - size >= *max;
        let too_much = limits.max_bytes.filter(is_too_much);
        bytes_left -= size;
        let written_ms = || if limits.is_local { segment.written_ms() } else { i64::MAX };
        let age_ms = || now_ms.saturating_sub(segment.newest_ms().min(written_ms()));
        reasons.push(if end <= offsets.start {
            Reason::BeforeStart { log_start_offset: offsets.start }
        } else if let Some(retention_ms) = limits.max_age_ms.filter(|max| age_ms() > *max) {
            Reason::Age { age_ms: age_ms(), retention_ms, high_watermark }
        } else if let Some(retention_bytes) = too_much {
            Reason::Size { bytes_left, retention_bytes, high_watermark }
        } else {
            break;
        });
    }
    reasons
}
