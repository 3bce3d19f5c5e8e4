//! Makes heavy jobs, such as compaction and reads of old records, leave a disk to its producers.
//!
//! Slow flushes add up to a delay. A job asks after each step, takes the blame for as much of that
//! delay as the step took, and pauses in proportion. So a job runs at full speed while it delays
//! nobody. Pauses never make it slower than twice what it needs to keep up with the appends.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A job pauses for this many times as long as it has kept the disk from others.
pub const PAUSE_FACTOR: u32 = 3;

/// A job pauses only while it is at least this many times as fast as it has to be.
pub const GAIN_MIN: u32 = 2;

/// Bytes read and written for each one appended, in a log that is half dirty: a pass reads the
/// dirty part twice, reads the clean part, and writes as much.
const COMPACTION_COST: f64 = 4.0;

/// A flush that takes less has not waited behind much.
const SLOW_FLUSH: Duration = Duration::from_millis(2);

/// More is forgotten: it may be from long ago, or from a disk that hung.
const DELAY_MAX: Duration = Duration::from_millis(50);

/// Each flush has a weight of one in this many in [`ClientDelay::usual_flush`].
pub(crate) const AVERAGED_FLUSHES: u64 = 8;

/// The rate of the appends is measured over at least this long.
const RATE_INTERVAL: Duration = Duration::from_millis(500);

/// What a job has done since it last asked.
#[derive(Clone, Copy, Debug)]
pub struct JobStep {
    pub took: Duration,
    /// Read and written.
    pub bytes: u64,
}

#[derive(Debug, Default)]
struct AppendRate {
    /// Since the last measurement.
    bytes: AtomicU64,
    /// When that was, and its bytes per second.
    measured: Mutex<Option<(Instant, f64)>>,
}

impl AppendRate {
    /// 0 until it has been asked for twice.
    fn per_second(&self, now: Instant) -> f64 {
        let mut measured = self.measured.lock();
        let seconds = match measured.map(|(at, rate)| (now.saturating_duration_since(at), rate)) {
            Some((elapsed, rate)) if elapsed < RATE_INTERVAL => return rate,
            Some((elapsed, _)) => elapsed.as_secs_f64(),
            None => f64::INFINITY,
        };
        let rate = self.bytes.swap(0, Ordering::Relaxed) as f64 / seconds;
        *measured = Some((now, rate));
        rate
    }
}

#[derive(Debug, Default)]
pub struct ClientDelay {
    /// The time in slow flushes for which no job has paused yet.
    delay: Mutex<Duration>,
    usual_flush_us: AtomicU64,
    to_all_logs: AppendRate,
    to_compacted_logs: AppendRate,
}

impl ClientDelay {
    pub(crate) fn note_append(&self, bytes: u64, is_compacted: bool) {
        self.to_all_logs.bytes.fetch_add(bytes, Ordering::Relaxed);
        if is_compacted {
            self.to_compacted_logs.bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    pub fn note_flush(&self, took: Duration) {
        let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let average =
            |usual_us| usual_us - usual_us / AVERAGED_FLUSHES + took_us / AVERAGED_FLUSHES;
        self.usual_flush_us.update(Ordering::Relaxed, Ordering::Relaxed, average);
        if took >= SLOW_FLUSH {
            let mut delay = self.delay.lock();
            *delay = delay.saturating_add(took).min(DELAY_MAX);
        }
    }

    /// The moving average of how long a flush takes, in the journal or in a log's own files.
    pub fn usual_flush(&self) -> Duration {
        Duration::from_micros(self.usual_flush_us.load(Ordering::Relaxed))
    }

    /// How long a reader has to pause after a step that has ended `now`.
    pub fn pause_after_read(&self, step: JobStep, now: Instant) -> Duration {
        self.pause_after(step, self.to_all_logs.per_second(now))
    }

    pub(crate) fn pause_after_compaction(&self, step: JobStep, now: Instant) -> Duration {
        self.pause_after(step, self.to_compacted_logs.per_second(now) * COMPACTION_COST)
    }

    /// The job needs `rate_needed` bytes per second to keep up with the appends.
    fn pause_after(&self, step: JobStep, rate_needed: f64) -> Duration {
        let mut delay = self.delay.lock();
        let blame = step.took.min(*delay);
        *delay -= blame;
        let seconds_max = step.bytes as f64 / (rate_needed * f64::from(GAIN_MIN));
        let cycle_max = Duration::try_from_secs_f64(seconds_max).unwrap_or(Duration::MAX);
        (blame * PAUSE_FACTOR).min(cycle_max.saturating_sub(step.took))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn megabyte_in(took: Duration) -> JobStep {
        JobStep { took, bytes: 1_000_000 }
    }

    #[test]
    fn the_usual_flush_recovers_from_a_disk_that_hung() {
        let delay = ClientDelay::default();
        delay.note_flush(600_000 * MS);
        assert!(delay.usual_flush() > 1000 * MS);
        (0..100).for_each(|_| delay.note_flush(MS));
        assert!((MS..2 * MS).contains(&delay.usual_flush()));
    }

    #[test]
    fn a_job_that_delays_nobody_does_not_pause() {
        let delay = ClientDelay::default();
        (0..1000).for_each(|_| delay.note_flush(MS));
        assert_eq!(delay.pause_after_read(megabyte_in(100 * MS), Instant::now()), Duration::ZERO);
    }

    #[test]
    fn a_job_pauses_once_for_each_delay_and_in_proportion_to_its_own_work() {
        let (delay, now) = (ClientDelay::default(), Instant::now());
        delay.note_flush(5 * MS);
        let pauses = [4 * MS; 3].map(|took| delay.pause_after_read(megabyte_in(took), now));
        assert_eq!(pauses, [4, 1, 0].map(|blame_ms| blame_ms * PAUSE_FACTOR * MS));
    }

    #[test]
    fn a_disk_that_hung_causes_one_short_pause() {
        let (delay, now) = (ClientDelay::default(), Instant::now());
        (0..3).for_each(|_| delay.note_flush(Duration::MAX));
        let pauses = [60_000 * MS; 2].map(|took| delay.pause_after_read(megabyte_in(took), now));
        assert_eq!(pauses, [DELAY_MAX * PAUSE_FACTOR, Duration::ZERO]);
    }

    #[test]
    fn pauses_leave_a_job_twice_as_fast_as_the_appends() {
        let (delay, mut now) = (ClientDelay::default(), Instant::now());
        delay.pause_after_read(megabyte_in(MS), now);
        for (appended_mb, pause_ms) in [(0, 12), (50, 6), (125, 0), (500, 0), (10, 12)] {
            delay.note_append(appended_mb * 1_000_000, false);
            delay.note_flush(4 * MS);
            now += 1000 * MS;
            let pause = delay.pause_after_read(megabyte_in(4 * MS), now);
            assert_eq!(pause, pause_ms * MS, "at {appended_mb} MB/s");
        }
    }

    #[test]
    fn the_cleaner_has_to_outrun_only_compacted_logs_but_several_times() {
        let (delay, mut now) = (ClientDelay::default(), Instant::now());
        delay.pause_after_compaction(megabyte_in(MS), now);
        for (is_compacted, pause_ms) in [(false, 12), (true, 1)] {
            delay.note_append(25_000_000, is_compacted);
            delay.note_flush(4 * MS);
            now += 1000 * MS;
            assert_eq!(delay.pause_after_compaction(megabyte_in(4 * MS), now), pause_ms * MS);
        }
    }
}
