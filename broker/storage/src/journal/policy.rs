//! How large the journal's files are, and how fast a lap's segments are synced. Nothing here does
//! I/O or reads a clock.

use std::time::{Duration, Instant};

use super::file::FILE_BYTES_MIN;
use super::format::{BLOCK_BYTES, COMMIT_BYTES_MAX};
use crate::disk::client_delay::PAUSE_FACTOR;

/// The files are large enough when a lap outlasts the retirement of the one before it by this many
/// times that retirement. Write-back continues meanwhile, so a longer lap takes no longer to
/// retire.
const REST_FACTOR: u32 = 7;

/// A retirement may have taken long because the disk hung.
const REST_MAX: Duration = Duration::from_secs(30);

/// With this much for each segment, a retirement's time goes to bytes and not to syncs, and larger
/// files would save nothing.
const SEGMENT_BYTES_MAX: u64 = 16 * COMMIT_BYTES_MAX as u64;

/// The files shrink to what the laps of this many checkpoints have needed: by default, an hour.
const REMEMBERED_CHECKPOINTS: u32 = if cfg!(test) { 3 } else { 60 };

/// A step of growth writes this much for each microsecond of a commit. It then takes about as long
/// as the syncs that it causes.
const STEP_BYTES_PER_US: u128 = 400;
const STEP_BYTES_MIN: u64 = COMMIT_BYTES_MAX as u64 / 4;
const STEP_BYTES_MAX: u64 = COMMIT_BYTES_MAX as u64 * 4;

/// A retirement that has little time syncs this many segments at once. They share the commits of
/// the file system's own journal. One in tests, so that a seed repeats its run.
pub(super) const RETIRING_THREADS: usize = if cfg!(test) { 1 } else { 4 };

/// The longest that a lap's segments are synced a few at a time: a checkpoint may be waiting.
const GENTLE_TIME_MAX: Duration = Duration::from_secs(if cfg!(test) { 3600 } else { 5 });

/// After this long without a commit, no client is likely to notice a sync of the whole volume.
const IDLE_TIME: Duration = Duration::from_millis(if cfg!(test) { 60_000 } else { 100 });

/// The size that the load needs for each file.
#[derive(Debug)]
pub(super) struct FileSizing {
    wanted_bytes: u64,
    /// A lap that fills its file before then was too short.
    rests_until: Option<Instant>,
    /// The largest lap of the last `checkpoints`.
    largest_lap_bytes: u64,
    checkpoints: u32,
}

impl Default for FileSizing {
    fn default() -> Self {
        let wanted_bytes = FILE_BYTES_MIN;
        Self { wanted_bytes, rests_until: None, largest_lap_bytes: 0, checkpoints: 0 }
    }
}

impl FileSizing {
    pub(super) fn wanted_bytes(&self) -> u64 {
        self.wanted_bytes
    }

    /// A lap has no room left in its file, of `file_bytes`.
    pub(super) fn note_full(&mut self, file_bytes: u64, segments: usize, now: Instant) {
        if self.rests_until.is_some_and(|until| now < until) {
            self.want((2 * file_bytes).min(SEGMENT_BYTES_MAX * segments as u64));
        }
    }

    pub(super) fn want(&mut self, bytes: u64) {
        self.wanted_bytes = self.wanted_bytes.max(bytes);
    }

    /// A lap of `bytes` was retired between these times.
    pub(super) fn note_retired(&mut self, bytes: u64, began: Instant, ended: Instant) {
        let rest = ended.saturating_duration_since(began).saturating_mul(REST_FACTOR);
        self.rests_until = Some(ended + rest.min(REST_MAX));
        self.largest_lap_bytes = self.largest_lap_bytes.max(bytes);
    }

    pub(super) fn note_checkpoint(&mut self) {
        self.checkpoints += 1;
        if self.checkpoints == REMEMBERED_CHECKPOINTS {
            self.limit(2 * self.largest_lap_bytes);
            (self.largest_lap_bytes, self.checkpoints) = (0, 0);
        }
    }

    pub(super) fn limit(&mut self, bytes_max: u64) {
        self.wanted_bytes = self.wanted_bytes.min(bytes_max).max(FILE_BYTES_MIN);
    }
}

