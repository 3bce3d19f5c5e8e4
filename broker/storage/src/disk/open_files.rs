//! Limits the number of open files. A log has three for each segment and a broker has thousands of
//! logs, so files are opened when they are needed, and only some idle ones stay open.
//!
//! Three kinds are never closed:
//!
//! - Files with unsynced data: if the kernel cannot write it, only handles that have been open
//!   since may get the error. Sealed indexes have a checksum for that, and count as synced here.
//! - Files that were renamed or removed: they could not be opened again.
//! - Files in use, such as for a response that is being sent: closing our handle would free
//!   nothing.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use ottla_common::process::open_files::files_allowed;
use parking_lot::Mutex;

use crate::error::is_too_many_open;
use crate::limits::{IDLE_FILES_DIVISOR, IDLE_FILES_MAX, LOG_FILES_DIVISOR};

/// Each time a file is opened, at most this many others are considered for closing.
const LOOKED_AT_MAX: usize = 8;

/// The open files of one file system, by when they were last found in use.
#[derive(Debug)]
pub(crate) struct OpenFiles {
    /// This many idle files may stay open.
    idle_max: usize,
    /// More files should not be open, even if they have unsynced data.
    open_max: usize,
    /// The process ran out of descriptors, and more than `idle_max` files have been open since.
    has_run_out: AtomicBool,
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    /// By a growing number, the file's place: the first one is the next to be considered for
    /// closing.
    files: BTreeMap<u64, Weak<Slot>>,
    last_place: u64,
}

impl Queue {
    fn push(&mut self, slot: &Arc<Slot>) {
        self.last_place += 1;
        slot.place.store(self.last_place, Ordering::Relaxed);
        self.files.insert(self.last_place, Arc::downgrade(slot));
    }
}

/// A file that may be open or closed.
#[derive(Debug)]
pub(crate) struct Slot {
    state: Mutex<State>,
    /// The file's key in the queue, if it is open.
    place: AtomicU64,
    /// Whether `preallocation` lists it.
    is_growing: AtomicBool,
}

#[derive(Debug)]
struct State {
    file: Option<Arc<File>>,
    /// Used since it was last considered for closing.
    was_used: bool,
    /// Its path still leads to this file, so it can be opened again.
    has_name: bool,
    /// Writes that have begun.
    begun: u64,
    /// Writes that have ended, whether they failed or not.
    ended: u64,
    /// Writes whose data is known to be on disk.
    synced: u64,
}

impl Default for OpenFiles {
    fn default() -> Self {
        if cfg!(test) {
            // Tests then reopen files all the time.
            return Self::new(2, 20);
        }
        let allowed = files_allowed();
        Self::new(IDLE_FILES_MAX.min(allowed / IDLE_FILES_DIVISOR), allowed / LOG_FILES_DIVISOR)
    }
}

impl OpenFiles {
    pub(crate) fn new(idle_max: usize, open_max: usize) -> Self {
        Self { idle_max, open_max, has_run_out: AtomicBool::new(false), queue: Mutex::default() }
    }

    /// How many files are open.
    pub(crate) fn count(&self) -> usize {
        self.queue.lock().files.len()
    }

    /// Whether too many files are open because they have unsynced data. Connections may leave
    /// fewer descriptors than `open_max`.
    pub(crate) fn is_crowded(&self) -> bool {
        let count = self.count();
        if count <= self.idle_max {
            self.has_run_out.store(false, Ordering::Relaxed);
        }
        count > self.open_max || self.has_run_out.load(Ordering::Relaxed)
    }

    /// Takes over a file that was just opened.
    pub(crate) fn admit(&self, file: impl Into<Arc<File>>) -> Arc<Slot> {
        let state = State {
            file: Some(file.into()),
            was_used: true,
            has_name: true,
            begun: 0,
            ended: 0,
            synced: 0,
        };
        let slot =
            Arc::new(Slot { state: Mutex::new(state), place: 0.into(), is_growing: false.into() });
        self.note_open(&slot);
        slot
    }

    fn note_open(&self, slot: &Arc<Slot>) {
        self.queue.lock().push(slot);
        self.close_idle(self.idle_max, LOOKED_AT_MAX);
    }

    /// Forgets a file that is not needed any more.
    pub(crate) fn remove(&self, slot: &Slot) {
        self.queue.lock().files.remove(&slot.place.load(Ordering::Relaxed));
    }

    /// Opens a file, after closing idle ones if too many are open.
    pub(crate) fn with_room<T>(&self, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
        match open() {
            Err(error) if is_too_many_open(&error) => {
                self.has_run_out.store(true, Ordering::Relaxed);
                // Each file is considered twice: recently used ones are spared the first time.
                self.close_idle(0, self.count().saturating_mul(2));
                open()
            }
            result => result,
        }
    }

    /// Closes files that have been idle longest, until `kept` are open.
    fn close_idle(&self, kept: usize, looked_at_max: usize) {
        let mut closed = Vec::new();
        let mut queue = self.queue.lock();
        for _ in 0..looked_at_max {
            if queue.files.len() <= kept {
                break;
            }
            let Some((_, oldest)) = queue.files.pop_first() else { break };
            let Some(slot) = oldest.upgrade() else { continue };
            match slot.take_idle() {
                Some(file) => closed.push(file),
                None => queue.push(&slot),
            }
        }
        // Closing files takes time, so it is done without the lock.
        drop(queue);
        drop(closed);
    }

