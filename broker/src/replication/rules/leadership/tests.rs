//! Tests of one leadership: commits, and replicas that join and leave the ISR.

use super::*;
use ottla_common::types::{BrokerEpoch, Zxid};

const DISK: Durability = Durability::Disk;
const LAG_MS: u64 = 1000;

fn ids(numbers: &[i32]) -> Vec<BrokerId> {
    numbers.iter().copied().map(BrokerId).collect()
}

fn state(isr: &[i32], version: i32) -> PartitionImage {
    PartitionImage {
        replicas: ids(&[1, 2, 3]),
        isr: ids(isr),
        leader: Some(BrokerId(1)),
        leader_epoch: 5,
        state_version: version,
        state_mzxid: Zxid(9),
        ..PartitionImage::default()
    }
}

/// Broker 1 leads in epoch 5, which starts at offset 10. The high watermark was 8 before.
fn led_by_one(isr: &[i32]) -> Leadership {
    let beginning = Beginning { broker_id: BrokerId(1), epoch_start_offset: 10, high_watermark: 8 };
    Leadership::begin(beginning, &state(isr, 0))
}

fn ends(flushed_offset: i64) -> Ends {
    Ends { log_end_offset: flushed_offset, flushed_offset }
}

fn settings(min_insync: usize) -> PartitionSettings {
    PartitionSettings { min_insync, durability: DISK, unclean_allowed: false }
}

fn fetch(leadership: &mut Leadership, broker: i32, end: i64, leader_end: i64, now_ms: u64) {
    let (broker_id, broker_epoch) = (BrokerId(broker), BrokerEpoch(7));
    let fetch =
        FollowerFetch { broker_id, broker_epoch, log_start_offset: 0, ends: ends(end), now_ms };
    leadership.fetched(fetch, leader_end, DISK).unwrap();
}

fn round(now_ms: u64) -> IsrRound<'static> {
    IsrRound { now_ms, lag_time_max_ms: LAG_MS, is_welcome: &|_, _| true, keeps_eligible: true }
}

fn propose(leadership: &mut Leadership, end: i64, now_ms: u64) -> Option<Proposal> {
    leadership.propose(&round(now_ms), ends(end), settings(2))
}

#[test]
fn nothing_is_committed_before_every_in_sync_replica_was_heard_of() {
    let mut leadership = led_by_one(&[1, 2, 3]);
    assert_eq!(leadership.advance(ends(12), settings(2)), None);
    fetch(&mut leadership, 2, 12, 12, 0);
    assert_eq!(leadership.advance(ends(12), settings(2)), None, "3 may have less than 8");
    fetch(&mut leadership, 3, 11, 12, 0);
    assert_eq!(leadership.advance(ends(12), settings(2)), Some(11));
}

#[test]
fn what_is_written_and_not_on_disk_does_not_count() {
    let mut leadership = led_by_one(&[1, 2]);
    let written = Ends { log_end_offset: 12, flushed_offset: 9 };
    let (broker_id, broker_epoch, log_start_offset) = (BrokerId(2), BrokerEpoch(7), 0);
    let fetch =
        FollowerFetch { broker_id, broker_epoch, log_start_offset, ends: written, now_ms: 0 };
    leadership.fetched(fetch, 12, DISK).unwrap();
    assert_eq!(leadership.advance(ends(12), settings(1)), Some(9));
    let lax = PartitionSettings { durability: Durability::PageCache, ..settings(1) };
    assert_eq!(leadership.advance(written, lax), Some(12));
}

#[test]
fn the_high_watermark_stands_still_below_min_insync() {
    let mut leadership = led_by_one(&[1]);
    assert_eq!(leadership.advance(ends(12), settings(2)), None);
    assert_eq!(leadership.advance(ends(12), settings(1)), Some(12));
}

#[test]
fn a_new_replica_copies_what_lies_beyond_a_standing_high_watermark_before_it_joins() {
    let mut leadership = led_by_one(&[1]);
    leadership.update(&PartitionImage { adding: ids(&[3]), ..state(&[1], 0) });
    fetch(&mut leadership, 3, 10, 500, 0);
    assert_eq!(propose(&mut leadership, 500, 0), None);
    fetch(&mut leadership, 3, 500, 900, 5000);
    assert_eq!(propose(&mut leadership, 900, 5000), None, "that was the end 5 s ago");
    fetch(&mut leadership, 3, 900, 910, 5100);
    assert_eq!(propose(&mut leadership, 910, 5100).unwrap().state.isr, ids(&[1, 3]));
}

