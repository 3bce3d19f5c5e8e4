//! The cleaner's threads. They work in rounds: one looks at all logs and queues those that are due,
//! the most urgent first, and all of them work off the queue. They sleep when no log is due.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ottla_common::clock::{Clock, wall_time_ms};
use parking_lot::{Condvar, Mutex};
use tracing::{debug, error, info, warn};

use super::super::log::Log;
use super::super::trusted_clock::TrustedClock;
use super::CleanerConfig;
use super::pace::Allowance;
use super::pass::{self, CleanError, Cleaned};
use super::progress;
use super::selection::{Cleanable, CompactionRules, by_urgency, cleanable, is_due};
use crate::disk::client_delay::JobStep;

/// The shortest sleep for the rate limit. Shorter waits add up until they reach it.
const WAIT_MICROS_MIN: u64 = 20_000;

/// The longest that the cleaner works before it looks whether it delays producers.
const STEP_TIME: Duration = Duration::from_millis(2);

/// Returns all logs, including those in offline directories.
pub(crate) type LogSource = Box<dyn Fn() -> Vec<Arc<Log>> + Send + Sync>;

/// What a thread has read and written since it last looked.
#[derive(Clone, Copy, Debug)]
struct Step {
    began: Instant,
    bytes: u64,
}

impl Step {
    fn begin() -> Self {
        Self { began: Instant::now(), bytes: 0 }
    }
}

pub(crate) struct Cleaner {
    shared: Arc<Shared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

struct Shared {
    config: CleanerConfig,
    logs: LogSource,
    stopping: Mutex<bool>,
    stopped: Condvar,
    /// The logs that this round has yet to compact. Held while a log is chosen, so that two threads
    /// do not choose the same.
    queue: Mutex<VecDeque<Arc<Log>>>,
    /// The I/O rate limit that all threads share; `None` if there is no limit.
    allowance: Option<Mutex<Allowance>>,
    clock: Clock,
    /// Says whether the wall clock can be relied on for deleting by age.
    trusted: Arc<TrustedClock>,
}

impl Cleaner {
    /// Nothing is compacted before [`Cleaner::start_threads`].
    pub(crate) fn new(config: CleanerConfig, logs: LogSource, trusted: Arc<TrustedClock>) -> Self {
        let allowance = config.bytes_per_second_max.map(|bytes| Mutex::new(Allowance::new(bytes)));
        let shared = Arc::new(Shared {
            config,
            logs,
            stopping: Mutex::new(false),
            stopped: Condvar::new(),
            queue: Mutex::default(),
            allowance,
            clock: Clock::system(),
            trusted,
        });
        Self { shared, threads: Mutex::default() }
    }

    /// Starts the threads that are missing: all at first, later those that could not be started or
    /// have panicked.
    pub(crate) fn start_threads(&self) -> std::io::Result<()> {
        let mut threads = self.threads.lock();
        threads.retain(|thread| !thread.is_finished());
        for number in threads.len()..self.shared.config.threads {
            let shared = self.shared.clone();
            let builder = std::thread::Builder::new().name(format!("log-cleaner-{number}"));
            threads.push(builder.spawn(move || shared.run())?);
        }
        Ok(())
    }

    pub(crate) fn config(&self) -> CleanerConfig {
        self.shared.config
    }

