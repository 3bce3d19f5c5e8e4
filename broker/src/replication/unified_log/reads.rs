//! Reads, lookups and estimates that do not wait for the bucket.

use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record_batch::{BATCH_HEADER_SIZE, BatchHeader, batches};
use ottla_protocol::wire::{COPIED_SIZE_MAX, FileRegion, Records};
use ottla_search::keys::Candidates;
use ottla_storage::disk::client_delay::JobStep;
use ottla_storage::disk::page_cache::cached_only;
use ottla_storage::error::StorageError;
use ottla_storage::log::Log;
use ottla_storage::log::key_lookup::IndexShape;
use ottla_storage::log::reader::{LogReadError, LogReadRequest};

use super::UnifiedLog;
use crate::error::storage_error_code;
use crate::replication::outcome::{
    Isolation, MAX_TIMESTAMP, PartitionRead, ReadPurpose, ReadRequest, Reader, TimestampedOffset,
};

/// The most that a read of [`ReadPurpose::Headers`] returns. Each costs a system call.
const HEADERS_MAX: usize = 8;

impl UnifiedLog {
    /// Puts the records and their aborted transactions into `read`.
    pub(in crate::replication) fn fill(
        &self,
        read: &mut PartitionRead,
        log: &Log,
        request: ReadRequest,
        upper_bound: i64,
    ) -> Result<(), LogReadError> {
        let ReadRequest { offset, end_offset, max_bytes, min_one_batch, reader, purpose } = request;
        let mut wanted = LogReadRequest { offset, max_bytes, min_one_batch, upper_bound };
        if end_offset < upper_bound {
            // Finds the last batch by the index, so that no more is copied than is needed.
            let offset = offset.max(end_offset - 1);
            let last = log.read(LogReadRequest {
                offset,
                max_bytes: 0,
                min_one_batch: true,
                upper_bound,
            })?;
            wanted.upper_bound = last.region.map_or(upper_bound, |_| last.next_offset);
        }
        if reader == Reader::Follower
            && matches!(purpose, ReadPurpose::Fetch(_))
            && let Some(records) = log.read_recent(wanted)
        {
            (read.records, read.next_offset) = (records.into(), wanted.upper_bound);
            return Ok(());
        }
        let found = if reader == Reader::Consumer(Isolation::ReadCommitted) {
            let found = log.read_committed(wanted)?;
            let aborted = found.aborted.iter().map(|txn| (txn.producer_id, txn.first_offset));
            read.aborted = Some(aborted.collect());
            found.read
        } else {
            log.read(wanted)?
        };
        read.records = match (found.region.clone(), purpose) {
            // Copying small regions is cheaper than sending from the file, and keeps few files open
            // for a reply with many partitions.
            (Some(region), ReadPurpose::Fetch(_)) if region.length > COPIED_SIZE_MAX => {
                if !found.is_verified {
                    log.cache_region(&region)?;
                }
                Records::File(region)
            }
            (Some(region), ReadPurpose::Headers) => headers(log, region)?.into(),
            // A follower checks what it gets.
            (Some(region), ReadPurpose::Fetch(_)) if reader == Reader::Follower => {
                log.copy_region(&region)?.into()
            }
            (Some(region), ReadPurpose::Fetch(_)) => {
                log.damage().copy_verified(&found, &region)?.into()
            }
            (Some(region), _) => {
                copy_in_order(log, &region, found.first_offset..found.next_offset)?.into()
            }
            (None, _) => Records::default(),
        };
        read.next_offset = found.next_offset;
        Ok(())
    }

    pub(crate) fn suspect_damage_at(&self, offset: i64) {
        self.local().damage().suspect_at(offset);
    }

    pub(crate) fn verify_reads_at(&self, offset: i64) {
        self.local().damage().verify_reads_at(offset);
    }

    /// Readahead makes the next reads look cached, so the miss counts for the whole segment.
    pub(in crate::replication) fn note_cache_miss(&self, offset: i64) {
        if self.local().dir().verifies_cold_reads() {
            self.verify_reads_at(offset);
        }
    }

