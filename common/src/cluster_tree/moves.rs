//! The znodes in which the controller keeps its plans for moving replicas, so that the next
//! controller continues them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{codec, decode, encode};
use crate::types::{BrokerId, TopicId};

/// A topic's ID and a partition's number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartitionKey(pub TopicId, pub i32);

/// What a plan is for. There is at most one plan for each goal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "StoredGoal", into = "StoredGoal")]
pub enum Goal {
    /// The broker has no replicas. Each gets its new broker when its turn comes.
    Drain(BrokerId),
    /// The partitions have the replicas that the [`BalancePage`]s list.
    Balance,
    /// Healing: like a drain, for a broker that has been down for long.
    Replace(BrokerId),
    /// Healing: the broker's disks are below the limit.
    Relieve(BrokerId),
    /// Healing: the broker has its share of the replicas.
    Fill(BrokerId),
    /// Healing: each partition spans as many racks as it can.
    Spread,
}

/// Version 0.3 cannot read plans with an unknown goal, so [`Goal::Spread`] is stored as the filling
/// of [`NO_BROKER`]. A controller of that version cancels it.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredGoal {
    Drain(BrokerId),
    Balance,
    Replace(BrokerId),
    Relieve(BrokerId),
    Fill(BrokerId),
}

const NO_BROKER: BrokerId = BrokerId(-1);

impl From<Goal> for StoredGoal {
    fn from(goal: Goal) -> Self {
        match goal {
            Goal::Drain(id) => Self::Drain(id),
            Goal::Balance => Self::Balance,
            Goal::Replace(id) => Self::Replace(id),
            Goal::Relieve(id) => Self::Relieve(id),
            Goal::Fill(id) => Self::Fill(id),
            Goal::Spread => Self::Fill(NO_BROKER),
        }
    }
}

impl From<StoredGoal> for Goal {
    fn from(goal: StoredGoal) -> Self {
        match goal {
            StoredGoal::Drain(id) => Self::Drain(id),
            StoredGoal::Balance => Self::Balance,
            StoredGoal::Replace(id) => Self::Replace(id),
            StoredGoal::Relieve(id) => Self::Relieve(id),
            StoredGoal::Fill(NO_BROKER) => Self::Spread,
            StoredGoal::Fill(id) => Self::Fill(id),
        }
    }
}

impl Goal {
    /// Whether the controller makes such plans by itself.
    pub fn is_healing(self) -> bool {
        !matches!(self, Self::Drain(_) | Self::Balance)
    }

    pub fn broker(self) -> Option<BrokerId> {
        match self {
            Self::Drain(id) | Self::Replace(id) | Self::Relieve(id) | Self::Fill(id) => Some(id),
            Self::Balance | Self::Spread => None,
        }
    }

    /// The broker that is to lose all its replicas.
    pub fn emptied_broker(self) -> Option<BrokerId> {
        self.broker().filter(|_| matches!(self, Self::Drain(_) | Self::Replace(_)))
    }

    /// Such as `drain of broker 3`.
    pub fn title(self) -> String {
        match self {
            Self::Drain(id) => format!("drain of broker {id}"),
            Self::Balance => "balancing".to_owned(),
            Self::Replace(id) => format!("replacement of broker {id}"),
            Self::Relieve(id) => format!("disk relief of broker {id}"),
            Self::Fill(id) => format!("filling of broker {id}"),
            Self::Spread => "spreading over racks".to_owned(),
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {}", self.title())
    }
}

/// An amount of moving.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveWork {
    pub partitions: usize,
    pub bytes: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlanState {
    Running,
    Done,
    /// With the reason.
    Cancelled(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovePlan {
    pub goal: Goal,
    pub state: PlanState,
    /// Milliseconds since 1970.
    pub started_at_ms: i64,
    pub total: MoveWork,
    /// In place of `cluster.moves.bytes.per.second`.
    pub bytes_per_second: Option<u64>,
    /// Whether the drain has cordoned its broker. If so, it ends when the cordon is lifted.
    pub has_cordon: bool,
}

impl MovePlan {
    pub fn is_running(&self) -> bool {
        self.state == PlanState::Running
    }
}

/// A reassignment that the controller has started. It replaces one replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaMove {
    pub partition: PartitionKey,
    pub goal: Goal,
    pub from: BrokerId,
    pub to: BrokerId,
    /// The log directory of `to` that has room for the replica.
    pub log_dir: String,
    /// The partition's size at the start. The room stays reserved while no broker can measure it.
    pub bytes: i64,
    /// After the move.
    pub replicas: Vec<BrokerId>,
}

impl ReplicaMove {
    pub fn replicas_before(&self) -> Vec<BrokerId> {
        self.replicas.iter().map(|&id| if id == self.to { self.from } else { id }).collect()
    }
}

/// A move enters this node in the multi that starts its reassignment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovePlans {
    version: u32,
    /// Those that run, and the last ones that have ended. The oldest comes first.
    pub plans: Vec<MovePlan>,
    pub moves: Vec<ReplicaMove>,
    /// The racks that took replicas when the running drains began. Drains wait for them, so
    /// that a restart does not leave a partition in fewer racks.
    pub racks: BTreeSet<String>,
    /// For how long brokers with replicas have been down, as far as healing counts that.
    #[serde(default)]
    pub absent_ms: BTreeMap<BrokerId, u64>,
    /// The end of healing's pause, in milliseconds since 1970.
    #[serde(default)]
    pub paused_until_ms: Option<i64>,
}

impl Default for MovePlans {
    fn default() -> Self {
        Self {
            version: 1,
            plans: Vec::new(),
            moves: Vec::new(),
            racks: BTreeSet::new(),
            absent_ms: BTreeMap::new(),
            paused_until_ms: None,
        }
    }
}

impl MovePlans {
    pub const PATH: &str = "/cluster/moves";

