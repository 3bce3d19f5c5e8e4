//! The checkpoint files of a log directory: recovery points, high watermarks, log start offsets and
//! cleaner offsets of all its logs. [`LogDir`](super::log_dirs::LogDir) owns them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_common::types::TopicPartition;
use parking_lot::Mutex;
use tracing::warn;

use crate::disk::files::FileSystem;
use crate::disk::reserve::SpaceReserve;
use crate::error::StorageError;
use crate::formats::checkpoints::{
    CLEANER_FILE, CheckpointOffsets, Content, HIGH_WATERMARK_FILE, LOG_START_FILE,
    RECOVERY_POINT_FILE, read_offsets, write_offsets,
};

#[derive(Clone, Debug, Default)]
pub(crate) struct DirCheckpoints {
    /// Everything before them is on disk, and so are its indexes.
    pub recovery_points: CheckpointOffsets,
    pub high_watermarks: CheckpointOffsets,
    /// Only those that are not the base offset of the first segment.
    pub log_start_offsets: CheckpointOffsets,
    /// Everything before them was compacted.
    pub cleaner_offsets: CheckpointOffsets,
    /// The file of recovery points was there and intact: a log that is not in it has none.
    pub has_recovery_points: bool,
}

impl DirCheckpoints {
    fn contains(&self, topic_partition: &TopicPartition) -> bool {
        let all = [
            &self.recovery_points,
            &self.high_watermarks,
            &self.log_start_offsets,
            &self.cleaner_offsets,
        ];
        all.iter().any(|offsets| offsets.contains_key(topic_partition))
    }

    fn remove(&mut self, topic_partition: &TopicPartition) {
        self.recovery_points.remove(topic_partition);
        self.high_watermarks.remove(topic_partition);
        self.log_start_offsets.remove(topic_partition);
        self.cleaner_offsets.remove(topic_partition);
    }
}

#[derive(Debug, Default)]
struct State {
    /// What the files say, apart from log start offsets that wait for their write.
    written: DirCheckpoints,
    /// Deleted logs that the files still name, by the renamed folders. The next write leaves them
    /// out: a file has a line for each log, so rewriting it for each deletion would cost more the
    /// more logs there are.
    deleted: BTreeMap<PathBuf, TopicPartition>,
    /// Counts the calls of [`CheckpointFiles::note_log_start`].
    noted_starts: u64,
}

/// The files, and their content in memory.
#[derive(Debug)]
pub(crate) struct CheckpointFiles {
    file_system: FileSystem,
    dir: PathBuf,
    reserve: Arc<SpaceReserve>,
    state: Mutex<State>,
    /// How many of the noted log start offsets are on disk.
    written_starts: AtomicU64,
}

impl CheckpointFiles {
    pub(crate) fn new(file_system: FileSystem, dir: &Path, reserve: Arc<SpaceReserve>) -> Self {
        let (dir, written_starts) = (dir.to_owned(), AtomicU64::new(0));
        Self { file_system, dir, reserve, state: Mutex::default(), written_starts }
    }

    /// Reads the files. A damaged one counts as missing: recovery then reads all logs from their
    /// beginning, high watermarks start at the log start, and logs at their first segment.
    pub(crate) fn load(&self) -> Result<DirCheckpoints, StorageError> {
        let load = |name: &str| -> Result<Option<CheckpointOffsets>, StorageError> {
            let path = self.dir.join(name);
            match read_offsets(&self.file_system, &path)? {
                Content::Found(offsets) => Ok(Some(offsets)),
                Content::Missing => Ok(None),
                Content::Damaged(what) => {
                    warn!(file = %path.display(), %what, "ignoring a damaged checkpoint file");
                    Ok(None)
                }
            }
        };
        let recovery_points = load(RECOVERY_POINT_FILE)?;
        let loaded = DirCheckpoints {
            has_recovery_points: recovery_points.is_some(),
            recovery_points: recovery_points.unwrap_or_default(),
            high_watermarks: load(HIGH_WATERMARK_FILE)?.unwrap_or_default(),
            log_start_offsets: load(LOG_START_FILE)?.unwrap_or_default(),
            cleaner_offsets: load(CLEANER_FILE)?.unwrap_or_default(),
        };
        self.state.lock().written = loaded.clone();
        Ok(loaded)
    }

    fn write(&self, name: &str, offsets: &CheckpointOffsets) -> Result<(), StorageError> {
        let write = || write_offsets(&self.file_system, &self.dir.join(name), offsets);
        match write() {
            Err(error) if error.is_disk_full() && self.reserve.release() => write(),
            written => written,
        }
    }

    /// What the files say.
    #[cfg(test)]
    pub(crate) fn written(&self) -> DirCheckpoints {
        self.state.lock().written.clone()
    }

