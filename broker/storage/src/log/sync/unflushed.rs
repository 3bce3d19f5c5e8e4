//! Where a log's flushed batches end, and the batches behind that place, which a commit of the
//! journal copies.

use std::io;
use std::sync::Arc;

use crate::journal::format::{CommitBuffer, EntryPlace};
use crate::log::folder::LogFolder;
use crate::offsets::LogOffsets;
use crate::segment::Segment;

/// How much of a segment is on disk, with all segments before it.
#[derive(Clone, Copy, Debug)]
pub(super) struct FlushedPosition {
    base_offset: i64,
    size: u64,
    /// How often the log had been truncated. The position is void after another truncation.
    truncations: u64,
}

impl FlushedPosition {
    /// The end of the last segment, for a flush that begins now.
    pub(super) fn end_of(segments: &[Arc<Segment>], before: &LogOffsets) -> Option<Self> {
        let (active, truncations) = (segments.last()?, before.truncations);
        Some(Self { base_offset: active.base_offset(), size: active.size(), truncations })
    }

    /// `None` unless the same segment has grown.
    pub(super) fn bytes_since(&self, start: &Self) -> Option<u64> {
        let is_same =
            self.base_offset == start.base_offset && self.truncations == start.truncations;
        self.size.checked_sub(start.size).filter(|bytes| is_same && *bytes > 0)
    }
}

/// The batches of a segment from `position` on.
pub(super) struct SegmentEnd {
    pub segment: Arc<Segment>,
    position: u64,
    length: u64,
    end_offset: i64,
}

impl SegmentEnd {
    fn of(segment: &Arc<Segment>, position: u64) -> Option<Self> {
        let state = segment.state().read();
        let (length, end_offset) = (state.size.checked_sub(position)?, state.end_offset);
        Some(Self { segment: segment.clone(), position, length, end_offset })
    }

    fn add_to(&self, commit: &mut CommitBuffer, folder: &LogFolder) -> io::Result<bool> {
        let folder_name = folder.path().file_name().and_then(|name| name.to_str());
        let place = EntryPlace {
            folder_name: folder_name.ok_or(io::ErrorKind::InvalidInput)?,
            topic_id: folder.topic_id().unwrap_or_default(),
            base_offset: self.segment.base_offset(),
            position: self.position,
            end_offset: self.end_offset,
        };
        let read = |batches: &mut [u8]| {
            if self.segment.recent().copy_to(batches, self.position) {
                return Ok(());
            }
            self.segment.file().read_exact_at(batches, self.position)
        };
        commit.add(&place, usize::try_from(self.length).map_err(io::Error::other)?, read)
    }
}

/// The batches behind a [`FlushedPosition`].
pub(super) struct UnflushedBatches {
    /// Those in the segment that a roll has closed, if there are any.
    pub closed: Option<SegmentEnd>,
    pub active: SegmentEnd,
    pub has_rolled: bool,
    pub end: FlushedPosition,
}

impl UnflushedBatches {
    /// `None` if the journal cannot take them: after a truncation, after several rolls, and after a
    /// roll that no batch has followed.
    pub(super) fn behind(
        start: FlushedPosition,
        segments: &[Arc<Segment>],
        before: &LogOffsets,
    ) -> Option<Self> {
        if start.truncations != before.truncations {
            return None;
        }
        let (closed, active) = match segments {
            [.., active] if active.base_offset() == start.base_offset => {
                (None, SegmentEnd::of(active, start.size)?)
            }
            [.., closed, active] if closed.base_offset() == start.base_offset => {
                // If it is flushed, compaction may have replaced it, and the position means
                // nothing.
                let is_flushed = before.flushed >= active.base_offset();
                let closed =
                    if is_flushed { None } else { Some(SegmentEnd::of(closed, start.size)?) };
                let active = SegmentEnd::of(active, 0).filter(|active| active.length > 0)?;
                (closed.filter(|closed| closed.length > 0), active)
            }
            _ => return None,
        };
        let (base_offset, size) = (active.segment.base_offset(), active.position + active.length);
        let end = FlushedPosition { base_offset, size, ..start };
        Some(Self { closed, active, has_rolled: base_offset != start.base_offset, end })
    }

    pub(super) fn bytes(&self) -> u64 {
        self.closed.as_ref().map_or(0, |closed| closed.length) + self.active.length
    }

    /// Adds all of them or none. Returns `false` if the commit has no room.
    pub(super) fn add_to(&self, commit: &mut CommitBuffer, folder: &LogFolder) -> io::Result<bool> {
        commit.all_or_none(|commit| {
            let has_room = self.closed.as_ref().map_or(Ok(true), |it| it.add_to(commit, folder))?;
            Ok(has_room && self.active.add_to(commit, folder)?)
        })
    }
}
