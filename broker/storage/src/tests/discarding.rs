//! Nothing drops records without a reason that holds, and what is not routine can be undone.

use ottla_common::types::{BrokerId, TopicId, Uuid};
use ottla_retention::disk::DiskUsage;

use super::manager::create;
use super::*;
use crate::disk::discard::Reason;
use crate::disk::trash::DEFAULT_RETENTION_MS;
use crate::formats::checkpoints::LOG_START_FILE;
use crate::log_manager::lifecycle::NewLogs;
use crate::log_manager::{LogManager, LogManagerConfig};

const ID: TopicId = Uuid([1; 16]);
const SEGMENT: &str = "00000000000000000000.log";

fn open_on(dir: &Path, file_system: FileSystem) -> Arc<LogManager> {
    let config = LogManagerConfig::new(vec![dir.to_owned()], BrokerId(1));
    let manager = LogManager::open(LogManagerConfig { file_system, ..config }, NOW_MS).unwrap();
    manager.advance_generations(&Default::default());
    manager
}

fn open(dir: &Path) -> Arc<LogManager> {
    open_on(dir, FileSystem::real())
}

/// A log with the committed offsets 0 to 9.
pub(super) fn filled(manager: &LogManager, partition: i32, topic_id: TopicId) -> Arc<Log> {
    let log = create(manager, partition, topic_id);
    append(&log, idempotent(3, 0, 10)).unwrap();
    log.flush().unwrap();
    log.set_high_watermark(10);
    log
}

pub(super) fn delete(manager: &LogManager, log: &Log) {
    let reason = Reason::TopicDeleted { topic_id: log.topic_id().unwrap(), purge: false };
    manager.discard(std::slice::from_ref(log.topic_partition()), &reason).unwrap();
}

fn assigned(manager: &LogManager, id: TopicId) -> Arc<Log> {
    let topic = NewLogs { name: &"t".into(), id, config: &Arc::default(), partitions: [0].into() };
    manager.get_or_create_all(&topic, NOW_MS).remove(&0).unwrap().unwrap()
}

#[test]
fn the_file_system_refuses_to_destroy_records() {
    let fixture = Fixture::new(LogConfig::default());
    let log = fixture.open();
    append(&log, plain(2, NOW_MS)).unwrap();
    let (files, segment, other) = (&fixture.file_system, fixture.path(SEGMENT), fixture.path("x"));
    files.write_atomically(&other, b"x").unwrap();
    assert!(files.remove(&segment).is_err());
    assert!(files.rename(&segment, &other).is_err());
    assert!(files.rename(&other, &segment).is_err());
    assert!(files.open(&segment).unwrap().set_length(1).is_err());
    assert!(files.rename(log.folder(), &fixture.folder.path().join("gone")).is_err());
    assert!(crate::disk::discard::remove_deleted(files, log.folder()).is_err());
    assert_eq!(offsets_of(&log), [0, 1]);
}

#[test]
fn a_reason_that_does_not_hold_changes_nothing() {
    let dir = folder();
    let manager = open(dir.path());
    let log = filled(&manager, 0, ID);
    for reason in [
        Reason::TopicDeleted { topic_id: Uuid([2; 16]), purge: true },
        Reason::ReplicaRemoved { broker_id: BrokerId(1), holders: vec![BrokerId(2), BrokerId(1)] },
        Reason::ReplicaRemoved { broker_id: BrokerId(1), holders: Vec::new() },
        Reason::Stray { owner: ID },
        Reason::Moved { copy_end_offset: 9 },
        Reason::UnfinishedCopy,
        Reason::Empty,
    ] {
        let refused = manager.discard(std::slice::from_ref(log.topic_partition()), &reason);
        assert!(matches!(refused, Err(StorageError::Kept { .. })), "{reason:?}");
    }
    let disk = |free_bytes| DiskUsage { broker: 1, total_bytes: 100, free_bytes };
    for reason in [
        Reason::Age { age_ms: 5, retention_ms: 5, unneeded_before: 10 },
        Reason::Age { age_ms: 5, retention_ms: -1, unneeded_before: 10 },
        Reason::Age { age_ms: 6, retention_ms: 5, unneeded_before: 9 },
        Reason::ShortDisk { age_ms: 5, min_ms: 5, disk: disk(15), unneeded_before: 10 },
        Reason::ShortDisk { age_ms: 6, min_ms: 5, disk: disk(16), unneeded_before: 10 },
        Reason::ShortDisk { age_ms: 6, min_ms: 5, disk: disk(15), unneeded_before: 9 },
        Reason::Size { bytes_left: 0, retention_bytes: 1, high_watermark: 10 },
        Reason::BeforeStart { log_start_offset: 9 },
        Reason::Compaction { replacement: dir.path().join("missing") },
        Reason::Truncation { offset: 1, log_start_offset: 0 },
        Reason::Repair { valid_until: 1 },
    ] {
        let mut discard = log.log_folder().discard(reason.clone());
        let refused = log.segments().active().discard(&mut discard);
        assert!(matches!(refused, Err(StorageError::Kept { .. })), "{reason:?}");
    }
    assert_eq!(offsets_of(&manager.log(log.topic_partition()).unwrap()).len(), 10);
}

