//! Periodic work on all logs: retention, `flush.ms`, the expiry of producers, and the removal of
//! deleted files.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};

use tracing::warn;

use super::super::log::Log;
use super::LogManager;
use crate::error::StorageError;

impl LogManager {
    /// The broker calls this about every second on a blocking thread: retention at its interval,
    /// removal of deleted files, `flush.ms`, expiry of producers.
    pub fn housekeeping(&self, now_ms: i64) {
        let logs = self.logs();
        let is_due = |last: &AtomicI64, interval_ms: i64| {
            let since_ms = now_ms.saturating_sub(last.load(Ordering::Relaxed));
            // If the clock went back, the next round is due at once.
            let due = since_ms >= interval_ms || since_ms < 0;
            if due {
                last.store(now_ms, Ordering::Relaxed);
            }
            due
        };
        let retention = is_due(&self.last_retention_ms, self.config.retention_check_interval_ms);
        let interval_ms = self.config.producer_id_expiration_check_interval_ms;
        // A clock that has jumped, or disagrees with the cluster, must not delete anything by age.
        let is_clock_trusted = self.config.clock.is_trusted();
        let expiry = is_clock_trusted && is_due(&self.last_expiry_ms, interval_ms);
        // Files with unsynced data cannot be closed, so when too many are open, flushes are due.
        let is_crowded = self.config.file_system.is_crowded();
        for dir in self.dirs().iter().filter(|_| is_crowded) {
            // A directory that fails reports that by itself.
            let _ = dir.empty_journal();
        }
        let mut retention_failure = None;
        for log in &logs {
            let delete = match is_clock_trusted {
                true => Log::delete_old_segments,
                false => Log::delete_excess_segments,
            };
            if retention && let Err(error) = delete(log, now_ms) {
                warn!(log = %log.topic_partition(), %error, "retention failed");
                if matches!(error, StorageError::Io { .. }) {
                    retention_failure = Some(format!("retention failed: {error}"));
                }
            }
            if expiry {
                log.expire_producers(
                    now_ms,
                    self.producer_id_expiration_ms.load(Ordering::Relaxed),
                );
            }
            if log.is_flush_due(now_ms) || (is_crowded && log.unflushed_records() > 0) {
                self.flusher.request(log);
            }
            log.remove_deleted_files(now_ms);
        }
        match retention_failure {
            Some(sentence) => _ = self.background.set("retention", sentence),
            None if retention => _ = self.background.clear("retention"),
            None => {}
        }
        self.keep_cleaner_running();
        for log in self.futures() {
            log.remove_deleted_files(now_ms);
        }
        self.remove_deleted_folders(now_ms);
        self.dirs().iter().for_each(|dir| dir.check_space());
    }

    fn remove_deleted_folders(&self, now_ms: i64) {
        let mut due = Vec::new();
        for folder in &mut self.logs.write().deleted {
            let delay_ms = folder.delay_ms;
            if *folder.due_ms.get_or_insert(now_ms.saturating_add(delay_ms)) <= now_ms {
                due.push(folder.path.clone());
            }
        }
        for dir in self.dirs.iter().filter(|dir| dir.check_online().is_ok()) {
            // First drop the logs from the checkpoint files: after a crash, a log that they name
            // and that has no folder would seem to be lost.
            if let Err(error) = dir.checkpoints().write_deletions(&due) {
                warn!(directory = %dir.path().display(), %error, "deleted logs are removed later");
                return dir.fail_unless_shortage(&error);
            }
        }
        // Keeps those that were removed. The others are tried again next time.
        due.retain(|path| match self.config.file_system.remove_folder(path) {
            Ok(()) => true,
            Err(error) => {
                warn!(folder = %path.display(), %error, "cannot remove a deleted log");
                false
            }
        });
        let removed: HashSet<PathBuf> = due.into_iter().collect();
        if !removed.is_empty() {
            self.logs.write().deleted.retain(|folder| !removed.contains(&folder.path));
        }
    }
}
