//! The log of a partition, as a share partition reads it.

use std::sync::Arc;

use ottla_protocol::ErrorCode;
use ottla_share::partition::{LogChunk, LogRange, RecordSource};
use ottla_storage::error::StorageError;
use ottla_storage::log::Log;
use ottla_storage::log::reader::{LogRead, LogReadError, LogReadRequest, read_region};

use crate::replication::partition::Partition;

pub(super) struct LogSource<'a>(pub &'a Partition);

impl RecordSource for LogSource<'_> {
    fn start_offset(&self) -> i64 {
        self.0.log_start_offset()
    }

    fn end_offset(&self, is_read_committed: bool) -> i64 {
        if is_read_committed { self.0.last_stable_offset() } else { self.0.high_watermark() }
    }

    fn read(&self, range: LogRange) -> Result<LogChunk, ErrorCode> {
        let log = self.0.log();
        match read(&log, range, self.end_offset(range.is_read_committed)) {
            Ok(chunk) => Ok(chunk),
            // Retention has just moved the start, which the next acquisition sees.
            Err(LogReadError::OffsetOutOfRange { .. }) => Ok(LogChunk::default()),
            // The log was moved to another directory, or deleted.
            Err(LogReadError::Storage(_)) if log.is_closed() => Err(ErrorCode::NotLeaderOrFollower),
            Err(LogReadError::Storage(error)) => {
                let partition = self.0.topic_partition();
                tracing::error!(%partition, %error, "cannot read the log");
                Err(ErrorCode::KafkaStorageError)
            }
        }
    }
}

/// Finds the batches by the index, so that no more is copied than is needed.
fn read(log: &Arc<Log>, range: LogRange, committed_end: i64) -> Result<LogChunk, LogReadError> {
    let mut aborted = Vec::new();
    let mut find = |request| -> Result<LogRead, LogReadError> {
        if !range.is_read_committed {
            return log.read(request);
        }
        let found = log.read_committed(request)?;
        aborted.extend(found.aborted.iter().map(|it| (it.producer_id, it.first_offset)));
        Ok(found.read)
    };
    let LogRange { first_offset: offset, max_bytes, .. } = range;
    let upper_bound = range.end_offset.min(committed_end);
    let within = find(LogReadRequest { offset, max_bytes, min_one_batch: true, upper_bound })?;
    let mut region = within.region;
    let size = region.as_ref().map_or(0, |region| region.length);
    // The batch that reaches across the end of the range.
    if within.next_offset < upper_bound && (size == 0 || size < max_bytes) {
        let (offset, upper_bound) = (within.next_offset, committed_end);
        let last = find(LogReadRequest { offset, max_bytes: 0, min_one_batch: true, upper_bound })?;
        match (&mut region, last.region) {
            (None, last) => region = last,
            (Some(region), Some(next))
                if last.segment_base_offset == within.segment_base_offset
                    && Arc::ptr_eq(&region.file, &next.file)
                    && region.position + size as u64 == next.position
                    && size + next.length <= max_bytes =>
            {
                region.length += next.length;
            }
            (Some(_), _) => {}
        }
    }
    let Some(region) = region else { return Ok(LogChunk::default()) };
    let bytes = read_region(&region).map_err(StorageError::io("read", log.folder()));
    // Both reads may list a transaction.
    aborted.sort_unstable();
    aborted.dedup();
    Ok(LogChunk { bytes: bytes.map_err(|error| log.failed(error))?, aborted })
}
