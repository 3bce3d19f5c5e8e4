//! Simulated disks. A crash may lose writes that were not flushed, whole or in part; flushes can
//! fail, and a disk can be full.
//!
//! A file has durable content and the changes since its last flush, and so has the table of names.
//! A crash keeps none of these changes, all of them, or some sectors of some writes. Changes of
//! lengths and names survive only in order, as with a journaling file system.

mod copy;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use copy::DiskCopy;
use fastrand::Rng;
use ottla_coordinator::storage::file_system::{FileSystem, OpenFile};
use parking_lot::Mutex;

/// The unit of atomic writes, in bytes.
const SECTOR_SIZE: usize = 512;

/// The disk of one member. Clones share it.
#[derive(Clone)]
pub struct Disk(Arc<Mutex<State>>);

/// The disk as one process sees it. Its locks end with the process.
struct Mounted {
    disk: Disk,
    process: u64,
}

struct State {
    random: Rng,
    files: Vec<File>,
    names: Names,
    durable_names: Names,
    /// Renames, creations and deletions since their folders were flushed, oldest first.
    pending_names: Vec<NameChange>,
    locks: BTreeSet<String>,
    /// The current process. Earlier ones get errors.
    process: u64,
    faults: Faults,
    /// Whether a flush that fails is reported as successful.
    hides_failures: bool,
}

type Names = BTreeMap<String, Target>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Folder,
    File(usize),
}

#[derive(Clone, Debug)]
enum NameChange {
    Put(String, Target),
    Rename(String, String),
    Remove(String),
}

#[derive(Default)]
struct File {
    current: Vec<u8>,
    durable: Vec<u8>,
    pending: Vec<Change>,
}

enum Change {
    Write(usize, Vec<u8>),
    Length(usize),
}

#[derive(Clone, Copy, Debug, Default)]
struct Faults {
    fails_next_sync: bool,
    is_full: bool,
    /// Changes left until the process dies in the middle of one.
    dies_in: Option<u32>,
}

impl Disk {
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            random: Rng::with_seed(seed),
            files: Vec::new(),
            names: BTreeMap::from([("/".to_owned(), Target::Folder)]),
            durable_names: BTreeMap::from([("/".to_owned(), Target::Folder)]),
            pending_names: Vec::new(),
            locks: BTreeSet::new(),
            process: 0,
            faults: Faults::default(),
            hides_failures: false,
        })))
    }

    /// Opens the disk for a new process. All earlier processes get errors from now on.
    pub fn mount(&self) -> Arc<dyn FileSystem> {
        let mut state = self.0.lock();
        state.process += 1;
        state.locks.clear();
        Arc::new(Mounted { disk: self.clone(), process: state.process })
    }

    /// Opens the disk for the simulator's own checks, without ending the current process.
    pub fn reading(&self) -> Arc<dyn FileSystem> {
        Arc::new(Mounted { disk: self.clone(), process: self.0.lock().process })
    }

    /// Kills the process after this many more changes, in the middle of the last one.
    pub fn die_in(&self, changes: u32) {
        self.0.lock().faults.dies_in = Some(changes);
    }

    /// Makes the next flush fail. Its data can still be read but is lost in the next crash.
    pub fn fail_next_sync(&self) {
        self.0.lock().faults.fails_next_sync = true;
    }

    /// Reports flushes that fail as successful from now on.
    pub fn hide_failures(&self) {
        self.0.lock().hides_failures = true;
    }

    /// Makes all writes that need space fail while `is_full`.
    pub fn set_full(&self, is_full: bool) {
        self.0.lock().faults.is_full = is_full;
    }

    /// Cuts the power: writes that were not flushed may be lost, whole or in part.
    pub fn crash(&self) {
        let mut state = self.0.lock();
        let state = &mut *state;
        state.process += 1;
        state.locks.clear();
        state.faults = Faults::default();
        for file in &mut state.files {
            file.crash(&mut state.random);
        }
        let kept = match state.random.u8(..4) {
            0 | 1 => 0,
            2 => state.pending_names.len(),
            _ => state.random.usize(..=state.pending_names.len()),
        };
        for change in state.pending_names.drain(..).take(kept) {
            change.apply(&mut state.durable_names);
        }
        state.names.clone_from(&state.durable_names);
    }

    /// Kills the process but not the machine: every completed write survives.
    pub fn kill(&self) {
        let mut state = self.0.lock();
        state.process += 1;
        state.locks.clear();
        state.faults = Faults::default();
    }

    /// Erases everything.
    pub fn wipe(&self) {
        let mut state = self.0.lock();
        let root = BTreeMap::from([("/".to_owned(), Target::Folder)]);
        state.process += 1;
        state.files.clear();
        state.names.clone_from(&root);
        state.durable_names = root;
        state.pending_names.clear();
        state.locks.clear();
        state.faults = Faults::default();
    }

    pub fn paths(&self) -> Vec<PathBuf> {
        let state = self.0.lock();
        let files = state.names.iter().filter(|(_, target)| matches!(target, Target::File(_)));
        files.map(|(path, _)| PathBuf::from(path)).collect()
    }

    pub fn content(&self, path: &Path) -> Option<Vec<u8>> {
        let state = self.0.lock();
        state.file(path).ok().map(|file| state.files[file].current.clone())
    }

    /// Replaces durable data by other data of the same length.
    pub fn overwrite(&self, path: &Path, position: usize, bytes: &[u8]) {
        let mut state = self.0.lock();
        let Ok(file) = state.file(path) else { return };
        let File { current, durable, .. } = &mut state.files[file];
        for content in [current, durable] {
            if let Some(place) = content.get_mut(position..position + bytes.len()) {
                place.copy_from_slice(bytes);
            }
        }
    }

    /// Flips a bit of durable data.
    pub fn rot(&self, path: &Path, position: usize, bit: u8) {
        let mut state = self.0.lock();
        let Ok(file) = state.file(path) else { return };
        let File { current, durable, .. } = &mut state.files[file];
        for content in [current, durable] {
            if let Some(byte) = content.get_mut(position) {
                *byte ^= 1 << (bit % 8);
            }
        }
    }
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