#[test]
fn truncated_records_go_to_the_trash_and_expired_ones_do_not() {
    let size = plain(1, NOW_MS).len();
    let config = LogConfig { segment_bytes: 2 * size as u32, ..LogConfig::default() };
    let fixture = Fixture::new(LogConfig { retention_ms: 1000, ..config });
    let log = fixture.open();
    (0..6).for_each(|_| _ = append(&log, plain(1, NOW_MS)).unwrap());
    log.truncate_to(3).unwrap();
    let kept = |base: i64| std::fs::read(fixture.trashed(&format!("{base:020}.log.kept"))).unwrap();
    assert_eq!((kept(3).len(), kept(4).len()), (size, 2 * size));
    log.set_high_watermark(3);
    assert_eq!(log.delete_old_segments(NOW_MS + 5000).unwrap(), 2);
    assert_eq!(log.dir().trash().size_bytes(), 3 * size as u64);
}

#[test]
fn a_deleted_log_comes_back_as_it_was_after_a_crash() {
    let dir = folder();
    let manager = open(dir.path());
    let log = filled(&manager, 0, ID);
    log.advance_log_start_offset(4).unwrap();
    manager.checkpoint();
    delete(&manager, &log);
    drop((manager, log));
    let manager = open(dir.path());
    assert!(manager.logs().is_empty(), "its folder is not taken for lost");
    // The name is in use again.
    let other = filled(&manager, 0, Uuid([2; 16]));
    let log = assigned(&manager, ID);
    assert!(other.is_closed() && manager.trashed(ID, false).is_empty());
    drop((manager, log, other));
    let log = assigned(&open(dir.path()), ID);
    assert_eq!((log.local_start_offset(), log.high_watermark(), log.log_end_offset()), (4, 10, 10));
    assert!(append(&log, idempotent(2, 10, 1)).is_err(), "the producer's epoch has not gone back");
    assert!(append(&log, idempotent(3, 0, 10)).unwrap().duplicate);
}

#[test]
fn the_trash_does_not_hide_the_loss_of_a_later_log() {
    let dir = folder();
    let manager = open(dir.path());
    let log = filled(&manager, 0, ID);
    manager.checkpoint();
    delete(&manager, &log);
    manager.housekeeping(NOW_MS);
    filled(&manager, 0, Uuid([2; 16]));
    manager.checkpoint();
    drop((manager, log));
    std::fs::remove_dir_all(dir.path().join("t-0")).unwrap();
    assert!(open(dir.path()).logs()[0].damage().has_lost_all());
}

#[test]
fn a_reassigned_or_shortened_log_does_not_pass_for_a_whole_one() {
    let dir = folder();
    let manager = open(dir.path());
    let (moved, deleted) = (filled(&manager, 0, ID), filled(&manager, 1, ID));
    delete(&manager, &deleted);
    assert!(manager.trashed(ID, false)[0].is_whole);
    std::fs::write(trash_entries(dir.path())[0].join("t-1").join(SEGMENT), b"").unwrap();
    let reason = Reason::ReplicaRemoved { broker_id: BrokerId(1), holders: vec![BrokerId(2)] };
    manager.discard(std::slice::from_ref(moved.topic_partition()), &reason).unwrap();
    assert_eq!(trash_entries(dir.path()).len(), 2);
    let found = manager.trashed(ID, false);
    assert_eq!((found.len(), found[0].is_whole), (1, false));
    assert_eq!(assigned(&manager, ID).log_end_offset(), 0);
}

