//! Keeps a disk that hangs from holding up the rest of the broker. An append runs on a worker of
//! the runtime, and on a frozen file system it does not return.

use std::io;

use ottla_common::tasks;
use ottla_storage::error::{AppendError, StorageError};
use ottla_storage::log::{AppendInfo, Log};
use tokio::runtime::Handle;

use super::UnifiedLog;

impl UnifiedLog {
    pub(crate) fn is_stalled(&self) -> bool {
        self.local.load().dir().health().is_stalled()
    }

    /// Runs an append. If it may hang, the worker first hands its other tasks to another thread.
    pub(in crate::replication) fn append_watched(
        &self,
        append: impl FnOnce(&Log) -> Result<AppendInfo, AppendError>,
    ) -> Result<AppendInfo, AppendError> {
        let log = self.local();
        let health = log.dir().health();
        if health.are_appends_stuck() {
            return Err(hangs(&log).into());
        }
        let _call = health.appends().begin();
        match health.is_late() || self.takes_last_worker(health.appends().count()) {
            true => tasks::block_in_place(|| append(&log)),
            false => append(&log),
        }
    }

    /// Whether this many appends to one disk would leave no worker for the other disks.
    fn takes_last_worker(&self, appends: usize) -> bool {
        let dirs = self.logs.dirs().len();
        dirs > 1
            && Handle::try_current().is_ok_and(|runtime| {
                let workers = runtime.metrics().num_workers();
                // With workers to spare, one of them drives the commits of the disk's journal.
                appends + usize::from(dirs < workers) >= workers
            })
    }
}

pub(in crate::replication) fn hangs(log: &Log) -> StorageError {
    let source = io::Error::new(io::ErrorKind::TimedOut, "the disk hangs");
    StorageError::io("write to", log.dir().path())(source)
}

/// Whether the error says that the disk hangs.
pub(crate) fn is_stall(error: &StorageError) -> bool {
    matches!(error, StorageError::Io { source, .. } if source.kind() == io::ErrorKind::TimedOut)
}
