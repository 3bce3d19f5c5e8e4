//! Chosen cases of drains and rounds. The simulator in `tests/simulation/moves` has random ones.
#![allow(clippy::indexing_slicing)]

use ottla_common::cluster_tree::{Goal, MovePlans, PartitionKey, PlanState};
use ottla_common::types::{BrokerEpoch, BrokerId, TopicId, TopicPartition};

use crate::balance;
use crate::drain::{self, BegunDrain, NewDrain};
use crate::healing::HealingInput;
use crate::limits::STALL_MS;
use crate::round::{self, Round};
use crate::stalls::Stalls;
use crate::survey::{
    Availability, Disk, MeasuredLog, MoveLimits, Survey, SurveyedBroker, SurveyedPartition,
};

pub(crate) const GB: i64 = 1_000_000_000;

pub(crate) fn ids(numbers: &[i32]) -> Vec<BrokerId> {
    numbers.iter().copied().map(BrokerId).collect()
}

pub(crate) struct Site {
    pub survey: Survey,
    pub plans: MovePlans,
    pub healing: HealingInput,
    pub stalls: Stalls,
}

impl Site {
    /// Brokers 1, 2, …, each in the rack that a letter names, with room for 80 partitions.
    pub(crate) fn new(racks: &str, partitions: &[&[i32]]) -> Self {
        let disk = Disk { total_bytes: 101 * GB, free_bytes: 101 * GB, ..Disk::default() };
        let brokers = racks.chars().map(|rack| SurveyedBroker {
            rack: Some(rack.into()),
            availability: Availability::Up,
            disks: vec![disk.clone()],
            epoch: Some(BrokerEpoch(1)),
            ..SurveyedBroker::default()
        });
        let partitions = (0..).zip(partitions).map(|(number, replicas)| SurveyedPartition {
            key: PartitionKey(TopicId::default(), number),
            name: TopicPartition::new("t", number),
            replicas: ids(replicas),
            adding: Vec::new(),
            removing: Vec::new(),
            complete: ids(replicas),
            leader: Some(BrokerId(replicas[0])),
            is_writable: true,
            needs_election: false,
            bytes: Some(GB),
            logs: Vec::new(),
        });
        let limits = MoveLimits { bytes_per_second: 50_000_000, disk_max_percent: 80 };
        let brokers = (1..).map(BrokerId).zip(brokers).collect();
        let survey = Survey::new(brokers, partitions.collect(), limits);
        Self {
            survey,
            plans: MovePlans::default(),
            healing: HealingInput::default(),
            stalls: Stalls::default(),
        }
    }

    pub(crate) fn broker(&mut self, id: i32) -> &mut SurveyedBroker {
        self.survey.brokers.get_mut(&BrokerId(id)).unwrap()
    }

    /// Derives again what the survey concludes from its brokers.
    pub(crate) fn survey_again(&mut self) {
        let Survey { brokers, partitions, limits, .. } = self.survey.clone();
        self.survey = Survey::new(brokers, partitions, limits);
    }

    /// Returns the warning.
    pub(crate) fn drain(&mut self, id: i32) -> Result<Option<String>, String> {
        let new =
            NewDrain { broker: BrokerId(id), bytes_per_second: None, has_cordon: false, now_ms: 0 };
        let BegunDrain { plans, warning } = drain::begin(&self.survey, &self.plans, new)?;
        self.plans = plans;
        Ok(warning)
    }

    /// Starts the round's moves. They never copy anything.
    pub(crate) fn round(&mut self) -> Round {
        let round = round::decide(&self.survey, &self.plans, &[], &self.stalls, &self.healing);
        self.healing.timers = round.timers.clone();
        for moved in &round.plans.moves {
            let partition = &mut self.survey.partitions[moved.partition.1 as usize];
            partition.replicas.clone_from(&moved.replicas);
            (partition.adding, partition.removing) = (vec![moved.to], vec![moved.from]);
        }
        for (moved, _) in &round.reverted {
            let partition = &mut self.survey.partitions[moved.partition.1 as usize];
            partition.replicas = moved.replicas_before();
            (partition.adding, partition.removing) = (Vec::new(), Vec::new());
        }
        self.plans = round.plans.clone();
        round
    }

    pub(crate) fn next_replicas(&mut self) -> Vec<Vec<BrokerId>> {
        self.round().reassignments.into_values().collect()
    }
}

