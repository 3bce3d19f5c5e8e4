//! Plans which replicas move, and which lead. Pure: the same cluster gives the same plan.
//!
//! It starts from the present assignment, and each step changes only what is out of balance:
//!
//! 1. Replicas leave the brokers that may have none, and spread over as many racks as possible.
//! 2. Replicas pass from the brokers with the most to those with the fewest, until the counts
//!    differ by one, or by as little as the racks allow.
//! 3. Brokers whose bytes are far apart exchange a large replica for a small one. Choosing other
//!    replicas for the moves of step 2 costs nothing, so that comes first. After a broker
//!    has joined, exchanges add at most a tenth to the moves that it needs.
//! 4. Preferred leaders even out. That only changes the order of replicas, and copies nothing.
//!
//! A broker gets only what its disks have room for. Only a replica that must leave its broker is
//! placed in any case.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::exchanges::{EXAMINED_MAX, Evenness, even_out_bytes, evenness};
use super::layout::{Entry, Layout, Tally};

/// How many replicas are compared for one move. It keeps large clusters from taking minutes.
const SAMPLE_SIZE: usize = 256;
/// The same in a cluster with more than [`MANY_PARTITIONS`], where a single choice matters less.
const SMALL_SAMPLE_SIZE: usize = 32;
const MANY_PARTITIONS: usize = 20_000;

/// A broker that may have replicas.
#[derive(Clone, Debug)]
pub struct Target {
    pub id: i32,
    /// A broker without a rack counts as a rack by itself.
    pub rack: Option<String>,
    /// The bytes that each of its disks can take.
    pub rooms: Vec<i64>,
}

impl Target {
    /// A broker whose disks are not known.
    pub fn unlimited(id: i32, rack: Option<String>) -> Self {
        Self { id, rack, rooms: vec![i64::MAX] }
    }
}

