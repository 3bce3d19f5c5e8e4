//! Chooses the moves that take a partition into a rack which it does not use, from one in which it
//! has two replicas. No other plan of healing costs a rack, so these moves are never undone.

use std::collections::BTreeSet;

use ottla_common::cluster_tree::{Goal, MovePlans};
use ottla_common::types::BrokerId;

use crate::drain;
use crate::limits::{FILL_CHOICES_MAX, RELIEF_MARGIN_PERCENT};
use crate::load::Loads;
use crate::obstacles::Obstacle;
use crate::queue::{Queue, ReadyMove};
use crate::survey::{Ceiling, Survey, SurveyedPartition};

pub(super) struct Spreads<'a> {
    survey: &'a Survey,
    /// The brokers that take replicas and have a rack.
    open: Vec<BrokerId>,
    ceiling: Ceiling,
    /// The partitions that could gain a rack, and that no other plan moves.
    pub crowded: Vec<&'a SurveyedPartition>,
}

impl<'a> Spreads<'a> {
    pub(super) fn new(
        survey: &'a Survey,
        plans: &MovePlans,
        loads: &Loads<'a>,
        queue: &Queue<'a>,
    ) -> Self {
        let mut open = loads.open_brokers(&drain::drained_brokers(plans));
        open.retain(|id| survey.rack(*id).is_some());
        let racks: BTreeSet<&str> = open.iter().filter_map(|id| survey.rack(*id)).collect();
        let is_crowded = |partition: &&SurveyedPartition| {
            let is_used = |rack| partition.replicas.iter().any(|id| survey.rack(*id) == Some(rack));
            sharing(survey, partition).next().is_some()
                && !racks.iter().copied().all(is_used)
                && !queue.is_taken(partition)
        };
        let crowded = survey.partitions.iter().filter(is_crowded).collect();
        let ceiling = survey.ceiling_at(survey.limits.percent_below(RELIEF_MARGIN_PERCENT));
        Self { survey, open, ceiling, crowded }
    }

    /// Also reserves the room for the moves.
    pub(super) fn enqueue(&self, loads: &mut Loads<'a>, queue: &mut Queue<'a>) {
        let (goal, mut chosen) = (Goal::Spread, 0);
        for &partition in &self.crowded {
            queue.of(goal).add(partition, partition.bytes.unwrap_or(0));
            // A replica that is behind first, and the preferred leader last.
            let from = sharing(self.survey, partition).max_by_key(|id| {
                let replicas = loads.brokers.get(id).map(|load| load.replicas);
                (!partition.complete.contains(id), partition.replicas.first() != Some(id), replicas)
            });
            let Some(from) = from.filter(|_| chosen < FILL_CHOICES_MAX) else { continue };
            let to = match queue.obstacle_to_healing(partition, from) {
                Some(obstacle) => Err(obstacle),
                None => self.receiver(partition, from, loads),
            };
            match to {
                Ok(to) => {
                    let Some(disk) = loads.reserve(to, partition, self.ceiling) else { continue };
                    loads.release(from);
                    queue.offer(ReadyMove { goal, partition, from, to, disk });
                    chosen += 1;
                }
                Err(obstacle) => queue.of(goal).obstacles.add(obstacle, partition),
            }
        }
    }

    /// The broker with room and the fewest replicas in an unused rack.
    fn receiver(
        &self,
        partition: &SurveyedPartition,
        from: BrokerId,
        loads: &Loads<'_>,
    ) -> Result<BrokerId, Obstacle> {
        let survey = self.survey;
        let gains = |to: &BrokerId| survey.racks_gained(partition, from, *to) == Some(1);
        let gaining = self.open.iter().copied().filter(gains);
        let with_room = gaining.clone().filter_map(|to| {
            let load = loads.brokers.get(&to)?;
            load.place_for(partition, self.ceiling).map(|_| (load.has_stall, load.replicas, to))
        });
        let serving =
            with_room.clone().filter(|(.., to)| survey.lacked_by(*to, partition).is_none());
        if let Some((.., to)) = serving.min() {
            return Ok(to);
        }
        let lacking = with_room.filter_map(|(.., to)| {
            Some(Obstacle::CannotServe(to, survey.lacked_by(to, partition)?.to_owned()))
        });
        let unknown = gaining.clone().filter(|to| survey.broker(*to).has_unknown_room());
        Err(lacking.chain(unknown.map(Obstacle::Awaited)).next().unwrap_or_else(|| {
            let rack = gaining.clone().find_map(|to| survey.rack(to)).unwrap_or_default();
            Obstacle::RackFull(rack.to_owned(), self.ceiling.percent)
        }))
    }
}

/// The replicas that are in the rack of another one.
fn sharing(survey: &Survey, partition: &SurveyedPartition) -> impl Iterator<Item = BrokerId> {
    partition.replicas.iter().copied().filter(|id| {
        let mut others = partition.replicas.iter().filter(|other| *other != id);
        survey.rack(*id).is_some_and(|rack| others.any(|other| survey.rack(*other) == Some(rack)))
    })
}
