//! CreateTopics (key 19), versions 2 to 7.
//!
//! Behaviour:
//! - Validates and creates each topic independently. Duplicate names are refused.
//! - -1 partitions or replicas mean the broker's defaults; with an assignment, both must be -1.
//! - Needs Create on the cluster or the topic; the details in the response need DescribeConfigs.
//! - Replies when this broker's image contains the topics.
//!
//! Version notes: 4 defaults (KIP-464); 5 flexible, and partitions, replicas and configs in the
//! response (KIP-525); 7 topic IDs (KIP-516).
//!
//! Missing: the request's timeout is ignored. A write to the coordinator either succeeds soon or is
//! reported as unknown.

use std::collections::BTreeMap;

use ottla_common::types::BrokerId;
use ottla_metadata::config::Overrides;
use ottla_metadata::config::describe::describe_topic;
use ottla_metadata::limits::PARTITIONS_PER_TOPIC_MAX;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::create_topics::request::CreatableTopic;
use ottla_protocol::messages::create_topics::response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use ottla_protocol::messages::create_topics::{CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::wire::KafkaString;
use serde_json::json;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::dedup::keep_first;
use crate::admin::{AdminError, CreatedTopic, TopicSpec};

/// The topic of KRaft's log; clients must not create it.
const CLUSTER_METADATA_TOPIC: &str = "__cluster_metadata";

/// The first version whose response contains partitions, replicas and configs.
const DETAILS_FROM: i16 = 5;

/// The first version that returns an error when the controller mutation quota (KIP-599) is
/// exceeded. Older clients are only throttled.
const STRICT_FROM: i16 = 6;

pub(crate) async fn handle(
    context: Context,
    mut request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    // The limit for one topic also applies to the request as a whole.
    let is_excessive = partitions_in_all(&request.topics) > PARTITIONS_PER_TOPIC_MAX;
    let duplicates = keep_first(&mut request.topics, |topic| topic.name.clone());
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let name = topic.name.clone();
        if duplicates.contains(&name) {
            let error = AdminError::new(ErrorCode::InvalidRequest, "Duplicate topic name.");
            topics.push(refusal(name, &error));
            continue;
        }
        let configs = configs_of(&topic);
        let created = match is_excessive {
            true => Err(excessive()),
            false => create(&context, topic, configs.clone(), request.validate_only).await,
        };
        topics.push(match created {
            Ok(created) => success(&context, name, configs, created),
            Err(error) => refusal(name, &error),
        });
    }
    CreateTopicsResponse { topics, ..CreateTopicsResponse::default() }
}

async fn create(
    context: &Context,
    topic: CreatableTopic,
    configs: Vec<(String, Option<String>)>,
    validate_only: bool,
) -> Result<CreatedTopic, AdminError> {
    if !context.may_create_topic(&topic.name) {
        let code = ErrorCode::TopicAuthorizationFailed;
        return Err(AdminError::new(code, "Authorization failed."));
    }
    let invalid = |text: String| AdminError::new(ErrorCode::InvalidRequest, text);
    if &*topic.name == CLUSTER_METADATA_TOPIC {
        return Err(invalid(format!("Creation of internal topic {} is prohibited.", topic.name)));
    }
    if !topic.assignments.is_empty() {
        let assigned = "A manual partition assignment was specified, but";
        if topic.replication_factor != -1 {
            return Err(invalid(format!("{assigned} replication factor was not set to -1.")));
        }
        if topic.num_partitions != -1 {
            return Err(invalid(format!("{assigned} numPartitions was not set to -1.")));
        }
    }
    let nulls = configs.iter().filter(|(_, value)| value.is_none());
    let nulls: Vec<&str> = nulls.map(|(name, _)| name.as_str()).collect();
    if !nulls.is_empty() {
        let text = format!("Null value not supported for topic configs: {}", nulls.join(","));
        return Err(AdminError::new(ErrorCode::InvalidConfig, text));
    }
    let mut assignments = BTreeMap::new();
    for assignment in &topic.assignments {
        let brokers = assignment.broker_ids.iter().copied().map(BrokerId).collect();
        if assignments.insert(assignment.partition_index, brokers).is_some() {
            let text = "Found multiple manual partition assignments for one partition.";
            return Err(AdminError::new(ErrorCode::InvalidReplicaAssignment, text));
        }
    }
    let spec = TopicSpec {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments,
        configs,
    };
    let admin = &context.parts.admin;
    if context.limits_mutations() {
        // Validate first, so that invalid topics are not charged to the quota.
        let checked = admin.create_topic(spec.clone(), true).await?;
        context.charge_mutation(usize::try_from(checked.partitions).unwrap_or(0), STRICT_FROM)?;
    }
    let created = admin.create_topic(spec, validate_only).await?;
    if !validate_only {
        context.audit(Operation::Create, Resource::Topic(&topic.name), || {
            let CreatedTopic { id, partitions, replication_factor: factor } = created;
            json!({"id": id.to_string(), "partitions": partitions, "replication_factor": factor})
        });
    }
    Ok(created)
}

fn success(
    context: &Context,
    name: KafkaString,
    configs: Vec<(String, Option<String>)>,
    created: CreatedTopic,
) -> CreatableTopicResult {
    let result = CreatableTopicResult {
        name,
        topic_id: created.id,
        error_message: None,
        ..CreatableTopicResult::default()
    };
    if context.version() < DETAILS_FROM {
        return result;
    }
    if !context.is_authorized_unaudited(Operation::DescribeConfigs, Resource::Topic(&result.name)) {
        let topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
        return CreatableTopicResult {
            topic_config_error_code,
            configs: Some(Vec::new()),
            ..result
        };
    }
    let set: Overrides =
        configs.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    let effective = context.parts.dynamic.at(&context.parts.image.load());
    let entries = describe_topic(&set, &effective.layers());
    let configs = entries.into_iter().map(|entry| CreatableTopicConfigs {
        name: entry.name.into(),
        value: entry.value.map(Into::into),
        read_only: entry.read_only,
        config_source: entry.source.code(),
        is_sensitive: entry.sensitive,
        ..CreatableTopicConfigs::default()
    });
    CreatableTopicResult {
        num_partitions: created.partitions,
        replication_factor: created.replication_factor,
        configs: Some(configs.collect()),
        ..result
    }
}

fn refusal(name: KafkaString, error: &AdminError) -> CreatableTopicResult {
    CreatableTopicResult {
        name,
        error_code: error.code.code(),
        error_message: Some(error.message.as_str().into()),
        configs: Some(Vec::new()),
        ..CreatableTopicResult::default()
    }
}

fn excessive() -> AdminError {
    let text = "Excessively large number of partitions per request.";
    AdminError::new(ErrorCode::PolicyViolation, text)
}

/// The topic's configs. For duplicate keys, the last value counts.
fn configs_of(topic: &CreatableTopic) -> Vec<(String, Option<String>)> {
    let configs = topic.configs.iter().map(|config| {
        let value = config.value.as_ref().map(ToString::to_string);
        (config.name.to_string(), value)
    });
    configs.collect::<BTreeMap<_, _>>().into_iter().collect()
}

/// The number of partitions in the request. A topic with the default number counts as one.
fn partitions_in_all(topics: &[CreatableTopic]) -> usize {
    let counts = topics.iter().map(|topic| {
        usize::try_from(topic.num_partitions).unwrap_or(topic.assignments.len()).max(1)
    });
    counts.fold(0, usize::saturating_add)
}
