//! Finds the commits in one file of a journal, and tells damage from an incomplete write. Each
//! commit is synced before the next one is written, so only the last one can be incomplete.

use std::cell::Cell;
use std::io;
use std::path::Path;

use super::format::{BLOCK_BYTES, COMMIT_HEADER_BYTES, CommitHeader, EntryPlace, LapId};
use crate::disk::files::{AroundBadBlocks, DataFile, FileSystem, ReadAt as _, SECTOR_BYTES};
use crate::error::StorageError;

/// The first commit's header names the lap, and may itself be damaged. The salts of two laps differ
/// in about 32 bits.
const FLIPPED_SALT_BITS_MAX: u32 = 4;

pub(crate) struct LapReader {
    file: DataFile,
    /// The intact commits, with their positions.
    commits: Vec<(u64, CommitHeader)>,
    is_damaged: bool,
    /// The last commit may have been in one.
    has_bad_blocks: Cell<bool>,
}

impl LapReader {
    pub(crate) fn open(file_system: &FileSystem, path: &Path) -> io::Result<Self> {
        let file = file_system.open(path)?;
        let has_bad_blocks = Cell::new(false);
        let mut reader = Self { file, commits: Vec::new(), is_damaged: false, has_bad_blocks };
        let mut first_block = Vec::new();
        reader.read(0, BLOCK_BYTES, &mut first_block)?;
        first_block.resize(BLOCK_BYTES, 0);
        if is_zero(first_block.get(..COMMIT_HEADER_BYTES).unwrap_or_default()) {
            // The file was cleared. The commits behind this block are void.
            return Ok(reader);
        }
        let first = CommitHeader::parse(&first_block);
        // Clearing overwrites the first block, which a power cut may have left half done.
        let written = first.map_or(0, |first| first.size.min(BLOCK_BYTES));
        let mut sectors = first_block.chunks(SECTOR_BYTES).take(written.div_ceil(SECTOR_BYTES));
        let was_being_cleared = sectors.any(is_zero);
        reader.is_damaged = first.is_none();
        let salt = LapId::claimed_by(&first_block).salt;
        let (length, mut position, mut expected) = (reader.file.length()?, 0, 0);
        let mut bytes = Vec::new();
        while position < length {
            let Some(header) = reader.intact_at(position, salt, &mut bytes)? else {
                position += BLOCK_BYTES as u64;
                continue;
            };
            reader.is_damaged |= position != expected && !(expected == 0 && was_being_cleared);
            reader.commits.push((position, header));
            position += header.size.next_multiple_of(BLOCK_BYTES) as u64;
            expected = position;
        }
        Ok(reader)
    }

    fn intact_at(
        &self,
        position: u64,
        salt: u64,
        bytes: &mut Vec<u8>,
    ) -> io::Result<Option<CommitHeader>> {
        self.read(position, COMMIT_HEADER_BYTES, bytes)?;
        let is_of_lap =
            |it: &CommitHeader| (it.lap.salt ^ salt).count_ones() <= FLIPPED_SALT_BITS_MAX;
        let Some(header) = CommitHeader::parse(bytes).filter(is_of_lap) else { return Ok(None) };
        self.read(position, header.size, bytes)?;
        Ok(header.entries(bytes).map(|_| header))
    }

    fn read(&self, position: u64, size: usize, bytes: &mut Vec<u8>) -> io::Result<()> {
        bytes.resize(size, 0);
        let file = AroundBadBlocks::new(&self.file);
        let count = file.read_at(bytes, position)?;
        self.has_bad_blocks.update(|earlier| earlier || file.has_bad_blocks());
        bytes.truncate(count);
        Ok(())
    }

    pub(crate) fn path(&self) -> &Path {
        self.file.path()
    }

    /// Orders the files; 0 if there are no commits.
    pub(crate) fn lap_number(&self) -> u64 {
        self.commits.first().map_or(0, |(_, header)| header.lap.number)
    }

    /// Whether a commit that was complete once is unreadable.
    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged || self.has_bad_blocks.get()
    }

    /// The entries of all intact commits, in order.
    pub(crate) fn for_each_entry(
        &self,
        mut each: impl FnMut(&EntryPlace<'_>, &[u8]) -> io::Result<()>,
    ) -> Result<(), StorageError> {
        let mut bytes = Vec::new();
        let replayed = self.commits.iter().try_for_each(|(position, header)| {
            self.read(*position, header.size, &mut bytes)?;
            let entries = header.entries(&bytes).ok_or(io::ErrorKind::InvalidData)?;
            entries.iter().try_for_each(|(place, batches)| each(place, batches))
        });
        replayed.map_err(StorageError::io("replay", self.path()))
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}
