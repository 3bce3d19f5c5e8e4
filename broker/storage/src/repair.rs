//! Replaces the damaged parts of a log by another replica's batches, and never cuts the log: the
//! other replica may need what follows.
//!
//! Replicas usually have the same bytes, which are written over the damage. After compaction they
//! may differ, and a placeholder is smaller than what it stands for; then the segment is rewritten.
//! So is a file that has a bad block or has lost its name.
//! A placeholder that stands for several lost segments is replaced one segment at a time.

mod copies;
mod markers;
mod outcomes;
mod rewriting;
mod side_files;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use ottla_protocol::record_batch::RecordBatch;
use tracing::{debug, info};

use crate::disk::device::{DeviceFile, Pace};
use crate::disk::discard::Reason;
use crate::error::StorageError;
use crate::formats::checkpoints::OffsetRange;
use crate::log::Log;
use crate::log::damage::Obstacle;
use crate::log::placeholders::find_placeholder;
use crate::scrub::{Medium, check_segment};
use crate::segment::damage::Extent;
use crate::segment::{Segment, segment_file};
use copies::{COPY_BYTES, Patch, fetch_patch, may_have_gaps};
pub use copies::{CopiedBatches, CopyRefusal, WantedBatches, copy_for_repair};
pub use markers::{reserve_markers, resolve_transactions};
use side_files::settle_placeholders;

/// Leaves room for one more copy within the 2 GiB that a segment can have.
const REWRITTEN_BYTES_MAX: u64 = 1 << 30;

/// Asks the other replicas. Those that answer must have this log's history up to the batches.
pub type CopySource<'a> = &'a dyn Fn(&WantedBatches) -> Result<CopiedBatches, Obstacle>;

/// Checks the suspect segments and repairs what it can. Returns the number of repaired ranges;
/// [`LogDamage::ranges`](crate::log::damage::LogDamage::ranges) says why others remain. Only one
/// call may run at a time.
pub fn repair_log(log: &Log, source: CopySource<'_>, pace: Pace<'_>, now_ms: i64) -> usize {
    let mut repair = Repair::new(log, source, pace, now_ms);
    if let Err(error) = log.writer().and_then(|mut writer| writer.restore_folder()) {
        repair.note_error(0..i64::MAX, &error);
    }
    // A rewrite may add a segment, and the log may grow without end.
    let (mut from, last) = (i64::MIN, log.active_base_offset());
    while let Some(segment) = first_segment_in(log, from..=last) {
        from = segment.base_offset() + 1;
        if let Err(error) = repair.repair_segment(&segment) {
            debug!(log = %log.topic_partition(), %error, "cannot repair a segment");
            repair.note_error(segment.extent().offsets, &error);
        }
    }
    if let Err(error) = log.damage().give_up_unawaited().and_then(|()| settle_placeholders(log)) {
        repair.note_error(0..i64::MAX, &error);
    }
    log.damage().set_obstacles(repair.obstacles);
    if repair.repaired > 0 {
        log.cleaning().note_repair();
    }
    repair.repaired
}

fn first_segment_in(log: &Log, bases: RangeInclusive<i64>) -> Option<Arc<Segment>> {
    let segments = log.segments().load();
    let place = segments.partition_point(|segment| segment.base_offset() < *bases.start());
    segments.get(place).filter(|segment| bases.contains(&segment.base_offset())).cloned()
}

/// How a patch fits the damage at whose start it begins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fit {
    /// It has all offsets of the damage, in as many bytes.
    Whole,
    /// It has the first offsets, and leaves room for the others.
    FirstPart,
    /// Its size is another, or the rest of the copy may have another.
    NeedsNewFile,
}

impl Fit {
    fn of(patched: &Extent, damage: &Extent, may_have_gaps: bool) -> Self {
        let has_all_offsets = patched.offsets.end == damage.offsets.end;
        match patched.positions.end.cmp(&damage.positions.end) {
            Ordering::Equal if has_all_offsets => Self::Whole,
            Ordering::Less if !has_all_offsets && !may_have_gaps => Self::FirstPart,
            _ => Self::NeedsNewFile,
        }
    }
}

