//! Replays a partition's log into a state machine when a shard starts. Blocks on the disk, so it
//! runs on a blocking thread.
//!
//! A shard holds the state machine of one partition of an internal topic while this broker leads
//! the partition. `runtime` starts one for each new leadership.

use std::sync::Arc;

use bytes::Bytes;
use ottla_machine::{LogPosition, Producer, Record, StateMachine};
use ottla_protocol::ErrorCode;
use ottla_protocol::record_batch::{BatchError, RecordBatch, batches};
use ottla_protocol::records::{EndTransactionMarker, RecordLimits};

use crate::replication::partition::{Partition, ReadRequest, Reader};

#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error("cannot read the log: {0}")]
    Read(ErrorCode),
    #[error("damaged batch at offset {offset}: {error}")]
    Batch { offset: i64, error: BatchError },
    #[error("the outcome of a transaction may be lost (see \"ottla transactions undecided\")")]
    Undecided,
    #[error("the task failed: {0}")]
    Task(#[from] tokio::task::JoinError),
    /// The shard closed while it loaded.
    #[error("the shard is closed")]
    Closed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Loaded {
    /// How many records were replayed, not counting transaction markers.
    pub records: u64,
    /// The log end offset when the load began.
    pub end_offset: i64,
}

/// Replays the log up to its end in reads of `read_size` bytes. Stops as soon as `is_wanted`
/// returns false between two reads.
///
/// Records above the high watermark are replayed too: the shard's replies wait for their commit.
pub(crate) fn load<M: StateMachine>(
    machine: &mut M,
    partition: &Arc<Partition>,
    read_size: usize,
    is_wanted: impl Fn() -> bool,
) -> Result<Loaded, LoadError> {
    if partition.log().has_uncertain_transactions() {
        return Err(LoadError::Undecided);
    }
    let mut offset = partition.log().log_start_offset();
    let end_offset = partition.log().log_end_offset();
    let mut records = 0;
    while offset < end_offset {
        if !is_wanted() {
            return Err(LoadError::Closed);
        }
        let request = ReadRequest::new(Reader::Follower, offset, read_size);
        let read = match partition.read_blocking(ReadRequest { end_offset, ..request }) {
            Ok(read) if read.records.is_empty() => break,
            Ok(read) => read,
            // The cleaner or retention has deleted what was to be read next: skip it.
            Err(refused) if refused.log_start_offset > offset => {
                offset = refused.log_start_offset;
                continue;
            }
            Err(refused) => return Err(LoadError::Read(refused.code)),
        };
        records += replay_all(machine, read.bytes(), offset)?;
        offset = read.next_offset.max(offset + 1);
    }
    Ok(Loaded { records, end_offset })
}

fn replay_all<M: StateMachine>(
    machine: &mut M,
    bytes: Bytes,
    from_offset: i64,
) -> Result<u64, LoadError> {
    let mut replayed = 0;
    for batch in batches(bytes) {
        let at = |error| LoadError::Batch { offset: from_offset, error };
        let batch = batch.map_err(at)?;
        let offset = batch.header.base_offset;
        let at = |error| LoadError::Batch { offset, error };
        batch.validate().map_err(at)?;
        replayed += replay_batch(machine, &batch, from_offset).map_err(at)?;
    }
    Ok(replayed)
}

fn replay_batch<M: StateMachine>(
    machine: &mut M,
    batch: &RecordBatch,
    from_offset: i64,
) -> Result<u64, BatchError> {
    let header = &batch.header;
    let producer = Producer { id: header.producer_id, epoch: header.producer_epoch };
    let transaction = header.is_transactional().then_some(producer);
    let mut replayed = 0;
    for record in batch.records(RecordLimits::default()) {
        let record = record?;
        // A read returns whole batches, so the first may begin before the requested offset.
        if record.offset < from_offset {
            continue;
        }
        let Some(key) = record.key else { continue };
        if header.is_control() {
            let marker = EndTransactionMarker::parse(&key, &record.value.unwrap_or_default());
            if let Some(marker) = marker {
                machine.replay_end_of_transaction(producer, marker.commit);
            }
            continue;
        }
        let (offset, timestamp_ms) = (record.offset, record.timestamp);
        // The machine may keep slices of a record: a copy lets the rest of the read be freed.
        let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
        let record = Record { key: copy(key), value: record.value.map(copy) };
        machine.replay(&record, LogPosition { offset, timestamp_ms, transaction });
        replayed += 1;
    }
    Ok(replayed)
}
