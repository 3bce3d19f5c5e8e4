//! Writes the log and the hard state, on a separate thread, so that no heartbeat waits for the
//! disk.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ottla_common::panics::PanicGuard;
use parking_lot::Mutex;

use super::SharedStatus;
use super::jobs::{ApplyJob, ApplyQueue, Event, EventQueue, Inline, LogJob};
use super::load::remove_files;
use super::mailbox::Mailbox;
use super::node::{Input, Persist};
use super::raft::SnapshotMeta;
use crate::storage::StorageError;
use crate::storage::files::{Files, FolderLock};
use crate::storage::snapshot::Snapshots;
use crate::storage::wal::Wal;
use crate::storage::wal_record::Entry;
use crate::tree::StateMachine;

/// The pause after each removed segment, in which the file system can free its blocks.
const REMOVAL_PAUSE: Duration = Duration::from_millis(200);

/// After a flush of at most this many entries, the log thread may also apply what is committed.
/// With more, further writes are likely to be waiting for it.
const APPLIED_ENTRIES_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct LogWriter {
    wal: Wal,
    folder: PathBuf,
    files: Files,
    /// Figures that the member reports to administrators and as metrics.
    status: Arc<SharedStatus>,
    /// Whether a separate thread removes old segments.
    has_threads: bool,
    /// Released only after everything else has ended.
    _lock: FolderLock,
}

impl LogWriter {
    pub(crate) fn new(wal: Wal, folder: PathBuf, files: Files, lock: FolderLock) -> Self {
        Self { wal, folder, files, status: Arc::default(), has_threads: true, _lock: lock }
    }

    pub(crate) fn with_status(mut self, status: Arc<SharedStatus>) -> Self {
        self.status = status;
        self.note_extent();
        self
    }

    /// For the simulator, whose members have no threads: removes old segments synchronously.
    pub(crate) fn without_threads(mut self) -> Self {
        self.has_threads = false;
        self
    }

    /// Makes all of it durable, with one flush if possible. If this fails, the content of the disk
    /// is unknown and the member must stop.
    pub(crate) fn persist(&mut self, persists: Vec<Persist>) -> Result<(), StorageError> {
        let started = Instant::now();
        let mut newest_state = None;
        let mut batch: Vec<Entry> = Vec::new();
        for Persist { hard_state, entries, .. } in persists {
            newest_state = hard_state.or(newest_state);
            let Some(first) = entries.first().map(|entry| entry.index) else { continue };
            // A later write replaces the entries of earlier ones from its first index on.
            let kept = batch.partition_point(|entry| entry.index < first);
            batch.truncate(kept);
            if batch.is_empty() {
                batch = entries;
            } else {
                batch.extend(entries);
            }
        }
        // First, so that after a crash the log holds no entry of a term above the stored one.
        if let Some(hard_state) = newest_state {
            hard_state.store(&self.folder, &self.files)?;
        }
        let Some(first) = batch.first().map(|entry| entry.index) else { return Ok(()) };
        if first <= self.wal.last_index() {
            self.wal.truncate_from(first)?;
        }
        self.wal.append(&batch)?;
        self.status.log_size.store(self.wal.size(), Ordering::Relaxed);
        self.status.flushed(started.elapsed());
        Ok(())
    }

    /// Removes segments that no snapshot needs. A separate thread deletes the files, since that can
    /// take long.
    fn forget(&mut self, index: u64) {
        let paths = self.wal.forget_before(index);
        self.note_extent();
        if paths.is_empty() {
            return;
        }
        let files: Files = self.wal.files().clone();
        if !self.has_threads {
            return remove_files(&files, &paths, || ());
        }
        let thread = std::thread::Builder::new().name("coordinator-cleanup".to_owned());
        let pause = || std::thread::sleep(REMOVAL_PAUSE);
        if let Err(error) = thread.spawn(move || remove_files(&files, &paths, pause)) {
            tracing::warn!(%error, "cannot start a thread to remove old segments");
        }
    }

    /// Replaces the log with a received snapshot.
    fn install(
        &mut self,
        meta: &SnapshotMeta,
        snapshots: &Mutex<Snapshots>,
    ) -> Result<(), StorageError> {
        snapshots.lock().install(meta, &mut self.wal)?;
        self.note_extent();
        self.status.snapshot_index.store(meta.index, Ordering::Relaxed);
        Ok(())
    }

    /// Publishes the first index and the size of the log, for the member's status and metrics.
    fn note_extent(&self) {
        self.status.first_index.store(self.wal.first_index(), Ordering::Relaxed);
        self.status.log_size.store(self.wal.size(), Ordering::Relaxed);
    }

    /// Marks the log as fully flushed.
    pub(crate) fn close(&mut self) {
        match self.wal.close() {
            Ok(()) | Err(StorageError::FailedBefore) => {}
            Err(error) => tracing::error!(%error, "cannot close the log"),
        }
    }
}

