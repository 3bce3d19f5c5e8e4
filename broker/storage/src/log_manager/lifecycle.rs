//! Which logs a broker has: creates them, and sets aside those that no topic owns.
//!
//! A **stray** log is one that no topic owns: it is kept on disk and not served. A **future** log
//! is the unfinished copy of a log that is moving to another directory.
//!
//! `fail_unless_shortage` takes a directory offline after an I/O error, unless the error is a
//! shortage of disk space or file handles.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use ottla_common::types::{TopicId, TopicPartition};
use tracing::{info, warn};

use super::super::error::StorageError;
use super::super::log::Log;
use super::super::log_config::LogConfig;
use super::super::recovery;
use super::LogManager;
use super::folder_discards::FolderDiscards;
use crate::dir::log_dirs::LogDir;
use crate::disk::discard::Reason;
use crate::disk::parallel;

/// Fewer logs than this are created by one thread.
const PARALLEL_LOGS_MIN: usize = 128;

/// Partitions of one topic that need a log on this broker.
pub struct NewLogs<'a> {
    pub name: &'a Arc<str>,
    pub id: TopicId,
    pub config: &'a Arc<LogConfig>,
    pub partitions: BTreeSet<i32>,
}

impl LogManager {
    /// Opens or creates the logs of partitions of one topic, on several threads if they are many.
    /// Logs of the topic come back from the trash; one of the same name with another topic ID goes
    /// there.
    ///
    /// The result has an entry for each partition number. It is an error if the log is damaged, no
    /// directory is online, or the disk fails; also if the log might be in a directory that could
    /// not be opened at the start.
    pub fn get_or_create_all(
        &self,
        topic: &NewLogs<'_>,
        now_ms: i64,
    ) -> BTreeMap<i32, Result<Arc<Log>, StorageError>> {
        if topic.partitions.is_empty() {
            // A change of leaders must not wait for a move or a deletion that holds the lock.
            return BTreeMap::new();
        }
        let _changing = self.changing.lock();
        self.dirs.iter().for_each(LogDir::fail_if_replaced);
        if let Err(error) = self.bring_back(topic, now_ms) {
            // Empty logs would hide those in the trash.
            let refusal = || StorageError::NoDirectory { what: format!("{}: {error}", topic.name) };
            return topic.partitions.iter().map(|number| (*number, Err(refusal()))).collect();
        }
        // Concurrent threads may pick the same directory. A single thread keeps a small topic
        // evenly spread.
        let threads = match topic.partitions.len() {
            ..PARALLEL_LOGS_MIN => 1,
            _ => self.config.recovery_threads_per_dir,
        };
        let open = |number| {
            let name = TopicPartition::new(topic.name.clone(), number);
            (number, self.open_or_create(&name, topic.id, topic.config.clone(), now_ms))
        };
        let numbers = topic.partitions.iter().copied().collect();
        parallel::map(numbers, threads, open).into_iter().collect()
    }

    pub fn get_or_create(
        &self,
        topic_partition: &TopicPartition,
        topic_id: TopicId,
        config: Arc<LogConfig>,
        now_ms: i64,
    ) -> Result<Arc<Log>, StorageError> {
        let _changing = self.changing.lock();
        FolderDiscards::of(self).finish(|name| name == topic_partition)?;
        self.open_or_create(topic_partition, topic_id, config, now_ms)
    }

    /// Somebody holds `changing` for this call, and makes no other for the same partition.
    pub(super) fn open_or_create(
        &self,
        topic_partition: &TopicPartition,
        topic_id: TopicId,
        config: Arc<LogConfig>,
        now_ms: i64,
    ) -> Result<Arc<Log>, StorageError> {
        let existing = self.logs.read().online.get(topic_partition).cloned();
        if let Some(log) = existing {
            log.dir().check_online()?;
            match log.topic_id() {
                Some(id) if id != topic_id => {
                    self.discard_logs(&[log], &Reason::Stray { owner: topic_id })?;
                }
                Some(_) => {
                    log.set_config(config);
                    return Ok(log);
                }
                None => {
                    log.set_topic_id(topic_id)?;
                    log.set_config(config);
                    return Ok(log);
                }
            }
        }
        if let Some(what) = self.logs.read().damaged.get(topic_partition) {
            let path = PathBuf::from(topic_partition.to_string());
            return Err(StorageError::Corrupt { path, what: what.clone() });
        }
        let created = self.create(topic_partition, topic_id, config, now_ms);
        let mut logs = self.logs.write();
        let log = created.inspect_err(|error| {
            logs.uncreated.insert(topic_partition.clone(), error.to_string());
        })?;
        logs.uncreated.remove(topic_partition);
        logs.stray.retain(|path| path != log.folder());
        logs.preferred.remove(topic_partition);
        logs.online.insert(topic_partition.clone(), log.clone());
        Ok(log)
    }

