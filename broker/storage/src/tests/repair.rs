//! Scrubs find damage in a log that is in use, and repairs take the batches from a replica.

use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};

use super::compaction::{clean, compacted, contents, end_transaction, producer, put, roll};
use super::damage::missing;
use super::recovery::{filled, fixture};
use super::*;
use crate::formats::checkpoints::{DAMAGED_OFFSETS_FILE, OffsetRange, write_ranges};
use crate::log::damage::Obstacle;
use crate::log::reader::LogReadError;
use crate::repair::{CopyRefusal, WantedBatches, copy_for_repair, repair_log};
use crate::scrub::{ScrubPosition, scrub_before};

const SECOND: &str = "00000000000000000006.log";
const ACTIVE: &str = "00000000000000000036.log";

pub(super) struct Replica {
    pub log: Log,
    pub fixture: Fixture,
}

impl Replica {
    pub(super) fn filled() -> Self {
        let fixture = fixture();
        filled(&fixture);
        Self { log: fixture.open(), fixture }
    }

    pub(super) fn with(config: LogConfig, write: impl Fn(&Log)) -> Self {
        let fixture = Fixture::new(config);
        let log = fixture.open();
        write(&log);
        Self { log, fixture }
    }

    pub(super) fn flip(&self, name: &str, position: usize, bits: u8) {
        let path = self.fixture.path(name);
        let byte = std::fs::read(&path).unwrap()[position] ^ bits;
        let file = std::fs::File::options().write(true).open(path).unwrap();
        file.write_all_at(&[byte], position as u64).unwrap();
    }

    /// Changes the last byte of the batch with this offset.
    pub(super) fn flip_batch(&self, offset: i64) {
        let segment = self.log.segments().find(offset).unwrap();
        let end = segment.find_batch(offset).unwrap().unwrap().end();
        self.flip(&format!("{:020}.log", segment.base_offset()), end as usize - 1, 1);
    }

    /// As after a crash of the process, in a partition with other replicas.
    pub(super) fn restarted(self) -> Self {
        let Self { log, fixture } = self;
        log.dir().unlock();
        drop(log);
        let log = fixture.try_open(OpenOptions { is_same_boot: true, ..crashed(0) }).unwrap();
        log.damage().await_repair();
        Self { log, fixture }
    }

    /// Returns the number of damaged ranges and rebuilt indexes.
    pub(super) fn scrub(&self) -> usize {
        let (mut offset, mut found) = (i64::MAX, 0);
        while let Some(checked) = scrub_before(&self.log, offset, &|_| true).unwrap() {
            found += checked.damaged_ranges + usize::from(checked.has_new_indexes);
            offset = checked.base_offset;
        }
        found
    }

    pub(super) fn damage(&self) -> Vec<(i64, i64)> {
        let ranges = self.log.damage().ranges().into_iter().map(|range| range.offsets);
        ranges.map(|Range { start, end }| (start, end)).collect()
    }

    /// Twice, since a repaired segment is checked again.
    pub(super) fn repair_from(&self, other: &Self) -> usize {
        self.repair_once(other) + self.repair_once(other)
    }

    pub(super) fn repair_once(&self, other: &Self) -> usize {
        let source = |wanted: &WantedBatches| {
            copy_for_repair(&other.log, wanted).map_err(|refusal| Obstacle {
                lost_until: if let CopyRefusal::Damaged { end_offset } = refusal {
                    Some(end_offset)
                } else {
                    None
                },
                reason: refusal.to_string(),
            })
        };
        repair_log(&self.log, &source, &|_| true, NOW_MS)
    }

    fn serves_committed(&self) -> bool {
        let request =
            LogReadRequest { offset: 0, max_bytes: 0, min_one_batch: true, upper_bound: 2 };
        self.log.read_committed(request).is_ok()
    }

