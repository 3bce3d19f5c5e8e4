//! Chooses the replicas that a broker with under half of its share takes from the others.
//!
//! It gets an equal part of each topic, and so about its share of the bytes and of the traffic.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::fmt;

use ottla_common::cluster_tree::{Goal, MovePlans};
use ottla_common::quantities::{count_of, count_text, some_of};
use ottla_common::types::{BrokerId, TopicId};

use crate::drain;
use crate::limits::{FILL_CHOICES_MAX, FILL_MARGIN_PERCENT, FILL_SAMPLE_SIZE, NAMED_MAX};
use crate::load::Loads;
use crate::obstacles::{Obstacle, Obstacles};
use crate::queue::{Queue, ReadyMove};
use crate::survey::{Ceiling, Disk, Survey, SurveyedPartition};

#[derive(Clone, Copy, Debug)]
pub(super) struct Receiver {
    pub id: BrokerId,
    /// Includes those that other plans will give it.
    replicas: usize,
    share: usize,
    ceiling: Ceiling,
}

impl fmt::Display for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (replicas, share) = (count_text(self.replicas as u64), count_of(self.share, "replica"));
        write!(f, "broker {} has {replicas} of its share of {share}", self.id)
    }
}

/// The next moves to one receiver.
#[derive(Debug, Default)]
pub(super) struct Choice<'a> {
    pub moves: Vec<ReadyMove<'a>>,
    /// How many more are left for later rounds to choose.
    postponed: usize,
    obstacles: Obstacles<'a>,
    /// The percentage up to which the receiver is filled, if a replica did not fit below it.
    full_at: Option<i64>,
}

impl<'a> Choice<'a> {
    pub(super) fn why_none(&self, loads: &Loads<'_>) -> String {
        match (self.obstacles.texts(loads).into_iter().next(), self.full_at) {
            (Some(obstacle), _) => obstacle,
            (None, Some(percent)) => format!("more would fill its disk beyond {percent} %"),
            (None, None) => "no other broker can give it one and keep the racks apart".to_owned(),
        }
    }

    pub(super) fn enqueue(self, goal: Goal, queue: &mut Queue<'a>) {
        let remainder = queue.of(goal);
        for ready in &self.moves {
            remainder.add(ready.partition, ready.partition.missing_on(ready.to));
        }
        let work = &mut remainder.work;
        if work.partitions == 0 {
            remainder.obstacles = self.obstacles;
            return;
        }
        work.bytes += work.bytes / work.partitions as i64 * self.postponed as i64;
        work.partitions += self.postponed;
        self.moves.into_iter().for_each(|ready| queue.offer(ready));
    }
}

pub(super) struct Fills<'a> {
    survey: &'a Survey,
    /// The brokers that are being filled, and those with under half of their share, in the order
    /// of their IDs. They give no replicas.
    pub receivers: Vec<Receiver>,
    /// On those that would be receivers if no empty broker were away.
    pub notes: Vec<String>,
    /// The brokers that take replicas, in the order of their IDs. Only these give any.
    open: Vec<BrokerId>,
    /// Why the shares are not known now.
    obstacle: Option<Obstacle>,
    /// Of the whole cluster.
    replicas: usize,
}

