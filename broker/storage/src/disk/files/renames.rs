//! Renames and links files and folders.
//!
//! SMB shares and Windows refuse to rename a folder while a file in it is open. That is no failure
//! of the disk, so it gets an error of its own.

use std::io;
use std::path::Path;

use rustix::fs::{Access, access};
use rustix::io::Errno;

use super::{DataFile, FileOperation, FileSystem, refuse_records};
use crate::error::FolderInUse;

impl FileSystem {
    /// Renames a file or folder. Replaces an existing file. Refuses to move or replace records.
    pub fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        refuse_records(from)?;
        refuse_records(to)?;
        self.move_records(from, to)
    }

    /// Gives a file a second name.
    pub(in crate::disk) fn link_records(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _call = self.begin_call();
        std::fs::hard_link(from, to)
    }

    pub(in crate::disk) fn move_records(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _call = self.begin_call();
        let renamed = self.before(FileOperation::Rename, from);
        renamed.and_then(|()| std::fs::rename(from, to)).map_err(|error| {
            let is_denied = Errno::from_io_error(&error) == Some(Errno::ACCESS);
            if is_denied && may_rename_folder(from, to) { FolderInUse.into() } else { error }
        })
    }
}

/// Whether `from` is a folder whose permissions, and those of both parents, allow the rename.
fn may_rename_folder(from: &Path, to: &Path) -> bool {
    let is_writable = |folder: &Path| access(folder, Access::WRITE_OK | Access::EXEC_OK).is_ok();
    let folders = [Some(from), from.parent(), to.parent()];
    from.is_dir() && folders.into_iter().all(|folder| folder.is_some_and(is_writable))
}

impl DataFile {
    /// Like [`DataFile::forget_name`], and closes the file. Only reads in progress keep it open. So
    /// does data that cannot be synced.
    pub(crate) fn close_for_good(&self) {
        if !self.slot.has_unsynced_writes() || self.sync_data().is_ok() {
            self.slot.close_for_good();
        }
    }
}
