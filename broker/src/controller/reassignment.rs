//! The states of a partition reassignment. Pure.
//!
//! While a reassignment is in progress, a partition's replicas are the target replicas in their
//! order, followed by those to remove; `adding` and `removing` mark the difference. Any broker can
//! write that. Once the added replicas are in sync, the controller removes the others. Whenever a
//! replica is removed, the leader epoch rises, so that the replica's late requests are fenced.

use ottla_common::cluster_tree::{PartitionAssignment, PartitionState, TopicAssignment};
use ottla_common::coordination::protocol::Op;
use ottla_common::types::BrokerId;
use ottla_metadata::eligible::{InSyncAndEligible, eligible_after};
use ottla_metadata::image::{PartitionImage, TopicImage};

/// Removing these replicas would leave none with all committed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoneInSync;

/// Whether a reassignment is in progress.
pub(crate) fn is_reassigning(partition: &PartitionImage) -> bool {
    !partition.adding.is_empty() || !partition.removing.is_empty()
}

/// The replicas after the reassignment, preferred leader first.
pub fn target(partition: &PartitionImage) -> Vec<BrokerId> {
    without(&partition.replicas, &partition.removing)
}

/// Starts a reassignment to `target`, also from within another one. Replicas that the earlier one
/// was adding are dropped unless `target` keeps them.
pub fn reassigned_to(partition: &PartitionImage, target: &[BrokerId]) -> PartitionAssignment {
    let origin = without(&partition.replicas, &partition.adding);
    let removing = without(&origin, target);
    let replicas = target.iter().chain(&removing).copied().collect();
    PartitionAssignment { replicas, adding: without(target, &origin), removing }
}

/// Cancels the reassignment: the replicas from before it.
pub fn cancelled(partition: &PartitionImage) -> PartitionAssignment {
    let replicas = without(&partition.replicas, &partition.adding);
    PartitionAssignment { replicas, ..PartitionAssignment::default() }
}

/// Completes the reassignment if the added replicas are in sync. Replicas that stay may be out of
/// sync, unless that would leave fewer in sync than the old replicas have.
pub fn finished(partition: &PartitionImage) -> Option<PartitionAssignment> {
    if !is_reassigning(partition) {
        return None;
    }
    let replicas = target(partition);
    let in_sync = |ids: &[BrokerId]| ids.iter().filter(|id| partition.isr.contains(id)).count();
    // Without a leader, the ISR does not show which replicas run.
    let needed = match partition.leader {
        Some(_) => in_sync(&without(&partition.replicas, &partition.adding)).min(replicas.len()),
        None => replicas.len(),
    };
    let is_done =
        in_sync(&partition.adding) == partition.adding.len() && in_sync(&replicas) >= needed.max(1);
    is_done.then_some(PartitionAssignment { replicas, ..PartitionAssignment::default() })
}

/// The partition state that goes with the replicas in `placed`; `None` if it removes no replica.
///
/// # Errors
/// If none of the remaining replicas has all committed records.
pub fn reassigned_state(
    partition: &PartitionImage,
    placed: &PartitionAssignment,
    eligible_below: usize,
    controller_epoch: i32,
    can_lead: impl Fn(BrokerId) -> bool,
) -> Result<Option<PartitionState>, NoneInSync> {
    let replicas = &placed.replicas;
    if partition.replicas.iter().all(|broker| replicas.contains(broker)) {
        return Ok(None);
    }
    let PartitionImage { isr: old_isr, elr, leader, leader_epoch, .. } = partition;
    let isr: Vec<_> = old_isr.iter().copied().filter(|b| replicas.contains(b)).collect();
    let old = InSyncAndEligible { isr: old_isr, elr };
    let elr = eligible_after(old, &isr, eligible_below, replicas);
    if isr.is_empty() && elr.is_empty() {
        return Err(NoneInSync);
    }
    let stays = leader.filter(|leader| isr.contains(leader));
    let next = || replicas.iter().copied().find(|b| isr.contains(b) && can_lead(*b));
    Ok(Some(PartitionState {
        // A partition that has no leader gets one from the controller.
        leader: leader.and(stays.or_else(next)),
        leader_epoch: leader_epoch + 1,
        isr,
        controller_epoch,
        elr,
        unclean_epoch: partition.unclean_epoch,
    }))
}

/// The write of a topic's assignment; partitions that are not in `placed` keep theirs.
pub(crate) fn assignment_op(topic: &TopicImage, placed: &[(i32, PartitionAssignment)]) -> Op {
    Op::SetData {
        path: TopicAssignment::path(&topic.name),
        data: topic.assignment_with(placed).encode(),
        version: Some(topic.node_version),
    }
}

pub(crate) fn state_op(topic: &TopicImage, number: i32, state: &PartitionState) -> Op {
    Op::SetData {
        path: PartitionState::path(&topic.name, number),
        data: state.encode(),
        version: topic.partition(number).map(|partition| partition.state_version),
    }
}

