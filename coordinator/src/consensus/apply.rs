//! The thread that applies committed entries in log order, answers their proposers, and triggers
//! snapshots.
//!
//! The driver, which runs raft, queues its jobs. A few small entries may be applied on the thread
//! that ran the driver instead (`event_loop.rs`).

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;

use ottla_common::clock::Clock;
use ottla_common::types::{MemberId, Zxid};

use super::jobs::{ApplyJob, ApplyQueue, Event, INLINE_SIZE_MAX, entries_size};
use super::load::{command_of, index_of, zxid_of};
use super::mailbox::Mailbox;
use super::node::Input;
use super::proposal_queue::{ProposalQueue, Waiting};
use super::raft::{Entry, EntryKind, Membership, SnapshotMeta};
use super::shared_worker::{SharedWorker, Worker};
use super::snapshotter::Snapshotter;
use super::{Applied, ProposeError};
use crate::limits::APPLY_BACKLOG_MAX;
use crate::sessions::tracker::SessionTracker;
use crate::storage::commit_mark::CommitMark;
use crate::storage::files::Files;
use crate::storage::leader_history::LeaderHistory;
use crate::tree::{Command, Origin, Outcome, PayloadError, StateMachine};
use crate::watches::LiveState;

/// Applies entries to the state machine and to the sessions' deadlines, and answers the proposers.
#[derive(Debug)]
pub(crate) struct Applier {
    pub member_id: MemberId,
    /// The state machine, which other threads read, and the connections that watch it.
    pub live: Arc<LiveState>,
    pub session_tracker: Arc<SessionTracker>,
    pub proposal_queue: Arc<ProposalQueue>,
    pub clock: Clock,
    /// The term of the newest applied entry.
    pub term: u64,
    /// The membership as of the newest applied entry.
    pub membership: Membership,
    /// The first index of each term, up to the newest applied entry.
    pub leader_history: LeaderHistory,
}

/// A committed entry that this build cannot decode.
#[derive(Debug, thiserror::Error)]
#[error("the record {index} of the log cannot be read by this build: {error}")]
pub(crate) struct UnknownEntry {
    index: u64,
    error: PayloadError,
}

impl Applier {
    /// Applies entries in log order, and answers those that were proposed here.
    ///
    /// Skips entries that a received snapshot already contains: they may have been committed here
    /// while the snapshot was replacing the log. Their outcome is unknown.
    pub(crate) fn apply(&mut self, entries: &[Entry]) -> Result<(), UnknownEntry> {
        let applied = self.live.zxid();
        let known = entries.partition_point(|entry| zxid_of(entry.index) <= applied);
        let (known, entries) = entries.split_at(known);
        for number in known.iter().filter_map(|entry| self.own_number(entry)) {
            if let Some(waiting) = self.proposal_queue.take(number) {
                waiting.done(Err(ProposeError::Unknown));
            }
        }
        let own = entries.iter().filter_map(|entry| self.own_number(entry));
        let mut waiting = self.proposal_queue.take_all(own);
        for entry in entries {
            let first = waiting.front().map(|(number, _)| *number);
            let is_awaited = first.is_some() && first == self.own_number(entry);
            let proposer = if is_awaited { waiting.pop_front() } else { None };
            self.apply_one(entry, proposer.map(|(_, waiting)| waiting))?;
        }
        Ok(())
    }

    /// The number of the entry's proposal, if this member proposed it.
    fn own_number(&self, entry: &Entry) -> Option<u64> {
        if entry.kind != EntryKind::Command {
            return None;
        }
        let origin = Origin::of_payload(&entry.payload)?;
        (origin.member_id == self.member_id).then_some(origin.number)
    }

    fn apply_one(&mut self, entry: &Entry, waiting: Option<Waiting>) -> Result<(), UnknownEntry> {
        let (index, zxid) = (entry.index, zxid_of(entry.index));
        self.term = entry.term;
        self.leader_history.follow(entry);
        let unknown = |error| UnknownEntry { index, error };
        if let Some(waiting) = waiting {
            // The proposal has kept its command, which saves decoding the entry.
            let outcome = self.apply_command(zxid, entry.time_ms, &waiting.command);
            waiting.done(Ok(Applied { zxid, outcome }));
            return Ok(());
        }
        let (command, membership) = command_of(entry).map_err(unknown)?;
        if let Some(membership) = membership {
            self.membership = membership;
        }
        // No caller waits for the outcome on this member.
        let _ = self.apply_command(zxid, entry.time_ms, &command);
        Ok(())
    }

    fn apply_command(&self, zxid: Zxid, time_ms: i64, command: &Command) -> Outcome {
        let outcome = self.live.apply(zxid, time_ms, command);
        if let Ok(effect) = &outcome {
            self.session_tracker.applied(&command.action, effect, self.clock.monotonic_ms());
        }
        outcome
    }

    /// Starts to track the sessions' deadlines as the leader of `term`.
    pub(crate) fn lead(&self, term: u64) {
        let now_ms = self.clock.monotonic_ms();
        self.session_tracker.lead(term, self.live.view().machine(), now_ms);
    }

    /// Replaces the state with that of a snapshot.
    pub(crate) fn install(&mut self, meta: &SnapshotMeta, machine: StateMachine) {
        self.term = meta.term;
        self.membership = meta.membership.clone();
        self.leader_history = meta.leader_history.clone();
        self.live.install(machine);
    }
}

