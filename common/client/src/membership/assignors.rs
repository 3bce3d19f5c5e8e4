//! The assignors of the classic protocol, without rack awareness. All members of a group must offer
//! one of the same name, and any of them may be the leader that has to run it.

#![expect(clippy::indexing_slicing, reason = "members are numbered here")]

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::types::TopicPartition;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Consecutive partitions of each topic; the first members get the remainder.
    Range,
    /// The partitions of all topics in turn.
    RoundRobin,
    /// Evenly, with few moves.
    Sticky,
    /// The same, but members keep reading during a rebalance. So a partition that moves goes to
    /// nobody at first; its owner gives it up and joins again.
    CooperativeSticky,
}

/// What a member has said when it joined.
#[derive(Debug, Default)]
pub(super) struct Subscriber {
    pub topics: BTreeSet<String>,
    pub owned: Vec<TopicPartition>,
    /// In which it got them; -1 if it does not say.
    pub generation: i32,
}

impl Assignor {
    pub const ALL: [Self; 4] =
        [Self::Range, Self::CooperativeSticky, Self::RoundRobin, Self::Sticky];

    /// In the protocol, and in librdkafka's config.
    pub fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
            Self::Sticky => "sticky",
            Self::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// By that name, or by Java's class.
    pub fn named(name: &str) -> Option<Self> {
        let class = name.strip_prefix("org.apache.kafka.clients.consumer.").unwrap_or(name);
        let plain = |name: &str| name.replace('-', "").to_ascii_lowercase();
        let wanted = plain(class.strip_suffix("Assignor").unwrap_or(class));
        Self::ALL.into_iter().find(|assignor| plain(assignor.name()) == wanted)
    }

    /// The partitions of each member. `counts` has the partitions of the topics that exist.
    pub(super) fn assign(
        self,
        members: &[Subscriber],
        counts: &BTreeMap<String, i32>,
    ) -> Vec<BTreeSet<TopicPartition>> {
        let mut assigned = vec![BTreeSet::new(); members.len()];
        let mut choices = Vec::new();
        for (topic, count) in counts {
            let readers = (0..members.len()).filter(|it| members[*it].topics.contains(topic));
            let (readers, topic) = (Vec::from_iter(readers), topic.as_str());
            let partitions = (0..*count).map(|number| TopicPartition::new(topic, number));
            choices.extend((!readers.is_empty()).then(|| (Vec::from_iter(partitions), readers)));
        }
        match self {
            Self::Range => range(&choices, &mut assigned),
            Self::RoundRobin => round_robin(&choices, &mut assigned),
            Self::Sticky | Self::CooperativeSticky => sticky(&choices, members, &mut assigned),
        }
        if self == Self::CooperativeSticky {
            let claims = claims(members);
            for (member, partitions) in assigned.iter_mut().enumerate() {
                partitions.retain(|it| claims.get(it).is_none_or(|owners| *owners == [member]));
            }
        }
        assigned
    }
}

/// The partitions of a topic, and the members that may read them.
type Choice = (Vec<TopicPartition>, Vec<usize>);

fn range(choices: &[Choice], assigned: &mut [BTreeSet<TopicPartition>]) {
    for (partitions, readers) in choices {
        let (mut rest, count) = (partitions.iter().cloned(), partitions.len());
        for (index, member) in readers.iter().enumerate() {
            let share = count / readers.len() + usize::from(index < count % readers.len());
            assigned[*member].extend(rest.by_ref().take(share));
        }
    }
}

fn round_robin(choices: &[Choice], assigned: &mut [BTreeSet<TopicPartition>]) {
    let mut turn = 0;
    for (partitions, readers) in choices {
        for partition in partitions {
            let member = readers[readers.partition_point(|it| *it < turn) % readers.len()];
            assigned[member].insert(partition.clone());
            turn = member + 1;
        }
    }
}

/// The members that own each partition. One of an earlier generation has lost it.
fn claims(members: &[Subscriber]) -> BTreeMap<&TopicPartition, Vec<usize>> {
    let mut claims: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        for partition in BTreeSet::from_iter(&member.owned) {
            let owners = claims.entry(partition).or_default();
            owners.retain(|other| members[*other].generation >= member.generation);
            if owners.iter().all(|other| members[*other].generation == member.generation) {
                owners.push(index);
            }
        }
    }
    claims
}

