//! Errors of the storage, with messages that tell the operator what to do.

use std::io;
use std::path::{Path, PathBuf};

/// The advice for a member whose files cannot be trusted.
const ADVICE: &str = "Nothing was changed. Do not delete single files. If the ensemble has other \
    members, empty this member's directory and start it, so that it fetches the state from them; \
    if not, restore the directory from a backup";

#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The operating system reported an error.
    #[error("{action} {path}: {error}{}", advice_on(error))]
    Io {
        /// The attempted action, as a verb.
        action: &'static str,
        path: PathBuf,
        error: io::Error,
    },
    /// A file does not contain what was written to it.
    #[error("{path} is corrupt at byte {position}: {reason}. {ADVICE}")]
    Corrupt {
        path: PathBuf,
        /// The offset in the file, in bytes.
        position: u64,
        reason: String,
    },
    /// The files are intact but inconsistent: one is missing, or belongs to another member.
    #[error("the files in {folder} do not fit together: {reason}. {ADVICE}")]
    Inconsistent {
        folder: PathBuf,
        /// What does not fit, as a phrase within the message.
        reason: String,
    },
    #[error("{folder} is in use by another process")]
    InUse {
        /// The data folder, which the other process has locked.
        folder: PathBuf,
    },
    /// An earlier write or flush failed, so the content of the disk is unknown. A restart reads it
    /// again.
    #[error("the log failed before and takes nothing more until the member is restarted")]
    FailedBefore,
}

/// The advice for an error of the operating system.
fn advice_on(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            ". The disk is full: free some space, then start the member again"
        }
        _ => "",
    }
}

impl StorageError {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Io { action, path: path.to_owned(), error }
    }

    pub(super) fn corrupt(path: &Path, position: u64, reason: impl Into<String>) -> Self {
        Self::Corrupt { path: path.to_owned(), position, reason: reason.into() }
    }

    pub(crate) fn inconsistent(folder: &Path, reason: impl Into<String>) -> Self {
        Self::Inconsistent { folder: folder.to_owned(), reason: reason.into() }
    }
}
