//! Group commit across logs: takes all logs of a directory that wait for a flush, and brings their
//! new batches to disk with one commit of the [journal](crate::journal). Logs that cannot use the
//! journal are passed on to the [flusher's](super::flusher) threads.
//!
//! A commit runs on the committer's thread, unless a **driver** is attached: a task of the async
//! runtime, which gets its turn when the connection that asked has appended all that it has read.
//! While the disk is fast, the driver commits by itself. That saves two wake-ups of threads, which
//! cost about as much CPU time as the commit, and requests gather meanwhile for the next one. The
//! committer's thread then only looks now and then whether the disk has stalled, or the driver
//! cannot run.
//!
//! The journal has two files, which it fills in turn. A **lap** is one filling of a file.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_common::tasks;
use parking_lot::{Condvar, FairMutex, FairMutexGuard, Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::journal_upkeep::JournalUpkeep;
use crate::dir::log_dirs::LogDir;
use crate::disk::client_delay::AVERAGED_FLUSHES;
use crate::journal::format::CommitBuffer;
use crate::log::Log;
use crate::log::sync::{JournalOffer, JournaledFlush};

/// A driver commits by itself while flushes take less than this on average. Sockets may go
/// unwatched during such a commit, and for up to two [`STALL_CHECK_INTERVAL`]s if it hangs.
const FAST_COMMIT: Duration = Duration::from_millis(2);

/// How often the committer's thread looks at a busy driver.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(20);

// One commit that the stall watch can notice ends the driver's commits.
const _: () = assert!(
    FAST_COMMIT.as_micros() * (AVERAGED_FLUSHES as u128) < STALL_CHECK_INTERVAL.as_micros()
);

/// Has a log sync its own files.
pub(crate) type Fallback = Box<dyn Fn(Arc<Log>) + Send + Sync>;

/// What the committer knows of the [driver's task](super::commit_driver).
pub(crate) struct CommitDriver {
    /// Makes the task call [`JournalCommitter::drive`] soon.
    pub(crate) due: Notify,
    pub(crate) runtime: Handle,
}

#[derive(Default)]
struct Work {
    logs: Vec<Arc<Log>>,
    driver: Option<Arc<CommitDriver>>,
    /// Counts both the beginnings and the ends of the driver's commits, so it is odd during one.
    driver_steps: u64,
    /// The driver was woken and has not run: its task may be queued on a worker that waits for
    /// another disk, where no other worker can take it.
    is_driver_late: bool,
    /// The committer's thread wakes each [`STALL_CHECK_INTERVAL`].
    is_watching: bool,
    /// The committer's thread is to take `logs`. Stays set during its commit.
    is_thread_called: bool,
    is_stopping: bool,
}

impl Work {
    fn is_driver_committing(&self) -> bool {
        self.driver_steps % 2 == 1
    }

    /// A driver that is in a commit may be on the worker that watched sockets and timers. A new
    /// task wakes a sleeping worker, which takes that over.
    fn relieve_worker(&self) {
        if let Some(driver) = self.driver.as_ref().filter(|_| self.is_driver_committing()) {
            let _in_runtime = driver.runtime.enter();
            tasks::spawn(async {});
        }
    }
}

pub(crate) struct JournalCommitter {
    dir: Arc<LogDir>,
    journal_bytes_max: u64,
    fallback: Fallback,
    work: Mutex<Work>,
    commit_due: Condvar,
    upkeep: JournalUpkeep,
    /// Held during a commit.
    buffer: FairMutex<CommitBuffer>,
}

impl JournalCommitter {
    pub(crate) fn new(dir: Arc<LogDir>, journal_bytes_max: u64, fallback: Fallback) -> Self {
        Self {
            upkeep: JournalUpkeep::new(dir.clone()),
            dir,
            journal_bytes_max,
            fallback,
            work: Mutex::default(),
            commit_due: Condvar::new(),
            buffer: FairMutex::default(),
        }
    }

    pub(crate) fn push(&self, log: Arc<Log>) {
        let mut work = self.work.lock();
        if work.is_stopping {
            return;
        }
        work.logs.push(log);
        // The driver or thread that was woken for the first log takes all of them.
        if work.logs.len() == 1 && !work.is_thread_called {
            self.call_for_commit(&mut work);
        }
    }

    fn call_for_commit(&self, work: &mut Work) {
        match &work.driver {
            Some(driver) if self.is_fast() && !work.is_driver_late => {
                driver.due.notify_one();
                self.watch_driver(work);
            }
            _ => self.call_thread(work),
        }
    }

    fn watch_driver(&self, work: &mut Work) {
        if !std::mem::replace(&mut work.is_watching, true) {
            self.commit_due.notify_one();
        }
    }

    fn call_thread(&self, work: &mut Work) {
        work.is_thread_called = true;
        self.commit_due.notify_one();
    }

    /// Attaches or detaches the driver.
    pub(crate) fn set_driver(&self, driver: Option<Arc<CommitDriver>>) {
        let mut work = self.work.lock();
        work.driver = driver;
        // Logs may be waiting for a driver that is gone now.
        self.call_thread(&mut work);
    }

    /// Commits the waiting logs on the caller's thread if that is likely to be quick, or else has
    /// the committer's thread do it.
    pub(crate) fn drive(&self) {
        let mut work = self.work.lock();
        work.is_driver_late = false;
        // A thread that waits for the buffer could not watch this commit.
        if work.is_thread_called || work.logs.is_empty() {
            return;
        }
        let Some(buffer) = self.buffer.try_lock().filter(|_| self.is_fast()) else {
            return self.call_thread(&mut work);
        };
        work.driver_steps += 1;
        self.watch_driver(&mut work);
        let logs = std::mem::take(&mut work.logs);
        drop(work);
        let rest = self.commit_some(buffer, &logs);
        let mut work = self.work.lock();
        work.driver_steps += 1;
        // No second commit here: no other worker can take over the task that the first has woken.
        if !rest.is_empty() {
            work.logs.splice(..0, rest.iter().cloned());
            self.call_thread(&mut work);
        } else if !work.logs.is_empty() {
            // A stall has ended the watch, and further logs call nobody.
            self.watch_driver(&mut work);
        }
    }

    fn is_fast(&self) -> bool {
        self.dir.client_delay().usual_flush() < FAST_COMMIT
    }

    /// The committer's thread. Returns when it is stopped and no log waits.
    pub(crate) fn run_commits(&self) {
        loop {
            let mut work = self.work.lock();
            work.is_thread_called = false;
            // Also under a lasting load, the driver takes over when the disk is fast again.
            if !work.logs.is_empty() {
                self.call_for_commit(&mut work);
            }
            while !work.is_thread_called && !work.is_stopping {
                self.wait_and_watch(&mut work);
            }
            // This thread is about to wait for the driver's commit, so it cannot watch it.
            work.relieve_worker();
            let is_stopping = work.is_stopping;
            drop(work);
            self.commit_now();
            if is_stopping {
                return;
            }
        }
    }

    fn wait_and_watch(&self, work: &mut MutexGuard<'_, Work>) {
        if !work.is_watching {
            return self.commit_due.wait(work);
        }
        let steps = work.driver_steps;
        if !self.commit_due.wait_for(work, STALL_CHECK_INTERVAL).timed_out()
            || work.driver_steps != steps
        {
            return;
        }
        // The driver has been in one commit all the time, or in none.
        work.is_watching = false;
        work.relieve_worker();
        if !work.is_driver_committing() && !work.logs.is_empty() {
            (work.is_driver_late, work.is_thread_called) = (true, true);
        }
    }

    pub(crate) fn upkeep(&self) -> &JournalUpkeep {
        &self.upkeep
    }

    pub(crate) fn stop(&self) {
        self.work.lock().is_stopping = true;
        self.dir.journal().hurry_for_good();
        self.commit_due.notify_all();
        self.upkeep.stop();
    }

    /// Commits the waiting logs on the caller's thread, after any commit that is in progress.
    pub(crate) fn commit_now(&self) {
        let buffer = self.buffer.lock();
        let logs = std::mem::take(&mut self.work.lock().logs);
        let mut rest = self.commit_some(buffer, &logs);
        while !rest.is_empty() {
            rest = self.commit_some(self.buffer.lock(), rest);
        }
    }

    /// Makes one commit. Returns the logs that it had no room for.
    fn commit_some<'a>(
        &self,
        mut buffer: FairMutexGuard<'_, CommitBuffer>,
        logs: &'a [Arc<Log>],
    ) -> &'a [Arc<Log>] {
        // With too many files open, logs bypass the journal: segments with journaled batches cannot
        // be closed until they are synced.
        let is_crowded = self.dir.file_system().is_crowded();
        let speed = self.dir.journal().speed();
        let (mut taken, mut ended) = (Vec::with_capacity(logs.len()), Vec::new());
        let mut rest = logs;
        buffer.clear();
        while let Some((log, others)) = rest.split_first() {
            // Before the offer: a flush requested from here on may be for batches that this commit
            // misses, so `end` must queue the log again. Without `begin`, it would always do so.
            log.sync().request().begin();
            let offer = match is_crowded {
                true => JournalOffer::Declined,
                false => log.sync().offer_to_journal(&mut buffer, &speed),
            };
            match offer {
                JournalOffer::Taken(flush) => taken.push((log, flush)),
                JournalOffer::NothingNew => ended.push((log, None)),
                JournalOffer::NoRoom => break,
                JournalOffer::Declined => (self.fallback)(log.clone()),
            }
            rest = others;
        }
        let is_on_disk = !taken.is_empty() && self.write(&mut buffer, &mut taken);
        for (log, flush) in taken {
            if is_on_disk {
                ended.push((log, Some(flush.end())));
            } else {
                drop(flush);
                (self.fallback)(log.clone());
            }
        }
        // No listener is called before all locks are released: it may wait for somebody who closes
        // a log, or stop the flusher by dropping the last handle on it.
        drop(buffer);
        for (log, flushed) in ended {
            log.sync().notify(flushed);
            // Another flush was requested during this one.
            if log.sync().request().end() {
                self.push(log.clone());
            }
        }
        rest
    }

    /// Returns whether the commit is on disk.
    fn write(
        &self,
        buffer: &mut CommitBuffer,
        taken: &mut [(&Arc<Log>, JournaledFlush<'_>)],
    ) -> bool {
        let began = Instant::now();
        let segments = taken.iter().flat_map(|(_, flush)| flush.segments());
        let outcome = self.dir.journal().commit(buffer, segments, self.journal_bytes_max);
        taken.iter_mut().for_each(|(_, flush)| flush.note_lap(outcome.lap));
        // Lap 0 means that nothing was written, so the time says nothing about the disk.
        if outcome.lap > 0 {
            self.dir.client_delay().note_flush(began.elapsed());
        }
        self.upkeep.note_commit(&outcome);
        outcome.is_on_disk
    }
}
