//! One round of the controller: from a survey and the stored plans to the reassignments that start
//! or are reverted now.
//!
//! A round never removes a replica that has all committed records. It adds a new one, and the
//! controller completes the reassignment once that is in sync.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::cluster_tree::{
    Goal, MovePlans, PartitionKey, PlanState, PlannedPartition, ReplicaMove,
};
use ottla_common::quantities::count_of;
use ottla_common::types::{BrokerId, TopicId, TopicPartition};

use crate::healing::{self, Healing, HealingInput, Timers};
use crate::limits::{
    MOVES_MAX, MOVES_PER_BROKER_MAX, MOVES_PER_BROKER_MIN, STALL_BYTES, STALL_MS, WINDOW_BYTES_MAX,
    WRITTEN_PARTITIONS_MAX,
};
use crate::load::Loads;
use crate::obstacles::Obstacle;
use crate::queue::Queue;
use crate::requests::{HealingCheck, PlanProgress};
use crate::stalls::Stalls;
use crate::survey::{Survey, SurveyedPartition};
use crate::{balance, drain};

/// `plans` and `reassignments` must be written atomically.
#[derive(Debug, Default)]
pub struct Round {
    pub plans: MovePlans,
    /// The replicas that partitions are to have.
    pub reassignments: BTreeMap<PartitionKey, Vec<BrokerId>>,
    /// The moves that some of these reassignments revert, each with the reason.
    pub reverted: Vec<(ReplicaMove, &'static str)>,
    /// The partitions whose preferred leaders are to be elected.
    pub elections: Vec<TopicPartition>,
    pub progress: BTreeMap<Goal, PlanProgress>,
    pub healing: HealingCheck,
    /// For the next round, if this one is written.
    pub timers: Timers,
}

impl Round {
    pub fn started(&self) -> impl Iterator<Item = &ReplicaMove> {
        self.plans.moves.iter().filter(|moved| self.reassignments.contains_key(&moved.partition))
    }
}

/// `balance` has the partitions of [`Goal::Balance`], if that runs.
pub fn decide(
    survey: &Survey,
    plans: &MovePlans,
    balance: &[PlannedPartition],
    stalls: &Stalls,
    input: &HealingInput,
) -> Round {
    let round = Round { plans: plans.clone(), ..Round::default() };
    let mut decision = Decision { survey, stalls, round, topics: BTreeSet::new(), written: 0 };
    decision.note_changes(input.wall_ms);
    let mut healing = Healing::review(survey, input, &mut decision.round.plans);
    let replaced = healing.replaced_brokers(&decision.round.plans);
    let mut loads = Loads::new(survey, &decision.round.plans.moves);
    let mut in_progress = Queue::new(&decision.round.plans);
    let mut emptied = drain::drained_brokers(&decision.round.plans);
    emptied.extend(replaced.iter().filter(|_| healing.is_active));
    decision.review_moves(&emptied, &mut loads, &mut in_progress);
    let plans = &decision.round.plans;
    let balance = plans.running_for(Goal::Balance).map_or(&[][..], |_| balance);
    let enqueue = |replaced: &BTreeSet<BrokerId>| {
        let (mut planned, mut queue) = (loads.clone(), in_progress.clone());
        drain::enqueue(survey, plans, replaced, &mut planned, &mut queue);
        let elsewhere = balance::enqueue(survey, balance, &mut planned, &mut queue);
        (planned, queue, elsewhere)
    };
    let (mut planned, mut queue, elsewhere) = enqueue(&replaced);
    // Moves that are only proposed must take neither room nor partitions from an operator's plans.
    let mut without_healing = (!healing.is_active)
        .then(|| if replaced.is_empty() { queue.clone() } else { enqueue(&BTreeSet::new()).1 });
    healing.enqueue(plans, balance, &mut planned, &mut queue);
    healing.begin(&mut decision.round.plans, &mut queue, &loads);
    queue.ready.retain(|ready| decision.round.plans.running_for(ready.goal).is_some());
    if decision.round.plans.running_for(Goal::Balance).is_none() {
        queue.reorders.clear();
    }
    decision.start_moves(without_healing.as_ref().unwrap_or(&queue));
    let goals: Vec<Goal> = decision.round.plans.running().map(|plan| plan.goal).collect();
    for goal in goals {
        let queue = without_healing.as_mut().filter(|_| !goal.is_healing()).unwrap_or(&mut queue);
        let progress = queue.of(goal).progress(&loads);
        match goal {
            _ if progress.left.partitions > 0 || !progress.obstacles.is_empty() => {}
            Goal::Balance => decision.finish_balance(elsewhere),
            _ => decision.round.plans.end(goal, PlanState::Done),
        }
        decision.round.progress.insert(goal, progress);
    }
    Round { healing: healing.check, timers: healing.timers, ..decision.round }
}

struct Decision<'a> {
    survey: &'a Survey,
    stalls: &'a Stalls,
    round: Round,
    /// The topics of the round's reassignments.
    topics: BTreeSet<TopicId>,
    /// The number of their partitions.
    written: usize,
}

