//! Loads a member's state from its folder before the member starts to serve.

use std::collections::VecDeque;

use ottla_common::coordination::codec::decode_message;
use ottla_common::types::{MemberId, Zxid};

use super::config_node::config_text;
use super::raft::{Entry, EntryKind, Membership, Restored, SnapshotMeta};
use super::{EnsembleOptions, StartError};
use crate::storage::StorageError;
use crate::storage::commit_mark::CommitMark;
use crate::storage::files::{Files, FolderLock};
use crate::storage::hard_state::HardState;
use crate::storage::snapshot::{SnapshotReader, Snapshots};
use crate::storage::wal::{CheckedWal, Wal};
use crate::tree::{Action, Command, PayloadError, SnapshotError, SnapshotRecord, StateMachine};
use crate::watches::LiveState;

/// The state loaded from a member's folder.
#[derive(Debug)]
pub struct Loaded {
    /// The state machine after the last applied entry. Committed entries that other members may
    /// still need are not applied yet: they are in `restored`.
    pub live: LiveState,
    /// The index, term and membership of that entry.
    pub applied: SnapshotMeta,
    /// The state that the raft core starts from.
    pub restored: Restored,
    pub wal: Wal,
    pub snapshots: Snapshots,
    /// The index of the newest snapshot; 0 if there is none.
    pub snapshot_index: u64,
    /// Keeps other processes out of the folder.
    pub lock: FolderLock,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotFault {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Content(#[from] SnapshotError),
    #[error("a record in it cannot be read by this build: {0}")]
    UnknownRecord(String),
    #[error("it holds the state behind the record {0}")]
    OtherIndex(u64),
}

/// Loads everything. In a single-member ensemble the whole log is committed and gets applied.
/// Otherwise entries are applied at most up to the persisted commit index, and the rest becomes the
/// log of the raft core.
pub fn load(options: &EnsembleOptions) -> Result<Loaded, StartError> {
    let (folder, files) = (&options.folder, &options.files);
    files.create_folder(folder)?;
    let lock = files.lock(folder)?;
    let hard_state = HardState::load(folder, files)?;
    let mut snapshots = Snapshots::open(&folder.join("snapshots"), files)?;
    let log_folder = folder.join("log");
    // A crash may have interrupted the replacement of the log by a received snapshot.
    snapshots.finish_install(&log_folder, options.wal)?;
    let snapshot_indexes = snapshots.indexes()?;
    // Refuses a folder that has lost some of its files: the member would go on voting although it
    // has forgotten votes or entries.
    let was_used = hard_state.is_some() || !snapshot_indexes.is_empty();
    if was_used && !Wal::exists(&log_folder, files)? {
        return Err(StorageError::inconsistent(folder, "the log is missing").into());
    }
    let log = CheckedWal::read(&log_folder, files)?;
    if hard_state.is_none() && log.last_index() > 0 {
        return Err(StorageError::inconsistent(folder, "the file `hard_state` is missing").into());
    }
    if let Some(newest) = snapshot_indexes.last().filter(|newest| **newest > log.last_index()) {
        let last = log.last_index();
        let reason = format!("there is a snapshot of record {newest}, but the log ends at {last}");
        return Err(StorageError::inconsistent(folder, reason).into());
    }
    let newest = newest_whole(&mut snapshots, &snapshot_indexes)?;
    let snapshot_index = newest.as_ref().map_or(0, |(meta, _)| meta.index);
    if log.first_index() > snapshot_index + 1 {
        let reason = format!(
            "the log begins at record {}, and no whole snapshot reaches back so far",
            log.first_index()
        );
        return Err(StorageError::inconsistent(folder, reason).into());
    }
    let wal = log.open(options.wal)?;
    let (snapshot, machine) =
        newest.map_or((None, StateMachine::new()), |(meta, machine)| (Some(meta), machine));
    let configured = options.membership.clone();
    let membership = snapshot.as_ref().map_or(configured, |meta| meta.membership.clone());
    let applied = snapshot.clone().unwrap_or_default();
    let applied = SnapshotMeta { membership: membership.clone(), ..applied };
    let hard_state = hard_state.unwrap_or_default();
    let restored = Restored { hard_state, snapshot, membership, ..Restored::default() };
    let live = LiveState::new(machine);
    let mut loaded = Loaded { live, applied, restored, wal, snapshots, snapshot_index, lock };
    loaded.read_log(options)?;
    Ok(loaded)
}

/// Loads the newest intact snapshot; `None` if there is none.
fn newest_whole(
    snapshots: &mut Snapshots,
    indexes: &[u64],
) -> Result<Option<(SnapshotMeta, StateMachine)>, StartError> {
    for index in indexes.iter().rev().copied() {
        match read_snapshot(snapshots, index) {
            Ok(whole) => {
                snapshots.mark_whole(index);
                return Ok(Some(whole));
            }
            // An I/O error says nothing about the content: another attempt may succeed.
            Err(SnapshotFault::Storage(error @ StorageError::Io { .. })) => {
                return Err(error.into());
            }
            Err(error) => {
                tracing::error!(index, %error, "snapshot cannot be used, trying the one before it");
            }
        }
    }
    Ok(None)
}

fn read_snapshot(
    snapshots: &Snapshots,
    index: u64,
) -> Result<(SnapshotMeta, StateMachine), SnapshotFault> {
    let reader = snapshots.read(index)?;
    let meta = reader.meta().clone();
    Ok((meta, machine_of(reader, index)?))
}

/// Restores the state machine from a snapshot, which must have the given index.
pub(crate) fn machine_of(
    reader: SnapshotReader,
    index: u64,
) -> Result<StateMachine, SnapshotFault> {
    let records = reader.map(|record| {
        let decoded = decode_message::<SnapshotRecord>(&record?);
        decoded.map_err(|error| SnapshotFault::UnknownRecord(error.to_string()))
    });
    let machine = StateMachine::from_snapshot(records)?;
    match index_of(&machine) {
        found if found == index => Ok(machine),
        found => Err(SnapshotFault::OtherIndex(found)),
    }
}

/// The index of the last applied record: the state machine's zxid.
pub(crate) fn index_of(machine: &StateMachine) -> u64 {
    machine.zxid().0.unsigned_abs()
}

/// The zxid of a log record: its index.
pub(crate) fn zxid_of(index: u64) -> Zxid {
    Zxid(i64::try_from(index).unwrap_or(i64::MAX))
}

/// Returns the command that an entry of any kind stands for. For a membership entry, also returns
/// the new membership.
pub fn command_of(entry: &Entry) -> Result<(Command, Option<Membership>), PayloadError> {
    Ok(match entry.kind {
        EntryKind::Command => (Command::from_payload(&entry.payload)?.1, None),
        EntryKind::Blank => (Command::by_ensemble(Action::Nothing), None),
        EntryKind::Membership => {
            let membership = membership_of(entry)?;
            let mut members = membership.members.values();
            let action = match (members.next(), members.next()) {
                // ZooKeeper publishes no configuration for a standalone server either.
                (Some(alone), None) if alone.peer_address.is_empty() => Action::Nothing,
                _ => Action::SetConfig(config_text(&membership, zxid_of(entry.index))),
            };
            (Command::by_ensemble(action), Some(membership))
        }
    })
}

fn membership_of(entry: &Entry) -> Result<Membership, PayloadError> {
    Ok(decode_message(&entry.payload)?)
}

/// Whether the ensemble has no other member.
pub(crate) fn is_alone(membership: &Membership, member_id: MemberId) -> bool {
    membership.members.keys().all(|id| *id == member_id)
}

impl Loaded {
    /// Reads the log after the snapshot in two passes, so that it never has to fit in memory.
    fn read_log(&mut self, options: &EnsembleOptions) -> Result<(), StartError> {
        let from = self.snapshot_index + 1;
        let mark = CommitMark::load(&options.folder, &options.files)?;
        // The first pass finds the newest membership, and checks that the log has the entry that
        // was persisted as committed. The second is `replay`.
        let (mut in_force, mut committed) = (self.restored.membership.clone(), 0);
        for entry in self.wal.read_from(from) {
            let entry = entry?;
            if entry.kind == EntryKind::Membership {
                in_force = membership_of(&entry).map_err(|error| unknown(&entry, &error))?;
            }
            if mark == Some(CommitMark { index: entry.index, term: entry.term }) {
                committed = entry.index;
            }
        }
        if let Some(CommitMark { index, .. }) = mark.filter(|mark| mark.index >= from)
            && committed == 0
        {
            tracing::warn!(index, "the log lacks a record that was noted as committed");
        }
        if is_alone(&in_force, options.member_id) && in_force.is_voter(options.member_id) {
            return self.replay(u64::MAX, 0, options);
        }
        self.restored.committed = committed;
        self.replay(committed, options.kept_entries_size_max, options)
    }

    /// Applies the committed entries after the snapshot, except those in the last `kept_size_max`
    /// bytes, which other members may still need. The core then starts as if from a snapshot, with
    /// the remaining entries as its log.
    fn replay(
        &mut self,
        committed: u64,
        kept_size_max: usize,
        options: &EnsembleOptions,
    ) -> Result<(), StartError> {
        let started_ms = options.clock.monotonic_ms();
        let from = self.snapshot_index + 1;
        let (mut rest, mut rest_size, mut count) = (VecDeque::<Entry>::new(), 0, 0_u64);
        for entry in self.wal.read_from(from) {
            let entry = entry?;
            rest_size += entry.size();
            rest.push_back(entry);
            while rest_size > kept_size_max
                && rest.front().is_some_and(|oldest| oldest.index <= committed)
                && let Some(oldest) = rest.pop_front()
            {
                rest_size -= oldest.size();
                count += 1;
                self.apply(&oldest)?;
            }
        }
        self.restored.entries = rest.into();
        if count > 0 {
            let took_ms = options.clock.monotonic_ms() - started_ms;
            tracing::info!(snapshot_index = from - 1, count, took_ms, "log replayed");
            self.restored.membership = self.applied.membership.clone();
            self.restored.snapshot = Some(self.applied.clone());
        }
        Ok(())
    }

    pub(super) fn apply(&mut self, entry: &Entry) -> Result<(), StartError> {
        let (command, membership) = command_of(entry).map_err(|error| unknown(entry, &error))?;
        // The proposer received this outcome when the command was first applied.
        let _ = self.live.apply(zxid_of(entry.index), entry.time_ms, &command);
        (self.applied.index, self.applied.term) = (entry.index, entry.term);
        self.applied.leader_history.follow(entry);
        if let Some(membership) = membership {
            self.applied.membership = membership;
        }
        Ok(())
    }
}

fn unknown(entry: &Entry, error: &PayloadError) -> StartError {
    StartError::UnknownRecord { index: entry.index, reason: error.to_string() }
}

/// Deletes segments that are no longer needed, oldest first. Calls `pause` after each.
pub(crate) fn remove_files(files: &Files, paths: &[std::path::PathBuf], pause: fn()) {
    for path in paths {
        if let Err(error) = files.remove(path) {
            // Later segments must stay too, because the log must not have gaps. The next start
            // keeps them.
            tracing::warn!(%error, "cannot remove an old segment of the log");
            return;
        }
        pause();
    }
}