#[test]
fn replicas_go_to_another_rack_and_to_the_least_loaded_broker() {
    let mut site = Site::new("cabba", &[&[1, 2], &[3, 1], &[3, 4]]);
    site.broker(2).is_cordoned = true;
    assert_eq!(site.drain(1), Ok(None));
    assert_eq!(site.next_replicas(), [ids(&[4, 2]), ids(&[3, 5])]);
}

#[test]
fn a_drain_waits_for_a_rack_that_goes_away_however_often_it_is_requested() {
    let mut site = Site::new("aabb", &[&[1, 3]]);
    site.drain(3).unwrap();
    site.broker(4).availability = Availability::Down;
    site.drain(3).unwrap();
    let round = site.round();
    assert!(round.reassignments.is_empty());
    assert!(round.progress[&Goal::Drain(BrokerId(3))].obstacles[0].contains("no broker of rack b"));
    site.plans.cancel(Goal::Drain(BrokerId(3)), "");
    assert!(site.drain(3).unwrap().unwrap().starts_with("t-0 will be in fewer racks"));
    assert_eq!(site.next_replicas(), [ids(&[1, 2])]);
}

#[test]
fn a_drain_is_refused_if_it_takes_the_room_of_another() {
    let mut site = Site::new("aaa", &[[&[1][..]; 50], [&[2][..]; 50]].concat());
    site.drain(1).unwrap();
    assert!(site.drain(2).unwrap_err().starts_with("there is no room for 20 replicas (20.0 GB)"));
}

/// Broker 1 is being drained. Since that began, the disks have filled: t-0 would now take the only
/// room for t-1, on broker 3, although it also fits on broker 4.
fn crowded_drain() -> Site {
    let mut site = Site::new("aaaa", &[&[1], &[1, 4], &[2, 3], &[4]]);
    site.broker(2).is_cordoned = true;
    for (partition, gigabytes) in site.survey.partitions.iter_mut().zip([10, 5, 11]) {
        partition.bytes = Some(gigabytes * GB);
    }
    site.drain(1).unwrap();
    (3..=4).for_each(|id| site.broker(id).disks[0].free_bytes = 33 * GB);
    site
}

#[test]
fn a_drain_that_fits_only_in_another_order_keeps_its_room_from_a_new_one() {
    let mut site = crowded_drain();
    assert!(site.drain(2).unwrap_err().starts_with("there is no room for "));
    assert_eq!(site.next_replicas(), [ids(&[4]), ids(&[3, 4])]);

    let mut site = crowded_drain();
    site.survey.partitions[2].bytes = Some(GB);
    assert_eq!(site.drain(2), Ok(None));
}

#[test]
fn a_partition_waits_in_favour_of_one_without_room_unless_it_lacks_a_copy() {
    let mut site = crowded_drain();
    site.broker(4).availability = Availability::Silent;
    assert_eq!(site.next_replicas(), [ids(&[3, 4])]);

    let mut site = crowded_drain();
    site.broker(4).availability = Availability::Silent;
    site.survey.partitions[0].replicas = ids(&[1, 2]);
    assert_eq!(site.next_replicas(), [ids(&[3, 2])]);
}

#[test]
fn a_log_that_a_broker_still_has_needs_no_room_again() {
    let mut site = Site::new("aa", &[&[1]]);
    site.broker(2).disks[0].free_bytes = 21 * GB;
    assert!(site.drain(1).is_err());
    let copy =
        MeasuredLog { broker: BrokerId(2), disk: 0, bytes: GB / 2, evictable_bytes: 0, files: 8 };
    site.survey.partitions[0].logs.push(copy);
    assert_eq!(site.drain(1), Ok(None));
}

#[test]
fn records_that_may_go_early_are_no_room_whatever_the_limit() {
    let mut site = Site::new("aa", &[&[1]]);
    site.survey.limits.disk_max_percent = 95;
    site.broker(2).disks[0].free_bytes = 17 * GB;
    site.broker(2).disks[0].expendable_bytes = 30 * GB;
    site.broker(2).disks[0].has_floor = true;
    site.survey_again();
    let refusal = site.drain(1).unwrap_err();
    assert!(refusal.contains("at most 80 % (since a topic has retention.min.ms)"), "{refusal}");
    assert!(refusal.contains("83 % of 101.0 GB used; 30.0 GB are older than"), "{refusal}");
    site.survey.partitions[0].bytes = Some(1);
    assert!(site.drain(1).is_err(), "not even for a negligible replica");
}