impl<'a> Fills<'a> {
    /// `awaited` is a broker that is away, and may yet return or be replaced.
    pub(super) fn new(
        survey: &'a Survey,
        plans: &MovePlans,
        loads: &Loads<'a>,
        awaited: Option<BrokerId>,
    ) -> Self {
        let open = loads.open_brokers(&drain::drained_brokers(plans));
        // An empty broker that is away must not raise the others' shares so that a filling begins.
        let away = (survey.brokers.iter())
            .filter(|(id, broker)| !broker.is_cordoned && !survey.members.contains(id));
        let away = Vec::from_iter(away.map(|(id, _)| *id));
        let expected = [&open[..], &away].concat();
        let [shares, least_shares] = [&open, &expected].map(|ids| shares(survey, loads, ids));
        let free_percent = |id| {
            let disks = survey.broker(id).disks.iter().filter(|disk| !disk.is_cordoned);
            disks.map(Disk::free_percent).max()
        };
        let most_free = open.iter().filter_map(|id| free_percent(*id)).max().unwrap_or(0);
        let receivers = loads.brokers.iter().filter_map(|(&id, load)| {
            let (replicas, share) = (load.replicas, shares.get(&id).copied().unwrap_or(0));
            let mut ceiling = survey.ceiling_at(survey.limits.percent_below(FILL_MARGIN_PERCENT));
            // Otherwise a disk that other files have filled would be relieved and filled in turn.
            ceiling.admits_negligible &= free_percent(id) >= Some(most_free - 1);
            (2 * replicas < share || plans.running_for(Goal::Fill(id)).is_some())
                .then_some(Receiver { id, replicas, share, ceiling })
        });
        let (receivers, passed_over): (Vec<_>, Vec<_>) =
            receivers.partition(|Receiver { id, replicas, .. }| {
                least_shares.get(id).is_some_and(|least| 2 * replicas < *least)
                    || plans.running_for(Goal::Fill(*id)).is_some()
            });

        let balancing = plans.running_for(Goal::Balance).map(|_| Obstacle::Balancing);
        let obstacle = balancing.or(awaited.map(Obstacle::Awaited));
        let passed_over = passed_over.into_iter().filter(|_| obstacle.is_none());
        let notes = passed_over.map(|receiver| why_passed_over(receiver, &away)).collect();
        let replicas = survey.partitions.iter().map(|partition| partition.replicas.len()).sum();
        Self { survey, receivers, notes, open, obstacle, replicas }
    }

    /// Also reserves the room for the moves.
    pub(super) fn choose(
        &self,
        receiver: Receiver,
        loads: &mut Loads<'a>,
        queue: &Queue<'a>,
    ) -> Choice<'a> {
        let (to, mut choice) = (receiver.id, Choice::default());
        let is_awaited = !self.open.contains(&to) || self.survey.broker(to).has_unknown_room();
        let own_obstacle = is_awaited.then_some(Obstacle::Awaited(to));
        if let Some(obstacle) = self.obstacle.clone().or(own_obstacle) {
            choice.obstacles.add_general(obstacle);
            return choice;
        }
        let mut topics: Vec<_> = self.survey.topics().map(|all| TopicPart::new(all, to)).collect();
        let mut turns: BinaryHeap<_> = topics
            .iter()
            .enumerate()
            .map(|(index, topic)| Reverse((topic.turn(), index)))
            .collect();
        let wanted = receiver.share.saturating_sub(receiver.replicas);
        let limit = wanted.min(FILL_CHOICES_MAX.div_ceil(self.receivers.len()));
        while choice.moves.len() < limit
            && let Some(Reverse((_, index))) = turns.pop()
            && let Some(topic) = topics.get_mut(index)
        {
            if !loads.has_room(to, receiver.ceiling) {
                choice.full_at = Some(receiver.ceiling.percent);
                break;
            }
            let best = topic.take_best(|partition| {
                let candidate = self.best_candidate(partition, receiver, loads)?;
                if let Some(service) = self.survey.lacked_by(to, partition) {
                    choice.obstacles.add(Obstacle::CannotServe(to, service.to_owned()), partition);
                    return None;
                }
                if loads.brokers.get(&to)?.place_for(partition, receiver.ceiling).is_none() {
                    choice.full_at = Some(receiver.ceiling.percent);
                    return None;
                }
                let Some(obstacle) = queue.obstacle_to_healing(partition, candidate.from) else {
                    return Some(candidate);
                };
                choice.obstacles.add(obstacle, partition);
                None
            });
            if let Some((partition, from)) = best
                && let Some(disk) = loads.reserve(to, partition, receiver.ceiling)
            {
                loads.release(from);
                if partition.replicas.first() == Some(&from) {
                    loads.pass_leadership(from, to);
                }
                choice.moves.push(ReadyMove { goal: Goal::Fill(to), partition, from, to, disk });
                turns.push(Reverse((topic.turn(), index)));
            }
        }
        choice.postponed = if choice.moves.len() == limit { wanted - limit } else { 0 };
        choice
    }

    /// Which of a partition's replicas the receiver would take. A giver keeps at least the
    /// receiver's share, so it does not have to be filled next.
    fn best_candidate(
        &self,
        partition: &SurveyedPartition,
        receiver: Receiver,
        loads: &Loads<'_>,
    ) -> Option<Candidate> {
        let own = loads.brokers.get(&receiver.id)?;
        let needs_leader =
            own.leaders * self.replicas <= own.replicas * self.survey.partitions.len();
        let candidates = partition.replicas.iter().enumerate().filter_map(|(position, &from)| {
            let load = loads.brokers.get(&from).filter(|load| load.replicas > receiver.share)?;
            self.open.binary_search(&from).ok()?;
            self.receivers.binary_search_by_key(&from, |other| other.id).err()?;
            let is_leader = position == 0;
            Some(Candidate {
                racks_gained: self.survey.racks_gained(partition, from, receiver.id)?,
                has_needed_role: is_leader == needs_leader,
                count: if is_leader {
                    load.leaders
                } else {
                    load.replicas.saturating_sub(load.leaders)
                },
                from,
            })
        });
        candidates.max()
    }
}

