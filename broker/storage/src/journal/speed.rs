//! What a disk sustains, and the choice that follows from it: whether a flush takes the journal,
//! which writes its bytes twice, or syncs the log's own file, which takes more operations. Nothing
//! here does I/O or reads a clock.
//!
//! A cloud disk is fast until it has used up an allowance of bytes or of operations, so single
//! writes do not show its limits. They show in **windows** of [`WINDOW`] during which large flushes
//! waited for the disk. A window in which the journal was busy measures the cost of a byte. In any
//! other, the time that the bytes do not explain is the cost of the logs' own syncs.

use std::ops::Range;
use std::time::{Duration, Instant};

use super::format::COMMIT_BYTES_MAX;

/// A write up to this size takes about as long as the smallest one.
const SMALL_WRITE_BYTES: u64 = 16 * 1024;

/// Smaller commits mostly show the disk's latency.
const LARGE_COMMIT_BYTES: u64 = COMMIT_BYTES_MAX as u64 / 8;

/// Long enough for dozens of flushes, and short enough to follow a new load within a second.
const WINDOW: Duration = Duration::from_millis(100);

/// A window measures bytes if the journal caused this share of its writes.
const JOURNALED_SHARE_MIN: f64 = 0.25;

/// One window raises the cost of own syncs at most by this factor: the disk may have stalled.
const RISE_MAX: f64 = 1.5;

/// Own syncs that were too slow are not measured again. So their cost falls by this factor with
/// each window of the journal, and they get another try after 10 to 20 seconds.
const FORGETTING: f64 = 0.995;

/// The least that an own sync costs, in commits, on a disk that takes many at once.
const OVERLAPPING_SYNC_COST: f64 = 0.25;

/// The same on a disk that does one thing at a time: it writes the data, and then the file's
/// length.
const SERIAL_SYNC_COST: f64 = 1.5;

/// A disk whose fastest commits take this long does one thing at a time, as a spinning disk does.
const SERIAL_COMMIT_TIME: Duration = Duration::from_millis(4);

/// A disk that delivers less is disturbed or short of operations, and own syncs would not help.
const BYTES_PER_SECOND_MIN: f64 = 60e6;

/// Below this, system calls cost more than the disk does, whatever the measurements say.
const BREAK_EVEN_BYTES_MIN: f64 = 24.0 * 1024.0;

/// A log changes its way when its flushes differ from the break-even size by this factor. Its first
/// own sync also writes all that the journal had let it put off, so the gain has to be clear.
const CLEAR_GAIN: f64 = 1.5;

/// The way that a flush took to the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlushWay {
    Journal,
    OwnSync,
}

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    /// The time during which at least one of its flushes waited.
    busy: Duration,
    journaled_bytes: u64,
    own_bytes: u64,
    own_syncs: u32,
}

