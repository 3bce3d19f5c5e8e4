//! ShareGroupHeartbeat (key 76), version 1 (KIP-932).
//!
//! Behaviour:
//! - Members of a share group join, stay and leave with this request. They send their topics, and
//!   receive their partitions.
//! - A partition is assigned once it has state. That is created after the response, so a new group
//!   gets its partitions with a later heartbeat.
//! - A mirrored group that has members at the source gets COORDINATOR_LOAD_IN_PROGRESS.
//!
//! Missing: nothing.

use ottla_groups::decision::GroupError;
use ottla_groups::share::heartbeat::{ShareReply, validate_member_id};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use super::Served;
use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::groups::{reply_when, when_admitted};
use crate::network::{Close, Reply};

pub(crate) fn handle(context: Context, request: ShareGroupHeartbeatRequest) -> Served {
    if request.member_epoch != 0 {
        return Served::Now(heartbeat(context, request, Ok(())));
    }
    let group_id = request.group_id.clone();
    when_admitted(context, group_id, move |context, admitted| heartbeat(context, request, admitted))
}

fn heartbeat(
    context: Context,
    request: ShareGroupHeartbeatRequest,
    admitted: Result<(), ErrorCode>,
) -> Result<Reply, Close> {
    if let Err(error) = admit(&context, &request).and(admitted.map_err(GroupError::from)) {
        return context.reply(refusal(error));
    }
    let (group_id, client) = (request.group_id.clone(), context.group_client());
    let pending = context
        .write_group(&group_id, |shard, turn| shard.share_heartbeat(&request, &client, turn));
    let changer = context.clone();
    reply_when(&context, pending, move |result| match result.unwrap_or_else(|e| Err(e.into())) {
        Ok(ShareReply { response, change }) => {
            if let Some(change) = change {
                // The group repeats it if it fails.
                changer.change_share_state(&group_id, change);
            }
            response
        }
        Err(error) => refusal(error),
    })
}

fn admit(context: &Context, request: &ShareGroupHeartbeatRequest) -> Result<(), GroupError> {
    context.admit_to_share_group(Operation::Read, &request.group_id)?;
    validate_member_id(&request.member_id)?;
    let mut topics = request.subscribed_topic_names.iter().flatten();
    match topics.all(|topic| context.is_authorized(Operation::Describe, Resource::Topic(topic))) {
        true => Ok(()),
        false => Err(ErrorCode::TopicAuthorizationFailed.into()),
    }
}

fn refusal(error: GroupError) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse {
        error_code: error.code.code(),
        error_message: error.message.map(Into::into),
        ..ShareGroupHeartbeatResponse::default()
    }
}
