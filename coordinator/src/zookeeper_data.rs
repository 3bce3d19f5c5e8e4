//! Starts a member from the files of a standalone Apache ZooKeeper server.
//!
//! ZooKeeper keeps snapshots (`snapshot.<zxid>`) in `dataDir/version-2`, and its transaction logs
//! (`log.<zxid>`) there or in `dataLogDir/version-2`. [`take_over`] reads the newest valid snapshot
//! and all later transactions, and writes the resulting state into the member's own folder, as a
//! snapshot from which the member then starts. Zxids, versions, sessions and their passwords are
//! kept, so clients keep their sessions. ZooKeeper's files are only read.
//!
//! This refuses to start if the newest state is uncertain: if a log is damaged or has a gap, or if
//! there was an ensemble, whose members may each have a different state.

mod data_tree;
mod snapshot_file;
mod transaction;
mod transaction_log;

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use ottla_common::coordination::codec::encode_message;

use self::data_tree::DataTree;
use self::transaction_log::TransactionLog;
use crate::config::Config;
use crate::consensus::raft::SnapshotMeta;
use crate::server::first_membership;
use crate::storage::StorageError;
use crate::storage::files::{Files, numbered_path};
use crate::storage::hard_state::{HardState, Standing};
use crate::storage::snapshot::{SNAPSHOT_EXTENSION, Snapshots};
use crate::storage::snapshot_transfer::RECEIVED_EXTENSION;
use crate::storage::wal::Wal;
use crate::tree::{SnapshotError, StateMachine};
use crate::zoo_cfg::ZooKeeperFolders;

/// The term of the snapshot. The member's own terms follow it.
const TERM: u64 = 1;

/// The folder in which the snapshot is written before it is moved into place.
const ASIDE: &str = "from-zookeeper";

/// This file in `dataDir` shows that a member has started from these files, and has newer data of
/// its own.
const MARK: &str = "ottla-has-started";

/// Why a member cannot start from ZooKeeper's files.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TakeOverError {
    /// The files cannot be used.
    #[error(
        "{} holds the data of an Apache ZooKeeper, and this member cannot start from it: {fault}. \
         Nothing there was changed. To start without it, move it away or choose another dataDir; \
         `ottla coordinator import` then copies the tree of a ZooKeeper that runs",
        folder.display()
    )]
    Unusable {
        folder: PathBuf,
        /// What is wrong with them.
        fault: Fault,
    },
    /// The member's own folder cannot be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    /// Only a majority of an ensemble knows its newest state.
    #[error(
        "the configuration names an ensemble of {members} members, and others may have newer \
         changes than this one, whose files end at zxid {zxid:#x} (if ZooKeeper has stopped for \
         good, the member whose files end last can start alone, with no server.N of others in its \
         configuration)"
    )]
    Ensemble {
        members: usize,
        /// The last transaction in this member's files.
        zxid: i64,
    },
    /// The member's own data, with everything written since the first start, are missing.
    #[error(
        "it has done so before, and its own data, which were newer, are missing from {} (remove {} \
         to go back to ZooKeeper's)",
        folder.display(),
        mark.display()
    )]
    StartedBefore {
        folder: PathBuf,
        /// The file that shows that there was an earlier start.
        mark: PathBuf,
    },
    #[error("no snapshot in it is whole{0}")]
    NoSnapshot(String),
    #[error("{}, byte {position}: {reason}", path.display())]
    Damaged {
        path: PathBuf,
        /// The position up to which the file is valid, in bytes.
        position: u64,
        reason: String,
    },
    /// Transactions are missing.
    #[error("the transactions between zxid {after:#x} and {before:#x} are missing from its logs")]
    Gap {
        /// The last transaction before the gap.
        after: i64,
        /// The first transaction after the gap.
        before: i64,
    },
    /// The files do not contain a valid state.
    #[error(transparent)]
    State(#[from] SnapshotError),
    #[error("{}: {error}", path.display())]
    Io {
        path: PathBuf,
        /// The cause.
        error: std::io::Error,
    },
}

impl Fault {
    fn io(path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_owned();
        move |error| Self::Io { path, error }
    }
}

/// Converts ZooKeeper's files into the member's initial state, if there are such files and the
/// member has no state yet. Returns a note for the operator.
pub(crate) fn take_over(
    folders: &ZooKeeperFolders,
    config: &Config,
) -> Result<Option<String>, TakeOverError> {
    let files = Files::default();
    let mark = folders.snapshots.with_file_name(MARK);
    let set_mark = || {
        let content = format!("{}\n", config.data_dir.display());
        files.replace(&mark, content.as_bytes())
    };
    if is_used(&config.data_dir, &files)? {
        // The mark may be missing if the process died between `install` and `set_mark`.
        let is_beside_others = Found::look(folders).is_ok_and(|found| !found.is_empty());
        if is_beside_others && !mark.exists() {
            set_mark()?;
        }
        return Ok(None);
    }
    let unusable = |fault| TakeOverError::Unusable { folder: folders.snapshots.clone(), fault };
    let found = Found::look(folders).map_err(unusable)?;
    if found.is_empty() {
        return Ok(None);
    }
    if mark.try_exists().unwrap_or(true) {
        let (folder, mark) = (config.data_dir.clone(), mark.clone());
        return Err(unusable(Fault::StartedBefore { folder, mark }));
    }
    let tree = found.read().map_err(unusable)?;
    let (zxid, node_count) = (tree.zxid, tree.node_count());
    let members = config.ensemble.members.len();
    if members > 1 {
        return Err(unusable(Fault::Ensemble { members, zxid }));
    }
    if zxid <= 0 {
        // ZooKeeper was started, but nothing was ever written.
        return Ok(None);
    }
    let machine = tree.into_machine().map_err(|error| unusable(error.into()))?;
    install(&machine, config, &files)?;
    set_mark()?;
    Ok(Some(format!(
        "started from the data of an Apache ZooKeeper in {}: {node_count} nodes, zxid {zxid:#x}; \
         changes from here on are only in {}",
        folders.snapshots.display(),
        config.data_dir.display()
    )))
}

