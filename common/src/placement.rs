//! Places the replicas of new partitions: spread over brokers and racks, with balanced leaders.
//! Pure.
//!
//! The algorithm is Kafka's. Brokers form a ring in which neighbours are in different racks.
//! Partition `p` puts its first replica, the preferred leader, at position `start + p` of the ring.
//! Its other replicas follow at a distance that grows by one with each round of the ring, so that
//! the followers of one broker's partitions spread over all others. A rack gets a second replica
//! only when every rack has one, and a broker never gets two.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::BrokerId;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaCandidate {
    pub broker_id: BrokerId,
    /// A broker without a rack counts as a rack by itself.
    pub rack: Option<String>,
}

#[derive(Clone, Copy, Debug)]
pub struct PlacementRequest {
    pub first_partition: usize,
    pub partitions: usize,
    pub replication_factor: usize,
    /// Any number. It selects the start of the ring, so that topics do not all begin at the same
    /// broker.
    pub start: usize,
}

/// The brokers that cannot serve clients as most of the others do, each with a service that it
/// lacks, such as a listener. If that is true of all, none is preferable, and none is returned.
///
/// `unknown` further brokers count as lacking everything, so they never make a majority.
pub fn lacked_services(
    services: &BTreeMap<BrokerId, BTreeSet<String>>,
    unknown: usize,
) -> BTreeMap<BrokerId, String> {
    let mut counts: BTreeMap<&String, usize> = BTreeMap::new();
    services.values().flatten().for_each(|service| *counts.entry(service).or_default() += 1);
    counts.retain(|_, count| 2 * *count > services.len() + unknown);
    let lacked = |(id, own): (&BrokerId, &BTreeSet<String>)| {
        Some((*id, (*counts.keys().find(|service| !own.contains(**service))?).clone()))
    };
    let lacking: BTreeMap<_, _> = services.iter().filter_map(lacked).collect();
    if lacking.len() < services.len() { lacking } else { BTreeMap::new() }
}

/// The replicas of each new partition, preferred leader first. `None` if there are fewer brokers
/// than replicas, or `replication_factor` is 0.
pub fn place(
    candidates: &[ReplicaCandidate],
    request: PlacementRequest,
) -> Option<Vec<Vec<BrokerId>>> {
    let PlacementRequest { first_partition, partitions, replication_factor, start } = request;
    if replication_factor == 0 || replication_factor > candidates.len() {
        return None;
    }
    let ring = ring_across_racks(candidates);
    let rack_count = ring.iter().map(|c| &c.1).collect::<BTreeSet<_>>().len();
    let place_one = |partition: usize| {
        let places = walk(&ring, start, partition);
        pick_replicas(&places, &[], replication_factor, rack_count)
    };
    Some((first_partition..first_partition + partitions).map(place_one).collect())
}

/// Adds replicas to a partition that has too few, as far as there are brokers. Orders them as in a
/// new topic, so that preferred leaders spread even if all partitions began on the same broker.
pub fn extend(
    candidates: &[ReplicaCandidate],
    partition: usize,
    present: &[BrokerId],
    replication_factor: usize,
) -> Vec<BrokerId> {
    let ring = ring_across_racks(candidates);
    let rack_count = ring.iter().map(|c| &c.1).collect::<BTreeSet<_>>().len();
    let places = walk(&ring, 0, partition);
    let mut replicas = pick_replicas(&places, present, replication_factor, rack_count);
    // Replicas on brokers that are down come last.
    let place_of = |broker: &BrokerId| places.iter().position(|place| place.0 == *broker);
    replicas.sort_by_key(|broker| place_of(broker).unwrap_or(usize::MAX));
    replicas
}

/// A broker and its rack.
type RingPlace = (BrokerId, String);

/// All brokers, taking one from each rack in turn.
fn ring_across_racks(candidates: &[ReplicaCandidate]) -> Vec<RingPlace> {
    let mut by_rack: BTreeMap<String, BTreeSet<BrokerId>> = BTreeMap::new();
    for candidate in candidates {
        let rack = match &candidate.rack {
            Some(rack) => format!("rack {rack}"),
            // Padded, so that these names sort by broker ID.
            None => format!("alone {:011}", candidate.broker_id.0),
        };
        by_rack.entry(rack).or_default().insert(candidate.broker_id);
    }
    let mut ring = Vec::with_capacity(candidates.len());
    while !by_rack.is_empty() {
        by_rack.retain(|rack, brokers| {
            if let Some(broker) = brokers.pop_first() {
                ring.push((broker, rack.clone()));
            }
            !brokers.is_empty()
        });
    }
    ring
}

/// The ring in the order in which a partition uses it: its preferred leader, then the whole ring
/// from its first follower on. So the leader appears twice.
fn walk(ring: &[RingPlace], start: usize, partition: usize) -> Vec<&RingPlace> {
    let size = ring.len().max(1);
    let lead = (start % size + partition) % size;
    let shift = 1 + (start / size + partition / size) % size.max(2);
    let walk = std::iter::once(lead).chain((0..ring.len()).map(|i| lead + shift + i));
    walk.filter_map(|place| ring.get(place % size)).collect()
}

