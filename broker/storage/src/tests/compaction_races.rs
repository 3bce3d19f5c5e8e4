//! Compaction while something else happens to the log.

use std::sync::{OnceLock, Weak};

use ottla_common::types::{BrokerId, TopicId};

use super::compaction::{
    RULES, clean, clean_at, compacted, contents, end_transaction, producer, put, roll, settings,
};
use super::*;
use crate::cleaner::CleanerConfig;
use crate::cleaner::pass;
use crate::cleaner::pass::{CleanError, view};
use crate::cleaner::selection::cleanable;
use crate::formats::leader_epochs::EpochEnd;
use crate::log_manager::{LogManager, LogManagerConfig};

fn open(dirs: &[tempfile::TempDir; 2]) -> Arc<LogManager> {
    let dirs = dirs.iter().map(|dir| dir.path().to_owned()).collect();
    let default_config = Arc::new(compacted());
    let config = LogManagerConfig { default_config, ..LogManagerConfig::new(dirs, BrokerId(1)) };
    LogManager::open(config, NOW_MS).unwrap()
}

#[test]
fn a_log_keeps_its_tombstones_while_it_moves() {
    let dirs = [folder(), folder()];
    let manager = open(&dirs);
    let name = TopicPartition::new("t", 0);
    let id = TopicId::random().unwrap();
    let log = manager.get_or_create(&name, id, Arc::new(compacted()), NOW_MS).unwrap();
    put(&log, BatchOptions::default(), &[("a", Some("1"))]);
    let to = manager.dir(dirs[1].path()).unwrap();
    assert!(manager.begin_move(&name, to, NOW_MS).unwrap());
    let future = manager.future(&name).unwrap();
    assert!(future.catch_up_with(&log, 1, NOW_MS).unwrap() > 0);
    put(&log, BatchOptions::default(), &[("a", None), ("b", Some("1"))]);
    roll(&log);
    let refuses = |log: &Log, now_ms| {
        let result = clean_at(log, now_ms, 1 << 16).unwrap();
        assert!(matches!(result, Err(CleanError::Overtaken)), "{result:?}");
    };
    refuses(&log, NOW_MS);
    drop((log, future));
    drop(manager);
    let manager = open(&dirs);
    let (log, future) = (manager.log(&name).unwrap(), manager.future(&name).unwrap());
    put(&log, BatchOptions::default(), &[("b", Some("2"))]);
    roll(&log);
    refuses(&log, NOW_MS + 5000);
    while future.catch_up_with(&log, 1 << 20, NOW_MS).unwrap() > 0 {}
    let log = manager.replace_with_future(&name, NOW_MS).unwrap();
    assert_eq!(contents(&log), "a=1@0 a-@1 b=1@2 b=2@3");
    roll(&log);
    clean(&log, NOW_MS);
    assert_eq!(contents(&log), "a-@1 b=2@3");
    let to = manager.dir(dirs[0].path()).unwrap();
    assert!(manager.begin_move(&name, to, NOW_MS).unwrap());
    put(&log, BatchOptions::default(), &[("b", Some("3"))]);
    roll(&log);
    refuses(&log, NOW_MS);
    assert!(manager.abandon_move(&name).unwrap());
    clean(&log, NOW_MS);
    assert_eq!(contents(&log), "a-@1 b=3@4");
}

#[test]
fn appends_during_a_pass_do_not_change_its_result() {
    // Too small for segments to be joined.
    let fixture = Fixture::new(LogConfig { segment_bytes: 100, ..compacted() });
    let log = fixture.open();
    put(&log, BatchOptions::default(), &[("a", Some("1")), ("b", Some("1"))]);
    roll(&log);
    let part = cleanable(&view(&log).unwrap(), &RULES, NOW_MS).unwrap();
    let append_once = |_| {
        if log.log_end_offset() == 2 {
            let transactional = BatchOptions { transactional: true, ..producer(1, 0) };
            put(&log, transactional, &[("a", Some("aborted"))]);
        }
        true
    };
    let done = pass::clean(&log, &part, &settings(1 << 16), NOW_MS, &append_once);
    end_transaction(&log, 1, false);
    assert_eq!(contents(&log), "a=1@0 b=1@1 a=aborted@2");
    assert_eq!(done.unwrap().end_offset, 2);
}

