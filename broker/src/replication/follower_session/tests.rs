//! Tests of the order in which a follower's partitions are served.

use futures_util::FutureExt as _;
use ottla_common::types::Uuid;

use super::*;

fn key(partition: i32) -> Key {
    (Uuid([1; 16]), partition)
}

fn listed(partition: i32, fetch_offset: i64) -> Listed {
    let position = Position {
        current_leader_epoch: 1,
        fetch_offset,
        last_fetched_epoch: 0,
        max_bytes: 100,
        stored_offset: fetch_offset,
        stream: None,
    };
    (key(partition), position, Err(ErrorCode::NotLeaderOrFollower))
}

fn four_records(Position { fetch_offset, .. }: Position) -> SentRecords {
    SentRecords { fetch_offset, next_offset: fetch_offset + 4, ..SentRecords::default() }
}

fn due(session: &FollowerSession) -> Vec<(i32, i64)> {
    let next = || session.next_due().map(|(key, at, _)| (key.1, at.fetch_offset));
    std::iter::from_fn(next).collect()
}

#[test]
fn what_is_listed_is_due_once_until_it_is_marked_or_listed_again() {
    let session = FollowerSession::new(BrokerId(2), 7);
    assert_eq!(session.begin(0, vec![listed(0, 5), listed(1, 6)], &[]), Ok(1));
    assert_eq!(due(&session), [(0, 5), (1, 6)]);
    session.mark(key(1));
    session.mark(key(1));
    session.mark(key(9));
    assert_eq!(due(&session), [(1, 6)]);
    assert_eq!(session.begin(1, vec![listed(0, 8)], &[key(1)]), Ok(2));
    session.mark(key(1));
    assert_eq!(due(&session), [(0, 8)]);
}

#[test]
fn who_has_to_say_again_where_it_is_is_told_of_an_error() {
    let session = FollowerSession::new(BrokerId(2), 7);
    session.begin(0, vec![listed(0, 5)], &[]).unwrap();
    assert_eq!(due(&session), [(0, 5)]);
    session.ask_again(key(0));
    session.ask_again(key(9));
    let (_, _, found) = session.next_due().unwrap();
    assert_eq!(found.err(), Some(ErrorCode::ReplicaNotAvailable));
    assert!(session.next_due().is_none());
}

#[test]
fn what_had_no_room_comes_first_the_next_time() {
    let session = FollowerSession::new(BrokerId(2), 7);
    session.begin(0, vec![listed(0, 0), listed(1, 0), listed(2, 0)], &[]).unwrap();
    let first = session.next_due().unwrap();
    let second = session.next_due().unwrap();
    session.put_back(second.0);
    session.mark(first.0);
    assert_eq!(due(&session), [(1, 0), (2, 0), (0, 0)]);
}

#[test]
fn records_on_their_way_are_not_sent_again_until_the_follower_must_have_seen_them() {
    let session = FollowerSession::new(BrokerId(2), 7);
    let send = |_epoch| {
        let (key, position, _) = session.next_due().unwrap();
        session.note_sent(key, None, four_records(position));
        session.answer(4, 0);
        position.fetch_offset
    };
    assert_eq!(send(session.begin(0, vec![listed(0, 5)], &[]).unwrap()), 5);
    session.mark(key(0));
    session.begin(1, vec![listed(0, 5), listed(1, 6)], &[]).unwrap();
    assert_eq!(due(&session), [(1, 6)]);
    session.answer(0, 0);
    assert_eq!(send(session.begin(2, Vec::new(), &[]).unwrap()), 5, "it has dropped them");
    assert_eq!(send(session.begin(3, vec![listed(0, 9)], &[]).unwrap()), 9);
}

