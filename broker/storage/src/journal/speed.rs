//! Measures a disk's latency, and the rate that it sustains, for the [choice](super::way) between
//! the journal and the logs' own syncs. Nothing here does I/O or reads a clock.
//!
//! A cloud disk is fast until it has used up an allowance of bytes or of operations, so single
//! writes do not show its limits. They show in **windows** of [`WINDOW`] during which flushes
//! waited for the disk.

use std::ops::Range;
use std::time::{Duration, Instant};

use super::way::{FlushWay, WayChoice};

/// A write up to this size takes about as long as the smallest one.
const SMALL_WRITE_BYTES: u64 = 16 * 1024;

/// Commits grow while they wait. As long as they are smaller, bandwidth is not the limit.
const LARGE_COMMIT_BYTES: u64 = 128 * 1024;

/// From this usual size on, a log's flushes are large, until they are small writes again. Smaller
/// ones cost more in system calls than their second write does.
const LARGE_FLUSH_BYTES: u64 = 2 * SMALL_WRITE_BYTES;

/// Long enough for dozens of flushes.
const WINDOW: Duration = Duration::from_millis(100);

/// A rate is the median of this many windows. That leaves out a stall, a burst, and the first
/// windows of the journal, whose second writes come later.
const WINDOWS_PER_RATE: usize = 5;

/// A disk whose fastest commits take this long does one thing at a time, as a spinning disk does.
const SERIAL_COMMIT_TIME: Duration = Duration::from_millis(4);

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    /// The time during which at least one of its flushes waited.
    busy: Duration,
    idle: Duration,
    bytes: u64,
    commits: u64,
    has_own_syncs: bool,
}

impl Window {
    /// A load that the journal takes with ease shows no limit of the disk, and needs no trial.
    fn is_light(&self) -> bool {
        let has_small_commits = self.bytes < self.commits * LARGE_COMMIT_BYTES;
        !self.has_own_syncs && (has_small_commits || self.idle > self.busy)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiskSpeed {
    /// Of a small commit that has the disk to itself; 0 until it is measured.
    seconds_per_commit: f64,
    window: Window,
    /// When the newest flush ended.
    busy_until: Option<Instant>,
    /// In bytes a second. The first `windows` count towards the next rate.
    window_rates: [f64; WINDOWS_PER_RATE],
    windows: usize,
    choice: WayChoice,
}

impl DiskSpeed {
    /// Other work only ever adds to a duration, so the fastest commits show the latency. The
    /// estimate creeps up between them, in case the disk has become slower.
    pub(super) fn note_latency(&mut self, bytes: u64, took: Duration) {
        let (known, took) = (self.seconds_per_commit, took.as_secs_f64());
        if bytes <= SMALL_WRITE_BYTES || took < known {
            self.seconds_per_commit = if known == 0.0 { took } else { took.min(known * 1.0002) };
        }
    }

    /// Takes in a commit, or the sync of a log with [large flushes](FlushHistory).
    pub(crate) fn note(&mut self, way: FlushWay, bytes: u64, time: Range<Instant>) {
        match way {
            FlushWay::Journal => {
                self.note_latency(bytes, time.end.saturating_duration_since(time.start));
                self.window.commits += 1;
            }
            FlushWay::OwnSync => self.window.has_own_syncs = true,
        }
        self.window.bytes += bytes;
        let busy_until = self.busy_until.unwrap_or(time.start);
        self.window.idle += time.start.saturating_duration_since(busy_until);
        let uncounted_from = busy_until.max(time.start);
        self.window.busy += time.end.saturating_duration_since(uncounted_from);
        self.busy_until = Some(uncounted_from.max(time.end));
        if self.window.busy >= WINDOW {
            self.end_window(time.end);
        }
    }

    fn end_window(&mut self, now: Instant) {
        let window = std::mem::take(&mut self.window);
        if window.is_light() || self.is_serial() {
            return;
        }
        self.window_rates.rotate_right(1);
        self.window_rates[0] = window.bytes as f64 / window.busy.as_secs_f64();
        self.windows += 1;
        if self.windows == WINDOWS_PER_RATE {
            self.windows = 0;
            self.window_rates.sort_by(f64::total_cmp);
            self.choice.note_rate(self.window_rates[WINDOWS_PER_RATE / 2], now);
        }
    }

    pub(super) fn commit_time(&self) -> Duration {
        Duration::from_secs_f64(self.seconds_per_commit)
    }

    pub(super) fn is_serial(&self) -> bool {
        self.commit_time() >= SERIAL_COMMIT_TIME
    }

    /// Own syncs cannot overlap on a serial disk, so even their trial would take long.
    fn favors_own_syncs(&self) -> bool {
        self.choice.way() == FlushWay::OwnSync && !self.is_serial()
    }
}

/// How a log has been flushed lately.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FlushHistory {
    /// The moving average of the bytes of a flush.
    usual_bytes: u64,
    has_large_flushes: bool,
}

impl FlushHistory {
    /// Whether a flush of this size should sync the log's own file.
    pub(crate) fn prefers_own_sync(&mut self, bytes: u64, disk: &DiskSpeed) -> bool {
        // One huge flush says little about the next ones.
        self.usual_bytes = (self.usual_bytes * 7 + bytes.min(LARGE_COMMIT_BYTES)) / 8;
        let bytes_min = if self.has_large_flushes { SMALL_WRITE_BYTES } else { LARGE_FLUSH_BYTES };
        self.has_large_flushes = self.usual_bytes > bytes_min;
        self.has_large_flushes && disk.favors_own_syncs()
    }

