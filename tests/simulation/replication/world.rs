//! One partition on a few brokers and the coordinator's tree. A seed decides everything that
//! happens and everything that fails.
//!
//! The product's own code runs here: what a leader counts and proposes, and when it knows that it
//! still leads ([`Leadership`]), which leader the controller elects ([`PartitionScan`]), the leader
//! epochs of a log ([`LeaderEpochs`]) and where two logs diverge
//! ([`divergence`](ottla_broker::replication::rules::divergence)). Simulated are the logs, which
//! lose unflushed records, the messages, which may be late or lost, the tree with its versions and
//! registrations, and what [`Partition`](ottla_broker::replication::partition) does around the
//! product's code. [`fetching`] and [`serving`] run the rules of the pipeline, and [`repairs`]
//! those for the repair of [`damage`]. [`witnesses`] and [`reports`] run those that keep the
//! [`accidents`] of one replica from the others.
//!
//! An image is a broker's copy of the tree, which may lag. A broker's lease is the time until which
//! its session is certainly alive. A broker epoch is the zxid of the broker's registration.

mod accidents;
mod brokers;
mod coordinator;
mod damage;
mod disks;
mod ending;
mod faults;
mod fetching;
mod integrity;
mod invariants;
mod links;
mod mirror;
mod proof;
mod repairs;
mod reports;
mod serving;
mod slowness;
mod witnesses;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::controller::election::ElectionRules;
use ottla_broker::controller::leaders::PartitionScan;
use ottla_broker::controller::recoveries::Recoveries;
use ottla_broker::replication::rules::conditions::LinkJudges;
use ottla_broker::replication::rules::divergence::{LogEnd, cut_offset, divergence, is_prefix};
use ottla_broker::replication::rules::leadership::succession::{
    LeadershipStatus, SILENCE_MAX_MS, Successor,
};
use ottla_broker::replication::rules::leadership::{
    Beginning, Ends, FollowerFetch, IsrRound, Leadership, Outcome, Proposal,
};
use ottla_broker::replication::rules::role::{CurrentRole, NextRole, next_role};
use ottla_broker::replication::rules::settings::{Durability, PartitionSettings};
use ottla_common::cluster_tree::{
    DiskReport, ImpairmentReport, LogHistory, LogReport, PartitionState, ReportedLog,
};
use ottla_common::types::{BrokerEpoch, BrokerId, Uuid, Zxid};
use ottla_metadata::image::{BrokerImage, MetadataImage, PartitionImage, TopicImage};
use ottla_storage::formats::checkpoints::OffsetRange;
use ottla_storage::formats::leader_epochs::{EpochEnd, LeaderEpochs};
use tokio::time::Instant;

use crate::{ReplicationBug, Simulation};
use accidents::Accidents;
use damage::{Damage, DamageRates};
use disks::Disk;
use faults::FaultRates;
use fetching::{FetchRequest, FetchResponse, Link};
pub(crate) use mirror::MirrorWorld;
use mirror::{Copier, MirrorEvent, MirrorRun};
use repairs::{Repair, RepairEvent};
use serving::Session;

/// Durations, in milliseconds.
const TICK: u64 = 10;
/// The session timeout.
const SESSION: u64 = 400;
/// `replica.lag.time.max.ms`.
const LAG: u64 = 300;
const RETRY: u64 = 150;
/// `log.dir.stall.timeout.ms`.
const STALL: u64 = 400;

/// One seed in this many has no faults at all.
const CALM_SEEDS: u64 = 10;
/// Without faults, producers write for this long and then pause for as long.
const BURST: u64 = 2 * LAG;

/// Records in one fetch response.
const BATCH: usize = 4;

/// The value at an offset that a log has skipped. No record has it.
const GAP: u64 = 0;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BrokenInvariant {
    pub invariant: &'static str,
    pub what: String,
}

/// A record with the epoch in which it was written and a unique value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Record {
    epoch: i32,
    value: u64,
}

/// Records on their way to another replica.
#[derive(Clone, Debug)]
struct Batches {
    records: Vec<Record>,
    /// By offset.
    damage: BTreeMap<usize, Damage>,
}

