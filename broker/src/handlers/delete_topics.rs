//! DeleteTopics (key 20), versions 1 to 6.
//!
//! Behaviour:
//! - Deletes each topic independently, and replies when this broker's image no longer contains
//!   them. The brokers move the logs to their trash later.
//! - INVALID_REQUEST for an entry with neither name nor ID, or with both, and for a topic that is
//!   listed more than once; that topic is not deleted.
//! - A name that the client may not describe is TOPIC_AUTHORIZATION_FAILED whether or not it
//!   exists, and is not revealed for an ID.
//! - TOPIC_DELETION_DISABLED if `delete.topic.enable` is false, whether or not the topic exists.
//!
//! Version notes: 3 that error in place of INVALID_REQUEST; 4 flexible; 5 error messages, quota
//! violations are errors (KIP-599); 6 topics by ID (KIP-516).
//!
//! Missing: the request's timeout is ignored, as in CreateTopics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_common::types::TopicId;
use ottla_metadata::image::TopicImage;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::delete_topics::request::DeleteTopicState;
use ottla_protocol::messages::delete_topics::response::DeletableTopicResult;
use ottla_protocol::messages::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
use serde_json::json;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::topics::{UNKNOWN_TOPIC, UNKNOWN_TOPIC_ID};
use crate::admin::AdminError;

/// The first version whose clients know TOPIC_DELETION_DISABLED.
const DISABLED_FROM: i16 = 3;

/// The first version that identifies topics by ID.
const TOPIC_IDS_FROM: i16 = 6;

/// The first version that returns an error when the quota is exceeded.
pub(super) const STRICT_FROM: i16 = 5;

pub(crate) async fn handle(context: Context, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    delete_all(context, request, false).await
}

/// With `purge`, the brokers keep no copy of the logs.
pub(super) async fn delete_all(
    context: Context,
    request: DeleteTopicsRequest,
    purge: bool,
) -> DeleteTopicsResponse {
    let asked = if context.version() >= TOPIC_IDS_FROM {
        request.topics
    } else {
        let named = |name| DeleteTopicState { name: Some(name), ..DeleteTopicState::default() };
        request.topic_names.into_iter().map(named).collect()
    };
    let counts = count_by_topic(&context, &asked);
    let mut reported_duplicates = BTreeSet::new();
    let mut responses: Vec<DeletableTopicResult> = Vec::with_capacity(asked.len());
    for topic in asked {
        let is_duplicate = counts.get(&identity(&context, &topic)).is_some_and(|count| *count > 1);
        // Equal entries share one result. A topic listed by name and by ID has one for each.
        if is_duplicate && !reported_duplicates.insert((topic.name.clone(), topic.topic_id)) {
            continue;
        }
        let deleted = match is_duplicate {
            true => Err(invalid("Duplicate topic name.")),
            false => delete(&context, &topic, purge).await,
        };
        responses.push(match deleted {
            Ok(deleted) => DeletableTopicResult {
                name: Some(deleted.name.clone().into()),
                topic_id: deleted.id,
                ..DeletableTopicResult::default()
            },
            Err(error) => DeletableTopicResult {
                name: topic.name.or_else(|| {
                    let is_denied = error.code == ErrorCode::TopicAuthorizationFailed;
                    let name = visible_name(&context, topic.topic_id).filter(|_| is_denied);
                    name.cloned().map(Into::into)
                }),
                topic_id: topic.topic_id,
                error_code: error.code.code(),
                error_message: Some(error.message.into()),
                ..DeletableTopicResult::default()
            },
        });
    }
    DeleteTopicsResponse { responses, ..DeleteTopicsResponse::default() }
}

pub(super) fn check_enabled(context: &Context) -> Result<(), AdminError> {
    if context.parts.config.topics.delete_topic_enable {
        return Ok(());
    }
    Err(AdminError::new(ErrorCode::TopicDeletionDisabled, "Topic deletion is disabled."))
}

