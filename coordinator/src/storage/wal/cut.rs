//! Shortens the log: truncates entries that a new leader does not have, or replaces the whole log
//! when a snapshot is received.
//!
//! The file `extent` names the newest segment and an index up to which the log was flushed. A log
//! that lacks either is refused at the next start, so the file must never claim more than is there.
//!
//! **Truncating** never leaves a gap, even if the process dies in the middle. First `extent` is
//! lowered to the new end. Then segments are removed, newest first, each durably before the next.
//! Last, the segment that contains the first entry to remove is truncated. At any moment the log on
//! disk is the old one up to some record at or after the cut. The space after the cut is zeroed
//! before anything is written there, since leftover records would make a torn tail look like damage
//! to flushed data.

use std::path::Path;

use super::super::StorageError;
use super::super::files::{Files, numbered_path};
use super::super::membership::SnapshotMeta;
use super::super::wal_reader::{SEGMENT_EXTENSION, SegmentReader, Step};
use super::{Active, Extent, Wal, WalOptions, create_segment};

impl Wal {
    /// Removes the record `index` and all later ones, durably. Does nothing if there is no such
    /// record. It must not be older than [`Wal::first_index`].
    pub fn truncate_from(&mut self, index: u64) -> Result<(), StorageError> {
        assert!(index >= self.first_index(), "record {index} is not kept any more");
        if self.failed {
            return Err(StorageError::FailedBefore);
        }
        // Beyond the end, `cut` would record in `extent` that missing records were flushed.
        if index >= self.next_index {
            return Ok(());
        }
        // Stays set after an error: the state of the disk is then unknown, so no change may follow.
        self.failed = true;
        self.cut(index)?;
        self.failed = false;
        Ok(())
    }

    fn cut(&mut self, index: u64) -> Result<(), StorageError> {
        let kept = self.segments.partition_point(|first| *first <= index).max(1);
        let newest_segment = self.segments.get(kept - 1).copied().unwrap_or_default();
        Extent { newest_segment, flushed: index - 1 }.store(&self.folder, &self.files)?;
        for first_index in self.segments.drain(kept..).rev() {
            self.files.remove(&numbered_path(&self.folder, first_index, SEGMENT_EXTENSION))?;
            self.files.sync_folder(&self.folder)?;
        }
        let mut reader = SegmentReader::open(&self.folder, &self.files, newest_segment)?;
        while reader.next_index() < index {
            if !matches!(reader.step()?, Step::Record(_)) {
                let reason = format!("record {} was flushed and is damaged", reader.next_index());
                return Err(StorageError::corrupt(reader.path(), reader.position(), reason));
            }
        }
        let (file, position) = (self.files.open(reader.path())?, reader.position());
        file.truncate(position)?;
        file.sync()?;
        self.active = Active { file, salt: reader.salt(), position, allocated: position };
        self.next_index = index;
        Ok(())
    }

    /// Replaces the log with an empty one that begins after a durable snapshot; see
    /// [`Wal::begin_behind`].
    pub fn reset(&mut self, after: &SnapshotMeta) -> Result<(), StorageError> {
        if self.failed {
            return Err(StorageError::FailedBefore);
        }
        self.failed = true;
        let (folder, files) = (self.folder.clone(), self.files.clone());
        *self = Self::begin_behind(&folder, &files, self.options, after)?;
        Ok(())
    }

    /// Creates an empty log in `folder` that begins after a snapshot. Replaces the previous log, or
    /// the remains of an earlier attempt that was interrupted. Not atomic: the caller must be able
    /// to repeat it after a crash. `Snapshots::finish_install` does so while the received
    /// snapshot's file has not been renamed yet.
    pub(crate) fn begin_behind(
        folder: &Path,
        files: &Files,
        options: WalOptions,
        after: &SnapshotMeta,
    ) -> Result<Self, StorageError> {
        files.create_folder(folder)?;
        files.remove_temporary_files(folder)?;
        for first_index in files.numbered(folder, SEGMENT_EXTENSION)? {
            files.remove(&numbered_path(folder, first_index, SEGMENT_EXTENSION))?;
        }
        let next_index = after.index + 1;
        // Also flushes the folder, which makes the removals durable.
        let active = create_segment(folder, files, next_index)?;
        let (folder, files, buffer) = (folder.to_owned(), files.clone(), Vec::new());
        let segments = vec![next_index];
        let wal =
            Self { folder, files, options, segments, active, next_index, buffer, failed: false };
        wal.write_extent()?;
        Ok(wal)
    }
}
