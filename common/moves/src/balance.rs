//! Plans the balancing of a cluster, and works out what is left of such a plan. [`planner`] decides
//! on the replicas.

#[allow(clippy::indexing_slicing, reason = "its indexes are its own numbers, not input")]
mod exchanges;
#[allow(clippy::indexing_slicing, reason = "its indexes are its own numbers, not input")]
mod layout;
#[allow(clippy::indexing_slicing, reason = "its indexes are its own numbers, not input")]
pub mod planner;

use std::cmp::Reverse;

use ottla_common::cluster_tree::{Goal, MovePlans, PlannedPartition};
use ottla_common::quantities::count_of;
use ottla_common::types::BrokerId;

use self::planner::{SizedPartition, Target};
use crate::load::Loads;
use crate::obstacles::{Obstacle, names};
use crate::queue::{Queue, ReadyMove};
use crate::requests::{BalanceSummary, BrokerShare, NewReplicas, Share};
use crate::survey::{Availability, Survey, SurveyedPartition};

#[derive(Debug, Default)]
pub struct Balance {
    pub summary: BalanceSummary,
    /// The partitions whose replicas change, or their order. The largest come first.
    pub partitions: Vec<PlannedPartition>,
}

/// Plans for all running brokers. Cordoned ones end without replicas.
///
/// # Errors
/// Why the cluster cannot be balanced now.
pub fn plan(survey: &Survey, plans: &MovePlans) -> Result<Balance, String> {
    check_settled(survey, plans)?;
    let loads = Loads::new(survey, &[]);
    let open = loads.brokers.iter().filter(|(_, load)| load.broker.takes_replicas());
    let targets = open.map(|(id, load)| {
        let rooms = load.rooms(survey.ceiling()).map(|(_, room)| room).collect();
        Target { id: id.0, rack: load.broker.rack.clone(), rooms }
    });
    let targets: Vec<Target> = targets.collect();
    let mut partitions = survey.partitions.iter();
    if let Some(wide) = partitions.find(|partition| partition.replicas.len() > targets.len()) {
        return Err(format!(
            "topic {} needs {} brokers for its replicas, and {} are running, not drained and \
             without an offline directory",
            wide.name.topic,
            wide.replicas.len(),
            targets.len()
        ));
    }
    let planned = planner::balanced(&targets, &sized(survey));
    let mut balance = Balance::default();
    for (id, broker) in &survey.brokers {
        if broker.availability != Availability::Down {
            let share = BrokerShare { rack: broker.rack.clone(), ..BrokerShare::default() };
            balance.summary.brokers.insert(id.0, share);
            balance.summary.cordoned.extend(broker.is_cordoned.then_some(*id));
        }
    }
    for (partition, after) in survey.partitions.iter().zip(planned.replicas) {
        balance.add(partition, after.into_iter().map(BrokerId).collect());
    }
    let size = |planned: &PlannedPartition| survey.partition(planned.partition)?.bytes;
    balance.partitions.sort_by_cached_key(|planned| Reverse(size(planned)));
    let stays_full = |target: &&Target| {
        let share = balance.summary.brokers.get(&target.id);
        let freed = share.map_or(0, |share| share.before.bytes - share.after.bytes);
        planned.full.contains(&target.id)
            || target.rooms.iter().all(|room| *room < 0 && room + freed < 0)
    };
    let full = Vec::from_iter(targets.iter().filter(stays_full).map(|target| BrokerId(target.id)));
    balance.summary.lack_of_room = (!full.is_empty()).then(|| loads.figures(&full));
    balance.summary.leaves_uneven_bytes = planned.leaves_uneven_bytes;
    let mut queue = Queue::default();
    enqueue(survey, &balance.partitions, &mut loads.clone(), &mut queue);
    queue.of(Goal::Balance).obstacles.check(&loads).map(|()| balance)
}

fn check_settled(survey: &Survey, plans: &MovePlans) -> Result<(), String> {
    if let Some(moved) = plans.moves.iter().find(|moved| moved.goal.is_healing()) {
        return Err(format!(
            "{} is in progress; wait for it, or stop it with \"ottla cluster pause\"",
            moved.goal
        ));
    }
    if let Some(plan) = plans.running().find(|plan| !plan.goal.is_healing()) {
        return Err(format!("{} is in progress (\"ottla cluster moves\" shows it)", plan.goal));
    }
    let moving = survey.partitions.iter().filter(|partition| partition.is_reassigning());
    let moving: Vec<_> = moving.collect();
    if !moving.is_empty() {
        let (count, names) = (count_of(moving.len(), "partition"), names(&moving));
        return Err(format!("the reassignment of {count} is in progress: {names}; wait for it"));
    }
    let mut replicas = survey.partitions.iter().flat_map(|partition| &partition.replicas);
    if let Some(id) = replicas.find(|id| survey.broker(**id).availability == Availability::Down) {
        return Err(format!("broker {id} has replicas and is down; start it, or drain it"));
    }
    // The plan would take all replicas from such a broker.
    let mut open = survey.brokers.iter().filter(|(_, broker)| !broker.is_cordoned);
    let lacking = open.clone().find_map(|(id, broker)| Some((id, broker.lacked_service.as_ref()?)));
    if let Some((id, service)) = lacking {
        return Err(format!(
            "broker {id} lacks {service}; configure it like the others, or drain it"
        ));
    }
    open.try_for_each(|(id, broker)| match broker.availability {
        Availability::Up if broker.has_unknown_room() => {
            Err(format!("broker {id} has a disk that does not report its size"))
        }
        Availability::Up | Availability::Down => Ok(()),
        Availability::Silent => Err(format!("broker {id} does not answer the controller")),
        Availability::DirectoryOffline => Err(format!(
            "broker {id} has a log directory that is offline; repair it, or drain the broker"
        )),
    })
}

