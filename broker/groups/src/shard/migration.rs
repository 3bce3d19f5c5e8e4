//! Groups between the two protocols (KIP-848, "migration"): members of the classic protocol in
//! consumer groups, and groups that change from one protocol to the other.
//!
//! To *upgrade* is to turn a classic group into a consumer group; to *downgrade* is the reverse.
//! `carry_out` and `write` only add to the turn (the current call of the shard): the stored groups
//! change when its records are replayed.

use std::sync::Arc;

use ottla_metadata::limits::GROUPS_PER_SHARD_MAX;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::heartbeat::HeartbeatRequest;
use ottla_protocol::messages::join_group::{JoinGroupRequest, JoinGroupResponse};
use ottla_protocol::messages::leave_group::request::MemberIdentity;
use ottla_protocol::messages::leave_group::response::MemberResponse;
use ottla_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};
use ottla_protocol::wire::KafkaString;

use super::decisions::{carry_out, write};
use super::group::not_found;
use super::{Group, GroupShard, GroupTimer, GroupTurn};
use crate::classic::{
    ClassicContext, ClassicGroupRecord, ClassicTimer, JoinRequest, MEMBER_ID_REQUIRED_FROM,
    join_error, leave_response, sync_error,
};
use crate::consumer::classic_members::{JoinResult, SyncResult};
use crate::consumer::heartbeat::HeartbeatResult;
use crate::consumer::migration::{Downgrade, obstacle, upgrade};
use crate::consumer::{ConsumerContext, ConsumerDecision, ConsumerGroup};
use crate::consumer_protocol::CONSUMER_PROTOCOL;
use crate::decision::{GroupClient, GroupError, GroupResponse};
use crate::membership::sender::unknown_member;
use ottla_machine::Ticket;

impl GroupShard {
    /// Creates a consumer group with the first heartbeat of its first member. If there is a classic
    /// group of that name, the new group takes over its members.
    pub(super) fn create_consumer_group(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
        client: &GroupClient,
        context: &ConsumerContext<'_>,
        turn: &mut GroupTurn,
    ) -> Result<HeartbeatResult, GroupError> {
        let id = &request.group_id;
        // A scratch copy to decide on. Replaying the records creates the group in the shard.
        let mut group = ConsumerGroup::new(id);
        let mut upgraded = Vec::new();
        let found = self.groups.get(id.as_str());
        if matches!(found, Some(Group::Share(_) | Group::Streams(_))) {
            return Err(not_found(id, "consumer", found));
        }
        if request.member_epoch != 0 {
            // The group was removed, or became a classic one, between two heartbeats. Kafka answers
            // GROUP_ID_NOT_FOUND, which makes clients fail; after UNKNOWN_MEMBER_ID they join
            // again.
            return Err(unknown_member(id, &request.member_id));
        }
        match found {
            Some(Group::Classic(classic)) if !classic.is_empty() => {
                let refusal = |why: &str| {
                    let message = format!(
                        "Cannot upgrade classic group {id} to consumer group because {why}"
                    );
                    GroupError::new(ErrorCode::GroupIdNotFound, message)
                };
                if let Some(why) = obstacle(classic, context.settings) {
                    return Err(refusal(why));
                }
                upgraded = upgrade(classic, context.image)
                    .map_err(|_| refusal("the embedded consumer protocol is malformed."))?;
                upgraded.iter().for_each(|record| group.replay(record));
            }
            None if self.groups.len() >= GROUPS_PER_SHARD_MAX => {
                return Err(ErrorCode::GroupMaxSizeReached.into());
            }
            _ => {}
        }
        let decision = group.heartbeat(request, client, context)?;
        if let Some(Group::Classic(classic)) = self.groups.get_mut(id.as_str()) {
            let (now, image) = (context.now, context.image);
            let classic_context = ClassicContext { now, image, settings: &self.settings };
            carry_out(id, classic.upgrade(&classic_context), turn);
            write(&ClassicGroupRecord::new(id, None).into(), turn);
        }
        if !upgraded.is_empty() {
            tracing::info!(group = %id, "upgraded a classic group to the consumer protocol");
        }
        // The members that were taken over need session timers, as after a load.
        let timers = group.loaded(context).timers;
        carry_out(id, ConsumerDecision::new((), upgraded, timers), turn);
        Ok(carry_out(id, decision, turn))
    }

