//! A log moves to another directory: the copy follows it and replaces it, whatever is interrupted.

use ottla_common::types::{BrokerId, TopicId};

use super::*;
use crate::formats::leader_epochs::EpochEnd;
use crate::log_manager::{LogManager, LogManagerConfig};
use ottla_retention::choice::RetentionLimits;

struct Moved {
    dirs: [tempfile::TempDir; 2],
    manager: Arc<LogManager>,
    name: TopicPartition,
    id: TopicId,
}

fn open(dirs: &[tempfile::TempDir; 2]) -> Arc<LogManager> {
    let paths = dirs.iter().map(|dir| dir.path().to_owned()).collect();
    LogManager::open(LogManagerConfig::new(paths, BrokerId(1)), NOW_MS).unwrap()
}

impl Moved {
    /// A log with five batches of three records in the first of two directories.
    fn begin() -> Self {
        let dirs = [folder(), folder()];
        let manager = open(&dirs);
        let (name, id) = (TopicPartition::new("t", 0), TopicId::random().unwrap());
        let log = manager.get_or_create(&name, id, Arc::default(), NOW_MS).unwrap();
        assert_eq!(log.dir().path(), dirs[0].path());
        for _ in 0..5 {
            append(&log, plain(3, NOW_MS)).unwrap();
        }
        log.set_high_watermark(12);
        let moved = Self { dirs, manager, name, id };
        assert!(moved.to(1));
        moved
    }

    fn to(&self, dir: usize) -> bool {
        let dir = self.manager.dir(self.dirs[dir].path()).unwrap();
        self.manager.begin_move(&self.name, dir, NOW_MS).unwrap()
    }

    fn log(&self) -> Arc<Log> {
        self.manager.log(&self.name).unwrap()
    }

    fn future(&self) -> Arc<Log> {
        self.manager.future(&self.name).unwrap()
    }

    /// Copies one batch. Returns the end of the copy.
    fn copy(&self) -> i64 {
        self.future().catch_up_with(&self.log(), 1, NOW_MS).unwrap();
        self.future().log_end_offset()
    }

    fn copy_all(&self) {
        while self.future().catch_up_with(&self.log(), 1 << 20, NOW_MS).unwrap() > 0 {}
    }

    fn crash(self) -> Self {
        let Self { dirs, manager, name, id } = self;
        drop(manager);
        Self { manager: open(&dirs), dirs, name, id }
    }

    fn names(&self, dir: usize) -> Vec<String> {
        let entries = std::fs::read_dir(self.dirs[dir].path()).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> = names.filter(|name| name.starts_with("t-0")).collect();
        names.sort();
        names
    }
}

#[test]
fn a_copy_takes_the_place_of_its_log() {
    let moved = Moved::begin();
    let before = moved.log();
    assert_eq!([moved.copy(), moved.copy()], [3, 6]);
    append(&before, plain(3, NOW_MS)).unwrap();
    moved.copy_all();
    let log = moved.manager.replace_with_future(&moved.name, NOW_MS).unwrap();
    assert_eq!((log.log_end_offset(), log.high_watermark()), (18, 12));
    assert_eq!((log.topic_id(), log.flushed_offset()), (Some(moved.id), 18));
    assert_eq!(moved.names(1), ["t-0"]);
    assert!(moved.names(0)[0].ends_with("-delete") && moved.names(0).len() == 1);
    assert!(before.is_closed() && moved.manager.future(&moved.name).is_none());
    append(&log, plain(3, NOW_MS)).unwrap();
    drop((before, log));
    let moved = moved.crash();
    assert_eq!(moved.log().log_end_offset(), 21);
    assert_eq!(moved.log().dir().path(), moved.dirs[1].path());
    assert!(moved.to(0), "and back");
    moved.copy_all();
    let log = moved.manager.replace_with_future(&moved.name, NOW_MS).unwrap();
    assert_eq!(log.folder(), moved.dirs[0].path().join("t-0"));
}

#[test]
fn an_open_transaction_moves_with_its_log() {
    let moved = Moved::begin();
    let options = BatchOptions {
        producer_id: 4,
        producer_epoch: 0,
        base_sequence: 0,
        transactional: true,
        ..BatchOptions::default()
    };
    append(&moved.log(), records(options, 2, NOW_MS, 10)).unwrap();
    append(&moved.log(), plain(1, NOW_MS)).unwrap();
    moved.log().set_high_watermark(18);
    moved.copy_all();
    let log = moved.manager.replace_with_future(&moved.name, NOW_MS).unwrap();
    assert_eq!((log.high_watermark(), log.last_stable_offset()), (18, 15));
    assert_eq!((log.open_transactions(), log.producer_count()), (1, 1));
}

#[test]
fn a_copy_continues_after_a_crash() {
    let moved = Moved::begin();
    moved.copy();
    moved.copy();
    let moved = moved.crash();
    assert_eq!((moved.log().log_end_offset(), moved.future().log_end_offset()), (15, 6));
    assert_eq!(moved.log().dir().path(), moved.dirs[0].path());
    moved.copy_all();
    assert_eq!(moved.future().log_end_offset(), 15);
    assert!(moved.manager.delete(&moved.name).unwrap());
    assert!(moved.manager.future(&moved.name).is_none(), "it went with its log");
    assert!([0, 1].iter().all(|dir| moved.names(*dir)[0].ends_with("-delete")));
}