    /// How many plans that have ended are kept, for the commands that wait for them.
    const ENDED_MAX: usize = 32;

    pub fn running(&self) -> impl Iterator<Item = &MovePlan> {
        self.plans.iter().filter(|plan| plan.is_running())
    }

    pub fn running_for(&self, goal: Goal) -> Option<&MovePlan> {
        self.running().find(|plan| plan.goal == goal)
    }

    pub fn is_idle(&self) -> bool {
        self.moves.is_empty() && self.running().next().is_none()
    }

    /// `None` unless healing is paused.
    pub fn pause_left_ms(&self, now_ms: i64) -> Option<u64> {
        self.paused_until_ms.filter(|until| *until > now_ms).map(|until| until.abs_diff(now_ms))
    }

    /// A broker has one throttle for all moves, so the lowest rate that a plan names applies.
    pub fn bytes_per_second(&self) -> Option<u64> {
        self.running().filter_map(|plan| plan.bytes_per_second).min()
    }

    /// Replaces the plan with the same goal.
    pub fn insert(&mut self, plan: MovePlan) {
        self.plans.retain(|other| other.goal != plan.goal);
        if self.plans.len() - self.running().count() >= Self::ENDED_MAX
            && let Some(oldest) = self.plans.iter().position(|other| !other.is_running())
        {
            self.plans.remove(oldest);
        }
        self.plans.push(plan);
    }

    /// Does nothing unless a plan for the goal runs.
    pub fn end(&mut self, goal: Goal, state: PlanState) {
        let mut plans = self.plans.iter_mut();
        if let Some(plan) = plans.find(|plan| plan.goal == goal && plan.is_running()) {
            plan.state = state;
        }
    }

    /// The next round reverts the plan's unfinished moves.
    pub fn cancel(&mut self, goal: Goal, reason: impl Into<String>) {
        self.end(goal, PlanState::Cancelled(reason.into()));
    }

    /// Cancels healing's other plans for the broker that `goal` empties. Their moves off that
    /// broker continue for `goal`, so that nothing is copied twice.
    pub fn supersede_healing(&mut self, goal: Goal) {
        let Some(id) = goal.emptied_broker() else { return };
        for other in [Goal::Replace(id), Goal::Relieve(id), Goal::Fill(id)] {
            if other != goal {
                self.cancel(other, format!("{goal} has taken its place"));
            }
        }
        for moved in self.moves.iter_mut().filter(|moved| moved.from == id) {
            if moved.goal.is_healing() && moved.goal.broker() == Some(id) {
                moved.goal = goal;
            }
        }
    }

    codec!(encode, decode);
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedPartition {
    pub partition: PartitionKey,
    pub before: Vec<BrokerId>,
    pub after: Vec<BrokerId>,
}

/// A part of the partitions that [`Goal::Balance`] changes. Pages are written before their plan,
/// never change, and are deleted when it has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalancePage {
    version: u32,
    /// That of its plan.
    pub started_at_ms: i64,
    pub partitions: Vec<PlannedPartition>,
}

impl BalancePage {
    pub const PARENT: &str = "/cluster/balance";

    /// About 200 kB.
    pub const PARTITIONS_MAX: usize = 2000;

    pub fn new(started_at_ms: i64, partitions: Vec<PlannedPartition>) -> Self {
        Self { version: 1, started_at_ms, partitions }
    }

    pub fn path(number: usize) -> String {
        format!("{}/{number}", Self::PARENT)
    }

    codec!(encode, decode);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Uuid;

    #[test]
    fn the_released_state_of_healing_is_read() {
        let stored = include_bytes!("../../../tests/released/healing-plans.json");
        let plans = MovePlans::decode(stored).unwrap();
        assert_eq!(
            Vec::from_iter(plans.plans.iter().map(|plan| plan.goal)),
            [Goal::Replace(BrokerId(4)), Goal::Relieve(BrokerId(2)), Goal::Fill(BrokerId(7))]
        );
        assert_eq!(plans.absent_ms, [(BrokerId(4), 1_800_000)].into());
        assert_eq!([8000, 9000].map(|now_ms| plans.pause_left_ms(now_ms)), [Some(1000), None]);
    }

    #[test]
    fn a_spreading_is_stored_as_a_goal_that_the_released_version_knows() {
        let stored = include_bytes!("../../../tests/released/spreading-plans.json");
        let plans = MovePlans::decode(stored).unwrap();
        assert!(plans.running_for(Goal::Spread).is_some());
        assert_eq!(plans.encode(), stored.trim_ascii_end());
    }

    #[test]
    fn released_plans_are_read() {
        let stored = include_bytes!("../../../tests/released/move-plans.json");
        let plans = MovePlans::decode(stored).unwrap();
        assert_eq!(
            Vec::from_iter(plans.running().map(|plan| plan.goal)),
            [Goal::Drain(BrokerId(3))]
        );
        assert_eq!(plans.bytes_per_second(), Some(1000));
        assert_eq!(plans.moves[0].replicas_before(), [1, 3].map(BrokerId));
        let page = BalancePage::decode(include_bytes!("../../../tests/released/balance-page.json"));
        let [before, after] = [[1, 3], [2, 1]].map(|ids| ids.map(BrokerId).to_vec());
        let planned = PlannedPartition { partition: PartitionKey(Uuid([1; 16]), 7), before, after };
        assert_eq!(page.unwrap(), BalancePage::new(5, vec![planned]));
    }
}
