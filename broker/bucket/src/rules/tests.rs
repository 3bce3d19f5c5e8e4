//! The rules, mostly as the bugs that other systems have had.

use ottla_common::types::Uuid;

use super::*;
use crate::format::piece::PieceSummary;
use crate::names::PartitionKey;

/// Extents of 100 bytes that end at these offsets, which are also their times; each has an epoch.
fn manifest(ends: &[i64]) -> Manifest {
    let mut manifest = Manifest::empty(PartitionKey { topic_id: Uuid([1; 16]), partition: 0 }, 0);
    for (epoch, &end_offset) in (0..).zip(ends) {
        let base_offset = manifest.end_offset;
        let piece = PieceSummary {
            base_offset,
            end_offset,
            bytes: 100,
            max_timestamp: end_offset,
            epochs: vec![EpochStart { epoch, offset: base_offset }],
            ..PieceSummary::default()
        };
        manifest.push("object", 0, &piece, 0);
        manifest.leader_epoch = epoch;
    }
    Manifest { is_tiered: true, ..manifest }
}

fn log(start: i64, end: i64) -> LocalLog {
    LocalLog { start, stable_end: end, end, unclean_epoch: -1, ..LocalLog::default() }
}

fn epochs(starts: &[(i32, i64)]) -> Vec<EpochStart> {
    starts.iter().map(|&(epoch, offset)| EpochStart { epoch, offset }).collect()
}

/// KAFKA-20732, KAFKA-15479.
#[test]
fn retention_by_size_counts_each_record_once() {
    let manifest = manifest(&[10, 20, 30]);
    let start = |local_bytes, max| {
        let limits = RetentionLimits { max_bytes: Some(max), ..Default::default() };
        retained_from(&manifest, local_bytes, limits, 0)
    };
    assert_eq!([start(0, 300), start(0, 201), start(0, 200), start(150, 200)], [0, 0, 10, 20]);
}

#[test]
fn retention_by_age_stops_at_the_first_young_extent_and_needs_a_trusted_clock() {
    let mut manifest = manifest(&[10, 20, 30]);
    manifest.extents[1].max_timestamp = 1000;
    let limits = RetentionLimits { max_age_ms: Some(50), ..Default::default() };
    assert_eq!(retained_from(&manifest, 0, limits, 1000), 10);
    assert_eq!(retained_from(&manifest, 0, RetentionLimits::default(), i64::MAX), 0);
}

/// KAFKA-15351.
#[test]
fn the_start_neither_falls_nor_jumps_to_the_local_start() {
    let pointer = RemoteLog { start_offset: 15, ..manifest(&[10, 20, 30]).pointer("m") };
    assert_eq!(log_start(30, true, Some(&pointer)), Some(15));
    assert_eq!(log_start(0, false, Some(&pointer)), Some(15));
    assert_eq!(log_start(30, false, Some(&pointer)), Some(15), "the file `evicted` is lost");
    assert_eq!(log_start(30, true, None), None);
    let backup = RemoteLog { is_tiered: false, ..pointer };
    assert_eq!(log_start(30, false, Some(&backup)), Some(30));
}

#[test]
fn the_bucket_wins_over_a_shorter_or_diverged_log_but_not_over_newer_records() {
    let pointer = manifest(&[10, 20]).pointer("m");
    let unclean = |log| LocalLog { unclean_epoch: 5, ..log };
    assert!(bucket_wins(&pointer, &log(0, 0), &[]));
    assert!(bucket_wins(&pointer, &unclean(log(0, 15)), &epochs(&[(0, 0), (1, 10)])));
    assert!(bucket_wins(&pointer, &unclean(log(0, 25)), &epochs(&[(0, 0)])));
    assert!(!bucket_wins(&pointer, &unclean(log(0, 25)), &epochs(&[(0, 0), (1, 10)])));
    assert!(!bucket_wins(&pointer, &unclean(log(0, 15)), &epochs(&[(0, 0), (5, 12)])));
    assert!(!bucket_wins(&pointer, &log(0, 25), &epochs(&[(0, 0)])), "compacted");
}

#[test]
fn a_replica_evicts_only_what_the_manifest_has_in_the_same_epochs() {
    let manifest = manifest(&[10, 20]);
    let until = |log, starts: &[_]| evictable_until(&manifest, &log, &epochs(starts));
    assert_eq!(until(log(0, 30), &[(0, 0), (1, 10)]), Some(20));
    assert_eq!(until(log(0, 30), &[(0, 0), (1, 10), (2, 14)]), Some(14));
    assert_eq!(until(LocalLog { unclean_epoch: 2, ..log(0, 30) }, &[(0, 0), (1, 10)]), None);
}

#[test]
fn a_backup_is_written_again_if_it_has_missed_a_tombstone_or_consumers_will_read_it() {
    let backup = Manifest { is_tiered: false, ..manifest(&[10, 20]) };
    let needs = |cleaned, expired, is_tiered| {
        let log = LocalLog { cleaned, expired, ..log(0, 30) };
        needs_rewrite(&backup, &log, &Policy { is_tiered, ..Policy::default() })
    };
    assert!(needs(25, 21, false) && needs(5, 0, true));
    assert!(!needs(25, 20, false) && !needs(0, 0, true));
}

/// AutoMQ 3339, Redpanda 8945.
#[test]
fn offsets_may_be_far_apart_and_an_emptied_manifest_continues() {
    let mut manifest = manifest(&[10, 1 << 40]);
    assert_eq!(manifest.extents_from(1 << 35).len(), 1);
    manifest.advance_start(1 << 41);
    assert_eq!((manifest.extents.len(), manifest.end_offset, manifest.flaw()), (0, 1 << 41, None));
}

#[test]
fn an_epoch_whose_first_records_were_compacted_away_is_no_disagreement() {
    let begun_at =
        |offset| vec![EpochStart { epoch: 0, offset: 0 }, EpochStart { epoch: 1, offset }];
    let manifest = Manifest { end_offset: 200, epochs: begun_at(150), ..Manifest::default() };
    let log = LocalLog { end: 180, ..LocalLog::default() };
    assert_eq!(agreed_until(&manifest, &log, &begun_at(100)), 180);
}
