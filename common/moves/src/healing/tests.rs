//! Chosen cases of healing. The simulator in `tests/simulation/moves` has random ones.
#![allow(clippy::indexing_slicing)]

use ottla_common::types::BrokerEpoch;

use super::*;
use crate::round::Round;
use crate::survey::MeasuredLog;
use crate::tests::{GB, Site, ids};

const MINUTE_MS: u64 = 60_000;

impl Site {
    /// With the default delays.
    fn healing(racks: &str, partitions: &[&[i32]]) -> Self {
        let mut site = Self::new(racks, partitions);
        let (replace_delay_ms, fill_delay_ms) = (30 * MINUTE_MS, 10 * MINUTE_MS);
        site.healing.config =
            HealingConfig { mode: HealingMode::On, replace_delay_ms, fill_delay_ms };
        site
    }

    fn kill(&mut self, id: i32) {
        self.broker(id).availability = Availability::Down;
        for partition in &mut self.survey.partitions {
            partition.complete.retain(|other| other.0 != id);
            partition.leader = partition.complete.first().copied();
        }
    }

    /// Returns the last round.
    fn wait(&mut self, minutes: u64) -> Round {
        for _ in 0..minutes {
            self.round();
            self.healing.monotonic_ms += MINUTE_MS;
            self.healing.wall_ms += MINUTE_MS.cast_signed();
        }
        self.round()
    }

    /// Completes moves until no more start. Old logs stay on their disks. Returns how many moved.
    fn finish(&mut self) -> usize {
        let mut count = 0;
        while !self.plans.moves.is_empty() {
            count += self.plans.moves.len();
            for moved in self.plans.moves.clone() {
                let partition = &mut self.survey.partitions[moved.partition.1 as usize];
                (partition.adding, partition.removing) = (Vec::new(), Vec::new());
                partition.complete.retain(|id| *id != moved.from);
                partition.complete.push(moved.to);
                self.broker(moved.to.0).disks[0].free_bytes -= GB;
            }
            self.round();
        }
        count
    }

    fn use_disk(&mut self, id: i32, percent: i64) {
        let log =
            MeasuredLog { broker: BrokerId(id), disk: 0, bytes: GB, evictable_bytes: 0, files: 8 };
        let partitions = self.survey.partitions.iter_mut();
        let held = partitions.filter(|partition| partition.replicas.contains(&log.broker));
        let mut log_bytes = 0;
        for partition in held {
            partition.logs.retain(|other| other.broker != log.broker);
            partition.logs.push(log);
            log_bytes += GB;
        }
        let disk = &mut self.broker(id).disks[0];
        (disk.total_bytes, disk.free_bytes) = (100 * GB, (100 - percent) * GB);
        disk.log_bytes = log_bytes;
    }

    fn stall_disk(&mut self, id: i32) {
        let disk = &mut self.broker(id).disks[0];
        (disk.total_bytes, disk.free_bytes) = (0, 0);
    }

    fn count_on(&self, id: i32, positions: usize) -> usize {
        let partitions = self.survey.partitions.iter();
        let replicas = partitions.flat_map(|partition| partition.replicas.iter().take(positions));
        replicas.filter(|other| other.0 == id).count()
    }
}

fn six_brokers() -> Site {
    Site::healing("abcabc", &[&[1, 2, 3], &[4, 5, 6]])
}

#[test]
fn an_absence_outlasts_the_controller_and_time_without_a_quorum_does_not_count() {
    let mut site = six_brokers();
    site.kill(3);
    site.wait(20);
    site.healing.timers = Timers::default();
    site.wait(5);
    site.healing.monotonic_ms += 600 * MINUTE_MS;
    let notes = site.wait(1).healing.notes;
    assert_eq!(notes, ["broker 3 is down, and is due to be replaced in 3 min"]);
    assert_eq!(Vec::from_iter(site.wait(3).reassignments.into_values()), [ids(&[1, 2, 6])]);
    site.broker(3).availability = Availability::Up;
    assert_eq!(site.next_replicas(), [ids(&[1, 2, 3])]);
    assert!(site.plans.absent_ms.is_empty());
}

#[test]
fn a_failure_during_a_pause_is_healed_after_it() {
    let mut site = six_brokers();
    pause(&mut site.plans, 120 * MINUTE_MS, 0);
    site.kill(3);
    assert!(site.wait(119).healing.proposals[0].can_start && site.plans.is_idle());
    assert_eq!(site.wait(1).reassignments.len(), 1);
}

