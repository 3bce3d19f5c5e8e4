//! Eligible leader replicas (KIP-966): replicas outside the ISR that still have all committed
//! records. Pure.
//!
//! While the ISR is smaller than `min.insync.replicas`, the high watermark does not advance:
//! nothing more is committed. So a replica that leaves the ISR then keeps having all committed
//! records for as long as that lasts. Such replicas may lead if the last in-sync replica is lost.
//!
//! The controller asks for a larger ISR than `min.insync.replicas`, since it cannot know that the
//! members that remain are running.
//!
//! This puts two duties on the leader. It commits nothing while the state names an eligible
//! replica, whatever its own view of `min.insync.replicas` is: it clears the list first. And every
//! write of a state, by the controller or the leader, takes its list from [`eligible_after`].

use ottla_common::types::BrokerId;

/// The smallest ISR with which records are committed: `min.insync.replicas`, but at most the number
/// of replicas.
pub(crate) fn effective_min_insync(min_insync_replicas: usize, replicas: usize) -> usize {
    min_insync_replicas.min(replicas)
}

/// The replicas that had all committed records before a change of the ISR. The caller must have
/// removed replicas whose logs were lost.
#[derive(Clone, Copy, Debug)]
pub struct InSyncAndEligible<'a> {
    pub isr: &'a [BrokerId],
    pub elr: &'a [BrokerId],
}

/// The eligible leader replicas after the ISR changes from `old.isr` to `isr`, in replica order.
///
/// Empty if the ISR is large enough for the high watermark to advance. Otherwise all replicas that
/// were in sync or eligible and are not in `isr`.
pub fn eligible_after(
    old: InSyncAndEligible<'_>,
    isr: &[BrokerId],
    min_insync_replicas: usize,
    replicas: &[BrokerId],
) -> Vec<BrokerId> {
    if isr.len() >= effective_min_insync(min_insync_replicas, replicas.len()) {
        return Vec::new();
    }
    let had_all = |broker: &BrokerId| old.isr.contains(broker) || old.elr.contains(broker);
    replicas.iter().copied().filter(|b| had_all(b) && !isr.contains(b)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(numbers: &[i32]) -> Vec<BrokerId> {
        numbers.iter().copied().map(BrokerId).collect()
    }

    fn after(old_isr: &[i32], old_elr: &[i32], new_isr: &[i32]) -> Vec<BrokerId> {
        let old = InSyncAndEligible { isr: &ids(old_isr), elr: &ids(old_elr) };
        eligible_after(old, &ids(new_isr), 2, &ids(&[1, 2, 3]))
    }

    #[test]
    fn a_replica_that_leaves_a_large_enough_isr_is_not_eligible() {
        assert_eq!(after(&[1, 2, 3], &[], &[1, 2]), ids(&[]));
    }

    #[test]
    fn a_replica_that_leaves_a_too_small_isr_is_eligible() {
        assert_eq!(after(&[1, 2], &[], &[1]), ids(&[2]));
        assert_eq!(after(&[3, 2, 1], &[], &[3]), ids(&[1, 2]));
        assert_eq!(after(&[1], &[2], &[]), ids(&[1, 2]));
    }

    #[test]
    fn no_replica_is_eligible_once_the_isr_is_large_enough() {
        assert_eq!(after(&[1], &[2], &[1, 3]), ids(&[]));
    }

    #[test]
    fn only_replicas_outside_the_isr_are_eligible() {
        assert_eq!(after(&[1, 9], &[2, 8], &[2]), ids(&[1]));
    }

    #[test]
    fn a_partition_never_needs_more_in_sync_than_it_has_replicas() {
        let old = InSyncAndEligible { isr: &ids(&[1]), elr: &[] };
        assert_eq!(eligible_after(old, &ids(&[1]), 2, &ids(&[1])), ids(&[]));
        assert_eq!(effective_min_insync(2, 1), 1);
    }
}
