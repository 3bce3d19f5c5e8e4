//! The journal of a log directory: one write and one sync bring the new batches of any number of
//! logs to disk. Segment files are still written, but synced later; after a crash,
//! [`replay`] writes into them what they may have lost.
//!
//! The journal has two files. A **lap** fills one of them with commits. Then the other takes over,
//! and the full lap is **retired**: its segments are synced, and the file is cleared for a later
//! lap. The files are created on first use and are removed by a clean stop. They grow ahead of the
//! commits, to the size that [`policy`] gives, and shrink when the broker has long been quiet or
//! the disk fills up.
//!
//! The journal only saves time. Whenever it cannot take a commit, logs sync their own files.
//!
//! An entry says "these bytes belong at this position of this segment", which stays true as long as
//! the log is only appended to. Before anything else happens to a log, the laps with its entries
//! are retired (see [`crate::log::journal_guard`]).

mod file;
pub(super) mod format;
mod lap_reader;
mod laps;
pub(super) mod policy;
pub(super) mod replay;
mod retirement;
pub(super) mod speed;
mod way;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use tracing::{debug, warn};

use super::error::StorageError;
use crate::disk::files::FileSystem;
use crate::disk::volume::Volume;
use file::{FILE_BYTES_MIN, JournalFile, whole_blocks};
use format::{BLOCK_BYTES, CommitBuffer};
pub(super) use laps::JournaledSegment;
use laps::{Lap, Laps};
use policy::{Urgency, growth_step_bytes};
use speed::DiskSpeed;
use way::FlushWay;

/// Each file takes at most one in this many of the bytes that the volume has free for the journal.
const FREE_SPACE_DIVISOR: u64 = 16;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CommitOutcome {
    /// The lap that may hold the commit, even if it failed; 0 if nothing was written.
    pub lap: u64,
    pub is_on_disk: bool,
    /// [`Journal::maintain`] has work.
    pub needs_maintenance: bool,
    /// [`Journal::grow`] has work.
    pub needs_growth: bool,
}

#[derive(Debug)]
pub(super) struct Journal {
    file_system: FileSystem,
    dir: PathBuf,
    volume: Option<Arc<Volume>>,
    /// Not held while a commit is written: on a slow disk, each step of a retirement would wait for
    /// an fsync.
    laps: Mutex<Laps>,
    /// Held during a commit, and to end the current lap, which a commit may be writing to. Taken
    /// before `laps`.
    committing: Mutex<()>,
    /// Held while laps are retired, or files created or removed. Taken before the other two.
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
            committing: Mutex::default(),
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

    /// Takes in a sync of large flushes in their logs' own files.
    pub(crate) fn note_own_sync(&self, bytes: u64, time: Range<Instant>) {
        self.speed.lock().note(FlushWay::OwnSync, bytes, time);
    }

