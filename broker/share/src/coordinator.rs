//! The share coordinator: the state machine over one partition of `__share_group_state`.
//!
//! Each share partition has a snapshot in the log, and updates after it. The topic is not
//! compacted: from time to time all share partitions get a new snapshot, and the broker deletes the
//! records before [`StateShard::needed_from`].
//!
//! Two epochs fence writes. An initialization sets the *state epoch*, so that a leader with state
//! from before a reset of offsets is refused. A read sets the *leader epoch*, so that the previous
//! leader is. A write raises neither.

pub mod calls;
mod records;
mod rewind;
mod wire;

use std::collections::BTreeMap;

use ottla_machine::{LogPosition, Producer, Record, StateMachine, TopicChanges, Turn};
use ottla_metadata::config::broker::ShareCoordinatorConfig;
use ottla_protocol::ErrorCode;
use ottla_protocol::uuid::Uuid;
use ottla_protocol::wire::WireError;

use crate::limits::ROUND_SIZE_MAX;
use crate::refusal::Refusal;
use crate::state::{Progress, ShareKey, StateSummary, StoredState, UNSET};
use calls::{Initialize, StateRead, StateWrite};
use records::{Snapshot, StateRecord};
pub use rewind::StateRewind;
pub use wire::StateCall;

/// The pause between two turns of a job that does not fit into one.
const NEXT_ROUND_MS: u64 = 10;

const NOT_INITIALIZED: Refusal =
    Refusal::new(ErrorCode::InvalidRequest, "The share partition is not initialized.");
const UNREADABLE: Refusal = Refusal::new(
    ErrorCode::UnknownServerError,
    "The stored state of the share partition is damaged or from a later version. Reset the \
     group's offsets to replace it.",
);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StateTimer {
    /// Renews the snapshots that keep old records from being deleted.
    Snapshots,
    /// Deletes the state of deleted topics.
    DeletedTopics,
}

pub type StateTurn = Turn<StateTimer, ()>;

#[derive(Debug)]
struct Entry {
    /// With the updates applied.
    snapshot: Snapshot,
    snapshot_offset: i64,
    updates: u32,
    /// Whether a record since the snapshot could not be decoded.
    is_unreadable: bool,
    /// Of the latest read or write. Not stored: only a call to this process can be overtaken.
    sequence: i64,
}

#[derive(Debug)]
pub struct StateShard {
    config: ShareCoordinatorConfig,
    entries: BTreeMap<ShareKey, Entry>,
    /// The offset after the last record.
    end_offset: i64,
    /// The first record whose key could not be decoded. A later version may need it.
    unknown_offset: Option<i64>,
    /// Whether a call has written since the last renewal of snapshots began.
    has_changed: bool,
    /// The snapshots before this offset are being renewed.
    renewed_before: i64,
}

impl StateShard {
    pub fn new(config: ShareCoordinatorConfig) -> Self {
        Self {
            config,
            entries: BTreeMap::new(),
            end_offset: 0,
            unknown_offset: None,
            has_changed: true,
            renewed_before: 0,
        }
    }

    /// The records before this offset can be deleted, once all records so far are committed.
    pub fn needed_from(&self) -> i64 {
        let snapshots = self.entries.values().map(|entry| entry.snapshot_offset);
        snapshots.chain(self.unknown_offset).min().unwrap_or(self.end_offset)
    }

    fn initialize(
        &mut self,
        key: &ShareKey,
        call: &Initialize,
        turn: &mut StateTurn,
    ) -> Result<(), Refusal> {
        check_exists(key, turn)?;
        let known = self.entries.get(key).map(|entry| &entry.snapshot);
        if let Some(known) = known {
            check_epoch(call.state_epoch, known.state_epoch, ErrorCode::FencedStateEpoch)?;
        }
        let snapshot = Snapshot {
            snapshot_epoch: known.map_or(0, |known| known.snapshot_epoch.wrapping_add(1)),
            state_epoch: call.state_epoch.max(known.map_or(0, |known| known.state_epoch)),
            leader_epoch: known.map_or(0, |known| known.leader_epoch),
            created_at_ms: turn.now().wall_time_ms,
            progress: Progress::starting_at(call.start_offset.max(UNSET.into())),
        };
        self.record(records::snapshot(key, &snapshot, turn.now().wall_time_ms), turn)
    }

