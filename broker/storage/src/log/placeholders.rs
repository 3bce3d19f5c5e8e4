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
    in_epoch(lost, epoch_of_lost(lost.first, epochs))
}

fn in_epoch(lost: OffsetRange, partition_leader_epoch: i32) -> Result<Bytes, BatchError> {
    build(lost, BatchOptions { partition_leader_epoch, ..BatchOptions::default() })
}

pub(crate) fn empty_batch(
    offsets: OffsetRange,
    epochs: &LeaderEpochs,
    options: BatchOptions,
) -> Result<Bytes, BatchError> {
    let partition_leader_epoch = epoch_of_lost(offsets.first, epochs);
    build(offsets, BatchOptions { partition_leader_epoch, ..options })
}

fn build(offsets: OffsetRange, options: BatchOptions) -> Result<Bytes, BatchError> {
    let mut builder = BatchBuilder::new(BatchOptions { base_offset: offsets.first, ..options });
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
    /// A leader's batches, fitted to this log if they begin with a placeholder in which it ends. It
    /// then has some of the records that the leader has lost, and keeps them.
    pub fn fit_placeholder(&self, records: Bytes) -> Bytes {
        let fitted = || {
            let header = BatchHeader::parse(&records).ok().filter(is_placeholder)?;
            let rest = OffsetRange { first: self.log_end_offset(), next: header.next_offset() };
            if !(header.base_offset + 1..rest.next).contains(&rest.first) {
                return None;
            }
            batches(records.clone()).next()?.ok()?.validate().ok()?;
            let own_epoch = self.leader_epoch_for_offset(rest.first - 1).unwrap_or(-1);
            let batch = in_epoch(rest, own_epoch.max(header.partition_leader_epoch)).ok()?;
            Some([&batch[..], records.get(header.size_bytes()..)?].concat().into())
        };
        fitted().unwrap_or(records)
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
