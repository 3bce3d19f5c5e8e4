//! Formats of the small text files that are replaced as a whole.
//!
//! In a log directory, `recovery-point-offset-checkpoint`, `replication-offset-checkpoint`,
//! `log-start-offset-checkpoint` and `cleaner-offset-checkpoint` have a line with the version (0),
//! one with the number of entries, and a line `topic partition offset` for each. In a log's folder,
//! `leader-epoch-checkpoint` has lines `epoch start_offset`, `missing-offsets` has lines `first
//! next` for records that the log has lost, and `partition.metadata` has `version: 0` and
//! `topic_id: <id>`. A further line of it names the partition, which shows a misplaced folder.
//!
//! One wrong digit could delete records, so all get a CRC-32C where Kafka does not look.
//! `partition.metadata` has it in a third line. The others allow no further line or word, so their
//! last entry ends in 32 blanks: a space for each 0 bit and a tab for each 1 bit. They all look
//! alike, so the number of tabs before that entry's last word says which file it is. Files of other
//! programs have neither, and are taken as they are.
//!
//! Invalid content is returned as [`Content::Damaged`]; each caller decides what to do without it.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use ottla_common::types::{TopicId, TopicPartition};
use ottla_protocol::crc32c;

use super::leader_epochs::{EpochEntry, LeaderEpochs};
use crate::disk::files::{FileSystem, Syncing};
use crate::error::StorageError;

pub(crate) const RECOVERY_POINT_FILE: &str = "recovery-point-offset-checkpoint";
pub(crate) const HIGH_WATERMARK_FILE: &str = "replication-offset-checkpoint";
pub(crate) const LOG_START_FILE: &str = "log-start-offset-checkpoint";
pub(crate) const CLEANER_FILE: &str = "cleaner-offset-checkpoint";
pub(crate) const LEADER_EPOCH_FILE: &str = "leader-epoch-checkpoint";
pub(crate) const PARTITION_METADATA_FILE: &str = "partition.metadata";

/// Begins the third line of `partition.metadata`.
pub(crate) const TOPIC_ID_CHECKSUM_KEY: &str = "ottla_checksum";

/// Begins the fourth line, which has the partition's name and a checksum of that.
const PARTITION_KEY: &str = "ottla_partition";

/// Kafka ignores this file.
pub(crate) const MISSING_OFFSETS_FILE: &str = "missing-offsets";
/// See [`crate::log::epoch_note`].
pub(crate) const EPOCH_NOTE_FILE: &str = "latest-leader-epoch";
/// The missing offsets that await a copy from another replica, in the same format.
pub(crate) const DAMAGED_OFFSETS_FILE: &str = "damaged-offsets";
/// The offsets at which a scrub has found other records on another replica, in the same format.
pub(crate) const DIFFERING_OFFSETS_FILE: &str = "differing-offsets";
/// One entry: the log and the segment that the scrub has checked last.
pub(crate) const SCRUB_FILE: &str = "scrub-offset-checkpoint";

/// A file's place in this list, from 1, is the number of tabs that identify it.
const TABBED_FILES: [&str; 10] = [
    RECOVERY_POINT_FILE,
    HIGH_WATERMARK_FILE,
    LOG_START_FILE,
    CLEANER_FILE,
    SCRUB_FILE,
    LEADER_EPOCH_FILE,
    MISSING_OFFSETS_FILE,
    DAMAGED_OFFSETS_FILE,
    EPOCH_NOTE_FILE,
    DIFFERING_OFFSETS_FILE,
];

/// The offsets from `first` up to, but not including, `next`. Among missing offsets, an empty range
/// says that the log may have had an unknown number of records from there on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetRange {
    pub first: i64,
    pub next: i64,
}

/// The outcome of reading a small file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Content<T> {
    Missing,
    Found(T),
    /// With what is wrong.
    Damaged(String),
}

pub(crate) type CheckpointOffsets = BTreeMap<TopicPartition, i64>;

fn checksum_blanks(text: &str) -> String {
    let crc = crc32c::checksum(text.as_bytes());
    (0..u32::BITS).map(|bit| if (crc >> bit) & 1 == 0 { ' ' } else { '\t' }).collect()
}

