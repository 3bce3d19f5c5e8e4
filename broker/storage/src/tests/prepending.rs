//! Records that come back from the bucket, and are put before a log's start.

use super::compaction::compacted;
use super::*;
use crate::log::key_lookup::IndexShape;
use crate::log::tier::{EarlierRecords, ProducerSeed};

/// A log that starts at offset 3, and the records before that.
fn evicted(fixture: &Fixture) -> (Log, EarlierRecords) {
    let (log, producers) = (fixture.open(), ProducerSeed::default());
    log.continue_at(3, 0, producers.clone()).unwrap();
    (log, EarlierRecords { base_offset: 0, end_offset: 3, batches: plain(3, NOW_MS), producers })
}

#[test]
fn a_prepended_segment_leaves_its_temporary_name_to_the_cleaner() {
    let (fixture, faults) = Fixture::with_faults(compacted());
    let (log, records) = evicted(&fixture);
    assert!(log.prepend(records, NOW_MS).unwrap());
    assert_eq!(offsets_of(&log), [0, 1, 2]);
    assert_eq!(faults.count(FileOperation::Remove, ".log.cleaned"), 0);
}

#[test]
fn records_that_do_not_end_at_the_start_leave_no_files() {
    let fixture = Fixture::new(compacted());
    let (log, records) = evicted(&fixture);
    log.continue_at(5, 0, ProducerSeed::default()).unwrap();
    let before = files(log.folder());
    assert!(!log.prepend(records, NOW_MS).unwrap());
    assert_eq!(files(log.folder()), before);
}

#[test]
fn a_start_that_was_read_before_the_records_came_back_is_no_deletion() {
    let fixture = Fixture::new(compacted());
    let (log, records) = evicted(&fixture);
    let old_start = log.local_start_offset();
    assert!(log.prepend(records, NOW_MS).unwrap());
    log.set_evicted(false).unwrap();
    assert!(log.was_evicted_before(old_start));
    assert!(!log.was_evicted_before(log.local_start_offset()));
}

#[test]
fn no_temporary_file_is_opened_during_a_compaction() {
    let (fixture, faults) = Fixture::with_faults(compacted());
    let (log, records) = evicted(&fixture);
    log.cleaning().begin();
    assert!(!log.prepend(records, NOW_MS).unwrap());
    assert_eq!(faults.count(FileOperation::Open, ".log.cleaned"), 0);
}

#[test]
fn a_key_index_excludes_no_record_before_the_first_segment() {
    let fixture = Fixture::new(compacted());
    let (log, _) = evicted(&fixture);
    append(&log, plain(3, NOW_MS)).unwrap();
    let found = log.look_up_keys(&[1], 0..6, IndexShape::default());
    assert_eq!((found.ranges.first(), found.end_offset), (Some(&(0..3)), 3));
}
