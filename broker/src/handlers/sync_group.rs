//! SyncGroup (key 14), versions 0 to 5.
//!
//! Behaviour:
//! - The group's leader sends the assignment; all replies wait until it is written.
//! - While the group is loading: REBALANCE_IN_PROGRESS. The rebalance was lost with the previous
//!   coordinator, so the members have to rejoin. Java consumers would fail on
//!   COORDINATOR_LOAD_IN_PROGRESS.
//!
//! Version notes: 3 static members (KIP-345); 4 flexible; 5 protocol type and name, which are
//! mandatory and echoed (KIP-559).
//!
//! Missing: nothing.

use ottla_groups::classic::sync_error;
use ottla_groups::decision::GroupResponse;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::groups::reply_when_answered;
use crate::network::{Close, Reply};

/// The first version in which protocol type and name are mandatory.
const PROTOCOL_FROM: i16 = 5;

pub(crate) fn handle(context: Context, request: SyncGroupRequest) -> Result<Reply, Close> {
    let group_id = &request.group_id;
    let says_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    let waiting = if !context.is_authorized(Operation::Read, Resource::Group(group_id)) {
        Err(ErrorCode::GroupAuthorizationFailed)
    } else if context.version() >= PROTOCOL_FROM && !says_protocol {
        Err(ErrorCode::InconsistentGroupProtocol)
    } else {
        // The shard is the state machine that owns the group. `ticket` identifies the answer, which
        // may come later, and `turn` collects the records, answers and timers that result.
        context.ask_group(group_id, |shard, ticket, turn| shard.sync(&request, ticket, turn))
    };
    reply_when_answered(&context, waiting, respond)
}

fn respond(answer: Result<GroupResponse, ErrorCode>) -> SyncGroupResponse {
    match answer {
        Ok(GroupResponse::Sync(response)) => response,
        Ok(GroupResponse::Join(_)) => unreachable!("a SyncGroup is answered as one"),
        Err(ErrorCode::CoordinatorLoadInProgress) => sync_error(ErrorCode::RebalanceInProgress),
        Err(error) => sync_error(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_join_again_after_a_rebalance_that_is_lost() {
        let response = respond(Err(ErrorCode::CoordinatorLoadInProgress));
        assert_eq!(response.error_code, ErrorCode::RebalanceInProgress.code());
    }
}