    fn create(
        &self,
        topic_partition: &TopicPartition,
        topic_id: TopicId,
        config: Arc<LogConfig>,
        now_ms: i64,
    ) -> Result<Arc<Log>, StorageError> {
        let dir = self.choose_dir(topic_partition)?;
        // The copy of a log that does not exist is obsolete.
        self.drop_future(topic_partition)?;
        let folder = dir.path().join(topic_partition.to_string());
        if !self.config.file_system.exists(&folder) {
            if self.lacks_directory {
                // An empty log created elsewhere would hide the records in the missing directory.
                let what = format!("{topic_partition}: it may be in a directory that is offline");
                return Err(StorageError::NoDirectory { what });
            }
            // The new log must not inherit the offsets of an earlier one of this name.
            dir.checkpoints()
                .forget(topic_partition)
                .inspect_err(|error| dir.fail_unless_shortage(error))?;
        }
        // A folder that is there belongs to a stray log, which is opened as after a crash.
        let options = dir.open_options(topic_partition, now_ms);
        let opened = recovery::open(&dir, topic_partition.clone(), config.clone(), options);
        let log = opened.inspect_err(|error| dir.note_unopened(error))?;
        match log.topic_id() {
            Some(id) if id == topic_id => {}
            None => {
                let set = log.set_topic_id(topic_id);
                set.inspect_err(|error| dir.note_unopened(error))?;
            }
            Some(_) => {
                FolderDiscards::of(self).now(&dir, &log, &Reason::Stray { owner: topic_id })?;
                self.logs.write().stray.retain(|path| path != log.folder());
                return self.create(topic_partition, topic_id, config, now_ms);
            }
        }
        Ok(Arc::new(log))
    }

    /// The directory for a new log: the one that has its folder. Else, of those that are not
    /// cordoned, the one that was chosen for it, or else the one with the fewest logs among those
    /// that are not stalled, full or filling.
    fn choose_dir(&self, topic_partition: &TopicPartition) -> Result<Arc<LogDir>, StorageError> {
        let name = topic_partition.to_string();
        let logs = self.logs.read();
        let preferred = logs.preferred.get(topic_partition);
        let online: Vec<_> = self.dirs.iter().filter(|dir| dir.check_online().is_ok()).collect();
        if let [only] = online.as_slice() {
            return Ok(Arc::clone(only));
        }
        let best = online.into_iter().min_by_key(|dir| {
            let is_there = self.config.file_system.exists(&dir.path().join(&name));
            let count = logs.online.count_in(dir);
            let is_other = preferred.is_none_or(|preferred| preferred != dir.path());
            let is_failing = dir.health().condition().is_failing();
            // Otherwise a disk that healing has relieved would get all new logs.
            let is_filling = !is_failing && dir.is_filling();
            (!is_there, dir.is_cordoned(), is_other, is_failing, is_filling, count)
        });
        best.cloned().ok_or(StorageError::NoDirectory { what: name })
    }

    /// Deletes the unfinished copy of a log. The caller holds `changing`.
    pub(super) fn drop_future(
        &self,
        topic_partition: &TopicPartition,
    ) -> Result<bool, StorageError> {
        let Some(future) = self.logs.write().future.remove(topic_partition) else {
            return Ok(false);
        };
        if future.withdraw().is_ok() {
            info!(log = %topic_partition, "deleting an unfinished copy of the log");
            FolderDiscards::of(self).now(future.dir(), &future, &Reason::UnfinishedCopy)?;
            // Allows compaction again. Only after the rename: the next start would continue a copy
            // that it finds, and compaction could remove a tombstone that the copy lacks.
            let log = self.logs.read().online.get(topic_partition).cloned();
            if let Some(log) = log {
                log.set_moving(false);
            }
        }
        Ok(true)
    }

    /// Takes a log out of service whose topic is unknown, and keeps its files. Returns whether
    /// there was a log.
    pub fn set_stray(&self, topic_partition: &TopicPartition) -> Result<bool, StorageError> {
        let is_placeholder =
            |log: Arc<Log>| log.topic_id().is_none() && log.damage().has_lost_all();
        if self.any_log(topic_partition).is_some_and(is_placeholder) {
            // It only stands for a folder that was gone because the topic had been deleted.
            let names = std::slice::from_ref(topic_partition);
            return self.discard(names, &Reason::Empty).map(|()| true);
        }
        let _changing = self.changing.lock();
        self.drop_future(topic_partition)?;
        let mut logs = self.logs.write();
        let Some(log) = logs.online.remove(topic_partition) else { return Ok(false) };
        warn!(log = %topic_partition, "no topic owns this log; it is kept and not served");
        logs.stray.push(log.folder().to_owned());
        drop(logs);
        close_and_keep(&log);
        Ok(true)
    }

    /// Takes the second log of a partition out of the way; see [`super::duplicates`].
    pub(super) fn set_spare_aside(&self, log: &Log) -> Result<(), StorageError> {
        let served = self.any_log(log.topic_partition()).map(|served| served.folder().to_owned());
        FolderDiscards::of(self).now(
            log.dir(),
            log,
            &Reason::Duplicate { served: served.unwrap_or_default() },
        )
    }
}

/// Takes a log out of service that may be opened again. A clean close makes that fast.
pub(super) fn close_and_keep(log: &Log) {
    if let Err(error) = log.close() {
        warn!(log = %log.topic_partition(), %error, "cannot close the log cleanly");
        log.dir().note_unclean();
    }
}
