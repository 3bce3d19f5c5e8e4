//! Builds a member from its parts, starts its threads and stops them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_common::panics::PanicAlarm;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::Uuid;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::apply::{Applier, ApplyRunner, ApplyThread};
use super::driver::{Driver, Network};
use super::event_loop::EventLoop;
use super::jobs::{ApplyQueue, Event, EventQueue, LogJob, SnapshotJob};
use super::load::{self, Loaded, is_alone};
use super::log_thread::{LogReaders, LogRunner, LogThread, LogWriter};
use super::mailbox::Mailbox;
use super::network::{NetworkOptions, PeerNetwork};
use super::node::{NodeConfig, Now, RaftNode};
use super::proposal_queue::ProposalQueue;
use super::raft::RaftConfig;
use super::snapshot_files::{SnapshotFiles, SnapshotThread};
use super::snapshotter::{SnapshotReaders, Snapshotter};
use super::{Ensemble, EnsembleOptions, SharedStatus, StartError};
use crate::storage::commit_mark::CommitMarks;
use crate::watches::LiveState;

/// For how many election timeouts after its start a member needs the responses of all voters.
const ALL_ASKED_TIMEOUTS: u64 = 4;

/// How long a leader that stops waits for its successor.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(1_000);

/// How long the connections to other members may take to close.
const PEERS_TIMEOUT: Duration = Duration::from_secs(2);

impl Ensemble {
    /// Loads the member's state from its folder and joins the ensemble, until `shutdown` stops it
    /// and everything is on disk. If the disk fails, the member triggers `shutdown` itself. Blocks
    /// while it loads, and in a single-member ensemble until the member is the leader. Must be
    /// called within a tokio runtime.
    pub fn start(
        options: EnsembleOptions,
        shutdown: &Shutdown,
    ) -> Result<(Self, Arc<LiveState>), StartError> {
        Self::start_with_others(options, None, shutdown)
    }

    /// Like [`Ensemble::start`], with a network to the other members.
    pub fn start_with_others(
        options: EnsembleOptions,
        network: Option<NetworkOptions>,
        shutdown: &Shutdown,
    ) -> Result<(Self, Arc<LiveState>), StartError> {
        let loaded = load::load(&options)?;
        let membership = loaded.restored.membership.clone();
        let is_alone = loaded.restored.entries.is_empty()
            && is_alone(&membership, options.member_id)
            && membership.is_voter(options.member_id);
        let events = EventQueue::default();
        // A separate signal: a leader that stops still needs its connections to hand over.
        let peers = Shutdown::new();
        let cluster_id = loaded.restored.hard_state.cluster_id;
        let network = network.map(|network| -> Box<dyn Network> {
            let (member_id, configured) = (options.member_id, options.membership.clone());
            let events = events.clone();
            let network =
                PeerNetwork::start(member_id, configured, cluster_id, network, events, &peers);
            Box::new(network)
        });
        let randomness = Randomness::new()?;
        let built = build(&options, randomness, true, loaded, events.clone(), network);
        let (event_loop, ensemble) = built.start(shutdown.panics()).map_err(StartError::Thread)?;
        let (ended, mut end) = oneshot::channel();
        events.set_runner(Arc::<EventLoop>::downgrade(&event_loop));
        let thread = std::thread::Builder::new().name("coordinator-raft".to_owned());
        let guard = shutdown.panics().guard();
        let running = thread.spawn(move || {
            guard.run(|| event_loop.run());
            let _ = ended.send(());
        });
        running.map_err(StartError::Thread)?;
        if is_alone && !ensemble.until_it_leads(&mut end) {
            let failure = ensemble.status.failure.borrow().clone();
            return Err(StartError::Failed(failure.unwrap_or_else(|| Arc::from("it stopped"))));
        }
        let live = Arc::clone(&ensemble.live);
        let proposal_queue = Arc::clone(&ensemble.proposal_queue);
        let stopping = stop_with(shutdown.clone(), ensemble.clone(), events.mailbox, peers, end);
        shutdown.spawn(async move {
            tokio::select! {
                () = proposal_queue.wake_for_batches() => {}
                () = stopping => {}
            }
        });
        Ok((ensemble, live))
    }

    /// Waits until the only member of an ensemble has applied the first entry of its term, and its
    /// status shows it as the leader. Different threads do that, in either order. Returns false if
    /// the member stops before that.
    fn until_it_leads(&self, end: &mut oneshot::Receiver<()>) -> bool {
        const STEP: Duration = Duration::from_millis(1);
        while !(self.session_tracker.is_in_force() && self.is_leader()) {
            if end.try_recv() != Err(oneshot::error::TryRecvError::Empty) {
                return false;
            }
            std::thread::sleep(STEP);
        }
        true
    }
}

