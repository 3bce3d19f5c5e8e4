//! JoinGroup: clients join a group, or join again in a rebalance.
//!
//! A decision collects the records, responses and timer changes that the caller then carries out.

use ottla_common::types::Uuid;
use ottla_metadata::limits::{MEMBER_METADATA_SIZE_MAX, PROTOCOLS_PER_MEMBER_MAX};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::join_group::response::JoinGroupResponseMember;
use ottla_protocol::messages::join_group::{JoinGroupRequest, JoinGroupResponse};

use super::decision::{ClassicContext, ClassicDecision, ClassicTimer, DecisionBuilder, join_error};
use super::member::{ClassicMember, MemberId};
use super::{ClassicGroup, MEMBER_ID_REQUIRED_FROM, State};
use crate::decision::GroupClient;
use ottla_machine::{Ids, Ticket};

/// How long the JoinGroup of a new member may be parked. The client does not know its id yet, so it
/// cannot send heartbeats, and the broker cannot tell whether it is still there.
const NEW_MEMBER_TIMEOUT_MS: u64 = 5 * 60 * 1000;

/// Characters of a client id or an instance id that go into a member id, which has to fit into a
/// record.
const MEMBER_ID_PREFIX_MAX: usize = 1024;

/// A JoinGroup request with its sender. It is parked (left unanswered), possibly for a whole
/// rebalance; `ticket` identifies it when the group answers.
#[derive(Clone, Debug)]
pub struct JoinRequest {
    pub request: JoinGroupRequest,
    pub version: i16,
    pub client: GroupClient,
    pub ticket: Ticket,
}

impl JoinRequest {
    /// Whether the client has no member id yet.
    pub fn is_new(&self) -> bool {
        self.request.member_id.is_empty()
    }

    /// Whether the number of protocols and the size of their metadata are within their limits.
    pub(crate) fn is_within_limits(&self) -> bool {
        let protocols = &self.request.protocols;
        let size: usize = protocols.iter().map(|p| p.name.len() + p.metadata.len()).sum();
        protocols.len() <= PROTOCOLS_PER_MEMBER_MAX && size <= MEMBER_METADATA_SIZE_MAX
    }

    fn refuse(&self, error: ErrorCode, decision: &mut DecisionBuilder<'_>) {
        decision.answer_join(self.ticket, join_error(&self.request.member_id, error));
    }
}

impl ClassicGroup {
    /// Handles a JoinGroup. Answers it now, or when all other members have joined.
    pub fn join(
        &mut self,
        join: &JoinRequest,
        context: &ClassicContext<'_>,
        ids: &mut Ids,
    ) -> ClassicDecision {
        let mut decision = DecisionBuilder::new(context);
        if !join.is_within_limits() {
            join.refuse(ErrorCode::InvalidRequest, &mut decision);
        } else if !self.has_room_for(&join.request.member_id, context.settings.max_size) {
            self.refuse_full(join, &mut decision);
        } else if !self.supports_protocols(&join.request) {
            join.refuse(ErrorCode::InconsistentGroupProtocol, &mut decision);
        } else if join.is_new() {
            self.join_new(join, ids, &mut decision);
        } else {
            self.join_known(join, &mut decision);
        }
        decision.finish(())
    }

    /// Whether `group.max.size` leaves room for a client; `id` is empty if it has no member id yet.
    fn has_room_for(&self, id: &str, size_max: usize) -> bool {
        // `pending_joins` holds the ids that were given out and not used yet. Their clients may
        // never return, so their number is limited too.
        let can_give_id = self.pending_joins.len() < size_max;
        match self.state {
            State::Empty => can_give_id || self.pending_joins.contains(id),
            // Counts those that have joined this rebalance. Members of the last generation have no
            // reserved place, because they may not return.
            State::PreparingRebalance => {
                self.members.get(id).is_some_and(ClassicMember::is_joining)
                    || self.joining_count < size_max && (can_give_id || !id.is_empty())
            }
            State::CompletingRebalance | State::Stable => {
                self.members.contains_key(id)
                    || self.members.len() < size_max && (can_give_id || !id.is_empty())
            }
        }
    }

    /// Refuses a client for which the full group has no room. If it was a member of the last
    /// generation, it loses its membership: faster clients have taken all places.
    fn refuse_full(&mut self, join: &JoinRequest, decision: &mut DecisionBuilder<'_>) {
        self.remove_member(&join.request.member_id, decision);
        decision.answer_join(join.ticket, join_error("", ErrorCode::GroupMaxSizeReached));
        // The rebalance may have waited for this client only.
        self.maybe_complete_join(decision);
    }

    /// Whether the client supports a protocol that all members support, so that they can agree on
    /// one.
    fn supports_protocols(&self, request: &JoinGroupRequest) -> bool {
        if self.state == State::Empty {
            return !request.protocol_type.is_empty() && !request.protocols.is_empty();
        }
        // If all members have left during `group.initial.rebalance.delay.ms`, every count equals
        // the number of members, 0, and any protocol will do.
        let is_common =
            |name: &str| self.protocol_counts.get(name).copied().unwrap_or(0) == self.members.len();
        self.protocol_type.as_deref() == Some(request.protocol_type.as_str())
            && request.protocols.iter().any(|protocol| is_common(&protocol.name))
    }

