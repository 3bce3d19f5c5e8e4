//! AlterReplicaLogDirs (key 34), versions 1 to 2.
//!
//! Behaviour:
//! - Moves replicas to other log directories of this broker. Each replica is copied, and the copy
//!   replaces it when it is complete. The reply is sent when the move has started; DescribeLogDirs
//!   shows its progress. Naming another directory restarts the move; naming the replica's current
//!   one cancels it.
//! - A replica that is not on this broker yet will be created in the directory. The response is
//!   still REPLICA_NOT_AVAILABLE, or UNKNOWN_TOPIC_OR_PARTITION if the partition does not exist.
//! - A cordoned directory is INVALID_REPLICA_ASSIGNMENT.
//!
//! Version notes: 2 flexible.
//!
//! Missing: nothing.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_common::tasks;
use ottla_common::types::TopicPartition;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::alter_replica_log_dirs::response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use ottla_protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
};
use ottla_protocol::wire::KafkaString;
use serde_json::json;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;

pub(crate) async fn handle(
    context: Context,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let allowed = context.is_authorized(Operation::Alter, Resource::Cluster);
    let serve = move || {
        let mut results: BTreeMap<KafkaString, Vec<_>> = BTreeMap::new();
        for dir in &request.dirs {
            let path = Path::new(&*dir.path);
            let mut dirs = context.parts.replicas.logs().dirs().iter();
            let is_cordoned = dirs.any(|dir| dir.path() == path && dir.is_cordoned());
            for topic in &dir.topics {
                let partitions =
                    topic.partitions.iter().map(|number| {
                        let name = TopicPartition::new(&*topic.name, *number);
                        let moved = match allowed {
                            true if is_cordoned => Err(ErrorCode::InvalidReplicaAssignment),
                            true => context.parts.replicas.move_to_dir(&name, path),
                            false => Err(ErrorCode::ClusterAuthorizationFailed),
                        };
                        if moved.is_ok() {
                            context.audit(Operation::Alter, Resource::Cluster, || {
                            json!({"topic": *topic.name, "partition": number, "dir": *dir.path})
                        });
                        }
                        AlterReplicaLogDirPartitionResult {
                            partition_index: *number,
                            error_code: moved.err().unwrap_or(ErrorCode::None).code(),
                            ..AlterReplicaLogDirPartitionResult::default()
                        }
                    });
                results.entry(topic.name.clone()).or_default().extend(partitions);
            }
        }
        results
    };
    // Creates folders, and may wait for a disk.
    let results = tasks::spawn_blocking(serve).await.unwrap_or_default();
    let results =
        results.into_iter().map(|(topic_name, partitions)| AlterReplicaLogDirTopicResult {
            topic_name,
            partitions,
            ..AlterReplicaLogDirTopicResult::default()
        });
    AlterReplicaLogDirsResponse {
        results: results.collect(),
        ..AlterReplicaLogDirsResponse::default()
    }
}
