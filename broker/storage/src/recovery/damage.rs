//! Repairs a damaged log: recovery keeps everything that is intact, never assigns an offset twice,
//! and records which offsets are missing.
//!
//! An empty batch, as compaction leaves them, takes the place of missing records, so that readers
//! skip them. Bytes that are taken out of the log are kept beside it (see
//! [`kept_files`](crate::segment::kept_files)).

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::record_batch::{BatchError, BatchHeader};
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use tracing::{error, warn};

use super::super::error::StorageError;
use super::super::segment::{Segment, segment_file};
use super::Recovery;
use crate::dir::inventory::KnownSegment;
use crate::disk::files::DataFile;
use crate::formats::checkpoints::{OffsetRange, write_missing_offsets};
use crate::formats::leader_epochs::LeaderEpochs;
use crate::segment::batch_scan::{BatchScan, SEQUENTIAL_PIECE_BYTES, ScanError, ScannedBatch};
use crate::segment::kept_files::{copy, keep_damaged, keep_segment};

/// Where the magic byte is in a batch. It rules out most places that are not the start of one.
const MAGIC_POSITION: usize = 16;
const MAGIC: u8 = 2;

/// Where a segment stops being valid.
#[derive(Debug)]
pub(super) struct Failure {
    pub position: u64,
    pub what: String,
}

#[derive(Debug)]
pub(super) struct Damage {
    /// The next intact batch in the same file.
    pub next: Option<ScannedBatch>,
    /// The bytes were complete once, so this is not an incomplete write.
    pub was_whole: bool,
}

impl Recovery<'_> {
    /// Decides whether a failure in `segment`, which is followed by `later` ones, is damage or an
    /// incomplete write, and keeps the invalid bytes of damage.
    pub(super) fn assess(
        &self,
        segment: &Segment,
        failure: &Failure,
        later: &[Arc<Segment>],
    ) -> Result<Damage, StorageError> {
        let end_offset = segment.end_offset();
        let next_base = later.first().map_or(i64::MAX, |next| next.base_offset());
        let length = segment.file().length().map_err(segment.error("read"))?;
        let behind = failure.position + 1..length;
        let next = find_intact(segment.file(), behind, end_offset..next_base);
        let next = next.map_err(segment.error("read"))?;
        let is_followed = next.is_some() || !later.is_empty();
        // The bytes were once complete if they lie before the recovery point, or if something
        // follows them and no power cut can have left a hole.
        let was_whole = end_offset < self.options.recovery_point
            || is_followed && (self.options.was_clean || self.options.is_same_boot);
        let (file, position) = (segment.file().path().display(), failure.position);
        let what = &failure.what;
        if was_whole {
            error!(
                %file, position, end_offset, what,
                "a segment is damaged: keeping what is intact, and the damaged bytes in a file \
                 beside it"
            );
        } else {
            let bytes = length - position;
            warn!(%file, position, bytes, end_offset, what, "cutting off an incomplete write");
        }
        if was_whole || next.is_some() {
            let end = next.filter(|_| was_whole).map_or(length, |next| next.position);
            keep_damaged(
                &self.file_system,
                self.folder,
                segment.file(),
                position..end,
                end_offset,
            )?;
        }
        Ok(Damage { next, was_whole })
    }

    /// Rewrites a segment without its damaged bytes, which end where the intact batch `next`
    /// begins.
    pub(super) fn repair(
        &self,
        segment: &Segment,
        position: u64,
        next: &ScannedBatch,
        epochs: &LeaderEpochs,
    ) -> Result<Arc<Segment>, StorageError> {
        let lost = OffsetRange { first: segment.end_offset(), next: next.header.base_offset };
        let path = segment.file().path();
        let mut aside = path.as_os_str().to_owned();
        aside.push(".tmp");
        let aside = PathBuf::from(aside);
        let write = || {
            let file = self.file_system.open(&aside)?;
            file.set_length(0)?;
            let length = segment.file().length()?;
            copy(segment.file(), 0..position, &file, 0)?;
            let mut end = position;
            if lost.first < lost.next {
                let filler = placeholder(lost, epochs).map_err(io::Error::other)?;
                file.write_all_at(&filler, end)?;
                end += filler.len() as u64;
            }
            copy(segment.file(), next.position..length, &file, end)?;
            file.sync_data()?;
            self.file_system.rename(&aside, path)?;
            self.file_system.sync_folder(self.folder)
        };
        self.note_missing(lost)?;
        write().map_err(StorageError::io("repair", path))?;
        let (base_offset, now_ms) = (segment.base_offset(), self.options.now_ms);
        let opened = Segment::open(&self.file_system, self.folder, base_offset, now_ms);
        opened.map(Arc::new).map_err(StorageError::io("open", path))
    }

    /// Puts an empty batch in the place of records that are missing at a segment's end, or leaves a
    /// gap if the segment's indexes cannot express the offset.
    pub(super) fn fill(
        &self,
        segment: &Segment,
        next_offset: i64,
        epochs: &LeaderEpochs,
    ) -> Result<(), StorageError> {
        let lost = OffsetRange { first: segment.end_offset(), next: next_offset };
        if lost.first >= lost.next {
            return Ok(());
        }
        self.note_missing(lost)?;
        if !segment.state().read().offset_index.can_hold(next_offset - 1) {
            return Ok(());
        }
        let fill = || {
            let filler = placeholder(lost, epochs).map_err(io::Error::other)?;
            let header = BatchHeader::parse(&filler).map_err(io::Error::other)?;
            let interval = self.config.index_interval_bytes;
            let appended = segment.append(&[header], &mut [IoSlice::new(&filler)], interval);
            appended.map_err(|failure| failure.source)?;
            segment.sync_data()
        };
        fill().map_err(segment.error("repair"))
    }

    /// Finds closed segments that are missing or shorter than a clean stop left them. (For the last
    /// one, the log's end tells.)
    pub(super) fn compare_with_known(
        &self,
        segments: &[Arc<Segment>],
        epochs: &LeaderEpochs,
    ) -> Result<(), StorageError> {
        if self.known_segments.is_empty() {
            return Ok(());
        }
        if let (Some(known), Some(first)) = (self.known_segments.first(), segments.first()) {
            let first = first.base_offset();
            self.note_missing(OffsetRange { first: known.base_offset, next: first })?;
        }
        for pair in segments.windows(2) {
            let [segment, next] = pair else { continue };
            let (base_offset, next_offset) = (segment.base_offset(), next.base_offset());
            let is_between = |known: &KnownSegment| {
                base_offset < known.base_offset && known.base_offset < next_offset
            };
            let known = self.known_segments.iter().find(|known| known.base_offset == base_offset);
            let length = segment.file().length().map_err(segment.error("read"))?;
            let is_shorter = known.is_some_and(|known| length < known.size);
            if is_shorter || self.known_segments.iter().any(is_between) {
                self.repair_end(segment, next_offset, epochs)?;
            }
        }
        Ok(())
    }

    /// Fills a closed segment whose end, or whose successor, is missing.
    fn repair_end(
        &self,
        segment: &Segment,
        next_offset: i64,
        epochs: &LeaderEpochs,
    ) -> Result<(), StorageError> {
        let (mut end, mut end_offset) = (0, segment.base_offset());
        let length = segment.file().length().map_err(segment.error("read"))?;
        let mut scan = BatchScan::new(segment.file(), 0, length, SEQUENTIAL_PIECE_BYTES);
        loop {
            match scan.next_batch() {
                Ok(Some(batch)) => (end, end_offset) = (batch.end(), batch.header.next_offset()),
                Ok(None) | Err(ScanError::Invalid { .. }) => break,
                Err(ScanError::Io(source)) => return Err(segment.error("read")(source)),
            }
        }
        if end < length {
            keep_damaged(&self.file_system, self.folder, segment.file(), end..length, end_offset)?;
            segment.file().set_length(end).map_err(segment.error("truncate"))?;
        }
        // Takes the file as it is now; the indexes may still describe the lost end.
        segment.adopt(end_offset).map_err(segment.error("open"))?;
        self.rebuild_indexes(segment, end_offset)?;
        self.fill(segment, next_offset, epochs)?;
        segment.seal().and_then(|()| segment.sync_indexes()).map_err(segment.error("index"))
    }

    /// Records on disk that offsets are missing. Must be called before an empty batch replaces
    /// them, which hides the gap.
    pub(super) fn note_missing(&self, lost: OffsetRange) -> Result<(), StorageError> {
        let mut missing = self.missing.borrow_mut();
        if lost.first >= lost.next || missing.contains(&lost) {
            return Ok(());
        }
        let (folder, first, last) = (self.folder.display(), lost.first, lost.next - 1);
        error!(%folder, first, last, "records are missing that the log once had");
        missing.push(lost);
        missing.sort_by_key(|range| range.first);
        write_missing_offsets(&self.file_system, self.folder, &missing)
    }

    /// Removes segments behind the log's end. Those with intact batches are kept under another
    /// name.
    pub(super) fn take_out(&self, segments: &[Arc<Segment>]) -> Result<(), StorageError> {
        for segment in segments.iter().rev() {
            let path = segment.file().path();
            if has_intact(segment)? {
                keep_segment(&self.file_system, self.folder, segment)?;
            } else {
                warn!(file = %path.display(), "removing a segment after the log's end");
            }
            for suffix in [".log", ".index", ".timeindex", ".txnindex", ".snapshot"] {
                let path = segment_file(self.folder, segment.base_offset(), suffix);
                self.file_system.remove(&path).map_err(StorageError::io("remove", &path))?;
            }
        }
        Ok(())
    }
}