    /// Where a fetch ends.
    pub(super) fn read(&self, offset: i64) -> Result<i64, LogReadError> {
        let upper_bound = self.log.log_end_offset();
        let request =
            LogReadRequest { offset, max_bytes: 1 << 20, min_one_batch: true, upper_bound };
        Ok(self.log.read(request)?.next_offset)
    }
}

fn batch_bytes() -> usize {
    idempotent(0, 0, 2).len()
}

#[test]
fn any_changed_byte_of_a_header_or_an_index_is_found_and_repaired() {
    let (own, other) = (Replica::filled(), Replica::filled());
    let intact = files(own.log.folder());
    assert_eq!(own.scrub(), 0);
    let headers = (0..3).flat_map(|number| (0..63).map(move |at| number * batch_bytes() + at));
    let places = headers
        .map(|at| (SECOND, at))
        .chain((0..17).map(|at| (ACTIVE, batch_bytes() + at)))
        .chain((0..16).map(|at| ("00000000000000000006.index", at)))
        .chain((0..12).map(|at| ("00000000000000000006.timeindex", at)));
    for (name, position) in places {
        for bits in [2, 0x88] {
            own.flip(name, position, bits);
            assert_eq!(own.scrub(), 1, "{name}, byte {position}, bits {bits}");
            own.repair_from(&other);
            assert_eq!(files(own.log.folder()), intact, "{name}, byte {position}, bits {bits}");
            assert!(!own.log.damage().needs_repair());
        }
    }
}

#[test]
fn known_damage_is_not_served_and_the_rest_is() {
    let (own, other) = (Replica::filled(), Replica::filled());
    own.flip(SECOND, batch_bytes() + 16, 1);
    let damaged = std::fs::read(own.fixture.path(SECOND)).unwrap();
    own.scrub();
    assert_eq!(own.damage(), [(8, 10)]);
    assert_eq!([6, 8, 9, 10].map(|offset| own.read(offset).ok()), [Some(8), None, None, Some(12)]);
    assert_eq!(own.repair_from(&other), 1);
    let kept = std::fs::read(own.fixture.trashed("00000000000000000008.damaged")).unwrap();
    assert_eq!(kept, damaged[batch_bytes()..2 * batch_bytes()]);
}

#[test]
fn a_reader_that_asks_again_has_its_batches_verified() {
    let (own, other) = (Replica::filled(), Replica::filled());
    own.flip_batch(8);
    assert!(own.read(8).is_ok() && own.read(8).is_err());
    assert_eq!(own.repair_from(&other), 1);
}

#[test]
fn a_batch_with_a_wrong_offset_is_not_taken_for_a_gap() {
    for (number, bits) in [(0, 4), (0, 1), (1, 8), (1, 1), (1, 64), (2, 8), (2, 1)] {
        let own = Replica::filled();
        own.flip(SECOND, number * batch_bytes() + 7, bits);
        assert!(own.read(6 + 2 * number as i64).is_err(), "batch {number}, bits {bits}");
    }
}

#[test]
fn two_replicas_repair_each_other_and_keep_what_both_have_lost() {
    let (one, other) = (Replica::filled(), Replica::filled());
    [6, 20].into_iter().for_each(|offset| one.flip_batch(offset));
    [8, 20].into_iter().for_each(|offset| other.flip_batch(offset));
    let lost = || std::fs::read(one.fixture.path("00000000000000000018.log")).unwrap();
    let before = lost();
    assert_eq!((one.scrub(), other.scrub()), (2, 2));
    assert_eq!((one.repair_from(&other), other.repair_from(&one)), (1, 1));
    assert_eq!([one.damage(), other.damage()], [[(20, 22)]; 2]);
    assert!(one.log.damage().is_beyond_repair(21));
    assert_eq!(lost(), before);
}

#[test]
fn a_file_that_was_cut_short_gets_its_end_back() {
    let (own, other) = (Replica::filled(), Replica::filled());
    let file = std::fs::File::options().write(true).open(own.fixture.path(SECOND)).unwrap();
    file.set_len(batch_bytes() as u64 + 70).unwrap();
    own.scrub();
    own.repair_from(&other);
    assert_eq!(files(own.log.folder()), files(other.log.folder()));
}

