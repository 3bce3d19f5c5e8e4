//! The batches that one replica copies from another for a repair, and how both check them.

use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::record_batch::{BatchHeader, RecordBatch, batches};

use super::CopySource;
use crate::error::StorageError;
use crate::log::Log;
use crate::log::damage::Obstacle;
use crate::log::placeholders::{is_placeholder, placeholder};
use crate::log::reader::{self, LogReadRequest, Verifying, aborted_entries};
use crate::segment::aborted_index::AbortedEntry;
use crate::segment::damage::Extent;

/// The most that is copied at once, unless one batch is larger.
pub(super) const COPY_BYTES: usize = 8 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WantedBatches {
    pub offsets: Range<i64>,
    /// Of the damaged part.
    pub size_bytes: u64,
    /// Compaction may have removed transactions before this offset without a trace, so the other
    /// replica has to know whether they were aborted.
    pub decided_offset: i64,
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
    #[error("the records before offset {end_offset} are damaged or lost")]
    Damaged { end_offset: i64 },
    #[error("the outcome of a transaction is not known yet")]
    Undecided,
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

/// The first of the wanted batches, verified. Damage elsewhere in this log does not matter.
pub fn copy_for_repair(log: &Log, wanted: &WantedBatches) -> Result<CopiedBatches, CopyRefusal> {
    log.check_usable()?;
    let (segments, offsets) = (log.segments().load_full(), log.offsets());
    let Range { start: offset, end } = wanted.offsets;
    if offset < offsets.start || end > offsets.end {
        return Err(CopyRefusal::Absent);
    }
    let mut lost = log.damage().missing_offsets().into_iter();
    let lost = lost.find(|range| range.first.max(offset) < range.next);
    let upper_bound = lost.map_or(end, |range| range.first.min(end));
    if let Some(lost) = lost.filter(|range| range.first <= offset) {
        return Err(CopyRefusal::Damaged { end_offset: lost.next });
    }
    let stable_end = if log.damage().is_awaiting_repair() { 0 } else { log.last_stable_offset() };
    let request =
        LogReadRequest { offset, max_bytes: COPY_BYTES, min_one_batch: true, upper_bound };
    let verifying = Verifying { before: i64::MAX, epochs: &|| log.epochs().epochs() };
    let read = |request| reader::read(&segments, verifying, request);
    let first_only = LogReadRequest { max_bytes: 0, upper_bound: offsets.end, ..request };
    // Without a batch before the bound, the one that crosses it may be a placeholder.
    let found =
        read(request).and_then(|all| if all.region.is_some() { Ok(all) } else { read(first_only) });
    let found = found.map_err(|error| {
        let mut damage = segments.iter().flat_map(|segment| segment.damage());
        let known = damage.find(|known| known.offsets.contains(&offset));
        known.map_or(error.into(), |known| CopyRefusal::Damaged { end_offset: known.offsets.end })
    })?;
    let bytes = found.region.as_ref().map(|region| log.copy_region(region)).transpose()?;
    let mut end_offset = bytes.as_ref().map_or(upper_bound, |_| found.next_offset.min(upper_bound));
    let (mut bytes, mut size, mut aborted) = (bytes.unwrap_or_default(), 0, Vec::new());
    let (entries, mut is_undecided) = (aborted_entries(&segments, offset, end), false);
    for RecordBatch { header, .. } in batches(bytes.clone()).flatten() {
        if is_placeholder(&header) && header.base_offset <= offset {
            return Err(CopyRefusal::Damaged { end_offset: header.next_offset() });
        }
        if is_placeholder(&header) || header.base_offset >= end_offset {
            end_offset = end_offset.min(header.base_offset);
            break;
        }
        size += header.size_bytes();
        is_undecided |= header.is_transactional()
            && (stable_end..wanted.decided_offset).contains(&header.base_offset);
        aborted.extend(is_aborted(&header, &entries).then_some(header.base_offset));
    }
    bytes.truncate(size);
    let is_same = end_offset == end && size as u64 == wanted.size_bytes;
    if is_undecided && !is_same {
        return Err(CopyRefusal::Undecided);
    }
    Ok(CopiedBatches { batches: bytes, end_offset, aborted })
}

pub(super) fn may_have_gaps(log: &Log) -> bool {
    log.config().cleanup_compact || log.offsets().expired > 0 || log.offsets().cleaned > 0
}

/// The placeholder for the first of these offsets, if they were given up.
fn given_up(log: &Log, offsets: &Range<i64>) -> Option<Patch> {
    let mut lost =
        log.damage().missing_offsets().into_iter().filter(|lost| lost.first == offsets.start);
    let lost = lost.find(|lost| (lost.first + 1..=offsets.end).contains(&lost.next))?;
    let batch = placeholder(lost, &log.epochs().epochs()).and_then(RecordBatch::parse_one);
    Some(Patch { batches: vec![batch.ok()?], end_offset: lost.next })
}

/// The first batches for a damaged part. Records before the log's start need no copy, and
/// those that were given up get a placeholder.
pub(super) fn fetch_patch(
    log: &Log,
    damage: &Extent,
    source: CopySource<'_>,
) -> Result<Patch, Obstacle> {
    let offsets = damage.offsets.start.max(log.local_start_offset())..damage.offsets.end;
    if offsets.is_empty() {
        return Ok(Patch { batches: Vec::new(), end_offset: offsets.end });
    }
    let mut awaited = log.damage().awaited_offsets().into_iter();
    let is_placeholder =
        awaited.any(|range| range.first < offsets.end && offsets.start < range.next);
    // After a placeholder, the aborted transactions are worked out from the batches again.
    let decided_offset =
        if may_have_gaps(log) && !is_placeholder { log.last_stable_offset() } else { 0 };
    let (Range { start, end }, size_bytes) = (offsets.clone(), damage.size_bytes());
    let copy = match source(&WantedBatches { offsets, size_bytes, decided_offset }) {
        Err(obstacle) if obstacle.lost_until.is_some() => {
            return given_up(log, &damage.offsets).ok_or(obstacle);
        }
        copied => copied?,
    };
    // The empty batch that ends a rewritten segment has the last offset of a removed batch.
    let next = log.segments().find(end).and_then(|segment| segment.find_batch(end).ok()?);
    let removed_end = next.filter(|next| next.header.records_count == 0).map(|_| end + 1);
    let checked = checked(&copy, damage.offsets.start, removed_end);
    let checked = checked.filter(|_| (start + 1..=end).contains(&copy.end_offset));
    let mut batches =
        checked.ok_or_else(|| Obstacle::temporary("another replica's batches do not fit"))?;
    // Compaction may have removed aborted batches here with their index entry, without which
    // they would pass for committed.
    let own = aborted_entries(&log.segments().load(), start, end);
    batches.retain(|RecordBatch { header, .. }| {
        header.base_offset >= decided_offset
            || !copy.aborted.contains(&header.base_offset)
            || is_aborted(header, &own)
    });
    Ok(Patch { batches, end_offset: copy.end_offset })
}

/// `None` unless all batches are intact and in order from `offset` on. One that ends at
/// `removed_end` is left out.
fn checked(
    copy: &CopiedBatches,
    mut offset: i64,
    removed_end: Option<i64>,
) -> Option<Vec<RecordBatch>> {
    let (mut rest, mut all) = (copy.batches.clone(), Vec::new());
    while !rest.is_empty() {
        let batch = RecordBatch::split_from(&mut rest).ok()??;
        batch.validate().ok()?;
        if batch.header.base_offset >= offset && batch.header.next_offset() <= copy.end_offset {
            offset = batch.header.next_offset();
            all.push(batch);
        } else if Some(batch.header.next_offset()) != removed_end {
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
