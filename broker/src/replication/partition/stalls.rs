//! Keeps a disk that hangs from holding up the rest of the broker. An append runs on a worker of
//! the runtime and holds the role's lock, and on a frozen file system it does not return.

use std::io;
use std::time::Duration;

use ottla_common::tasks;
use ottla_metadata::image::PartitionImage;
use ottla_storage::error::{AppendError, StorageError};
use ottla_storage::log::{AppendInfo, Log};
use parking_lot::RwLockWriteGuard;
use tokio::runtime::Handle;

use super::{Partition, Role};
use crate::replication::leadership::succession::Successor;

/// Readers of the role wait behind a change of it, so the change waits only this long at a time.
const ROLE_WAIT: Duration = Duration::from_millis(50);

impl Partition {
    pub(crate) fn is_stalled(&self) -> bool {
        self.log.load().dir().health().is_stalled()
    }

    /// Whether a follower on a stalled disk still takes records: nobody waits for its syncs.
    pub(crate) fn follows_in_memory(&self) -> bool {
        !self.needs_disk() && !self.log.load().dir().health().are_writes_stuck()
    }

    /// Runs an append. If it may hang, the worker first hands its other tasks to another thread.
    pub(super) fn append_watched(
        &self,
        append: impl FnOnce(&Log) -> Result<AppendInfo, AppendError>,
    ) -> Result<AppendInfo, AppendError> {
        let log = self.log();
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
        let dirs = self.shared.logs.dirs().len();
        dirs > 1
            && Handle::try_current().is_ok_and(|runtime| {
                let workers = runtime.metrics().num_workers();
                // With workers to spare, one of them drives the commits of the disk's journal.
                appends + usize::from(dirs < workers) >= workers
            })
    }

    /// Locks the role for a change to `state`. Fails if that would wait for a stalled disk. The
    /// partition then keeps its role, as if the image were late, but a replaced leader stops
    /// serving.
    pub(super) fn lock_role(
        &self,
        state: &PartitionImage,
    ) -> Result<RwLockWriteGuard<'_, Role>, StorageError> {
        while !self.is_stalled() {
            if let Some(role) = self.role.try_write_for(ROLE_WAIT) {
                return Ok(role);
            }
            if self.log().dir().health().is_late() {
                std::thread::sleep(ROLE_WAIT);
            }
        }
        // Only a new leader epoch needs the log.
        if self.leader_epoch() == state.leader_epoch
            && let Some(role) = self.role.try_write_for(ROLE_WAIT)
        {
            return Ok(role);
        }
        let successor = Successor { leader_epoch: state.leader_epoch, leader: state.leader };
        self.step_aside(self.shared.broker_id, successor);
        Err(hangs(&self.log()))
    }
}

fn hangs(log: &Log) -> StorageError {
    let source = io::Error::new(io::ErrorKind::TimedOut, "the disk hangs");
    StorageError::io("write to", log.dir().path())(source)
}

/// Whether the error says that the disk hangs.
pub(crate) fn is_stall(error: &StorageError) -> bool {
    matches!(error, StorageError::Io { source, .. } if source.kind() == io::ErrorKind::TimedOut)
}
