//! Lost segments: a start tells them from retention, keeps what follows, and a replica fills them.

use std::ops::Range;

use ottla_common::platform::is_portable;
use ottla_common::types::{BrokerId, Uuid};

use super::damage::missing;
use super::recovery::fixture;
use super::repair::Replica;
use super::*;
use crate::formats::checkpoints::OffsetRange;
use crate::formats::leader_epochs::EpochEntry;
use crate::log::tier::EarlierRecords;
use crate::log_manager::{LogManager, LogManagerConfig};

/// A directory with one log of 40 records, 6 in each segment.
struct Site {
    dir: tempfile::TempDir,
}

impl Site {
    /// `end` gets the log before the broker stops or crashes.
    fn new(is_clean: bool, end: impl FnOnce(&LogManager, &Log)) -> Self {
        let site = Self { dir: folder() };
        let (manager, log) = site.open();
        manager.advance_generations(&Default::default());
        for number in 0..20 {
            append_in(&log, idempotent(0, 2 * number, 2), 3).unwrap();
        }
        log.set_high_watermark(log.flush().unwrap());
        manager.checkpoint();
        end(&manager, &log);
        if is_clean {
            manager.close(5);
        }
        site
    }

    fn open(&self) -> (Arc<LogManager>, Arc<Log>) {
        let config = LogManagerConfig::new(vec![self.dir.path().to_owned()], BrokerId(1));
        let manager = LogManager::open(config, NOW_MS).unwrap();
        let (name, config) = (TopicPartition::new("t", 0), Arc::new(fixture().config));
        let log = manager.get_or_create(&name, Uuid([7; 16]), config, NOW_MS).unwrap();
        (manager, log)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn swap(&self, one: &str, other: &str) {
        for (from, to) in [(one, "aside"), (other, one), ("aside", other)] {
            std::fs::rename(self.path(from), self.path(to)).unwrap();
        }
    }
}

fn in_log(offset: i64, suffix: &str) -> String {
    format!("t-0/{offset:020}.{suffix}")
}

fn remove_segments(folder: &Path, bases: Range<i64>) {
    for (name, _) in files(folder) {
        let base = name.split_once('.').and_then(|(digits, _)| digits.parse().ok());
        if base.is_some_and(|base| bases.contains(&base)) && !name.ends_with(".start") {
            std::fs::remove_file(folder.join(name)).unwrap();
        }
    }
}

fn awaited(log: &Log) -> Vec<(i64, i64)> {
    log.damage().await_repair();
    assert_eq!(missing(log), []);
    log.damage().ranges().iter().map(|range| (range.offsets.start, range.offsets.end)).collect()
}

/// Deletes the segments before offset 12.
fn apply_retention(log: &Log) {
    let retention_bytes = i64::try_from(14 * idempotent(0, 0, 2).len()).unwrap();
    log.set_config(Arc::new(LogConfig { retention_bytes, ..fixture().config }));
    assert_eq!(log.delete_old_segments(NOW_MS).unwrap(), 2);
    log.remove_deleted_files(i64::MAX);
}

#[test]
fn lost_segments_are_awaited_with_and_without_an_inventory() {
    for (is_clean, has_inventory) in [(true, true), (true, false), (false, true), (false, false)] {
        for lost in [12..18, 12..24, 24..30] {
            let site = Site::new(is_clean, |manager, log| {
                apply_retention(log);
                manager.checkpoint();
            });
            remove_segments(&site.path("t-0"), lost.clone());
            if !has_inventory {
                std::fs::remove_file(site.path("segment-inventory")).unwrap();
            }
            for start in 1..=2 {
                let case = format!("{lost:?}, clean {is_clean}, {has_inventory}, start {start}");
                let (manager, log) = site.open();
                let kept: Vec<_> = (12..40).filter(|offset| !lost.contains(offset)).collect();
                assert_eq!((log.local_start_offset(), offsets_of(&log)), (12, kept), "{case}");
                assert_eq!(awaited(&log), [(lost.start, lost.end)], "{case}");
                manager.close(5 + start);
            }
        }
    }
}

#[test]
fn a_log_that_never_had_a_start_mark_began_at_zero() {
    let site = Site::new(false, |_, _| {});
    remove_segments(&site.path("t-0"), 0..6);
    let (_manager, log) = site.open();
    assert_eq!((log.local_start_offset(), awaited(&log)), (0, vec![(0, 6)]));
}

#[test]
fn retention_since_the_last_checkpoint_is_no_loss() {
    let site = Site::new(false, |_, log| apply_retention(log));
    let (manager, log) = site.open();
    assert_eq!((log.local_start_offset(), manager.problems()), (12, Vec::new()));
}

#[test]
fn a_deleted_segment_that_a_power_cut_brings_back_alone_is_no_loss() {
    let mut first = Vec::new();
    let site = Site::new(false, |_, log| {
        first = std::fs::read(log.folder().join("00000000000000000000.log")).unwrap();
        apply_retention(log);
    });
    std::fs::write(site.path(&in_log(0, "log")), first).unwrap();
    for _ in 0..2 {
        let (manager, log) = site.open();
        assert_eq!((log.local_start_offset(), manager.problems()), (12, Vec::new()));
    }
}

#[test]
fn retention_of_a_version_without_start_marks_is_no_loss() {
    let site = Site::new(false, |_, log| apply_retention(log));
    remove_segments(&site.path("t-0"), 12..18);
    std::fs::write(site.path("directory-generation"), "version: 0\ngeneration: 9\n").unwrap();
    for _ in 0..2 {
        let (manager, log) = site.open();
        assert_eq!((log.local_start_offset(), manager.problems()), (18, Vec::new()));
        manager.advance_generations(&Default::default());
    }
}

#[test]
fn a_log_without_other_replicas_starts_behind_what_it_has_lost() {
    let site = Site::new(false, |_, _| {});
    remove_segments(&site.path("t-0"), 0..12);
    for _ in 0..2 {
        let (_manager, log) = site.open();
        log.damage().skip_lost_start(NOW_MS).unwrap();
        assert_eq!((log.local_start_offset(), missing(&log)), (12, vec![(0, 12)]));
    }
}

#[test]
fn a_whole_copy_brings_back_the_start_that_a_sole_replica_has_lost() {
    let site = Site::new(true, |_, _| {});
    let copy = |from: &str, to: &str| {
        let mut command = std::process::Command::new("cp");
        assert!(
            command.arg("-Rp").args([from, to].map(|it| site.path(it))).status().unwrap().success()
        );
    };
    copy("t-0", "whole");
    remove_segments(&site.path("t-0"), 0..12);
    let (manager, log) = site.open();
    log.damage().skip_lost_start(NOW_MS).unwrap();
    manager.close(6);
    std::fs::remove_dir_all(site.path("t-0")).unwrap();
    copy("whole", "t-0");
    let (manager, log) = site.open();
    assert_eq!((offsets_of(&log), manager.problems()), ((0..40).collect(), Vec::new()));
}

#[test]
fn a_lost_generation_hides_no_lost_segment() {
    let site = Site::new(false, |_, _| {});
    remove_segments(&site.path("t-0"), 0..6);
    std::fs::remove_file(site.path("directory-generation")).unwrap();
    assert_eq!(awaited(&site.open().1), [(0, 6)]);
}

#[test]
fn retention_by_age_stops_before_awaited_records() {
    let site = Site::new(true, |_, _| {});
    remove_segments(&site.path("t-0"), 12..18);
    let (_manager, log) = site.open();
    log.damage().await_repair();
    log.delete_old_segments(NOW_MS + 2 * log.config().retention_ms).unwrap();
    assert_eq!(log.local_start_offset(), 6);
}

#[test]
fn segments_with_each_others_names_are_both_awaited() {
    for is_clean in [true, false] {
        let site = Site::new(is_clean, |_, _| {});
        site.swap(&in_log(6, "log"), &in_log(12, "log"));
        let (_manager, log) = site.open();
        assert_eq!(offsets_of(&log), (0..6).chain(18..40).collect::<Vec<_>>());
        assert_eq!(awaited(&log), [(6, 12), (12, 18)]);
    }
}

#[test]
fn checkpoints_and_snapshots_with_each_others_names_are_not_believed() {
    for is_clean in [true, false] {
        let site = Site::new(is_clean, |_, _| {});
        let (from, to) = ("replication-offset-checkpoint", "log-start-offset-checkpoint");
        std::fs::rename(site.path(from), site.path(to)).unwrap();
        site.swap(&in_log(6, "snapshot"), &in_log(if is_clean { 40 } else { 36 }, "snapshot"));
        let (_manager, log) = site.open();
        assert_eq!(offsets_of(&log), (0..40).collect::<Vec<_>>());
        log.truncate_to(36).unwrap();
        assert_eq!(log.active_producers()[0].last_sequence, 35);
        log.truncate_to(6).unwrap();
        assert_eq!(log.active_producers()[0].last_sequence, 5);
    }
}

#[test]
fn a_damaged_list_of_losses_is_made_again_from_the_placeholders() {
    let site = Site::new(true, |_, _| {});
    remove_segments(&site.path("t-0"), 12..18);
    site.open().0.close(6);
    for name in ["t-0/missing-offsets", "t-0/damaged-offsets"] {
        std::fs::write(site.path(name), "damaged").unwrap();
    }
    assert_eq!(missing(&site.open().1), [(12, 18), (40, 40)]);
}

/// The first 40 records are of epoch 3, and the batches behind them of epoch 7.
fn in_a_new_epoch(is_clean: bool, batches: i32) -> Site {
    Site::new(is_clean, |_, log| {
        for number in 0..batches {
            append_in(log, idempotent(0, 40 + 2 * number, 2), 7).unwrap();
        }
    })
}

#[test]
fn only_an_epoch_that_the_last_batch_alone_has_is_unconfirmed() {
    let unconfirmed = |is_clean, batches, has_note: bool| {
        let site = in_a_new_epoch(is_clean, batches);
        if !has_note {
            std::fs::remove_file(site.path("t-0/latest-leader-epoch")).unwrap();
        }
        let (_manager, log) = site.open();
        assert_eq!(missing(&log), []);
        log.damage().unconfirmed_epoch()
    };
    let lone = EpochEntry { leader_epoch: 7, start_offset: 40 };
    assert_eq!(unconfirmed(false, 1, false), Some(lone));
    for (is_clean, batches) in [(false, 0), (false, 2), (true, 1)] {
        assert_eq!(unconfirmed(is_clean, batches, false), None);
    }
    // Without a boot ID, each crash may have been a power cut, after which the note does not count.
    assert_eq!(unconfirmed(false, 1, true), is_portable().then_some(lone));
}

#[test]
fn the_note_corrects_any_epoch_in_the_first_batch_of_an_epoch() {
    if is_portable() {
        return eprintln!("skipped: the note needs a boot ID");
    }
    for (batches, doubts) in [(1, vec![(40, 40)]), (2, Vec::new())] {
        for flipped in [2, 3, 5, 15] {
            let site = in_a_new_epoch(false, batches);
            let path = site.path(&in_log(36, "log"));
            let mut bytes = std::fs::read(&path).unwrap();
            bytes[2 * idempotent(0, 0, 2).len() + 15] = flipped;
            std::fs::write(path, bytes).unwrap();
            let (_manager, log) = site.open();
            let epochs = [39, 40].map(|offset| log.leader_epoch_for_offset(offset));
            assert_eq!((epochs, missing(&log)), ([Some(3), Some(7)], doubts.clone()), "{flipped}");
            assert!(log.damage().is_suspect());
        }
    }
}

#[test]
fn a_note_from_before_a_power_cut_corrects_nothing() {
    let fixture = fixture();
    super::recovery::filled(&fixture);
    let note = fixture.path("latest-leader-epoch");
    let older = std::fs::read(&note).unwrap();
    append_in(&fixture.open(), idempotent(0, 40, 2), 9).unwrap();
    std::fs::write(note, older).unwrap();
    for is_same_boot in [false, true] {
        let log = fixture.try_open(OpenOptions { is_same_boot, ..crashed(0) }).unwrap();
        assert_eq!((log.latest_leader_epoch(), missing(&log)), (Some(9), Vec::new()));
    }
}

#[test]
fn a_raised_epoch_at_the_end_of_a_segment_hides_no_later_one_and_is_repaired() {
    let (own, other) = (Replica::filled(), Replica::filled());
    own.flip("00000000000000000006.log", 2 * idempotent(0, 0, 2).len() + 14, 1);
    let own = own.restarted();
    assert_eq!(own.log.leader_epochs(), other.log.leader_epochs());
    assert_eq!(own.repair_from(&other), 1);
    assert_eq!(own.scrub(), 0);
}

#[test]
fn a_truncation_takes_no_producer_from_a_damaged_batch() {
    let (own, other) = (Replica::filled(), Replica::filled());
    // The last byte of the first sequence number.
    own.flip("00000000000000000036.log", 56, 64);
    assert!(own.log.truncate_to(38).is_err());
    own.repair_from(&other);
    own.log.truncate_to(38).unwrap();
    assert_eq!(own.log.active_producers()[0].last_sequence, 37);
}

#[test]
fn many_lost_segments_come_back_in_segments_of_the_usual_size() {
    for lost in [0..24, 6..30] {
        let (own, other) = (Replica::filled(), Replica::filled());
        remove_segments(own.log.folder(), lost.clone());
        let own = own.restarted();
        let gap = OffsetRange { first: lost.start, next: lost.end };
        assert_eq!(own.log.damage().gaps_without_epochs(), [gap]);
        let mut epochs = other.log.leader_epochs();
        epochs.retain(|entry| (gap.first..=gap.next).contains(&entry.start_offset));
        own.log.damage().fill_epochs(gap, &epochs);
        own.log.damage().await_gap(gap).unwrap();
        assert_eq!(own.log.leader_epochs(), other.log.leader_epochs());
        assert_eq!(awaited(&own.log), [(lost.start, lost.end)]);
        own.repair_once(&other);
        assert!(!own.log.damage().is_damaged());
        let own = own.restarted();
        assert!(!own.log.damage().needs_repair() && missing(&own.log).is_empty());
        assert_eq!(offsets_of(&own.log), (0..40).collect::<Vec<_>>());
        let largest = own.log.segments().load().iter().map(|segment| segment.size()).max();
        assert!(largest.unwrap() <= 2 * u64::from(own.log.config().segment_bytes));
        assert_eq!(own.scrub(), 0);
    }
}

#[test]
fn a_lost_start_that_the_bucket_supplies_is_not_missing() {
    let site = Site::new(false, |_, _| {});
    let batches = std::fs::read(site.path(&in_log(6, "log"))).unwrap().into();
    remove_segments(&site.path("t-0"), 0..12);
    let (_manager, log) = site.open();
    log.damage().skip_lost_start(NOW_MS).unwrap();
    let producers = Default::default();
    let records = EarlierRecords { base_offset: 6, end_offset: 12, batches, producers };
    assert!(log.prepend(records, NOW_MS).unwrap());
    assert_eq!(missing(&log), [(0, 6)]);
}

#[test]
fn damage_to_deleted_records_is_no_loss() {
    let site = Site::new(false, |_, log| _ = log.advance_log_start_offset(38).unwrap());
    let path = site.path(&in_log(36, "log"));
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[100] ^= 1;
    std::fs::write(path, bytes).unwrap();
    let (_manager, log) = site.open();
    assert_eq!((offsets_of(&log), missing(&log)), (vec![38, 39], vec![]));
}
