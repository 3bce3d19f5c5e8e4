//! Moving a log to another directory of the same broker: a copy grows in the new directory, its
//! **future** log, and replaces the log once it has all of its records.
//!
//! The copy is in `<topic>-<partition>.<id>-future/` and continues after a restart. It follows the
//! log like a follower ([`log_copy`](super::log_copy)); the log is not compacted meanwhile.
//! When the copy is complete, the old folder is renamed like that of a deleted log, and the copy
//! gets the log's name. At every moment, and after any crash, exactly one of the two counts
//! ([`completed_moves`](crate::dir::completed_moves)).

use std::path::Path;
use std::sync::Arc;

use ottla_common::types::TopicPartition;
use tracing::{info, warn};

use super::super::error::StorageError;
use super::super::log::Log;
use super::super::recovery;
use super::LogManager;
use super::checkpointing::note;
use super::folder_discards::{FolderDiscards, PostponedDiscard};
use super::lifecycle::close_and_keep;
pub use super::log_copy::CopyError;
use crate::dir::completed_moves::{mark_complete, remove_mark, rename_folder};
use crate::dir::log_dirs::LogDir;
use crate::dir::open_options::OpenOptions;
use crate::disk::discard::Reason;
use crate::disk::files::DataFile;
pub use crate::disk::folder_names::can_be_moved;
use crate::disk::folder_names::{FUTURE_SUFFIX, unique_folder};
use crate::limits::PREFERRED_DIRECTORIES_MAX;

impl LogManager {
    /// This broker's log directory of that path.
    pub fn dir(&self, path: &Path) -> Option<&Arc<LogDir>> {
        self.dirs().iter().find(|dir| dir.path() == path)
    }

    /// The copy that is to replace a log.
    pub fn future(&self, topic_partition: &TopicPartition) -> Option<Arc<Log>> {
        self.logs.read().future.get(topic_partition).cloned()
    }

    pub fn futures(&self) -> Vec<Arc<Log>> {
        self.logs.read().future.values().cloned().collect()
    }

    /// Chooses the directory for a log that does not exist yet. Forgotten when the broker stops,
    /// and ignored if there are too many.
    pub fn prefer_dir(&self, topic_partition: &TopicPartition, dir: &LogDir) {
        let preferred = &mut self.logs.write().preferred;
        if preferred.len() < PREFERRED_DIRECTORIES_MAX || preferred.contains_key(topic_partition) {
            preferred.insert(topic_partition.clone(), dir.path().to_owned());
        }
    }

    /// Begins to move a log to a directory, instead of any other move of the log that is in
    /// progress. Returns whether there is something to copy.
    ///
    /// # Errors
    /// If there is no such log, a directory is offline, or the disk fails.
    pub fn begin_move(
        &self,
        topic_partition: &TopicPartition,
        to: &Arc<LogDir>,
        now_ms: i64,
    ) -> Result<bool, StorageError> {
        let _changing = self.changing.lock();
        let missing = || StorageError::NoDirectory { what: topic_partition.to_string() };
        let log = self.logs.read().online.get(topic_partition).cloned().ok_or_else(missing)?;
        log.check_usable()?;
        if let Some(future) = self.future(topic_partition) {
            if future.dir().path() == to.path() {
                return Ok(true);
            }
            self.drop_future(topic_partition)?;
        }
        if log.dir().path() == to.path() {
            return Ok(false);
        }
        if self.lacks_directory || self.dirs().iter().any(|dir| dir.check_online().is_err()) {
            // The offline directory might hold another copy.
            return Err(missing());
        }
        to.check_online()?;
        // An earlier move may have left its old log in the way, and its mark on this log. With two
        // marks, a start could not tell which log is the newer.
        FolderDiscards::of(self).finish(|name| name == topic_partition)?;
        let removed = remove_mark(&self.config.file_system, log.folder());
        removed.inspect_err(|error| log.dir().fail_unless_shortage(error))?;
        let future =
            self.create_future(&log, to, now_ms).inspect_err(|e| to.fail_unless_shortage(e))?;
        info!(log = %topic_partition, to = %to.path().display(), "moving to another directory");
        log.set_moving(true);
        self.logs.write().future.insert(topic_partition.clone(), Arc::new(future));
        Ok(true)
    }

