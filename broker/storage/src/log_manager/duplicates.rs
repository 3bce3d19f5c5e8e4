//! Chooses between two logs of one partition at the start. They arise when a broker runs without
//! one of its directories, creates that directory's logs again elsewhere, and then gets it back.

use std::sync::Arc;

use crate::error::StorageError;
use crate::log::Log;

/// Returns the log to serve and the one to set aside. The one that was in use last has the higher
/// generation (see [`crate::dir::generation`]), and is served unless it never had a record.
///
/// # Errors
/// If both directories were in use together: then somebody has copied the folder.
pub(super) fn choose(one: Arc<Log>, other: Arc<Log>) -> Result<(Arc<Log>, Arc<Log>), StorageError> {
    let generation = |log: &Log| log.dir().generation().number();
    let (newer, older) =
        if generation(&one) > generation(&other) { (one, other) } else { (other, one) };
    if generation(&newer) == generation(&older) || generation(&older) == 0 {
        let (name, folder) = (newer.topic_partition(), newer.folder().display());
        return Err(StorageError::WrongDirectory {
            path: older.folder().to_owned(),
            what: format!("the log {name} is also in {folder}; move one of the two away"),
        });
    }
    let is_placeholder = newer.log_end_offset() == 0 && newer.topic_id() == older.topic_id();
    Ok(if is_placeholder { (older, newer) } else { (newer, older) })
}
