//! A disk that fills up: the trash goes first, and freeing space needs no space.

use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_common::types::{BrokerId, Uuid};

use super::discarding::{delete, filled};
use super::manager::create;
use super::*;
use crate::log_manager::{LogManager, LogManagerConfig};

const CAPACITY: u64 = 4 * 1024 * 1024;

/// Refuses writes that would take its folder beyond [`CAPACITY`].
#[derive(Debug)]
struct SmallDisk {
    folder: tempfile::TempDir,
    /// Another program takes every byte that is freed.
    is_crowded: AtomicBool,
}

fn used(path: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(path) else {
        return std::fs::metadata(path).map_or(0, |file| file.blocks() * 512);
    };
    entries.flatten().map(|entry| used(&entry.path())).sum()
}

impl SmallDisk {
    fn new() -> Arc<Self> {
        Arc::new(Self { folder: folder(), is_crowded: AtomicBool::new(false) })
    }

    fn free(&self) -> u64 {
        match self.is_crowded.load(Ordering::Relaxed) {
            true => 0,
            false => CAPACITY.saturating_sub(used(self.folder.path())),
        }
    }

    fn open(self: &Arc<Self>) -> Arc<LogManager> {
        let config = LogManagerConfig::new(vec![self.folder.path().to_owned()], BrokerId(1));
        let file_system = FileSystem::with_hook(self.clone());
        LogManager::open(LogManagerConfig { file_system, ..config }, NOW_MS).unwrap()
    }
}

impl FaultHook for SmallDisk {
    fn before(&self, operation: FileOperation, _path: &Path, length: usize) -> Verdict {
        match operation == FileOperation::Write && length as u64 > self.free() {
            true => Verdict::Fail(io::ErrorKind::StorageFull.into()),
            false => Verdict::Proceed,
        }
    }

    fn volume_bytes(&self, _dir: &Path) -> Option<(u64, u64)> {
        Some((CAPACITY, self.free()))
    }
}

fn large() -> Bytes {
    records(BatchOptions::default(), 1, NOW_MS, 50_000)
}

/// Appends until not even a small batch is accepted.
fn fill(log: &Log) {
    while append(log, large()).is_ok() {}
    while append(log, plain(1, NOW_MS)).is_ok() {}
    log.flush().unwrap();
    log.set_high_watermark(log.log_end_offset());
}

#[test]
fn a_disk_that_fills_up_empties_its_trash_oldest_first() {
    let disk = SmallDisk::new();
    let manager = disk.open();
    let ids = [1, 2].map(|byte| Uuid([byte; 16]));
    for id in ids {
        let log = create(&manager, 0, id);
        (0..20).for_each(|_| _ = append(&log, large()).unwrap());
        delete(&manager, &log);
    }
    let log = create(&manager, 1, Uuid([3; 16]));
    let mut held = vec![[1, 1]];
    for _ in 0..70 {
        append(&log, large()).unwrap();
        manager.housekeeping(NOW_MS);
        held.push(ids.map(|id| manager.trashed(id, false).len()));
    }
    held.dedup();
    assert_eq!(held, [[1, 1], [0, 1], [0, 0]]);
}

#[test]
fn a_deletion_or_a_shorter_retention_frees_a_full_disk() {
    for is_deleted in [true, false] {
        let disk = SmallDisk::new();
        let manager = disk.open();
        let small = filled(&manager, 0, Uuid([1; 16]));
        let big = create(&manager, 1, Uuid([2; 16]));
        fill(&big);
        manager.checkpoint();
        assert!(append(&small, large()).is_err(), "producers do not get the reserve");
        match is_deleted {
            true => delete(&manager, &big),
            false => big.set_config(Arc::new(LogConfig { retention_ms: 1, ..Default::default() })),
        }
        manager.housekeeping(NOW_MS + 1000);
        assert!(disk.free() > CAPACITY / 2, "deleted: {is_deleted}");
        append(&small, large()).unwrap();
    }
}

#[test]
fn a_full_broker_starts_and_serves_reads() {
    for (is_clean, is_crowded) in [(true, false), (false, false), (true, true), (false, true)] {
        let disk = SmallDisk::new();
        let manager = disk.open();
        let log = filled(&manager, 0, Uuid([1; 16]));
        log.set_config(Arc::new(LogConfig { segment_bytes: 1 << 20, ..Default::default() }));
        fill(&log);
        let end = log.log_end_offset();
        if is_clean {
            manager.close(1);
        }
        drop((manager, log));
        disk.is_crowded.store(is_crowded, Ordering::Relaxed);
        let manager = disk.open();
        let log = manager.log(&TopicPartition::new("t", 0));
        let log = log.unwrap_or_else(|| panic!("{is_clean} {is_crowded} {:?}", manager.damaged()));
        assert_eq!(offsets_of(&log).len() as i64, end);
        assert!(append(&log, large()).is_err() && log.dir().space().is_short());
    }
}

#[test]
fn deleted_records_are_reported_only_once_that_is_on_disk() {
    let disk = SmallDisk::new();
    let manager = disk.open();
    let log = filled(&manager, 0, Uuid([1; 16]));
    disk.is_crowded.store(true, Ordering::Relaxed);
    for _attempt in 0..2 {
        assert!(log.advance_log_start_offset(5).unwrap_err().is_disk_full());
        assert_eq!(log.written_start_offset(), 0);
    }
    disk.is_crowded.store(false, Ordering::Relaxed);
    assert_eq!(log.advance_log_start_offset(5).unwrap(), Some(5));
    drop((manager, log));
    assert_eq!(disk.open().logs()[0].local_start_offset(), 5);
}