    /// The open file. Calls `open` if it is closed.
    pub(crate) fn get(
        &self,
        slot: &Arc<Slot>,
        open: impl Fn() -> io::Result<File>,
    ) -> io::Result<Arc<File>> {
        let file = {
            let mut state = slot.state.lock();
            state.was_used = true;
            match &state.file {
                Some(file) => return Ok(file.clone()),
                None if !state.has_name => {
                    let what = "the file was deleted while somebody read it";
                    return Err(io::Error::new(io::ErrorKind::UnexpectedEof, what));
                }
                None => {
                    let file = Arc::new(self.with_room(open)?);
                    state.file = Some(file.clone());
                    file
                }
            }
        };
        self.note_open(slot);
        Ok(file)
    }
}

impl Slot {
    /// Returns the earlier value.
    pub(super) fn set_growing(&self, is_growing: bool) -> bool {
        self.is_growing.swap(is_growing, Ordering::Relaxed)
    }

    /// Takes the file out to be closed, if it is not in use and can be opened again. A recently
    /// used file is spared once.
    fn take_idle(&self) -> Option<Arc<File>> {
        // If another thread holds the lock, it is about to use the file.
        let mut state = self.state.try_lock()?;
        let was_used = std::mem::replace(&mut state.was_used, false);
        let is_held = state.file.as_ref().is_some_and(|file| Arc::strong_count(file) > 1);
        let may_close = state.has_name && state.begun == state.synced && !is_held;
        if was_used || !may_close { None } else { state.file.take() }
    }

    /// The file is about to be renamed or removed. It stays open if it is, or if the caller passes
    /// it.
    pub(crate) fn lose_name(&self, file: Option<Arc<File>>) {
        let mut state = self.state.lock();
        state.has_name = false;
        state.file = state.file.take().or(file);
    }

    /// Closes the file, which is not opened again.
    pub(crate) fn close_for_good(&self) {
        let mut state = self.state.lock();
        state.has_name = false;
        let file = state.file.take();
        // Closing takes time, so it is done without the lock.
        drop(state);
        drop(file);
    }

    /// The file, if it is open.
    pub(crate) fn open_file(&self) -> Option<Arc<File>> {
        self.state.lock().file.clone()
    }

    /// Whether the file is closed and has lost its name. It needs no sync, then.
    pub(crate) fn is_gone(&self) -> bool {
        let state = self.state.lock();
        state.file.is_none() && !state.has_name
    }

    /// Calls `write`, and counts it as unsynced.
    pub(crate) fn note_write<T>(&self, write: impl FnOnce() -> T) -> T {
        self.state.lock().begun += 1;
        let written = write();
        self.state.lock().ended += 1;
        written
    }

    /// Calls `sync`, and counts earlier writes as synced if it succeeds.
    pub(crate) fn note_sync(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        // Data that is being written meanwhile may be on disk or not.
        let ended = self.ended_writes();
        sync()?;
        self.note_synced(ended);
        Ok(())
    }

    pub(crate) fn has_unsynced_writes(&self) -> bool {
        let state = self.state.lock();
        state.begun != state.synced
    }

    pub(crate) fn ended_writes(&self) -> u64 {
        self.state.lock().ended
    }

    /// The first `writes` writes are on disk.
    pub(crate) fn note_synced(&self, writes: u64) {
        let mut state = self.state.lock();
        state.synced = state.synced.max(writes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened(files: &OpenFiles, count: usize) -> Vec<Arc<Slot>> {
        (0..count).map(|_| files.admit(open().unwrap())).collect()
    }

    fn open() -> io::Result<File> {
        File::open("/dev/null")
    }

    #[test]
    fn so_many_stay_open() {
        let files = OpenFiles::new(3, 100);
        let slots = opened(&files, 20);
        assert_eq!(files.count(), 3);
        files.get(&slots[0], open).unwrap();
        assert!(slots[0].state.lock().file.is_some());
        assert_eq!(files.count(), 3);
        slots.iter().for_each(|slot| files.remove(slot));
        assert_eq!(files.count(), 0);
    }

    #[test]
    fn bytes_that_are_not_on_disk_keep_a_file_open() {
        let files = OpenFiles::new(0, 100);
        let slot = files.admit(open().unwrap());
        let write = || slot.note_write(|| files.get(&slot, open).map(drop));
        let stays_open = || {
            opened(&files, 20);
            slot.state.lock().file.is_some()
        };
        write().unwrap();
        assert!(stays_open());
        // Another write during the sync.
        slot.note_sync(write).unwrap();
        assert!(stays_open());
        // A sync during the write.
        slot.note_write(|| {
            slot.note_sync(|| Ok(())).unwrap();
            assert!(stays_open());
        });
        assert!(stays_open());
        assert!(slot.note_sync(|| Err(io::ErrorKind::Other.into())).is_err());
        assert!(stays_open());
        slot.note_sync(|| Ok(())).unwrap();
        assert!(!stays_open());
    }

    #[test]
    fn idle_files_make_room_when_too_many_are_open() {
        let files = OpenFiles::new(100, 100);
        let _slots = opened(&files, 50);
        let too_many = rustix::io::Errno::MFILE;
        let file =
            files.with_room(|| if files.count() > 20 { Err(too_many.into()) } else { open() });
        assert!(file.is_ok());
        let nothing_helps = files.with_room(|| Err::<File, _>(too_many.into()));
        assert!(is_too_many_open(&nothing_helps.unwrap_err()));
    }

    #[test]
    fn unsynced_files_are_a_crowd_once_the_process_has_run_out_of_descriptors() {
        let files = OpenFiles::new(2, 100);
        let slots = opened(&files, 10);
        for slot in &slots {
            let _file = files.get(slot, open).unwrap();
            slot.note_write(|| ());
        }
        assert!(!files.is_crowded());
        assert!(files.with_room(|| Err::<File, _>(rustix::io::Errno::MFILE.into())).is_err());
        assert!(files.is_crowded());
        slots.iter().for_each(|slot| files.remove(slot));
        assert!(!files.is_crowded());
    }
}
