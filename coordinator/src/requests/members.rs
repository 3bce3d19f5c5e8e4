//! Changes the ensemble's members, one at a time, for administrators and ZooKeeper's `reconfig`.

use std::time::Duration;

use ottla_common::coordination::protocol::CoordinationError;

use super::Service;
use super::reconfig::{CONFIG, addresses, read_config, refused};
use crate::consensus::load::zxid_of;
use crate::consensus::messages::OrderRefused;
use crate::consensus::raft::{ChangeRefused, MemberRole, Membership, MembershipChange};
use crate::limits::MEMBERSHIP_TIMEOUT_MS;

impl Service {
    /// Changes one member. Returns when the change is committed and applied here. Fails if there is
    /// nothing to change.
    pub(super) async fn change_member(
        &self,
        change: MembershipChange,
    ) -> Result<(), CoordinationError> {
        let is_changed = self.have_member(change).await?;
        is_changed.then_some(()).ok_or_else(|| refused(&ChangeRefused::NothingToDo.to_string()))
    }

    /// Like [`Self::change_member`], but succeeds if there is nothing to change. Returns whether
    /// there was.
    pub(super) async fn have_member(
        &self,
        change: MembershipChange,
    ) -> Result<bool, CoordinationError> {
        // Read before the request, so that `until_made` notices any election from here on.
        let term = self.term();
        match self.ensemble.change_members(change.clone()).await {
            Ok(index) => self.until_made(&change, term, index).await.map(|()| true),
            Err(OrderRefused::Change(ChangeRefused::NothingToDo)) => Ok(false),
            Err(error) => {
                tracing::info!(%error, "cannot change the ensemble's members");
                Err(not_changed(&error))
            }
        }
    }

    fn term(&self) -> u64 {
        self.ensemble.leadership().borrow().term
    }

    /// Waits until this member has applied the change at `index`, which the leader of `term`
    /// appended. If the term has changed, another entry may have taken its place, so the members
    /// themselves are checked.
    pub(crate) async fn until_made(
        &self,
        change: &MembershipChange,
        term: u64,
        index: u64,
    ) -> Result<(), CoordinationError> {
        let mut applied = self.live.progress();
        let reached = applied.wait_for(|zxid| *zxid >= zxid_of(index));
        let timeout = Duration::from_millis(MEMBERSHIP_TIMEOUT_MS);
        match tokio::time::timeout(timeout, reached).await {
            Ok(Ok(_)) if self.term() == term || self.shows(change) => Ok(()),
            _ => Err(CoordinationError::Unavailable),
        }
    }

    /// Whether the applied state already reflects a change.
    fn shows(&self, change: &MembershipChange) -> bool {
        let view = self.live.view();
        let config = view.tree().node(CONFIG);
        config.is_some_and(|config| {
            let (members, _) = read_config(&String::from_utf8_lossy(config.data()));
            is_made(change, &members)
        })
    }
}

/// Whether these members already reflect a change.
fn is_made(change: &MembershipChange, membership: &Membership) -> bool {
    let found = |id| membership.members.get(id);
    let has_role = |id, role| found(id).is_some_and(|member| member.role == role);
    match change {
        MembershipChange::Add { id, member } | MembershipChange::Readdress { id, member } => {
            found(id).is_some_and(|found| addresses(found)[0] == addresses(member)[0])
        }
        MembershipChange::Promote { id } => has_role(id, MemberRole::Voter),
        // A member that will vote again is listed as a voter.
        MembershipChange::Demote { id, rejoining: true } => has_role(id, MemberRole::Voter),
        MembershipChange::Demote { id, rejoining: false } => has_role(id, MemberRole::Learner),
        MembershipChange::Remove { id } => found(id).is_none(),
    }
}

/// The error for a client whose change was refused.
pub(super) fn not_changed(error: &OrderRefused) -> CoordinationError {
    match error {
        OrderRefused::Change(ChangeRefused::Pending | ChangeRefused::LeaderIsNew) => {
            CoordinationError::ReconfigInProgress
        }
        OrderRefused::Change(ChangeRefused::WouldStop | ChangeRefused::NotCaughtUp) => {
            CoordinationError::NewConfigNoQuorum
        }
        OrderRefused::Change(ChangeRefused::NotLeader(_)) | OrderRefused::Unavailable => {
            CoordinationError::Unavailable
        }
        error => refused(&error.to_string()),
    }
}
