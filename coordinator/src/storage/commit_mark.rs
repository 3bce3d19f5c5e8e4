//! The persisted commit index. A member never truncates its log below it, under any leader. It also
//! lets a start apply committed entries while it reads them, instead of keeping them in memory.
//!
//! The file is replaced and flushed for the first mark after a start, and when the member stops. In
//! between, two slots are overwritten in turn, so that one of them is valid even if the process
//! dies while it writes. They are flushed only every `MARKS_PER_FLUSH` marks: a power failure can
//! lose that many, `kill -9` none that was written. The mark counts only if the log has a record
//! with that index *and* term.

use std::path::{Path, PathBuf};

use super::StorageError;
use super::files::{DataFile, Files};
use super::wal_record::{Fields, with_checksum};

const MAGIC: [u8; 8] = *b"OTTLACM1";

/// The size of a slot: magic, index, term, checksum.
const SLOT_SIZE: usize = 28;

/// The file is flushed after this many marks. A busy member writes 50 per second.
const MARKS_PER_FLUSH: u64 = 250;

/// A committed record of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CommitMark {
    pub index: u64,
    pub term: u64,
}

impl CommitMark {
    fn path(folder: &Path) -> PathBuf {
        folder.join("committed")
    }

    /// Layout: magic, index, term, checksum, all little-endian.
    fn encode(self) -> Vec<u8> {
        with_checksum(&[&MAGIC, &self.index.to_le_bytes(), &self.term.to_le_bytes()])
    }

    /// Replaces the stored mark. If the disk fails, the previous one is kept.
    pub(crate) fn store(self, folder: &Path, files: &Files) -> Result<(), StorageError> {
        files.replace(&Self::path(folder), &self.encode())
    }

    /// Loads the newest valid mark in a member's folder, if there is one.
    pub(crate) fn load(folder: &Path, files: &Files) -> Result<Option<Self>, StorageError> {
        let Some(bytes) = files.read(&Self::path(folder))? else { return Ok(None) };
        Ok(bytes.chunks(SLOT_SIZE).filter_map(Self::decode).max_by_key(|mark| mark.index))
    }

    fn decode(slot: &[u8]) -> Option<Self> {
        let mut fields = Fields(slot);
        let magic: [u8; 8] = fields.take();
        let index = u64::from_le_bytes(fields.take());
        let mark = Self { index, term: u64::from_le_bytes(fields.take()) };
        // Comparing with a new encoding checks both the length and the checksum.
        (magic == MAGIC && slot == mark.encode()).then_some(mark)
    }
}

/// Stores the marks of a running member.
#[derive(Debug)]
pub(crate) struct CommitMarks {
    folder: PathBuf,
    files: Files,
    /// `None` until the first mark has replaced the file.
    open: Option<DataFile>,
    /// The number of marks since then. Its parity selects the slot.
    count: u64,
}

impl CommitMarks {
    pub(crate) fn new(folder: PathBuf, files: Files) -> Self {
        Self { folder, files, open: None, count: 0 }
    }

    /// Stores a mark, which must be newer than all previous ones. If the disk fails, the previous
    /// one is kept.
    pub(crate) fn note(&mut self, mark: CommitMark) -> Result<(), StorageError> {
        let Some(file) = &self.open else {
            mark.store(&self.folder, &self.files)?;
            self.open = Some(self.files.open(&CommitMark::path(&self.folder))?);
            return Ok(());
        };
        self.count += 1;
        let slot = self.count % 2;
        file.write_all_at(&mark.encode(), slot * SLOT_SIZE as u64)?;
        if self.count.is_multiple_of(MARKS_PER_FLUSH) { file.sync() } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_that_is_not_as_it_was_written_is_none() {
        let folder = ottla_testing::folder();
        let (folder, files) = (folder.path(), Files::default());
        assert_eq!(CommitMark::load(folder, &files).unwrap(), None);
        let mark = CommitMark { index: 9, term: 2 };
        mark.store(folder, &files).unwrap();
        assert_eq!(CommitMark::load(folder, &files).unwrap(), Some(mark));
        let path = CommitMark::path(folder);
        let whole = std::fs::read(&path).unwrap();
        for length in 0..whole.len() {
            std::fs::write(&path, &whole[..length]).unwrap();
            assert_eq!(CommitMark::load(folder, &files).unwrap(), None, "{length} bytes");
        }
        for bit in 0..whole.len() * 8 {
            let mut flipped = whole.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(&path, &flipped).unwrap();
            assert_eq!(CommitMark::load(folder, &files).unwrap(), None, "bit {bit}");
        }
    }
    #[test]
    fn whenever_the_process_dies_the_mark_before_is_whole() {
        let folder = ottla_testing::folder();
        let (folder, files) = (folder.path(), Files::default());
        let mut marks = CommitMarks::new(folder.to_owned(), files.clone());
        for index in 1..=5 {
            marks.note(CommitMark { index, term: 2 }).unwrap();
            let newest = Some(CommitMark { index, term: 2 });
            assert_eq!(CommitMark::load(folder, &files).unwrap(), newest);
        }
        let path = CommitMark::path(folder);
        let mut torn = std::fs::read(&path).unwrap();
        torn[10] ^= 1;
        std::fs::write(&path, &torn).unwrap();
        assert_eq!(CommitMark::load(folder, &files).unwrap().unwrap().index, 4);
        torn[10] ^= 1;
        torn[SLOT_SIZE + 10] ^= 1;
        std::fs::write(&path, &torn).unwrap();
        assert_eq!(CommitMark::load(folder, &files).unwrap().unwrap().index, 5);
    }
}