fn folder_of(path: &str) -> &str {
    match path.rfind('/') {
        None | Some(0) => "/",
        Some(end) => &path[..end],
    }
}

fn missing() -> io::Error {
    io::Error::from(io::ErrorKind::NotFound)
}

impl State {
    fn file(&self, path: &Path) -> io::Result<usize> {
        match self.names.get(&*path.to_string_lossy()) {
            Some(Target::File(file)) => Ok(*file),
            _ => Err(missing()),
        }
    }

    /// Fails if the process was killed.
    fn alive(&self, process: u64) -> io::Result<()> {
        if self.process == process { Ok(()) } else { Err(io::Error::other("the process is dead")) }
    }

    /// Counts a change. Returns whether the process dies in the middle of it.
    fn change(&mut self, process: u64) -> io::Result<bool> {
        self.alive(process)?;
        match &mut self.faults.dies_in {
            Some(0) => {
                self.process += 1;
                Ok(true)
            }
            Some(left) => {
                *left -= 1;
                Ok(false)
            }
            None => Ok(false),
        }
    }

    /// Counts an atomic change. Fails if the process dies before it.
    fn change_whole(&mut self, process: u64) -> io::Result<()> {
        let dies = self.change(process)?;
        if dies && self.random.bool() { self.alive(process) } else { Ok(()) }
    }

    fn room(&self) -> io::Result<()> {
        let full = io::Error::from(io::ErrorKind::StorageFull);
        if self.faults.is_full { Err(full) } else { Ok(()) }
    }

    /// Makes any change of a name visible at once. It is durable when its folder is flushed.
    fn rename(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.pending_names.push(change);
    }
}

impl NameChange {
    fn apply(&self, names: &mut Names) {
        match self {
            Self::Put(path, target) => {
                names.insert(path.clone(), *target);
            }
            Self::Rename(from, to) => {
                if let Some(target) = names.remove(from) {
                    names.insert(to.clone(), target);
                }
            }
            Self::Remove(path) => {
                names.remove(path);
            }
        }
    }

    fn folder(&self) -> &str {
        match self {
            Self::Put(path, _) | Self::Rename(_, path) | Self::Remove(path) => folder_of(path),
        }
    }
}

impl File {
    fn change(&mut self, change: Change) {
        change.apply(&mut self.current);
        self.pending.push(change);
    }

    fn sync(&mut self) {
        for change in self.pending.drain(..) {
            change.apply(&mut self.durable);
        }
    }

    fn crash(&mut self, random: &mut Rng) {
        // 0 and 1 lose all pending changes, 2 keeps all, 3 and 4 keep some sectors.
        let mode = random.u8(..5);
        let lengths_kept = match mode {
            0 | 1 => 0,
            2 => self.pending.len(),
            _ => random.usize(..=self.pending.len()),
        };
        for (number, change) in self.pending.drain(..).enumerate() {
            match change {
                _ if mode < 2 => {}
                Change::Write(position, bytes) if mode == 2 => {
                    Change::Write(position, bytes).apply(&mut self.durable);
                }
                Change::Write(position, bytes) => {
                    let grows = number < lengths_kept;
                    tear(&mut self.durable, position, &bytes, grows, random);
                }
                Change::Length(_) if number >= lengths_kept => {}
                Change::Length(_) => change.apply(&mut self.durable),
            }
        }
        self.current.clone_from(&self.durable);
    }
}

