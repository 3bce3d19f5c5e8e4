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
mod tests;
