//! Checkpoints all logs, each minute and when the broker stops, so that the next start has little
//! to recover.
//!
//! Each log directory has a journal: a write-ahead file that makes the new batches of many logs
//! durable with one sync, while their segment files are synced later.

use std::sync::Arc;

use tracing::warn;

use super::super::error::StorageError;
use super::super::log::Log;
use super::LogManager;
use crate::cleaner::progress::note_cleaned;
use crate::dir::dir_checkpoints::DirCheckpoints;
use crate::dir::log_dirs::LogDir;
use crate::disk::files::Syncing;
use crate::log::inventory_entry::entry_of;
use crate::log::sync::BegunCheckpoint;

impl LogManager {
    /// Both parts of a checkpoint (each minute).
    pub fn checkpoint(&self) {
        self.empty_journals();
        self.write_checkpoints();
    }

    /// Lets recovery points advance: they never pass records that are only in a journal. Under load
    /// this takes seconds, so it may run beside [`LogManager::housekeeping`].
    pub fn empty_journals(&self) {
        for dir in self.dirs.iter().filter(|dir| dir.is_responsive()) {
            // A directory that fails reports that by itself.
            if dir.retire_journal_gently(u64::MAX).is_ok() {
                dir.journal().note_checkpoint();
            }
        }
    }

    /// Writes recovery points, high watermarks and log start offsets.
    pub fn write_checkpoints(&self) {
        for dir in self.dirs.iter().filter(|dir| dir.is_responsive()) {
            let directory = dir.path().display();
            let key = format!("checkpoint/{directory}");
            match self.checkpoint_dir(dir) {
                Ok(()) => _ = self.background.clear(&key),
                Err(error) => {
                    warn!(%directory, %error, "checkpoint failed");
                    self.background.set(&key, format!("the last checkpoint failed: {error}"));
                    dir.fail_unless_shortage(&error);
                }
            }
        }
    }

    /// If files have to be written for many logs, the volume is synced once for all of them.
    fn checkpoint_dir(&self, dir: &Arc<LogDir>) -> Result<(), StorageError> {
        let logs = self.logs_in(dir);
        // `many` are the logs with a leader epoch file to write, which may share one sync. `few`
        // are all the others, whatever their number; each syncs its own files.
        let (many, few): (Vec<_>, Vec<_>) =
            logs.into_iter().partition(|log| log.epochs().is_dirty());
        let syncing = dir.syncing(many.len());
        let mut prepared = Vec::new();
        let mut take =
            |log: &Arc<Log>, recovery_point: Result<i64, StorageError>| match recovery_point {
                Ok(recovery_point) => prepared.push((log.clone(), recovery_point)),
                Err(error) => warn!(log = %log.topic_partition(), %error, "checkpoint failed"),
            };
        few.iter().for_each(|log| take(log, log.prepare_checkpoint()));
        if syncing == Syncing::Each {
            many.iter().for_each(|log| take(log, log.prepare_checkpoint()));
        } else {
            let begun = many.iter().map(|log| (log, log.begin_checkpoint(syncing)));
            let begun: Vec<_> = begun.collect();
            let synced = dir.end_syncing(syncing);
            for (log, begun) in begun {
                match (begun, &synced) {
                    (Ok(begun), Err(_)) => begun.abort(),
                    (begun, _) => take(log, begun.map(BegunCheckpoint::end)),
                }
            }
            if let Err(error) = synced {
                // The other logs are checkpointed now, and these next time.
                warn!(directory = %dir.path().display(), %error, "some checkpoints have to wait");
            }
        }
        dir.checkpoints().update(|checkpoints| {
            // A log that was deleted or moved meanwhile must not be entered again.
            let open = prepared.iter().filter(|(log, _)| !log.is_closed());
            open.for_each(|(log, recovery_point)| note(checkpoints, log, *recovery_point));
        })?;
        let logs = self.logs_in(dir);
        dir.inventory().write(-1, logs.iter().map(|log| entry_of(log)))
    }

    /// Includes future logs: the copies of logs that are moving to this directory.
    pub(super) fn logs_in(&self, dir: &LogDir) -> Vec<Arc<Log>> {
        let all = self.logs().into_iter().chain(self.futures());
        all.filter(|log| log.dir().path() == dir.path()).collect()
    }

    /// Flushes and closes all logs, marks the directories as cleanly closed and unlocks them.
    pub fn close(&self, broker_epoch: i64) {
        let _changing = self.changing.lock();
        if let Some(cleaner) = self.cleaner.lock().take() {
            cleaner.stop();
        }
        self.flusher.stop();
        for dir in self.dirs.iter().filter(|dir| dir.check_online().is_ok()) {
            dir.reserve().release_if_needed();
            if let Err(error) = dir.journal().close() {
                dir.fail(&error);
                continue;
            }
            let mut closed = Vec::new();
            let logs = self.logs_in(dir);
            let syncing = dir.syncing(logs.len());
            for log in logs {
                match log.close_with(syncing) {
                    Ok(recovery_point) => closed.push((log, recovery_point)),
                    Err(error) => {
                        warn!(log = %log.topic_partition(), %error, "cannot close the log cleanly");
                        // Makes `write_clean_shutdown` below skip the marker, so that the next
                        // start recovers this log.
                        dir.note_unclean();
                    }
                }
            }
            let write = || {
                dir.end_syncing(syncing)?;
                dir.checkpoints().update(|checkpoints| {
                    for (log, recovery_point) in &closed {
                        note(checkpoints, log, *recovery_point);
                    }
                })
            };
            let inventory = closed.iter().map(|(log, _)| entry_of(log));
            // The clean shutdown marker comes last: the next start trusts all that precedes it.
            let marked = write()
                .and_then(|()| dir.inventory().write(broker_epoch, inventory))
                .and_then(|()| dir.write_clean_shutdown(broker_epoch));
            if let Err(error) = marked {
                warn!(directory = %dir.path().display(), %error, "cannot close the log directory");
            }
            dir.settle_trash();
        }
        self.dirs.iter().for_each(|dir| dir.unlock());
    }

    /// Stops the threads and unlocks the directories, but closes no log: the next start recovers
    /// them as after a crash.
    pub fn abandon(&self) {
        let _changing = self.changing.lock();
        if let Some(cleaner) = self.cleaner.lock().take() {
            cleaner.stop();
        }
        self.flusher.stop();
        self.dirs.iter().for_each(|dir| dir.unlock());
    }
}

/// Enters a log into its directory's checkpoints, in memory.
pub(super) fn note(checkpoints: &mut DirCheckpoints, log: &Log, recovery_point: i64) {
    let key = log.topic_partition().clone();
    // The log may have been truncated since the checkpoint was prepared.
    let recovery_point = recovery_point.min(log.offsets().recovery_point);
    checkpoints.recovery_points.insert(key.clone(), recovery_point);
    note_cleaned(checkpoints, log);
    checkpoints.high_watermarks.insert(key.clone(), log.high_watermark());
    match log.start_within_segment() {
        Some(log_start_offset) => checkpoints.log_start_offsets.insert(key, log_start_offset),
        None => checkpoints.log_start_offsets.remove(&key),
    };
}
