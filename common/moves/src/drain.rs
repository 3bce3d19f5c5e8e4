//! Finds other brokers for the replicas of those that are being drained or replaced. Every round
//! does so again, so a drain adapts to brokers that die and disks that fill.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use ottla_common::cluster_tree::{Goal, MovePlan, MovePlans, PartitionKey, PlanState};
use ottla_common::types::BrokerId;

use crate::limits::{FILL_MARGIN_PERCENT, PLACEMENT_RETRIES};
use crate::load::{BrokerLoad, Loads};
use crate::obstacles::{Obstacle, Obstacles, names};
use crate::queue::{Queue, ReadyMove, obstacle_of};
use crate::survey::{Availability, Ceiling, Survey, SurveyedPartition};

#[derive(Clone, Copy, Debug)]
pub struct NewDrain {
    pub broker: BrokerId,
    pub bytes_per_second: Option<u64>,
    /// Whether the broker is cordoned along with the start.
    pub has_cordon: bool,
    pub now_ms: i64,
}

#[derive(Debug)]
pub struct BegunDrain {
    pub plans: MovePlans,
    pub warning: Option<String>,
}

/// Returns the plans with this drain, if the broker has replicas. One that runs already continues.
///
/// # Errors
/// Why the drain could not end, or would keep another one from ending.
pub fn begin(survey: &Survey, before: &MovePlans, new: NewDrain) -> Result<BegunDrain, String> {
    let NewDrain { broker, bytes_per_second, has_cordon, now_ms } = new;
    let goal = Goal::Drain(broker);
    let running = before.running_for(goal);
    let mut plan = MovePlan {
        goal,
        state: PlanState::Running,
        started_at_ms: running.map_or(now_ms, |plan| plan.started_at_ms),
        total: running.map(|plan| plan.total).unwrap_or_default(),
        bytes_per_second: bytes_per_second.or(running.and_then(|plan| plan.bytes_per_second)),
        has_cordon: has_cordon || running.is_some_and(|plan| plan.has_cordon),
    };
    let mut plans = before.clone();
    plans.insert(plan.clone());
    plans.supersede_healing(goal);
    let loads = Loads::new(survey, &plans.moves);
    let drained = drained_brokers(&plans);
    plans.racks = usable_racks(&loads, before, &drained);
    if running.is_some() {
        return Ok(BegunDrain { plans, warning: None });
    }
    let queue_of = |plans: &MovePlans, retries| {
        let mut queue = Queue::new(plans);
        let healing = plans.running().map(|plan| plan.goal).filter(|goal| goal.is_healing());
        let replaced = healing.filter_map(Goal::emptied_broker).collect();
        enqueue_retrying(survey, plans, &replaced, retries, &mut loads.clone(), &mut queue);
        queue
    };
    let spare_others = |retries| {
        let [mut without, mut with] = [before, &plans].map(|plans| queue_of(plans, retries));
        for other in drained.iter().copied().map(Goal::Drain) {
            if without.of(other).obstacles.check_brokers(&loads).is_ok() {
                with.of(other).obstacles.check_brokers(&loads)?;
            }
        }
        Ok::<_, String>(with)
    };
    // A new drain must fit without retries. That leaves them as a margin for later rounds.
    let mut with = spare_others(0)?;
    // A running one may already depend on them.
    spare_others(PLACEMENT_RETRIES)?;
    plan.total = with.of(goal).work;
    let obstacles = &with.of(goal).obstacles;
    if obstacles.count_damaged() >= plan.total.partitions {
        obstacles.check(&loads)?;
    }
    let damage = obstacles.check(&loads).err();
    let damage =
        damage.map(|text| format!("the drain moves the rest, but cannot end while {text}"));
    let has_work = plan.total.partitions > 0;
    if !has_work {
        (plans.plans, plans.moves) = (before.plans.clone(), before.moves.clone());
    }
    let emptied = survey.broker(broker);
    if has_work || (emptied.availability != Availability::Down && !emptied.is_cordoned) {
        plans.cancel(Goal::Balance, format!("{goal} has taken its place"));
    }
    if has_work {
        plans.insert(plan);
    }
    let losing = &with.of(goal).losing_rack;
    let lost_racks = (!losing.is_empty()).then(|| {
        format!(
            "{} will be in fewer racks, since no other rack has a running broker for them; healing \
             or \"ottla cluster balance\" spreads them again once one has",
            names(losing)
        )
    });
    let warning =
        damage.into_iter().chain(lost_racks).reduce(|one, other| format!("{one}. Also, {other}"));
    Ok(BegunDrain { plans, warning })
}