    fn read(
        &mut self,
        key: &ShareKey,
        call: &StateRead,
        turn: &mut StateTurn,
    ) -> Result<StoredState, Refusal> {
        let entry = self.entry_for_leader(key, call.leader_epoch, turn)?;
        entry.sequence = call.sequence;
        let Snapshot { state_epoch, leader_epoch, progress, .. } = entry.snapshot.clone();
        if call.leader_epoch > leader_epoch {
            let unchanged = Progress { batches: Vec::new(), extension: None, ..progress };
            self.update(key, call.leader_epoch, &unchanged, turn)?;
        }
        Ok(StoredState { state_epoch, progress })
    }

    fn write(
        &mut self,
        key: &ShareKey,
        call: &StateWrite,
        turn: &mut StateTurn,
    ) -> Result<(), Refusal> {
        let entry = self.entry_for_leader(key, call.leader_epoch, turn)?;
        check_epoch(call.state_epoch, entry.snapshot.state_epoch, ErrorCode::FencedStateEpoch)?;
        if call.sequence < entry.sequence {
            return Err(Refusal::new(ErrorCode::FencedLeaderEpoch, "A later call came first."));
        }
        entry.sequence = call.sequence;
        let leader_epoch = entry.snapshot.leader_epoch;
        self.update(key, leader_epoch, &call.change, turn)
    }

    fn summarize(&self, key: &ShareKey, turn: &StateTurn) -> Result<StateSummary, Refusal> {
        check_exists(key, turn)?;
        let known = self.entries.get(key);
        if known.is_some_and(|entry| entry.is_unreadable) {
            return Err(UNREADABLE);
        }
        let nothing = Snapshot::default();
        let Snapshot { state_epoch, leader_epoch, progress, .. } =
            known.map_or(&nothing, |entry| &entry.snapshot);
        Ok(StateSummary {
            state_epoch: *state_epoch,
            leader_epoch: *leader_epoch,
            start_offset: progress.start_offset,
            delivery_complete_count: progress.delivery_complete_count,
        })
    }

    fn delete(&mut self, key: &ShareKey, turn: &mut StateTurn) -> Result<(), Refusal> {
        match self.entries.contains_key(key) {
            true => self.record(records::tombstone(key), turn),
            false => Ok(()),
        }
    }

    fn entry_for_leader(
        &mut self,
        key: &ShareKey,
        leader_epoch: i32,
        turn: &StateTurn,
    ) -> Result<&mut Entry, Refusal> {
        check_exists(key, turn)?;
        let entry = self.entries.get_mut(key).ok_or(NOT_INITIALIZED)?;
        check_epoch(leader_epoch, entry.snapshot.leader_epoch, ErrorCode::FencedLeaderEpoch)?;
        if entry.is_unreadable { Err(UNREADABLE) } else { Ok(entry) }
    }

    /// Writes a change as an update, or as a snapshot if there are enough updates.
    fn update(
        &mut self,
        key: &ShareKey,
        leader_epoch: i32,
        change: &Progress,
        turn: &mut StateTurn,
    ) -> Result<(), Refusal> {
        let Entry { snapshot, updates, .. } = self.entries.get(key).ok_or(NOT_INITIALIZED)?;
        if *updates < self.config.snapshot_update_records_per_snapshot {
            let update = records::update(key, snapshot.snapshot_epoch, leader_epoch, change);
            return self.record(update, turn);
        }
        let now_ms = turn.now().wall_time_ms;
        let mut next = Snapshot { leader_epoch, created_at_ms: now_ms, ..snapshot.successor() };
        next.progress.apply(change);
        self.record(records::snapshot(key, &next, now_ms), turn)
    }

    fn record(
        &mut self,
        record: Result<Record, WireError>,
        turn: &mut StateTurn,
    ) -> Result<(), Refusal> {
        let too_long = Refusal::new(ErrorCode::InvalidRequest, "The group id is too long.");
        turn.record(record.map_err(|_| too_long)?);
        self.has_changed = true;
        Ok(())
    }

    fn renew_snapshots(&mut self, turn: &mut StateTurn) {
        let is_old = |entry: &Entry, before| entry.snapshot_offset < before && !entry.is_unreadable;
        let is_under_way = self.entries.values().any(|entry| is_old(entry, self.renewed_before));
        if !is_under_way && std::mem::take(&mut self.has_changed) {
            self.renewed_before = self.end_offset;
        }
        let now_ms = turn.now().wall_time_ms;
        let old = self.entries.iter().filter(|(_, entry)| is_old(entry, self.renewed_before));
        let renewed = old.map(|(key, it)| records::snapshot(key, &it.snapshot.successor(), now_ms));
        let delay_ms = match record_round(renewed, turn) {
            true => self.config.cold_partition_snapshot_interval_ms,
            false => NEXT_ROUND_MS,
        };
        turn.set_timer_in(StateTimer::Snapshots, delay_ms);
    }

