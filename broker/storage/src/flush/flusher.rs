//! Group commit: one `fdatasync` for everybody who waits for a log.
//!
//! A log first goes to its directory's [`JournalCommitter`], which makes the new batches of many
//! logs durable with one write and one sync of a shared journal. For logs that cannot use it,
//! each directory has a queue and a few threads that sync their files. Requests that arrive
//! during a flush only set a flag, and the log is flushed once more for all of them together. So
//! the groups grow with the load, and no request waits for a timer.
//!
//! When very many logs wait, as after the election of thousands of leaders, one thread takes all of
//! them and syncs the whole volume (`syncfs`), if that is likely to be faster.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ottla_common::clock::monotonic_ms;
use ottla_common::panics::PanicAlarm;
use parking_lot::{Condvar, Mutex};
use tracing::{debug, error, warn};

use super::journal_committer::JournalCommitter;
use crate::dir::log_dirs::LogDir;
use crate::disk::files::Syncing;
use crate::log::Log;
use crate::log::sync::BegunFlush;
use crate::log_manager_config::LogManagerConfig;

/// What flushing one log takes on a disk that is not slow.
const FLUSH_MS: u64 = 1;

/// For this many times its duration after a volume sync, the next one is expected to take as long.
const EXPECTATION_FACTOR: u64 = 20;

/// Decides whether to sync the volume or log by log. A volume sync also writes the data of other
/// programs, and may take long. Does no I/O and reads no clock.
#[derive(Debug, Default)]
struct VolumeSyncs {
    /// When the sync in progress began.
    since_ms: Option<u64>,
    last_duration_ms: u64,
    /// Until then, the next sync is expected to take as long as the last one.
    expected_until_ms: u64,
}

impl VolumeSyncs {
    /// Begins a sync for this many logs, if none is in progress and it is likely to be faster.
    fn begin(&mut self, logs: usize, now_ms: u64) -> bool {
        let expected_ms = if now_ms < self.expected_until_ms { self.last_duration_ms } else { 0 };
        let is_faster = self.since_ms.is_none() && one_by_one_ms(logs) >= expected_ms;
        if is_faster {
            self.since_ms = Some(now_ms);
        }
        is_faster
    }

    /// How long logs that were queued during a sync wait for the next one: no longer than it would
    /// take to flush them one by one, which would slow down the sync in progress.
    fn wait_ms(&self, logs: usize, now_ms: u64) -> Option<u64> {
        let end_ms = self.since_ms?.saturating_add(one_by_one_ms(logs));
        end_ms.checked_sub(now_ms).filter(|left_ms| *left_ms > 0)
    }

    fn end(&mut self, now_ms: u64) {
        let since_ms = self.since_ms.take().unwrap_or(now_ms);
        self.last_duration_ms = now_ms.saturating_sub(since_ms);
        let expected_ms = self.last_duration_ms.saturating_mul(EXPECTATION_FACTOR);
        self.expected_until_ms = now_ms.saturating_add(expected_ms);
    }
}

fn one_by_one_ms(logs: usize) -> u64 {
    u64::try_from(logs).unwrap_or(u64::MAX).saturating_mul(FLUSH_MS)
}

#[derive(Default)]
struct Queue {
    logs: VecDeque<Arc<Log>>,
    stopping: bool,
    volume_syncs: VolumeSyncs,
}

impl Queue {
    /// All logs, if a sync of the volume is better for them.
    fn take_all(&mut self, dir: &LogDir) -> Option<Vec<Arc<Log>>> {
        let waiting = self.logs.len();
        // `Later` means that the volume can be synced, and that enough logs wait for it to pay.
        let is_possible = dir.syncing(waiting) == Syncing::Later;
        let is_begun = is_possible && self.volume_syncs.begin(waiting, monotonic_ms());
        is_begun.then(|| self.logs.drain(..).collect())
    }

    /// How long the logs wait for the next sync of the volume.
    fn wait_time(&self, dir: &LogDir) -> Option<Duration> {
        let waiting = self.logs.len();
        let is_possible = dir.syncing(waiting) == Syncing::Later;
        let wait_ms = self.volume_syncs.wait_ms(waiting, monotonic_ms()).filter(|_| is_possible);
        wait_ms.map(Duration::from_millis)
    }
}

/// The logs of one directory that wait for a flush.
struct DirQueue {
    dir: Arc<LogDir>,
    queue: Mutex<Queue>,
    changed: Condvar,
}

impl DirQueue {
    fn push(&self, log: Arc<Log>) {
        let mut queue = self.queue.lock();
        if !queue.stopping {
            queue.logs.push_back(log);
            let is_left_for_later = queue.wait_time(&self.dir).is_some();
            drop(queue);
            if !is_left_for_later {
                self.changed.notify_one();
            }
        }
    }

