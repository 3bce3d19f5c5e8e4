//! One member: a machine with a disk and clocks and, while it runs, a process. The process is the
//! product's code in single steps; the world decides when each of its threads' jobs is done.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use fastrand::Rng;
use ottla_common::types::{MemberId, Uuid};
use ottla_coordinator::consensus::node::RaftNode;
use ottla_coordinator::consensus::raft::{Membership, Standing};
use ottla_coordinator::consensus::stepped::{Job, Randomness, Stepped};
use ottla_coordinator::consensus::{Ensemble, EnsembleOptions};
use ottla_coordinator::requests::secrets::Secrets;
use ottla_coordinator::requests::{ClientRequest, Service, ServiceOptions};
use ottla_coordinator::sessions::tracker::SessionTracker;
use ottla_coordinator::storage::files::Files;
use ottla_coordinator::storage::hard_state::HardState;
use ottla_coordinator::storage::wal_reader::{SEGMENT_EXTENSION, SegmentReader, Step};
use ottla_coordinator::storage::wal_record::Entry;
use ottla_coordinator::watches::LiveState;
use tokio::sync::mpsc;

use crate::bugs::Bug;
use crate::bugs::connections::expire_under_anyone;
use crate::bugs::messages::ForwardedProposals;
use crate::bugs::state::forget_session;
use crate::clients::ToMember;
use crate::clock::Clocks;
use crate::disk::Disk;
use crate::executor::Tasks;
use crate::frontend::{self, Arrival, Outgoing};
use crate::log_model::LogModel;
use crate::plan::Plan;
use crate::world::Event;

/// The data folder on a member's disk.
pub const FOLDER: &str = "/data";

/// The resolution of session timeouts, in milliseconds.
pub const EXPIRY_TICK_MS: u64 = 50;

/// How long a native session outlives its connection, in milliseconds.
const GRACE_MS: u32 = 500;

/// Session passwords that are the same in every run of the seed.
fn seeded_secrets(seed: u64) -> Secrets {
    let random = parking_lot::Mutex::new(Rng::with_seed(seed));
    Secrets::deterministic(move |bytes| random.lock().fill(bytes))
}

/// A machine that can run a member.
pub struct Member {
    pub id: u64,
    pub disk: Disk,
    pub clocks: Clocks,
    pub process: Option<Process>,
    /// Counts the processes, so that events for an earlier one can be told apart.
    pub run: u64,
    /// The process is suspended until this time of the world, in microseconds.
    pub paused_until_us: u64,
    /// Events that arrived during the suspension.
    pub held: VecDeque<Event>,
    /// Flushes take this many times as long, until a time of the world in microseconds.
    pub slow: (u64, u64),
    /// What each sync takes in addition, in microseconds.
    pub sync_us: u64,
    /// The disk is full until this time of the world, in microseconds.
    pub full_until_us: u64,
    /// The log as the simulator knows it.
    pub log_model: LogModel,
    /// A bit on the disk was flipped, and the member has not started since.
    pub is_rotten: bool,
    /// The member lost its data and has not regained its vote yet.
    pub is_damaged: bool,
    random: Rng,
}

/// A running member process.
pub struct Process {
    /// The product: raft node, log, snapshots and state machine.
    pub stepped: Stepped,
    pub ensemble: Ensemble,
    pub live: Arc<LiveState>,
    /// The tasks of its front ends.
    pub tasks: Tasks,
    /// Jobs for the disk, in order.
    pub disk_jobs: VecDeque<Job>,
    /// How many of them are in progress.
    pub disk_batch: usize,
    /// Committed entries to apply, in order.
    pub apply_jobs: VecDeque<Job>,
    pub apply_is_busy: bool,
    /// Messages for clients.
    pub outgoing: Outgoing,
    /// The highest index that it knows to be committed.
    pub committed: u64,
    /// The last index of the newest snapshot that it installed from a leader.
    pub installed: u64,
    /// The last term in which it led.
    pub led: u64,
    pub(crate) forwarded: ForwardedProposals,
    service: Arc<Service>,
    connections: BTreeMap<u64, mpsc::UnboundedSender<(u64, ClientRequest)>>,
    last_tick_ms: u64,
    /// A task of `expire` is running. There is at most one.
    is_expiring: Rc<Cell<bool>>,
    /// The mistake that it makes.
    bug: Option<Bug>,
}