/// All costs are 0 until they are measured.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiskSpeed {
    /// Of a small commit that has the disk to itself.
    seconds_per_commit: f64,
    seconds_per_byte: f64,
    /// As the last window of the journal has measured it.
    last_seconds_per_byte: f64,
    /// With its bytes, which later windows may show to have taken most of the time.
    seconds_per_own_sync: f64,
    bytes_per_own_sync: f64,
    window: Window,
    /// When the newest flush of a window ended.
    busy_until: Option<Instant>,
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

    /// Takes in a commit, or the sync of a log that [prefers](FlushHistory) its own.
    pub(crate) fn note(&mut self, way: FlushWay, bytes: u64, time: Range<Instant>) {
        match way {
            FlushWay::Journal => {
                self.note_latency(bytes, time.end.saturating_duration_since(time.start));
                let has_shared_the_disk = self.busy_until.is_some_and(|until| time.start < until);
                if bytes < LARGE_COMMIT_BYTES && !has_shared_the_disk {
                    return;
                }
                self.window.journaled_bytes += bytes;
            }
            FlushWay::OwnSync => {
                self.window.own_bytes += bytes;
                self.window.own_syncs += 1;
            }
        }
        let uncounted_from = self.busy_until.map_or(time.start, |until| until.max(time.start));
        self.window.busy += time.end.saturating_duration_since(uncounted_from);
        self.busy_until = Some(uncounted_from.max(time.end));
        if self.window.busy >= WINDOW {
            self.end_window();
        }
    }

    fn end_window(&mut self) {
        let window = std::mem::take(&mut self.window);
        let busy = window.busy.as_secs_f64();
        let written_bytes = (2 * window.journaled_bytes + window.own_bytes).max(1) as f64;
        if 2.0 * window.journaled_bytes as f64 > written_bytes * JOURNALED_SHARE_MIN {
            let sample = busy / written_bytes;
            let previous = std::mem::replace(&mut self.last_seconds_per_byte, sample);
            // It takes two windows to set or raise the cost, since the disk may only have stalled.
            self.seconds_per_byte = sample.min(previous.max(self.seconds_per_byte));
            self.seconds_per_own_sync *= FORGETTING;
        } else {
            self.seconds_per_byte = (busy / written_bytes).min(self.seconds_per_byte);
            let (syncs, cost_max) = (f64::from(window.own_syncs), self.own_sync_cost() * RISE_MAX);
            self.bytes_per_own_sync = written_bytes / syncs;
            let seconds_max = cost_max + self.bytes_per_own_sync * self.seconds_per_byte;
            self.seconds_per_own_sync = (busy / syncs).min(seconds_max);
        }
    }

    pub(super) fn commit_time(&self) -> Duration {
        Duration::from_secs_f64(self.seconds_per_commit)
    }

    pub(super) fn is_serial(&self) -> bool {
        self.commit_time() >= SERIAL_COMMIT_TIME
    }

    /// In seconds, without its bytes.
    fn own_sync_cost(&self) -> f64 {
        let cost = self.seconds_per_own_sync - self.bytes_per_own_sync * self.seconds_per_byte;
        let commits = if self.is_serial() { SERIAL_SYNC_COST } else { OVERLAPPING_SYNC_COST };
        cost.max(self.seconds_per_commit * commits)
    }

    /// The size of a flush whose second write costs as much as its own sync. Infinite until the
    /// journal has measured the disk.
    fn break_even_bytes(&self) -> f64 {
        if self.seconds_per_byte == 0.0 {
            return f64::INFINITY;
        }
        let bytes_per_second = self.seconds_per_byte.recip().max(BYTES_PER_SECOND_MIN);
        (self.own_sync_cost() * bytes_per_second).max(BREAK_EVEN_BYTES_MIN)
    }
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
    pub(crate) fn prefers_own_sync(&mut self, bytes: u64, disk: &DiskSpeed) -> bool {
        self.usual_bytes = (self.usual_bytes * 15 + bytes) / 16;
        let factor = if self.syncs_itself { CLEAR_GAIN.recip() } else { CLEAR_GAIN };
        self.syncs_itself = self.usual_bytes as f64 > disk.break_even_bytes() * factor;
        self.syncs_itself
    }

    /// The last answer of [`FlushHistory::prefers_own_sync`].
    pub(crate) fn syncs_itself(&self) -> bool {
        self.syncs_itself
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
        now: Instant,
    }

    impl Load {
        fn on(disk: Disk) -> Self {
            let mut speed = DiskSpeed::default();
            speed.note_latency(4096, Duration::from_secs_f64(disk.latency_us / 1e6));
            Self { disk, speed, history: FlushHistory::default(), now: Instant::now() }
        }

        fn note(&mut self, way: FlushWay, bytes: u64, seconds: f64) {
            let began = self.now;
            self.now += Duration::from_secs_f64(seconds);
            self.speed.note(way, bytes, began..self.now);
        }

        /// Returns the share of the time in which the logs synced their own files.
        fn run(&mut self, flush_bytes: u64, seconds: f64) -> f64 {
            let Disk { latency_us, sustained_mb, operations, .. } = self.disk;
            let transfer = flush_bytes as f64 / (sustained_mb * 1e6);
            let (began, mut own_seconds) = (self.now, 0.0);
            while (self.now - began).as_secs_f64() < seconds {
                if self.history.prefers_own_sync(flush_bytes, &self.speed) {
                    let took = transfer.max(3.0 / operations);
                    (0..LOGS).for_each(|_| self.note(FlushWay::OwnSync, flush_bytes, took));
                    own_seconds += took * LOGS as f64;
                } else {
                    let took = (2.0 * transfer * LOGS as f64).max(1.0 / operations);
                    self.note(FlushWay::Journal, flush_bytes * LOGS, latency_us / 1e6 + took);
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
        assert!(load.history.syncs_itself());
        load.run(24 * KB, 1.0);
        assert_eq!(load.run(24 * KB, 60.0), 0.0);
    }

    #[test]
    fn own_syncs_end_when_the_operations_run_out_and_get_another_try_later() {
        let mut load = Load::on(CAPPED);
        load.run(150 * KB, 2.0);
        load.disk.operations = 300.0;
        load.run(150 * KB, 2.0);
        assert!(load.run(150 * KB, 120.0) < 0.05);
        load.disk = CAPPED;
        load.run(150 * KB, 120.0);
        assert!(load.run(150 * KB, 10.0) > 0.95);
    }

    #[test]
    fn a_stall_changes_the_way_of_no_log() {
        let (mut journaled, mut own) = (Load::on(SPINNING), Load::on(CAPPED));
        journaled.run(150 * KB, 2.0);
        journaled.note(FlushWay::Journal, 1000 * KB, 30.0);
        assert_eq!(journaled.run(150 * KB, 5.0), 0.0);
        own.run(150 * KB, 2.0);
        own.note(FlushWay::OwnSync, 150 * KB, 30.0);
        assert!(own.run(150 * KB, 5.0) > 0.99);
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
        load.run(16 * KB, 2.0);
        assert!(!load.history.prefers_own_sync(200 * KB, &load.speed));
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
