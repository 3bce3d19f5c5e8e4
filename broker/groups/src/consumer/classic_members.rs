//! Members of the classic protocol in a consumer group. They exist while a group migrates from one
//! protocol to the other, member by member (KIP-848).
//!
//! The broker assigns their partitions like those of all other members. Instead of one heartbeat
//! they use three requests: JoinGroup, which is answered without waiting for others and whose
//! generation is the member's epoch; SyncGroup, which returns the assignment; and Heartbeat, which
//! tells the member to join again.

use bytes::Bytes;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::heartbeat::HeartbeatRequest;
use ottla_protocol::messages::join_group::JoinGroupRequest;
use ottla_protocol::messages::records::consumer_group_member_metadata::{
    ClassicMemberMetadata, ClassicProtocol,
};
use ottla_protocol::messages::sync_group::SyncGroupRequest;
use ottla_protocol::wire::KafkaString;

use super::heartbeat::FoundConsumer;
use super::member::ConsumerMember;
use super::{ConsumerContext, ConsumerDecision, ConsumerGroup, ConsumerTimer};
use crate::consumer_protocol::{
    CONSUMER_PROTOCOL, by_topic_id, read_subscription, write_assignment,
};
use crate::decision::GroupClient;
use crate::membership::progress::MemberState;
use crate::membership::sender::RequestMember;
use ottla_machine::TimerChange;

/// The response to a JoinGroup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JoinResult {
    pub member_id: KafkaString,
    /// The member's epoch.
    pub generation: i32,
    /// The protocol that the member prefers.
    pub protocol: KafkaString,
}

/// The response to a SyncGroup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SyncResult {
    /// The protocol that the member prefers.
    pub protocol: KafkaString,
    /// Encoded as a `ConsumerProtocolAssignment`.
    pub assignment: Bytes,
}

impl ConsumerGroup {
    /// Handles the JoinGroup of a member with an id, in a group that is not empty. `is_new_id`: the
    /// broker has just made the id.
    ///
    /// # Errors
    /// The error for the client.
    pub(crate) fn join_classic(
        &self,
        request: &JoinGroupRequest,
        is_new_id: bool,
        client: &GroupClient,
        context: &ConsumerContext<'_>,
    ) -> Result<ConsumerDecision<JoinResult>, ErrorCode> {
        let found = self.find_classic(request, is_new_id, context)?;
        let best = request.protocols.first().ok_or(ErrorCode::InconsistentGroupProtocol)?;
        let (_, subscription) =
            read_subscription(&best.metadata).map_err(|_| ErrorCode::InconsistentGroupProtocol)?;
        let topics = subscription.owned_partitions.iter();
        let owned = topics.map(|topic| (&topic.topic, topic.partitions.as_slice()));
        let owned = by_topic_id(owned, context.image);
        let mut updated = found.member.clone();
        updated.topic_names = subscription.topics.iter().map(KafkaString::detached).collect();
        updated.topic_regex = KafkaString::default();
        updated.assignor = None;
        updated.instance_id = request.group_instance_id.as_ref().map(KafkaString::detached);
        if subscription.rack_id.is_some() {
            updated.rack_id = subscription.rack_id.as_ref().map(KafkaString::detached);
        }
        updated.rebalance_timeout_ms = match request.rebalance_timeout_ms {
            -1 => request.session_timeout_ms,
            timeout_ms => timeout_ms,
        };
        updated.client_id = client.id.as_str().into();
        updated.client_host = client.host.as_str().into();
        updated.classic = Some(classic_metadata(request));
        // As for a ConsumerGroupHeartbeat: updates the group's epoch and target assignment if due,
        // and moves the member one step towards its target.
        let (next, records) = self.advance(&found, &updated, Some(&owned), context);
        let id = || next.id.clone();
        let session_deadline_ms = context.deadline(request.session_timeout_ms);
        let sync_deadline_ms = context.deadline(next.rebalance_timeout_ms);
        let mut timers = found.timers_of_replaced();
        timers.extend([
            TimerChange::Set(ConsumerTimer::Session(id()), session_deadline_ms),
            TimerChange::Cancel(ConsumerTimer::Rebalance(id())),
            TimerChange::Cancel(ConsumerTimer::Join(id())),
            TimerChange::Set(ConsumerTimer::Sync(id()), sync_deadline_ms),
        ]);
        let response = JoinResult {
            member_id: next.id.clone(),
            generation: next.progress.epoch,
            protocol: best.name.detached(),
        };
        Ok(ConsumerDecision::new(response, records, timers))
    }

