//! A *piece*: consecutive batches of one partition behind their index. An object holds one piece,
//! a tail many.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_common::cluster_tree::UnendedTransaction;
use ottla_protocol::crc32c;
use ottla_protocol::record_batch::{RecordBatch, batches};
use serde::{Deserialize, Serialize};

use crate::error::BucketError;
use crate::limits::BLOCK_BYTES;

/// What a `read_committed` read returns, from a log or from the bucket.
#[derive(Clone, Debug, Default)]
pub struct Chunk {
    /// Whole batches.
    pub batches: Bytes,
    /// The offset after them.
    pub next_offset: i64,
    /// The producer ID and first offset of each aborted transaction among them.
    pub aborted: Vec<(i64, i64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aborted {
    pub producer_id: i64,
    pub first_offset: i64,
    /// The marker's offset; `i64::MAX` if that is behind the piece.
    pub last_offset: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochStart {
    pub epoch: i32,
    pub offset: i64,
}

/// Whole batches that are downloaded together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    pub end_offset: i64,
    /// From the end of the index.
    pub position: u64,
    pub bytes: u64,
    pub max_timestamp: i64,
    pub crc: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PieceIndex {
    pub blocks: Vec<Block>,
    /// All that have a batch in the piece, wherever their markers are.
    pub aborted: Vec<Aborted>,
}

/// What a manifest has to learn of a piece.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PieceSummary {
    pub base_offset: i64,
    pub end_offset: i64,
    pub index_bytes: u64,
    /// Of the batches.
    pub bytes: u64,
    pub max_timestamp: i64,
    pub epochs: Vec<EpochStart>,
    /// The producers that have a marker in it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub ended: BTreeSet<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unended: Vec<UnendedTransaction>,
}

#[derive(Debug)]
pub struct PieceBuilder {
    summary: PieceSummary,
    index: PieceIndex,
    batches: Vec<Bytes>,
    /// The aborted transactions whose markers have not come yet: first offsets by producer.
    aborting: BTreeSet<(i64, i64)>,
    unended: BTreeMap<i64, UnendedTransaction>,
}

impl PieceBuilder {
    pub fn new(base_offset: i64) -> Self {
        let (end_offset, max_timestamp) = (base_offset, -1);
        Self {
            summary: PieceSummary { base_offset, end_offset, max_timestamp, ..Default::default() },
            index: PieceIndex::default(),
            batches: Vec::new(),
            aborting: BTreeSet::new(),
            unended: BTreeMap::new(),
        }
    }

    pub fn end_offset(&self) -> i64 {
        self.summary.end_offset
    }

    pub fn bytes(&self) -> u64 {
        self.summary.bytes
    }

    /// Adds what was read from [`PieceBuilder::end_offset`] on, as far as it begins before `until`.
    /// If nothing does, compaction has removed the rest, and the piece ends at `until`.
    pub fn add(&mut self, chunk: Chunk, until: i64) -> Result<(), BucketError> {
        self.aborting.extend(chunk.aborted.iter().filter(|(_, first)| *first < until));
        let (mut is_first, from) = (true, self.end_offset());
        for batch in batches(chunk.batches) {
            // A batch that the disk has damaged must not replace the replicas' good ones.
            let batch =
                batch.and_then(|batch| batch.validate().map(|()| batch)).map_err(|error| {
                    let offset = self.end_offset();
                    BucketError::Refused(format!(
                        "the batch at offset {offset} is damaged: {error}"
                    ))
                })?;
            if batch.header.base_offset >= until {
                break;
            }
            if batch.header.next_offset() > from {
                self.add_batch(batch);
                is_first = false;
            }
        }
        if is_first {
            self.summary.end_offset = until;
        }
        Ok(())
    }

    fn add_batch(&mut self, batch: RecordBatch) {
        let RecordBatch { header, bytes } = batch;
        let (summary, size) = (&mut self.summary, bytes.len() as u64);
        let epoch = header.partition_leader_epoch;
        if epoch > summary.epochs.last().map_or(-1, |last| last.epoch) {
            summary.epochs.push(EpochStart { epoch, offset: header.base_offset });
        }
        let blocks = &mut self.index.blocks;
        if blocks.last().is_none_or(|last| last.bytes + size > BLOCK_BYTES as u64) {
            let position = summary.bytes;
            blocks.push(Block { end_offset: 0, position, bytes: 0, max_timestamp: -1, crc: 0 });
        }
        if let Some(block) = blocks.last_mut() {
            block.end_offset = header.next_offset();
            block.bytes += size;
            block.max_timestamp = block.max_timestamp.max(header.max_timestamp);
            block.crc = crc32c::append(block.crc, &bytes);
        }
        summary.end_offset = header.next_offset();
        summary.bytes += size;
        summary.max_timestamp = summary.max_timestamp.max(header.max_timestamp);
        self.batches.push(bytes);
        if !header.is_transactional() && !header.is_control() {
            return;
        }
        let producer_id = header.producer_id;
        let begun = (producer_id, i64::MIN)..=(producer_id, header.last_offset());
        let aborted_from = self.aborting.range(begun).next().map(|(_, first)| *first);
        if !header.is_control() {
            self.unended.entry(producer_id).or_insert(UnendedTransaction {
                producer_id,
                producer_epoch: header.producer_epoch,
                first_offset: aborted_from.unwrap_or(header.base_offset),
                is_aborted: aborted_from.is_some(),
            });
            return;
        }
        summary.ended.insert(producer_id);
        self.unended.remove(&producer_id);
        if let Some(first_offset) = aborted_from {
            self.aborting.remove(&(producer_id, first_offset));
            let last_offset = header.base_offset;
            self.index.aborted.push(Aborted { producer_id, first_offset, last_offset });
        }
    }

    /// Without the size of the index.
    pub(crate) fn summary(&self) -> PieceSummary {
        PieceSummary { unended: self.unended.values().copied().collect(), ..self.summary.clone() }
    }

    /// Those that are known to lack their markers at the end, the aborted ones last.
    pub(crate) fn open_transactions(mut self) -> Vec<UnendedTransaction> {
        for (producer_id, first_offset) in self.aborting {
            let earlier = UnendedTransaction {
                producer_id,
                producer_epoch: 0,
                first_offset,
                is_aborted: true,
            };
            self.unended.entry(producer_id).or_insert(earlier);
        }
        let mut open: Vec<_> = self.unended.into_values().collect();
        open.sort_by_key(|transaction| transaction.is_aborted);
        open
    }

    pub fn finish(mut self) -> (PieceSummary, Bytes) {
        let summary = self.summary();
        for (producer_id, first_offset) in self.aborting {
            self.index.aborted.push(Aborted { producer_id, first_offset, last_offset: i64::MAX });
        }
        let index = super::wrap(&self.index);
        (
            PieceSummary { index_bytes: index.len() as u64, ..summary },
            super::join(index, self.batches),
        )
    }
}
