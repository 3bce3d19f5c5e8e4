//! When a disk is short, and how large segments may be if it is to free space in time.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::limits::{SHORT_PERCENT, TARGET_PERCENT};

/// One young record keeps its whole segment, so a segment has only this fraction of its log. The
/// disk's size plays no part: the leader's segments must also suit a follower with a smaller disk.
const LOG_SHARE: u64 = 20;
const SEGMENT_BYTES_MIN: u64 = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUsage {
    pub broker: i32,
    pub total_bytes: u64,
    pub free_bytes: u64,
}

impl DiskUsage {
    pub fn used_bytes(self) -> u64 {
        self.total_bytes.saturating_sub(self.free_bytes)
    }

    /// 0 for a file system that reports no size.
    pub fn used_percent(self) -> u64 {
        self.used_bytes().checked_div(self.total_bytes / 100).unwrap_or(0)
    }

    pub fn is_short(self) -> bool {
        self.used_percent() >= SHORT_PERCENT
    }

    /// What a short disk wants to free.
    pub fn excess_bytes(self) -> u64 {
        self.bytes_above(TARGET_PERCENT)
    }

    pub(crate) fn bytes_above(self, percent: u64) -> u64 {
        self.used_bytes().saturating_sub(self.total_bytes / 100 * percent)
    }

    #[must_use]
    pub fn after_freeing(self, bytes: u64) -> Self {
        Self { free_bytes: self.free_bytes.saturating_add(bytes), ..self }
    }
}

/// About how large the next segment of a log with `retention.min.ms` gets.
pub fn segment_bytes(log_bytes: u64) -> u64 {
    (log_bytes / LOG_SHARE).max(SEGMENT_BYTES_MIN)
}

/// Decides when such a segment rolls. The log's size takes a visit to each segment, so it is asked
/// for only in steps.
#[derive(Debug, Default)]
pub struct EarlyRoll {
    /// The sizes of the active segment that need no further check.
    checked: Range<u64>,
}

impl EarlyRoll {
    pub fn is_due(&mut self, bytes: u64, added: u64, log_bytes: impl FnOnce() -> u64) -> bool {
        let grown = bytes + added;
        if bytes == 0 || grown < SEGMENT_BYTES_MIN || self.checked.contains(&grown) {
            return false;
        }
        self.checked = grown..segment_bytes(log_bytes()).min(grown + grown / 8);
        self.checked.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_growing_log_gets_few_segments_and_none_is_a_large_part_of_it() {
        let (mut active, mut rolls, mut roll) = (0, 0, EarlyRoll::default());
        for log_bytes in (0..10 << 30).step_by(1 << 20) {
            if roll.is_due(active, 1 << 20, || log_bytes) {
                (active, rolls) = (0, rolls + 1);
            }
            active += 1 << 20;
            assert!(active <= log_bytes / 16 + (1 << 20));
        }
        assert!(rolls < 200, "{rolls}");
    }

    #[test]
    fn a_large_segment_from_before_the_config_takes_no_young_record() {
        assert!(EarlyRoll::default().is_due(43_000_000, 1, || 43_000_000));
    }

    #[test]
    fn a_disk_of_unknown_size_is_not_short() {
        assert!(!DiskUsage { broker: 1, total_bytes: 0, free_bytes: 0 }.is_short());
    }
}