/// Applies some sectors of a write, chosen at random. Without `grows` the file keeps its length.
fn tear(target: &mut Vec<u8>, position: usize, bytes: &[u8], grows: bool, random: &mut Rng) {
    let mut done = 0;
    while done < bytes.len() {
        let start = position + done;
        let sector_end = (start / SECTOR_SIZE + 1) * SECTOR_SIZE;
        let end = (position + bytes.len()).min(sector_end);
        let piece = &bytes[done..end - position];
        let fits = grows || end <= target.len();
        if fits && random.bool() {
            Change::Write(start, piece.to_vec()).apply(target);
        }
        done += piece.len();
    }
}

impl Change {
    fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Self::Write(position, bytes) => {
                let end = position + bytes.len();
                if content.len() < end {
                    content.resize(end, 0);
                }
                content[*position..end].copy_from_slice(bytes);
            }
            Self::Length(length) => content.resize(*length, 0),
        }
    }
}

impl fmt::Debug for Mounted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a simulated disk")
    }
}

impl FileSystem for Mounted {
    fn is_folder(&self, path: &Path) -> bool {
        self.disk.0.lock().names.get(&text(path)) == Some(&Target::Folder)
    }

    fn create_folder(&self, path: &Path) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        state.change_whole(self.process)?;
        state.rename(NameChange::Put(text(path), Target::Folder));
        Ok(())
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn OpenFile>> {
        let mut state = self.disk.0.lock();
        state.change_whole(self.process)?;
        let file = match state.file(path) {
            Ok(file) => {
                state.files[file].change(Change::Length(0));
                file
            }
            Err(_) => {
                state.room()?;
                state.files.push(File::default());
                let file = state.files.len() - 1;
                state.rename(NameChange::Put(text(path), Target::File(file)));
                file
            }
        };
        Ok(Box::new(Handle { disk: self.disk.clone(), process: self.process, file }))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn OpenFile>> {
        let state = self.disk.0.lock();
        state.alive(self.process)?;
        let file = state.file(path)?;
        Ok(Box::new(Handle { disk: self.disk.clone(), process: self.process, file }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        state.change_whole(self.process)?;
        state.file(from)?;
        state.rename(NameChange::Rename(text(from), text(to)));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        state.change_whole(self.process)?;
        state.file(path)?;
        state.rename(NameChange::Remove(text(path)));
        Ok(())
    }

    fn sync_folder(&self, path: &Path) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        state.change_whole(self.process)?;
        let folder = text(path);
        let State { pending_names, durable_names, .. } = &mut *state;
        pending_names.retain(|change| {
            let is_here = change.folder() == folder;
            if is_here {
                change.apply(durable_names);
            }
            !is_here
        });
        Ok(())
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<PathBuf>> {
        let state = self.disk.0.lock();
        state.alive(self.process)?;
        let folder = text(folder);
        let names = state.names.keys().filter(|path| folder_of(path) == folder);
        Ok(names.map(PathBuf::from).collect())
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send + Sync>> {
        let mut state = self.disk.0.lock();
        state.alive(self.process)?;
        if !state.locks.insert(text(path)) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(()))
    }

    fn random(&self) -> io::Result<u32> {
        Ok(self.disk.0.lock().random.u32(..))
    }
}

/// A process's open file.
struct Handle {
    disk: Disk,
    process: u64,
    file: usize,
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "simulated file {}", self.file)
    }
}

fn size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

impl OpenFile for Handle {
    fn read_at(&self, target: &mut [u8], position: u64) -> io::Result<usize> {
        let state = self.disk.0.lock();
        state.alive(self.process)?;
        let content = &state.files[self.file].current;
        let available = content.get(size(position)..).unwrap_or_default();
        let count = available.len().min(target.len());
        target[..count].copy_from_slice(&available[..count]);
        Ok(count)
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        let dies = state.change(self.process)?;
        state.room()?;
        let written = if dies { state.random.usize(..=bytes.len()) } else { bytes.len() };
        let change = Change::Write(size(position), bytes[..written].to_vec());
        state.files[self.file].change(change);
        state.alive(self.process)
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        state.change_whole(self.process)?;
        if std::mem::take(&mut state.faults.fails_next_sync) {
            // As on Linux, a later flush does not write the data of a failed one.
            state.files[self.file].pending.clear();
            let error = io::Error::other("input/output error");
            return if state.hides_failures { Ok(()) } else { Err(error) };
        }
        state.files[self.file].sync();
        Ok(())
    }

    fn allocate(&self, _from: u64, to: u64) -> io::Result<bool> {
        let mut state = self.disk.0.lock();
        state.change_whole(self.process)?;
        state.room()?;
        let file = &mut state.files[self.file];
        if file.current.len() < size(to) {
            file.change(Change::Length(size(to)));
        }
        Ok(true)
    }

    fn truncate(&self, length: u64) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        state.change_whole(self.process)?;
        state.files[self.file].change(Change::Length(size(length)));
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        let state = self.disk.0.lock();
        state.alive(self.process)?;
        Ok(state.files[self.file].current.len() as u64)
    }
}

#[cfg(test)]
mod tests;
