//! On the leader: demotes voters that have lost their data to learners, and promotes learners that
//! are to become voters once they have caught up.
//!
//! A member that has lost its data (`Standing::Amnesiac`) has forgotten its votes and
//! acknowledgements, so its vote could undo a decision that relied on them. It reports
//! `Standing::Voter` again once its demotion is committed, and can then be promoted.
//!
//! A member's standing is its own report of whether it can safely vote. Its role in the membership
//! decides whether its vote counts, so a learner can have `Standing::Voter`.

use ottla_common::types::MemberId;

use super::{Member, MemberRole, Membership, MembershipChange, Raft, Standing, quorum};

/// What a leader knows about a member.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MemberHealth {
    /// Whether it answers heartbeats.
    pub alive: bool,
    /// What it last reported; `None` if it has not answered yet.
    pub standing: Option<Standing>,
    /// Whether it has almost the whole log.
    pub caught_up: bool,
}

impl MemberHealth {
    /// Whether it could help to form a majority, whatever its current role.
    pub(crate) fn decides(&self) -> bool {
        self.alive && self.standing == Some(Standing::Voter)
    }

    /// Whether it can become a voter without delaying commits.
    pub(crate) fn is_ready_to_vote(&self) -> bool {
        self.decides() && self.caught_up
    }
}

/// The next membership change, if one is due. Only learners marked `rejoining` are promoted: those
/// that lost their data or are being added as voters.
pub(crate) fn next_change(
    membership: &Membership,
    health: impl Fn(MemberId) -> MemberHealth,
) -> Option<MembershipChange> {
    let change = |(id, member): (&MemberId, &Member)| {
        let (id, it) = (*id, health(*id));
        match member.role {
            MemberRole::Voter if it.standing == Some(Standing::Amnesiac) => {
                Some(MembershipChange::Demote { id, rejoining: true })
            }
            MemberRole::Learner if member.rejoining && it.is_ready_to_vote() => {
                Some(MembershipChange::Promote { id })
            }
            _ => None,
        }
    };
    let is_safe = |change: &MembershipChange| match change {
        // The other voters must be able to commit the change. A membership takes effect when it is
        // appended, so they need a majority of the new set of voters, not of the old one.
        MembershipChange::Demote { id, .. } => {
            let mut rest = membership.clone();
            rest.members.remove(id);
            quorum::has_majority(&rest, |id| health(id).decides())
        }
        _ => true,
    };
    membership.members.iter().filter_map(change).find(is_safe)
}

impl Raft {
    /// On the leader: what it knows about a member, which may be itself.
    pub(super) fn health(&self, id: MemberId) -> MemberHealth {
        if id == self.config.member_id {
            return MemberHealth {
                alive: true,
                standing: Some(self.hard.standing),
                caught_up: true,
            };
        }
        let progress = self.leading.as_ref().and_then(|leading| leading.progress.get(&id));
        progress.map_or_else(MemberHealth::default, |progress| MemberHealth {
            alive: progress.is_alive(self.now_ms, self.config.election_timeout_ms),
            standing: progress.standing,
            caught_up: self.is_caught_up(progress),
        })
    }

    /// Proposes the next change that is due, unless another change or a transfer is in progress.
    /// The leader calls it at every tick.
    pub(super) fn readmit(&mut self) {
        let busy = self.leading.as_ref().is_none_or(|leading| leading.transfer.is_some());
        // One change at a time: the newest membership must be committed first.
        if busy || self.memberships.newest().0 > self.log.commit() {
            return;
        }
        if let Some(change) = next_change(self.membership(), |id| self.health(id)) {
            let time_ms = self.log.last_time_ms().unwrap_or_default();
            // Refused only while the leader is new. The next tick tries again.
            let _ = self.propose_membership(change, time_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alive(standing: Standing) -> MemberHealth {
        MemberHealth { alive: true, standing: Some(standing), caught_up: true }
    }

    #[test]
    fn a_voter_that_forgot_is_demoted_if_the_others_can_do_without_it() {
        let membership = Membership::of_voters((1..=3).map(MemberId));
        let health = |id: MemberId| match id.0 {
            3 => alive(Standing::Amnesiac),
            _ => alive(Standing::Voter),
        };
        let demote = MembershipChange::Demote { id: MemberId(3), rejoining: true };
        assert_eq!(next_change(&membership, health), Some(demote));
        let one_is_away =
            |id: MemberId| if id.0 == 2 { MemberHealth::default() } else { health(id) };
        assert_eq!(next_change(&membership, one_is_away), None);
        assert_eq!(next_change(&membership, |_| alive(Standing::Voter)), None);
    }

    #[test]
    fn a_learner_that_rejoins_is_promoted_when_it_has_caught_up() {
        let mut membership = Membership::of_voters((1..=3).map(MemberId));
        let member = membership.members.entry(MemberId(3)).or_default();
        member.role = MemberRole::Learner;
        assert_eq!(next_change(&membership, |_| alive(Standing::Voter)), None, "an observer");
        membership.members.entry(MemberId(3)).or_default().rejoining = true;
        let promote = MembershipChange::Promote { id: MemberId(3) };
        assert_eq!(next_change(&membership, |_| alive(Standing::Voter)), Some(promote));
        let behind = |_| MemberHealth { caught_up: false, ..alive(Standing::Voter) };
        assert_eq!(next_change(&membership, behind), None);
    }
}
