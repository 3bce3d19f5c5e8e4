//! The folder of one log: whose records are in it, whether it may still be used, and which of its
//! names may be missing on disk after a power cut. Everything that works on a log's files shares
//! it.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use ottla_common::types::{TopicId, TopicPartition};
use parking_lot::{Mutex, MutexGuard};

use super::journal_guard::JournalGuard;
use crate::dir::log_dirs::LogDir;
use crate::disk::discard::{Discard, Reason};
use crate::disk::files::{FileSystem, OpenFolder};
use crate::error::StorageError;
use crate::formats::checkpoints::{PARTITION_METADATA_FILE, write_topic_id};
use crate::segment::{CLEANED_SUFFIX, SEGMENT_SUFFIXES, segment_file};

#[derive(Debug)]
pub(crate) struct LogFolder {
    topic_partition: TopicPartition,
    dir: Arc<LogDir>,
    path: PathBuf,
    topic_id: Mutex<Option<TopicId>>,
    closed: AtomicBool,
    unsynced: UnsyncedNames,
    journal_guard: JournalGuard,
    /// See [`LogFolder::keep_open`].
    open: Mutex<Weak<OpenFolder>>,
}

/// What the next flush has to sync besides the segments.
#[derive(Debug)]
struct UnsyncedNames {
    /// The content of `partition.metadata`.
    topic_id: AtomicBool,
    /// Names of files in the folder.
    files: AtomicBool,
    /// The folder's own name in the log directory.
    folder: AtomicBool,
    /// Something has changed that a replay of the journal would not repeat.
    beyond_journal: AtomicBool,
}

impl UnsyncedNames {
    fn all(&self) -> [&AtomicBool; 4] {
        [&self.topic_id, &self.files, &self.folder, &self.beyond_journal]
    }
}

impl LogFolder {
    /// `is_new` if the folder or files in it were just created.
    pub(crate) fn new(
        topic_partition: TopicPartition,
        dir: Arc<LogDir>,
        path: PathBuf,
        topic_id: Option<TopicId>,
        is_new: bool,
    ) -> Self {
        let unsynced = UnsyncedNames {
            topic_id: AtomicBool::new(is_new && topic_id.is_some()),
            files: AtomicBool::new(is_new),
            folder: AtomicBool::new(is_new),
            beyond_journal: AtomicBool::new(is_new),
        };
        let (topic_id, closed) = (Mutex::new(topic_id), AtomicBool::new(false));
        let (journal_guard, open) = Default::default();
        Self { topic_partition, dir, path, topic_id, closed, unsynced, journal_guard, open }
    }

    pub(crate) fn topic_partition(&self) -> &TopicPartition {
        &self.topic_partition
    }

    pub(crate) fn dir(&self) -> &Arc<LogDir> {
        &self.dir
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn file_system(&self) -> &FileSystem {
        self.dir.file_system()
    }

    pub(crate) fn topic_id(&self) -> Option<TopicId> {
        *self.topic_id.lock()
    }

    pub(crate) fn set_topic_id(&self, topic_id: TopicId) -> Result<(), StorageError> {
        write_topic_id(self.file_system(), &self.path, &self.topic_partition, topic_id)?;
        *self.topic_id.lock() = Some(topic_id);
        self.unsynced.topic_id.store(true, Ordering::Release);
        self.note_changed_names();
        Ok(())
    }

    /// The only way to drop records of this log.
    pub(crate) fn discard(&self, reason: Reason) -> Discard<'_> {
        Discard::new(self.dir.trash(), &self.topic_partition, self.topic_id(), reason)
    }

    /// Removes an unused `.cleaned` segment, or takes the directory offline. With one left over,
    /// recovery would treat a later `.swap` segment as incomplete, and remove it although its
    /// sources are gone.
    pub(crate) fn remove_cleaned(&self, base_offset: i64) {
        // After a disk failure nothing is touched any more; the next start removes the files.
        if self.dir.check_online().is_err() {
            return;
        }
        for suffix in SEGMENT_SUFFIXES {
            let name = format!("{suffix}{CLEANED_SUFFIX}");
            let path = segment_file(&self.path, base_offset, &name);
            if let Err(error) = self.file_system().remove(&path) {
                return self.dir.fail(&StorageError::io("remove", &path)(error));
            }
        }
    }

    /// Whether the log may be read and written.
    pub(crate) fn check_usable(&self) -> Result<(), StorageError> {
        self.dir.check_online()?;
        if self.is_closed() {
            return Err(StorageError::Closed { path: self.path.clone() });
        }
        Ok(())
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
    }