impl Batches {
    fn has_bad_checksum(&self) -> bool {
        self.damage.values().any(|damage| matches!(damage, Damage::Silent | Damage::Known))
    }
}

#[derive(Clone, Debug, Default)]
struct Log {
    /// From offset 0 on, so that the invariants can tell which records are gone.
    records: Vec<Record>,
    /// The records before it are gone.
    start: usize,
    epochs: LeaderEpochs,
    /// The start of the broker has found the last record alone in its leader epoch.
    is_epoch_unconfirmed: bool,
    /// The number of records that survive a power cut.
    flushed: usize,
    high_watermark: usize,
    /// The checkpointed high watermark, which survives a power cut.
    checkpoint: usize,
    /// Counts truncations, so that a flush that began before one can be told apart.
    cuts: u64,
    /// By offset.
    damage: BTreeMap<usize, Damage>,
    /// The ranges that this replica has lost or given up itself, in order.
    missing: Vec<OffsetRange>,
    /// The leader epochs up to here are in their own file.
    recovery_point: usize,
}

impl Log {
    fn end(&self) -> i64 {
        len(&self.records)
    }

    fn ends(&self) -> Ends {
        Ends { log_end_offset: self.end(), flushed_offset: self.flushed as i64 }
    }

    fn last_epoch(&self) -> i32 {
        self.epochs.latest().map_or(-1, |entry| entry.leader_epoch)
    }

    fn end_of(&self, epoch: i32) -> Option<EpochEnd> {
        self.epochs.end_offset_for(epoch, self.end())
    }

    fn read(&self, offset: usize, count: usize) -> Batches {
        let records = self.records.iter().skip(offset).take(count).copied().collect();
        let damage = self.damage.range(offset..offset + count);
        Batches { records, damage: damage.map(|(offset, damage)| (*offset, *damage)).collect() }
    }

    fn append(&mut self, record: Record) {
        self.epochs.assign(record.epoch, self.end());
        self.records.push(record);
        self.is_epoch_unconfirmed = false;
    }

    fn truncate(&mut self, offset: i64) {
        let offset = usize::try_from(offset.max(0)).unwrap_or(0).min(self.records.len());
        self.is_epoch_unconfirmed &= offset == self.records.len();
        self.records.truncate(offset);
        self.start = self.start.min(offset);
        self.epochs.truncate_from_end(len(&self.records));
        self.flushed = self.flushed.min(offset);
        self.high_watermark = self.high_watermark.min(offset);
        self.checkpoint = self.checkpoint.min(offset);
        self.recovery_point = self.recovery_point.min(offset);
        self.damage.retain(|damaged, _| *damaged < offset);
        let end = self.end();
        self.missing.retain(|range| range.first < end);
        self.cuts += 1;
    }

    /// A power cut: unflushed records are lost.
    fn lose_tail(&mut self) {
        let flushed = self.flushed;
        self.truncate(flushed as i64);
        self.rebuild();
    }

    /// Recovery at a start: rebuilds the leader epochs from the records, and takes the high
    /// watermark from the checkpoint. All remaining records count as flushed, including those that
    /// a crashed process had not flushed: a later power cut does not lose them.
    fn rebuild(&mut self) {
        self.rebuild_epochs();
        self.high_watermark = self.checkpoint.min(self.records.len());
        self.flushed = self.records.len();
    }

    fn rebuild_epochs(&mut self) {
        self.epochs = LeaderEpochs::default();
        for (offset, record) in (0..).zip(&self.records) {
            self.epochs.assign(record.epoch, offset);
        }
    }
}

fn len(records: &[Record]) -> i64 {
    i64::try_from(records.len()).unwrap_or(i64::MAX)
}

enum Role {
    /// `since` is the first leader epoch of this broker's uninterrupted leadership.
    Leader {
        since: i32,
        broker_epoch: BrokerEpoch,
        leadership: Box<Leadership>,
    },
    Follower {
        epoch: i32,
        leader: Option<BrokerId>,
    },
}

