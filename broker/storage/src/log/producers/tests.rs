//! Sequence checks, fencing and open transactions, without a log.

use ottla_protocol::record_batch::BatchHeader;

use super::entry::{CompletedTransaction, ProducerEntry, TransactionBoundary};
use super::marker::Marker;
use super::state::Producers;
use super::transactions::UnstableTransactions;
use crate::error::ProducerError;

fn batch(producer_epoch: i16, base_sequence: i32, count: i32, base_offset: i64) -> BatchHeader {
    BatchHeader {
        base_offset,
        last_offset_delta: count - 1,
        records_count: count,
        producer_id: 7,
        producer_epoch,
        base_sequence,
        max_timestamp: 100 + base_offset,
        ..BatchHeader::default()
    }
}

fn transactional(header: BatchHeader) -> BatchHeader {
    BatchHeader { attributes: 0x10, ..header }
}

fn append(entry: &mut ProducerEntry, header: BatchHeader) -> Result<(), ProducerError> {
    entry.check(&header, true)?;
    entry.append(&header, None);
    Ok(())
}

#[test]
fn sequences_follow_one_another_and_retries_are_recognised() {
    let mut entry = ProducerEntry::default();
    for number in 0..8 {
        append(&mut entry, batch(0, number * 10, 10, i64::from(number) * 100)).unwrap();
    }
    let found = entry.find_duplicate(&batch(0, 40, 10, 400)).unwrap();
    assert_eq!((found.first_offset(), found.last_offset), (400, 409));
    let later = |sequence| BatchHeader { max_timestamp: 9_999, ..batch(0, sequence, 10, 0) };
    assert!(entry.find_duplicate(&later(40)).is_none(), "other records");
    assert!(entry.find_duplicate(&later(70)).is_some(), "the last one, with new timestamps");
    assert!(entry.find_duplicate(&batch(0, 40, 9, 400)).is_none(), "another batch");
    assert!(entry.find_duplicate(&batch(1, 40, 10, 400)).is_none(), "another epoch");
    assert!(entry.find_duplicate(&batch(0, 20, 10, 200)).is_none(), "too long ago");
    assert!(matches!(
        entry.check(&batch(0, 20, 10, 0), true),
        Err(ProducerError::OutOfOrderSequence { base_sequence: 20, .. })
    ));
    assert!(matches!(
        entry.check(&batch(0, 90, 10, 0), true),
        Err(ProducerError::OutOfOrderSequence { expected: 80, .. })
    ));
    entry.check(&batch(0, 90, 10, 0), false).unwrap();
}

#[test]
fn a_batch_of_an_ended_transaction_does_not_stand_in_for_one_of_the_next() {
    let of = |sequence: i32, offset| transactional(batch(0, sequence, 1, offset));
    let refusal = |entry: &ProducerEntry, sequence| {
        assert_eq!(entry.find_duplicate(&of(sequence, 99)), None);
        entry.check(&of(sequence, 99), true).unwrap_err()
    };
    let mut entry = ProducerEntry::default();
    (0..8).for_each(|sequence| append(&mut entry, of(sequence, sequence.into())).unwrap());
    entry.append(&batch(0, -1, 1, 8), Some(&Marker { aborted: true, coordinator_epoch: 0 }));
    assert!((0..8).all(|old| matches!(refusal(&entry, old), ProducerError::ReusedSequence { .. })));
    for sequence in 8..16 {
        append(&mut entry, of(sequence, i64::from(sequence) + 1)).unwrap();
        for old in 0..8 {
            assert!(matches!(refusal(&entry, old), ProducerError::OutOfOrderSequence { .. }));
        }
        assert!(entry.find_duplicate(&of(sequence, 99)).is_some());
    }
    assert!(matches!(refusal(&entry, 8), ProducerError::OutOfOrderSequence { .. }));
}

#[test]
fn sequences_wrap() {
    let mut entry = ProducerEntry::default();
    append(&mut entry, batch(0, i32::MAX - 1, 1, 0)).unwrap();
    append(&mut entry, batch(0, i32::MAX, 3, 1)).unwrap();
    assert_eq!(entry.last_batch().unwrap().last_sequence, 1);
    assert_eq!(entry.last_batch().unwrap().first_sequence(), i32::MAX);
    let duplicate = entry.find_duplicate(&batch(0, i32::MAX, 3, 50)).unwrap();
    assert_eq!(duplicate.first_offset(), 1);
    append(&mut entry, batch(0, 2, 1, 4)).unwrap();
}