    /// One log, or all for a sync of the volume; `None` when the flusher stops and the queue is
    /// empty.
    fn pop(&self) -> Option<Vec<Arc<Log>>> {
        let mut queue = self.queue.lock();
        loop {
            if let Some(all) = queue.take_all(&self.dir) {
                return Some(all);
            }
            if let Some(wait_time) = queue.wait_time(&self.dir) {
                self.changed.wait_for(&mut queue, wait_time);
                continue;
            }
            if let Some(log) = queue.logs.pop_front() {
                return Some(vec![log]);
            }
            if queue.stopping {
                return None;
            }
            self.changed.wait(&mut queue);
        }
    }

    fn end_volume_sync(&self) {
        self.queue.lock().volume_syncs.end(monotonic_ms());
        self.changed.notify_all();
    }
}

/// The two ways to disk of one directory's logs.
struct DirFlusher {
    /// `None` if there is no journal.
    committer: Option<Arc<JournalCommitter>>,
    queue: Arc<DirQueue>,
}

impl DirFlusher {
    fn new(dir: &Arc<LogDir>, journal_bytes_max: u64) -> Self {
        let (queue, changed) = Default::default();
        let queue = Arc::new(DirQueue { dir: dir.clone(), queue, changed });
        let committer = (journal_bytes_max > 0).then(|| {
            let queue = queue.clone();
            let fallback = Box::new(move |log| queue.push(log));
            Arc::new(JournalCommitter::new(dir.clone(), journal_bytes_max, fallback))
        });
        Self { committer, queue }
    }

    fn push(&self, log: Arc<Log>) {
        match &self.committer {
            Some(committer) => committer.push(log),
            None => self.queue.push(log),
        }
    }

    /// One of the threads that sync the files of logs.
    fn run_syncs(&self) {
        while let Some(logs) = self.queue.pop() {
            let began = Instant::now();
            match logs.as_slice() {
                [log] => run(self, log),
                logs => run_together(self, logs),
            }
            self.queue.dir.client_delay().note_flush(began.elapsed());
        }
    }
}

pub struct Flusher {
    dirs: Vec<Arc<DirFlusher>>,
    journal_threads: Threads,
    sync_threads: Threads,
}

struct Threads {
    running: Mutex<Vec<JoinHandle<()>>>,
    panics: PanicAlarm,
}

impl Threads {
    fn new(panics: &PanicAlarm) -> Self {
        Self { running: Mutex::default(), panics: panics.clone() }
    }

    #[track_caller]
    fn spawn(&self, name: &str, run: Box<dyn FnOnce() + Send>) -> std::io::Result<()> {
        let guard = self.panics.guard();
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(|| guard.run(run))?;
        self.running.lock().push(thread);
        Ok(())
    }

    fn join(&self) {
        let current = std::thread::current().id();
        for thread in std::mem::take(&mut *self.running.lock()) {
            // A flusher thread that drops the last handle on the flusher's owner ends up here
            // itself.
            if thread.thread().id() != current && thread.join().is_err() {
                error!("a flusher thread panicked");
            }
        }
    }
}

impl Flusher {
    pub(crate) fn start(dirs: &[Arc<LogDir>], config: &LogManagerConfig) -> std::io::Result<Self> {
        let flusher = Self {
            dirs: dirs
                .iter()
                .map(|dir| DirFlusher::new(dir, config.journal_bytes_max).into())
                .collect(),
            journal_threads: Threads::new(&config.panics),
            sync_threads: Threads::new(&config.panics),
        };
        for dir in &flusher.dirs {
            for number in 0..config.flush_threads_per_dir.max(1) {
                let (name, dir) = (format!("flush-{number}"), dir.clone());
                flusher.sync_threads.spawn(&name, Box::new(move || dir.run_syncs()))?;
            }
            let disk = dir.queue.dir.file_system().clone();
            let run = move || disk.background().run(disk.activity());
            flusher.sync_threads.spawn("write-back", Box::new(run))?;
        }
        for committer in flusher.committers() {
            let threads = &flusher.journal_threads;
            let (retirer, grower) = (committer.clone(), committer.clone());
            threads.spawn("journal-commit", Box::new(move || committer.run_commits()))?;
            threads
                .spawn("journal-retire", Box::new(move || retirer.upkeep().run_maintenance()))?;
            threads.spawn("journal-grow", Box::new(move || grower.upkeep().run_growth()))?;
        }
        Ok(flusher)
    }

    /// One for each directory; none if there are no journals.
    pub(crate) fn committers(&self) -> Vec<Arc<JournalCommitter>> {
        self.dirs.iter().filter_map(|dir| dir.committer.clone()).collect()
    }

