//! Makes the simulated partition a copy of another cluster's, for `--mirrors`.
//!
//! The source is one log of committed records. It holds elections of its own, may lose records in
//! them, and may go away. An operator allows stopped copies to be cut, fails over, or reverses a
//! link. The product's own code decides on epochs and cuts ([`rules`]), and what a copy's leader
//! tells its followers ([`mirrored_end_of`]).

mod copying;

use ottla_broker::mirror::rules;
use ottla_broker::replication::rules::divergence::mirrored_end_of;
use ottla_common::cluster_tree::MirroredTopic;
use ottla_common::mirror::{MirrorState, StopReason};
use ottla_metadata::image::Guarded;

use super::*;
pub(super) use copying::Copier;
use copying::SourceResponse;

/// Deliberate mistakes in mirroring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MirrorBug {
    /// A copy's leader enters its own epoch into the log, as other leaders do.
    AssignOwnEpoch,
    /// A copy's leader says nothing to a follower whose last epoch is above its own last one.
    IgnoreLaterEpoch,
    /// The leader epoch is not raised above the source's.
    NeverRaise,
    /// The source is not asked again about the copy's end after it has elected a leader.
    CheckOnce,
    /// A copy is cut although no operator has allowed it.
    CutUnasked,
    /// A leader cuts its log in the middle of its leadership.
    CutInPlace,
    /// The election that goes with a cut is not marked as unclean.
    CutCleanly,
    /// A response of the source is appended after the failover.
    CopyAfterFailover,
    /// A cluster that takes a topic over writes in the very next epoch.
    NextEpochIsOwn,
}

#[derive(Clone, Debug)]
pub(super) enum MirrorEvent {
    /// The source and the operator act.
    Tick,
    /// The source's response to a leader.
    Copied { to: usize, process: u64, response: SourceResponse },
    /// A leader's write to the tree, with the versions and the registration that guard it.
    Write {
        state: Option<PartitionState>,
        mirror: Box<MirroredTopic>,
        versions: (i32, i32),
        leader: (BrokerId, BrokerEpoch),
    },
}

/// What the operator does next.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// The other cluster, so far a standby, takes the topic over.
    Fork,
    Reverse,
    LoseSource,
    Failover,
}

pub(super) struct MirrorRun {
    bug: Option<MirrorBug>,
    source: Log,
    source_epoch: i32,
    has_source: bool,
    /// In 256ths of the source's ticks, and of its elections.
    elections: u8,
    losses: u8,
    /// With their times, the last one first.
    steps: Vec<(u64, Step)>,
    /// The topic's node; `None` while the topic is this cluster's own.
    node: Option<Guarded<Arc<MirroredTopic>>>,
    /// The values that the source has lost, and those of them that an operator has given up.
    lost: BTreeSet<u64>,
    given_up: BTreeSet<u64>,
}

pub(crate) struct MirrorWorld(ReplicationWorld);

impl Simulation for MirrorWorld {
    type Bug = MirrorBug;

    const BUGS: &'static [(&'static str, MirrorBug)] = &[
        ("own", MirrorBug::AssignOwnEpoch),
        ("own", MirrorBug::IgnoreLaterEpoch),
        ("own", MirrorBug::NeverRaise),
        ("own", MirrorBug::CheckOnce),
        ("own", MirrorBug::CutUnasked),
        ("own", MirrorBug::CutInPlace),
        ("own", MirrorBug::CutCleanly),
        ("own", MirrorBug::CopyAfterFailover),
        ("own", MirrorBug::NextEpochIsOwn),
    ];

    fn new(seed: u64, bug: Option<MirrorBug>) -> Self {
        let mut world = ReplicationWorld::new(seed, None);
        (world.damage_rates, world.accidents) = (None, None);
        let (rng, until) = (&mut world.rng, world.faults_until);
        let steps: &[Step] = match rng.u8(..6) {
            0 | 1 => &[],
            2 => &[Step::LoseSource],
            3 => &[Step::Failover],
            4 => &[Step::Fork, Step::Reverse],
            _ => &[Step::Fork, Step::Reverse, Step::Failover],
        };
        let mut times: Vec<u64> = steps.iter().map(|_| rng.u64(500..until)).collect();
        times.sort_unstable();
        let is_copy = !matches!(steps.first(), Some(Step::Fork));
        world.mirror = Some(MirrorRun {
            bug,
            source: Log::default(),
            source_epoch: rng.i32(0..30),
            has_source: is_copy,
            elections: [2, 10, 60][rng.usize(..3)],
            losses: [0, 0, 30, 120][rng.usize(..4)],
            steps: times.into_iter().zip(steps.iter().copied()).rev().collect(),
            node: is_copy.then(Guarded::default),
            lost: BTreeSet::new(),
            given_up: BTreeSet::new(),
        });
        world.after(TICK, Event::Mirror(MirrorEvent::Tick));
        Self(world)
    }

    fn run(&mut self) -> Result<(), BrokenInvariant> {
        self.0.run()?;
        self.0.check_copy()
    }

    fn trace_lines(&self) -> &[String] {
        self.0.trace_lines()
    }

    fn event_count(&self) -> u64 {
        self.0.event_count()
    }
}