#[test]
fn a_proposal_does_not_hold_up_a_drain() {
    let mut site = six_brokers();
    site.healing.config.mode = HealingMode::Plan;
    site.kill(3);
    assert_eq!(site.wait(30).healing.proposals[0].goal, Goal::Replace(BrokerId(3)));
    site.drain(1).unwrap();
    assert_eq!(site.next_replicas(), [ids(&[4, 2, 3])]);
}

#[test]
fn a_drain_takes_over_the_moves_of_a_replacement() {
    let mut site = six_brokers();
    site.kill(3);
    site.wait(30);
    site.drain(3).unwrap();
    assert!(site.next_replicas().is_empty());
    assert_eq!(site.plans.moves[0].goal, Goal::Drain(BrokerId(3)));
}

#[test]
fn a_replacement_gives_up_no_rack_and_redirects_no_reassignment() {
    let mut site = six_brokers();
    site.broker(6).is_cordoned = true;
    site.kill(3);
    let obstacle = |round: Round| round.healing.proposals[0].progress.obstacles.concat();
    assert!(obstacle(site.wait(30)).ends_with("add a broker in rack c"));
    site.broker(6).is_cordoned = false;
    site.survey.partitions[0].adding = ids(&[3]);
    assert!(obstacle(site.round()).starts_with("another reassignment of t-0"));
}

#[test]
fn a_partition_whose_only_replica_is_down_does_not_hold_up_the_others() {
    let mut site = Site::healing("aaa", &[&[3], &[1, 3], &[2]]);
    site.kill(3);
    site.wait(30);
    assert_eq!(site.finish(), 1);
    let progress = &site.round().progress[&Goal::Replace(BrokerId(3))];
    assert!(progress.obstacles.concat().starts_with("there is no leader to copy from for t-0"));
}

#[test]
fn a_new_broker_gets_its_share_of_its_rack_and_of_the_leaders() {
    let mut site = Site::healing("abca", &[&[1, 2, 3][..], &[2, 3, 1], &[3, 1, 2]].repeat(8));
    let notes = site.wait(7).healing.notes;
    assert_eq!(
        notes,
        ["broker 4 has 0 of its share of 12 replicas, and is due to be filled in 3 min"]
    );
    site.wait(3);
    assert_eq!(site.finish(), 12);
    assert_eq!([1, 2, 4].map(|id| site.count_on(id, 3)), [12, 24, 12]);
    assert_eq!([1, 4].map(|id| site.count_on(id, 1)), [4, 4]);
    assert!(site.wait(60).healing.notes.is_empty() && site.plans.is_idle());
}

#[test]
fn a_broker_is_filled_only_while_it_is_not_cordoned_and_has_room() {
    let mut site = Site::healing("aa", &[&[1][..]; 40]);
    site.use_disk(2, 65);
    site.broker(2).is_cordoned = true;
    assert!(site.wait(60).plans.is_idle());
    site.broker(2).is_cordoned = false;
    site.wait(10);
    assert_eq!(site.finish(), 4);
    assert!(site.wait(60).healing.notes[0].ends_with("more would fill its disk beyond 70 %"));
}

#[test]
fn a_relief_ends_below_the_limit_although_the_old_logs_are_not_deleted_yet() {
    let mut site = Site::healing("aa", &[[&[1][..]; 40], [&[2][..]; 40]].concat());
    site.use_disk(1, 80);
    assert!(site.wait(60).plans.is_idle());
    site.use_disk(1, 82);
    site.round();
    assert_eq!(site.finish(), 7);
    assert!(site.wait(60).plans.is_idle());
}

#[test]
fn other_disks_are_filled_to_the_limit_only_for_one_far_above_it() {
    let mut site = Site::healing("aa", &[[&[1][..]; 40], [&[2][..]; 40]].concat());
    site.use_disk(1, 82);
    site.use_disk(2, 76);
    let proposal = site.round().healing.proposals.remove(0);
    assert!(proposal.progress.obstacles[0].contains("disks beyond 75 %"), "{proposal:?}");
    site.use_disk(1, 95);
    site.round();
    assert_eq!(site.finish(), 3);
}