fn sized(survey: &Survey) -> Vec<SizedPartition> {
    let topics = survey.partitions.chunk_by(|one, next| one.key.0 == next.key.0).enumerate();
    let all = topics.flat_map(|(topic, partitions)| {
        partitions.iter().map(move |partition| SizedPartition {
            topic,
            bytes: partition.bytes.unwrap_or(0),
            replicas: partition.replicas.iter().map(|id| id.0).collect(),
        })
    });
    all.collect()
}

impl Balance {
    fn add(&mut self, partition: &SurveyedPartition, after: Vec<BrokerId>) {
        let (summary, before) = (&mut self.summary, &partition.replicas);
        let bytes = partition.bytes.unwrap_or(0);
        let count = |share: &mut Share, leads: bool| {
            share.replicas += 1;
            share.leaders += usize::from(leads);
            share.bytes += bytes;
        };
        let preferred = after.first().copied();
        for &id in before {
            let share = summary.brokers.entry(id.0).or_default();
            count(&mut share.before, partition.leader == Some(id));
        }
        for &id in &after {
            count(&mut summary.brokers.entry(id.0).or_default().after, preferred == Some(id));
            if !before.contains(&id) {
                summary.moves += 1;
                summary.moved_bytes += bytes;
            }
        }
        summary.leader_changes += usize::from(partition.leader != preferred);
        if after != *before {
            let (topic, replicas) = (partition.name.topic.to_string(), after.clone());
            summary.partitions.push(NewReplicas { topic, partition: partition.key.1, replicas });
            let before = before.clone();
            self.partitions.push(PlannedPartition { partition: partition.key, before, after });
        }
    }
}

/// Adds the rest of a plan. Returns how many of its partitions cannot reach their places any more.
pub(crate) fn enqueue<'a>(
    survey: &'a Survey,
    planned: &[PlannedPartition],
    loads: &mut Loads<'a>,
    queue: &mut Queue<'a>,
) -> usize {
    let (goal, mut elsewhere) = (Goal::Balance, 0);
    for PlannedPartition { partition, before, after } in planned {
        let Some(partition) = survey.partition(*partition) else { continue };
        let replicas = &partition.replicas;
        let is_planned = |id| before.contains(id) || after.contains(id);
        let is_possible = |id| replicas.contains(id) || survey.brokers.contains_key(id);
        if replicas.len() != after.len()
            || !after.iter().all(is_possible)
            || !replicas.iter().all(is_planned)
        {
            elsewhere += 1;
            continue;
        }
        if replicas == after && !partition.is_reassigning() {
            continue;
        }
        let is_foreign = partition.is_reassigning() && !queue.is_taken(partition);
        let remainder = queue.of(goal);
        let copied = after.iter().filter(|id| !replicas.contains(id)).chain(&partition.adding);
        remainder.add(partition, copied.map(|id| partition.missing_on(*id)).sum::<i64>());
        if is_foreign || !partition.is_writable {
            let obstacle = if is_foreign { Obstacle::Reassigning } else { Obstacle::Flawed };
            remainder.obstacles.add(obstacle, partition);
            continue;
        }
        let steps = steps(survey, replicas, after);
        if steps.is_empty() && !partition.is_reassigning() {
            queue.reorders.push((partition.key, after.clone()));
        }
        for (from, to) in steps {
            let obstacles = &mut queue.of(goal).obstacles;
            if !survey.broker(to).takes_replicas() || survey.broker(to).has_unknown_room() {
                obstacles.add(Obstacle::Unavailable(to), partition);
                break;
            }
            if let Some(service) = survey.lacked_by(to, partition) {
                obstacles.add(Obstacle::CannotServe(to, service.to_owned()), partition);
                break;
            }
            let Some(disk) = loads.reserve(to, partition, survey.ceiling()) else {
                obstacles.full.insert(to);
                obstacles.add(Obstacle::NoRoom, partition);
                break;
            };
            queue.offer(ReadyMove { goal, partition, from, to, disk });
        }
    }
    elsewhere
}

/// The moves, from one broker to another, that lead to `after`. Each keeps as many racks as it can.
fn steps(survey: &Survey, replicas: &[BrokerId], after: &[BrokerId]) -> Vec<(BrokerId, BrokerId)> {
    let (mut replicas, mut steps) = (replicas.to_vec(), Vec::new());
    loop {
        let shares_rack = |id: BrokerId, except: BrokerId| {
            let mut others = replicas.iter().filter(|other| **other != except);
            survey.rack(id).is_some_and(|rack| others.any(|id| survey.rack(*id) == Some(rack)))
        };
        let leaving = replicas.iter().filter(|id| !after.contains(id));
        let joining = || after.iter().filter(|id| !replicas.contains(id));
        let pairs = leaving.flat_map(|from| joining().map(|to| (*from, *to)));
        let racks_lost = |&(from, to): &(BrokerId, BrokerId)| {
            i8::from(shares_rack(to, from)) - i8::from(shares_rack(from, from))
        };
        let Some((from, to)) = pairs.min_by_key(racks_lost) else { return steps };
        replicas.retain(|id| *id != from);
        replicas.push(to);
        steps.push((from, to));
    }
}
