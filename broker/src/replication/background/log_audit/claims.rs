//! Adds this broker to the replicas of a partition that has moved here after the backup from which
//! the tree was restored. Its log may be the only one.
//!
//! A claim proves nothing about the log. It leaves the partition without a leader, so that the
//! controller compares all replicas' logs, and it is a reassignment, which removes a replica only
//! once the others are in sync.

use ottla_common::cluster_tree::{PartitionAssignment, PartitionState, TopicAssignment};
use ottla_common::coordination::protocol::Op;
use ottla_common::types::BrokerId;
use ottla_metadata::image::{PartitionImage, TopicImage};

use super::corrections::EPOCH_LEAP;

/// How many partitions of a topic one write claims. The next image causes the next write.
pub(super) const CLAIMS_MAX: usize = 200;

/// A log that the start has found, of a partition that the tree does not assign to this broker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    pub partition: i32,
    /// The latest one in the log.
    pub leader_epoch: i32,
}

impl Claim {
    /// Whether the log may be newer than the state. An ordinary leftover is older, since the
    /// removal of its replica has raised the leader epoch.
    pub(super) fn is_due(self, state: &PartitionImage, is_restored: bool) -> bool {
        let lead = self.leader_epoch.saturating_sub(state.leader_epoch);
        // Another replica has raised the epoch beyond its own log, which is no newer than this one.
        let is_before_leap = (-EPOCH_LEAP..=-EPOCH_LEAP / 2).contains(&lead);
        let has_no_members = state.isr.is_empty() && state.elr.is_empty();
        lead > 0
            || (lead == 0 && state.leader.is_none())
            || (is_restored && (lead == 0 || is_before_leap || has_no_members))
    }
}

/// The write of some claims. It fails if the topic or one of the partitions has changed.
pub(super) fn ops(topic: &TopicImage, claims: &[Claim], broker_id: BrokerId) -> Vec<Op> {
    let path = TopicAssignment::path(&topic.name);
    let mut ops = vec![Op::Check { path: path.clone(), version: None, czxid: Some(topic.czxid) }];
    let mut placed = Vec::new();
    for claim in claims {
        let Some(state) = topic.partition(claim.partition) else { continue };
        placed.push((claim.partition, assignment(state, broker_id)));
        let leaped = claim.leader_epoch.saturating_add(EPOCH_LEAP);
        let claimed = PartitionState {
            leader: None,
            leader_epoch: leaped.max(state.leader_epoch + i32::from(state.leader.is_some())),
            isr: state.isr.iter().copied().chain([broker_id]).collect(),
            controller_epoch: state.controller_epoch,
            elr: state.elr.clone(),
            unclean_epoch: state.unclean_epoch,
        };
        ops.push(Op::SetData {
            path: PartitionState::path(&topic.name, claim.partition),
            data: claimed.encode(),
            version: Some(state.state_version),
        });
    }
    let data = topic.assignment_with(&placed).encode();
    ops.push(Op::SetData { path, data, version: Some(topic.node_version) });
    ops
}

/// The broker takes the place of a replica, preferably one that has lost its log. If claims have
/// taken all places, it stays only until the others are in sync.
fn assignment(state: &PartitionImage, broker_id: BrokerId) -> PartitionAssignment {
    let PartitionImage { mut replicas, mut adding, mut removing, isr, elr, .. } = state.clone();
    if replicas.contains(&broker_id) {
        return PartitionAssignment { replicas, adding, removing };
    }
    let places = replicas.iter_mut().filter(|id| !adding.contains(id) && !removing.contains(id));
    let leaving = match places.min_by_key(|id| isr.contains(id) || elr.contains(id)) {
        Some(place) => std::mem::replace(place, broker_id),
        None => broker_id,
    };
    adding.extend((leaving != broker_id).then_some(broker_id));
    removing.push(leaving);
    replicas.push(leaving);
    PartitionAssignment { replicas, adding, removing }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(replicas: &[i32], isr: &[i32], leader_epoch: i32) -> PartitionImage {
        let ids = |numbers: &[i32]| Vec::from_iter(numbers.iter().copied().map(BrokerId));
        let leader = isr.first().copied().map(BrokerId);
        PartitionImage {
            replicas: ids(replicas),
            isr: ids(isr),
            leader,
            leader_epoch,
            ..Default::default()
        }
    }

    #[test]
    fn only_a_log_that_may_be_newer_than_the_tree_is_claimed() {
        let claim = Claim { partition: 0, leader_epoch: 7 };
        let is_due = |isr: &[i32], epoch| {
            [false, true].map(|is_restored| claim.is_due(&state(&[1], isr, epoch), is_restored))
        };
        assert_eq!(is_due(&[1], 8), [false, false], "a leftover");
        assert_eq!(is_due(&[1], 6), [true, true]);
        assert_eq!(is_due(&[], 7), [true, true]);
        assert_eq!(is_due(&[], 8), [false, true], "no other log is left");
        assert_eq!(is_due(&[1], 6 + EPOCH_LEAP + 1), [false, true], "an older log leads");
        assert_eq!(is_due(&[1], 7 + EPOCH_LEAP + 1), [false, false], "an equal one leads");
    }

    #[test]
    fn a_claim_keeps_the_replication_factor_and_every_replica() {
        let mut claimed = state(&[1, 2], &[1], 0);
        let mut claim = |id| {
            let PartitionAssignment { replicas, adding, removing } =
                assignment(&claimed, BrokerId(id));
            claimed = PartitionImage { replicas, adding, removing, ..claimed.clone() };
            let numbers = |ids: &[BrokerId]| Vec::from_iter(ids.iter().map(|id| id.0));
            (numbers(&claimed.replicas), numbers(&claimed.removing))
        };
        assert_eq!(claim(3), (vec![1, 3, 2], vec![2]));
        assert_eq!(claim(4), (vec![4, 3, 2, 1], vec![2, 1]));
        assert_eq!(claim(5), (vec![4, 3, 2, 1, 5], vec![2, 1, 5]));
    }
}
