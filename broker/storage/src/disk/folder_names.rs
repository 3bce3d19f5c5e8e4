//! Names of folders in a log directory: `<topic>-<partition>` for a log, and
//! `<topic>-<partition>.<id>-<suffix>` for one that is out of service. The ID makes them unique.
//!
//! No other name in a log directory may end in `-<number>`: some topic could need it.

use std::path::{Path, PathBuf};

use ottla_common::types::{TopicPartition, Uuid};

use crate::error::StorageError;

/// A deleted log, which waits for its removal.
pub(crate) const DELETE_SUFFIX: &str = "-delete";
/// The log of an earlier topic of the same name, as Kafka and versions without a trash set it
/// aside. Kept until somebody decides.
pub(crate) const STRAY_SUFFIX: &str = "-stray";
/// A copy that is to replace a log; see [`movements`](crate::log_manager::movements).
pub(crate) const FUTURE_SUFFIX: &str = "-future";

/// The trash of a log directory. No partition has this name, since it does not end in a number. A
/// broker that knows no trash takes it for a deleted log and removes it, instead of keeping it for
/// ever.
pub(crate) const TRASH_FOLDER: &str = "trash-0.ottla-delete";

/// Follows the usual name of a file that is about to be removed.
pub const DELETED_SUFFIX: &str = ".deleted";

/// The longest name that file systems accept.
const NAME_BYTES_MAX: usize = 255;
const ID_BYTES: usize = 32;

/// Whether a topic's name leaves room for the name of a copy.
pub fn can_be_moved(topic_partition: &TopicPartition) -> bool {
    let more = ID_BYTES + 1 + FUTURE_SUFFIX.len();
    topic_partition.to_string().len() + more <= NAME_BYTES_MAX
}

/// A new folder for a log that is out of service. Cuts off the end of a partition's name that is
/// too long.
pub(crate) fn unique_folder(
    dir: &Path,
    partition: &str,
    suffix: &str,
) -> Result<PathBuf, StorageError> {
    let room = NAME_BYTES_MAX - suffix.len() - ID_BYTES - 1;
    let partition = partition.get(..room).unwrap_or(partition);
    let random = Uuid::random().map_err(|error| std::io::Error::other(error.to_string()));
    let id = random.map_err(StorageError::io("name a directory in", dir))?;
    let id: String = id.0.iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(dir.join(format!("{partition}.{id}{suffix}")))
}

/// The partition whose log is in the folder of this name.
pub(crate) fn parse_folder(name: &str) -> Option<TopicPartition> {
    let (topic, partition) = name.rsplit_once('-')?;
    // `t-01` is not the folder of `t-1`.
    let is_number = partition.bytes().all(|byte| byte.is_ascii_digit())
        && (partition == "0" || !partition.starts_with('0'));
    if topic.is_empty() || !is_number {
        return None;
    }
    Some(TopicPartition::new(topic, partition.parse().ok()?))
}

/// The partition in a name made by [`unique_folder`].
pub(crate) fn parse_unique(name: &str, suffix: &str) -> Option<TopicPartition> {
    let (partition, id) = name.strip_suffix(suffix)?.rsplit_once('.')?;
    let is_id = id.len() == ID_BYTES && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_id { parse_folder(partition) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_of_logs_are_told_from_others() {
        assert_eq!(parse_folder("a.b-c-12"), Some(TopicPartition::new("a.b-c", 12)));
        assert_eq!(
            parse_folder("__consumer_offsets-0"),
            Some(TopicPartition::new("__consumer_offsets", 0))
        );
        for other in ["lost+found", "a", "a-", "-1", "a-b", "a-+1", "a-01", "a-99999999999"] {
            assert_eq!(parse_folder(other), None, "{other}");
        }
    }
}
