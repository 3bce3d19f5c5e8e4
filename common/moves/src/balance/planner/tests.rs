//! The planner on seeded random clusters, and on a few chosen ones.

use fastrand::Rng;

use super::*;

const SEEDS: u64 = 150;
const MB: i64 = 1 << 20;

/// Brokers 1, 2, …, each in the rack that a letter names; `-` is no rack.
fn brokers(racks: &str) -> Vec<Target> {
    let target =
        |(id, rack): (i32, char)| Target::unlimited(id, (rack != '-').then(|| rack.into()));
    (1..).zip(racks.chars()).map(target).collect()
}

fn partitions(each: &[(i64, &[i32])]) -> Vec<SizedPartition> {
    let sized = |(megabytes, replicas): &(i64, &[i32])| SizedPartition {
        topic: 0,
        bytes: megabytes * MB,
        replicas: replicas.to_vec(),
    };
    each.iter().map(sized).collect()
}

/// Topics of very different sizes, whose partitions differ by up to a factor of three, on random
/// brokers among the first `brokers`.
fn random_topics(rng: &mut Rng, brokers: i32) -> Vec<SizedPartition> {
    let mut partitions = Vec::new();
    for topic in 0..rng.usize(1..8) {
        let size = [0, MB, 30 * MB, 1000 * MB][rng.usize(..4)];
        let replication_factor = rng.usize(1..=3.min(brokers.unsigned_abs() as usize));
        for _ in 0..rng.usize(1..25) {
            let mut replicas: Vec<i32> = (1..=brokers).collect();
            rng.shuffle(&mut replicas);
            replicas.truncate(replication_factor);
            let bytes = rng.i64(size / 2..=size * 3 / 2);
            partitions.push(SizedPartition { topic, bytes, replicas });
        }
    }
    partitions
}

fn balance(targets: &[Target], before: &[SizedPartition]) -> Vec<SizedPartition> {
    let moved = |(old, replicas): (&SizedPartition, _)| SizedPartition { replicas, ..old.clone() };
    before.iter().zip(balanced(targets, before).replicas).map(moved).collect()
}

fn copies(before: &[SizedPartition], after: &[SizedPartition]) -> usize {
    let new = |(old, new): (&SizedPartition, &SizedPartition)| {
        new.replicas.iter().filter(|id| !old.replicas.contains(id)).count()
    };
    before.iter().zip(after).map(new).sum()
}

/// For each target, the sum over the partitions of `weight(partition, broker)`.
fn sums(
    targets: &[Target],
    partitions: &[SizedPartition],
    weight: impl Fn(&SizedPartition, i32) -> i64,
) -> Vec<i64> {
    let of = |target: &Target| partitions.iter().map(|each| weight(each, target.id)).sum();
    targets.iter().map(of).collect()
}

fn replicas(partition: &SizedPartition, id: i32) -> i64 {
    partition.replicas.contains(&id).into()
}

fn leaders(partition: &SizedPartition, id: i32) -> i64 {
    (partition.replicas[0] == id).into()
}

fn bytes(partition: &SizedPartition, id: i32) -> i64 {
    replicas(partition, id) * partition.bytes
}

fn spread(sums: &[i64]) -> i64 {
    sums.iter().max().unwrap() - sums.iter().min().unwrap()
}

#[test]
fn a_balanced_cluster_stays_as_it_is() {
    let ring = partitions(&[(9, &[1, 2]), (10, &[2, 3]), (11, &[3, 1]), (10, &[1, 3])]);
    assert_eq!(balance(&brokers("---"), &ring), ring);
    for seed in 0..SEEDS {
        let mut rng = Rng::with_seed(seed);
        let targets = brokers(["---", "-----", "aabb", "aabbcc", "aaabc", "ab--"][rng.usize(..6)]);
        let even = balance(&targets, &balance(&targets, &random_topics(&mut rng, 3)));
        assert_eq!(balance(&targets, &even), even, "seed {seed}");
    }
}