fn tabs_of(path: &Path) -> usize {
    TABBED_FILES.iter().position(|name| path.ends_with(name)).map_or(0, |place| place + 1)
}

/// Adds the tabs and the CRC to lines of version, count and entries, unless there are no entries.
fn with_checksum(text: String, path: &Path) -> String {
    let Some((before, last_word)) = text.trim_end().rsplit_once(' ') else { return text };
    let body = format!("{before} {}{last_word}", "\t".repeat(tabs_of(path)));
    format!("{body}{}\n", checksum_blanks(&body))
}

fn check_checksum(text: &str, path: &Path) -> Result<(), String> {
    let body = text.trim_end();
    let blanks = text.get(body.len()..).and_then(|end| end.strip_suffix('\n'));
    let blanks = blanks.ok_or("its last line is incomplete")?;
    if blanks.len() < u32::BITS as usize {
        return Ok(());
    }
    if blanks != checksum_blanks(body) {
        return Err("its checksum is wrong".to_owned());
    }
    match (body.matches('\t').count(), tabs_of(path)) {
        (found @ 1.., expected @ 1..) if found != expected => {
            Err("it has the content of another file".to_owned())
        }
        _ => Ok(()),
    }
}

/// Reads the lines after version and count. Each must have `FIELDS` words.
fn parse_lines<const FIELDS: usize, T>(
    path: &Path,
    content: &[u8],
    parse: impl Fn([&str; FIELDS]) -> Option<T>,
) -> Result<Vec<T>, String> {
    let text = std::str::from_utf8(content).map_err(|_| "it is not text".to_owned())?;
    check_checksum(text, path)?;
    let mut lines = text.lines();
    match lines.next() {
        Some("0") => {}
        version => return Err(format!("its version is {version:?}, not 0")),
    }
    let count = lines.next().and_then(|line| line.trim().parse::<usize>().ok());
    let count = count.ok_or("its second line is not a count")?;
    let mut entries = Vec::new();
    for line in lines.filter(|line| !line.trim().is_empty()) {
        let mut words = [""; FIELDS];
        let mut found = 0;
        for word in line.split_whitespace() {
            if let Some(place) = words.get_mut(found) {
                *place = word;
            }
            found += 1;
        }
        let entry = if found == FIELDS { parse(words) } else { None };
        entries.push(entry.ok_or_else(|| format!("invalid line {line:?}"))?);
    }
    if entries.len() != count {
        return Err(format!("it has {} entries and says {count}", entries.len()));
    }
    Ok(entries)
}

pub(super) fn read<T>(
    file_system: &FileSystem,
    path: &Path,
    parse: impl FnOnce(&[u8]) -> Result<T, String>,
) -> Result<Content<T>, StorageError> {
    let Some(content) = file_system.read(path).map_err(StorageError::io("read", path))? else {
        return Ok(Content::Missing);
    };
    Ok(match parse(&content) {
        Ok(found) => Content::Found(found),
        Err(what) => Content::Damaged(what),
    })
}

fn write(file_system: &FileSystem, path: &Path, text: String) -> Result<(), StorageError> {
    let text = with_checksum(text, path);
    file_system.write_atomically(path, text.as_bytes()).map_err(StorageError::io("write", path))
}

pub(crate) fn read_offsets(
    file_system: &FileSystem,
    path: &Path,
) -> Result<Content<CheckpointOffsets>, StorageError> {
    let parse = |[topic, partition, offset]: [&str; 3]| {
        let topic_partition = TopicPartition::new(topic, partition.parse().ok()?);
        Some((topic_partition, offset.parse().ok()?))
    };
    read(file_system, path, |content| Ok(parse_lines(path, content, parse)?.into_iter().collect()))
}

pub(crate) fn write_offsets(
    file_system: &FileSystem,
    path: &Path,
    offsets: &CheckpointOffsets,
) -> Result<(), StorageError> {
    let mut text = format!("0\n{}\n", offsets.len());
    for (topic_partition, offset) in offsets {
        let TopicPartition { topic, partition } = topic_partition;
        let _ = writeln!(text, "{topic} {partition} {offset}");
    }
    write(file_system, path, text)
}