#[test]
fn a_truncation_waits_for_the_repair_of_what_stays_and_cuts_other_damage() {
    let (own, other) = (Replica::filled(), Replica::filled());
    own.flip(SECOND, 16, 1);
    assert!(own.log.truncate_to(10).is_err());
    assert_eq!((own.log.log_end_offset(), own.log.dir().offline_reason()), (40, None));
    own.repair_from(&other);
    own.flip(SECOND, 2 * batch_bytes() + 16, 1);
    own.scrub();
    own.log.truncate_to(10).unwrap();
    assert_eq!((offsets_of(&own.log), own.scrub()), ((0..10).collect(), 0));
}

#[test]
fn a_log_that_changes_during_a_scrub_raises_no_alarm() {
    let changes: [fn(&Log); 3] = [
        |log| {
            log.truncate_to(3).unwrap();
            append_in(log, plain(9, NOW_MS), 4).unwrap();
        },
        |log| _ = clean(log, NOW_MS),
        |log| {
            log.advance_log_start_offset(log.log_end_offset()).unwrap();
            log.delete_old_segments(NOW_MS).unwrap();
        },
    ];
    for (change, at_read) in changes.into_iter().flat_map(|change| [0, 1, 2].map(|n| (change, n))) {
        let own = Replica::with(compacted(), |log| {
            (0..8).for_each(|_| _ = put(log, BatchOptions::default(), &[("a", Some("1"))]));
            roll(log);
        });
        let reads = std::cell::Cell::new(0);
        let pace = |_| {
            if reads.replace(reads.get() + 1) == at_read {
                change(&own.log);
            }
            true
        };
        let checked = scrub_before(&own.log, i64::MAX, &pace).unwrap().unwrap_or_default();
        assert!(
            reads.get() > at_read && !checked.has_new_indexes && !own.log.damage().needs_repair()
        );
    }
}

/// `a` is deleted, `b` is overwritten, and `x` is aborted.
fn write_keys(log: &Log) {
    let none = BatchOptions::default();
    put(log, none, &[("first", Some("1"))]);
    put(log, BatchOptions { transactional: true, ..producer(4, 0) }, &[("x", Some("1"))]);
    put(log, none, &[("a", Some("1")), ("b", Some("1")), ("c", Some("1"))]);
    end_transaction(log, 4, false);
    put(log, BatchOptions { transactional: true, ..producer(4, 1) }, &[("y", Some("1"))]);
    end_transaction(log, 4, true);
    put(log, none, &[("b", Some("2"))]);
    roll(log);
    put(log, none, &[("a", None), ("b", Some("3"))]);
    roll(log);
}

#[test]
fn a_copy_that_is_less_compacted_brings_back_no_deleted_or_aborted_record() {
    let [own, other] = [(); 2].map(|()| Replica::with(compacted(), write_keys));
    clean(&own.log, NOW_MS);
    // The second pass drops the aborted transaction from the index.
    own.log.lower_cleaned(0);
    clean(&own.log, NOW_MS);
    own.flip_batch(4);
    own.scrub();
    let behind = Replica::with(compacted(), write_keys);
    behind.log.truncate_to(5).unwrap();
    assert_eq!(own.repair_from(&behind), 0, "it does not know of the abort");
    assert_eq!(own.repair_from(&other), 1);
    assert_eq!(contents(&own.log), "first=1@0 a=1@2 b=1@3 c=1@4 y=1@6 a-@9 b=3@10");
    put(&own.log, BatchOptions::default(), &[("z", Some("1"))]);
    roll(&own.log);
    clean(&own.log, NOW_MS + 5000);
    assert_eq!(contents(&own.log), "first=1@0 c=1@4 y=1@6 a-@9 b=3@10 z=1@11");
}

