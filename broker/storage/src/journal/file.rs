//! One of the two files that a journal fills in turn. A *commit* is one write and one sync that
//! make the new batches of many partition logs durable.
//!
//! All blocks of the file are written before it is used, so a commit changes neither its length nor
//! its extents, and a sync has no metadata to write.

use std::io;
use std::path::{Path, PathBuf};

use super::format::{AlignedBuffer, BLOCK_BYTES, COMMIT_BYTES_MAX};
use crate::disk::files::{DataFile, FileSystem};

/// No partition's folder can have one of these names, which would end in `-<number>`. Kafka ignores
/// the files.
pub(crate) const FILES: [&str; 2] = ["journal.a", "journal.b"];
/// The names that earlier versions use. They are replayed and never written.
pub(crate) const EARLIER_FILES: [&str; 2] = ["journal-0", "journal-1"];
/// The entries of logs that a replay could not write to.
pub(crate) const PENDING_FILE: &str = "journal.pending";
/// A copy of a damaged file, until all logs know that they may lack records.
pub(crate) const DAMAGED_FILE: &str = "journal.damaged";
/// The same afterwards, for operators.
pub(crate) const KEPT_FILE: &str = "journal.kept";

pub(crate) fn paths(dir: &Path) -> [PathBuf; 2] {
    FILES.map(|name| dir.join(name))
}

#[derive(Debug)]
pub(crate) struct JournalFile {
    file: DataFile,
    size: u64,
}

impl JournalFile {
    /// A file without commits. The caller syncs the folder.
    pub(crate) fn create(file_system: &FileSystem, path: &Path, size: u64) -> io::Result<Self> {
        let mut created = Self { file: file_system.open_direct(path)?, size: 0 };
        created.grow(size)?;
        Ok(created)
    }

    pub(crate) fn path(&self) -> &Path {
        self.file.path()
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Extends the file to at least `size`. If that fails, it keeps its size and can still be used.
    pub(crate) fn grow(&mut self, size: u64) -> io::Result<()> {
        let mut zeros = AlignedBuffer::new(COMMIT_BYTES_MAX);
        let mut end = self.size;
        while end < size {
            if let Err(error) = self.file.write_all_at(zeros.bytes(), end) {
                // The disk may be full. The journal only saves time, so the space goes back to the
                // partition logs.
                self.file.set_length(self.size)?;
                return Err(error);
            }
            end += COMMIT_BYTES_MAX as u64;
        }
        self.file.sync_data()?;
        self.size = end;
        Ok(())
    }

    /// Brings whole blocks from aligned memory to disk.
    pub(crate) fn write(&self, blocks: &[u8], position: u64) -> io::Result<()> {
        self.file.write_all_at(blocks, position)?;
        self.file.sync_data()
    }

    /// Voids all commits, by overwriting the first.
    pub(crate) fn clear(&self) -> io::Result<()> {
        self.write(AlignedBuffer::new(BLOCK_BYTES).bytes(), 0)
    }
}