impl Member {
    pub fn new(id: u64, plan: &Plan, random: &mut Rng) -> Self {
        let (drift, disk) = (plan.clock_drift, Disk::new(random.u64(..)));
        if plan.has(Bug::FlushErrorIgnored) {
            disk.hide_failures();
        }
        Self {
            id,
            disk,
            clocks: Clocks::new(random.u64(1_000 - drift..=1_000 + drift)),
            process: None,
            run: 0,
            paused_until_us: 0,
            held: VecDeque::new(),
            slow: (1, 0),
            sync_us: 0,
            full_until_us: 0,
            log_model: LogModel::default(),
            is_rotten: false,
            is_damaged: false,
            random: Rng::with_seed(random.u64(..)),
        }
    }

    /// Starts a process, or returns why it refuses to start.
    pub fn start(
        &mut self,
        plan: &Plan,
        membership: &Membership,
        now_us: u64,
    ) -> Result<(), String> {
        self.run += 1;
        if plan.has(Bug::CommitsForgotten) {
            self.forget_commits();
        }
        let clock = self.clocks.start(now_us);
        let files = Files::new(self.disk.mount());
        let session_tracker = Arc::new(SessionTracker::new(EXPIRY_TICK_MS, GRACE_MS));
        let options = EnsembleOptions {
            membership: membership.clone(),
            wal: plan.wal,
            snapshot_after_records: plan.snapshot_after,
            kept_entries_size_max: plan.kept_entries_size_max,
            append_size_max: plan.append_size_max,
            files,
            clock,
            session_tracker,
            ..EnsembleOptions::new(MemberId(self.id), FOLDER)
        };
        let randomness = Randomness {
            run: self.random.u64(..1 << 62),
            seed: self.random.u64(..),
            new_cluster_id: Uuid(self.random.u128(..).to_le_bytes()),
        };
        let (stepped, restored) =
            Stepped::start(&options, randomness).map_err(|error| error.to_string())?;
        let ensemble = stepped.ensemble();
        let live = Arc::clone(stepped.live());
        if plan.has(Bug::SnapshotForgetsSession) && restored.snapshot.is_some() {
            forget_session(&live);
        }
        let (index, term) =
            restored.snapshot.as_ref().map_or((0, 0), |meta| (meta.index, meta.term));
        self.log_model.restore(index, term, &restored.entries);
        let tasks = Tasks::default();
        let service_options = ServiceOptions {
            member_id: MemberId(self.id),
            session_timeout_min_ms: 100,
            session_timeout_max_ms: 60_000,
            expiry_tick_ms: EXPIRY_TICK_MS,
            idle_check_interval_ms: 1_000,
            idle_removals_per_minute_max: u32::MAX,
            container_unused_max_ms: 0,
            super_digest: None,
            logins: Default::default(),
            login_log: Default::default(),
            protected_mode: Arc::default(),
            enforces_quota: false,
            skips_acl: false,
            kafka_listener_name: None,
            metrics: Arc::default(),
            zookeeper: Default::default(),
            sasl: Default::default(),
            x509_super_user: None,
            tasks: tasks.handle(),
            secrets: seeded_secrets(self.random.u64(..)),
        };
        let service = Service::new(service_options, Arc::clone(&live), ensemble.clone());
        self.process = Some(Process {
            stepped,
            ensemble,
            tasks,
            disk_jobs: VecDeque::new(),
            disk_batch: 0,
            apply_jobs: VecDeque::new(),
            apply_is_busy: false,
            outgoing: Rc::default(),
            committed: live.zxid().0.unsigned_abs(),
            live,
            installed: 0,
            led: 0,
            forwarded: ForwardedProposals::default(),
            service: Arc::new(service),
            connections: BTreeMap::new(),
            last_tick_ms: 0,
            is_expiring: Rc::default(),
            bug: plan.bug,
        });
        Ok(())
    }

    /// Kills the process, and with its machine also writes that were not flushed. Writes in
    /// progress may be done in part.
    pub fn die(&mut self, with_machine: bool) {
        if let Some(mut process) = self.process.take()
            && process.disk_batch > 0
            && self.random.bool()
        {
            self.disk.die_in(self.random.u32(..12));
            let jobs = process.disk_jobs.drain(..process.disk_batch).collect();
            process.stepped.carry_out(jobs);
        }
        self.paused_until_us = 0;
        if with_machine { self.disk.crash() } else { self.disk.kill() }
    }

    /// Erases the disk.
    pub fn wipe(&mut self, plan: &Plan) {
        self.disk.wipe();
        self.is_damaged = true;
        if plan.has(Bug::AmnesiacVotes) {
            self.keep_vote(plan.wal);
        }
    }