    /// Handles a JoinGroup to a consumer group with members.
    pub(super) fn join_consumers(&mut self, join: &JoinRequest, turn: &mut GroupTurn) {
        let response = match self.try_join_consumers(join, turn) {
            Ok(JoinResult { member_id, generation, protocol }) => JoinGroupResponse {
                generation_id: generation,
                protocol_type: Some(CONSUMER_PROTOCOL.into()),
                protocol_name: Some(protocol),
                member_id,
                ..JoinGroupResponse::default()
            },
            Err((member_id, error)) => join_error(&member_id, error),
        };
        turn.answer(join.ticket, GroupResponse::Join(response));
    }

    /// # Errors
    /// The error, and the member id that goes with it: none, unless the client has to use it.
    fn try_join_consumers(
        &mut self,
        join: &JoinRequest,
        turn: &mut GroupTurn,
    ) -> Result<JoinResult, (KafkaString, ErrorCode)> {
        let request = &join.request;
        let refuse = |error| (KafkaString::default(), error);
        if !join.is_within_limits() {
            return Err(refuse(ErrorCode::InvalidRequest));
        }
        let is_new = join.is_new();
        let with_id;
        let request = if is_new {
            let member_id: KafkaString = turn.ids().next_id().to_string().as_str().into();
            with_id = JoinGroupRequest { member_id, ..request.clone() };
            &with_id
        } else {
            request
        };
        let image = turn.image().clone();
        let settings = self.consumer_settings(&request.group_id, &image);
        let context = ConsumerContext { now: turn.now(), image: &image, settings: &settings };
        let Some(Group::Consumer(group)) = self.groups.get_mut(request.group_id.as_str()) else {
            return Err(refuse(ErrorCode::UnknownMemberId));
        };
        let is_dynamic = request.group_instance_id.is_none();
        if is_new && is_dynamic && join.version >= MEMBER_ID_REQUIRED_FROM {
            // The member is added when it joins again with this id (KIP-394).
            group.find_classic(request, is_new, &context).map_err(refuse)?;
            return Err((request.member_id.clone(), ErrorCode::MemberIdRequired));
        }
        let decision =
            group.join_classic(request, is_new, &join.client, &context).map_err(refuse)?;
        group.topics_checked(&decision);
        group.rejoined(&request.member_id);
        // A static member may take the place of the last one of the consumer protocol.
        let replaced =
            request.group_instance_id.as_ref().and_then(|id| group.roster().holder_of(id));
        let is_last = replaced.is_some_and(|replaced| {
            let mut others = group.members().filter(|member| member.id != replaced.id);
            replaced.classic.is_none() && others.all(|member| member.classic.is_some())
        });
        let classic_only = (settings.may_downgrade && is_last).then(|| {
            let mut next = group.clone();
            decision.records.iter().for_each(|record| next.replay(record));
            next
        });
        let result = carry_out(&request.group_id, decision, turn);
        if let Some(group) = classic_only {
            downgrade(&group, &[], turn);
        }
        Ok(result)
    }

    /// Handles a SyncGroup to a consumer group.
    pub(super) fn sync_consumers(
        &mut self,
        request: &SyncGroupRequest,
        ticket: Ticket,
        turn: &mut GroupTurn,
    ) {
        let image = turn.image().clone();
        let settings = self.consumer_settings(&request.group_id, &image);
        let context = ConsumerContext { now: turn.now(), image: &image, settings: &settings };
        let decision = match self.groups.get(request.group_id.as_str()) {
            Some(Group::Consumer(group)) => group.sync_classic(request, &context),
            _ => Err(ErrorCode::UnknownMemberId),
        };
        let response = match decision {
            Ok(decision) => {
                let SyncResult { protocol, assignment } =
                    carry_out(&request.group_id, decision, turn);
                SyncGroupResponse {
                    protocol_type: Some(CONSUMER_PROTOCOL.into()),
                    protocol_name: Some(protocol),
                    assignment,
                    ..SyncGroupResponse::default()
                }
            }
            Err(error) => sync_error(error),
        };
        turn.answer(ticket, GroupResponse::Sync(response));
    }