struct Broker {
    id: BrokerId,
    runs: bool,
    /// It never starts again.
    is_gone: bool,
    disk: Disk,
    links: LinkJudges,
    /// Counts the processes, so that events for an earlier one can be told apart.
    process: u64,
    paused_until: u64,
    log: Log,
    role: Role,
    image: Arc<MetadataImage>,
    /// Its registration and the end of its session lease, as far as it knows.
    broker_epoch: Option<BrokerEpoch>,
    lease_until: u64,
    /// Unacknowledged records: end offset, epoch and value.
    waiting: Vec<(i64, i32, u64)>,
    link: Option<Link>,
    /// By the place of the follower.
    sessions: BTreeMap<usize, Session>,
    /// As a leader: for each follower the epoch of its last fetch and the last time when it was
    /// certainly following.
    proofs: BTreeMap<BrokerId, (i32, u64)>,
    flushing: bool,
    proposing: bool,
    /// As the controller: its epoch and the zxid of its election.
    controls: Option<(i32, i64)>,
    recoveries: Recoveries,
    has_lost_disk: bool,
    /// Kept only in runs with accidents.
    history: LogHistory,
    is_leaving_elr: bool,
    /// No new image arrives before this time. Keeps images in order, and lets a fault delay them.
    images_until: u64,
    /// The tree's zxid when this process started. A registration up to it is an earlier process's.
    born_at: Option<i64>,
    copier: Copier,
    repair: Option<Repair>,
}

#[derive(Clone, Debug)]
enum Event {
    Tick {
        at: usize,
        process: u64,
    },
    Heartbeat {
        from: usize,
        process: u64,
        sent: u64,
    },
    Leased {
        to: usize,
        process: u64,
        broker_epoch: BrokerEpoch,
        sent: u64,
    },
    Image {
        to: usize,
        process: u64,
        image: Arc<MetadataImage>,
    },
    Fetch {
        from: usize,
        to: BrokerId,
        request: FetchRequest,
    },
    Fetched {
        to: usize,
        response: FetchResponse,
    },
    /// A follower tells its old leader about a newer leader epoch.
    Left {
        from: BrokerId,
        to: BrokerId,
        successor: Successor,
    },
    Flushed {
        at: usize,
        process: u64,
        end: usize,
        cuts: u64,
    },
    Propose {
        from: usize,
        process: u64,
        broker_epoch: BrokerEpoch,
        proposal: Box<Proposal>,
        /// False if the simulator drops the reply.
        heard: bool,
    },
    Proposed {
        to: usize,
        process: u64,
        proposal: Box<Proposal>,
        outcome: Outcome,
    },
    /// A leader that got no reply to an ISR change reads the tree to learn the outcome.
    ReadBack {
        to: usize,
        process: u64,
        proposal: Box<Proposal>,
    },
    Elect {
        epoch: i32,
        state: PartitionState,
        version: i32,
        leader_broker_epoch: Option<(BrokerId, BrokerEpoch)>,
    },
    ReportDisk {
        from: BrokerId,
        report: DiskReport,
    },
    ReportImpairments {
        from: BrokerId,
        report: ImpairmentReport,
    },
    ReportLog {
        from: BrokerId,
        broker_epoch: BrokerEpoch,
        log: Option<ReportedLog>,
    },
    Repair {
        to: usize,
        event: RepairEvent,
    },
    Start(usize),
    Fault,
    MajorityIsBack,
    Mirror(MirrorEvent),
}

/// The start of a leader epoch: who leads, since when, and from which offset.
#[derive(Clone, Copy, Debug)]
struct EpochStart {
    leader: BrokerId,
    at: u64,
    from: i64,
}

/// The coordinator's tree.
struct Tree {
    zxid: i64,
    state: PartitionState,
    /// The version of the znode that holds `state`, and the zxid of its last write.
    version: i32,
    mzxid: i64,
    /// Each broker's epoch and the time of its last heartbeat.
    registrations: BTreeMap<BrokerId, (BrokerEpoch, u64)>,
    /// The process that holds each broker's session. The next process waits until the session ends.
    processes: BTreeMap<BrokerId, u64>,
    disks: BTreeMap<BrokerId, Arc<DiskReport>>,
    impairments: BTreeMap<BrokerId, Arc<ImpairmentReport>>,
    logs: BTreeMap<BrokerId, Arc<LogReport>>,
    controller: Option<BrokerId>,
    controller_epoch: i32,
    /// Without a majority the coordinator answers and writes nothing, and no session expires.
    has_majority: bool,
}

