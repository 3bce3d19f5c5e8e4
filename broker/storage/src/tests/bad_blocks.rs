//! Reads that fail: bad blocks, and files that are cut short, removed or replaced while in use.

use super::damage::missing;
use super::journal::{Journaled, SEGMENT, start};
use super::repair::Replica;
use super::*;
use crate::limits::BAD_FILES_MAX;

const FIRST: &str = "00000000000000000000.log";
const ACTIVE: &str = "00000000000000000020.log";
/// In the third block, which has parts of the batches 2 to 4.
const BAD_POSITION: u64 = 9000;

/// Three segments, each of ten batches with one record.
fn replica() -> (Replica, Arc<Faults>) {
    let batch = records(BatchOptions::default(), 1, NOW_MS, 2900);
    let config = LogConfig { segment_bytes: 10 * batch.len() as u32, ..LogConfig::default() };
    let (fixture, faults) = Fixture::with_faults(config);
    let log = fixture.open();
    log.dir().set_verify_cold_reads(true);
    (0..30).for_each(|_| _ = append(&log, batch.clone()).unwrap());
    log.set_high_watermark(log.flush().unwrap());
    log.prepare_checkpoint().unwrap();
    (Replica { log, fixture }, faults)
}

fn assert_repaired(own: &Replica) {
    let other = replica().0;
    own.repair_from(&other);
    assert_eq!(own.log.damage().ranges(), []);
    assert_eq!((own.scrub(), own.log.dir().offline_reason()), (0, None));
    assert_eq!((offsets_of(&own.log), missing(&own.log)), ((0..30).collect(), vec![]));
    for name in [FIRST, ACTIVE] {
        let content = |replica: &Replica| std::fs::read(replica.fixture.path(name)).unwrap();
        assert!(content(own) == content(&other), "{name}");
    }
}

#[test]
fn a_bad_block_costs_its_batches_until_a_replica_supplies_them() {
    for (name, base) in [(FIRST, 0), (ACTIVE, 20)] {
        let (own, faults) = replica();
        faults.spoil(&own.fixture.path(name), BAD_POSITION);
        assert_eq!((own.scrub(), own.damage()), (1, vec![(base + 2, base + 5)]));
        assert_eq!([base, base + 5].map(|at| own.read(at).ok()), [Some(base + 2), Some(base + 10)]);
        assert_repaired(&own);
    }
}

#[test]
fn a_reader_that_meets_a_bad_block_starts_the_repair() {
    let (own, faults) = replica();
    faults.spoil(&own.fixture.path(FIRST), BAD_POSITION);
    (0..2).for_each(|_| own.log.damage().age());
    assert!(own.read(0).is_err() && own.log.damage().needs_repair());
    assert_repaired(&own);
}

#[test]
fn a_start_keeps_everything_around_a_bad_block() {
    for (name, base) in [(FIRST, 0), (ACTIVE, 20)] {
        let (own, faults) = replica();
        faults.spoil(&own.fixture.path(name), BAD_POSITION);
        let own = own.restarted();
        assert_eq!((own.damage(), own.log.log_end_offset()), (vec![(base + 2, base + 5)], 30));
        assert_repaired(&own);
    }
}

#[test]
fn a_start_rebuilds_the_other_files_of_a_log_that_have_a_bad_block() {
    let names = files(replica().0.log.folder()).into_iter().map(|(name, _)| name);
    for name in names.filter(|name| name.rsplit('.').next() != Some("log")) {
        let (own, faults) = replica();
        faults.spoil(&own.fixture.path(&name), 0);
        let own = own.restarted();
        own.scrub();
        assert_eq!(offsets_of(&own.log), (0..30).collect::<Vec<_>>(), "{name}");
        assert_eq!((own.damage(), own.log.dir().offline_reason()), (vec![], None), "{name}");
    }
}

#[test]
fn a_bad_block_of_the_journal_costs_its_commit_and_is_reported() {
    let (dir, _, broker) = start();
    (0..3).for_each(|round| broker.write(0, NOW_MS + round));
    drop(broker);
    std::fs::write(dir.path().join(SEGMENT), b"").unwrap();
    let faults = Arc::new(Faults::default());
    faults.spoil(&dir.path().join("journal.b"), 4096 + 200);
    let broker = Journaled::open(dir.path(), FileSystem::with_hook(faults));
    assert_eq!(offsets_of(&broker.log(0)), [0, 1, 4, 5]);
    assert_eq!(missing(&broker.log(0)), [(2, 4), (6, 6)]);
    assert_eq!(broker.log(1).damage().unresolved().lost_end(), Some(0));
}

