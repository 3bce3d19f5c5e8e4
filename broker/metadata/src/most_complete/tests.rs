//! Who leads a partition with the replicas 1, 2 and 3, and how long the election waits.

use ottla_common::cluster_tree::LogHistory::{AheadOfTree, Closed, Recovered, Running};
use ottla_common::cluster_tree::LogPosition;

use super::*;

fn ids(numbers: &[i32]) -> Vec<BrokerId> {
    numbers.iter().copied().map(BrokerId).collect()
}

/// A log whose records are all of epoch 1.
fn log(broker: i32, offset: i64, history: LogHistory) -> Entry {
    let end = LogPosition { epoch: 1, offset };
    (
        BrokerId(broker),
        ReportedLog {
            leader_epoch: 9,
            end,
            epoch_start: 0,
            history,
            lost_from: None,
            is_epoch_unconfirmed: false,
        },
    )
}

fn in_epoch_two(mut entry: Entry, epoch_start: i64) -> Entry {
    (entry.1.end.epoch, entry.1.epoch_start) = (2, epoch_start);
    entry
}

fn damaged(mut entry: Entry, lost_from: i64) -> Entry {
    entry.1.lost_from = Some(lost_from);
    entry
}

/// Only the brokers that have reported are live.
fn compared(isr: &[i32], reports: &[Entry]) -> LogComparison {
    let partition =
        PartitionImage { replicas: ids(&[1, 2, 3]), isr: ids(isr), ..Default::default() };
    compare(&partition, reports, |broker| reports.iter().any(|entry| entry.0 == broker))
}

#[test]
fn the_longest_log_wins_after_a_crash_of_all() {
    let all = [log(1, 200, Recovered), log(2, 600, Recovered), log(3, 600, Recovered)];
    let outcome = compared(&[1, 2, 3], &all);
    assert_eq!((outcome.winners, outcome.awaited), (ids(&[2, 3]), ids(&[])));
    assert_eq!(compared(&[1], &all).winners, ids(&[2]), "its log continues the member's");
}

#[test]
fn the_wait_grows_with_the_doubt() {
    let wait = |reports: &[Entry]| {
        let outcome = compared(&[1, 2, 3], reports);
        (outcome.awaited.len(), outcome.sessions)
    };
    assert_eq!(wait(&[log(1, 5, Running)]).0, 0);
    assert_eq!(wait(&[log(1, 5, Closed)]), (2, Some(1)));
    assert_eq!(wait(&[log(1, 5, Recovered)]), (2, Some(SESSIONS_AFTER_CRASH)));
    assert_eq!(wait(&[log(1, 5, Recovered), log(2, 5, Recovered)]), (1, Some(1)));
    assert_eq!(wait(&[damaged(log(1, 5, Closed), 2)]), (2, None));
    assert_eq!(wait(&[log(1, 5, Closed), log(2, 5, AheadOfTree)]), (1, None));
}

#[test]
fn a_replica_outside_the_isr_does_not_win_with_records_that_contradict_a_member() {
    let member = log(1, 100, Recovered);
    let other = |epoch_start| in_epoch_two(log(2, 120, Recovered), epoch_start);
    assert_eq!(compared(&[1], &[member, other(99)]).winners, ids(&[1]));
    assert_eq!(compared(&[1], &[member, other(100)]).winners, ids(&[2]));
    assert_eq!(compared(&[3], &[member, other(100)]).winners, ids(&[]), "no member is there");
}

#[test]
fn a_damaged_member_leads_only_if_nobody_has_what_it_lost() {
    let member = damaged(log(3, 100, Closed), 40);
    let with = |offset| compared(&[3], &[log(1, offset, Closed), log(2, 10, Closed), member]);
    assert_eq!((with(100).winners, with(100).unfit), (ids(&[1]), ids(&[3])));
    assert_eq!(with(70).winners, ids(&[]), "an operator has to choose");
    assert_eq!(with(40).winners, ids(&[3]));
    assert_eq!(compared(&[1, 3], &[log(1, 70, Closed), member]).winners, ids(&[1]));
}

