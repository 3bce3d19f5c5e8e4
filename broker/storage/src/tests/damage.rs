//! Damaged and removed files: everything else stays readable, no offset is assigned twice, and
//! nothing that is intact is deleted.

use ottla_common::types::{BrokerId, TopicId};

use super::recovery::{filled, fixture};
use super::*;
use crate::formats::checkpoints::OffsetRange;
use crate::log_manager::{LogManager, LogManagerConfig};

/// For a log whose process crashed while the machine continued to run.
fn killed(recovery_point: i64) -> OpenOptions {
    OpenOptions { is_same_boot: true, known_end: recovery_point, ..crashed(recovery_point) }
}

pub(super) fn missing(log: &Log) -> Vec<(i64, i64)> {
    log.damage().missing_offsets().iter().map(|range| (range.first, range.next)).collect()
}

/// Opens the log twice: both find the same, and the log continues at `end`.
fn opened_twice(fixture: &Fixture, options: OpenOptions, end: i64) -> (Vec<i64>, Vec<(i64, i64)>) {
    let log = fixture.try_open(options).unwrap();
    let found = (offsets_of(&log), missing(&log));
    assert_eq!(log.log_end_offset(), end);
    drop(log);
    let log = fixture.try_open(options).unwrap();
    assert_eq!((offsets_of(&log), missing(&log)), found);
    assert_eq!(append(&log, plain(1, NOW_MS)).unwrap().first_offset, end);
    found
}

fn flip(path: &Path, position: usize) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[position] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

#[test]
fn a_flipped_byte_in_an_old_segment_costs_its_batch_alone() {
    // In the records, in the length of the batch, and in its magic byte.
    for (position, recovery_point) in [(100, 0), (100, 12), (9, 0), (16, 17)] {
        let fixture = fixture();
        let size = filled(&fixture);
        let path = fixture.path("00000000000000000012.log");
        flip(&path, size + position);
        let (offsets, missing) = opened_twice(&fixture, killed(recovery_point), 40);
        assert_eq!(offsets, (0..14).chain(16..40).collect::<Vec<_>>(), "byte {position}");
        assert_eq!(missing, [(14, 16)], "byte {position}");
        let damaged = std::fs::read(fixture.trashed("00000000000000000014.damaged")).unwrap();
        assert_eq!(damaged.len(), size);
    }
}

#[test]
fn damage_before_the_recovery_point_costs_no_more_after_a_power_cut() {
    let fixture = fixture();
    let size = filled(&fixture);
    flip(&fixture.path("00000000000000000036.log"), 16);
    let (offsets, missing) = opened_twice(&fixture, crashed(40), 40);
    assert_eq!(offsets, (0..36).chain(38..40).collect::<Vec<_>>());
    assert_eq!(missing, [(36, 38)]);
    assert_eq!(std::fs::read(fixture.trashed("00000000000000000036.damaged")).unwrap().len(), size);
}

#[test]
fn a_flipped_bit_before_intact_batches_is_damage_after_a_power_cut_too() {
    // In the records, in the length of the batch, and in its offset, which no CRC covers.
    for position in [100, 9, 6] {
        let fixture = fixture();
        let size = filled(&fixture);
        flip(&fixture.path("00000000000000000012.log"), size + position);
        let (offsets, missing) = opened_twice(&fixture, crashed(0), 40);
        assert_eq!(offsets, (0..14).chain(16..40).collect::<Vec<_>>(), "byte {position}");
        assert_eq!(missing, [(14, 16)], "byte {position}");
    }
}

#[test]
fn a_segment_that_was_removed_leaves_its_offsets_behind() {
    let all = |first, next| (0..first).chain(next..40).collect::<Vec<_>>();
    for (base_offset, options, lost) in [
        (12, killed(0), (12, 18)),
        (36, killed(40), (36, 40)),
        (36, OpenOptions { was_clean: true, known_end: 40, ..crashed(40) }, (36, 40)),
    ] {
        let fixture = fixture();
        filled(&fixture);
        fixture.open().close().unwrap();
        std::fs::remove_file(fixture.path(&format!("{base_offset:020}.log"))).unwrap();
        let (offsets, missing) = opened_twice(&fixture, options, 40);
        assert_eq!((offsets, missing), (all(lost.0, lost.1), vec![lost]), "{options:?}");
    }
}

#[test]
fn readers_skip_missing_records() {
    let fixture = fixture();
    filled(&fixture);
    std::fs::remove_file(fixture.path("00000000000000000036.log")).unwrap();
    let log = fixture.try_open(killed(40)).unwrap();
    let request = |offset| LogReadRequest {
        offset,
        max_bytes: 4000,
        min_one_batch: true,
        upper_bound: log.log_end_offset(),
    };
    for offset in [36, 37, 39] {
        let read = log.read(request(offset)).unwrap();
        assert!(read.region.is_some());
        assert_eq!(read.next_offset, 40, "a reader at {offset} reaches the end");
    }
}

