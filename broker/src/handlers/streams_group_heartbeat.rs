//! StreamsGroupHeartbeat (key 88), versions 0 to 1 (KIP-1071).
//!
//! Behaviour:
//! - The threads of a Kafka Streams application join, stay and leave with this request. They send
//!   their topology and the tasks that they own, and receive their tasks and the group's status.
//! - Missing internal topics are created after the response, with the client's rights.
//!
//! Version notes: 1 a 64-bit recovery lag, and the status for missing client tags.
//!
//! Missing: as in Kafka, source topics by regular expression, changes of the topology and warm-up
//! tasks. No member is asked for a description of its topology (KIP-1331).

mod creation;

use std::time::Duration;

use ottla_groups::decision::GroupError;
use ottla_groups::streams::heartbeat::{StreamsHeartbeat, StreamsReply};
use ottla_groups::streams::layout::StatusCode;
use ottla_groups::streams::topology::named_topics;
use ottla_groups::streams::validation::validate_names;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};

use super::Served;
use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::groups::{reply_when, when_admitted};
use crate::network::{Close, Reply};

pub(crate) fn handle(context: Context, request: StreamsGroupHeartbeatRequest) -> Served {
    if request.member_epoch != 0 {
        return Served::Now(heartbeat(context, request, Ok(())));
    }
    let group_id = request.group_id.clone();
    when_admitted(context, group_id, move |context, admitted| heartbeat(context, request, admitted))
}

fn heartbeat(
    context: Context,
    request: StreamsGroupHeartbeatRequest,
    admitted: Result<(), ErrorCode>,
) -> Result<Reply, Close> {
    if let Err(error) = admit(&context, &request).and(admitted.map_err(GroupError::from)) {
        return context.reply(refusal(error));
    }
    let (api_version, client) = (context.version(), context.group_client());
    let heartbeat = StreamsHeartbeat { request: &request, api_version, client: &client };
    let pending =
        context.write_group(&request.group_id, |it, turn| it.streams_heartbeat(heartbeat, turn));
    let creator = context.clone();
    reply_when(&context, pending, move |result| match result.unwrap_or_else(|e| Err(e.into())) {
        Ok(reply) => respond(&creator, reply),
        Err(error) => refusal(error),
    })
}

fn admit(context: &Context, request: &StreamsGroupHeartbeatRequest) -> Result<(), GroupError> {
    if !context.offers_streams_groups() {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    if !context.is_authorized(Operation::Read, Resource::Group(&request.group_id)) {
        return Err(ErrorCode::GroupAuthorizationFailed.into());
    }
    let Some(topology) = &request.topology else { return Ok(()) };
    validate_names(topology)?;
    let may_describe =
        |name: &str| context.is_authorized(Operation::Describe, Resource::Topic(name));
    match named_topics(topology).all(|name| may_describe(name)) {
        true => Ok(()),
        false => Err(ErrorCode::TopicAuthorizationFailed.into()),
    }
}

fn respond(context: &Context, reply: StreamsReply) -> StreamsGroupHeartbeatResponse {
    let StreamsReply { mut response, missing_topics } = reply;
    if missing_topics.is_empty() {
        return response;
    }
    // Long enough for every member to see a failure.
    let interval =
        Duration::from_millis(u64::try_from(response.heartbeat_interval_ms).unwrap_or(0));
    let obstacle = context.create_streams_topics(&missing_topics, 2 * interval);
    let mut statuses = response.status.iter_mut().flatten();
    let status = statuses.find(|it| it.status_code == StatusCode::MissingInternalTopics as i8);
    if let (Some(status), Some(obstacle)) = (status, obstacle) {
        status.status_detail = format!("{}; {obstacle}", status.status_detail).into();
    }
    response
}

fn refusal(error: GroupError) -> StreamsGroupHeartbeatResponse {
    StreamsGroupHeartbeatResponse {
        error_code: error.code.code(),
        error_message: error.message.map(Into::into),
        ..StreamsGroupHeartbeatResponse::default()
    }
}
