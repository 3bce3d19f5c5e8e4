//! The segments of one log, oldest first. The last one is active: appends go there.
//!
//! Readers take the whole list at once ([`SegmentList`]) and never wait. Only the log's writer
//! changes it, through its [`SegmentWriter`], which keeps files and list in step.

use std::sync::Arc;

use arc_swap::ArcSwap;

use super::deleted_files::DeletedFiles;
use super::folder::LogFolder;
use crate::disk::discard::Discard;
use crate::error::StorageError;
use crate::log_config::LogConfig;
use crate::segment::damage::Extent;
use crate::segment::{SEGMENT_SUFFIXES, Segment, segment_file};

/// The segments from the one on that may hold `offset`.
pub(crate) fn segments_from(segments: &[Arc<Segment>], offset: i64) -> &[Arc<Segment>] {
    let after = segments.partition_point(|segment| segment.base_offset() <= offset);
    segments.get(after.saturating_sub(1)..).unwrap_or_default()
}

/// Never empty.
#[derive(Debug)]
pub(crate) struct SegmentList {
    segments: ArcSwap<Vec<Arc<Segment>>>,
    /// Files of segments that have left the list and wait for their removal.
    deleted: DeletedFiles,
}

impl SegmentList {
    pub(crate) fn new(segments: Vec<Arc<Segment>>) -> Self {
        Self { segments: ArcSwap::from_pointee(segments), deleted: DeletedFiles::default() }
    }

    /// For short use: many of these at once make each slower.
    pub(crate) fn load(&self) -> arc_swap::Guard<Arc<Vec<Arc<Segment>>>> {
        self.segments.load()
    }

    /// For use over calls to the disk.
    pub(crate) fn load_full(&self) -> Arc<Vec<Arc<Segment>>> {
        self.segments.load_full()
    }

    pub(crate) fn active(&self) -> Arc<Segment> {
        let segments = self.load();
        let Some(active) = segments.last() else { panic!("a log has no active segment") };
        active.clone()
    }

    /// The segment from which a read at this offset is served.
    pub(crate) fn find(&self, offset: i64) -> Option<Arc<Segment>> {
        let segments = self.load();
        segments_from(&segments, offset).iter().find(|found| found.end_offset() > offset).cloned()
    }

    /// The answer holds for as long as the caller has the writer's lock.
    pub(crate) fn contains(&self, segment: &Arc<Segment>) -> bool {
        let segments = self.load();
        let found = segments_from(&segments, segment.base_offset()).first();
        found.is_some_and(|found| Arc::ptr_eq(found, segment))
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.load().iter().map(|segment| segment.size()).sum()
    }

    pub(crate) fn deleted(&self) -> &DeletedFiles {
        &self.deleted
    }
}

/// Changes the list. There is one for each log, behind the writer's lock.
#[derive(Debug)]
pub(crate) struct SegmentWriter {
    folder: Arc<LogFolder>,
    list: Arc<SegmentList>,
    /// The list before the last [`SegmentWriter::add`], if nothing else has changed since. The next
    /// one reuses it, so that a roll does not copy all segments.
    previous: Option<Arc<Vec<Arc<Segment>>>>,
}

impl SegmentWriter {
    pub(crate) fn new(folder: Arc<LogFolder>, list: Arc<SegmentList>) -> Self {
        Self { folder, list, previous: None }
    }

    pub(crate) fn list(&self) -> &SegmentList {
        &self.list
    }

    fn store(&mut self, segments: Vec<Arc<Segment>>) {
        self.list.segments.store(Arc::new(segments));
        self.previous = None;
    }

    /// Creates a segment after the active one and makes it active.
    pub(crate) fn add(
        &mut self,
        config: &LogConfig,
        base_offset: i64,
        now_ms: i64,
    ) -> Result<Arc<Segment>, StorageError> {
        let segment = Arc::new(self.create(config, base_offset, now_ms)?);
        self.folder.note_added_files();
        // A reader may still have the previous list.
        let mut segments = self.previous.take().and_then(Arc::into_inner).unwrap_or_default();
        segments.extend_from_slice(self.list.load().get(segments.len()..).unwrap_or_default());
        segments.push(segment.clone());
        self.previous = Some(self.list.segments.swap(Arc::new(segments)));
        Ok(segment)
    }

