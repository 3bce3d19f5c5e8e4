//! The rules that keep a copy equal to its source although the two clusters elect their leaders
//! independently. Pure; the simulator of replication runs them too.
//!
//! Batches keep the source's leader epochs. An epoch and an offset then name one record in both
//! clusters, as long as no epoch is written in both. So this cluster writes only in epochs far
//! above the source's.

use ottla_common::cluster_tree::PartitionState;
use ottla_metadata::image::PartitionImage;
use ottla_storage::formats::leader_epochs::EpochEnd;

use crate::replication::rules::divergence::{LogEnd, cut_offset, divergence};

/// A copy's leader epoch is raised when the source's comes this close, and then this far above it,
/// so that most elections at the source need no write here (as in KIP-1279).
const EPOCH_DISTANCE_MIN: i32 = 3;
const EPOCH_DISTANCE: i32 = 10;

/// The highest leader epoch of the source for which a copy raises its own. It leaves room for
/// elections here.
pub(super) const SOURCE_EPOCH_MAX: i32 = 2_000_000_000;

/// The elections that the source may hold unseen, until it mirrors this cluster in turn.
const OWN_EPOCH_DISTANCE: i32 = 1000;

/// The shortest interruption that makes a compacted topic outdated, whatever its
/// `delete.retention.ms`. It bounds how often the deadline is written.
pub(super) const OUTDATED_AFTER_MIN_MS: i64 = 60_000;

/// Whether a leader may append a batch. Followers drop batches above the leader's epoch, and
/// clients ignore a leader whose epoch is below one that they have seen.
pub fn may_append(leader_epoch: i32, batch_epoch: i32) -> bool {
    batch_epoch <= leader_epoch
}

/// The leader epoch that a copy needs now, if its own is too low.
pub fn raised_epoch(leader_epoch: i32, source_epoch: i32) -> Option<i32> {
    let source_epoch = source_epoch.min(SOURCE_EPOCH_MAX);
    (leader_epoch < source_epoch + EPOCH_DISTANCE_MIN).then_some(source_epoch + EPOCH_DISTANCE)
}

/// The first epoch in which a topic is written here, from the highest of its partitions.
pub fn own_epoch(leader_epoch: i32) -> i32 {
    leader_epoch.saturating_add(OWN_EPOCH_DISTANCE)
}

/// The offset from which the source lacks the records of a copy; `None` if it has them all.
/// `answer` is the source's to OffsetForLeaderEpoch for the copy's last epoch, and `end_of` is the
/// copy's own. If records are cut there, the source has to be asked again.
pub fn diverges_at(
    end: LogEnd,
    answer: EpochEnd,
    end_of: impl FnOnce(i32) -> Option<EpochEnd>,
) -> Option<i64> {
    let diverging = divergence(end, |_| (answer.epoch >= 0).then_some(answer))?;
    cut_offset(diverging, end_of).filter(|offset| *offset < end.offset)
}

/// A partition's state with a higher leader epoch and the same in-sync replicas.
///
/// `is_settled`: the leader was elected after its broker last registered. If not, it may have lost
/// the end of its log, and the controller has to elect again. `cuts`: the leader will drop
/// committed records, which followers accept only after an unclean election.
pub fn raised_state(
    partition: &PartitionImage,
    leader_epoch: i32,
    is_settled: bool,
    cuts: bool,
) -> PartitionState {
    PartitionState {
        leader: partition.leader.filter(|_| is_settled),
        leader_epoch,
        isr: partition.isr.clone(),
        controller_epoch: partition.controller_epoch,
        elr: partition.elr.clone(),
        unclean_epoch: if cuts { Some(leader_epoch) } else { partition.unclean_epoch },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_epoch_stays_above_the_sources() {
        assert_eq!(raised_epoch(0, 0), Some(10));
        assert_eq!(raised_epoch(10, 7), None);
        assert_eq!(raised_epoch(10, 8), Some(18));
        assert_eq!(raised_epoch(i32::MAX, i32::MAX), None);
        assert_eq!(raised_epoch(0, i32::MAX), Some(SOURCE_EPOCH_MAX + 10));
    }

    #[test]
    fn a_copy_diverges_where_the_source_has_less_of_its_epochs() {
        // The copy has epoch 2 up to offset 10, and epoch 5 up to 20.
        let end_of = |epoch| {
            let (epoch, end_offset) = if epoch < 5 { (2, 10) } else { (5, 20) };
            Some(EpochEnd { epoch, end_offset })
        };
        let end = LogEnd { offset: 20, epoch: 5 };
        let at = |epoch, end_offset| diverges_at(end, EpochEnd { epoch, end_offset }, end_of);
        assert_eq!((at(5, 20), at(5, 90)), (None, None));
        assert_eq!(at(5, 14), Some(14));
        assert_eq!(at(4, 30), Some(10));
        assert_eq!(at(-1, -1), None, "logs of old formats have no epochs");
    }
}