#[test]
fn a_follower_that_returns_copies_that_too() {
    let mut leadership = led_by_one(&[1]);
    fetch(&mut leadership, 2, 10, 500, 0);
    assert_eq!(propose(&mut leadership, 500, 0), None);
    fetch(&mut leadership, 2, 500, 500, 5000);
    assert_eq!(propose(&mut leadership, 500, 5000).unwrap().state.isr, ids(&[1, 2]));
}

#[test]
fn a_follower_that_returns_at_once_copies_that_too() {
    let mut leadership = led_by_one(&[1, 2]);
    fetch(&mut leadership, 2, 10, 10, 0);
    leadership.update(&state(&[1], 1));
    let (broker_id, broker_epoch) = (BrokerId(2), BrokerEpoch(8));
    let restarted =
        FollowerFetch { broker_id, broker_epoch, log_start_offset: 0, ends: ends(10), now_ms: 500 };
    leadership.fetched(restarted, 50_000, DISK).unwrap();
    assert_eq!(propose(&mut leadership, 50_000, 500), None);
}

#[test]
fn a_follower_in_sync_has_a_backlog_only_of_acknowledged_records() {
    let mut leadership = led_by_one(&[1, 2, 3]);
    fetch(&mut leadership, 2, 500, 500, 0);
    fetch(&mut leadership, 3, 100, 500, 0);
    assert_eq!(leadership.backlogs(400, 4000), [(BrokerId(3), 4000)]);
    assert_eq!(leadership.backlogs(100, 4000), [], "the rest is not acknowledged");
    assert_eq!([2, 3].map(|id| leadership.is_copied_by(BrokerId(id), 400)), [true, false]);
}

#[test]
fn a_replica_that_lags_leaves_after_its_time_and_commits_wait_until_that_is_known() {
    let mut leadership = led_by_one(&[1, 2, 3]);
    fetch(&mut leadership, 2, 12, 12, 0);
    assert_eq!(propose(&mut leadership, 12, 0), None, "3 is given the whole time");
    assert_eq!(propose(&mut leadership, 12, LAG_MS), None);
    let proposal = propose(&mut leadership, 12, LAG_MS + 1).unwrap();
    assert_eq!((proposal.state.isr.clone(), proposal.version), (ids(&[1, 2]), 0));
    assert_eq!(proposal.leaving, ids(&[3]));
    assert_eq!(leadership.advance(ends(12), settings(2)), None, "the record may still hold 3");
    leadership.resolve(&proposal, Outcome::Written);
    assert_eq!(leadership.advance(ends(12), settings(2)), Some(12));
    assert_eq!(leadership.isr(), ids(&[1, 2]));
}

#[test]
fn a_replica_that_is_a_little_behind_all_the_time_does_not_lag() {
    let mut leadership = led_by_one(&[1, 2]);
    for round in 0..20 {
        let (leader_end, now_ms) = (20 + round * 10, u64::try_from(round).unwrap() * 400);
        // It has reached the end that the leader had at the previous fetch.
        fetch(&mut leadership, 2, leader_end - 10, leader_end, now_ms);
        assert_eq!(propose(&mut leadership, leader_end, now_ms), None);
    }
}

#[test]
fn a_replica_that_is_quiet_at_the_end_does_not_lag() {
    let mut leadership = led_by_one(&[1, 2]);
    fetch(&mut leadership, 2, 12, 12, 0);
    assert_eq!(propose(&mut leadership, 12, 60_000), None);
    assert_eq!(propose(&mut leadership, 13, 60_000), None, "its lag has just begun");
}