pub(crate) fn read_epochs(
    file_system: &FileSystem,
    folder: &Path,
) -> Result<Content<LeaderEpochs>, StorageError> {
    read_epochs_in(file_system, &folder.join(LEADER_EPOCH_FILE))
}

pub(crate) fn read_epochs_in(
    file_system: &FileSystem,
    path: &Path,
) -> Result<Content<LeaderEpochs>, StorageError> {
    let parse = |[leader_epoch, start_offset]: [&str; 2]| {
        let leader_epoch = leader_epoch.parse().ok()?;
        Some(EpochEntry { leader_epoch, start_offset: start_offset.parse().ok()? })
    };
    read(file_system, path, |content| {
        let entries = parse_lines(path, content, parse)?;
        let epochs = LeaderEpochs::from_entries(entries.iter().copied());
        if epochs.entries() == entries {
            Ok(epochs)
        } else {
            Err("its epochs do not grow".to_owned())
        }
    })
}

pub(crate) fn write_epochs(
    file_system: &FileSystem,
    folder: &Path,
    epochs: &LeaderEpochs,
    syncing: Syncing,
) -> Result<(), StorageError> {
    let path = folder.join(LEADER_EPOCH_FILE);
    let text = encode_epochs(epochs.entries(), &path);
    file_system.replace(&path, text.as_bytes(), syncing).map_err(StorageError::io("write", &path))
}

pub(crate) fn encode_epochs(entries: &[EpochEntry], path: &Path) -> String {
    let mut text = format!("0\n{}\n", entries.len());
    for entry in entries {
        let _ = writeln!(text, "{} {}", entry.leader_epoch, entry.start_offset);
    }
    with_checksum(text, path)
}

/// In order.
pub(crate) fn read_ranges(
    file_system: &FileSystem,
    folder: &Path,
    name: &str,
) -> Result<Content<Vec<OffsetRange>>, StorageError> {
    let parse = |[first, next]: [&str; 2]| {
        let range = OffsetRange { first: first.parse().ok()?, next: next.parse().ok()? };
        (range.first <= range.next).then_some(range)
    };
    let path = folder.join(name);
    read(file_system, &path, |content| parse_lines(&path, content, parse))
}

/// Replaces the file, or removes it if nothing is missing. This is on disk when the call returns.
pub(crate) fn write_ranges(
    file_system: &FileSystem,
    folder: &Path,
    name: &str,
    missing: &[OffsetRange],
) -> Result<(), StorageError> {
    let path = folder.join(name);
    if missing.is_empty() {
        file_system.remove(&path).map_err(StorageError::io("remove", &path))?;
        return file_system.sync_folder(folder).map_err(StorageError::io("flush", folder));
    }
    let mut text = format!("0\n{}\n", missing.len());
    for OffsetRange { first, next } in missing {
        let _ = writeln!(text, "{first} {next}");
    }
    write(file_system, &path, text)
}

pub(crate) fn read_topic_id(
    file_system: &FileSystem,
    folder: &Path,
    name: &TopicPartition,
) -> Result<Content<TopicId>, StorageError> {
    let mut owner = None;
    let topic_id = read(file_system, &folder.join(PARTITION_METADATA_FILE), |content| {
        let text = std::str::from_utf8(content).map_err(|_| "it is not text".to_owned())?;
        let value = |key: &str| {
            text.lines()
                .find_map(|line| Some(line.split_once(':').filter(|l| l.0 == key)?.1.trim()))
        };
        let named = value(PARTITION_KEY).and_then(|line| line.split_once(' '));
        let named = named.filter(|(owner, stored)| *stored == checksum_of(owner.as_bytes()));
        owner = named.map(|(owner, _)| owner.to_owned());
        if value("version") != Some("0") {
            return Err("its version is not 0".to_owned());
        }
        let id = value("topic_id").ok_or("it names no topic ID")?;
        let id: TopicId = id.parse().map_err(|_| format!("{id:?} is not a topic ID"))?;
        if value(TOPIC_ID_CHECKSUM_KEY).is_some_and(|stored| stored != checksum_of(&id.0)) {
            return Err("its checksum is wrong".to_owned());
        }
        if id.is_zero() { Err("its topic ID is zero".to_owned()) } else { Ok(id) }
    })?;
    match owner.filter(|owner| *owner != name.to_string()) {
        None => Ok(topic_id),
        Some(owner) => Err(StorageError::WrongDirectory {
            path: folder.to_owned(),
            what: format!(
                "this is the directory of {owner}, as its {PARTITION_METADATA_FILE} says. If you \
                 have renamed the directory, give it that name again; otherwise move it away"
            ),
        }),
    }
}

