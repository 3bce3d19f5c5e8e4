//! Collects the batches that compaction keeps, and appends them to the new segment in large writes.

use std::io::IoSlice;

use bytes::Bytes;
use ottla_protocol::record_batch::BatchHeader;

use super::super::error::StorageError;
use super::super::segment::Segment;
use crate::segment::aborted_index::AbortedEntry;

const WRITE_BYTES: usize = 1 << 20;

/// Call [`BatchWriter::flush`] after the last batch: dropping the writer discards what it holds.
pub(crate) struct BatchWriter<'a> {
    segment: &'a Segment,
    index_interval_bytes: u32,
    headers: Vec<BatchHeader>,
    batches: Vec<Bytes>,
    size: usize,
}

impl<'a> BatchWriter<'a> {
    pub(crate) fn new(segment: &'a Segment, index_interval_bytes: u32) -> Self {
        Self { segment, index_interval_bytes, headers: Vec::new(), batches: Vec::new(), size: 0 }
    }

    pub(crate) fn push(&mut self, header: BatchHeader, bytes: Bytes) -> Result<(), StorageError> {
        self.size += bytes.len();
        self.headers.push(header);
        self.batches.push(bytes);
        if self.size >= WRITE_BYTES {
            self.flush()?;
            // The cleaner may be faster than the disk, and must not leave a backlog.
            self.segment.file().write_back();
        }
        Ok(())
    }

    pub(crate) fn push_aborted(&self, entry: AbortedEntry) -> Result<(), StorageError> {
        let appended = self.segment.append_aborted(entry);
        appended.map_err(self.segment.error("note an aborted transaction of"))
    }

    /// Appends the collected batches. The caller syncs the segment.
    pub(crate) fn flush(&mut self) -> Result<(), StorageError> {
        if self.headers.is_empty() {
            return Ok(());
        }
        let mut buffers: Vec<IoSlice<'_>> =
            self.batches.iter().map(|bytes| IoSlice::new(bytes)).collect();
        let appended = self.segment.append(&self.headers, &mut buffers, self.index_interval_bytes);
        appended.map_err(|failure| self.segment.error("append to")(failure.source))?;
        self.headers.clear();
        self.batches.clear();
        self.size = 0;
        Ok(())
    }
}
