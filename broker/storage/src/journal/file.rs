//! One of the two files that a journal fills in turn. A *commit* is one write and one sync that
//! make the new batches of many partition logs durable.
//!
//! A commit that extends the file has to sync its length too. So the file keeps its blocks for
//! later laps, which only overwrite them, and gives them back when they go unused.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use super::format::{AlignedBuffer, BLOCK_BYTES, COMMIT_BYTES_MAX};
use super::policy::DiskSpeed;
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

/// A file always has room for the largest commit. Its first block, which says whether it has
/// commits, is thus never one that the file system has allocated and not written.
pub(crate) const FILE_BYTES_MIN: u64 = COMMIT_BYTES_MAX as u64;

/// A file shrinks in steps, between which commits get the disk.
const SHRINK_STEP_BYTES: u64 = 8 * 1024 * 1024;

/// How often each size is written to measure the disk.
const PROBES: usize = if cfg!(test) { 1 } else { 5 };

#[derive(Debug)]
pub(crate) struct JournalFile {
    file: DataFile,
    size: u64,
    /// The most that a lap has filled since [`JournalFile::shrink`].
    used: u64,
}

impl JournalFile {
    /// A file without commits. The caller syncs the folder.
    pub(crate) fn create(file_system: &FileSystem, path: &Path) -> io::Result<Self> {
        let file = file_system.open_direct(path)?;
        if let Err(error) = file.write_all_at(AlignedBuffer::new(COMMIT_BYTES_MAX).bytes(), 0) {
            // The disk may be full. The journal only saves time, so the space goes back to the
            // partition logs.
            file.set_length(0)?;
            return Err(error);
        }
        file.set_length(FILE_BYTES_MIN)?;
        file.sync_data()?;
        Ok(Self { file, size: FILE_BYTES_MIN, used: 0 })
    }

    /// Measures the disk with writes of zeros. The file must have no commits.
    pub(crate) fn probe(&mut self, speed: &mut DiskSpeed) -> io::Result<()> {
        for size in [BLOCK_BYTES, COMMIT_BYTES_MAX] {
            let mut zeros = AlignedBuffer::new(size);
            for _ in 0..PROBES {
                let began = Instant::now();
                self.write(zeros.bytes(), 0)?;
                speed.note(size as u64, began.elapsed());
            }
        }
        Ok(())
    }

    pub(crate) fn path(&self) -> &Path {
        self.file.path()
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Gives back what lies beyond `size_max`, and up to half of the file if no lap has needed it
    /// since the last call. The file must have no commits.
    pub(crate) fn shrink(&mut self, size_max: u64) -> io::Result<()> {
        let size = std::mem::take(&mut self.used).max(self.size / 2).min(size_max);
        let size = size.max(FILE_BYTES_MIN).next_multiple_of(BLOCK_BYTES as u64);
        while self.size > size {
            self.size = size.max(self.size.saturating_sub(SHRINK_STEP_BYTES));
            self.file.set_length(self.size)?;
        }
        Ok(())
    }

    /// Brings whole blocks from aligned memory to disk, at most at the end of the file.
    pub(crate) fn write(&mut self, blocks: &[u8], position: u64) -> io::Result<()> {
        self.file.write_all_at(blocks, position)?;
        self.used = self.used.max(position + blocks.len() as u64);
        self.size = self.size.max(self.used);
        self.file.sync_data()
    }

    /// Voids all commits, by overwriting the first.
    pub(crate) fn clear(&mut self) -> io::Result<()> {
        self.write(AlignedBuffer::new(BLOCK_BYTES).bytes(), 0)
    }
}
