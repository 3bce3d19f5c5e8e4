//! DeleteShareGroupOffsets (key 92), version 0 (KIP-932).
//!
//! Behaviour:
//! - Deletes the state that a share group without members has for topics, so that it starts them
//!   again by `share.auto.offset.reset`. Each topic has its own result.
//! - A topic of which the group has no state is UNKNOWN_TOPIC_OR_PARTITION.
//!
//! Missing: nothing.

use std::collections::{HashMap, HashSet};

use ottla_common::types::TopicId;
use ottla_groups::decision::GroupError;
use ottla_groups::share::state::StateWork;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, response,
};
use serde_json::json;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::groups::committed;
use super::shared::share_groups::code_and_message;

type TopicResult = response::DeleteShareGroupOffsetsResponseTopic;

pub(crate) async fn handle(
    context: Context,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let deleted = delete(&context, &request).await;
    let (error_code, error_message) = code_and_message(deleted.as_ref().err());
    let responses = deleted.unwrap_or_default();
    DeleteShareGroupOffsetsResponse { error_code, error_message, responses, ..Default::default() }
}

async fn delete(
    context: &Context,
    request: &DeleteShareGroupOffsetsRequest,
) -> Result<Vec<TopicResult>, GroupError> {
    let group_id = request.group_id.as_str();
    context.admit_to_share_group(Operation::Delete, group_id)?;
    if group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }
    let ids: Vec<_> = request.topics.iter().map(|it| id_of(context, &it.topic_name)).collect();
    let doomed: HashSet<TopicId> = ids.iter().flatten().copied().collect();
    let beginning = context.write_group(group_id, |shard, turn| {
        shard.delete_share_state(group_id, |id| doomed.contains(id), turn)
    });
    let change = committed(beginning).await?;
    let partitions = match &change.work {
        StateWork::Delete(partitions) => partitions.clone(),
        StateWork::Initialize(_) => Vec::new(),
    };
    let results = context.change_share_state(group_id, change).results().await?;
    let mut outcomes: HashMap<TopicId, Result<(), ErrorCode>> = HashMap::new();
    for ((id, _), result) in partitions.into_iter().zip(results) {
        let outcome = outcomes.entry(id).or_insert(Ok(()));
        *outcome = outcome.and(result);
    }
    let topics = request.topics.iter().zip(ids).map(|(topic, id)| {
        let error = match id.map(|id| outcomes.get(&id)) {
            Ok(Some(Ok(()))) => None,
            Ok(Some(&Err(code))) | Err(code) => Some(code.into()),
            Ok(None) => {
                let text = "There is no offset information to delete.";
                Some(GroupError::new(ErrorCode::UnknownTopicOrPartition, text))
            }
        };
        let topic_name = topic.topic_name.clone();
        if error.is_none() {
            let details = || json!({"topic": topic_name.as_str()});
            context.audit(Operation::Delete, Resource::Group(group_id), details);
        }
        let (error_code, error_message) = code_and_message(error.as_ref());
        let topic_id = id.unwrap_or_default();
        TopicResult { topic_name, topic_id, error_code, error_message, ..Default::default() }
    });
    Ok(topics.collect())
}

fn id_of(context: &Context, name: &str) -> Result<TopicId, ErrorCode> {
    if !context.is_authorized(Operation::Read, Resource::Topic(name)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    context.image.topic(name).map(|topic| topic.id).ok_or(ErrorCode::UnknownTopicOrPartition)
}
