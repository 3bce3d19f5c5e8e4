//! Which file of the journal takes the next commit, and which laps wait for their retirement.
//! Nothing here does I/O.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use super::file::{JournalFile, whole_blocks};
use super::format::LapId;
use super::policy::{Backlog, FileSizing};
use crate::disk::files::OpenFolder;
use crate::offsets::{LogOffsets, OffsetTracker};
use crate::segment::Segment;

/// Replay makes system calls for each entry, however small. This many take a few seconds.
const LAP_ENTRIES_MAX: u64 = if cfg!(test) { 64 } else { 512 * 1024 };

/// A segment with batches in a lap.
#[derive(Clone, Debug)]
pub(crate) struct JournaledSegment {
    pub segment: Arc<Segment>,
    /// Its folder, if the segment is so new that its name may not be on disk.
    pub new_in: Option<Arc<OpenFolder>>,
    pub offsets: Arc<OffsetTracker>,
    /// The log's offsets before the batches were read.
    pub before: LogOffsets,
}

#[derive(Debug)]
pub(super) struct Lap {
    pub id: LapId,
    pub file: Arc<JournalFile>,
    /// Where the next commit is written.
    pub position: u64,
    entries: u64,
    /// By the address of the segment.
    segments: HashMap<usize, JournaledSegment>,
}

impl Lap {
    /// How much of `bytes_max` counts as used: the share of its bytes or of its entries.
    fn filled(&self, bytes_max: u64) -> u64 {
        self.position.max((bytes_max / LAP_ENTRIES_MAX).saturating_mul(self.entries))
    }

    pub(super) fn add_entry(&mut self, journaled: &JournaledSegment) {
        self.entries += 1;
        let known = self.segments.entry(Arc::as_ptr(&journaled.segment).addr());
        // Retirement marks the log as synced up to the offsets of its latest commit.
        known.or_insert_with(|| journaled.clone()).before = journaled.before;
    }

    pub(super) fn segments(&self) -> impl Iterator<Item = &JournaledSegment> {
        self.segments.values()
    }
}

#[derive(Debug, Default)]
pub(super) struct Laps {
    pub current: Option<Lap>,
    /// Laps that wait for their retirement, oldest first.
    pub ended: VecDeque<Lap>,
    /// Files without commits.
    pub spare: Vec<Arc<JournalFile>>,
    /// Both files, whatever they are used for; none if they have to be created.
    pub files: Vec<Arc<JournalFile>>,
    pub last_number: u64,
    /// The most that a file may take, as of the last commit.
    pub file_bytes_max: u64,
    pub sizing: FileSizing,
    /// Set after an error, until the next checkpoint.
    pub is_paused: bool,
}

impl Laps {
    pub(super) fn end_current(&mut self) {
        self.ended.extend(self.current.take());
    }

    /// Whether a lap has to be retired, or the files created.
    pub(super) fn needs_maintenance(&self) -> bool {
        !self.ended.is_empty() || (self.files.is_empty() && !self.is_paused)
    }

    pub(super) fn backlog(&self) -> Backlog {
        let bytes_max = self.file_bytes_max;
        let sizes = self.current.as_ref().map(|lap| (lap.filled(bytes_max), lap.file.size()));
        let (bytes, file_bytes) = sizes.unwrap_or_default();
        Backlog { bytes, file_bytes, bytes_max }
    }

    /// The size to which the files grow.
    pub(super) fn wanted_bytes(&self) -> u64 {
        whole_blocks(self.sizing.wanted_bytes().min(self.file_bytes_max))
    }

    /// A file that is smaller than the load needs. Not that of the current lap, whose commits
    /// would wait for each step; a file that becomes current finishes only the step in progress.
    pub(super) fn file_to_grow(&self) -> Option<&Arc<JournalFile>> {
        let is_current = |file| self.current.as_ref().is_some_and(|it| Arc::ptr_eq(&it.file, file));
        let mut files = self.files.iter().filter(|file| !self.is_paused && !is_current(file));
        files.find(|file| file.size() < self.wanted_bytes())
    }

    /// The lap that takes a commit of this size, if a file is ready. A lap ends at the end of its
    /// file. But while the other file is being retired it continues, and the caller has to make
    /// room: logs that sync their own files would slow the retirement down even more.
    pub(super) fn for_commit(&mut self, size: u64, now: Instant) -> Option<&mut Lap> {
        if let Some(lap) = &self.current {
            let is_full = lap.position + size > lap.file.size();
            if is_full {
                self.sizing.note_full(lap.file.size(), lap.segments.len(), now);
            }
            let is_at_limit = lap.filled(self.file_bytes_max) + size > self.file_bytes_max;
            if is_at_limit || (is_full && !self.spare.is_empty()) {
                self.end_current();
            }
        }
        if self.current.is_none() {
            let salt = getrandom::u64().ok()?;
            self.spare.sort_by_key(|file| file.size());
            let file = self.spare.pop()?;
            self.last_number += 1;
            let (id, segments) = (LapId { number: self.last_number, salt }, HashMap::new());
            self.current = Some(Lap { id, file, position: 0, entries: 0, segments });
        }
        self.current.as_mut()
    }
}
