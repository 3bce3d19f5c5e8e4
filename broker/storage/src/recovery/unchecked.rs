//! The segments behind the recovery point: their batches may be incomplete after a crash. All of
//! them are read, and the log is cut where they stop being valid.

use std::sync::Arc;

use ottla_protocol::record_batch::BatchHeader;
use tracing::warn;

use super::super::error::StorageError;
use super::super::segment::Segment;
use super::damage::Failure;
use super::{Recovery, unless_full};
use crate::disk::files::Syncing;
use crate::formats::checkpoints::OffsetRange;
use crate::formats::leader_epochs::LeaderEpochs;
use crate::log::placeholders::is_placeholder;
use crate::log::producers::{ProducerState, SnapshotFiles};
use crate::segment::batch_scan::{BatchScan, SEQUENTIAL_PIECE_BYTES, ScanError, ScannedBatch};

impl Recovery<'_> {
    /// Reads the segments from number `first` on, unless a clean stop left them. Returns the
    /// producers as of the log's end.
    pub(super) fn read_unchecked(
        &self,
        segments: &mut Vec<Arc<Segment>>,
        first: usize,
        snapshots: &mut SnapshotFiles,
        epochs: &mut LeaderEpochs,
    ) -> Result<ProducerState, StorageError> {
        let Some(first_segment) = segments.get(first).cloned() else {
            return Ok(ProducerState::default());
        };
        let resumed = self.options.was_clean && self.try_resume(&first_segment)?;
        let known_end = match resumed {
            true => first_segment.end_offset(),
            false => first_segment.base_offset(),
        };
        if !resumed && (self.options.was_clean || self.options.is_distrusting) {
            self.evidence.borrow_mut().note_snapshots(snapshots)?;
        }
        // Later snapshots may describe batches that are about to be cut.
        snapshots.remove_if(|offset| offset > known_end)?;
        let replayed =
            if resumed { segments.as_slice() } else { segments.get(..first).unwrap_or(&[]) };
        let mut producers = snapshots.replay(replayed, known_end)?;
        let mut number = if resumed { segments.len() } else { first };
        while let Some(segment) = segments.get(number).cloned() {
            if number > first {
                unless_full(snapshots.write(segment.base_offset(), producers.producers()))?;
            }
            let later = segments.get(number + 1..).unwrap_or_default();
            let failure = self.rescan(&segment, later, &mut producers, epochs)?;
            let (is_cut, mut knows_epochs) = (failure.is_some(), false);
            // Whether missing bytes were once complete. If so, this is damage: what follows is
            // kept, and `fill` puts an empty batch in the gap. If not, the log ends here.
            let mut was_whole = self.options.is_same_boot
                || segment.end_offset() < self.whole_until()
                || self.may_be_synced();
            if let Some(failure) = failure {
                let damage = self.assess(&segment, &failure, later)?;
                was_whole = damage.was_whole;
                if was_whole && let Some(next) = damage.next {
                    let repaired = self.repair(&segment, failure.position, &next, epochs)?;
                    segments.splice(number..=number, [repaired]);
                    // The repaired segment is read again from its beginning.
                    let before = segments.get(..number).unwrap_or_default();
                    producers = snapshots.replay(before, segment.base_offset())?;
                    continue;
                }
                if was_whole && let Some(next) = later.first() {
                    let length = segment.file().length().map_err(segment.error("read"))?;
                    let next = first_header(next);
                    knows_epochs =
                        self.find_lost_epochs(&segment, failure.position..length, &next, epochs);
                }
                self.cut(&segment, failure.position, segment.end_offset())?;
            }
            if self.options.syncing == Syncing::Each {
                segment.file().sync_data().map_err(segment.error("flush"))?;
            }
            number += 1;
            let Some(next) = segments.get(number).cloned() else {
                if is_cut && was_whole {
                    self.fill(&segment, self.options.recovery_point, epochs)?;
                }
                break;
            };
            let lost = OffsetRange { first: segment.end_offset(), next: next.base_offset() };
            if !is_cut && !self.lacks_end(&segment, lost.first, &next, self.may_be_synced())? {
                unless_full(segment.seal().map_err(segment.error("close the indexes of")))?;
            } else if was_whole && lost.first <= lost.next {
                if !is_cut {
                    knows_epochs =
                        self.find_lost_epochs(&segment, 0..0, &first_header(&next), epochs);
                }
                self.fill_before(&segment, &next, knows_epochs, epochs)?;
            } else {
                self.end_log_at(&segment, segments.get(number..).unwrap_or_default())?;
                segments.truncate(number);
            }
        }
        if !resumed && self.options.syncing == Syncing::Each {
            self.file_system
                .sync_folder(self.folder)
                .map_err(StorageError::io("flush", self.folder))?;
        }
        Ok(producers)
    }

    /// Whether the segments that are read may all have been on disk. Otherwise they lie behind the
    /// recovery point, where compaction leaves no gaps.
    fn may_be_synced(&self) -> bool {
        self.options.was_clean || self.options.recovery_point_is_lost
    }

    /// Closes a segment that has lost its end, with a placeholder up to the next one.
    fn fill_before(
        &self,
        segment: &Segment,
        next: &Segment,
        knows_epochs: bool,
        epochs: &LeaderEpochs,
    ) -> Result<(), StorageError> {
        let lost = OffsetRange { first: segment.end_offset(), next: next.base_offset() };
        // Retention goes by the file's time if a segment has no records.
        let newest_ms = segment.written_ms().min(next.written_ms());
        self.fill(segment, lost.next, epochs)?;
        let _ = self.file_system.set_modified_ms(segment.file().path(), newest_ms);
        if segment.end_offset() == lost.next {
            self.note_repairable(lost, knows_epochs)?;
        }
        unless_full(segment.seal().map_err(segment.error("close the indexes of")))
    }

    /// Continues the newest segment as a clean stop left it. Returns `false` if it is not so.
    fn try_resume(&self, segment: &Segment) -> Result<bool, StorageError> {
        let expected_end = self.expected.map(|expected| expected.end_if_unchanged(segment));
        if expected_end == Some(None) {
            return Ok(false);
        }
        let length = segment.file().length().map_err(segment.error("read"))?;
        let is_sane = {
            let state = segment.state().read();
            // Batches that the offset index lacks are found by reading on from its last entry. That
            // does not work for the time index. A clean stop leaves it an entry, so without one the
            // indexes were removed, and `.txnindex` perhaps with them.
            let has_times = state.time_index.count() > 0 || length == 0 || self.expected.is_some();
            let is_sane = state.offset_index.is_sane(length).and_then(|is_sane| {
                Ok(is_sane && has_times && state.time_index.is_sane(i64::MAX)?)
            });
            is_sane.map_err(segment.error("read the indexes of"))?
        };
        if !is_sane || segment.state().read().aborted.is_damaged() {
            return Ok(false);
        }
        match segment.resume(self.config.index_interval_bytes) {
            // No CRC covers the last batch's offset.
            Ok(()) => Ok(expected_end.flatten().is_none_or(|end| end == segment.end_offset())),
            Err(error @ StorageError::Io { .. }) => Err(error),
            Err(error) => {
                warn!(%error, "the newest segment is not as a clean stop leaves it");
                Ok(false)
            }
        }
    }

    /// Reads a segment from its beginning, rebuilds its indexes, and checks the CRCs. Returns
    /// where it stops being valid, if it does.
    fn rescan(
        &self,
        segment: &Segment,
        later: &[Arc<Segment>],
        producers: &mut ProducerState,
        epochs: &mut LeaderEpochs,
    ) -> Result<Option<Failure>, StorageError> {
        if !self.options.was_clean {
            // The last run may have ended because a flush failed. Data that did not reach the disk
            // is then still in the page cache, and would pass for safe. A file system that needs
            // room for this copies on write, and does not keep such data.
            unless_full(segment.file().reconcile_cache().map_err(segment.error("refresh")))?;
        }
        let length = segment.file().length().map_err(segment.error("read"))?;
        {
            let mut state = segment.state().write();
            state.reset(segment.base_offset()).map_err(segment.error("reset the indexes of"))?;
        }
        self.reset_aborted(segment)?;
        let mut scan = BatchScan::new(segment.file(), 0, length, SEQUENTIAL_PIECE_BYTES);
        let next_base = later.first().map(|next| next.base_offset());
        // Compaction never reaches the newest segment. That has gaps only as a copy of compacted
        // ones, which its own batches must show.
        let mut allows_gaps = self.is_compacted.get() && next_base.is_some();
        loop {
            match self.next_checked(&mut scan, segment, next_base) {
                Ok(None) => return Ok(None),
                Err(ScanError::Io(source)) => return Err(segment.error("read")(source)),
                Err(ScanError::Invalid { position, what }) => {
                    return Ok(Some(Failure { position, what }));
                }
                Ok(Some(batch)) => {
                    self.note_epoch(epochs, segment, &batch, later);
                    self.add(segment, &batch, &mut allows_gaps, producers)?;
                }
            }
        }
    }

    fn next_checked(
        &self,
        scan: &mut BatchScan<'_>,
        segment: &Segment,
        next_base: Option<i64>,
    ) -> Result<Option<ScannedBatch>, ScanError> {
        let Some(batch) = scan.next_batch()? else { return Ok(None) };
        let position = batch.position;
        let invalid = |what: String| Err(ScanError::Invalid { position, what });
        let (end_offset, can_hold) = {
            let state = segment.state().read();
            (state.end_offset, state.offset_index.can_hold(batch.header.last_offset()))
        };
        // As in a file that has the name of an earlier one. A repair that splits a placeholder
        // creates the next segment first.
        let is_misplaced = next_base.is_some_and(|base| base < batch.header.next_offset())
            && (batch.header.base_offset > end_offset || is_placeholder(&batch.header));
        if batch.header.base_offset < end_offset
            || !can_hold
            || is_misplaced
            || self.has_raised_offset(segment, &batch, next_base)?
        {
            return invalid(format!(
                "a record batch of offset {} follows offset {}",
                batch.header.base_offset,
                end_offset - 1
            ));
        }
        if !scan.has_right_crc(&batch)? {
            return invalid(format!("the CRC of the batch of offset {}", batch.header.base_offset));
        }
        Ok(Some(batch))
    }

    /// The CRC does not cover a batch's offset. One that has become too high looks like a gap that
    /// compaction left, but overlaps what follows.
    fn has_raised_offset(
        &self,
        segment: &Segment,
        batch: &ScannedBatch,
        next_base: Option<i64>,
    ) -> Result<bool, ScanError> {
        let (gap, next_offset) =
            (batch.header.base_offset - segment.end_offset(), batch.header.next_offset());
        if gap == 0 {
            return Ok(false);
        }
        let (file, length) = (segment.file(), segment.file().length()?);
        let following = match BatchScan::new(file, batch.end(), length, 0).next_batch() {
            Ok(Some(following)) => Some(following.header.base_offset),
            Ok(None) => next_base,
            Err(ScanError::Invalid { .. }) => None,
            Err(error) => return Err(error),
        };
        Ok(match following {
            Some(following) => (next_offset - gap..next_offset).contains(&following),
            None if self.is_deleted_before(batch.header.base_offset) => false,
            None => next_offset - gap == self.whole_until(),
        })
    }

    fn add(
        &self,
        segment: &Segment,
        batch: &ScannedBatch,
        allows_gaps: &mut bool,
        producers: &mut ProducerState,
    ) -> Result<(), StorageError> {
        let (header, end_offset) = (&batch.header, segment.end_offset());
        if self.has_lost_ranges.get() && is_placeholder(header) {
            self.note_missing(OffsetRange {
                first: header.base_offset,
                next: header.next_offset(),
            })?;
        }
        let has_gap =
            header.base_offset > end_offset && !self.is_deleted_before(header.base_offset);
        let is_thinned =
            header.records_count <= header.last_offset_delta && !is_placeholder(header);
        let is_explained = *allows_gaps || is_thinned;
        *allows_gaps = is_explained || has_gap;
        self.is_compacted.update(|is_compacted| is_compacted || *allows_gaps);
        let is_unconfirmed = has_gap && !is_explained && header.next_offset() > self.whole_until();
        self.last_gap.set(is_unconfirmed.then_some(end_offset));
        let aborted = producers.append_scanned(segment, batch)?;
        let interval = self.config.index_interval_bytes;
        let added = segment.state().write().add_batch(&batch.header, batch.position, interval);
        added.map_err(segment.error("index"))?;
        match aborted {
            Some(entry) => segment.append_aborted(entry).map_err(segment.error("index")),
            None => Ok(()),
        }
    }
}

/// Of a segment without a valid one, only the offset is known, and any epoch is possible.
fn first_header(segment: &Segment) -> BatchHeader {
    let first = BatchScan::new(segment.file(), 0, u64::MAX, 0).next_batch().ok().flatten();
    let partition_leader_epoch =
        first.map_or(i32::MAX, |first| first.header.partition_leader_epoch);
    BatchHeader { base_offset: segment.base_offset(), partition_leader_epoch, ..Default::default() }
}
