//! Compares a checked segment with the other replicas. Checksums do not show batches that are valid
//! but belong elsewhere, such as those of another log's file.
//!
//! The broker asks the others for [`hash_of`] each [`Run`], and says what they have answered.

use std::ops::Range;
use std::sync::Arc;

use ottla_common::types::BrokerId;
use tracing::error;

use super::Version;
use crate::disk::device::DeviceFile;
use crate::error::StorageError;
use crate::formats::checkpoints::OffsetRange;
use crate::log::Log;
use crate::log::damage::Difference;
use crate::log::segments::segments_from;
use crate::segment::Segment;
use crate::segment::batch_scan::BatchScan;
use crate::segment::damage::Extent;
use crate::segment::digest::{Digest, Runs};
use crate::segment::verification::Findings;

/// Committed batches that every intact replica has alike, unless it has compacted or deleted them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    pub offsets: Range<i64>,
    pub size_bytes: u64,
    pub hash: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Agreement {
    Equal,
    /// No other replica has answered with a hash.
    Unknown,
    /// This broker has other records, and no majority says which are right.
    Differs(BrokerId),
    /// The other replicas agree with each other, and not with this one.
    Outvoted,
}

#[derive(Debug)]
pub struct Comparison {
    segment: Arc<Segment>,
    version: Version,
    runs: Vec<(Extent, u64)>,
    committed_end: i64,
    /// Of the committed batches, whether they are in a run or not.
    pub size_bytes: u64,
}

impl Comparison {
    pub(super) fn new(segment: &Arc<Segment>, version: Version, runs: Runs) -> Self {
        let (committed_end, size_bytes) = (runs.offsets.end, runs.size_bytes);
        Self { segment: segment.clone(), version, committed_end, size_bytes, runs: runs.finish() }
    }

    pub fn runs(&self) -> Vec<Run> {
        let run = |(extent, hash): &(Extent, u64)| Run {
            offsets: extent.offsets.clone(),
            size_bytes: extent.size_bytes(),
            hash: *hash,
        };
        self.runs.iter().map(run).collect()
    }

    /// Takes a verdict for each run. Those that are outvoted count as damaged from now on; returns
    /// how many ranges that makes.
    pub fn conclude(self, log: &Log, verdicts: &[Agreement]) -> Result<usize, StorageError> {
        let Self { segment, version, runs, committed_end, .. } = self;
        let mut writer = log.writer()?;
        if !version.is_current(log, &segment) {
            return Ok(0);
        }
        let judged = || runs.iter().map(|(extent, _)| extent).zip(verdicts);
        let (known, whole) = (log.damage().differences().all(), segment.extent());
        let committed = whole.offsets.start..whole.offsets.end.min(committed_end);
        let differences = judged().flat_map(|(Extent { offsets, .. }, verdict)| {
            let (broker, is_outvoted) = match *verdict {
                Agreement::Equal => return Vec::new(),
                Agreement::Unknown => {
                    return known.iter().filter(|it| it.overlaps(offsets)).cloned().collect();
                }
                Agreement::Differs(broker) => (Some(broker), false),
                Agreement::Outvoted => (None, true),
            };
            vec![Difference { offsets: offsets.clone(), broker, is_outvoted }]
        });
        log.damage().differences().replace(&writer, &committed, differences.collect())?;
        let outvoted = judged().filter(|(_, verdict)| **verdict == Agreement::Outvoted);
        let mut damage: Vec<Extent> = outvoted.map(|(run, _)| run.clone()).collect();
        // What cannot be compared is not to be trusted in such a file.
        if !damage.is_empty() && whole.offsets.start < log.offsets().cleaned {
            damage = vec![whole];
        }
        if damage.is_empty() {
            return Ok(0);
        }
        segment.condition().note_outvoted();
        let has_own_epochs = segment.has_own_epochs();
        segment.note_findings(Findings { damage, has_own_epochs, ..Findings::default() });
        let mut parts = Vec::new();
        for Extent { offsets, .. } in segment.damage() {
            let (name, file) = (log.topic_partition(), segment.file().path().display());
            error!(log = %name, %file, ?offsets, "the other replicas agree on other records");
            parts.push(OffsetRange { first: offsets.start, next: offsets.end });
        }
        // So that producers and transactions are worked out again after the repair.
        log.damage().await_parts(&mut writer, &parts)?;
        Ok(parts.len())
    }
}

/// The hash of this log's batches at the offsets of another replica's [`Run`]. `None` if it does
/// not have them all committed, intact and as they were produced.
pub fn hash_of(log: &Log, offsets: &Range<i64>) -> Option<u64> {
    let (before, segments) = (log.offsets(), log.segments().load_full());
    log.check_usable().ok()?;
    if offsets.start < before.start || offsets.end > before.high_watermark {
        return None;
    }
    let mut digest = Digest::starting_at(offsets.start);
    for segment in segments_from(&segments, offsets.start) {
        if digest.next_offset >= offsets.end {
            break;
        }
        let invalid = |error| drop(segment.scan_failed(error));
        let Some(first) = segment.find_batch(digest.next_offset).map_err(invalid).ok()? else {
            continue;
        };
        let file = DeviceFile::of(segment.file(), &|_| true).ok()?;
        let whole = segment.extent();
        let scan = BatchScan::new(&file, first.position, whole.positions.end, 0);
        let mut scan = scan.in_order(whole.offsets);
        while digest.next_offset < offsets.end
            && let Some(batch) = scan.next_verified().map_err(invalid).ok()?
        {
            segment.intact_around(batch.header.base_offset).ok()?;
            digest = digest.with(&batch.header)?;
        }
    }
    let is_whole = digest.next_offset >= offsets.end;
    (is_whole && log.offsets().truncations == before.truncations).then_some(digest.hash)
}