#[test]
fn an_older_epoch_is_fenced_and_a_newer_one_begins_at_zero() {
    let mut entry = ProducerEntry::default();
    append(&mut entry, batch(3, 5, 1, 0)).unwrap();
    assert!(matches!(
        entry.check(&batch(2, 6, 1, 1), true),
        Err(ProducerError::InvalidProducerEpoch { current_epoch: 3, .. })
    ));
    assert!(matches!(
        entry.check(&batch(4, 6, 1, 1), true),
        Err(ProducerError::OutOfOrderSequence { expected: 0, .. })
    ));
    append(&mut entry, batch(4, 0, 2, 1)).unwrap();
    append(&mut entry, batch(4, 2, 1, 3)).unwrap();
}

#[test]
fn an_unknown_producer_may_begin_anywhere_but_its_past_stays_unknown() {
    let mut entry = ProducerEntry::default();
    append(&mut entry, batch(0, 50, 1, 0)).unwrap();
    assert!(matches!(
        entry.check(&batch(0, 40, 1, 0), true),
        Err(ProducerError::OutOfOrderSequence { expected: 51, .. })
    ));
}

#[test]
fn a_transaction_holds_the_last_stable_offset_until_its_marker_is_replicated() {
    let mut entry = ProducerEntry::default();
    let transactions = UnstableTransactions::default();
    let began = entry.append(&transactional(batch(0, 0, 5, 10)), None);
    assert_eq!(began, Some(TransactionBoundary::Began { first_offset: 10 }));
    transactions.begin(10, 110);
    assert!(matches!(
        entry.check(&batch(0, 5, 1, 15), true),
        Err(ProducerError::InvalidTransactionState { .. })
    ));
    let marker = Marker { aborted: true, coordinator_epoch: 2 };
    entry.check_marker(&batch(0, -1, 1, 20), &marker, 0).unwrap();
    let ended = entry.append(&batch(0, -1, 1, 20), Some(&marker));
    let Some(TransactionBoundary::Ended(completed)) = ended else { panic!("{ended:?}") };
    assert_eq!((completed.first_offset, completed.last_offset), (10, 20));
    assert_eq!(transactions.complete(&completed), 21);
    assert_eq!(transactions.first_unstable_offset(), Some(10));
    transactions.advance_high_watermark(20);
    assert_eq!(transactions.first_unstable_offset(), Some(10));
    transactions.advance_high_watermark(21);
    assert_eq!(transactions.first_unstable_offset(), None);
    let stale = Marker { aborted: false, coordinator_epoch: 1 };
    assert!(matches!(
        entry.check_marker(&batch(0, -1, 1, 21), &stale, 0),
        Err(ProducerError::TransactionCoordinatorFenced { current_epoch: 2, .. })
    ));
}

#[test]
fn idle_producers_are_forgotten_unless_in_a_transaction() {
    let mut producers = Producers::default();
    producers.append(&BatchHeader { producer_id: 1, ..batch(0, 0, 1, 0) }, None);
    let open = transactional(batch(0, 0, 1, 1));
    producers.append(&BatchHeader { producer_id: 2, ..open }, None);
    producers.expire(199, 100);
    assert_eq!(producers.entries().len(), 2);
    producers.expire(1_000, 100);
    assert_eq!(producers.entries().keys().collect::<Vec<_>>(), [&2]);
}

const COMMIT: Marker = Marker { aborted: false, coordinator_epoch: 0 };

/// The header of a marker of producer 7.
fn ending(producer_epoch: i16, base_offset: i64) -> BatchHeader {
    BatchHeader { attributes: 0x30, ..batch(producer_epoch, -1, 1, base_offset) }
}

/// A producer with an open transaction in this epoch.
fn in_transaction(producer_epoch: i16) -> ProducerEntry {
    let mut entry = ProducerEntry::default();
    entry.append(&transactional(batch(producer_epoch, 0, 1, 0)), None);
    entry
}