#[test]
fn the_lag_in_an_idle_partition_begins_with_the_append() {
    for has_checked_first in [false, true] {
        let mut leadership = led_by_one(&[1, 2]);
        fetch(&mut leadership, 2, 12, 12, 0);
        if has_checked_first {
            assert_eq!(propose(&mut leadership, 13, 60_000), None);
        }
        // The follower has the new record, but not on disk yet.
        fetch(&mut leadership, 2, 12, 13, 60_000);
        assert_eq!(propose(&mut leadership, 13, 60_000 + LAG_MS), None);
        let proposal = propose(&mut leadership, 13, 60_001 + LAG_MS).unwrap();
        assert_eq!(proposal.leaving, ids(&[2]));
    }
}

#[test]
fn a_replica_whose_disk_is_a_few_fetches_behind_does_not_lag() {
    let mut leadership = led_by_one(&[1, 2]);
    for round in 0..100 {
        let (leader_end, now_ms) = (50 + round * 10, u64::try_from(round).unwrap() * 50);
        fetch(&mut leadership, 2, leader_end - 30, leader_end, now_ms);
        assert_eq!(propose(&mut leadership, leader_end, now_ms), None);
    }
}

#[test]
fn a_replica_that_falls_further_and_further_behind_leaves() {
    let mut leadership = led_by_one(&[1, 2]);
    let left = (0..100).find_map(|round| {
        let (leader_end, now_ms) = (50 + round * 10, u64::try_from(round).unwrap() * 50);
        fetch(&mut leadership, 2, 50 + round * 5, leader_end, now_ms);
        propose(&mut leadership, leader_end, now_ms)
    });
    assert_eq!(left.unwrap().leaving, ids(&[2]));
}

#[test]
fn every_assigned_replica_holds_tombstones_back() {
    let mut leadership = led_by_one(&[1, 2]);
    fetch(&mut leadership, 2, 12, 12, 0);
    assert!(leadership.note_cleaned(BrokerId(2), 10));
    assert_eq!(leadership.cleaned_elsewhere(), 0, "3 is away");
    fetch(&mut leadership, 3, 9, 12, 0);
    assert!(leadership.note_cleaned(BrokerId(3), 7) && !leadership.note_cleaned(BrokerId(3), 7));
    assert_eq!(leadership.cleaned_elsewhere(), 7);
    for (replicas, cleaned) in [(&[1, 2][..], 10), (&[1, 2, 3][..], 0), (&[1][..], i64::MAX)] {
        leadership.update(&PartitionImage { replicas: ids(replicas), ..state(&[1], 0) });
        assert_eq!(leadership.cleaned_elsewhere(), cleaned, "{replicas:?}");
    }
}

#[test]
fn who_left_does_not_come_back_by_what_it_said_before() {
    let mut leadership = led_by_one(&[1, 2]);
    fetch(&mut leadership, 2, 12, 12, 0);
    assert_eq!(leadership.advance(ends(12), settings(2)), Some(12));
    assert_eq!(propose(&mut leadership, 13, 10), None);
    let proposal = propose(&mut leadership, 13, 11 + LAG_MS).unwrap();
    assert_eq!(proposal.leaving, ids(&[2]));
    leadership.resolve(&proposal, Outcome::Written);
    // Nothing was committed without it, so it still has all committed records.
    assert_eq!(propose(&mut leadership, 13, 12 + LAG_MS), None);
    fetch(&mut leadership, 2, 12, 13, 13 + LAG_MS);
    assert_eq!(propose(&mut leadership, 13, 13 + LAG_MS), None, "the last may be acknowledged");
    fetch(&mut leadership, 2, 13, 13, 13 + LAG_MS);
    let proposal = propose(&mut leadership, 13, 13 + LAG_MS).unwrap();
    assert_eq!(proposal.joining, [(BrokerId(2), BrokerEpoch(7))]);
}

#[test]
fn who_gave_its_place_up_does_not_come_back_by_what_it_said_before() {
    let mut leadership = led_by_one(&[1, 2]);
    fetch(&mut leadership, 2, 12, 12, 0);
    assert_eq!(leadership.update(&state(&[1], 1)), ids(&[2]), "it has to say it again");
    assert_eq!(propose(&mut leadership, 12, 1), None);
    fetch(&mut leadership, 2, 12, 12, 2);
    assert_eq!(propose(&mut leadership, 12, 2).unwrap().joining, [(BrokerId(2), BrokerEpoch(7))]);
}