/// Whether the member has a state of its own. If a start from ZooKeeper's files was interrupted, it
/// does not have one yet.
fn is_used(folder: &Path, files: &Files) -> Result<bool, StorageError> {
    let snapshots = folder.join("snapshots");
    Ok(HardState::load(folder, files)?.is_some()
        || Wal::exists(&folder.join("log"), files)?
        || files.is_folder(&snapshots)
            && !files.numbered(&snapshots, SNAPSHOT_EXTENSION)?.is_empty())
}

/// Writes the state as a snapshot. The member loads it when it starts, like one that it received
/// from another member.
fn install(machine: &StateMachine, config: &Config, files: &Files) -> Result<(), StorageError> {
    let folder = &config.data_dir;
    files.create_folder(folder)?;
    let _lock = files.lock(folder)?;
    let index = machine.zxid().0.unsigned_abs();
    let meta = SnapshotMeta {
        index,
        term: TERM,
        membership: first_membership(config),
        ..SnapshotMeta::default()
    };
    // Written aside, since a regular snapshot in `target` would make `is_used` true too early.
    let (aside, target) = (folder.join(ASIDE), folder.join("snapshots"));
    let records = machine.snapshot_records().map(|record| {
        encode_message(&record).unwrap_or_else(|error| unreachable!("encode a state: {error}"))
    });
    let never = AtomicBool::new(false);
    Snapshots::open(&aside, files)?.writer().write(&meta, records, &never)?;
    files.create_folder(&target)?;
    files.rename(
        &numbered_path(&aside, index, SNAPSHOT_EXTENSION),
        &numbered_path(&target, index, RECEIVED_EXTENSION),
    )?;
    // Written last: without it, the next start repeats all of this.
    let hard_state = HardState { term: TERM, standing: Standing::Voter, ..HardState::default() };
    hard_state.store(folder, files)?;
    // If this fails, an empty folder remains, which does no harm.
    let _ = std::fs::remove_dir(&aside);
    Ok(())
}

/// ZooKeeper's files with the zxids in their names, in ascending order.
#[derive(Debug, Default)]
struct Found {
    snapshots: Vec<NamedFile>,
    logs: Vec<NamedFile>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct NamedFile {
    zxid: i64,
    path: PathBuf,
}

impl Found {
    fn look(folders: &ZooKeeperFolders) -> Result<Self, Fault> {
        let mut logs = list(&folders.logs, "log.")?;
        if folders.snapshots != folders.logs {
            // Logs from before `dataLogDir` was set.
            logs.extend(list(&folders.snapshots, "log.")?);
            logs.sort();
        }
        Ok(Self { snapshots: list(&folders.snapshots, "snapshot.")?, logs })
    }

    fn is_empty(&self) -> bool {
        self.snapshots.is_empty() && self.logs.is_empty()
    }

    /// The newest valid snapshot, with all later transactions applied.
    fn read(&self) -> Result<DataTree, Fault> {
        let mut faults = String::new();
        for file in self.snapshots.iter().rev() {
            match snapshot_file::read(&file.path, file.zxid) {
                Ok(mut tree) => {
                    self.replay(&mut tree)?;
                    return Ok(tree);
                }
                Err(fault) => {
                    tracing::warn!(%fault, "cannot use ZooKeeper's snapshot, trying an older one");
                    faults = format!(" ({fault})");
                }
            }
        }
        Err(Fault::NoSnapshot(faults))
    }

    fn replay(&self, tree: &mut DataTree) -> Result<(), Fault> {
        // The next transaction may be in the last log that starts before it.
        let behind = self.logs.partition_point(|file| file.zxid <= tree.zxid + 1);
        for file in self.logs.iter().skip(behind.saturating_sub(1)) {
            for transaction in TransactionLog::open(&file.path)? {
                let transaction = transaction?;
                if transaction.zxid <= tree.zxid {
                    continue;
                }
                if !follows(tree.zxid, transaction.zxid) {
                    return Err(Fault::Gap { after: tree.zxid, before: transaction.zxid });
                }
                tree.apply(transaction);
            }
        }
        tree.check_end()
    }
}

/// Whether no transaction can be missing between these two. Within an epoch (the upper half of a
/// zxid), they are numbered without gaps; a new epoch starts with 1.
fn follows(zxid: i64, next: i64) -> bool {
    next == zxid + 1 || (next >> 32 > zxid >> 32 && next & 0xffff_ffff == 1)
}

/// The files in a folder with this prefix, and the zxids in their names. Empty if the folder does
/// not exist.
fn list(folder: &Path, prefix: &str) -> Result<Vec<NamedFile>, Fault> {
    let entries = match std::fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(Fault::io(folder)(error)),
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry.map_err(Fault::io(folder))?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let digits = name.strip_prefix(prefix).and_then(|rest| rest.split('.').next());
        if let Some(Ok(zxid)) = digits.map(|digits| i64::from_str_radix(digits, 16)) {
            found.push(NamedFile { zxid, path });
        }
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests;
