//! Closes logs that are out of service, and hands their folders to [`discard`].
//!
//! That waits if the broker is short of something, or if the file system does not rename a folder
//! while a reader has a file in it open. Housekeeping tries again, and so does whatever needs the
//! folder's name.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_common::types::{TopicId, TopicPartition};
use tracing::warn;

use super::{DeletedFolder, LogManager};
use crate::dir::completed_moves::{may_be_complete, remove_mark};
use crate::dir::log_dirs::LogDir;
use crate::disk::discard::{self, ClosedLog, Reason};
use crate::disk::files::DataFile;
use crate::disk::trash::TrashedLog;
use crate::error::{FolderInUse, StorageError};
use crate::log::Log;

/// Logs of one directory that are out of service, and whose folders are still in their places.
#[derive(Clone)]
pub(super) struct PostponedDiscard {
    pub dir: Arc<LogDir>,
    pub logs: Vec<Arc<Log>>,
    pub reason: Reason,
}

/// Callers of all methods but [`FolderDiscards::is_waiting`] hold the manager's `changing`.
pub struct FolderDiscards<'a>(&'a LogManager);

impl<'a> FolderDiscards<'a> {
    pub fn of(manager: &'a LogManager) -> Self {
        Self(manager)
    }

    /// Whether a folder of this topic is still to be discarded.
    pub fn is_waiting(&self, topic_id: TopicId) -> bool {
        let logs = self.0.logs.read();
        let mut waiting = logs.postponed.iter().flat_map(|discard| &discard.logs);
        waiting.any(|log| log.topic_id() == Some(topic_id))
    }

    /// For logs that have no readers. Nothing tries again, so a folder that another program keeps
    /// from being renamed takes the directory offline.
    pub(super) fn now(
        &self,
        dir: &Arc<LogDir>,
        log: &Log,
        reason: &Reason,
    ) -> Result<(), StorageError> {
        self.attempt(dir, &[log], reason).inspect_err(|error| {
            if error.is_folder_in_use() {
                dir.fail(error);
            }
        })
    }

    pub(super) fn now_or_later(&self, mut discard: PostponedDiscard) -> Result<(), StorageError> {
        let logs: Vec<&Log> = discard.logs.iter().map(Arc::as_ref).collect();
        let result = self.attempt(&discard.dir, &logs, &discard.reason);
        if result.as_ref().is_err_and(|error| error.is_shortage() || error.is_folder_in_use()) {
            discard.logs.retain(|log| self.0.config.file_system.exists(log.folder()));
            self.0.logs.write().postponed.push(discard);
        }
        result
    }

    /// Tries the postponed discards with a log that `is_meant` again. Fails if one is left, because
    /// its folders are in the way of new logs.
    pub(super) fn finish(
        &self,
        is_meant: impl Fn(&TopicPartition) -> bool,
    ) -> Result<(), StorageError> {
        let is_due = |discard: &PostponedDiscard| {
            discard.logs.is_empty()
                || discard.logs.iter().any(|log| is_meant(log.topic_partition()))
        };
        // They stay listed meanwhile, for `is_waiting`. What fails again is added behind them.
        let due: Vec<_> =
            self.0.logs.read().postponed.iter().filter(|&one| is_due(one)).cloned().collect();
        let mut tried = 0..due.len();
        let results: Vec<_> = due.into_iter().map(|discard| self.retry(discard)).collect();
        if !results.is_empty() {
            self.0.logs.write().postponed.retain(|one| !is_due(one) || tried.next().is_none());
        }
        results.into_iter().collect()
    }

    fn retry(&self, discard: PostponedDiscard) -> Result<(), StorageError> {
        let (file_system, path) = (&self.0.config.file_system, discard.dir.path().to_owned());
        // Each attempt that lacks a descriptor leaves an empty folder in the trash, so look first.
        match file_system.sync_folder(&path).map_err(StorageError::io("open", &path)) {
            Err(error) if error.is_too_many_open() => {
                self.0.logs.write().postponed.push(discard);
                return Err(error);
            }
            synced => synced.inspect_err(|error| discard.dir.fail_unless_shortage(error))?,
        }
        let is_moved = matches!(discard.reason, Reason::Moved { .. });
        let moved = discard.logs.first().filter(|_| is_moved).cloned();
        self.now_or_later(discard)?;
        moved.inspect(|old| self.unmark_copy(old));
        Ok(())
    }

