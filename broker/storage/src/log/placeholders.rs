//! The empty batches that stand for records which a log has lost. Recovery, truncations and repairs
//! write them.

use bytes::Bytes;
use ottla_protocol::record_batch::{BatchError, BatchHeader};
use ottla_protocol::records::{BatchBuilder, BatchOptions};

use crate::formats::checkpoints::OffsetRange;
use crate::formats::leader_epochs::LeaderEpochs;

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