impl MirrorRun {
    fn is_copying(&self) -> bool {
        self.node.as_ref().is_some_and(|node| node.value.state.is_copying())
    }

    fn source_end_of(&self, epoch: i32) -> EpochEnd {
        let mut epochs = self.source.epochs.clone();
        epochs.assign(self.source_epoch, self.source.end());
        let unknown = EpochEnd { epoch: -1, end_offset: -1 };
        epochs.end_offset_for(epoch, self.source.end()).unwrap_or(unknown)
    }
}

impl Broker {
    /// The topic's node, as this broker sees it, while the topic is being copied.
    fn copied(&self) -> Option<&Guarded<Arc<MirroredTopic>>> {
        self.image.mirrors.topics.get("t").filter(|node| node.value.state.is_copying())
    }

    pub(super) fn is_copy(&self) -> bool {
        self.copied().is_some() || self.copier.leads_copy
    }

    /// Where an epoch ends, as this leader tells its followers.
    pub(super) fn end_for_follower(&self, epoch: i32, bug: Option<MirrorBug>) -> Option<EpochEnd> {
        let log = &self.log;
        if !self.is_copy() || bug == Some(MirrorBug::IgnoreLaterEpoch) {
            return log.end_of(epoch);
        }
        let latest = Some(log.last_epoch()).filter(|latest| *latest >= 0);
        mirrored_end_of(epoch, latest, log.end(), |epoch| log.end_of(epoch))
    }
}

impl ReplicationWorld {
    pub(super) fn mirror_bug(&self) -> Option<MirrorBug> {
        self.mirror.as_ref()?.bug
    }

    /// Whether a committed record may disappear.
    pub(super) fn is_given_up(&self, value: u64) -> bool {
        self.mirror.as_ref().is_some_and(|run| run.given_up.contains(&value))
    }

    pub(super) fn has_given_up(&self) -> bool {
        self.mirror.as_ref().is_some_and(|run| !run.given_up.is_empty())
    }

    pub(super) fn show_mirror(&self, image: &mut MetadataImage) {
        let node = self.mirror.as_ref().and_then(|run| run.node.clone());
        image.mirrors.topics.extend(node.map(|node| (Arc::<str>::from("t"), node)));
    }

    /// Whether a follower may cut its log below its high watermark: after an unclean election, as
    /// in the product, and only records that were given up.
    pub(super) fn may_cut_committed(&self, at: usize, offset: i64) -> bool {
        let Broker { log, image, .. } = &self.brokers[at];
        let cut = &log.records[usize::try_from(offset).unwrap_or(0)..log.high_watermark];
        let unclean_epoch = image.topic("t").and_then(|topic| topic.partitions[0].unclean_epoch);
        unclean_epoch > cut.last().map(|record| record.epoch)
            && cut.iter().all(|record| self.is_given_up(record.value))
    }

    pub(super) fn handle_mirror(&mut self, event: MirrorEvent) {
        match event {
            MirrorEvent::Tick => {
                self.run_source();
                self.operate();
                self.after(TICK, Event::Mirror(MirrorEvent::Tick));
            }
            MirrorEvent::Copied { to, process, response } => {
                if self.brokers[to].process == process {
                    self.append_copied(to, response);
                }
            }
            MirrorEvent::Write { state, mirror, versions, leader } => {
                let node = self.mirror.as_ref().and_then(|run| run.node.as_ref());
                let registration = self.tree.registrations.get(&leader.0).map(|(epoch, _)| *epoch);
                if self.tree.has_majority
                    && Some(versions) == node.map(|node| (self.tree.version, node.node_version))
                    && registration == Some(leader.1)
                {
                    self.write_mirror(*mirror, state);
                }
            }
        }
    }

    /// Changes the topic's node and the partition's state in one transaction.
    fn write_mirror(&mut self, mirror: MirroredTopic, state: Option<PartitionState>) {
        self.trace(|| {
            let MirroredTopic { state: phase, stopped, may_cut, .. } = &mirror;
            format!("the topic is {phase}, stopped {stopped:?}, may cut {may_cut:?}: {state:?}")
        });
        let Some(run) = &mut self.mirror else { return };
        let node_version = run.node.as_ref().map_or(0, |node| node.node_version + 1);
        if !mirror.may_cut.is_empty() {
            run.given_up.clone_from(&run.lost);
        }
        run.node = Some(Guarded { value: Arc::new(mirror), node_version });
        match state {
            Some(state) => self.write_state(state),
            None => self.changed(),
        }
    }

