//! Drains, balances and heals brokers. Every broker has a mover, and only the controller's acts.
//!
//! Operators' `requests` store plans in the tree. While one runs, and for each of healing's
//! `checks`, a round takes a `survey` of the cluster, lets `ottla_moves` decide, and has the
//! `store` write the result. The moves are ordinary reassignments, which the controller's own loop
//! completes. That loop never waits for the mover, whose surveys may wait for a dead broker.

mod checks;
mod leftovers;
mod requests;
mod store;
mod survey;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::monotonic_ms;
use ottla_common::cluster_tree::{Goal, MovePlans, PlanState, PlannedPartition};
use ottla_common::coordination::client::Client;
use ottla_common::healing::HealingMode;
use ottla_common::shutdown::Shutdown;
use ottla_common::tasks;
use ottla_metadata::dynamic_config::DynamicConfig;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::watcher::{ImageHandle, Newest};
use ottla_moves::healing::{CrashLoops, HealingInput, Timers};
use ottla_moves::requests::{HealingCheck, PlanProgress};
use ottla_moves::round::{self, Round};
use ottla_moves::stalls::Stalls;
use ottla_moves::survey::Survey;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use self::checks::{Checks, Triggers, has_one_broker};
use self::store::{PlanStore, plans_of};
use self::survey::Surveyor;
use crate::admin::partition_admin::{ElectionType, PerPartition};
use crate::admin::{AdminError, ClusterAdmin};
use crate::metrics::Counter;
use crate::peers::{Peers, Purpose};

/// The pause after a round is as long as the round, within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// How long the next round waits for a change of the metadata.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// The same while the plans can only wait, since a survey asks for the size of every replica.
const WAITING_INTERVAL: Duration = Duration::from_secs(5);

/// A few rounds in a row may lose their races.
const FAILURES_MAX: u32 = 10;

pub(crate) struct Mover {
    store: PlanStore,
    surveyor: Surveyor,
    admin: Arc<ClusterAdmin>,
    dynamic: DynamicConfig,
    /// Held during a round, and during a request that changes the plans.
    memory: tokio::sync::Mutex<Memory>,
    /// Held while a balancing is planned only to be shown.
    previewing: tokio::sync::Mutex<()>,
    /// Set after [`FAILURES_MAX`] rounds in a row have failed.
    failure: parking_lot::Mutex<Option<String>>,
    /// From the last round.
    progress: parking_lot::Mutex<BTreeMap<Goal, PlanProgress>>,
    checks: Checks,
    pub started: Counter,
    pub reverted: Counter,
}

/// What one round leaves to the next.
#[derive(Default)]
struct Memory {
    stalls: Stalls,
    crash_loops: CrashLoops,
    timers: Timers,
    /// The start of the balancing whose partitions are in `balance`.
    balance_of: Option<i64>,
    balance: Vec<PlannedPartition>,
    /// Whether the tree is known to have no pages of a balancing.
    is_tree_clean: bool,
}

impl Mover {
    pub(crate) fn new(
        client: &Client,
        newest: &ImageHandle<Newest>,
        dynamic: &DynamicConfig,
        admin: &Arc<ClusterAdmin>,
        peers: &Peers,
    ) -> Arc<Self> {
        let config = dynamic.started_with().clone();
        Arc::new(Self {
            store: PlanStore { client: client.clone(), newest: newest.clone(), config },
            surveyor: Surveyor::new(peers.for_purpose(Purpose::Mover), admin, dynamic),
            admin: admin.clone(),
            dynamic: dynamic.clone(),
            memory: tokio::sync::Mutex::default(),
            previewing: tokio::sync::Mutex::default(),
            failure: parking_lot::Mutex::default(),
            progress: parking_lot::Mutex::default(),
            checks: Checks::default(),
            started: Counter::default(),
            reverted: Counter::default(),
        })
    }

    pub(crate) fn newest_image(&self) -> Arc<MetadataImage> {
        self.store.newest.load()
    }

    pub(crate) async fn run(self: Arc<Self>, shutdown: Shutdown) {
        shutdown.run_until_stopped(self.keep_moving()).await;
    }

    async fn keep_moving(&self) {
        let mut failures = 0_u32;
        loop {
            let mut changed = self.store.newest.changed();
            let began = Instant::now();
            let result = self.round().await;
            failures = if result.is_ok() { 0 } else { failures.saturating_add(1) };
            let failure = result.as_ref().err().filter(|_| failures >= FAILURES_MAX);
            let failure =
                failure.map(|error| format!("the controller cannot plan moves ({error})"));
            if let Some(failure) = failure.as_ref().filter(|_| failures == FAILURES_MAX) {
                warn!("{failure}; retrying");
            }
            *self.failure.lock() = failure;
            sleep(began.elapsed().clamp(PAUSE_MIN, PAUSE_MAX)).await;
            if let Ok(Err(_)) = timeout(result.unwrap_or(ROUND_INTERVAL), changed.changed()).await {
                return;
            }
        }
    }