#[test]
fn a_relief_does_not_wait_for_a_long_drain() {
    let mut site = Site::healing("aaa", &[[&[1][..]; 40], [&[2][..]; 40]].concat());
    site.use_disk(2, 82);
    site.drain(1).unwrap();
    assert_eq!(site.round().plans.moves[0].goal, Goal::Relieve(BrokerId(2)));
}

#[test]
fn a_replacement_avoids_a_disk_that_would_need_a_relief_next() {
    let mut site = Site::healing("aaaa", &[&[1, 4], &[3]]);
    site.use_disk(2, 75);
    site.kill(4);
    assert_eq!(site.wait(30).plans.moves[0].to, BrokerId(3));
}

#[test]
fn a_broker_of_an_unknown_rack_is_not_replaced_in_a_rack_that_is_in_use() {
    let mut site = six_brokers();
    for id in [3, 6] {
        site.kill(id);
        site.survey.brokers.remove(&BrokerId(id));
    }
    let round = site.wait(60);
    assert!(round.plans.is_idle());
    assert!(round.healing.proposals[0].progress.obstacles[0].contains("broker 3 is unknown"));
}

#[test]
fn a_stalled_filling_gives_way_to_a_replacement() {
    let mut site = Site::healing("aaa", &[&[1, 2], &[2, 1]]);
    assert_eq!(site.wait(10).plans.moves.len(), 1);
    for now_ms in [0, MINUTE_MS] {
        site.stalls.observe(&site.survey, &site.plans.moves, now_ms);
    }
    site.kill(2);
    assert_eq!(site.wait(30).reverted.len(), 1);
}

#[test]
fn a_broker_whose_rack_was_forgotten_is_not_a_new_rack() {
    let mut site = Site::healing("abca", &[&[1, 2, 3]]);
    site.broker(4).rack = None;
    site.kill(3);
    assert!(site.wait(60).healing.suspension.unwrap().starts_with("broker 4 has no broker.rack"));
    assert!(site.plans.is_idle());
}

#[test]
fn a_cancelled_drain_does_not_continue_as_a_replacement() {
    let mut site = six_brokers();
    site.kill(3);
    site.drain(3).unwrap();
    site.wait(60);
    overrule(&mut site.plans, Goal::Drain(BrokerId(3)), "", 0);
    assert!(site.round().healing.notes[0].ends_with("due to be replaced in 30 min"));
}

#[test]
fn the_absence_of_an_empty_broker_begins_no_filling_and_shortens_none() {
    for (on_second, moves) in [(2, 0), (0, 6)] {
        let partitions = [vec![&[1][..]; 12 - on_second], vec![&[2][..]; on_second]];
        let mut site = Site::healing("aaa", &partitions.concat());
        site.kill(3);
        site.survey.members.remove(&BrokerId(3));
        let notes = site.wait(10).healing.notes.concat();
        assert_eq!(notes.contains("would have enough if broker 3 returned"), moves == 0);
        assert_eq!(site.finish(), moves);
    }
}

#[test]
fn time_does_not_count_while_the_metadata_suspends_healing() {
    let mut site = six_brokers();
    site.healing.suspension = Some("an adoption is not finished".to_owned());
    site.kill(3);
    assert!(site.wait(60).plans.is_idle());
    site.healing.suspension = None;
    assert!(site.wait(29).plans.is_idle());
    assert_eq!(site.wait(1).reassignments.len(), 1);
}

#[test]
fn a_short_stall_of_a_disk_reverts_no_move_and_ends_no_plan() {
    for (on_second, percent, stalled) in [(40, 82, 1), (0, 50, 2)] {
        let mut site = Site::healing("aa", &[vec![&[1][..]; 40], vec![&[2]; on_second]].concat());
        site.use_disk(1, percent);
        site.wait(10);
        site.stall_disk(stalled);
        assert!(site.round().healing.notes.concat().ends_with("does not report its size"));
        assert_eq!(site.finish(), 2);
        assert!(!site.plans.is_idle());
    }
}

