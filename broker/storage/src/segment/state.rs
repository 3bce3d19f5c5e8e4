//! What a segment knows of its batches, and its indexes. [`Segment`](super::Segment) keeps
//! it behind a lock.

use std::io;

use ottla_protocol::record_batch::BatchHeader;

use super::aborted_index::AbortedIndex;
use super::batch_scan::{BatchScan, LOOKUP_PIECE_BYTES, ScanError};
use super::offset_index::OffsetIndex;
use super::time_index::{TimeEntry, TimeIndex};
use crate::disk::files::DataFile;
use crate::error::StorageError;

#[derive(Debug)]
pub struct SegmentIndexes {
    pub offset_index: OffsetIndex,
    pub time_index: TimeIndex,
    pub aborted: AbortedIndex,
}

#[derive(Debug)]
pub struct SegmentState {
    /// Bytes of whole batches in the file.
    pub size: u64,
    /// The offset after the last batch; the base offset if there is none.
    pub end_offset: i64,
    pub offset_index: OffsetIndex,
    pub time_index: TimeIndex,
    pub aborted: AbortedIndex,
    /// The largest timestamp, and the last offset of the first batch that has it.
    pub max: TimeEntry,
    /// The largest timestamp of the first batch: time-based rolling counts from it.
    first_timestamp: Option<i64>,
    /// Wall time at which the segment was created or opened. Rolling counts from it if the first
    /// batch has no timestamp.
    pub created_ms: i64,
    /// Bytes of batches since the last entry of the offset index.
    bytes_since_entry: u64,
}

impl SegmentState {
    /// The state of an empty segment, whatever its indexes hold.
    pub fn new(indexes: SegmentIndexes, base_offset: i64, created_ms: i64) -> Self {
        let SegmentIndexes { offset_index, time_index, aborted } = indexes;
        Self {
            size: 0,
            end_offset: base_offset,
            offset_index,
            time_index,
            aborted,
            max: TimeEntry { timestamp: -1, offset: base_offset },
            first_timestamp: None,
            created_ms,
            bytes_since_entry: 0,
        }
    }

    /// How much newer `batch` is than the first one, for time-based rolling.
    pub fn age_ms(&self, batch: &BatchHeader, now_ms: i64) -> i64 {
        match self.first_timestamp {
            Some(first) if first >= 0 => batch.max_timestamp.saturating_sub(first),
            _ => now_ms.saturating_sub(self.created_ms),
        }
    }

    /// Whether the segment is older than `age_max_ms` without a new batch to compare with.
    pub fn is_overdue(&self, age_max_ms: i64, now_ms: i64) -> bool {
        // Records with old timestamps would otherwise get a segment each.
        const OPEN_MIN_MS: i64 = 60_000;
        let first_ms = self.first_timestamp.filter(|ms| (0..self.created_ms).contains(ms));
        let since_ms = first_ms.unwrap_or(self.created_ms);
        self.size > 0
            && now_ms.saturating_sub(since_ms) > age_max_ms
            && now_ms.saturating_sub(self.created_ms) > age_max_ms.min(OPEN_MIN_MS)
    }

    /// Updates state and indexes for a batch at `position`, which must be the end so far.
    pub(crate) fn add_batch(
        &mut self,
        header: &BatchHeader,
        position: u64,
        index_interval_bytes: u32,
    ) -> io::Result<()> {
        let last_offset = header.last_offset();
        if position == 0 {
            self.first_timestamp = Some(header.max_timestamp);
        }
        // Of a batch that compaction emptied, no record has the timestamp.
        if header.max_timestamp > self.max.timestamp && header.records_count > 0 {
            self.max = TimeEntry { timestamp: header.max_timestamp, offset: last_offset };
        }
        if self.bytes_since_entry > u64::from(index_interval_bytes) {
            if let Ok(position) = u32::try_from(position) {
                self.offset_index.push(last_offset, position);
            }
            self.time_index.push(self.max)?;
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += header.size_bytes() as u64;
        self.size = position + header.size_bytes() as u64;
        self.end_offset = last_offset + 1;
        Ok(())
    }

    /// Forgets all batches, before the file is read again.
    pub fn reset(&mut self, base_offset: i64) -> io::Result<()> {
        self.offset_index.entries_mut().truncate(0)?;
        self.time_index.entries_mut().truncate(0)?;
        self.load()?;
        self.size = 0;
        self.end_offset = base_offset;
        self.max = TimeEntry { timestamp: -1, offset: base_offset };
        self.first_timestamp = None;
        self.bytes_since_entry = 0;
        Ok(())
    }

    /// The size of the larger index.
    pub(crate) fn index_bytes(&self) -> u64 {
        let offsets = self.offset_index.count() * super::offset_index::ENTRY_BYTES;
        offsets.max(self.time_index.count() * super::time_index::ENTRY_BYTES) as u64
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.offset_index.entries().is_loaded() && self.time_index.entries().is_loaded()
    }

    pub fn load(&mut self) -> io::Result<()> {
        self.offset_index.entries_mut().load()?;
        self.time_index.entries_mut().load()
    }

    /// Works out the state that the indexes do not hold from the batches after the last entry.
    pub(crate) fn rescan_tail(
        &mut self,
        file: &DataFile,
        base_offset: i64,
        index_interval_bytes: u32,
    ) -> Result<(), StorageError> {
        let read_failed = |source| StorageError::io("read the index of", file.path())(source);
        let last = self.offset_index.last().map_err(read_failed)?;
        let start = last.map_or(0, |last| u64::from(last.position));
        let newest = self.time_index.last().map_err(read_failed)?;
        self.max = newest.unwrap_or(TimeEntry { timestamp: -1, offset: base_offset });
        self.end_offset = base_offset;
        self.bytes_since_entry = 0;
        if start == 0 {
            self.first_timestamp = None;
        }
        // The indexes could not hold a damaged offset.
        let offsets = base_offset..base_offset.saturating_add(1 << 32);
        let mut scan = BatchScan::new(file, start, self.size, LOOKUP_PIECE_BYTES).in_order(offsets);
        let invalid = |error: ScanError| error.into_storage_error(file);
        while let Some(batch) = scan.next_batch().map_err(invalid)? {
            // The batch at `start` has its entry already.
            let interval = if batch.position == start { u32::MAX } else { index_interval_bytes };
            let noted = self.add_batch(&batch.header, batch.position, interval);
            noted.map_err(StorageError::io("index", file.path()))?;
        }
        if self.first_timestamp.is_none() && self.size > 0 {
            let mut scan = BatchScan::new(file, 0, self.size, LOOKUP_PIECE_BYTES);
            let first = scan.next_batch().map_err(invalid)?;
            self.first_timestamp = first.map(|batch| batch.header.max_timestamp);
        }
        Ok(())
    }
}
