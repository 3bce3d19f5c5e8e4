//! Decides which replicas may supply the records for a repair, and when none ever will.
//!
//! Two logs with the same leader epoch at an offset have the same records up to there. So a replica
//! need not be in sync to supply them, and they need not be committed.

use std::ops::Range;

use ottla_common::types::BrokerId;
use ottla_metadata::image::PartitionImage;
use ottla_storage::formats::leader_epochs::EpochEntry;
use serde::{Deserialize, Serialize};

/// Records by their offsets and leader epochs. Very old logs of Kafka have no epochs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedRecords {
    /// Those of the first epoch. A refusal says nothing about the others.
    pub first_offsets: Range<i64>,
    first_epoch: Option<i32>,
    end_offset: i64,
    last_epoch: Option<i32>,
}

impl WantedRecords {
    /// In a log with these epochs.
    pub fn of(offsets: Range<i64>, epochs: &[EpochEntry]) -> Self {
        let epoch_at =
            |offset| Some(epochs.iter().rfind(|entry| entry.start_offset <= offset)?.leader_epoch);
        let next = epochs.iter().find(|entry| entry.start_offset > offsets.start);
        let first_end = next.map_or(offsets.end, |next| next.start_offset.min(offsets.end));
        Self {
            first_offsets: offsets.start..first_end,
            first_epoch: epoch_at(offsets.start),
            end_offset: offsets.end,
            last_epoch: epoch_at(offsets.end - 1),
        }
    }

    /// The first of these records that another log has too. The last record decides if it can:
    /// after Kafka's compaction, replicas may disagree on where in a gap an epoch begins.
    pub fn shared_with(&self, log_end_offset: i64, epochs: &[EpochEntry]) -> Option<Range<i64>> {
        let start = self.first_offsets.start;
        let held = Self::of(start..self.end_offset.min(log_end_offset), epochs);
        if (held.end_offset, held.last_epoch) == (self.end_offset, self.last_epoch) {
            return Some(start..self.end_offset);
        }
        let end = held.first_offsets.end.min(self.first_offsets.end);
        (held.first_epoch == self.first_epoch && start < end).then_some(start..end)
    }
}

/// The leader epochs within a gap of a log, taken from another log that ends at `other_end`. `None`
/// unless that has the record behind the gap too, and the epochs of all records in it.
pub fn epochs_in_gap(
    gap: &Range<i64>,
    own: &[EpochEntry],
    other: &[EpochEntry],
    other_end: i64,
) -> Option<Vec<EpochEntry>> {
    let entry_at = |epochs: &[EpochEntry], offset| {
        epochs.iter().rfind(|entry| entry.start_offset <= offset).copied()
    };
    let (first, behind) = (entry_at(other, gap.start)?, entry_at(other, gap.end)?);
    let is_same_history =
        other_end > gap.end && entry_at(own, gap.end)?.leader_epoch == behind.leader_epoch;
    let before = entry_at(own, gap.start - 1).map_or(-1, |entry| entry.leader_epoch);
    let later = other.iter().filter(|it| (gap.start + 1..=gap.end).contains(&it.start_offset));
    let all = [EpochEntry { start_offset: gap.start, ..first }].into_iter().chain(later.copied());
    (is_same_history && before <= first.leader_epoch).then(|| all.collect())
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
        let entry = |leader_epoch, start_offset| EpochEntry { leader_epoch, start_offset };
        let (own, deposed) = ([entry(1, 0), entry(3, 10)], [entry(1, 0)]);
        let wanted = WantedRecords::of(5..15, &own);
        assert_eq!(wanted.shared_with(20, &deposed), Some(5..10));
        assert_eq!(wanted.shared_with(7, &deposed), Some(5..7));
        assert_eq!(wanted.shared_with(20, &[entry(1, 0), entry(3, 12)]), Some(5..15));
        assert_eq!(wanted.shared_with(5, &deposed), None);
        assert_eq!(wanted.shared_with(20, &[entry(1, 0), entry(2, 8)]), Some(5..8));
        assert_eq!(WantedRecords::of(10..15, &own).shared_with(20, &deposed), None);
    }

    #[test]
    fn the_epochs_of_a_gap_come_from_a_log_that_has_the_record_behind_it() {
        let entry = |leader_epoch, start_offset| EpochEntry { leader_epoch, start_offset };
        let (own, other) = ([entry(1, 0), entry(4, 20)], [entry(1, 0), entry(2, 12), entry(4, 17)]);
        let found = |other: &[EpochEntry], end| epochs_in_gap(&(10..20), &own, other, end);
        assert_eq!(found(&other, 21).unwrap(), [entry(1, 10), entry(2, 12), entry(4, 17)]);
        assert_eq!(found(&other, 20), None, "it ends before that record");
        assert_eq!(found(&other[..2], 30), None, "it has another record there");
        assert_eq!(found(&other[1..], 30), None, "it starts in the gap");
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
