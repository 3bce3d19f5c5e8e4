//! The rules for one transactional id: each row of Kafka's tables of states and epochs.

use super::*;

use ErrorCode::{
    ConcurrentTransactions, InvalidProducerIdMapping, InvalidTxnState, ProducerFenced,
    TransactionAbortable,
};
use TransactionState::{
    CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit,
};

const NOW_MS: i64 = 10_000;
const SPARE_ID: i64 = 100;

fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id, epoch }
}

fn context(version: i16) -> TransactionContext {
    TransactionContext { now_ms: NOW_MS, version, spare_producer_id: Some(SPARE_ID) }
}

fn partition(number: i32) -> TopicPartition {
    TopicPartition::new("t", number)
}

/// Of producer 7 in epoch 5, with partition 0 where the state has partitions.
fn transaction(state: TransactionState) -> Transaction {
    let has_partitions = state == Ongoing || state.is_prepared();
    Transaction {
        owed: crate::transactions::owed::OwedMarkers::default(),
        state,
        producer: producer(7, 5),
        last_epoch: None,
        previous_producer_id: None,
        next_producer_id: None,
        timeout_ms: 60_000,
        partitions: has_partitions.then(|| partition(0)).into_iter().collect(),
        started_at_ms: (state != Empty).then_some(500),
        updated_at_ms: 500,
        version: 0,
    }
}

fn in_epoch(epoch: i16, state: TransactionState) -> Transaction {
    Transaction { producer: producer(7, epoch), ..transaction(state) }
}

fn init(transaction: &Transaction, current: Option<Producer>) -> TransactionDecision<Producer> {
    let request = InitTransactions { transactional_id: "id", timeout_ms: 9_000, current };
    transaction.init(&request, context(2))
}

fn refused<R>(code: ErrorCode) -> TransactionDecision<R> {
    TransactionDecision::refuse(code)
}

#[test]
fn a_new_id_starts_with_a_new_producer_in_epoch_0() {
    let created = Transaction::create(9_000, context(2));
    assert_eq!(created.response, Ok(producer(SPARE_ID, 0)));
    assert_eq!(created.next.unwrap().state, Empty);
    let without_id = TransactionContext { spare_producer_id: None, ..context(2) };
    let refused = TransactionDecision::refuse(TransactionRefusal::NeedsProducerId);
    assert_eq!(Transaction::create(9_000, without_id), refused);
}

#[test]
fn init_waits_while_markers_are_written() {
    for state in [PrepareCommit, PrepareAbort] {
        // The last one is the producer that the client gets afterwards.
        for current in [None, Some(producer(7, 5)), Some(producer(SPARE_ID, 0))] {
            assert_eq!(init(&transaction(state), current), refused(ConcurrentTransactions));
        }
    }
}

#[test]
fn init_fences_a_producer_with_another_id() {
    for state in [Empty, Ongoing, CompleteCommit, CompleteAbort] {
        let stored = transaction(state);
        assert_eq!(init(&stored, Some(producer(8, 5))), refused(ProducerFenced));
        // The previous id counts only in the last epoch, in which it was replaced.
        let stored = Transaction { previous_producer_id: Some(8), ..stored };
        let early = producer(8, LAST_CLIENT_EPOCH - 1);
        assert_eq!(init(&stored, Some(early)), refused(ProducerFenced));
    }
}

#[test]
fn init_aborts_an_open_transaction_and_has_to_be_repeated() {
    for current in [None, Some(producer(7, 5))] {
        let decision = init(&transaction(Ongoing), current);
        assert_eq!(decision.response, Err(ConcurrentTransactions.into()));
        let next = decision.next.unwrap();
        assert_eq!((next.state, next.producer), (PrepareAbort, producer(7, 6)));
        assert_eq!(next.partitions, transaction(Ongoing).partitions);
        // The retry gets the epoch after it.
        let retried = init(&next.complete(NOW_MS), None);
        assert_eq!(retried.response, Ok(producer(7, 7)));
    }
}

#[test]
fn init_gives_the_next_epoch() {
    for state in [Empty, CompleteCommit, CompleteAbort] {
        let stored = Transaction { last_epoch: Some(4), ..transaction(state) };
        let next = init(&stored, None).next.unwrap();
        assert_eq!((next.producer, next.last_epoch), (producer(7, 6), None));
        let next = init(&stored, Some(producer(7, 5))).next.unwrap();
        assert_eq!((next.producer, next.last_epoch), (producer(7, 6), Some(5)));
        // A retry gets the same epoch again.
        let retried = init(&next, Some(producer(7, 5)));
        assert_eq!(retried.response, Ok(producer(7, 6)));
        assert_eq!(retried.next.unwrap().last_epoch, Some(5));
        for other in [3, 6] {
            assert_eq!(init(&stored, Some(producer(7, other))), refused(ProducerFenced));
        }
    }
}