    /// Handles the JoinGroup of a client without a member id.
    fn join_new(&mut self, join: &JoinRequest, ids: &mut Ids, decision: &mut DecisionBuilder<'_>) {
        let id = new_member_id(join, ids.next_id());
        if let Some(instance_id) = join.request.group_instance_id.as_deref() {
            match self.static_members.get(instance_id).cloned() {
                Some(old_id) => self.replace_static(&old_id, id, join, decision),
                None => self.add_and_rebalance(id, join, decision),
            }
        } else if join.version >= MEMBER_ID_REQUIRED_FROM {
            // The client becomes a member when it joins again with this id. If it misses the
            // response and retries, it leaves behind an unused id, not a member that the next
            // rebalance waits for.
            let timeout_ms = u64::try_from(join.request.session_timeout_ms).unwrap_or(0);
            decision.set_timer(ClassicTimer::Session(id.clone()), timeout_ms);
            decision.answer_join(join.ticket, join_error(&id, ErrorCode::MemberIdRequired));
            self.pending_joins.insert(id);
        } else {
            self.add_and_rebalance(id, join, decision);
        }
    }

    /// Handles the JoinGroup of a client that has a member id.
    fn join_known(&mut self, join: &JoinRequest, decision: &mut DecisionBuilder<'_>) {
        let request = &join.request;
        let instance_id = request.group_instance_id.as_deref();
        if let Some(id) = self.pending_joins.get(request.member_id.as_str()).cloned()
            && instance_id.is_none()
        {
            return self.add_and_rebalance(id, join, decision);
        }
        if let Err(error) = self.check_member(&request.member_id, instance_id) {
            return join.refuse(error, decision);
        }
        let Some(member) = self.members.get(request.member_id.as_str()) else { return };
        let is_leader = self.leader.as_ref() == Some(&member.id);
        let needs_rebalance = match self.state {
            State::PreparingRebalance => true,
            // An identical JoinGroup is a retry: the client has missed the first response.
            State::CompletingRebalance => !member.matches(request),
            // The leader may rebalance for a reason that the broker cannot see, such as new
            // partitions.
            State::Stable => is_leader || !member.matches(request),
            State::Empty => return join.refuse(ErrorCode::UnknownMemberId, decision),
        };
        if needs_rebalance {
            self.update_member(&request.member_id, join, decision);
            self.rebalance_or_complete_join(decision);
        } else {
            decision.answer_join(join.ticket, self.join_response(member));
        }
    }

    /// Adds the client as a member. It gets its response when the rebalance completes.
    fn add_and_rebalance(
        &mut self,
        id: MemberId,
        join: &JoinRequest,
        decision: &mut DecisionBuilder<'_>,
    ) {
        let member =
            ClassicMember::new(id.clone(), &join.request, join.client.clone(), join.ticket);
        if let Some(delay) = &mut self.initial_delay {
            delay.has_new_member = true;
        }
        // The first member sets the protocol type that all later ones must have.
        if self.members.is_empty() {
            self.protocol_type = Some(join.request.protocol_type.as_str().to_owned());
        }
        self.add_member(member);
        decision.set_timer(ClassicTimer::Session(id), NEW_MEMBER_TIMEOUT_MS);
        self.rebalance_or_complete_join(decision);
    }

    /// Updates a member from its new JoinGroup, and leaves the request parked. The caller decides
    /// when to answer it.
    pub(super) fn update_member(
        &mut self,
        id: &str,
        join: &JoinRequest,
        decision: &mut DecisionBuilder<'_>,
    ) {
        // Taken out of the map so that `self` can be borrowed; it is put back below.
        let Some(mut member) = self.members.remove(id) else { return };
        // The client has given up an earlier attempt that is still parked.
        let earlier = join_error(id, ErrorCode::RebalanceInProgress);
        self.answer_join(&mut member, earlier, decision);
        self.uncount_protocols(&member);
        member.update(&join.request);
        self.count_protocols(&member);
        member.joining = Some(join.ticket);
        self.joining_count += 1;
        self.members.insert(member.id.clone(), member);
    }

    /// The response that admits a member to the current generation. Only the leader gets the list
    /// of members, because it assigns the partitions.
    pub(super) fn join_response(&self, member: &ClassicMember) -> JoinGroupResponse {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let is_leader = self.leader.as_ref() == Some(&member.id);
        let members = self.members.values().filter(|_| is_leader);
        JoinGroupResponse {
            generation_id: self.generation,
            protocol_type: self.protocol_type.as_deref().map(Into::into),
            protocol_name: self.protocol.as_deref().map(Into::into),
            leader: self.leader.as_deref().unwrap_or_default().into(),
            member_id: (&*member.id).into(),
            members: members
                .map(|member| JoinGroupResponseMember {
                    member_id: (&*member.id).into(),
                    group_instance_id: member.instance_id.as_deref().map(Into::into),
                    metadata: member.metadata(protocol),
                    ..JoinGroupResponseMember::default()
                })
                .collect(),
            ..JoinGroupResponse::default()
        }
    }
}

/// Kafka's member ids: the instance id or client id, then a unique part.
fn new_member_id(join: &JoinRequest, unique: Uuid) -> MemberId {
    let prefix = join.request.group_instance_id.as_deref().unwrap_or(&join.client.id);
    let prefix: String = prefix.chars().take(MEMBER_ID_PREFIX_MAX).collect();
    format!("{prefix}-{}", java_uuid(unique)).into()
}

/// Formats an id like `java.util.UUID`, as member ids have it in Kafka.
fn java_uuid(id: Uuid) -> String {
    let number = u128::from_be_bytes(id.0);
    let part = |shift: u32, bits: u32| (number >> shift) & ((1 << bits) - 1);
    let (a, b, c, d) = (part(96, 32), part(80, 16), part(64, 16), part(48, 16));
    format!("{a:08x}-{b:04x}-{c:04x}-{d:04x}-{:012x}", part(0, 48))
}