/// The values that differ between two starts of a member. The simulator sets them from its seed.
#[derive(Clone, Copy, Debug)]
pub struct Randomness {
    /// Identifies this process among those of the member: random, below 2^62.
    pub run: u64,
    /// Seeds the election timeouts.
    pub seed: u64,
    /// The ID for a new ensemble, if this member becomes its first leader.
    pub new_cluster_id: Uuid,
}

impl Randomness {
    fn new() -> Result<Self, StartError> {
        Ok(Self {
            run: getrandom::u64()? >> 2,
            seed: getrandom::u64()?,
            new_cluster_id: Uuid::random()?,
        })
    }

    fn raft(self, options: &EnsembleOptions) -> RaftConfig {
        RaftConfig {
            election_timeout_ms: options.election_timeout_ms,
            heartbeat_interval_ms: options.heartbeat_interval_ms,
            kept_entries_size_max: options.kept_entries_size_max,
            append_size_max: options.append_size_max,
            all_asked_ms: ALL_ASKED_TIMEOUTS * options.election_timeout_ms,
            seed: self.seed,
            new_cluster_id: self.new_cluster_id,
            ..RaftConfig::new(options.member_id)
        }
    }
}

/// All parts of a member, before its threads run.
pub(crate) struct Built {
    pub driver: Driver,
    pub ensemble: Ensemble,
    pub log: LogRunner,
    pub applier: ApplyRunner,
    pub files: SnapshotFiles,
    pub log_jobs: Mailbox<LogJob>,
    pub snapshot_jobs: Mailbox<SnapshotJob>,
}

impl Built {
    /// Starts all threads except the driver's.
    fn start(self, panics: &PanicAlarm) -> std::io::Result<(Arc<EventLoop>, Ensemble)> {
        let Self { mut driver, ensemble, log, applier, files, .. } = self;
        driver.log.start(log, panics.guard())?;
        let applier = driver.applier.start(applier)?;
        driver.snapshots.start(files, panics.guard())?;
        driver.begin();
        Ok((Arc::new(EventLoop::new(driver, applier)), ensemble))
    }
}

/// Builds all parts of a member.
pub(crate) fn build(
    options: &EnsembleOptions,
    randomness: Randomness,
    has_threads: bool,
    loaded: Loaded,
    events: EventQueue,
    network: Option<Box<dyn Network>>,
) -> Built {
    let Loaded { live, applied, restored, wal, snapshots, snapshot_index, lock } = loaded;
    let mailbox = events.mailbox.clone();
    let (member_id, clock) = (options.member_id, options.clock.clone());
    let (live, session_tracker) = (Arc::new(live), Arc::clone(&options.session_tracker));
    let status = Arc::new(SharedStatus::new(Arc::clone(&options.metrics)));
    status.snapshot_index.store(snapshot_index, Ordering::Relaxed);
    // Proposal numbers start at random, so that an entry of an earlier process of this member is
    // not taken for a proposal of this one.
    let proposal_queue = ProposalQueue::new(member_id, randomness.run, events.clone());
    let proposal_queue = Arc::new(proposal_queue);
    let snapshots = Arc::new(Mutex::new(snapshots));
    let (log_jobs, snapshot_jobs) = (Mailbox::new(), Mailbox::new());
    let queue = ApplyQueue::default();
    let readers = SnapshotReaders {
        status: Arc::clone(&status),
        log: log_jobs.clone(),
        files: snapshot_jobs.clone(),
    };
    let _ = status.applier.set(queue.clone());
    let mut snapshotter =
        Snapshotter::new(options, Arc::clone(&snapshots), readers, snapshot_index);
    let (folder, data_files) = (options.folder.clone(), options.files.clone());
    let files = SnapshotFiles {
        marks: CommitMarks::new(folder.clone(), data_files.clone()),
        snapshots: Arc::clone(&snapshots),
        driver: mailbox.clone(),
        applier: queue.clone(),
        log: log_jobs.clone(),
        waiting: Vec::new(),
        sending: None,
        receiving: None,
    };
    let applier = Applier {
        member_id,
        live: Arc::clone(&live),
        session_tracker: Arc::clone(&session_tracker),
        proposal_queue: Arc::clone(&proposal_queue),
        clock: clock.clone(),
        term: applied.term,
        membership: applied.membership,
        leader_history: applied.leader_history,
    };
    let writer = LogWriter::new(wal, folder.clone(), data_files.clone(), lock);
    let mut writer = writer.with_status(Arc::clone(&status));
    if !has_threads {
        (writer, snapshotter) = (writer.without_threads(), snapshotter.without_threads());
    }
    let readers = LogReaders { driver: events, applier: queue.clone(), snapshots };
    let config = NodeConfig {
        request_timeout_ms: options.request_timeout_ms,
        ..NodeConfig::new(randomness.raft(options), randomness.run)
    };
    let tick = Duration::from_millis(config.tick_ms);
    let now = Now { monotonic_ms: clock.monotonic_ms(), wall_time_ms: clock.wall_time_ms() };
    let (log, log_runner) = LogThread::new(writer, log_jobs.clone(), readers);
    let (applier, apply_runner) =
        ApplyThread::new(applier, queue, mailbox.clone(), snapshotter, folder, data_files);
    let driver = Driver {
        node: RaftNode::new(config, restored, Arc::clone(&session_tracker), now),
        mailbox,
        proposal_queue: Arc::clone(&proposal_queue),
        log,
        applier,
        snapshots: SnapshotThread::new(snapshot_jobs.clone()),
        network,
        status: Arc::clone(&status),
        clock: clock.clone(),
        tick,
        // Set in the first round, from the node's `Members` effect. Until then nothing runs inline.
        is_alone: true,
        noted: 0,
        awaited_logged_at: std::time::Instant::now(),
    };
    let ensemble = Ensemble { member_id, proposal_queue, status, live, session_tracker, clock };
    let (log, applier) = (log_runner, apply_runner);
    Built { driver, ensemble, log, applier, files, log_jobs, snapshot_jobs }
}

