//! One run: an operator's requests and random faults, then repairs, after which all plans must end.
//! Every fourth seed has one request, no faults and no repairs.

mod healing;
mod placement;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use fastrand::Rng;
use ottla_common::cluster_tree::{
    Goal, MovePlan, MovePlans, MoveWork, PartitionKey, PlanState, PlannedPartition, ReplicaMove,
};
use ottla_common::types::BrokerId;
use ottla_moves::balance;
use ottla_moves::drain::{self, NewDrain};
use ottla_moves::healing::{CrashLoops, HealingInput, Timers};
use ottla_moves::limits::MOVES_MAX;
use ottla_moves::round::{self, Round};
use ottla_moves::stalls::Stalls;
use ottla_moves::survey::MeasuredLog;

use crate::cluster::{Broker, Cluster, SHORT_PERCENT, Size, index, lasting};

const STEP_MS: u64 = 10_000;
const FAULTY_STEPS: usize = 60;
/// After this many steps without a move, a plan is stuck.
const IDLE_STEPS_MAX: usize = 30;

#[derive(Default)]
pub(crate) struct Totals {
    pub plans: usize,
    pub refusals: usize,
    pub started: usize,
    pub reverted: usize,
    /// With the survey's construction.
    pub rounds: Vec<Duration>,
    pub requests: Vec<Duration>,
}

pub(crate) struct Run<'a> {
    rng: Rng,
    has_faults: bool,
    cluster: Cluster,
    now_ms: u64,
    plans: MovePlans,
    balance: Vec<PlannedPartition>,
    stalls: Stalls,
    crash_loops: CrashLoops,
    healing: HealingInput,
    /// The moves to each broker since its last fault, or the operator's last request.
    started: BTreeMap<BrokerId, BTreeSet<PartitionKey>>,
    /// How many racks took replicas at that request.
    open_racks: usize,
    totals: &'a mut Totals,
}

impl<'a> Run<'a> {
    pub(crate) fn new(seed: u64, size: Size, totals: &'a mut Totals) -> Self {
        let mut rng = Rng::with_seed(seed);
        Self {
            cluster: Cluster::random(&mut rng, size),
            rng,
            has_faults: !seed.is_multiple_of(4),
            now_ms: 0,
            plans: MovePlans::default(),
            balance: Vec::new(),
            stalls: Stalls::default(),
            crash_loops: CrashLoops::default(),
            healing: HealingInput::default(),
            started: BTreeMap::new(),
            open_racks: 0,
            totals,
        }
    }

    pub(crate) fn play(mut self) -> anyhow::Result<()> {
        ensure!(self.step()?.reassignments.is_empty(), "replicas move without a plan");
        self.request();
        if self.has_faults {
            for _ in 0..FAULTY_STEPS {
                self.event()?;
                self.step()?;
            }
            self.repair();
        }
        let mut idle_steps = 0;
        while !self.plans.is_idle() {
            let round = self.step()?;
            idle_steps = if round.reassignments.is_empty() { idle_steps + 1 } else { 0 };
            if idle_steps > IDLE_STEPS_MAX {
                bail!("the moves do not end: {:?}, {:?}", round.progress, self.plans);
            }
        }
        let mut partitions = self.cluster.partitions.values();
        ensure!(partitions.all(|held| held.state.adding.is_empty()), "a reassignment is left over");
        Ok(())
    }

    fn any_broker(&mut self) -> BrokerId {
        BrokerId(self.rng.i32(0..self.cluster.brokers.len() as i32))
    }

    fn event(&mut self) -> anyhow::Result<()> {
        let id = self.any_broker();
        let broker = &mut self.cluster.brokers[index(id)];
        let was_up = broker.is_up;
        match self.rng.u8(..24) {
            0 | 1 => {
                broker.is_up = false;
                self.started.remove(&id);
            }
            2 | 3 => {
                let volume = self.rng.choice(&mut broker.volumes).context("no disk")?;
                volume.foreign_bytes = self.rng.i64(0..volume.total_bytes / 2);
                volume.is_disturbed = true;
                self.started.remove(&id);
            }
            4 | 5 => self.change_controller()?,
            6 | 7 => self.request(),
            8 => {
                broker.is_cordoned = false;
                self.started.clear();
            }
            9 if self.rng.u8(..4) == 0 => self.plans.cancel(Goal::Balance, "the seed says so"),
            10 if self.rng.u8(..4) == 0 => {
                broker.has_listener ^= true;
                self.started.clear();
            }
            _ => broker.is_up = true,
        }
        let brokers = &self.cluster.brokers;
        // That may also change whether most brokers have the listener.
        if brokers[index(id)].is_up != was_up {
            self.started.retain(|to, _| brokers[index(*to)].has_listener);
        }
        Ok(())
    }