fn without(all: &[BrokerId], some: &[BrokerId]) -> Vec<BrokerId> {
    all.iter().copied().filter(|broker| !some.contains(broker)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn ids(numbers: &[i32]) -> Vec<BrokerId> {
        numbers.iter().copied().map(BrokerId).collect()
    }

    fn partition(replicas: &[i32], isr: &[i32]) -> PartitionImage {
        PartitionImage {
            replicas: ids(replicas),
            isr: ids(isr),
            leader: ids(isr).first().copied(),
            ..PartitionImage::default()
        }
    }

    fn place(partition: &mut PartitionImage, placed: PartitionAssignment) {
        let PartitionAssignment { replicas, adding, removing } = placed;
        (partition.replicas, partition.adding, partition.removing) = (replicas, adding, removing);
    }

    #[test]
    fn a_second_reassignment_goes_from_where_the_first_began() {
        let mut moving = partition(&[1, 2, 3], &[1, 2, 3]);
        let first = reassigned_to(&moving, &ids(&[3, 4]));
        assert_eq!(first.replicas, ids(&[3, 4, 1, 2]));
        assert_eq!((first.adding.clone(), first.removing.clone()), (ids(&[4]), ids(&[1, 2])));
        place(&mut moving, first);
        let second = reassigned_to(&moving, &ids(&[5, 3]));
        assert_eq!(second.replicas, ids(&[5, 3, 1, 2]));
        assert_eq!((second.adding.clone(), second.removing.clone()), (ids(&[5]), ids(&[1, 2])));
        assert_eq!(cancelled(&moving).replicas, ids(&[3, 1, 2]));
    }

    #[test]
    fn a_reassignment_ends_beside_a_dead_replica_unless_it_would_cost_a_copy() {
        let ends = |target: &[i32], isr: &[i32]| {
            let mut moving = partition(&[1, 2, 3], isr);
            let placed = reassigned_to(&moving, &ids(target));
            place(&mut moving, placed);
            finished(&moving).is_some()
        };
        assert!(ends(&[1, 4, 3], &[1, 4]) && ends(&[1, 4, 3], &[1, 2, 4]));
        assert!(!ends(&[1, 4, 3], &[1, 2, 3]), "the new replica is not in sync");
        assert!(!ends(&[1, 3], &[1, 2]) && !ends(&[4, 3], &[1, 2, 4]));
        assert!(ends(&[1, 2], &[1, 2, 3]) && ends(&[1, 3], &[1]));
        assert!(!ends(&[2, 3], &[1]));
    }

    #[test]
    fn another_order_is_no_move() {
        let placed = reassigned_to(&partition(&[1, 2], &[1, 2]), &ids(&[2, 1]));
        assert_eq!((placed.adding.len(), placed.removing.len()), (0, 0));
        assert_eq!(placed.replicas, ids(&[2, 1]));
    }

    proptest! {
        #[test]
        fn a_reassignment_reaches_its_target_with_an_in_sync_leader(
            replicas in proptest::sample::subsequence(vec![1, 2, 3, 4, 5], 1..4),
            first in proptest::sample::subsequence(vec![1, 2, 3, 4, 5], 1..4).prop_shuffle(),
            second in proptest::sample::subsequence(vec![1, 2, 3, 4, 5], 1..4).prop_shuffle(),
            cancel in any::<bool>(),
        ) {
            let mut moving = partition(&replicas, &replicas);
            let placed = reassigned_to(&moving, &ids(&first));
            place(&mut moving, placed);
            prop_assert_eq!(target(&moving), ids(&first));
            if cancel {
                let mut back = cancelled(&moving).replicas;
                back.sort();
                prop_assert_eq!(back, ids(&replicas));
            }
            let placed = reassigned_to(&moving, &ids(&second));
            let state = reassigned_state(&moving, &placed, 1, 1, |_| true).unwrap();
            if let Some(state) = state {
                prop_assert!(!state.isr.is_empty());
                (moving.isr, moving.leader) = (state.isr, state.leader);
                prop_assert_eq!(state.leader_epoch, 1);
            }
            place(&mut moving, placed);
            prop_assert!(moving.isr.iter().all(|b| moving.replicas.contains(b)));
            // All are in sync at last.
            moving.isr = moving.replicas.clone();
            let Some(done) = finished(&moving) else {
                prop_assert!(!is_reassigning(&moving));
                return Ok(());
            };
            prop_assert_eq!(&done.replicas, &ids(&second));
            if let Some(state) = reassigned_state(&moving, &done, 1, 1, |_| true).unwrap() {
                prop_assert!(state.leader.is_some_and(|leader| done.replicas.contains(&leader)));
                prop_assert!(state.isr.iter().all(|b| done.replicas.contains(b)));
            }
        }
    }
}
