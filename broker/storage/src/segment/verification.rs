//! Finds the damaged parts of a segment file. A batch's CRC covers neither its length, its offset
//! nor its leader epoch, so those are compared with its neighbours and with the log's epochs.

use std::io;
use std::ops::Range;

use ottla_protocol::record_batch::BatchHeader;

use super::batch_scan::{BatchScan, SEQUENTIAL_PIECE_BYTES, ScanError, ScannedBatch};
use super::damage::Extent;
use crate::disk::files::ReadAt;
use crate::disk::page_cache;
use crate::formats::leader_epochs::LeaderEpochs;

/// Where the magic byte is in a batch. It rules out most places that are not the start of one.
const MAGIC_POSITION: usize = 16;
const MAGIC: u8 = 2;

#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// In order.
    pub damage: Vec<Extent>,
    /// Neighbouring batches agree on another epoch than the log has for them. That is no damage:
    /// Kafka's epochs can go back, and a log remembers only rising ones.
    pub has_own_epochs: bool,
    /// The file has a bad block, has lost its name, or is not the one that was written.
    pub needs_new_file: bool,
}

/// An intact batch, and the end of the one before it.
struct Accepted {
    batch: ScannedBatch,
    from_offset: i64,
}

/// Reads all of `extent`, and calls `each` for the batches that seem intact.
pub(crate) fn find_damage(
    file: &dyn ReadAt,
    extent: &Extent,
    epochs: &LeaderEpochs,
    each: &mut dyn FnMut(&ScannedBatch),
) -> io::Result<Findings> {
    let (mut findings, mut wrong_epochs) = (Findings::default(), Vec::new());
    let (mut position, mut offset) = (extent.positions.start, extent.offsets.start);
    let scan_from = |position| BatchScan::new(file, position, extent.positions.end, 0);
    let (mut scan, mut last) = (scan_from(position), None::<Accepted>);
    while position < extent.positions.end {
        let is_in_place = |batch: &ScannedBatch| is_within(batch, &(offset..extent.offsets.end));
        let Some(batch) = next_intact(&mut scan)?.filter(is_in_place) else {
            let rest = Extent {
                positions: position..extent.positions.end,
                offsets: offset..extent.offsets.end,
            };
            let damage = damage_at_start(file, &rest, last.take())?;
            // The next batch's offset is in doubt until the one behind it agrees.
            (position, offset) = (damage.positions.end, damage.offsets.start);
            findings.damage.push(damage);
            scan = scan_from(position);
            continue;
        };
        let header = &batch.header;
        if has_wrong_epoch(header, epochs) {
            findings.has_own_epochs |= last.as_ref().is_some_and(|last| {
                last.batch.header.partition_leader_epoch == header.partition_leader_epoch
                    && has_wrong_epoch(&last.batch.header, epochs)
            });
            wrong_epochs.extend((!findings.has_own_epochs).then(|| batch.extent()));
        }
        each(&batch);
        last = Some(Accepted { batch, from_offset: offset });
        (position, offset) = (batch.end(), header.next_offset());
    }
    findings.damage.dedup_by(|later, earlier| {
        let touches = later.positions.start <= earlier.positions.end;
        if touches {
            (earlier.positions.end, earlier.offsets.end) = (later.positions.end, later.offsets.end);
        }
        touches
    });
    if !findings.has_own_epochs {
        let is_found = |at| findings.damage.iter().any(|found| found.positions.contains(&at));
        wrong_epochs.retain(|batch| !is_found(batch.positions.start));
        findings.damage.append(&mut wrong_epochs);
        findings.damage.sort_by_key(|found| found.positions.start);
    }
    Ok(findings)
}

