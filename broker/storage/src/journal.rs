//! The journal of a log directory: one write and one sync bring the new batches of any number of
//! logs to disk. Segment files are still written, but synced later; after a crash,
//! [`replay`] writes into them what they may have lost.
//!
//! The journal has two files. A **lap** fills one of them with commits. Then the other takes over,
//! and the full lap is **retired**: its segments are synced, and the file is cleared for a later
//! lap. The files are created on first use, grow with the load, and are removed by a clean stop.
//!
//! The journal only saves time. Whenever it cannot take a commit, logs sync their own files.
//!
//! An entry says "these bytes belong at this position of this segment", which stays true as long as
//! the log is only appended to. Before anything else happens to a log, the laps with its entries
//! are retired (see [`crate::log::journal_guard`]).

mod file;
pub(super) mod format;
mod lap_reader;
pub(super) mod replay;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tracing::{debug, warn};

use super::error::StorageError;
use super::offsets::{LogOffsets, OffsetTracker};
use super::segment::Segment;
use crate::disk::files::{DataFile, FileSystem};
use crate::disk::volume::{Volume, sync_files};
use file::JournalFile;
use format::{COMMIT_BYTES_MAX, CommitBuffer, LapId};

/// A file begins with room for the largest commit, so that a quiet broker needs little space.
const FIRST_FILE_BYTES: u64 = COMMIT_BYTES_MAX as u64;

/// A file that was filled grows by this factor.
const GROWTH: u64 = 4;

/// A segment with batches in a lap.
#[derive(Clone, Debug)]
pub(super) struct JournaledSegment {
    pub segment: Arc<Segment>,
    pub offsets: Arc<OffsetTracker>,
    /// The log's offsets before the batches were read.
    pub before: LogOffsets,
}

#[derive(Debug)]
struct Lap {
    id: LapId,
    file: JournalFile,
    /// Where the next commit is written.
    position: u64,
    /// The lap ended for lack of room, so its file grows when it is retired.
    is_full: bool,
    /// By the address of the segment.
    segments: HashMap<usize, JournaledSegment>,
}

struct RetiredLap {
    /// `None` if it could not be cleared and was removed.
    file: Option<JournalFile>,
    was_full: bool,
}

#[derive(Debug, Default)]
struct Laps {
    current: Option<Lap>,
    /// Laps that wait for their retirement, oldest first.
    ended: VecDeque<Lap>,
    /// Files without commits.
    spare: Vec<JournalFile>,
    last_number: u64,
    has_files: bool,
    /// Set after an error, until [`Journal::resume`].
    is_paused: bool,
}

impl Laps {
    fn end_current(&mut self) {
        self.ended.extend(self.current.take());
    }