#[test]
fn init_ends_in_an_empty_state_with_the_timeout_of_the_request() {
    let next = init(&transaction(CompleteCommit), None).next.unwrap();
    assert_eq!((next.state, next.timeout_ms), (Empty, 9_000));
    assert_eq!((next.started_at_ms, next.updated_at_ms), (None, NOW_MS));
    assert!(next.partitions.is_empty());
}

#[test]
fn init_accepts_any_producer_if_none_has_an_epoch_yet() {
    let stored = in_epoch(NO_EPOCH, Empty);
    for current in [None, Some(producer(8, 3))] {
        let decision = init(&stored, current);
        assert_eq!(decision.response, Ok(producer(7, 0)));
        assert_eq!(decision.next.unwrap().last_epoch, None);
    }
}

#[test]
fn init_gives_a_new_id_when_the_epochs_are_used_up() {
    for epoch in [LAST_CLIENT_EPOCH, i16::MAX] {
        let stored = in_epoch(epoch, CompleteAbort);
        for current in [None, Some(producer(7, epoch))] {
            let decision = init(&stored, current);
            assert_eq!(decision.response, Ok(producer(SPARE_ID, 0)));
            let next = decision.next.unwrap();
            assert_eq!(next.previous_producer_id, Some(7));
            assert_eq!(next.last_epoch, current.map(|current| current.epoch));
            // The same request again, because the answer was lost.
            if current.is_some() {
                assert_eq!(init(&next, current).response, Ok(producer(SPARE_ID, 0)));
            }
        }
        assert_eq!(init(&stored, Some(producer(7, 3))), refused(ProducerFenced));
        let request = InitTransactions { transactional_id: "id", timeout_ms: 1, current: None };
        let without_id = TransactionContext { spare_producer_id: None, ..context(2) };
        let refused = TransactionDecision::refuse(TransactionRefusal::NeedsProducerId);
        assert_eq!(stored.init(&request, without_id), refused);
    }
}

#[test]
fn partitions_are_added_only_by_the_current_producer() {
    let add =
        |state, producer| transaction(state).add_partitions(producer, &[partition(1)], context(2));
    for state in [PrepareCommit, PrepareAbort] {
        for current in [producer(7, 5), producer(SPARE_ID, 0)] {
            assert_eq!(add(state, current), refused(ConcurrentTransactions));
        }
    }
    for state in [Empty, Ongoing, CompleteCommit, CompleteAbort] {
        assert_eq!(add(state, producer(8, 5)), refused(InvalidProducerIdMapping));
        assert_eq!(add(state, producer(7, 4)), refused(ProducerFenced));
        assert_eq!(add(state, producer(7, 6)), refused(ProducerFenced));
        let decision = add(state, producer(7, 5));
        assert_eq!(decision.response, Ok(()));
        let next = decision.next.unwrap();
        assert_eq!((next.state, next.updated_at_ms), (Ongoing, NOW_MS));
        assert!(next.partitions.contains(&partition(1)));
        let started_at_ms = if state == Ongoing { 500 } else { NOW_MS };
        assert_eq!(next.started_at_ms, Some(started_at_ms), "only the first partition counts");
    }
}

#[test]
fn partitions_that_are_in_the_transaction_need_no_record() {
    let stored = transaction(Ongoing);
    let decision = stored.add_partitions(producer(7, 5), &[partition(0)], context(2));
    assert_eq!(decision, TransactionDecision::answer(()));
}

#[test]
fn verification_answers_for_each_partition() {
    let verify = |state, producer| {
        transaction(state).verify_partitions(producer, &[partition(0), partition(1)])
    };
    let (known, unknown) = (ErrorCode::None, TransactionAbortable);
    assert_eq!(verify(Ongoing, producer(7, 5)), Ok(vec![known, unknown]));
    for state in [Empty, CompleteCommit, CompleteAbort] {
        assert_eq!(verify(state, producer(7, 5)), Ok(vec![unknown, unknown]));
    }
    assert_eq!(verify(Ongoing, producer(8, 5)), Err(InvalidProducerIdMapping));
    assert_eq!(verify(Ongoing, producer(7, 4)), Err(ProducerFenced));
    assert_eq!(verify(PrepareAbort, producer(7, 5)), Err(ConcurrentTransactions));
    assert_eq!(verify(PrepareAbort, producer(7, 4)), Err(ProducerFenced));
}

