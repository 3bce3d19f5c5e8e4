//! `.txnindex`: the aborted transactions whose markers are in a segment. The file is created with
//! the first entry; truncation may leave it empty.
//!
//! Entries of 34 bytes, big-endian, in the order of the markers: version (i16, 0), producer ID
//! (i64), the transaction's first offset (i64), the offset of its abort marker (i64), the last
//! stable offset when the marker was written (i64).

use std::io;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut};
use ottla_protocol::crc32c;

use crate::disk::files::FileSystem;
use crate::error::is_shortage;

pub(crate) const ENTRY_BYTES: usize = 34;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedEntry {
    pub producer_id: i64,
    pub first_offset: i64,
    /// The offset of the abort marker.
    pub last_offset: i64,
    /// No transaction was open below this offset when the marker was written.
    pub last_stable_offset: i64,
}

impl AbortedEntry {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(ENTRY_BYTES);
        bytes.put_i16(0);
        bytes.put_i64(self.producer_id);
        bytes.put_i64(self.first_offset);
        bytes.put_i64(self.last_offset);
        bytes.put_i64(self.last_stable_offset);
        bytes
    }

    fn decode(mut bytes: &[u8]) -> Option<Self> {
        if bytes.len() < ENTRY_BYTES || bytes.get_i16() != 0 {
            return None;
        }
        Some(Self {
            producer_id: bytes.get_i64(),
            first_offset: bytes.get_i64(),
            last_offset: bytes.get_i64(),
            last_stable_offset: bytes.get_i64(),
        })
    }
}

/// A checksum, never 0, of the entries whose markers lie before `offset`; `None` if there are none.
pub(crate) fn checksum_before(entries: &[AbortedEntry], offset: i64) -> Option<u32> {
    let before = entries.iter().filter(|entry| entry.last_offset < offset);
    let checksum = before.fold(None, |crc, entry| {
        let fields = [entry.producer_id, entry.first_offset, entry.last_offset];
        Some(crc32c::append(crc.unwrap_or(0), fields.map(i64::to_be_bytes).as_flattened()))
    });
    checksum.map(|crc| crc.max(1))
}

/// The index of one segment. All entries are in memory, since they are few.
#[derive(Debug)]
pub struct AbortedIndex {
    path: PathBuf,
    entries: Vec<AbortedEntry>,
    is_damaged: bool,
    /// The file lacks entries, for which the disk had no room.
    is_behind: bool,
}

impl AbortedIndex {
    /// Reads the file, if it exists.
    pub fn open(file_system: &FileSystem, path: &Path) -> io::Result<Self> {
        let content = file_system.read(path)?.unwrap_or_default();
        let entries: Option<Vec<_>> =
            content.chunks(ENTRY_BYTES).map(AbortedEntry::decode).collect();
        let is_damaged = entries.is_none();
        let entries = entries.unwrap_or_default();
        Ok(Self { path: path.to_owned(), entries, is_damaged, is_behind: false })
    }

    /// An empty index. Removes the file.
    pub fn create(file_system: &FileSystem, path: &Path) -> io::Result<Self> {
        file_system.remove(path)?;
        Ok(Self { path: path.to_owned(), entries: Vec::new(), is_damaged: false, is_behind: false })
    }

    /// The file was invalid: the index has to be rebuilt from the segment.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged
    }

    pub(super) fn checksum(&self) -> u32 {
        let append = |crc, entry: &AbortedEntry| crc32c::append(crc, &entry.encode());
        self.entries.iter().fold(u32::from(self.is_damaged), append)
    }

    /// In the order of the markers.
    pub fn entries(&self) -> &[AbortedEntry] {
        &self.entries
    }

    /// Adds an entry in memory, and in the file unless space or file handles are short. Readers use
    /// the entries in memory, and recovery rebuilds the file of a segment that was not sealed.
    pub fn append(&mut self, file_system: &FileSystem, entry: AbortedEntry) -> io::Result<()> {
        let position = (self.entries.len() * ENTRY_BYTES) as u64;
        self.entries.push(entry);
        if self.is_behind {
            return Ok(());
        }
        let file = file_system.open(&self.path);
        match file.and_then(|file| file.write_all_at(&entry.encode(), position)) {
            Err(error) if is_shortage(&error) => self.is_behind = true,
            written => written?,
        }
        Ok(())
    }

    /// What the file has, unless the disk had no room for it.
    pub(super) fn content(&self) -> Option<Vec<u8>> {
        (!self.is_behind).then(|| self.entries.iter().flat_map(AbortedEntry::encode).collect())
    }

    /// Replaces all entries. They are on disk when this returns.
    pub(super) fn replace(
        &mut self,
        file_system: &FileSystem,
        entries: Vec<AbortedEntry>,
    ) -> io::Result<()> {
        let bytes: Vec<u8> = entries.iter().flat_map(AbortedEntry::encode).collect();
        file_system.write_atomically(&self.path, &bytes)?;
        (self.entries, self.is_behind) = (entries, false);
        Ok(())
    }

    /// Writes the entries that the file lacks.
    pub fn complete(&mut self, file_system: &FileSystem) -> io::Result<()> {
        if self.is_behind {
            let bytes: Vec<u8> = self.entries.iter().flat_map(AbortedEntry::encode).collect();
            file_system.open(&self.path)?.write_all_at(&bytes, 0)?;
            self.is_behind = false;
        }
        Ok(())
    }

    /// Removes the transactions whose marker is at `offset` or later.
    pub fn truncate_to(&mut self, file_system: &FileSystem, offset: i64) -> io::Result<()> {
        let count = self.entries.partition_point(|entry| entry.last_offset < offset);
        if count < self.entries.len() {
            self.entries.truncate(count);
            let file = file_system.open(&self.path)?;
            file.set_length((count * ENTRY_BYTES) as u64)?;
            // `sync` skips an empty index. Entries that a power cut brought back would hide the
            // committed records that take these offsets next.
            file.sync_data()?;
        }
        Ok(())
    }

    /// Syncs the file, unless the index is empty.
    pub fn sync(&self, file_system: &FileSystem) -> io::Result<()> {
        if self.entries.is_empty() {
            return Ok(());
        }
        file_system.open(&self.path)?.sync_data()
    }
}