#[test]
fn a_copy_that_is_more_compacted_leaves_no_loss_behind() {
    let [own, other] = [(); 2].map(|()| Replica::with(compacted(), write_keys));
    clean(&other.log, NOW_MS);
    [4, 8].into_iter().for_each(|offset| own.flip_batch(offset));
    own.scrub();
    assert_eq!(own.repair_from(&other), 2);
    let own = own.restarted();
    assert_eq!(contents(&own.log), "first=1@0 x=1@1 c=1@4 y=1@6 a-@9 b=3@10");
    assert_eq!((own.scrub(), missing(&own.log)), (0, vec![]));
}

#[test]
fn batches_that_a_start_finds_damaged_come_back_with_their_epochs() {
    let (one, other) = (Replica::filled(), Replica::filled());
    let (epochs, batches) = (one.log.leader_epochs(), read_all(&one.log, 0));
    [14, 36].into_iter().for_each(|offset| one.flip_batch(offset));
    other.flip_batch(22);
    std::fs::remove_file(one.fixture.path("leader-epoch-checkpoint")).unwrap();
    let (one, other) = (one.restarted(), other.restarted().restarted());
    assert_eq!((one.read(12).ok(), one.read(14).ok(), missing(&one.log)), (Some(14), None, vec![]));
    assert!(one.serves_committed(), "it has no transactions");
    assert_eq!((one.repair_from(&other), other.repair_from(&one)), (2, 1));
    for replica in [one, other] {
        assert_eq!((&replica.log.leader_epochs(), &read_all(&replica.log, 0)), (&epochs, &batches));
        let log = replica.restarted().log;
        assert!(!log.damage().needs_repair() && log.damage().missing_offsets().is_empty());
    }
}

#[test]
fn a_list_of_awaited_ranges_may_be_in_any_order_and_repeat_itself() {
    let (own, other) = (Replica::filled(), Replica::filled());
    let batches = read_all(&own.log, 0);
    [8, 14, 20].into_iter().for_each(|offset| own.flip_batch(offset));
    let own = own.restarted();
    let ranges = [20, 14, 8, 14].map(|first| OffsetRange { first, next: first + 2 });
    write_ranges(&FileSystem::real(), own.log.folder(), DAMAGED_OFFSETS_FILE, &ranges).unwrap();
    let own = own.restarted();
    assert_eq!(own.damage(), [(8, 10), (14, 16), (20, 22)]);
    assert_eq!(own.repair_from(&other), 3);
    assert_eq!(read_all(&own.log, 0), batches);
}

#[test]
fn a_start_does_not_believe_a_damaged_epoch() {
    let own = Replica::filled();
    let epochs = own.log.leader_epochs();
    own.flip(SECOND, 13, 1);
    let own = own.restarted();
    assert_eq!((own.log.leader_epochs(), own.scrub()), (epochs, 1));
}

#[test]
fn a_lost_marker_comes_back_wherever_the_repair_is_interrupted() {
    use FileOperation::{Remove, Rename, SyncData, Write};
    let other = Replica::with(LogConfig::default(), write_keys);
    let aborted = |log: &Log| log.aborted_transactions(0, 11).unwrap();
    for (operation, suffix) in [
        (Write, ".log.cleaned"),
        (Rename, ".index.cleaned"),
        (Rename, ".log.swap"),
        (Rename, ".txnindex.tmp"),
        (SyncData, ".snapshot"),
        (Remove, "missing-offsets"),
        (Remove, "damaged-offsets"),
    ] {
        let (fixture, faults) = Fixture::with_faults(LogConfig::default());
        let own = Replica { log: fixture.open(), fixture };
        write_keys(&own.log);
        own.flip_batch(5);
        let own = own.restarted();
        assert_ne!(aborted(&own.log), aborted(&other.log));
        assert!(!own.serves_committed());
        (0..2).for_each(|_| faults.fail(operation, suffix, io::ErrorKind::Other));
        own.repair_from(&other);
        assert!(own.log.damage().is_damaged(), "{suffix}");
        faults.rules.lock().clear();
        let own = own.restarted();
        own.repair_from(&other);
        assert_eq!(aborted(&own.log), aborted(&other.log), "{suffix}");
        assert_eq!(read_all(&own.log, 0), read_all(&other.log, 0), "{suffix}");
        assert_eq!(own.log.active_producers(), other.log.active_producers(), "{suffix}");
    }
}

