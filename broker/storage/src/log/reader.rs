//! Finds the bytes that answer a fetch. [`Log`](super::Log) calls this with the segments of
//! one moment, so that it never waits for an append.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::wire::FileRegion;

use super::segments::segments_from;
use crate::disk::page_cache;
use crate::error::StorageError;
use crate::formats::leader_epochs::LeaderEpochs;
use crate::segment::Segment;
use crate::segment::aborted_index::AbortedEntry;
use crate::segment::damage::Extent;
use crate::segment::verification::verify;

#[derive(Clone, Copy, Debug)]
pub struct LogReadRequest {
    /// The offset of the first record wanted; the batch that holds it is returned whole.
    pub offset: i64,
    /// The most that is returned. Only whole batches are.
    pub max_bytes: usize,
    /// Return the first batch even if it is larger than `max_bytes`.
    pub min_one_batch: bool,
    /// Nothing at or after this offset is returned: high watermark, last stable or log end offset.
    pub upper_bound: i64,
}

#[derive(Clone, Debug)]
pub struct LogRead {
    /// Whole batches in one file, to be sent without copying; `None` if there is nothing (yet) at
    /// the offset.
    pub region: Option<FileRegion>,
    /// The base offset of the first batch returned, or the offset asked for.
    pub first_offset: i64,
    /// The base offset of the segment read.
    pub segment_base_offset: i64,
    /// The offset after the last batch returned; the offset asked for if there is none.
    pub next_offset: i64,
    pub log_start_offset: i64,
    /// The region has just been read to check it, and so is in the page cache.
    pub is_verified: bool,
}

/// What a consumer gets that reads committed data.
#[derive(Clone, Debug)]
pub struct CommittedRead {
    pub read: LogRead,
    /// By first offset. Empty if there is nothing to read.
    pub aborted: Vec<AbortedTransaction>,
}

/// Consumers that read committed data skip the producer's records from `first_offset` until its
/// abort marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
}

