//! Disks that are full, fail or lie.

use std::sync::atomic::{AtomicBool, Ordering};

use ottla_common::types::TopicId;

use super::*;
use crate::dir::dir_checkpoints::DirCheckpoints;
use crate::formats::checkpoints::PARTITION_METADATA_FILE;

#[test]
fn a_full_disk_refuses_appends_until_there_is_room() {
    let (fixture, faults) = Fixture::with_faults(LogConfig::default());
    let log = fixture.open();
    append(&log, plain(2, NOW_MS)).unwrap();
    let before = files(log.folder());
    faults.cut_short(".log", 30, io::ErrorKind::StorageFull);
    let error = append(&log, plain(2, NOW_MS)).unwrap_err();
    let AppendError::Storage(error) = error else { panic!("{error}") };
    assert!(error.is_shortage() && log.dir().space().is_short(), "operators are warned");
    assert_eq!(files(log.folder()), before, "what was written of it was taken back");
    assert_eq!(offsets_of(&log), [0, 1], "reads continue");
    assert_eq!(log.dir().offline_reason(), None);
    assert_eq!(append(&log, plain(1, NOW_MS)).unwrap().first_offset, 2);
    drop(log);
    assert_eq!(offsets_of(&fixture.open()), [0, 1, 2]);
}

#[test]
fn a_disk_that_is_full_while_rolling_refuses_appends_until_there_is_room() {
    let size = plain(1, 0).len() as u32;
    let config =
        LogConfig { segment_bytes: 2 * size, index_interval_bytes: 1, ..LogConfig::default() };
    let (fixture, faults) = Fixture::with_faults(config);
    let log = fixture.open();
    for timestamp in [NOW_MS - 2, NOW_MS - 1] {
        append(&log, plain(1, timestamp)).unwrap();
    }
    let steps = [
        (FileOperation::Write, ".index"),
        (FileOperation::Write, ".timeindex"),
        (FileOperation::Open, ".snapshot"),
        (FileOperation::Write, ".snapshot"),
        (FileOperation::Open, "2.log"),
        (FileOperation::Open, "2.timeindex"),
    ];
    for (operation, suffix) in steps {
        faults.fail(operation, suffix, io::ErrorKind::StorageFull);
        let refused = append(&log, plain(1, NOW_MS));
        assert!(
            matches!(refused, Err(AppendError::Storage(_))),
            "{operation:?} {suffix}: {refused:?}"
        );
        assert!(faults.rules.lock().is_empty(), "{operation:?} {suffix} was not reached");
        // Rolling may have been done in part. A smaller limit is no reason to take the directory
        // offline.
        let roomy = LogConfig { segment_bytes: 100 * size, ..LogConfig::default() };
        let config = log.config();
        log.set_config(Arc::new(roomy));
        append(&log, plain(1, NOW_MS)).unwrap();
        log.truncate_to(2).unwrap();
        log.set_config(config);
    }
    append(&log, plain(1, NOW_MS)).unwrap();
    assert!(fixture.path("00000000000000000002.log").exists());
    assert_eq!(offsets_of(&log), [0, 1, 2]);
    drop(log);
    assert_eq!(offsets_of(&fixture.open()), [0, 1, 2]);
}

/// Two records in a full segment, on a disk that is full when the next one is created. Then
/// the limit is raised, and the log continues in the first segment.
fn grown_past_a_failed_roll(operation: FileOperation, suffix: &'static str) -> (Fixture, Log) {
    let segment_bytes = 2 * plain(1, 0).len() as u32;
    let config = LogConfig { segment_bytes, preallocate: true, ..LogConfig::default() };
    let (fixture, faults) = Fixture::with_faults(config);
    let log = fixture.open();
    append(&log, plain(1, NOW_MS)).unwrap();
    append(&log, plain(1, NOW_MS)).unwrap();
    faults.fail(operation, suffix, io::ErrorKind::StorageFull);
    append(&log, plain(1, NOW_MS)).unwrap_err();
    assert!(faults.rules.lock().is_empty(), "{operation:?} {suffix} was not reached");
    log.set_config(Arc::default());
    append(&log, plain(2, NOW_MS)).unwrap();
    (fixture, log)
}

#[test]
fn a_segment_that_could_not_be_made_hides_nothing_after_a_restart() {
    let steps = [(FileOperation::Reserve, "2.log"), (FileOperation::Open, "2.timeindex")];
    for (operation, suffix) in steps {
        let (fixture, log) = grown_past_a_failed_roll(operation, suffix);
        assert!(!files(log.folder()).iter().any(|(name, _)| name.ends_with("2.log")));
        log.close().unwrap();
        drop(log);
        assert_eq!(offsets_of(&fixture.open_clean()), [0, 1, 2, 3], "{operation:?} {suffix}");
        for recovery_point in [0, 2, 4] {
            let log = fixture.try_open(crashed(recovery_point)).unwrap();
            assert_eq!(offsets_of(&log), [0, 1, 2, 3], "{operation:?} {suffix}");
        }
    }
}