/// The state of a run.
pub(crate) struct ReplicationWorld {
    rng: fastrand::Rng,
    now: u64,
    /// Time 0, for the product's code. Only differences from it matter.
    origin: Instant,
    sequence: u64,
    /// By time in milliseconds, then by `sequence`: the order in which they were scheduled.
    events: BTreeMap<(u64, u64), Event>,
    brokers: Vec<Broker>,
    tree: Tree,
    settings: PartitionSettings,
    bug: Option<ReplicationBug>,
    /// The source and the operator, with `--mirrors`.
    mirror: Option<MirrorRun>,
    /// It does not know the pipeline. In most runs no broker has this ID.
    older_broker: BrokerId,
    /// What each message between a leader and a follower takes in addition.
    distance: u64,
    /// Nothing fails in this run.
    is_calm: bool,
    faults_until: u64,
    /// Producers write until then.
    writes_until: u64,
    /// `replica.lag.time.max.ms`.
    lag_time_max: u64,
    /// After this long a silent link has failed: in some runs before the ISR shrinks.
    link_timeout: u64,
    rates: FaultRates,
    /// `None` if nothing rots in this run.
    damage_rates: Option<DamageRates>,
    accidents: Option<Accidents>,
    /// Links, from sender to receiver, that deliver nothing. -1 is the coordinator.
    cut: BTreeSet<(i32, i32)>,
    next_value: u64,
    /// The values that were acknowledged to producers, by offset.
    acknowledged: BTreeMap<i64, u64>,
    /// The committed values that readers may have seen, by offset.
    seen: Vec<u64>,
    /// By leader epoch.
    leaders: BTreeMap<i32, EpochStart>,
    /// A violation found where no error can be returned.
    violation: Option<BrokenInvariant>,
    trace: Vec<String>,
    event_count: u64,
}

impl Simulation for ReplicationWorld {
    type Bug = ReplicationBug;

