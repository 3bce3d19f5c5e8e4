//! A file of sorted entries of a fixed size: the offset and the time index use it.
//!
//! The index of the active segment is also in memory, and its file may lag behind. The index of a
//! closed segment is only in its file and is searched there, so that a broker with many segments
//! needs no memory for them.
//!
//! The index of a closed segment is synced by the next checkpoint. Many logs may roll before that,
//! so its file does not stay open as other files with unsynced data do. Instead, a checksum shows
//! whether a write was lost while it was closed.

use std::fs::File;
use std::io;
use std::sync::{Arc, Weak};

use ottla_protocol::crc32c;

use crate::disk::files::DataFile;

/// What was written to a file that may be closed before it is synced.
#[derive(Debug)]
struct SealedContent {
    /// As long as this is open, its sync reports lost writes.
    handle: Weak<File>,
    crc: u32,
}

/// An index at one moment, to be compared with its file.
pub(super) struct IndexContents<const N: usize> {
    memory: Option<Vec<[u8; N]>>,
    written: usize,
}

impl<const N: usize> IndexContents<N> {
    /// All entries; `None` if the bytes of the file are not what was written there.
    pub(super) fn entries(self, file: &[u8]) -> Option<Vec<[u8; N]>> {
        let in_file = file.as_chunks::<N>().0.get(..self.written)?;
        let entries = self.memory.unwrap_or_else(|| in_file.to_vec());
        entries.starts_with(in_file).then_some(entries)
    }
}

/// Entries of `N` bytes. `memory` is `None` if all of them are in the file.
#[derive(Debug)]
pub struct IndexFile<const N: usize> {
    file: DataFile,
    memory: Option<Vec<[u8; N]>>,
    /// All entries.
    count: usize,
    /// Entries in the file.
    written: usize,
    sealed: Option<SealedContent>,
}

impl<const N: usize> IndexFile<N> {
    /// Ignores an incomplete entry at the end.
    pub fn open(file: DataFile) -> io::Result<Self> {
        let length = usize::try_from(file.length()?).unwrap_or(usize::MAX);
        let count = length / N;
        Ok(Self { file, memory: None, count, written: count, sealed: None })
    }

    pub fn file(&self) -> &DataFile {
        &self.file
    }

    pub fn count(&self) -> usize {
        self.count
    }

    /// Whether the file has a whole number of entries, as the index of every closed segment has.
    pub(crate) fn has_whole_entries(&self) -> io::Result<bool> {
        Ok(self.file.length()? == (self.written * N) as u64)
    }

    pub fn get(&self, number: usize) -> io::Result<[u8; N]> {
        if let Some(memory) = &self.memory {
            return memory.get(number).copied().ok_or_else(|| io::ErrorKind::UnexpectedEof.into());
        }
        let mut entry = [0; N];
        self.file.read_exact_at(&mut entry, (number * N) as u64)?;
        Ok(entry)
    }

    pub fn last(&self) -> io::Result<Option<[u8; N]>> {
        self.count.checked_sub(1).map(|number| self.get(number)).transpose()
    }

    /// The number of entries before the first one for which `before` is false.
    pub fn partition_point(&self, before: impl Fn(&[u8; N]) -> bool) -> io::Result<usize> {
        if let Some(memory) = &self.memory {
            return Ok(memory.partition_point(before));
        }
        let (mut low, mut high) = (0, self.count);
        while low < high {
            let middle = low + (high - low) / 2;
            if before(&self.get(middle)?) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    pub(super) fn contents(&self) -> IndexContents<N> {
        IndexContents { memory: self.memory.clone(), written: self.written }
    }

    /// Whether entries may be added.
    pub(crate) fn is_loaded(&self) -> bool {
        self.memory.is_some()
    }

    /// Reads all entries into memory, to append to them.
    pub fn load(&mut self) -> io::Result<()> {
        if self.memory.is_some() {
            return Ok(());
        }
        let bytes = self.read_all()?;
        let (entries, _) = bytes.as_chunks::<N>();
        self.memory = Some(entries.to_vec());
        if self.sealed.take().is_some() {
            // The entries may not be on disk, and the file may have been closed.
            self.written = 0;
        }
        Ok(())
    }

    fn read_all(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.count * N];
        let length = self.file.read_at(&mut bytes, 0)?;
        match &self.sealed {
            Some(sealed) if length < bytes.len() || crc32c::checksum(&bytes) != sealed.crc => {
                Err(io::Error::other("an index differs from what was written to it"))
            }
            None if length < bytes.len() => {
                Err(self.file.read_failed(io::ErrorKind::UnexpectedEof.into()))
            }
            _ => Ok(bytes),
        }
    }

    /// Adds an entry in memory. The index must have been loaded.
    pub fn push(&mut self, entry: [u8; N]) {
        assert!(self.memory.is_some(), "appending to an index that is not loaded");
        if let Some(memory) = &mut self.memory {
            memory.push(entry);
        }
        self.count += 1;
    }

    /// Appends the entries that the file lacks.
    pub fn write(&mut self) -> io::Result<()> {
        if let Some(memory) = &self.memory
            && let Some(missing) = memory.get(self.written..)
            && !missing.is_empty()
        {
            self.file.write_all_at(missing.as_flattened(), (self.written * N) as u64)?;
            self.written = self.count;
        }
        Ok(())
    }

    /// Completes the file, and frees the memory.
    pub(crate) fn seal(&mut self) -> io::Result<()> {
        self.write()?;
        self.file.set_length((self.count * N) as u64)?;
        let handle = Arc::downgrade(&self.file.handle()?);
        if let Some(memory) = self.memory.take() {
            let crc = crc32c::checksum(memory.as_flattened());
            self.sealed = Some(SealedContent { handle, crc });
            self.file.allow_closing();
        }
        Ok(())
    }

    /// Keeps the first `count` entries.
    pub fn truncate(&mut self, count: usize) -> io::Result<()> {
        if let Some(memory) = &mut self.memory {
            memory.truncate(count);
        }
        self.sealed = None;
        self.count = self.count.min(count);
        self.written = self.written.min(count);
        self.file.set_length((self.written * N) as u64)
    }

    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()?;
        match &self.sealed {
            Some(sealed) if sealed.handle.strong_count() == 0 => self.read_all().map(drop),
            _ => Ok(()),
        }
    }
}