    /// The state of a topic in the trash stays, and comes back with it. A topic that is merely
    /// missing may come back too.
    fn delete_state_of_deleted_topics(&self, turn: &mut StateTurn) {
        let image = turn.image().clone();
        let is_deleted = |id: &Uuid| {
            image.deleted_topics.contains_key(id)
                && !image.trash.contains_key(id)
                && image.topic_by_id(*id).is_none()
        };
        let deleted = self.entries.keys().filter(|key| is_deleted(&key.id.topic_id));
        record_round(deleted.map(records::tombstone), turn);
        if !turn.records().is_empty() {
            // For the rest, or for all if the append fails.
            turn.set_timer_in(StateTimer::DeletedTopics, NEXT_ROUND_MS);
        }
    }
}

/// Writes as many records as one turn may. Returns whether that was all of them.
fn record_round(
    records: impl Iterator<Item = Result<Record, WireError>>,
    turn: &mut StateTurn,
) -> bool {
    let mut size = 0;
    // Their keys were decoded from the log, so they can be encoded.
    for record in records.flatten() {
        if size >= ROUND_SIZE_MAX {
            return false;
        }
        size += record.size_bytes();
        turn.record(record);
    }
    true
}

fn check_exists(key: &ShareKey, turn: &StateTurn) -> Result<(), Refusal> {
    let topic = turn.image().topic_by_id(key.id.topic_id);
    let partition = topic.and_then(|topic| topic.partition(key.id.partition));
    partition.map(drop).ok_or(ErrorCode::UnknownTopicOrPartition.into())
}

/// An epoch of -1 skips the check.
fn check_epoch(given: i32, stored: i32, fenced: ErrorCode) -> Result<(), Refusal> {
    if given != UNSET && given < stored { Err(fenced.into()) } else { Ok(()) }
}

impl StateMachine for StateShard {
    type Timer = StateTimer;
    type Response = ();

    fn replay(&mut self, record: &Record, position: LogPosition) {
        let offset = position.offset;
        self.end_offset = offset + 1;
        let Some((key, decoded)) = records::decode(record) else {
            tracing::warn!(offset, "skipping a record of __share_group_state with an unknown key");
            self.unknown_offset.get_or_insert(offset);
            return;
        };
        // Updates whose snapshot was pruned are followed by a later snapshot or a tombstone.
        let entry = self.entries.entry(key.clone()).or_insert_with(|| Entry {
            snapshot: Snapshot::default(),
            snapshot_offset: offset,
            updates: 0,
            is_unreadable: false,
            sequence: 0,
        });
        match decoded {
            Ok(StateRecord::Snapshot(snapshot)) => {
                let (updates, is_unreadable, sequence) = (0, false, entry.sequence);
                *entry =
                    Entry { snapshot, snapshot_offset: offset, updates, is_unreadable, sequence };
            }
            Ok(StateRecord::Update { leader_epoch, change }) => {
                entry.snapshot.leader_epoch = entry.snapshot.leader_epoch.max(leader_epoch);
                entry.snapshot.progress.apply(&change);
                entry.updates = entry.updates.saturating_add(1);
            }
            Ok(StateRecord::Tombstone) => drop(self.entries.remove(&key)),
            Err(error) => {
                let key = key.to_string();
                tracing::error!(?key, offset, %error, "cannot read the state of a share partition");
                entry.is_unreadable = true;
            }
        }
    }

    /// The topic has no transactions.
    fn replay_end_of_transaction(&mut self, _producer: Producer, _is_committed: bool) {}

    fn loaded(&mut self, turn: &mut StateTurn) {
        turn.set_timer_in(StateTimer::Snapshots, self.config.cold_partition_snapshot_interval_ms);
        self.delete_state_of_deleted_topics(turn);
    }

    fn due(&mut self, timer: StateTimer, turn: &mut StateTurn) {
        match timer {
            StateTimer::Snapshots => self.renew_snapshots(turn),
            StateTimer::DeletedTopics => self.delete_state_of_deleted_topics(turn),
        }
    }

    fn topics_changed(&mut self, changes: &TopicChanges, turn: &mut StateTurn) {
        if !changes.deleted.is_empty() {
            self.delete_state_of_deleted_topics(turn);
        }
    }
}

#[cfg(test)]
mod tests;