#[test]
fn a_segment_that_can_neither_be_made_nor_removed_takes_the_directory_offline() {
    let segment_bytes = plain(1, 0).len() as u32;
    let config = LogConfig { segment_bytes, ..LogConfig::default() };
    let (fixture, faults) = Fixture::with_faults(config);
    let log = fixture.open();
    append(&log, plain(1, NOW_MS)).unwrap();
    faults.fail(FileOperation::Open, "1.timeindex", io::ErrorKind::StorageFull);
    faults.fail(FileOperation::Remove, "1.log", io::ErrorKind::StorageFull);
    append(&log, plain(1, NOW_MS)).unwrap_err();
    assert!(log.dir().offline_reason().unwrap().contains("remove"));
}

#[test]
fn a_failed_flush_takes_the_directory_offline_for_good() {
    let (fixture, faults) = Fixture::with_faults(LogConfig::default());
    let log = fixture.open();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let listener = seen.clone();
    log.on_flush(Arc::new(move |offset| listener.lock().push(offset)));
    append(&log, plain(2, NOW_MS)).unwrap();
    log.flush().unwrap();
    append(&log, plain(2, NOW_MS)).unwrap();
    faults.fail(FileOperation::SyncData, ".log", io::ErrorKind::Other);
    log.flush().unwrap_err();
    let flushes = faults.count(FileOperation::SyncData, ".log");
    assert!(log.dir().offline_reason().unwrap().contains("flush"));
    // The operating system's next call would succeed, but prove nothing.
    assert!(matches!(log.flush(), Err(StorageError::DirectoryOffline { .. })));
    assert_eq!(faults.count(FileOperation::SyncData, ".log"), flushes);
    assert!(matches!(
        append(&log, plain(1, 0)),
        Err(AppendError::Storage(StorageError::DirectoryOffline { .. }))
    ));
    assert_eq!((log.flushed_offset(), seen.lock().as_slice()), (2, &[2][..]));
}

/// Fails to write what is behind some byte of the logs, once, and reports success from then on. The
/// page cache has those bytes until it is dropped.
#[derive(Debug, Default)]
struct LosingDisk {
    lost_from: Mutex<Option<usize>>,
    has_told: AtomicBool,
}

impl FaultHook for LosingDisk {
    fn before(&self, operation: FileOperation, path: &Path, _length: usize) -> Verdict {
        let Some(lost_from) = *self.lost_from.lock() else { return Verdict::Proceed };
        match operation {
            FileOperation::SyncData if !self.has_told.swap(true, Ordering::Relaxed) => {
                return Verdict::Fail(io::ErrorKind::Other.into());
            }
            FileOperation::ReconcileCache => {
                let mut bytes = std::fs::read(path).unwrap();
                bytes[lost_from..].fill(0);
                std::fs::write(path, bytes).unwrap();
            }
            _ => {}
        }
        Verdict::Proceed
    }
}

#[test]
fn a_log_is_recovered_although_there_is_no_room_to_write_it_over_itself() {
    let faults = Arc::new(Faults::default());
    let file_system = FileSystem::with_hook(faults.clone());
    let fixture = Fixture { file_system, ..Fixture::new(LogConfig::default()) };
    let log = fixture.open();
    append(&log, plain(2, NOW_MS)).unwrap();
    log.dir().unlock();
    faults.fail(FileOperation::ReconcileCache, ".log", io::ErrorKind::StorageFull);
    assert_eq!(fixture.open().log_end_offset(), 2);
    assert_eq!(faults.count(FileOperation::ReconcileCache, ".log"), 1);
}

#[test]
fn what_a_failed_flush_lost_is_not_found_in_memory_by_the_next_run() {
    let disk = Arc::new(LosingDisk::default());
    let file_system = FileSystem::with_hook(disk.clone());
    let fixture = Fixture { file_system, ..Fixture::new(LogConfig::default()) };
    let log = fixture.open();
    append(&log, plain(2, NOW_MS)).unwrap();
    log.flush().unwrap();
    *disk.lost_from.lock() = Some(log.size_bytes() as usize);
    append(&log, plain(2, NOW_MS)).unwrap();
    log.flush().unwrap_err();
    log.dir().unlock();
    drop(log);

    let log = fixture.open();
    assert_eq!(offsets_of(&log), [0, 1]);
    append(&log, plain(1, NOW_MS)).unwrap();
    log.close().unwrap();
    drop(log);
    assert_eq!(offsets_of(&fixture.open_clean()), [0, 1, 2], "a clean stop needs no such care");
}