pub(crate) fn checksum_of(bytes: &[u8]) -> String {
    format!("{:08x}", crc32c::checksum(bytes))
}

/// Does not sync the file. The first flush of the log does: many partitions are created at once.
pub(crate) fn write_topic_id(
    file_system: &FileSystem,
    folder: &Path,
    name: &TopicPartition,
    topic_id: TopicId,
) -> Result<(), StorageError> {
    let text = format!(
        "version: 0\ntopic_id: {topic_id}\n{TOPIC_ID_CHECKSUM_KEY}: {}\n\
         {PARTITION_KEY}: {name} {}\n",
        checksum_of(&topic_id.0),
        checksum_of(name.to_string().as_bytes())
    );
    let path = folder.join(PARTITION_METADATA_FILE);
    let aside = folder.join(format!("{PARTITION_METADATA_FILE}.tmp"));
    let write = || {
        let file = file_system.open(&aside)?;
        file.set_length(0)?;
        file.write_all_at(text.as_bytes(), 0)?;
        file_system.rename(&aside, &path)
    };
    write().map_err(StorageError::io("write", &path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_survive_their_file_and_damage_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(RECOVERY_POINT_FILE);
        let files = FileSystem::real();
        assert_eq!(read_offsets(&files, &path).unwrap(), Content::Missing);
        let offsets = CheckpointOffsets::from([
            (TopicPartition::new("b", 0), 7),
            (TopicPartition::new("a.b-c", 12), i64::MAX),
        ]);
        write_offsets(&files, &path, &offsets).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(text.trim_end(), "0\n2\na.b-c 12 9223372036854775807\nb 0 \t7");
        let other = folder.path().join(LOG_START_FILE);
        std::fs::write(&other, &text).unwrap();
        assert!(matches!(read_offsets(&files, &other).unwrap(), Content::Damaged(_)), "swapped");
        assert_eq!(read_offsets(&files, &path).unwrap(), Content::Found(offsets.clone()));
        for bit in 0..8 * text.len() {
            let mut flipped = text.clone().into_bytes();
            flipped[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(&path, flipped).unwrap();
            if let Content::Found(found) = read_offsets(&files, &path).unwrap() {
                assert_eq!(found, offsets, "bit {bit}");
            }
        }
        std::fs::write(&path, format!("{}\n", text.trim_end())).unwrap();
        assert_eq!(read_offsets(&files, &path).unwrap(), Content::Found(offsets), "as Kafka's");
        for damaged in ["", "1\n0\n", "0\nx\n", "0\n2\na 0 1\n", "0\n1\na 0\n", "0\n1\na 0 1 2\n"] {
            std::fs::write(&path, damaged).unwrap();
            assert!(
                matches!(read_offsets(&files, &path).unwrap(), Content::Damaged(_)),
                "{damaged}"
            );
        }
    }

    #[test]
    fn a_partition_knows_its_topic() {
        let folder = tempfile::tempdir().unwrap();
        let files = FileSystem::real();
        let id = TopicId::random().unwrap();
        let name = TopicPartition::new("t", 0);
        let read = || read_topic_id(&files, folder.path(), &name).unwrap();
        write_topic_id(&files, folder.path(), &name, id).unwrap();
        assert_eq!(read(), Content::Found(id));
        let path = folder.path().join(PARTITION_METADATA_FILE);
        let flipped = std::fs::read_to_string(&path).unwrap().replace(" t-0 ", " t-1 ");
        std::fs::write(&path, flipped).unwrap();
        assert_eq!(read(), Content::Found(id), "a damaged name accuses nobody");
        std::fs::write(folder.path().join(PARTITION_METADATA_FILE), "version: 0\n").unwrap();
        assert!(matches!(read(), Content::Damaged(_)));
    }
}
