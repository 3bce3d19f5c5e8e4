//! Takes whole logs out of service and hands them to [`discard`], and brings those of a restored
//! topic back from the trash.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use ottla_common::types::{TopicId, TopicPartition};

use super::lifecycle::NewLogs;
use super::{DeletedFolder, LogManager};
use crate::dir::log_dirs::LogDir;
use crate::disk::discard::{self, ClosedLog, Reason};
use crate::disk::files::DataFile;
use crate::disk::trash::{RestorableLog, TrashedLog};
use crate::error::{FolderInUse, StorageError};
use crate::log::Log;

/// Logs of one directory that are out of service, and whose folders are still in their places.
pub(super) struct PostponedDiscard {
    dir: Arc<LogDir>,
    logs: Vec<Arc<Log>>,
    reason: Reason,
}

impl LogManager {
    /// Takes logs of one topic out of service at once. Their files go to the trash, or are removed
    /// by a later [`LogManager::housekeeping`]. Skips names that have no log.
    ///
    /// # Errors
    /// If the reason does not hold for one of them; then all stay. If a disk fails. If no file can
    /// be opened, or a reader keeps a folder from being renamed; then housekeeping finishes the work.
    pub fn discard(&self, names: &[TopicPartition], reason: &Reason) -> Result<(), StorageError> {
        let _changing = self.changing.lock();
        let logs: Vec<Arc<Log>> = names.iter().filter_map(|name| self.any_log(name)).collect();
        self.discard_logs(&logs, reason)
    }

    /// Stops reporting the logs of a deleted topic that could not be created.
    pub fn forget_uncreated(&self, topic: &str) {
        self.logs.write().uncreated.retain(|name, _| *name.topic != *topic);
    }

    /// Deletes a log for good. Returns whether there was one.
    #[cfg(test)]
    pub fn delete(&self, name: &TopicPartition) -> Result<bool, StorageError> {
        let Some(topic_id) = self.any_log(name).and_then(|log| log.topic_id()) else {
            return Ok(false);
        };
        let reason = Reason::TopicDeleted { topic_id, purge: true };
        self.discard(std::slice::from_ref(name), &reason).map(|()| true)
    }

    /// The caller holds `changing`.
    pub(super) fn discard_logs(
        &self,
        logs: &[Arc<Log>],
        reason: &Reason,
    ) -> Result<(), StorageError> {
        logs.iter().try_for_each(|log| closed(log).check(reason))?;
        for log in logs {
            self.drop_future(log.topic_partition())?;
        }
        for log in logs {
            self.logs.write().online.remove(log.topic_partition());
        }
        let results = self.dirs.iter().map(|dir| {
            let own = logs.iter().filter(|log| Arc::ptr_eq(log.dir(), dir));
            let (dir, logs, reason) = (dir.clone(), own.cloned().collect(), reason.clone());
            self.discard_or_postpone(PostponedDiscard { dir, logs, reason })
        });
        // A directory that fails does not keep the logs in the others.
        results.collect::<Vec<_>>().into_iter().collect()
    }

    fn discard_or_postpone(&self, mut discard: PostponedDiscard) -> Result<(), StorageError> {
        let logs: Vec<&Log> = discard.logs.iter().map(Arc::as_ref).collect();
        let result = self.discard_in(&discard.dir, &logs, &discard.reason);
        if result.as_ref().is_err_and(|error| error.is_too_many_open() || error.is_folder_in_use())
        {
            discard.logs.retain(|log| self.config.file_system.exists(log.folder()));
            self.logs.write().postponed.push(discard);
        }
        result
    }

