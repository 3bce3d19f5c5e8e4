//! CreatePartitions (key 37), versions 0 to 3.
//!
//! Behaviour:
//! - Increases each topic's number of partitions. The broker assigns the new replicas, or the
//!   request does.
//! - A topic that is listed twice is INVALID_REQUEST.
//! - Internal topics are INVALID_TOPIC_EXCEPTION. The number of partitions determines in which one
//!   a group or transaction is stored; if it changed, their data could not be found any more.
//!   The topic of the schema registry is one too: a registry needs exactly one partition.
//!
//! Version notes: 2 flexible; 3 quota violations are errors.
//!
//! Missing: the request's timeout is ignored, as in CreateTopics.

use ottla_common::types::BrokerId;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::create_partitions::request::CreatePartitionsTopic;
use ottla_protocol::messages::create_partitions::response::CreatePartitionsTopicResult;
use ottla_protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse,
};
use serde_json::json;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::dedup::keep_first;
use crate::admin::AdminError;

/// The first version that returns an error when the quota for creating and deleting partitions
/// (KIP-599) is exceeded. Clients of older versions are only throttled.
const STRICT_FROM: i16 = 3;

pub(crate) async fn handle(
    context: Context,
    mut request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let duplicates = keep_first(&mut request.topics, |topic| topic.name.clone());
    let mut results: Vec<CreatePartitionsTopicResult> = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let grown = match duplicates.contains(&topic.name) {
            true => Err((ErrorCode::InvalidRequest, Some("Duplicate topic name.".to_owned()))),
            false => grow(&context, &topic, request.validate_only).await,
        };
        let (code, message) = grown.err().unwrap_or((ErrorCode::None, None));
        results.push(CreatePartitionsTopicResult {
            name: topic.name,
            error_code: code.code(),
            error_message: message.map(Into::into),
            ..CreatePartitionsTopicResult::default()
        });
    }
    CreatePartitionsResponse { results, ..CreatePartitionsResponse::default() }
}

async fn grow(
    context: &Context,
    asked: &CreatePartitionsTopic,
    validate_only: bool,
) -> Result<(), (ErrorCode, Option<String>)> {
    if !context.is_authorized(Operation::Alter, Resource::Topic(&asked.name)) {
        return Err((ErrorCode::TopicAuthorizationFailed, None));
    }
    if context.parts.admin.guards_of(&asked.name).is_some() {
        let message = "The partitions of an internal topic cannot be changed.".to_owned();
        return Err((ErrorCode::InvalidTopicException, Some(message)));
    }
    // `context.image` is the metadata as of this request's arrival. Use the newest instead: the
    // previous request may have created the topic since.
    let image = context.parts.image.load();
    let Some(topic) = image.topic(&asked.name) else {
        return Err((ErrorCode::UnknownTopicOrPartition, None));
    };
    if image.mirrors.topic(&asked.name).is_some_and(|mirror| !mirror.state.is_open()) {
        let message = "The topic is a mirror. Add the partitions in the source cluster.".to_owned();
        return Err((ErrorCode::PolicyViolation, Some(message)));
    }
    let placed = asked.assignments.as_ref().map(|assignments| {
        let brokers = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
        assignments.iter().map(|assignment| brokers(&assignment.broker_ids)).collect()
    });
    let refused = |AdminError { code, message }| (code, Some(message));
    let admin = &context.parts.admin;
    if context.limits_mutations() {
        // Validate first, so that invalid requests are not charged to the quota.
        let checked = admin.create_partitions(topic, asked.count, placed.clone(), true).await;
        checked.map_err(refused)?;
        let total = usize::try_from(asked.count).unwrap_or(0);
        let added = total.saturating_sub(topic.partitions.len());
        context.charge_mutation(added, STRICT_FROM).map_err(refused)?;
    }
    let grown = admin.create_partitions(topic, asked.count, placed, validate_only).await;
    grown.map_err(refused)?;
    if !validate_only {
        let details = || json!({"partitions": asked.count});
        context.audit(Operation::Alter, Resource::Topic(&asked.name), details);
    }
    Ok(())
}
