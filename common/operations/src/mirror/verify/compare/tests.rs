//! Two logs, and what their comparison finds.

use bytes::Bytes;
use ottla_protocol::records::{BatchBuilder, BatchOptions, EndTransactionMarker};

use super::*;

/// A batch of records that are written as `key=value`, or as `key` for a tombstone.
fn batch_with(options: BatchOptions, records: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new(options);
    for record in records {
        let mut parts = record.split('=').map(str::as_bytes);
        builder.append(7, parts.next(), parts.next(), &[]).unwrap();
    }
    builder.build().unwrap()
}

fn at(base_offset: i64) -> BatchOptions {
    BatchOptions { base_offset, partition_leader_epoch: 0, ..BatchOptions::default() }
}

fn batch(base_offset: i64, records: &[&str]) -> Bytes {
    batch_with(at(base_offset), records)
}

fn read(log: &[Bytes]) -> Vec<RecordBatch> {
    log.iter().map(|bytes| RecordBatch::parse_one(bytes.clone()).unwrap()).collect()
}

fn compare(it: &mut Comparison, source: &[Bytes], copy: &[Bytes]) -> Result<Tally, Difference> {
    it.add(Side::Source, read(source));
    it.add(Side::Copy, read(copy));
    it.advance()?;
    assert!(it.is_done());
    it.unexplained().map_or(Ok(it.tally()), Err)
}

#[test]
fn only_the_offsets_in_the_range_count() {
    let log = [batch(0, &["a=1", "b=1"]), batch(2, &["c=1"]), batch(3, &["d=1"])];
    let tally = compare(&mut Comparison::new(1..3, false), &log, &log).unwrap();
    assert_eq!((tally.equal_records, tally.equal_batches), (2, 2));
}

#[test]
fn a_changed_a_missing_and_a_damaged_record_are_found() {
    let source = [batch(0, &["a=1", "b=1"]), batch(2, &["c=1"])];
    let found = |first: &[Bytes]| {
        let copy = [first, &[batch(2, &["c=1"])]].concat();
        compare(&mut Comparison::new(0..3, false), &source, &copy).unwrap_err()
    };
    assert_eq!(found(&[batch(0, &["a=1", "b=2"])]), Difference::OtherRecord { offset: 1 });
    assert_eq!(found(&[]), Difference::Missing { side: Side::Copy, offset: 0 });
    let restamped = BatchOptions { partition_leader_epoch: 3, ..at(0) };
    let restamped = batch_with(restamped, &["a=1", "b=1"]);
    assert_eq!(found(&[restamped]), Difference::OtherRecord { offset: 0 });
    let split = [batch(0, &["a=1"]), batch(1, &["b=1"])];
    assert_eq!(found(&split), Difference::OtherBytes { offset: 0 });
    let mut flipped = batch(0, &["a=1", "b=1"]).to_vec();
    *flipped.last_mut().unwrap() ^= 1;
    assert!(matches!(found(&[flipped.into()]), Difference::Damaged { side: Side::Copy, .. }));
}

#[test]
fn a_converted_message_has_no_epoch_to_compare() {
    let source = [batch_with(BatchOptions::default(), &["a=1"])];
    let found = |copy| compare(&mut Comparison::new(0..1, false), &source, &[batch(0, &[copy])]);
    assert_eq!(found("a=1").unwrap().equal_batches, 1);
    assert_eq!(found("a=2"), Err(Difference::OtherRecord { offset: 0 }));
}

#[test]
fn compaction_explains_replaced_and_deleted_keys_on_either_side() {
    let whole = [batch(0, &["a=1", "gone=1", "gone"]), batch(3, &["a=2"])];
    let cleaned = [batch(3, &["a=2"])];
    for (source, copy) in [(&whole[..], &cleaned[..]), (&cleaned[..], &whole[..])] {
        let tally = compare(&mut Comparison::new(0..4, true), source, copy).unwrap();
        assert_eq!((tally.equal_records, tally.compacted_records), (1, 3));
    }
}

#[test]
fn the_latest_value_of_a_key_is_missing_unless_a_later_batch_replaces_it() {
    let (source, copy) = ([batch(0, &["a=1"]), batch(1, &["b=1"])], [batch(1, &["b=1"])]);
    let mut comparison = Comparison::new(0..2, true);
    let missing = Difference::Missing { side: Side::Copy, offset: 0 };
    assert_eq!(compare(&mut comparison, &source, &copy), Err(missing));
    let later = RecordBatch::parse_one(batch(2, &["a=2"])).unwrap();
    comparison.see_later(Side::Copy, &later).unwrap();
    assert_eq!(comparison.unexplained(), None);
}

#[test]
fn compaction_explains_an_aborted_record_but_not_a_committed_one() {
    let of_producer = |offset| BatchOptions { producer_id: 5, transactional: true, ..at(offset) };
    for commit in [false, true] {
        let marker = EndTransactionMarker { commit, coordinator_epoch: 0 };
        let marker = marker.batch(of_producer(1), 7).unwrap();
        let source = [batch_with(of_producer(0), &["a=1"]), marker.clone()];
        let found = compare(&mut Comparison::new(0..2, true), &source, &[marker]);
        assert_eq!(found.is_err(), commit, "{found:?}");
    }
}

#[test]
fn only_the_compaction_of_the_source_may_take_a_batch_out_of_its_transaction() {
    let log = |transactional| {
        [batch_with(BatchOptions { producer_id: 5, transactional, ..at(0) }, &["a=1"])]
    };
    let found = |is_compacted, source, copy| {
        compare(&mut Comparison::new(0..1, is_compacted), &log(source), &log(copy))
    };
    assert_eq!(found(true, false, true).unwrap().equal_records, 1);
    assert_eq!(found(true, true, false), Err(Difference::OtherRecord { offset: 0 }));
    assert_eq!(found(false, false, true), Err(Difference::OtherRecord { offset: 0 }));
}

#[test]
fn offsets_that_are_deleted_meanwhile_are_not_counted_as_equal() {
    let mut comparison = Comparison::new(0..3, false);
    comparison.add(Side::Copy, read(&[batch(0, &["a=1", "b=1"])]));
    comparison.skip_to(2);
    let rest = [batch(2, &["c=1"])];
    let tally = compare(&mut comparison, &rest, &rest).unwrap();
    assert_eq!((tally.equal_records, tally.deleted_offsets), (1, 2));
}