#[test]
fn a_fourth_broker_gets_its_share_with_at_most_a_tenth_more_moves_than_needed() {
    for seed in 0..SEEDS {
        let mut rng = Rng::with_seed(seed);
        let before = balance(&brokers("---"), &random_topics(&mut rng, 3));
        let targets = brokers(if rng.bool() { "----" } else { "abcd" });
        let after = balance(&targets, &before);
        // The new broker needs a quarter of the replicas, rounded down.
        let needed = before.iter().map(|each| each.replicas.len()).sum::<usize>() / 4;
        let moved = copies(&before, &after);
        assert!(moved * 10 <= needed * 11, "seed {seed}: {moved} moves, {needed} needed");
        assert!(spread(&sums(&targets, &after, replicas)) <= 1, "seed {seed}");
        // A partition with one replica has no choice of leader.
        if after.iter().all(|each| each.replicas.len() > 1) {
            assert!(spread(&sums(&targets, &after, leaders)) <= 1, "seed {seed}");
        }
        let bytes = sums(&targets, &after, bytes);
        let largest = after.iter().map(|each| each.bytes).max().unwrap();
        let tolerated = (largest + bytes.iter().sum::<i64>() / 40).max(MB);
        assert!(spread(&bytes) <= 2 * tolerated, "seed {seed}: {bytes:?}");
    }
}

#[test]
fn a_fourth_broker_in_one_of_three_racks_shares_only_that_racks_replicas() {
    let before = balance(&brokers("abc"), &partitions(&[(1, &[1, 2, 3][..]); 12]));
    let after = balance(&brokers("abca"), &before);
    assert_eq!(sums(&brokers("abca"), &after, replicas), [6, 12, 12, 6]);
    assert_eq!(sums(&brokers("abca"), &after, leaders), [3; 4]);
    assert_eq!(copies(&before, &after), 6);
}

#[test]
fn every_partition_ends_on_the_targets_and_in_as_many_racks_as_possible() {
    for seed in 0..SEEDS {
        let mut rng = Rng::with_seed(seed);
        let racks = ["abc", "aabb", "aabbcc", "aaabc", "aaaab"][rng.usize(..5)];
        let rack = |id: &i32| racks.as_bytes()[id.unsigned_abs() as usize - 1];
        let rack_count = racks.bytes().collect::<BTreeSet<_>>().len();
        let before = random_topics(&mut rng, 7);
        let after = balance(&brokers(racks), &before);
        for (old, new) in before.iter().zip(&after) {
            let count = old.replicas.len();
            assert_eq!(new.replicas.iter().collect::<BTreeSet<_>>().len(), count, "seed {seed}");
            let used: BTreeSet<u8> = new.replicas.iter().map(rack).collect();
            assert_eq!(used.len(), count.min(rack_count), "seed {seed}: {new:?}");
        }
        let counts = sums(&brokers(racks), &after, replicas);
        let of_first_rack = &counts[..racks.matches('a').count()];
        assert!(spread(of_first_rack) <= 1, "seed {seed}: {counts:?}");
    }
}

#[test]
fn a_new_broker_gets_a_part_of_each_topic() {
    let of_topic = |number: usize| SizedPartition {
        topic: number / 12,
        bytes: 0,
        replicas: vec![[1, 2, 3][number % 3]],
    };
    let after = balance(&brokers("----"), &(0..48).map(of_topic).collect::<Vec<_>>());
    for topic in after.chunks(12) {
        let counts = sums(&brokers("----"), topic, replicas);
        assert!(spread(&counts) <= 2, "{counts:?}");
    }
}

#[test]
fn large_replicas_are_exchanged_for_small_ones() {
    let before = partitions(&[(90, &[1]), (90, &[1]), (1, &[2]), (1, &[2])]);
    let after = balance(&brokers("--"), &before);
    assert_eq!(sums(&brokers("--"), &after, bytes), [91 * MB; 2]);
    assert_eq!(copies(&before, &after), 2);
}

