//! Chooses the replicas that leave a disk above the limit, and their new brokers.
//!
//! A relief begins at the limit and ends a margin below it, and other disks take replicas only up
//! to that margin. So a relieved disk does not get its replicas back with the next bytes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ottla_common::cluster_tree::{Goal, MovePlans};
use ottla_common::types::BrokerId;

use crate::drain;
use crate::limits::{RELIEF_MARGIN_PERCENT, REPLICA_OVERHEAD_BYTES};
use crate::load::Loads;
use crate::obstacles::Obstacle;
use crate::queue::{Queue, ReadyMove};
use crate::survey::{Availability, Ceiling, Disk, Survey, SurveyedPartition};

struct FullDisk<'a> {
    broker: BrokerId,
    disk: &'a Disk,
    /// The size of the logs that are leaving it, or wait for their deletion.
    leaving_bytes: i64,
    /// The other replicas, with their sizes on this disk.
    staying: Vec<(&'a SurveyedPartition, i64)>,
}

impl FullDisk<'_> {
    /// The bytes that still have to leave for the disk to reach this level.
    fn excess(&self, percent: i64) -> i64 {
        -self.disk.room(0, Ceiling::strict(percent)) - self.leaving_bytes
    }
}

/// Adds the moves off all full disks, the fullest first. Returns their goals.
pub(super) fn enqueue<'a>(
    survey: &'a Survey,
    plans: &MovePlans,
    loads: &mut Loads<'a>,
    queue: &mut Queue<'a>,
) -> BTreeSet<Goal> {
    let limit = survey.limits.disk_max_percent;
    let target = survey.limits.percent_below(RELIEF_MARGIN_PERCENT);
    let reliefs = Reliefs { survey, drained: drain::drained_brokers(plans), limit, target };
    let trigger = |id| plans.running_for(Goal::Relieve(id)).map_or(limit, |_| target);
    let mut disks = reliefs.disks_above(&trigger);
    disks.sort_by_key(|full| full.disk.free_percent());
    let goals = disks.iter().map(|full| Goal::Relieve(full.broker)).collect();
    for full in disks {
        reliefs.relieve(full, loads, queue);
    }
    for plan in plans.running() {
        if let Goal::Relieve(id) = plan.goal
            && let broker = survey.broker(id)
            && (broker.disks.is_empty() || broker.unmeasured_disks().next().is_some())
        {
            queue.of(plan.goal).obstacles.add_general(Obstacle::Awaited(id));
        }
    }
    goals
}

struct Reliefs<'a> {
    survey: &'a Survey,
    drained: BTreeSet<BrokerId>,
    limit: i64,
    /// The percentage at which a relief ends.
    target: i64,
}

