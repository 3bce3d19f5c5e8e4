//! The memberships in the log, and the rules for changing them. Each change adds or removes at most
//! one voter, so that majorities of consecutive memberships overlap. A change is allowed only when
//! the previous one is committed and the leader has committed an entry of its own term.

use std::collections::VecDeque;

use ottla_common::coordination::codec::{decode_message, encode_message};
use ottla_common::types::MemberId;

use super::progress::{Progress, ProgressState};
use super::seeded_bugs::allows_early_changes;
use super::{ChangeRefused, MembershipChange, Raft, quorum};
use crate::limits::MEMBERS_MAX;
use crate::storage::membership::{MemberRole, Membership};
use crate::storage::wal_record::{Entry, EntryKind};

/// A learner may become a voter when it lacks at most this many committed entries: a leader sends
/// them faster than it can commit the change.
const CAUGHT_UP_ENTRIES: u64 = 1_000;

/// The memberships in the log, and the one before them.
#[derive(Debug)]
pub(crate) struct Memberships {
    /// Each with its index, ascending. Never empty.
    along: VecDeque<(u64, Membership)>,
}

impl Memberships {
    /// `base` applies from `index` on, until a membership in `entries` replaces it.
    pub(crate) fn new(index: u64, base: Membership, entries: &[Entry]) -> Self {
        let mut memberships = Self { along: VecDeque::from([(index, base)]) };
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Membership) {
            match decode_message(&entry.payload) {
                Ok(membership) => memberships.push(entry.index, membership),
                Err(error) => {
                    panic!("the membership of record {} of the log: {error}", entry.index)
                }
            }
        }
        memberships
    }

    /// The newest membership and its index.
    pub(crate) fn newest(&self) -> (u64, &Membership) {
        match self.along.back() {
            Some((index, membership)) => (*index, membership),
            None => unreachable!("there is always a membership"),
        }
    }

    /// The membership at an index.
    pub(crate) fn at(&self, index: u64) -> &Membership {
        let before = self.along.iter().rev().find(|(since, _)| *since <= index);
        match before.or_else(|| self.along.front()) {
            Some((_, membership)) => membership,
            None => unreachable!("there is always a membership"),
        }
    }

    /// Whether any of the memberships contains this member.
    pub(crate) fn hold(&self, id: MemberId) -> bool {
        self.along.iter().any(|(_, membership)| membership.members.contains_key(&id))
    }

    pub(crate) fn push(&mut self, index: u64, membership: Membership) {
        self.along.push_back((index, membership));
    }

    /// The log was truncated at `from`.
    pub(crate) fn truncate(&mut self, from: u64) {
        while self.along.len() > 1 && self.newest().0 >= from {
            self.along.pop_back();
        }
    }

    /// Drops memberships that are only needed for indexes before `index`.
    pub(crate) fn forget_before(&mut self, index: u64) {
        while self.along.get(1).is_some_and(|(since, _)| *since <= index) {
            self.along.pop_front();
        }
    }
}

impl Raft {
    /// Proposes a membership change, and returns the index of its entry. The new membership applies
    /// immediately, and is final once its entry is committed.
    pub fn propose_membership(
        &mut self,
        change: MembershipChange,
        time_ms: i64,
    ) -> Result<u64, ChangeRefused> {
        let Some(leading) = self.leading.as_ref().filter(|leading| leading.transfer.is_none())
        else {
            return Err(self.not_leader().into());
        };
        let (newest_index, newest) = self.memberships.newest();
        // Only a build with the feature `seeded-bugs` can skip these two checks.
        if !allows_early_changes() {
            if self.log.commit() < leading.first_index {
                return Err(ChangeRefused::LeaderIsNew);
            }
            if newest_index > self.log.commit() {
                return Err(ChangeRefused::Pending);
            }
        }
        let promoted = match change {
            MembershipChange::Promote { id } => Some(id),
            _ => None,
        };
        let next = changed(newest, change)?;
        if promoted.is_some_and(|id| !self.health(id).is_ready_to_vote()) {
            return Err(ChangeRefused::NotCaughtUp);
        }
        // Without a live majority of the remaining voters, nothing could be committed any more.
        let fewer = newest.voters().any(|id| !next.is_voter(id));
        if fewer && !quorum::has_majority(&next, |id| self.health(id).decides()) {
            return Err(ChangeRefused::WouldStop);
        }
        Ok(self.append_membership(next, time_ms))
    }