/// The racks that take replicas, and those that a running drain is waiting for.
fn usable_racks(
    loads: &Loads<'_>,
    before: &MovePlans,
    drained: &BTreeSet<BrokerId>,
) -> BTreeSet<String> {
    let is_draining = !drained_brokers(before).is_empty();
    let racks = loads.brokers.iter().filter_map(|(id, load)| {
        let rack = load.broker.rack.as_ref()?;
        let may_return = !load.broker.is_cordoned && !drained.contains(id);
        let is_awaited = is_draining && may_return && before.racks.contains(rack);
        (is_awaited || is_candidate(*id, load, drained)).then(|| rack.clone())
    });
    racks.collect()
}

pub(crate) fn drained_brokers(plans: &MovePlans) -> BTreeSet<BrokerId> {
    let broker = |plan: &MovePlan| match plan.goal {
        Goal::Drain(broker) => Some(broker),
        _ => None,
    };
    plans.running().filter_map(broker).collect()
}

/// A silent broker counts, so that one slow answer does not decide about racks.
fn is_candidate(id: BrokerId, load: &BrokerLoad<'_>, drained: &BTreeSet<BrokerId>) -> bool {
    load.broker.availability <= Availability::Silent
        && !load.broker.is_cordoned
        && !drained.contains(&id)
}

/// Adds the rest of all drains and replacements.
pub(crate) fn enqueue<'a>(
    survey: &'a Survey,
    plans: &MovePlans,
    replaced: &BTreeSet<BrokerId>,
    loads: &mut Loads<'a>,
    queue: &mut Queue<'a>,
) {
    enqueue_retrying(survey, plans, replaced, PLACEMENT_RETRIES, loads, queue);
}

/// Moves do not start in the order in which they were placed, so a later round can choose
/// differently and run out of room. The partitions that are left over then choose first, if that
/// makes all fit. Others may then have to wait for a broker, unless they lack a copy and have
/// fewer than those.
fn enqueue_retrying<'a>(
    survey: &'a Survey,
    plans: &MovePlans,
    replaced: &BTreeSet<BrokerId>,
    retries: usize,
    loads: &mut Loads<'a>,
    queue: &mut Queue<'a>,
) {
    let before = (loads.clone(), queue.clone());
    let mut first = BTreeSet::new();
    place(survey, plans, replaced, &first, loads, queue);
    let mut left_over = queue.lacking_room();
    for _ in 0..retries {
        if left_over.is_subset(&first) {
            return;
        }
        first.append(&mut left_over);
        let (mut new_loads, mut new_queue) = before.clone();
        place(survey, plans, replaced, &first, &mut new_loads, &mut new_queue);
        left_over = new_queue.lacking_room();
        let favoured = survey.partitions.iter().filter(|partition| first.contains(&partition.key));
        let copies = favoured.map(|partition| partition.complete.len()).max().unwrap_or(0);
        let mut urgent = (queue.ready.iter().map(|ready| ready.partition))
            .filter(|partition| partition.complete.len() < copies.min(partition.replicas.len()));
        if left_over.is_empty() && urgent.all(|partition| new_queue.is_taken(partition)) {
            new_queue.ready.sort_by_key(|ready| ready.partition.complete.len());
            (*loads, *queue) = (new_loads, new_queue);
        }
    }
}

