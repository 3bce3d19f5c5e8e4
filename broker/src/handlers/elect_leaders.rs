//! ElectLeaders (key 43), versions 0 to 2.
//!
//! Behaviour:
//! - Elects the preferred leaders of partitions, or gives leaderless partitions any live replica as
//!   leader (an unclean election, which may lose records).
//! - A null list means all partitions; the response then contains only those that were elected or
//!   failed.
//! - This broker writes the elections itself, whether or not it is the controller. It replies when
//!   its own image contains them.
//!
//! Version notes: 1 the election type, and an error for the whole response; 2 flexible.
//!
//! Missing: the request's timeout is ignored, as in CreateTopics.

use std::collections::BTreeMap;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::elect_leaders::response::{PartitionResult, ReplicaElectionResult};
use ottla_protocol::messages::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
use serde_json::json;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use crate::admin::partition_admin::{ElectionType, PerPartition};

/// The election types of the protocol.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

pub(crate) async fn handle(context: Context, request: ElectLeadersRequest) -> ElectLeadersResponse {
    let refused = |code: ErrorCode| ElectLeadersResponse {
        error_code: code.code(),
        ..ElectLeadersResponse::default()
    };
    if !context.is_authorized(Operation::Alter, Resource::Cluster) {
        return denial(&request, context.version());
    }
    let wanted = match request.election_type {
        PREFERRED => ElectionType::Preferred,
        UNCLEAN => ElectionType::Unclean,
        _ => return refused(ErrorCode::InvalidRequest),
    };
    // Use the current image: the previous request may have changed it.
    let image = context.parts.image.load();
    let names_all = request.topic_partitions.is_none();
    let asked = match request.topic_partitions {
        None => all_partitions(&image),
        Some(topics) => {
            let mut asked = PerPartition::new();
            for topic in topics {
                let numbers = topic.partitions.into_iter().map(|number| (number, ()));
                asked.entry(topic.topic.as_str().into()).or_default().extend(numbers);
            }
            asked
        }
    };
    let outcomes = context.parts.admin.elect_leaders(wanted, asked).await;
    for (topic, partitions) in &outcomes {
        for (number, _) in partitions.iter().filter(|(_, outcome)| outcome.is_ok()) {
            context.audit(Operation::Alter, Resource::Cluster, || {
                let is_unclean = wanted == ElectionType::Unclean;
                json!({"topic": **topic, "partition": number, "unclean": is_unclean})
            });
        }
    }
    let elected = outcomes.values().flat_map(|of_topic| of_topic.values());
    let count = u64::try_from(elected.filter(|outcome| outcome.is_ok()).count()).unwrap_or(0);
    context.parts.metrics.leader_elections.add(count);
    if wanted == ElectionType::Unclean {
        context.parts.metrics.unclean_leader_elections.add(count);
    }
    let results = outcomes.into_iter().map(|(topic, partitions)| {
        let partition_results = partitions.into_iter().filter_map(|(partition_id, outcome)| {
            let error = outcome.err();
            let code = error.as_ref().map_or(ErrorCode::None, |error| error.code);
            let message = error.map(|error| error.message).filter(|text| !text.is_empty());
            let is_included = !(names_all && code == ErrorCode::ElectionNotNeeded);
            is_included.then(|| PartitionResult {
                partition_id,
                error_code: code.code(),
                error_message: message.map(Into::into),
                ..PartitionResult::default()
            })
        });
        ReplicaElectionResult {
            topic: (&*topic).into(),
            partition_result: partition_results.collect(),
            ..ReplicaElectionResult::default()
        }
    });
    ElectLeadersResponse {
        replica_election_results: results.collect(),
        ..ElectLeadersResponse::default()
    }
}

/// Repeats the error for each partition: version 0 has no other place for it.
fn denial(request: &ElectLeadersRequest, version: i16) -> ElectLeadersResponse {
    let (code, message) = Resource::Cluster.denial();
    let denied = |partition_id: &i32| PartitionResult {
        partition_id: *partition_id,
        error_code: code.code(),
        error_message: Some(message.into()),
        ..PartitionResult::default()
    };
    let results = request.topic_partitions.iter().flatten().map(|topic| ReplicaElectionResult {
        topic: topic.topic.clone(),
        partition_result: topic.partitions.iter().map(denied).collect(),
        ..ReplicaElectionResult::default()
    });
    ElectLeadersResponse {
        error_code: if version == 0 { 0 } else { code.code() },
        replica_election_results: results.collect(),
        ..ElectLeadersResponse::default()
    }
}

fn all_partitions(image: &MetadataImage) -> PerPartition<()> {
    let topics = image.topics.values().map(|topic| {
        let numbers = (0_i32..).take(topic.partitions.len()).map(|number| (number, ()));
        (topic.name.clone(), numbers.collect::<BTreeMap<_, _>>())
    });
    topics.collect()
}