/// What an EndTxn leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The transaction ends.
    Ends,
    /// It had ended already.
    Answered,
    Refused(ErrorCode),
}

use Outcome::{Answered, Ends, Refused};

fn end(stored: &Transaction, producer: Producer, end: EndOfTransaction) -> Outcome {
    let decision = stored.end(producer, end, context(2));
    match (decision.response, decision.next) {
        (Ok(_), Some(next)) => {
            let state = if end.is_committed { PrepareCommit } else { PrepareAbort };
            assert_eq!(next.state, state);
            Ends
        }
        (Ok(_), None) => Answered,
        (Err(TransactionRefusal::Code(code)), None) => Refused(code),
        (refusal, next) => panic!("{refusal:?}, {next:?}"),
    }
}

#[test]
fn end_without_a_new_epoch() {
    let concurrent = Refused(ConcurrentTransactions);
    let invalid = Refused(InvalidTxnState);
    // State, abort, commit.
    let table = [
        (Ongoing, Ends, Ends),
        (PrepareCommit, concurrent, concurrent),
        (PrepareAbort, concurrent, concurrent),
        (Empty, invalid, invalid),
        (CompleteAbort, Answered, invalid),
        (CompleteCommit, invalid, Answered),
    ];
    for (state, on_abort, on_commit) in table {
        let stored = transaction(state);
        for (is_committed, expected) in [(false, on_abort), (true, on_commit)] {
            let request = EndOfTransaction { is_committed, bumps_epoch: false };
            assert_eq!(end(&stored, producer(7, 5), request), expected, "{state:?}");
            let mapping = Refused(InvalidProducerIdMapping);
            assert_eq!(end(&stored, producer(8, 5), request), mapping, "{state:?}");
            for epoch in [4, 6] {
                let fenced = Refused(ProducerFenced);
                assert_eq!(end(&stored, producer(7, epoch), request), fenced, "{state:?}");
            }
        }
    }
}

#[test]
fn end_with_a_new_epoch() {
    let concurrent = Refused(ConcurrentTransactions);
    let invalid = Refused(InvalidTxnState);
    let fenced = Refused(ProducerFenced);
    // State, whether to commit, answer to a retry, and to the end of the current transaction.
    let table = [
        (Ongoing, false, fenced, Ends),
        (Ongoing, true, fenced, Ends),
        (PrepareCommit, false, concurrent, concurrent),
        (PrepareCommit, true, concurrent, concurrent),
        (PrepareAbort, false, concurrent, concurrent),
        (PrepareAbort, true, concurrent, concurrent),
        (Empty, false, fenced, Ends),
        (Empty, true, fenced, invalid),
        (CompleteAbort, false, Answered, Ends),
        (CompleteAbort, true, fenced, invalid),
        (CompleteCommit, false, invalid, Ends),
        (CompleteCommit, true, Answered, invalid),
    ];
    for (state, is_committed, on_retry, on_end) in table {
        let stored = Transaction { last_epoch: Some(4), ..transaction(state) };
        let request = EndOfTransaction { is_committed, bumps_epoch: true };
        assert_eq!(end(&stored, producer(7, 4), request), on_retry, "{state:?} {is_committed}");
        assert_eq!(end(&stored, producer(7, 5), request), on_end, "{state:?} {is_committed}");
        if !state.is_prepared() {
            assert_eq!(end(&stored, producer(7, 3), request), fenced);
            assert_eq!(end(&stored, producer(7, 6), request), fenced);
            assert_eq!(end(&stored, producer(8, 5), request), Refused(InvalidProducerIdMapping));
        }
    }
}

#[test]
fn a_retried_end_does_not_get_the_epoch_of_another_client() {
    // The other client has got epoch 5 from InitProducerId, and ends transactions in the old way.
    let stored = transaction(CompleteCommit);
    let request = EndOfTransaction { is_committed: true, bumps_epoch: true };
    assert_eq!(end(&stored, producer(7, 4), request), Refused(ProducerFenced));
}