fn why_passed_over(receiver: Receiver, away: &[BrokerId]) -> String {
    let away = Vec::from_iter(away.iter().map(|id| format!("broker {id}")));
    format!(
        "{receiver}, but would have enough if {} returned; run \"ottla cluster remove\" for a \
         broker that is gone for good",
        some_of(&away, NAMED_MAX)
    )
}

/// A replica that the receiver could take. The greatest is the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    racks_gained: u8,
    /// Preferred leader, or follower.
    has_needed_role: bool,
    /// How many replicas in that role its broker has.
    count: usize,
    from: BrokerId,
}

/// The receiver's part of one topic.
struct TopicPart<'a> {
    /// The receiver's replicas, in 256ths. A fraction that the IDs decide is added, so that a
    /// hundred topics of one partition give as many as one topic of a hundred.
    held: u64,
    /// Those of the topic.
    replicas: u64,
    sample: Vec<&'a SurveyedPartition>,
    unseen: std::slice::Iter<'a, SurveyedPartition>,
}

impl<'a> TopicPart<'a> {
    fn new(partitions: &'a [SurveyedPartition], receiver: BrokerId) -> Self {
        let all = partitions.iter().flat_map(|partition| &partition.replicas);
        let held = all.clone().filter(|id| **id == receiver).count() as u64;
        let id: TopicId = partitions.first().map(|first| first.key.0).unwrap_or_default();
        let seed = u128::from_be_bytes(id.0) as u64 ^ (u64::from(receiver.0.unsigned_abs()) << 32);
        Self {
            held: 256 * held + fastrand::Rng::with_seed(seed).u64(..256),
            replicas: all.count() as u64,
            sample: Vec::new(),
            unseen: partitions.iter(),
        }
    }

    /// The topic with the lowest value gives the next replica.
    fn turn(&self) -> u64 {
        (self.held << 24) / self.replicas.max(1)
    }

    /// Takes the best of a few partitions. One without a candidate is not looked at again.
    fn take_best(
        &mut self,
        mut rate: impl FnMut(&'a SurveyedPartition) -> Option<Candidate>,
    ) -> Option<(&'a SurveyedPartition, BrokerId)> {
        let partitions = self.sample.drain(..).chain(&mut self.unseen);
        let rated = partitions.filter_map(|partition| Some((partition, rate(partition)?)));
        let mut rated: Vec<_> = rated.take(FILL_SAMPLE_SIZE).collect();
        rated.sort_by_key(|(_, candidate)| *candidate);
        let (partition, best) = rated.pop()?;
        self.sample = rated.into_iter().map(|(partition, _)| partition).collect();
        self.held += 256;
        Some((partition, best.from))
    }
}

/// How many replicas each open broker would have in an even cluster. That is the average, but a
/// broker has more in a rack with few brokers, and fewer in one with many.
fn shares(survey: &Survey, loads: &Loads<'_>, open: &[BrokerId]) -> BTreeMap<BrokerId, usize> {
    let mut racks: BTreeMap<Result<&str, BrokerId>, Vec<BrokerId>> = BTreeMap::new();
    for &id in open {
        racks.entry(survey.rack(id).ok_or(id)).or_default().push(id);
    }
    let average = |ids: &[BrokerId]| {
        let counts = ids.iter().filter_map(|id| Some(loads.brokers.get(id)?.replicas));
        counts.sum::<usize>() / ids.len().max(1)
    };
    let in_one_rack =
        |partition: &SurveyedPartition| 1 + partition.replicas.len().saturating_sub(racks.len());
    let rack_max: usize = survey.partitions.iter().map(in_one_rack).sum();
    let overall = average(open);
    let shares = racks.values().flat_map(|ids| {
        let share = overall.min(rack_max / ids.len()).max(average(ids));
        ids.iter().map(move |id| (*id, share))
    });
    shares.collect()
}
