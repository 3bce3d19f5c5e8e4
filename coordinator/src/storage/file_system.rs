//! The file system interface of the storage, and its implementation for the operating system. The
//! simulator has another one, which loses unflushed data at a crash.

use std::any::Any;
use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use ottla_common::platform::{FileLock, platform, sync_folder};

/// A file system. Changes to files and folders are durable only after a flush.
pub trait FileSystem: fmt::Debug + Send + Sync {
    /// True also if the path cannot be examined, so that the next call on it fails with the cause.
    /// Otherwise a member would take data that it may not read for none.
    fn is_folder(&self, path: &Path) -> bool;
    /// Creates a folder. Its parent must exist.
    fn create_folder(&self, path: &Path) -> io::Result<()>;
    /// Creates an empty file, or truncates the existing one.
    fn create(&self, path: &Path) -> io::Result<Box<dyn OpenFile>>;
    /// Opens an existing file.
    fn open(&self, path: &Path) -> io::Result<Box<dyn OpenFile>>;
    /// Renames a file, and replaces the one at `to` if it exists.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes the names in a folder durable.
    fn sync_folder(&self, path: &Path) -> io::Result<()>;
    /// The paths in a folder, in any order.
    fn list(&self, folder: &Path) -> io::Result<Vec<PathBuf>>;
    /// Locks a file for this process until the result is dropped. Fails with
    /// [`io::ErrorKind::WouldBlock`] if another process holds the lock.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send + Sync>>;
    /// An unpredictable number.
    fn random(&self) -> io::Result<u32>;
}

pub trait OpenFile: fmt::Debug + Send + Sync {
    /// Reads up to `target.len()` bytes at a position. Returns 0 at the end of the file.
    fn read_at(&self, target: &mut [u8], position: u64) -> io::Result<usize>;
    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()>;
    /// Makes all writes durable, and the length if it is needed to read them.
    fn sync(&self) -> io::Result<()>;
    /// Reserves space and fills it with zeros. Returns false if the file system does not support
    /// that.
    fn allocate(&self, from: u64, to: u64) -> io::Result<bool>;
    fn truncate(&self, length: u64) -> io::Result<()>;
    /// The length in bytes.
    fn length(&self) -> io::Result<u64>;
}

/// Logs, snapshots and backups hold every znode, whatever its ACL, so others may not read them.
const FILE_MODE: u32 = 0o640;

/// Fills reserved space.
static ZEROS: [u8; 64 * 1024] = [0; 64 * 1024];

/// The operating system's file system.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SystemFiles;

impl FileSystem for SystemFiles {
    fn is_folder(&self, path: &Path) -> bool {
        match path.metadata() {
            Ok(metadata) => metadata.is_dir(),
            // A link may lead to a disk that is not mounted.
            Err(error) => error.kind() != io::ErrorKind::NotFound || path.is_symlink(),
        }
    }

    fn create_folder(&self, path: &Path) -> io::Result<()> {
        fs::create_dir(path)
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn OpenFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true).mode(FILE_MODE);
        Ok(Box::new(options.open(path)?))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn OpenFile>> {
        match OpenOptions::new().read(true).write(true).open(path) {
            // A file that is only read, such as a backup, may not be writable.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem
                ) =>
            {
                Ok(Box::new(File::open(path)?))
            }
            opened => Ok(Box::new(opened?)),
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_folder(&self, path: &Path) -> io::Result<()> {
        sync_folder(&File::open(path)?)
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<PathBuf>> {
        fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send + Sync>> {
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
        let lock = FileLock::take(file.into())?;
        // Refuses a file system that cannot do this now, not when the log next needs a file.
        self.sync_folder(&std::path::absolute(path)?.with_file_name(""))?;
        Ok(Box::new(lock))
    }

    fn random(&self) -> io::Result<u32> {
        Ok(getrandom::u32()?)
    }
}

impl OpenFile for File {
    fn read_at(&self, target: &mut [u8], position: u64) -> io::Result<usize> {
        FileExt::read_at(self, target, position)
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        FileExt::write_all_at(self, bytes, position)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn allocate(&self, from: u64, to: u64) -> io::Result<bool> {
        if !platform().allocate(self, from, to)? {
            return Ok(false);
        }
        // Write the zeros explicitly. Otherwise the first write to reserved space has to mark it as
        // written, and its flush waits for that mark in the file system's journal, behind the
        // changes of all other processes.
        let mut position = from;
        while position < to {
            let left = usize::try_from(to - position).unwrap_or(usize::MAX);
            let zeros = ZEROS.get(..left).unwrap_or(&ZEROS);
            FileExt::write_all_at(self, zeros, position)?;
            position += zeros.len() as u64;
        }
        Ok(true)
    }

    fn truncate(&self, length: u64) -> io::Result<()> {
        self.set_len(length)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_folder_that_cannot_be_examined_is_not_missing() {
        let folder = ottla_testing::folder();
        let path = folder.path().join("log");
        assert!(!SystemFiles.is_folder(&path));
        std::os::unix::fs::symlink(&path, &path).unwrap();
        assert!(SystemFiles.is_folder(&path) && SystemFiles.list(&path).is_err());
    }

    #[test]
    fn other_users_cannot_read_a_new_file() {
        let folder = ottla_testing::folder();
        let path = folder.path().join("backup");
        SystemFiles.create(&path).unwrap();
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o007, 0);
    }
}
