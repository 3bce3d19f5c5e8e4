//! Who commits, and what continues while a disk or a driver hangs.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use ottla_common::types::{BrokerId, TopicId, TopicPartition};
use ottla_common::verification::Verification;
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use super::*;
use crate::disk::files::{FaultHook, FileOperation, FileSystem, Verdict};
use crate::log::{AppendOrigin, Keep, LeaderAppend, Log};
use crate::log_manager::{LogManager, LogManagerConfig};

const TIMEOUT: Duration = Duration::from_secs(60);

/// One log with a journal.
struct Site {
    logs: Arc<LogManager>,
    log: Arc<Log>,
    _dir: tempfile::TempDir,
}

impl Site {
    fn on(file_system: FileSystem) -> Self {
        let dir = ottla_testing::folder();
        let config = LogManagerConfig {
            journal_bytes_max: 1 << 20,
            file_system,
            ..LogManagerConfig::new(vec![dir.path().to_owned()], BrokerId(1))
        };
        let logs = LogManager::open(config, 0).unwrap();
        let (name, id) = (TopicPartition::new("t", 0), TopicId::random().unwrap());
        let log = logs.get_or_create(&name, id, Arc::default(), 0).unwrap();
        Self { logs, log, _dir: dir }
    }

    fn committer(&self) -> Arc<JournalCommitter> {
        self.logs.flusher().committers().remove(0)
    }

    fn drive(&self) -> Runtime {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(2).enable_time().build().unwrap();
        runtime.spawn(drive_commits(self.committer(), Shutdown::new()));
        runtime
    }

    /// Appends a batch of many records, and waits until it is on disk.
    fn write(&self) {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        (0..200).for_each(|_| _ = batch.append(0, None, Some(b"v"), &[]).unwrap());
        let append = LeaderAppend {
            leader_epoch: 0,
            origin: AppendOrigin::Coordinator,
            now_ms: 0,
            verification: Verification::NotNeeded,
            may_reuse_sequence: false,
            keep: Keep::UntilFlushed,
        };
        self.log.append_as_leader(batch.build().unwrap(), append).unwrap();
        self.logs.flusher().request(&self.log);
        until(|| self.log.unflushed_records() == 0);
    }

    /// Each flush begins with the disk judged to be fast, since the test's may not be.
    fn write_fast_until(&self, condition: impl Fn() -> bool) {
        until(|| {
            (0..200).for_each(|_| self.log.dir().client_delay().note_flush(Duration::ZERO));
            self.write();
            condition()
        });
    }
}

fn until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        std::thread::sleep(Duration::from_micros(200));
    }
}

/// Blocks the first sync on a worker of the runtime until one of the runtime's timers fires.
#[derive(Debug, Default)]
struct StalledDisk {
    has_fired: Mutex<Option<bool>>,
}

impl FaultHook for StalledDisk {
    fn before(&self, operation: FileOperation, _path: &Path, _length: usize) -> Verdict {
        if operation == FileOperation::SyncData
            && let Ok(runtime) = Handle::try_current()
            && self.has_fired.lock().is_none()
        {
            let timer = {
                let _in_runtime = runtime.enter();
                tokio::time::sleep(Duration::from_millis(1))
            };
            let (fired, has_fired) = mpsc::channel();
            std::thread::spawn(move || {
                runtime.block_on(timer);
                let _ = fired.send(());
            });
            let has_fired = has_fired.recv_timeout(TIMEOUT / 2).is_ok();
            *self.has_fired.lock() = Some(has_fired);
        }
        Verdict::Proceed
    }
}

#[test]
fn the_runtime_keeps_running_while_a_driver_waits_for_the_disk() {
    let disk = Arc::new(StalledDisk::default());
    let site = Site::on(FileSystem::with_hook(disk.clone()));
    let runtime = site.drive();
    // Never fires. A pending timer makes an idle worker watch the timers.
    runtime.spawn(async { tokio::time::sleep(Duration::from_secs(3600)).await });
    site.write_fast_until(|| disk.has_fired.lock().is_some());
    assert_eq!(*disk.has_fired.lock(), Some(true));
}

/// Counts the journal's syncs by who makes them, and may delay them.
#[derive(Debug, Default)]
struct WatchedDisk {
    is_slow: AtomicBool,
    on_workers: AtomicUsize,
    on_the_thread: AtomicUsize,
}

impl FaultHook for WatchedDisk {
    fn before(&self, operation: FileOperation, _path: &Path, _length: usize) -> Verdict {
        let is_worker = Handle::try_current().is_ok();
        if operation == FileOperation::SyncData
            && (is_worker || std::thread::current().name() == Some("journal-commit"))
        {
            let syncs = if is_worker { &self.on_workers } else { &self.on_the_thread };
            syncs.fetch_add(1, Ordering::SeqCst);
            if self.is_slow.load(Ordering::SeqCst) {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        Verdict::Proceed
    }
}

#[test]
fn a_worker_commits_while_the_disk_is_fast_and_not_while_it_is_slow() {
    let disk = Arc::new(WatchedDisk::default());
    let site = Site::on(FileSystem::with_hook(disk.clone()));
    let _runtime = site.drive();
    let on_workers = || disk.on_workers.load(Ordering::SeqCst);
    let on_the_thread = || disk.on_the_thread.load(Ordering::SeqCst);
    site.write_fast_until(|| on_workers() > 0);

    disk.is_slow.store(true, Ordering::SeqCst);
    let (worker_before, thread_before) = (on_workers(), on_the_thread());
    until(|| {
        site.write();
        on_the_thread() >= thread_before + 5
    });
    // The commit that finds out, which may also grow the journal's file.
    assert!(on_workers() <= worker_before + 2);

    disk.is_slow.store(false, Ordering::SeqCst);
    let worker_before = on_workers();
    site.write_fast_until(|| on_workers() > worker_before);
}

#[test]
fn the_thread_commits_for_a_driver_that_cannot_run() {
    let site = Site::on(FileSystem::real());
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let driver = CommitDriver { due: Notify::new(), runtime: runtime.handle().clone() };
    site.committer().set_driver(Some(Arc::new(driver)));
    (0..20).for_each(|_| site.write());
    assert_eq!(site.log.flushed_offset(), 20 * 200);
}
