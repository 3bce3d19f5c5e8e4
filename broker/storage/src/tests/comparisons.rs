//! Intact batches in the wrong place, which only another replica or a file's stamp shows.

use ottla_common::types::BrokerId;

use super::compaction::{clean, compacted, put, roll};
use super::repair::Replica;
use super::*;
use crate::disk::stamp::Stamp;
use crate::scrub::comparison::{Agreement, Comparison, Run, hash_of};
use crate::scrub::scrub_before;

/// Ten records with one key, and a new segment after every `period`.
fn replica(value: &str, period: i64) -> Replica {
    Replica::with(compacted(), |log| {
        for offset in 0..10 {
            put(log, BatchOptions::default(), &[("k", Some(value))]);
            if (offset + 1) % period == 0 {
                roll(log);
            }
        }
        log.set_high_watermark(10);
    })
}

fn comparison(own: &Replica) -> Comparison {
    scrub_before(&own.log, i64::MAX, &|_| true).unwrap().unwrap().comparison.unwrap()
}

fn agrees(other: &Replica, run: &Run) -> Option<bool> {
    hash_of(&other.log, &run.offsets).map(|hash| hash == run.hash)
}

#[test]
fn hashes_depend_on_the_records_and_not_on_the_segments() {
    let [run] = &comparison(&replica("ours", 10)).runs()[..] else { panic!("one run") };
    assert_eq!(agrees(&replica("ours", 3), run), Some(true));
    assert_eq!(agrees(&replica("else", 10), run), Some(false));
    let (cleaned, damaged) = (replica("ours", 5), replica("ours", 10));
    clean(&cleaned.log, NOW_MS);
    damaged.flip_batch(4);
    assert_eq!([agrees(&cleaned, run), agrees(&damaged, run)], [None, None]);
}

#[test]
fn a_difference_is_only_reported_until_the_replicas_agree() {
    let own = replica("ours", 10);
    for (verdict, differs) in [
        (Agreement::Differs(BrokerId(2)), true),
        (Agreement::Unknown, true),
        (Agreement::Equal, false),
    ] {
        assert_eq!(comparison(&own).conclude(&own.log, &[verdict]).unwrap(), 0);
        assert_eq!(
            (own.log.damage().differences().undecided().is_some(), own.damage()),
            (differs, vec![])
        );
    }
}

#[test]
fn a_restart_forgets_no_difference() {
    for verdict in [Agreement::Differs(BrokerId(2)), Agreement::Outvoted] {
        let own = replica("ours", 10);
        comparison(&own).conclude(&own.log, &[verdict]).unwrap();
        let released = include_bytes!("../../../../tests/released/differing-offsets");
        assert_eq!(std::fs::read(own.fixture.path("differing-offsets")).unwrap(), released);
        let found = own.restarted().log.damage().differences().undecided();
        assert_eq!(found.map(|found| found.offsets), Some(0..10));
    }
}

#[test]
fn what_compaction_has_left_alone_is_compared() {
    let own = Replica::with(compacted(), |log| {
        for key in ["a", "b", "c", "d", "c"] {
            put(log, BatchOptions::default(), &[(key, Some("v"))]);
        }
        roll(log);
        clean(log, NOW_MS);
    });
    let runs = comparison(&own).runs().into_iter().map(|run| run.offsets);
    assert_eq!(runs.collect::<Vec<_>>(), [0..2, 3..5]);
}

#[test]
fn segments_that_were_moved_into_an_empty_log_stay_there() {
    let Replica { log, fixture } = replica("ours", 10);
    let file = File::open(fixture.path("00000000000000000000.log")).unwrap();
    Stamp::new(Path::new("other-0"), 0).unwrap().write(&file);
    log.dir().unlock();
    drop(log);
    let before = files(&fixture.path(""));
    if Stamp::read(&file).is_some() {
        let refused = fixture.try_open(OpenOptions { was_clean: true, ..crashed(0) });
        assert!(matches!(refused, Err(StorageError::WrongDirectory { .. })));
        assert_eq!(files(&fixture.path("")), before);
    }
}

#[test]
fn a_replica_that_is_outvoted_gets_the_records_of_the_others() {
    let (own, other) = (replica("else", 10), replica("ours", 10));
    assert_eq!(comparison(&own).conclude(&own.log, &[Agreement::Outvoted]).unwrap(), 1);
    assert!(own.read(0).is_err());
    own.repair_from(&other);
    assert_eq!(compaction::contents(&own.log), compaction::contents(&other.log));
    assert!(
        !own.log.damage().needs_repair() && !trash_entries(own.fixture.folder.path()).is_empty()
    );
}

#[test]
fn a_start_knows_the_segment_of_another_log_by_its_stamp() {
    let own = replica("ours", 5);
    let (path, name) = (own.fixture.path("00000000000000000000.log"), "00000000000000000000.log");
    let file = File::open(&path).unwrap();
    let own = own.restarted();
    assert_eq!(own.damage(), []);
    let foreign = Stamp::new(Path::new("other-0"), 0).unwrap();
    foreign.write(&file);
    // Not every file system has extended attributes.
    let is_stamped = Stamp::read(&file) == Some(foreign);
    let own = own.restarted();
    assert_eq!(own.damage() == [(0, 5)], is_stamped);
    assert_eq!(own.fixture.trashed(&format!("{name}.kept")).exists(), is_stamped);
}