#[test]
fn a_tiered_replica_needs_room_for_its_whole_copy_until_it_is_complete() {
    let site_with = |free_bytes| {
        let mut site = Site::new("aa", &[&[1], &[1]]);
        site.broker(2).disks[0].free_bytes = free_bytes;
        let (broker, evictable_bytes) = (BrokerId(1), GB);
        let log = MeasuredLog { broker, disk: 0, bytes: GB, evictable_bytes, files: 8 };
        site.survey.partitions.iter_mut().for_each(|partition| partition.logs = vec![log]);
        site
    };
    assert!(site_with(21 * GB).drain(1).is_err());
    let mut site = site_with(22 * GB);
    assert_eq!(site.drain(1), Ok(None));
    assert_eq!(site.next_replicas().len(), 1, "one at a time");
}

/// The log of a partition on broker 1, of which the bucket has this much.
fn uploaded(evictable_bytes: i64) -> Vec<MeasuredLog> {
    vec![MeasuredLog { broker: BrokerId(1), disk: 0, bytes: GB, evictable_bytes, files: 8 }]
}

#[test]
fn a_replica_that_waits_for_evictions_keeps_its_room_from_smaller_ones_also_during_a_stall() {
    let mut site = Site::new("aa", &[&[1], &[1], &[1]]);
    site.broker(2).disks[0].free_bytes = 22 * GB;
    site.survey.partitions[0].logs = uploaded(GB);
    site.survey.partitions[2].bytes = Some(GB / 2);
    assert_eq!(site.drain(1), Ok(None));
    for minute in 0..4 {
        site.stalls.observe(&site.survey, &site.plans.moves, minute * STALL_MS);
        let round = site.round();
        assert_eq!(Vec::from_iter(round.plans.moves.iter().map(|moved| moved.partition.1)), [0]);
        let obstacles = &round.progress[&Goal::Drain(BrokerId(1))].obstacles;
        assert!(obstacles[0].starts_with("broker 2 has room for t-1, t-2 once"), "{obstacles:?}");
    }
}

#[test]
fn segments_that_are_copied_already_are_not_counted_as_room_twice() {
    let mut site = Site::new("aaa", &[&[1], &[3]]);
    site.broker(3).is_cordoned = true;
    site.broker(2).disks[0].free_bytes = 21 * GB + GB / 2;
    site.survey.partitions[0].logs = uploaded(GB / 2);
    site.drain(1).unwrap();
    site.round();
    let copy = MeasuredLog { broker: BrokerId(2), bytes: GB / 2, ..uploaded(GB / 2)[0] };
    site.survey.partitions[0].logs.push(copy);
    assert!(site.drain(3).unwrap_err().starts_with("there is no room for 1 replica"));
}

#[test]
fn nothing_waits_for_the_evictions_of_a_replica_that_cannot_move() {
    let mut site = Site::new("aa", &[&[1], &[1]]);
    site.broker(2).disks[0].free_bytes = 22 * GB;
    site.survey.partitions[0].logs = uploaded(GB);
    site.drain(1).unwrap();
    site.survey.partitions[0].is_writable = false;
    let obstacles = &site.round().progress[&Goal::Drain(BrokerId(1))].obstacles;
    assert!(obstacles[1].starts_with("there is no room for 1 replica"), "{obstacles:?}");
}

#[test]
fn a_wait_for_evictions_hides_no_damage() {
    let mut site = Site::new("aa", &[&[1], &[1]]);
    site.broker(2).disks[0].free_bytes = 22 * GB;
    site.survey.partitions[0].logs = uploaded(GB);
    site.survey.partitions[1].is_writable = false;
    assert!(site.drain(1).unwrap().unwrap().contains("the znodes of t-1 are damaged"));
}

#[test]
fn a_replica_that_waits_for_evictions_does_not_hold_up_another_of_its_partition() {
    let mut site = Site::new("abab", &[&[1, 4], &[1, 2]]);
    site.broker(3).disks[0].free_bytes = 22 * GB;
    site.survey.partitions[0].logs = uploaded(GB);
    site.drain(1).unwrap();
    site.drain(2).unwrap();
    assert_eq!(site.next_replicas(), [ids(&[3, 4]), ids(&[1, 4])]);
}