#[test]
fn the_marker_has_the_epoch_that_leaders_expect() {
    let current = producer(7, 5);
    let old = EndOfTransaction { is_committed: true, bumps_epoch: false };
    let decision = transaction(Ongoing).end(current, old, context(2));
    assert_eq!(decision.response, Ok(current));
    let marker = decision.next.unwrap().marker(3);
    let expected = TransactionMarker {
        producer_id: 7,
        producer_epoch: 5,
        is_committed: true,
        coordinator_epoch: 3,
        transaction_version: 0,
    };
    assert_eq!(marker, expected, "the epoch stays");
    let new = EndOfTransaction { is_committed: false, bumps_epoch: true };
    let decision = transaction(Ongoing).end(current, new, context(2));
    assert_eq!(decision.response, Ok(producer(7, 6)));
    let next = decision.next.unwrap();
    assert_eq!(next.last_epoch, Some(5));
    let bumped = TransactionMarker {
        producer_epoch: 6,
        is_committed: false,
        transaction_version: 2,
        ..expected
    };
    assert_eq!(next.marker(3), bumped);
    assert_eq!(next.complete(NOW_MS).producer, producer(7, 6));
}

#[test]
fn fencing_raises_the_epoch_once() {
    // Version, last epoch: whether the fenced client may get the new epoch.
    for (version, last_epoch) in [(0, None), (1, None), (2, Some(5))] {
        let next = transaction(Ongoing).fence(context(version)).unwrap();
        assert_eq!((next.state, next.producer), (PrepareAbort, producer(7, 6)));
        assert_eq!((next.last_epoch, next.version), (last_epoch, version));
        let complete = next.complete(NOW_MS);
        assert_eq!((complete.state, complete.producer), (CompleteAbort, producer(7, 6)));
    }
}

#[test]
fn the_last_epoch_of_an_id_leads_to_the_next_id() {
    let stored = in_epoch(LAST_CLIENT_EPOCH, Ongoing);
    let current = producer(7, LAST_CLIENT_EPOCH);
    let request = EndOfTransaction { is_committed: true, bumps_epoch: true };
    let without_id = TransactionContext { spare_producer_id: None, ..context(2) };
    let needs_id = TransactionDecision::refuse(TransactionRefusal::NeedsProducerId);
    assert_eq!(stored.end(current, request, without_id), needs_id);
    assert_eq!(stored.fence(without_id), Err(TransactionRefusal::NeedsProducerId));

    let decision = stored.end(current, request, context(2));
    assert_eq!(decision.response, Ok(producer(SPARE_ID, 0)));
    let next = decision.next.unwrap();
    assert_eq!((next.producer, next.next_producer_id), (producer(7, i16::MAX), Some(SPARE_ID)));
    assert!(next.uses_producer_id(SPARE_ID));
    let complete = next.complete(NOW_MS);
    assert_eq!(complete.producer, producer(SPARE_ID, 0));
    assert_eq!(complete.previous_producer_id, Some(7));
    assert_eq!((complete.next_producer_id, complete.last_epoch), (None, Some(LAST_CLIENT_EPOCH)));
    // A retry of the same EndTxn.
    let retried = complete.end(current, request, context(2));
    assert_eq!(retried, TransactionDecision::answer(producer(SPARE_ID, 0)));
}

#[test]
fn the_highest_epoch_can_still_be_aborted() {
    let stored = in_epoch(i16::MAX, Ongoing);
    let next = stored.fence(context(1)).unwrap();
    assert_eq!(next.producer, producer(7, i16::MAX));
    assert_eq!(init(&next.complete(NOW_MS), None).response, Ok(producer(SPARE_ID, 0)));
    let next = stored.fence(context(2)).unwrap();
    assert_eq!(next.complete(NOW_MS).producer, producer(SPARE_ID, 0));
}

#[test]
fn only_open_transactions_time_out() {
    let open = transaction(Ongoing);
    let left = [500, 60_499, 60_500, 99_000].map(|now_ms| open.time_left_ms(now_ms));
    assert_eq!(left, [Some(60_000), Some(1), Some(0), Some(0)]);
    assert_eq!(open.time_left_ms(i64::MIN), Some(60_000), "a clock that went back");
    let endless = Transaction { timeout_ms: i32::MAX, ..open };
    assert_eq!(endless.time_left_ms(i64::MAX), None);
    for state in [Empty, PrepareCommit, PrepareAbort, CompleteCommit, CompleteAbort] {
        assert_eq!(transaction(state).time_left_ms(99_000), None);
    }
}

#[test]
fn only_unused_ids_expire() {
    for state in [Empty, CompleteCommit, CompleteAbort] {
        assert!(!transaction(state).is_expired(1_499, 1_000));
        assert!(transaction(state).is_expired(1_500, 1_000));
    }
    for state in [Ongoing, PrepareCommit, PrepareAbort] {
        assert!(!transaction(state).is_expired(i64::MAX, 1_000));
    }
    assert!(in_epoch(NO_EPOCH, Empty).is_expired(1_500, 1_000));
}