#[tokio::test(start_paused = true)]
async fn after_a_pause_one_backlog_comes_first_and_the_others_after_new_records() {
    let session = FollowerSession::new(BrokerId(2), 7);
    session.begin(0, vec![listed(0, 0), listed(2, 0)], &[]).unwrap();
    assert_eq!(due(&session), [(0, 0), (2, 0)]);
    let sent = SentRecords {
        fetch_offset: 0,
        next_offset: 5,
        high_watermark: 90,
        ..SentRecords::default()
    };
    session.note_sent(key(0), None, SentRecords { disk_pause: Duration::from_millis(10), ..sent });
    session.note_sent(key(2), None, sent);
    session.begin(1, vec![listed(0, 5), listed(2, 5), listed(1, 6)], &[]).unwrap();
    assert_eq!(due(&session), [(1, 6)]);
    tokio::time::sleep_until(session.resumes_at().unwrap()).await;
    [0, 1].into_iter().for_each(|partition| session.mark(key(partition)));
    assert_eq!(session.next_due().unwrap().0, key(0));
    assert_eq!(session.resumes_at(), None, "a fetch that ends here must not wake at once");
    assert_eq!(due(&session), [(1, 6), (2, 5)]);
}

/// Partitions 0 and 1 have backlogs that can wait, and 2 and 3 new records. All are due.
fn with_backlogs() -> Arc<FollowerSession> {
    let session = FollowerSession::new(BrokerId(2), 7);
    session.begin(0, (0..4).map(|partition| listed(partition, 0)).collect(), &[]).unwrap();
    let sent = SentRecords {
        fetch_offset: 0,
        next_offset: 5,
        high_watermark: 90,
        ..SentRecords::default()
    };
    (0..2).for_each(|partition| session.note_sent(key(partition), None, sent));
    session
}

#[test]
fn backlogs_get_their_turns_while_other_records_fill_every_response() {
    let session = with_backlogs();
    assert_eq!(session.next_due().unwrap().0, key(2));
    for backlog in 0..2 {
        session.begin(backlog + 1, Vec::new(), &[]).unwrap();
        assert_eq!(session.next_due().unwrap().0, key(backlog));
    }
}

#[test]
fn a_backlog_does_not_take_the_head_of_a_response_from_what_had_no_room() {
    let session = with_backlogs();
    let [throttled, large] = [(); 2].map(|()| session.next_due().unwrap().0);
    [large, throttled].into_iter().for_each(|key| session.put_back(key));
    session.begin(1, vec![listed(0, 5)], &[]).unwrap();
    assert_eq!(due(&session), [(2, 0), (3, 0), (0, 5), (1, 0)]);
}

#[test]
fn a_fetch_is_overtaken_by_the_next_and_by_none_else() {
    let session = FollowerSession::new(BrokerId(2), 7);
    let fetch = |epoch| {
        session.begin(epoch, Vec::new(), &[])?;
        session.hold(Arrival { unanswered: None, may_wait: true }, false);
        Ok(session.turn(100).is_surplus)
    };
    assert_eq!(fetch(0), Ok(false));
    assert_eq!(fetch(5), Err(ErrorCode::InvalidFetchSessionEpoch));
    assert!(!session.turn(100).is_surplus);
    assert_eq!(fetch(1), Ok(true));
}

#[test]
fn a_stream_continues_after_what_was_sent_until_the_follower_begins_another() {
    let session = FollowerSession::new(BrokerId(2), 7);
    for (epoch, id, expected) in [(0, 0, 5), (1, 0, 9), (2, 0, 13), (3, 3, 5)] {
        let (key, position, found) = listed(0, 5);
        let stream = Some(Stream { id, is_throttled: false });
        session.begin(epoch, vec![(key, Position { stream, ..position }, found)], &[]).unwrap();
        let (_, position, _) = session.next_due().unwrap();
        assert_eq!(position.fetch_offset, expected);
        session.note_sent(key, stream, four_records(position));
        session.answer(4, 0);
    }
}

#[test]
fn a_commit_ends_the_wait_only_if_the_follower_may_have_consumers() {
    for has_readers in [false, true] {
        let session = FollowerSession::new(BrokerId(2), 7);
        session.hold(Arrival { unanswered: Some(0), may_wait: true }, has_readers);
        assert!(session.changed().now_or_never().is_some());
        session.mark_committed(key(0));
        assert_eq!(session.changed().now_or_never().is_some(), has_readers);
        assert_eq!(session.turn(100).has_awaited_commit, has_readers);
        session.take_committed();
        assert!(!session.turn(100).has_awaited_commit);
    }
}