    /// Brings a commit with batches of `segments` to disk, if a file is ready. `size_max` is for
    /// both files together.
    pub(crate) fn commit<'a>(
        &self,
        buffer: &mut CommitBuffer,
        segments: impl Iterator<Item = &'a JournaledSegment>,
        size_max: u64,
    ) -> CommitOutcome {
        let _committing = self.committing.lock();
        let mut laps = self.laps.lock();
        let mut outcome = CommitOutcome::default();
        if laps.is_paused {
            return outcome;
        }
        let room = self.room.load(Ordering::Relaxed);
        laps.file_bytes_max = whole_blocks((size_max / 2).min(room)).max(FILE_BYTES_MIN);
        let size = buffer.padded_size() as u64;
        let place = self.lap_with_room(&mut laps, size).map(|lap| {
            let lap = lap?;
            segments.for_each(|journaled| lap.add_entry(journaled));
            outcome.lap = lap.id.number;
            lap.position += size;
            Some((lap.id, lap.file.clone(), lap.position - size))
        });
        drop(laps);
        let written = place.and_then(|place| {
            let Some((id, file, position)) = place else { return Ok(false) };
            let blocks = buffer.seal(id);
            let began = Instant::now();
            file.write(blocks, position)?;
            self.speed.lock().note(FlushWay::Journal, size, began..Instant::now());
            Ok(true)
        });
        let mut laps = self.laps.lock();
        match written {
            Ok(is_on_disk) => outcome.is_on_disk = is_on_disk,
            Err(error) => {
                // Replay takes an invalid commit for damage if another one follows it.
                laps.end_current();
                self.pause(&mut laps, &error);
            }
        }
        outcome.needs_maintenance = laps.needs_maintenance();
        outcome.needs_growth = laps.file_to_grow().is_some();
        outcome
    }

    /// If the load has outrun the growth in the background, commits wait here for one step.
    fn lap_with_room<'a>(&self, laps: &'a mut Laps, size: u64) -> io::Result<Option<&'a mut Lap>> {
        let bytes_max = laps.file_bytes_max;
        let Some(lap) = laps.for_commit(size, Instant::now()) else { return Ok(None) };
        if lap.position + size > lap.file.size() {
            let step = growth_step_bytes(self.speed().commit_time()).max(FILE_BYTES_MIN);
            lap.file.grow(step, bytes_max)?;
            let file_bytes = lap.file.size();
            laps.sizing.want(file_bytes);
        }
        Ok(laps.current.as_mut())
    }

    /// Adds one step to a file that is smaller than the load needs.
    pub(crate) fn grow(&self) {
        let (file, wanted_bytes) = {
            let laps = self.laps.lock();
            let Some(file) = laps.file_to_grow() else { return };
            (file.clone(), laps.wanted_bytes())
        };
        let step = growth_step_bytes(self.speed().commit_time());
        if let Err(error) = file.grow(step, wanted_bytes) {
            // If more than space is wrong, the file's next commit finds out.
            debug!(file = %file.path().display(), %error, "the journal keeps its size");
            self.laps.lock().sizing.limit(file.size());
        }
    }

    fn pause(&self, laps: &mut Laps, error: &io::Error) {
        let directory = self.dir.display();
        warn!(%directory, %error, "cannot write the journal; unused until the next checkpoint");
        laps.is_paused = true;
    }

    /// To be called at each checkpoint. Tries the journal again after an error, and gives back
    /// space that has long been unused.
    pub(crate) fn note_checkpoint(&self) {
        self.laps.lock().sizing.note_checkpoint();
        self.shrink_spare_files();
        self.laps.lock().is_paused = false;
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
            laps.files.is_empty() && !laps.is_paused && laps.ended.is_empty()
        };
        if are_missing {
            let created = self.create_files();
            let mut laps = self.laps.lock();
            match created {
                Ok(files) => (laps.spare, laps.files) = (files.clone(), files),
                Err(error) => self.pause(&mut laps, &error),
            }
        }
        Ok(())
    }

    fn create_files(&self) -> io::Result<Vec<Arc<JournalFile>>> {
        let create = |path: &PathBuf| JournalFile::create(&self.file_system, path).map(Arc::new);
        let files: Vec<_> = file::paths(&self.dir).iter().map(create).collect::<Result<_, _>>()?;
        let mut speed = DiskSpeed::default();
        files.last().map_or(Ok(()), |file| file.probe(&mut speed))?;
        *self.speed.lock() = speed;
        self.update_room();
        Ok(files)
    }

    /// Limits the files by the free space of the volume. Returns whether one is far beyond that.
    pub(crate) fn update_room(&self) -> bool {
        let Ok((_, free)) = self.file_system.volume_bytes(&self.dir) else { return false };
        // Not from `laps`, whose lock a commit holds while it grows a file on a stalled disk.
        let sizes = file::paths(&self.dir).map(|path| path.metadata().map_or(0, |it| it.len()));
        let room = free.saturating_add(sizes.iter().sum()) / FREE_SPACE_DIVISOR;
        let room = room.max(FILE_BYTES_MIN);
        self.room.store(room, Ordering::Relaxed);
        sizes.iter().any(|size| *size / 2 > room)
    }

    /// Gives back what the free space does not allow, or all but the minimum if the disk `is_full`.
    /// A file with commits shrinks when it is retired.
    pub(crate) fn give_back_space(&self, is_full: bool) {
        let room = if is_full { FILE_BYTES_MIN } else { self.room.load(Ordering::Relaxed) };
        self.laps.lock().sizing.limit(room);
        self.shrink_spare_files();
    }

    fn shrink_spare_files(&self) {
        let _maintaining = self.maintaining.lock();
        let count = self.laps.lock().spare.len();
        for _ in 0..count {
            // One at a time and without the lock, so that commits continue in the other file.
            let file = {
                let mut laps = self.laps.lock();
                let wanted_bytes = laps.sizing.wanted_bytes();
                let place = laps.spare.iter().position(|file| file.size() > wanted_bytes);
                place.map(|place| laps.spare.remove(place))
            };
            let Some(file) = file else { return };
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
        // Laps that begin from here on may end as fast as they are retired.
        let last = lap.min(self.laps.lock().last_number);
        while self.retire_oldest(last)? {}
        Ok(())
    }

    /// Retires all laps and removes the files. No commit may be in progress or follow.
    pub(crate) fn close(&self) -> Result<(), StorageError> {
        self.retire_through(u64::MAX)?;
        let _maintaining = self.maintaining.lock();
        let mut laps = self.laps.lock();
        (laps.spare, laps.files, laps.is_paused) = (Vec::new(), Vec::new(), true);
        self.remove_files(&self.present(&[file::FILES, file::INCOMPLETE_FILES].concat())?)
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

    /// Retires the oldest lap, if its number is at most `last`. The caller holds
    /// `maintaining`. Commits continue meanwhile. Returns whether there was such a lap.
    fn retire_oldest(&self, last: u64) -> Result<bool, StorageError> {
        // The current lap ends last, so that commits always have a file.
        let is_current_due = |laps: &Laps| {
            laps.ended.is_empty() && laps.current.is_some() && laps.last_number <= last
        };
        let must_end = is_current_due(&self.laps.lock());
        let lap = {
            let committing = must_end.then(|| self.committing.lock());
            let mut laps = self.laps.lock();
            if committing.is_some() && is_current_due(&laps) {
                laps.end_current();
            }
            let is_due = laps.ended.front().is_some_and(|lap| lap.id.number <= last);
            is_due.then(|| laps.ended.pop_front()).flatten()
        };
        let Some(lap) = lap else { return Ok(false) };
        // Tests must not depend on the speed of their disk.
        let (began, is_serial) = (Instant::now(), self.speed().is_serial() && !cfg!(test));
        let urgency = || match self.hurried.load(Ordering::Relaxed) {
            0 => {
                // The next sync begins when a commit has ended.
                let _committing = self.committing.lock();
                self.laps.lock().backlog().urgency(began.elapsed(), is_serial)
            }
            _ => Urgency::AllAtOnce,
        };
        if let Err(error) = retirement::sync_segments(&lap, self.volume.as_deref(), urgency) {
            // Its commits are still needed, so its file must stay as it is.
            self.laps.lock().ended.push_front(lap);
            return Err(error);
        }
        let synced = Instant::now();
        let cleared = lap.file.clear().map(|()| synced.elapsed());
        self.laps.lock().sizing.note_retired(lap.position, began, synced);
        match cleared {
            Ok(took) => {
                // A load of large commits has no other small writes.
                self.speed.lock().note_latency(BLOCK_BYTES as u64, took);
                self.add_spare(lap.file);
            }
            Err(error) => self.abandon(&lap.file, &error)?,
        }
        self.retired.store(lap.id.number, Ordering::Release);
        Ok(true)
    }

    /// Takes a file without commits, and cuts what the load does not need. The caller holds
    /// `maintaining`.
    fn add_spare(&self, file: Arc<JournalFile>) {
        let wanted_bytes = self.laps.lock().sizing.wanted_bytes();
        if let Err(error) = file.shrink_to(wanted_bytes) {
            debug!(file = %file.path().display(), %error, "the journal keeps its size");
        }
        let mut laps = self.laps.lock();
        if !laps.files.is_empty() {
            return laps.spare.push(file);
        }
        drop(laps);
        // The other file was abandoned, and both will be created again. A full disk may need the
        // space before that.
        if let Err(error) = self.file_system.remove(file.path()) {
            debug!(file = %file.path().display(), %error, "the journal keeps its size");
        }
    }

    /// Removes a file that cannot be cleared. On a full copy-on-write file system even overwriting
    /// fails, and that must not take the directory offline.
    fn abandon(&self, file: &JournalFile, cause: &io::Error) -> Result<(), StorageError> {
        let removed = self.file_system.remove(file.path());
        let synced = removed.and_then(|()| self.file_system.sync_folder(&self.dir));
        let committing = self.committing.lock();
        let mut laps = self.laps.lock();
        self.pause(&mut laps, cause);
        // Both files are created again once the other one has no commits either.
        laps.end_current();
        laps.files.clear();
        let spare = std::mem::take(&mut laps.spare);
        drop((laps, committing));
        spare.into_iter().for_each(|file| self.add_spare(file));
        synced.map_err(StorageError::io("remove", file.path()))
    }
}
