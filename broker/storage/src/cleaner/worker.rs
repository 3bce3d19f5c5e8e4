//! The cleaner's threads. Each compacts the log that needs it most, and sleeps when none does.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use ottla_common::clock::{Clock, wall_time_ms};
use parking_lot::{Condvar, Mutex};
use tracing::{debug, error, info, warn};

use super::super::log::Log;
use super::super::trusted_clock::TrustedClock;
use super::CleanerConfig;
use super::pace::Allowance;
use super::pass::{self, CleanError, Cleaned};
use super::selection::{Cleanable, CompactionRules, cleanable, comes_before, is_due};

/// The shortest sleep for the rate limit. Shorter waits add up until they reach it.
const WAIT_MICROS_MIN: u64 = 20_000;

/// Returns all logs, including those in offline directories.
pub type LogSource = Box<dyn Fn() -> Vec<Arc<Log>> + Send + Sync>;

pub struct Cleaner {
    shared: Arc<Shared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

struct Shared {
    config: CleanerConfig,
    logs: LogSource,
    stopping: Mutex<bool>,
    stopped: Condvar,
    /// Held while a log is chosen, so that two threads do not choose the same.
    choosing: Mutex<()>,
    /// The I/O rate limit that all threads share; `None` if there is no limit.
    allowance: Option<Mutex<Allowance>>,
    clock: Clock,
    /// Says whether the wall clock can be relied on for deleting by age.
    trusted: Arc<TrustedClock>,
}

impl Cleaner {
    /// Nothing is compacted before [`Cleaner::start_threads`].
    pub fn new(config: CleanerConfig, logs: LogSource, trusted: Arc<TrustedClock>) -> Self {
        let allowance = config.bytes_per_second_max.map(|bytes| Mutex::new(Allowance::new(bytes)));
        let shared = Arc::new(Shared {
            config,
            logs,
            stopping: Mutex::new(false),
            stopped: Condvar::new(),
            choosing: Mutex::new(()),
            allowance,
            clock: Clock::system(),
            trusted,
        });
        Self { shared, threads: Mutex::default() }
    }

    /// Starts the threads that are missing: all at first, later those that could not be started or
    /// have panicked.
    pub fn start_threads(&self) -> std::io::Result<()> {
        let mut threads = self.threads.lock();
        threads.retain(|thread| !thread.is_finished());
        for number in threads.len()..self.shared.config.threads {
            let shared = self.shared.clone();
            let builder = std::thread::Builder::new().name(format!("log-cleaner-{number}"));
            threads.push(builder.spawn(move || shared.run())?);
        }
        Ok(())
    }

    pub fn config(&self) -> CleanerConfig {
        self.shared.config
    }

    /// Stops the threads and waits for them.
    pub fn stop(&self) {
        *self.shared.stopping.lock() = true;
        self.shared.stopped.notify_all();
        for thread in std::mem::take(&mut *self.threads.lock()) {
            // A cleaner thread that drops the last handle on the logs ends up here itself.
            if thread.thread().id() != std::thread::current().id() && thread.join().is_err() {
                error!("a thread of the log cleaner panicked");
            }
        }
    }
}

impl Drop for Cleaner {
    fn drop(&mut self) {
        self.stop();
    }
}

impl std::fmt::Debug for Cleaner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cleaner").field("config", &self.shared.config).finish_non_exhaustive()
    }
}

impl Shared {
    fn run(&self) {
        loop {
            // A clock that is ahead would expire tombstones that replicas and readers still need.
            while self.trusted.is_trusted() && self.clean_one(wall_time_ms()) {}
            if !self.wait(Duration::from_millis(self.config.backoff_ms)) {
                return;
            }
        }
    }

    /// Returns `false` if the thread has to stop.
    fn wait(&self, duration: Duration) -> bool {
        let mut stopping = self.stopping.lock();
        if !*stopping {
            self.stopped.wait_for(&mut stopping, duration);
        }
        !*stopping
    }

    /// Counts bytes read or written, and sleeps to keep to the rate limit. Returns `false` if the
    /// thread has to stop.
    fn spend(&self, bytes: u64) -> bool {
        let Some(allowance) = &self.allowance else { return !*self.stopping.lock() };
        let wait_micros = allowance.lock().spend(bytes, self.clock.monotonic_micros());
        match wait_micros >= WAIT_MICROS_MIN {
            true => self.wait(Duration::from_micros(wait_micros)),
            false => !*self.stopping.lock(),
        }
    }

