//! Replaces the damaged parts of a log by another replica's batches, and never cuts the log: the
//! other replica may need what follows.
//!
//! Replicas usually have the same bytes, which are written over the damage. After compaction they
//! may differ, and a placeholder is smaller than what it stands for; then the segment is rewritten.

mod copies;
mod rewriting;
mod side_files;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use ottla_protocol::record_batch::RecordBatch;
use tracing::{debug, info};

use crate::disk::device::{DeviceFile, Pace};
use crate::disk::discard::Reason;
use crate::error::StorageError;
use crate::formats::checkpoints::OffsetRange;
use crate::log::Log;
use crate::log::damage::Obstacle;
use crate::log::losses::is_placeholder;
use crate::scrub::Medium;
use crate::segment::Segment;
use crate::segment::damage::Extent;
use copies::{COPY_BYTES, Patch};
pub use copies::{CopiedBatches, CopyRefusal, WantedBatches};

/// Asks the other replicas. Those that answer must have this log's history up to the batches.
pub type CopySource<'a> = &'a dyn Fn(&WantedBatches) -> Result<CopiedBatches, Obstacle>;

impl Log {
    /// Checks the suspect segments and repairs what it can. Returns the number of repaired ranges;
    /// [`Log::damage`] says why others remain. Only one call may run at a time.
    pub fn repair(&self, source: CopySource<'_>, pace: Pace<'_>, now_ms: i64) -> usize {
        let mut repair = Repair {
            log: self,
            source,
            pace,
            now_ms,
            truncations: self.offsets().truncations,
            obstacles: BTreeMap::new(),
            repaired: 0,
        };
        for segment in self.segments().load_full().iter() {
            if let Err(error) = repair.repair_segment(segment) {
                debug!(log = %self.topic_partition(), %error, "cannot repair a segment");
                repair.note_error(segment.extent().offsets, &error);
            }
        }
        if let Err(error) = self.give_up_unawaited().and_then(|()| self.settle_placeholders()) {
            repair.note_error(0..i64::MAX, &error);
        }
        self.set_obstacles(repair.obstacles);
        if repair.repaired > 0 {
            self.cleaning().note_repair();
        }
        repair.repaired
    }

    fn find_placeholder(&self, range: OffsetRange) -> Result<Option<Extent>, StorageError> {
        let Some(segment) = self.segment_with(range.first) else { return Ok(None) };
        let found = segment.find_batch(range.first).map_err(|error| segment.scan_failed(error))?;
        let found = found.filter(|batch| is_placeholder(&batch.header)).map(|batch| batch.extent());
        Ok(found.filter(|found| found.offsets == (range.first..range.next)))
    }
}

struct Repair<'a> {
    log: &'a Log,
    source: CopySource<'a>,
    pace: Pace<'a>,
    now_ms: i64,
    /// After another truncation, the copies may belong to another history than the log.
    truncations: u64,
    obstacles: BTreeMap<i64, Obstacle>,
    repaired: usize,
}

