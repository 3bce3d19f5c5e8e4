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
    /// That broker, and what it lacks.
    CannotServe(BrokerId, String),
    NoRoom,
    /// This broker has room once the earlier copies of tiered replicas are complete.
    Evictions(BrokerId),
    /// Somebody else has started a reassignment.
    Reassigning,
    Stalled(BrokerId),
    /// The new replica is in sync, and the reassignment does not end.
    Unfinished,
    /// A relief finds no disk that would stay below this percentage.
    OthersFull(i64),
    /// The same for a spreading, with the rack that the partitions could gain.
    RackFull(String, i64),
    OutOfSync,
    /// Without this broker, healing cannot tell what is left to move.
    Awaited(BrokerId),
    Balancing,
}

impl Obstacle {
    fn passes_by_itself(&self) -> bool {
        matches!(self, Self::Evictions(_) | Self::Reassigning)
    }

    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, Self::Flawed | Self::NoLeader | Self::Unmeasured)
    }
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
        self.first(loads, |found| !found.passes_by_itself()).map_or(Ok(()), Err)
    }

    /// The same, without those that lie in single partitions. Other partitions can move meanwhile.
    pub(crate) fn check_brokers(&self, loads: &Loads<'_>) -> Result<(), String> {
        let is_of_brokers = |found: &Obstacle| !found.passes_by_itself() && !found.is_damage();
        self.first(loads, is_of_brokers).map_or(Ok(()), Err)
    }

    pub(crate) fn lacking_room(&self) -> &[&'a SurveyedPartition] {
        self.partitions.get(&Obstacle::NoRoom).map_or(&[], Vec::as_slice)
    }

    /// How many partitions cannot be copied to any broker.
    pub(crate) fn count_damaged(&self) -> usize {
        let damaged = self.partitions.iter().filter(|(found, _)| found.is_damage());
        damaged.map(|(_, held)| held.len()).sum()
    }

    fn first(&self, loads: &Loads<'_>, is_meant: impl Fn(&Obstacle) -> bool) -> Option<String> {
        let (obstacle, held) = self.partitions.iter().find(|(found, _)| is_meant(found))?;
        Some(self.text(obstacle, held, loads))
    }

    fn text(&self, obstacle: &Obstacle, held: &[&SurveyedPartition], loads: &Loads<'_>) -> String {
        let names = names(held);
        let is = if held.len() == 1 { "is" } else { "are" };
        match obstacle {
            Obstacle::NoLeader => format!(
                "there is no leader to copy from for {names}; start a broker that has the records. \
                 If they are lost or only in a bucket, start an empty broker with its ID, and see \
                 docs/operate/recovery.md#a-partition-has-no-leader"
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
            Obstacle::CannotServe(id, service) => format!(
                "broker {id}, which is to get {names}, lacks {service}, unlike the present \
                 replicas; configure it like them, or use \"ottla topics reassign\""
            ),
            Obstacle::RackFull(rack, percent) => format!(
                "{names} would fill the disks of rack {rack} beyond {percent} %; free space, or \
                 add a broker there"
            ),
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
            Obstacle::Evictions(id) => format!(
                "broker {id} has room for {names} once its earlier copies of tiered replicas are \
                 complete"
            ),
            Obstacle::Unfinished => {
                format!(
                    "{names} {is} copied, but the other replicas have to be in sync too, and the \
                     next leader up to date"
                )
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
fn state_of(id: BrokerId, loads: &Loads<'_>) -> String {
    let Some(broker) = loads.brokers.get(&id).map(|load| load.broker) else {
        return "is down".to_owned();
    };
    let state = match (broker.availability, &broker.lacked_service) {
        (Availability::Up, Some(service)) => return format!("lacks {service}"),
        (Availability::Up, _) if broker.unmeasured_disks().next().is_some() => {
            "has a disk that does not report its size"
        }
        (Availability::Up, _) => "is cordoned",
        (Availability::Silent, _) => "does not answer the controller",
        (Availability::DirectoryOffline, _) => "has a log directory that is offline",
        (Availability::Down, _) if broker.crash_loop.is_some() => "keeps restarting",
        (Availability::Down, _) => "is down",
    };
    state.to_owned()
}

pub(crate) fn names(partitions: &[&SurveyedPartition]) -> String {
    let mut names: Vec<_> = partitions.iter().map(|partition| &partition.name).collect();
    names.sort_unstable();
    names.dedup();
    some_of(&names.into_iter().map(ToString::to_string).collect::<Vec<_>>(), NAMED_MAX)
}
