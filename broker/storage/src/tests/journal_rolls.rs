//! Rolls take the journal too, so that no acknowledgement waits for a sync of the log's folder.

use super::journal::{Journaled, SEGMENT, journal_syncs, reopened_end, start, without_the_journal};
use super::*;

const SECOND_SEGMENT: &str = "t-0/00000000000000000003.log";

/// Three of these fill a segment.
fn append_third(log: &Log) {
    append(log, records(BatchOptions::default(), 1, NOW_MS, 3_500)).unwrap();
}

/// The last commit has the end of the first segment and the start of the second.
fn roll(broker: &Journaled) {
    for batches in [2, 2] {
        (0..batches).for_each(|_| append_third(&broker.log(0)));
        broker.commit(&[0]);
    }
    assert_eq!(broker.log(0).segments().load().len(), 2);
}

/// The second segment has no files, and the first no batches.
fn after_a_power_cut() -> tempfile::TempDir {
    let (dir, _, broker) = start();
    roll(&broker);
    drop(broker);
    for suffix in ["log", "index", "timeindex", "snapshot"] {
        std::fs::remove_file(dir.path().join(SECOND_SEGMENT).with_extension(suffix)).unwrap();
    }
    std::fs::write(dir.path().join(SEGMENT), b"").unwrap();
    dir
}

#[test]
fn the_folder_is_synced_when_the_lap_is_retired_and_not_before() {
    let (_dir, faults, broker) = start();
    roll(&broker);
    let own_syncs = || {
        let folders = faults.count(FileOperation::SyncFolder, "t-0");
        (faults.count(FileOperation::SyncData, ".log"), folders)
    };
    assert_eq!((journal_syncs(&faults), own_syncs()), (2, (0, 0)));
    broker.manager.empty_journals();
    assert_eq!((own_syncs(), broker.log(0).offsets().synced), ((2, 1), 4));
}

#[test]
fn a_log_that_syncs_itself_after_such_a_roll_syncs_its_folder() {
    let (_dir, faults, broker) = start();
    roll(&broker);
    broker.log(0).flush().unwrap();
    assert_eq!(faults.count(FileOperation::SyncFolder, "t-0"), 1);
}

#[test]
fn a_log_syncs_itself_if_its_folder_cannot_be_kept_open() {
    let (_dir, faults, broker) = start();
    faults.fail(FileOperation::Open, "t-0", io::ErrorKind::Other);
    roll(&broker);
    assert_eq!((journal_syncs(&faults), broker.log(0).offsets().synced), (1, 4));
}

#[test]
fn replay_creates_a_segment_whose_name_was_lost() {
    let dir = after_a_power_cut();
    let faults = Arc::new(Faults::default());
    let broker = Journaled::open(dir.path(), FileSystem::with_hook(faults.clone()));
    assert_eq!(offsets_of(&broker.log(0)), [0, 1, 2, 3]);
    assert!(broker.log(0).damage().missing_offsets().is_empty());
    let calls = faults.calls.lock();
    let first = |operation, suffix| {
        calls.iter().position(|call| call.0 == operation && call.1.ends_with(suffix)).unwrap()
    };
    assert!(first(FileOperation::SyncFolder, "t-0") < first(FileOperation::Remove, "journal.a"));
}

#[test]
fn replay_does_not_bring_back_a_segment_that_retention_has_deleted() {
    let (dir, _, broker) = start();
    let log = broker.log(0);
    for _ in 0..7 {
        append_third(&log);
        broker.commit(&[0]);
    }
    log.set_high_watermark(7);
    log.set_config(Arc::new(LogConfig { retention_bytes: 1, ..LogConfig::default() }));
    assert_eq!(log.delete_old_segments(NOW_MS).unwrap(), 2);
    drop((log, broker));
    assert_eq!(offsets_of(&Journaled::open(dir.path(), FileSystem::real()).log(0)), [6]);
}

#[test]
fn replay_creates_no_segment_behind_the_batches_of_another_program() {
    // It has written other batches, or has continued the first segment.
    for (kept, written) in [(0, 1), (3, 2)] {
        let dir = after_a_power_cut();
        without_the_journal(dir.path(), |other| {
            (0..kept).for_each(|_| append_third(&other.log(0)));
            append(&other.log(0), plain(written, NOW_MS + 500)).unwrap();
        });
        assert_eq!(reopened_end(dir.path()), kept + written);
        assert!(!dir.path().join(SECOND_SEGMENT).exists());
    }
}

#[test]
fn retention_deletes_a_segment_only_when_the_next_one_would_survive_a_power_cut() {
    for is_journaled in [true, false] {
        let (_dir, faults, broker) = start();
        let log = broker.log(0);
        if is_journaled {
            roll(&broker);
        } else {
            (0..4).for_each(|_| append_third(&log));
        }
        log.set_high_watermark(4);
        log.set_config(Arc::new(LogConfig { retention_bytes: 1, ..LogConfig::default() }));
        // The sync of the start mark would bring the next segment's name to disk too.
        for _ in 0..2 {
            faults.fail(FileOperation::SyncFolder, "t-0", io::ErrorKind::StorageFull);
        }
        assert!(log.delete_old_segments(NOW_MS).unwrap_err().is_disk_full());
        assert_eq!(faults.count(FileOperation::Rename, ""), 0);
        assert_eq!(faults.count(FileOperation::SyncData, SEGMENT), usize::from(!is_journaled));
        assert_eq!(log.delete_old_segments(NOW_MS).unwrap(), 1);
    }
}

#[test]
fn retention_syncs_only_the_start_mark_in_a_log_that_is_on_disk() {
    let (_dir, faults, broker) = start();
    roll(&broker);
    broker.manager.checkpoint();
    let log = broker.log(0);
    log.set_high_watermark(4);
    log.set_config(Arc::new(LogConfig { retention_bytes: 1, ..LogConfig::default() }));
    faults.calls.lock().clear();
    assert_eq!(log.delete_old_segments(NOW_MS).unwrap(), 1);
    let count = |operation| faults.count(operation, "");
    assert_eq!((count(FileOperation::SyncData), count(FileOperation::SyncFolder)), (0, 1));
}

#[test]
fn the_rolls_of_one_log_share_a_descriptor_of_its_folder() {
    let (_dir, faults, broker) = start();
    for _ in 0..7 {
        append_third(&broker.log(0));
        broker.commit(&[0]);
    }
    assert_eq!((journal_syncs(&faults), faults.count(FileOperation::Open, "t-0")), (7, 1));
}
