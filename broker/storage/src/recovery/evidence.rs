//! Saves what a log's other files say about the transactions at a gap, before recovery rebuilds
//! them without the lost batches. [`repair`](crate::repair) works out the outcomes from that.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tracing::warn;

use super::expected::Expected;
use crate::disk::files::FileSystem;
use crate::error::StorageError;
use crate::formats::checkpoints::{Content, OffsetRange};
use crate::formats::unresolved_losses::{GapEvidence, OpenTransactions, UnresolvedLosses};
use crate::log::producers::SnapshotFiles;
use crate::segment::Segment;
use crate::segment::aborted_index::AbortedEntry;
use crate::segment::batch_scan::ScannedBatch;

/// A transaction marker has one record, with a key and a value of fixed sizes.
pub(super) const MARKER_BYTES: usize = 78;

/// Outlasts the attempts to open one log, since the first may rebuild files.
pub(super) struct Evidence {
    file_system: FileSystem,
    folder: PathBuf,
    losses: UnresolvedLosses,
    is_file_damaged: bool,
    /// An earlier start has rebuilt the files around a gap whose markers are not back yet.
    is_tainted: bool,
    /// The entries of `.txnindex`, by base offset.
    aborted: Option<BTreeMap<i64, Vec<AbortedEntry>>>,
    snapshot: Option<OpenTransactions>,
    new_gaps: Vec<OffsetRange>,
    plain_batches: Vec<OffsetRange>,
}

impl Evidence {
    pub(super) fn read(file_system: &FileSystem, folder: &Path) -> Result<Self, StorageError> {
        let (losses, is_file_damaged) = match UnresolvedLosses::read(file_system, folder)? {
            Content::Missing => (UnresolvedLosses::default(), false),
            Content::Found(losses) => (losses, false),
            Content::Damaged(what) => {
                warn!(folder = %folder.display(), what, "examining the log's gaps again");
                (UnresolvedLosses::default(), true)
            }
        };
        let is_tainted =
            is_file_damaged || !losses.unexamined.is_empty() || !losses.pending.is_empty();
        Ok(Self {
            file_system: file_system.clone(),
            folder: folder.to_owned(),
            losses,
            is_file_damaged,
            is_tainted,
            aborted: None,
            snapshot: None,
            new_gaps: Vec::new(),
            plain_batches: Vec::new(),
        })
    }

    pub(super) fn note_segments(&mut self, segments: &[Arc<Segment>]) {
        self.aborted.get_or_insert_with(|| {
            let entries =
                |segment: &Arc<Segment>| segment.state().read().aborted.entries().to_vec();
            let all = segments.iter().map(|segment| (segment.base_offset(), entries(segment)));
            all.filter(|(_, entries)| !entries.is_empty()).collect()
        });
    }

    /// Whether the transaction index had a marker at `end` or behind it. An entry is only damaged
    /// if `segments` have an earlier marker of its transaction.
    pub(super) fn has_abort_from(&self, end: i64, segments: &[Arc<Segment>]) -> bool {
        let is_in_log = |entry: &AbortedEntry| {
            let is_same = |other: &AbortedEntry| {
                (other.producer_id, other.first_offset) == (entry.producer_id, entry.first_offset)
                    && other.last_offset < end
            };
            segments.iter().any(|it| it.state().read().aborted.entries().iter().any(is_same))
        };
        let mut entries = self.aborted.iter().flat_map(BTreeMap::values).flatten();
        entries.any(|entry| entry.last_offset >= end && !is_in_log(entry))
    }

    /// Takes the newest snapshot, unless it has one.
    pub(super) fn note_snapshots(
        &mut self,
        snapshots: &mut SnapshotFiles,
    ) -> Result<(), StorageError> {
        if self.snapshot.is_none()
            && let Some(offset) = snapshots.newest()
            && let Ok(producers) = snapshots.read(offset)?
        {
            let entries = producers.entries().iter();
            let open = entries.filter_map(|(id, it)| Some((*id, it.current_txn_first_offset?)));
            self.snapshot = Some(OpenTransactions { offset, open: open.collect() });
        }
        Ok(())
    }

    /// A damaged batch whose length agrees with what follows it.
    pub(super) fn note_damaged_batch(&mut self, batch: &ScannedBatch) {
        let (first, next) = (batch.header.base_offset, batch.header.next_offset());
        let is_plain = batch.header.size_bytes() != MARKER_BYTES;
        self.plain_batches.extend(is_plain.then_some(OffsetRange { first, next }));
    }

    /// Must be on disk before the gap is, so that no crash leaves it unexamined.
    pub(super) fn note_gap(&mut self, gap: OffsetRange) -> Result<(), StorageError> {
        self.new_gaps.push(gap);
        self.losses.note_gap(gap);
        self.losses.write(&self.file_system, &self.folder)
    }

    pub(super) fn note_lost_end(&mut self, end: i64) -> Result<(), StorageError> {
        self.losses.note_lost_end(end);
        self.losses.write(&self.file_system, &self.folder)
    }

    /// `missing` are all of the log's missing records.
    pub(super) fn finish(
        &mut self,
        missing: &[OffsetRange],
        end: i64,
        expected: Option<&Expected>,
    ) -> Result<UnresolvedLosses, StorageError> {
        if self.is_file_damaged {
            missing.iter().for_each(|gap| self.losses.note_gap(*gap));
            let doubt = missing.iter().find(|range| range.first == range.next);
            self.losses.lost_end = self.losses.lost_end.or(doubt.map(|range| range.first));
        }
        for &gap in &self.new_gaps {
            let evidence = self.of(gap, expected);
            let mut blank = self.losses.unexamined.iter_mut();
            if let Some(blank) = blank.find(|known| known.offsets == evidence.offsets) {
                *blank = evidence;
            }
        }
        let settled_count = self.losses.settled.len();
        self.losses.reopen_behind(end);
        let is_reopened = self.losses.settled.len() < settled_count;
        if self.is_file_damaged || is_reopened || !self.new_gaps.is_empty() {
            self.losses.write(&self.file_system, &self.folder)?;
        }
        Ok(self.losses.clone())
    }

    fn of(&self, gap: OffsetRange, expected: Option<&Expected>) -> GapEvidence {
        let evidence = GapEvidence {
            offsets: gap.first..gap.next,
            has_no_marker: self.plain_batches.contains(&gap),
            ..GapEvidence::default()
        };
        let Some(found) = self.aborted.as_ref().filter(|_| !self.is_tainted) else {
            return evidence;
        };
        let reaches_gap = |entry: &&AbortedEntry| {
            let mut gaps = self.new_gaps.iter();
            gaps.any(|gap| entry.first_offset < gap.next && entry.last_offset >= gap.first)
        };
        let aborted = found.values().flatten().filter(reaches_gap);
        GapEvidence {
            aborted: aborted.map(|it| (it.producer_id, it.first_offset..it.last_offset)).collect(),
            aborted_known_until: expected.map_or(0, |it| it.aborted_known_until(gap.first, found)),
            snapshot: self.snapshot.clone(),
            ..evidence
        }
    }
}
