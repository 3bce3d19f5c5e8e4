//! Notices the moves whose copies do not change.

use std::collections::BTreeMap;

use ottla_common::cluster_tree::{PartitionKey, ReplicaMove};
use ottla_common::types::BrokerId;

use crate::survey::{Disk, Survey};

#[derive(Clone, Copy, Debug)]
struct LastChange {
    /// `None` if the copy or its disk was not measured, so that the time starts again with a fault.
    bytes: Option<i64>,
    at_ms: u64,
}

/// Only in the controller's memory: the next controller starts its times again.
#[derive(Clone, Debug, Default)]
pub struct Stalls {
    copies: BTreeMap<(PartitionKey, BrokerId), LastChange>,
    now_ms: u64,
}

impl Stalls {
    /// `now_ms` is monotonic.
    pub fn observe(&mut self, survey: &Survey, moves: &[ReplicaMove], now_ms: u64) {
        let copies = moves.iter().filter_map(|moved| {
            let key = (moved.partition, moved.to);
            let disks = &survey.broker(moved.to).disks;
            let bytes = (survey.partition(moved.partition)?.copy_on(moved.to))
                .filter(|copy| disks.get(copy.disk).is_some_and(Disk::is_measured))
                .map(|copy| copy.bytes);
            let same = self.copies.get(&key).filter(|last| last.bytes == bytes);
            Some((key, same.copied().unwrap_or(LastChange { bytes, at_ms: now_ms })))
        });
        *self = Self { copies: copies.collect(), now_ms };
    }

    /// For how long a move's copy has not changed.
    pub(crate) fn idle_ms(&self, moved: &ReplicaMove) -> u64 {
        let last = self.copies.get(&(moved.partition, moved.to));
        last.map_or(0, |last| self.now_ms.saturating_sub(last.at_ms))
    }
}
