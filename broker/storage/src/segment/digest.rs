//! Hashes runs of batches, so that replicas can be compared without sending their records.

use std::ops::Range;

use ottla_protocol::record_batch::BatchHeader;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::batch_scan::ScannedBatch;
use super::damage::Extent;
use crate::limits::COMPARED_BYTES;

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

/// Divides the batches of a segment that lie within some offsets into runs.
#[derive(Debug)]
pub(crate) struct Runs {
    offsets: Range<i64>,
    runs: Vec<(Extent, Option<Digest>)>,
}

impl Runs {
    pub(crate) fn within(offsets: Range<i64>) -> Self {
        Self { offsets, runs: Vec::new() }
    }

    /// Has to see the batches in order.
    pub(crate) fn see(&mut self, batch: &ScannedBatch) {
        let Extent { positions, offsets } = batch.extent();
        if offsets.start < self.offsets.start || offsets.end > self.offsets.end {
            return;
        }
        match self.runs.last_mut().filter(|(run, _)| run.size_bytes() < COMPARED_BYTES) {
            Some((run, digest)) => {
                (run.positions.end, run.offsets.end) = (positions.end, offsets.end);
                *digest = digest.and_then(|digest| digest.with(&batch.header));
            }
            None => {
                let digest = Digest::starting_at(offsets.start).with(&batch.header);
                self.runs.push((batch.extent(), digest));
            }
        }
    }

    /// Those that can be compared, with their hashes.
    pub(crate) fn finish(self) -> Vec<(Extent, u64)> {
        self.runs.into_iter().filter_map(|(run, digest)| Some((run, digest?.hash))).collect()
    }
}
