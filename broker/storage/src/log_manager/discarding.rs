//! Takes whole logs out of service and hands them to [`FolderDiscards`], and brings those of a
//! restored topic back from the trash.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use ottla_common::types::{TopicId, TopicPartition};

use super::folder_discards::{FolderDiscards, PostponedDiscard, closed};
use super::lifecycle::NewLogs;
use super::{DeletedFolder, LogManager};
use crate::dir::log_dirs::LogDir;
use crate::disk::discard::Reason;
use crate::disk::trash::{RestorableLog, TrashedLog};
use crate::error::StorageError;
use crate::log::Log;

impl LogManager {
    /// Takes logs of one topic out of service at once. Their files go to the trash, or are removed
    /// by a later [`LogManager::housekeeping`]. Skips names that have no log.
    ///
    /// # Errors
    /// If the reason does not hold for one of them; then all stay. If a disk fails. If the discard
    /// has to wait; then housekeeping finishes the work.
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
            FolderDiscards::of(self).now_or_later(PostponedDiscard { dir, logs, reason })
        });
        // A directory that fails does not keep the logs in the others.
        results.collect::<Vec<_>>().into_iter().collect()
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
        FolderDiscards::of(self).finish(|name| {
            name.topic == *topic.name && topic.partitions.contains(&name.partition)
        })?;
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