/// Extends `present` from `places` in order: first by brokers in unused racks, then by any.
fn pick_replicas(
    places: &[&RingPlace],
    present: &[BrokerId],
    replication_factor: usize,
    rack_count: usize,
) -> Vec<BrokerId> {
    let mut replicas = present.to_vec();
    let taken = places.iter().filter(|place| present.contains(&place.0));
    let mut racks: BTreeSet<&String> = taken.map(|place| &place.1).collect();
    for (broker, rack) in places {
        let rack_is_free = racks.len() >= rack_count || !racks.contains(rack);
        if replicas.len() < replication_factor && rack_is_free && !replicas.contains(broker) {
            replicas.push(*broker);
            racks.insert(rack);
        }
    }
    for (broker, _) in places {
        if replicas.len() < replication_factor && !replicas.contains(broker) {
            replicas.push(*broker);
        }
    }
    replicas
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn brokers(racks: &[Option<&str>]) -> Vec<ReplicaCandidate> {
        let candidate = |(i, rack): (usize, &Option<&str>)| ReplicaCandidate {
            broker_id: BrokerId(i32::try_from(i).unwrap()),
            rack: rack.map(str::to_owned),
        };
        racks.iter().enumerate().map(candidate).collect()
    }

    fn request(partitions: usize, replication_factor: usize) -> PlacementRequest {
        PlacementRequest { first_partition: 0, partitions, replication_factor, start: 0 }
    }

    #[test]
    fn leaders_rotate_around_the_ring() {
        let placed = place(&brokers(&[None, None, None]), request(4, 2)).unwrap();
        let leaders: Vec<i32> = placed.iter().map(|replicas| replicas[0].0).collect();
        assert_eq!(leaders, [0, 1, 2, 0]);
        assert_ne!(placed[0], placed[3], "the second round puts its followers elsewhere");
    }

    #[test]
    fn a_broker_lacks_only_what_most_brokers_have() {
        let lacked = |all: &[&str], unknown| {
            let services = all.iter().map(|own| own.chars().map(String::from).collect());
            let lacked = lacked_services(&(1..).map(BrokerId).zip(services).collect(), unknown);
            Vec::from_iter(lacked.iter().map(|(id, service)| format!("{id}{service}"))).join(" ")
        };
        assert_eq!(lacked(&["ab", "ab", "ab"], 0), "");
        assert_eq!(lacked(&["ab", "ab", "a"], 0), "3b");
        assert_eq!(lacked(&["ab", "ab", "a", "a"], 0), "", "a listener that is being introduced");
        assert_eq!(lacked(&["ab", "ab", "a"], 2), "");
        assert_eq!(lacked(&["ab", "bc", "ac"], 0), "", "none is preferable");
    }

    #[test]
    fn too_few_brokers_is_no_placement() {
        assert_eq!(place(&brokers(&[None, None]), request(1, 3)), None);
        assert_eq!(place(&brokers(&[None]), request(1, 0)), None);
    }

    #[test]
    fn added_partitions_continue_the_ring() {
        let all = place(&brokers(&[None, None, None]), request(5, 2)).unwrap();
        let added = PlacementRequest { first_partition: 2, ..request(3, 2) };
        assert_eq!(place(&brokers(&[None, None, None]), added).unwrap(), all[2..]);
    }

    #[test]
    fn a_partition_with_too_few_replicas_gets_others_in_other_racks() {
        let candidates = brokers(&[Some("a"), Some("a"), Some("b"), Some("b")]);
        let extended = |partition, present: &[i32], replication_factor| {
            let present: Vec<_> = present.iter().copied().map(BrokerId).collect();
            let replicas = extend(&candidates, partition, &present, replication_factor);
            replicas.into_iter().map(|broker| broker.0).collect::<Vec<_>>()
        };
        for partition in 0..8 {
            let two = extended(partition, &[0], 2);
            assert!(two.contains(&0) && (two.contains(&2) || two.contains(&3)), "{two:?}");
            assert_eq!(extended(partition, &[0], 9).len(), 4, "there are no more brokers");
        }
        let leaders: BTreeSet<i32> = (0..4).map(|p| extended(p, &[0], 4)[0]).collect();
        assert_eq!(leaders.len(), 4, "each broker is preferred for some");
        assert_eq!(extended(0, &[7], 2), [0, 7], "a broker that is away keeps its replica");
    }

    proptest! {
        #[test]
        fn replicas_are_distinct_and_spread(
            racks in proptest::collection::vec(proptest::option::of("[abc]"), 1..12),
            partitions in 1usize..40, replication_factor in 1usize..5, start in 0usize..100,
        ) {
            let racks: Vec<Option<&str>> = racks.iter().map(Option::as_deref).collect();
            let candidates = brokers(&racks);
            let request =
                PlacementRequest { first_partition: 0, partitions, replication_factor, start };
            let Some(placed) = place(&candidates, request) else {
                prop_assert!(replication_factor > candidates.len());
                return Ok(());
            };
            let mut led = BTreeMap::new();
            let rack_of = |b: &BrokerId| racks[usize::try_from(b.0).unwrap()]
                .map_or_else(|| b.to_string(), str::to_owned);
            let rack_count = candidates.iter().map(|c| rack_of(&c.broker_id))
                .collect::<BTreeSet<_>>().len();
            for replicas in &placed {
                prop_assert_eq!(replicas.iter().collect::<BTreeSet<_>>().len(), replication_factor);
                let used = replicas.iter().map(rack_of).collect::<BTreeSet<_>>().len();
                prop_assert_eq!(used, replication_factor.min(rack_count));
                *led.entry(replicas[0]).or_insert(0usize) += 1;
            }
            let most = led.values().max().copied().unwrap_or(0);
            prop_assert!(most <= partitions.div_ceil(candidates.len()));
        }
    }
}