    /// Creates all files of a new segment, or none: when the disk is full, the log continues in the
    /// active segment, and a file left here would later pass for that one's end.
    fn create(
        &self,
        config: &LogConfig,
        base_offset: i64,
        now_ms: i64,
    ) -> Result<Segment, StorageError> {
        let (file_system, path) = (self.folder.file_system(), self.folder.path());
        let create = || {
            let segment = Segment::create(file_system, path, base_offset, now_ms)?;
            if config.preallocate {
                segment.file().reserve(config.planned_segment_bytes(self.list.size_bytes()))?;
            }
            Ok(segment)
        };
        create().map_err(StorageError::io("create a segment in", path)).inspect_err(|_| {
            for suffix in SEGMENT_SUFFIXES {
                let file = segment_file(path, base_offset, suffix);
                let removed = file_system.remove(&file);
                if let Err(error) = removed.map_err(StorageError::io("remove", &file)) {
                    self.folder.dir().fail(&error);
                }
            }
            // The names may have reached the disk, and must be gone from it before the log grows
            // past them.
            self.folder.note_changed_names();
        })
    }

    /// Cuts all batches from `offset` on, and the batch that `offset` is inside of. Returns what
    /// was cut from the segment that is active now.
    pub(crate) fn truncate_to(
        &mut self,
        offset: i64,
        index_interval_bytes: u32,
        discard: &mut Discard<'_>,
    ) -> Result<Option<Extent>, StorageError> {
        let segments = self.list.load_full();
        let kept = segments.partition_point(|segment| segment.base_offset() <= offset).max(1);
        let (kept, removed) = segments.split_at(kept.min(segments.len()));
        self.store(kept.to_vec());
        // Newest first, so that a crash in between leaves no hole.
        for segment in removed.iter().rev() {
            self.delete(segment, 0, discard)?;
        }
        self.list.active().truncate_to(offset, index_interval_bytes, discard)
    }

    /// Deletes the files of all segments. [`SegmentWriter::restart_at`] has to follow.
    pub(crate) fn delete_all(&mut self, discard: &mut Discard<'_>) -> Result<(), StorageError> {
        let segments = self.list.load_full();
        segments.iter().rev().try_for_each(|segment| self.delete(segment, 0, discard))
    }

    /// Replaces all segments by an empty one.
    pub(crate) fn restart_at(&mut self, base_offset: i64) -> Result<(), StorageError> {
        let (file_system, path) = (self.folder.file_system(), self.folder.path());
        // The folder has just been changed, so this is about now.
        let now_ms = file_system.modified_ms(path).unwrap_or(0);
        let created = Segment::create(file_system, path, base_offset, now_ms);
        let segment = created.map_err(StorageError::io("create a segment in", path))?;
        self.folder.note_changed_names();
        self.store(vec![Arc::new(segment)]);
        Ok(())
    }

    /// Takes the oldest segments out of the list, but never the active one. The caller deletes
    /// their files.
    pub(crate) fn take_oldest(&mut self, count: usize) -> Vec<Arc<Segment>> {
        let mut oldest = self.list.load().to_vec();
        let kept = oldest.split_off(count.min(oldest.len().saturating_sub(1)));
        self.store(kept);
        oldest
    }

    /// Puts a closed segment before all others.
    pub(crate) fn prepend(&mut self, segment: Arc<Segment>) {
        let segments = std::iter::once(segment).chain(self.list.load().iter().cloned()).collect();
        self.store(segments);
    }

    /// Puts `new` in the place of `sources`, which must be in the list next to one another.
    pub(crate) fn replace(&mut self, sources: &[Arc<Segment>], new: Vec<Arc<Segment>>) {
        let mut segments = self.list.load().to_vec();
        if let Some(place) = self.position_of(sources) {
            segments.splice(place..place + sources.len(), new);
        }
        self.store(segments);
    }

    /// Where these segments are in the list; `None` if one of them is gone or is active.
    pub(crate) fn position_of(&self, sources: &[Arc<Segment>]) -> Option<usize> {
        let segments = self.list.load();
        let (_active, closed) = segments.split_last()?;
        let first = sources.first()?;
        let place = closed.iter().position(|segment| Arc::ptr_eq(segment, first))?;
        let present = closed.get(place..place.checked_add(sources.len())?)?;
        let are_same = present.iter().zip(sources).all(|(one, other)| Arc::ptr_eq(one, other));
        are_same.then_some(place)
    }

    /// Renames the files of a segment, and has them removed at `due_ms`. Readers that have
    /// them open can continue.
    pub(crate) fn delete(
        &self,
        segment: &Segment,
        due_ms: i64,
        discard: &mut Discard<'_>,
    ) -> Result<(), StorageError> {
        self.list.deleted.add(segment.discard(discard)?, due_ms);
        Ok(())
    }
}