    /// Takes the log directory offline for a disk failure, but not for a shortage of space or file
    /// handles. Returns the error for passing on.
    pub(crate) fn failed(&self, error: StorageError) -> StorageError {
        match &error {
            // The log was truncated while somebody read there.
            StorageError::Io { source, .. } if source.kind() == ErrorKind::UnexpectedEof => {}
            _ => self.dir.fail_unless_shortage(&error),
        }
        error
    }

    /// [`LogFolder::failed`] for reads, which may find that the files of a closed log are gone.
    pub(crate) fn read_failed(&self, error: StorageError) -> StorageError {
        if self.is_closed() {
            return StorageError::Closed { path: self.path.clone() };
        }
        if error.would_block() { error } else { self.failed(error) }
    }

    pub(crate) fn journal_guard(&self) -> &JournalGuard {
        &self.journal_guard
    }

    /// To be called before any change but an append, which a replay of the directory's journal
    /// could undo. Syncs the log's batches that are only in the journal, drops their entries, and
    /// keeps new ones out while the result is held.
    pub(crate) fn leave_journal(&self) -> Result<MutexGuard<'_, u64>, StorageError> {
        self.journal_guard.leave(&self.dir)
    }

    /// Files were created, renamed or removed. The next flush has to sync the log's own files.
    pub(crate) fn note_changed_names(&self) {
        self.note_added_files();
        self.unsynced.beyond_journal.store(true, Ordering::Release);
    }

    /// A roll has created files. Flushes may still take the journal, whose replay creates a missing
    /// segment.
    pub(crate) fn note_added_files(&self) {
        self.unsynced.files.store(true, Ordering::Release);
    }

    pub(crate) fn needs_own_sync(&self) -> bool {
        self.unsynced.beyond_journal.load(Ordering::Acquire)
    }

    /// To be called before a flush of the log's own files looks at them, so that a later change
    /// needs another one. If the flush fails, call [`LogFolder::note_changed_names`].
    pub(crate) fn begin_own_sync(&self) {
        self.unsynced.beyond_journal.store(false, Ordering::Release);
    }

    /// The open folder, for a later sync. All who hold it share one descriptor. `None` if the
    /// broker has none to spare.
    pub(crate) fn keep_open(&self) -> Option<Arc<OpenFolder>> {
        if self.file_system().is_crowded() {
            return None;
        }
        let mut kept = self.open.lock();
        let open = || self.file_system().open_folder(&self.path).ok().map(Arc::new);
        kept.upgrade().or_else(open).inspect(|folder| *kept = Arc::downgrade(folder))
    }

    pub(crate) fn has_unsynced_names(&self) -> bool {
        self.unsynced.all().iter().any(|is_unsynced| is_unsynced.load(Ordering::Acquire))
    }

    /// The whole volume is about to be synced. If that fails, call [`LogFolder::distrust_names`].
    pub(crate) fn begin_volume_sync(&self) {
        self.unsynced.all().iter().for_each(|names| names.store(false, Ordering::Release));
    }

    /// Nothing is known to be on disk.
    pub(crate) fn distrust_names(&self) {
        self.unsynced.folder.store(true, Ordering::Release);
        self.unsynced.topic_id.store(self.topic_id().is_some(), Ordering::Release);
        self.note_changed_names();
    }

    /// To be called before the segments are synced: recovery refuses records without a topic ID.
    pub(crate) fn sync_topic_id(&self) -> Result<(), StorageError> {
        let path = self.path.join(PARTITION_METADATA_FILE);
        let sync = || self.file_system().open(&path)?.sync_data();
        sync_if(&self.unsynced.topic_id, sync).map_err(StorageError::io("flush", &path))
    }

    /// To be called after the segments are synced: records are safe once the names of their files
    /// are.
    pub(crate) fn sync_names(&self) -> Result<(), StorageError> {
        let sync = |path: &Path| self.file_system().sync_folder(path);
        sync_if(&self.unsynced.files, || sync(&self.path))
            .map_err(StorageError::io("flush", &self.path))?;
        let dir = self.dir.path();
        sync_if(&self.unsynced.folder, || sync(dir)).map_err(StorageError::io("flush", dir))
    }
}

/// Syncs what is marked as unsynced. The mark stays if that fails.
fn sync_if(is_unsynced: &AtomicBool, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    if !is_unsynced.swap(false, Ordering::AcqRel) {
        return Ok(());
    }
    sync().inspect_err(|_| is_unsynced.store(true, Ordering::Release))
}
