//! For a restore from a backup, whose share groups may have finished records that its topics lack.
//! Left as it is, such a state would skip the new records that take these offsets.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_machine::Record;

use super::records::{self, Snapshot, StateRecord};
use crate::state::{PartitionId, Progress, ShareKey};

/// The states in one partition of `__share_group_state`.
#[derive(Debug, Default)]
pub struct StateRewind {
    states: BTreeMap<ShareKey, Snapshot>,
}

impl StateRewind {
    /// Skips unreadable records, as the share coordinator does.
    pub fn replay(&mut self, key: Bytes, value: Option<Bytes>) {
        match records::decode(&Record { key, value }) {
            Some((key, Ok(StateRecord::Snapshot(state)))) => _ = self.states.insert(key, state),
            Some((key, Ok(StateRecord::Update { leader_epoch, change }))) => {
                let state = self.states.entry(key).or_default();
                state.leader_epoch = state.leader_epoch.max(leader_epoch);
                state.progress.apply(&change);
            }
            Some((key, Ok(StateRecord::Tombstone))) => _ = self.states.remove(&key),
            Some((_, Err(_))) | None => {}
        }
    }

    /// The keys and values that take each such state back to its first unfinished record, or to
    /// its partition's end.
    pub fn corrections(
        &self,
        end_of: &dyn Fn(PartitionId) -> Option<i64>,
        now_ms: i64,
    ) -> Vec<(ShareKey, Bytes, Option<Bytes>)> {
        let correct = |(key, state): (&ShareKey, &Snapshot)| {
            let (end, known) = (end_of(key.id)?, &state.progress);
            let frontier = known.extension.iter().map(|extension| extension.frontier.offset);
            let ends = known.batches.iter().map(|batch| batch.last_offset + 1).chain(frontier);
            if ends.fold(known.start_offset, i64::max) <= end {
                return None;
            }
            let progress = Progress::starting_at(known.start_offset.min(end));
            let record =
                records::snapshot(key, &Snapshot { progress, ..state.successor() }, now_ms);
            record.ok().map(|record| (key.clone(), record.key, record.value))
        };
        self.states.iter().filter_map(correct).collect()
    }
}
