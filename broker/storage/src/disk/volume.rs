//! Syncs the volume of a log directory as a whole, by `syncfs`. For thousands of files this takes a
//! fraction of the time of syncing one after another.
//!
//! It must promise no less than `fdatasync` for each file. So it is used only on file systems where
//! it writes data and names, and with kernels that then report data that could not be written since
//! the folder was opened. A file system that was shut down after errors may report success, so the
//! folder is synced by itself too, which fails then.
//!
//! The kernel reports lost data once, whichever program it belonged to, and treats it as written
//! from then on. So after the first error `syncfs` is not used any more: each log syncs its own
//! files, which are open and get their own errors.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_common::platform::platform;
use parking_lot::Mutex;
use tracing::info;

use super::files::{DataFile, FileSystem, OpenFolder, Syncing};
use crate::error::StorageError;

/// From this many logs on, one `syncfs` is faster than a sync of each log.
const LOGS_MIN: usize = if cfg!(test) { 4 } else { 64 };

#[derive(Debug)]
pub(crate) struct Volume {
    folder: File,
    path: PathBuf,
    file_system: FileSystem,
    /// One call at a time: of two concurrent callers, only one would get an error.
    syncing: Mutex<()>,
    has_failed: AtomicBool,
    device: u64,
    /// The folder of a log is on another device, which `syncfs` does not reach.
    is_partial: AtomicBool,
}

impl Volume {
    /// The volume of a folder; `None` if it cannot be synced as a whole.
    pub(crate) fn of(file_system: &FileSystem, path: &Path) -> Option<Self> {
        if !platform().can_sync_volume(path) {
            return None;
        }
        let folder = File::open(path).ok()?;
        let file_system = file_system.clone();
        let (path, syncing, has_failed) =
            (path.to_owned(), Mutex::default(), AtomicBool::default());
        let (device, is_partial) = (folder.metadata().ok()?.dev(), AtomicBool::default());
        Some(Self { folder, path, file_system, syncing, has_failed, device, is_partial })
    }

    /// To be called before a log's files are written. Its folder may be a symbolic link or a mount
    /// point; then all logs sync their own files.
    pub(crate) fn note_folder(&self, folder: &Path) {
        if folder.metadata().is_ok_and(|metadata| metadata.dev() != self.device)
            && !self.is_partial.swap(true, Ordering::AcqRel)
        {
            let folder = folder.display();
            info!(%folder, "a log is on another disk: fsyncing each log separately");
        }
    }

    /// How to sync this many logs that were written to.
    pub(crate) fn syncing(volume: Option<&Self>, logs: usize) -> Syncing {
        let is_possible = volume.is_some_and(|volume| {
            !volume.has_failed.load(Ordering::Acquire) && !volume.is_partial.load(Ordering::Acquire)
        });
        if logs >= LOGS_MIN && is_possible { Syncing::Later } else { Syncing::Each }
    }

    /// Syncs everything on the volume.
    ///
    /// # Errors
    /// If anything could not be written since the volume was opened. It may belong to another
    /// program.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let _one_at_a_time = self.syncing.lock();
        if self.has_failed.load(Ordering::Acquire) {
            return Err(io::Error::other("something on this volume could not be written before"));
        }
        if self.is_partial.load(Ordering::Acquire) {
            return Err(io::Error::other("the directory of a log is on another disk"));
        }
        let synced = self.file_system.sync_volume(&self.folder, &self.path);
        self.has_failed.store(synced.is_err(), Ordering::Release);
        synced
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Unsynced<'a> {
    File(&'a DataFile),
    Folder(&'a OpenFolder),
}

impl<'a> Unsynced<'a> {
    pub(crate) fn sync(self) -> Result<(), StorageError> {
        match self {
            Self::File(file) => file.sync_data().map_err(StorageError::io("flush", file.path())),
            Self::Folder(folder) => folder.sync().map_err(StorageError::io("flush", folder.path())),
        }
    }

    fn file(&self) -> Option<&'a DataFile> {
        match self {
            Self::File(file) => Some(file),
            Self::Folder(_) => None,
        }
    }
}

/// Syncs files and folders of one volume, all at once if they are many.
pub(crate) fn sync_all(volume: Option<&Volume>, all: &[Unsynced<'_>]) -> Result<(), StorageError> {
    let is_together = Volume::syncing(volume, all.len()) == Syncing::Later;
    if let Some(volume) = volume.filter(|_| is_together) {
        let files = all.iter().filter_map(Unsynced::file);
        let begun: Vec<_> = files.map(|file| (file, file.begin_sync())).collect();
        // After an error, each file finds out whether it is affected.
        if volume.sync().is_ok() && begun.iter().all(|(file, at)| file.end_sync(at)) {
            return Ok(());
        }
    }
    all.iter().try_for_each(|unsynced| unsynced.sync())
}
