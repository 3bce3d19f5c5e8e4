//! Which segments each log had when its directory was closed cleanly, so that the next start
//! notices missing or shorter ones. The files alone do not tell, since compaction leaves gaps too.
//!
//! `segments-at-shutdown` names the broker epoch of the clean stop, as `.kafka_cleanshutdown` does:
//! if another program has used the directory since, the two differ. While logs are being opened the
//! file is called `segments-to-check`, so that the check is repeated if the start is interrupted.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use ottla_common::types::TopicPartition;

use crate::disk::files::FileSystem;
use crate::error::StorageError;

const SHUTDOWN_FILE: &str = "segments-at-shutdown";
const CHECK_FILE: &str = "segments-to-check";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KnownSegment {
    pub base_offset: i64,
    /// Bytes of batches.
    pub size: u64,
}

/// By log, in order.
pub(crate) type Inventory = BTreeMap<TopicPartition, Vec<KnownSegment>>;

pub(crate) fn write(
    file_system: &FileSystem,
    dir: &Path,
    broker_epoch: i64,
    closed: &Inventory,
) -> Result<(), StorageError> {
    let mut text = format!("0\n{broker_epoch}\n");
    for (TopicPartition { topic, partition }, segments) in closed {
        let _ = write!(text, "{topic} {partition}");
        for KnownSegment { base_offset, size } in segments {
            let _ = write!(text, " {base_offset}:{size}");
        }
        text.push('\n');
    }
    let path = dir.join(SHUTDOWN_FILE);
    file_system.write_atomically(&path, text.as_bytes()).map_err(StorageError::io("write", &path))
}

/// The segments that must be there. `shutdown_epoch` is the broker epoch of a clean stop.
pub(crate) fn take(
    file_system: &FileSystem,
    dir: &Path,
    shutdown_epoch: Option<i64>,
) -> Result<Inventory, StorageError> {
    let (shutdown, check) = (dir.join(SHUTDOWN_FILE), dir.join(CHECK_FILE));
    let read = |path: &Path| -> Result<Option<(i64, Inventory)>, StorageError> {
        let content = file_system.read(path).map_err(StorageError::io("read", path))?;
        Ok(content.and_then(|content| parse(&content)))
    };
    let Some(shutdown_epoch) = shutdown_epoch else {
        return Ok(read(&check)?.map(|(_, inventory)| inventory).unwrap_or_default());
    };
    match read(&shutdown)? {
        // An unregistered broker always stops with epoch -1, which identifies nothing.
        Some((broker_epoch, inventory)) if broker_epoch == shutdown_epoch && broker_epoch >= 0 => {
            file_system.rename(&shutdown, &check).map_err(StorageError::io("rename", &shutdown))?;
            Ok(inventory)
        }
        _ => Ok(Inventory::new()),
    }
}

/// All logs were checked, and missing records are recorded in their folders.
pub(crate) fn forget(file_system: &FileSystem, dir: &Path) -> Result<(), StorageError> {
    for name in [SHUTDOWN_FILE, CHECK_FILE] {
        let path = dir.join(name);
        file_system.remove(&path).map_err(StorageError::io("remove", &path))?;
    }
    Ok(())
}

/// `None` if the file is damaged: then nothing is checked.
fn parse(content: &[u8]) -> Option<(i64, Inventory)> {
    let mut lines = std::str::from_utf8(content).ok()?.lines();
    lines.next().filter(|version| *version == "0")?;
    let broker_epoch = lines.next()?.parse().ok()?;
    let log = |line: &str| {
        let mut words = line.split(' ');
        let name = TopicPartition::new(words.next()?, words.next()?.parse().ok()?);
        let segments = words.map(|word| {
            let (base_offset, size) = word.split_once(':')?;
            Some(KnownSegment { base_offset: base_offset.parse().ok()?, size: size.parse().ok()? })
        });
        Some((name, segments.collect::<Option<_>>()?))
    };
    Some((broker_epoch, lines.map(log).collect::<Option<_>>()?))
}