#[test]
fn who_has_caught_up_joins_and_counts_before_that_is_known() {
    let mut leadership = led_by_one(&[1, 2]);
    fetch(&mut leadership, 2, 12, 12, 0);
    assert_eq!(leadership.advance(ends(12), settings(2)), Some(12));
    fetch(&mut leadership, 3, 11, 12, 0);
    assert_eq!(propose(&mut leadership, 12, 0), None, "11 is below the high watermark");
    fetch(&mut leadership, 3, 12, 12, 0);
    let proposal = propose(&mut leadership, 12, 0).unwrap();
    assert_eq!(proposal.joining, [(BrokerId(3), BrokerEpoch(7))]);
    assert_eq!(propose(&mut leadership, 12, 0), None, "one change at a time");
    fetch(&mut leadership, 2, 15, 15, 0);
    assert_eq!(leadership.advance(ends(15), settings(2)), None, "3 may be in the ISR already");
    leadership.resolve(&proposal, Outcome::Refused);
    assert_eq!(leadership.advance(ends(15), settings(2)), Some(15));
}

#[test]
fn a_replica_below_the_start_of_the_epoch_does_not_join() {
    let mut leadership = led_by_one(&[1]);
    fetch(&mut leadership, 2, 9, 12, 0);
    assert!(!leadership.should_join(BrokerId(2), DISK), "9 is past 8, but epoch 5 begins at 10");
    fetch(&mut leadership, 2, 10, 12, 0);
    assert!(leadership.should_join(BrokerId(2), DISK));
}

#[test]
fn who_is_about_to_leave_does_not_join() {
    let mut leadership = led_by_one(&[1]);
    fetch(&mut leadership, 2, 12, 12, 0);
    let leaving = IsrRound { is_welcome: &|_, _| false, ..round(0) };
    let proposal = leadership.propose(&leaving, ends(12), settings(1));
    assert_eq!(proposal, None);
}

#[test]
fn after_an_unknown_outcome_the_image_tells() {
    let mut leadership = led_by_one(&[1, 2]);
    fetch(&mut leadership, 3, 12, 12, 0);
    let proposal = propose(&mut leadership, 12, 0).unwrap();
    leadership.update(&state(&[1, 2, 3], 1));
    assert_eq!(leadership.isr(), ids(&[1, 2, 3]));
    leadership.resolve(&proposal, Outcome::Refused);
    assert_eq!(leadership.isr(), ids(&[1, 2, 3]), "what is heard later changes nothing");
    leadership.update(&state(&[1, 2], 0));
    assert_eq!(leadership.isr(), ids(&[1, 2, 3]), "nor does an older image");
}

#[test]
fn who_was_overtaken_waits_for_the_image() {
    let mut leadership = led_by_one(&[1, 2]);
    fetch(&mut leadership, 3, 12, 12, 0);
    let proposal = propose(&mut leadership, 12, 0).unwrap();
    leadership.resolve(&proposal, Outcome::Overtaken);
    fetch(&mut leadership, 3, 12, 12, 0);
    assert_eq!(propose(&mut leadership, 12, 0), None);
    leadership.update(&state(&[1], 1));
    assert!(propose(&mut leadership, 12, 0).is_some());
}

/// The change may have been written before the record changed: then 3 was in sync, and may lead.
#[test]
fn nothing_is_committed_while_the_record_is_one_that_the_leader_has_not_seen() {
    let mut leadership = led_by_one(&[1, 2]);
    for follower in [2, 3] {
        fetch(&mut leadership, follower, 12, 12, 0);
    }
    leadership.advance(ends(12), settings(2)).unwrap();
    let proposal = propose(&mut leadership, 12, 0).unwrap();
    fetch(&mut leadership, 2, 13, 13, 0);
    assert_eq!(leadership.advance(ends(13), settings(2)), None, "3 may be in sync, and lacks it");
    leadership.resolve(&proposal, Outcome::Overtaken);
    assert_eq!(leadership.advance(ends(13), settings(2)), None);
    leadership.update(&state(&[1, 2], 2));
    assert_eq!(leadership.advance(ends(13), settings(2)), Some(13));
}

