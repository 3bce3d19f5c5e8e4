//! A *manifest*: which pieces make up a partition's part in the bucket.

use std::ops::Range;

use ottla_common::cluster_tree::{RemoteLog, UnendedTransaction};
use ottla_common::types::TopicId;
use serde::{Deserialize, Serialize};

use super::piece::{Aborted, EpochStart, PieceSummary};
use crate::limits::PAGE_EXTENTS;
use crate::names::{PartitionKey, TAILS};

/// A piece, and the offsets that are read from it. It may have more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    pub object: String,
    pub position: u64,
    pub index_bytes: u64,
    pub bytes: u64,
    pub base_offset: i64,
    pub end_offset: i64,
    /// The time of the upload, if no record has a timestamp.
    pub max_timestamp: i64,
}

impl Extent {
    /// Stands for offsets whose object is not known, during a recovery. It is never stored.
    pub(crate) fn gap(offsets: Range<i64>) -> Self {
        Self { base_offset: offsets.start, end_offset: offsets.end, ..Self::default() }
    }

    pub(crate) fn is_gap(&self) -> bool {
        self.object.is_empty()
    }

    /// The size that its object has at least.
    pub fn end_position(&self) -> u64 {
        self.position + self.index_bytes + self.bytes
    }
}

/// An object with a list of extents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub object: String,
    pub end_offset: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub topic_id: TopicId,
    pub partition: i32,
    /// The writer's.
    pub leader_epoch: i32,
    /// Tails of earlier leader epochs may hold records that an unclean election has given up.
    pub unclean_epoch: i32,
    pub written_at_ms: i64,
    pub start_offset: i64,
    pub end_offset: i64,
    /// See [`RemoteLog::is_tiered`].
    pub is_tiered: bool,
    /// How far the log was compacted when all of it was last uploaded, and when that was.
    pub cleaned_offset: i64,
    pub rewritten_at_ms: i64,
    pub epochs: Vec<EpochStart>,
    pub unended: Vec<UnendedTransaction>,
    /// Transactions that a restore has aborted, against the indexes of their pieces.
    pub aborted: Vec<Aborted>,
    pub pages: Vec<Page>,
    /// Without a gap from the start to the end. In the object, only those behind the last page.
    pub extents: Vec<Extent>,
}

impl Manifest {
    pub fn empty(key: PartitionKey, offset: i64) -> Self {
        Self {
            topic_id: key.topic_id,
            partition: key.partition,
            leader_epoch: -1,
            unclean_epoch: -1,
            start_offset: offset,
            end_offset: offset,
            ..Self::default()
        }
    }

    pub fn key(&self) -> PartitionKey {
        PartitionKey { topic_id: self.topic_id, partition: self.partition }
    }

    pub fn bytes(&self) -> u64 {
        self.extents.iter().map(|extent| extent.bytes).sum()
    }

    /// The extents from the one with `offset` on.
    pub fn extents_from(&self, offset: i64) -> &[Extent] {
        &self.extents[self.extents.partition_point(|extent| extent.end_offset <= offset)..]
    }

    pub fn epoch_at(&self, offset: i64) -> Option<i32> {
        epoch_at(&self.epochs, offset)
    }

    /// The largest epoch that is not above `epoch` and its end, if a later one follows it here.
    pub fn end_of_epoch(&self, epoch: i32) -> Option<(i32, i64)> {
        let later = self.epochs.partition_point(|start| start.epoch <= epoch);
        let found = self.epochs[..later].last().map_or(epoch, |start| start.epoch);
        Some((found, self.epochs.get(later)?.offset))
    }

    /// Appends a piece that begins at the end or before it, and reaches beyond.
    pub fn push(&mut self, object: &str, position: u64, piece: &PieceSummary, now_ms: i64) {
        let base_offset = self.end_offset;
        assert!(piece.base_offset <= base_offset && base_offset < piece.end_offset, "a gap");
        for start in &piece.epochs {
            if self.epochs.last().is_none_or(|last| last.epoch < start.epoch) {
                self.epochs.push(EpochStart { offset: start.offset.max(base_offset), ..*start });
            }
        }
        self.unended.retain(|known| !piece.ended.contains(&known.producer_id));
        for begun in &piece.unended {
            if self.unended.iter().all(|known| known.producer_id != begun.producer_id) {
                self.unended.push(*begun);
            }
        }
        self.end_offset = piece.end_offset;
        self.extents.push(Extent {
            object: object.to_owned(),
            position,
            index_bytes: piece.index_bytes,
            bytes: piece.bytes,
            base_offset,
            end_offset: piece.end_offset,
            max_timestamp: if piece.max_timestamp < 0 { now_ms } else { piece.max_timestamp },
        });
    }