#[test]
fn after_a_restart_readers_pass_over_what_no_replica_has() {
    let [one, other] = [(); 2].map(|()| {
        let replica = Replica::filled();
        replica.flip_batch(8);
        replica.restarted()
    });
    assert_eq!(one.repair_from(&other), 0);
    assert_eq!((one.read(8).ok(), missing(&one.log)), (Some(12), vec![(8, 10)]));
}

#[test]
fn only_the_records_that_no_replica_has_are_given_up() {
    let (own, other) = (Replica::filled(), Replica::filled());
    [6, 8, 10].into_iter().for_each(|offset| own.flip_batch(offset));
    other.flip_batch(8);
    other.scrub();
    let own = own.restarted();
    own.repair_from(&other);
    assert_eq!(offsets_of(&own.log), (0..8).chain(10..40).collect::<Vec<_>>());
    [8, 10].into_iter().for_each(|offset| own.flip_batch(offset));
    own.scrub();
    assert_eq!(own.repair_from(&other), 1, "the placeholder itself is damaged");
    [8, 10].into_iter().for_each(|offset| own.flip_batch(offset));
    own.scrub();
    own.log.truncate_to(10).unwrap();
    own.repair_from(&other);
    assert!(!own.log.damage().is_damaged(), "the range is given up again");
    assert_eq!(missing(&own.restarted().log), [(8, 10)]);
}

#[test]
fn a_truncation_into_damage_keeps_waiting_for_the_records_before_it() {
    for restarts in [false, true] {
        let (own, other) = (Replica::filled(), Replica::filled());
        [12, 14, 16].into_iter().for_each(|offset| own.flip_batch(offset));
        own.scrub();
        own.log.truncate_to(16).unwrap();
        let own = if restarts { own.restarted() } else { own };
        assert_eq!((own.log.log_end_offset(), own.log.latest_leader_epoch()), (16, Some(1)));
        assert_eq!(own.damage(), [(12, 14), (14, 16)]);
        own.repair_from(&other);
        assert_eq!(offsets_of(&own.log), (0..16).collect::<Vec<_>>());
    }
}

#[test]
fn a_move_to_another_directory_copies_no_wrong_offset_or_epoch() {
    // The offset 8 becomes 10 and 7.
    for (position, bits) in [(7, 2), (7, 15), (15, 1)] {
        let (own, copy) = (Replica::filled(), Replica::with(LogConfig::default(), |_| {}));
        own.flip(SECOND, batch_bytes() + position, bits);
        while copy.log.catch_up_with(&own.log, 0, NOW_MS).is_ok_and(|bytes| bytes > 0) {}
        assert!(copy.log.log_end_offset() <= 8 && own.log.damage().is_suspect(), "byte {position}");
        own.log.damage().verify_reads_at(8);
        assert!(own.read(8).is_err());
    }
}

#[test]
fn the_files_of_version_1_are_read() {
    let own = Replica::filled();
    let damaged = include_str!("../../../../tests/released/damaged-offsets");
    std::fs::write(own.fixture.path("damaged-offsets"), damaged).unwrap();
    let position = include_str!("../../../../tests/released/scrub-offset-checkpoint");
    std::fs::write(own.log.dir().path().join("scrub-offset-checkpoint"), position).unwrap();
    let own = own.restarted();
    assert_eq!(own.damage(), [(8, 10)]);
    let expected = ScrubPosition { log: own.fixture.topic_partition(), offset: 12 };
    assert_eq!(ScrubPosition::read(own.log.dir()), Some(expected));
}

