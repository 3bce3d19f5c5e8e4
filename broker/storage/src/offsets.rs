//! The offsets that mark a log's start, its end, and how far it is committed and on disk. They
//! change together, and always satisfy:
//!
//! ```text
//! start ≤ recovery_point ≤ synced ≤ flushed ≤ end
//! start ≤ high_watermark ≤ end
//! ```
//!
//! The journal is a write-ahead log that the logs of one directory share. A flush can write records
//! to it instead of syncing their segment files, which are then synced later.

use parking_lot::Mutex;

/// A log's offsets at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogOffsets {
    /// The first offset that may be read from this disk. The bucket may have earlier ones.
    pub start: i64,
    /// Everything before it was on disk, with its indexes, when the last checkpoint was prepared.
    pub recovery_point: i64,
    /// Everything before it is on disk in the segment files.
    pub synced: i64,
    /// Everything before it is on disk, in the segment files or in the journal.
    pub flushed: i64,
    /// Everything before it is committed.
    pub high_watermark: i64,
    /// The offset of the next record.
    pub end: i64,
    /// Everything before it is compacted; 0 if nothing is. The checkpoint may be behind.
    pub cleaned: i64,
    /// Everything before it is compacted on all other replicas; 0 until that is known. Tombstones
    /// and transaction markers from here on stay.
    pub cleaned_elsewhere: i64,
    /// Those from here on stay as well, while an upload reads the log.
    pub held_from: Option<i64>,
    /// Tombstones and markers before it may have been removed. After a start, as far as `cleaned`.
    pub expired: i64,
    /// How often the log was truncated. A flush that began before a truncation says nothing about
    /// the records that were appended after it.
    pub truncations: u64,
}

impl LogOffsets {
    /// The offsets after recovery, which has synced everything that is in the log.
    pub fn opened(start: i64, high_watermark: i64, end: i64) -> Self {
        let high_watermark = high_watermark.clamp(start, end);
        let (recovery_point, synced, flushed) = (end, end, end);
        Self { start, recovery_point, synced, flushed, high_watermark, end, ..Self::default() }
    }

    /// Tombstones and markers from here on stay, even if they have expired.
    pub(crate) fn kept_from(&self) -> i64 {
        self.cleaned_elsewhere.min(self.held_from.unwrap_or(i64::MAX))
    }

    fn check(&self) {
        assert!(
            self.start <= self.recovery_point
                && self.recovery_point <= self.synced
                && self.synced <= self.flushed
                && self.flushed <= self.end
                && self.start <= self.high_watermark
                && self.high_watermark <= self.end,
            "log offsets are out of order: {self:?}"
        );
    }

    fn truncate(&mut self, end: i64) {
        self.end = self.end.min(end);
        self.flushed = self.flushed.min(end);
        self.synced = self.synced.min(end);
        self.recovery_point = self.recovery_point.min(end);
        self.high_watermark = self.high_watermark.min(end);
        self.cleaned = self.cleaned.min(end);
        self.expired = self.expired.min(end);
        self.truncations += 1;
    }

    fn advance_start(&mut self, start: i64) {
        self.start = self.start.max(start);
        self.recovery_point = self.recovery_point.max(self.start);
        self.synced = self.synced.max(self.start);
        self.flushed = self.flushed.max(self.start);
        self.high_watermark = self.high_watermark.max(self.start);
    }
}

/// The offsets of one log, shared by its writer, fetches and flushes.
#[derive(Debug)]
pub(super) struct OffsetTracker {
    offsets: Mutex<LogOffsets>,
}

impl OffsetTracker {
    pub(crate) fn new(offsets: LogOffsets) -> Self {
        offsets.check();
        Self { offsets: Mutex::new(offsets) }
    }

    pub(crate) fn get(&self) -> LogOffsets {
        *self.offsets.lock()
    }

    /// Returns the offsets after the change.
    fn update(&self, change: impl FnOnce(&mut LogOffsets)) -> LogOffsets {
        let mut offsets = self.offsets.lock();
        change(&mut offsets);
        offsets.check();
        *offsets
    }

