//! Decides which replicas may supply the records for a repair, and when none ever will.
//!
//! Two logs with the same leader epoch at an offset have the same records up to there. So a replica
//! need not be in sync to supply them, and they need not be committed.

use std::ops::Range;

use ottla_common::types::BrokerId;
use ottla_metadata::image::PartitionImage;
use serde::{Deserialize, Serialize};

/// A record that the other log must share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedRecord {
    pub offset: i64,
    /// `None` in logs from before Kafka had leader epochs.
    pub leader_epoch: Option<i32>,
}

impl SharedRecord {
    /// The last of the wanted records. If the log was opened without them (`is_placeholder`), an
    /// epoch that seems to begin behind them may have begun among them; then it is the next one.
    pub fn of(
        wanted: &Range<i64>,
        is_placeholder: bool,
        log_end_offset: i64,
        epoch_at: impl Fn(i64) -> Option<i32>,
    ) -> Self {
        let (last, next) = (wanted.end - 1, wanted.end);
        let is_in_doubt =
            is_placeholder && next < log_end_offset && epoch_at(last) != epoch_at(next);
        let offset = if is_in_doubt { next } else { last };
        Self { offset, leader_epoch: epoch_at(offset) }
    }

    pub fn is_in(self, log_end_offset: i64, epoch_at: impl Fn(i64) -> Option<i32>) -> bool {
        self.offset < log_end_offset && epoch_at(self.offset) == self.leader_epoch
    }
}

/// Why a replica supplies nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// Its copy is damaged too.
    Damaged,
    /// Its log does not reach the records, or has others in their place.
    Absent,
    /// It is down, is of an older version, or cannot read at the moment.
    Unavailable,
}

/// The replicas to ask, those in sync first.
pub fn sources(state: &PartitionImage, own_id: BrokerId) -> Vec<BrokerId> {
    let mut others: Vec<_> = state.replicas.iter().copied().filter(|id| *id != own_id).collect();
    others.sort_by_key(|id| !state.isr.contains(id));
    others
}

/// The replica because of which the records are not lost yet, after all have refused. If one in
/// sync lacks them, they are uncommitted or deleted, and this log is about to drop them as well.
pub fn awaited_source(
    state: &PartitionImage,
    refusals: &[(BrokerId, Refusal)],
    allows_loss: bool,
) -> Option<(BrokerId, Refusal)> {
    refusals.iter().copied().find(|(id, refusal)| match refusal {
        Refusal::Damaged => false,
        Refusal::Absent => state.isr.contains(id),
        Refusal::Unavailable => state.isr.contains(id) || !allows_loss,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_with_other_records_at_the_offsets_supplies_nothing() {
        let own = |offset| Some(if offset < 10 { 1 } else { 2 });
        let deposed = |_| Some(1);
        assert!(SharedRecord::of(&(5..10), false, 20, own).is_in(10, deposed));
        assert!(!SharedRecord::of(&(5..10), false, 20, own).is_in(9, deposed));
        assert!(!SharedRecord::of(&(5..11), false, 20, own).is_in(20, deposed));
        assert!(!SharedRecord::of(&(5..10), true, 20, own).is_in(20, deposed));
        assert!(SharedRecord::of(&(5..9), true, 20, own).is_in(9, deposed));
    }

    #[test]
    fn records_are_lost_only_when_no_replica_may_have_them() {
        let [own, in_sync, behind] = [1, 2, 3].map(BrokerId);
        let (replicas, isr) = (vec![behind, own, in_sync], vec![own, in_sync]);
        let state = PartitionImage { replicas, isr, ..PartitionImage::default() };
        assert_eq!(sources(&state, own), [in_sync, behind]);
        let is_lost = |first, second, allows_loss| {
            awaited_source(&state, &[(in_sync, first), (behind, second)], allows_loss).is_none()
        };
        assert!(is_lost(Refusal::Damaged, Refusal::Absent, false));
        assert!(!is_lost(Refusal::Absent, Refusal::Damaged, true));
        assert!(!is_lost(Refusal::Damaged, Refusal::Unavailable, false));
        assert!(is_lost(Refusal::Damaged, Refusal::Unavailable, true));
        assert!(!is_lost(Refusal::Unavailable, Refusal::Damaged, true));
    }
}