/// Stops the driver with the member, and the member if its disk fails or a task panics. Returns
/// when everything is on disk.
async fn stop_with(
    shutdown: Shutdown,
    ensemble: Ensemble,
    mailbox: Mailbox<Event>,
    peers: Shutdown,
    mut end: oneshot::Receiver<()>,
) {
    let report_panic = async {
        let panicked = tokio::select! {
            panicked = shutdown.panics().raised() => panicked,
            panicked = peers.panics().raised() => panicked,
        };
        mailbox.send(Event::Failed(Arc::from(panicked.to_string())));
        ensemble.failed().await;
    };
    let has_panicked = tokio::select! {
        // After a failure the thread ends too, perhaps before this select runs.
        biased;
        () = shutdown.stopped() => false,
        _ = ensemble.failed() => false,
        () = report_panic => false,
        // The thread only ends unasked if it panics.
        _ = &mut end => true,
    };
    shutdown.stop();
    if has_panicked {
        let reason = "the thread of the consensus has panicked";
        tracing::error!("{reason}");
        ensemble.status.failure.send_replace(Some(Arc::from(reason)));
        ensemble.status.ended();
        ensemble.proposal_queue.close();
        peers.finish(PEERS_TIMEOUT).await;
        return;
    }
    let member_id = ensemble.member_id;
    if ensemble.is_leader() && ensemble.transfer_leadership(None).await.is_ok() {
        // Spares the other members an election timeout.
        let mut leadership = ensemble.leadership();
        let another = leadership.wait_for(|now| now.leader_id.is_some_and(|id| id != member_id));
        let _ = tokio::time::timeout(TRANSFER_TIMEOUT, another).await;
    }
    mailbox.send(Event::Stop);
    let _ = (&mut end).await;
    peers.finish(PEERS_TIMEOUT).await;
}

#[cfg(test)]
mod tests {
    use ottla_common::types::MemberId;

    use super::*;

    #[test]
    fn a_single_member_has_not_started_until_its_status_shows_a_leader() {
        let folder = ottla_testing::folder();
        let options = EnsembleOptions::new(MemberId(1), folder.path());
        let (loaded, randomness) = (load::load(&options).unwrap(), Randomness::new().unwrap());
        let Built { ensemble, .. } =
            build(&options, randomness, false, loaded, EventQueue::default(), None);
        // Without a sender, a wait ends at once.
        let (_, mut end) = oneshot::channel();

        // The apply thread overtakes the driver.
        ensemble.session_tracker.lead(1, &ensemble.live.machine(), 0);
        assert!(ensemble.session_tracker.is_in_force());
        assert!(!ensemble.until_it_leads(&mut end));
    }
}