#[test]
fn a_replacement_leaves_a_disk_that_stays_stalled() {
    let mut site = Site::healing("aaaa", &[&[1, 4]]);
    site.kill(4);
    assert_eq!(site.wait(30).plans.moves[0].to, BrokerId(2));
    site.survey.partitions[0].logs.push(MeasuredLog {
        broker: BrokerId(2),
        disk: 0,
        bytes: 1,
        evictable_bytes: 0,
        files: 8,
    });
    site.stalls.observe(&site.survey, &site.plans.moves, 0);
    site.stall_disk(2);
    site.stalls.observe(&site.survey, &site.plans.moves, MINUTE_MS);
    assert!(site.next_replicas().is_empty());
    site.stalls.observe(&site.survey, &site.plans.moves, 2 * MINUTE_MS);
    assert_eq!(site.next_replicas(), [ids(&[1, 4])]);
    assert_eq!(site.next_replicas(), [ids(&[1, 3])]);
}

#[test]
fn a_stalled_disk_is_not_called_full() {
    let mut site = Site::healing("aa", &[[&[1][..]; 40], [&[2][..]; 40]].concat());
    site.use_disk(1, 82);
    site.stall_disk(2);
    let relief = site.round().healing.proposals[0].progress.obstacles.concat();
    let balance = crate::balance::plan(&site.survey, &site.plans).unwrap_err();
    for text in [relief, balance, site.drain(1).unwrap_err()] {
        assert!(text.contains("has a disk that does not report its size"), "{text}");
    }
}

#[test]
fn healing_that_only_plans_promises_nothing() {
    let mut site = Site::healing("aaaa", &[&[1, 2, 3][..]; 12]);
    site.healing.config.mode = HealingMode::Plan;
    assert!(
        site.round().healing.notes[0]
            .ends_with("would be filled in 10 min with cluster.healing=on")
    );
    site.kill(3);
    assert!(site.round().healing.notes[0].contains("would be replaced in 30 min with"));
}

#[test]
fn a_disk_with_a_floor_is_relieved_if_another_has_room_and_is_no_problem_if_none_has() {
    let mut site = Site::healing("aa", &[[&[1][..]; 40], [&[2][..]; 40]].concat());
    for id in [1, 2] {
        site.use_disk(id, 83);
        site.broker(id).disks[0].expendable_bytes = 30 * GB;
    }
    let check = site.wait(60).healing;
    assert!(check.notes.is_empty() && check.proposals.is_empty(), "{check:?}");
    site.use_disk(2, 40);
    site.round();
    assert_eq!(site.finish(), 8);
}

#[test]
fn two_replicas_on_full_disks_do_not_wait_for_each_other() {
    let mut site = Site::healing("abcab", &[&[3, 1, 2]]);
    site.survey.partitions[0].complete = ids(&[3]);
    site.use_disk(1, 100);
    site.use_disk(2, 100);
    site.round();
    assert_eq!(site.finish(), 2);
    assert_eq!(site.survey.partitions[0].replicas, ids(&[3, 4, 5]));
}

#[test]
fn a_partition_in_too_few_racks_is_spread_or_its_obstacle_is_named() {
    let mut site = Site::healing("aabc", &[&[1, 2, 3], &[4, 3, 2]]);
    site.use_disk(4, 78);
    let notes = site.wait(7).healing.notes;
    assert_eq!(notes, ["t-0 could span more racks, and is due to be spread in 3 min"]);
    let proposal = site.wait(3).healing.proposals.remove(0);
    assert!(proposal.progress.obstacles[0].contains("disks of rack c beyond 75 %"), "{proposal:?}");
    site.use_disk(4, 50);
    site.round();
    assert_eq!(site.finish(), 1);
    assert_eq!(site.survey.partitions[0].replicas, ids(&[1, 4, 3]));
    assert!(site.wait(60).plans.is_idle());
}

#[test]
fn a_broker_is_replaced_in_a_crash_loop_but_not_for_restarts_with_lasting_runs() {
    for (run_minutes, first_move_at) in [(2, Some(32)), (6, None)] {
        let (mut site, mut crash_loops) = (six_brokers(), CrashLoops::default());
        let moves = |minute: &u64| {
            let broker = site.broker(3);
            broker.epoch = Some(BrokerEpoch((minute / run_minutes).cast_signed()));
            (broker.availability, broker.crash_loop) = (Availability::Up, None);
            site.healing.monotonic_ms = minute * MINUTE_MS;
            crash_loops.observe(&mut site.survey, site.healing.config, minute * MINUTE_MS);
            !site.next_replicas().is_empty()
        };
        assert_eq!((0..120).find(moves), first_move_at);
    }
}