    /// Stops the threads and waits for them.
    pub(crate) fn stop(&self) {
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
            while self.may_clean() && self.clean_round() {}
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
    fn spend(&self, step: &Cell<Step>, bytes: u64) -> bool {
        let Some(allowance) = &self.allowance else { return !*self.stopping.lock() };
        let wait_micros = allowance.lock().spend(bytes, self.clock.monotonic_micros());
        match wait_micros >= WAIT_MICROS_MIN {
            true => self.pause(step, Duration::from_micros(wait_micros)),
            false => !*self.stopping.lock(),
        }
    }

    /// [`Shared::wait`] within a pass. A new step begins afterwards.
    fn pause(&self, step: &Cell<Step>, duration: Duration) -> bool {
        let continues = duration.is_zero() || self.wait(duration);
        step.set(Step::begin());
        continues
    }

    /// Adds bytes to the current step, and pauses after a step that has delayed producers. Returns
    /// `false` if the thread has to stop.
    fn yield_disk(&self, log: &Log, step: &Cell<Step>, bytes: u64) -> bool {
        let (Step { began, bytes: earlier_bytes }, now) = (step.get(), Instant::now());
        let done = JobStep { took: now - began, bytes: earlier_bytes + bytes };
        if done.took < STEP_TIME {
            step.set(Step { began, bytes: done.bytes });
            return true;
        }
        self.pause(step, log.dir().client_delay().pause_after_compaction(done, now))
    }

    /// A clock that is ahead would expire tombstones that readers still need.
    fn may_clean(&self) -> bool {
        self.trusted.is_trusted() && !*self.stopping.lock()
    }

    /// Begins a round, or joins that of another thread. Returns whether it found work.
    fn clean_round(&self) -> bool {
        {
            let mut queue = self.queue.lock();
            if queue.is_empty() {
                *queue = self.plan_round();
            }
        }
        let mut cleaned = Vec::new();
        while self.may_clean() {
            let now_ms = wall_time_ms();
            let Some((log, part)) = self.take_next(now_ms) else { break };
            self.clean_one(&log, &part, now_ms);
            cleaned.push(log);
        }
        let logs: Vec<&Log> = cleaned.iter().map(Arc::as_ref).collect();
        if !logs.is_empty()
            && let Err(error) = progress::write_inventories(&logs, &(self.logs)())
        {
            warn!(%error, "cannot record the segments that compaction wrote");
        }
        if let Err(error) = progress::write_cleaner_offsets(&logs) {
            warn!(%error, "cannot record how far the logs are compacted");
        }
        !cleaned.is_empty()
    }

    /// Finds the logs that are due, and moves their recovery points behind what will be rewritten.
    fn plan_round(&self) -> VecDeque<Arc<Log>> {
        let now_ms = wall_time_ms();
        let with_part = |log: Arc<Log>| self.due_part(&log, i64::MAX, now_ms).map(|it| (log, it));
        let mut due: Vec<_> = (self.logs)().into_iter().filter_map(with_part).collect();
        due.sort_by(|(_, one), (_, other)| by_urgency(one, other));
        let mut prepared: Vec<&Log> = Vec::new();
        for (log, part) in due.iter().take_while(|_| self.may_clean()) {
            if progress::secured_offset(log) >= part.first_uncleanable_offset {
                continue;
            }
            match progress::prepare(log, part.first_uncleanable_offset) {
                Ok(()) => prepared.push(log),
                Err(_) if log.is_closed() => {}
                Err(error) => report(log, Err(error.into()), 0),
            }
        }
        if let Err(error) = progress::write_recovery_points(&prepared) {
            warn!(%error, "cannot write the recovery points that compaction needs");
            prepared.iter().for_each(|log| log.cleaning().set_last_error(Some(error.to_string())));
        }
        due.into_iter().map(|(log, _)| log).collect()
    }

    /// Takes the next log of the round that is still due, and marks it as being compacted. What it
    /// has gained since the round began waits for the next one.
    fn take_next(&self, now_ms: i64) -> Option<(Arc<Log>, Cleanable)> {
        let mut queue = self.queue.lock();
        loop {
            let log = queue.pop_front()?;
            if let Some(part) = self.due_part(&log, progress::secured_offset(&log), now_ms) {
                log.cleaning().begin();
                return Some((log, part));
            }
        }
    }

    /// The part of a log before `end_offset` that is due for a pass.
    fn due_part(&self, log: &Log, end_offset: i64, now_ms: i64) -> Option<Cleanable> {
        let config = log.config();
        // Tombstones must stay while the values that they delete are in the bucket.
        let compacts = config.cleanup_compact && !log.is_evicted() && !log.damage().needs_repair();
        if !compacts || !log.cleaning().is_available(self.clock.monotonic_ms()) {
            return None;
        }
        let rules = CompactionRules {
            min_lag_ms: config.min_compaction_lag_ms,
            max_lag_ms: config.max_compaction_lag_ms,
            min_dirty_ratio: config.min_cleanable_dirty_ratio,
        };
        let mut view = pass::view(log).ok()?;
        view.last_stable_offset = view.last_stable_offset.min(end_offset);
        cleanable(&view, &rules, now_ms)
            .filter(|part| is_due(part, &rules) || log.cleaning().is_requested())
    }

    fn clean_one(&self, log: &Log, part: &Cleanable, now_ms: i64) {
        let began_ms = self.clock.monotonic_ms();
        let step = Cell::new(Step::begin());
        let spend = |bytes| self.yield_disk(log, &step, bytes) && self.spend(&step, bytes);
        let result = pass::clean(log, part, &self.config, now_ms, &spend);
        let ended_ms = self.clock.monotonic_ms();
        let took_ms = ended_ms.saturating_sub(began_ms);
        let is_failed = !matches!(result, Ok(_) | Err(CleanError::Stopped));
        // A log that failed is skipped for this long, so that other logs get their turn.
        let pause_ms = took_ms.max(self.config.backoff_ms);
        // A short disk repeats its request within a second.
        let for_retention_ms = log.cleaning().is_interrupted().then_some(2_000);
        let pause_ms = for_retention_ms.or(is_failed.then_some(pause_ms));
        log.cleaning().end(pause_ms.map(|pause_ms| ended_ms.saturating_add(pause_ms)));
        report(log, result, took_ms);
        // Retention had to wait during the pass. Without a trusted clock, it ignores
        // `retention.ms`.
        let deleted = match self.trusted.is_trusted() {
            true => log.delete_old_segments(wall_time_ms()),
            false => log.delete_excess_segments(wall_time_ms()),
        };
        if let Err(error) = deleted {
            debug!(log = %log.topic_partition(), %error, "retention failed");
        }
    }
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
            kept_for_replicas = done.kept_for_replicas, "compacted the log"
        ),
        Err(CleanError::Stopped | CleanError::Overtaken) => {
            debug!(log = %name, "compaction was interrupted");
        }
        Err(CleanError::Uncleanable(what)) => {
            error!(log = %name, %what, "the log is not compacted until a repair or a restart");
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