impl Repair<'_> {
    fn repair_segment(&mut self, segment: &Arc<Segment>) -> Result<(), StorageError> {
        if segment.is_suspect() {
            self.check_suspect(segment)?;
        }
        let mut misfits = Vec::new();
        for damage in segment.damage() {
            let misfit = self.repair_in_place(segment, damage)?;
            misfits.extend(
                misfit.filter(|part| self.lost_of(part).is_some_and(|lost| lost.is_empty())),
            );
        }
        let left = segment.damage();
        if !left.is_empty() {
            // A truncation reads the active segment, and fails at damage.
            self.close(segment)?;
        }
        let offsets = segment.extent().offsets;
        if let Some(blocking) = left.iter().find(|damage| !misfits.contains(damage)) {
            let first = blocking.offsets.start;
            if self.obstacles.contains_key(&first) {
                self.note_obstacle(
                    offsets,
                    &format!("its repair waits for that of offset {first}"),
                );
            }
            return Ok(());
        }
        for range in self.log.awaited_offsets() {
            let is_damaged = left.iter().any(|damage| damage.offsets.contains(&range.first));
            if offsets.contains(&range.first)
                && !is_damaged
                && let Some(placeholder) = self.log.find_placeholder(range)?
                && self.give_up_lost(&placeholder)?
            {
                misfits.push(placeholder);
            }
        }
        misfits.sort_by_key(|part| part.positions.start);
        if misfits.is_empty() { Ok(()) } else { self.rewrite(segment, &misfits) }
    }

    /// Readers get their bytes from the page cache, which may be damaged while the disk is not.
    fn check_suspect(&self, segment: &Arc<Segment>) -> Result<(), StorageError> {
        for medium in [Medium::Device, Medium::PageCache] {
            let checked = self.log.check_segment(segment, medium, self.pace);
            // The next read that fails asks for another check.
            match checked.inspect_err(|_| segment.clear_suspicion())? {
                None => return Ok(()),
                Some(checked) if checked.damaged_ranges > 0 => break,
                Some(_) => {}
            }
        }
        segment.clear_suspicion();
        Ok(())
    }

    /// Returns what is left of the damage if its copy needs a new file.
    fn repair_in_place(
        &mut self,
        segment: &Arc<Segment>,
        mut damage: Extent,
    ) -> Result<Option<Extent>, StorageError> {
        if segment.has_lost_repair(&damage) {
            return Ok(Some(damage));
        }
        loop {
            let corrected = self.with_right_epoch(segment, &damage)?;
            let Some(patch) = corrected.or_else(|| self.fetch(&damage, damage.offsets.start))
            else {
                return Ok(None);
            };
            let (bytes, is_all) = (patch.bytes(), patch.end_offset == damage.offsets.end);
            let end = damage.positions.start + bytes.len() as u64;
            let is_first_part = end < damage.positions.end && !self.log.may_have_gaps();
            if !(if is_all { end == damage.positions.end } else { is_first_part }) {
                return Ok(Some(damage));
            }
            let patched = Extent {
                positions: damage.positions.start..end,
                offsets: damage.offsets.start..patch.end_offset,
            };
            self.keep_in_trash(segment, &patched)?;
            let _writer = self.log.writer()?;
            let mut known = segment.damage();
            let place = known.iter().position(|known| *known == damage);
            let Some(place) = place.filter(|_| self.is_current(segment)) else { return Ok(None) };
            let written = segment.overwrite(patched.positions.start, &bytes);
            written.map_err(|error| self.log.failed(segment.error("repair")(error)))?;
            (damage.positions.start, damage.offsets.start) = (end, patch.end_offset);
            known.splice(place..=place, (!is_all).then(|| damage.clone()));
            // Its indexes are unchecked so far, and the disk may not keep the new bytes either.
            segment.suspect();
            segment.set_damage(known);
            if is_all {
                self.note_repaired(&patched);
                return Ok(None);
            }
        }
    }

    /// A batch of which only the leader epoch is damaged needs no other replica.
    fn with_right_epoch(
        &self,
        segment: &Segment,
        damage: &Extent,
    ) -> Result<Option<Patch>, StorageError> {
        let epoch = self.log.epochs().epochs().epoch_for_offset(damage.offsets.start);
        let Some(epoch) = epoch.filter(|_| damage.size_bytes() <= COPY_BYTES as u64) else {
            return Ok(None);
        };
        let batch = RecordBatch::parse_one(self.read(segment, damage)?.into()).ok();
        let is_intact = |batch: &RecordBatch| {
            let offsets = batch.header.base_offset..batch.header.next_offset();
            offsets == damage.offsets && batch.validate().is_ok()
        };
        Ok(batch.filter(is_intact).map(|batch| {
            let mut head = batch.patched_header();
            head.set_partition_leader_epoch(epoch);
            let bytes = [&head.as_bytes()[..], &batch.payload()].concat().into();
            let batches = vec![RecordBatch { header: head.header(), bytes }];
            Patch { batches, end_offset: damage.offsets.end }
        }))
    }

    /// The offsets of a part that no replica has; `None` if that is not known yet.
    fn lost_of(&mut self, part: &Extent) -> Option<Vec<OffsetRange>> {
        let (mut first, mut lost) = (part.offsets.start, Vec::<OffsetRange>::new());
        while first < part.offsets.end {
            if let Some(patch) = self.fetch(part, first) {
                first = patch.end_offset;
                continue;
            }
            let next = self.obstacles.get(&part.offsets.start)?.lost_until?;
            let next = next.clamp(first + 1, part.offsets.end);
            match lost.last_mut().filter(|last| last.next == first) {
                Some(last) => last.next = next,
                None => lost.push(OffsetRange { first, next }),
            }
            first = next;
        }
        Some(lost)
    }

    /// Stops waiting for those records of a placeholder that no replica has. Returns whether there
    /// are others, which can be copied now.
    fn give_up_lost(&mut self, placeholder: &Extent) -> Result<bool, StorageError> {
        let Some(lost) = self.lost_of(placeholder) else { return Ok(false) };
        self.obstacles.remove(&placeholder.offsets.start);
        let writer = self.log.writer()?;
        if self.log.offsets().truncations != self.truncations {
            return Ok(false);
        }
        lost.iter().try_for_each(|range| self.log.give_up(&writer, *range))?;
        Ok(lost.iter().all(|range| (range.first..range.next) != placeholder.offsets))
    }

    /// Some batches of `damage` from an offset on. Notes the obstacle if there are none.
    fn fetch(&mut self, damage: &Extent, offset: i64) -> Option<Patch> {
        let rest = Extent { offsets: offset..damage.offsets.end, ..damage.clone() };
        let fetched = self.log.fetch_patch(&rest, self.source);
        fetched.map_err(|obstacle| self.obstacles.insert(damage.offsets.start, obstacle)).ok()
    }

    fn open(&self, segment: &Segment) -> Result<DeviceFile<'_>, StorageError> {
        let opened =
            DeviceFile::open(self.log.dir().file_system(), segment.file().path(), self.pace);
        opened.map_err(segment.error("open"))
    }

    fn read(&self, segment: &Segment, part: &Extent) -> Result<Vec<u8>, StorageError> {
        self.open(segment)?.read_range(part.positions.clone()).map_err(segment.error("read"))
    }

    fn keep_in_trash(&self, segment: &Segment, part: &Extent) -> Result<(), StorageError> {
        let reason = Reason::Repair { valid_until: part.offsets.start };
        let mut discard = self.log.log_folder().discard(reason);
        discard.replaced(&self.read(segment, part)?, part.offsets.clone())
    }

    fn close(&self, segment: &Arc<Segment>) -> Result<(), StorageError> {
        let mut writer = self.log.writer()?;
        if Arc::ptr_eq(segment, &self.log.segments().active()) {
            writer.roll(&self.log.config(), self.log.log_end_offset(), self.now_ms)?;
        }
        Ok(())
    }

    fn is_current(&self, segment: &Arc<Segment>) -> bool {
        self.log.offsets().truncations == self.truncations && self.log.has_segment(segment)
    }

    fn note_repaired(&mut self, part: &Extent) {
        info!(log = %self.log.topic_partition(), offsets = ?part.offsets, "repaired damage");
        self.repaired += 1;
    }

    fn note_error(&mut self, offsets: Range<i64>, error: &StorageError) {
        // More damage is no obstacle before the next attempt has looked at it.
        if !(matches!(error, StorageError::Corrupt { .. }) && self.log.is_suspect()) {
            self.note_obstacle(offsets, &format!("its repair has failed: {error}"));
        }
    }

    /// For all damage within `offsets` that has no obstacle yet.
    fn note_obstacle(&mut self, offsets: Range<i64>, reason: &str) {
        let firsts = self.log.damage().into_iter().map(|range| range.offsets.start);
        for first in firsts.filter(|first| offsets.contains(first)) {
            self.obstacles.entry(first).or_insert_with(|| Obstacle::temporary(reason));
        }
    }
}
