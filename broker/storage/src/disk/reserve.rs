//! Disk space that a log directory holds back, so that freeing space needs no space.
//!
//! Deleting records takes a few small writes: checkpoints, a new segment, a snapshot. So do a start
//! and a clean stop. When the disk is full, the reserve is **released** for them, and the records
//! of producers are refused until there is room to take it again.
//!
//! The file has the length 0 and only owns blocks, so it costs no writes, and nothing in a backup.
//! Where the system does not offer that, it is filled with random bytes, which no file system can
//! compress or share.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tracing::debug;

use super::files::FileSystem;
use crate::error::StorageError;

const RESERVE_FILE: &str = "space-reserve";

const BASE_BYTES: u64 = 1024 * 1024;
/// A block each for two indexes, a snapshot and the leader epochs.
const BYTES_PER_LOG: u64 = 16 * 1024;
/// The reserve takes at most this fraction of a small disk.
const VOLUME_SHARE: u64 = 32;

#[derive(Debug)]
pub(crate) struct SpaceReserve {
    file_system: FileSystem,
    dir: PathBuf,
    /// Lets appends skip the lock.
    is_released: AtomicBool,
    size: Mutex<ReserveSize>,
}

/// In bytes. Both are 0 until [`SpaceReserve::keep`] is called.
#[derive(Debug, Default)]
struct ReserveSize {
    wanted: u64,
    held: u64,
}

impl SpaceReserve {
    pub(crate) fn new(file_system: &FileSystem, dir: &Path) -> Self {
        let (file_system, dir) = (file_system.clone(), dir.to_owned());
        Self { file_system, dir, is_released: AtomicBool::new(false), size: Mutex::default() }
    }

    pub(crate) fn is_released(&self) -> bool {
        self.is_released.load(Ordering::Acquire)
    }

    /// Takes as much as this number of logs needs, if there is room.
    pub(crate) fn keep(&self, logs: usize) {
        let Ok((total, free)) = self.file_system.volume_bytes(&self.dir) else { return };
        let mut size = self.size.lock();
        // In steps, so that the file does not grow with every new log.
        let for_logs = (logs as u64 * BYTES_PER_LOG) / BASE_BYTES * BASE_BYTES;
        size.wanted = (BASE_BYTES + for_logs).min(total / VOLUME_SHARE);
        self.take(&mut size, free);
    }

    /// Leaves as much free as it takes, or the next append would release it again.
    fn take(&self, size: &mut ReserveSize, free: u64) {
        if size.held >= size.wanted {
            return;
        }
        if free / 2 >= size.wanted {
            let path = self.dir.join(RESERVE_FILE);
            match self.allocate(&path, size) {
                Ok(()) => size.held = size.wanted,
                // A quota. A part may have been allocated.
                Err(error) if error.kind() == io::ErrorKind::QuotaExceeded => self.remove(size),
                Err(error) if error.kind() == io::ErrorKind::StorageFull => self.remove(size),
                Err(error) => {
                    // No reason to refuse records.
                    debug!(file = %path.display(), %error, "cannot reserve disk space");
                    return self.is_released.store(false, Ordering::Release);
                }
            }
        }
        self.is_released.store(size.held == 0, Ordering::Release);
    }

    fn allocate(&self, path: &Path, size: &ReserveSize) -> io::Result<()> {
        let file = self.file_system.open(path)?;
        if file.reserve(size.wanted)? {
            return Ok(());
        }
        let missing = usize::try_from(size.wanted - size.held).map_err(io::Error::other)?;
        let mut noise = vec![0; missing];
        fastrand::fill(&mut noise);
        file.write_all_at(&noise, size.held)?;
        file.sync_data()
    }

    fn remove(&self, size: &mut ReserveSize) {
        let path = self.dir.join(RESERVE_FILE);
        match self.file_system.remove(&path) {
            Ok(()) => size.held = 0,
            Err(error) => debug!(file = %path.display(), %error, "cannot release disk space"),
        }
    }

    /// Frees the space. Returns whether there was any.
    pub(crate) fn release(&self) -> bool {
        let mut size = self.size.lock();
        let before = size.held;
        if before > 0 {
            self.remove(&mut size);
            self.is_released.store(size.held == 0, Ordering::Release);
        }
        size.held < before
    }

    /// Frees what an earlier run has held, for recovery.
    pub(crate) fn release_earlier(&self) {
        self.remove(&mut self.size.lock());
    }

    /// Frees the space if the writes of a clean stop may need it.
    pub(crate) fn release_if_needed(&self) {
        let held = self.size.lock().held;
        if self.file_system.volume_bytes(&self.dir).is_ok_and(|(_, free)| free < held) {
            self.release();
        }
    }

    /// Whether records may be appended. Those that end transactions and commit offsets, which are
    /// `is_essential`, may use half of a released reserve.
    ///
    /// # Errors
    /// That of a full disk.
    pub(crate) fn admit(&self, is_essential: bool) -> Result<(), StorageError> {
        if !self.is_released() {
            return Ok(());
        }
        let free = self.file_system.volume_bytes(&self.dir).map_or(0, |(_, free)| free);
        let mut size = self.size.lock();
        self.take(&mut size, free);
        match !self.is_released() || (is_essential && free >= size.wanted / 2) {
            true => Ok(()),
            false => Err(self.full()),
        }
    }

    pub(crate) fn full(&self) -> StorageError {
        StorageError::io("append to", &self.dir)(io::ErrorKind::StorageFull.into())
    }
}