    fn create_future(&self, log: &Log, to: &Arc<LogDir>, now_ms: i64) -> Result<Log, StorageError> {
        let topic_partition = log.topic_partition();
        // The copy must not inherit the offsets of an earlier log of this name there.
        to.checkpoints().forget(topic_partition)?;
        let folder = unique_folder(to.path(), &topic_partition.to_string(), FUTURE_SUFFIX)?;
        let options = to.open_options(topic_partition, now_ms);
        let topic_partition = topic_partition.clone();
        let future = recovery::open_in(to, folder, topic_partition, log.config(), options)?;
        if let Some(topic_id) = log.topic_id() {
            future.set_topic_id(topic_id)?;
        }
        Ok(future)
    }

    /// Cancels a move. Returns whether there was one.
    pub fn abandon_move(&self, topic_partition: &TopicPartition) -> Result<bool, StorageError> {
        let _changing = self.changing.lock();
        self.drop_future(topic_partition)
    }

    /// Replaces a log by its complete copy, and returns the new log. The caller prevents appends
    /// meanwhile.
    ///
    /// # Errors
    /// If a disk fails. [`LogManager::log`] returns the log that counts then, too.
    pub fn replace_with_future(
        &self,
        topic_partition: &TopicPartition,
        now_ms: i64,
    ) -> Result<Arc<Log>, StorageError> {
        let _changing = self.changing.lock();
        let missing = || StorageError::NoDirectory { what: topic_partition.to_string() };
        let online = self.logs.read().online.get(topic_partition).cloned();
        let old = online.ok_or_else(missing)?;
        let future = self.future(topic_partition).ok_or_else(missing)?;
        old.check_usable()?;
        let dir = future.dir().clone();
        // The copy does not know epochs whose first batches were compacted away.
        future.epochs().replace(old.epochs().epochs());
        let recovery_point = future.close()?;
        let complete = || {
            let update = |checkpoints: &mut _| note(checkpoints, &future, recovery_point);
            dir.checkpoints().update(update)?;
            mark_complete(&self.config.file_system, future.folder())
        };
        complete().inspect_err(|error| dir.fail_unless_shortage(error))?;
        // From here on the copy counts, whatever fails.
        let synced = self.config.file_system.sync_folder(future.folder());
        {
            // The closed copy stands for the log until it is reopened under the log's name.
            let mut logs = self.logs.write();
            logs.future.remove(topic_partition);
            logs.online.insert(topic_partition.clone(), future.clone());
        }
        if let Err(error) = synced.map_err(StorageError::io("flush", future.folder())) {
            // We do not know which of the two the next start will use, so the old one must not
            // grow.
            close_and_keep(&old);
            dir.fail(&error);
            return Err(error);
        }
        let reason = Reason::Moved { copy_end_offset: future.log_end_offset() };
        let discard = PostponedDiscard { dir: old.dir().clone(), logs: vec![old.clone()], reason };
        let is_renamed = match FolderDiscards::of(self).now_or_later(discard) {
            Ok(()) => true,
            Err(error) => {
                warn!(log = %topic_partition, %error, "cannot rename the directory of the old log");
                false
            }
        };
        let reopened = self.reopen(&future, is_renamed, now_ms);
        let log = Arc::new(reopened.inspect_err(|error| dir.fail_unless_shortage(error))?);
        log.set_config(old.config());
        log.set_high_watermark(old.high_watermark());
        let start = old.local_start_offset();
        self.logs.write().online.insert(topic_partition.clone(), log.clone());
        log.advance_log_start_offset(start)?;
        info!(log = %topic_partition, to = %dir.path().display(), "moved to another directory");
        Ok(log)
    }

    /// Gives the closed copy the log's folder name and opens it there. Unless `old_is_renamed`, the
    /// mark of a complete copy stays, so that the next start deletes the old log.
    fn reopen(&self, future: &Log, old_is_renamed: bool, now_ms: i64) -> Result<Log, StorageError> {
        let (dir, topic_partition) = (future.dir(), future.topic_partition());
        let folder = dir.path().join(topic_partition.to_string());
        future.for_each_file(DataFile::close_for_good);
        rename_folder(&self.config.file_system, dir.path(), future.folder(), &folder)?;
        if old_is_renamed {
            remove_mark(&self.config.file_system, &folder)?;
        }
        let options = OpenOptions {
            was_clean: true,
            high_watermark: future.high_watermark(),
            ..dir.open_options(topic_partition, now_ms)
        };
        recovery::open(dir, topic_partition.clone(), future.config(), options)
    }
}
