//! When the journal pays, and when its segments are synced. Both follow from what the disk is
//! measured to do. Nothing here does I/O or reads a clock.

use std::time::Duration;

use super::format::COMMIT_BYTES_MAX;

/// A write up to this size takes about as long as the smallest one.
const SMALL_WRITE_BYTES: u64 = 16 * 1024;

/// From this size on, the duration of a write shows the disk's bandwidth.
const LARGE_WRITE_BYTES: u64 = COMMIT_BYTES_MAX as u64 / 4;

/// A log's own sync, in commits: it waits for the disk three times (data, file length, cache
/// flush), and a commit twice.
const OWN_SYNC_COST: f64 = 1.5;

/// Below this, system calls cost more than the disk does, whatever the measurements say.
const BREAK_EVEN_BYTES_MIN: f64 = 32.0 * 1024.0;

/// A segment is synced with this many times the break-even size. Less would waste syncs, and more
/// would let the journal's files grow, which is slower than overwriting them.
const STEP_FACTOR: f64 = 4.0;

/// After a retirement, the disk is left to commits for this many times as long, unless a lap fills
/// its file. Write-back continues meanwhile, so a longer lap takes no longer to retire.
const REST_FACTOR: u32 = 7;

/// A retirement may have taken long because the disk hung.
const REST_MAX: Duration = Duration::from_secs(5);

/// The longest that a lap's segments are synced one at a time: a checkpoint may be waiting.
const GENTLE_TIME_MAX: Duration = Duration::from_secs(if cfg!(test) { 3600 } else { 5 });

/// After this long without a commit, no client is likely to notice a sync of the whole volume.
const IDLE_TIME: Duration = Duration::from_millis(if cfg!(test) { 60_000 } else { 100 });

/// No smaller lap is retired before the next checkpoint.
pub(super) const LAP_BYTES_MIN: u64 = 4 * COMMIT_BYTES_MAX as u64;

/// What a synced write costs when it has the disk to itself.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiskSpeed {
    /// Both are 0 until they are measured.
    seconds_per_sync: f64,
    seconds_per_byte: f64,
}

impl DiskSpeed {
    /// Takes in the duration of a synced write.
    pub(super) fn note(&mut self, bytes: u64, took: Duration) {
        let took = took.as_secs_f64();
        // Any write can show that the disk is faster than it seemed. After a stall during the first
        // measurement, logs with large flushes avoid the journal, so no large write may follow.
        let seconds_per_byte = took / bytes as f64;
        if bytes >= LARGE_WRITE_BYTES || seconds_per_byte < self.seconds_per_byte {
            follow_fastest(&mut self.seconds_per_byte, seconds_per_byte);
        }
        if bytes <= SMALL_WRITE_BYTES || took < self.seconds_per_sync {
            follow_fastest(&mut self.seconds_per_sync, took);
        }
    }

    /// As many bytes as the disk writes in the time that a log's own sync takes without them.
    /// Infinite until the journal has measured the disk.
    fn break_even_bytes(&self) -> f64 {
        if self.seconds_per_byte == 0.0 {
            return f64::INFINITY;
        }
        (OWN_SYNC_COST * self.seconds_per_sync / self.seconds_per_byte).max(BREAK_EVEN_BYTES_MIN)
    }
}

/// Other work only ever adds to a duration, so the fastest samples show the disk. The estimate
/// creeps up between them, in case the disk has become slower.
fn follow_fastest(estimate: &mut f64, sample: f64) {
    *estimate = if *estimate == 0.0 { sample } else { sample.min(*estimate * 1.0002) };
}

/// How a log has been flushed lately.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FlushHistory {
    /// The moving average of the bytes of a flush.
    usual_bytes: u64,
    syncs_itself: bool,
}

impl FlushHistory {
    /// Whether a flush of this size should sync the log's own file.
    ///
    /// The journal saves a sync and costs a second write, so it pays for flushes below the
    /// break-even size. A log's first own sync also writes all that the journal had let it put off,
    /// so a log changes its way only for a lasting and clear difference.
    pub(crate) fn prefers_own_sync(&mut self, bytes: u64, disk: &DiskSpeed) -> bool {
        self.usual_bytes = (self.usual_bytes * 15 + bytes) / 16;
        let break_even = disk.break_even_bytes();
        let threshold = if self.syncs_itself { break_even / 2.0 } else { break_even };
        self.syncs_itself = self.usual_bytes as f64 > threshold;
        self.syncs_itself
    }
}

/// How long after a retirement that `took` this long no other one is due.
pub(super) fn rest_after(took: Duration) -> Duration {
    took.saturating_mul(REST_FACTOR).min(REST_MAX)
}

/// What the current lap holds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    pub bytes: u64,
    pub bytes_max: u64,
    pub segments: usize,
}

