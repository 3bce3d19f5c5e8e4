//! The records of `__share_group_state`, in Kafka's formats, with the tagged fields of
//! [`tags`](crate::state::tags).

use ottla_machine::Record;
use ottla_protocol::messages::records::share_snapshot::{
    self, ShareSnapshotKey, ShareSnapshotValue,
};
use ottla_protocol::messages::records::share_update::{self, ShareUpdateKey, ShareUpdateValue};
use ottla_protocol::wire::{Decode, Reader, WireError};

use crate::state::tags::{batches_to_wire, extension_field, progress_from_wire};
use crate::state::{PartitionId, Progress, ShareKey, UNSET};

const VALUE_VERSION: i16 = 0;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Snapshot {
    pub snapshot_epoch: i32,
    pub state_epoch: i32,
    pub leader_epoch: i32,
    /// Kept when the snapshot is only renewed.
    pub created_at_ms: i64,
    pub progress: Progress,
}

impl Snapshot {
    pub(super) fn successor(&self) -> Self {
        Self { snapshot_epoch: self.snapshot_epoch.wrapping_add(1), ..self.clone() }
    }
}

impl Default for Snapshot {
    fn default() -> Self {
        let progress = Progress::starting_at(UNSET.into());
        Self { snapshot_epoch: 0, state_epoch: 0, leader_epoch: 0, created_at_ms: 0, progress }
    }
}

pub(super) enum StateRecord {
    Snapshot(Snapshot),
    Update { leader_epoch: i32, change: Progress },
    Tombstone,
}

/// `None` if the key is of an unknown type or damaged.
pub(super) fn decode(record: &Record) -> Option<(ShareKey, Result<StateRecord, WireError>)> {
    let mut key = Reader::new(record.key.clone());
    let decode_value = match key.i16().ok()? {
        ShareSnapshotKey::TYPE => decode_snapshot,
        ShareUpdateKey::TYPE => decode_update,
        _ => return None,
    };
    // Both keys have the same fields.
    let ShareSnapshotKey { group_id, topic_id, partition } = Decode::decode(&mut key, 0).ok()?;
    let key = ShareKey { group_id: (&group_id).into(), id: PartitionId { topic_id, partition } };
    let value = record.value.clone().map(Reader::new);
    Some((key, value.map_or(Ok(StateRecord::Tombstone), decode_value)))
}

fn decode_snapshot(mut reader: Reader) -> Result<StateRecord, WireError> {
    let version = reader.i16()?;
    let value = ShareSnapshotValue::decode(&mut reader, version)?;
    // Kafka does not promise that the batches are in order.
    let mut progress = Progress::starting_at(UNSET.into());
    progress.apply(&progress_from_wire!(value, value.delivery_complete_count)?);
    Ok(StateRecord::Snapshot(Snapshot {
        snapshot_epoch: value.snapshot_epoch,
        state_epoch: value.state_epoch,
        leader_epoch: value.leader_epoch,
        created_at_ms: value.create_timestamp,
        progress,
    }))
}

fn decode_update(mut reader: Reader) -> Result<StateRecord, WireError> {
    let version = reader.i16()?;
    let value = ShareUpdateValue::decode(&mut reader, version)?;
    let change = progress_from_wire!(value, value.delivery_complete_count)?;
    Ok(StateRecord::Update { leader_epoch: value.leader_epoch, change })
}

fn wire_key(key: &ShareKey) -> ShareSnapshotKey {
    let PartitionId { topic_id, partition } = key.id;
    ShareSnapshotKey { group_id: key.group_id.clone().into(), topic_id, partition }
}

pub(super) fn snapshot(
    key: &ShareKey,
    snapshot: &Snapshot,
    now_ms: i64,
) -> Result<Record, WireError> {
    let progress = &snapshot.progress;
    let value = ShareSnapshotValue {
        snapshot_epoch: snapshot.snapshot_epoch,
        state_epoch: snapshot.state_epoch,
        leader_epoch: snapshot.leader_epoch,
        start_offset: progress.start_offset,
        delivery_complete_count: progress.delivery_complete_count,
        create_timestamp: snapshot.created_at_ms,
        write_timestamp: now_ms,
        state_batches: batches_to_wire!(progress, share_snapshot::StateBatch),
        unknown_tagged_fields: progress.extension.iter().map(extension_field).collect(),
    };
    Record::new(ShareSnapshotKey::TYPE, &wire_key(key), VALUE_VERSION, &value)
}

pub(super) fn update(
    key: &ShareKey,
    snapshot_epoch: i32,
    leader_epoch: i32,
    change: &Progress,
) -> Result<Record, WireError> {
    let value = ShareUpdateValue {
        snapshot_epoch,
        leader_epoch,
        start_offset: change.start_offset,
        delivery_complete_count: change.delivery_complete_count,
        state_batches: batches_to_wire!(change, share_update::StateBatch),
        unknown_tagged_fields: change.extension.iter().map(extension_field).collect(),
    };
    Record::new(ShareUpdateKey::TYPE, &wire_key(key), VALUE_VERSION, &value)
}

pub(super) fn tombstone(key: &ShareKey) -> Result<Record, WireError> {
    Record::tombstone(ShareSnapshotKey::TYPE, &wire_key(key))
}