    /// Returns when the next round is due, unless the metadata changes before.
    async fn round(&self) -> Result<Duration, AdminError> {
        let memory = &mut *self.memory.lock().await;
        let Ok(image) = self.store.image_as_controller() else {
            *memory = Memory::default();
            self.progress.lock().clear();
            self.checks.forget();
            return Ok(Duration::MAX);
        };
        let plans = self.with_balance(&image, memory).await?;
        let (config, wall_ms) = (self.dynamic.at(&image).config.healing, self.admin.time_ms());
        let (stored, triggers) = (plans_of(&image), Triggers::of(&image, wall_ms));
        let pause_left = stored.pause_left_ms(wall_ms).map_or(Duration::MAX, Duration::from_millis);
        let interval = Duration::from_millis(config.check_interval_ms()).min(pause_left);
        if stored.moves.is_empty() && stored.running().all(|plan| plan.goal.is_healing()) {
            memory.stalls = Stalls::default();
            if let Some(left) = self.checks.time_to_next(&triggers) {
                return Ok(left.min(interval));
            }
            let has_no_state = stored.is_idle() && stored.absent_ms.is_empty();
            if has_no_state && (config.mode == HealingMode::Off || has_one_broker(&image)) {
                memory.timers = Timers::default();
                self.checks.record(triggers, config, HealingCheck::default());
                return Ok(interval);
            }
        }
        let mut survey = self.surveyor.survey(&image).await?;
        let (suspension, timers) = (triggers.suspension.clone(), memory.timers.clone());
        let input =
            HealingInput { config, suspension, monotonic_ms: monotonic_ms(), wall_ms, timers };
        memory.crash_loops.observe(&mut survey, config, input.monotonic_ms);
        memory.stalls.observe(&survey, &plans.moves, input.monotonic_ms);
        let round = tasks::block_in_place(|| {
            round::decide(&survey, &plans, &memory.balance, &memory.stalls, &input)
        });
        // The survey may have waited for the coordinators, or for a broker that has since gone.
        if Triggers::of(&self.newest_image(), wall_ms) != triggers {
            return Ok(Duration::ZERO);
        }
        self.note_progress(&round);
        let ops = self.store.reassignment_ops(&image, &round.reassignments)?;
        self.store.write(&image, &round.plans, ops).await?;
        log_moves(&survey, &round);
        self.started.add(round.started().count() as u64);
        self.reverted.add(round.reverted.len() as u64);
        log_plans(&stored, &round.plans);
        memory.timers = round.timers;
        if round.reverted.is_empty() {
            self.checks.record(triggers, config, round.healing);
        } else {
            // This check has taken the reverted moves for somebody else's reassignments.
            self.checks.make_due();
        }
        if !round.elections.is_empty() {
            let mut asked = PerPartition::new();
            for name in round.elections {
                asked.entry(name.topic).or_default().insert(name.partition, ());
            }
            // The next round repeats those that fail.
            self.admin.elect_leaders(ElectionType::Preferred, asked).await;
        }
        Ok(interval.min(if round.plans.moves.is_empty() {
            WAITING_INTERVAL
        } else {
            ROUND_INTERVAL
        }))
    }

    /// Reads the pages of a balancing that runs, or deletes those of one that has ended. Returns
    /// the plans, without a balancing whose pages are lost.
    async fn with_balance(
        &self,
        image: &MetadataImage,
        memory: &mut Memory,
    ) -> Result<Arc<MovePlans>, AdminError> {
        let mut plans = plans_of(image);
        let Some(plan) = plans.running_for(Goal::Balance) else {
            if !memory.is_tree_clean {
                (memory.balance_of, memory.balance) = (None, Vec::new());
                self.store.delete_pages(image).await?;
                memory.is_tree_clean = true;
            }
            return Ok(plans);
        };
        memory.is_tree_clean = false;
        if memory.balance_of != Some(plan.started_at_ms) {
            memory.balance = self.store.read_pages(plan.started_at_ms).await?;
            memory.balance_of = Some(plan.started_at_ms);
        }
        if memory.balance.len() != plan.total.partitions {
            let reason = "the coordinators have lost a part of the plan";
            Arc::make_mut(&mut plans).cancel(Goal::Balance, reason);
        }
        Ok(plans)
    }

    /// Warns when a plan meets more obstacles than before. Their figures change with every round.
    fn note_progress(&self, round: &Round) {
        let before = std::mem::replace(&mut *self.progress.lock(), round.progress.clone());
        for (goal, progress) in &round.progress {
            let known = before.get(goal).map_or(0, |before| before.obstacles.len());
            if progress.obstacles.len() > known {
                progress.obstacles.iter().for_each(|obstacle| warn!("{goal} waits: {obstacle}"));
            }
        }
    }
}

fn log_moves(survey: &Survey, round: &Round) {
    let name = |key| survey.partition(key).map(|found| found.name.to_string()).unwrap_or_default();
    for moved in round.started() {
        let (partition, from, to) = (name(moved.partition), moved.from.0, moved.to.0);
        info!(%partition, from, to, "moving a replica");
    }
    for (moved, reason) in &round.reverted {
        let (partition, from, to) = (name(moved.partition), moved.from.0, moved.to.0);
        info!(%partition, from, to, "reverted the move of a replica: {reason}");
    }
}

/// Logs the plans and pauses that have begun or ended.
fn log_plans(before: &MovePlans, after: &MovePlans) {
    match after.paused_until_ms {
        same if same == before.paused_until_ms => {}
        Some(until_ms) => info!(until_ms, "healing is paused"),
        None => info!("the pause of healing has ended"),
    }
    for plan in &after.plans {
        let (goal, total) = (plan.goal, plan.total);
        match (&plan.state, before.running_for(goal)) {
            (PlanState::Running, None) => {
                info!(partitions = total.partitions, bytes = total.bytes, "{goal} has begun");
            }
            (PlanState::Done, Some(_)) => info!("{goal} is complete"),
            (PlanState::Cancelled(reason), Some(_)) => info!("{goal} was cancelled: {reason}"),
            _ => {}
        }
    }
}
