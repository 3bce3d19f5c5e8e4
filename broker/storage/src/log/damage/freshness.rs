//! Decides which reads may come from the disk, and so are verified. The page cache does not say
//! whether a page has been evicted and read again, so only records that this process has appended
//! within the last minutes count as never having left it.

use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use ottla_protocol::record_batch::{BatchHeader, batches};
use ottla_protocol::wire::FileRegion;

use super::LogDamage;
use crate::disk::files::Whereabouts;
use crate::error::StorageError;
use crate::log::reader::LogRead;

#[derive(Debug)]
pub(super) struct Freshness {
    fresh_from: AtomicI64,
    /// The log's end when its records have last aged.
    next_fresh_from: AtomicI64,
}

impl Freshness {
    pub(super) fn new(log_end_offset: i64) -> Self {
        Self { fresh_from: log_end_offset.into(), next_fresh_from: log_end_offset.into() }
    }
}

impl LogDamage<'_> {
    /// Reads that begin before this offset are verified.
    pub(in crate::log) fn verified_before(&self) -> i64 {
        if self.log.dir().verifies_cold_reads() {
            self.log.damage.freshness.fresh_from.load(Ordering::Relaxed)
        } else {
            i64::MIN
        }
    }

    /// To be called every [`FRESH_MS`](crate::limits::FRESH_MS). Also notices a removed or replaced
    /// active segment, whose appends succeed although no start would find them.
    pub(crate) fn age(&self) {
        let (freshness, end) = (&self.log.damage.freshness, self.log.log_end_offset());
        let earlier_end = freshness.next_fresh_from.swap(end, Ordering::Relaxed);
        freshness.fresh_from.store(earlier_end, Ordering::Relaxed);
        let active = self.log.segments.active();
        if end != earlier_end
            && active.file().whereabouts().is_ok_and(|found| found != Whereabouts::InPlace)
        {
            active.suspect();
        }
    }

    /// Copies the region of a read, and verifies it unless the read has. That costs little beside
    /// the copy, and an append may have fetched the last page of fresh records from the disk.
    pub fn copy_verified(
        &self,
        read: &LogRead,
        region: &FileRegion,
    ) -> Result<Bytes, StorageError> {
        let bytes = self.log.copy_region(region)?;
        if read.is_verified || !self.log.dir().verifies_cold_reads() {
            return Ok(bytes);
        }
        let (mut offset, mut size) = (read.first_offset, 0);
        for batch in batches(bytes.clone()).map_while(Result::ok) {
            let header = &batch.header;
            let is_in_place =
                header.base_offset >= offset && header.next_offset() <= read.next_offset;
            if !is_in_place || batch.validate().is_err() || self.has_wrong_epoch(header) {
                break;
            }
            (offset, size) = (header.next_offset(), size + batch.bytes.len());
        }
        if size == bytes.len() {
            return Ok(bytes);
        }
        self.suspect_at(read.segment_base_offset);
        let what = format!("the batches from offset {offset} on are damaged");
        Err(StorageError::Corrupt { path: self.log.folder().to_owned(), what })
    }

    fn has_wrong_epoch(&self, header: &BatchHeader) -> bool {
        let (epoch, offset) = (header.partition_leader_epoch, header.base_offset);
        epoch != -1
            && self.log.leader_epoch_for_offset(offset).is_some_and(|expected| expected != epoch)
            && !self.log.segments.find(offset).is_some_and(|segment| segment.has_own_epochs())
    }
}
