//! Idle files are closed, and opened again when they are needed.

use ottla_common::types::{BrokerId, TopicId};
use rustix::io::Errno;

use super::*;
use crate::log_manager::{LogManager, LogManagerConfig};
use crate::recovery;
use crate::segment::Segment;

fn small_segments() -> LogConfig {
    LogConfig { segment_bytes: 500, file_delete_delay_ms: 0, ..LogConfig::default() }
}

/// A log of several segments, all on disk.
fn long_log(fixture: &Fixture) -> (Log, Vec<Arc<Segment>>) {
    let log = fixture.open();
    for _ in 0..30 {
        append(&log, plain(1, NOW_MS)).unwrap();
    }
    log.flush().unwrap();
    log.prepare_checkpoint().unwrap();
    log.set_high_watermark(30);
    let segments = log.segments().load().to_vec();
    assert!(segments.len() > 5);
    (log, segments)
}

/// Opens other files until those of logs are closed.
fn need_others(fixture: &Fixture) {
    for _ in 0..100 {
        fixture.file_system.open(&fixture.folder.path().join("other")).unwrap();
    }
}

fn first_offset(segment: &Segment, offset: i64) -> i64 {
    segment.find_batch(offset).unwrap().unwrap().header.base_offset
}

#[test]
fn a_log_that_nobody_uses_has_few_files_open() {
    let fixture = Fixture::new(small_segments());
    let (log, segments) = long_log(&fixture);
    need_others(&fixture);
    assert!(fixture.file_system.open_count() < segments.len());
    assert_eq!(offsets_of(&log), (0..30).collect::<Vec<_>>());
    append(&log, plain(1, NOW_MS)).unwrap();
    assert_eq!(log.flush().unwrap(), 31);
}

#[test]
fn readers_of_a_deleted_segment_can_continue() {
    let fixture = Fixture::new(small_segments());
    let (log, segments) = long_log(&fixture);
    need_others(&fixture);
    log.advance_log_start_offset(30).unwrap();
    assert!(log.delete_old_segments(NOW_MS).unwrap() > 3);
    log.remove_deleted_files(i64::MAX);
    assert_eq!(log.segments().load().len(), 1);
    need_others(&fixture);
    for segment in &segments {
        assert_eq!(first_offset(segment, segment.base_offset()), segment.base_offset());
    }
}

#[test]
fn readers_of_a_deleted_log_do_not_see_a_new_one_of_its_name() {
    let fixture = Fixture::new(small_segments());
    let (log, segments) = long_log(&fixture);
    need_others(&fixture);
    log.withdraw().unwrap();
    log.for_each_file(crate::disk::files::DataFile::forget_name);
    std::fs::remove_dir_all(log.folder()).unwrap();
    let dir = log.dir().clone();
    let next = recovery::open(&dir, fixture.topic_partition(), Arc::default(), crashed(0)).unwrap();
    append(&next, plain(5, NOW_MS)).unwrap();
    let error = segments[0].find_batch(0).unwrap_err();
    let error = error.into_storage_error(segments[0].file());
    let error = log.log_folder().read_failed(error);
    assert!(matches!(error, StorageError::Closed { .. }), "{error}");
    assert!(dir.check_online().is_ok());
    assert_eq!(offsets_of(&next), [0, 1, 2, 3, 4]);
}

/// The next such call fails because too many files are open, and so does its retry.
fn fail_for_want(faults: &Faults, operation: FileOperation, suffix: &'static str) {
    let too_many = || (operation, suffix, Verdict::Fail(Errno::MFILE.into()));
    faults.rules.lock().extend([too_many(), too_many()]);
}