#[test]
fn an_unclean_election_takes_the_damaged_member_that_is_intact_for_longer() {
    let (early, late) = (damaged(log(1, 100, Closed), 10), damaged(log(2, 100, Closed), 90));
    for [first, second] in [[early, late], [late, early]] {
        let outcome = compared(&[1, 2], &[first, second, log(3, 95, Closed)]);
        assert_eq!((outcome.winners, outcome.last_resort), (ids(&[]), Some(BrokerId(2))));
    }
}

#[test]
fn a_long_log_does_not_replace_a_damaged_member_if_a_later_epoch_contradicts_it() {
    let (long, member) = (log(1, 134, Closed), damaged(log(3, 89, Closed), 0));
    let with = |end| compared(&[3], &[long, in_epoch_two(log(2, end, Closed), 28), member]);
    assert_eq!(with(82).winners, ids(&[]), "an operator has to choose");
    assert_eq!(with(89).winners, ids(&[2]));
}

#[test]
fn the_isr_of_an_old_tree_does_not_count() {
    let newest = in_epoch_two(log(3, 80, AheadOfTree), 50);
    let outcome = compared(&[1, 2], &[log(1, 100, Closed), log(2, 100, Running), newest]);
    assert_eq!((outcome.winners, outcome.unfit), (ids(&[3]), ids(&[1, 2, 3])));
}

#[test]
fn one_batch_of_a_new_epoch_does_not_let_a_damaged_log_hide_what_others_have() {
    let mut newest = in_epoch_two(log(3, 100, AheadOfTree), 99);
    let winners = |newest, end| compared(&[3], &[log(1, end, Closed), newest]).winners;
    assert_eq!(winners(damaged(newest, 40), 100), ids(&[3]), "several batches prove the epoch");
    newest.1.is_epoch_unconfirmed = true;
    assert_eq!(winners(newest, 100), ids(&[3]), "it lacks nothing");
    assert_eq!(winners(damaged(newest, 40), 100), ids(&[]), "an operator has to choose");
    assert_eq!(winners(damaged(newest, 40), 40), ids(&[3]));
}

#[test]
fn an_unclean_election_takes_the_longest_log_unless_a_member_counts() {
    let last_resort = |reports: &[Entry]| compared(&[3], reports).last_resort.map(|id| id.0);
    let (short, long) = (log(1, 10, Closed), log(2, 90, Closed));
    assert_eq!(last_resort(&[short, long]), Some(2));
    assert_eq!(last_resort(&[short, long, damaged(log(3, 100, Closed), 40)]), Some(3));
    let partition =
        PartitionImage { replicas: ids(&[1, 2, 3]), isr: ids(&[3]), ..Default::default() };
    let early = compare(&partition, &[short, long], |_| true);
    assert_eq!(early.last_resort, None, "the member has yet to report");
    let mut newest = damaged(in_epoch_two(log(2, 100, AheadOfTree), 99), 0);
    newest.1.is_epoch_unconfirmed = true;
    assert_eq!(last_resort(&[log(3, 10, Closed), newest]), Some(2));
    assert_eq!(last_resort(&[log(3, 500, Closed), newest]), Some(3), "the epoch may be damaged");
}

#[test]
fn an_epoch_of_one_batch_does_not_outweigh_a_member_with_other_records_there() {
    let lone = |mut entry: Entry| {
        entry.1.is_epoch_unconfirmed = true;
        entry
    };
    let later = in_epoch_two(log(1, 101, Recovered), 100);
    let leader = |isr: &[i32], reports: &[Entry]| compared(isr, reports).winners[0].0;
    assert_eq!(leader(&[1, 2], &[later, log(2, 101, Closed)]), 1);
    assert_eq!(leader(&[1, 2], &[lone(later), log(2, 101, Closed)]), 2);
    assert_eq!(leader(&[1, 2], &[lone(later), log(2, 100, Closed)]), 1, "it continues that log");
    assert_eq!(leader(&[1], &[lone(later), log(2, 105, Closed)]), 1, "the batch may be committed");
}
