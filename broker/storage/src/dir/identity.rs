//! Detects that a log directory was removed, replaced or unmounted while the broker runs. Writes to
//! its open files still succeed then, but no later start would find the records.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::error::StorageError;

/// Keeps the directory open, so that no other gets its inode number.
pub(super) struct DirIdentity(File);

impl DirIdentity {
    pub(super) fn of(path: &Path) -> Result<Self, StorageError> {
        File::open(path).map(Self).map_err(StorageError::io("open", path))
    }

    /// An error if the path certainly does not lead to this directory.
    pub(super) fn check(&self, path: &Path) -> Result<(), StorageError> {
        let is_gone = match (self.0.metadata(), fs::metadata(path)) {
            (Ok(held), Ok(found)) => (held.dev(), held.ino()) != (found.dev(), found.ino()),
            (_, Err(error)) => {
                matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
            }
            (Err(_), Ok(_)) => false,
        };
        if is_gone {
            let cause = io::Error::other("the directory was removed, replaced or unmounted");
            return Err(StorageError::io("use", path)(cause));
        }
        Ok(())
    }
}
