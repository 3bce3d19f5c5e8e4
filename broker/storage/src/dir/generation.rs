//! Distinguishes a log directory from an older copy of itself, such as a restored backup. Such a
//! copy may lack committed records, so the broker leaves the ISRs of its partitions before it
//! registers (see `replication::background::resignation` in `ottla-broker`).
//!
//! Each directory has a generation, a number in the file `directory-generation` that grows at every
//! start, at every clean stop and about once a minute in between. The coordinator's tree holds the
//! same number, written after the file is on disk. So the directory that was used last is never
//! behind the tree, and an earlier copy is.
//!
//! The file also names the boot of the machine. Data that a process has written stays in the page
//! cache until the machine stops, so after a crash of the process alone, only the end of a log can
//! be incomplete.
//!
//! Its first line is a checksum of the others. Earlier versions write none, which shows that one
//! of them has used the directory last.

use std::path::Path;

use ottla_common::platform::platform;
use parking_lot::Mutex;
use tracing::warn;

use super::inventory::INVENTORY_FILE;
use crate::disk::files::FileSystem;
use crate::error::StorageError;
use crate::formats::checkpoints::checksum_of;

/// Kafka ignores this file.
pub(crate) const GENERATION_FILE: &str = "directory-generation";

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Record {
    generation: i64,
    boot_id: String,
}

const CHECKSUM_KEY: &str = "checksum: ";

/// The file as the start found it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GenerationFile {
    /// As in a new directory, or one that only Kafka has used.
    Absent,
    /// It is damaged, or is gone from a directory that a broker has used.
    Lost,
    WithoutChecksum,
    Verified,
}

#[derive(Debug)]
pub struct Generation {
    held: Mutex<Record>,
    is_same_boot: bool,
    found: GenerationFile,
}

impl Generation {
    pub(crate) fn read(file_system: &FileSystem, dir: &Path) -> Result<Self, StorageError> {
        let path = dir.join(GENERATION_FILE);
        let content = file_system.read(&path).map_err(StorageError::io("read", &path))?;
        let (held, found) = match content.as_deref().map(parse) {
            Some(Some(parsed)) => parsed,
            None if !file_system.exists(&dir.join(INVENTORY_FILE)) => {
                (Record::default(), GenerationFile::Absent)
            }
            None | Some(None) => {
                warn!(file = %path.display(), "the directory's generation is damaged or missing");
                (Record::default(), GenerationFile::Lost)
            }
        };
        let is_same_boot = !held.boot_id.is_empty() && held.boot_id == boot_id();
        Ok(Self { held: Mutex::new(held), is_same_boot, found })
    }

    /// 0 if the file is damaged or missing, as in a directory that only Kafka has used.
    pub fn number(&self) -> i64 {
        self.held.lock().generation
    }

    pub(crate) fn found(&self) -> GenerationFile {
        self.found
    }

    /// Whether the start could not tell the directory from an older copy.
    pub fn was_lost(&self) -> bool {
        self.found == GenerationFile::Lost
    }

    /// Whether the machine has not restarted since the directory was last used.
    pub fn is_same_boot(&self) -> bool {
        self.is_same_boot
    }

    /// Moves to a number above the current one and `known`, and returns it once it is on disk.
    pub(crate) fn advance(
        &self,
        file_system: &FileSystem,
        dir: &Path,
        known: i64,
    ) -> Result<i64, StorageError> {
        let mut held = self.held.lock();
        let generation = held.generation.max(known).saturating_add(1);
        let next = Record { generation, boot_id: boot_id() };
        let text = format!("version: 0\ngeneration: {generation}\nboot_id: {}\n", next.boot_id);
        let text = format!("{CHECKSUM_KEY}{}\n{text}", checksum_of(text.as_bytes()));
        let path = dir.join(GENERATION_FILE);
        let written = file_system.write_atomically(&path, text.as_bytes());
        written.map_err(StorageError::io("write", &path))?;
        *held = next;
        Ok(generation)
    }
}

/// Empty if the system has none. Empty IDs are never the same boot.
fn boot_id() -> String {
    platform().boot_id().unwrap_or_default()
}

fn parse(content: &[u8]) -> Option<(Record, GenerationFile)> {
    let text = std::str::from_utf8(content).ok()?;
    let (text, found) = match text.strip_prefix(CHECKSUM_KEY) {
        Some(rest) => {
            let (stored, text) = rest.split_once('\n')?;
            ((stored == checksum_of(text.as_bytes())).then_some(text)?, GenerationFile::Verified)
        }
        None => (text.starts_with("version").then_some(text)?, GenerationFile::WithoutChecksum),
    };
    let value = |key: &str| {
        text.lines().find_map(|line| Some(line.split_once(':').filter(|l| l.0 == key)?.1.trim()))
    };
    value("version").filter(|version| *version == "0")?;
    let generation = value("generation")?.parse().ok()?;
    Some((Record { generation, boot_id: value("boot_id").unwrap_or_default().to_owned() }, found))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generation_only_grows_and_passes_what_others_know() {
        let dir = tempfile::tempdir().unwrap();
        let files = FileSystem::real();
        let read = || Generation::read(&files, dir.path()).unwrap();
        assert_eq!((read().number(), read().is_same_boot()), (0, false));
        assert_eq!(read().advance(&files, dir.path(), 0).unwrap(), 1);
        assert_eq!(read().advance(&files, dir.path(), 7).unwrap(), 8);
        assert_eq!(read().advance(&files, dir.path(), 2).unwrap(), 9);
        assert_eq!(read().is_same_boot(), !boot_id().is_empty());
        let path = dir.path().join(GENERATION_FILE);
        let intact = std::fs::read(&path).unwrap();
        for bit in 0..8 * intact.len() {
            let mut flipped = intact.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(&path, flipped).unwrap();
            assert!(read().was_lost(), "bit {bit}");
        }
        std::fs::write(&path, "version: 0\ngeneration: 9\nboot_id: \n").unwrap();
        assert_eq!((read().number(), read().found()), (9, GenerationFile::WithoutChecksum));
        std::fs::write(&path, "nonsense").unwrap();
        assert_eq!((read().number(), read().is_same_boot()), (0, false));
    }
}