/// Takes the partitions in `first`, then those with the fewest copies, and then the largest, which
/// are the hardest to fit.
fn place<'a>(
    survey: &'a Survey,
    plans: &MovePlans,
    replaced: &BTreeSet<BrokerId>,
    first: &BTreeSet<PartitionKey>,
    loads: &mut Loads<'a>,
    queue: &mut Queue<'a>,
) {
    let drains = Drains {
        survey,
        drained: &drained_brokers(plans) | replaced,
        replaced,
        racks: plans.racks.iter().map(String::as_str).collect(),
        all_racks: survey.members.iter().filter_map(|id| survey.rack(*id)).collect(),
    };
    let goal_of = |id| if replaced.contains(&id) { Goal::Replace(id) } else { Goal::Drain(id) };
    let is_drained = |id: &&BrokerId| drains.drained.contains(id);
    let concerned = survey.partitions.iter().filter(|partition| {
        partition.replicas.iter().chain(&partition.removing).any(|id| is_drained(&id))
    });
    let mut concerned: Vec<_> = concerned.collect();
    concerned.sort_by_key(|partition| {
        (!first.contains(&partition.key), partition.complete.len(), Reverse(partition.bytes))
    });
    for partition in concerned {
        for &from in partition.removing.iter().filter(is_drained) {
            let is_foreign = !queue.is_taken(partition);
            let remainder = queue.of(goal_of(from));
            let missing = partition.adding.iter().map(|id| partition.missing_on(*id)).max();
            remainder.add(partition, missing.unwrap_or(0));
            if partition.leader.is_none() {
                remainder.obstacles.add(Obstacle::NoLeader, partition);
            } else if is_foreign {
                remainder.obstacles.add(Obstacle::Reassigning, partition);
            }
        }
        let (mut leaving, mut staying): (Vec<BrokerId>, Vec<BrokerId>) =
            partition.replicas.iter().partition(is_drained);
        leaving.sort_by_key(|id| partition.complete.contains(id));
        let mut present = partition.replicas.clone();
        for from in leaving {
            let (goal, bytes) = (goal_of(from), partition.bytes.unwrap_or(0));
            let remainder = queue.of(goal);
            remainder.add(partition, bytes);
            let vacancy = Vacancy { partition, from, staying: &staying, present: &present };
            let replacement = drains.replacement(&vacancy, loads, &mut remainder.obstacles);
            if let Some((to, ceiling)) = replacement
                && let Some(disk) = loads.reserve(to, partition, ceiling)
            {
                let is_shared = |id| {
                    survey.rack(id).is_some_and(|rack| {
                        staying.iter().any(|other| survey.rack(*other) == Some(rack))
                    })
                };
                remainder
                    .losing_rack
                    .extend((is_shared(to) && !is_shared(from)).then_some(partition));
                staying.push(to);
                if ceiling.follows_evictions {
                    let damage = obstacle_of(partition).filter(Obstacle::is_damage);
                    remainder.obstacles.add(damage.unwrap_or(Obstacle::Evictions(to)), partition);
                    continue;
                }
                present.retain(|id| *id != from);
                present.push(to);
                queue.offer(ReadyMove { goal, partition, from, to, disk });
            }
        }
    }
}

struct Drains<'a> {
    survey: &'a Survey,
    /// Includes the replaced brokers.
    drained: BTreeSet<BrokerId>,
    replaced: &'a BTreeSet<BrokerId>,
    /// The racks that a drain waits for.
    racks: BTreeSet<&'a str>,
    /// Those that a replacement waits for: only an operator may give up a rack.
    all_racks: BTreeSet<&'a str>,
}

/// A replica that needs another broker.
struct Vacancy<'a, 'b> {
    partition: &'a SurveyedPartition,
    from: BrokerId,
    /// The partition's other replicas after all drains, as far as they are chosen.
    staying: &'b [BrokerId],
    /// Its replicas when this move starts, including those that leave later.
    present: &'b [BrokerId],
}

