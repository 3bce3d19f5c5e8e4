//! `latest-leader-epoch`: the leader epoch of a log's newest batches, and where it begins. No CRC
//! covers a batch's epoch, and `leader-epoch-checkpoint` gets it only with the next checkpoint.
//! This note is the second witness until then.
//!
//! It is written before the first batch of an epoch and never synced, so it is right unless the
//! machine has restarted. Its format is that of `leader-epoch-checkpoint`, with one entry.

use std::io::Write as _;
use std::path::Path;

use tracing::debug;

use crate::disk::files::FileSystem;
use crate::error::StorageError;
use crate::formats::checkpoints::{Content, EPOCH_NOTE_FILE, encode_epochs, read_epochs_in};
use crate::formats::leader_epochs::EpochEntry;

/// Knows what the file says.
#[derive(Debug, Default)]
pub(crate) struct EpochNote(Option<EpochEntry>);

impl EpochNote {
    /// A failure leaves no note, and does not keep records from being appended.
    pub(crate) fn write(&mut self, file_system: &FileSystem, folder: &Path, entry: EpochEntry) {
        if self.0 == Some(entry) {
            return;
        }
        let path = folder.join(EPOCH_NOTE_FILE);
        let text = encode_epochs(&[entry], &path);
        let written = file_system.open_cache(&path, true).and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.set_len(text.len() as u64)
        });
        // Without a note, there is nothing to correct before the next epoch either.
        let written = written.or_else(|error| {
            debug!(file = %path.display(), %error, "cannot note the leader epoch");
            file_system.remove(&path)
        });
        self.0 = written.is_ok().then_some(entry);
    }
}

/// The note after a crash. One that may be outdated is removed, so that no start believes it.
pub(crate) fn take(
    file_system: &FileSystem,
    folder: &Path,
    may_be_outdated: bool,
) -> Result<Option<EpochEntry>, StorageError> {
    let path = folder.join(EPOCH_NOTE_FILE);
    if may_be_outdated {
        return file_system.remove(&path).map(|()| None).map_err(StorageError::io("remove", &path));
    }
    Ok(match read_epochs_in(file_system, &path)? {
        Content::Found(epochs) => epochs.latest(),
        Content::Missing | Content::Damaged(_) => None,
    })
}