    /// Appends a gap, which ends all transactions.
    pub(crate) fn push_gap(&mut self, end_offset: i64) {
        self.extents.push(Extent::gap(self.end_offset..end_offset));
        self.end_offset = end_offset;
        self.unended.clear();
    }

    /// Reads the offsets of an extent from another piece. Pages from its own on are written again.
    pub fn replace(&mut self, place: usize, extent: Extent) {
        assert_eq!(self.extents[place].end_offset, extent.end_offset);
        self.pages.retain(|page| page.end_offset < extent.end_offset);
        self.extents[place] = extent;
    }

    /// Drops what lies before `offset`, which may be beyond the end.
    pub fn advance_start(&mut self, offset: i64) {
        if offset > self.end_offset {
            self.end_offset = offset;
            self.epochs.clear();
            self.unended.clear();
        }
        let start = self.start_offset.max(offset);
        self.start_offset = start;
        self.extents.retain(|extent| extent.end_offset > start);
        self.pages.retain(|page| page.end_offset > start);
        self.aborted.retain(|aborted| aborted.last_offset >= start);
        let begun = self.epochs.partition_point(|epoch| epoch.offset <= start);
        self.epochs.drain(..begun.saturating_sub(1));
    }

    /// Drops what lies from `offset` on, which may be before the start.
    pub fn truncate(&mut self, offset: i64) {
        if offset >= self.end_offset {
            return;
        }
        (self.start_offset, self.end_offset) = (self.start_offset.min(offset), offset);
        let is_empty = self.start_offset == offset;
        self.extents.retain(|extent| extent.base_offset < offset && !is_empty);
        if let Some(last) = self.extents.last_mut() {
            last.end_offset = last.end_offset.min(offset);
        }
        self.pages.retain(|page| page.end_offset <= offset && !is_empty);
        self.epochs.retain(|start| start.offset < offset);
        self.aborted.retain(|aborted| aborted.first_offset < offset);
        // The log that caused the cut knows its own transactions.
        self.unended.clear();
    }

    /// Has the transactions without markers end as aborted, whatever their outcome was: the rest
    /// of their records may be missing.
    pub fn abort_unended(&mut self) {
        for open in self.unended.iter_mut().filter(|open| !open.is_aborted) {
            open.is_aborted = true;
            let (producer_id, first_offset) = (open.producer_id, open.first_offset);
            self.aborted.push(Aborted { producer_id, first_offset, last_offset: self.end_offset });
        }
    }

    /// The extents that no page has.
    pub fn unpaged(&self) -> &[Extent] {
        self.extents_from(self.pages.last().map_or(i64::MIN, |page| page.end_offset))
    }

    /// The extents that are due for a page.
    pub fn next_page(&self) -> Option<&[Extent]> {
        self.unpaged().get(..PAGE_EXTENTS)
    }

    /// The form for the object.
    pub fn stored(&self) -> Self {
        Self { extents: self.unpaged().to_vec(), ..self.clone() }
    }

    /// What is wrong with a manifest whose pages are loaded.
    pub fn flaw(&self) -> Option<String> {
        let first = self.extents.first().map(|extent| extent.base_offset.min(self.start_offset));
        let mut offset = first.unwrap_or(self.start_offset);
        for extent in &self.extents {
            if extent.base_offset != offset {
                return Some(format!("it lacks offset {offset}"));
            }
            offset = extent.end_offset;
        }
        (offset != self.end_offset).then(|| format!("it lacks offset {offset}"))
    }

    /// The keys of all objects that it needs.
    pub fn objects(&self) -> impl Iterator<Item = &str> {
        let pages = self.pages.iter().map(|page| page.object.as_str());
        self.extents.iter().map(|extent| extent.object.as_str()).chain(pages)
    }

    pub fn uses_tails(&self) -> bool {
        self.extents.iter().any(|extent| extent.object.starts_with(TAILS))
    }

    pub fn pointer(&self, name: &str) -> RemoteLog {
        RemoteLog {
            topic_id: self.topic_id,
            partition: self.partition,
            manifest: Some(name.to_owned()),
            leader_epoch: self.leader_epoch,
            start_offset: self.start_offset,
            start_epoch: self.epoch_at(self.start_offset).unwrap_or(-1),
            end_offset: self.end_offset,
            last_epoch: self.epochs.last().map_or(-1, |last| last.epoch),
            bytes: self.bytes(),
            is_tiered: self.is_tiered,
            uses_tails: self.uses_tails(),
            unended: self.unended.clone(),
        }
    }
}

pub fn epoch_at(epochs: &[EpochStart], offset: i64) -> Option<i32> {
    epochs[..epochs.partition_point(|start| start.offset <= offset)].last().map(|it| it.epoch)
}
