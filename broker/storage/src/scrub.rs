//! Checks the segments of a log that is in use. Damaged batches are noted for
//! [`repair`](crate::repair), and damaged indexes are rebuilt at once.
//!
//! A scrub goes from the newest segment to the oldest, so that it ends however fast the log grows.

use std::sync::Arc;

use ottla_common::types::TopicPartition;
use tracing::{error, info};

use crate::dir::log_dirs::LogDir;
use crate::disk::device::{DeviceFile, Pace};
use crate::disk::files::ReadAt;
use crate::error::StorageError;
use crate::formats::checkpoints::{Content, SCRUB_FILE, read_offsets, write_offsets};
use crate::log::Log;
use crate::segment::Segment;
use crate::segment::damage::Extent;
use crate::segment::index_check::IndexCheck;
use crate::segment::verification::{Findings, find_damage};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckedSegment {
    pub base_offset: i64,
    pub size_bytes: u64,
    pub damaged_ranges: usize,
    pub has_new_indexes: bool,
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
    let version = || (segment.version(), log.offsets().truncations);
    let before = log.writer().map(|_writer| version())?;
    let scanned = scan(log, segment, medium, pace);
    let _writer = log.writer()?;
    if version() != before || !log.segments().contains(segment) {
        return Ok(None);
    }
    let (findings, indexes) = scanned?;
    let (name, file) = (log.topic_partition(), segment.file().path().display());
    let known = segment.damage();
    for found in findings.damage.iter().filter(|found| !known.contains(found)) {
        let Extent { positions, offsets } = found;
        error!(log = %name, %file, ?offsets, ?positions, "a segment is damaged");
        segment.distrust();
    }
    let damaged_ranges = findings.damage.len();
    segment.note_findings(findings);
    let has_new_indexes = damaged_ranges == 0 && !indexes.has_passed();
    if has_new_indexes {
        info!(log = %name, %file, "rebuilding indexes that differ from their segment");
        segment.rebuild_indexes(&indexes).map_err(|error| log.failed(error))?;
        log.cleaning().note_repair();
    }
    let (base_offset, size_bytes) = (segment.base_offset(), indexes.extent.size_bytes());
    Ok(Some(CheckedSegment { base_offset, size_bytes, damaged_ranges, has_new_indexes }))
}

fn scan(
    log: &Log,
    segment: &Segment,
    medium: Medium,
    pace: Pace<'_>,
) -> Result<(Findings, IndexCheck), StorageError> {
    let indexes = IndexCheck::begin(segment, log.config().index_interval_bytes, pace);
    let mut indexes = indexes.map_err(segment.error("read the indexes of"))?;
    // An append notes its epochs after its batches are in the segment.
    let epochs = log.writer().map(|_writer| log.epochs().epochs())?;
    let device = DeviceFile::open(log.dir().file_system(), segment.file().path(), pace);
    let device = device.map_err(segment.error("open"))?;
    let file: &dyn ReadAt = if medium == Medium::Device { &device } else { segment.file() };
    let extent = indexes.extent.clone();
    let findings = find_damage(file, &extent, &epochs, &mut |batch| indexes.see(batch));
    Ok((findings.map_err(segment.error("read"))?, indexes))
}
