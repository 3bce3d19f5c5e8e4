//! Closed segments before the recovery point: their batches are on disk, so they are read only if
//! their files may have changed since. Then all of their indexes are rebuilt.

use std::sync::Arc;

use tracing::info;

use super::super::error::StorageError;
use super::super::segment::{Segment, segment_file};
use super::{Recovery, unless_full};
use crate::log::producers::SnapshotFiles;
use crate::segment::aborted_index::AbortedIndex;
use crate::segment::batch_scan::{
    BatchScan, LOOKUP_PIECE_BYTES, SEQUENTIAL_PIECE_BYTES, ScanError,
};

impl Recovery<'_> {
    /// Uses the segments before the recovery point as they are. Returns the number of the first
    /// other one.
    pub(super) fn adopt_checked(
        &self,
        segments: &[Arc<Segment>],
        snapshots: &mut SnapshotFiles,
    ) -> Result<usize, StorageError> {
        for (number, segment) in segments.iter().enumerate() {
            let Some(next) = segments.get(number + 1) else {
                return Ok(number);
            };
            let end_offset = next.base_offset();
            if !self.options.was_clean && end_offset > self.options.recovery_point {
                return Ok(number);
            }
            segment.adopt(end_offset).map_err(segment.error("open"))?;
            // A segment that ends at the recovery point may have been active at that checkpoint.
            // Then its batches were on disk, but not its indexes.
            let was_active = !self.options.was_clean && end_offset == self.options.recovery_point;
            if was_active || !self.is_unchanged(segment, next)? {
                info!(file = %segment.file().path().display(), "rebuilding the indexes");
                self.verify(segment, next)?;
                let before = segments.get(..number).unwrap_or_default();
                self.rebuild_aborted(segment, before, snapshots)?;
                self.rebuild_indexes(segment, end_offset)?;
            }
        }
        Ok(segments.len())
    }

    /// Whether a closed segment and its indexes can be used unread.
    fn is_unchanged(&self, segment: &Segment, next: &Segment) -> Result<bool, StorageError> {
        let end_offset = next.base_offset();
        match self.expected {
            Some(expected) => Ok(expected.end_if_unchanged(segment) == Some(end_offset)),
            None if segment.state().read().aborted.is_damaged() => Ok(false),
            None => Ok(self.has_sane_indexes(segment, end_offset)?
                && (self.options.may_be_kafkas || end_of_batches(segment)? == Some(end_offset))),
        }
    }

    /// Reads all batches of a closed segment.
    ///
    /// # Errors
    /// `Corrupt` if any is damaged or missing. The caller then repairs the whole log.
    fn verify(&self, segment: &Segment, next: &Segment) -> Result<(), StorageError> {
        let next_base = next.base_offset();
        let corrupt = |what| StorageError::Corrupt { path: segment.file().path().to_owned(), what };
        let mut scan = BatchScan::new(segment.file(), 0, segment.size(), SEQUENTIAL_PIECE_BYTES);
        let invalid = |error: ScanError| error.into_storage_error(segment.file());
        let mut end_offset = segment.base_offset();
        while let Some(batch) = scan.next_batch().map_err(invalid)? {
            let is_in_place =
                batch.header.base_offset >= end_offset && batch.header.next_offset() <= next_base;
            if !is_in_place || !scan.has_right_crc(&batch).map_err(segment.error("read"))? {
                return Err(corrupt(format!("the batch at byte {} is invalid", batch.position)));
            }
            end_offset = batch.header.next_offset();
        }
        if self.lacks_end(segment, end_offset, next, true)? {
            return Err(corrupt(format!("the records from offset {end_offset} on are missing")));
        }
        Ok(())
    }

    /// Whether a closed segment's indexes are plausible.
    fn has_sane_indexes(&self, segment: &Segment, end_offset: i64) -> Result<bool, StorageError> {
        let (size, has_offsets, has_times) = {
            let state = segment.state().read();
            let is_sane = state
                .offset_index
                .is_sane(state.size)
                .and_then(|is_sane| Ok(is_sane && state.time_index.is_sane(end_offset)?));
            if !is_sane.map_err(segment.error("read the indexes of"))? {
                return Ok(false);
            }
            (state.size, state.offset_index.count() > 0, state.time_index.count() > 0)
        };
        if has_offsets && has_times {
            return Ok(true);
        }
        // An empty index is right only if there was nothing to index.
        let interval = u64::from(self.config.index_interval_bytes);
        let mut scan = BatchScan::new(segment.file(), 0, size, LOOKUP_PIECE_BYTES);
        let invalid = |error: ScanError| error.into_storage_error(segment.file());
        while let Some(batch) = scan.next_batch().map_err(invalid)? {
            let lacks_offset = !has_offsets && batch.position > interval;
            let has_record = batch.header.records_count > 0;
            let lacks_time = !has_times && has_record && batch.header.max_timestamp >= 0;
            if lacks_offset || lacks_time {
                return Ok(false);
            }
            if has_times && batch.position > interval {
                break;
            }
        }
        Ok(true)
    }

    /// Rebuilds `.txnindex` from the batches.
    fn rebuild_aborted(
        &self,
        segment: &Segment,
        before: &[Arc<Segment>],
        snapshots: &mut SnapshotFiles,
    ) -> Result<(), StorageError> {
        let mut producers = snapshots.replay(before, segment.base_offset())?;
        if !before.is_empty() && !snapshots.contains(segment.base_offset()) {
            // Otherwise the next segment would replay the same batches again.
            unless_full(snapshots.write(segment.base_offset(), producers.producers()))?;
        }
        self.reset_aborted(segment)?;
        let mut scan = BatchScan::new(segment.file(), 0, segment.size(), SEQUENTIAL_PIECE_BYTES);
        let invalid = |error: ScanError| error.into_storage_error(segment.file());
        while let Some(batch) = scan.next_batch().map_err(invalid)? {
            if let Some(entry) = producers.append_scanned(segment, &batch)? {
                segment.append_aborted(entry).map_err(segment.error("index"))?;
            }
        }
        Ok(())
    }

    pub(super) fn reset_aborted(&self, segment: &Segment) -> Result<(), StorageError> {
        let path = segment_file(self.folder, segment.base_offset(), ".txnindex");
        let aborted = AbortedIndex::create(&self.file_system, &path);
        segment.state().write().aborted = aborted.map_err(StorageError::io("reset", &path))?;
        Ok(())
    }

    fn rebuild_indexes(&self, segment: &Segment, end_offset: i64) -> Result<(), StorageError> {
        // An adopted segment counts as synced: without this, `sync_indexes` would do nothing.
        segment.activate().map_err(segment.error("load the indexes of"))?;
        {
            let mut state = segment.state().write();
            let size = state.size;
            state.reset(segment.base_offset()).map_err(segment.error("reset the indexes of"))?;
            let mut scan = BatchScan::new(segment.file(), 0, size, SEQUENTIAL_PIECE_BYTES);
            let invalid = |error: ScanError| error.into_storage_error(segment.file());
            while let Some(batch) = scan.next_batch().map_err(invalid)? {
                let interval = self.config.index_interval_bytes;
                let added = state.add_batch(&batch.header, batch.position, interval);
                added.map_err(segment.error("index"))?;
            }
            // Compaction may have left a gap after the last batch.
            state.end_offset = end_offset;
        }
        let written = segment.seal().and_then(|()| segment.sync_indexes());
        unless_full(written.map_err(segment.error("index")))
    }
}

/// The offset behind a segment's last batch, found through its index; `None` if that fails.
fn end_of_batches(segment: &Segment) -> Result<Option<i64>, StorageError> {
    let last = segment.state().read().offset_index.last();
    let position = last.map_err(segment.error("read the index of"))?.map_or(0, |it| it.position);
    let mut scan =
        BatchScan::new(segment.file(), position.into(), segment.size(), LOOKUP_PIECE_BYTES);
    let mut end_offset = segment.base_offset();
    loop {
        match scan.next_batch() {
            Ok(Some(batch)) => end_offset = batch.header.next_offset(),
            Ok(None) => return Ok(Some(end_offset)),
            Err(ScanError::Invalid { .. }) => return Ok(None),
            Err(ScanError::Io(source)) => return Err(segment.error("read")(source)),
        }
    }
}