    /// The lap that takes a commit of this size, if a file is ready.
    fn with_room(&mut self, size: u64) -> Option<&mut Lap> {
        if let Some(lap) = self.current.as_mut().filter(|lap| lap.position + size > lap.file.size())
        {
            lap.is_full = true;
            self.end_current();
        }
        if self.current.is_none() {
            let salt = getrandom::u64().ok()?;
            let file = self.spare.pop()?;
            self.last_number += 1;
            let (id, segments) = (LapId { number: self.last_number, salt }, HashMap::new());
            self.current = Some(Lap { id, file, position: 0, is_full: false, segments });
        }
        self.current.as_mut()
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct CommitOutcome {
    /// The lap that may hold the commit, even if it failed; 0 if nothing was written.
    pub lap: u64,
    pub is_on_disk: bool,
    /// [`Journal::maintain`] has work to do.
    pub needs_maintenance: bool,
}

#[derive(Debug)]
pub(super) struct Journal {
    file_system: FileSystem,
    dir: PathBuf,
    volume: Option<Arc<Volume>>,
    /// Held during a commit.
    laps: Mutex<Laps>,
    /// Held while laps are retired, or files created or removed. Taken before `laps`.
    maintaining: Mutex<()>,
    /// Laps up to this number are retired.
    retired: AtomicU64,
}

impl Journal {
    pub(crate) fn new(file_system: &FileSystem, dir: &Path, volume: Option<Arc<Volume>>) -> Self {
        Self {
            file_system: file_system.clone(),
            dir: dir.to_owned(),
            volume,
            laps: Mutex::default(),
            maintaining: Mutex::default(),
            retired: AtomicU64::new(0),
        }
    }

    /// Brings a commit with batches of `segments` to disk, if a file is ready.
    pub(crate) fn commit<'a>(
        &self,
        buffer: &mut CommitBuffer,
        segments: impl Iterator<Item = &'a JournaledSegment>,
    ) -> CommitOutcome {
        let mut laps = self.laps.lock();
        let size = buffer.padded_size() as u64;
        let mut outcome = CommitOutcome { lap: 0, is_on_disk: false, needs_maintenance: false };
        if laps.is_paused {
            return outcome;
        }
        if let Some(lap) = laps.with_room(size) {
            for journaled in segments {
                let known = lap.segments.entry(Arc::as_ptr(&journaled.segment).addr());
                // Retirement marks the log as synced up to the offsets of its latest commit.
                known.or_insert_with(|| journaled.clone()).before = journaled.before;
            }
            outcome.lap = lap.id.number;
            let written = lap.file.write(buffer.seal(lap.id), lap.position);
            lap.position += size;
            outcome.is_on_disk = written.is_ok();
            if let Err(error) = written {
                // Replay takes an invalid commit for damage if another one follows it.
                laps.end_current();
                self.pause(&mut laps, &error);
            }
        }
        outcome.needs_maintenance = !laps.ended.is_empty() || !laps.has_files;
        outcome
    }

    fn pause(&self, laps: &mut Laps, error: &io::Error) {
        let directory = self.dir.display();
        warn!(%directory, %error, "cannot write the journal; unused until the next checkpoint");
        laps.is_paused = true;
    }

    /// Tries the journal again after an error.
    pub(crate) fn resume(&self) {
        self.laps.lock().is_paused = false;
    }

    /// Retires the laps that have ended, and prepares files of at most `size_max` bytes together.
    /// Only one thread may call this.
    ///
    /// # Errors
    /// Here and below: if a lap could not be retired. The directory must then go offline.
    pub(crate) fn maintain(&self, size_max: u64) -> Result<(), StorageError> {
        // One lap for each hold of the lock, so that `retire_through` gets its turn under load.
        let retire_next = || {
            let _maintaining = self.maintaining.lock();
            self.retire_oldest(u64::MAX)
        };
        while let Some(RetiredLap { file, was_full }) = retire_next()? {
            let Some(mut file) = file else { continue };
            let size = (size_max / 2).min(file.size() * GROWTH);
            let size = size - size % FIRST_FILE_BYTES;
            if was_full
                && size > file.size()
                && let Err(error) = file.grow(size)
            {
                debug!(file = %file.path().display(), %error, "the journal keeps its size");
            }
            self.add_spare(file);
        }
        let _maintaining = self.maintaining.lock();
        let are_missing = {
            let laps = self.laps.lock();
            !laps.has_files && !laps.is_paused && laps.ended.is_empty()
        };
        if are_missing {
            let created = self.create_files();
            let mut laps = self.laps.lock();
            match created {
                Ok(files) => (laps.spare, laps.has_files) = (files, true),
                Err(error) => self.pause(&mut laps, &error),
            }
        }
        Ok(())
    }

    fn create_files(&self) -> io::Result<Vec<JournalFile>> {
        let create =
            |path: &PathBuf| JournalFile::create(&self.file_system, path, FIRST_FILE_BYTES);
        let files = file::paths(&self.dir).iter().map(create).collect::<io::Result<_>>()?;
        self.file_system.sync_folder(&self.dir)?;
        Ok(files)
    }

    /// When this returns, the laps up to number `lap` are retired.
    pub(crate) fn retire_through(&self, lap: u64) -> Result<(), StorageError> {
        if lap <= self.retired.load(Ordering::Acquire) {
            return Ok(());
        }
        let _maintaining = self.maintaining.lock();
        let last = {
            let mut laps = self.laps.lock();
            if laps.current.as_ref().is_some_and(|current| current.id.number <= lap) {
                laps.end_current();
            }
            // Laps that begin from here on may end as fast as they are retired.
            lap.min(laps.last_number)
        };
        while let Some(retired) = self.retire_oldest(last)? {
            retired.file.into_iter().for_each(|file| self.add_spare(file));
        }
        Ok(())
    }

    /// Retires all laps and removes the files. No commit may be in progress or follow.
    pub(crate) fn close(&self) -> Result<(), StorageError> {
        self.retire_through(u64::MAX)?;
        let _maintaining = self.maintaining.lock();
        let mut laps = self.laps.lock();
        (laps.spare, laps.has_files, laps.is_paused) = (Vec::new(), false, true);
        self.remove_files(&self.present(&file::FILES)?)
    }

    fn remove_files(&self, present: &[PathBuf]) -> Result<(), StorageError> {
        for path in present {
            self.file_system.remove(path).map_err(StorageError::io("remove", path))?;
        }
        if !present.is_empty() {
            self.file_system
                .sync_folder(&self.dir)
                .map_err(StorageError::io("flush", &self.dir))?;
        }
        Ok(())
    }

    /// Retires the oldest lap that has ended, if its number is at most `last`. The caller holds
    /// `maintaining`. Commits continue meanwhile.
    fn retire_oldest(&self, last: u64) -> Result<Option<RetiredLap>, StorageError> {
        let lap = {
            let ended = &mut self.laps.lock().ended;
            let is_due = ended.front().is_some_and(|lap| lap.id.number <= last);
            is_due.then(|| ended.pop_front()).flatten()
        };
        let Some(lap) = lap else { return Ok(None) };
        if let Err(error) = self.sync_segments(&lap) {
            // Its commits are still needed, so its file must stay as it is.
            self.laps.lock().ended.push_front(lap);
            return Err(error);
        }
        let cleared = lap.file.clear();
        if let Err(error) = &cleared {
            self.abandon(&lap.file, error)?;
        }
        self.retired.store(lap.id.number, Ordering::Release);
        Ok(Some(RetiredLap { file: cleared.is_ok().then_some(lap.file), was_full: lap.is_full }))
    }

    fn add_spare(&self, file: JournalFile) {
        let mut laps = self.laps.lock();
        // Otherwise the other file was abandoned, and both are about to be created again.
        if laps.has_files {
            laps.spare.push(file);
        }
    }

    fn sync_segments(&self, lap: &Lap) -> Result<(), StorageError> {
        let files = lap.segments.values().map(|it| it.segment.file());
        // A file that its log has synced may be closed, and opening it again may fail.
        let files: Vec<&DataFile> = files.filter(|file| file.has_unsynced_writes()).collect();
        sync_files(self.volume.as_deref(), &files)?;
        for journaled in lap.segments.values() {
            journaled.offsets.note_retired(&journaled.before);
        }
        Ok(())
    }

    /// Removes a file that cannot be cleared. On a full copy-on-write file system even overwriting
    /// fails, and that must not take the directory offline.
    fn abandon(&self, file: &JournalFile, cause: &io::Error) -> Result<(), StorageError> {
        let removed = self.file_system.remove(file.path());
        let synced = removed.and_then(|()| self.file_system.sync_folder(&self.dir));
        let mut laps = self.laps.lock();
        self.pause(&mut laps, cause);
        // Both files are created again once the other one has no commits either.
        laps.end_current();
        (laps.spare, laps.has_files) = (Vec::new(), false);
        synced.map_err(StorageError::io("remove", file.path()))
    }
}