    /// The duration of the next flush, in microseconds.
    pub fn flush_us(&mut self, plan: &Plan, now_us: u64) -> u64 {
        let jobs = || self.process.iter().flat_map(|process| &process.disk_jobs);
        // The hard state replaces a file, which takes a sync of it and one of its folder.
        let syncs = 2 * u64::from(jobs().any(Job::stores_hard_state))
            + u64::from(jobs().any(|job| !job.to_persist().is_empty()));
        let usual = 20 + self.random.u64(..=plan.flush_us) + syncs * self.sync_us;
        let (factor, until_us) = self.slow;
        if now_us < until_us { usual.max(1_000) * factor } else { usual }
    }

    /// All entries of the log on the disk.
    pub fn logged(&self) -> Vec<Entry> {
        let (folder, files) = (Path::new(FOLDER).join("log"), Files::new(self.disk.reading()));
        let mut entries = Vec::new();
        for first in files.numbered(&folder, SEGMENT_EXTENSION).unwrap_or_default() {
            let Ok(mut reader) = SegmentReader::open(&folder, &files, first) else { continue };
            while let Ok(Step::Record(entry)) = reader.step() {
                entries.push(entry);
            }
        }
        entries
    }

    /// The voting state on the disk.
    pub fn standing(&self) -> Standing {
        let files = Files::new(self.disk.reading());
        HardState::load(Path::new(FOLDER), &files).ok().flatten().unwrap_or_default().standing
    }

    /// Flips a bit of durable data. Returns where.
    pub fn rot(&mut self) -> Option<String> {
        let mut paths = self.disk.paths();
        paths.retain(|path| !path.ends_with("lock"));
        let path = paths.get(self.random.usize(..paths.len().max(1)))?.clone();
        let content = self.disk.content(&path)?;
        let length = self.undoubted(&path, &content);
        if length == 0 {
            return None;
        }
        let position = self.random.usize(..length);
        self.disk.rot(&path, position, self.random.u8(..8));
        Some(format!("{} at {position} of {length}", path.display()))
    }

    /// The length of a file in which damage cannot be mistaken for an unfinished write: for a log
    /// segment, everything before its last batch.
    pub(crate) fn undoubted(&self, path: &Path, content: &[u8]) -> usize {
        if path.extension().is_none_or(|extension| extension != SEGMENT_EXTENSION) {
            return content.len();
        }
        let files = Files::new(self.disk.reading());
        let (Some(folder), Some(stem)) = (path.parent(), path.file_stem()) else { return 0 };
        let first = stem.to_str().and_then(|stem| stem.parse().ok()).unwrap_or_default();
        let Ok(mut reader) = SegmentReader::open(folder, &files, first) else { return 0 };
        while let Ok(Step::Record(_)) = reader.step() {}
        usize::try_from(reader.batch_position()).unwrap_or_default()
    }
}

impl Process {
    pub fn node(&self) -> &RaftNode {
        self.stepped.node()
    }

    /// Handles a client's message on a connection.
    pub fn receive(&mut self, connection: u64, message: ToMember) {
        match message {
            ToMember::Hello { session, kind, last_zxid_seen } => {
                let (sender, requests) = mpsc::unbounded_channel();
                self.connections.insert(connection, sender);
                let outgoing = Rc::clone(&self.outgoing);
                let bug = self.bug;
                let arrival =
                    Arrival { connection, session, kind, last_zxid_seen, requests, outgoing, bug };
                self.tasks.spawn(frontend::serve(arrival, Arc::clone(&self.service)));
            }
            ToMember::Ask(xid, ask) => {
                if let Some(sender) = self.connections.get(&connection) {
                    let _ = sender.send((xid, ask));
                }
            }
            ToMember::Bye => {
                self.connections.remove(&connection);
            }
        }
    }

    /// Ends expired sessions if this member leads.
    pub fn expire(&mut self) {
        let now_ms = self.service.check_clock(self.last_tick_ms);
        self.last_tick_ms = now_ms;
        if self.is_expiring.replace(true) {
            return;
        }
        let (service, is_expiring) = (Arc::clone(&self.service), Rc::clone(&self.is_expiring));
        let outlives_term = self.bug == Some(Bug::ExpiryOutlivesTerm);
        self.tasks.spawn(async move {
            if outlives_term {
                expire_under_anyone(&service, now_ms).await;
            } else {
                service.expire_due(now_ms).await;
            }
            is_expiring.set(false);
        });
    }
}