    /// Whether a learner has almost all committed entries.
    pub(super) fn is_caught_up(&self, progress: &Progress) -> bool {
        let replicating = matches!(progress.state, ProgressState::Replicate { .. });
        replicating && progress.matched.saturating_add(CAUGHT_UP_ENTRIES) >= self.log.commit()
    }

    /// On the leader: appends a membership, which applies immediately.
    pub(super) fn append_membership(&mut self, membership: Membership, time_ms: i64) -> u64 {
        let payload = encode_message(&membership);
        let payload = payload.unwrap_or_else(|error| unreachable!("encode a membership: {error}"));
        let index = self.append_own(EntryKind::Membership, payload.into(), time_ms);
        self.memberships.push(index, membership);
        self.members_changed();
        // The new voters may already have a majority for entries that the old ones had not.
        self.advance_commit();
        index
    }

    /// On the leader: tracks the members of the newest membership, and marks the others as leaving.
    pub(super) fn members_changed(&mut self) {
        let (own_id, now_ms) = (self.config.member_id, self.now_ms);
        let next = self.log.last_index() + 1;
        let Some(leading) = &mut self.leading else { return };
        let members = &self.memberships.newest().1.members;
        for id in members.keys().filter(|id| **id != own_id) {
            let progress = leading.progress.entry(*id);
            progress.or_insert_with(|| Progress::new(next, now_ms)).leaving = false;
        }
        for (id, progress) in &mut leading.progress {
            progress.leaving = !members.contains_key(id);
        }
    }

    /// On the leader: handles a committed membership. Removed members are dropped after they were
    /// informed. A leader that is no longer a voter steps down.
    pub(super) fn membership_committed(&mut self) {
        let (index, membership) = self.memberships.newest();
        if index > self.log.commit() {
            return;
        }
        let stays = membership.is_voter(self.config.member_id);
        // Sends the commit index while the removed members are still tracked.
        self.send_appends();
        if let Some(leading) = &mut self.leading {
            leading.progress.retain(|_, progress| !progress.leaving);
        }
        if !stays && self.leading.is_some() {
            self.hand_over_and_go();
        }
    }
}

/// Returns the membership after a change, if the change is valid.
fn changed(membership: &Membership, change: MembershipChange) -> Result<Membership, ChangeRefused> {
    let mut next = membership.clone();
    let count = next.members.len();
    match change {
        MembershipChange::Add { id, mut member } => {
            if next.members.contains_key(&id) {
                return Err(ChangeRefused::AlreadyMember);
            }
            if count >= MEMBERS_MAX {
                return Err(ChangeRefused::TooMany);
            }
            // Every new member starts as a learner. `rejoining` marks one that becomes a voter
            // once it has caught up.
            member.rejoining = member.role == MemberRole::Voter;
            member.role = MemberRole::Learner;
            next.members.insert(id, member);
        }
        MembershipChange::Promote { id } => {
            let member = next.members.get_mut(&id).ok_or(ChangeRefused::NotMember)?;
            (member.role, member.rejoining) = (MemberRole::Voter, false);
        }
        MembershipChange::Demote { id, rejoining } => {
            let member = next.members.get_mut(&id).ok_or(ChangeRefused::NotMember)?;
            (member.role, member.rejoining) = (MemberRole::Learner, rejoining);
        }
        MembershipChange::Remove { id } => {
            next.members.remove(&id).ok_or(ChangeRefused::NotMember)?;
        }
        MembershipChange::Readdress { id, member: other } => {
            let member = next.members.get_mut(&id).ok_or(ChangeRefused::NotMember)?;
            member.peer_address = other.peer_address;
            member.client_address = other.client_address;
            member.election_address = other.election_address;
        }
    }
    if next == *membership {
        return Err(ChangeRefused::NothingToDo);
    }
    if next.voters().next().is_none() {
        return Err(ChangeRefused::LastVoter);
    }
    Ok(next)
}

/// Decodes the membership in an entry; `None` if it is invalid.
pub(crate) fn membership_of(entry: &Entry) -> Option<Membership> {
    let membership = decode_message::<Membership>(&entry.payload).ok()?;
    is_sound(&membership).then_some(membership)
}

/// Whether a received membership is valid.
pub(crate) fn is_sound(membership: &Membership) -> bool {
    let count = membership.members.len();
    count <= MEMBERS_MAX && membership.voters().next().is_some()
}

/// All members except one.
pub(crate) fn others(membership: &Membership, but: MemberId) -> Vec<MemberId> {
    membership.members.keys().copied().filter(|id| *id != but).collect()
}
