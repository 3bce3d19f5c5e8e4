//! One log directory (an entry of `log.dirs`): its lock, its owner, whether it was closed cleanly,
//! and whether its disk has failed. After a failure nothing in it is read or written until the
//! broker restarts, since we do not know what a failed `fdatasync` left on disk. The other
//! directories stay online.

use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use ottla_common::platform::{FileLock, sync_folder};
use ottla_common::types::{TopicPartition, Uuid};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tracing::{error, warn};

use super::dir_checkpoints::CheckpointFiles;
use super::generation::Generation;
use super::health::DirHealth;
use super::identity::DirIdentity;
use super::inventory::Inventory;
use super::open_options::OpenOptions;
use super::ownership::ADOPTION_FILE;
use crate::disk::client_delay::ClientDelay;
use crate::disk::disk_space::DiskSpace;
use crate::disk::files::{FileSystem, Syncing};
use crate::disk::reserve::SpaceReserve;
use crate::disk::trash::Trash;
use crate::disk::usage::VolumeUsage;
use crate::disk::volume::Volume;
use crate::error::StorageError;
use crate::formats::meta_properties::MetaProperties;
use crate::journal::Journal;
use crate::segment::recent_batches::RecentMemory;

pub(crate) const LOCK_FILE: &str = ".lock";
const CLEAN_SHUTDOWN_FILE: &str = ".kafka_cleanshutdown";

/// Called once when the directory goes offline, on a thread of its own.
type FailureHook = Box<dyn Fn() + Send + Sync>;

pub struct LogDir {
    path: PathBuf,
    identity: DirIdentity,
    file_system: FileSystem,
    properties: Mutex<MetaProperties>,
    /// Set after `offline_reason`, so that `check_online` needs no lock while all is well.
    offline: AtomicBool,
    offline_reason: Mutex<Option<String>>,
    on_failure: OnceLock<FailureHook>,
    checkpoints: CheckpointFiles,
    generation: Generation,
    /// What the logs consisted of at the last checkpoint.
    inventory: Inventory,
    /// A log in it needs recovery at the next start.
    has_unclean: AtomicBool,
    /// The previous run closed all logs in it.
    was_clean: AtomicBool,
    is_cordoned: AtomicBool,
    verifies_cold_reads: AtomicBool,
    /// Held while the directory is in use.
    lock: Mutex<Option<FileLock>>,
    /// For syncing many logs with one `syncfs`; `None` where that is not reliable.
    volume: Option<Arc<Volume>>,
    /// Brings the new batches of many logs to disk with one sync.
    journal: Journal,
    space: DiskSpace,
    health: DirHealth,
    reserve: Arc<SpaceReserve>,
    trash: Trash,
    read_slots: Arc<Semaphore>,
    client_delay: ClientDelay,
    /// Shared by all directories of the broker.
    recent_memory: Arc<RecentMemory>,
}

