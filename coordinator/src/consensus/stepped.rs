//! A member without threads, which advances only when the caller steps it. The simulator uses it.
//! It consists of the same parts as a member with threads; the work of those threads is handed out
//! as [`Job`]s.

use std::sync::Arc;

use ottla_common::types::{MemberId, Uuid};
use parking_lot::Mutex;

use super::apply::ApplyRunner;
use super::driver::{Driver, Network};
use super::jobs::{ApplyJob, Event, EventQueue, LogJob, SnapshotJob};
use super::load;
use super::log_thread::LogRunner;
use super::mailbox::Mailbox;
use super::messages::PeerMessage;
use super::node::{Input, RaftNode};
use super::raft::{Entry, Membership, Restored};
use super::snapshot_files::SnapshotFiles;
pub use super::start::Randomness;
use super::start::{Built, build};
use super::{Ensemble, EnsembleOptions, StartError};
use crate::watches::LiveState;

/// A member that the caller steps. See the module documentation.
pub struct Stepped {
    driver: Driver,
    ensemble: Ensemble,
    log: LogRunner,
    applier: ApplyRunner,
    files: SnapshotFiles,
    log_jobs: Mailbox<LogJob>,
    snapshot_jobs: Mailbox<SnapshotJob>,
    sent: Sent,
    has_failed: bool,
}

impl std::fmt::Debug for Stepped {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stepped").field("node", &self.driver.node).finish_non_exhaustive()
    }
}

/// Work that a thread of a real member would do. Jobs of the same thread must run in the order in
/// which they are handed out.
#[derive(Debug)]
pub struct Job(Kind);

#[derive(Debug)]
enum Kind {
    /// For the log thread.
    Log(LogJob),
    /// For the apply thread.
    Apply(ApplyJob),
    /// For the thread of the snapshot files.
    Files(SnapshotJob),
}

type Sent = Arc<Mutex<Vec<(MemberId, PeerMessage)>>>;

/// Collects sent messages until [`Stepped::take_sent`].
struct Kept(Sent);

impl Network for Kept {
    fn send(&self, to: MemberId, message: PeerMessage) {
        self.0.lock().push((to, message));
    }

    fn send_soon(&self, to: MemberId, message: PeerMessage) {
        self.send(to, message);
    }

    fn flush(&self) {}

    fn set_members(&mut self, _membership: &Membership) {}

    fn set_cluster_id(&self, _cluster_id: Option<Uuid>) {}
}

impl Stepped {
    /// Loads the member's state from its folder. Also returns the state that the raft core starts
    /// from.
    pub fn start(
        options: &EnsembleOptions,
        randomness: Randomness,
    ) -> Result<(Self, Restored), StartError> {
        let loaded = load::load(options)?;
        let (restored, sent) = (loaded.restored.clone(), Sent::default());
        let network: Box<dyn Network> = Box::new(Kept(Arc::clone(&sent)));
        let built = build(options, randomness, false, loaded, EventQueue::default(), Some(network));
        let Built { driver, ensemble, log, applier, files, log_jobs, snapshot_jobs } = built;
        let stepped = Self {
            driver,
            ensemble,
            log,
            applier,
            files,
            log_jobs,
            snapshot_jobs,
            sent,
            has_failed: false,
        };
        Ok((stepped, restored))
    }

    pub fn ensemble(&self) -> Ensemble {
        self.ensemble.clone()
    }

    pub fn live(&self) -> &Arc<LiveState> {
        &self.ensemble.live
    }

    pub fn node(&self) -> &RaftNode {
        &self.driver.node
    }

    /// Queues an event for the next step.
    pub fn input(&self, input: Input) {
        self.driver.mailbox.send(Event::Input(input));
    }

    /// Queues a message from another member for the next step.
    pub fn hear(&self, from: MemberId, message: PeerMessage) {
        self.driver.mailbox.send(Event::Peer(from, message, None));
    }

    /// Runs one round of the driver, with or without a tick. Fails if the member must stop; it must
    /// not be stepped again then.
    pub fn step(&mut self, is_tick: bool) -> Result<(), String> {
        let events = self.driver.mailbox.take_now();
        if self.driver.round(events, is_tick) {
            let failure = self.ensemble.status.failure.borrow().clone();
            return Err(failure.map_or_else(String::new, |failure| failure.to_string()));
        }
        Ok(())
    }

    /// Takes the jobs that the member has queued.
    pub fn take_jobs(&self) -> Vec<Job> {
        let log = self.log_jobs.take_now().into_iter().map(Kind::Log);
        let apply = self.driver.applier.queue().mailbox().take_now().into_iter().map(Kind::Apply);
        let files = self.snapshot_jobs.take_now().into_iter().map(Kind::Files);
        log.chain(apply).chain(files).map(Job).collect()
    }

    /// Takes the messages that the member has sent.
    pub fn take_sent(&self) -> Vec<(MemberId, PeerMessage)> {
        std::mem::take(&mut *self.sent.lock())
    }

    /// Runs jobs, those of one kind as one round of their thread. The member learns the results at
    /// its next step.
    pub fn carry_out(&mut self, jobs: Vec<Job>) {
        let (mut log, mut apply, mut files) = (Vec::new(), Vec::new(), Vec::new());
        for job in jobs {
            match job.0 {
                Kind::Log(job) => log.push(job),
                Kind::Apply(job) => apply.push(job),
                Kind::Files(job) => files.push(job),
            }
        }
        let is_running =
            self.log.round(log) && self.applier.round(apply) && self.files.round(files);
        self.has_failed |= !is_running;
    }

    /// Whether a job has failed, so that the member ends at its next step.
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }
}

impl Job {
    /// Whether this job belongs to the apply thread. The others need the disk.
    pub fn applies(&self) -> bool {
        matches!(self.0, Kind::Apply(_))
    }

    /// The entries that this job makes durable.
    pub fn to_persist(&self) -> &[Entry] {
        match &self.0 {
            Kind::Log(LogJob::Persist(persist)) => &persist.entries,
            _ => &[],
        }
    }

    pub fn stores_hard_state(&self) -> bool {
        matches!(&self.0, Kind::Log(LogJob::Persist(persist)) if persist.hard_state.is_some())
    }

    /// The entries that this job applies.
    pub fn to_apply(&self) -> &[Entry] {
        match &self.0 {
            Kind::Apply(ApplyJob::Entries(entries)) => entries,
            _ => &[],
        }
    }

    /// The index and term of the received snapshot that replaces the log, if this job does that.
    pub fn begins_behind(&self) -> Option<(u64, u64)> {
        match &self.0 {
            Kind::Log(LogJob::Install(meta, _)) => Some((meta.index, meta.term)),
            _ => None,
        }
    }

    /// The index of the received snapshot that replaces the applied state, if this job does that.
    pub fn takes_over(&self) -> Option<u64> {
        match &self.0 {
            Kind::Apply(ApplyJob::Install(meta, _)) => Some(meta.index),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;