impl<'a> Reliefs<'a> {
    fn disks_above(&self, percent: &dyn Fn(BrokerId) -> i64) -> Vec<FullDisk<'a>> {
        let is_above = |full: &FullDisk<'_>| full.excess(percent(full.broker)) > 0;
        let mut disks = BTreeMap::new();
        for (&broker, surveyed) in &self.survey.brokers {
            for (index, disk) in surveyed.disks.iter().enumerate() {
                let full = FullDisk { broker, disk, leaving_bytes: 0, staying: Vec::new() };
                if is_above(&full) && !self.drained.contains(&broker) {
                    disks.insert((broker, index), full);
                }
            }
        }
        for partition in &self.survey.partitions {
            for log in &partition.logs {
                let Some(full) = disks.get_mut(&(log.broker, log.disk)) else { continue };
                if partition.replicas.contains(&log.broker) {
                    full.staying.push((partition, full.disk.freed_by(log)));
                } else {
                    full.leaving_bytes += full.disk.freed_by(log);
                }
            }
        }
        disks.into_values().filter(is_above).collect()
    }

    /// Few large replicas rather than many small ones, but none that is far too large if the others
    /// suffice. Empty ones stay, unless other files fill the disk.
    fn in_order(&self, full: &FullDisk<'a>) -> Vec<(&'a SurveyedPartition, i64)> {
        let (mut replicas, excess) = (full.staying.clone(), full.excess(self.target));
        let sum_up_to = |bytes_max: i64| -> i64 {
            full.staying.iter().map(|(_, bytes)| *bytes).filter(|bytes| *bytes <= bytes_max).sum()
        };
        if sum_up_to(i64::MAX) >= full.excess(self.limit) {
            replicas
                .retain(|(_, bytes)| *bytes >= REPLICA_OVERHEAD_BYTES || full.disk.lacks_inodes());
        }
        let small_ones_suffice = sum_up_to(2 * excess) >= excess;
        replicas.sort_by_key(|&(_, bytes)| {
            let is_large = bytes > 2 * excess;
            (is_large == small_ones_suffice, if is_large { bytes } else { -bytes })
        });
        replicas
    }

    fn relieve(&self, mut full: FullDisk<'a>, loads: &mut Loads<'a>, queue: &mut Queue<'a>) {
        let (from, goal) = (full.broker, Goal::Relieve(full.broker));
        let open = loads.open_brokers(&self.drained);
        let mut roomy = open.clone();
        roomy.retain(|id| loads.has_room(*id, Ceiling::strict(self.limit)));
        let (mut held, mut has_moves) = (Vec::new(), queue.of(goal).work.partitions > 0);
        for (partition, bytes) in self.in_order(&full) {
            if full.excess(self.target) <= 0 {
                break;
            }
            let is_urgent = full.excess(self.limit + RELIEF_MARGIN_PERCENT) > 0;
            let ceiling = Ceiling::strict(if is_urgent { self.limit } else { self.target });
            let obstacle = queue.obstacle_to_healing(partition, from);
            let receivers = roomy.iter().filter(|_| obstacle.is_none()).filter_map(|&to| {
                let can_serve = self.survey.lacked_by(to, partition).is_none();
                let load = loads.brokers.get(&to).filter(|_| can_serve)?;
                let place = load.place_for(partition, ceiling)?;
                let racks_gained = self.survey.racks_gained(partition, from, to)?;
                Some((Reverse(racks_gained), load.has_stall, Reverse(place.room), to))
            });
            if let Some((.., to)) = receivers.min()
                && let Some(disk) = loads.reserve(to, partition, ceiling)
            {
                (full.leaving_bytes, has_moves) = (full.leaving_bytes + bytes, true);
                loads.release(from);
                queue.of(goal).add(partition, partition.missing_on(to));
                queue.offer(ReadyMove { goal, partition, from, to, disk });
            } else {
                held.push((obstacle, partition));
            }
        }
        // On a workstation, all brokers share a disk that other files have filled.
        let ceiling = Ceiling { admits_negligible: true, ..self.survey.ceiling() };
        if has_moves || full.excess(self.limit) <= 0 || !full.disk.needs_attention(ceiling) {
            return;
        }
        let mut unknown = open.clone();
        unknown.retain(|id| self.survey.broker(*id).has_unknown_room());
        let obstacles = &mut queue.of(goal).obstacles;
        for (obstacle, partition) in held {
            let could_take =
                |to: &&BrokerId| self.survey.racks_gained(partition, from, **to).is_some();
            let lacking = |to: &BrokerId| {
                let service = self.survey.lacked_by(*to, partition)?.to_owned();
                Some(Obstacle::CannotServe(*to, service))
            };
            let unserving = self.survey.brokers.iter().filter(|(_, broker)| {
                broker.availability == Availability::Up && !broker.is_cordoned
            });
            let unserving = unserving.map(|(id, _)| id).filter(could_take).find_map(lacking);
            let obstacle = match (open.iter().find(could_take), obstacle, unserving) {
                (Some(_), Some(obstacle), _) | (_, _, Some(obstacle)) => obstacle,
                (None, ..) => Obstacle::NoReceiver(self.survey.rack(from).map(Into::into)),
                (Some(_), None, None) => unknown
                    .iter()
                    .find(could_take)
                    .map_or(Obstacle::OthersFull(self.target), |to| Obstacle::Awaited(*to)),
            };
            obstacles.add(obstacle, partition);
        }
    }
}
