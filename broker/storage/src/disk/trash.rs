//! The trash of a log directory: what [`discard`](super::discard) took out of service, until it has
//! expired or its space is needed.
//!
//! An **entry** is a folder `<time in ms>.<label>.<topic ID>.<number>`, with a folder for each
//! partition. That is either a whole log, which the entry's [`manifest`] describes, or holds parts
//! that were cut from a log.
//!
//! While the directory's checkpoint files may still name the logs of an entry, it has the file
//! `unsettled`. After a crash, that tells them from logs whose folders were lost.

mod manifest;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ottla_common::types::{TopicId, TopicPartition};
use parking_lot::{Mutex, MutexGuard};
use tracing::{info, warn};

use super::files::FileSystem;
use super::folder_names::TRASH_FOLDER;
use manifest::MANIFEST_FILE;
pub(crate) use manifest::TrashedLog;

pub(crate) const DEFAULT_RETENTION_MS: i64 = 24 * 60 * 60 * 1000;

const UNSETTLED_FILE: &str = "unsettled";

/// The labels of entries whose logs return if their topic does. A replica that was reassigned does
/// not: its partition has moved on without it.
const REVOCABLE_LABELS: [&str; 2] = ["deleted", "stray"];

/// The labels of entries whose partition is served from other logs. They make room first, since any
/// other entry may be the only copy of its records.
const SPARE_LABELS: [&str; 2] = ["reassigned", "duplicate"];

/// How long the logs of a topic that is about to be restored are safe from removal.
const PIN_TIME: Duration = Duration::from_secs(60);

/// Metrics, `why` and the controller need an answer while a disk hangs.
const SIZE_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub struct Trash {
    file_system: FileSystem,
    dir: PathBuf,
    path: PathBuf,
    /// `log.trash.retention.ms`; 0 keeps nothing.
    retention_ms: AtomicI64,
    /// The wall time of the last housekeeping, which dates new entries.
    now_ms: AtomicI64,
    /// For [`Self::sizes`], while `state` is locked.
    known_sizes: Mutex<Sizes>,
    state: Mutex<TrashState>,
    /// The folders of former entries that could not be removed.
    unremoved: Mutex<Vec<PathBuf>>,
    /// See [`Self::refetched_records`].
    refetched: AtomicU64,
}

#[derive(Debug, Default)]
struct TrashState {
    entries: BTreeMap<PathBuf, Entry>,
    /// Until when the entries of a topic must stay.
    pins: BTreeMap<TopicId, Instant>,
    next_number: u64,
}

