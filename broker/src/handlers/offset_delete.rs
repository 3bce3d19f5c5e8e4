//! OffsetDelete (key 47), version 0.
//!
//! Behaviour:
//! - Deletes a group's offsets of topics to which no member is subscribed:
//!   GROUP_SUBSCRIBED_TO_TOPIC otherwise. Deleting an offset that does not exist succeeds.
//!
//! Missing: nothing.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::offset_delete::response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use ottla_protocol::messages::offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};
use serde_json::json;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::groups::reply_when;
use crate::network::{Close, Reply};

pub(crate) fn handle(context: Context, request: OffsetDeleteRequest) -> Result<Reply, Close> {
    let group_id = &request.group_id;
    let refused = |error: ErrorCode| OffsetDeleteResponse {
        error_code: error.code(),
        ..OffsetDeleteResponse::default()
    };
    if !context.is_authorized(Operation::Delete, Resource::Group(group_id)) {
        return context.reply(refused(ErrorCode::GroupAuthorizationFailed));
    }
    if group_id.is_empty() {
        return context.reply(refused(ErrorCode::InvalidGroupId));
    }
    let checks: Vec<Option<ErrorCode>> = check(&context, &request);
    let named = request.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|partition| (topic.name.as_str(), partition.partition_index))
    });
    let deleted = named.zip(&checks).filter(|(_, refused)| refused.is_none());
    let deleted: Vec<(&str, i32)> = deleted.map(|(named, _)| named).collect();
    let pending =
        context.write_group(group_id, |shard, turn| shard.delete_offsets(group_id, &deleted, turn));
    let client = context.clone();
    reply_when(&context, pending, move |result| match result.and_then(|deleted| deleted) {
        Err(error) => refused(error),
        Ok(codes) => {
            let response = respond(&request, &checks, &codes);
            audit(&client, &request.group_id, &response);
            response
        }
    })
}

fn audit(context: &Context, group_id: &str, response: &OffsetDeleteResponse) {
    for topic in &response.topics {
        for deleted in topic.partitions.iter().filter(|partition| partition.error_code == 0) {
            let details = || json!({"topic": *topic.name, "partition": deleted.partition_index});
            context.audit(Operation::Delete, Resource::Group(group_id), details);
        }
    }
}

/// The error of each partition in the request, if any.
fn check(context: &Context, request: &OffsetDeleteRequest) -> Vec<Option<ErrorCode>> {
    let checked = request.topics.iter().flat_map(|topic| {
        let found = context.image.topic(&topic.name);
        let may_read = context.is_authorized(Operation::Read, Resource::Topic(&topic.name));
        topic.partitions.iter().map(move |partition| {
            let is_there =
                found.is_some_and(|found| found.partition(partition.partition_index).is_some());
            match (may_read, is_there) {
                (false, _) => Some(ErrorCode::TopicAuthorizationFailed),
                (true, false) => Some(ErrorCode::UnknownTopicOrPartition),
                (true, true) => None,
            }
        })
    });
    checked.collect()
}

/// `checks` has an entry for each partition of the request, `codes` only for those that passed the
/// check. Both are in the order of the request.
fn respond(
    request: &OffsetDeleteRequest,
    checks: &[Option<ErrorCode>],
    codes: &[ErrorCode],
) -> OffsetDeleteResponse {
    let (mut checks, mut codes) = (checks.iter(), codes.iter());
    let mut next = || match checks.next() {
        Some(Some(refused)) => *refused,
        _ => codes.next().copied().unwrap_or(ErrorCode::UnknownServerError),
    };
    let topics = request.topics.iter().map(|topic| OffsetDeleteResponseTopic {
        name: topic.name.clone(),
        partitions: topic
            .partitions
            .iter()
            .map(|partition| OffsetDeleteResponsePartition {
                partition_index: partition.partition_index,
                error_code: next().code(),
            })
            .collect(),
    });
    OffsetDeleteResponse { topics: topics.collect(), ..OffsetDeleteResponse::default() }
}
