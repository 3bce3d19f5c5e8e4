//! Finds records by their timestamps, for ListOffsets.

use std::sync::Arc;

use ottla_protocol::record_batch::{BatchError, TimestampType};
use ottla_protocol::records::RecordLimits;

use super::Segment;
use super::batch_scan::{BatchScan, SEQUENTIAL_PIECE_BYTES, ScanError, ScannedBatch, read_batch};
use crate::error::StorageError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampedOffset {
    pub offset: i64,
    /// -1 if the offset was not found by time.
    pub timestamp: i64,
    /// The epoch of the leader that appended the record; -1 if unknown.
    pub leader_epoch: i32,
}

/// A search in the segments of one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimestampSearch<'a> {
    pub segments: &'a [Arc<Segment>],
    /// Records before it are deleted.
    pub start_offset: i64,
}

impl TimestampSearch<'_> {
    /// The first record with a timestamp of at least `timestamp`.
    pub(crate) fn first_at_least(
        &self,
        timestamp: i64,
    ) -> Result<Option<TimestampedOffset>, StorageError> {
        for segment in self.segments {
            if segment.max_timestamp() < timestamp || segment.end_offset() <= self.start_offset {
                continue;
            }
            if let Some(found) = self.find_in_segment(segment, timestamp)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The first record with the largest timestamp.
    pub(crate) fn first_of_largest(&self) -> Result<Option<TimestampedOffset>, StorageError> {
        let readable = self.segments.iter().filter(|s| s.end_offset() > self.start_offset);
        match readable.map(|segment| segment.max_timestamp()).max() {
            Some(timestamp) if timestamp >= 0 => self.first_at_least(timestamp),
            _ => Ok(None),
        }
    }

    fn find_in_segment(
        &self,
        segment: &Segment,
        timestamp: i64,
    ) -> Result<Option<TimestampedOffset>, StorageError> {
        let (position, size) = {
            let state = segment.state().read();
            let lookup = || {
                let before = state.time_index.lookup_before(timestamp)?;
                // All records up to the entry's offset are older.
                let offset = before.map_or(segment.base_offset(), |entry| entry.offset);
                state.offset_index.lookup(offset)
            };
            let entry = lookup().map_err(segment.error("read the index of"))?;
            (u64::from(entry.position), state.size)
        };
        let invalid = |error| segment.scan_failed(error);
        let mut scan = BatchScan::new(segment.file(), position, size, SEQUENTIAL_PIECE_BYTES);
        let damage = segment.damage();
        while let Some(batch) = scan.next_verified().map_err(invalid)? {
            if let Some(known) =
                damage.iter().find(|known| known.positions.contains(&batch.position))
            {
                return Err(invalid(ScanError::damaged(batch.position, &known.offsets)));
            }
            if batch.header.max_timestamp < timestamp {
                continue;
            }
            if let Some(found) = self.find_in_batch(segment, &batch, timestamp)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn find_in_batch(
        &self,
        segment: &Segment,
        batch: &ScannedBatch,
        timestamp: i64,
    ) -> Result<Option<TimestampedOffset>, StorageError> {
        let header = &batch.header;
        let leader_epoch = header.partition_leader_epoch;
        if header.timestamp_type() == TimestampType::LogAppendTime {
            // All records have the batch's timestamp.
            let offset = header.base_offset.max(self.start_offset);
            let is_in_batch = offset <= header.last_offset() && header.records_count > 0;
            let found = TimestampedOffset { offset, timestamp: header.max_timestamp, leader_epoch };
            return Ok(is_in_batch.then_some(found));
        }
        let bytes = read_batch(segment.file(), batch).map_err(segment.error("read"))?;
        let corrupt = |error: BatchError| StorageError::Corrupt {
            path: segment.file().path().to_owned(),
            what: format!("{error}, at byte {}", batch.position),
        };
        let buffer = bytes.record_buffer(RecordLimits::default()).map_err(corrupt)?;
        for record in buffer.views() {
            let record = record.map_err(corrupt)?;
            if record.timestamp >= timestamp && record.offset >= self.start_offset {
                let (offset, timestamp) = (record.offset, record.timestamp);
                return Ok(Some(TimestampedOffset { offset, timestamp, leader_epoch }));
            }
        }
        Ok(None)
    }
}