/// What the other replicas have of a part, up to `end_offset`.
struct Survey {
    /// The offsets that none has.
    lost: Vec<OffsetRange>,
    end_offset: i64,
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

impl<'a> Repair<'a> {
    fn new(log: &'a Log, source: CopySource<'a>, pace: Pace<'a>, now_ms: i64) -> Self {
        let truncations = log.offsets().truncations;
        Self { log, source, pace, now_ms, truncations, obstacles: BTreeMap::new(), repaired: 0 }
    }

    fn repair_segment(&mut self, segment: &Arc<Segment>) -> Result<(), StorageError> {
        if segment.is_suspect() {
            self.check_suspect(segment)?;
        }
        let mut misfits = Vec::new();
        for damage in segment.damage() {
            let misfit = self.repair_in_place(segment, damage)?;
            let is_copied = |survey: Survey| survey.lost.is_empty();
            misfits
                .extend(misfit.filter(|part| self.survey(part, u64::MAX).is_some_and(is_copied)));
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
        for range in self.log.damage().awaited_offsets() {
            let is_damaged = left.iter().any(|damage| damage.offsets.contains(&range.first));
            if offsets.contains(&range.first)
                && !is_damaged
                && let Some(placeholder) = find_placeholder(self.log, range)?
                && let Some(part) = self.give_up_lost(segment, placeholder)?
            {
                misfits.push(part);
            }
        }
        misfits.sort_by_key(|part| part.positions.start);
        // The rewrite would copy other damage as if it were intact.
        assert!(left.iter().all(|damage| misfits.contains(damage)), "{left:?}, {misfits:?}");
        // No assertion: the parts come from damaged bytes, and a check may change them meanwhile.
        if !misfits.is_sorted_by(|part, next| part.positions.end <= next.positions.start) {
            let what = format!("the parts to rewrite overlap: {misfits:?}");
            return Err(StorageError::Corrupt { path: segment.file().path().to_owned(), what });
        }
        if misfits.is_empty() && !segment.condition().needs_new_file() {
            return Ok(());
        }
        self.rewrite(segment, &misfits)
    }

    /// Readers get their bytes from the page cache, which may be damaged while the disk is not.
    fn check_suspect(&self, segment: &Arc<Segment>) -> Result<(), StorageError> {
        for medium in [Medium::Device, Medium::PageCache] {
            let checked = check_segment(self.log, segment, medium, self.pace);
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
        if segment.condition().needs_rewrite(&damage) {
            return Ok(Some(damage));
        }
        loop {
            let corrected = self.with_right_epoch(segment, &damage)?;
            let Some(patch) = corrected.or_else(|| self.fetch(&damage, damage.offsets.start))
            else {
                return Ok(None);
            };
            let bytes = patch.bytes();
            let patched = Extent {
                positions: damage.positions.start..damage.positions.start + bytes.len() as u64,
                offsets: damage.offsets.start..patch.end_offset,
            };
            let fit = Fit::of(&patched, &damage, may_have_gaps(self.log));
            if fit == Fit::NeedsNewFile {
                return Ok(Some(damage));
            }
            self.keep_in_trash(segment, &patched)?;
            let _writer = self.log.writer()?;
            let mut known = segment.damage();
            let place = known.iter().position(|known| *known == damage);
            let Some(place) = place.filter(|_| self.is_current(segment)) else { return Ok(None) };
            assert!(
                patched.positions.end <= damage.positions.end
                    && patched.offsets.end <= damage.offsets.end,
                "the patch {patched:?} ends behind the damage {damage:?}"
            );
            let written = segment.overwrite(patched.positions.start, &bytes);
            written.map_err(|error| self.log.failed(segment.error("repair")(error)))?;
            damage.positions.start = patched.positions.end;
            damage.offsets.start = patched.offsets.end;
            known.splice(place..=place, (fit == Fit::FirstPart).then(|| damage.clone()));
            // Its indexes are unchecked so far, and the disk may not keep the new bytes either.
            segment.suspect();
            segment.set_damage(known);
            if fit == Fit::Whole {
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

    /// Asks for the offsets of a part until the copies have `bytes_max`. `None` if it is not known
    /// yet whether some replica has them.
    fn survey(&mut self, part: &Extent, bytes_max: u64) -> Option<Survey> {
        let (mut first, mut lost, mut bytes) = (part.offsets.start, Vec::<OffsetRange>::new(), 0);
        while first < part.offsets.end && bytes < bytes_max {
            if let Some(patch) = self.fetch(part, first) {
                bytes += patch.batches.iter().map(|batch| batch.bytes.len() as u64).sum::<u64>();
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
        Some(Survey { lost, end_offset: first })
    }

    /// Stops waiting for those records of a placeholder that no replica has. Returns the part of it
    /// that can be copied now, if any.
    fn give_up_lost(
        &mut self,
        segment: &Segment,
        mut placeholder: Extent,
    ) -> Result<Option<Extent>, StorageError> {
        let is_last = placeholder.offsets.end == segment.end_offset();
        let room = u64::from(self.log.config().segment_bytes).min(REWRITTEN_BYTES_MAX);
        let room = room.saturating_sub(placeholder.positions.start).max(1);
        let survey = self.survey(&placeholder, if is_last { room } else { u64::MAX });
        let Some(Survey { lost, end_offset }) = survey else { return Ok(None) };
        self.obstacles.remove(&placeholder.offsets.start);
        let mut writer = self.log.writer()?;
        if self.log.offsets().truncations != self.truncations {
            return Ok(None);
        }
        lost.iter().try_for_each(|range| self.log.damage().give_up(&mut writer, *range))?;
        let has_copies = lost.iter().all(|range| (range.first..range.next) != placeholder.offsets);
        placeholder.offsets.end = end_offset;
        Ok(has_copies.then_some(placeholder))
    }

    /// Some batches of `damage` from an offset on. Notes the obstacle if there are none.
    fn fetch(&mut self, damage: &Extent, offset: i64) -> Option<Patch> {
        let rest = Extent { offsets: offset..damage.offsets.end, ..damage.clone() };
        let fetched = fetch_patch(self.log, &rest, self.source);
        fetched.map_err(|obstacle| self.obstacles.insert(damage.offsets.start, obstacle)).ok()
    }

    fn open(&self, segment: &Segment) -> Result<DeviceFile<'_>, StorageError> {
        DeviceFile::of(segment.file(), self.pace).map_err(segment.error("open"))
    }

    fn read(&self, segment: &Segment, part: &Extent) -> Result<Vec<u8>, StorageError> {
        self.open(segment)?.read_range(part.positions.clone()).map_err(segment.error("read"))
    }

    fn keep_in_trash(&self, segment: &Segment, part: &Extent) -> Result<(), StorageError> {
        let reason = Reason::Repair { valid_until: part.offsets.start };
        let mut discard = self.log.log_folder().discard(reason);
        let file = self.open(segment)?;
        let end = part.positions.end.min(file.length().map_err(segment.error("read"))?);
        discard.replaced(&file, part.positions.start..end, part.offsets.clone())
    }

    fn close(&self, segment: &Arc<Segment>) -> Result<(), StorageError> {
        let mut writer = self.log.writer()?;
        if Arc::ptr_eq(segment, &self.log.segments().active()) {
            // The roll writes to these files, which may have been removed.
            for suffix in [".log", ".index", ".timeindex"] {
                let path = segment_file(self.log.folder(), segment.base_offset(), suffix);
                self.log
                    .dir()
                    .file_system()
                    .open(&path)
                    .map_err(StorageError::io("open", &path))?;
            }
            writer.roll(&self.log.config(), self.log.log_end_offset(), self.now_ms)?;
        }
        Ok(())
    }

    fn is_current(&self, segment: &Arc<Segment>) -> bool {
        self.log.offsets().truncations == self.truncations && self.log.segments().contains(segment)
    }

    fn note_repaired(&mut self, part: &Extent) {
        info!(log = %self.log.topic_partition(), offsets = ?part.offsets, "repaired damage");
        self.repaired += 1;
    }

    fn note_error(&mut self, offsets: Range<i64>, error: &StorageError) {
        // More damage is no obstacle before the next attempt has looked at it.
        if !(matches!(error, StorageError::Corrupt { .. }) && self.log.damage().is_suspect()) {
            self.note_obstacle(offsets, &format!("its repair has failed: {error}"));
        }
    }

    /// For all damage within `offsets` that has no obstacle yet.
    fn note_obstacle(&mut self, offsets: Range<i64>, reason: &str) {
        let firsts = self.log.damage().ranges().into_iter().map(|range| range.offsets.start);
        for first in firsts.filter(|first| offsets.contains(first)) {
            self.obstacles.entry(first).or_insert_with(|| Obstacle::temporary(reason));
        }
    }
}