#[derive(Debug)]
pub struct Balanced {
    /// Of each partition.
    pub replicas: Vec<Vec<i32>>,
    /// The targets that would have got more replicas or bytes if they had room.
    pub full: BTreeSet<i32>,
    /// Whether step 3 has ended at one of its limits, with exchanges left for another plan.
    pub leaves_uneven_bytes: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SizedPartition {
    /// Any number that only the partitions of one topic share. Small numbers save memory.
    pub topic: usize,
    /// The size of one replica.
    pub bytes: i64,
    /// The preferred leader first.
    pub replicas: Vec<i32>,
}

/// The replicas of each partition in a balanced cluster. No partition may have more replicas than
/// there are targets.
pub fn balanced(targets: &[Target], partitions: &[SizedPartition]) -> Balanced {
    let (ids, mut layout) = layout_of(targets, partitions);
    let has_empty_broker = layout.held[..layout.targets].iter().any(Vec::is_empty);
    let mut full = BTreeSet::new();
    for index in 0..partitions.len() {
        resettle(&mut layout, index, &mut full);
    }
    let closed = even_out(&mut layout, |layout| &layout.replicas, pass_replica);
    full.extend(closed.into_iter().map(|(_, to)| to));
    let needed = layout.copies;
    // A broker that gets nothing would count as new in every plan.
    let has_joined = has_empty_broker && needed > 0;
    for copies_max in [needed, if has_joined { needed + needed / 10 } else { i64::MAX }] {
        even_out_bytes(&mut layout, copies_max, EXAMINED_MAX);
    }
    for index in 0..partitions.len() {
        layout.set(index, in_old_order(&layout.entries[index]));
    }
    even_out(&mut layout, |layout| &layout.leaders, pass_leadership);
    let ids_of = |entry: &Entry| entry.replicas.iter().map(|&broker| ids[broker]).collect();
    let replicas = layout.entries.iter().map(ids_of).collect();
    let evenness = evenness(layout);
    if let Evenness::LacksRoom(broker) = evenness {
        full.insert(broker);
    }
    let full = full.into_iter().map(|broker| ids[broker]).collect();
    Balanced { replicas, full, leaves_uneven_bytes: evenness == Evenness::Unfinished }
}

/// Numbers the brokers, the targets first. Returns their IDs in that order.
fn layout_of(targets: &[Target], partitions: &[SizedPartition]) -> (Vec<i32>, Layout) {
    let mut ids: Vec<i32> = targets.iter().map(|target| target.id).collect();
    let mut numbers: BTreeMap<i32, usize> = ids.iter().copied().zip(0..).collect();
    let mut entries = Vec::with_capacity(partitions.len());
    for SizedPartition { topic, bytes, replicas } in partitions {
        let number = |&id: &i32| {
            *numbers.entry(id).or_insert_with(|| {
                ids.push(id);
                ids.len() - 1
            })
        };
        let replicas: Vec<usize> = replicas.iter().map(number).collect();
        entries.push(Entry { topic: *topic, bytes: *bytes, before: replicas.clone(), replicas });
    }
    // A rack has the number of its first broker.
    let rack = |broker: usize| {
        let name = targets.get(broker)?.rack.as_ref()?;
        targets.iter().position(|other| other.rack.as_ref() == Some(name))
    };
    let racks = (0..ids.len()).map(|broker| rack(broker).unwrap_or(broker)).collect();
    let rooms = targets.iter().map(|target| target.rooms.clone()).collect();
    (ids, Layout::new(racks, rooms, entries))
}

/// The broker for a replica in place of `leaving`: in an unused rack if possible, and there the one
/// with room and the fewest replicas.
fn best_home(layout: &Layout, index: usize, leaving: usize) -> Option<usize> {
    let replicas = &layout.entries[index].replicas;
    (0..layout.targets).filter(|broker| !replicas.contains(broker)).min_by_key(|&broker| {
        let load = (layout.replicas.by_broker[broker], layout.bytes[broker]);
        (layout.shares_rack(replicas, leaving, broker), !layout.fits(index, broker), load)
    })
}

/// Step 1, for one partition.
fn resettle(layout: &mut Layout, index: usize, full: &mut BTreeSet<usize>) {
    let mut brokers = layout.entries[index].replicas.clone();
    brokers.sort_by_key(|&from| (from < layout.targets, Reverse(layout.replicas.by_broker[from])));
    for from in brokers {
        let replicas = &layout.entries[index].replicas;
        let must_leave = from >= layout.targets;
        if (must_leave || layout.shares_rack(replicas, from, from))
            && let Some(to) = best_home(layout, index, from)
            && (must_leave || !layout.shares_rack(replicas, from, to))
        {
            if must_leave || layout.fits(index, to) {
                layout.shift(index, from, to);
            } else {
                full.insert(to);
            }
        }
    }
}

/// An entry, and other replicas for it.
type Change = (usize, Vec<usize>);

/// Steps 2 and 4. `pass` finds the change that hands one unit from a broker to another. Returns the
/// givers and receivers between which it found none.
///
/// Each chain lowers the sum of the squared counts or closes such a pair, so this ends.
fn even_out(
    layout: &mut Layout,
    tally: fn(&Layout) -> &Tally,
    pass: fn(&mut Layout, usize, usize) -> Option<Change>,
) -> BTreeSet<(usize, usize)> {
    let mut closed = BTreeSet::new();
    while let Some(chain) = shortest_chain(tally(layout), &layout.bytes[..layout.targets], &closed)
    {
        let mut undo: Vec<Change> = Vec::new();
        for hop in chain.windows(2) {
            let Some((index, replicas)) = pass(layout, hop[1], hop[0]) else {
                closed.insert((hop[1], hop[0]));
                undo.into_iter().rev().for_each(|(index, replicas)| layout.set(index, replicas));
                break;
            };
            undo.push((index, layout.entries[index].replicas.clone()));
            layout.set(index, replicas);
        }
    }
    closed
}

/// The shortest chain of brokers along which one with the most can pass a unit to one with at least
/// two fewer. The receiver comes first. `bytes` breaks ties, and has an element for each target.
fn shortest_chain(
    tally: &Tally,
    bytes: &[i64],
    closed: &BTreeSet<(usize, usize)>,
) -> Option<Vec<usize>> {
    let load = |broker: usize| (tally.by_broker[broker], bytes[broker]);
    let mut givers: Vec<usize> = (0..bytes.len()).collect();
    givers.sort_by_key(|&broker| Reverse(load(broker)));
    // The search of one giver is not repeated for the next, which has no more to give.
    let mut reached_from: Vec<Option<usize>> = vec![None; bytes.len()];
    for equals in givers.chunk_by(|&a, &b| tally.by_broker[a] == tally.by_broker[b]) {
        let most = tally.by_broker[equals[0]];
        let mut level = equals.to_vec();
        level.retain(|&giver| reached_from[giver].is_none());
        level.iter().for_each(|&giver| reached_from[giver] = Some(giver));
        while !level.is_empty() {
            let mut next = Vec::new();
            for from in level {
                for (to, previous) in reached_from.iter_mut().enumerate() {
                    if previous.is_none()
                        && tally.movable[from][to] > 0
                        && !closed.contains(&(from, to))
                    {
                        *previous = Some(from);
                        next.push(to);
                    }
                }
            }
            let receivers = next.iter().copied().filter(|&to| tally.by_broker[to] + 2 <= most);
            if let Some(receiver) = receivers.min_by_key(|&to| load(to)) {
                let previous = |&to: &usize| reached_from[to].filter(|&from| from != to);
                return Some(std::iter::successors(Some(receiver), previous).collect());
            }
            level = next;
        }
    }
    None
}

/// Some of the entries on a broker that meet a condition; other ones at each call.
fn sample(layout: &mut Layout, broker: usize, fits: &dyn Fn(&Layout, usize) -> bool) -> Vec<usize> {
    let size = if layout.entries.len() > MANY_PARTITIONS { SMALL_SAMPLE_SIZE } else { SAMPLE_SIZE };
    let held = &mut layout.held[broker];
    if held.len() > size {
        held.rotate_left(size);
    }
    let held = layout.held[broker].iter().copied();
    held.filter(|&index| fits(layout, index)).take(size).collect()
}

/// Moves the replica that costs least, evens out its topic most, and has the best size.
fn pass_replica(layout: &mut Layout, from: usize, to: usize) -> Option<Change> {
    let counts = &layout.replicas.by_broker;
    let ideal_bytes = (layout.bytes[from] - layout.bytes[to]) / (counts[from] - counts[to]).max(1);
    let has_room = layout.has_room(to);
    let movable = sample(layout, from, &|layout, index| {
        (has_room || layout.is_moved[index])
            && layout.can_move(index, from, to)
            && layout.fits(index, to)
    });
    let best = movable.into_iter().min_by_key(|&index| {
        let entry = &layout.entries[index];
        let surplus = layout.replicas.surplus(entry.topic, from, to);
        (entry.cost(from, to), Reverse(surplus), (entry.bytes - ideal_bytes).abs())
    });
    best.map(|index| (index, layout.shifted(index, from, to)))
}

/// Gives a partition another preferred leader: its old one if possible, and else where that evens
/// out the leaders of a topic most.
fn pass_leadership(layout: &mut Layout, from: usize, to: usize) -> Option<Change> {
    let led = sample(layout, from, &|layout, index| {
        layout.leader_of[index] == from && layout.entries[index].replicas.contains(&to)
    });
    let best = led.into_iter().max_by_key(|&index| {
        let Entry { topic, before, replicas, .. } = &layout.entries[index];
        (before[0] == to, layout.leaders.surplus(*topic, from, to), before != replicas)
    });
    let index = best?;
    let mut replicas = layout.entries[index].replicas.clone();
    replicas.sort_by_key(|&broker| broker != to);
    Some((index, replicas))
}

/// The replicas that stay in their old places, and the new ones in the places that became free.
fn in_old_order(entry: &Entry) -> Vec<usize> {
    let mut new = entry.replicas.iter().filter(|broker| !entry.before.contains(broker));
    let place = |old| if entry.replicas.contains(old) { Some(old) } else { new.next() };
    entry.before.iter().filter_map(place).copied().collect()
}

#[cfg(test)]
mod tests;