impl<'a> Decision<'a> {
    /// Forgets the moves that have ended, and cancels the plans that an operator has overruled
    /// through Kafka's APIs.
    fn note_changes(&mut self, wall_ms: i64) {
        let plans = &mut self.round.plans;
        for moved in std::mem::take(&mut plans.moves) {
            let Some(partition) = self.survey.partition(moved.partition) else { continue };
            let replicas = &partition.replicas;
            if *replicas == moved.replicas && partition.adding.contains(&moved.to) {
                plans.moves.push(moved);
            } else if !partition.is_reassigning()
                && replicas.contains(&moved.from)
                && !replicas.contains(&moved.to)
            {
                let reason = format!("somebody cancelled the reassignment of {}", partition.name);
                healing::overrule(plans, moved.goal, &reason, wall_ms);
            }
        }
        for id in drain::drained_brokers(plans) {
            let had_cordon = plans.running_for(Goal::Drain(id)).is_some_and(|plan| plan.has_cordon);
            if had_cordon && self.survey.brokers.get(&id).is_some_and(|broker| !broker.is_cordoned)
            {
                let reason = "the broker accepts new replicas again";
                healing::overrule(plans, Goal::Drain(id), reason, wall_ms);
            }
        }
    }

    /// Reverts the moves that should not continue, the newest first, and notes what holds up the
    /// others.
    fn review_moves(
        &mut self,
        emptied: &BTreeSet<BrokerId>,
        loads: &mut Loads<'_>,
        queue: &mut Queue<'a>,
    ) {
        for moved in std::mem::take(&mut self.round.plans.moves).into_iter().rev() {
            let Some(partition) = self.survey.partition(moved.partition) else { continue };
            let is_up = loads.can_receive(&moved, partition);
            let is_stalled = self.is_stalled(&moved);
            // No filling or relief takes such a partition again.
            let is_lost = |id: &BrokerId| emptied.contains(id) && !partition.complete.contains(id);
            let reason = if !is_dispensable(partition, moved.to) {
                None
            } else if self.round.plans.running_for(moved.goal).is_none() {
                Some("its plan was cancelled")
            } else if emptied.contains(&moved.to) {
                Some("the new broker is being drained or replaced")
            } else if self.survey.broker(moved.to).lacked_service.is_some() {
                Some("the new broker lacks a listener or the bucket")
            } else if !is_up && self.stalls.idle_ms(&moved) >= STALL_MS {
                Some("the new broker or its disk is not available")
            } else if is_stalled
                && matches!(moved.goal, Goal::Fill(_) | Goal::Relieve(_) | Goal::Spread)
                && moved.replicas_before().iter().any(is_lost)
            {
                Some("it is stalled, and holds up a drain or a replacement")
            } else {
                loads.shed(&moved, partition).then_some("the new disk has no room any more")
            };
            if let Some(reason) = reason
                && self.reassign(moved.partition, moved.replicas_before())
            {
                self.round.reverted.push((moved, reason));
                continue;
            }
            let obstacles = &mut queue.of(moved.goal).obstacles;
            if partition.leader.is_none() {
                obstacles.add(Obstacle::NoLeader, partition);
            } else if !is_up {
                obstacles.add(Obstacle::Unavailable(moved.to), partition);
            } else if is_stalled && partition.complete.contains(&moved.to) {
                obstacles.add(Obstacle::Unfinished, partition);
            } else if is_stalled {
                obstacles.add(Obstacle::Stalled(moved.to), partition);
                loads.brokers.entry(moved.to).and_modify(|load| load.has_stall = true);
            }
            self.round.plans.moves.push(moved);
        }
        self.round.plans.moves.reverse();
    }