/// How much a file grows at once, on a disk whose commits take this long.
pub(super) fn growth_step_bytes(commit_time: Duration) -> u64 {
    let bytes = u64::try_from(commit_time.as_micros() * STEP_BYTES_PER_US).unwrap_or(u64::MAX);
    bytes.clamp(STEP_BYTES_MIN, STEP_BYTES_MAX).next_multiple_of(BLOCK_BYTES as u64)
}

/// How long the disk is left to commits after a step of growth that `took` this long.
pub(crate) fn pause_after_growth(took: Duration) -> Duration {
    took.saturating_mul(PAUSE_FACTOR).min(REST_MAX)
}

/// How a retirement syncs its segments. Each way is quicker than the one before, and delays commits
/// more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    OneAtATime,
    /// With [`RETIRING_THREADS`].
    Several,
    /// With a sync of the volume, if they are many.
    AllAtOnce,
}

/// What the current lap holds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    pub bytes: u64,
    /// What its file has room for.
    pub file_bytes: u64,
    /// What its file may grow to.
    pub bytes_max: u64,
}

impl Backlog {
    /// For a retirement that began `elapsed` ago, and has to end before the current lap does.
    /// Threads would not help a disk that `is_serial`.
    pub(super) fn urgency(&self, elapsed: Duration, is_serial: bool) -> Urgency {
        let is_idle = self.bytes == 0 && elapsed >= IDLE_TIME;
        if is_idle || elapsed >= GENTLE_TIME_MAX || self.bytes >= self.bytes_max / 4 * 3 {
            Urgency::AllAtOnce
        } else if self.bytes <= self.file_bytes / 2 {
            Urgency::OneAtATime
        } else if is_serial {
            Urgency::AllAtOnce
        } else {
            Urgency::Several
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;
    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn the_files_double_while_retirements_take_more_than_a_small_share_of_the_time() {
        let (mut sizing, now) = (FileSizing::default(), Instant::now());
        sizing.note_full(MB, 1000, now);
        sizing.note_retired(MB, now, now + 100 * MS);
        sizing.note_full(MB, 1000, now + 800 * MS);
        assert_eq!(sizing.wanted_bytes(), FILE_BYTES_MIN);
        sizing.note_full(MB, 1, now + 799 * MS);
        assert_eq!(sizing.wanted_bytes(), SEGMENT_BYTES_MAX);
        sizing.note_full(MB, 1000, now + 799 * MS);
        assert_eq!(sizing.wanted_bytes(), 2 * MB);
    }

    #[test]
    fn a_stall_makes_no_lap_too_short_that_fills_its_file_much_later() {
        let (mut sizing, now) = (FileSizing::default(), Instant::now());
        sizing.note_retired(MB, now, now + 60_000 * MS);
        sizing.note_full(MB, 1000, now + 60_000 * MS + REST_MAX);
        assert_eq!(sizing.wanted_bytes(), FILE_BYTES_MIN);
    }

    #[test]
    fn a_step_of_growth_is_larger_where_syncs_are_slow() {
        let steps = [MS / 1000, 8 * MS, Duration::from_secs(60)].map(growth_step_bytes);
        assert_eq!(steps, [STEP_BYTES_MIN, STEP_BYTES_MAX, STEP_BYTES_MAX]);
    }

    #[test]
    fn a_retirement_hurries_only_if_it_delays_nobody_or_has_no_choice() {
        for (bytes, elapsed, is_serial, urgency) in [
            (0, Duration::ZERO, false, Urgency::OneAtATime),
            (0, IDLE_TIME, false, Urgency::AllAtOnce),
            (100 * MB, IDLE_TIME, true, Urgency::OneAtATime),
            (100 * MB, GENTLE_TIME_MAX, false, Urgency::AllAtOnce),
            (101 * MB, Duration::ZERO, false, Urgency::Several),
            (101 * MB, Duration::ZERO, true, Urgency::AllAtOnce),
            (400 * MB, Duration::ZERO, false, Urgency::AllAtOnce),
        ] {
            let backlog = Backlog { bytes, file_bytes: 200 * MB, bytes_max: 500 * MB };
            assert_eq!(backlog.urgency(elapsed, is_serial), urgency, "{bytes} bytes, {elapsed:?}");
        }
    }
}
