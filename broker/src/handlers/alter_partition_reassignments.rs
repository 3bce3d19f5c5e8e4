//! AlterPartitionReassignments (key 45), versions 0 to 1.
//!
//! Behaviour:
//! - Starts to move each partition's replicas to the requested brokers, from wherever an earlier
//!   reassignment has got to. Null replicas cancel the current reassignment.
//! - The reassignments of a topic's partitions start together. The controller completes each one
//!   when all new replicas are in sync.
//!
//! Version notes: 1 whether the replication factor may change; before, it may.
//!
//! Missing: the request's timeout is ignored, as in CreateTopics.

use ottla_common::types::BrokerId;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::alter_partition_reassignments::response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use ottla_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use serde_json::json;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use crate::admin::partition_admin::{Move, PerPartition};

pub(crate) async fn handle(
    context: Context,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let may_resize = request.allow_replication_factor_change;
    let answer = |error: ErrorCode| AlterPartitionReassignmentsResponse {
        error_code: error.code(),
        allow_replication_factor_change: may_resize,
        ..AlterPartitionReassignmentsResponse::default()
    };
    if !context.is_authorized(Operation::Alter, Resource::Cluster) {
        // Java's client reports an unknown error unless each partition has a response.
        let denial = ErrorCode::ClusterAuthorizationFailed;
        let responses = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|asked| ReassignablePartitionResponse {
                partition_index: asked.partition_index,
                error_code: denial.code(),
                ..ReassignablePartitionResponse::default()
            });
            ReassignableTopicResponse {
                partitions: partitions.collect(),
                name: topic.name,
                ..ReassignableTopicResponse::default()
            }
        });
        return AlterPartitionReassignmentsResponse {
            responses: responses.collect(),
            ..answer(denial)
        };
    }
    let mut moves: PerPartition<Move> = PerPartition::new();
    for topic in request.topics {
        let of_topic = moves.entry(topic.name.as_str().into()).or_default();
        for partition in topic.partitions {
            let brokers = |ids: Vec<i32>| ids.into_iter().map(BrokerId).collect();
            of_topic.insert(partition.partition_index, partition.replicas.map(brokers));
        }
    }
    let outcomes = context.parts.admin.reassign(moves.clone(), may_resize).await;
    for (topic, partitions) in &outcomes {
        for (number, _) in partitions.iter().filter(|(_, outcome)| outcome.is_ok()) {
            context.audit(Operation::Alter, Resource::Cluster, || {
                let replicas = moves.get(topic).and_then(|moves| moves.get(number));
                json!({"topic": **topic, "partition": number, "replicas": replicas})
            });
        }
    }
    let responses = outcomes.into_iter().map(|(topic, partitions)| {
        let partitions = partitions.into_iter().map(|(partition_index, outcome)| {
            let error = outcome.err();
            ReassignablePartitionResponse {
                partition_index,
                error_code: error.as_ref().map_or(ErrorCode::None, |error| error.code).code(),
                error_message: error.map(|error| error.message.into()),
                ..ReassignablePartitionResponse::default()
            }
        });
        ReassignableTopicResponse {
            name: (&*topic).into(),
            partitions: partitions.collect(),
            ..ReassignableTopicResponse::default()
        }
    });
    AlterPartitionReassignmentsResponse {
        responses: responses.collect(),
        ..answer(ErrorCode::None)
    }
}
