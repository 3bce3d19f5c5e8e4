//! Which of two logs counts when a log has moved to another directory. When the copy is complete
//! and on disk, a file in its folder says so; from then on it replaces the log, and if the broker
//! crashes, the next start finishes the move.

use std::path::Path;
use std::sync::Arc;

use tracing::info;

use super::log_dirs::LogDir;
use crate::disk::discard;
use crate::disk::files::{FileSystem, Syncing};
use crate::disk::folder_names::{FUTURE_SUFFIX, parse_folder, parse_unique};
use crate::error::StorageError;

/// In the folder of a copy that replaces the log.
const COMPLETE_FILE: &str = "replaces-the-log";

/// The mark is on disk once the caller has synced the folder.
pub(crate) fn mark_complete(file_system: &FileSystem, folder: &Path) -> Result<(), StorageError> {
    let path = folder.join(COMPLETE_FILE);
    let written = file_system.replace(&path, b"", Syncing::Later);
    written.map_err(StorageError::io("write", &path))
}

/// Whether a copy may be the one that counts.
pub(crate) fn may_be_complete(file_system: &FileSystem, folder: &Path) -> bool {
    file_system.exists(&folder.join(COMPLETE_FILE))
}

pub(crate) fn remove_mark(file_system: &FileSystem, folder: &Path) -> Result<(), StorageError> {
    let path = folder.join(COMPLETE_FILE);
    file_system.remove(&path).map_err(StorageError::io("remove", &path))?;
    file_system.sync_folder(folder).map_err(StorageError::io("flush", folder))
}

/// Renames a folder in `dir`. It is on disk then.
pub(crate) fn rename_folder(
    file_system: &FileSystem,
    dir: &Path,
    from: &Path,
    to: &Path,
) -> Result<(), StorageError> {
    let renamed = file_system.rename(from, to).and_then(|()| file_system.sync_folder(dir));
    renamed.map_err(StorageError::io("rename", from))
}

/// Finishes the moves that a crash interrupted: renames the old log's folder, and gives the copy
/// its name. To be called before any log is opened.
pub(crate) fn finish_all(
    file_system: &FileSystem,
    dirs: &[Arc<LogDir>],
) -> Result<(), StorageError> {
    for dir in dirs {
        let entries = file_system.list(dir.path());
        for entry in entries.map_err(StorageError::io("list", dir.path()))? {
            let copy = dir.path().join(&entry.name);
            let partition = parse_unique(&entry.name, FUTURE_SUFFIX);
            let Some(partition) = partition.or_else(|| parse_folder(&entry.name)) else {
                continue;
            };
            // A folder that cannot be read is reported when its log is opened.
            if !entry.is_folder || !file_system.is_file(&copy.join(COMPLETE_FILE)).unwrap_or(false)
            {
                continue;
            }
            info!(log = %partition, "finishing the move to another directory");
            let name = partition.to_string();
            for other in dirs.iter().filter(|other| other.path() != dir.path()) {
                let old = other.path().join(&name);
                if file_system.exists(&old) {
                    let mark = copy.join(COMPLETE_FILE);
                    discard::replaced_log(file_system, other.path(), &partition, &mark)?;
                }
            }
            let place = dir.path().join(&name);
            if copy != place {
                rename_folder(file_system, dir.path(), &copy, &place)?;
            }
            remove_mark(file_system, &place)?;
        }
    }
    Ok(())
}