impl TrashState {
    fn sizes(&self) -> Sizes {
        let spare = self.entries.values().filter(|entry| entry.is_spare);
        Sizes {
            bytes: self.entries.values().map(|entry| entry.bytes).sum(),
            spare_bytes: spare.map(|entry| entry.bytes).sum(),
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Sizes {
    bytes: u64,
    spare_bytes: u64,
}

#[derive(Debug, Default)]
struct Entry {
    at_ms: i64,
    /// Orders the entries, whatever the clock did.
    number: u64,
    /// Zero if it is unknown.
    topic_id: TopicId,
    bytes: u64,
    /// The whole logs in it.
    logs: Vec<TrashedLog>,
    is_revocable: bool,
    is_spare: bool,
    is_unsettled: bool,
}

/// A log that can return from the trash.
#[derive(Clone, Debug)]
pub(crate) struct RestorableLog {
    pub entry: PathBuf,
    pub log: TrashedLog,
    /// The time and number of its entry; higher for a newer one.
    pub age_order: (i64, u64),
}

impl Trash {
    /// Reads the entries. The directory is served whatever state its trash is in.
    pub(crate) fn open(file_system: &FileSystem, dir: &Path) -> Self {
        let path = dir.join(TRASH_FOLDER);
        let found = file_system.list(&path).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                warn!(folder = %path.display(), %error, "cannot read the trash");
            }
            Vec::new()
        });
        let mut state = TrashState::default();
        for name in found.iter().filter(|found| found.is_folder).map(|found| &found.name) {
            let folder = path.join(name);
            let Some(mut entry) = Entry::named(name) else { continue };
            if let Err(error) = entry.read(file_system, &folder) {
                warn!(folder = %folder.display(), %error, "cannot read an entry of the trash");
            }
            state.next_number = state.next_number.max(entry.number.saturating_add(1));
            state.entries.insert(folder, entry);
        }
        Self {
            file_system: file_system.clone(),
            dir: dir.to_owned(),
            path,
            retention_ms: AtomicI64::new(DEFAULT_RETENTION_MS),
            unremoved: Mutex::default(),
            refetched: AtomicU64::new(0),
            known_sizes: Mutex::new(state.sizes()),
            now_ms: AtomicI64::new(0),
            state: Mutex::new(state),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// For a change that holds the lock during calls to the disk.
    fn lock_for_disk(&self) -> MutexGuard<'_, TrashState> {
        let state = self.state.lock();
        *self.known_sizes.lock() = state.sizes();
        state
    }

    /// While a change waits for the disk, the last known ones.
    fn sizes(&self) -> Sizes {
        if let Some(state) = self.state.try_lock_for(SIZE_TIMEOUT) {
            *self.known_sizes.lock() = state.sizes();
        }
        *self.known_sizes.lock()
    }

    /// The bytes of records in it.
    pub fn size_bytes(&self) -> u64 {
        self.sizes().bytes
    }

    /// The bytes of the copies whose partitions are served from other logs.
    pub(crate) fn spare_bytes(&self) -> u64 {
        self.sizes().spare_bytes
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// How many committed offsets the logs have dropped after an accident, to fetch them again.
    pub fn refetched_records(&self) -> u64 {
        self.refetched.load(Ordering::Relaxed)
    }

    pub(crate) fn note_refetched(&self, count: u64) {
        self.refetched.fetch_add(count, Ordering::Relaxed);
    }

    pub(super) fn file_system(&self) -> &FileSystem {
        &self.file_system
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.retention_ms.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn set_retention_ms(&self, retention_ms: i64) {
        self.retention_ms.store(retention_ms, Ordering::Relaxed);
    }

    pub(crate) fn set_time(&self, now_ms: i64) {
        self.now_ms.store(now_ms, Ordering::Relaxed);
    }

    fn create_entry(&self, label: &str, topic_id: Option<TopicId>) -> io::Result<PathBuf> {
        let number = {
            let mut state = self.state.lock();
            state.next_number += 1;
            state.next_number - 1
        };
        let (at_ms, topic_id) = (self.now_ms.load(Ordering::Relaxed), topic_id.unwrap_or_default());
        let folder = self.path.join(format!("{at_ms}.{label}.{topic_id}.{number}"));
        self.file_system.create_folder(&folder)?;
        Ok(folder)
    }

    /// Brings the names of new entries to disk.
    pub(super) fn sync_entries(&self) -> io::Result<()> {
        self.file_system.sync_folder(&self.path)?;
        self.file_system.sync_folder(&self.dir)
    }

    fn register(&self, folder: &Path, complete: impl FnOnce(Entry) -> Entry) {
        let entry = folder.file_name().and_then(|name| Entry::named(name.to_str()?));
        self.state.lock().entries.insert(folder.to_owned(), complete(entry.unwrap_or_default()));
    }

    /// Creates an entry for parts of a log.
    pub(super) fn begin_parts(
        &self,
        label: &str,
        topic_id: Option<TopicId>,
    ) -> io::Result<PathBuf> {
        let folder = self.create_entry(label, topic_id)?;
        self.register(&folder, |entry| entry);
        Ok(folder)
    }

    pub(super) fn add_bytes(&self, entry: &Path, bytes: u64) {
        if let Some(entry) = self.state.lock().entries.get_mut(entry) {
            entry.bytes += bytes;
        }
    }

    /// Creates an entry for whole logs. [`Trash::end_logs`] follows when they are in it.
    pub(super) fn begin_logs(
        &self,
        label: &str,
        topic_id: Option<TopicId>,
        logs: &[TrashedLog],
    ) -> io::Result<PathBuf> {
        let folder = self.create_entry(label, topic_id)?;
        self.sync_entries()?;
        let written = self.file_system.open(&folder.join(UNSETTLED_FILE)).and_then(|_| {
            let text = manifest::encode(logs);
            self.file_system.write_atomically(&folder.join(MANIFEST_FILE), text.as_bytes())
        });
        written.inspect_err(|_| drop(self.file_system.remove_folder(&folder)))?;
        Ok(folder)
    }

    pub(super) fn end_logs(&self, folder: &Path, logs: Vec<TrashedLog>) {
        let bytes = logs.iter().map(|log| log.bytes).sum();
        self.register(folder, |entry| Entry { bytes, logs, is_unsettled: true, ..entry });
    }

    /// The logs that the checkpoint files may still name, with their folders.
    pub(crate) fn unsettled(&self) -> Vec<(TopicPartition, PathBuf)> {
        let state = self.state.lock();
        let entries = state.entries.iter().filter(|(_, entry)| entry.is_unsettled);
        let logs = entries.flat_map(|(folder, entry)| {
            entry.logs.iter().map(|log| (log.name.clone(), folder.join(log.name.to_string())))
        });
        logs.collect()
    }

    /// The checkpoint files name no log of the trash any more.
    pub(crate) fn settle(&self) -> io::Result<()> {
        let mut state = self.lock_for_disk();
        for (folder, entry) in state.entries.iter_mut().filter(|(_, entry)| entry.is_unsettled) {
            self.file_system.remove(&folder.join(UNSETTLED_FILE))?;
            entry.is_unsettled = false;
        }
        Ok(())
    }

    /// The logs of a topic that can return. With `pin` they stay for a while, even on a full disk.
    pub(crate) fn restorable(&self, topic_id: TopicId, pin: bool) -> Vec<RestorableLog> {
        let mut state = self.state.lock();
        let entries = state.entries.iter();
        let entries = entries.filter(|(_, entry)| entry.is_revocable && entry.topic_id == topic_id);
        let mut found = Vec::new();
        for (folder, entry) in entries {
            let age_order = (entry.at_ms, entry.number);
            let logs = entry.logs.iter().cloned();
            found.extend(logs.map(|log| RestorableLog { entry: folder.clone(), log, age_order }));
        }
        if pin && !found.is_empty() {
            state.pins.insert(topic_id, Instant::now() + PIN_TIME);
        }
        found
    }

    /// The size that the segments of a log have now; `None` if somebody has removed its folder.
    pub(crate) fn segment_bytes(&self, found: &RestorableLog) -> Option<u64> {
        let files = match self.file_system.list(&found.entry.join(found.log.name.to_string())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            files => files.unwrap_or_default(),
        };
        Some(files.iter().filter(|file| file.name.ends_with(".log")).map(|file| file.length).sum())
    }

    /// Moves logs back to their places. `note` enters them into the checkpoint files first.
    pub(crate) fn bring_back(
        &self,
        logs: &[RestorableLog],
        note: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let folders: BTreeSet<&PathBuf> = logs.iter().map(|found| &found.entry).collect();
        let mut state = self.lock_for_disk();
        for folder in &folders {
            self.file_system.open(&folder.join(UNSETTLED_FILE))?;
            self.file_system.sync_folder(folder)?;
            state.entries.entry((*folder).clone()).or_default().is_unsettled = true;
        }
        note()?;
        let mut returned = BTreeSet::new();
        let moved = logs.iter().try_for_each(|RestorableLog { entry, log, .. }| {
            let name = log.name.to_string();
            self.file_system.move_records(&entry.join(&name), &self.dir.join(&name))?;
            info!(log = %log.name, from = %entry.display(), "took a log out of the trash");
            returned.insert((entry, &log.name));
            Ok(())
        });
        let moved = moved.and_then(|()| self.file_system.sync_folder(&self.dir));
        for folder in folders {
            let Some(entry) = state.entries.get_mut(folder) else { continue };
            entry.logs.retain(|log| !returned.contains(&(folder, &log.name)));
            entry.bytes = entry.logs.iter().map(|log| log.bytes).sum();
            // Not before the new names are on disk.
            if moved.is_ok() && entry.logs.is_empty() {
                let topic_id = entry.topic_id;
                state.entries.remove(folder);
                state.pins.remove(&topic_id);
                self.remove_folder(folder);
            }
        }
        moved
    }

    /// Removes the entries that are older than the retention time.
    pub(crate) fn expire(&self, now_ms: i64) {
        let retention_ms = self.retention_ms.load(Ordering::Relaxed);
        let expired = self.take(|state| {
            // An entry from a clock that was ahead starts its time now.
            state.entries.values_mut().for_each(|entry| entry.at_ms = entry.at_ms.min(now_ms));
            let expired = state.unpinned();
            let expired = expired.filter(|(_, entry)| now_ms - entry.at_ms >= retention_ms);
            expired.map(|(folder, _)| folder.clone()).collect()
        });
        self.remove(&expired, "it has expired");
        let mut unremoved = std::mem::take(&mut *self.unremoved.lock());
        unremoved.retain(|folder| self.file_system.remove_folder(folder).is_err());
        self.unremoved.lock().append(&mut unremoved);
    }

    /// Removes everything of a topic.
    pub(crate) fn purge(&self, topic_id: TopicId) {
        let purged = self.take(|state| {
            let own = state.entries.iter().filter(|(_, entry)| entry.topic_id == topic_id);
            own.map(|(folder, _)| folder.clone()).collect()
        });
        self.remove(&purged, "its topic was purged");
    }

    /// Removes the oldest spare replica, or else the oldest entry. Returns its size; `None` if the
    /// trash is empty.
    pub(crate) fn free_oldest(&self) -> Option<u64> {
        let oldest = self.take(|state| {
            let oldest = state.unpinned().min_by_key(|(_, entry)| (!entry.is_spare, entry.number));
            oldest.map(|(folder, _)| folder.clone()).into_iter().collect()
        });
        self.remove(&oldest, "the disk is nearly full");
        oldest.first().map(|(_, bytes)| *bytes)
    }

    /// Removes the oldest spare replica. Returns its size; `None` if there is none.
    pub(crate) fn free_spare(&self) -> Option<u64> {
        let oldest = self.take(|state| {
            let spare = state.unpinned().filter(|(_, entry)| entry.is_spare && !entry.is_unsettled);
            let oldest = spare.min_by_key(|(_, entry)| entry.number);
            oldest.map(|(folder, _)| folder.clone()).into_iter().collect()
        });
        self.remove(&oldest, "it is a spare copy, and the disk is filling");
        oldest.first().map(|(_, bytes)| *bytes)
    }

    /// Takes entries out of the list, so that their files can be removed without the lock.
    fn take(&self, choose: impl FnOnce(&mut TrashState) -> Vec<PathBuf>) -> Vec<(PathBuf, u64)> {
        let mut state = self.state.lock();
        let now = Instant::now();
        state.pins.retain(|_, until| *until > now);
        let chosen = choose(&mut state).into_iter();
        let taken = chosen.filter_map(|folder| state.entries.remove_entry(&folder));
        taken.map(|(folder, entry)| (folder, entry.bytes)).collect()
    }

    fn remove(&self, entries: &[(PathBuf, u64)], why: &str) {
        for (folder, bytes) in entries {
            info!(folder = %folder.display(), bytes, "removing an entry of the trash: {why}");
            self.remove_folder(folder);
        }
    }

    /// [`Trash::expire`] tries again if that fails, as on NFS while a reader has a file open.
    pub(super) fn remove_folder(&self, folder: &Path) {
        if let Err(error) = self.file_system.remove_folder(folder) {
            warn!(folder = %folder.display(), %error, "cannot remove an entry of the trash");
            self.unremoved.lock().push(folder.to_owned());
        }
    }
}

impl TrashState {
    fn unpinned(&self) -> impl Iterator<Item = (&PathBuf, &Entry)> {
        self.entries.iter().filter(|(_, entry)| !self.pins.contains_key(&entry.topic_id))
    }
}

impl Entry {
    /// `None` for a folder that somebody else has put into the trash.
    fn named(name: &str) -> Option<Self> {
        let mut parts = name.split('.');
        let (at_ms, label) = (parts.next()?, parts.next()?);
        Some(Self {
            at_ms: at_ms.parse().ok().filter(|at_ms| *at_ms >= 0)?,
            is_revocable: REVOCABLE_LABELS.contains(&label),
            is_spare: SPARE_LABELS.contains(&label),
            topic_id: parts.next()?.parse().ok()?,
            number: parts.next()?.parse().ok()?,
            ..Self::default()
        })
    }

    fn read(&mut self, file_system: &FileSystem, folder: &Path) -> io::Result<()> {
        let found = file_system.list(folder)?;
        let names: BTreeSet<&str> = found.iter().map(|found| found.name.as_str()).collect();
        self.is_unsettled = names.contains(UNSETTLED_FILE);
        let manifest = file_system.read(&folder.join(MANIFEST_FILE))?;
        if let Some(logs) = manifest.and_then(|content| manifest::decode(&content)) {
            self.logs = logs;
            self.logs.retain(|log| names.contains(log.name.to_string().as_str()));
            self.bytes = self.logs.iter().map(|log| log.bytes).sum();
            return Ok(());
        }
        for part in found.iter().filter(|found| found.is_folder) {
            let files = file_system.list(&folder.join(&part.name))?;
            self.bytes += files.iter().map(|file| file.length).sum::<u64>();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn its_size_is_known_while_a_change_waits_for_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let trash = Trash::open(&FileSystem::default(), dir.path());
        trash.state.lock().entries.insert(PathBuf::new(), Entry { bytes: 7, ..Entry::default() });
        let _waiting = trash.lock_for_disk();
        assert_eq!((trash.size_bytes(), trash.spare_bytes()), (7, 0));
    }
}