#[test]
fn a_disk_with_bad_blocks_in_many_files_goes_offline() {
    let (fixture, faults) = Fixture::with_faults(LogConfig::default());
    let log = fixture.open();
    for base in 0..=BAD_FILES_MAX {
        append(&log, plain(1, NOW_MS)).unwrap();
        compaction::roll(&log);
        faults.spoil(&fixture.path(&format!("{base:020}.log")), 0);
    }
    let own = Replica { log, fixture };
    for offset in 0..=BAD_FILES_MAX as i64 {
        assert_eq!(own.log.dir().offline_reason(), None);
        assert!(own.read(offset).is_err());
    }
    assert!(own.log.dir().offline_reason().is_some());
}

#[test]
fn a_reader_that_finds_a_file_short_starts_the_repair() {
    for (name, offset) in [(FIRST, 7), (ACTIVE, 27)] {
        let (own, _) = replica();
        let file = File::options().write(true).open(own.fixture.path(name)).unwrap();
        file.set_len(BAD_POSITION).unwrap();
        assert!(own.read(offset).is_err() && own.log.damage().needs_repair());
        assert_repaired(&own);
    }
}

#[test]
fn a_file_that_is_removed_or_replaced_while_it_is_open_comes_back() {
    for (name, is_replaced) in [(FIRST, false), (FIRST, true), (ACTIVE, false), (ACTIVE, true)] {
        let (own, _) = replica();
        std::fs::remove_file(own.fixture.path(name)).unwrap();
        if is_replaced {
            std::fs::write(own.fixture.path(name), b"something else").unwrap();
        }
        own.scrub();
        assert_repaired(&own);
    }
}

#[test]
fn records_are_verified_once_they_may_have_left_the_memory() {
    for (minutes, is_served) in [(1, true), (2, false)] {
        let (own, _) = replica();
        own.flip_batch(3);
        (0..minutes).for_each(|_| own.log.damage().age());
        assert_eq!(own.read(0).is_ok(), is_served);
    }
}

#[test]
fn a_folder_that_is_removed_while_its_log_is_open_comes_back() {
    let (own, _) = replica();
    let properties = "version=1\nnode.id=1\ncluster.id=AAAAAAAAAAAAAAAAAAAAAQ\n";
    std::fs::write(own.log.dir().path().join("meta.properties"), properties).unwrap();
    std::fs::remove_dir_all(own.log.folder()).unwrap();
    own.scrub();
    assert_repaired(&own);
    assert_repaired(&own.restarted());
}

#[test]
fn the_journal_is_replayed_into_a_segment_with_a_bad_block() {
    let (dir, _, broker) = start();
    (0..3).for_each(|round| broker.write(0, NOW_MS + round));
    drop(broker);
    let faults = Arc::new(Faults::default());
    faults.spoil(&dir.path().join(SEGMENT), 10);
    let broker = Journaled::open(dir.path(), FileSystem::with_hook(faults));
    assert_eq!((offsets_of(&broker.log(0)), missing(&broker.log(0))), ((0..6).collect(), vec![]));
}

#[test]
fn a_compacted_segment_of_another_length_is_distrusted_only_if_it_may_be_an_older_copy() {
    let batch_bytes = records(BatchOptions::default(), 1, NOW_MS, 10).len() as u64;
    let whole = 10 * batch_bytes;
    for (length, damage) in
        [(whole + 1, vec![]), (whole - 1, vec![(9, 10)]), (whole - batch_bytes, vec![(0, 10)])]
    {
        let own = Replica::with(compaction::compacted(), |log| {
            for key in 0..10 {
                let value = "v".repeat(10);
                compaction::put(log, BatchOptions::default(), &[(&key.to_string(), Some(&value))]);
            }
            compaction::roll(log);
            compaction::clean(log, NOW_MS);
        });
        File::options().write(true).open(own.fixture.path(FIRST)).unwrap().set_len(length).unwrap();
        own.scrub();
        assert_eq!(own.damage(), damage);
    }
}