/// The driver's handle to the thread.
#[derive(Debug)]
pub(crate) struct LogThread {
    jobs: Mailbox<LogJob>,
    writer: Arc<Mutex<LogWriter>>,
    /// The number of unfinished persist jobs.
    under_way: Arc<AtomicUsize>,
    thread: Option<JoinHandle<()>>,
}

/// The threads to notify of finished jobs, and the snapshots to install.
#[derive(Debug)]
pub(crate) struct LogReaders {
    pub driver: EventQueue,
    pub applier: ApplyQueue,
    pub snapshots: Arc<Mutex<Snapshots>>,
}

impl LogThread {
    /// Creates the handle and what the thread will run. The thread does not run yet.
    pub(crate) fn new(
        writer: LogWriter,
        jobs: Mailbox<LogJob>,
        readers: LogReaders,
    ) -> (Self, LogRunner) {
        let writer = Arc::new(Mutex::new(writer));
        let under_way = Arc::new(AtomicUsize::new(0));
        let runner = LogRunner {
            jobs: jobs.clone(),
            writer: Arc::clone(&writer),
            under_way: Arc::clone(&under_way),
            readers,
        };
        (Self { jobs, writer, under_way, thread: None }, runner)
    }

    pub(crate) fn start(&mut self, runner: LogRunner, guard: PanicGuard) -> std::io::Result<()> {
        let thread = std::thread::Builder::new().name("coordinator-log".to_owned());
        self.thread = Some(thread.spawn(move || guard.run(|| runner.run()))?);
        Ok(())
    }

    /// Queues entries and hard state to persist. The driver receives [`Input::Persisted`] when they
    /// are durable.
    pub(crate) fn persist(&self, persist: Persist) {
        self.under_way.fetch_add(1, Ordering::AcqRel);
        self.jobs.send(LogJob::Persist(persist));
    }

    /// Returns the writer if the thread has nothing to persist: writing directly then keeps the
    /// order. Only a single-member ensemble does that.
    pub(crate) fn if_idle(&self) -> Option<&Mutex<LogWriter>> {
        let is_idle = self.thread.is_some() && self.under_way.load(Ordering::Acquire) == 0;
        is_idle.then_some(&self.writer)
    }

    /// Finishes the queued jobs, stops the thread and closes the log.
    pub(crate) fn finish(&mut self) {
        self.jobs.send(LogJob::Stop);
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the thread of the log has panicked");
        }
        self.writer.lock().close();
    }
}

/// What the thread runs.
#[derive(Debug)]
pub(crate) struct LogRunner {
    jobs: Mailbox<LogJob>,
    writer: Arc<Mutex<LogWriter>>,
    under_way: Arc<AtomicUsize>,
    readers: LogReaders,
}

impl LogRunner {
    fn run(self) {
        while self.round(self.jobs.take()) {}
    }

    /// Runs the jobs. Returns false if the thread must stop.
    pub(crate) fn round(&self, jobs: Vec<LogJob>) -> bool {
        self.carry_out(jobs).unwrap_or_else(|error| {
            self.fail(&error);
            false
        })
    }

    fn carry_out(&self, jobs: Vec<LogJob>) -> Result<bool, StorageError> {
        let mut persists = Vec::new();
        let mut is_running = true;
        for job in jobs {
            match job {
                LogJob::Persist(persist) => persists.push(persist),
                LogJob::Forget(index) => self.writer.lock().forget(index),
                LogJob::Install(meta, machine) => {
                    // Earlier writes belong to the log that the snapshot replaces.
                    self.persist(std::mem::take(&mut persists))?;
                    self.install(meta, machine)?;
                }
                LogJob::Stop => {
                    is_running = false;
                    break;
                }
            }
        }
        self.persist(persists)?;
        Ok(is_running)
    }

    fn persist(&self, persists: Vec<Persist>) -> Result<(), StorageError> {
        let Some(number) = persists.last().map(|persist| persist.number) else { return Ok(()) };
        let count = persists.len();
        let entries: usize = persists.iter().map(|persist| persist.entries.len()).sum();
        self.writer.lock().persist(persists)?;
        let is_last = self.under_way.fetch_sub(count, Ordering::AcqRel) == count;
        let has_time = is_last && entries <= APPLIED_ENTRIES_MAX;
        let inline = if has_time { Inline::DriverAndApply } else { Inline::Driver };
        self.readers.driver.send_inline(Event::Input(Input::Persisted(number)), inline);
        Ok(())
    }

    fn install(&self, meta: SnapshotMeta, machine: Box<StateMachine>) -> Result<(), StorageError> {
        self.writer.lock().install(&meta, &self.readers.snapshots)?;
        self.readers.applier.send(ApplyJob::Install(meta, machine));
        Ok(())
    }

    fn fail(&self, error: &StorageError) {
        self.readers.driver.mailbox.send(Event::Failed(Arc::from(error.to_string())));
    }
}
