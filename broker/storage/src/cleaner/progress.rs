//! The checkpoints that compaction needs before and after its passes. A checkpoint file has a line
//! for each log of its directory, so the cleaner writes it once for all logs of a round.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use crate::dir::dir_checkpoints::DirCheckpoints;
use crate::error::StorageError;
use crate::log::Log;
use crate::log::inventory_entry::entry_of;

/// The recovery point that a start after a crash would find. Only segments before it may be
/// rewritten: recovery uses them as they are, with the gaps that compaction leaves.
pub(crate) fn secured_offset(log: &Log) -> i64 {
    let name = log.topic_partition();
    let written = log.dir().checkpoints().read(|all| all.recovery_points.get(name).copied());
    written.unwrap_or(0).min(log.offsets().recovery_point)
}

/// Brings everything before `offset` to disk, for [`write_recovery_points`].
pub(crate) fn prepare(log: &Log, offset: i64) -> Result<(), StorageError> {
    if log.offsets().synced < offset {
        log.flush()?;
    }
    log.prepare_checkpoint().map(drop)
}

pub(crate) fn write_recovery_points(logs: &[&Log]) -> Result<(), StorageError> {
    update_dirs(logs, |checkpoints, log| {
        let name = log.topic_partition().clone();
        checkpoints.recovery_points.insert(name, log.offsets().recovery_point);
    })
}

/// Checkpoints how far the logs are compacted. After a crash before this, the passes are repeated.
pub(crate) fn write_cleaner_offsets(logs: &[&Log]) -> Result<(), StorageError> {
    update_dirs(logs, note_cleaned)
}

/// Lists the new segments in the inventories of the directories of `cleaned`. Only the inventory
/// tells a gap that compaction left from the missing end of an older copy of a segment.
pub(crate) fn write_inventories(cleaned: &[&Log], all: &[Arc<Log>]) -> Result<(), StorageError> {
    let usable = cleaned.iter().filter(|log| log.check_usable().is_ok());
    let dirs: BTreeMap<&Path, _> = usable.map(|log| (log.dir().path(), log.dir())).collect();
    let mut result = Ok(());
    for (path, dir) in dirs {
        let logs = all.iter().filter(|log| log.dir().path() == path && !log.is_closed());
        let written = dir.inventory().write(-1, logs.map(|log| entry_of(log)));
        result = result.and(written.inspect_err(|error| dir.fail_unless_shortage(error)));
    }
    result
}

/// Enters how far a log is compacted into its directory's checkpoints, in memory.
pub(crate) fn note_cleaned(checkpoints: &mut DirCheckpoints, log: &Log) {
    let name = log.topic_partition();
    match log.offsets().cleaned {
        ..=0 => checkpoints.cleaner_offsets.remove(name),
        cleaned => checkpoints.cleaner_offsets.insert(name.clone(), cleaned),
    };
}

/// Writes the files of each directory once. A directory that fails does not hold up the others.
fn update_dirs(logs: &[&Log], note: fn(&mut DirCheckpoints, &Log)) -> Result<(), StorageError> {
    let mut by_dir: BTreeMap<&Path, Vec<&Log>> = BTreeMap::new();
    for log in logs.iter().filter(|log| log.check_usable().is_ok()) {
        by_dir.entry(log.dir().path()).or_default().push(log);
    }
    let mut result = Ok(());
    for logs in by_dir.values() {
        let Some(dir) = logs.first().map(|log| log.dir()) else { continue };
        let written = dir.checkpoints().update(|checkpoints| {
            // A log that was deleted or moved meanwhile must not be entered again.
            logs.iter().filter(|log| !log.is_closed()).for_each(|log| note(checkpoints, log));
        });
        result = result.and(written.inspect_err(|error| dir.fail_unless_shortage(error)));
    }
    result
}
