//! Heartbeats of members, and their session timeouts.
//!
//! A decision collects the records, responses and timer changes that the caller then carries out. A
//! parked request is a JoinGroup or SyncGroup that waits for its response.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::heartbeat::HeartbeatRequest;

use super::decision::{ClassicContext, ClassicDecision, DecisionBuilder};
use super::{ClassicGroup, State, expect_heartbeat};

impl ClassicGroup {
    /// Handles a Heartbeat. The response is REBALANCE_IN_PROGRESS if the member has to join again.
    pub fn heartbeat(
        &self,
        request: &HeartbeatRequest,
        context: &ClassicContext<'_>,
    ) -> ClassicDecision<Result<(), ErrorCode>> {
        if let Err(error) = self.check_heartbeat(request) {
            return DecisionBuilder::new(context).finish(Err(error));
        }
        self.extend_session(&request.member_id, context).with_response(match self.state {
            State::PreparingRebalance => Err(ErrorCode::RebalanceInProgress),
            _ => Ok(()),
        })
    }

    fn check_heartbeat(&self, request: &HeartbeatRequest) -> Result<(), ErrorCode> {
        self.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != self.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        match self.state {
            State::Empty => Err(ErrorCode::UnknownMemberId),
            _ => Ok(()),
        }
    }

    /// Starts a member's session timeout again, since it has sent a request.
    pub(crate) fn extend_session(
        &self,
        member_id: &str,
        context: &ClassicContext<'_>,
    ) -> ClassicDecision {
        let mut decision = DecisionBuilder::new(context);
        if let Some(member) = self.members.get(member_id) {
            expect_heartbeat(member, &mut decision);
        }
        decision.finish(())
    }

    /// Removes a member that has sent no heartbeat in time, or an id that no client has joined
    /// with.
    pub(super) fn session_timeout(&mut self, member_id: &str, decision: &mut DecisionBuilder<'_>) {
        if self.members.get(member_id).is_some_and(|member| member.is_excused()) {
            // The answer to its parked request starts the session timeout again.
            return;
        }
        let is_member = self.members.contains_key(member_id);
        if is_member || self.pending_joins.contains(member_id) {
            self.remove_member(member_id, decision);
            self.rebalance_after_removal(is_member, decision);
        }
    }
}
