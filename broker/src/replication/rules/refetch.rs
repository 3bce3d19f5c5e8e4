//! Decides whether a replica cuts a log that lacks records when it gets a partition's state. Pure;
//! the image applier and the simulator both call it.
//!
//! A start cuts such a log if another replica is known to be whole (see `resignation`). Otherwise
//! the log stays as it is until an election has compared it with the others. A member of the ISR or
//! the ELR is never cut: it would look whole, and could be elected without committed records.

use ottla_common::types::BrokerId;
use ottla_metadata::image::PartitionImage;
use ottla_storage::formats::checkpoints::OffsetRange;

/// A replica before it takes the state.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaLosses<'a> {
    pub broker_id: BrokerId,
    /// -1 until the replica has taken a state.
    pub leader_epoch: i32,
    /// Whether it leads, or follows a leader.
    pub has_leader: bool,
    /// In order. An empty range stands for a loss that is only suspected.
    pub missing: &'a [OffsetRange],
    pub log_end_offset: i64,
    pub is_compacted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refetch {
    /// The log stays as it is.
    Nothing,
    /// The log is cut at its first missing range, and then lacks nothing.
    FromFirstLoss,
    /// The log is emptied. It is compacted, and the leader may have dropped the tombstones of keys
    /// before the loss.
    Everything,
}

/// Whether the replica has lost an election and is still in the ELR, because the controller did not
/// get its report. It leaves the ELR, and the state that shows this has its log cut. Until then it
/// follows no leader, which would take it into the ISR with its losses.
pub fn must_leave_elr(replica: &ReplicaLosses<'_>, state: &PartitionImage) -> bool {
    has_lost_election(replica, state) && state.elr.contains(&replica.broker_id)
}

pub fn refetch(replica: &ReplicaLosses<'_>, state: &PartitionImage) -> Refetch {
    let ReplicaLosses { broker_id, leader_epoch, missing, log_end_offset, .. } = *replica;
    if !is_undecided(replica) || must_leave_elr(replica, state) {
        return Refetch::Nothing;
    }
    if has_lost_election(replica, state) {
        let has_gaps = missing.iter().any(|range| range.first < range.next);
        let must_be_emptied = has_gaps && replica.is_compacted;
        return if must_be_emptied { Refetch::Everything } else { Refetch::FromFirstLoss };
    }
    // No replica has more than the winner, so a cut at its end only drops the suspicion.
    let has_won_election = state.leader == Some(broker_id) && leader_epoch < state.leader_epoch;
    if has_won_election && missing.iter().all(|range| range.first >= log_end_offset) {
        Refetch::FromFirstLoss
    } else {
        Refetch::Nothing
    }
}

/// Whether the replica has losses about which a state may decide. The first state after a start is
/// no election's result: the start has seen it.
fn is_undecided(replica: &ReplicaLosses<'_>) -> bool {
    !replica.missing.is_empty() && replica.leader_epoch >= 0
}

fn has_lost_election(replica: &ReplicaLosses<'_>, state: &PartitionImage) -> bool {
    is_undecided(replica)
        && !replica.has_leader
        && state.leader.is_some()
        && !state.isr.contains(&replica.broker_id)
}

#[cfg(test)]
mod tests {
    use super::Refetch::{Everything, FromFirstLoss, Nothing};
    use super::*;

    const GAP: OffsetRange = OffsetRange { first: 10, next: 20 };
    const DOUBT_INSIDE: OffsetRange = OffsetRange { first: 50, next: 50 };
    const DOUBT_AT_END: OffsetRange = OffsetRange { first: 100, next: 100 };