#[test]
fn missing_records_are_fetched_again_and_later_ones_go_to_the_trash() {
    let fixture = fixture();
    let size = filled(&fixture);
    flip(&fixture.path("00000000000000000012.log"), size + 100);
    let log = fixture.try_open(killed(0)).unwrap();
    log.set_high_watermark(40);
    log.damage().refetch_missing().unwrap();
    assert_eq!((log.log_end_offset(), log.high_watermark()), (14, 14));
    assert!(log.damage().missing_offsets().is_empty());
    assert_eq!(offsets_of(&log), (0..14).collect::<Vec<_>>());
    let kept = |base_offset: i64| {
        let name = format!("{base_offset:020}.log.kept");
        std::fs::read(fixture.trashed(&name)).map_or(0, |bytes| bytes.len() / size)
    };
    assert_eq!([14, 18, 24, 30, 36].map(kept), [1, 3, 3, 3, 2]);
    append_in(&log, idempotent(0, 14, 2), 2).unwrap();
    log.flush().unwrap();
    drop(log);
    assert_eq!(offsets_of(&fixture.open()), (0..16).collect::<Vec<_>>());
}

#[test]
fn a_log_whose_folder_was_removed_continues_behind_its_old_end() {
    let dir = folder();
    let open = || {
        let config = LogManagerConfig::new(vec![dir.path().to_owned()], BrokerId(1));
        LogManager::open(config, NOW_MS).unwrap()
    };
    let (id, name) = (TopicId::random().unwrap(), TopicPartition::new("t", 0));
    let manager = open();
    manager.advance_generations(&Default::default());
    let log = manager.get_or_create(&name, id, Arc::default(), NOW_MS).unwrap();
    append(&log, plain(5, NOW_MS)).unwrap();
    manager.close(1);
    drop((manager, log));
    std::fs::remove_dir_all(dir.path().join("t-0")).unwrap();
    let manager = open();
    let log = manager.get_or_create(&name, id, Arc::default(), NOW_MS).unwrap();
    assert_eq!(log.damage().missing_offsets(), [OffsetRange { first: 0, next: 5 }]);
    assert!(log.damage().has_lost_all());
    assert_eq!(append(&log, plain(1, NOW_MS)).unwrap().first_offset, 5);
    assert!(manager.delete(&name).unwrap());
    manager.close(2);
    drop((manager, log));
    let manager = open();
    assert!(manager.logs().is_empty(), "one that was deleted is not missed");
    append(&manager.get_or_create(&name, id, Arc::default(), NOW_MS).unwrap(), plain(1, 0))
        .unwrap();
    manager.housekeeping(NOW_MS);
    manager.close(3);
    drop(manager);
    std::fs::remove_dir_all(dir.path().join("t-0")).unwrap();
    let manager = open();
    assert!(manager.set_stray(&name).unwrap());
    assert!(manager.stray().is_empty(), "nothing is there to be kept");
}

#[test]
fn a_closed_segment_that_was_removed_or_cut_after_a_clean_stop_is_missed() {
    let dir = folder();
    let open = || {
        let config = LogManagerConfig::new(vec![dir.path().to_owned()], BrokerId(1));
        LogManager::open(config, NOW_MS).unwrap()
    };
    let (id, name) = (TopicId::random().unwrap(), TopicPartition::new("t", 0));
    let config = Arc::new(fixture().config);
    let log =
        |manager: &LogManager| manager.get_or_create(&name, id, config.clone(), NOW_MS).unwrap();
    let path = |base_offset: i64| dir.path().join(format!("t-0/{base_offset:020}.log"));
    let manager = open();
    for number in 0..20 {
        append(&log(&manager), idempotent(0, 2 * number, 2)).unwrap();
    }
    manager.close(7);
    drop(manager);
    std::fs::remove_file(path(12)).unwrap();
    let manager = open();
    assert_eq!(missing(&log(&manager)), [(12, 18)]);
    manager.close(8);
    drop(manager);
    let cut = std::fs::OpenOptions::new().write(true).open(path(24)).unwrap();
    cut.set_len(idempotent(0, 0, 2).len() as u64 + 7).unwrap();
    std::fs::remove_file(path(0)).unwrap();
    let manager = open();
    let log = log(&manager);
    assert_eq!(missing(&log), [(0, 6), (12, 18), (26, 30)]);
    assert_eq!((log.local_start_offset(), log.log_end_offset()), (0, 40));
    let expected: Vec<_> = (6..12).chain(18..26).chain(30..40).collect();
    assert_eq!(offsets_of(&log), expected);
}