impl Drains<'_> {
    /// The broker with room and the fewest replicas, in a rack that the partition does not use.
    /// The partition loses a rack only if the cluster has none left for it.
    ///
    /// Also returns the ceiling below which it fits. A replica that fits only after evictions waits
    /// for them, and keeps its room from smaller ones.
    fn replacement<'a>(
        &self,
        vacancy: &Vacancy<'a, '_>,
        loads: &Loads<'_>,
        obstacles: &mut Obstacles<'a>,
    ) -> Option<(BrokerId, Ceiling)> {
        let Vacancy { partition, from, staying, present } = *vacancy;
        let racks_of = |ids: &[BrokerId]| -> Vec<&str> {
            ids.iter().filter(|id| **id != from).filter_map(|id| self.survey.rack(*id)).collect()
        };
        let (used, used_now) = (racks_of(staying), racks_of(present));
        let is_in = |load: &BrokerLoad<'_>, racks: &[&str]| {
            load.broker.rack.as_deref().is_some_and(|rack| racks.contains(&rack))
        };
        let mut candidates: Vec<_> = (loads.brokers.iter())
            .filter(|(id, load)| is_candidate(**id, load, &self.drained) && !staying.contains(id))
            .collect();
        // The drain of another replica may never end, so its rack is the second choice.
        for taken in [&used_now, &used] {
            if self.survey.rack(from).is_some_and(|rack| taken.contains(&rack)) {
                continue;
            }
            if candidates.iter().any(|(_, load)| !is_in(load, taken)) {
                candidates.retain(|(_, load)| !is_in(load, taken));
                break;
            }
            let unused = |racks: &BTreeSet<&str>| {
                racks.iter().find(|rack| !taken.contains(rack)).map(ToString::to_string)
            };
            let obstacle = if self.replaced.contains(&from) {
                let is_unknown = self.survey.rack(from).is_none() && !candidates.is_empty();
                (unused(&self.all_racks).map(|rack| Obstacle::NoSuccessor(Some(rack))))
                    .or(is_unknown.then_some(Obstacle::RackUnknown(from)))
            } else {
                unused(&self.racks).map(Obstacle::RackAway)
            };
            if let Some(obstacle) = obstacle {
                obstacles.add(obstacle, partition);
                return None;
            }
        }
        let ceiling = self.survey.ceiling();
        // A disk that ends just below the limit would have to be relieved next.
        let comfortable = Ceiling::strict(self.survey.limits.percent_below(FILL_MARGIN_PERCENT));
        let fits = |load: &BrokerLoad<'_>, ceiling| load.place_for(partition, ceiling).is_some();
        let lacked = |id: &BrokerId| self.survey.lacked_by(*id, partition);
        for ceiling in [ceiling, Ceiling { follows_evictions: true, ..ceiling }] {
            let best = (candidates.iter())
                .filter(|(_, load)| load.broker.takes_replicas() && fits(load, ceiling))
                .filter(|(id, _)| lacked(id).is_none())
                .min_by_key(|(id, load)| {
                    let shares_rack = (is_in(load, &used), is_in(load, &used_now));
                    let is_full = !fits(load, Ceiling::strict(ceiling.percent));
                    let ease = (load.has_stall, partition.missing_on(**id));
                    (shares_rack, is_full, ease, !fits(load, comfortable), load.replicas)
                });
            if let Some((id, _)) = best {
                return Some((**id, ceiling));
            }
        }
        let may_have_room =
            |load: &BrokerLoad<'_>| !load.broker.takes_replicas() || load.broker.has_unknown_room();
        let obstacle = match candidates.iter().find(|(_, load)| may_have_room(load)) {
            Some((silent, _)) => Obstacle::Unavailable(**silent),
            None if candidates.is_empty() && self.replaced.contains(&from) => {
                Obstacle::NoSuccessor(None)
            }
            None if candidates.is_empty() => Obstacle::NoOtherBroker,
            None => match candidates
                .iter()
                .find_map(|(id, load)| Some((**id, lacked(id).filter(|_| fits(load, ceiling))?)))
            {
                Some((id, service)) => Obstacle::CannotServe(id, service.to_owned()),
                None => {
                    obstacles.full.extend(candidates.iter().map(|(id, _)| **id));
                    Obstacle::NoRoom
                }
            },
        };
        obstacles.add(obstacle, partition);
        None
    }
}