/// Deletes the log, and renames its folder as soon as the writer's lock is free.
#[derive(Debug, Default)]
struct Deleter {
    log: OnceLock<Weak<Log>>,
}

impl FaultHook for Deleter {
    fn before(&self, operation: FileOperation, path: &Path, _length: usize) -> Verdict {
        if let Some(log) = self.log.get().and_then(Weak::upgrade)
            && operation == FileOperation::SyncFolder
            && path == log.folder()
            && !log.is_being_written()
        {
            std::fs::rename(path, path.with_extension("deleted")).unwrap();
        }
        Verdict::Proceed
    }
}

#[test]
fn deleting_a_log_waits_until_compacted_segments_are_in_place() {
    let deleter = Arc::new(Deleter::default());
    let file_system = FileSystem::with_hook(deleter.clone());
    let fixture = Fixture { file_system, ..Fixture::new(compacted()) };
    let log = Arc::new(fixture.open());
    put(&log, BatchOptions::default(), &[("a", Some("1")), ("a", Some("2"))]);
    roll(&log);
    log.flush().unwrap();
    log.prepare_checkpoint().unwrap();
    deleter.log.set(Arc::downgrade(&log)).unwrap();
    clean(&log, NOW_MS);
    assert_eq!((log.dir().offline_reason(), contents(&log).as_str()), (None, "a=2@1"));
}

#[test]
fn a_new_replica_learns_where_an_epoch_began_whose_first_records_are_gone() {
    let fixture = Fixture::new(compacted());
    let log = fixture.open();
    for leader_epoch in [4, 4, 5, 5] {
        append_in(&log, plain(1, NOW_MS), leader_epoch).unwrap();
    }
    roll(&log);
    clean(&log, NOW_MS);
    assert_eq!(offsets_of(&log), [3]);
    let other = Fixture::new(compacted());
    let replica = other.open();
    while replica.catch_up_with(&log, 1 << 20, NOW_MS).unwrap() > 0 {}
    assert_eq!(replica.end_offset_for_leader_epoch(4), Some(EpochEnd { epoch: 4, end_offset: 2 }));
}

#[test]
fn retention_waits_for_a_pass() {
    let config = LogConfig { cleanup_delete: true, retention_ms: 1000, ..compacted() };
    let fixture = Fixture::new(config);
    let log = fixture.open();
    for value in ["1", "2", "3"] {
        put(&log, BatchOptions::default(), &[("a", Some(value))]);
        roll(&log);
    }
    let part = cleanable(&view(&log).unwrap(), &RULES, NOW_MS).unwrap();
    log.cleaning().begin();
    let retain = |_| log.delete_old_segments(NOW_MS + 5000).unwrap() == 0;
    pass::clean(&log, &part, &settings(1 << 16), NOW_MS, &retain).unwrap();
    assert_eq!(contents(&log), "a=3@2");
    log.cleaning().end(None);
    assert_eq!(log.delete_old_segments(NOW_MS + 5000).unwrap(), 1);
}

#[test]
fn output_that_cannot_be_removed_takes_the_directory_offline() {
    let (fixture, faults) = Fixture::with_faults(compacted());
    let log = fixture.open();
    put(&log, BatchOptions::default(), &[("a", Some("1")), ("a", Some("2"))]);
    roll(&log);
    let fail_pass = || {
        faults.fail(FileOperation::Write, ".log.cleaned", io::ErrorKind::StorageFull);
        assert!(clean_at(&log, NOW_MS, 1 << 16).unwrap().is_err());
    };
    fail_pass();
    assert!(log.dir().check_online().is_ok());
    faults.fail(FileOperation::Remove, ".log.cleaned", io::ErrorKind::PermissionDenied);
    fail_pass();
    assert!(log.dir().check_online().is_err());
}

/// Removes the output of compaction just before it is complete.
#[derive(Debug)]
struct OutputRemover;

impl FaultHook for OutputRemover {
    fn before(&self, operation: FileOperation, path: &Path, _length: usize) -> Verdict {
        if operation == FileOperation::SyncData && path.to_string_lossy().ends_with(".log.cleaned")
        {
            std::fs::remove_file(path).unwrap();
        }
        Verdict::Proceed
    }
}