#[test]
fn a_log_whose_files_cannot_be_opened_refuses_appends_until_they_can() {
    let (fixture, faults) = Fixture::with_faults(small_segments());
    let (log, _) = long_log(&fixture);
    need_others(&fixture);
    fail_for_want(&faults, FileOperation::Open, ".log");
    let AppendError::Storage(error) = append(&log, plain(1, NOW_MS)).unwrap_err() else { panic!() };
    assert!(error.is_too_many_open(), "{error}");
    assert!(faults.rules.lock().is_empty());
    assert_eq!(append(&log, plain(1, NOW_MS)).unwrap().first_offset, 30);
    // A folder is opened to be synced.
    log.log_folder().note_changed_names();
    fail_for_want(&faults, FileOperation::SyncFolder, "t-0");
    assert!(log.flush().unwrap_err().is_too_many_open());
    assert_eq!(log.flushed_offset(), 30);
    faults.rules.lock().clear();
    let synced = faults.count(FileOperation::SyncFolder, "t-0");
    assert_eq!(log.flush().unwrap(), 31);
    assert_eq!(faults.count(FileOperation::SyncFolder, "t-0"), synced + 1);
    assert_eq!(log.dir().offline_reason(), None);
}

#[test]
fn a_new_log_frees_its_file_although_no_other_can_be_opened() {
    let (fixture, faults) = Fixture::with_faults(LogConfig::default());
    let log = fixture.open();
    log.set_topic_id(TopicId::random().unwrap()).unwrap();
    append(&log, plain(1, NOW_MS)).unwrap();
    fail_for_want(&faults, FileOperation::Open, "partition.metadata");
    assert_eq!(log.flush().unwrap(), 1);
    assert!(faults.rules.lock().is_empty());
    assert_eq!(faults.count(FileOperation::SyncData, "partition.metadata"), 1);
}

#[test]
fn logs_are_flushed_when_too_many_files_have_unsynced_data() {
    let dir = folder();
    let config = LogManagerConfig::new(vec![dir.path().to_owned()], BrokerId(1));
    let manager = LogManager::open(config, NOW_MS).unwrap();
    let write = |partition| {
        let key = TopicPartition::new("t", partition);
        let id = TopicId::random().unwrap();
        let log = manager.get_or_create(&key, id, Arc::default(), NOW_MS).unwrap();
        append(&log, plain(1, NOW_MS)).unwrap();
        log
    };
    let few: Vec<_> = (0..10).map(write).collect();
    manager.housekeeping(NOW_MS);
    assert!(!manager.dirs()[0].file_system().is_crowded());
    let many: Vec<_> = (10..40).map(write).collect();
    assert!(manager.dirs()[0].file_system().is_crowded());
    manager.housekeeping(NOW_MS);
    manager.flusher().stop();
    assert!(few.iter().chain(&many).all(|log| log.flushed_offset() == 1));
}

/// Many closed segments whose batches are on disk, before any checkpoint.
fn rolled_log(fixture: &Fixture) -> Log {
    let log = fixture.open();
    for _ in 0..100 {
        append(&log, plain(1, NOW_MS)).unwrap();
        log.flush().unwrap();
    }
    need_others(fixture);
    log
}

#[test]
fn the_indexes_of_closed_segments_do_not_stay_open_until_the_checkpoint_syncs_them() {
    let (fixture, faults) = Fixture::with_faults(small_segments());
    let log = rolled_log(&fixture);
    let closed = log.segments().load().len() - 1;
    assert!(closed > 20 && fixture.file_system.open_count() < 10);
    assert_eq!(log.prepare_checkpoint().unwrap(), 100);
    assert_eq!(faults.count(FileOperation::SyncData, "index"), 2 * closed);
}

#[test]
fn a_write_that_was_lost_while_an_index_was_closed_fails_the_checkpoint() {
    for left in [&[0; 12][..], &[]] {
        let fixture = Fixture::new(small_segments());
        let log = rolled_log(&fixture);
        std::fs::write(fixture.path("00000000000000000000.timeindex"), left).unwrap();
        let error = log.prepare_checkpoint().unwrap_err().to_string();
        assert!(error.contains("differs from what was written"), "{error}");
        assert_eq!(log.offsets().recovery_point, 0);
    }
}
