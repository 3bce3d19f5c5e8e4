//! Keeps a broker out of a log directory with Kafka's logs. The formats are the same, so it would
//! open them, and set aside all that its own cluster does not know.

use std::path::{Path, PathBuf};

use super::generation::GENERATION_FILE;
use super::inventory::{EARLIER_FILES, INVENTORY_FILE};
use crate::disk::files::FileSystem;
use crate::disk::folder_names::parse_folder;
use crate::error::StorageError;
use crate::formats::checkpoints::{PARTITION_METADATA_FILE, TOPIC_ID_CHECKSUM_KEY};
use crate::formats::meta_properties;

/// Hands a directory over. `ottla adopt` writes a note into it; an operator may create it empty.
pub const ADOPTION_FILE: &str = "adopted-from-kafka";

/// Where the broker notes the coordinators' addresses. A log's folder ends with a number.
pub const COORDINATORS_FILE: &str = "coordinator-members";

/// What a broker leaves in a directory that would be outdated once Kafka has used it.
pub const OWN_FILES: [&str; 4] =
    [ADOPTION_FILE, INVENTORY_FILE, GENERATION_FILE, COORDINATORS_FILE];

/// Whether a broker has run on this directory.
pub fn was_used(file_system: &FileSystem, dir: &Path) -> bool {
    file_system.exists(&dir.join(GENERATION_FILE))
}

/// Whether `ottla adopt` has prepared this directory, and no broker has run on it yet.
pub fn is_newly_adopted(file_system: &FileSystem, dir: &Path) -> bool {
    let note = text_of(file_system, &dir.join(ADOPTION_FILE));
    note.is_some_and(|note| !note.is_empty()) && !was_used(file_system, dir)
}

/// Reads only. A directory that cannot be read passes, and fails when it is opened.
///
/// # Errors
/// If a directory has records that another program wrote, and was not handed over.
pub fn refuse_foreign(file_system: &FileSystem, dirs: &[PathBuf]) -> Result<(), StorageError> {
    for dir in dirs.iter().filter(|dir| !is_ours(file_system, dir)) {
        let entries = file_system.list(dir).unwrap_or_default();
        let mut logs = entries.iter().filter(|it| it.is_folder && parse_folder(&it.name).is_some());
        if let Some(log) = logs.find(|log| has_foreign_records(file_system, &dir.join(&log.name))) {
            let what = format!(
                "this log directory holds logs of Apache Kafka, such as {}, and was left \
                 unchanged. To take the cluster over, run \"ottla adopt\"; otherwise give this \
                 broker an empty directory (log.dirs)",
                log.name
            );
            return Err(StorageError::WrongDirectory { path: dir.clone(), what });
        }
    }
    Ok(())
}

fn is_ours(file_system: &FileSystem, dir: &Path) -> bool {
    let mut names =
        [ADOPTION_FILE, GENERATION_FILE, INVENTORY_FILE].into_iter().chain(EARLIER_FILES);
    // The first versions left none of these files. Kafka writes the date into a comment; we do not.
    let is_undated = |text: String| !text.lines().any(|line| line.starts_with('#') && line != "#");
    names.any(|name| file_system.exists(&dir.join(name)))
        || text_of(file_system, &dir.join(meta_properties::FILE))
            .is_some_and(|text| text.starts_with("#\n") && is_undated(text))
}

/// False for the folder of one of our logs that was copied into a new directory.
fn has_foreign_records(file_system: &FileSystem, folder: &Path) -> bool {
    let files = file_system.list(folder).unwrap_or_default();
    let metadata = text_of(file_system, &folder.join(PARTITION_METADATA_FILE));
    files.iter().any(|file| file.name.ends_with(".log") && file.length > 0)
        && !metadata.is_some_and(|text| text.contains(TOPIC_ID_CHECKSUM_KEY))
}

fn text_of(file_system: &FileSystem, path: &Path) -> Option<String> {
    Some(String::from_utf8_lossy(&file_system.read(path).ok()??).into_owned())
}
