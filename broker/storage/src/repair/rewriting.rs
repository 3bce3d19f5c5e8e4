//! Rewrites a segment with other batches in its damaged parts, and swaps it in as compaction does.

use std::io;
use std::ops::Range;
use std::slice;
use std::sync::Arc;

use ottla_protocol::record_batch::{RecordBatch, TimestampType};
use ottla_protocol::records::BatchOptions;

use super::Repair;
use super::copies::may_have_gaps;
use crate::cleaner::batch_writer::BatchWriter;
use crate::cleaner::progress;
use crate::disk::files::ReadAt as _;
use crate::error::StorageError;
use crate::formats::checkpoints::OffsetRange;
use crate::log::placeholders::empty_batch;
use crate::log::writer::ReplacedSegments;
use crate::segment::Segment;
use crate::segment::batch_scan::{BatchScan, ScanError};
use crate::segment::damage::Extent;

impl Repair<'_> {
    /// `parts` are in order, and include all damage of the segment. The last one may have only the
    /// first offsets of a placeholder that ends the segment. The placeholder's remaining offsets
    /// then get a segment of their own.
    pub(super) fn rewrite(
        &mut self,
        segment: &Arc<Segment>,
        parts: &[Extent],
    ) -> Result<(), StorageError> {
        let Some(_excluded) = self.log.cleaning().exclude_for_repair() else { return Ok(()) };
        self.close(segment)?;
        self.log.flush()?;
        let whole = segment.extent();
        let last = parts.last().filter(|last| last.positions.end == whole.positions.end);
        let rest =
            last.map(|last| OffsetRange { first: last.offsets.end, next: whole.offsets.end });
        let rest = rest.filter(|rest| rest.first < rest.next);
        let mut replace = || {
            if !self.write_repaired(
                segment,
                parts,
                rest.map_or(whole.offsets.end, |it| it.first),
            )? {
                return Ok(false);
            }
            rest.map_or(Ok(()), |rest| self.write_rest(segment, rest))?;
            self.swap(segment, parts, rest)
        };
        let replaced = replace();
        if matches!(replaced, Ok(true)) {
            let repaired = if parts.is_empty() { slice::from_ref(&whole) } else { parts };
            repaired.iter().for_each(|part| self.note_repaired(part));
        } else {
            self.log.log_folder().remove_cleaned(segment.base_offset());
            rest.inspect(|rest| self.log.log_folder().remove_cleaned(rest.first));
        }
        replaced.map(drop)
    }

    fn create(&self, base_offset: i64) -> Result<Segment, StorageError> {
        let (file_system, folder) = (self.log.dir().file_system(), self.log.folder());
        let created = Segment::create_cleaned(file_system, folder, base_offset, self.now_ms);
        created.map_err(StorageError::io("create a segment in", folder))
    }

    /// Brings a new segment to disk that takes the place of `source`.
    fn finish(&self, new: &Segment, source: &Segment) -> Result<(), StorageError> {
        let sealed = new.seal().and_then(|()| new.file().sync_data());
        sealed.and_then(|()| new.sync_indexes()).map_err(new.error("flush"))?;
        // Retention uses the file's time where records have no timestamps.
        let file_system = self.log.dir().file_system();
        if let Ok(modified_ms) = file_system.modified_ms(source.file().path()) {
            let _ = file_system.set_modified_ms(new.file().path(), modified_ms);
        }
        Ok(())
    }

    fn write_rest(&self, source: &Segment, rest: OffsetRange) -> Result<(), StorageError> {
        let segment = self.create(rest.first)?;
        let mut writer = BatchWriter::new(&segment, self.log.config().index_interval_bytes);
        self.push_empty(&segment, rest, BatchOptions::default(), &mut writer)?;
        self.finish(&segment, source)
    }

    /// Returns `false` if a copy is not available after all.
    fn write_repaired(
        &mut self,
        segment: &Segment,
        parts: &[Extent],
        end_offset: i64,
    ) -> Result<bool, StorageError> {
        let repaired = self.create(segment.base_offset())?;
        let mut writer = BatchWriter::new(&repaired, self.log.config().index_interval_bytes);
        let mut rest = segment.extent();
        for part in parts {
            let before = Extent {
                positions: rest.positions.start..part.positions.start,
                offsets: rest.offsets.start..part.offsets.start,
            };
            self.copy_intact(segment, before, &mut writer)?;
            let mut offset = part.offsets.start;
            while offset < part.offsets.end {
                let Some(patch) = self.fetch(part, offset) else { return Ok(false) };
                for RecordBatch { header, bytes } in patch.batches {
                    writer.push(header, bytes)?;
                }
                offset = patch.end_offset;
            }
            (rest.positions.start, rest.offsets.start) = (part.positions.end, part.offsets.end);
        }
        self.copy_intact(segment, rest, &mut writer)?;
        writer.flush()?;
        self.pad(&repaired, end_offset, &mut writer)?;
        let aborted = segment.state().read().aborted.entries().to_vec();
        aborted.into_iter().try_for_each(|entry| writer.push_aborted(entry))?;
        self.finish(&repaired, segment).map(|()| true)
    }

    fn copy_intact(
        &self,
        segment: &Segment,
        part: Extent,
        writer: &mut BatchWriter<'_>,
    ) -> Result<(), StorageError> {
        let (file, Range { start, end }) = (self.open(segment)?, part.positions);
        let mut scan = BatchScan::new(&file, start, end, 0).in_order(part.offsets);
        while let Some(found) = scan.next_batch().map_err(|error| segment.scan_failed(error))? {
            let mut bytes = vec![0; found.header.size_bytes()];
            file.read_at(&mut bytes, found.position).map_err(segment.error("read"))?;
            let batch = RecordBatch { header: found.header, bytes: bytes.into() };
            if batch.validate().is_err() {
                let error = ScanError::damaged(found.position, &found.extent().offsets);
                return Err(segment.scan_failed(error));
            }
            writer.push(batch.header, batch.bytes)?;
        }
        Ok(())
    }

    /// Recovery would take a segment that ends earlier than before for one that has lost records.
    fn pad(
        &self,
        repaired: &Segment,
        end_offset: i64,
        writer: &mut BatchWriter<'_>,
    ) -> Result<(), StorageError> {
        // One offset only: a follower's log may end between any two of the removed batches.
        let gap = OffsetRange { first: end_offset - 1, next: end_offset };
        if repaired.end_offset() >= end_offset
            || !repaired.state().read().offset_index.can_hold(gap.first)
        {
            return Ok(());
        }
        // The attribute tells this batch from a placeholder.
        let timestamp_type = TimestampType::LogAppendTime;
        let options = BatchOptions { timestamp_type, ..BatchOptions::default() };
        self.push_empty(repaired, gap, options, writer)
    }

    fn push_empty(
        &self,
        segment: &Segment,
        offsets: OffsetRange,
        options: BatchOptions,
        writer: &mut BatchWriter<'_>,
    ) -> Result<(), StorageError> {
        let built = empty_batch(offsets, &self.log.epochs().epochs(), options);
        let batch = built.and_then(RecordBatch::parse_one).map_err(io::Error::other);
        let batch = batch.map_err(segment.error("append to"))?;
        writer.push(batch.header, batch.bytes)?;
        writer.flush()
    }

    /// Returns `false` if the log has changed meanwhile.
    fn swap(
        &self,
        segment: &Arc<Segment>,
        parts: &[Extent],
        rest: Option<OffsetRange>,
    ) -> Result<bool, StorageError> {
        for damage in segment.damage() {
            self.keep_in_trash(segment, &damage)?;
        }
        if let Some(first) = parts.first().filter(|_| may_have_gaps(self.log)) {
            // The copy may have values whose tombstones would otherwise expire before them.
            self.log.lower_cleaned(first.offsets.start);
            progress::write_cleaner_offsets(&[self.log])?;
            // One of the logs may also have dropped a marker whose outdated records the other has.
            self.close(&self.log.segments().active())?;
            self.log.cleaning().request_pass();
        }
        let sources = slice::from_ref(segment);
        self.log.retire_entries_of(sources)?;
        let mut writer = self.log.writer()?;
        if let Some(rest) = rest.filter(|_| self.is_current(segment)) {
            self.log.damage().await_parts(&mut writer, &[rest])?;
        }
        writer.replace_segments(&ReplacedSegments {
            sources,
            second_base_offset: rest.map(|rest| rest.first),
            truncations: self.truncations,
            now_ms: self.now_ms,
            due_ms: self.now_ms.saturating_add(self.log.config().file_delete_delay_ms),
        })
    }
}