    fn bytes_per_second(&self) -> u64 {
        self.round.plans.bytes_per_second().unwrap_or(self.survey.limits.bytes_per_second).max(1)
    }

    fn is_stalled(&self, moved: &ReplicaMove) -> bool {
        self.stalls.idle_ms(moved) >= STALL_MS.max(STALL_BYTES * 1000 / self.bytes_per_second())
    }

    /// Stalled moves weigh as little as possible, so that they do not hold up the others.
    fn start_moves(&mut self, queue: &Queue<'_>) {
        let rate = self.bytes_per_second();
        let window =
            i64::try_from(rate).unwrap_or(i64::MAX).clamp(MOVES_PER_BROKER_MAX, WINDOW_BYTES_MAX);
        let least = (window - 1) / MOVES_PER_BROKER_MAX + 1;
        let weight = |partition: &SurveyedPartition| {
            partition.bytes.unwrap_or(window).clamp(least, window / MOVES_PER_BROKER_MIN)
        };
        let mut weights: BTreeMap<BrokerId, i64> = BTreeMap::new();
        for moved in &self.round.plans.moves {
            let partition =
                self.survey.partition(moved.partition).filter(|_| !self.is_stalled(moved));
            *weights.entry(moved.to).or_default() += partition.map_or(least, weight);
        }
        for ready in &queue.ready {
            // A move that has to wait counts too: less urgent ones must not keep taking its place.
            let total = weights.entry(ready.to).or_default();
            *total += weight(ready.partition);
            if *total <= window && self.round.plans.moves.len() < MOVES_MAX {
                let moved = ready.started();
                if self.reassign(moved.partition, moved.replicas.clone()) {
                    self.round.plans.moves.push(moved);
                }
            }
        }
        for (partition, replicas) in queue.reorders.iter().take(MOVES_MAX) {
            self.reassign(*partition, replicas.clone());
        }
    }

    /// Returns false if the round's write has no room for it, or if the plans were edited by hand
    /// and name a partition or a replica twice.
    fn reassign(&mut self, partition: PartitionKey, replicas: Vec<BrokerId>) -> bool {
        let is_new = !self.topics.contains(&partition.0);
        if self.round.reassignments.contains_key(&partition)
            || BTreeSet::from_iter(&replicas).len() < replicas.len()
            || self.round.reassignments.len() >= MOVES_MAX
            || (is_new && self.written >= WRITTEN_PARTITIONS_MAX)
        {
            return false;
        }
        if self.topics.insert(partition.0) {
            self.written += self.survey.topic(partition.0).len();
        }
        self.round.reassignments.insert(partition, replicas);
        true
    }

    fn finish_balance(&mut self, elsewhere: usize) {
        let Round { plans, elections, .. } = &mut self.round;
        if elsewhere > 0 {
            let partitions = count_of(elsewhere, "partition");
            let reason = format!(
                "another reassignment or a removed broker affects {partitions} of its plan"
            );
            return plans.cancel(Goal::Balance, reason);
        }
        let due = self.survey.partitions.iter().filter(|partition| partition.needs_election);
        *elections = due.map(|partition| partition.name.clone()).collect();
        if elections.is_empty() {
            plans.end(Goal::Balance, PlanState::Done);
        }
    }
}

/// Whether the partition has all its records without this new replica. Without a leader, the
/// replica's log may yet turn out to be the most complete one.
fn is_dispensable(partition: &SurveyedPartition, broker: BrokerId) -> bool {
    partition.is_writable && partition.leader.is_some() && !partition.complete.contains(&broker)
}