    /// A new controller knows only what the tree has.
    fn change_controller(&mut self) -> anyhow::Result<()> {
        self.plans = MovePlans::decode(&self.plans.encode())?;
        (self.stalls, self.healing.timers) = (Stalls::default(), Timers::default());
        self.crash_loops = CrashLoops::default();
        Ok(())
    }

    /// Drains a broker, or adds one and balances.
    fn request(&mut self) {
        let (id, began) = (self.any_broker(), Instant::now());
        let result = if self.rng.bool() { self.drain(id) } else { self.add_and_balance(id) };
        self.totals.requests.push(began.elapsed());
        if result.is_err() {
            self.totals.refusals += 1;
            return;
        }
        self.totals.plans += 1;
        self.started.clear();
        let open = (0..).map(BrokerId).zip(&self.cluster.brokers).filter(|(id, broker)| {
            broker.is_up
                && !broker.is_cordoned
                && self.plans.running_for(Goal::Drain(*id)).is_none()
        });
        self.open_racks = self.cluster.count_racks(&Vec::from_iter(open.map(|(id, _)| id)));
    }

    fn drain(&mut self, broker: BrokerId) -> Result<(), String> {
        let has_cordon = self.cluster.brokers[index(broker)].is_up;
        let new = NewDrain { broker, bytes_per_second: None, has_cordon, now_ms: 0 };
        self.plans = drain::begin(&self.cluster.survey(), &self.plans, new)?.plans;
        self.cluster.brokers[index(broker)].is_cordoned |= has_cordon;
        Ok(())
    }

    /// Its disks have between a tenth and twice the size of the model's.
    fn add_broker_like(&mut self, id: BrokerId) {
        let mut new = self.cluster.brokers[index(id)].clone();
        for volume in &mut new.volumes {
            let tenths = self.rng.i64(1..=20);
            volume.total_bytes = volume.total_bytes / 10 * tenths;
            volume.foreign_bytes = volume.foreign_bytes / 10 * tenths;
        }
        self.cluster.brokers.push(Broker { is_up: true, is_cordoned: false, ..new });
    }

    fn add_and_balance(&mut self, like: BrokerId) -> Result<(), String> {
        self.add_broker_like(like);
        let planned = balance::plan(&self.cluster.survey(), &self.plans);
        let is_sound = !self.has_faults && self.cluster.lacked_services().is_empty();
        assert!(!is_sound || planned.is_ok(), "a sound cluster is not balanced: {planned:?}");
        self.balance = planned?.partitions;
        self.plans.insert(MovePlan {
            goal: Goal::Balance,
            state: PlanState::Running,
            started_at_ms: 0,
            total: MoveWork::default(),
            bytes_per_second: None,
            has_cordon: false,
        });
        Ok(())
    }

    /// Grows the disks, and starts the brokers with all listeners. One that is being drained stays
    /// dead, unless it has the last copy of a partition.
    fn repair(&mut self) {
        let partitions = self.cluster.partitions.values();
        let leaderless = partitions.clone().filter(|held| held.state.leader.is_none());
        let needed: BTreeSet<_> = leaderless.flat_map(|held| &held.state.isr).collect();
        let all_bytes: i64 = partitions.map(|held| held.bytes).sum();
        for (id, broker) in (0..).map(BrokerId).zip(&mut self.cluster.brokers) {
            broker.is_up |=
                needed.contains(&id) || self.plans.running_for(Goal::Drain(id)).is_none();
            broker.has_listener = true;
            broker.volumes.iter_mut().for_each(|volume| volume.total_bytes += 2 * all_bytes);
        }
    }

    fn step(&mut self) -> anyhow::Result<Round> {
        let before = self.cluster.log_bytes(lasting);
        self.cluster.step()?;
        self.check_nothing_is_deleted(&before)?;
        self.now_ms += STEP_MS;
        let began = Instant::now();
        let mut survey = self.cluster.survey();
        self.crash_loops.observe(&mut survey, self.healing.config, self.now_ms);
        self.stalls.observe(&survey, &self.plans.moves, self.now_ms);
        (self.healing.monotonic_ms, self.healing.wall_ms) =
            (self.now_ms, self.now_ms.cast_signed());
        let round = round::decide(&survey, &self.plans, &self.balance, &self.stalls, &self.healing);
        self.totals.rounds.push(began.elapsed());
        let loses_race = self.has_faults && self.rng.u8(..10) == 0;
        if !loses_race {
            self.apply(&round)?;
        }
        Ok(round)
    }

