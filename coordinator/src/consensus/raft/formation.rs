//! Members with empty data folders. Either the ensemble is new, or the member has lost its disk,
//! and with it its votes and acknowledgements. In that case it must not vote. So it sends greetings
//! to the others: if no voter has ever taken part in an ensemble, this one is new. Otherwise the
//! member replicates the log, but votes only after a committed membership has made it a learner.
//! Then it can be promoted to a voter again.
//!
//! A majority of blank voters is not enough to begin. In an ensemble of three, one member that was
//! never started and one that has lost its disk would be a majority, and would discard what the
//! third had committed together with the lost disk. So a new ensemble begins when all its voters
//! have been seen for the first time; from then on a majority suffices. As long as fewer than a
//! majority have lost their disks, everything committed is held by a member that lost nothing, and
//! that member reports that it takes part.
//!
//! Greetings also tell a member that was away for a long time who the members are now.
//!
//! A member is *blank* if it has no term and no log. Its *standing* is `Fresh` until it knows which
//! case applies, then `Voter` (may vote) or `Amnesiac` (has lost its data).

use std::collections::BTreeSet;

use ottla_common::types::MemberId;

use super::membership::others;
use super::{MessageKind, Raft, Standing};
use crate::limits::MEMBERS_MAX;

/// What a member has learnt from greetings.
#[derive(Debug)]
pub(crate) struct Formation {
    /// Members that reported, since this one started, that they have neither a term nor a log. If
    /// that is true of all voters, the ensemble is new. If these members begin an ensemble later,
    /// that does not mean that this member has lost data.
    blank: BTreeSet<MemberId>,
    greet_due_ms: u64,
    /// Members that other members have named.
    introduced: BTreeSet<MemberId>,
    /// On a member that has lost its data: the leader's last index when the member first heard from
    /// a leader. Memberships up to there describe the member before the loss.
    horizon: Option<u64>,
}

impl Formation {
    pub(crate) fn new(now_ms: u64) -> Self {
        Self {
            blank: BTreeSet::new(),
            greet_due_ms: now_ms,
            introduced: BTreeSet::new(),
            horizon: None,
        }
    }

    pub(crate) fn was_introduced(&self, id: MemberId) -> bool {
        self.introduced.contains(&id)
    }
}

impl Raft {
    /// Determines the initial standing. `used` says whether the disk held any data.
    pub(super) fn take_standing(&mut self, used: bool) {
        if self.hard.standing != Standing::Fresh {
            return;
        }
        if used {
            self.hard.standing = Standing::Amnesiac;
        } else if self.is_lone_voter() {
            self.hard.standing = Standing::Voter;
        }
    }

    pub(super) fn tick_formation(&mut self) {
        let is_due = self.now_ms >= self.formation.greet_due_ms;
        if self.hard.standing == Standing::Fresh && is_due {
            self.greet();
        }
    }

    /// The voters that a new ensemble is still waiting for before it can begin. Empty if this
    /// member does not belong to a new ensemble.
    pub(crate) fn awaited(&self) -> Vec<MemberId> {
        if self.hard.standing != Standing::Fresh {
            return Vec::new();
        }
        let is_awaited = |id: &MemberId| !self.is_known_blank(*id);
        self.membership().voters().filter(is_awaited).collect()
    }

    fn is_known_blank(&self, id: MemberId) -> bool {
        match id == self.config.member_id {
            true => self.is_blank(),
            false => self.formation.blank.contains(&id),
        }
    }

    pub(super) fn greet(&mut self) {
        self.formation.greet_due_ms = self.now_ms + self.config.heartbeat_interval_ms;
        let (standing, blank) = (self.hard.standing, self.is_blank());
        for id in others(self.membership(), self.config.member_id) {
            self.send(id, MessageKind::Greeting { standing, blank });
        }
    }

    /// Whether this member has no term and no log: it has never taken part in an ensemble, or has
    /// lost its data.
    fn is_blank(&self) -> bool {
        self.hard.term == 0 && self.log.last_index() == 0
    }

    pub(super) fn greeted(&mut self, from: MemberId, standing: Standing, blank: bool) {
        let members = self.membership().members.keys().copied().collect();
        let own = (self.hard.standing, self.is_blank());
        let kind = MessageKind::GreetingResponse { standing: own.0, blank: own.1, members };
        self.send(from, kind);
        if self.knows(from) {
            self.learnt(from, standing, blank);
        }
    }

    pub(super) fn greeting_answered(
        &mut self,
        from: MemberId,
        standing: Standing,
        blank: bool,
        members: &[MemberId],
    ) {
        if members.len() <= MEMBERS_MAX && self.formation.introduced.len() <= MEMBERS_MAX {
            self.formation.introduced.extend(members);
        }
        self.learnt(from, standing, blank);
    }

    /// Handles the state that another member reported in a greeting or in the response to one.
    fn learnt(&mut self, from: MemberId, standing: Standing, blank: bool) {
        if self.hard.standing == Standing::Voter {
            return;
        }
        if blank {
            self.formation.blank.insert(from);
        }
        let all_are_blank = self.membership().voters().all(|id| self.is_known_blank(id));
        if self.is_blank() && all_are_blank {
            self.hard.standing = Standing::Voter;
            self.reset_election_timer();
        } else if standing != Standing::Fresh {
            self.resolve_standing(from);
        }
    }

    /// Handles a sign that `from` takes part in an ensemble.
    pub(super) fn resolve_standing(&mut self, from: MemberId) {
        // A member that was blank may have begun the ensemble since, which says nothing about this
        // member's data. A leader, or a vote request from a member that was not blank, shows that
        // the ensemble already exists.
        let has_begun = !self.formation.blank.contains(&from) || self.leader_id == Some(from);
        if self.hard.standing == Standing::Fresh && has_begun {
            self.hard.standing = Standing::Amnesiac;
        }
    }

    /// Sets `horizon` from the first heartbeat after a loss of data.
    pub(super) fn see_horizon(&mut self, last_index: u64) {
        if self.hard.standing == Standing::Amnesiac {
            self.formation.horizon.get_or_insert(last_index);
        }
    }

    /// Adopts the ensemble's ID from the membership at `index`, which is committed and durable
    /// here.
    pub(super) fn membership_is_certain(&mut self, index: u64) {
        self.hard.cluster_id = self.hard.cluster_id.or(self.memberships.at(index).cluster_id);
    }

    /// Lets a member that has lost its data vote again, once a membership is committed that was
    /// made after its return and in which it is no voter: no majority relies on its lost promises
    /// any more. That happens before its promotion, so that no membership in force has a voter that
    /// may not vote.
    pub(super) fn regain_standing(&mut self) {
        let settled = self.log.settled();
        let since = self.formation.horizon.is_some_and(|horizon| settled >= horizon);
        let is_voter = self.memberships.at(settled).is_voter(self.config.member_id);
        if self.hard.standing == Standing::Amnesiac && since && !is_voter {
            self.hard.standing = Standing::Voter;
            self.reset_election_timer();
        }
    }
}