    fn run_source(&mut self) {
        let Some(run) = self.mirror.as_mut().filter(|run| run.has_source) else { return };
        if self.now < self.faults_until && self.rng.u8(..) < run.elections {
            run.source_epoch += self.rng.i32(1..=2);
            if self.rng.u8(..) < run.losses {
                let end = run.source.records.len().saturating_sub(self.rng.usize(1..12));
                run.lost.extend(run.source.records[end..].iter().map(|record| record.value));
                run.source.truncate(end as i64);
            }
        }
        if self.now < self.faults_until + 1_000 && self.rng.u8(..3) == 0 {
            self.next_value += 1;
            run.source.append(Record { epoch: run.source_epoch, value: self.next_value });
        }
        if run.node.as_ref().is_some_and(|node| !node.value.may_cut.is_empty()) {
            run.given_up.clone_from(&run.lost);
        }
    }

    fn operate(&mut self) {
        let Some(run) = self.mirror.as_mut().filter(|_| self.tree.has_majority) else { return };
        let mut mirror = run.node.as_ref().map(|it| (*it.value).clone()).unwrap_or_default();
        let (now, epoch) = (self.now, self.tree.state.leader_epoch);
        let next_is_own = run.bug == Some(MirrorBug::NextEpochIsOwn);
        let own_epoch = |epoch: i32| if next_is_own { epoch + 1 } else { rules::own_epoch(epoch) };
        let raised = match run.steps.pop_if(|(at, _)| *at <= now).map(|(_, step)| step) {
            Some(Step::Fork) => {
                let logs = self.brokers.iter().map(|broker| &broker.log);
                let Some(log) = logs.max_by_key(|log| log.high_watermark) else { return };
                let copied = log.high_watermark.saturating_sub(self.rng.usize(..10));
                log.records[..copied].iter().for_each(|record| run.source.append(*record));
                (run.source_epoch, run.has_source) = (own_epoch(epoch), true);
                return self.trace(|| format!("the other cluster takes over at offset {copied}"));
            }
            Some(Step::Reverse) => {
                mirror.may_cut.insert(0);
                Some(epoch + 1)
            }
            Some(Step::LoseSource) => return run.has_source = false,
            Some(Step::Failover) => {
                mirror = MirroredTopic { state: MirrorState::FailedOver, ..Default::default() };
                Some(own_epoch(epoch))
            }
            None if !mirror.stopped.is_empty() && self.rng.u8(..8) == 0 => {
                mirror.may_cut.extend(std::mem::take(&mut mirror.stopped).into_keys());
                None
            }
            None => return,
        };
        if run.node.is_none() {
            // All that this cluster has written, or writes until its leader knows, is given up.
            let kept: BTreeSet<u64> = run.source.records.iter().map(|it| it.value).collect();
            run.lost.extend((1..=self.next_value).filter(|value| !kept.contains(value)));
        }
        let image = self.image();
        let state = raised.and_then(|epoch| raised_state(&image, epoch, false));
        self.write_mirror(mirror, state);
    }

    /// Notes a record that a leader writes itself although its topic has become a copy.
    pub(super) fn note_own_write(&mut self, value: u64) {
        if let Some(run) = self.mirror.as_mut().filter(|run| run.is_copying()) {
            run.lost.insert(value);
            run.given_up.insert(value);
        }
    }

    /// At the end, a copy has exactly its source's records. In any log, epochs never fall.
    fn check_copy(&self) -> Result<(), BrokenInvariant> {
        if !self.brokers.iter().all(|it| it.log.records.is_sorted_by_key(|record| record.epoch)) {
            return Err(BrokenInvariant { invariant: "epochs never fall", what: self.summary() });
        }
        let run = self.mirror.as_ref().filter(|run| run.has_source && run.is_copying());
        let leader = self.brokers.iter().find(|broker| Some(broker.id) == self.tree.state.leader);
        match run.zip(leader).filter(|(run, leader)| run.source.records != leader.log.records) {
            Some((run, _)) => Err(BrokenInvariant {
                invariant: "the copy equals its source",
                what: format!(
                    "{:?} to {}; {}",
                    run.source.epochs,
                    run.source.end(),
                    self.summary()
                ),
            }),
            None => Ok(()),
        }
    }
}

fn raised_state(image: &MetadataImage, epoch: i32, cuts: bool) -> Option<PartitionState> {
    let partition = image.topic("t")?.partition(0)?;
    let leader = partition.leader.and_then(|id| image.brokers.get(&id));
    let is_settled =
        leader.is_some_and(|leader| leader.broker_epoch.began_by(partition.state_mzxid));
    Some(rules::raised_state(partition, epoch, is_settled, cuts))
}