#[test]
fn the_trash_expires_unless_a_restore_has_begun() {
    let dir = folder();
    let manager = open(dir.path());
    let ids = [1, 2, 3].map(|byte| Uuid([byte; 16]));
    ids.iter().for_each(|id| delete(&manager, &filled(&manager, 0, *id)));
    manager.purge(ids[0]);
    manager.housekeeping(NOW_MS + DEFAULT_RETENTION_MS - 1);
    assert_eq!(trash_entries(dir.path()).len(), 2);
    assert_eq!(manager.trashed(ids[1], true).len(), 1);
    manager.housekeeping(NOW_MS + DEFAULT_RETENTION_MS);
    assert_eq!(ids.map(|id| manager.trashed(id, false).len()), [0, 1, 0]);
    manager.set_trash_retention_ms(0);
    delete(&manager, &filled(&manager, 0, ids[0]));
    assert_eq!(trash_entries(dir.path()).len(), 1);
}

#[test]
fn the_starts_of_many_logs_are_written_once() {
    let (dir, faults) = (folder(), Arc::new(Faults::default()));
    let manager = open_on(dir.path(), FileSystem::with_hook(faults.clone()));
    let logs: Vec<_> = (0..20).map(|partition| filled(&manager, partition, ID)).collect();
    logs.iter().for_each(|log| assert_eq!(log.move_start(4).unwrap(), Some(4)));
    assert!(logs.iter().all(|log| log.written_start_offset() == 0));
    logs.iter().for_each(|log| log.write_start().unwrap());
    assert!(logs.iter().all(|log| log.written_start_offset() == 4));
    assert_eq!(faults.count(FileOperation::Rename, &format!("{LOG_START_FILE}.tmp")), 1);
    drop((manager, logs));
    assert!(open(dir.path()).logs().iter().all(|log| log.local_start_offset() == 4));
}

#[test]
fn records_that_are_committed_while_a_deletion_waits_are_synced_before_the_start_moves() {
    let fixture = Fixture::new(LogConfig::default());
    let log = fixture.open();
    for end in 1..=200 {
        append(&log, plain(1, NOW_MS)).unwrap();
        let (writer, begun) = (log.writer().unwrap(), std::sync::Barrier::new(2));
        std::thread::scope(|scope| {
            let deletion = scope.spawn(|| {
                begun.wait();
                log.advance_log_start_offset(end)
            });
            begun.wait();
            std::thread::yield_now();
            log.set_high_watermark(end);
            drop(writer);
            assert_eq!(deletion.join().unwrap().unwrap(), Some(end));
        });
        assert!(!log.segments().active().file().has_unsynced_writes(), "at offset {end}");
    }
}

#[test]
fn a_truncation_does_not_wait_for_the_trash_to_be_on_disk() {
    let (fixture, faults) = Fixture::with_faults(LogConfig::default());
    let log = fixture.open();
    (0..2).for_each(|_| _ = append(&log, plain(1, NOW_MS)).unwrap());
    log.truncate_to(1).unwrap();
    assert!(fixture.trashed(&format!("{:020}.log.kept", 1)).is_file());
    assert_eq!(faults.count(FileOperation::SyncData, ".log.kept"), 0);
    assert_eq!(faults.count(FileOperation::SyncFolder, "-delete"), 0);
}

/// A process that has no file descriptor left, while it is set.
#[derive(Debug, Default)]
struct NoDescriptors(std::sync::atomic::AtomicBool);

impl FaultHook for NoDescriptors {
    fn before(&self, operation: FileOperation, _: &Path, _: usize) -> Verdict {
        let opens = matches!(operation, FileOperation::Open | FileOperation::SyncFolder);
        match opens && self.0.load(std::sync::atomic::Ordering::Relaxed) {
            true => Verdict::Fail(rustix::io::Errno::MFILE.into()),
            false => Verdict::Proceed,
        }
    }
}