#[test]
fn damage_that_hides_the_start_of_an_epoch_counts_as_missing() {
    let own = Replica::filled();
    [12, 14].into_iter().for_each(|offset| own.flip_batch(offset));
    std::fs::remove_file(own.fixture.path("leader-epoch-checkpoint")).unwrap();
    assert_eq!(missing(&own.restarted().log), [(12, 16)]);
}

#[test]
fn a_raised_offset_moves_neither_a_truncation_nor_the_end_after_a_crash() {
    let own = Replica::with(LogConfig::default(), |log| {
        (0..3).for_each(|number| _ = append(log, idempotent(0, 2 * number, 2)).unwrap());
    });
    own.flip("00000000000000000000.log", batch_bytes() + 6, 1);
    assert!(own.log.truncate_to(4).is_err() && own.log.damage().is_suspect());
    let own = Replica::filled();
    own.flip_batch(8);
    own.flip(ACTIVE, batch_bytes() + 6, 1);
    assert_eq!(missing(&own.restarted().log), [(38, 38)]);
}

#[test]
fn compaction_explains_no_gap_in_the_newest_segment() {
    let own = Replica::with(compacted(), write_keys);
    clean(&own.log, NOW_MS);
    let first = put(&own.log, BatchOptions::default(), &[("d", Some("1"))]);
    let position = own.log.segments().active().extent().positions.end as usize;
    let last = put(&own.log, BatchOptions::default(), &[("d", Some("2"))]);
    let own = own.restarted();
    assert_eq!(missing(&own.log), []);
    own.flip(&format!("{first:020}.log"), position + 7, 0x80);
    assert_eq!(missing(&own.restarted().log), [(last, last)]);
}

#[test]
fn a_crash_casts_no_doubt_on_a_copy_of_a_compacted_log() {
    let leader = Replica::with(compacted(), write_keys);
    clean(&leader.log, NOW_MS);
    let own = Replica::with(LogConfig::default(), |log| {
        while log.catch_up_with(&leader.log, 0, NOW_MS).unwrap() > 0 {}
    });
    assert_eq!(missing(&own.restarted().log), []);
}

#[test]
fn bytes_that_the_disk_does_not_keep_move_to_a_new_file() {
    let (own, other) = (Replica::filled(), Replica::filled());
    let inode = || own.fixture.path(SECOND).metadata().unwrap().ino();
    let first = inode();
    for is_in_place in [true, false] {
        own.flip_batch(8);
        own.scrub();
        assert_eq!((own.repair_once(&other), inode() == first), (1, is_in_place));
    }
}

#[test]
fn a_truncation_into_damage_that_is_interrupted_leaves_a_doubt() {
    let (faulty, faults) = Fixture::with_faults(fixture().config);
    filled(&faulty);
    let own = Replica { log: faulty.open(), fixture: faulty };
    [8, 10].into_iter().for_each(|offset| own.flip_batch(offset));
    own.scrub();
    faults.fail(FileOperation::Write, SECOND, io::ErrorKind::Other);
    assert!(own.log.truncate_to(10).is_err());
    assert_eq!(missing(&own.restarted().log), [(8, 8)]);
}

#[test]
fn a_truncation_to_a_snapshot_behind_damage_leaves_the_directory_online() {
    let Replica { log, fixture } = Replica::filled();
    log.close().unwrap();
    drop(log);
    let own = Replica { log: fixture.open_clean(), fixture };
    append_in(&own.log, idempotent(0, 40, 2), 2).unwrap();
    own.flip(ACTIVE, batch_bytes() + 16, 1);
    own.scrub();
    assert!(own.log.truncate_to(40).is_err());
    assert_eq!((own.log.log_end_offset(), own.log.dir().offline_reason()), (42, None));
}
