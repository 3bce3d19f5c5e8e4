//! `.timeindex`: finds the first offset whose records may be as new as a timestamp.
//!
//! Entries of 12 bytes, big-endian: timestamp (i64), offset relative to the segment's base offset
//! (u32). The timestamp is the largest one up to and including the offset. Timestamps are strictly
//! increasing, offsets are not decreasing. The last entry of a closed segment has its largest
//! timestamp.

use std::io;

use super::index_file::IndexFile;
use crate::disk::files::DataFile;

pub(crate) const ENTRY_BYTES: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeEntry {
    /// The largest timestamp so far; -1 if there is none.
    pub timestamp: i64,
    /// The last offset of the batch that has it.
    pub offset: i64,
}

#[derive(Debug)]
pub struct TimeIndex {
    base_offset: i64,
    entries: IndexFile<ENTRY_BYTES>,
}

impl TimeIndex {
    /// The file may be empty.
    pub fn open(file: DataFile, base_offset: i64) -> io::Result<Self> {
        Ok(Self { base_offset, entries: IndexFile::open(file)? })
    }

    pub(super) fn decode(&self, entry: [u8; ENTRY_BYTES]) -> TimeEntry {
        let [a, b, c, d, e, f, g, h, i, j, k, l] = entry;
        let relative = u32::from_be_bytes([i, j, k, l]);
        TimeEntry {
            timestamp: i64::from_be_bytes([a, b, c, d, e, f, g, h]),
            offset: self.base_offset.saturating_add(i64::from(relative)),
        }
    }

    /// Whether the file has reached its largest size, with room left for the last entry of the
    /// segment.
    pub fn is_full(&self, segment_index_bytes: u32) -> bool {
        (self.entries.count() + 2) * ENTRY_BYTES > segment_index_bytes as usize
    }

    /// The last entry with a timestamp below `timestamp`. Newer records can only be behind its
    /// offset.
    pub(crate) fn lookup_before(&self, timestamp: i64) -> io::Result<Option<TimeEntry>> {
        let before = |&entry: &[u8; ENTRY_BYTES]| self.decode(entry).timestamp < timestamp;
        let count = self.entries.partition_point(before)?;
        let number = count.checked_sub(1);
        number.map(|number| Ok(self.decode(self.entries.get(number)?))).transpose()
    }

    pub fn last(&self) -> io::Result<Option<TimeEntry>> {
        Ok(self.entries.last()?.map(|entry| self.decode(entry)))
    }

    pub fn count(&self) -> usize {
        self.entries.count()
    }

    /// Whether this is plausible as the index of a closed segment whose last offset is at most
    /// `last_offset`.
    pub(crate) fn is_sane(&self, last_offset: i64) -> io::Result<bool> {
        // Kafka pads with zeros. Rebuilding the index of records of 1970 does no harm.
        let fits = |last: TimeEntry| last.timestamp > 0 && last.offset <= last_offset;
        Ok(self.last()?.is_none_or(fits) && self.entries.has_whole_entries()?)
    }

    /// Adds an entry in memory, if its timestamp is larger than the last one.
    pub fn push(&mut self, entry: TimeEntry) -> io::Result<()> {
        if let Some(last) = self.last()?
            && (entry.timestamp <= last.timestamp || entry.offset < last.offset)
        {
            return Ok(());
        }
        if entry.timestamp < 0 {
            return Ok(());
        }
        let relative = u32::try_from(entry.offset - self.base_offset);
        assert!(relative.is_ok(), "{entry:?} does not fit a segment of {}", self.base_offset);
        let mut bytes = [0; ENTRY_BYTES];
        let (first, second) = bytes.split_at_mut(8);
        first.copy_from_slice(&entry.timestamp.to_be_bytes());
        second.copy_from_slice(&relative.unwrap_or_default().to_be_bytes());
        self.entries.push(bytes);
        Ok(())
    }

    /// Removes the entries of `offset` and later ones.
    pub fn truncate_to(&mut self, offset: i64) -> io::Result<()> {
        let count = self.entries.partition_point(|&entry| self.decode(entry).offset < offset)?;
        self.entries.truncate(count)
    }

    pub fn entries(&self) -> &IndexFile<ENTRY_BYTES> {
        &self.entries
    }

    pub fn entries_mut(&mut self) -> &mut IndexFile<ENTRY_BYTES> {
        &mut self.entries
    }
}