fn sticky(choices: &[Choice], members: &[Subscriber], assigned: &mut [BTreeSet<TopicPartition>]) {
    let claims = claims(members);
    // Each partition with its member and those who may read it. Those without an owner come first,
    // so that they are the first to move.
    let (mut places, mut kept, mut loads) = (Vec::new(), Vec::new(), vec![0; members.len()]);
    for (partitions, readers) in choices {
        for partition in partitions {
            match claims.get(partition).map(Vec::as_slice) {
                Some([owner]) if readers.contains(owner) => {
                    loads[*owner] += 1;
                    kept.push((partition, Some(*owner), readers));
                }
                _ => places.push((partition, None, readers)),
            }
        }
    }
    let unowned = places.len();
    places.append(&mut kept);
    // Each move lowers the sum of the squares of the loads, so this ends.
    for movable in [unowned, places.len()] {
        let mut has_moved = true;
        while std::mem::take(&mut has_moved) {
            for (_, place, readers) in &mut places[..movable] {
                let Some(&least) = readers.iter().min_by_key(|it| loads[**it]) else { continue };
                if place.is_none_or(|member| loads[member] > loads[least] + 1) {
                    place.replace(least).into_iter().for_each(|member| loads[member] -= 1);
                    loads[least] += 1;
                    has_moved = true;
                }
            }
        }
    }
    for (partition, member) in places.into_iter().filter_map(|it| Some((it.0, it.1?))) {
        assigned[member].insert(partition.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Topics are letters, and `t3` is a partition that the member owns.
    fn member(topics: &str, owned: &str, generation: i32) -> Subscriber {
        let partition = |it: &str| TopicPartition::new(&it[..1], it[1..].parse().unwrap());
        let owned = owned.split_whitespace().map(partition).collect();
        Subscriber { topics: topics.chars().map(String::from).collect(), owned, generation }
    }

    fn assigned(assignor: Assignor, members: &[Subscriber]) -> Vec<String> {
        let counts = BTreeMap::from([("t".to_owned(), 4), ("u".to_owned(), 2)]);
        let name = |it: &TopicPartition| format!("{}{}", it.topic, it.partition);
        let all = assignor.assign(members, &counts).into_iter();
        all.map(|own| own.iter().map(name).collect::<Vec<_>>().join(" ")).collect()
    }

    #[test]
    fn each_assignor_gives_every_partition_to_one_subscriber() {
        let members = [member("tu", "", -1), member("t", "", -1), member("tx", "", -1)];
        assert_eq!(assigned(Assignor::Range, &members), ["t0 t1 u0 u1", "t2", "t3"]);
        assert_eq!(assigned(Assignor::RoundRobin, &members), ["t0 t3 u0 u1", "t1", "t2"]);
        assert_eq!(assigned(Assignor::Sticky, &members), ["u0 u1", "t0 t1", "t2 t3"]);
    }

    #[test]
    fn a_partition_moves_only_after_its_cooperative_owner_has_given_it_up() {
        let members = [member("t", "t0 t1 t2 t3", 4), member("t", "", -1)];
        assert_eq!(assigned(Assignor::Sticky, &members), ["t2 t3", "t0 t1"]);
        assert_eq!(assigned(Assignor::CooperativeSticky, &members), ["t2 t3", ""]);
        let members = [member("t", "t2 t3", 5), member("t", "t3", 2)];
        assert_eq!(assigned(Assignor::CooperativeSticky, &members), ["t2 t3", "t0 t1"]);
        let rivals = [member("u", "u0", 5), member("u", "u0 u1", 5)];
        assert_eq!(assigned(Assignor::CooperativeSticky, &rivals), ["", "u1"]);
    }

    #[test]
    fn assignors_go_by_the_names_of_both_clients() {
        let class = "org.apache.kafka.clients.consumer.CooperativeStickyAssignor";
        assert_eq!(Assignor::named(class), Some(Assignor::CooperativeSticky));
        assert_eq!(Assignor::named("roundrobin"), Some(Assignor::RoundRobin));
        assert_eq!(Assignor::named("com.example.RangeAssignor"), None);
    }
}