impl Backlog {
    /// Whether the lap is worth a sync of each of its segments.
    pub(super) fn is_retirement_due(&self, disk: &DiskSpeed) -> bool {
        let step = disk.break_even_bytes() * STEP_FACTOR;
        self.bytes >= LAP_BYTES_MIN && self.bytes as f64 >= step * self.segments as f64
    }

    /// Whether a retirement that began `elapsed` ago should sync its other segments all at once.
    /// That is quicker than one at a time, but commits wait for all of it.
    pub(super) fn needs_haste(&self, elapsed: Duration) -> bool {
        let is_idle = self.bytes == 0 && elapsed >= IDLE_TIME;
        is_idle || elapsed >= GENTLE_TIME_MAX || self.bytes >= self.bytes_max / 4 * 3
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KB: u64 = 1000;
    const MB: u64 = 1000 * KB;

    fn disk(sync_us: f64, megabytes_per_second: f64) -> DiskSpeed {
        DiskSpeed { seconds_per_sync: sync_us / 1e6, seconds_per_byte: 1e-6 / megabytes_per_second }
    }

    fn settles_on_own_sync(history: &mut FlushHistory, bytes: u64, disk: &DiskSpeed) -> bool {
        (0..100).fold(false, |_, _| history.prefers_own_sync(bytes, disk))
    }

    #[test]
    fn the_same_load_takes_the_journal_where_syncs_are_dear_and_not_where_bandwidth_is() {
        let (spinning, throttled, fast) = (disk(8000., 150.), disk(600., 125.), disk(20., 2000.));
        for (disk, bytes, is_own) in [
            (spinning, 400 * KB, false),
            (throttled, 400 * KB, true),
            (throttled, 100 * KB, false),
            (fast, 100 * KB, true),
            (fast, 10 * KB, false),
            (DiskSpeed::default(), 400 * KB, false),
        ] {
            let found = settles_on_own_sync(&mut FlushHistory::default(), bytes, &disk);
            assert_eq!(found, is_own, "{bytes} bytes on {disk:?}");
        }
    }

    #[test]
    fn a_log_keeps_its_way_through_single_flushes_and_small_differences() {
        let (disk, mut history) = (disk(600., 100.), FlushHistory::default());
        assert!(!settles_on_own_sync(&mut history, 70 * KB, &disk));
        assert!(!history.prefers_own_sync(300 * KB, &disk));
        assert!(settles_on_own_sync(&mut history, 200 * KB, &disk));
        assert!(settles_on_own_sync(&mut history, 70 * KB, &disk));
        assert!(!settles_on_own_sync(&mut history, 30 * KB, &disk));
    }

    #[test]
    fn the_estimate_ignores_stalls_and_follows_a_lasting_change() {
        let mut speed = DiskSpeed::default();
        let mut sync_us_after = |took_us: fn(u64) -> u64| {
            (0..20_000).for_each(|round| speed.note(512, Duration::from_micros(took_us(round))));
            speed.seconds_per_sync * 1e6
        };
        let with_stalls = sync_us_after(|round| if round % 3 == 0 { 50_000 } else { 200 });
        assert!((199.0..210.0).contains(&with_stalls), "{with_stalls}");
        assert!((1999.0..2001.0).contains(&sync_us_after(|_| 2000)));
    }

    #[test]
    fn a_lap_is_retired_when_it_has_enough_for_each_segment() {
        let lap = Backlog { bytes: 30 * MB, bytes_max: 500 * MB, segments: 6 };
        let is_due = |backlog: Backlog| backlog.is_retirement_due(&disk(200., 500.));
        assert!(is_due(lap));
        assert!(!is_due(Backlog { bytes: MB, ..lap }));
        assert!(!is_due(Backlog { segments: 1000, ..lap }));
    }

    #[test]
    fn retirements_take_a_small_share_of_the_time_and_a_stall_does_not_suspend_them() {
        assert_eq!(rest_after(Duration::from_millis(100)), Duration::from_millis(700));
        assert_eq!(rest_after(Duration::MAX), REST_MAX);
    }

    #[test]
    fn a_retirement_hurries_only_if_it_delays_nobody_or_has_no_choice() {
        for (bytes, elapsed, needs_haste) in [
            (0, Duration::ZERO, false),
            (0, IDLE_TIME, true),
            (100 * MB, IDLE_TIME, false),
            (100 * MB, GENTLE_TIME_MAX, true),
            (400 * MB, Duration::ZERO, true),
        ] {
            let backlog = Backlog { bytes, bytes_max: 500 * MB, segments: 1000 };
            assert_eq!(backlog.needs_haste(elapsed), needs_haste, "{bytes} bytes, {elapsed:?}");
        }
    }
}