#[test]
fn output_that_has_vanished_replaces_no_segment() {
    let file_system = FileSystem::with_hook(Arc::new(OutputRemover));
    let fixture = Fixture { file_system, ..Fixture::new(compacted()) };
    let log = fixture.open();
    put(&log, BatchOptions::default(), &[("a", Some("1")), ("a", Some("2"))]);
    roll(&log);
    assert!(clean_at(&log, NOW_MS, 1 << 16).unwrap().is_err());
    // The thread that reports the failure may still hold the directory.
    log.dir().unlock();
    assert_eq!(contents(&fixture.open()), "a=1@0 a=2@1");
}

/// A disk without room for the output of compaction of one log.
#[derive(Debug)]
struct NoRoomFor(&'static str);

impl FaultHook for NoRoomFor {
    fn before(&self, operation: FileOperation, path: &Path, _length: usize) -> Verdict {
        let is_it = path.ends_with(self.0) && operation == FileOperation::Write;
        if is_it { Verdict::Fail(io::ErrorKind::StorageFull.into()) } else { Verdict::Proceed }
    }
}

#[test]
fn a_segment_from_before_a_compaction_is_noticed_after_a_crash() {
    let folder = folder();
    let sleepy = CleanerConfig { backoff_ms: u64::MAX >> 1, ..settings(1 << 20) };
    let open = |path: &Path| {
        let cleaner = CleanerConfig { threads: 0, ..sleepy };
        let config = LogManagerConfig::new(vec![path.to_owned()], BrokerId(1));
        LogManager::open(LogManagerConfig { cleaner, ..config }, NOW_MS).unwrap()
    };
    let manager = open(folder.path());
    let (key, id) = (TopicPartition::new("t", 0), TopicId::random().unwrap());
    let log = manager.get_or_create(&key, id, Arc::new(compacted()), NOW_MS).unwrap();
    for _ in 0..5 {
        put(&log, BatchOptions::default(), &[("a", Some("1"))]);
    }
    roll(&log);
    let first = "t-0/00000000000000000000.log";
    let older = std::fs::read(folder.path().join(first)).unwrap();
    put(&log, BatchOptions::default(), &[("b", Some("1"))]);
    roll(&log);
    manager.set_cleaner_config(sleepy);
    let started = std::time::Instant::now();
    while log.dir().cleaner_offset(&key).is_none() {
        assert!(started.elapsed().as_secs() < 60, "it was not compacted");
        std::thread::yield_now();
    }
    assert_eq!(contents(&log), "a=1@4 b=1@5");

    // A copy of the directory is what a crash leaves.
    let crashed = tempfile::tempdir().unwrap();
    let mut copy = std::process::Command::new("cp");
    assert!(
        copy.arg("-Rp")
            .arg(folder.path().join("."))
            .arg(crashed.path())
            .status()
            .unwrap()
            .success()
    );
    manager.close(1);
    std::fs::write(crashed.path().join(first), older).unwrap();
    let manager = open(crashed.path());
    let missing = manager.log(&key).unwrap().damage().missing_offsets();
    assert_eq!(missing.iter().map(|it| (it.first, it.next)).collect::<Vec<_>>(), [(0, 0), (5, 6)]);
    manager.close(1);
}

#[test]
fn after_a_failed_pass_other_logs_are_compacted_first() {
    let folder = folder();
    let sleepy = CleanerConfig { backoff_ms: u64::MAX >> 1, ..settings(1 << 20) };
    let full = Arc::new(NoRoomFor("bad-0/00000000000000000000.log.cleaned"));
    let manager = LogManagerConfig {
        cleaner: CleanerConfig { threads: 0, ..sleepy },
        file_system: FileSystem::with_hook(full),
        ..LogManagerConfig::new(vec![folder.path().to_owned()], BrokerId(1))
    };
    let manager = LogManager::open(manager, NOW_MS).unwrap();
    let [_bad, good] = ["bad", "good"].map(|topic| {
        let (key, id) = (TopicPartition::new(topic, 0), TopicId::random().unwrap());
        let log = manager.get_or_create(&key, id, Arc::new(compacted()), NOW_MS).unwrap();
        put(&log, BatchOptions::default(), &[("a", Some("1")), ("a", Some("2"))]);
        roll(&log);
        log
    });
    manager.set_cleaner_config(sleepy);
    let started = std::time::Instant::now();
    while good.dir().cleaner_offset(good.topic_partition()).is_none() {
        assert!(started.elapsed().as_secs() < 60, "it was not compacted");
        std::thread::yield_now();
    }
    assert_eq!(contents(&good), "a=2@1");
    manager.close(1);
}