    const BUGS: &'static [(&'static str, ReplicationBug)] = &ReplicationBug::ALL;

    fn new(seed: u64, bug: Option<ReplicationBug>) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let count = rng.usize(3..=4);
        let settings = PartitionSettings {
            min_insync: rng.usize(1..=2),
            durability: Durability::Disk,
            unclean_allowed: false,
        };
        let ids: Vec<BrokerId> = (1..).take(count).map(BrokerId).collect();
        let link_timeout = if seed.is_multiple_of(3) { SESSION } else { LAG * 5 / 6 };
        let brokers = ids.iter().map(|id| Broker {
            id: *id,
            runs: false,
            is_gone: false,
            disk: Disk::default(),
            links: LinkJudges::new(*id, link_timeout),
            process: 0,
            paused_until: 0,
            log: Log::default(),
            role: Role::Follower { epoch: -1, leader: None },
            image: Arc::default(),
            broker_epoch: None,
            lease_until: 0,
            waiting: Vec::new(),
            link: None,
            sessions: BTreeMap::new(),
            proofs: BTreeMap::new(),

            flushing: false,
            proposing: false,
            controls: None,
            recoveries: Recoveries::new(Duration::from_millis(SESSION)),
            has_lost_disk: false,
            history: LogHistory::Running,
            is_leaving_elr: false,
            images_until: 0,
            born_at: None,
            copier: Copier::default(),
            repair: None,
        });
        let state = PartitionState { isr: ids.clone(), ..PartitionState::default() };
        let tree = Tree {
            zxid: 1,
            state,
            version: 0,
            mzxid: 1,
            registrations: BTreeMap::new(),
            processes: BTreeMap::new(),
            disks: BTreeMap::new(),
            impairments: BTreeMap::new(),
            logs: BTreeMap::new(),
            controller: None,
            controller_epoch: 0,
            has_majority: true,
        };
        let faults_until = rng.u64(3_000..8_000);
        let mut world = Self {
            now: 0,
            origin: Instant::now(),
            sequence: 0,
            events: BTreeMap::new(),
            brokers: brokers.collect(),
            tree,
            settings,
            bug,
            mirror: None,
            older_broker: BrokerId(rng.i32(1..=16)),
            distance: [0, 0, 1, 4][rng.usize(..4)],
            is_calm: seed.is_multiple_of(CALM_SEEDS),
            faults_until,
            writes_until: faults_until + 1_500,
            lag_time_max: LAG,
            link_timeout,
            rates: FaultRates::draw(&mut rng),
            damage_rates: DamageRates::draw(seed, bug),
            accidents: Accidents::draw(seed, bug),
            cut: BTreeSet::new(),
            next_value: 0,
            acknowledged: BTreeMap::new(),
            seen: Vec::new(),
            leaders: BTreeMap::new(),
            violation: None,
            trace: Vec::new(),
            event_count: 0,
            rng,
        };
        for at in 0..count {
            world.after(0, Event::Start(at));
        }
        match world.is_calm {
            true => world.rates.silence(),
            false => world.after(500, Event::Fault),
        }
        world
    }

    fn run(&mut self) -> Result<(), BrokenInvariant> {
        self.run_until(self.faults_until + 3_000)?;
        if self.brokers.iter().any(|broker| broker.log.is_damaged()) {
            self.give_up_lost()?;
        }
        if self.accidents.is_some() && !self.settle_accidents()? {
            return Ok(());
        }
        self.check_end()?;
        if self.mirror.is_some() {
            return Ok(());
        }
        self.slow_down()?;
        self.end_badly()
    }

    fn trace_lines(&self) -> &[String] {
        &self.trace
    }

    fn event_count(&self) -> u64 {
        self.event_count
    }
}

