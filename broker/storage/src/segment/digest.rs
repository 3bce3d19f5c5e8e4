//! Hashes runs of batches, so that replicas can be compared without sending their records.

use std::cmp::Reverse;
use std::ops::Range;

use ottla_protocol::record_batch::BatchHeader;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::batch_scan::ScannedBatch;
use super::damage::Extent;
use crate::limits::{COMPARED_BYTES, COMPARED_RUNS_MAX};

/// The hash of consecutive batches whose CRCs were verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Digest {
    pub hash: u64,
    pub next_offset: i64,
}

impl Digest {
    pub(crate) fn starting_at(offset: i64) -> Self {
        Self { hash: 0, next_offset: offset }
    }

    /// `None` if an intact replica may have another batch there: each one compacts by itself, and
    /// converts messages of old formats by itself.
    pub(crate) fn with(self, header: &BatchHeader) -> Option<Self> {
        let is_as_produced = header.base_offset <= self.next_offset
            && header.records_count > header.last_offset_delta
            && header.delete_horizon_ms().is_none()
            && header.partition_leader_epoch >= 0;
        let fields = (u128::from(header.base_offset.unsigned_abs()) << 32) | u128::from(header.crc);
        let hash = xxh3_64_with_seed(&fields.to_be_bytes(), self.hash);
        is_as_produced.then(|| Self { hash, next_offset: header.next_offset() })
    }
}

/// Divides the batches of a segment that lie within some offsets into runs. What compaction has
/// changed ends a run.
#[derive(Debug)]
pub(crate) struct Runs {
    pub offsets: Range<i64>,
    runs: Vec<(Extent, Digest)>,
    /// Of all batches within the offsets.
    pub size_bytes: u64,
}

impl Runs {
    pub(crate) fn within(offsets: Range<i64>) -> Self {
        Self { offsets, runs: Vec::new(), size_bytes: 0 }
    }

    /// Has to see the batches in order.
    pub(crate) fn see(&mut self, batch: &ScannedBatch) {
        let extent = batch.extent();
        if extent.offsets.start < self.offsets.start || extent.offsets.end > self.offsets.end {
            return;
        }
        self.size_bytes += extent.size_bytes();
        if let Some((run, digest)) = self.runs.last_mut()
            && run.size_bytes() < COMPARED_BYTES
            && let Some(longer) = digest.with(&batch.header)
        {
            (run.positions.end, run.offsets.end) = (extent.positions.end, extent.offsets.end);
            *digest = longer;
        } else if let Some(digest) = Digest::starting_at(extent.offsets.start).with(&batch.header) {
            if self.runs.len() >= 2 * COMPARED_RUNS_MAX {
                self.keep_largest();
            }
            self.runs.push((extent, digest));
        }
    }

    fn keep_largest(&mut self) {
        self.runs.sort_by_key(|(run, _)| Reverse(run.size_bytes()));
        self.runs.truncate(COMPARED_RUNS_MAX);
        self.runs.sort_by_key(|(run, _)| run.positions.start);
    }

    /// In order, with their hashes.
    pub(crate) fn finish(mut self) -> Vec<(Extent, u64)> {
        self.keep_largest();
        self.runs.into_iter().map(|(run, digest)| (run, digest.hash)).collect()
    }
}
