//! When healing checks the cluster, and what it has found. A check needs a survey, so most changes
//! of the metadata do not cause one.

use std::time::Duration;

use ottla_common::cluster_tree::Goal;
use ottla_common::healing::{HealingConfig, HealingMode};
use ottla_common::types::{BrokerEpoch, BrokerId};
use ottla_metadata::image::MetadataImage;
use ottla_moves::requests::HealingCheck;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use super::store::plans_of;

/// How long a request waits for the check that a change has made due.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// A check that is this late has failed or hangs, and the last result is no longer shown.
const LATENESS_MAX: Duration = Duration::from_secs(15);

/// The facts whose change makes a check due at once.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Triggers {
    /// Those that are not shutting down.
    brokers: Vec<(BrokerId, BrokerEpoch)>,
    /// Of the brokers' configs, which hold the settings and the cordons.
    config_versions: Vec<i32>,
    /// Those of the running plans.
    goals: Vec<Goal>,
    is_paused: bool,
    pub suspension: Option<String>,
}

impl Triggers {
    pub(super) fn of(image: &MetadataImage, wall_ms: i64) -> Self {
        let plans = plans_of(image);
        let staying = image.brokers.values().filter(|broker| !broker.shutting_down);

        Self {
            brokers: staying.map(|broker| (broker.id, broker.broker_epoch)).collect(),
            config_versions: image.broker_configs.values().map(|held| held.node_version).collect(),
            goals: plans.running().map(|plan| plan.goal).collect(),
            is_paused: plans.pause_left_ms(wall_ms).is_some(),
            suspension: suspension(image),
        }
    }
}

fn suspension(image: &MetadataImage) -> Option<String> {
    if let Some(id) = image.brokers_ignoring_moves.get_min() {
        return Some(format!("broker {id} is of an earlier version; finish the upgrade"));
    }
    // Restores and adoptions count as such flaws, which come first.
    let flaw = image.flaws.sentences().next().filter(|_| image.flaws.affect_all())?;
    Some(format!("the znode {flaw}"))
}

/// Whether there is no second broker, running or with replicas, and so nothing to survey.
pub(super) fn has_one_broker(image: &MetadataImage) -> bool {
    let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    image.brokers.len() == 1
        && partitions.all(|placed| placed.replicas.iter().all(|id| image.brokers.contains_key(id)))
}

struct LastCheck {
    triggers: Triggers,
    next_at: Instant,
    result: HealingCheck,
}

#[derive(Default)]
pub(super) struct Checks {
    last: watch::Sender<Option<LastCheck>>,
}

impl Checks {
    /// `None` if a check is due.
    pub(super) fn time_to_next(&self, triggers: &Triggers) -> Option<Duration> {
        let last = self.last.borrow();
        let next_at = last.as_ref().filter(|last| last.triggers == *triggers)?.next_at;
        Some(next_at.saturating_duration_since(Instant::now())).filter(|left| !left.is_zero())
    }

    pub(super) fn make_due(&self) {
        self.last
            .send_modify(|last| last.iter_mut().for_each(|last| last.next_at = Instant::now()));
    }

    pub(super) fn forget(&self) {
        self.last.send_replace(None);
    }

    pub(super) fn record(&self, triggers: Triggers, config: HealingConfig, result: HealingCheck) {
        let before = self.last.borrow().as_ref().map(|last| last.result.clone());
        if !triggers.is_paused {
            log_news(config.mode, &before.unwrap_or_default(), &result);
        }
        let next_at = Instant::now() + Duration::from_millis(config.check_interval_ms());
        self.last.send_replace(Some(LastCheck { triggers, next_at, result }));
    }

    /// Waits a moment for a check of the present state.
    pub(super) async fn wait_for(&self, triggers: impl Fn() -> Triggers) {
        let mut checks = self.last.subscribe();
        let checked =
            checks.wait_for(|last| last.as_ref().is_some_and(|last| last.triggers == triggers()));
        drop(timeout(CHECK_TIMEOUT, checked).await);
    }

    pub(super) fn result(&self, triggers: &Triggers) -> Option<HealingCheck> {
        let is_current =
            |last: &&LastCheck| last.triggers == *triggers && last.next_at.elapsed() < LATENESS_MAX;
        self.last.borrow().as_ref().filter(is_current).map(|last| last.result.clone())
    }
}

/// Logs each state once. The figures in its text change with every check.
fn log_news(mode: HealingMode, before: &HealingCheck, after: &HealingCheck) {
    if let Some(reason) = &after.suspension {
        if mode == HealingMode::On && before.suspension.is_none() {
            info!("healing starts no moves: {reason}");
        }
        return;
    }
    for proposal in &after.proposals {
        let (goal, can_start) = (proposal.goal, proposal.can_start);
        let mut known = before.proposals.iter().filter(|_| before.suspension.is_none());
        if known.any(|old| old.goal == goal && old.can_start == can_start) {
            continue;
        }
        if can_start {
            info!("with cluster.healing=on, {goal} would begin");
        } else if mode == HealingMode::On {
            warn!("{goal} cannot begin: {}", proposal.progress.obstacles.join("; "));
        }
    }
}