    /// Asks for a flush of everything appended to `log` so far, without waiting. [`Log::on_flush`]
    /// and [`Log::offsets`] tell when it is done. If the disk fails, the directory goes
    /// offline, and the manager calls its failure listener instead.
    pub fn request(&self, log: &Arc<Log>) {
        // `true` only if the log is neither queued nor being flushed.
        if log.sync().request().request() {
            self.push(log);
        }
    }

    fn push(&self, log: &Arc<Log>) {
        if let Some(dir) = self.dirs.iter().find(|dir| Arc::ptr_eq(&dir.queue.dir, log.dir())) {
            dir.push(log.clone());
        }
    }

    /// Completes the flushes that are queued or in progress, then ends the threads. A log that was
    /// requested again during its flush may not be flushed again; the manager flushes it on close.
    pub fn stop(&self) {
        // The committers first, since they pass logs on.
        self.committers().iter().for_each(|committer| committer.stop());
        self.journal_threads.join();
        for dir in &self.dirs {
            dir.queue.queue.lock().stopping = true;
            dir.queue.changed.notify_all();
            dir.queue.dir.file_system().background().stop();
        }
        self.sync_threads.join();
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.stop();
    }
}

fn run(dir: &DirFlusher, log: &Arc<Log>) {
    log.sync().request().begin();
    flush(log);
    end(dir, log);
}

fn flush(log: &Log) {
    if let Err(error) = log.flush() {
        // The directory has reported a failed disk, and a closed log needs no flush.
        debug!(log = %log.topic_partition(), %error, "did not flush");
    }
}

/// A log that was requested again meanwhile is flushed once more.
fn end(dir: &DirFlusher, log: &Arc<Log>) {
    if log.sync().request().end() {
        dir.push(log.clone());
    }
}

/// Flushes the logs with one sync of their volume. Those that cannot take part, or all if the sync
/// fails, are flushed one by one.
fn run_together(dir: &DirFlusher, logs: &[Arc<Log>]) {
    let queue = &dir.queue;
    logs.iter().for_each(|log| log.sync().request().begin());
    let unflushed = logs.iter().filter(|log| log.sync().has_unflushed()).count();
    let syncing = queue.dir.syncing(unflushed);
    let is_together = syncing == Syncing::Later;
    let begun = logs.iter().map(|log| if is_together { log.sync().begin_flush() } else { None });
    let begun: Vec<_> = begun.collect();
    let began = Instant::now();
    let synced = queue.dir.end_syncing(syncing);
    queue.end_volume_sync();
    let bytes = begun.iter().flatten().filter_map(BegunFlush::measured_bytes).sum();
    if let Err(error) = &synced {
        // Each log then finds out whether one of its own files failed.
        warn!(directory = %queue.dir.path().display(), %error, "flushing each log by itself");
    } else if bytes > 0 {
        queue.dir.journal().note_own_sync(bytes, began..Instant::now());
    }
    // No listener is called before the flushes of all logs have ended and released their locks.
    let end_flush = |begun: Option<BegunFlush<'_>>| match begun {
        Some(begun) if synced.is_ok() && begun.end_syncs() => Some(begun.end()),
        begun => {
            begun.inspect(BegunFlush::abort);
            None
        }
    };
    let ended: Vec<Option<Option<i64>>> = begun.into_iter().map(end_flush).collect();
    for (log, ended) in logs.iter().zip(ended) {
        match ended {
            Some(flushed) => log.sync().notify(flushed),
            None => flush(log),
        }
        end(dir, log);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_volume_is_synced_when_that_is_likely_to_be_faster() {
        let mut volume_syncs = VolumeSyncs::default();
        assert!(volume_syncs.begin(100, 1_000));
        assert!(!volume_syncs.begin(5_000, 1_100), "one at a time");
        volume_syncs.end(1_500);
        assert!(!volume_syncs.begin(499, 1_600), "it took 500 ms, and one by one takes less");
        assert!(volume_syncs.begin(500, 1_600));
        volume_syncs.end(1_610);
        assert!(volume_syncs.begin(100, 1_620), "it was fast again");
        volume_syncs.end(2_620);
        assert!(volume_syncs.begin(100, 22_620), "what took long is forgotten some time");
    }

    #[test]
    fn logs_queued_during_a_volume_sync_wait_for_the_next_unless_this_one_takes_long() {
        let mut volume_syncs = VolumeSyncs::default();
        assert_eq!(volume_syncs.wait_ms(100, 1_000), None);
        assert!(volume_syncs.begin(100, 1_000));
        assert_eq!(volume_syncs.wait_ms(100, 1_020), Some(80));
        assert_eq!(volume_syncs.wait_ms(100, 1_100), None);
        assert_eq!(volume_syncs.wait_ms(3_000, 1_100), Some(2_900));
        volume_syncs.end(1_200);
        assert_eq!(volume_syncs.wait_ms(100, 1_201), None);
    }
}
