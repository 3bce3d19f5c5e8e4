//! Creates a new ensemble with one member: from the data folder of a survivor, after a majority is
//! lost for good, or from a backup. Called by the operator's tools while the member is stopped.
//!
//! The new ensemble has its own ID, so members of the old one are refused. Its zxids start far
//! above any that the old ensemble can have used ([`ZXID_STEP`]): no zxid stands for two changes,
//! and clients that have seen lost changes do not wait for a member to catch up with them.

use std::path::{Path, PathBuf};

use ottla_common::coordination::codec::encode_message;
use ottla_common::types::{MemberId, Uuid, ZXID_STEP, Zxid};

use super::config_node::config_text;
use super::load::{SnapshotFault, index_of, load, machine_of, zxid_of};
use super::raft::{HardState, Member, Membership, SnapshotMeta, Standing};
use super::{EnsembleOptions, StartError};
use crate::storage::StorageError;
use crate::storage::files::{Files, FolderLock};
use crate::storage::leader_history::LeaderHistory;
use crate::storage::snapshot::{SnapshotReader, Snapshots};
use crate::storage::wal::{Wal, WalOptions};
use crate::tree::{Action, Command, Expiry, StateMachine, Tree};

/// The files and folders of a member, besides its lock.
const PARTS: [&str; 4] = ["log", "snapshots", "committed", "hard_state"];

/// Why no ensemble was created. Unless the disk failed, nothing has changed.
#[derive(Debug, thiserror::Error)]
pub enum NewEnsembleError {
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("find randomness: {0}")]
    Randomness(#[from] getrandom::Error),
    #[error("{0} holds no member's data")]
    Empty(PathBuf),
    #[error("{0} holds a member's data: move that away, or name another directory")]
    Used(PathBuf),
    #[error("the backup {path} cannot be used: {reason}. Nothing was restored")]
    Damaged {
        path: PathBuf,
        /// What is wrong with the file, as a phrase within the message.
        reason: String,
    },
}

/// The state for a new ensemble, and the folder to create it in, which is locked.
#[derive(Debug)]
pub struct RecoverySource {
    folder: PathBuf,
    files: Files,
    machine: StateMachine,
    term: u64,
    /// The members of the ensemble that it comes from.
    pub membership: Membership,
    /// The newest record that is known to be committed.
    pub committed: u64,
    /// The newest record of the log.
    pub last: u64,
    _lock: FolderLock,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewEnsemble {
    pub cluster_id: Uuid,
    /// The first zxid.
    pub zxid: Zxid,
    /// Where the folder's previous data was moved to, if there was any.
    pub replaced: Option<PathBuf>,
}

fn is_used(folder: &Path) -> bool {
    PARTS.iter().any(|part| folder.join(part).try_exists().unwrap_or(true))
}

impl RecoverySource {
    /// Loads the state of a survivor, including all records of its log, whether known to be
    /// committed or not.
    pub fn survivor(folder: &Path) -> Result<Self, NewEnsembleError> {
        if !is_used(folder) {
            return Err(NewEnsembleError::Empty(folder.to_owned()));
        }
        // Loads under an ID that no member can have. Under that of an ensemble's only member,
        // `load` would treat the whole log as committed.
        let options = EnsembleOptions::new(MemberId(u64::MAX), folder);
        let mut loaded = load(&options)?;
        let (last, committed) = (loaded.wal.last_index(), loaded.restored.committed);
        for entry in std::mem::take(&mut loaded.restored.entries) {
            loaded.apply(&entry)?;
        }
        let machine = loaded.live.machine();
        let is_alone = loaded.applied.membership.members.len() == 1;
        let committed = committed.max(loaded.snapshot_index);
        Ok(Self {
            folder: folder.to_owned(),
            files: options.files,
            machine,
            term: loaded.applied.term.max(loaded.restored.hard_state.term),
            membership: loaded.applied.membership,
            committed: if is_alone { last } else { committed },
            last,
            _lock: loaded.lock,
        })
    }

    /// Loads the state of a backup, for a folder without data. Expires its sessions.
    pub fn backup(file: &Path, folder: &Path, time_ms: i64) -> Result<Self, NewEnsembleError> {
        if is_used(folder) {
            return Err(NewEnsembleError::Used(folder.to_owned()));
        }
        let files = Files::default();
        let damaged = |reason: String| NewEnsembleError::Damaged { path: file.to_owned(), reason };
        let reader = SnapshotReader::open_any(file, &files).map_err(|error| damaged(why(error)))?;
        let SnapshotMeta { index, term, membership, .. } = reader.meta().clone();
        let read = machine_of(reader, index);
        let mut machine = read.map_err(|error| match error {
            SnapshotFault::Storage(error) => damaged(why(error)),
            error => damaged(error.to_string()),
        })?;
        // Backups have no sessions, but a snapshot of a member can be restored as well.
        if !machine.sessions().is_empty() {
            end_sessions(&mut machine, time_ms);
        }
        files.create_folder(folder)?;
        let lock = files.lock(folder)?;
        // Without the marker, a folder with data counts as that of an earlier build, and the member
        // would not start in protected mode.
        ottla_common::protected_mode::mark(folder).map_err(StorageError::io("mark", folder))?;
        let (folder, committed, last) = (folder.to_owned(), index, index);
        Ok(Self { folder, files, machine, term, membership, committed, last, _lock: lock })
    }

