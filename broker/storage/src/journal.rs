//! The journal of a log directory: one write and one sync bring the new batches of any number of
//! logs to disk. Segment files are still written, but synced later; after a crash,
//! [`replay`] writes into them what they may have lost.
//!
//! The journal has two files. A **lap** fills one of them with commits. Then the other takes over,
//! and the full lap is **retired**: its segments are synced, and the file is cleared for a later
//! lap. [`policy`] says when. The files are created on first use, grow with the load, shrink when
//! the broker is quiet or the disk fills up, and are removed by a clean stop.
//!
//! The journal only saves time. Whenever it cannot take a commit, logs sync their own files.
//!
//! An entry says "these bytes belong at this position of this segment", which stays true as long as
//! the log is only appended to. Before anything else happens to a log, the laps with its entries
//! are retired (see [`crate::log::journal_guard`]).

mod file;
pub(super) mod format;
mod lap_reader;
pub(super) mod policy;
pub(super) mod replay;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use ottla_common::platform::is_portable;
use parking_lot::Mutex;
use tracing::{debug, warn};

use super::error::StorageError;
use super::offsets::{LogOffsets, OffsetTracker};
use super::segment::Segment;
use crate::disk::files::{DataFile, FileSystem};
use crate::disk::volume::{Volume, sync_files};
use file::{FILE_BYTES_MIN, JournalFile};
use format::{BLOCK_BYTES, CommitBuffer, LapId};
use policy::{Backlog, DiskSpeed, LAP_BYTES_MIN, rest_after};

/// Each file takes at most one in this many of the bytes that the volume has free for the journal.
const FREE_SPACE_DIVISOR: u64 = 16;

/// Replay makes system calls for each entry, however small. This many take a few seconds.
const LAP_ENTRIES_MAX: u64 = if cfg!(test) { 64 } else { 512 * 1024 };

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
    entries: u64,
    /// By the address of the segment.
    segments: HashMap<usize, JournaledSegment>,
}

impl Lap {
    /// How much of `bytes_max` counts as used: the share of its bytes or of its entries.
    fn filled(&self, bytes_max: u64) -> u64 {
        self.position.max((bytes_max / LAP_ENTRIES_MAX).saturating_mul(self.entries))
    }
}

#[derive(Debug, Default)]
struct Laps {
    current: Option<Lap>,
    /// Laps that wait for their retirement, oldest first.
    ended: VecDeque<Lap>,
    /// Files without commits.
    spare: Vec<JournalFile>,
    last_number: u64,
    /// The size at which a lap ends, as of the last commit.
    lap_bytes_max: u64,
    /// Until then, only a full lap ends.
    rests_until: Option<Instant>,
    has_files: bool,
    /// Set after an error, until [`Journal::resume`].
    is_paused: bool,
}

impl Laps {
    fn end_current(&mut self) {
        self.ended.extend(self.current.take());
    }

    /// Whether work for [`Journal::maintain`] exists, or may become due without another commit.
    fn needs_attention(&self) -> bool {
        let is_large = self.current.as_ref().is_some_and(|lap| lap.position >= LAP_BYTES_MIN);
        is_large || !self.ended.is_empty() || (!self.has_files && !self.is_paused)
    }

    fn backlog(&self) -> Backlog {
        let (current, bytes_max) = (self.current.as_ref(), self.lap_bytes_max);
        let bytes = current.map_or(0, |lap| lap.filled(bytes_max));
        Backlog { bytes, bytes_max, segments: current.map_or(0, |lap| lap.segments.len()) }
    }

    /// The lap that takes a commit of this size, if a file is ready.
    fn with_room(&mut self, size: u64, lap_bytes_max: u64) -> Option<&mut Lap> {
        self.lap_bytes_max = lap_bytes_max;
        let is_full = |lap: &Lap| lap.filled(lap_bytes_max) + size > lap_bytes_max;
        if self.current.as_ref().is_some_and(is_full) {
            self.end_current();
        }
        if self.current.is_none() {
            let salt = getrandom::u64().ok()?;
            self.spare.sort_by_key(JournalFile::size);
            let file = self.spare.pop()?;
            self.last_number += 1;
            let (id, segments) = (LapId { number: self.last_number, salt }, HashMap::new());
            self.current = Some(Lap { id, file, position: 0, entries: 0, segments });
        }
        self.current.as_mut()
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct CommitOutcome {
    /// The lap that may hold the commit, even if it failed; 0 if nothing was written.
    pub lap: u64,
    pub is_on_disk: bool,
    /// See [`Journal::needs_attention`].
    pub needs_attention: bool,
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
    /// How many callers need laps to be retired at once.
    hurried: AtomicUsize,
    /// The size that the free space of the volume allows each file.
    room: AtomicU64,
    speed: Mutex<DiskSpeed>,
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
            hurried: AtomicUsize::new(0),
            room: AtomicU64::new(FILE_BYTES_MIN),
            speed: Mutex::default(),
        }
    }