/// The driver's handle to the thread.
#[derive(Debug)]
pub(crate) struct ApplyThread {
    queue: ApplyQueue,
    thread: Option<JoinHandle<()>>,
}

impl ApplyThread {
    /// Creates the handle and what the thread will run. The thread does not run yet.
    pub(crate) fn new(
        applier: Applier,
        queue: ApplyQueue,
        driver: Mailbox<Event>,
        snapshotter: Snapshotter,
        folder: PathBuf,
        files: Files,
    ) -> (Self, ApplyRunner) {
        let runner =
            ApplyRunner { applier, queue: queue.clone(), driver, snapshotter, folder, files };
        (Self { queue, thread: None }, runner)
    }

    /// Starts the thread. Returns its worker, for applying inline.
    pub(crate) fn start(
        &mut self,
        runner: ApplyRunner,
    ) -> io::Result<Arc<SharedWorker<ApplyRunner>>> {
        let jobs = self.queue.mailbox().clone();
        let driver = runner.driver.clone();
        let shared = Arc::new(SharedWorker::new(runner, jobs.clone()));
        let worker = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("coordinator-apply".to_owned());
        let run = move || {
            while worker.run().is_continue() {
                jobs.wait();
            }
        };
        self.thread = Some(thread.spawn(move || {
            // Otherwise the member would go on voting and taking requests that it never answers.
            if catch_unwind(AssertUnwindSafe(run)).is_err() {
                tracing::error!("the applying thread has panicked");
                driver.send(Event::Failed(Arc::from("the state machine has panicked")));
            }
        })?);
        Ok(shared)
    }

    pub(crate) fn queue(&self) -> &ApplyQueue {
        &self.queue
    }

    /// Finishes the queued jobs and stops the thread.
    pub(crate) fn finish(&mut self) {
        self.queue.send(ApplyJob::Stop);
        if let Some(thread) = self.thread.take() {
            // The thread reports a panic itself.
            let _ = thread.join();
        }
    }
}

/// What the thread runs.
#[derive(Debug)]
pub(crate) struct ApplyRunner {
    applier: Applier,
    queue: ApplyQueue,
    driver: Mailbox<Event>,
    snapshotter: Snapshotter,
    /// The data folder, where the commit index is stored at the end.
    folder: PathBuf,
    files: Files,
}

impl Worker for ApplyRunner {
    type Job = ApplyJob;

    fn is_short(&self, jobs: &[ApplyJob]) -> bool {
        // A long command would keep the caller from reading heartbeats or from writing the log.
        let is_quick = |entry| command_of(entry).is_ok_and(|(it, _)| it.action.is_quick());
        self.queue.backlog() <= INLINE_SIZE_MAX
            && jobs.iter().all(|job| match job {
                ApplyJob::Entries(entries) => entries.iter().all(is_quick),
                _ => false,
            })
    }

    fn work(&mut self, jobs: Vec<ApplyJob>) -> bool {
        self.round(jobs)
    }
}

impl ApplyRunner {
    /// Runs the jobs. Returns false if the thread must stop.
    pub(crate) fn round(&mut self, jobs: Vec<ApplyJob>) -> bool {
        for job in jobs {
            match job {
                ApplyJob::Entries(entries) => {
                    if let Err(error) = self.applier.apply(&entries) {
                        self.driver.send(Event::Failed(Arc::from(error.to_string())));
                        return false;
                    }
                    self.applied(&entries);
                }
                ApplyJob::Lead { term } => self.applier.lead(term),
                ApplyJob::Install(meta, machine) => {
                    self.applier.install(&meta, *machine);
                    self.snapshotter.begin_anew(meta.index);
                    self.driver.send(Event::Input(Input::SnapshotInstalled(meta)));
                }
                ApplyJob::TakeSnapshot => self.snapshotter.take(|| self.applier.state()),
                ApplyJob::Stop => {
                    self.snapshotter.finish();
                    if let Err(error) = self.applier.mark().store(&self.folder, &self.files) {
                        tracing::warn!(%error, "cannot note how far the log is committed");
                    }
                    return false;
                }
            }
        }
        true
    }

    /// Reports applied entries to the driver and the snapshotter, which may start a snapshot.
    fn applied(&mut self, entries: &[Entry]) {
        let size = entries_size(entries);
        let backlog = self.queue.applied(size);
        let Some(index) = entries.last().map(|entry| entry.index) else { return };
        let applied = Event::Input(Input::Applied(index));
        // At this backlog the driver accepts no more entries, so it must be woken to resume.
        // Otherwise the event can wait until the driver next runs.
        if backlog >= APPLY_BACKLOG_MAX {
            self.driver.send(applied);
        } else {
            self.driver.send_deferred(applied);
        }
        self.snapshotter.applied(index, size, || self.applier.state());
    }
}

impl Applier {
    /// The newest applied entry, to be stored as committed.
    fn mark(&self) -> CommitMark {
        CommitMark { index: self.live.zxid().0.unsigned_abs(), term: self.term }
    }

    /// The current state, to be written as a snapshot.
    fn state(&self) -> (StateMachine, SnapshotMeta) {
        let machine = self.live.machine();
        let index = index_of(&machine);
        let (membership, leader_history) = (self.membership.clone(), self.leader_history.clone());
        (machine, SnapshotMeta { index, term: self.term, membership, leader_history })
    }
}