#[test]
fn a_failed_write_takes_the_directory_offline() {
    let (fixture, faults) = Fixture::with_faults(LogConfig::default());
    let log = fixture.open();
    faults.fail(FileOperation::Write, ".log", io::ErrorKind::Other);
    append(&log, plain(2, NOW_MS)).unwrap_err();
    assert!(log.dir().offline_reason().is_some());
}

#[test]
fn names_are_on_disk_before_a_flush_says_so() {
    let size = plain(1, 0).len() as u32;
    let config = LogConfig { segment_bytes: size, ..LogConfig::default() };
    let (fixture, faults) = Fixture::with_faults(config);
    let log = fixture.open();
    append(&log, plain(1, NOW_MS)).unwrap();
    log.flush().unwrap();
    assert_eq!(faults.count(FileOperation::SyncFolder, "t-0"), 1, "the log's folder is new");
    let root = fixture.folder.path().to_str().unwrap();
    assert_eq!(faults.count(FileOperation::SyncFolder, root), 1);
    append(&log, plain(1, NOW_MS)).unwrap();
    log.flush().unwrap();
    assert_eq!(faults.count(FileOperation::SyncFolder, "t-0"), 2, "a segment is new");
    log.flush().unwrap();
    assert_eq!(faults.count(FileOperation::SyncFolder, "t-0"), 2);
    assert_eq!(faults.count(FileOperation::SyncFolder, root), 1);
}

#[test]
fn the_topic_id_is_on_disk_before_the_records() {
    let (fixture, faults) = Fixture::with_faults(LogConfig::default());
    let log = fixture.open();
    log.set_topic_id(TopicId::random().unwrap()).unwrap();
    append(&log, plain(1, NOW_MS)).unwrap();
    let before = faults.count(FileOperation::SyncData, ".log");
    faults.fail(FileOperation::SyncData, PARTITION_METADATA_FILE, io::ErrorKind::Other);
    log.flush().unwrap_err();
    assert_eq!(faults.count(FileOperation::SyncData, ".log"), before);
}

#[test]
fn segments_that_were_truncated_are_gone_from_disk_before_a_flush_says_so() {
    let segment_bytes = plain(1, 0).len() as u32;
    let (fixture, faults) =
        Fixture::with_faults(LogConfig { segment_bytes, ..LogConfig::default() });
    let log = fixture.open();
    for _ in 0..3 {
        append(&log, plain(1, NOW_MS)).unwrap();
    }
    log.flush().unwrap();
    log.truncate_to(1).unwrap();
    let before = faults.count(FileOperation::SyncFolder, "t-0");
    append(&log, plain(1, NOW_MS)).unwrap();
    log.flush().unwrap();
    assert_eq!(faults.count(FileOperation::SyncFolder, "t-0"), before + 1);
}

#[test]
fn a_truncation_is_on_disk_before_the_recovery_point_is_passed() {
    let (fixture, _faults) = Fixture::with_faults(LogConfig::default());
    let log = fixture.open();
    for _ in 0..4 {
        append(&log, plain(2, NOW_MS)).unwrap();
    }
    log.flush().unwrap();
    assert_eq!(log.prepare_checkpoint().unwrap(), 8);
    let key = fixture.topic_partition();
    let change = |on_disk: &mut DirCheckpoints| on_disk.recovery_points.extend([(key, 8)]);
    log.dir().checkpoints().update(change).unwrap();
    log.truncate_to(4).unwrap();
    let path = fixture.folder.path().join("recovery-point-offset-checkpoint");
    assert_eq!(std::fs::read_to_string(path).unwrap().trim_end(), "0\n1\nt 0 \t4");
    assert_eq!(log.prepare_checkpoint().unwrap(), 4);
}

#[test]
fn cutting_off_the_last_aborted_transaction_of_a_segment_is_synced() {
    use crate::segment::aborted_index::{AbortedEntry, AbortedIndex};
    let (fixture, faults) = Fixture::with_faults(LogConfig::default());
    let (files, path) = (&fixture.file_system, fixture.folder.path().join("0.txnindex"));
    let mut index = AbortedIndex::create(files, &path).unwrap();
    let entry =
        AbortedEntry { producer_id: 1, first_offset: 0, last_offset: 5, last_stable_offset: 6 };
    index.append(files, entry).unwrap();
    index.truncate_to(files, 0).unwrap();
    assert_eq!(faults.count(FileOperation::SyncData, ".txnindex"), 1);
}
