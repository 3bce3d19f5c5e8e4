//! Finds the member that has sent a heartbeat, and checks that it may join or continue. The
//! messages are Kafka's.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::wire::KafkaString;

use super::progress::{LEAVE_GROUP_STATIC_MEMBER_EPOCH, Partitions};
use super::roster::{GroupMember, Roster};
use crate::decision::GroupError;

/// Who a heartbeat says it is from.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub group_id: &'a str,
    pub member_id: &'a KafkaString,
    pub instance_id: Option<&'a str>,
    /// 0 if it joins.
    pub epoch: i32,
}

/// The member that has sent a request.
pub(crate) struct RequestMember<'a, M> {
    /// Its state before the request; for a new member, its initial state.
    pub member: M,
    /// `None` if the group has no member with this id.
    pub stored: Option<&'a M>,
    /// The static member that it replaces.
    pub replaced: Option<&'a M>,
    /// It has sent its previous epoch, because it has missed the last response.
    pub is_behind: bool,
}

impl<'a, M: GroupMember> RequestMember<'a, M> {
    pub(crate) fn new(id: &KafkaString) -> Self {
        Self { member: M::new(id.detached()), stored: None, replaced: None, is_behind: false }
    }

    pub(crate) fn existing(stored: &'a M) -> Self {
        Self { member: stored.clone(), stored: Some(stored), replaced: None, is_behind: false }
    }

    /// A static member that joins in place of `holder`, which may be itself under the same id.
    pub(crate) fn in_place_of(holder: &'a M, id: &KafkaString) -> Self {
        let is_same = holder.id() == id;
        let mut member = holder.renamed(id.detached());
        let progress = member.progress_mut();
        (progress.epoch, progress.previous_epoch) = (0, 0);
        let (stored, replaced) = (is_same.then_some(holder), (!is_same).then_some(holder));
        Self { member, stored, replaced, is_behind: false }
    }

    /// The member that the group has now, under this id or under the one that it replaces.
    pub(crate) fn before(&self) -> Option<&'a M> {
        self.stored.or(self.replaced)
    }
}

impl<M: GroupMember> Roster<M> {
    /// Refuses a new member if the group is full.
    pub(crate) fn check_room(&self, sender: Sender<'_>, size_max: usize) -> Result<(), GroupError> {
        if sender.epoch != 0 || self.len() < size_max || self.contains_key(sender.member_id) {
            return Ok(());
        }
        let kind = M::KIND;
        let message =
            format!("The {kind} group has reached its maximum capacity of {size_max} members.");
        Err(GroupError::new(ErrorCode::GroupMaxSizeReached, message))
    }

    /// Finds the sender of a heartbeat that does not leave. `owned` is what it reports to own.
    pub(crate) fn find(
        &self,
        sender: Sender<'_>,
        owned: Option<&Partitions<M::Key>>,
    ) -> Result<RequestMember<'_, M>, GroupError> {
        if sender.epoch != 0 {
            return continuing(self.known(sender)?, sender.epoch, owned);
        }
        match (sender.instance_id, self.get(sender.member_id)) {
            (Some(instance_id), _) => self.join_static(instance_id, sender.member_id),
            (None, Some(member)) => Ok(RequestMember::existing(member)),
            (None, None) => Ok(RequestMember::new(sender.member_id)),
        }
    }

    /// Finds a sender that must be a member already.
    pub(crate) fn known(&self, sender: Sender<'_>) -> Result<&M, GroupError> {
        let unknown = || unknown_member(sender.group_id, sender.member_id);
        match sender.instance_id {
            Some(instance_id) => self.static_member(instance_id, sender.member_id),
            None => self.get(sender.member_id).ok_or_else(unknown),
        }
    }

    /// Finds a static member by both of its ids.
    pub(crate) fn static_member(
        &self,
        instance_id: &str,
        member_id: &str,
    ) -> Result<&M, GroupError> {
        let Some(holder) = self.holder_of(instance_id) else {
            let message = format!("Instance id {instance_id} is unknown.");
            return Err(GroupError::new(ErrorCode::UnknownMemberId, message));
        };
        if holder.id().as_str() != member_id {
            let message = format!(
                "Static member {member_id} with instance id {instance_id} was fenced by member {}.",
                holder.id()
            );
            return Err(GroupError::new(ErrorCode::FencedInstanceId, message));
        }
        Ok(holder)
    }

    /// Lets a static member join if its instance ID is free.
    fn join_static(
        &self,
        instance: &str,
        member_id: &KafkaString,
    ) -> Result<RequestMember<'_, M>, GroupError> {
        let Some(holder) = self.holder_of(instance) else {
            return Ok(RequestMember::new(member_id));
        };
        // The holder itself joins again after a lost response, or after its epoch was fenced.
        let can_join = holder.id() == member_id
            || holder.progress().epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH
            || holder.yields_instance_id();
        if !can_join {
            let message = format!(
                "Static member {member_id} with instance id {instance} cannot join the group \
                 because the instance id is owned by {} member.",
                holder.id()
            );
            return Err(GroupError::new(ErrorCode::UnreleasedInstanceId, message));
        }
        Ok(RequestMember::in_place_of(holder, member_id))
    }
}

/// Checks the epoch that a member has sent. The previous epoch is valid if the member owns no more
/// than it was assigned: it has then missed only the last response.
fn continuing<'a, M: GroupMember>(
    member: &'a M,
    sent: i32,
    owned: Option<&Partitions<M::Key>>,
) -> Result<RequestMember<'a, M>, GroupError> {
    let progress = member.progress();
    let (known, kind) = (progress.epoch, M::KIND);
    let fenced = |how| {
        let message = format!(
            "The {kind} group member has a {how} member epoch ({sent}) than the one known by the \
             group coordinator ({known}). The member must abandon all its partitions and rejoin."
        );
        Err(GroupError::new(ErrorCode::FencedMemberEpoch, message))
    };
    if sent > known {
        return fenced("greater");
    }
    let is_behind = sent < known;
    let owns_no_more = || {
        owned.is_some_and(|owned| {
            owned.iter().all(|(key, all)| all.iter().all(|p| progress.is_assigned(key, *p)))
        })
    };
    if is_behind && (sent != progress.previous_epoch || !owns_no_more()) {
        return fenced("smaller");
    }
    Ok(RequestMember { is_behind, ..RequestMember::existing(member) })
}

pub(crate) fn unknown_member(group_id: &str, member_id: &str) -> GroupError {
    let message = format!("Member {member_id} is not a member of group {group_id}.");
    GroupError::new(ErrorCode::UnknownMemberId, message)
}

/// Takes an optional field of a request; null leaves it as it is. Copies the string, so that the
/// member does not keep the request's frame alive.
pub(crate) fn update(field: &mut Option<KafkaString>, value: Option<&KafkaString>) {
    if value.is_some() && field.as_ref() != value {
        *field = value.map(KafkaString::detached);
    }
}
