//! ConsumerGroupHeartbeat (key 68), versions 0 to 1 (KIP-848).
//!
//! Behaviour:
//! - Members join, stay and leave with this request. They send their subscription and the
//!   partitions that they own, and receive their assignment. It never waits for other members; the
//!   reply is sent once its records are committed.
//! - A subscription pattern matches only the topics that its member may describe. Each heartbeat
//!   applies the current ACLs.
//!
//! Version notes: 1 subscription patterns, and member IDs that clients generate (KIP-1082).
//!
//! Missing: nothing.

use ottla_groups::assignors::Assignment;
use ottla_groups::consumer::heartbeat::HeartbeatResult;
use ottla_groups::decision::{GroupClient, GroupError};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::consumer_group_heartbeat::response::{
    Assignment as AssignmentResponse, TopicPartitions,
};
use ottla_protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};

use super::Served;
use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::groups::{reply_when, when_admitted};
use crate::network::{Close, Reply};

pub(crate) fn handle(context: Context, request: ConsumerGroupHeartbeatRequest) -> Served {
    if request.member_epoch != 0 {
        return Served::Now(heartbeat(context, request, Ok(())));
    }
    let group_id = request.group_id.clone();
    when_admitted(context, group_id, move |context, admitted| heartbeat(context, request, admitted))
}

fn heartbeat(
    context: Context,
    request: ConsumerGroupHeartbeatRequest,
    admitted: Result<(), ErrorCode>,
) -> Result<Reply, Close> {
    let version = context.version();
    let client = GroupClient { viewer: context.topic_viewer(), ..context.group_client() };
    let pending = authorize(&context, &request).and(admitted).and_then(|()| {
        context.write_group(&request.group_id, |shard, turn| {
            shard.consumer_heartbeat(&request, version, &client, turn)
        })
    });
    reply_when(&context, pending, |result| match result {
        Ok(Ok(result)) => respond(result),
        Ok(Err(GroupError { code, message })) => ConsumerGroupHeartbeatResponse {
            error_code: code.code(),
            error_message: message.map(Into::into),
            ..ConsumerGroupHeartbeatResponse::default()
        },
        Err(error) => ConsumerGroupHeartbeatResponse {
            error_code: error.code(),
            ..ConsumerGroupHeartbeatResponse::default()
        },
    })
}

fn authorize(context: &Context, request: &ConsumerGroupHeartbeatRequest) -> Result<(), ErrorCode> {
    if !context.offers_consumer_groups() {
        return Err(ErrorCode::UnsupportedVersion);
    }
    if !context.is_authorized(Operation::Read, Resource::Group(&request.group_id)) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }
    let mut topics = request.subscribed_topic_names.iter().flatten();
    if !topics.all(|topic| context.is_authorized(Operation::Describe, Resource::Topic(topic))) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    Ok(())
}

fn respond(result: HeartbeatResult) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse {
        member_id: Some(result.member_id),
        member_epoch: result.member_epoch,
        heartbeat_interval_ms: result.heartbeat_interval_ms,
        assignment: result.assignment.map(assignment),
        ..ConsumerGroupHeartbeatResponse::default()
    }
}

fn assignment(assignment: Assignment) -> AssignmentResponse {
    let topics = assignment.into_iter().map(|(topic_id, partitions)| TopicPartitions {
        topic_id,
        partitions: partitions.into_iter().collect(),
        ..TopicPartitions::default()
    });
    AssignmentResponse { topic_partitions: topics.collect(), ..AssignmentResponse::default() }
}