impl LogDir {
    /// Creates the directory if it is missing, and locks it.
    ///
    /// # Errors
    /// If another process has it, or the disk fails.
    pub fn open(
        file_system: &FileSystem,
        path: &Path,
        recent_memory: Arc<RecentMemory>,
    ) -> Result<Self, StorageError> {
        let file_system = &file_system.for_one_disk();
        file_system.create_folder(path).map_err(StorageError::io("create", path))?;
        let lock_path = path.join(LOCK_FILE);
        let lock = file_system.open(&lock_path).map_err(StorageError::io("open", &lock_path))?;
        let lock = lock.handle().map_err(StorageError::io("open", &lock_path))?;
        let lock = FileLock::take(lock).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => StorageError::Locked { path: path.to_owned() },
            _ => StorageError::io("lock", &lock_path)(error),
        })?;
        // Refuses a file system that cannot do this now, not at the first write.
        let synced = File::open(path).and_then(|folder| sync_folder(&folder));
        synced.map_err(StorageError::io("use", path))?;
        let properties = MetaProperties::read(file_system, path)?.unwrap_or_default();
        let volume = Volume::of(file_system, path).map(Arc::new);
        let reserve = Arc::new(SpaceReserve::new(file_system, path));
        Ok(Self {
            path: path.to_owned(),
            identity: DirIdentity::of(path)?,
            file_system: file_system.clone(),
            properties: Mutex::new(properties),
            offline: AtomicBool::new(false),
            offline_reason: Mutex::new(None),
            on_failure: OnceLock::new(),
            checkpoints: CheckpointFiles::new(file_system.clone(), path, reserve.clone()),
            generation: Generation::read(file_system, path)?,
            inventory: Inventory::new(file_system.clone(), path),
            has_unclean: AtomicBool::new(false),
            read_slots: Arc::new(Semaphore::new(crate::limits::DISK_READS_MAX)),
            client_delay: ClientDelay::default(),
            recent_memory,
            was_clean: AtomicBool::new(false),
            is_cordoned: AtomicBool::new(false),
            verifies_cold_reads: AtomicBool::new(false),
            lock: Mutex::new(Some(lock)),
            journal: Journal::new(file_system, path, volume.clone()),
            volume,
            space: DiskSpace::default(),
            health: DirHealth::default(),
            reserve,
            trash: Trash::open(file_system, path),
        })
    }

    /// A cordoned directory gets a new log only if no other is online.
    pub fn set_cordoned(&self, is_cordoned: bool) {
        self.is_cordoned.store(is_cordoned, Ordering::Relaxed);
    }

    pub fn is_cordoned(&self) -> bool {
        self.is_cordoned.load(Ordering::Relaxed)
    }

    /// `log.verify.cold.reads`.
    pub fn verifies_cold_reads(&self) -> bool {
        self.verifies_cold_reads.load(Ordering::Relaxed)
    }

    pub(crate) fn set_verify_cold_reads(&self, verifies: bool) {
        self.verifies_cold_reads.store(verifies, Ordering::Relaxed);
    }

    pub(crate) fn recent_memory(&self) -> &Arc<RecentMemory> {
        &self.recent_memory
    }

    /// A read that misses the page cache holds one of these while it waits for the disk.
    pub fn read_slots(&self) -> Arc<Semaphore> {
        self.read_slots.clone()
    }

    pub fn client_delay(&self) -> &ClientDelay {
        &self.client_delay
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn file_system(&self) -> &FileSystem {
        &self.file_system
    }

    /// `directory.id` in `meta.properties`.
    pub fn id(&self) -> Uuid {
        self.properties.lock().directory_id.unwrap_or(Uuid::ZERO)
    }

    /// The content of `meta.properties`.
    pub fn properties(&self) -> MetaProperties {
        self.properties.lock().clone()
    }

    /// Writes `meta.properties`, if that changes anything.
    pub(crate) fn set_properties(&self, properties: MetaProperties) -> Result<(), StorageError> {
        let mut current = self.properties.lock();
        let path = self.path.join(crate::formats::meta_properties::FILE);
        if *current != properties || !self.file_system.exists(&path) {
            properties.write(&self.file_system, &self.path)?;
            *current = properties;
        } else if properties.lacks_checksum(&self.file_system, &self.path) {
            // A full disk must not stop the start.
            let written = properties.write(&self.file_system, &self.path);
            written.or_else(|error| if error.is_disk_full() { Ok(()) } else { Err(error) })?;
        }
        Ok(())
    }

    /// Distinguishes the directory from an older copy of itself.
    pub fn generation(&self) -> &Generation {
        &self.generation
    }

    /// Moves to a generation above `known`, and returns it. It is on disk then.
    pub(crate) fn advance_generation(&self, known: i64) -> Result<i64, StorageError> {
        self.check_online()?;
        self.generation.advance(&self.file_system, &self.path, known)
    }

    /// Why the directory is offline, if it is.
    pub fn offline_reason(&self) -> Option<String> {
        self.offline_reason.lock().clone()
    }

    /// # Errors
    /// If the directory is offline.
    pub(crate) fn check_online(&self) -> Result<(), StorageError> {
        if !self.offline.load(Ordering::Acquire) {
            return Ok(());
        }
        let reason = self.offline_reason().unwrap_or_default();
        Err(StorageError::DirectoryOffline { path: self.path.clone(), reason })
    }

    /// Sets what happens when the directory fails.
    pub fn on_failure(&self, hook: FailureHook) {
        let _ = self.on_failure.set(hook);
    }

    /// Takes the directory offline until the broker restarts.
    pub fn fail(self: &std::sync::Arc<Self>, cause: &StorageError) {
        {
            let mut reason = self.offline_reason.lock();
            if reason.is_some() {
                return;
            }
            *reason = Some(cause.to_string());
        }
        self.offline.store(true, Ordering::Release);
        error!(directory = %self.path.display(), %cause, "log directory failed and is offline");
        // The caller may hold a log's lock, so the hook runs on a thread of its own.
        let dir = self.clone();
        let spawned =
            std::thread::Builder::new().name("log-dir-failure".to_owned()).spawn(move || {
                if let Some(hook) = dir.on_failure.get() {
                    hook();
                }
            });
        if let Err(error) = spawned {
            error!(%error, "cannot report the failed log directory");
        }
    }

    /// Takes the directory offline if its path has stopped leading to it.
    pub(crate) fn fail_if_replaced(self: &Arc<Self>) {
        if !self.is_responsive() {
            return;
        }
        let _call = self.file_system.activity().calls.begin();
        if let Err(error) = self.identity.check(&self.path) {
            self.fail(&error);
        }
    }

    /// Takes the directory offline for a disk failure. A shortage of space or file handles is
    /// temporary, so the directory stays online; a full disk releases the reserve.
    pub(crate) fn fail_unless_shortage(self: &std::sync::Arc<Self>, error: &StorageError) {
        if error.is_disk_full() {
            self.reserve.release();
            self.space.refused(&self.path, self.free_bytes(), error);
        } else if matches!(error, StorageError::Io { .. }) && !error.is_shortage() {
            self.fail(error);
        }
    }

    /// Whether the disk is full.
    pub fn space(&self) -> &DiskSpace {
        &self.space
    }

    /// Whether the disk makes progress.
    pub fn health(&self) -> &DirHealth {
        &self.health
    }

    pub(crate) fn reserve(&self) -> &SpaceReserve {
        &self.reserve
    }

    pub fn trash(&self) -> &Trash {
        &self.trash
    }

    /// Checks whether a disk that was full has room again.
    pub(crate) fn check_space(&self) {
        self.space.check(&self.path, || self.free_bytes());
    }

    fn free_bytes(&self) -> u64 {
        self.volume_usage().map_or(0, |usage| usage.free_bytes)
    }

    /// After a log could not be opened or created. That concerns this log alone: if the disk has
    /// failed, the next flush or checkpoint takes the directory offline.
    pub(crate) fn note_unopened(self: &Arc<Self>, error: &StorageError) {
        if error.is_shortage() {
            self.fail_unless_shortage(error);
        }
    }

    /// See [`Volume::note_folder`].
    pub(crate) fn note_folder(&self, folder: &Path) {
        if let Some(volume) = &self.volume {
            volume.note_folder(folder);
        }
    }

    /// How to sync this many logs that were written to.
    pub(crate) fn syncing(&self, logs: usize) -> Syncing {
        Volume::syncing(self.volume.as_deref(), logs)
    }

    /// Syncs the volume if `syncing` left that for later.
    ///
    /// # Errors
    /// If something on the volume could not be written. It may belong to another program, so the
    /// directory stays online; but nothing that was left for later is known to be on disk.
    pub(crate) fn end_syncing(&self, syncing: Syncing) -> Result<(), StorageError> {
        match &self.volume {
            Some(volume) if syncing == Syncing::Later => {
                volume.sync().map_err(StorageError::io("flush the volume of", &self.path))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Retires the journal's laps up to number `lap`. A lap is one filling of a journal file;
    /// retiring it syncs the segments that it has batches of, and clears the file.
    ///
    /// # Errors
    /// If the disk fails; the directory is offline then.
    pub(crate) fn retire_journal_through(self: &Arc<Self>, lap: u64) -> Result<(), StorageError> {
        // After a failure, the next start needs the journal as it is.
        self.check_online()?;
        self.journal.retire_through(lap).inspect_err(|error| self.fail(error))
    }

    /// Retires all laps: everything that was flushed is in the segment files then.
    ///
    /// # Errors
    /// If the disk fails; the directory is offline then.
    pub fn empty_journal(self: &Arc<Self>) -> Result<(), StorageError> {
        self.retire_journal_through(u64::MAX)
    }

    /// [`LogDir::retire_journal_through`], slowly enough that clients do not notice.
    pub(crate) fn retire_journal_gently(self: &Arc<Self>, lap: u64) -> Result<(), StorageError> {
        self.check_online()?;
        self.journal.retire_gently(lap).inspect_err(|error| self.fail(error))
    }

    /// Waits for the disk.
    pub fn volume_usage(&self) -> Option<VolumeUsage> {
        self.file_system.volume_usage(&self.path).ok()
    }

    /// Whether the last run ended cleanly. Removes the mark, which only the next clean stop writes
    /// again, and loads the inventory.
    pub(crate) fn take_clean_shutdown(&self) -> Result<bool, StorageError> {
        let path = self.path.join(CLEAN_SHUTDOWN_FILE);
        let mark = self.file_system.read(&path).map_err(StorageError::io("read", &path))?;
        // Our own clean stop leaves no journal. A program that does not know it has left the mark.
        let is_marked = mark.is_some() && !self.journal.is_left_over()?;
        let shutdown_epoch = mark.as_deref().and_then(broker_epoch_of);
        let listed_epoch = self.inventory.load(shutdown_epoch.filter(|_| is_marked))?;
        // The mark has no checksum. One that is damaged or from an earlier run names another epoch.
        let was_clean = is_marked && listed_epoch.is_none_or(|epoch| Some(epoch) == shutdown_epoch);
        if mark.is_some() {
            self.file_system.remove(&path).map_err(StorageError::io("remove", &path))?;
            let synced = self.file_system.sync_folder(&self.path);
            synced.map_err(StorageError::io("flush", &self.path))?;
        }
        self.was_clean.store(was_clean, Ordering::Release);
        Ok(was_clean)
    }

    pub(crate) fn inventory(&self) -> &Inventory {
        &self.inventory
    }

    /// What [`LogDir::take_clean_shutdown`] found.
    pub fn was_clean(&self) -> bool {
        self.was_clean.load(Ordering::Acquire)
    }

    /// A log could not be opened or closed. The directory will not be marked as cleanly closed, so
    /// that the next start recovers that log.
    pub(crate) fn note_unclean(&self) {
        self.has_unclean.store(true, Ordering::Release);
    }

    /// Marks the directory as cleanly closed, if all its logs were.
    pub(crate) fn write_clean_shutdown(&self, broker_epoch: i64) -> Result<(), StorageError> {
        if self.has_unclean.load(Ordering::Acquire) {
            warn!(directory = %self.path.display(), "some logs were not closed cleanly");
            return Ok(());
        }
        let path = self.path.join(CLEAN_SHUTDOWN_FILE);
        let content = format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}");
        let written = self.file_system.write_atomically(&path, content.as_bytes());
        written.map_err(StorageError::io("write", &path))
    }

    /// Releases the directory to other brokers, though its logs may still be referenced here.
    pub(crate) fn unlock(&self) {
        *self.lock.lock() = None;
    }

    pub(crate) fn checkpoints(&self) -> &CheckpointFiles {
        &self.checkpoints
    }

    /// The options for opening a log as after a crash, with the offsets in the checkpoint files.
    pub(crate) fn open_options(
        &self,
        topic_partition: &TopicPartition,
        now_ms: i64,
    ) -> OpenOptions {
        let options =
            self.checkpoints.read(|written| OpenOptions::new(written, topic_partition, now_ms));
        OpenOptions { may_be_kafkas: self.is_adopted(), ..options }
    }

    pub(crate) fn is_adopted(&self) -> bool {
        self.file_system.exists(&self.path.join(ADOPTION_FILE))
    }

    /// Where the compacted part of a log ends, if it was ever compacted.
    pub(crate) fn cleaner_offset(&self, topic_partition: &TopicPartition) -> Option<i64> {
        self.checkpoints.read(|written| written.cleaner_offsets.get(topic_partition).copied())
    }
}

/// The broker epoch in `.kafka_cleanshutdown`.
fn broker_epoch_of(mark: &[u8]) -> Option<i64> {
    let mark: serde_json::Value = serde_json::from_slice(mark).ok()?;
    mark.get("brokerEpoch")?.as_i64()
}

impl std::fmt::Debug for LogDir {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogDir").field("path", &self.path).finish_non_exhaustive()
    }
}