#[test]
fn a_copy_is_truncated_with_its_log() {
    let moved = Moved::begin();
    moved.copy_all();
    let log = moved.log();
    log.truncate_to(12).unwrap();
    log.assign_leader_epoch(7).unwrap();
    append_in(&log, plain(9, NOW_MS), 7).unwrap();
    moved.copy_all();
    let future = moved.future();
    assert_eq!(future.log_end_offset(), 21);
    assert_eq!(future.leader_epoch_for_offset(12), Some(7));
    log.set_high_watermark(21);
    append(&log, plain(3, NOW_MS)).unwrap();
    log.set_high_watermark(24);
    log.advance_log_start_offset(21).unwrap();
    moved.copy_all();
    assert_eq!((moved.future().local_start_offset(), moved.future().log_end_offset()), (21, 24));
    log.truncate_fully_and_start_at(100).unwrap();
    moved.copy_all();
    assert_eq!((moved.future().local_start_offset(), moved.future().log_end_offset()), (100, 100));
}

#[test]
fn a_moved_log_knows_where_an_epoch_began_whose_first_records_are_gone() {
    let moved = Moved::begin();
    moved.log().assign_leader_epoch(3).unwrap();
    let base_offset = 18;
    let options =
        BatchOptions { base_offset, partition_leader_epoch: 3, ..BatchOptions::default() };
    moved
        .log()
        .append_as_follower(records(options, 1, NOW_MS, 5), NOW_MS, Keep::UntilFlushed)
        .unwrap();
    moved.copy_all();
    let log = moved.manager.replace_with_future(&moved.name, NOW_MS).unwrap();
    assert_eq!(log.end_offset_for_leader_epoch(0), Some(EpochEnd { epoch: 0, end_offset: 15 }));
}

#[test]
fn a_move_is_cancelled_by_another_one() {
    let moved = Moved::begin();
    assert_eq!(moved.copy(), 3);
    assert!(moved.to(1), "the same move continues");
    assert_eq!(moved.copy(), 6);
    assert!(!moved.to(0), "where it is already");
    assert!(moved.manager.future(&moved.name).is_none());
    assert_eq!(moved.names(0), ["t-0"]);
    assert!(moved.manager.replace_with_future(&moved.name, NOW_MS).is_err());
    assert_eq!(moved.log().log_end_offset(), 15, "and nothing has happened to it");
}

#[test]
fn a_move_that_was_interrupted_after_the_copy_was_complete_is_finished() {
    for step in 0..3 {
        let moved = Moved::begin();
        moved.copy_all();
        moved.future().flush().unwrap();
        let folder = moved.future().folder().to_owned();
        let Moved { dirs, manager, name, id } = moved;
        drop(manager);
        std::fs::write(folder.join("replaces-the-log"), b"").unwrap();
        if step > 0 {
            let old = dirs[0].path().join("t-0");
            std::fs::rename(&old, dirs[0].path().join(format!("t-0.{:032}-delete", 1))).unwrap();
        }
        if step > 1 {
            std::fs::rename(&folder, dirs[1].path().join("t-0")).unwrap();
        }
        let moved = Moved { manager: open(&dirs), dirs, name, id };
        assert_eq!(moved.log().dir().path(), moved.dirs[1].path(), "step {step}");
        assert_eq!(moved.log().log_end_offset(), 15);
        assert_eq!(moved.names(1), ["t-0"]);
        assert!(!moved.log().folder().join("replaces-the-log").exists());
        assert!(moved.names(0)[0].ends_with("-delete"));
    }
}

/// Fails to sync a folder once the copy in it is marked as complete.
#[derive(Debug)]
struct UnsureMark;

impl FaultHook for UnsureMark {
    fn before(&self, operation: FileOperation, path: &Path, _length: usize) -> Verdict {
        let is_marked =
            operation == FileOperation::SyncFolder && path.join("replaces-the-log").exists();
        if is_marked { Verdict::Fail(io::ErrorKind::Other.into()) } else { Verdict::Proceed }
    }
}

#[test]
fn a_log_accepts_no_appends_if_its_copy_may_count() {
    let moved = Moved::begin();
    let Moved { dirs, manager, name, id } = moved;
    drop(manager);
    let paths = dirs.iter().map(|dir| dir.path().to_owned()).collect();
    let file_system = FileSystem::with_hook(Arc::new(UnsureMark));
    let config = LogManagerConfig { file_system, ..LogManagerConfig::new(paths, BrokerId(1)) };
    let manager = LogManager::open(config, NOW_MS).unwrap();
    let moved = Moved { dirs, manager, name, id };
    moved.copy_all();
    let before = moved.log();
    moved.manager.replace_with_future(&moved.name, NOW_MS).unwrap_err();
    assert!(append(&before, plain(3, NOW_MS)).is_err(), "the next start would not know of it");
    assert!(moved.manager.log(&moved.name).is_none() && before.dir().offline_reason().is_none());
    drop(before);
    // The thread that reports the failure may still hold references.
    moved.manager.dirs().iter().for_each(|dir| dir.unlock());
    let moved = moved.crash();
    assert_eq!(moved.log().log_end_offset(), 15);
    assert_eq!(moved.log().dir().path(), moved.dirs[1].path());
}

#[test]
fn an_eviction_during_a_move_does_not_start_the_copy_inside_of_a_segment() {
    let moved = Moved::begin();
    let log = moved.log();
    log.set_high_watermark(15);
    moved.copy_all();
    let limits = RetentionLimits { max_bytes: Some(0), is_local: true, ..Default::default() };
    assert_eq!(log.evict(limits, 15, NOW_MS).unwrap(), 1);
    append(&log, plain(3, NOW_MS)).unwrap();
    log.set_high_watermark(18);
    moved.copy_all();
    assert!(moved.future().is_evicted());
    assert_eq!(offsets_of(&moved.future()), Vec::from_iter(0..18));
    assert!(moved.future().has_segment_at(log.local_start_offset()));
}