    /// Broker 1 has waited for an election since leader epoch 4.
    fn waiting(missing: &[OffsetRange]) -> ReplicaLosses<'_> {
        ReplicaLosses {
            broker_id: BrokerId(1),
            leader_epoch: 4,
            has_leader: false,
            missing,
            log_end_offset: 100,
            is_compacted: false,
        }
    }

    fn state(leader: Option<i32>, leader_epoch: i32, isr: &[i32]) -> PartitionImage {
        let isr = isr.iter().copied().map(BrokerId).collect();
        PartitionImage { leader: leader.map(BrokerId), leader_epoch, isr, ..Default::default() }
    }

    #[test]
    fn a_log_is_cut_only_when_an_election_has_decided_about_its_losses() {
        let (lost, won) = (state(Some(2), 5, &[2]), state(Some(1), 5, &[1]));
        let started = |missing| ReplicaLosses { leader_epoch: -1, ..waiting(missing) };
        let with_leader = |missing| ReplicaLosses { has_leader: true, ..waiting(missing) };
        let compacted = |missing| ReplicaLosses { is_compacted: true, ..waiting(missing) };
        let cases = [
            ("a whole log loses", waiting(&[]), &lost, Nothing),
            ("a whole log wins", waiting(&[]), &won, Nothing),
            ("a whole compacted log loses", compacted(&[]), &lost, Nothing),
            ("the first state names another", started(&[GAP]), &lost, Nothing),
            ("the first state names it", started(&[DOUBT_AT_END]), &won, Nothing),
            ("there is no leader yet", waiting(&[GAP]), &state(None, 5, &[]), Nothing),
            ("it loses", waiting(&[GAP]), &lost, FromFirstLoss),
            ("it loses, compacted", compacted(&[GAP]), &lost, Everything),
            ("it loses with a suspicion", waiting(&[DOUBT_AT_END]), &lost, FromFirstLoss),
            ("it loses with one, compacted", compacted(&[DOUBT_AT_END]), &lost, FromFirstLoss),
            ("it stays in the ISR", waiting(&[GAP]), &state(Some(2), 5, &[2, 1]), Nothing),
            ("it had a leader", with_leader(&[GAP]), &lost, Nothing),
            ("it wins", waiting(&[GAP]), &won, Nothing),
            ("it wins, compacted", compacted(&[GAP]), &won, Nothing),
            ("it wins with a suspicion", waiting(&[DOUBT_AT_END]), &won, FromFirstLoss),
            ("it wins with one, compacted", compacted(&[DOUBT_AT_END]), &won, FromFirstLoss),
            ("it takes over with one", with_leader(&[DOUBT_AT_END]), &won, FromFirstLoss),
            ("it wins with one and a gap", waiting(&[GAP, DOUBT_AT_END]), &won, Nothing),
            ("it wins with one before its end", waiting(&[DOUBT_INSIDE]), &won, Nothing),
            ("its epoch continues", waiting(&[DOUBT_AT_END]), &state(Some(1), 4, &[1]), Nothing),
        ];
        for (case, replica, state, expected) in cases {
            assert_eq!(refetch(&replica, state), expected, "{case}");
            assert!(!must_leave_elr(&replica, state), "{case}");
        }
    }

    #[test]
    fn an_eligible_replica_leaves_the_elr_before_its_log_is_cut() {
        let with_elr = |id, state| PartitionImage { elr: vec![BrokerId(id)], ..state };
        let eligible = with_elr(1, state(Some(2), 5, &[2]));
        let leaderless = with_elr(1, state(None, 5, &[2]));
        let left = with_elr(3, state(Some(2), 5, &[2]));
        let with_leader = ReplicaLosses { has_leader: true, ..waiting(&[GAP]) };
        let compacted = ReplicaLosses { is_compacted: true, ..waiting(&[GAP]) };
        let not_following = ReplicaLosses { leader_epoch: 5, ..waiting(&[GAP]) };
        let cases = [
            ("it loses", waiting(&[GAP]), &eligible, true, Nothing),
            ("it loses, compacted", compacted, &eligible, true, Nothing),
            ("it loses with a suspicion", waiting(&[DOUBT_AT_END]), &eligible, true, Nothing),
            ("it has not left yet", not_following, &eligible, true, Nothing),
            ("it has left", not_following, &left, false, FromFirstLoss),
            ("a whole log loses", waiting(&[]), &eligible, false, Nothing),
            ("there is no leader yet", waiting(&[GAP]), &leaderless, false, Nothing),
            ("it had a leader", with_leader, &eligible, false, Nothing),
        ];
        for (case, replica, state, leaves, expected) in cases {
            assert_eq!(must_leave_elr(&replica, state), leaves, "{case}");
            assert_eq!(refetch(&replica, state), expected, "{case}");
        }
    }
}
