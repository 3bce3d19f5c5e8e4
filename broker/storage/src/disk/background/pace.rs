//! How much is written back in each step. Nothing here does I/O or reads a clock.
//!
//! Write-back follows the appends, a little faster, so that it is as even as they are. When they
//! outrun the disk, steps follow each other without a pause and the rest waits. Producers then
//! share the disk with one step at a time, which slows them evenly.

use std::time::Duration;

/// The time between two steps.
pub(super) const TICK: Duration = Duration::from_millis(4);

/// A file waits until it has this much: smaller writes would waste the disk's operations.
pub(in crate::disk) const FILE_BYTES_MIN: u64 = 128 * 1024;

/// The ends of many files add up, and a sync of the volume writes them all at once. So while the
/// disk has time to spare, a file waits only until the disk has received this much since its oldest
/// unwritten byte.
pub(in crate::disk) const AGE_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Less is never worth a write.
pub(in crate::disk) const PIECE_BYTES_MIN: u64 = 16 * 1024;

/// The most that a sync can find in its way. Twice the journal's largest commit, so that write-back
/// keeps up with commits that follow each other.
pub(in crate::disk) const STEP_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// Written beyond what arrives, as a divisor, to work off a backlog.
const CATCH_UP_DIVISOR: u64 = 4;

/// Written even if nothing arrives.
const IDLE_BYTES_PER_US: u128 = 8;

/// The bytes that the next step may write.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Credit {
    bytes: u64,
    is_behind: bool,
}

impl Credit {
    pub(super) fn earn(&mut self, arrived: u64, elapsed: Duration) {
        let by_time = elapsed.as_micros().saturating_mul(IDLE_BYTES_PER_US);
        let by_time = u64::try_from(by_time).unwrap_or(u64::MAX);
        let earned = arrived.saturating_add(arrived / CATCH_UP_DIVISOR).saturating_add(by_time);
        self.bytes = self.bytes.saturating_add(earned).min(STEP_BYTES_MAX);
        self.is_behind = self.bytes == STEP_BYTES_MAX;
    }

    pub(super) fn spend(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether the last step could not take all that had arrived, so that the next follows at once.
    pub(super) fn is_behind(&self) -> bool {
        self.is_behind
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(arrived: u64, elapsed: Duration) -> Credit {
        let mut credit = Credit::default();
        credit.earn(arrived, elapsed);
        credit
    }

    #[test]
    fn write_back_is_a_little_faster_than_the_appends_and_never_stands_still() {
        let steady = after(200_000, TICK);
        assert!((200_001..300_000).contains(&steady.bytes()) && !steady.is_behind());
        assert!(after(0, TICK * 10).bytes() >= FILE_BYTES_MIN);
    }

    #[test]
    fn neither_a_burst_nor_a_stall_earns_more_than_one_step() {
        for mut credit in [after(u64::MAX, TICK), after(0, Duration::from_secs(60))] {
            assert_eq!((credit.bytes(), credit.is_behind()), (STEP_BYTES_MAX, true));
            credit.spend(STEP_BYTES_MAX);
            credit.earn(1000, TICK);
            assert!(!credit.is_behind());
        }
    }
}
