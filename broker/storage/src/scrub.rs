//! Checks the segments of a log that is in use. Damaged batches are noted for
//! [`repair`](crate::repair), and damaged indexes are rebuilt at once.
//!
//! A scrub goes from the newest segment to the oldest, so that it ends however fast the log grows.

pub mod comparison;

use std::cmp::Ordering;
use std::sync::Arc;

use ottla_common::types::TopicPartition;
use tracing::{error, info};

use crate::dir::log_dirs::LogDir;
use crate::disk::device::{DeviceFile, Pace};
use crate::disk::files::{AroundBadBlocks, ReadAt};
use crate::error::{StorageError, is_bad_block};
use crate::formats::checkpoints::{Content, SCRUB_FILE, read_offsets, write_offsets};
use crate::log::Log;
use crate::segment::Segment;
use crate::segment::damage::Extent;
use crate::segment::digest::Runs;
use crate::segment::index_check::IndexCheck;
use crate::segment::verification::{Findings, find_damage};
use comparison::Comparison;

#[derive(Debug, Default)]
pub struct CheckedSegment {
    pub base_offset: i64,
    pub size_bytes: u64,
    pub damaged_ranges: usize,
    pub has_new_indexes: bool,
    /// What is left to do for a segment without damage.
    pub comparison: Option<Comparison>,
}

/// A scrub continues with the segments of this log that begin before the offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScrubPosition {
    pub log: TopicPartition,
    pub offset: i64,
}

impl ScrubPosition {
    /// `None` also if the file cannot be read: the scrub then starts over.
    pub fn read(dir: &LogDir) -> Option<Self> {
        let read = read_offsets(dir.file_system(), &dir.path().join(SCRUB_FILE));
        let Ok(Content::Found(mut offsets)) = read else { return None };
        offsets.pop_first().map(|(log, offset)| Self { log, offset })
    }

    pub fn write(&self, dir: &LogDir) -> Result<(), StorageError> {
        dir.check_online()?;
        let offsets = [(self.log.clone(), self.offset)].into();
        write_offsets(dir.file_system(), &dir.path().join(SCRUB_FILE), &offsets)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Medium {
    Device,
    PageCache,
}

/// Checks the newest segment that begins before `offset`; `None` if there is none.
///
/// # Errors
/// If the log is closed, a file cannot be opened, or `pace` interrupts.
pub fn scrub_before(
    log: &Log,
    offset: i64,
    pace: Pace<'_>,
) -> Result<Option<CheckedSegment>, StorageError> {
    loop {
        let segments = log.segments().load_full();
        let mut earlier = segments.iter().rev().filter(|found| found.base_offset() < offset);
        let Some(segment) = earlier.find(|found| found.size() > 0).cloned() else {
            return Ok(None);
        };
        drop(segments);
        if let Some(checked) = check_segment(log, &segment, Medium::Device, pace)? {
            return Ok(Some(checked));
        }
    }
}

/// `None` if the segment was truncated, repaired or removed meanwhile.
pub(crate) fn check_segment(
    log: &Log,
    segment: &Arc<Segment>,
    medium: Medium,
    pace: Pace<'_>,
) -> Result<Option<CheckedSegment>, StorageError> {
    let before = log.writer().map(|_writer| Version::of(log, segment))?;
    let scanned = scan(log, segment, medium, pace);
    let _writer = log.writer()?;
    if !before.is_current(log, segment) {
        return Ok(None);
    }
    let Scanned { mut findings, indexes, runs, end_offset } =
        scanned.map_err(|error| match &error {
            StorageError::Io { source, .. } if is_bad_block(source) => log.failed(error),
            _ => error,
        })?;
    check_length(log, segment, &mut findings, end_offset == indexes.extent.offsets.end);
    let (name, file) = (log.topic_partition(), segment.file().path().display());
    let known = segment.damage();
    for found in findings.damage.iter().filter(|found| !known.contains(found)) {
        let Extent { positions, offsets } = found;
        error!(log = %name, %file, ?offsets, ?positions, "a segment is damaged");
        segment.distrust();
    }
    segment.note_findings(findings);
    let needs_new_file = segment.condition().needs_new_file();
    let damaged_ranges = segment.damage().len().max(needs_new_file.into());
    let has_new_indexes = damaged_ranges == 0 && !indexes.has_passed();
    if has_new_indexes {
        info!(log = %name, %file, "rebuilding indexes that differ from their segment");
        segment.rebuild_indexes(&indexes).map_err(|error| log.failed(error))?;
        log.cleaning().note_repair();
    }
    Ok(Some(CheckedSegment {
        base_offset: segment.base_offset(),
        size_bytes: indexes.extent.size_bytes(),
        damaged_ranges,
        has_new_indexes,
        comparison: (damaged_ranges == 0).then(|| Comparison::new(segment, before, runs)),
    }))
}

/// Changes when a segment is truncated or repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Version {
    of_segment: u64,
    truncations: u64,
}

impl Version {
    fn of(log: &Log, segment: &Segment) -> Self {
        Self { of_segment: segment.version(), truncations: log.offsets().truncations }
    }

    /// The answer holds for as long as the caller has the writer's lock.
    fn is_current(self, log: &Log, segment: &Arc<Segment>) -> bool {
        self == Self::of(log, segment) && log.segments().contains(segment)
    }
}

/// Needs the writer's lock. A compacted segment of another length may be a copy from before a
/// compaction. Its batches are valid, and may have values whose tombstones are gone. `has_same_end`
/// says that the batches end where they should.
fn check_length(log: &Log, segment: &Segment, findings: &mut Findings, has_same_end: bool) {
    let (Ok(length), whole) = (segment.file().length(), segment.extent()) else { return };
    findings.needs_new_file |= length > whole.positions.end;
    let may_be_older = match length.cmp(&whole.positions.end) {
        Ordering::Equal => false,
        Ordering::Greater => !has_same_end,
        // No copy ends inside a batch.
        Ordering::Less => findings.damage.last().is_none_or(|last| last.positions.start >= length),
    };
    if may_be_older && whole.offsets.start < log.offsets().cleaned {
        (findings.damage, findings.needs_new_file) = (vec![whole], true);
    }
}

struct Scanned {
    findings: Findings,
    indexes: IndexCheck,
    runs: Runs,
    /// Behind the last intact batch.
    end_offset: i64,
}

fn scan(
    log: &Log,
    segment: &Segment,
    medium: Medium,
    pace: Pace<'_>,
) -> Result<Scanned, StorageError> {
    let indexes = IndexCheck::begin(segment, log.config().index_interval_bytes, pace);
    let mut indexes = indexes.map_err(segment.error("read the indexes of"))?;
    // An append notes its epochs after its batches are in the segment.
    let epochs = log.writer().map(|_writer| log.epochs().epochs())?;
    let device = DeviceFile::of(segment.file(), pace).map_err(segment.error("open"))?;
    let cached = AroundBadBlocks::new(segment.file());
    let file: &dyn ReadAt = if medium == Medium::Device { &device } else { &cached };
    let (extent, offsets) = (indexes.extent.clone(), log.offsets());
    let mut runs = Runs::within(offsets.start..offsets.high_watermark);
    let mut end_offset = extent.offsets.start;
    let findings = find_damage(file, &extent, &epochs, &mut |batch| {
        indexes.see(batch);
        runs.see(batch);
        end_offset = batch.header.next_offset();
    });
    let findings = findings.map_err(segment.error("read"))?;
    let needs_new_file = device.is_unfit() || cached.has_bad_blocks();
    Ok(Scanned { findings: Findings { needs_new_file, ..findings }, indexes, runs, end_offset })
}