    /// Tries the postponed discards again. Fails if one of `topic` is left, because its folders are
    /// in the way of new logs. The caller holds `changing`.
    pub(super) fn finish_discards(&self, topic: Option<&str>) -> Result<(), StorageError> {
        let is_of_topic = |log: &Arc<Log>| Some(&*log.topic_partition().topic) == topic;
        let is_meant =
            |it: &mut PostponedDiscard| topic.is_none() || it.logs.iter().any(is_of_topic);
        let due: Vec<_> = self.logs.write().postponed.extract_if(.., is_meant).collect();
        let results = due.into_iter().map(|discard| {
            // Each attempt that fails leaves an empty folder in the trash, so look first.
            let path = discard.dir.path().to_owned();
            match self
                .config
                .file_system
                .sync_folder(&path)
                .map_err(StorageError::io("open", &path))
            {
                Err(error) if error.is_too_many_open() => {
                    self.logs.write().postponed.push(discard);
                    Err(error)
                }
                Err(error) => {
                    Err(error).inspect_err(|error| discard.dir.fail_unless_shortage(error))
                }
                Ok(()) => self.discard_or_postpone(discard),
            }
        });
        results.collect::<Vec<_>>().into_iter().collect()
    }

    /// Closes logs that are out of the lists, and discards their folders.
    pub(super) fn discard_in(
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
        let in_use = self.discard_folders(dir, logs, reason)?;
        in_use.iter().for_each(|log| log.for_each_file(DataFile::close_for_good));
        match self.discard_folders(dir, &in_use, reason)?.first() {
            Some(log) => Err(StorageError::io("rename", log.folder())(FolderInUse.into())),
            None => Ok(()),
        }
    }