/// Why nothing was read.
#[derive(Debug, thiserror::Error)]
pub enum LogReadError {
    /// `OFFSET_OUT_OF_RANGE`.
    #[error("offset {offset} is not in the log, which has {log_start_offset}..{log_end_offset}")]
    OffsetOutOfRange { offset: i64, log_start_offset: i64, log_end_offset: i64 },
    /// `KAFKA_STORAGE_ERROR`, or `NOT_LEADER_OR_FOLLOWER` if the log is closed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Reads the bytes of a region into memory.
///
/// # Errors
/// If the disk fails, or the log was truncated meanwhile.
pub fn read_region(region: &FileRegion) -> std::io::Result<Bytes> {
    let mut bytes = vec![0; region.length];
    if page_cache::read_at(&region.file, &mut bytes, region.position)? < region.length {
        return Err(std::io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Bytes::from(bytes))
}

/// Which reads are verified besides those of distrusted segments, and against which epochs.
#[derive(Clone, Copy)]
pub(crate) struct Verifying<'a> {
    pub before: i64,
    pub epochs: &'a dyn Fn() -> LeaderEpochs,
}

/// Whole batches from `request.offset` on, which must be in the log. They end before known
/// damage. The caller sets the log start offset.
pub(crate) fn read(
    segments: &[Arc<Segment>],
    Verifying { before, epochs }: Verifying<'_>,
    request: LogReadRequest,
) -> Result<LogRead, StorageError> {
    let LogReadRequest { offset, upper_bound, .. } = request;
    let mut read = LogRead {
        region: None,
        first_offset: offset,
        segment_base_offset: offset,
        next_offset: offset,
        log_start_offset: 0,
        is_verified: false,
    };
    if offset >= upper_bound {
        return Ok(read);
    }
    for segment in segments_from(segments, offset) {
        if segment.base_offset() >= upper_bound {
            break;
        }
        read.segment_base_offset = segment.base_offset();
        // Before the search, so that no position is cached across a truncation.
        let version = segment.version();
        let invalid = |error| segment.scan_failed(error);
        let first = segment.find_batch(offset).map_err(invalid)?;
        if first.is_none_or(|first| first.header.base_offset > offset) {
            segment.check_order_at(offset).map_err(invalid)?;
        }
        let Some(first) = first else { continue };
        if first.header.next_offset() > upper_bound && first.header.base_offset < upper_bound {
            // Bounds lie between batches, so this one would hold up its reader for good.
            verify(segment.file(), &first.extent(), &LeaderEpochs::default()).map_err(invalid)?;
        }
        let size = first.header.size_bytes();
        if first.header.last_offset() >= upper_bound
            || (size > request.max_bytes && !request.min_one_batch)
        {
            break;
        }
        read.is_verified = first.header.base_offset < before || segment.note_read(&first);
        let end = segment.batches_end(&first, request.max_bytes.max(size), upper_bound, version);
        let end = end.map_err(invalid)?;
        let region = FileRegion {
            file: segment.file().handle().map_err(segment.error("open"))?,
            position: first.position,
            length: usize::try_from(end.position.saturating_sub(first.position))
                .unwrap_or(usize::MAX),
        };
        if read.is_verified {
            page_cache::probe(&region).map_err(|error| invalid(error.into()))?;
            if first.header.base_offset < offset {
                segment.check_order_at(offset).map_err(invalid)?;
            }
            let offsets = first.header.base_offset..end.next_offset;
            let extent = Extent { positions: first.position..end.position, offsets };
            let epochs = if segment.has_own_epochs() { LeaderEpochs::default() } else { epochs() };
            verify(segment.file(), &extent, &epochs).map_err(invalid)?;
        }
        read.first_offset = first.header.base_offset;
        read.next_offset = end.next_offset;
        read.region = Some(region);
        break;
    }
    Ok(read)
}

/// About how many bytes lie between two offsets. Needs no call to the disk for the newest segment,
/// and is wrong by at most an index interval (or a batch) at each end.
pub(crate) fn bytes_between(segments: &[Arc<Segment>], offset: i64, upper_bound: i64) -> u64 {
    if offset >= upper_bound {
        return 0;
    }
    let mut bytes = 0;
    for segment in segments_from(segments, offset) {
        if segment.base_offset() >= upper_bound {
            break;
        }
        let state = segment.state().read();
        let position_of = |offset| state.offset_index.lookup(offset).map(|at| at.position.into());
        let end = if state.end_offset <= upper_bound {
            state.size
        } else {
            position_of(upper_bound).unwrap_or(state.size)
        };
        let start = if offset <= segment.base_offset() {
            0
        } else if offset >= state.end_offset {
            state.size
        } else {
            position_of(offset).unwrap_or(0)
        };
        bytes += end.saturating_sub(start);
    }
    bytes
}

/// The entries of `.txnindex` files that a reader of `from..to` must know: the marker is at `from`
/// or later, and the transaction began before `to`.
pub(crate) fn aborted_entries(segments: &[Arc<Segment>], from: i64, to: i64) -> Vec<AbortedEntry> {
    let mut found = Vec::new();
    for segment in segments_from(segments, from) {
        for entry in segment.state().read().aborted.entries() {
            if entry.last_offset >= from && entry.first_offset < to {
                found.push(*entry);
            }
            if entry.last_stable_offset >= to {
                // No transaction that ended later began before `to`.
                return found;
            }
        }
    }
    found
}

pub(crate) fn aborted_transactions(
    segments: &[Arc<Segment>],
    from: i64,
    to: i64,
) -> Vec<AbortedTransaction> {
    let entries = aborted_entries(segments, from, to).into_iter();
    let mut found: Vec<_> = entries
        .map(|AbortedEntry { producer_id, first_offset, .. }| AbortedTransaction {
            producer_id,
            first_offset,
        })
        .collect();
    found.sort_by_key(|transaction| (transaction.first_offset, transaction.producer_id));
    found
}
