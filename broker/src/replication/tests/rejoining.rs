//! A follower reports only changes. On an idle partition it must still get back into the ISR.

use ottla_common::types::BrokerEpoch;

use super::*;
use crate::replication::background::isr_changes::keep_ending_waits;
use crate::replication::catch_up::SentRecords;
use crate::replication::follower_session::{FollowerSession, Position};
use crate::replication::isr_queues::Candidates;
use crate::replication::partition::leading::FollowerPosition;
use crate::replication::rules::leadership::{Ends, IsrRound};

const FOLLOWER: BrokerId = BrokerId(2);

/// The first step of a fetch. Returns whether the follower should join the ISR.
fn report(partition: &Partition, position: Position) -> bool {
    let offset = position.fetch_offset;
    let position = FollowerPosition {
        follower: (FOLLOWER, BrokerEpoch(7)),
        current_leader_epoch: position.current_leader_epoch,
        last_fetched_epoch: position.last_fetched_epoch,
        log_start_offset: 0,
        ends: Ends { log_end_offset: offset, flushed_offset: offset },
        cleaned_offset: 0,
        round_trip_ms: 0,
        now_ms: 0,
    };
    partition.follower_fetched(position).unwrap()
}

/// The second step of a fetch.
fn list(partition: &Arc<Partition>, session: &Arc<FollowerSession>, position: Position) {
    let listed = ((partition.topic_id(), 0), position, Ok(Arc::clone(partition)));
    session.begin(0, vec![listed], &[]).unwrap();
}

fn remove_follower(partition: &Partition) {
    let state = PartitionImage { isr: vec![BROKER], state_version: 1, ..led_for_two() };
    partition.apply(&state, Some(BrokerEpoch(0))).unwrap();
}

fn error(session: &FollowerSession) -> Option<ErrorCode> {
    session.next_due().unwrap().2.err()
}

const ROUND: IsrRound<'static> =
    IsrRound { now_ms: 0, lag_time_max_ms: 1, is_welcome: &|_, _| true, keeps_eligible: true };

const EMPTY: Position = Position {
    current_leader_epoch: 0,
    fetch_offset: 0,
    last_fetched_epoch: -1,
    max_bytes: 9,
    stored_offset: 0,
    stream: None,
};

#[test]
fn a_follower_that_is_removed_in_the_middle_of_its_fetch_is_asked_again() {
    for has_fetched_before in [false, true] {
        let folder = ottla_testing::folder();
        let partition = leased(&folder, Arc::new(|_| true));
        partition.apply(&led_for_two(), Some(BrokerEpoch(0))).unwrap();
        let session = FollowerSession::new(FOLLOWER, 7);
        if has_fetched_before {
            report(&partition, EMPTY);
            list(&partition, &session, EMPTY);
        }
        report(&partition, EMPTY);
        remove_follower(&partition);
        list(&partition, &session, EMPTY);
        assert_eq!(error(&session), Some(ErrorCode::ReplicaNotAvailable));
        assert!(report(&partition, EMPTY));
        list(&partition, &session, EMPTY);
        assert_eq!(error(&session), None);
    }
}

#[test]
fn a_removed_follower_whose_log_diverges_is_served_so_that_it_can_truncate() {
    let folder = ottla_testing::folder();
    let partition = leased(&folder, Arc::new(|_| true));
    partition.apply(&led_for_two(), Some(BrokerEpoch(0))).unwrap();
    remove_follower(&partition);
    let ahead = Position { fetch_offset: 5, last_fetched_epoch: 0, ..EMPTY };
    let session = FollowerSession::new(FOLLOWER, 7);
    assert!(!report(&partition, ahead));
    list(&partition, &session, ahead);
    assert_eq!(error(&session), None);
}

