//! Takes snapshots while commands are applied: clones the state between two commands, which is
//! cheap, and writes the clone on a separate thread.
//!
//! The `Snapshotter` belongs to the runner that applies entries (`apply.rs`).

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ottla_common::clock::Clock;
use ottla_common::coordination::codec::encode_message;
use ottla_common::platform::platform;
use parking_lot::Mutex;

use super::jobs::{LogJob, SnapshotJob};
use super::mailbox::Mailbox;
use super::raft::SnapshotMeta;
use super::{EnsembleOptions, SharedStatus};
use crate::storage::StorageError;
use crate::storage::snapshot::Snapshots;
use crate::tree::StateMachine;

/// How many records are written between two pauses.
const RECORDS_PER_BATCH: u32 = 256;

/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Members stagger their snapshots in this many groups.
const STAGGER_GROUPS: u64 = 3;

/// How many times longer than the writing before it a pause is.
const PAUSE_FACTOR: u32 = 3;

/// An old snapshot is truncated in steps before it is removed. The pause after each step lets the
/// file system free the blocks.
const REMOVAL_PAUSE: Duration = Duration::from_millis(5);

/// Decides when to take a snapshot.
#[derive(Debug)]
pub(crate) struct Snapshotter {
    shared: Arc<Shared>,
    after_records: u64,
    after_bytes: u64,
    /// Takes snapshots this many records early, so that members that apply the same log, perhaps on
    /// one disk, do not write theirs at the same time.
    ahead: u64,
    /// The index from which the next snapshot is scheduled: that of the newest one, or the last
    /// index applied while it was being written.
    taken: u64,
    /// How many bytes were applied since the last snapshot was started or installed.
    bytes: u64,
    /// Whether a separate thread writes the snapshots.
    has_threads: bool,
    thread: Option<JoinHandle<()>>,
}

/// What the writing thread needs.
#[derive(Debug)]
struct Shared {
    snapshots: Arc<Mutex<Snapshots>>,
    status: Arc<SharedStatus>,
    log: Mailbox<LogJob>,
    files: Mailbox<SnapshotJob>,
    cancelled: AtomicBool,
    clock: Clock,
}

/// Who is notified of a snapshot: the member's status and metrics, the log thread, which removes
/// the log that is no longer needed, and the thread that sends snapshot files to other members.
#[derive(Debug)]
pub(crate) struct SnapshotReaders {
    pub status: Arc<SharedStatus>,
    pub log: Mailbox<LogJob>,
    pub files: Mailbox<SnapshotJob>,
}

impl Snapshotter {
    /// `taken` is the index of the newest snapshot.
    pub(crate) fn new(
        options: &EnsembleOptions,
        snapshots: Arc<Mutex<Snapshots>>,
        readers: SnapshotReaders,
        taken: u64,
    ) -> Self {
        let SnapshotReaders { status, log, files } = readers;
        let (cancelled, clock) = (AtomicBool::new(false), options.clock.clone());
        // The member's stagger group. Each group is a third of the record limit ahead of the one
        // before, and its byte limit is lower by a sixth of the configured one.
        let place = options.member_id.0 % STAGGER_GROUPS;
        Self {
            shared: Arc::new(Shared { snapshots, status, log, files, cancelled, clock }),
            after_records: options.snapshot_after_records.max(1),
            after_bytes: options.snapshot_after_bytes - options.snapshot_after_bytes / 6 * place,
            ahead: options.snapshot_after_records / STAGGER_GROUPS * place,
            taken,
            bytes: 0,
            has_threads: true,
            thread: None,
        }
    }

    /// For the simulator, whose members have no threads: writes snapshots synchronously.
    pub(crate) fn without_threads(mut self) -> Self {
        self.has_threads = false;
        self
    }

    /// Counts applied entries, and starts a snapshot of `state` if one is due and none is being
    /// written.
    pub(crate) fn applied(
        &mut self,
        index: u64,
        bytes: usize,
        state: impl FnOnce() -> (StateMachine, SnapshotMeta),
    ) {
        self.bytes += bytes as u64;
        // A snapshot is due whenever the index plus `ahead` passes a multiple of `after_records`.
        let turn = |index: u64| index.saturating_add(self.ahead) / self.after_records;
        let is_turn = turn(index) > turn(self.taken);
        if self.is_writing() {
            // Skips this snapshot: if it began late, it would overlap with another member's.
            self.taken = index;
        } else if is_turn || self.bytes >= self.after_bytes {
            self.take(state);
        }
    }

