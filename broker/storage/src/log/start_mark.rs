//! `N.start`, an empty file in a log's folder: the records before offset N were removed on purpose.
//! It is on disk before their segments go, so recovery can tell retention from lost files. A log
//! that begins at offset 0 has none.
//!
//! The offset is in the name, because a rename needs no room on a full disk.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::disk::files::FileSystem;
use crate::error::StorageError;
use crate::segment::segment_file;

pub(crate) const START_SUFFIX: &str = ".start";

#[derive(Debug)]
pub(crate) struct StartMark {
    file_system: FileSystem,
    folder: PathBuf,
    state: Mutex<MarkState>,
}

#[derive(Debug)]
struct MarkState {
    offset: i64,
    is_synced: bool,
}

impl StartMark {
    /// Keeps one of the marks that a folder has, and removes the others.
    pub(crate) fn open(
        file_system: &FileSystem,
        folder: &Path,
        mut found: BTreeSet<i64>,
    ) -> Result<Self, StorageError> {
        let state =
            Mutex::new(MarkState { offset: found.pop_last().unwrap_or(0), is_synced: true });
        let mark = Self { file_system: file_system.clone(), folder: folder.to_owned(), state };
        for path in found.into_iter().map(|offset| mark.path(offset)) {
            file_system.remove(&path).map_err(StorageError::io("remove", &path))?;
        }
        Ok(mark)
    }

    pub(crate) fn offset(&self) -> i64 {
        self.state.lock().offset
    }

    fn path(&self, offset: i64) -> PathBuf {
        segment_file(&self.folder, offset, START_SUFFIX)
    }

    /// Needs the writer's lock. [`StartMark::sync`] has to follow.
    pub(crate) fn set(&self, offset: i64) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        if state.offset == offset {
            return Ok(());
        }
        let (from, to) = (self.path(state.offset), self.path(offset));
        let renamed = match (state.offset, offset) {
            (0, _) => Err(ErrorKind::NotFound.into()),
            (_, 0) => self.file_system.remove(&from),
            _ => self.file_system.rename(&from, &to),
        };
        let moved = match renamed {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.file_system.open(&to).map(drop)
            }
            renamed => renamed,
        };
        moved.map_err(StorageError::io("write", &to))?;
        *state = MarkState { offset, is_synced: false };
        Ok(())
    }

    /// Needs the writer's lock. For a folder that has lost its files.
    pub(crate) fn restore(&self) -> Result<(), StorageError> {
        let offset = std::mem::take(&mut self.state.lock().offset);
        self.write(offset)
    }

    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        if !state.is_synced {
            let synced = self.file_system.sync_folder(&self.folder);
            synced.map_err(StorageError::io("flush", &self.folder))?;
            state.is_synced = true;
        }
        Ok(())
    }

    /// Needs the writer's lock. On disk when this returns.
    pub(crate) fn write(&self, offset: i64) -> Result<(), StorageError> {
        self.set(offset).and_then(|()| self.sync())
    }
}
