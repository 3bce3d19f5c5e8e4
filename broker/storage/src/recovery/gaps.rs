//! Decides whether offsets that a log does not have were removed on purpose or are lost.
//!
//! Records before the first segment were removed on purpose only if the log's start mark or a
//! checkpoint says so. Each segment ends where the next one begins: compaction keeps a segment's
//! last batch, and a gap in copied batches lies at the beginning of a segment. Only Kafka leaves a
//! gap at the end of one.

use std::sync::Arc;

use tracing::warn;

use super::{Expected, Recovery};
use crate::dir::open_options::StartMarks;
use crate::error::StorageError;
use crate::formats::checkpoints::OffsetRange;
use crate::log::temporary_files::FolderContents;
use crate::segment::batch_scan::{BatchScan, SEQUENTIAL_PIECE_BYTES, ScanError};
use crate::segment::{Segment, segment_file};

/// The indexes of a segment reach this far.
pub(super) const SEGMENT_OFFSETS_MAX: i64 = i32::MAX as i64;

impl Recovery<'_> {
    /// If the first segments are lost, puts an empty one in their place. It is filled like any
    /// other that lacks records, and the log's start stays where it was.
    pub(super) fn restore_start(&self, contents: &mut FolderContents) -> Result<(), StorageError> {
        let marked = contents.start_marks.last().copied();
        let marked = marked.filter(|_| self.options.start_marks != StartMarks::Outdated);
        self.marked_start.set(marked.unwrap_or(0));
        let first = marked.or_else(|| self.unmarked_start(contents));
        if let (Some(first), Some(&next)) = (first, contents.base_offsets.first())
            && first < next
            && !self.is_deleted_before(next)
        {
            if next - first <= SEGMENT_OFFSETS_MAX {
                self.note_missing(OffsetRange { first, next })?;
                let created = Segment::create(&self.file_system, self.folder, first, 0);
                created.map_err(StorageError::io("create a segment in", self.folder))?;
                contents.base_offsets.insert(first);
            } else {
                let first = first.max(self.options.log_start_offset);
                self.note_missing(OffsetRange { first, next })?;
            }
        }
        for &base_offset in contents.removed.difference(&contents.base_offsets) {
            for suffix in [".index", ".timeindex", ".txnindex"] {
                let path = segment_file(self.folder, base_offset, suffix);
                self.file_system.remove(&path).map_err(StorageError::io("remove", &path))?;
            }
        }
        Ok(())
    }

    /// Where the first segment of a log without a start mark began; `None` if that is unknown.
    fn unmarked_start(&self, contents: &FolderContents) -> Option<i64> {
        let is_mark_required = self.options.start_marks == StartMarks::Required;
        let listed = self.expected.filter(|expected| is_mark_required || expected.is_exact());
        let listed = listed.and_then(|expected| expected.base_at(self.options.log_start_offset));
        listed.or(is_mark_required.then_some(0)).or(contents.removed.first().copied())
    }

    /// Takes out the segments that lie inside an unchanged one: files from before a compaction.
    pub(super) fn take_out_replaced(
        &self,
        segments: &mut Vec<Arc<Segment>>,
    ) -> Result<(), StorageError> {
        let (Some(expected), mut number) = (self.expected, 0) else { return Ok(()) };
        while let Some([segment, later @ ..]) = segments.get(number..) {
            let end = later.first().and_then(|_| expected.end_if_unchanged(segment));
            let inside = later.partition_point(|other| Some(other.base_offset()) < end);
            let is_whole = end.is_some_and(|end| end <= expected.end());
            number += 1;
            if inside > 0 && is_whole {
                let file = segment.file().path().display();
                warn!(%file, "removing segments that compaction has merged into this one");
                self.take_out(&segments.drain(number..number + inside).collect::<Vec<_>>())?;
            }
        }
        Ok(())
    }

    /// Whether all records before `offset` were deleted, so that a gap there is no damage. A log
    /// has one after it was truncated to a start that lies inside a batch.
    pub(super) fn is_deleted_before(&self, offset: i64) -> bool {
        offset <= self.options.log_start_offset.max(self.marked_start.get())
    }

    /// Whether records are missing between a segment, whose batches end at `end_offset`, and the
    /// next one. Unless `is_synced`, a power cut may have taken them.
    pub(super) fn lacks_end(
        &self,
        segment: &Segment,
        end_offset: i64,
        next: &Segment,
        is_synced: bool,
    ) -> Result<bool, StorageError> {
        let next_base = next.base_offset();
        let is_outdated = |it: &Expected| it.is_outdated(segment, end_offset, next_base);
        if self.is_compacted.get() && self.expected.is_some_and(is_outdated) {
            let file = segment.file().path().display();
            warn!(%file, "a segment is older than its compaction");
            // It may have values whose tombstones are gone.
            self.doubt_from(segment.base_offset());
        }
        if end_offset == next_base {
            return Ok(false);
        }
        if self.is_deleted_before(next_base) {
            // A power cut may bring back any of the segments that retention has deleted.
            self.gapless_from.set(next_base);
            return Ok(false);
        }
        let is_noted = |lost: &OffsetRange| (lost.first..lost.next).contains(&end_offset);
        let was_there = |it: &Expected| it.had_records_behind(segment, end_offset, next_base);
        if self.missing.borrow().iter().any(is_noted) || self.expected.is_some_and(was_there) {
            return Ok(true);
        }
        let was_gap = self.expected.is_some_and(|it| it.lists(segment, next_base));
        if is_synced && end_offset < next_base && (self.options.may_be_kafkas || was_gap) {
            return Ok(false);
        }
        // The log leaves a gap only before a batch that a segment's indexes could not reach.
        let is_hole = reach_of_first_batch(next)?.saturating_sub(end_offset) <= SEGMENT_OFFSETS_MAX;
        if is_hole {
            let file = segment.file().path().display();
            warn!(%file, end_offset, next_base, "a segment does not end where the next one begins");
        }
        Ok(is_hole)
    }
}

/// The last offset of the valid batch at a segment's base offset; the base offset if there is none.
fn reach_of_first_batch(segment: &Segment) -> Result<i64, StorageError> {
    let length = segment.file().length().map_err(segment.error("read"))?;
    let mut scan = BatchScan::new(segment.file(), 0, length, SEQUENTIAL_PIECE_BYTES);
    match scan.next_batch() {
        Ok(Some(batch)) if batch.header.base_offset == segment.base_offset() => {
            let is_valid = scan.has_right_crc(&batch).map_err(segment.error("read"))?;
            Ok(if is_valid { batch.header.last_offset() } else { segment.base_offset() })
        }
        Err(ScanError::Io(source)) => Err(segment.error("read")(source)),
        Ok(_) | Err(ScanError::Invalid { .. }) => Ok(segment.base_offset()),
    }
}
