//! The log of a partition, as a share partition reads it. That is pure code, often under a lock, so
//! it gets only what the page cache has. After a miss the caller loads the records and tries again.

use std::cell::Cell;
use std::sync::Arc;

use ottla_protocol::ErrorCode;
use ottla_share::partition::{LogChunk, LogRange, RecordSource};

use crate::replication::partition::{Isolation, Partition, ReadRequest, Reader};

pub(super) struct LogSource<'a> {
    partition: &'a Arc<Partition>,
    /// The read that has failed for a miss of the page cache.
    pub missed: Cell<Option<ReadRequest>>,
}

impl<'a> LogSource<'a> {
    pub(super) fn new(partition: &'a Arc<Partition>) -> Self {
        Self { partition, missed: Cell::new(None) }
    }
}

pub(super) fn reader(is_read_committed: bool) -> Reader {
    Reader::Consumer(if is_read_committed {
        Isolation::ReadCommitted
    } else {
        Isolation::ReadUncommitted
    })
}

impl RecordSource for LogSource<'_> {
    fn start_offset(&self) -> i64 {
        self.partition.log().log_start_offset()
    }

    fn end_offset(&self, is_read_committed: bool) -> i64 {
        self.partition.upper_bound(reader(is_read_committed))
    }

    fn read(&self, range: LogRange) -> Result<LogChunk, ErrorCode> {
        let LogRange { first_offset, end_offset, max_bytes, is_read_committed } = range;
        let request = ReadRequest::new(reader(is_read_committed), first_offset, max_bytes);
        let request = ReadRequest { end_offset, ..request };
        match self.partition.read_cached(request).map_err(|refused| refused.code) {
            Ok(Some(read)) => {
                Ok(LogChunk { bytes: read.bytes(), aborted: read.aborted.unwrap_or_default() })
            }
            Ok(None) => {
                self.missed.set(Some(request));
                Err(ErrorCode::OffsetNotAvailable)
            }
            // Retention has just moved the start, which the next acquisition sees.
            Err(ErrorCode::OffsetOutOfRange) => Ok(LogChunk::default()),
            // The replica was deleted meanwhile.
            Err(_) if !self.partition.is_leader() => Err(ErrorCode::NotLeaderOrFollower),
            Err(code) => Err(code),
        }
    }
}