#[test]
fn markers_of_old_transactions_have_the_epoch_of_the_records_or_a_later_one() {
    let entry = in_transaction(5);
    for transaction_version in [0, 1] {
        let check = |epoch| entry.check_marker(&ending(epoch, 1), &COMMIT, transaction_version);
        assert!(matches!(check(4), Err(ProducerError::InvalidProducerEpoch { .. })));
        assert_eq!((check(5), check(6)), (Ok(()), Ok(())));
    }
}

#[test]
fn a_marker_of_version_2_never_ends_the_next_transaction() {
    let mut entry = in_transaction(5);
    let check = |entry: &ProducerEntry, epoch| entry.check_marker(&ending(epoch, 1), &COMMIT, 2);
    assert!(matches!(check(&entry, 4), Err(ProducerError::InvalidProducerEpoch { .. })));
    assert!(matches!(check(&entry, 5), Err(ProducerError::OutdatedMarker { .. })));
    check(&entry, 6).unwrap();
    entry.append(&ending(6, 1), Some(&COMMIT));
    check(&entry, 6).unwrap();
    let again = entry.append(&ending(6, 2), Some(&COMMIT));
    assert_eq!(again, None, "a marker that is repeated ends nothing");
    entry.append(&transactional(batch(6, 0, 1, 3)), None);
    assert!(matches!(check(&entry, 6), Err(ProducerError::OutdatedMarker { .. })));
}

#[test]
fn a_transaction_in_the_last_epoch_can_be_ended() {
    let entry = in_transaction(i16::MAX);
    entry.check_marker(&ending(i16::MAX, 1), &COMMIT, 2).unwrap();
}

#[test]
fn a_newer_epoch_does_not_join_the_open_transaction() {
    let mut entry = in_transaction(5);
    assert!(entry.has_open_transaction(5) && !entry.has_open_transaction(6));
    let next = transactional(batch(6, 0, 1, 1));
    assert!(matches!(entry.check(&next, true), Err(ProducerError::InvalidTransactionState { .. })));
    entry.check(&transactional(batch(5, 1, 1, 1)), true).unwrap();
    entry.append(&ending(6, 1), Some(&COMMIT));
    entry.check(&next, true).unwrap();
}

#[test]
fn a_marker_keeps_its_producer_from_being_forgotten() {
    let mut producers = Producers::default();
    producers.append(&transactional(batch(0, 0, 1, 0)), None);
    producers.append(&BatchHeader { max_timestamp: 500, ..ending(0, 1) }, Some(&COMMIT));
    producers.expire(599, 100);
    assert_eq!(producers.entries().len(), 1);
    producers.expire(600, 100);
    assert_eq!(producers.entries().len(), 0);
}

#[test]
fn transactions_are_late_by_the_time_of_their_first_batch() {
    let transactions = UnstableTransactions::default();
    transactions.begin(0, -1);
    transactions.begin(5, 1000);
    assert_eq!(transactions.open_count(), 2);
    assert!(!transactions.has_late(1100, 100), "exactly as old as allowed");
    assert!(transactions.has_late(1101, 100));
    let completed =
        CompletedTransaction { producer_id: 7, first_offset: 5, last_offset: 9, aborted: false };
    transactions.complete(&completed);
    assert!(!transactions.has_late(1101, 100), "the other one has no timestamp");
}

#[test]
fn truncation_opens_transactions_again_and_keeps_those_that_ended_before() {
    let transactions = UnstableTransactions::default();
    let complete = |first_offset, last_offset| {
        transactions.begin(first_offset, 0);
        let (producer_id, aborted) = (first_offset, false);
        let completed = CompletedTransaction { producer_id, first_offset, last_offset, aborted };
        transactions.complete(&completed);
    };
    complete(3, 10);
    complete(4, 20);
    let mut producers = Producers::default();
    producers.append(&transactional(batch(0, 0, 1, 4)), None);
    transactions.reset(producers.entries(), 20);
    assert_eq!(transactions.first_unstable_offset(), Some(3));
    transactions.advance_high_watermark(11);
    assert_eq!(transactions.first_unstable_offset(), Some(4), "its marker was cut off");
    assert_eq!(transactions.open_count(), 1);
}