#[test]
fn a_deletion_without_file_descriptors_reaches_the_trash_later() {
    for is_restored_first in [false, true] {
        let (dir, hook) = (folder(), Arc::new(NoDescriptors::default()));
        let set = |is_short| hook.0.store(is_short, std::sync::atomic::Ordering::Relaxed);
        let manager = open_on(dir.path(), FileSystem::with_hook(hook.clone()));
        let name = filled(&manager, 0, ID).topic_partition().clone();
        set(true);
        let reason = Reason::TopicDeleted { topic_id: ID, purge: false };
        let error = manager.discard(std::slice::from_ref(&name), &reason).unwrap_err();
        assert!(error.is_too_many_open(), "{error}");
        manager.housekeeping(NOW_MS);
        assert!(manager.get_or_create(&name, Uuid([2; 16]), Arc::default(), NOW_MS).is_err());
        set(false);
        if !is_restored_first {
            manager.housekeeping(NOW_MS);
            assert_eq!(manager.trashed(ID, false).len(), 1);
        }
        let log = assigned(&manager, ID);
        manager.housekeeping(NOW_MS);
        assert_eq!(offsets_of(&log).len(), 10);
        assert!(log.folder().exists() && manager.trashed(ID, false).is_empty());
    }
}

/// Like an SMB share, it does not rename a folder in which this process has a file open.
#[derive(Debug)]
#[cfg(target_os = "linux")]
pub(super) struct PinsOpenFolders;