    /// Once the old log is gone, a mark could only make a start discard a later log of that name. A
    /// copy that still has its temporary name needs it. If this fails, the next move or start
    /// removes the mark.
    fn unmark_copy(&self, old: &Log) {
        let (name, file_system) = (old.topic_partition(), &self.0.config.file_system);
        for dir in self.0.dirs.iter().filter(|dir| dir.check_online().is_ok()) {
            let folder = dir.path().join(name.to_string());
            if may_be_complete(file_system, &folder)
                && let Err(error) = remove_mark(file_system, &folder)
            {
                warn!(log = %name, %error, "cannot remove the mark of a finished move");
            }
        }
    }

    /// The folder that an earlier move of this log has left in another directory. The next start
    /// discards it only if it finds the log's mark, so the log stays until that folder is gone.
    fn left_by_move(&self, log: &Log) -> Option<PathBuf> {
        let postponed = self.0.logs.read().postponed.clone();
        let moves = postponed.iter().filter(|one| matches!(one.reason, Reason::Moved { .. }));
        let mut old = moves.flat_map(|one| &one.logs).filter(|old| {
            old.topic_partition() == log.topic_partition() && old.folder() != log.folder()
        });
        let left = old.find(|old| self.0.config.file_system.exists(old.folder()))?;
        Some(left.folder().to_owned())
    }

    fn attempt(
        &self,
        dir: &Arc<LogDir>,
        logs: &[&Log],
        reason: &Reason,
    ) -> Result<(), StorageError> {
        // Waits for their flushes, so that nothing uses the old paths.
        let withdrawn: Vec<_> = logs.iter().map(|log| log.withdraw()).collect();
        withdrawn.into_iter().collect::<Result<(), _>>()?;
        let is_kept = reason.trash_label().is_some() && dir.trash().is_enabled();
        for log in logs {
            if is_kept {
                // A log that comes back must have all that it had, whatever happens meanwhile.
                if log.offsets().synced < log.log_end_offset() {
                    log.sync().flush_closed()?;
                }
                log.remove_deleted_files(i64::MAX);
            }
            // Readers must not reopen files by their old paths, which another log may get.
            log.for_each_file(DataFile::forget_name);
        }
        if let Some(left) = logs.iter().find_map(|log| self.left_by_move(log)) {
            return Err(StorageError::io("rename", &left)(FolderInUse.into()));
        }
        let in_use = self.move_folders(dir, logs, reason)?;
        in_use.iter().for_each(|log| log.for_each_file(DataFile::close_for_good));
        match self.move_folders(dir, &in_use, reason)?.first() {
            Some(log) => Err(StorageError::io("rename", log.folder())(FolderInUse.into())),
            None => Ok(()),
        }
    }

    /// Returns the logs whose folders cannot be renamed while their files are open.
    fn move_folders<'log>(
        &self,
        dir: &Arc<LogDir>,
        logs: &[&'log Log],
        reason: &Reason,
    ) -> Result<Vec<&'log Log>, StorageError> {
        let all: Vec<ClosedLog> = logs.iter().map(|log| closed(log)).collect();
        let discarded = discard::logs(dir.trash(), &all, reason);
        let discarded = discarded.inspect_err(|error| dir.fail_unless_shortage(error))?;
        let mut in_use = Vec::new();
        for (log, folder) in logs.iter().zip(discarded) {
            let Some(folder) = folder else {
                in_use.push(*log);
                continue;
            };
            dir.checkpoints().forget_deleted(log.topic_partition(), &folder.path);
            if !folder.is_in_trash {
                let has_readers = *reason != Reason::UnfinishedCopy;
                let delay_ms = if has_readers { log.config().file_delete_delay_ms } else { 0 };
                let (path, bytes) = (folder.path, log.size_bytes());
                self.0.logs.write().deleted.push(DeletedFolder {
                    path,
                    bytes,
                    delay_ms,
                    due_ms: None,
                });
            }
        }
        Ok(in_use)
    }
}

pub(super) fn closed(log: &Log) -> ClosedLog {
    let offsets = log.offsets();
    ClosedLog {
        folder: log.folder().to_owned(),
        topic_id: log.topic_id(),
        has_records: offsets.start < offsets.end && !log.damage().has_lost_all(),
        kept: TrashedLog {
            name: log.topic_partition().clone(),
            start_offset: offsets.start,
            high_watermark: offsets.high_watermark,
            recovery_point: offsets.recovery_point,
            end_offset: offsets.end,
            bytes: log.size_bytes(),
            is_whole: log.damage().missing_offsets().is_empty() && !log.damage().is_damaged(),
        },
    }
}
