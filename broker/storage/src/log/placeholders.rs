//! The empty batches that stand for records which a log has lost. Recovery, truncations and repairs
//! write them.

use bytes::Bytes;
use ottla_protocol::record_batch::{BatchError, BatchHeader, batches};
use ottla_protocol::records::{BatchBuilder, BatchOptions};

use super::Log;
use crate::error::StorageError;
use crate::formats::checkpoints::OffsetRange;
use crate::formats::leader_epochs::LeaderEpochs;
use crate::segment::damage::Extent;

/// With the leader epoch that the lost records were written in.
pub(crate) fn placeholder(lost: OffsetRange, epochs: &LeaderEpochs) -> Result<Bytes, BatchError> {
    empty_batch(lost, epochs, BatchOptions::default())
}

pub(crate) fn empty_batch(
    offsets: OffsetRange,
    epochs: &LeaderEpochs,
    options: BatchOptions,
) -> Result<Bytes, BatchError> {
    let partition_leader_epoch = epoch_of_lost(offsets.first, epochs);
    let options = BatchOptions { base_offset: offsets.first, partition_leader_epoch, ..options };
    let mut builder = BatchBuilder::new(options);
    builder.set_last_offset(offsets.next - 1)?;
    builder.build()
}

pub(crate) fn epoch_of_lost(offset: i64, epochs: &LeaderEpochs) -> i32 {
    // The epochs begin at the log's start, which may be inside the first segment.
    let oldest = epochs.entries().first().map(|entry| entry.leader_epoch);
    epochs.epoch_for_offset(offset).or(oldest).unwrap_or(-1)
}

/// A batch that compaction has emptied keeps its timestamp and its producer.
pub(crate) fn is_placeholder(header: &BatchHeader) -> bool {
    header.records_count == 0
        && header.attributes == 0
        && header.max_timestamp < 0
        && !header.has_producer_id()
}

impl Log {
    /// If a leader's batches begin with a placeholder in which this log's records end, the first
    /// offset of that placeholder. This log then has some of the records that the leader has lost.
    pub fn start_of_leaders_gap(&self, records: &Bytes) -> Option<i64> {
        let header = BatchHeader::parse(records).ok().filter(is_placeholder)?;
        let first = header.base_offset.max(self.local_start_offset());
        let ends_inside = (first + 1..header.next_offset()).contains(&self.log_end_offset());
        let batch = batches(records.clone()).next()?.ok()?;
        (ends_inside && batch.validate().is_ok()).then_some(first)
    }

    /// Where a copy can end that has this log's placeholder for both `offset` and the one before.
    /// That is the placeholder's end, or its earlier one if markers have taken its last offsets.
    pub fn placeholder_ends_after(&self, offset: i64) -> impl Iterator<Item = i64> {
        let (now, earlier) =
            (self.damage().missing_offsets(), self.damage().unresolved().lost_offsets());
        let gaps = now.into_iter().chain(earlier);
        gaps.filter(move |gap| gap.first < offset && offset < gap.next).map(|gap| gap.next)
    }
}

pub(crate) fn find_placeholder(
    log: &Log,
    range: OffsetRange,
) -> Result<Option<Extent>, StorageError> {
    let Some(segment) = log.segments().find(range.first) else { return Ok(None) };
    let found = segment.find_batch(range.first).map_err(|error| segment.scan_failed(error))?;
    let found = found.filter(|batch| is_placeholder(&batch.header)).map(|batch| batch.extent());
    Ok(found.filter(|found| found.offsets == (range.first..range.next)))
}
