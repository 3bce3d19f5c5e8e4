//! AlterShareGroupOffsets (key 91), version 0 (KIP-932).
//!
//! Behaviour:
//! - Sets the start offsets of a share group without members, and forgets which of the records
//!   after them were delivered. Creates the group if there is none.
//! - Each partition has its own result. Of a partition that is named twice, the last offset counts.
//!
//! Missing: nothing.

use std::collections::BTreeMap;

use ottla_common::types::TopicId;
use ottla_groups::decision::GroupError;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::alter_share_group_offsets::request::{
    AlterShareGroupOffsetsRequestPartition as AskedPartition,
    AlterShareGroupOffsetsRequestTopic as AskedTopic,
};
use ottla_protocol::messages::alter_share_group_offsets::response::{
    AlterShareGroupOffsetsResponsePartition as PartitionResult,
    AlterShareGroupOffsetsResponseTopic as TopicResult,
};
use ottla_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
};
use serde_json::json;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::groups::committed;
use super::shared::share_groups::code_and_message;

pub(crate) async fn handle(
    context: Context,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let altered = alter(&context, &request).await;
    let (error_code, error_message) = code_and_message(altered.as_ref().err());
    let responses = altered.unwrap_or_default();
    AlterShareGroupOffsetsResponse { error_code, error_message, responses, ..Default::default() }
}

async fn alter(
    context: &Context,
    request: &AlterShareGroupOffsetsRequest,
) -> Result<Vec<TopicResult>, GroupError> {
    let group_id = request.group_id.as_str();
    context.admit_to_share_group(Operation::Read, group_id)?;
    if group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }
    let ids: Vec<_> = request.topics.iter().map(|topic| id_of(context, topic)).collect();
    let mut wanted = BTreeMap::new();
    for (topic, id) in request.topics.iter().zip(&ids) {
        for asked in &topic.partitions {
            wanted.extend(check(context, *id, asked).ok().map(|key| (key, asked.start_offset)));
        }
    }
    let offsets = wanted.iter().map(|((id, partition), offset)| (*id, *partition, *offset));
    let offsets: Vec<_> = offsets.collect();
    let beginning =
        context.write_group(group_id, |it, turn| it.alter_share_offsets(group_id, offsets, turn));
    let change = committed(beginning).await?;
    let results = context.change_share_state(group_id, change).results().await?;
    let mut outcomes = BTreeMap::new();
    outcomes.extend(wanted.into_keys().zip(results));
    let topics = request.topics.iter().zip(ids).map(|(topic, id)| {
        let partitions = topic.partitions.iter().map(|asked| {
            let outcome = |key| outcomes.get(&key).copied().unwrap_or(Ok(()));
            let error = check(context, id, asked).and_then(outcome).err().map(GroupError::from);
            let (partition_index, offset) = (asked.partition_index, asked.start_offset);
            if error.is_none() {
                let name = topic.topic_name.as_str();
                context.audit(
                    Operation::Read,
                    Resource::Group(group_id),
                    || json!({"topic": name, "partition": partition_index, "offset": offset}),
                );
            }
            let (error_code, error_message) = code_and_message(error.as_ref());
            PartitionResult { partition_index, error_code, error_message, ..Default::default() }
        });
        TopicResult {
            topic_name: topic.topic_name.clone(),
            topic_id: id.unwrap_or_default(),
            partitions: partitions.collect(),
            ..TopicResult::default()
        }
    });
    Ok(topics.collect())
}

fn id_of(context: &Context, topic: &AskedTopic) -> Result<TopicId, ErrorCode> {
    if !context.is_authorized(Operation::Read, Resource::Topic(&topic.topic_name)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    context.image.topic(&topic.topic_name).map(|it| it.id).ok_or(ErrorCode::UnknownTopicOrPartition)
}

fn check(
    context: &Context,
    id: Result<TopicId, ErrorCode>,
    asked: &AskedPartition,
) -> Result<(TopicId, i32), ErrorCode> {
    let (id, partition) = (id?, asked.partition_index);
    let found = context.image.topic_by_id(id).and_then(|topic| topic.partition(partition));
    match found {
        None => Err(ErrorCode::UnknownTopicOrPartition),
        // -1 leaves the start to `share.auto.offset.reset`.
        Some(_) if asked.start_offset < -1 => Err(ErrorCode::InvalidRequest),
        Some(_) => Ok((id, partition)),
    }
}