    /// Only moves add to the logs here. `before` has their sizes before they last copied.
    fn check_nothing_is_deleted(&mut self, before: &[Vec<i64>]) -> anyhow::Result<()> {
        let (used, expendable) = (self.cluster.log_bytes(lasting), self.cluster.expendable_bytes());
        let arriving =
            self.cluster.log_bytes(|held, log| held.state.adding.contains(&log.broker).into());
        for (id, broker) in self.cluster.brokers.iter_mut().enumerate() {
            for (disk, volume) in broker.volumes.iter_mut().enumerate() {
                let is_short = (used[id][disk] + volume.foreign_bytes) * 100
                    >= volume.total_bytes * SHORT_PERCENT;
                let has_grown = used[id][disk] > before[id][disk] && !volume.is_disturbed;
                ensure!(
                    !(is_short && has_grown && expendable[id][disk] > 0),
                    "a move has made disk {disk} of broker {id} delete records"
                );
                volume.is_disturbed &= arriving[id][disk] > 0;
            }
        }
        Ok(())
    }

    fn apply(&mut self, round: &Round) -> anyhow::Result<()> {
        ensure!(round.plans.moves.len() <= MOVES_MAX, "too many moves at a time");
        ensure!(self.has_faults || round.reverted.is_empty(), "reverted: {:?}", round.reverted);
        self.totals.reverted += round.reverted.len();
        // A replacement cancels a balancing for good, and may then choose the same broker.
        let is_balancing = round.plans.running_for(Goal::Balance).is_some();
        for (moved, _) in &round.reverted {
            if moved.goal == Goal::Balance && !is_balancing {
                self.started.entry(moved.to).or_default().remove(&moved.partition);
            }
        }
        let partitions = &mut self.cluster.partitions;
        for (key, replicas) in &round.reassignments {
            partitions.get_mut(key).context("no such partition")?.reassign(replicas)?;
        }
        let elected = BTreeSet::from_iter(&round.elections);
        for partition in partitions.values_mut().filter(|held| elected.contains(&held.name)) {
            partition.state.leader = Some(partition.state.replicas[0]);
        }
        let mut final_bytes = self.cluster.log_bytes(|partition, _| partition.lasting_bytes());
        let has_floor = self.cluster.has_floor();
        for moved in round.started() {
            let started = self.start(moved, &mut final_bytes[index(moved.to)], has_floor);
            started.with_context(|| format!("{moved:?}"))?;
        }
        for plan in round.plans.plans.iter().filter(|plan| plan.state == PlanState::Done) {
            let was_running = self.plans.running_for(plan.goal).is_some();
            ensure!(!was_running || self.is_reached(plan.goal), "{} ends too early", plan.goal);
        }
        (self.plans, self.healing.timers) = (round.plans.clone(), round.timers.clone());
        Ok(())
    }

    /// `final_bytes` has what the logs on the new broker's disks will take.
    fn start(
        &mut self,
        moved: &ReplicaMove,
        final_bytes: &mut [i64],
        has_floor: bool,
    ) -> anyhow::Result<()> {
        self.totals.started += 1;
        ensure!(
            self.started.entry(moved.to).or_default().insert(moved.partition),
            "it is repeated"
        );
        let racks = self.cluster.count_racks(&moved.replicas_before());
        let racks = if moved.goal.is_healing() { racks } else { racks.min(self.open_racks) };
        ensure!(self.cluster.count_racks(&moved.replicas) >= racks, "it costs a rack");
        let broker = &self.cluster.brokers[index(moved.to)];
        ensure!(broker.is_up && !broker.is_cordoned, "the broker takes no replicas");
        let running =
            moved.replicas_before().into_iter().map(|id| &self.cluster.brokers[index(id)]);
        let (with, without): (Vec<_>, Vec<_>) =
            running.filter(|it| it.is_up).partition(|it| it.has_listener);
        let is_expected =
            with.len() > without.len() || self.cluster.lacked_services().contains_key(&moved.to);
        ensure!(broker.has_listener || !is_expected, "the broker lacks the listener");
        let limit_percent = self.cluster.limit_percent(has_floor);
        let partition =
            self.cluster.partitions.get_mut(&moved.partition).context("no partition")?;
        let disk: usize = moved.log_dir.parse()?;
        partition.logs.push(MeasuredLog {
            broker: moved.to,
            disk,
            bytes: 0,
            evictable_bytes: 0,
            files: 8,
        });
        final_bytes[disk] += partition.lasting_bytes();
        let volume = &broker.volumes[disk];
        let limit = volume.total_bytes / 100 * limit_percent;
        let is_negligible = !has_floor && final_bytes[disk] <= volume.total_bytes / 1000;
        ensure!(
            is_negligible || final_bytes[disk] + volume.foreign_bytes <= limit,
            "it fills the disk"
        );
        Ok(())
    }

    fn is_reached(&self, goal: Goal) -> bool {
        let partitions = &self.cluster.partitions;
        match goal {
            // These also end when nothing more can move. `placement` checks their outcome.
            Goal::Relieve(_) | Goal::Fill(_) | Goal::Spread => true,
            Goal::Drain(id) | Goal::Replace(id) => {
                partitions.values().all(|held| !held.state.replicas.contains(&id))
            }
            Goal::Balance => (self.balance.iter())
                .all(|planned| partitions[&planned.partition].state.replicas == planned.after),
        }
    }
}