    /// Reads one value without copying all of them.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&DirCheckpoints) -> T) -> T {
        read(&self.state.lock().written)
    }

    /// Changes the checkpoints and writes the files that differ. Changes exclude one another. Who
    /// truncates or deletes a log changes the log first and then its checkpoints, so what `change`
    /// reads from a log is never overwritten by an older value.
    pub(crate) fn update(
        &self,
        change: impl FnOnce(&mut DirCheckpoints),
    ) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let current = &state.written;
        let mut new = current.clone();
        state.deleted.values().for_each(|topic_partition| new.remove(topic_partition));
        change(&mut new);
        new.has_recovery_points = true;
        let noted_starts = state.noted_starts;
        if current.log_start_offsets != new.log_start_offsets || !self.has_written(noted_starts) {
            self.write(LOG_START_FILE, &new.log_start_offsets)?;
            self.written_starts.store(noted_starts, Ordering::Release);
        }
        if current.high_watermarks != new.high_watermarks {
            self.write(HIGH_WATERMARK_FILE, &new.high_watermarks)?;
        }
        if current.cleaner_offsets != new.cleaner_offsets {
            self.write(CLEANER_FILE, &new.cleaner_offsets)?;
        }
        if current.recovery_points != new.recovery_points || !current.has_recovery_points {
            self.write(RECOVERY_POINT_FILE, &new.recovery_points)?;
        }
        *state = State { written: new, deleted: BTreeMap::new(), noted_starts };
        Ok(())
    }

    /// To be called before a log is truncated to `offset`. If the recovery point on disk were
    /// higher, the records written there next would not be checked after a crash. They are not
    /// compacted either, nor committed if committed records were cut.
    pub(crate) fn lower_recovery_point(
        &self,
        topic_partition: &TopicPartition,
        offset: i64,
    ) -> Result<(), StorageError> {
        let current = &mut self.state.lock().written;
        if let Some(cleaned) = current.cleaner_offsets.get_mut(topic_partition)
            && *cleaned > offset
        {
            *cleaned = offset;
            self.write(CLEANER_FILE, &current.cleaner_offsets)?;
        }
        if let Some(committed) = current.high_watermarks.get_mut(topic_partition)
            && *committed > offset
        {
            *committed = offset;
            self.write(HIGH_WATERMARK_FILE, &current.high_watermarks)?;
        }
        match current.recovery_points.get_mut(topic_partition) {
            Some(recovery_point) if *recovery_point > offset => *recovery_point = offset,
            _ => return Ok(()),
        }
        self.write(RECOVERY_POINT_FILE, &current.recovery_points)
    }

    /// Changes a log start offset in memory: the file has a line for each log, so it is written
    /// once for many changes. Returns the ticket for [`CheckpointFiles::has_written`].
    pub(crate) fn note_log_start(&self, topic_partition: &TopicPartition, offset: i64) -> u64 {
        let mut state = self.state.lock();
        state.written.log_start_offsets.insert(topic_partition.clone(), offset);
        state.noted_starts += 1;
        state.noted_starts
    }

    pub(crate) fn has_written(&self, ticket: u64) -> bool {
        self.written_starts.load(Ordering::Acquire) >= ticket
    }

    /// Writes the log start offsets that were noted.
    pub(crate) fn write_log_starts(&self) -> Result<(), StorageError> {
        let state = self.state.lock();
        if !self.has_written(state.noted_starts) {
            self.write(LOG_START_FILE, &state.written.log_start_offsets)?;
            self.written_starts.store(state.noted_starts, Ordering::Release);
        }
        Ok(())
    }

    /// To be called before a new log of this name is created: it must not inherit the offsets of an
    /// earlier one, even after a crash.
    pub(crate) fn forget(&self, topic_partition: &TopicPartition) -> Result<(), StorageError> {
        if !self.state.lock().written.contains(topic_partition) {
            return Ok(());
        }
        self.update(|checkpoints| checkpoints.remove(topic_partition))
    }

    /// To be called after a log was deleted and its folder renamed. The next write leaves it out.
    /// Until then its entries do no harm, since a new log of the name calls
    /// [`CheckpointFiles::forget`] first.
    pub(crate) fn forget_deleted(&self, topic_partition: &TopicPartition, folder: &Path) {
        let mut state = self.state.lock();
        if state.written.contains(topic_partition) {
            state.deleted.insert(folder.to_owned(), topic_partition.clone());
        }
    }

    /// To be called before the folders of deleted logs are removed: after a crash, a log that the
    /// files name and that has no folder at all would seem to be lost.
    pub(crate) fn write_deletions(&self, folders: &[PathBuf]) -> Result<(), StorageError> {
        let is_pending = |folder| self.state.lock().deleted.contains_key(folder);
        if folders.iter().any(is_pending) { self.update(|_| {}) } else { Ok(()) }
    }
}
