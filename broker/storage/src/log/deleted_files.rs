//! Files of deleted segments. They were renamed to `*.deleted` and stay for
//! `file.delete.delay.ms`, for readers that still use them.

use std::path::PathBuf;

use parking_lot::Mutex;
use tracing::warn;

use crate::disk::files::FileSystem;

#[derive(Debug)]
struct DeletedFile {
    due_ms: i64,
    path: PathBuf,
    bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct DeletedFiles {
    files: Mutex<Vec<DeletedFile>>,
}

impl DeletedFiles {
    /// `due_ms` is the wall time of the removal; 0 for the next call of
    /// [`DeletedFiles::remove_due`].
    pub(crate) fn add(&self, paths: impl IntoIterator<Item = PathBuf>, due_ms: i64) {
        let measured = |path: PathBuf| {
            let bytes = path.metadata().map_or(0, |found| found.len());
            DeletedFile { due_ms, path, bytes }
        };
        let added: Vec<_> = paths.into_iter().map(measured).collect();
        self.files.lock().extend(added);
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.files.lock().iter().map(|file| file.bytes).sum()
    }

    /// Removes the files that are due; `delay_ms` is `file.delete.delay.ms`. Does not retry a
    /// failed removal: recovery removes leftover `*.deleted` files.
    pub(crate) fn remove_due(&self, file_system: &FileSystem, now_ms: i64, delay_ms: i64) {
        let mut due = Vec::new();
        // If the clock went back, nothing waits for longer than the usual delay.
        let latest_ms = now_ms.saturating_add(delay_ms);
        self.files.lock().retain_mut(|file| {
            file.due_ms = file.due_ms.min(latest_ms);
            let is_due = file.due_ms <= now_ms;
            if is_due {
                due.push(file.path.clone());
            }
            !is_due
        });
        for path in due {
            if let Err(error) = file_system.remove(&path) {
                warn!(file = %path.display(), %error, "cannot remove a file of a deleted segment");
            }
        }
    }
}
