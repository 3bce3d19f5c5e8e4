//! The batches that one replica copies from another for a repair, and how both check them.

use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::record_batch::{BatchHeader, RecordBatch, batches, last_gap_end};

use super::CopySource;
use crate::error::StorageError;
use crate::log::Log;
use crate::log::damage::Obstacle;
use crate::log::losses::is_placeholder;
use crate::log::reader::{self, LogReadRequest, aborted_entries};
use crate::segment::aborted_index::AbortedEntry;
use crate::segment::damage::Extent;

/// The most that is copied at once, unless one batch is larger.
pub(super) const COPY_BYTES: usize = 8 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WantedBatches {
    pub offsets: Range<i64>,
    /// Of the damaged part.
    pub size_bytes: u64,
    /// The log is compacted, so a copy need not have a record for each offset.
    pub may_have_gaps: bool,
    /// The log was opened without these batches, so it may not know their leader epochs.
    pub is_placeholder: bool,
}

/// All that a log has of the wanted offsets before `end_offset`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopiedBatches {
    pub batches: Bytes,
    pub end_offset: i64,
    /// The base offsets of those batches whose transactions were aborted.
    pub aborted: Vec<i64>,
}

#[derive(Debug, thiserror::Error)]
pub enum CopyRefusal {
    #[error("the first of the records is damaged or lost")]
    Damaged,
    #[error("the log does not reach the records")]
    Absent,
    #[error(transparent)]
    Failed(#[from] StorageError),
}

/// Checked batches that replace damage up to `end_offset`.
pub(super) struct Patch {
    pub batches: Vec<RecordBatch>,
    pub end_offset: i64,
}

impl Patch {
    pub(super) fn bytes(&self) -> Vec<u8> {
        self.batches.iter().map(|batch| &batch.bytes[..]).collect::<Vec<_>>().concat()
    }
}

impl Log {
    /// The first of the wanted batches, verified. Damage elsewhere in this log does not matter.
    pub fn copy_for_repair(&self, wanted: &WantedBatches) -> Result<CopiedBatches, CopyRefusal> {
        self.check_usable()?;
        let (segments, offsets) = (self.segments().load_full(), self.offsets());
        let Range { start: offset, end } = wanted.offsets;
        if offset < offsets.start || end > offsets.end {
            return Err(CopyRefusal::Absent);
        }
        let mut lost = self.missing_offsets().into_iter();
        let lost = lost.find(|range| range.first.max(offset) < range.next);
        let upper_bound = lost.map_or(end, |range| range.first.min(end));
        self.verify_reads_at(offset);
        let request =
            LogReadRequest { offset, max_bytes: COPY_BYTES, min_one_batch: true, upper_bound };
        let read = |request| reader::read(&segments, &|| self.certain_epochs(), 0, request);
        let first_only = LogReadRequest { max_bytes: 0, upper_bound: offsets.end, ..request };
        // Without a batch before the bound, the one that crosses it may be a placeholder.
        let found = read(request)
            .and_then(|all| if all.region.is_some() { Ok(all) } else { read(first_only) });
        let found = found.map_err(|error| {
            let mut damage = segments.iter().flat_map(|segment| segment.damage());
            let is_known = damage.any(|known| known.offsets.contains(&offset));
            if is_known { CopyRefusal::Damaged } else { error.into() }
        })?;
        let bytes = found.region.as_ref().map(|region| self.copy_region(region)).transpose()?;
        let mut end_offset =
            bytes.as_ref().map_or(upper_bound, |_| found.next_offset.min(upper_bound));
        let (mut bytes, mut size, mut aborted) = (bytes.unwrap_or_default(), 0, Vec::new());
        let entries = aborted_entries(&segments, offset, end);
        for RecordBatch { header, .. } in batches(bytes.clone()).flatten() {
            if is_placeholder(&header) || header.base_offset >= end_offset {
                end_offset = end_offset.min(header.base_offset);
                break;
            }
            size += header.size_bytes();
            aborted.extend(is_aborted(&header, &entries).then_some(header.base_offset));
        }
        bytes.truncate(size);
        let has_gaps = bytes.is_empty() || last_gap_end(bytes.clone(), offset).is_some();
        let is_same = end_offset == end && size as u64 == wanted.size_bytes;
        if end_offset <= offset || has_gaps && !wanted.may_have_gaps && !is_same {
            return Err(CopyRefusal::Damaged);
        }
        Ok(CopiedBatches { batches: bytes, end_offset, aborted })
    }

    pub(super) fn may_have_gaps(&self) -> bool {
        self.config().cleanup_compact || self.offsets().expired > 0 || self.offsets().cleaned > 0
    }

    /// The first batches for a damaged part. Records before the log's start need no copy.
    pub(super) fn fetch_patch(
        &self,
        damage: &Extent,
        source: CopySource<'_>,
    ) -> Result<Patch, Obstacle> {
        let offsets = damage.offsets.start.max(self.local_start_offset())..damage.offsets.end;
        if offsets.is_empty() {
            return Ok(Patch { batches: Vec::new(), end_offset: offsets.end });
        }
        let mut awaited = self.awaited_offsets().into_iter();
        let wanted = WantedBatches {
            is_placeholder: awaited
                .any(|range| range.first < offsets.end && offsets.start < range.next),
            size_bytes: damage.size_bytes(),
            may_have_gaps: self.may_have_gaps(),
            offsets,
        };
        let copy = source(&wanted)?;
        let is_progress =
            (wanted.offsets.start + 1..=wanted.offsets.end).contains(&copy.end_offset);
        let checked = checked(&copy, damage.offsets.start).filter(|_| is_progress);
        let mut batches = checked.ok_or_else(|| Obstacle {
            is_final: false,
            reason: "the batches of another replica do not fit".to_owned(),
        })?;
        if wanted.may_have_gaps && !wanted.is_placeholder {
            // Compaction has removed these here with their index entry, so they would pass for
            // committed. The entry of an open transaction is yet to come.
            let stable_end = self.last_stable_offset();
            let own =
                aborted_entries(&self.segments().load(), wanted.offsets.start, copy.end_offset);
            batches.retain(|RecordBatch { header, .. }| {
                !copy.aborted.contains(&header.base_offset)
                    || header.base_offset >= stable_end
                    || is_aborted(header, &own)
            });
        }
        Ok(Patch { batches, end_offset: copy.end_offset })
    }
}

/// `None` unless all batches are intact and in order from `offset` on.
fn checked(copy: &CopiedBatches, mut offset: i64) -> Option<Vec<RecordBatch>> {
    let (mut rest, mut all) = (copy.batches.clone(), Vec::new());
    while !rest.is_empty() {
        let batch = RecordBatch::split_from(&mut rest).ok()??;
        batch.validate().ok()?;
        if batch.header.base_offset >= offset && batch.header.next_offset() <= copy.end_offset {
            offset = batch.header.next_offset();
            all.push(batch);
        } else if batch.header.records_count > 0 {
            // Only the empty batch that ends a rewritten segment may span several of this log.
            return None;
        }
    }
    Some(all)
}

fn is_aborted(header: &BatchHeader, entries: &[AbortedEntry]) -> bool {
    header.is_transactional()
        && entries.iter().any(|entry| {
            entry.producer_id == header.producer_id
                && (entry.first_offset..entry.last_offset).contains(&header.base_offset)
        })
}
