//! The assignor `simple`: every partition gets the same number of members, just enough for each
//! member to have a partition, and every member gets about the same number of partitions. Members
//! keep their partitions as far as that allows.
//!
//! If the members subscribe to different topics, each topic is spread over its subscribers alone.

#![expect(clippy::indexing_slicing, reason = "members are numbered here")]

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::types::TopicId;

use crate::assignors::{Assignment, Quota, Subscriber};

pub(super) const NAME: &str = "simple";

/// Assigns the partitions among `available` of the subscribed topics. The result is in the order of
/// the members.
pub(super) fn assign(members: &[Subscriber<'_>], available: &Assignment) -> Vec<Assignment> {
    let mut targets = vec![Assignment::new(); members.len()];
    let mut subscribers: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
    for (number, member) in members.iter().enumerate() {
        member.topics.iter().for_each(|topic| subscribers.entry(*topic).or_default().push(number));
    }
    let partitions_of = |topic: &TopicId| {
        let topic = *topic;
        available.get(&topic).into_iter().flatten().map(move |partition| (topic, *partition))
    };
    if subscribers.values().all(|numbers| numbers.len() == members.len()) {
        let partitions: Vec<_> = subscribers.keys().flat_map(partitions_of).collect();
        spread(&partitions, &Vec::from_iter(0..members.len()), members, &mut targets);
    } else {
        for (topic, numbers) in &subscribers {
            spread(&Vec::from_iter(partitions_of(topic)), numbers, members, &mut targets);
        }
    }
    targets
}

/// Spreads sorted partitions over the members with these numbers.
fn spread(
    partitions: &[(TopicId, i32)],
    numbers: &[usize],
    members: &[Subscriber<'_>],
    targets: &mut [Assignment],
) {
    if partitions.is_empty() {
        return;
    }
    let sharing = numbers.len().div_ceil(partitions.len());
    let mut quota = Quota::new(partitions.len() * sharing, numbers.len());
    let mut sharers: Vec<Vec<usize>> = vec![Vec::new(); partitions.len()];
    // Each member after its number of these partitions, and of those of earlier topics.
    let mut by_load = BTreeSet::new();
    for number in numbers.iter().copied() {
        let before = members[number].assigned.iter();
        let before = before.flat_map(|(topic, all)| all.iter().map(|it| (*topic, *it)));
        let mut count = 0;
        for index in before.filter_map(|partition| partitions.binary_search(&partition).ok()) {
            if sharers[index].len() < sharing && quota.has_room(count) {
                sharers[index].push(number);
                quota.take(count);
                count += 1;
            }
        }
        let earlier: usize = targets[number].values().map(BTreeSet::len).sum();
        by_load.insert((count, earlier, number));
    }
    for ((topic, partition), sharers) in partitions.iter().zip(&mut sharers) {
        while sharers.len() < sharing {
            let next = by_load.iter().find(|(.., number)| !sharers.contains(number)).copied();
            let Some((count, earlier, number)) = next else { break };
            by_load.remove(&(count, earlier, number));
            by_load.insert((count + 1, earlier, number));
            sharers.push(number);
        }
        for number in sharers.iter() {
            targets[*number].entry(*topic).or_default().insert(*partition);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::types::Uuid;

    use super::*;

    const TOPIC: TopicId = Uuid([1; 16]);

    fn run(previous: &[Assignment], partitions: i32) -> Vec<Assignment> {
        let topics = BTreeSet::from([TOPIC]);
        let members = previous.iter().map(|assigned| Subscriber {
            member_id: "",
            instance_id: None,
            topics: &topics,
            assigned,
        });
        assign(&Vec::from_iter(members), &Assignment::from([(TOPIC, (0..partitions).collect())]))
    }

    #[test]
    fn partitions_are_shared_evenly_while_a_group_grows_and_shrinks() {
        for partitions in 1..=9_usize {
            let (mut targets, count) = (Vec::new(), i32::try_from(partitions).unwrap());
            for size in (1..=20_usize).chain((1..20).rev()) {
                targets.resize(size, Assignment::new());
                targets = run(&targets, count);
                let loads = || targets.iter().map(|it| it.get(&TOPIC).map_or(0, BTreeSet::len));
                let (least, most) = (loads().min().unwrap(), loads().max().unwrap());
                assert!(least >= 1 && most - least <= 1, "{size} members: {targets:?}");
                for partition in 0..count {
                    let sharers = targets.iter().filter(|it| it[&TOPIC].contains(&partition));
                    assert_eq!(sharers.count(), size.div_ceil(partitions));
                }
                assert_eq!(run(&targets, count), targets, "nothing moves without a reason");
            }
        }
    }
}
