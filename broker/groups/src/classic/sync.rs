//! SyncGroup: the leader sends the assignments, and every member gets its own.
//!
//! A decision collects the records, responses and timer changes that the caller then carries out. A
//! parked request waits for its response, and a `Ticket` identifies it.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};

use super::decision::{ClassicContext, ClassicDecision, ClassicTimer, DecisionBuilder, sync_error};
use super::member::{ClassicMember, MemberId};
use super::{ClassicGroup, State, expect_heartbeat};
use ottla_machine::Ticket;

impl ClassicMember {
    /// Answers its SyncGroup with an error, if one is parked.
    pub(super) fn fail_sync(&mut self, error: ErrorCode, decision: &mut DecisionBuilder<'_>) {
        if let Some(ticket) = self.syncing.take() {
            decision.answer_sync(ticket, sync_error(error));
        }
    }
}

impl ClassicGroup {
    /// Handles a SyncGroup that is parked under `ticket`. Answers it now if the group is stable,
    /// else when the leader has sent the assignments.
    pub fn sync(
        &mut self,
        request: &SyncGroupRequest,
        ticket: Ticket,
        context: &ClassicContext<'_>,
    ) -> ClassicDecision {
        let mut decision = DecisionBuilder::new(context);
        match self.check_sync(request) {
            Ok(()) => self.sync_member(request, ticket, &mut decision),
            Err(error) => decision.answer_sync(ticket, sync_error(error)),
        }
        decision.finish(())
    }

    fn check_sync(&self, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
        self.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != self.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        let differs = |sent: Option<&str>, known: &Option<String>| {
            sent.zip(known.as_deref()).is_some_and(|(sent, known)| sent != known)
        };
        if differs(request.protocol_type.as_deref(), &self.protocol_type)
            || differs(request.protocol_name.as_deref(), &self.protocol)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        match self.state {
            State::Empty => Err(ErrorCode::UnknownMemberId),
            State::PreparingRebalance => Err(ErrorCode::RebalanceInProgress),
            State::CompletingRebalance | State::Stable => Ok(()),
        }
    }

    fn sync_member(
        &mut self,
        request: &SyncGroupRequest,
        ticket: Ticket,
        decision: &mut DecisionBuilder<'_>,
    ) {
        let id = request.member_id.as_str();
        self.pending_syncs.remove(id);
        if self.pending_syncs.is_empty() {
            decision.cancel_timer(ClassicTimer::Sync);
        }
        let Some(member) = self.members.get_mut(id) else { return };
        if self.state == State::Stable {
            expect_heartbeat(member, decision);
            let assignment = member.assignment.clone();
            return decision.answer_sync(ticket, self.sync_response(assignment));
        }
        // A retry replaces the member's parked SyncGroup, which still needs a response.
        member.fail_sync(ErrorCode::RebalanceInProgress, decision);
        member.syncing = Some(ticket);
        if self.leader.as_deref() == Some(id) {
            self.assign(request, decision);
        }
    }

    /// Writes the leader's assignments, and answers every parked SyncGroup once they are committed.
    /// If the append fails, the clients get an error and the group stays as it is: they try again.
    /// The members get their assignments, and the group becomes stable, only when `replay` applies
    /// the record.
    fn assign(&mut self, request: &SyncGroupRequest, decision: &mut DecisionBuilder<'_>) {
        let assignments = request.assignments.iter();
        let assignments: BTreeMap<&str, Bytes> = assignments
            .map(|sent| (sent.member_id.as_str(), Bytes::copy_from_slice(&sent.assignment)))
            .collect();
        let assignment =
            |member: &ClassicMember| assignments.get(&*member.id).cloned().unwrap_or_default();
        decision.write(self.to_record(decision.now().wall_time_ms, assignment));
        for id in self.syncing_members() {
            let Some(member) = self.members.get_mut(&id) else { continue };
            let (ticket, assignment) = (member.syncing.take(), assignment(member));
            expect_heartbeat(member, decision);
            if let Some(ticket) = ticket {
                decision.answer_sync(ticket, self.sync_response(assignment));
            }
        }
    }

    fn sync_response(&self, assignment: Bytes) -> SyncGroupResponse {
        SyncGroupResponse {
            protocol_type: self.protocol_type.as_deref().map(Into::into),
            protocol_name: self.protocol.as_deref().map(Into::into),
            assignment,
            ..SyncGroupResponse::default()
        }
    }

    /// Answers every parked SyncGroup with an error.
    pub(super) fn fail_syncs(&mut self, error: ErrorCode, decision: &mut DecisionBuilder<'_>) {
        for id in self.syncing_members() {
            let Some(member) = self.members.get_mut(&id) else { continue };
            member.fail_sync(error, decision);
            expect_heartbeat(member, decision);
        }
    }

    /// The members with a parked SyncGroup.
    fn syncing_members(&self) -> Vec<MemberId> {
        let syncing = self.members.values().filter(|member| member.syncing.is_some());
        syncing.map(|member| member.id.clone()).collect()
    }

    /// Removes the members that have not sent SyncGroup in time.
    pub(super) fn sync_timeout(&mut self, decision: &mut DecisionBuilder<'_>) {
        let is_under_way = matches!(self.state, State::CompletingRebalance | State::Stable);
        if !is_under_way || self.pending_syncs.is_empty() {
            return;
        }
        for id in std::mem::take(&mut self.pending_syncs) {
            self.remove_member(&id, decision);
        }
        self.prepare_rebalance(decision);
    }
}