#[test]
fn a_replica_needs_room_for_its_files() {
    let drain = |inodes_used_percent, files| {
        let mut site = Site::new("aa", &[&[1]]);
        let disk = &mut site.broker(2).disks[0];
        (disk.inodes_used_percent, disk.bytes_per_inode) = (inodes_used_percent, GB / 10);
        let log =
            MeasuredLog { broker: BrokerId(1), disk: 0, bytes: GB, evictable_bytes: 0, files };
        site.survey.partitions[0].logs = vec![log];
        site.drain(1)
    };
    assert_eq!(drain(70, 90), Ok(None));
    assert!(drain(70, 110).is_err());
    assert!(drain(90, 8).unwrap_err().contains("90 % of its inodes used"));
}

#[test]
fn a_lost_partition_refuses_a_drain_only_if_nothing_else_can_move() {
    for partitions in [&[&[3][..], &[1, 3]][..], &[&[3]]] {
        let mut site = Site::new("aaa", partitions);
        site.survey.partitions[0].leader = None;
        let can_move = partitions.len() > 1;
        let result = site.drain(3);
        assert_eq!(result.is_ok(), can_move);
        assert!(format!("{result:?}").contains("there is no leader to copy from for t-0"));
        assert_eq!(site.next_replicas().len(), usize::from(can_move));
    }
}

#[test]
fn a_replica_moves_only_to_a_broker_with_the_listeners_of_the_others() {
    let mut site = Site::new("aaaaa", &[&[1, 2]]);
    for id in [1, 2] {
        site.broker(id).services.insert("the listener".to_owned());
    }
    site.survey_again();
    assert!(
        site.drain(1).unwrap_err().contains("broker 3, which is to get t-0, lacks the listener")
    );
    site.broker(5).services.insert("the listener".to_owned());
    site.drain(1).unwrap();
    assert_eq!(site.next_replicas(), [ids(&[5, 2])]);
}

#[test]
fn small_logs_move_on_a_disk_that_other_files_have_filled() {
    let mut site = Site::new("aa", &[&[1]]);
    site.broker(2).disks[0].free_bytes = 5 * GB;
    assert!(site.drain(1).is_err());
    site.survey.partitions[0].bytes = Some(GB / 20);
    site.drain(1).unwrap();
    assert_eq!(site.next_replicas(), [ids(&[2])]);
    assert!(site.round().reverted.is_empty());
}

#[test]
fn the_fewest_copies_move_first_and_stalled_moves_let_a_bounded_number_pass() {
    let mut site = Site::new("aaa", &[&[2, 1][..]; 80]);
    site.survey.partitions[7].complete = ids(&[2]);
    site.drain(1).unwrap();
    assert_eq!(
        Vec::from_iter(site.round().plans.moves.iter().map(|moved| moved.partition.1)),
        [7, 0]
    );
    assert!(site.next_replicas().is_empty());
    for minute in 0..200 {
        site.stalls.observe(&site.survey, &site.plans.moves, minute * STALL_MS);
        site.round();
    }
    assert_eq!(site.plans.moves.len(), 33);
}

#[test]
fn a_drain_redirects_a_reassignment_to_its_broker_and_waits_for_others() {
    let mut site = Site::new("aaaa", &[&[1, 4], &[4, 3]]);
    for (partition, added) in site.survey.partitions.iter_mut().zip([4, 3]) {
        (partition.adding, partition.removing) = (ids(&[added]), ids(&[2]));
        partition.complete = vec![partition.replicas[0], BrokerId(2)];
    }
    site.drain(4).unwrap();
    assert_eq!(site.next_replicas(), [ids(&[1, 2])]);
}

#[test]
fn a_move_that_is_listed_twice_is_reverted_once() {
    let mut site = Site::new("aa", &[&[1]]);
    site.drain(1).unwrap();
    site.round();
    site.plans.moves.extend_from_within(..);
    site.plans.cancel(Goal::Drain(BrokerId(1)), "");
    assert_eq!(site.next_replicas(), [ids(&[1])]);
}

#[test]
fn a_balancing_does_not_wait_for_a_broker_that_was_removed() {
    let mut site = Site::new("aa", &[&[1], &[1]]);
    let planned = balance::plan(&site.survey, &site.plans).unwrap().partitions;
    site.drain(1).unwrap();
    site.plans.plans[0].goal = Goal::Balance;
    site.survey.brokers.remove(&BrokerId(2));
    let round = round::decide(&site.survey, &site.plans, &planned, &site.stalls, &site.healing);
    assert!(matches!(round.plans.plans[0].state, PlanState::Cancelled(_)));
}
