//! One of the two files that a journal fills in turn. A *commit* is one write and one sync that
//! make the new batches of many partition logs durable.
//!
//! A write into new or merely allocated blocks changes the file's metadata, so its sync also
//! commits the file system's own journal, and takes about three times as long. So the file grows
//! by writes of zeros, and commits only overwrite.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

use super::format::{AlignedBuffer, BLOCK_BYTES, COMMIT_BYTES_MAX};
use super::speed::DiskSpeed;
use crate::disk::files::{DataFile, FileSystem};

/// No partition's folder can have one of these names, which would end in `-<number>`. Kafka ignores
/// the files.
pub(crate) const FILES: [&str; 2] = ["journal.a", "journal.b"];
/// What a failed [`JournalFile::create`] may leave.
pub(crate) const INCOMPLETE_FILES: [&str; 2] = ["journal.a.tmp", "journal.b.tmp"];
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

/// A file always has room for the largest commit.
pub(crate) const FILE_BYTES_MIN: u64 = COMMIT_BYTES_MAX as u64;

/// A file shrinks in steps, between which commits get the disk.
const SHRINK_STEP_BYTES: u64 = 8 * 1024 * 1024;

/// How many writes measure the disk's latency.
const PROBES: usize = if cfg!(test) { 1 } else { 5 };

#[derive(Debug)]
pub(crate) struct JournalFile {
    file: DataFile,
    /// How much of the file is written and synced; whole blocks.
    size: AtomicU64,
    /// Held while the size changes.
    resizing: Mutex<()>,
}

impl JournalFile {
    /// A file without commits.
    pub(crate) fn create(file_system: &FileSystem, path: &Path) -> io::Result<Self> {
        // After a power cut, new blocks may show what a removed journal had in them. The first one
        // says whether the file has commits, so the file gets its name only with that block.
        file_system.write_atomically(path, &[0; BLOCK_BYTES])?;
        let (file, size) = (file_system.open_direct(path)?, AtomicU64::new(BLOCK_BYTES as u64));
        let created = Self { file, size, resizing: Mutex::default() };
        created.grow(FILE_BYTES_MIN, FILE_BYTES_MIN)?;
        Ok(created)
    }

    /// Measures the disk's latency with writes of zeros. The file must have no commits.
    pub(crate) fn probe(&self, speed: &mut DiskSpeed) -> io::Result<()> {
        for _ in 0..PROBES {
            let began = Instant::now();
            self.clear()?;
            speed.note_latency(BLOCK_BYTES as u64, began.elapsed());
        }
        Ok(())
    }

    pub(crate) fn path(&self) -> &Path {
        self.file.path()
    }

    pub(crate) fn size(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    /// Appends `bytes` zeros, but none beyond `size_max`. Commits may continue meanwhile.
    pub(crate) fn grow(&self, bytes: u64, size_max: u64) -> io::Result<()> {
        let _resizing = self.resizing.lock();
        let start = self.size();
        let end = whole_blocks(size_max.min(start + bytes));
        if end <= start {
            return Ok(());
        }
        let mut zeros = AlignedBuffer::new(usize::try_from(end - start).map_err(io::Error::other)?);
        if let Err(error) = self.file.write_all_at(zeros.bytes(), start) {
            // The disk may be full. The journal only saves time, so the space goes back to the
            // partition logs.
            self.file.set_length(start)?;
            return Err(error);
        }
        self.file.sync_data()?;
        self.size.store(end, Ordering::Release);
        Ok(())
    }

    /// Gives back what lies beyond `size`. The file must have no commits, and get none meanwhile.
    pub(crate) fn shrink_to(&self, size: u64) -> io::Result<()> {
        let _resizing = self.resizing.lock();
        let size = whole_blocks(size.max(FILE_BYTES_MIN));
        while self.size() > size {
            let step = size.max(self.size().saturating_sub(SHRINK_STEP_BYTES));
            self.size.store(step, Ordering::Release);
            self.file.set_length(step)?;
        }
        Ok(())
    }

    /// Brings whole blocks from aligned memory to disk.
    pub(crate) fn write(&self, blocks: &[u8], position: u64) -> io::Result<()> {
        let end = position + blocks.len() as u64;
        assert!(end <= self.size(), "a commit ends at {end}, behind the written part of {self:?}");
        self.file.write_all_at(blocks, position)?;
        self.file.sync_data()
    }

    /// Voids all commits, by overwriting the first.
    pub(crate) fn clear(&self) -> io::Result<()> {
        self.write(AlignedBuffer::new(BLOCK_BYTES).bytes(), 0)
    }
}

/// Rounds down.
pub(crate) fn whole_blocks(bytes: u64) -> u64 {
    bytes - bytes % BLOCK_BYTES as u64
}