/// An empty batch for missing records, with the leader epoch that they were written in.
fn placeholder(lost: OffsetRange, epochs: &LeaderEpochs) -> Result<Bytes, BatchError> {
    let latest = epochs.latest().map(|entry| entry.leader_epoch);
    let partition_leader_epoch = epochs.epoch_for_offset(lost.first).or(latest).unwrap_or(-1);
    let base_offset = lost.first;
    let options = BatchOptions { base_offset, partition_leader_epoch, ..BatchOptions::default() };
    let mut builder = BatchBuilder::new(options);
    builder.set_last_offset(lost.next - 1)?;
    builder.build()
}

fn has_intact(segment: &Segment) -> Result<bool, StorageError> {
    let length = segment.file().length().map_err(segment.error("read"))?;
    let found = find_intact(segment.file(), 0..length, segment.base_offset()..i64::MAX);
    Ok(found.map_err(segment.error("read"))?.is_some())
}

/// Searches a part of a file, which may begin inside a batch, for the first batch with a valid CRC
/// and an offset in `offsets`.
fn find_intact(
    file: &DataFile,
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

fn intact_at(file: &DataFile, position: u64, end: u64) -> io::Result<Option<ScannedBatch>> {
    let mut scan = BatchScan::new(file, position, end, SEQUENTIAL_PIECE_BYTES);
    match scan.next_batch() {
        Ok(Some(batch)) if scan.has_right_crc(&batch)? => Ok(Some(batch)),
        Ok(_) | Err(ScanError::Invalid { .. }) => Ok(None),
        Err(ScanError::Io(error)) => Err(error),
    }
}
