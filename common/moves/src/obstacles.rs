//! Why replicas cannot move, and the words in which operators read it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::quantities::{count_of, duration_text, size_text, some_of};
use ottla_common::types::BrokerId;

use crate::limits::{NAMED_MAX, STALL_MS};
use crate::load::Loads;
use crate::survey::{Availability, SurveyedPartition};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Obstacle {
    Flawed,
    NoLeader,
    Unmeasured,
    NoOtherBroker,
    /// No broker of this rack takes replicas now, and any other would cost the partition a rack.
    RackAway(String),
    /// A replacement finds no broker. One in this rack would do.
    NoSuccessor(Option<String>),
    /// The same for a relief.
    NoReceiver(Option<String>),
    /// That of a broker that is down.
    RackUnknown(BrokerId),
    /// The broker that is to get the replica.
    Unavailable(BrokerId),
    NoRoom,
    /// Somebody else has started a reassignment.
    Reassigning,
    Stalled(BrokerId),
    /// The new replica is in sync, and the reassignment does not end.
    Unfinished,
    /// A relief finds no disk that would stay below this percentage.
    OthersFull(i64),
    OutOfSync,
    /// Without this broker, healing cannot tell what is left to move.
    Awaited(BrokerId),
    Balancing,
}

/// The partitions that each obstacle holds up.
#[derive(Clone, Debug, Default)]
pub(crate) struct Obstacles<'a> {
    partitions: BTreeMap<Obstacle, Vec<&'a SurveyedPartition>>,
    /// The brokers behind [`Obstacle::NoRoom`].
    pub full: BTreeSet<BrokerId>,
}

impl<'a> Obstacles<'a> {
    pub(crate) fn add(&mut self, obstacle: Obstacle, partition: &'a SurveyedPartition) {
        let is_per_replica = obstacle == Obstacle::NoRoom;
        let held = self.partitions.entry(obstacle).or_default();
        if is_per_replica || held.last().is_none_or(|last| last.key != partition.key) {
            held.push(partition);
        }
    }

    /// For an obstacle that holds up no partition in particular.
    pub(crate) fn add_general(&mut self, obstacle: Obstacle) {
        self.partitions.entry(obstacle).or_default();
    }

    pub(crate) fn texts(&self, loads: &Loads<'_>) -> Vec<String> {
        self.partitions.iter().map(|(obstacle, held)| self.text(obstacle, held, loads)).collect()
    }

    /// Fails with the first obstacle that does not pass by itself.
    pub(crate) fn check(&self, loads: &Loads<'_>) -> Result<(), String> {
        let lasting = self.partitions.iter().find(|(found, _)| **found != Obstacle::Reassigning);
        lasting.map_or(Ok(()), |(obstacle, held)| Err(self.text(obstacle, held, loads)))
    }

    fn text(&self, obstacle: &Obstacle, held: &[&SurveyedPartition], loads: &Loads<'_>) -> String {
        let names = names(held);
        let is = if held.len() == 1 { "is" } else { "are" };
        match obstacle {
            Obstacle::NoLeader => format!(
                "there is no leader to copy from for {names}; start a broker that has the records \
                 (after a restore from a bucket: any empty broker with its ID), or delete the topic"
            ),
            Obstacle::Flawed => {
                format!("the znodes of {names} are damaged; the brokers' logs say how")
            }
            Obstacle::Unmeasured => {
                format!("no in-sync replica of {names} has told the controller its size")
            }
            Obstacle::NoOtherBroker => format!(
                "{names} {is} on every other broker that takes replicas; add a broker, or reduce \
                 the replicas"
            ),
            Obstacle::RackAway(rack) => format!(
                "no broker of rack {rack} can take {names}; start one, or cancel all drains and \
                 request them again to use the other racks"
            ),
            Obstacle::NoSuccessor(rack) | Obstacle::NoReceiver(rack) => {
                let is_relief = matches!(obstacle, Obstacle::NoReceiver(_));
                let remedy = if is_relief { "free space" } else { "start the broker" };
                match rack {
                    None => format!(
                        "{names} {is} on every other broker that takes replicas; {remedy}, or add \
                         a broker"
                    ),
                    Some(rack) => format!(
                        "no running broker without a cordon can take {names} and keep the racks \
                         apart; {remedy}, or add a broker in rack {rack}"
                    ),
                }
            }
            Obstacle::RackUnknown(id) => format!(
                "the rack of broker {id} is unknown, so {names} could lose one; start the broker, \
                 or drain it"
            ),
            Obstacle::Unavailable(id) => {
                format!("broker {id}, which is to get {names}, {}", state_of(*id, loads))
            }
            Obstacle::Awaited(id) => format!("broker {id} {}", state_of(*id, loads)),
            Obstacle::Balancing => "a balancing has to end first".to_owned(),
            Obstacle::OutOfSync => format!("the replicas of {names} have to be in sync first"),
            Obstacle::OthersFull(percent) => format!(
                "{names} would fill the other brokers' disks beyond {percent} %; free space, or \
                 add a broker (with racks, in the same rack)"
            ),
            Obstacle::NoRoom => format!(
                "there is no room for {} ({}): {names}. {}. Free space, or add a broker (with \
                 racks, in the rack of these)",
                count_of(held.len(), "replica"),
                size_text(held.iter().filter_map(|partition| partition.bytes).sum::<i64>() as f64),
                loads.figures(&Vec::from_iter(self.full.iter().copied())),
            ),
            Obstacle::Unfinished => {
                format!("{names} {is} copied, but the other replicas have to be in sync too")
            }
            Obstacle::Reassigning => {
                format!("another reassignment of {names} has to end or be cancelled first")
            }
            Obstacle::Stalled(id) => format!(
                "broker {id} has copied nothing of {names} for over {}; see its log, and \
                 \"ottla why cluster\"",
                duration_text(STALL_MS)
            ),
        }
    }
}

/// Why a broker takes no replicas.
fn state_of(id: BrokerId, loads: &Loads<'_>) -> &'static str {
    let broker = loads.brokers.get(&id).map(|load| load.broker);
    let is_unmeasured = broker.is_some_and(|broker| broker.unmeasured_disks().next().is_some());
    match broker.map(|broker| broker.availability) {
        Some(Availability::Up) if is_unmeasured => "has a disk that does not report its size",
        Some(Availability::Up) => "is cordoned",
        Some(Availability::Silent) => "does not answer the controller",
        Some(Availability::DirectoryOffline) => "has a log directory that is offline",
        Some(Availability::Down) | None => "is down",
    }
}

pub(crate) fn names(partitions: &[&SurveyedPartition]) -> String {
    let mut names: Vec<_> = partitions.iter().map(|partition| &partition.name).collect();
    names.sort_unstable();
    names.dedup();
    some_of(&names.into_iter().map(ToString::to_string).collect::<Vec<_>>(), NAMED_MAX)
}