#[test]
fn a_leader_that_is_not_in_the_isr_commits_nothing() {
    let mut leadership = led_by_one(&[1, 2]);
    fetch(&mut leadership, 2, 12, 12, 0);
    leadership.update(&state(&[2], 1));
    assert_eq!(leadership.advance(ends(12), settings(1)), None);
    assert_eq!(propose(&mut leadership, 12, 60_000), None);
}

#[test]
fn fetches_of_strangers_and_of_earlier_lives_do_not_count() {
    let mut leadership = led_by_one(&[1, 2]);
    let fetch = |broker: i32, broker_epoch| FollowerFetch {
        broker_id: BrokerId(broker),
        broker_epoch: BrokerEpoch(broker_epoch),
        log_start_offset: 0,
        ends: ends(12),
        now_ms: 0,
    };
    assert_eq!(leadership.fetched(fetch(4, 1), 12, DISK), Err(FetchRefused::NotAReplica));
    assert_eq!(leadership.fetched(fetch(1, 1), 12, DISK), Err(FetchRefused::NotAReplica));
    assert!(leadership.fetched(fetch(2, 8), 12, DISK).is_ok());
    assert_eq!(leadership.fetched(fetch(2, 7), 12, DISK), Err(FetchRefused::StaleBrokerEpoch));
}

#[test]
fn without_the_feature_no_replica_becomes_eligible() {
    let mut leadership = led_by_one(&[1, 2]);
    assert_eq!(propose(&mut leadership, 12, 0), None);
    let round = IsrRound { keeps_eligible: false, ..round(LAG_MS + 1) };
    let proposal = leadership.propose(&round, ends(12), settings(2)).unwrap();
    assert_eq!((proposal.state.isr, proposal.state.elr), (ids(&[1]), ids(&[])));
}

#[test]
fn an_isr_that_falls_below_min_insync_leaves_eligible_replicas() {
    let mut leadership = led_by_one(&[1, 2]);
    assert_eq!(propose(&mut leadership, 12, 0), None);
    let proposal = propose(&mut leadership, 12, LAG_MS + 1).unwrap();
    assert_eq!((proposal.state.isr, proposal.state.elr), (ids(&[1]), ids(&[2])));
}

#[test]
fn nothing_is_committed_while_somebody_is_eligible_who_may_not_have_it() {
    // The ISR was below min.insync.replicas, which has been lowered since.
    let mut before = state(&[1], 3);
    before.elr = ids(&[2]);
    let mut leadership = led_by_one(&[1]);
    leadership.update(&before);
    assert_eq!(leadership.advance(ends(12), settings(1)), None);
    let proposal = leadership.propose(&round(0), ends(12), settings(1)).unwrap();
    assert_eq!((proposal.state.isr.clone(), proposal.state.elr.clone()), (ids(&[1]), ids(&[])));
    leadership.resolve(&proposal, Outcome::Written);
    assert_eq!(leadership.advance(ends(12), settings(1)), Some(12));
}

#[test]
fn who_joins_far_behind_the_end_is_given_the_whole_time_to_catch_up() {
    let mut leadership = led_by_one(&[1]);
    fetch(&mut leadership, 2, 10, 10, 59_500);
    fetch(&mut leadership, 2, 10, 500, 59_500);
    let proposal = propose(&mut leadership, 500, 60_000).unwrap();
    assert_eq!(proposal.state.isr, ids(&[1, 2]));
    leadership.resolve(&proposal, Outcome::Written);
    assert_eq!(propose(&mut leadership, 500, 60_001), None, "it has just joined");
    assert_eq!(propose(&mut leadership, 500, 60_000 + LAG_MS), None);
    assert!(propose(&mut leadership, 500, 60_002 + LAG_MS).is_some());
}

/// A record arrives each millisecond. Member 2 has it at once, and replica 3 after `lag_ms`.
/// Returns the leadership after three seconds, or as soon as it waits for replica 3.
fn trailed(lag_ms: i64) -> (Leadership, i64) {
    let mut leadership = led_by_one(&[1, 2]);
    for end in 1000..4000_i64 {
        let now_ms = end.unsigned_abs();
        fetch(&mut leadership, 2, end, end, now_ms);
        assert_eq!(leadership.advance(ends(end), settings(2)), Some(end));
        fetch(&mut leadership, 3, end - lag_ms, end, now_ms);
        let should_await = leadership.should_await(BrokerId(3), now_ms);
        assert_eq!(propose(&mut leadership, end, now_ms), None);
        if should_await {
            return (leadership, end);
        }
    }
    (leadership, 4000)
}