    /// How long to leave the disk to producers after a read of old records.
    pub(crate) fn pause_after_read(&self, read: &PartitionRead, took: Duration) -> Duration {
        let step = JobStep { took, bytes: read.records.len() as u64 };
        self.local().dir().client_delay().pause_after_read(step, Instant::now())
    }

    /// Where the key index has these hashes. Waits for the disk on the calling thread.
    pub(crate) fn look_up_keys(&self, hashes: &[u64], offsets: Range<i64>) -> Candidates {
        let found = self.local().look_up_keys(hashes, offsets.clone(), IndexShape::default());
        // Afterwards, because of evictions meanwhile. The bucket has no key indexes.
        match self.is_remote(offsets.start) {
            true => {
                Candidates::all(offsets.start..offsets.end.min(self.local().local_start_offset()))
            }
            false => found,
        }
    }

    pub(super) fn find_local(
        &self,
        timestamp: i64,
    ) -> Result<Option<TimestampedOffset>, ErrorCode> {
        let found = self.with_log(|log| match timestamp {
            MAX_TIMESTAMP => log.offset_of_max_timestamp(),
            timestamp => log.offset_for_timestamp(timestamp),
        });
        found.map_err(|error| {
            let partition = &self.topic_partition;
            tracing::error!(%partition, %error, "cannot search by timestamp");
            storage_error_code(&error)
        })
    }

    /// The largest timestamp in the log. It may wait for the disk.
    pub(crate) fn largest_timestamp(&self) -> Option<i64> {
        Some(self.local().offset_of_max_timestamp().ok()??.timestamp)
    }

    /// Estimates the bytes between two offsets. Does not wait for the disk: a segment whose index
    /// is not in the page cache counts whole.
    pub(crate) fn bytes_between(&self, offset: i64, end_offset: i64) -> u64 {
        self.remote_bytes_from(offset)
            + cached_only(|| self.local().bytes_between(offset, end_offset))
    }

    /// Estimates the bytes from `offset` to the local start.
    pub(super) fn remote_bytes_from(&self, offset: i64) -> u64 {
        let Some(pointer) = self.pointer().filter(|pointer| pointer.has_records()) else {
            return 0;
        };
        let offsets = self.remote_offsets();
        let count = u128::try_from(offsets.end - offset.max(offsets.start)).unwrap_or(0);
        let all = u128::from(pointer.end_offset.abs_diff(pointer.start_offset));
        u64::try_from(u128::from(pointer.bytes) * count.min(all) / all).unwrap_or(u64::MAX)
    }
}

/// The broker's own readers check CRCs where it matters, but those do not cover offsets. A wrong
/// one would stay in the bucket for good.
fn copy_in_order(
    log: &Log,
    region: &FileRegion,
    offsets: Range<i64>,
) -> Result<Bytes, StorageError> {
    let bytes = log.copy_region(region)?;
    let end = batches(bytes.clone()).try_fold(offsets.start, |end, batch| {
        let header = batch.ok()?.header;
        (header.base_offset >= end).then(|| header.next_offset())
    });
    if end.is_some_and(|end| end <= offsets.end) {
        return Ok(bytes);
    }
    log.damage().suspect_at(offsets.start);
    let what = format!("the batches from offset {} on are out of order", offsets.start);
    Err(StorageError::Corrupt { path: log.folder().to_owned(), what })
}

fn headers(log: &Log, region: FileRegion) -> Result<Bytes, StorageError> {
    let end = region.position + region.length as u64;
    let mut next = FileRegion { length: BATCH_HEADER_SIZE, ..region };
    let mut headers = Vec::new();
    while next.position < end && headers.len() < HEADERS_MAX * BATCH_HEADER_SIZE {
        let bytes = log.copy_region(&next)?;
        let Ok(header) = BatchHeader::parse(&bytes) else { break };
        headers.extend_from_slice(&bytes);
        next.position += header.size_bytes() as u64;
    }
    Ok(headers.into())
}
