//! What is left of the running plans. `drain`, `balance` and `healing` fill the queue in each
//! round, and `round` starts as much of it as the limits allow.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::cluster_tree::{Goal, MovePlans, MoveWork, PartitionKey, ReplicaMove};
use ottla_common::types::BrokerId;

use crate::load::Loads;
use crate::obstacles::{Obstacle, Obstacles};
use crate::requests::PlanProgress;
use crate::survey::{Disk, SurveyedPartition};

/// A move that could start now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadyMove<'a> {
    pub goal: Goal,
    pub partition: &'a SurveyedPartition,
    pub from: BrokerId,
    pub to: BrokerId,
    pub disk: &'a Disk,
}

impl ReadyMove<'_> {
    pub(crate) fn started(self) -> ReplicaMove {
        let Self { goal, partition, from, to, disk } = self;
        let replicas = partition.replicas.iter().map(|&id| if id == from { to } else { id });
        let (replicas, log_dir) = (replicas.collect(), disk.log_dir.clone());
        let bytes = partition.bytes.unwrap_or(0);
        ReplicaMove { partition: partition.key, goal, from, to, log_dir, bytes, replicas }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Remainder<'a> {
    /// Includes the moves in progress.
    pub work: MoveWork,
    pub unmeasured: usize,
    pub obstacles: Obstacles<'a>,
    /// The partitions that will be in fewer racks.
    pub losing_rack: Vec<&'a SurveyedPartition>,
}

impl Remainder<'_> {
    pub(crate) fn add(&mut self, partition: &SurveyedPartition, bytes: i64) {
        self.work.partitions += 1;
        self.work.bytes += bytes;
        self.unmeasured += usize::from(partition.bytes.is_none());
    }

    pub(crate) fn progress(&self, loads: &Loads<'_>) -> PlanProgress {
        let obstacles = self.obstacles.texts(loads);
        PlanProgress { left: self.work, unmeasured: self.unmeasured, obstacles }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Queue<'a> {
    /// The most urgent first. All of them fit together.
    pub ready: Vec<ReadyMove<'a>>,
    /// Partitions that only need their replicas in this order.
    pub reorders: Vec<(PartitionKey, Vec<BrokerId>)>,
    remainders: BTreeMap<Goal, Remainder<'a>>,
    /// The partitions with a move that is in progress or ready. Each has one at a time.
    taken: BTreeSet<PartitionKey>,
}

impl<'a> Queue<'a> {
    pub(crate) fn new(plans: &MovePlans) -> Self {
        Self { taken: plans.moves.iter().map(|moved| moved.partition).collect(), ..Self::default() }
    }

    pub(crate) fn of(&mut self, goal: Goal) -> &mut Remainder<'a> {
        self.remainders.entry(goal).or_default()
    }

    pub(crate) fn is_taken(&self, partition: &SurveyedPartition) -> bool {
        self.taken.contains(&partition.key)
    }

    pub(crate) fn lacking_room(&self) -> BTreeSet<PartitionKey> {
        let held = self.remainders.values().flat_map(|each| each.obstacles.lacking_room());
        held.map(|partition| partition.key).collect()
    }

    /// Keeps further moves away from these partitions.
    pub(crate) fn exclude(&mut self, partitions: impl Iterator<Item = PartitionKey>) {
        self.taken.extend(partitions);
    }

    /// Adds a move that has room, unless its partition cannot move now.
    pub(crate) fn offer(&mut self, offered: ReadyMove<'a>) {
        let ReadyMove { goal, partition, from, .. } = offered;
        if self.is_taken(partition) && partition.leader.is_some() {
            return;
        }
        // A reassignment to a broker that has died never ends, so an operator's drain redirects it.
        let redirects = !goal.is_healing()
            && partition.adding.contains(&from)
            && !partition.complete.contains(&from);
        match obstacle_of(partition).filter(|found| !(redirects && *found == Obstacle::Reassigning))
        {
            Some(obstacle) => self.of(goal).obstacles.add(obstacle, partition),
            None => {
                self.taken.insert(partition.key);
                self.ready.push(offered);
            }
        }
    }

    /// Lets reliefs pass all moves but those that rescue a last copy. They are short, and their
    /// disks could fill up during a long drain.
    pub(crate) fn put_reliefs_first(&mut self) {
        self.ready.sort_by_key(|ReadyMove { goal, partition, .. }| {
            let is_last_copy = partition.complete.len() <= 1 && partition.replicas.len() > 1;
            (!is_last_copy, !matches!(goal, Goal::Relieve(_)))
        });
    }

    /// Why a relief, a spreading or a filling has to choose another replica. The old log would stay
    /// on its disk as long as one of the other replicas is behind. A replica that is behind itself
    /// moves all the same, since the partition gains a copy.
    pub(crate) fn obstacle_to_healing(
        &self,
        partition: &SurveyedPartition,
        from: BrokerId,
    ) -> Option<Obstacle> {
        let is_behind = |id: &BrokerId| !partition.complete.contains(id);
        let waits = !is_behind(&from) && partition.replicas.iter().any(is_behind);
        obstacle_of(partition)
            .or_else(|| self.is_taken(partition).then_some(Obstacle::Reassigning))
            .or_else(|| waits.then_some(Obstacle::OutOfSync))
    }
}

pub(crate) fn obstacle_of(partition: &SurveyedPartition) -> Option<Obstacle> {
    if !partition.is_writable {
        Some(Obstacle::Flawed)
    } else if partition.leader.is_none() {
        Some(Obstacle::NoLeader)
    } else if partition.bytes.is_none() {
        Some(Obstacle::Unmeasured)
    } else {
        partition.is_reassigning().then_some(Obstacle::Reassigning)
    }
}
