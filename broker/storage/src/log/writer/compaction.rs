//! Puts a compacted segment in the place of those that it was made of. Readers continue meanwhile,
//! and after a crash there are either the old segments or the new one.
//!
//! | step | what a crash after it leaves, and what recovery does |
//! |---|---|
//! | all of `N.*.cleaned` are on disk | `.cleaned` files, which are removed |
//! | `N.log.cleaned` → `N.log.swap`, on disk | from here on the new segment counts |
//! | `N.index.cleaned` → `N.index.swap` and so on | the same |
//! | the old files → `.deleted`, on disk | the same |
//! | `N.log.swap` → `N.log` | indexes with `.swap` names, which are renamed |
//! | `N.index.swap` → `N.index` and so on | nothing |
//!
//! [`temporary_files`](super::super::temporary_files) is that part of recovery. Readers that have
//! an old segment open may use its files for another `file.delete.delay.ms`.

use std::ops::Range;
use std::sync::Arc;

use super::LogWriter;
use crate::disk::discard::Reason;
use crate::error::StorageError;
use crate::segment::{CLEANED_SUFFIX, SEGMENT_SUFFIXES, SWAP_SUFFIX, Segment, segment_file};

/// The segments that a compacted one replaces.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplacedSegments<'a> {
    /// Next to one another in the log.
    pub sources: &'a [Arc<Segment>],
    /// Where another `.cleaned` segment begins, which takes the place of their end.
    pub second_base_offset: Option<i64>,
    /// [`LogOffsets::truncations`](crate::offsets::LogOffsets::truncations) when they were
    /// read.
    pub truncations: u64,
    pub now_ms: i64,
    /// When the files of the replaced segments are removed.
    pub due_ms: i64,
}

impl LogWriter {
    /// Replaces segments by the complete `.cleaned` one of the same base offset. Returns `false`,
    /// and changes nothing, if the log was truncated since or has not all of them any more. The
    /// journal must have no entries for them.
    pub(crate) fn replace_segments(
        &mut self,
        replaced: &ReplacedSegments<'_>,
    ) -> Result<bool, StorageError> {
        let (Some(first), Some(last)) = (replaced.sources.first(), replaced.sources.last()) else {
            return Ok(false);
        };
        let is_current = self.offsets.get().truncations == replaced.truncations;
        if !is_current || self.segments.position_of(replaced.sources).is_none() {
            return Ok(false);
        }
        let (folder, base_offset) = (self.folder.clone(), first.base_offset());
        let (file_system, path) = (folder.file_system(), folder.path());
        let mut swap = || {
            // First the second one: recovery cuts the placeholder that overlaps it.
            let place =
                |base_offset| self.place_cleaned(base_offset..last.end_offset(), replaced.now_ms);
            let second = replaced.second_base_offset.map(place).transpose()?;
            self.rename_all(base_offset, replaced)?;
            let opened = Segment::open(file_system, path, base_offset, replaced.now_ms);
            let segment = opened.map_err(StorageError::io("open", path))?;
            let end_offset = replaced.second_base_offset.unwrap_or_else(|| last.end_offset());
            segment.adopt(end_offset).map_err(segment.error("open"))?;
            Ok([Arc::new(segment)].into_iter().chain(second).collect())
        };
        // If only a part was done, recovery does the rest.
        let segments = swap().inspect_err(|error| folder.dir().fail(error))?;
        self.segments.replace(replaced.sources, segments);
        // The writer's lock keeps the log from being deleted or moved, which would rename the
        // folder.
        let synced = file_system.sync_folder(path).map_err(StorageError::io("flush", path));
        synced.map_err(|error| folder.failed(error))?;
        Ok(true)
    }

    /// Gives a complete `.cleaned` segment that replaces no other its names, and opens it.
    pub(super) fn place_cleaned(
        &self,
        offsets: Range<i64>,
        now_ms: i64,
    ) -> Result<Arc<Segment>, StorageError> {
        let (file_system, path, base) =
            (self.folder.file_system(), self.folder.path(), offsets.start);
        let place = || {
            // The batches first: indexes without them would pass for a segment that was lost.
            for suffix in SEGMENT_SUFFIXES {
                let from = segment_file(path, base, &format!("{suffix}{CLEANED_SUFFIX}"));
                if suffix == ".log" || file_system.exists(&from) {
                    file_system.rename(&from, &segment_file(path, base, suffix))?;
                }
                if suffix == ".log" {
                    file_system.sync_folder(path)?;
                }
            }
            file_system.sync_folder(path)?;
            let segment = Segment::open(file_system, path, base, now_ms)?;
            segment.adopt(offsets.end).map(|()| Arc::new(segment))
        };
        place().map_err(StorageError::io("add a segment to", path))
    }

    fn rename_all(
        &mut self,
        base_offset: i64,
        replaced: &ReplacedSegments<'_>,
    ) -> Result<(), StorageError> {
        let folder = self.folder.clone();
        let (file_system, path) = (folder.file_system(), folder.path());
        let rename = |suffix: &str, from: &str, to: &str| {
            let from = segment_file(path, base_offset, &format!("{suffix}{from}"));
            // Without the batches, an empty segment would replace the old ones.
            if suffix != ".log" && !file_system.exists(&from) {
                return Ok(());
            }
            let to = segment_file(path, base_offset, &format!("{suffix}{to}"));
            file_system.rename(&from, &to).map_err(StorageError::io("rename", &from))
        };
        let sync = || file_system.sync_folder(path).map_err(StorageError::io("flush", path));
        rename(".log", CLEANED_SUFFIX, SWAP_SUFFIX)?;
        sync()?;
        for suffix in SEGMENT_SUFFIXES.into_iter().filter(|suffix| *suffix != ".log") {
            rename(suffix, CLEANED_SUFFIX, SWAP_SUFFIX)?;
        }
        let replacement = segment_file(path, base_offset, &format!(".log{SWAP_SUFFIX}"));
        let mut discard = folder.discard(Reason::Compaction { replacement });
        for segment in replaced.sources {
            if segment.base_offset() == base_offset {
                // The new segment keeps its producer snapshot.
                self.segments.delete(segment, replaced.due_ms, &mut discard)?;
            } else {
                self.delete_segment(segment, replaced.due_ms, &mut discard)?;
            }
        }
        sync()?;
        for suffix in SEGMENT_SUFFIXES {
            rename(suffix, SWAP_SUFFIX, "")?;
        }
        Ok(())
    }
}
