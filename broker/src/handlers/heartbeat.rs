//! Heartbeat (key 12), versions 0 to 4.
//!
//! Behaviour:
//! - Tells a member whether it has to rejoin. Never waits.
//! - While the group is loading, the response has no error, as in Kafka: the member's session
//!   timeout starts again when the group is loaded.
//!
//! Version notes: 3 static members (KIP-345); 4 flexible.
//!
//! Missing: nothing.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use crate::internal_topics::UncommittedReply;
use crate::network::{Close, Reply};

pub(crate) fn handle(context: Context, request: HeartbeatRequest) -> Result<Reply, Close> {
    let group_id = &request.group_id;
    let result = if context.is_authorized(Operation::Read, Resource::Group(group_id)) {
        let pending = context.write_group(group_id, |shard, turn| shard.heartbeat(&request, turn));
        // Does not wait for the group's records to be committed: the reply only tells the member
        // whether to rejoin.
        pending.and_then(UncommittedReply::skip_commit)
    } else {
        Err(ErrorCode::GroupAuthorizationFailed)
    };
    let error = match result {
        Ok(()) | Err(ErrorCode::CoordinatorLoadInProgress) => ErrorCode::None,
        Err(error) => error,
    };
    context.reply(HeartbeatResponse { error_code: error.code(), ..HeartbeatResponse::default() })
}
