//! Transfers snapshots between members: reads them in chunks on one side, and reassembles them on
//! the other.
//!
//! A received snapshot is first written to a temporary file. Once it is complete, it is flushed,
//! verified to its end and durably renamed to `<index>.received`. From then on it replaces the log,
//! whatever happens: a new log begins after it, and finally the file becomes a regular snapshot. A
//! member that finds such a file at its start completes the remaining steps first.

use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::StorageError;
use super::files::{DataFile, Files, TEMPORARY_EXTENSION, numbered_path};
use super::membership::SnapshotMeta;
use super::snapshot::{SNAPSHOT_EXTENSION, SnapshotReader, Snapshots};
use super::wal::{Wal, WalOptions};

/// The extension of received snapshots that are about to replace the log.
pub(crate) const RECEIVED_EXTENSION: &str = "received";

/// A received snapshot is flushed after this many bytes, like those that this member takes.
const FLUSH_STEP: u64 = 1024 * 1024;

/// The file of a snapshot, for sending.
#[derive(Debug)]
pub struct SnapshotChunks {
    file: DataFile,
    size: u64,
}

impl SnapshotChunks {
    /// The size of the file in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Reads `length` bytes at `offset`. Fails if the file is shorter: an old snapshot is truncated
    /// step by step before it is removed.
    pub fn read(&self, offset: u64, length: usize) -> Result<Bytes, StorageError> {
        let bytes = self.file.read_up_to(offset, length)?;
        if bytes.len() < length {
            let error = std::io::Error::from(std::io::ErrorKind::UnexpectedEof);
            return Err(StorageError::io("read", self.file.path())(error));
        }
        Ok(bytes.into())
    }
}

/// Assembles a snapshot that another member sends.
#[derive(Debug)]
pub struct SnapshotReceiver {
    file: DataFile,
    target: PathBuf,
    files: Files,
    index: u64,
    received: u64,
    flushed: u64,
}

impl SnapshotReceiver {
    /// How many bytes were received.
    pub fn received(&self) -> u64 {
        self.received
    }

    /// The snapshot's index.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Appends received bytes.
    pub fn put(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.file.write_all_at(bytes, self.received)?;
        self.received += bytes.len() as u64;
        if self.received - self.flushed >= FLUSH_STEP {
            self.file.sync()?;
            self.flushed = self.received;
        }
        Ok(())
    }

    /// Makes a complete file durable, verifies it to its end, and returns what `read` makes of it.
    /// If this fails, abandon the snapshot: the member continues with its own state.
    pub fn check<T, E: From<StorageError>>(
        &self,
        read: impl FnOnce(SnapshotReader) -> Result<T, E>,
    ) -> Result<(SnapshotMeta, T), E> {
        self.file.sync()?;
        let path = self.file.path();
        let meta = read_whole(path, &self.files, self.index)?;
        let found = read(SnapshotReader::open(path, &self.files, self.index)?)?;
        Ok((meta, found))
    }

    /// Renames the file, so that it replaces the log even if the process dies. The caller must
    /// continue with [`Snapshots::install`]. If this fails, it is unknown whether the rename is
    /// durable, and the member must stop: otherwise a restart could discard what it acknowledges
    /// from now on.
    pub fn keep(self) -> Result<(), StorageError> {
        self.files.rename(self.file.path(), &self.target)
    }

    /// Deletes the temporary file.
    pub(crate) fn abandon(self) -> Result<(), StorageError> {
        self.files.remove(self.file.path())
    }
}

/// Verifies a snapshot by reading all its records.
fn read_whole(path: &Path, files: &Files, index: u64) -> Result<SnapshotMeta, StorageError> {
    let mut reader = SnapshotReader::open(path, files, index)?;
    reader.by_ref().try_for_each(|record| record.map(drop))?;
    Ok(reader.meta().clone())
}

impl Snapshots {
    /// Opens the snapshot with the given index for sending.
    pub fn chunks(&self, index: u64) -> Result<SnapshotChunks, StorageError> {
        let file = self.files.open(&numbered_path(&self.folder, index, SNAPSHOT_EXTENSION))?;
        let size = file.length()?;
        Ok(SnapshotChunks { file, size })
    }

    /// Starts to receive the snapshot with the given index. Discards what was received of it
    /// before.
    pub fn receive(&self, index: u64) -> Result<SnapshotReceiver, StorageError> {
        let target = numbered_path(&self.folder, index, RECEIVED_EXTENSION);
        let temporary =
            target.with_extension(format!("{RECEIVED_EXTENSION}.{TEMPORARY_EXTENSION}"));
        let (file, files) = (self.files.create(&temporary)?, self.files.clone());
        Ok(SnapshotReceiver { file, target, files, index, received: 0, flushed: 0 })
    }

    /// Replaces the log and all older snapshots with a received snapshot. Older snapshots are
    /// useless without the log that followed them.
    pub fn install(&mut self, meta: &SnapshotMeta, wal: &mut Wal) -> Result<(), StorageError> {
        wal.reset(meta)?;
        self.adopt(meta.index)
    }

    /// Completes a [`Snapshots::install`] that was interrupted by the end of the process, if there
    /// is one. Must be called before the log in `log_folder` is opened.
    pub(crate) fn finish_install(
        &mut self,
        log_folder: &Path,
        options: WalOptions,
    ) -> Result<(), StorageError> {
        let received = self.files.numbered(&self.folder, RECEIVED_EXTENSION)?;
        let Some(index) = received.last().copied() else { return Ok(()) };
        let path = numbered_path(&self.folder, index, RECEIVED_EXTENSION);
        let meta = read_whole(&path, &self.files, index)?;
        Wal::begin_behind(log_folder, &self.files, options, &meta)?;
        self.adopt(index)
    }

    /// Turns a received snapshot into a regular one, and removes the older ones. The log must
    /// already be replaced: after the rename, a start no longer knows that it has to be.
    fn adopt(&mut self, index: u64) -> Result<(), StorageError> {
        let path = |number, extension| numbered_path(&self.folder, number, extension);
        self.files.rename(&path(index, RECEIVED_EXTENSION), &path(index, SNAPSHOT_EXTENSION))?;
        for older in self.indexes()?.into_iter().filter(|older| *older < index) {
            self.files.remove(&path(older, SNAPSHOT_EXTENSION))?;
        }
        for older in self.files.numbered(&self.folder, RECEIVED_EXTENSION)? {
            self.files.remove(&path(older, RECEIVED_EXTENSION))?;
        }
        self.files.sync_folder(&self.folder)?;
        // `whole` lists the snapshots known to be intact. Only those are sent to other members and
        // count among the snapshots to keep. This one was verified to its end.
        self.whole.retain(|whole| *whole > index);
        self.mark_whole(index);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
