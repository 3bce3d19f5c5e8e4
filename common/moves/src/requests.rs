//! What operators ask of the controller about moves, and its replies. Both travel as JSON in a
//! tagged field of DescribeCluster.

use std::collections::BTreeMap;

use ottla_common::cluster_tree::{Goal, MovePlan, MoveWork};
use ottla_common::healing::HealingMode;
use ottla_common::types::BrokerId;
use serde::{Deserialize, Serialize};

/// Each is safe to repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveRequest {
    Status,
    /// Also cordons the broker, if it is running.
    Drain {
        broker: BrokerId,
        bytes_per_second: Option<u64>,
    },
    /// Cancels the broker's drain, and lifts its cordon.
    Undrain {
        broker: BrokerId,
    },
    /// Changes nothing.
    PlanBalance,
    /// If a balancing is in progress, this only changes its rate.
    Balance {
        bytes_per_second: Option<u64>,
    },
    /// Cancels one plan, or all.
    Cancel {
        goal: Option<Goal>,
    },
    /// Pauses healing from now on, and cancels its plans.
    Pause {
        for_ms: u64,
    },
    Resume,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveReply {
    /// The state after the request.
    pub plans: Vec<PlanReport>,
    /// The rate that applies to them.
    pub bytes_per_second: u64,
    /// The topics that Kafka's configs throttle although no operator is reassigning them, with the
    /// lowest rate.
    pub leftover_throttles: BTreeMap<String, u64>,
    pub healing: HealingReport,
    /// Only in the reply that has planned it.
    pub balance: Option<BalanceSummary>,
    /// Why the cluster's state does not allow the request. Nothing was changed.
    pub refusal: Option<String>,
    pub warning: Option<String>,
}

impl MoveReply {
    pub fn plan(&self, goal: Goal) -> Option<&PlanReport> {
        self.plans.iter().find(|report| report.plan.goal == goal)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PlanReport {
    pub plan: MovePlan,
    /// Its moves in progress. A cancelled plan has some until they are reverted.
    pub moving: usize,
    /// Of a running plan, once this controller has measured it.
    pub progress: Option<PlanProgress>,
    /// Why the controller's rounds keep failing.
    pub failure: Option<String>,
}

impl PlanReport {
    /// Of a running plan; at most this much, until it is measured.
    pub fn left(&self) -> MoveWork {
        self.progress.as_ref().map_or(self.plan.total, |progress| progress.left)
    }

    pub fn obstacles(&self) -> &[String] {
        match (&self.failure, &self.progress) {
            (None, Some(progress)) => &progress.obstacles,
            (failure, _) => failure.as_slice(),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanProgress {
    pub left: MoveWork,
    /// How many of these partitions are of unknown size, and so not in the bytes.
    pub unmeasured: usize,
    /// Why some of that cannot move now.
    pub obstacles: Vec<String>,
}

/// The state of healing, besides its plans.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HealingReport {
    pub mode: HealingMode,
    pub pause_left_ms: Option<u64>,
    /// `None` until the controller has checked the cluster with its present brokers and configs.
    pub check: Option<HealingCheck>,
    /// Why the checks keep failing.
    pub failure: Option<String>,
}

impl HealingReport {
    /// The proposals, unless healing is paused or suspended.
    pub fn due_proposals(&self) -> impl Iterator<Item = &Proposal> {
        let is_held =
            |check: &HealingCheck| self.pause_left_ms.is_some() || check.suspension.is_some();
        self.check.iter().filter(move |check| !is_held(check)).flat_map(|check| &check.proposals)
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HealingCheck {
    /// Why the state of the cluster lets no moves start.
    pub suspension: Option<String>,
    pub proposals: Vec<Proposal>,
    /// What is not due yet, or is no case for healing.
    pub notes: Vec<String>,
}

/// A goal that is due and has no plan, because healing may not act or nothing can move.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Proposal {
    pub goal: Goal,
    pub can_start: bool,
    pub progress: PlanProgress,
}

/// What balancing a cluster changes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BalanceSummary {
    pub brokers: BTreeMap<i32, BrokerShare>,
    /// Only those whose replicas change, or their order.
    pub partitions: Vec<NewReplicas>,
    /// How many replicas the plan copies.
    pub moves: usize,
    pub moved_bytes: i64,
    pub leader_changes: usize,
    /// The figures of the disks that keep brokers from getting their share.
    pub lack_of_room: Option<String>,
    /// Whether another plan could even out the bytes further.
    #[serde(default)]
    pub leaves_uneven_bytes: bool,
    /// The running brokers that get no replicas.
    #[serde(default)]
    pub cordoned: Vec<BrokerId>,
}

impl BalanceSummary {
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty() && self.leader_changes == 0
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NewReplicas {
    pub topic: String,
    pub partition: i32,
    pub replicas: Vec<BrokerId>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BrokerShare {
    pub rack: Option<String>,
    pub before: Share,
    pub after: Share,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    pub replicas: usize,
    pub leaders: usize,
    pub bytes: i64,
}
