//! When a disk is short, and how large segments may be if it is to free space in time.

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

/// Whether such a segment rolls before it grows by `added`.
pub fn rolls_early(bytes: u64, added: u64, log_bytes: impl FnOnce() -> u64) -> bool {
    // The log's size takes a visit to each segment, so it is asked for in steps.
    let (grown, step) = (bytes + added, bytes.max(SEGMENT_BYTES_MIN).next_power_of_two() / 16);
    bytes > 0 && grown / step > bytes / step && grown >= segment_bytes(log_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_growing_log_gets_few_segments_and_none_is_a_large_part_of_it() {
        let (mut active, mut rolls) = (0, 0);
        for log_bytes in (0..10 << 30).step_by(1 << 20) {
            if rolls_early(active, 1 << 20, || log_bytes) {
                (active, rolls) = (0, rolls + 1);
            }
            active += 1 << 20;
            assert!(active <= log_bytes / 16 + (1 << 20));
        }
        assert!(rolls < 200, "{rolls}");
    }

    #[test]
    fn a_disk_of_unknown_size_is_not_short() {
        assert!(!DiskUsage { broker: 1, total_bytes: 0, free_bytes: 0 }.is_short());
    }
}