    /// Compacts the log that needs it most. Returns `false` if none does, or the thread has to
    /// stop.
    fn clean_one(&self, now_ms: i64) -> bool {
        let chosen = {
            let _choosing = self.choosing.lock();
            let mut logs = (self.logs)();
            let monotonic_ms = self.clock.monotonic_ms();
            logs.retain(|log| log.cleaning().is_available(monotonic_ms));
            let chosen = choose(&logs, now_ms);
            if let Some((log, _)) = &chosen {
                log.cleaning().begin();
            }
            chosen
        };
        let Some((log, part)) = chosen else { return false };
        let began_ms = self.clock.monotonic_ms();
        let result = pass::clean(&log, &part, &self.config, now_ms, &|bytes| self.spend(bytes));
        let ended_ms = self.clock.monotonic_ms();
        let took_ms = ended_ms.saturating_sub(began_ms);
        let is_failed = !matches!(result, Ok(_) | Err(CleanError::Stopped));
        // A log that failed is skipped for this long, so that other logs get their turn.
        let pause_ms = took_ms.max(self.config.backoff_ms);
        log.cleaning().end(is_failed.then(|| ended_ms.saturating_add(pause_ms)));
        report(&log, result, took_ms);
        // Retention had to wait during the pass. Without a trusted clock, it ignores
        // `retention.ms`.
        let deleted = match self.trusted.is_trusted() {
            true => log.delete_old_segments(wall_time_ms()),
            false => log.delete_excess_segments(wall_time_ms()),
        };
        if let Err(error) = deleted {
            debug!(log = %log.topic_partition(), %error, "retention failed");
        }
        !*self.stopping.lock()
    }
}

fn choose(logs: &[Arc<Log>], now_ms: i64) -> Option<(Arc<Log>, Cleanable)> {
    let mut best: Option<(Arc<Log>, Cleanable)> = None;
    for log in logs {
        let config = log.config();
        if !config.cleanup_compact {
            continue;
        }
        let rules = CompactionRules {
            min_lag_ms: config.min_compaction_lag_ms,
            max_lag_ms: config.max_compaction_lag_ms,
            min_dirty_ratio: config.min_cleanable_dirty_ratio,
        };
        let Ok(view) = pass::view(log) else { continue };
        let Some(part) = cleanable(&view, &rules, now_ms).filter(|part| is_due(part, &rules))
        else {
            continue;
        };
        if best.as_ref().is_none_or(|(_, best)| comes_before(&part, best)) {
            best = Some((log.clone(), part));
        }
    }
    best
}

fn report(log: &Log, result: Result<Cleaned, CleanError>, took_ms: u64) {
    let name = log.topic_partition();
    log.cleaning().set_last_error(match &result {
        Err(CleanError::Storage(error)) => Some(error.to_string()),
        _ => None,
    });
    match result {
        Ok(done) => info!(
            log = %name, up_to = done.end_offset, keys = done.keys, took_ms,
            bytes_before = done.bytes_before, bytes_after = done.bytes_after,
            segments_before = done.segments_before, segments_after = done.segments_after,
            "compacted the log"
        ),
        Err(CleanError::Stopped | CleanError::Overtaken) => {
            debug!(log = %name, "compaction was interrupted");
        }
        Err(CleanError::Uncleanable(what)) => {
            error!(log = %name, %what, "the log is not compacted until the broker starts again");
            log.cleaning().set_uncleanable(what);
        }
        Err(CleanError::Storage(error)) => warn!(log = %name, %error, "compaction failed"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_thread_that_is_missing_is_started_again() {
        let (looked, has_looked) = mpsc::channel();
        let is_first = AtomicBool::new(true);
        let logs = move || {
            assert!(!is_first.swap(false, Ordering::AcqRel), "the first thread ends here");
            let _ = looked.send(());
            Vec::new()
        };
        let config = CleanerConfig { threads: 1, ..CleanerConfig::default() };
        let cleaner = Cleaner::new(config, Box::new(logs), Arc::default());
        while has_looked.recv_timeout(Duration::from_millis(10)).is_err() {
            cleaner.start_threads().unwrap();
        }
        assert_eq!(cleaner.threads.lock().len(), 1);
    }
}
