//! The records that a log has lost: those that are missing, and those that are repairable. The
//! latter were damaged in the middle of the log, and their leader epochs are known. They count as
//! awaited while another replica may supply them, and otherwise as missing.

use std::error::Error;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tracing::error;

use super::LogDamage;
use crate::disk::discard::Reason;
use crate::error::StorageError;
use crate::formats::checkpoints::{
    DAMAGED_OFFSETS_FILE, MISSING_OFFSETS_FILE, OffsetRange, write_ranges,
};
use crate::log::Keep;
use crate::log::placeholders::placeholder;
use crate::log::writer::{LogWriter, follower_batches};
use crate::offsets::LogOffsets;
use crate::segment::Segment;

#[derive(Debug)]
pub(super) struct Losses {
    /// Their files are written under the writer's lock.
    ranges: Mutex<Ranges>,
    is_awaiting: AtomicBool,
    /// The awaited batches may end transactions that began before them.
    may_lack_markers: AtomicBool,
}

/// Both are in order, and have no range in common.
#[derive(Clone, Debug)]
struct Ranges {
    missing: Vec<OffsetRange>,
    repairable: Vec<OffsetRange>,
}

impl Ranges {
    fn all(&self) -> Vec<OffsetRange> {
        let mut all = [&self.missing[..], &self.repairable].concat();
        all.sort_by_key(|range| range.first);
        all
    }
}

impl Losses {
    /// The lists may come from files, so nothing is assumed of their order.
    pub(super) fn new(mut missing: Vec<OffsetRange>, mut repairable: Vec<OffsetRange>) -> Self {
        missing.sort_by_key(|range| range.first);
        repairable.sort_by_key(|range| (range.first, range.next));
        repairable.dedup();
        missing.retain(|range| !repairable.contains(range));
        let ranges = Mutex::new(Ranges { missing, repairable });
        Self {
            ranges,
            is_awaiting: AtomicBool::new(false),
            may_lack_markers: AtomicBool::new(false),
        }
    }
}