#[test]
fn a_replica_that_is_farther_away_than_the_members_joins_under_a_steady_load() {
    let (mut leadership, committed) = trailed(20);
    let end = committed + 20;
    fetch(&mut leadership, 2, end, end, end.unsigned_abs());
    assert_eq!(leadership.advance(ends(end), settings(2)), None);
    fetch(&mut leadership, 3, committed, end, end.unsigned_abs());
    let proposal = propose(&mut leadership, end, end.unsigned_abs()).unwrap();
    assert_eq!(proposal.state.isr, ids(&[1, 2, 3]));
}

#[test]
fn commits_do_not_wait_for_a_replica_that_lags_or_has_stopped() {
    assert_eq!(trailed(400).0.awaited().count(), 0);
    let (mut leadership, committed) = trailed(20);
    let now_ms = committed.unsigned_abs() + joining::AWAITED_MAX_MS;
    for end in [committed + 1, committed + 2] {
        fetch(&mut leadership, 2, end, end, now_ms);
        assert_eq!(propose(&mut leadership, end, now_ms), None);
        assert_eq!(leadership.advance(ends(end), settings(2)), Some(end));
    }
}

#[test]
fn a_wait_that_has_failed_is_not_repeated_at_once() {
    let (mut leadership, committed) = trailed(20);
    let began_ms = committed.unsigned_abs();
    let next = (committed + 500..committed + 9000).find(|&end| {
        let now_ms = end.unsigned_abs();
        leadership.end_overdue_waits(now_ms);
        fetch(&mut leadership, 2, end, end, now_ms);
        assert_eq!(leadership.advance(ends(end), settings(2)), Some(end));
        fetch(&mut leadership, 3, end - 20, end, now_ms);
        assert_eq!(propose(&mut leadership, end, now_ms), None);
        leadership.awaited().count() > 0
    });
    assert_eq!(next.map(i64::unsigned_abs), Some(began_ms + joining::AWAITED_EVERY_MS));
}

#[test]
fn a_flush_is_deferred_only_behind_a_distant_follower_and_uncommitted_records_on_disk() {
    let own = Ends { log_end_offset: 14, flushed_offset: 12 };
    let defers = |isr: &[i32], committed, round_trip_ms, flush_micros| {
        let mut leadership = led_by_one(isr);
        for follower in [2, 3] {
            fetch(&mut leadership, follower, committed, 14, 0);
        }
        leadership.note_round_trip(BrokerId(3), round_trip_ms);
        leadership.advance(own, settings(2));
        leadership.defer_flush(own, || std::time::Duration::from_micros(flush_micros))
    };
    assert!(defers(&[1, 2, 3], 11, 20, 200));
    assert!(!defers(&[1, 2, 3], 12, 20, 200), "the next commit needs this flush");
    assert!(!defers(&[1, 2, 3], 11, 3, 200), "the followers are near");
    assert!(!defers(&[1, 2], 11, 20, 200), "commits do not wait for the distant one");
    assert!(!defers(&[1, 2, 3], 11, 20, 8_000), "a later flush would delay the commit");
}

#[test]
fn a_deferred_flush_is_due_once_when_the_high_watermark_stops_at_the_leader_s_disk() {
    let own = Ends { log_end_offset: 14, flushed_offset: 12 };
    let mut leadership = led_by_one(&[1, 2]);
    fetch(&mut leadership, 2, 10, 14, 0);
    leadership.note_round_trip(BrokerId(2), 20);
    assert!(leadership.defer_flush(own, || std::time::Duration::from_micros(200)));
    let mut after_report = |end| {
        fetch(&mut leadership, 2, end, 14, 0);
        leadership.advance(own, settings(2));
        (leadership.high_watermark(), leadership.take_due_flush(own))
    };
    assert_eq!([11, 14, 14].map(&mut after_report), [(11, false), (12, true), (12, false)]);
}