impl ReplicationWorld {
    fn run_until(&mut self, end: u64) -> Result<(), BrokenInvariant> {
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end) {
            let ((at, _), event) = next.remove_entry();
            self.now = at;
            self.event_count += 1;
            self.handle(event)?;
            self.violation.take().map_or(Ok(()), Err)?;
            self.check()?;
        }
        Ok(())
    }

    fn trace(&mut self, line: impl FnOnce() -> String) {
        if self.trace.len() < 4_000 {
            let line = format!("{:>6} {}", self.now, line());
            self.trace.push(line);
        }
    }

    fn has_bug(&self, bug: ReplicationBug) -> bool {
        self.bug == Some(bug)
    }

    fn after(&mut self, delay: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now + delay, self.sequence), event);
    }

    /// Whether no message from one arrives at the other. -1 is the coordinator.
    fn is_cut(&self, from: i32, to: i32) -> bool {
        let is_coordinator = from == -1 || to == -1;
        self.cut.contains(&(from, to)) || (is_coordinator && !self.tree.has_majority)
    }

    /// Sends a message, which may be late. Returns false if it is lost.
    fn send(&mut self, from: i32, to: i32, event: Event) -> bool {
        let Some(delay) = self.delay(from, to, self.now < self.faults_until) else { return false };
        self.after(delay, event);
        true
    }

    /// Sends a message over a connection, on which the one before it arrives at `arrives_at`.
    /// Trouble is rarer than in [`Self::send`], since it also hits the messages that follow.
    fn send_in_order(&mut self, from: BrokerId, to: BrokerId, arrives_at: &mut u64, event: Event) {
        let is_lossy = self.now < self.faults_until && self.rng.u8(..4) == 0;
        if let Some(delay) = self.delay(from.0, to.0, is_lossy) {
            // Without a pipeline, a distant replica could not catch up before the run ends.
            let distance = if [from, to].contains(&self.older_broker) { 0 } else { self.distance };
            *arrives_at = (self.now + distance + delay).max(*arrives_at);
            self.after(*arrives_at - self.now, event);
        }
    }

    /// How long a message takes; `None` if it is lost.
    fn delay(&mut self, from: i32, to: i32, is_lossy: bool) -> Option<u64> {
        let is_lost = is_lossy && self.rng.u8(..) < self.rates.lost_messages;
        if is_lost || self.is_cut(from, to) {
            return None;
        }
        let is_late = is_lossy && self.rng.u8(..) < self.rates.late_messages;
        Some(self.rng.u64(if is_late { 20..200 } else { 1..6 }))
    }

    /// How long the broker that would handle this event stays suspended.
    fn pause_before(&self, event: &Event) -> Option<u64> {
        let broker = match event {
            Event::Tick { at, .. }
            | Event::Flushed { at, .. }
            | Event::Leased { to: at, .. }
            | Event::Image { to: at, .. }
            | Event::Fetched { to: at, .. }
            | Event::Repair { to: at, .. }
            | Event::Proposed { to: at, .. }
            | Event::Mirror(MirrorEvent::Copied { to: at, .. })
            | Event::ReadBack { to: at, .. } => self.brokers.get(*at),
            Event::Fetch { to, .. } | Event::Left { to, .. } => {
                self.brokers.iter().find(|broker| broker.id == *to)
            }
            Event::Heartbeat { .. }
            | Event::Propose { .. }
            | Event::Elect { .. }
            | Event::ReportDisk { .. }
            | Event::ReportImpairments { .. }
            | Event::ReportLog { .. }
            | Event::Start(_)
            | Event::Fault
            | Event::Mirror(_)
            | Event::MajorityIsBack => None,
        };
        broker?.paused_until.checked_sub(self.now).filter(|pause| *pause > 0)
    }

    fn handle(&mut self, event: Event) -> Result<(), BrokenInvariant> {
        if let Some(pause) = self.pause_before(&event) {
            // The message waits in the broker's socket.
            self.after(pause, event);
            return Ok(());
        }
        match event {
            Event::Tick { at, process } => self.tick(at, process)?,
            Event::Heartbeat { from, process, sent } => self.heartbeat(from, process, sent),
            Event::Leased { to, process, broker_epoch, sent } => {
                let broker = &mut self.brokers[to];
                if broker.process == process && broker.runs {
                    let is_same = broker.broker_epoch.replace(broker_epoch) == Some(broker_epoch);
                    let before = if is_same { broker.lease_until } else { 0 };
                    broker.lease_until = before.max(sent + SESSION);
                }
            }
            Event::Image { to, process, image } => {
                let broker = &self.brokers[to];
                let is_newer = broker.image.zxid < image.zxid;
                if broker.process == process && broker.runs && is_newer {
                    self.apply(to, image)?;
                }
            }
            Event::Fetch { from, to, request } => self.serve(from, to, request)?,
            Event::Fetched { to, response } => self.fetched(to, response)?,
            Event::Left { from, to, successor } => self.left(from, to, successor),
            Event::Flushed { at, process, end, cuts } => self.flushed(at, process, end, cuts)?,
            Event::Propose { from, process, broker_epoch, proposal, heard } => {
                self.write_isr(from, process, broker_epoch, proposal, heard);
            }
            Event::Proposed { to, process, proposal, outcome } => {
                self.resolve(to, process, &proposal, outcome)?;
            }
            Event::ReadBack { to, process, proposal } => self.read_back(to, process, proposal)?,
            Event::Elect { epoch, state, version, leader_broker_epoch } => {
                self.elect(epoch, state, version, leader_broker_epoch);
            }
            Event::ReportDisk { from, report } => self.write_disk_report(from, report),
            Event::ReportImpairments { from, report } => self.write_impairments(from, &report),
            Event::ReportLog { from, broker_epoch, log } => {
                self.write_log_report(from, broker_epoch, log);
            }
            Event::Repair { to, event } => self.handle_repair(to, event),
            Event::Start(at) => self.start(at),
            Event::Fault => self.inject_fault(),
            Event::MajorityIsBack => self.regain_majority(),
            Event::Mirror(event) => self.handle_mirror(event),
        }
        Ok(())
    }
}