impl LogDamage<'_> {
    fn losses(&self) -> &Losses {
        &self.log.damage.losses
    }

    /// Records that the log has lost, in order. An empty range says that it may have lost its end.
    pub fn missing_offsets(&self) -> Vec<OffsetRange> {
        let ranges = self.losses().ranges.lock();
        if self.is_awaiting_repair() { ranges.missing.clone() } else { ranges.all() }
    }

    /// Whether the log has missing records, or anything is left to do about earlier ones.
    pub fn has_losses(&self) -> bool {
        !self.losses().ranges.lock().missing.is_empty() || !self.unresolved().is_empty()
    }

    /// Whether the log has lost all records that it once had, and has no new ones.
    pub fn has_lost_all(&self) -> bool {
        let (missing, offsets) = (self.missing_offsets(), self.log.offsets());
        let mut lost = missing.iter().filter(|range| range.first < range.next);
        lost.any(|range| range.first <= offsets.start && range.next >= offsets.end)
    }

    /// Truncates a log that lacks records, so that they are fetched from the leader again. The
    /// records after them go to the trash.
    ///
    /// # Errors
    /// If the disk fails; the directory is offline then.
    pub fn refetch_missing(&self) -> Result<(), StorageError> {
        self.give_up_unawaited()?;
        let (mut writer, missing) = (self.log.writer()?, self.missing_offsets());
        missing.first().inspect(|first| self.report_refetch(first.first));
        writer.refetch_missing(&missing, &self.log.config())?;
        self.clear_missing();
        self.unresolved().note_truncation(&mut writer)
    }

    /// [`LogDamage::refetch_missing`] for records that the log has, and that may be wrong.
    pub fn refetch_from(&self, offset: i64) -> Result<(), StorageError> {
        self.report_refetch(offset);
        if offset > self.log.local_start_offset() {
            self.log.truncate_to(offset)
        } else {
            self.log.truncate_fully_and_start_at(offset)
        }
    }

    fn report_refetch(&self, offset: i64) {
        let LogOffsets { start, high_watermark, .. } = self.log.offsets();
        let (log, first) = (self.log.topic_partition(), offset.max(start));
        if let Ok(count @ 1..) = u64::try_from(high_watermark - first) {
            error!(
                %log, first, last = high_watermark - 1,
                "committed records go to the trash, and are fetched from the leader again"
            );
            self.log.dir().trash().note_refetched(count);
        }
    }

    /// For a log without other replicas, before it is served: starts it behind the records that it
    /// has lost at its start. Consumers are then told, and a bucket may have the records.
    pub fn skip_lost_start(&self, now_ms: i64) -> Result<(), StorageError> {
        self.give_up_unawaited()?;
        let mut writer = self.log.writer()?;
        let (segments, missing) = (self.log.segments.load_full(), self.missing_offsets());
        let is_lost = |segment: &&Arc<Segment>| {
            let (first, next) = (segment.base_offset(), segment.end_offset());
            missing.iter().any(|lost| lost.first <= first && next <= lost.next)
        };
        let lost = segments.iter().take(segments.len() - 1).take_while(is_lost);
        let reasons = lost.map(|segment| Reason::Repair { valid_until: segment.base_offset() });
        let reasons: Vec<Reason> = reasons.collect();
        if reasons.is_empty() {
            return Ok(());
        }
        writer.delete_oldest(reasons, &self.log.config(), now_ms).map(drop)
    }

    /// Awaits a missing range whose leader epochs have become known.
    pub fn await_gap(&self, gap: OffsetRange) -> Result<(), StorageError> {
        let mut writer = self.log.writer()?;
        self.await_parts(&mut writer, &[gap])
    }

    /// Each part has a placeholder, or is about to get one.
    pub(crate) fn await_parts(
        &self,
        writer: &mut LogWriter,
        parts: &[OffsetRange],
    ) -> Result<(), StorageError> {
        self.change_losses(writer, |ranges| {
            ranges.missing.retain(|range| !parts.contains(range));
            ranges.repairable.extend(parts);
            ranges.repairable.sort_by_key(|range| (range.first, range.next));
            ranges.repairable.dedup();
        })?;
        self.await_with(writer);
        Ok(())
    }

    pub(in crate::log) fn clear_missing(&self) {
        self.losses().ranges.lock().missing.clear();
    }

    /// For a leader, whose log counts: forgets the losses that were only suspected before its end.
    pub fn forget_doubts(&self) {
        let end = self.log.log_end_offset();
        self.losses()
            .ranges
            .lock()
            .missing
            .retain(|range| range.first < range.next || range.next >= end);
    }

    pub fn has_repairable_loss(&self) -> bool {
        !self.losses().ranges.lock().repairable.is_empty()
    }

    /// For a log that has other replicas, before it is served.
    pub fn await_repair(&self) {
        self.await_with(&mut self.log.writer.lock());
    }

    fn await_with(&self, writer: &mut LogWriter) {
        let has_transactions = writer.producers().has_transactions();
        self.losses().may_lack_markers.fetch_or(has_transactions, Ordering::SeqCst);
        self.losses().is_awaiting.store(self.has_repairable_loss(), Ordering::SeqCst);
    }

    pub(crate) fn is_awaiting_repair(&self) -> bool {
        self.losses().is_awaiting.load(Ordering::SeqCst)
    }

    pub(crate) fn awaited_offsets(&self) -> Vec<OffsetRange> {
        if self.is_awaiting_repair() {
            self.losses().ranges.lock().repairable.clone()
        } else {
            Vec::new()
        }
    }

    /// Where a reader at `offset` has to stop.
    pub(in crate::log) fn repaired_until(&self, offset: i64) -> Result<i64, StorageError> {
        match self.awaited_offsets().into_iter().find(|range| range.next > offset) {
            Some(range) if range.first <= offset => Err(self.awaiting(range)),
            next => Ok(next.map_or(i64::MAX, |range| range.first)),
        }
    }

    /// A lost batch may be the marker of a transaction anywhere before it.
    pub(in crate::log) fn check_transactions_known(&self) -> Result<(), StorageError> {
        match self.awaited_offsets().first() {
            Some(range) if self.losses().may_lack_markers.load(Ordering::SeqCst) => {
                Err(self.awaiting(*range))
            }
            _ if self.unresolved().may_lack_markers() => {
                let what = "its lost records may include transaction markers".to_owned();
                Err(StorageError::Corrupt { path: self.log.folder().to_owned(), what })
            }
            _ => Ok(()),
        }
    }

    fn awaiting(&self, range: OffsetRange) -> StorageError {
        let what = format!("offsets {} to {} await their repair", range.first, range.next - 1);
        StorageError::Corrupt { path: self.log.folder().to_owned(), what }
    }

    /// The damaged offsets that a truncation to `offset` has to keep, if it splits a range.
    pub(in crate::log) fn kept_by_truncation(&self, offset: i64) -> Option<OffsetRange> {
        let split = self.ranges().into_iter().rfind(|range| range.offsets.contains(&offset))?;
        // A range is awaited for a little longer than its placeholder exists.
        let cut = self.log.segments.find(offset)?.tail_from(offset).ok()??;
        if cut.offsets.start > split.offsets.start {
            return None;
        }
        let first = cut.offsets.start.max(self.log.local_start_offset());
        (first < offset).then_some(OffsetRange { first, next: offset })
    }

    /// Damaged bytes can only be cut as a whole, but their first records may be committed. A log
    /// that simply ended before those would pass for complete in an election.
    pub(in crate::log) fn truncate_within_damage(
        &self,
        writer: &mut LogWriter,
        kept: OffsetRange,
    ) -> Result<(), StorageError> {
        let (config, epochs) = (self.log.config(), self.log.epochs.epochs());
        let high_watermark = self.log.high_watermark();
        // One for each epoch, since a start may take the epochs from the batches.
        let starts = epochs.entries().iter().map(|entry| entry.start_offset);
        let starts = starts.filter(|start| (kept.first + 1..kept.next).contains(start));
        let bounds = [kept.first].into_iter().chain(starts.clone()).zip(starts.chain([kept.next]));
        let parts: Vec<_> = bounds.map(|(first, next)| OffsetRange { first, next }).collect();
        // Earlier damage or a full disk have to fail the truncation before anything is noted.
        self.log.dir().reserve().admit(false)?;
        writer.producers().state_at(kept.first, &self.log.segments.load_full())?;
        self.await_parts(writer, &parts)?;
        writer.truncate_to(kept.next, &config)?;
        let mut fill = || -> Result<(), Box<dyn Error + Send + Sync>> {
            for part in &parts {
                let batches = follower_batches(placeholder(*part, &epochs)?)?;
                writer.append_as_follower(
                    &batches,
                    &config,
                    self.log.segments.active().created_ms(),
                    Keep::Never,
                )?;
                self.log.segments.active().file().sync_data()?;
            }
            Ok(())
        };
        let filled = fill()
            .map_err(io::Error::other)
            .map_err(StorageError::io("truncate", self.log.folder()));
        filled.inspect_err(|error| self.log.dir().fail(error))?;
        self.log.set_high_watermark(high_watermark);
        self.change_losses(writer, |ranges| {
            ranges.repairable.retain(|range| range.next <= kept.next)
        })
    }

    /// No replica has these records, so readers may pass over them.
    pub(crate) fn give_up(
        &self,
        writer: &mut LogWriter,
        lost: OffsetRange,
    ) -> Result<(), StorageError> {
        self.unresolved().change(writer, |losses| losses.note_gap(lost))?;
        self.change_losses(writer, |ranges| {
            ranges.repairable.retain(|range| *range != lost);
            ranges.missing.retain(|range| *range != lost);
            ranges.missing.push(lost);
            ranges.missing.sort_by_key(|range| range.first);
        })?;
        error!(
            log = %self.log.topic_partition(), first = lost.first, last = lost.next - 1,
            "no replica can supply damaged records: everything else is served"
        );
        Ok(())
    }

    pub(crate) fn give_up_unawaited(&self) -> Result<(), StorageError> {
        let mut writer = self.log.writer()?;
        if self.is_awaiting_repair() || !self.has_repairable_loss() {
            return Ok(());
        }
        let gaps = self.losses().ranges.lock().repairable.clone();
        self.unresolved()
            .change(&mut writer, |losses| gaps.into_iter().for_each(|gap| losses.note_gap(gap)))?;
        self.change_losses(&writer, |ranges| {
            *ranges = Ranges { missing: ranges.all(), repairable: Vec::new() };
        })
    }

    /// The offsets of a missing range from `next` on get batches.
    pub(crate) fn shorten_missing(
        &self,
        writer: &LogWriter,
        lost: OffsetRange,
        next: i64,
    ) -> Result<(), StorageError> {
        self.change_losses(writer, |ranges| {
            ranges.missing.retain_mut(|range| {
                let is_meant = *range == lost;
                range.next = if is_meant { next } else { range.next };
                !is_meant || range.first < next
            });
        })
    }

    /// The bucket has supplied records before the log's start, which may have been missing.
    pub(in crate::log) fn note_prepended(
        &self,
        writer: &LogWriter,
        offsets: Range<i64>,
    ) -> Result<(), StorageError> {
        let ends_there = |lost: &OffsetRange| offsets.start < lost.next && lost.next <= offsets.end;
        for lost in self.missing_offsets().into_iter().filter(ends_there) {
            self.shorten_missing(writer, lost, offsets.start)?;
        }
        Ok(())
    }

    pub(crate) fn note_repaired(
        &self,
        writer: &mut LogWriter,
        repaired: &[OffsetRange],
    ) -> Result<(), StorageError> {
        self.change_losses(writer, |ranges| {
            ranges.repairable.retain(|range| !repaired.contains(range))
        })?;
        let left = self.losses().ranges.lock().all();
        self.unresolved().change(writer, |losses| {
            losses.unexamined.retain(|evidence| left.iter().any(|gap| evidence.overlaps(*gap)));
        })
    }

    fn change_losses(
        &self,
        _locked: &LogWriter,
        change: impl FnOnce(&mut Ranges),
    ) -> Result<(), StorageError> {
        let mut changed = self.losses().ranges.lock().clone();
        change(&mut changed);
        for ranges in [&changed.missing, &changed.repairable] {
            assert!(ranges.is_sorted_by_key(|range| range.first), "out of order: {ranges:?}");
        }
        // In this order, a crash in between only repeats the work.
        let file_system = self.log.folder.file_system();
        write_ranges(file_system, self.log.folder(), MISSING_OFFSETS_FILE, &changed.all())?;
        write_ranges(file_system, self.log.folder(), DAMAGED_OFFSETS_FILE, &changed.repairable)?;
        let mut ranges = self.losses().ranges.lock();
        self.losses().is_awaiting.fetch_and(!changed.repairable.is_empty(), Ordering::SeqCst);
        *ranges = changed;
        Ok(())
    }
}