    /// Starts a snapshot of `state`, unless one is being written.
    pub(crate) fn take(&mut self, state: impl FnOnce() -> (StateMachine, SnapshotMeta)) {
        if self.is_writing() {
            return;
        }
        self.join();
        let (machine, meta) = state();
        self.begin_anew(meta.index);
        if !self.has_threads {
            return self.shared.take(&machine, &meta, &mut |_| ());
        }
        let shared = Arc::clone(&self.shared);
        let thread = std::thread::Builder::new().name("coordinator-snapshot".to_owned());
        let thread = thread.spawn(move || {
            platform().lower_thread_priority();
            let mut pace = Pace::new();
            let take = || shared.take(&machine, &meta, &mut |step| pace.after(step));
            if let Err(panic) = catch_unwind(AssertUnwindSafe(take)) {
                // A member may wait for this snapshot. The next one gets a new thread.
                shared.files.send(SnapshotJob::Failed);
                resume_unwind(panic);
            }
        });
        match thread {
            Ok(thread) => self.thread = Some(thread),
            Err(error) => {
                tracing::error!(%error, "cannot start a thread to write a snapshot");
                self.shared.files.send(SnapshotJob::Failed);
            }
        }
    }

    /// Restarts the counters at a new snapshot.
    pub(crate) fn begin_anew(&mut self, index: u64) {
        (self.taken, self.bytes) = (index, 0);
    }

    /// Cancels a running snapshot and waits for its thread.
    pub(crate) fn finish(&mut self) {
        self.shared.cancelled.store(true, Ordering::Relaxed);
        self.join();
    }

    fn is_writing(&self) -> bool {
        self.thread.as_ref().is_some_and(|thread| !thread.is_finished())
    }

    fn join(&mut self) {
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the thread that writes snapshots has panicked");
        }
    }
}

/// A step after which the writer may pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Record,
    /// An old snapshot was truncated by one step.
    Removal,
}

/// Pauses for longer than it has worked, up to `PAUSE_MAX`: a snapshot is not urgent, and shares
/// the disk and the cores with the log.
#[derive(Debug)]
struct Pace {
    records: u32,
    since: Instant,
}

impl Pace {
    fn new() -> Self {
        Self { records: 0, since: Instant::now() }
    }

    fn after(&mut self, step: Step) {
        if step == Step::Removal {
            return std::thread::sleep(REMOVAL_PAUSE);
        }
        self.records += 1;
        if self.records.is_multiple_of(RECORDS_PER_BATCH) {
            std::thread::sleep((self.since.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX));
            self.since = Instant::now();
        }
    }
}

impl Shared {
    /// Writes a snapshot. A failure only leaves the log longer; the next snapshot is tried later.
    /// Calls `pace` after each step.
    fn take(&self, machine: &StateMachine, meta: &SnapshotMeta, pace: &mut dyn FnMut(Step)) {
        let index = meta.index;
        let started_ms = self.clock.monotonic_ms();
        match self.write(machine, meta, pace) {
            Ok(Some(size)) => {
                let took_ms = self.clock.monotonic_ms() - started_ms;
                let snapshots = &self.status.metrics.snapshots;
                snapshots.observe_micros(took_ms.saturating_mul(1_000));
                tracing::info!(index, size, took_ms, "snapshot taken");
                self.files.send(SnapshotJob::Taken(meta.clone()));
            }
            Ok(None) => {}
            Err(error) => {
                tracing::error!(index, %error, "cannot take a snapshot, will try again");
                self.files.send(SnapshotJob::Failed);
            }
        }
    }

    /// Writes a snapshot, then removes old ones and the log that only they needed. Returns its
    /// size, or `None` if it was cancelled.
    fn write(
        &self,
        machine: &StateMachine,
        meta: &SnapshotMeta,
        pace: &mut dyn FnMut(Step),
    ) -> Result<Option<u64>, StorageError> {
        let records = machine.snapshot_records().map(|record| {
            pace(Step::Record);
            let encoded = encode_message(&record);
            encoded.unwrap_or_else(|error| unreachable!("encode a snapshot: {error}"))
        });
        let writer = self.snapshots.lock().writer();
        let Some(size) = writer.write(meta, records, &self.cancelled)? else { return Ok(None) };
        self.status.snapshot_index.fetch_max(meta.index, Ordering::Relaxed);
        let mut snapshots = self.snapshots.lock();
        // Only snapshots known to be intact count among those that `remove_old` keeps.
        snapshots.mark_whole(meta.index);
        let needed_from = snapshots.remove_old(&mut || pace(Step::Removal))?;
        drop(snapshots);
        if let Some(index) = needed_from {
            self.log.send(LogJob::Forget(index));
        }
        Ok(Some(size))
    }
}