    /// Records were appended and may be read.
    pub(crate) fn advance_end(&self, end: i64) -> LogOffsets {
        self.update(|offsets| offsets.end = end)
    }

    /// Moves the start forward, and with it every offset below it. Panics if `start` is beyond the
    /// log's end.
    pub(crate) fn advance_start(&self, start: i64) {
        self.update(|offsets| offsets.advance_start(start));
    }

    /// Earlier records have come back from the bucket.
    pub(crate) fn lower_start(&self, start: i64) {
        self.update(|offsets| offsets.start = offsets.start.min(start));
    }

    /// Moves the high watermark forward, at most to the log's end. Only truncation moves it back.
    pub(crate) fn advance_high_watermark(&self, high_watermark: i64) -> LogOffsets {
        self.update(|offsets| {
            offsets.high_watermark = offsets.high_watermark.max(high_watermark.min(offsets.end));
        })
    }

    /// Everything that the log had when `before` was read is on disk in the segment files.
    pub(crate) fn note_synced(&self, before: &LogOffsets) -> LogOffsets {
        self.update(|offsets| {
            if offsets.truncations == before.truncations {
                offsets.synced = offsets.synced.max(before.end);
                offsets.flushed = offsets.flushed.max(before.end);
            }
        })
    }

    /// Everything that the log had when `before` was read is on disk, some of it only in the
    /// journal.
    pub(crate) fn note_journaled(&self, before: &LogOffsets) -> LogOffsets {
        self.update(|offsets| {
            if offsets.truncations == before.truncations {
                offsets.flushed = offsets.flushed.max(before.end);
            }
        })
    }

    /// The journal has synced the segments of what the log had when `before` was read, so that it
    /// can drop (retire) its copy. This never moves the flushed offset: only a flush may, because
    /// it calls the listeners that wait for that offset (`Log::on_flush`).
    pub(crate) fn note_retired(&self, before: &LogOffsets) {
        self.update(|offsets| {
            if offsets.truncations == before.truncations {
                offsets.synced = offsets.synced.max(before.end.min(offsets.flushed));
            }
        });
    }

    /// Whatever recovery needs for the records that were synced when `before` was read is on disk.
    /// Returns the recovery point.
    pub(crate) fn note_checkpoint(&self, before: &LogOffsets) -> i64 {
        let offsets = self.update(|offsets| {
            if offsets.truncations == before.truncations {
                offsets.recovery_point = offsets.recovery_point.max(before.synced);
            }
        });
        offsets.recovery_point
    }

    /// The log is compacted up to `cleaned`, unless it was truncated again since it counted
    /// `truncations`.
    pub(crate) fn note_cleaned(&self, cleaned: i64, truncations: u64) {
        self.update(|offsets| {
            if offsets.truncations == truncations && cleaned <= offsets.end {
                offsets.cleaned = cleaned;
            }
        });
    }

    pub(crate) fn note_expired(&self, offset: i64) {
        self.update(|offsets| offsets.expired = offsets.expired.max(offset).min(offsets.end));
    }

    pub(crate) fn hold_tombstones(&self, holds: bool) {
        self.update(|offsets| offsets.held_from = holds.then_some(offsets.cleaned));
    }

    pub(crate) fn set_cleaned_elsewhere(&self, offset: i64) {
        self.update(|offsets| offsets.cleaned_elsewhere = offset);
    }

    pub(crate) fn truncate(&self, end: i64) {
        self.update(|offsets| offsets.truncate(end));
    }

    /// All records are about to be deleted: none counts as recoverable any more.
    pub(crate) fn begin_reset(&self) {
        self.update(|offsets| {
            (offsets.recovery_point, offsets.cleaned, offsets.expired) = (offsets.start, 0, 0);
        });
    }

    /// The log is empty, and the next record gets this offset.
    pub(crate) fn reset(&self, offset: i64) {
        self.update(|offsets| {
            let truncations = offsets.truncations + 1;
            *offsets = LogOffsets { truncations, ..LogOffsets::opened(offset, offset, offset) };
        });
    }
}