#[cfg(target_os = "linux")]
impl FaultHook for PinsOpenFolders {
    fn before(&self, operation: FileOperation, path: &Path, _: usize) -> Verdict {
        let descriptors = || std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        let mut open = (operation == FileOperation::Rename).then(descriptors).into_iter().flatten();
        match open.any(|fd| fd.path().read_link().is_ok_and(|file| file.parent() == Some(path))) {
            true => Verdict::Fail(rustix::io::Errno::ACCESS.into()),
            false => Verdict::Proceed,
        }
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_folder_that_cannot_be_renamed_while_it_is_read_reaches_the_trash_later() {
    let dir = folder();
    let manager = open_on(dir.path(), FileSystem::with_hook(Arc::new(PinsOpenFolders)));
    let logs = [0, 1].map(|partition| filled(&manager, partition, ID));
    let names = logs.each_ref().map(|log| log.topic_partition().clone());
    let reader = std::fs::File::open(logs[0].folder().join(SEGMENT)).unwrap();
    let reason = Reason::TopicDeleted { topic_id: ID, purge: false };
    assert!(manager.discard(&names, &reason).unwrap_err().is_folder_in_use());
    manager.housekeeping(NOW_MS);
    assert_eq!(manager.trashed(ID, false).len(), 1, "the log that nobody reads");
    let entries = || std::fs::read_dir(logs[0].dir().trash().path()).unwrap().count();
    let before = entries();
    manager.housekeeping(NOW_MS);
    assert_eq!(entries(), before, "an attempt that moves nothing leaves nothing");
    assert!(manager.get_or_create(&names[0], Uuid([2; 16]), Arc::default(), NOW_MS).is_err());
    logs[0].dir().check_online().unwrap();

    drop(reader);
    manager.housekeeping(NOW_MS);
    assert!(manager.trashed(ID, false).iter().map(|log| log.is_whole).eq([true, true]));
    assert_eq!(offsets_of(&assigned(&manager, ID)).len(), 10);
}

#[test]
fn a_spare_replica_leaves_the_trash_before_an_older_deleted_topic() {
    let dir = folder();
    let manager = open(dir.path());
    delete(&manager, &filled(&manager, 0, ID));
    let spare = filled(&manager, 1, Uuid([2; 16]));
    let moved = Reason::ReplicaRemoved { broker_id: BrokerId(1), holders: vec![BrokerId(2)] };
    manager.discard(std::slice::from_ref(spare.topic_partition()), &moved).unwrap();
    let trash = spare.dir().trash();
    assert!(trash.free_oldest().is_some() && manager.has_trashed(ID));
    assert!(trash.free_oldest().is_some() && !manager.has_trashed(ID));
}

/// A volume with this many bytes in all, and free.
#[derive(Debug)]
struct SizedVolume(u64, u64);

impl FaultHook for SizedVolume {
    fn before(&self, _: FileOperation, _: &Path, _: usize) -> Verdict {
        Verdict::Proceed
    }

    fn volume_bytes(&self, _dir: &Path) -> Option<(u64, u64)> {
        Some((self.0, self.1))
    }
}

#[test]
fn only_spare_replicas_leave_a_filling_disk_and_only_if_that_helps() {
    for (total, free, stays) in
        [(10_000, 3000, true), (10_000, 2000, false), (1 << 40, 1 << 37, true)]
    {
        let dir = folder();
        let manager =
            open_on(dir.path(), FileSystem::with_hook(Arc::new(SizedVolume(total, free))));
        delete(&manager, &filled(&manager, 0, ID));
        let spare = filled(&manager, 1, Uuid([2; 16]));
        let moved = Reason::ReplicaRemoved { broker_id: BrokerId(1), holders: vec![BrokerId(2)] };
        manager.discard(std::slice::from_ref(spare.topic_partition()), &moved).unwrap();
        spare.dir().settle_trash();
        spare.dir().free_spare_replicas();
        assert_eq!(spare.dir().trash().spare_bytes() > 0, stays, "{free} of {total}");
        assert!(manager.has_trashed(ID));
    }
}

#[test]
fn a_replica_that_has_moved_is_reclaimable_with_and_without_the_trash() {
    for retention_ms in [DEFAULT_RETENTION_MS, 0] {
        let dir = folder();
        let manager = open(dir.path());
        manager.set_trash_retention_ms(retention_ms);
        let log = filled(&manager, 0, ID);
        let bytes = log.size_bytes();
        let moved = Reason::ReplicaRemoved { broker_id: BrokerId(1), holders: vec![BrokerId(2)] };
        manager.discard(std::slice::from_ref(log.topic_partition()), &moved).unwrap();
        assert_eq!(manager.reclaimable_bytes(log.dir()), bytes, "{retention_ms}");
    }
}

#[derive(Debug)]
struct FirstIsFilling;

impl FaultHook for FirstIsFilling {
    fn before(&self, _: FileOperation, _: &Path, _: usize) -> Verdict {
        Verdict::Proceed
    }

    fn volume_bytes(&self, dir: &Path) -> Option<(u64, u64)> {
        Some((10 << 30, if dir.ends_with("first") { 2 << 30 } else { 9 << 30 }))
    }
}

#[test]
fn new_logs_avoid_a_filling_disk() {
    let dir = folder();
    let dirs = ["first", "second"].map(|name| dir.path().join(name));
    let config = LogManagerConfig::new(dirs.to_vec(), BrokerId(1));
    let file_system = FileSystem::with_hook(Arc::new(FirstIsFilling));
    let manager = LogManager::open(LogManagerConfig { file_system, ..config }, NOW_MS).unwrap();
    for partition in 0..2 {
        assert!(create(&manager, partition, ID).dir().path().ends_with("second"));
    }
}

/// A process that has run out of file descriptors when it copies records to the trash.
#[derive(Debug)]
struct NoDescriptorForCopies;

impl FaultHook for NoDescriptorForCopies {
    fn before(&self, operation: FileOperation, path: &Path, _: usize) -> Verdict {
        let is_copy = path.extension().is_some_and(|extension| extension == "kept");
        match is_copy && matches!(operation, FileOperation::Open) {
            true => Verdict::Fail(rustix::io::Errno::MFILE.into()),
            false => Verdict::Proceed,
        }
    }
}

#[test]
fn a_truncation_without_a_file_descriptor_for_the_trash_keeps_its_directory_online() {
    let dir = folder();
    let manager = open_on(dir.path(), FileSystem::with_hook(Arc::new(NoDescriptorForCopies)));
    let log = create(&manager, 0, ID);
    (0..2).for_each(|_| _ = append(&log, plain(1, NOW_MS)).unwrap());
    log.truncate_to(1).unwrap();
    assert_eq!(offsets_of(&log), [0]);
    log.dir().check_online().unwrap();
}