    /// The member that a JoinGroup is for, if the group admits it.
    pub(crate) fn find_classic<'a>(
        &'a self,
        request: &JoinGroupRequest,
        is_new_id: bool,
        context: &ConsumerContext<'_>,
    ) -> Result<FoundConsumer<'a>, ErrorCode> {
        let id = &request.member_id;
        let stored = self.members.get(id);
        let is_full = stored.is_none() && self.members.len() >= context.settings.size_max;
        let may_mix = context.settings.may_upgrade || context.settings.may_downgrade;
        if !may_mix || !self.supports_classic(request) {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        let Some(instance_id) = &request.group_instance_id else {
            return match stored {
                Some(stored) => Ok(RequestMember::existing(stored)),
                None if is_full => Err(ErrorCode::GroupMaxSizeReached),
                None => Ok(RequestMember::new(id)),
            };
        };
        let holder = self.members.holder_of(instance_id);
        match holder {
            Some(holder) if holder.id == *id => Ok(RequestMember::existing(holder)),
            Some(holder) if is_new_id => Ok(RequestMember::in_place_of(holder, id)),
            Some(_) => Err(ErrorCode::FencedInstanceId),
            None if !is_new_id => Err(ErrorCode::UnknownMemberId),
            None if is_full => Err(ErrorCode::GroupMaxSizeReached),
            None => Ok(RequestMember::new(id)),
        }
    }

    /// Whether a client supports a protocol that all classic members support.
    fn supports_classic(&self, request: &JoinGroupRequest) -> bool {
        let knows = |member: &ClassicMemberMetadata, name: &str| {
            member.supported_protocols.iter().any(|protocol| protocol.name == *name)
        };
        request.protocol_type.as_str() == CONSUMER_PROTOCOL
            && request.protocols.iter().any(|protocol| {
                let mut classic = self.members.values().filter_map(|m| m.classic.as_ref());
                classic.all(|member| knows(member, &protocol.name))
            })
    }

    /// Handles a SyncGroup: returns the member's current assignment.
    ///
    /// # Errors
    /// The error for the client.
    pub(crate) fn sync_classic(
        &self,
        request: &SyncGroupRequest,
        context: &ConsumerContext<'_>,
    ) -> Result<ConsumerDecision<SyncResult>, ErrorCode> {
        let instance_id = request.group_instance_id.as_deref();
        let (member, classic) =
            self.classic_member(&request.member_id, instance_id, request.generation_id)?;
        let best = classic.supported_protocols.first().ok_or(ErrorCode::UnknownMemberId)?;
        let differs = |sent: Option<&str>, known: &str| sent.is_some_and(|sent| sent != known);
        if differs(request.protocol_type.as_deref(), CONSUMER_PROTOCOL)
            || differs(request.protocol_name.as_deref(), &best.name)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        // A member that still has to revoke partitions gets its assignment first, to do that.
        // While new targets are only due, joining again would not bring it any further.
        if self.epochs.assignment > member.progress.epoch
            && member.progress.state != MemberState::UnrevokedPartitions
        {
            return Err(ErrorCode::RebalanceInProgress);
        }
        let (version, _) =
            read_subscription(&best.metadata).map_err(|_| ErrorCode::InconsistentGroupProtocol)?;
        let assignment = write_assignment(&member.assignment(), version, context.image)
            .map_err(|_| ErrorCode::UnknownServerError)?;
        let session = ConsumerTimer::Session(member.id.clone());
        let timers = vec![
            TimerChange::Cancel(ConsumerTimer::Sync(member.id.clone())),
            TimerChange::Set(session, context.deadline(classic.session_timeout_ms)),
        ];
        let response = SyncResult { protocol: best.name.clone(), assignment };
        Ok(ConsumerDecision::new(response, Vec::new(), timers))
    }

    /// Handles a Heartbeat. The response is REBALANCE_IN_PROGRESS if the member has to join again
    /// to make its next step towards its target.
    ///
    /// # Errors
    /// The sender is not a classic member in its current epoch.
    pub(crate) fn heartbeat_classic(
        &mut self,
        request: &HeartbeatRequest,
        context: &ConsumerContext<'_>,
    ) -> Result<ConsumerDecision<Result<(), ErrorCode>>, ErrorCode> {
        let instance_id = request.group_instance_id.as_deref();
        let (member, classic) =
            self.classic_member(&request.member_id, instance_id, request.generation_id)?;
        let id = member.id.clone();
        let rejoin_deadline_ms = context.deadline(member.rebalance_timeout_ms);
        let session = ConsumerTimer::Session(id.clone());
        let session_deadline_ms = context.deadline(classic.session_timeout_ms);
        let mut timers = vec![TimerChange::Set(session, session_deadline_ms)];
        let must_rejoin = self.has_stale_topics
            || member.progress.epoch < self.epochs.group
            || member.progress.state == MemberState::UnrevokedPartitions
            || member.progress.state == MemberState::UnreleasedPartitions && !self.waits(member);
        if !must_rejoin {
            return Ok(ConsumerDecision::new(Ok(()), Vec::new(), timers));
        }
        // The `Join` timer removes a member that keeps sending heartbeats but does not join again.
        // Only the first of these responses sets it, so that later heartbeats cannot postpone it.
        if self.rejoin_requested.insert(id.clone()) {
            timers.push(TimerChange::Set(ConsumerTimer::Join(id), rejoin_deadline_ms));
        }
        let response = Err(ErrorCode::RebalanceInProgress);
        Ok(ConsumerDecision::new(response, Vec::new(), timers))
    }

    /// Whether other members hold a partition of a member's target.
    fn waits(&self, member: &ConsumerMember) -> bool {
        let Some(target) = self.members.target(&member.id) else { return false };
        let mut wanted = target.iter().flat_map(|(topic, all)| all.iter().map(|p| (*topic, *p)));
        wanted.any(|partition| {
            self.holders.get(&partition).is_some_and(|holder| *holder != member.id)
        })
    }

    /// Finds a member of the classic protocol, and checks its epoch.
    fn classic_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(&ConsumerMember, &ClassicMemberMetadata), ErrorCode> {
        let member = match instance_id {
            Some(instance_id) => {
                self.members.static_member(instance_id, member_id).map_err(|r| r.code)?
            }
            None => self.members.get(member_id).ok_or(ErrorCode::UnknownMemberId)?,
        };
        let classic = member.classic.as_ref().ok_or(ErrorCode::UnknownMemberId)?;
        if member.progress.epoch != generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        Ok((member, classic))
    }

    /// Finds the member that a LeaveGroup names, of either protocol, since operators remove both
    /// with this request. Without a member id, the instance id names the member.
    ///
    /// # Errors
    /// The error for the client.
    pub(crate) fn leaving_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<&ConsumerMember, ErrorCode> {
        if let (true, Some(instance_id)) = (member_id.is_empty(), instance_id) {
            return self.members.holder_of(instance_id).ok_or(ErrorCode::UnknownMemberId);
        }
        match instance_id {
            Some(instance_id) => {
                self.members.static_member(instance_id, member_id).map_err(|refusal| refusal.code)
            }
            None => self.members.get(member_id).ok_or(ErrorCode::UnknownMemberId),
        }
    }

    /// Whether all members except `leaving` use the classic protocol, and there are some.
    pub(crate) fn is_classic_without(&self, leaving: &[KafkaString]) -> bool {
        let rest = self.members.values().filter(|member| !leaving.contains(&member.id));
        let mut rest = rest.peekable();
        rest.peek().is_some() && rest.all(|member| member.classic.is_some())
    }
}

fn classic_metadata(request: &JoinGroupRequest) -> ClassicMemberMetadata {
    let protocols = request.protocols.iter().map(|protocol| ClassicProtocol {
        name: protocol.name.detached(),
        // A copy: a slice would keep the whole request in memory.
        metadata: Bytes::copy_from_slice(&protocol.metadata),
        ..ClassicProtocol::default()
    });
    ClassicMemberMetadata {
        session_timeout_ms: request.session_timeout_ms,
        supported_protocols: protocols.collect(),
        ..ClassicMemberMetadata::default()
    }
}