/// How far the damage reaches with which `rest` begins. If the batch before follows a gap, it may
/// belong to the damage: an offset that has become too high shows only in what comes next.
fn damage_at_start(file: &dyn ReadAt, rest: &Extent, last: Option<Accepted>) -> io::Result<Extent> {
    let doubtful = last.filter(|last| last.batch.header.base_offset > last.from_offset);
    let lowest = doubtful.as_ref().map_or(rest.offsets.start, |last| last.from_offset);
    let (Range { start, end }, later) = (rest.positions.clone(), lowest + 1..rest.offsets.end);
    let claimed = valid(BatchScan::new(file, start, end, 0).next_batch())?;
    // The batch's own length first, since a record's value may look like a batch.
    let behind = claimed.map(|claimed| intact_at(file, claimed.end(), end)).transpose()?.flatten();
    let next = match behind.filter(|batch| is_within(batch, &later)) {
        None if claimed.is_some_and(|claimed| claimed.end() == end) => None,
        None => find_intact(file, start + 1..end, later)?,
        found => found,
    };
    let mut damage = rest.clone();
    if let Some(next) = next {
        (damage.positions.end, damage.offsets.end) = (next.position, next.header.base_offset);
    }
    let overlaps = damage.offsets.is_empty()
        || claimed.is_some_and(|claimed| claimed.header.base_offset < rest.offsets.start);
    if let Some(last) = doubtful.filter(|_| overlaps) {
        (damage.positions.start, damage.offsets.start) = (last.batch.position, last.from_offset);
    }
    Ok(damage)
}

/// Fails at the first batch of `extent` that is not intact.
pub(crate) fn verify(
    file: &dyn ReadAt,
    extent: &Extent,
    epochs: &LeaderEpochs,
) -> Result<(), ScanError> {
    let Range { start, end } = extent.positions;
    let scan = BatchScan::new(file, start, end, page_cache::PIECE_BYTES);
    let mut scan = scan.in_order(extent.offsets.clone());
    while let Some(batch) = scan.next_batch()? {
        if has_wrong_epoch(&batch.header, epochs) || !scan.has_right_crc(&batch)? {
            return Err(ScanError::damaged(batch.position, &batch.extent().offsets));
        }
    }
    Ok(())
}

/// Batches that were converted from old formats have the epoch -1.
fn has_wrong_epoch(header: &BatchHeader, epochs: &LeaderEpochs) -> bool {
    let expected = epochs.epoch_for_offset(header.base_offset);
    header.partition_leader_epoch != -1
        && expected.is_some_and(|expected| expected != header.partition_leader_epoch)
}

fn is_within(batch: &ScannedBatch, offsets: &Range<i64>) -> bool {
    batch.header.base_offset >= offsets.start && batch.header.next_offset() <= offsets.end
}

/// Searches a part of a file, which may begin inside a batch, for the first batch with a valid CRC
/// and an offset in `offsets`.
pub(crate) fn find_intact(
    file: &dyn ReadAt,
    range: Range<u64>,
    offsets: Range<i64>,
) -> io::Result<Option<ScannedBatch>> {
    // A segment cannot hold higher offsets, and few other bytes look like one in this range.
    let last = offsets.start.saturating_add(i64::from(i32::MAX)).min(offsets.end);
    let offsets = offsets.start..last;
    let mut piece = vec![0; SEQUENTIAL_PIECE_BYTES];
    let mut position = range.start;
    while position < range.end {
        let count = file.read_at(&mut piece, position)?;
        let bytes = piece.get(..count).unwrap_or_default();
        for (at, window) in (0_u64..).zip(bytes.windows(MAGIC_POSITION + 1)) {
            if window.last() != Some(&MAGIC) {
                continue;
            }
            let base_offset = window.first_chunk().copied().map_or(-1, i64::from_be_bytes);
            if offsets.contains(&base_offset)
                && let Some(batch) = intact_at(file, position + at, range.end)?
            {
                return Ok(Some(batch));
            }
        }
        if count <= MAGIC_POSITION {
            break;
        }
        // The next piece begins with the bytes that had no whole window in this one.
        position += (count - MAGIC_POSITION) as u64;
    }
    Ok(None)
}

fn intact_at(file: &dyn ReadAt, position: u64, end: u64) -> io::Result<Option<ScannedBatch>> {
    next_intact(&mut BatchScan::new(file, position, end, 0))
}

fn next_intact(scan: &mut BatchScan<'_>) -> io::Result<Option<ScannedBatch>> {
    let Some(batch) = valid(scan.next_batch())? else { return Ok(None) };
    match scan.has_right_crc(&batch) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        checked => Ok(checked?.then_some(batch)),
    }
}

fn valid(scanned: Result<Option<ScannedBatch>, ScanError>) -> io::Result<Option<ScannedBatch>> {
    match scanned {
        Ok(batch) => Ok(batch),
        Err(ScanError::Invalid { .. }) => Ok(None),
        Err(ScanError::Io(error)) => Err(error),
    }
}