    pub(crate) fn has_large_flushes(&self) -> bool {
        self.has_large_flushes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KB: u64 = 1000;
    const LOGS: u64 = 6;

    /// The limits of a disk. An own sync takes three operations, and a commit one.
    #[derive(Clone, Copy, Debug)]
    struct Disk {
        latency_us: f64,
        sustained_mb: f64,
        operations: f64,
    }

    const CAPPED: Disk = Disk { latency_us: 650.0, sustained_mb: 125.0, operations: 3000.0 };
    const FEW_OPERATIONS: Disk = Disk { sustained_mb: 250.0, operations: 500.0, ..CAPPED };
    const SPINNING: Disk = Disk { latency_us: 8000.0, sustained_mb: 150.0, operations: 180.0 };
    const NVME: Disk = Disk { latency_us: 30.0, sustained_mb: 2000.0, operations: 300_000.0 };

    /// Logs that always wait for the disk, each with flushes of the same size.
    struct Load {
        disk: Disk,
        speed: DiskSpeed,
        history: FlushHistory,
        /// What other logs, with small flushes, commit in each round.
        light_bytes: u64,
        now: Instant,
    }

    impl Load {
        fn on(disk: Disk) -> Self {
            let mut speed = DiskSpeed::default();
            speed.note_latency(4096, Duration::from_secs_f64(disk.latency_us / 1e6));
            let history = FlushHistory::default();
            Self { disk, speed, history, light_bytes: 0, now: Instant::now() }
        }

        fn note(&mut self, way: FlushWay, bytes: u64, seconds: f64) {
            let began = self.now;
            self.now += Duration::from_secs_f64(seconds);
            self.speed.note(way, bytes, began..self.now);
        }

        /// Returns the share of the time in which the logs synced their own files.
        fn run(&mut self, flush_bytes: u64, seconds: f64) -> f64 {
            let Disk { latency_us, sustained_mb, operations } = self.disk;
            let transfer = |bytes: u64| bytes as f64 / (sustained_mb * 1e6);
            let (began, mut own_seconds) = (self.now, 0.0);
            while (self.now - began).as_secs_f64() < seconds {
                let mut commit_bytes = self.light_bytes;
                if self.history.prefers_own_sync(flush_bytes, &self.speed) {
                    let took = transfer(flush_bytes).max(3.0 / operations);
                    (0..LOGS).for_each(|_| self.note(FlushWay::OwnSync, flush_bytes, took));
                    own_seconds += took * LOGS as f64;
                } else {
                    commit_bytes += flush_bytes * LOGS;
                }
                if commit_bytes > 0 {
                    let took = transfer(2 * commit_bytes).max(1.0 / operations);
                    self.note(FlushWay::Journal, commit_bytes, latency_us / 1e6 + took);
                }
            }
            own_seconds / (self.now - began).as_secs_f64()
        }
    }

    #[test]
    fn a_load_takes_the_way_that_its_disk_sustains_best() {
        for (disk, flush_bytes, is_own) in [
            (CAPPED, 150 * KB, true),
            (CAPPED, 30 * KB, false),
            (FEW_OPERATIONS, 200 * KB, false),
            (SPINNING, 400 * KB, false),
            (NVME, 150 * KB, true),
            (NVME, 16 * KB, false),
        ] {
            let mut load = Load::on(disk);
            load.run(flush_bytes, 1.0);
            let share = load.run(flush_bytes, 120.0);
            let is_right = if is_own { share > 0.95 } else { share < 0.05 };
            assert!(is_right, "own syncs for {share} of the time: {flush_bytes} bytes, {disk:?}");
        }
    }

    #[test]
    fn logs_return_to_the_journal_when_their_flushes_become_small() {
        let mut load = Load::on(CAPPED);
        load.run(150 * KB, 2.0);
        assert!(load.speed.favors_own_syncs());
        load.run(24 * KB, 1.0);
        assert!(load.run(24 * KB, 60.0) < 0.05);
        load.run(8 * KB, 1.0);
        assert_eq!(load.run(8 * KB, 600.0), 0.0);
    }

    #[test]
    fn own_syncs_end_when_the_operations_run_out_and_get_another_try_later() {
        let mut load = Load::on(CAPPED);
        load.run(150 * KB, 2.0);
        load.disk.operations = 300.0;
        load.run(150 * KB, 2.0);
        assert!(load.run(150 * KB, 120.0) < 0.05);
        load.disk = CAPPED;
        load.run(150 * KB, 35.0);
        assert!(load.run(150 * KB, 10.0) > 0.95);
    }

    #[test]
    fn a_stall_changes_the_way_of_no_log() {
        let (mut journaled, mut own) = (Load::on(FEW_OPERATIONS), Load::on(CAPPED));
        journaled.run(150 * KB, 40.0);
        journaled.note(FlushWay::Journal, 1000 * KB, 2.0);
        assert_eq!(journaled.run(150 * KB, 5.0), 0.0);
        own.run(150 * KB, 2.0);
        own.note(FlushWay::OwnSync, 150 * KB, 2.0);
        assert!(own.run(150 * KB, 5.0) > 0.99);
    }

    #[test]
    fn light_logs_in_the_journal_do_not_hide_the_cost_of_own_syncs() {
        let share_on = |disk| {
            let mut load = Load { light_bytes: 300 * KB, ..Load::on(disk) };
            load.run(200 * KB, 2.0);
            load.run(200 * KB, 120.0)
        };
        assert!(share_on(FEW_OPERATIONS) < 0.05, "{}", share_on(FEW_OPERATIONS));
        // The light logs take a third of the time.
        assert!(share_on(CAPPED) > 0.6, "{}", share_on(CAPPED));
    }

    #[test]
    fn own_syncs_that_a_disturbance_has_begun_come_to_an_end() {
        for (slow_commits, recovery_seconds) in [(2, 1.0), (20, 125.0)] {
            let mut load = Load::on(FEW_OPERATIONS);
            load.run(200 * KB, 5.0);
            (0..slow_commits).for_each(|_| load.note(FlushWay::Journal, 1000 * KB, 0.15));
            load.run(200 * KB, recovery_seconds);
            let share = load.run(200 * KB, 120.0);
            assert!(share < 0.05, "own syncs for {share} of the time after {slow_commits}");
        }
    }

    #[test]
    fn a_lasting_load_loses_little_to_further_tries_of_the_journal() {
        let share = Load::on(CAPPED).run(150 * KB, 1000.0);
        assert!(share > 0.99, "{share}");
    }

    #[test]
    fn a_burst_at_the_start_does_not_keep_the_logs_in_the_journal() {
        let mut load = Load::on(Disk { sustained_mb: 1000.0, ..CAPPED });
        load.run(150 * KB, 0.5);
        load.disk = CAPPED;
        load.run(150 * KB, 1.5);
        assert!(load.run(150 * KB, 5.0) > 0.99);
    }

    #[test]
    fn small_or_rare_commits_begin_no_trial() {
        for (bytes, pause) in [(100 * KB, Duration::ZERO), (400 * KB, Duration::from_millis(50))] {
            let mut load = Load::on(CAPPED);
            for _ in 0..10_000 {
                load.note(FlushWay::Journal, bytes, 0.001);
                load.now += pause;
                assert!(!load.speed.favors_own_syncs(), "{bytes} bytes");
            }
        }
    }

    #[test]
    fn flushes_that_have_grown_leave_the_journal() {
        let mut load = Load::on(CAPPED);
        assert!(load.run(40 * KB, 100.0) < 0.05);
        load.run(300 * KB, 35.0);
        assert!(load.run(300 * KB, 60.0) > 0.99);
    }

    #[test]
    fn syncs_that_overlap_count_their_time_once() {
        let (mut speed, now) = (Load::on(CAPPED).speed, Instant::now());
        for (began_ms, ended_ms) in [(0, 10), (5, 20), (2, 15), (50, 60)] {
            let at = |ms| now + Duration::from_millis(ms);
            speed.note(FlushWay::OwnSync, KB, at(began_ms)..at(ended_ms));
        }
        assert_eq!(speed.window.busy, Duration::from_millis(30));
    }

    #[test]
    fn a_single_large_flush_or_an_unmeasured_disk_keeps_a_log_in_the_journal() {
        let mut load = Load::on(CAPPED);
        load.run(150 * KB, 2.0);
        assert!(!FlushHistory::default().prefers_own_sync(50_000 * KB, &load.speed));
        assert!((0..100).all(|_| !load.history.prefers_own_sync(400 * KB, &DiskSpeed::default())));
    }

    #[test]
    fn the_latency_ignores_stalls_and_follows_a_lasting_change() {
        let mut speed = DiskSpeed::default();
        let mut latency_us_after = |took_us: fn(u64) -> u64| {
            let note = |round| speed.note_latency(512, Duration::from_micros(took_us(round)));
            (0..20_000).for_each(note);
            speed.seconds_per_commit * 1e6
        };
        let with_stalls = latency_us_after(|round| if round % 3 == 0 { 50_000 } else { 200 });
        assert!((199.0..210.0).contains(&with_stalls), "{with_stalls}");
        assert!((1999.0..2001.0).contains(&latency_us_after(|_| 2000)));
    }
}