#[test]
fn a_follower_that_was_ahead_is_asked_again_once_the_leader_has_the_same_records() {
    let folder = ottla_testing::folder();
    let partition = leased(&folder, Arc::new(|_| true));
    partition.apply(&led_for_two(), Some(BrokerEpoch(0))).unwrap();
    let ahead = Position { fetch_offset: 1, last_fetched_epoch: 0, ..EMPTY };
    let session = FollowerSession::new(FOLLOWER, 7);
    report(&partition, ahead);
    list(&partition, &session, ahead);
    append_one(&partition.log().local());
    assert_eq!(error(&session), Some(ErrorCode::ReplicaNotAvailable));
}

#[test]
fn a_former_leader_flushes_the_records_that_nobody_waited_for() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    partition.apply(&led_for_two(), Some(BrokerEpoch(0))).unwrap();
    append_one(&partition.log().local());
    let moved = PartitionImage { leader: Some(FOLLOWER), leader_epoch: 1, ..led_for_two() };
    partition.apply(&moved, Some(BrokerEpoch(0))).unwrap();
    let (flushed, signals) = std::sync::mpsc::channel();
    partition.watchers().on_flushed(Some(Arc::new(move || flushed.send(()).unwrap_or_default())));
    partition.replica().flush_tail();
    while partition.replica().follow_position().ends.flushed_offset < 1 {
        signals.recv_timeout(Duration::from_secs(60)).expect("no flush");
    }
}

#[test]
fn a_replica_is_not_throttled_while_its_joining_is_written() {
    let folder = ottla_testing::folder();
    let partition = leased(&folder, Arc::new(|_| true));
    partition.apply(&led_for_two(), Some(BrokerEpoch(0))).unwrap();
    remove_follower(&partition);
    partition.replica().throttles().as_leader.set(true, None);
    assert!(report(&partition, EMPTY) && partition.is_throttled_for(FOLLOWER));
    let session = FollowerSession::new(FOLLOWER, 7);
    list(&partition, &session, EMPTY);
    assert_eq!(error(&session), None);
    assert!(partition.propose_isr(&ROUND).is_some());
    assert!(!partition.is_throttled_for(FOLLOWER));
    assert!(session.next_due().is_some(), "its fetch is woken");
}

#[test]
fn a_paced_backlog_is_sent_at_once_when_commits_wait_for_it() {
    let folder = ottla_testing::folder();
    let partition = leased(&folder, Arc::new(|_| true));
    partition.apply(&led_for_two(), Some(BrokerEpoch(0))).unwrap();
    remove_follower(&partition);
    report(&partition, EMPTY);
    let session = FollowerSession::new(FOLLOWER, 7);
    list(&partition, &session, EMPTY);
    let key = session.next_due().unwrap().0;
    let disk_pause = Duration::from_secs(60);
    let sent =
        SentRecords { fetch_offset: 0, next_offset: 1, high_watermark: 2, bytes: 9, disk_pause };
    session.note_sent(key, None, sent);
    session.mark(key);
    assert!(partition.propose_isr(&ROUND).is_some());
    assert!(session.next_due().is_some());
}

#[tokio::test]
async fn the_wait_for_a_silent_replica_ends_without_another_round_of_isr_changes() {
    let folder = ottla_testing::folder();
    let partition = leased(&folder, Arc::new(|_| true));
    partition.apply(&led_for_two(), Some(BrokerEpoch(0))).unwrap();
    remove_follower(&partition);
    // The second report shows that it keeps up.
    report(&partition, EMPTY);
    report(&partition, EMPTY);
    for _ in 0..2 {
        append_one(&partition.log().local());
        partition.log().local().flush().unwrap();
        assert!(partition.propose_isr(&ROUND).is_none());
        assert_eq!(partition.high_watermark(), 1);
    }
    let awaiting = Candidates::default();
    awaiting.add(&partition);
    let _ending = tokio::spawn(async move { keep_ending_waits(&awaiting).await });
    let deadline = soon();
    while partition.high_watermark() < 2 {
        assert!(Instant::now() < deadline, "commits still wait");
        tokio::task::yield_now().await;
    }
}