    /// Handles a Heartbeat to a consumer group.
    pub(super) fn heartbeat_consumers(
        &mut self,
        request: &HeartbeatRequest,
        turn: &mut GroupTurn,
    ) -> Result<(), ErrorCode> {
        let image = turn.image().clone();
        let settings = self.consumer_settings(&request.group_id, &image);
        let context = ConsumerContext { now: turn.now(), image: &image, settings: &settings };
        let Some(Group::Consumer(group)) = self.groups.get_mut(request.group_id.as_str()) else {
            return Err(ErrorCode::UnknownMemberId);
        };
        let decision = group.heartbeat_classic(request, &context)?;
        let is_classic = settings.may_downgrade && group.is_classic_without(&[]);
        let result = carry_out(&request.group_id, decision, turn);
        if is_classic {
            // The last member of the consumer protocol has joined again with the classic one.
            downgrade(group, &[], turn);
            return Err(ErrorCode::RebalanceInProgress);
        }
        result
    }

    /// Handles a LeaveGroup to a consumer group.
    pub(super) fn leave_consumers(
        &mut self,
        group_id: &str,
        members: &[MemberIdentity],
        turn: &mut GroupTurn,
    ) -> Vec<MemberResponse> {
        let Some(Group::Consumer(group)) = self.groups.get(group_id) else { return Vec::new() };
        let mut leaving: Vec<KafkaString> = Vec::new();
        let results = members.iter().map(|identity| {
            let instance_id = identity.group_instance_id.as_deref();
            let member = group.leaving_member(&identity.member_id, instance_id);
            let id = member.map(|member| member.id.clone());
            if let Ok(id) = &id
                && !leaving.contains(id)
            {
                leaving.push(id.clone());
            }
            leave_response(identity, id.err())
        });
        let results = results.collect();
        self.remove_members(group_id, &leaving, turn);
        results
    }

    /// Removes members. If only members of the classic protocol are left, and the settings allow
    /// it, the group becomes a classic one.
    pub(super) fn remove_members(
        &self,
        group_id: &str,
        leaving: &[KafkaString],
        turn: &mut GroupTurn,
    ) {
        let image = turn.image().clone();
        let settings = self.consumer_settings(group_id, &image);
        let Some(Group::Consumer(group)) = self.groups.get(group_id) else { return };
        if settings.may_downgrade && group.is_classic_without(leaving) {
            return downgrade(group, leaving, turn);
        }
        let context = ConsumerContext { now: turn.now(), image: &image, settings: &settings };
        // Each decision follows from the records of the one before it.
        let mut rest = group.clone();
        for id in leaving {
            if let Some(decision) = rest.remove(id, &context) {
                decision.records.iter().for_each(|record| rest.replay(record));
                carry_out(group_id, decision, turn);
            }
        }
    }
}

fn downgrade(group: &ConsumerGroup, leaving: &[KafkaString], turn: &mut GroupTurn) {
    let group_id = group.id().as_str();
    let image = turn.image().clone();
    match group.downgrade(leaving, turn.now().wall_time_ms, &image) {
        Ok(Downgrade { consumer_group, classic_group }) => {
            tracing::info!(group = group_id, "downgraded a group to the classic protocol");
            carry_out(group_id, consumer_group, turn);
            write(&classic_group.into(), turn);
            let id: Arc<str> = group_id.into();
            // The classic group exists only after the replay, so a timer starts its rebalance.
            turn.set_timer_in(GroupTimer::Classic(id, ClassicTimer::Rebalance), 0);
        }
        Err(error) => {
            tracing::error!(
                group = group_id,
                %error,
                "cannot downgrade a group to the classic protocol: its record does not encode"
            );
        }
    }
}
