//! Repairs a damaged log: recovery keeps everything that is intact, never assigns an offset twice,
//! and records which offsets are missing.
//!
//! An empty batch, as compaction leaves them, takes the place of missing records, so that readers
//! skip them. Bytes that are taken out of the log go to the trash.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::record_batch::BatchHeader;
use tracing::{error, warn};

use super::super::error::StorageError;
use super::super::segment::{Segment, segment_file};
use super::Recovery;
use super::evidence::MARKER_BYTES;
use super::invalid_bytes::{has_unwritten, refuse_old_format};
use crate::disk::discard::Reason;
use crate::disk::files::copy;
use crate::formats::checkpoints::{
    DAMAGED_OFFSETS_FILE, MISSING_OFFSETS_FILE, OffsetRange, write_ranges,
};
use crate::formats::leader_epochs::LeaderEpochs;
use crate::log::placeholders::placeholder;
use crate::segment::batch_scan::{BatchScan, ScannedBatch};
use crate::segment::verification::find_intact;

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
    /// incomplete write.
    pub(super) fn assess(
        &self,
        segment: &Segment,
        failure: &Failure,
        later: &[Arc<Segment>],
    ) -> Result<Damage, StorageError> {
        refuse_old_format(segment.file(), failure.position)?;
        let end_offset = segment.end_offset();
        let next_base = later.first().map_or(i64::MAX, |next| next.base_offset());
        let length = segment.file().length().map_err(segment.error("read"))?;
        let behind = failure.position + 1..length;
        let next = find_intact(segment.file(), behind, end_offset..next_base);
        let next = next.map_err(segment.error("read"))?;
        let is_followed = next.is_some() || !later.is_empty();
        let invalid = failure.position..next.map_or(length, |next| next.position);
        let claimed = BatchScan::new(segment.file(), invalid.start, invalid.end, 0).next_batch();
        let claimed = claimed.ok().flatten().filter(|batch| batch.end() == invalid.end);
        claimed.inspect(|batch| self.evidence.borrow_mut().note_damaged_batch(batch));
        // A marker may end with zeros of its own.
        let was_marker = claimed.is_some_and(|batch| batch.header.size_bytes() == MARKER_BYTES);
        let is_altered = was_marker && self.options.is_same_boot
            || is_altered(segment, invalid, next.is_some()).map_err(segment.error("read"))?;
        // The bytes were once complete if they are known to have been on disk, or if something
        // follows them and they are not a hole that a power cut has left. Nothing behind such a
        // hole was acknowledged, and keeping it would make a producer's retry look like a
        // duplicate.
        let was_whole = end_offset < self.whole_until()
            || is_followed && (self.options.was_clean || self.options.is_same_boot || is_altered);
        if !was_whole && is_altered {
            self.note_lost_end(end_offset)?;
        } else if !was_whole && next.is_some() {
            self.note_doubtful_end(end_offset)?;
        }
        let (file, position) = (segment.file().path().display(), failure.position);
        let what = &failure.what;
        if was_whole {
            error!(
                %file, position, end_offset, what,
                "a segment is damaged: keeping what is intact"
            );
        } else {
            let bytes = length - position;
            warn!(%file, position, bytes, end_offset, what, "cutting off an incomplete write");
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
        epochs: &mut LeaderEpochs,
    ) -> Result<Arc<Segment>, StorageError> {
        let lost = OffsetRange { first: segment.end_offset(), next: next.header.base_offset };
        let knows_epochs =
            self.find_lost_epochs(segment, position..next.position, &next.header, epochs);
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
            file.sync_data()
        };
        self.note_missing(lost)?;
        self.note_repairable(lost, knows_epochs)?;
        write().map_err(StorageError::io("repair", path))?;
        let mut discard = self.discard(Reason::Repair { valid_until: lost.first });
        discard.middle(segment.file(), position..next.position, lost.first..lost.next, &aside)?;
        self.file_system.sync_folder(self.folder).map_err(StorageError::io("repair", path))?;
        let (base_offset, now_ms) = (segment.base_offset(), self.options.now_ms);
        let opened = Segment::open(&self.file_system, self.folder, base_offset, now_ms);
        opened.map(Arc::new).map_err(StorageError::io("open", path))
    }

    /// Whether the leader epochs of damaged bytes are certain, which lie between the segment's
    /// valid batches and `next`. If not, the log cannot be compared with others.
    pub(super) fn find_lost_epochs(
        &self,
        segment: &Segment,
        damaged: Range<u64>,
        next: &BatchHeader,
        epochs: &mut LeaderEpochs,
    ) -> bool {
        let first = segment.end_offset();
        let known = epochs.epoch_for_offset(first);
        if next.base_offset <= self.epochs_checked_until.get()
            || known == Some(next.partition_leader_epoch)
        {
            return true;
        }
        // Of a single batch whose offset and length are right, the epoch beside them is believed.
        let single = BatchScan::new(segment.file(), damaged.start, damaged.end, 0).next_batch();
        let single = single
            .ok()
            .flatten()
            .filter(|batch| batch.end() == damaged.end && batch.header.base_offset == first);
        let possible = known.unwrap_or(0)..=next.partition_leader_epoch;
        let stored = single.map(|batch| batch.header.partition_leader_epoch);
        let only = (possible.start() == possible.end()).then_some(next.partition_leader_epoch);
        let Some(epoch) = only.or(stored).filter(|epoch| possible.contains(epoch)) else {
            return false;
        };
        if known != Some(epoch) {
            epochs.assign(epoch, first);
        }
        true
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
            segment.file().sync_data()
        };
        fill().map_err(segment.error("repair"))
    }

    /// Everything before this offset was on disk once.
    pub(super) fn whole_until(&self) -> i64 {
        self.options.recovery_point.max(self.options.known_end)
    }

    /// Records on disk that the log may have had records from `end` on, so that it does not lead
    /// while another replica can.
    pub(super) fn note_doubtful_end(&self, end: i64) -> Result<(), StorageError> {
        let doubt = OffsetRange { first: end, next: end };
        if self.missing.borrow().contains(&doubt) {
            return Ok(());
        }
        warn!(folder = %self.folder.display(), end, "the log may have lost its newest records");
        self.add_missing(doubt)
    }

    /// [`Recovery::note_doubtful_end`] after damage. Unlike what a power cut takes, the records may
    /// have been acknowledged, so the loss is reported if this log comes to lead.
    pub(super) fn note_lost_end(&self, end: i64) -> Result<(), StorageError> {
        self.evidence.borrow_mut().note_lost_end(end)?;
        self.note_doubtful_end(end)
    }

    pub(super) fn doubt_from(&self, offset: i64) {
        self.doubted_from.update(|first| Some(first.map_or(offset, |first| first.min(offset))));
    }

    /// Takes the `later` segments out of a log that ends with `last`.
    pub(super) fn end_log_at(
        &self,
        last: &Segment,
        later: &[Arc<Segment>],
    ) -> Result<(), StorageError> {
        for segment in later {
            if has_intact(segment)? {
                self.note_doubtful_end(last.end_offset())?;
            }
        }
        self.take_out(later)
    }

    /// Records on disk that offsets are missing. Must be called before an empty batch replaces
    /// them, which hides the gap.
    pub(super) fn note_missing(&self, lost: OffsetRange) -> Result<(), StorageError> {
        if !self.is_needed(lost) || self.missing.borrow().contains(&lost) {
            return Ok(());
        }
        let (folder, first, last) = (self.folder.display(), lost.first, lost.next - 1);
        error!(%folder, first, last, "records are missing that the log once had");
        self.evidence.borrow_mut().note_gap(lost)?;
        self.add_missing(lost)
    }

    /// Whether the range has offsets that nobody has deleted.
    fn is_needed(&self, lost: OffsetRange) -> bool {
        lost.first.max(self.options.log_start_offset) < lost.next
    }

    fn add_missing(&self, lost: OffsetRange) -> Result<(), StorageError> {
        let mut missing = self.missing.borrow_mut();
        missing.push(lost);
        missing.sort_by_key(|range| range.first);
        write_ranges(&self.file_system, self.folder, MISSING_OFFSETS_FILE, &missing)
    }

    /// Records on disk that a placeholder stands for damaged bytes in the middle of the log, so
    /// that a copy of those batches alone would make it whole. That needs their leader epochs.
    pub(super) fn note_repairable(
        &self,
        lost: OffsetRange,
        knows_epochs: bool,
    ) -> Result<(), StorageError> {
        if !self.is_needed(lost) {
            return Ok(());
        }
        if !knows_epochs {
            self.gaps_without_epochs.borrow_mut().push(lost);
            return Ok(());
        }
        let mut repairable = self.repairable.borrow_mut();
        if repairable.contains(&lost) {
            return Ok(());
        }
        repairable.push(lost);
        repairable.sort_by_key(|range| range.first);
        write_ranges(&self.file_system, self.folder, DAMAGED_OFFSETS_FILE, &repairable)
    }

    /// Cuts a segment at `position`, where its valid batches end with the offset `valid_until`.
    pub(super) fn cut(
        &self,
        segment: &Segment,
        position: u64,
        valid_until: i64,
    ) -> Result<(), StorageError> {
        let mut discard = self.discard(Reason::Repair { valid_until });
        discard.tail(segment.file(), position, valid_until..valid_until)
    }

    /// Removes the `.log` file of a segment, which is another segment's.
    pub(super) fn take_out_foreign(
        &self,
        segment: &Segment,
        is_last: bool,
    ) -> Result<(), StorageError> {
        let (file, base_offset) = (segment.file(), segment.base_offset());
        // The log had no records, so somebody may have moved them here on purpose.
        if self.options.was_clean && self.whole_until() == 0 {
            let what = "it has segments that were written for another partition. To serve them, \
                        remove their attribute with \"setfattr -x user.ottla.segment *.log\"; \
                        otherwise move the partition's directory away";
            let (path, what) = (self.folder.to_owned(), what.to_owned());
            return Err(StorageError::WrongDirectory { path, what });
        }
        error!(
            file = %file.path().display(),
            "the file was written for another partition or offset: moving it to the trash"
        );
        if is_last && !self.options.was_clean {
            self.note_lost_end(base_offset)?;
        }
        let mut discard = self.discard(Reason::Repair { valid_until: base_offset });
        let Some(renamed) = discard.segment(file, base_offset..base_offset)? else { return Ok(()) };
        self.file_system.remove(&renamed).map_err(StorageError::io("remove", &renamed))
    }

    /// Removes segments behind the log's end.
    pub(super) fn take_out(&self, segments: &[Arc<Segment>]) -> Result<(), StorageError> {
        let Some(first) = segments.first() else { return Ok(()) };
        let mut discard = self.discard(Reason::Repair { valid_until: first.base_offset() });
        for segment in segments.iter().rev() {
            let snapshot = segment_file(self.folder, segment.base_offset(), ".snapshot");
            for path in segment.discard(&mut discard)?.into_iter().chain([snapshot]) {
                self.file_system.remove(&path).map_err(StorageError::io("remove", &path))?;
            }
        }
        Ok(())
    }
}

/// Whether invalid bytes were written completely and have changed since.
fn is_altered(segment: &Segment, invalid: Range<u64>, precedes_intact: bool) -> io::Result<bool> {
    let mut scan = BatchScan::new(segment.file(), invalid.start, invalid.end, 0);
    let is_complete = precedes_intact || matches!(scan.next_batch(), Ok(Some(_)));
    Ok(is_complete && !has_unwritten(segment.file(), invalid, segment.end_offset())?)
}

fn has_intact(segment: &Segment) -> Result<bool, StorageError> {
    let length = segment.file().length().map_err(segment.error("read"))?;
    let found = find_intact(segment.file(), 0..length, segment.base_offset()..i64::MAX);
    Ok(found.map_err(segment.error("read"))?.is_some())
}