async fn delete(
    context: &Context,
    asked: &DeleteTopicState,
    purge: bool,
) -> Result<Arc<TopicImage>, AdminError> {
    check_enabled(context).map_err(|error| match context.version() {
        DISABLED_FROM.. => error,
        _ => invalid(&error.message),
    })?;
    let topic = find(context, asked)?;
    authorize(context, Operation::Delete, &topic.name)?;
    context.charge_mutation(topic.partitions.len(), STRICT_FROM)?;
    context.parts.admin.remove_topic(&topic, purge).await?;
    let details = || match purge {
        true => json!({"id": topic.id.to_string(), "purge": true}),
        false => json!({"id": topic.id.to_string()}),
    };
    context.audit(Operation::Delete, Resource::Topic(&topic.name), details);
    Ok(topic)
}

/// Delete on the cluster stands for Describe and Delete on every topic.
pub(super) fn authorize(
    context: &Context,
    operation: Operation,
    name: &str,
) -> Result<(), AdminError> {
    let is_allowed = context.is_authorized_unaudited(Operation::Delete, Resource::Cluster)
        || context.is_authorized(operation, Resource::Topic(name));
    let (code, message) = Resource::Topic(name).denial();
    if is_allowed { Ok(()) } else { Err(AdminError::new(code, message)) }
}

/// The name of a topic that is requested by ID, if the client may know it.
fn visible_name(context: &Context, id: TopicId) -> Option<&Arc<str>> {
    let name = &context.image.topic_by_id(id)?.name;
    may_see(context, name).then_some(name)
}

pub(super) fn may_see(context: &Context, name: &str) -> bool {
    context.is_authorized_unaudited(Operation::Delete, Resource::Cluster)
        || context.is_authorized_unaudited(Operation::Describe, Resource::Topic(name))
}

fn find(context: &Context, asked: &DeleteTopicState) -> Result<Arc<TopicImage>, AdminError> {
    let has_id = !asked.topic_id.is_zero();
    let (found, missing) = match &asked.name {
        Some(_) if has_id => {
            return Err(invalid("You may not specify both topic name and topic id."));
        }
        None if !has_id => return Err(invalid("Neither topic name nor id were specified.")),
        Some(name) => {
            authorize(context, Operation::Describe, name)?;
            let missing = AdminError::new(ErrorCode::UnknownTopicOrPartition, UNKNOWN_TOPIC);
            (context.image.topic(name), missing)
        }
        None => (
            context.image.topic_by_id(asked.topic_id),
            AdminError::new(ErrorCode::UnknownTopicId, UNKNOWN_TOPIC_ID),
        ),
    };
    found.cloned().ok_or(missing)
}

fn invalid(text: &str) -> AdminError {
    AdminError::new(ErrorCode::InvalidRequest, text)
}

/// The topic's name and ID, so that an entry by name equals one by ID. For an unknown or hidden
/// topic, only what the request has.
fn identity(context: &Context, asked: &DeleteTopicState) -> (Option<String>, TopicId) {
    let known = match &asked.name {
        Some(name) => context.image.topic(name),
        None => context.image.topic_by_id(asked.topic_id),
    };
    match known.filter(|topic| visible_name(context, topic.id).is_some()) {
        Some(topic) => (Some(topic.name.to_string()), topic.id),
        None => (asked.name.as_ref().map(ToString::to_string), asked.topic_id),
    }
}

/// How often the request lists each topic.
fn count_by_topic(
    context: &Context,
    asked: &[DeleteTopicState],
) -> BTreeMap<(Option<String>, TopicId), usize> {
    let mut counts = BTreeMap::new();
    // Entries with neither name nor ID are invalid, but not duplicates of each other.
    let topics = asked.iter().filter(|topic| topic.name.is_some() || !topic.topic_id.is_zero());
    for topic in topics {
        *counts.entry(identity(context, topic)).or_insert(0) += 1;
    }
    counts
}
