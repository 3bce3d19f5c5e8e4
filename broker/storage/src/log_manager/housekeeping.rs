//! Periodic work on all logs: retention, `flush.ms`, the expiry of producers, the removal of
//! deleted files, and the trash.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use tracing::warn;

use super::super::log::Log;
use super::LogManager;
use super::folder_discards::FolderDiscards;
use crate::dir::log_dirs::LogDir;
use crate::disk::discard;
use crate::disk::files::FileSystem;
use crate::error::StorageError;
use crate::limits::FRESH_MS;

impl LogManager {
    /// The broker calls this about every second on a blocking thread: retention at its interval,
    /// removal of deleted files, `flush.ms`, expiry of producers.
    pub fn housekeeping(&self, now_ms: i64) {
        self.dirs.iter().for_each(LogDir::fail_if_replaced);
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
        let ageing = is_due(&self.last_ageing_ms, FRESH_MS);
        if ageing {
            // A log that cannot commit, as on a disk that hangs, would keep its part of the budget.
            logs.iter().for_each(|log| log.segments().active().recent().clear());
        }
        // Files with unsynced data cannot be closed, so when too many are open, flushes are due.
        let is_crowded = self.config.file_system.is_crowded();
        for dir in self.dirs.iter().filter(|dir| dir.is_responsive()) {
            let is_too_large = dir.journal().update_room();
            // The free space does not show a quota. And the journal keeps deleted segments open,
            // with their space, until it is emptied.
            if is_crowded || is_too_large || dir.space().is_short() {
                // A directory that fails reports that by itself.
                let _ = dir.empty_journal();
                dir.journal().give_back_space(dir.space().is_short());
            }
        }
        let mut retention_failure = None;
        // On a full disk nothing waits for its turn or its delay. Readers keep the files that they
        // have open.
        let removed_until = |dir: &LogDir| if dir.space().is_short() { i64::MAX } else { now_ms };
        for log in logs.iter().filter(|log| !log.dir().health().is_stalled()) {
            let retention = retention || log.dir().reserve().is_released();
            let delete = match is_clock_trusted {
                true => Log::delete_old_segments,
                false => Log::delete_excess_segments,
            };
            // A full disk is reported by itself, and the next round tries again.
            if retention
                && let Err(error) = delete(log, now_ms)
                && !error.is_disk_full()
            {
                warn!(log = %log.topic_partition(), %error, "retention failed");
                if matches!(error, StorageError::Io { .. }) {
                    retention_failure = Some(format!("retention failed: {error}"));
                }
            }
            if ageing {
                log.damage().age();
            }
            if expiry {
                log.expire_producers(
                    now_ms,
                    self.producer_id_expiration_ms.load(Ordering::Relaxed),
                );
            }
            // A directory that fails reports that by itself.
            let has_rolled = is_clock_trusted
                && !log.dir().space().is_short()
                && log.roll_if_overdue(now_ms).unwrap_or(false);
            if has_rolled || log.is_flush_due(now_ms) || (is_crowded && log.unflushed_records() > 0)
            {
                self.flusher.request(log);
            }
            log.remove_deleted_files(removed_until(log.dir()));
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
        if let Some(_changing) = self.changing.try_lock() {
            match FolderDiscards::of(self).finish(|_| true) {
                Ok(()) => _ = self.background.clear("discards"),
                Err(error) => {
                    let sentence = format!("cannot discard deleted logs yet: {error}");
                    if self.background.set("discards", sentence.clone()) {
                        warn!("{sentence}");
                    }
                }
            }
        }
        self.remove_deleted_folders(now_ms);
        self.tend_trash(now_ms, is_clock_trusted);
        self.keep_reserves(&logs);
    }

    fn tend_trash(&self, now_ms: i64, is_clock_trusted: bool) {
        for dir in self.dirs.iter().filter(|dir| dir.is_responsive()) {
            dir.trash().set_time(now_ms);
            if let Some(_changing) = self.changing.try_lock() {
                dir.settle_trash();
            }
            if is_clock_trusted {
                dir.trash().expire(now_ms);
            }
            dir.free_trash();
            dir.free_spare_replicas();
        }
    }

    pub(super) fn keep_reserves(&self, logs: &[Arc<Log>]) {
        for dir in self.dirs.iter().filter(|dir| dir.is_responsive()) {
            dir.keep_reserve(logs.iter().filter(|log| Arc::ptr_eq(log.dir(), dir)).count());
        }
    }

    /// Frees the space of the directory's deleted segments without the usual delays. Readers keep
    /// the files that they have open.
    pub fn free_deleted_segments(&self, dir: &LogDir) {
        self.logs_in(dir).iter().for_each(|log| log.remove_deleted_files(i64::MAX));
        dir.file_system().background().free_all();
    }

    /// That of the folder's directory, whose thread frees large files in steps.
    fn file_system_of(&self, folder: &Path) -> &FileSystem {
        let dir = self.dirs.iter().find(|dir| folder.parent() == Some(dir.path()));
        dir.map_or(&self.config.file_system, |dir| dir.file_system())
    }

    fn remove_deleted_folders(&self, now_ms: i64) {
        let is_full = |dir: &&Arc<LogDir>| dir.space().is_short() || dir.lacking_bytes() > 0;
        let full: Vec<_> = self.dirs.iter().filter(is_full).map(|dir| dir.path()).collect();
        let mut due = Vec::new();
        for folder in &mut self.logs.write().deleted {
            let delay_ms = folder.delay_ms;
            let due_ms = *folder.due_ms.get_or_insert(now_ms.saturating_add(delay_ms));
            if due_ms <= now_ms || folder.path.parent().is_some_and(|dir| full.contains(&dir)) {
                due.push(folder.path.clone());
            }
        }
        for dir in self.dirs.iter().filter(|dir| dir.is_responsive()) {
            // First drop the logs from the checkpoint files: after a crash, a log that they name
            // and that has no folder would seem to be lost.
            if let Err(error) = dir.checkpoints().write_deletions(&due) {
                dir.fail_unless_shortage(&error);
                // Only the removal makes room. A crash before the next checkpoint costs no more
                // than a false alarm.
                if !error.is_disk_full() {
                    let directory = dir.path().display();
                    return warn!(%directory, %error, "cannot remove deleted logs yet");
                }
            }
        }
        // Keeps those that were removed. The others are tried again next time.
        due.retain(|path| match discard::remove_deleted(self.file_system_of(path), path) {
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