    /// The tree that the new ensemble will have.
    pub fn tree(&self) -> &Tree {
        self.machine.tree()
    }

    /// Founds the ensemble: writes its snapshot, log and hard state to the folder. After a crash
    /// while the data is being swapped, no member starts there; the previous data is then still in
    /// the folder, or in its subfolder `replaced-…`.
    pub fn found(
        mut self,
        member_id: MemberId,
        member: Member,
        time_ms: i64,
    ) -> Result<NewEnsemble, NewEnsembleError> {
        let cluster_id = Uuid::random()?;
        let index = index_of(&self.machine).max(self.last) + ZXID_STEP;
        let membership =
            Membership { cluster_id: Some(cluster_id), members: [(member_id, member)].into() };
        self.begin(index, time_ms, &membership);
        let term = self.term + 1;
        let meta =
            SnapshotMeta { index, term, membership, leader_history: LeaderHistory::default() };
        // Writes the new snapshot and log to a subfolder first, so that the previous data stays in
        // place until they are complete.
        let aside = self.folder.join("new");
        let snapshots = Snapshots::open(&aside.join("snapshots"), &self.files)?;
        let records = self.machine.snapshot_records().map(|record| {
            let encoded = encode_message(&record);
            encoded.unwrap_or_else(|error| unreachable!("encode a snapshot: {error}"))
        });
        snapshots.writer().write(&meta, records, &Default::default())?;
        // Creates an empty log that begins after the snapshot: no member starts without a log.
        drop(Wal::begin_behind(&aside.join("log"), &self.files, WalOptions::default(), &meta)?);
        let replaced = self.move_away(index)?;
        let standing = Standing::Voter;
        let hard_state = HardState { term, vote: None, standing, cluster_id: Some(cluster_id) };
        hard_state.store(&self.folder, &self.files)?;
        // The log is moved last, because no member starts with a hard state but without a log.
        for part in ["snapshots", "log"] {
            self.files.rename(&aside.join(part), &self.folder.join(part))?;
        }
        // Empty by now, and harmless if it stays.
        let _ = std::fs::remove_dir(aside);
        Ok(NewEnsemble { cluster_id, zxid: zxid_of(index), replaced })
    }

    /// Writes the new membership to `/zookeeper/config` as the change at `index`, which advances
    /// the state machine's zxid to it.
    fn begin(&mut self, index: u64, time_ms: i64, membership: &Membership) {
        let config = Action::SetConfig(config_text(membership, zxid_of(index)));
        let _ = self.machine.apply(zxid_of(index), time_ms, &Command::by_ensemble(config));
    }

    /// Moves the previous data to a subfolder.
    fn move_away(&self, index: u64) -> Result<Option<PathBuf>, StorageError> {
        if !is_used(&self.folder) {
            return Ok(None);
        }
        let replaced = self.folder.join(format!("replaced-{index}"));
        self.files.create_folder(&replaced)?;
        for part in PARTS.iter().filter(|part| self.folder.join(part).try_exists().unwrap_or(true))
        {
            if *part == "hard_state" {
                // Copied, not moved: without it the folder would look like that of a new member.
                let content = self.files.read(&self.folder.join(part))?.unwrap_or_default();
                self.files.replace(&replaced.join(part), &content)?;
            } else {
                self.files.rename(&self.folder.join(part), &replaced.join(part))?;
            }
        }
        Ok(Some(replaced))
    }
}

/// The error's text without its advice, which is about a member's folder and not a backup.
fn why(error: StorageError) -> String {
    match error {
        StorageError::Corrupt { position, reason, .. } => format!("at byte {position}: {reason}"),
        error => error.to_string(),
    }
}

/// Expires all sessions, and removes their ephemeral nodes.
pub(crate) fn end_sessions(machine: &mut StateMachine, time_ms: i64) {
    let sessions = machine.sessions().iter().map(|(session_id, session)| Expiry {
        session_id,
        connection_epoch: session.connection_epoch,
    });
    let expire = Command::by_ensemble(Action::ExpireSessions(sessions.collect()));
    let next = zxid_of(index_of(machine) + 1);
    let _ = machine.apply(next, time_ms, &expire);
}
