//! The checks of a member's epoch before offsets are committed or fetched.

use ottla_protocol::error_code::ErrorCode;

use super::progress::Progress;
use super::roster::{GroupMember, Roster};

/// The first version of OffsetCommit that members with epochs may use.
pub(crate) const MEMBER_EPOCH_VERSION: i16 = 9;

/// The sender of an OffsetCommit.
#[derive(Clone, Copy, Debug)]
pub struct Committer<'a> {
    /// Empty if the client is not a member.
    pub member_id: &'a str,
    /// Negative if the client is not a member.
    pub member_epoch: i32,
    pub api_version: i16,
}

/// The partitions that a client may commit offsets of.
#[derive(Debug)]
pub enum Committable<'a, K> {
    All,
    /// The member has sent this older epoch: only partitions that it has held since then or longer.
    Since(&'a Progress<K>, i32),
}

impl<K: Ord + Clone> Committable<'_, K> {
    /// Whether an offset of this partition may be committed. `key` is `None` for a topic that is
    /// never assigned.
    ///
    /// # Errors
    /// STALE_MEMBER_EPOCH: another member may have got the partition since.
    pub fn check(&self, key: Option<&K>, partition: i32) -> Result<(), ErrorCode> {
        let Self::Since(progress, epoch) = self else { return Ok(()) };
        match key.and_then(|key| progress.held_since(key, partition)) {
            Some(since) if since <= *epoch => Ok(()),
            _ => Err(ErrorCode::StaleMemberEpoch),
        }
    }
}

impl<M: GroupMember> Roster<M> {
    /// Checks whether a client may commit offsets, and of which partitions.
    pub(crate) fn check_commit(
        &self,
        committer: &Committer<'_>,
    ) -> Result<Committable<'_, M::Key>, ErrorCode> {
        // Clients that are not members, such as admin tools, may set the offsets of an empty group.
        if committer.member_epoch < 0 && self.is_empty() {
            return Ok(Committable::All);
        }
        let member = self.get(committer.member_id).ok_or(ErrorCode::UnknownMemberId)?.progress();
        if committer.api_version < MEMBER_EPOCH_VERSION {
            return Err(ErrorCode::UnsupportedVersion);
        }
        match committer.member_epoch {
            sent if sent == member.epoch => Ok(Committable::All),
            sent if sent < 0 || sent > member.epoch => Err(ErrorCode::StaleMemberEpoch),
            sent => Ok(Committable::Since(member, sent)),
        }
    }

    /// Checks whether a client may fetch offsets as this member in this epoch.
    pub(crate) fn check_fetch(&self, member_id: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        // Clients that are not members, such as admin tools, may always fetch.
        let Some(member_id) = member_id.filter(|_| epoch >= 0) else { return Ok(()) };
        let member = self.get(member_id).ok_or(ErrorCode::UnknownMemberId)?;
        if member.progress().epoch == epoch { Ok(()) } else { Err(ErrorCode::StaleMemberEpoch) }
    }
}
