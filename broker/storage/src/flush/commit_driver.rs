//! The task that drives the commits of one log directory's journal; see `journal_committer`.
//!
//! It commits on a runtime worker while the disk is fast, which saves waking the committer's
//! thread.

use std::sync::Arc;

use ottla_common::shutdown::Shutdown;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::flusher::Flusher;
use super::journal_committer::{CommitDriver, JournalCommitter};

/// Starts a driver for each log directory, if a worker is left when all of them wait for a disk.
pub fn start(flusher: &Flusher, shutdown: &Shutdown) {
    let committers = flusher.committers();
    if committers.len() < Handle::current().metrics().num_workers() {
        for committer in committers {
            shutdown.spawn(drive_commits(committer, shutdown.clone()));
        }
    }
}

async fn drive_commits(committer: Arc<JournalCommitter>, shutdown: Shutdown) {
    let runtime = Handle::current();
    let driver = Arc::new(CommitDriver { due: Notify::new(), runtime });
    committer.set_driver(Some(driver.clone()));
    let drive = async {
        loop {
            driver.due.notified().await;
            // Other connections that have data get to append first, and share the commit.
            tokio::task::yield_now().await;
            committer.drive();
        }
    };
    if shutdown.run_until_stopped(drive).await.is_none() {
        committer.set_driver(None);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::mpsc;
    use std::time::Duration;

    use ottla_common::types::{BrokerId, TopicId, TopicPartition};
    use ottla_common::verification::Verification;
    use ottla_protocol::records::{BatchBuilder, BatchOptions};
    use parking_lot::Mutex;

    use super::*;
    use crate::disk::files::{FaultHook, FileOperation, FileSystem, Verdict};
    use crate::log::{AppendOrigin, LeaderAppend};
    use crate::log_manager::{LogManager, LogManagerConfig};

    /// Blocks the first sync on a worker of the runtime until one of the runtime's timers fires.
    #[derive(Debug)]
    struct StalledDisk(Mutex<Option<mpsc::Sender<bool>>>);

    impl FaultHook for StalledDisk {
        fn before(&self, operation: FileOperation, _path: &Path, _length: usize) -> Verdict {
            if operation == FileOperation::SyncData
                && let Ok(runtime) = Handle::try_current()
                && let Some(outcome) = self.0.lock().take()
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
                outcome.send(has_fired.recv_timeout(Duration::from_secs(30)).is_ok()).unwrap();
            }
            Verdict::Proceed
        }
    }

    #[test]
    fn the_runtime_keeps_running_while_a_driver_waits_for_the_disk() {
        let dir = ottla_testing::folder();
        let (outcome, has_fired) = mpsc::channel();
        let config = LogManagerConfig {
            journal_bytes_max: 1 << 20,
            file_system: FileSystem::with_hook(Arc::new(StalledDisk(Mutex::new(Some(outcome))))),
            ..LogManagerConfig::new(vec![dir.path().to_owned()], BrokerId(1))
        };
        let logs = LogManager::open(config, 0).unwrap();
        let (name, id) = (TopicPartition::new("t", 0), TopicId::random().unwrap());
        let log = logs.get_or_create(&name, id, Arc::default(), 0).unwrap();
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(2).enable_time().build().unwrap();
        runtime.spawn(drive_commits(logs.flusher().committers().remove(0), Shutdown::new()));
        // Never fires. A pending timer makes an idle worker watch the timers.
        runtime.spawn(async { tokio::time::sleep(Duration::from_secs(3600)).await });
        let (origin, verification) = (AppendOrigin::Coordinator, Verification::NotNeeded);
        let has_fired = loop {
            let mut batch = BatchBuilder::new(BatchOptions::default());
            batch.append(0, None, Some(b"v"), &[]).unwrap();
            let append = LeaderAppend {
                leader_epoch: 0,
                origin,
                now_ms: 0,
                verification,
                may_reuse_sequence: false,
            };
            log.append_as_leader(batch.build().unwrap(), append).unwrap();
            logs.flusher().request(&log);
            if let Ok(has_fired) = has_fired.recv_timeout(Duration::from_millis(5)) {
                break has_fired;
            }
        };
        assert!(has_fired);
    }
}
