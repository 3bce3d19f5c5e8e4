//! LeaveGroup: from members themselves, or from an operator who removes them.
//!
//! A decision collects the records, responses and timer changes that the caller then carries out.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::leave_group::request::MemberIdentity;
use ottla_protocol::messages::leave_group::response::MemberResponse;

use super::ClassicGroup;
use super::decision::{ClassicContext, ClassicDecision, DecisionBuilder};

impl ClassicGroup {
    /// Removes several members in one step. Each has its own result.
    pub fn leave(
        &mut self,
        members: &[MemberIdentity],
        context: &ClassicContext<'_>,
    ) -> ClassicDecision<Vec<MemberResponse>> {
        let mut decision = DecisionBuilder::new(context);
        let mut has_member_left = false;
        let results = members.iter().map(|identity| {
            let left = self.leave_one(identity, &mut decision);
            has_member_left |= left == Ok(true);
            leave_response(identity, left.err())
        });
        let results = results.collect();
        if has_member_left {
            self.rebalance_after_removal(true, &mut decision);
        }
        decision.finish(results)
    }

    /// Returns false if the client had an id but had not joined with it yet.
    fn leave_one(
        &mut self,
        identity: &MemberIdentity,
        decision: &mut DecisionBuilder<'_>,
    ) -> Result<bool, ErrorCode> {
        let id = identity.member_id.as_str();
        let instance_id = identity.group_instance_id.as_deref();
        if id.is_empty() {
            // Operators name a static member by its instance id alone.
            let found = instance_id.and_then(|name| self.static_members.get(name)).cloned();
            let id = found.ok_or(ErrorCode::UnknownMemberId)?;
            self.remove_member(&id, decision);
            return Ok(true);
        }
        if self.pending_joins.contains(id) {
            self.remove_member(id, decision);
            // The rebalance may have waited for this client only.
            self.maybe_complete_join(decision);
            return Ok(false);
        }
        self.check_member(id, instance_id)?;
        self.remove_member(id, decision);
        Ok(true)
    }
}

/// The result for one member of a LeaveGroup.
pub fn leave_response(identity: &MemberIdentity, error: Option<ErrorCode>) -> MemberResponse {
    MemberResponse {
        member_id: identity.member_id.clone(),
        group_instance_id: identity.group_instance_id.clone(),
        error_code: error.unwrap_or(ErrorCode::None).code(),
        ..MemberResponse::default()
    }
}