    pub(crate) fn speed(&self) -> DiskSpeed {
        *self.speed.lock()
    }

    /// `size_max` is for both files together, here and below.
    fn lap_bytes_max(&self, size_max: u64) -> u64 {
        (size_max / 2).min(self.room.load(Ordering::Relaxed)).max(FILE_BYTES_MIN)
    }

    /// Brings a commit with batches of `segments` to disk, if a file is ready.
    pub(crate) fn commit<'a>(
        &self,
        buffer: &mut CommitBuffer,
        segments: impl Iterator<Item = &'a JournaledSegment>,
        size_max: u64,
    ) -> CommitOutcome {
        let mut laps = self.laps.lock();
        let size = buffer.padded_size() as u64;
        let mut outcome = CommitOutcome { lap: 0, is_on_disk: false, needs_attention: false };
        if laps.is_paused {
            return outcome;
        }
        if let Some(lap) = laps.with_room(size, self.lap_bytes_max(size_max)) {
            for journaled in segments {
                lap.entries += 1;
                let known = lap.segments.entry(Arc::as_ptr(&journaled.segment).addr());
                // Retirement marks the log as synced up to the offsets of its latest commit.
                known.or_insert_with(|| journaled.clone()).before = journaled.before;
            }
            outcome.lap = lap.id.number;
            let blocks = buffer.seal(lap.id);
            let began = Instant::now();
            let written = lap.file.write(blocks, lap.position);
            if written.is_ok() {
                self.speed.lock().note(size, began.elapsed());
            }
            lap.position += size;
            outcome.is_on_disk = written.is_ok();
            if let Err(error) = written {
                // Replay takes an invalid commit for damage if another one follows it.
                laps.end_current();
                self.pause(&mut laps, &error);
            }
        }
        outcome.needs_attention = laps.needs_attention();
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

    /// While this holds, [`Journal::plan_maintenance`] has to be called now and then.
    pub(crate) fn needs_attention(&self) -> bool {
        self.laps.lock().needs_attention()
    }

    /// Whether to call [`Journal::maintain`] now. Ends the current lap if its time has come.
    pub(crate) fn plan_maintenance(&self, now: Instant) -> bool {
        let mut laps = self.laps.lock();
        // Without write-back, a longer lap would mean a longer burst.
        let is_rested = is_portable() || laps.rests_until.is_none_or(|until| until <= now);
        if is_rested && laps.ended.is_empty() && laps.backlog().is_retirement_due(&self.speed()) {
            laps.end_current();
        }
        !laps.ended.is_empty() || !laps.has_files
    }

    /// Retires the laps that have ended, and creates the files if they are missing. Only one thread
    /// may call this.
    ///
    /// # Errors
    /// Here and below: if a lap could not be retired. The directory must then go offline.
    pub(crate) fn maintain(&self) -> Result<(), StorageError> {
        let last_ended = self.laps.lock().ended.back().map_or(0, |lap| lap.id.number);
        self.retire_gently(last_ended)?;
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
        let create = |path: &PathBuf| JournalFile::create(&self.file_system, path);
        let mut files: Vec<_> =
            file::paths(&self.dir).iter().map(create).collect::<Result<_, _>>()?;
        self.file_system.sync_folder(&self.dir)?;
        let mut speed = DiskSpeed::default();
        files.last_mut().map_or(Ok(()), |file| file.probe(&mut speed))?;
        *self.speed.lock() = speed;
        self.update_room();
        Ok(files)
    }

    /// Limits the files by the free space of the volume. Returns whether one is far beyond that.
    pub(crate) fn update_room(&self) -> bool {
        let Ok((_, free)) = self.file_system.volume_bytes(&self.dir) else { return false };
        // Not from `laps`, whose lock a commit holds for as long as a stalled disk takes.
        let sizes = file::paths(&self.dir).map(|path| path.metadata().map_or(0, |it| it.len()));
        let room = free.saturating_add(sizes.iter().sum()) / FREE_SPACE_DIVISOR;
        let room = room.max(FILE_BYTES_MIN);
        self.room.store(room, Ordering::Relaxed);
        sizes.iter().any(|size| *size / 2 > room)
    }

    /// Gives back space of the files that have no commits: see [`JournalFile::shrink`].
    pub(crate) fn shrink(&self) {
        let _maintaining = self.maintaining.lock();
        let room = self.room.load(Ordering::Relaxed);
        let count = self.laps.lock().spare.len();
        for _ in 0..count {
            // One at a time and without the lock, so that commits continue in the other file.
            let file = {
                let spare = &mut self.laps.lock().spare;
                (!spare.is_empty()).then(|| spare.remove(0))
            };
            let Some(mut file) = file else { return };
            if let Err(error) = file.shrink(room) {
                debug!(file = %file.path().display(), %error, "the journal keeps its size");
            }
            self.add_spare(file);
        }
    }

    /// When this returns, the laps up to number `lap` are retired.
    pub(crate) fn retire_through(&self, lap: u64) -> Result<(), StorageError> {
        if self.is_retired(lap) {
            return Ok(());
        }
        self.hurried.fetch_add(1, Ordering::Relaxed);
        let retired = self.retire_gently(lap);
        self.hurried.fetch_sub(1, Ordering::Relaxed);
        retired
    }

    fn is_retired(&self, lap: u64) -> bool {
        lap <= self.retired.load(Ordering::Acquire)
    }

    /// For a broker that stops.
    pub(crate) fn hurry_for_good(&self) {
        self.hurried.fetch_add(1, Ordering::Relaxed);
    }

    /// [`Journal::retire_through`] for a caller that has time: commits are delayed less.
    pub(crate) fn retire_gently(&self, lap: u64) -> Result<(), StorageError> {
        if self.is_retired(lap) {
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
        while self.retire_oldest(last)? {}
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
    /// `maintaining`. Commits continue meanwhile. Returns whether there was such a lap.
    fn retire_oldest(&self, last: u64) -> Result<bool, StorageError> {
        let lap = {
            let ended = &mut self.laps.lock().ended;
            let is_due = ended.front().is_some_and(|lap| lap.id.number <= last);
            is_due.then(|| ended.pop_front()).flatten()
        };
        let Some(mut lap) = lap else { return Ok(false) };
        let syncs_began = Instant::now();
        if let Err(error) = self.sync_segments(&lap) {
            // Its commits are still needed, so its file must stay as it is.
            self.laps.lock().ended.push_front(lap);
            return Err(error);
        }
        let began = Instant::now();
        self.laps.lock().rests_until = Some(began + rest_after(began - syncs_began));
        match lap.file.clear() {
            Ok(()) => {
                // A load of large commits has no other small writes.
                self.speed.lock().note(BLOCK_BYTES as u64, began.elapsed());
                self.add_spare(lap.file);
            }
            Err(error) => self.abandon(&lap.file, &error)?,
        }
        self.retired.store(lap.id.number, Ordering::Release);
        Ok(true)
    }

    /// Takes a file without commits. The caller holds `maintaining`.
    fn add_spare(&self, file: JournalFile) {
        let mut laps = self.laps.lock();
        if laps.has_files {
            return laps.spare.push(file);
        }
        drop(laps);
        // The other file was abandoned, and both will be created again. A full disk may need the
        // space before that.
        if let Err(error) = self.file_system.remove(file.path()) {
            debug!(file = %file.path().display(), %error, "the journal keeps its size");
        }
    }

    fn sync_segments(&self, lap: &Lap) -> Result<(), StorageError> {
        let files = lap.segments.values().map(|it| it.segment.file());
        // A file that its log has synced may be closed, and opening it again may fail.
        let files: Vec<&DataFile> = files.filter(|file| file.has_unsynced_writes()).collect();
        let (began, mut rest) = (Instant::now(), files.as_slice());
        while let Some((file, others)) = rest.split_first()
            && self.hurried.load(Ordering::Relaxed) == 0
            && !self.laps.lock().backlog().needs_haste(began.elapsed())
        {
            sync_files(None, &[file])?;
            rest = others;
        }
        sync_files(self.volume.as_deref(), rest)?;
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
        laps.has_files = false;
        let spare = std::mem::take(&mut laps.spare);
        drop(laps);
        spare.into_iter().for_each(|file| self.add_spare(file));
        synced.map_err(StorageError::io("remove", file.path()))
    }
}