    /// Returns the logs whose folders cannot be renamed while their files are open.
    fn discard_folders<'a>(
        &self,
        dir: &Arc<LogDir>,
        logs: &[&'a Log],
        reason: &Reason,
    ) -> Result<Vec<&'a Log>, StorageError> {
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
                self.logs.write().deleted.push(DeletedFolder {
                    path,
                    bytes,
                    delay_ms,
                    due_ms: None,
                });
            }
        }
        Ok(in_use)
    }

    /// The used bytes of a directory that become free before its disk fills: spare replicas,
    /// deleted logs that wait for their readers, and removed files.
    pub fn reclaimable_bytes(&self, dir: &LogDir) -> u64 {
        // A thread that waits for the disk may hold the lock of the trash.
        if !dir.is_responsive() {
            return 0;
        }
        let removed = dir.file_system().background().removed_bytes();
        let logs = self.logs_in(dir);
        let segments: u64 = logs.iter().map(|log| log.segments().deleted().bytes()).sum();
        segments + self.deleted_log_bytes(dir) + dir.trash().spare_bytes() + removed
    }

    /// What deleted logs take while they wait for their readers.
    pub fn deleted_log_bytes(&self, dir: &LogDir) -> u64 {
        let is_here = |folder: &&DeletedFolder| folder.path.parent() == Some(dir.path());
        self.logs.read().deleted.iter().filter(is_here).map(|folder| folder.bytes).sum()
    }

    /// [`Self::logs`] after a discard in progress, whose logs are neither listed nor reclaimable.
    pub fn logs_between_discards(&self, timeout: std::time::Duration) -> Vec<Arc<Log>> {
        let _changing = self.changing.try_lock_for(timeout);
        self.logs()
    }

    /// Sets `log.trash.retention.ms`.
    pub fn set_trash_retention_ms(&self, retention_ms: i64) {
        self.dirs.iter().for_each(|dir| dir.trash().set_retention_ms(retention_ms));
    }

    /// Removes everything of a topic from the trash.
    pub fn purge(&self, topic_id: TopicId) {
        let _changing = self.changing.lock();
        for postponed in &mut self.logs.write().postponed {
            if postponed.reason == (Reason::TopicDeleted { topic_id, purge: false }) {
                postponed.reason = Reason::TopicDeleted { topic_id, purge: true };
            }
        }
        for dir in self.dirs.iter().filter(|dir| dir.check_online().is_ok()) {
            dir.settle_trash();
            dir.trash().purge(topic_id);
        }
    }

    /// The logs of a deleted topic that would come back if it were restored. With `pin` they are
    /// safe from removal for a minute. Blocks on the disk.
    pub fn trashed(&self, topic_id: TopicId, pin: bool) -> Vec<TrashedLog> {
        let found = self.restorable(topic_id, pin).into_values();
        let checked = found.filter_map(|(dir, found)| {
            let is_intact = dir.trash().segment_bytes(&found)? >= found.log.bytes;
            Some(TrashedLog { is_whole: found.log.is_whole && is_intact, ..found.log })
        });
        checked.collect()
    }

    /// Whether logs of this topic would come back from the trash.
    pub fn has_trashed(&self, topic_id: TopicId) -> bool {
        !self.restorable(topic_id, false).is_empty()
    }

    /// The newest copy of each partition of a topic in the trash.
    fn restorable(
        &self,
        topic_id: TopicId,
        pin: bool,
    ) -> BTreeMap<i32, (&Arc<LogDir>, RestorableLog)> {
        let mut all = Vec::new();
        for dir in self.dirs.iter().filter(|dir| dir.check_online().is_ok()) {
            all.extend(dir.trash().restorable(topic_id, pin).into_iter().map(|log| (dir, log)));
        }
        all.sort_by_key(|(_, found)| found.age_order);
        all.into_iter().map(|(dir, found)| (found.log.name.partition, (dir, found))).collect()
    }

    /// Moves the folders of these partitions back from the trash, if it has them. The caller holds
    /// `changing`, and opens them next.
    pub(super) fn bring_back(&self, topic: &NewLogs<'_>, now_ms: i64) -> Result<(), StorageError> {
        self.finish_discards(Some(topic.name))?;
        let mut wanted = Vec::new();
        for (number, (dir, found)) in self.restorable(topic.id, true) {
            let is_needed = topic.partitions.contains(&number)
                && found.log.name.topic == *topic.name
                && dir.trash().segment_bytes(&found).is_some();
            if is_needed && self.make_way(&found.log.name, topic, now_ms)? {
                wanted.push((dir, found));
            }
        }
        for dir in &self.dirs {
            let own = wanted.iter().filter(|(holder, _)| Arc::ptr_eq(holder, dir));
            let own: Vec<RestorableLog> = own.map(|(_, found)| found.clone()).collect();
            if own.is_empty() {
                continue;
            }
            // Without its checkpoints, a log would show deleted records again, and recovery would
            // take the gaps of compaction for lost writes.
            let note = || {
                let noted = dir.checkpoints().update(|checkpoints| {
                    for RestorableLog { log, .. } in &own {
                        checkpoints.recovery_points.insert(log.name.clone(), log.recovery_point);
                        checkpoints.high_watermarks.insert(log.name.clone(), log.high_watermark);
                        checkpoints.log_start_offsets.insert(log.name.clone(), log.start_offset);
                    }
                });
                noted.inspect_err(|error| dir.fail_unless_shortage(error)).map_err(io::Error::other)
            };
            let moved = dir.trash().bring_back(&own, note);
            moved.map_err(StorageError::io("take logs out of", dir.trash().path()))?;
        }
        Ok(())
    }

    /// Frees the name of a log for its copy in the trash. Returns `false` if a log of the same
    /// topic is in its place, and so is newer.
    fn make_way(
        &self,
        name: &TopicPartition,
        topic: &NewLogs<'_>,
        now_ms: i64,
    ) -> Result<bool, StorageError> {
        let is_taken = {
            let logs = self.logs.read();
            let online = logs.online.get(name);
            let is_own = online.is_some_and(|log| log.topic_id() == Some(topic.id));
            if is_own || logs.damaged.contains_key(name) {
                return Ok(false);
            }
            let folder = name.to_string();
            online.is_some() || logs.stray.iter().any(|path| path.ends_with(&folder))
        };
        if !is_taken {
            return Ok(true);
        }
        // Discards the log of another topic, and leaves an empty one.
        let log = self.open_or_create(name, topic.id, topic.config.clone(), now_ms)?;
        if log.log_end_offset() > 0 && !log.damage().has_lost_all() {
            return Ok(false);
        }
        self.discard_logs(&[log], &Reason::Empty).map(|()| true)
    }
}

fn closed(log: &Log) -> ClosedLog {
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
