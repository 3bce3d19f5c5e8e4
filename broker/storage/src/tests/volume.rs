//! Many logs are synced together, with the whole volume.

use std::sync::mpsc;
use std::time::Duration;

use ottla_common::types::{BrokerId, TopicId};

use super::*;
use crate::log_manager::{LogManager, LogManagerConfig};

const LOGS: i32 = 10;

/// A time limit that is never reached.
const TIMEOUT: Duration = Duration::from_secs(60);

fn open(faults: &Arc<Faults>, dir: &Path) -> Arc<LogManager> {
    let file_system = FileSystem::with_hook(faults.clone());
    let config = LogManagerConfig::new(vec![dir.to_owned()], BrokerId(1));
    let config = LogManagerConfig { file_system, flush_threads_per_dir: 1, ..config };
    LogManager::open(config, NOW_MS).unwrap()
}

/// Appends a record to each of several logs; `None` if this volume cannot be synced as a whole.
fn write_to_many(manager: &LogManager) -> Vec<Arc<Log>> {
    if manager.dirs()[0].syncing(LOGS as usize) == Syncing::Each {
        println!("this volume cannot be brought to disk as a whole");
        return Vec::new();
    }
    let id = TopicId::random().unwrap();
    let create = |partition| {
        let key = TopicPartition::new("t", partition);
        let log = manager.get_or_create(&key, id, Arc::default(), NOW_MS).unwrap();
        append(&log, plain(1, NOW_MS)).unwrap();
        log
    };
    (0..LOGS).map(create).collect()
}

/// How often `what` synced the volume, and how often logs.
fn syncs_of<T>(faults: &Faults, what: impl FnOnce() -> T) -> (T, usize, usize) {
    let count =
        || (faults.count(FileOperation::SyncVolume, ""), faults.count(FileOperation::SyncData, ""));
    let before = count();
    let result = what();
    let after = count();
    (result, after.0 - before.0, after.1 - before.1)
}

/// Queues all logs for the flusher's only thread, and then lets it flush them.
fn flush_all(manager: &LogManager, logs: &[Arc<Log>]) {
    let (began, has_begun) = mpsc::channel();
    let (go_on, may_go_on) = mpsc::channel::<()>();
    let (first, others) = logs.split_first().unwrap();
    let held = Mutex::new((began, may_go_on));
    first.on_flush(Arc::new(move |_| {
        let held = held.lock();
        held.0.send(()).unwrap();
        let _ = held.1.recv();
    }));
    manager.flusher().request(first);
    has_begun.recv().unwrap();
    let (flushed, is_flushed) = mpsc::channel();
    for log in others {
        let flushed = Mutex::new(flushed.clone());
        log.on_flush(Arc::new(move |offset| flushed.lock().send(offset).unwrap()));
        manager.flusher().request(log);
    }
    drop(go_on);
    others.iter().for_each(|_| assert_eq!(is_flushed.recv_timeout(TIMEOUT), Ok(1)));
}

#[test]
fn logs_that_wait_for_the_disk_are_flushed_together() {
    let (dir, faults) = (folder(), Arc::new(Faults::default()));
    let manager = open(&faults, dir.path());
    let logs = write_to_many(&manager);
    if logs.is_empty() {
        return;
    }
    let ((), volume, files) = syncs_of(&faults, || flush_all(&manager, &logs));
    assert_eq!((volume, files), (1, 2), "the first log and its topic's id by themselves");
    assert!(logs.iter().all(|log| log.flushed_offset() == 1));
}

#[test]
fn logs_are_flushed_one_by_one_when_something_of_the_volume_fails() {
    let (dir, faults) = (folder(), Arc::new(Faults::default()));
    let manager = open(&faults, dir.path());
    let logs = write_to_many(&manager);
    if logs.is_empty() {
        return;
    }
    faults.fail(FileOperation::SyncVolume, "", io::ErrorKind::Other);
    let ((), volume, files) = syncs_of(&faults, || flush_all(&manager, &logs));
    assert_eq!((volume, files), (1, 2 * logs.len()));
    let dir = &manager.dirs()[0];
    assert!(dir.check_online().is_ok(), "another file system failed");
    assert_eq!(dir.syncing(logs.len()), Syncing::Each, "the kernel reports an error only once");
    assert!(dir.end_syncing(Syncing::Later).is_err(), "a sync that began earlier fails too");
}

#[test]
fn the_volume_does_not_stand_for_a_log_on_another_disk() {
    use std::os::unix::fs::MetadataExt;
    let (dir, other, faults) =
        (folder(), tempfile::tempdir().unwrap(), Arc::new(Faults::default()));
    let device = |path: &Path| path.metadata().unwrap().dev();
    if device(dir.path()) == device(other.path()) {
        return println!("there is no second disk");
    }
    std::os::unix::fs::symlink(other.path(), dir.path().join("t-3")).unwrap();
    let manager = open(&faults, dir.path());
    assert_eq!(manager.logs().len(), 1);
    assert_eq!(manager.dirs()[0].syncing(LOGS as usize), Syncing::Each);
}

#[test]
fn a_flush_listener_may_wait_for_another_log() {
    let (dir, faults) = (folder(), Arc::new(Faults::default()));
    let manager = open(&faults, dir.path());
    let logs = write_to_many(&manager);
    let [_, log, .., other] = logs.as_slice() else { return };
    let other = other.clone();
    log.on_flush(Arc::new(move |_| assert_eq!(other.flush().unwrap(), 1)));
    flush_all(&manager, &logs);
}

#[test]
fn many_logs_are_closed_and_recovered_with_few_calls_to_the_disk() {
    let (dir, faults) = (folder(), Arc::new(Faults::default()));
    let manager = open(&faults, dir.path());
    if write_to_many(&manager).is_empty() {
        return;
    }
    // The process ends without a clean stop.
    drop(manager);
    let (manager, volume, files) = syncs_of(&faults, || open(&faults, dir.path()));
    assert!(volume > 0 && files < LOGS as usize, "{volume} {files}");
    assert!(manager.logs().iter().all(|log| log.flushed_offset() == 1));
    manager.logs().iter().for_each(|log| assert!(append(log, plain(1, NOW_MS)).is_ok()));
    let ((), volume, files) = syncs_of(&faults, || manager.close(1));
    assert!(volume == 1 && files < LOGS as usize, "{volume} {files}");
    drop(manager);

    let manager = open(&faults, dir.path());
    assert!(manager.was_clean_start());
    assert!(manager.logs().iter().all(|log| log.log_end_offset() == 2));
    drop(manager);
    faults.fail(FileOperation::SyncVolume, "", io::ErrorKind::Other);
    let (manager, _, files) = syncs_of(&faults, || open(&faults, dir.path()));
    assert!(files >= LOGS as usize, "each by itself");
    assert!(manager.logs().iter().all(|log| log.log_end_offset() == 2));
}

#[test]
fn a_stop_is_not_clean_if_a_sync_fails() {
    let (dir, faults) = (folder(), Arc::new(Faults::default()));
    let manager = open(&faults, dir.path());
    if write_to_many(&manager).is_empty() {
        return;
    }
    faults.fail(FileOperation::SyncVolume, "", io::ErrorKind::Other);
    manager.close(1);
    drop(manager);
    let manager = open(&faults, dir.path());
    assert!(!manager.was_clean_start());
    assert!(manager.logs().iter().all(|log| log.log_end_offset() == 1));
}
