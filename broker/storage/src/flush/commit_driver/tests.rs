//! Who commits, and what continues while a disk or a driver hangs.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use ottla_common::types::{BrokerId, TopicId, TopicPartition};
use ottla_common::verification::Verification;
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_testing::until;
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use super::*;
use crate::disk::files::{FaultHook, FileOperation, FileSystem, Verdict};
use crate::log::{AppendOrigin, Keep, LeaderAppend, Log};
use crate::log_manager::{LogManager, LogManagerConfig};

const TIMEOUT: Duration = Duration::from_secs(30);

/// One log, in a directory with a journal.
struct Site {
    logs: Arc<LogManager>,
    log: Arc<Log>,
    folder: Arc<tempfile::TempDir>,
}

impl Site {
    fn on(file_system: FileSystem) -> Self {
        Self::in_one_of(1, file_system)
    }

    fn in_one_of(dir_count: usize, file_system: FileSystem) -> Self {
        let folder = Arc::new(ottla_testing::folder());
        let dirs = (0..dir_count).map(|number| folder.path().join(number.to_string()));
        let config = LogManagerConfig {
            journal_bytes_max: 1 << 20,
            file_system,
            ..LogManagerConfig::new(dirs.collect(), BrokerId(1))
        };
        Self::with_log("t", LogManager::open(config, 0).unwrap(), folder)
    }

    /// Another log of the same broker, in its emptiest directory.
    fn neighbour(&self) -> Self {
        Self::with_log("other", self.logs.clone(), self.folder.clone())
    }

    fn with_log(topic: &str, logs: Arc<LogManager>, folder: Arc<tempfile::TempDir>) -> Self {
        let (name, id) = (TopicPartition::new(topic, 0), TopicId::random().unwrap());
        let log = logs.get_or_create(&name, id, Arc::default(), 0).unwrap();
        Self { logs, log, folder }
    }

    fn drive(&self, workers: usize) -> Runtime {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(workers).enable_time().build().unwrap();
        for committer in self.logs.flusher().committers() {
            runtime.spawn(drive_commits(committer, Shutdown::new()));
        }
        runtime
    }

    /// Appends a batch of many records, and requests its flush.
    fn append(&self) {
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
    }

    fn write(&self) {
        self.append();
        until(|| self.log.unflushed_records() == 0);
    }

    fn judge_fast(&self) {
        (0..200).for_each(|_| self.log.dir().client_delay().note_flush(Duration::ZERO));
    }

    /// Each flush begins with the disk judged to be fast, since the test's may not be.
    fn write_fast_until(&self, condition: impl Fn() -> bool) {
        until(|| {
            self.judge_fast();
            self.write();
            condition()
        });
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
            let has_fired = has_fired.recv_timeout(TIMEOUT).is_ok();
            *self.has_fired.lock() = Some(has_fired);
        }
        Verdict::Proceed
    }
}

#[test]
fn the_runtime_keeps_running_while_a_driver_waits_for_the_disk() {
    let disk = Arc::new(StalledDisk::default());
    let site = Site::on(FileSystem::with_hook(disk.clone()));
    let runtime = site.drive(2);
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
    let _runtime = site.drive(2);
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

/// Blocks the first sync on a worker of the runtime until the test drops the sender.
#[derive(Debug, Default)]
struct HungDisk {
    release: Mutex<Option<mpsc::Receiver<()>>>,
}

impl HungDisk {
    fn hang(&self) -> mpsc::Sender<()> {
        let (hang, release) = mpsc::channel();
        *self.release.lock() = Some(release);
        hang
    }

    fn has_hung(&self) -> bool {
        self.release.lock().is_none()
    }
}

impl FaultHook for HungDisk {
    fn before(&self, operation: FileOperation, _path: &Path, _length: usize) -> Verdict {
        if operation == FileOperation::SyncData && Handle::try_current().is_ok() {
            let release = self.release.lock().take();
            release.iter().for_each(|release| _ = release.recv());
        }
        Verdict::Proceed
    }
}

#[test]
fn a_directory_commits_while_its_driver_is_queued_behind_a_hung_disk() {
    let disk = Arc::new(HungDisk::default());
    let hung = Site::in_one_of(2, FileSystem::with_hook(disk.clone()));
    let healthy = hung.neighbour();
    assert_ne!(hung.log.dir().path(), healthy.log.dir().path());
    // With more workers, it would be chance whether both drivers are on the same.
    let _runtime = hung.drive(1);
    let hang = disk.hang();
    until(|| {
        hung.judge_fast();
        hung.append();
        until(|| disk.has_hung() || hung.log.unflushed_records() == 0);
        disk.has_hung()
    });

    (0..20).for_each(|_| healthy.write_fast_until(|| true));
    assert_eq!(healthy.log.flushed_offset(), 20 * 200);
    assert_eq!(hung.log.unflushed_records(), 200);
    drop(hang);
    until(|| hung.log.unflushed_records() == 0);
}

/// Calls `meanwhile` while a driver's commit hangs, with another log of that directory and the
/// number of reported stalls. That log must get flushed, although the driver never runs again.
fn during_a_hung_commit(meanwhile: impl FnOnce(&Site, &dyn Fn() -> usize)) {
    let disk = Arc::new(HungDisk::default());
    let site = Site::on(FileSystem::with_hook(disk.clone()));
    let other = site.neighbour();
    // Nobody runs it, so the task of each report stays.
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let driver = CommitDriver { due: Notify::new(), runtime: runtime.handle().clone() };
    let committer = site.logs.flusher().committers().remove(0);
    committer.set_driver(Some(Arc::new(driver)));
    let (reports, earlier_reports) = (|| runtime.metrics().num_alive_tasks(), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        let _hang = disk.hang();
        scope.spawn(|| {
            let _in_runtime = runtime.enter();
            until(|| {
                site.judge_fast();
                site.append();
                earlier_reports.store(reports(), Ordering::SeqCst);
                committer.drive();
                until(|| site.log.unflushed_records() == 0);
                disk.has_hung()
            });
        });
        until(|| disk.has_hung());
        meanwhile(&other, &|| reports() - earlier_reports.load(Ordering::SeqCst));
    });
    until(|| other.log.unflushed_records() == 0);
}

#[test]
fn a_stall_is_reported_although_the_thread_is_called_before_it_looks() {
    during_a_hung_commit(|other, reports| {
        other.log.dir().client_delay().note_flush(Duration::from_secs(1));
        other.append();
        until(|| reports() > 0);
    });
}

#[test]
fn a_log_that_was_queued_during_a_stall_does_not_depend_on_the_driver() {
    during_a_hung_commit(|other, reports| {
        until(|| reports() > 0);
        other.append();
        until(|| reports() > 1);
    });
}