#[test]
fn leaders_even_out_without_copying() {
    let before = partitions(&[(5, &[1, 2, 3][..]); 6]);
    let after = balance(&brokers("---"), &before);
    assert_eq!(sums(&brokers("---"), &after, leaders), [2; 3]);
    assert_eq!(before.iter().zip(&after).filter(|(old, new)| old != new).count(), 4);
    assert_eq!(copies(&before, &after), 0);
}

#[test]
fn a_broker_with_a_small_disk_gets_what_fits_and_the_others_even_out() {
    let before = partitions(&[(10, &[1][..]); 12]);
    let mut targets = brokers("---");
    targets[1].rooms = vec![25 * MB];
    assert_eq!(sums(&targets, &balance(&targets, &before), replicas), [5, 2, 5]);
    assert_eq!(balanced(&targets, &before).full, [2].into());
    targets[1].rooms = vec![9 * MB; 4];
    assert_eq!(sums(&targets, &balance(&targets, &before), replicas), [6, 0, 6]);
    targets[1].rooms = vec![41 * MB];
    assert_eq!(balanced(&targets, &before).full, [].into());
}

#[test]
fn a_broker_without_room_gives_large_replicas_away_and_gets_none_back() {
    let before = partitions(&[[(20, &[1][..]); 8], [(0, &[2][..]); 8]].concat());
    let mut targets = brokers("--");
    targets[0].rooms = vec![-MB];
    assert_eq!(sums(&targets, &balance(&targets, &before), bytes), [80 * MB; 2]);
}

/// Broker 1 has 8 large replicas, and broker 2 has 8 small ones.
fn lopsided() -> Vec<SizedPartition> {
    partitions(&[[(90, &[1][..]); 8], [(1, &[2][..]); 8]].concat())
}

#[test]
fn exchanges_end_with_the_round_that_reaches_the_limit_of_their_work() {
    for (examined_max, copies, after) in
        [(1, 2, Evenness::Unfinished), (EXAMINED_MAX, 8, Evenness::Even)]
    {
        let (_, mut layout) = layout_of(&brokers("--"), &lopsided());
        even_out_bytes(&mut layout, i64::MAX, examined_max);
        assert_eq!((layout.copies, evenness(layout)), (copies, after));
    }
}

#[test]
fn a_plan_says_when_it_leaves_bytes_to_the_next() {
    let targets = brokers("---");
    assert!(balanced(&targets, &lopsided()).leaves_uneven_bytes);
    let first = balance(&targets, &lopsided());
    assert!(!balanced(&targets, &first).leaves_uneven_bytes);
    assert_ne!(balance(&targets, &first), first);
}

#[test]
fn an_empty_broker_without_room_does_not_keep_the_others_uneven() {
    let mut targets = brokers("---");
    targets[2].rooms = vec![0];
    assert_eq!(sums(&targets, &balance(&targets, &lopsided()), bytes), [364 * MB, 364 * MB, 0]);
}

#[test]
fn a_plan_says_when_a_disk_keeps_the_bytes_uneven() {
    let before = partitions(&[[(100, &[1][..]); 20], [(60, &[2][..]); 20]].concat());
    let mut targets = brokers("--");
    for (room, has_next, full) in [(250, true, None), (90, false, Some(2)), (5000, false, None)] {
        targets[1].rooms = vec![room * MB];
        let plan = balanced(&targets, &before);
        assert_eq!((plan.leaves_uneven_bytes, plan.full.first().copied()), (has_next, full));
    }
}

#[test]
fn no_work_is_spent_on_brokers_between_which_racks_allow_no_move() {
    let mut before = lopsided();
    before.iter_mut().for_each(|partition| partition.replicas.push(3));
    before.extend(vec![SizedPartition { topic: 0, bytes: MB / 5, replicas: vec![3, 4] }; 1820]);
    let (_, mut layout) = layout_of(&brokers("aaba"), &before);
    even_out_bytes(&mut layout, i64::MAX, 1000);
    assert_eq!(layout.bytes[0], layout.bytes[1]);
}
