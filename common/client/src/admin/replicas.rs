//! Leader elections and partition reassignments.

use std::collections::BTreeMap;

use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::messages::alter_partition_reassignments as reassignments;
use ottla_protocol::messages::alter_partition_reassignments::request::{
    ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::elect_leaders::ElectLeadersRequest;
use ottla_protocol::messages::elect_leaders::request::TopicPartitions;
use ottla_protocol::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;

use super::{Admin, Results, check};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionType {
    /// The first replica, if it is in sync.
    Preferred = 0,
    /// Any live replica, if there is no leader: records may be lost.
    Unclean = 1,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OngoingReassignment {
    pub partition: TopicPartition,
    /// All replicas, including those being added or removed.
    pub replicas: Vec<BrokerId>,
    pub adding: Vec<BrokerId>,
    pub removing: Vec<BrokerId>,
}

fn ids(brokers: Vec<i32>) -> Vec<BrokerId> {
    brokers.into_iter().map(BrokerId).collect()
}

impl Admin {
    /// Elects leaders for these partitions, or for all. For all, the result only contains
    /// partitions for which a leader was elected or could not be.
    pub async fn elect_leaders(
        &self,
        election: ElectionType,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<Results<TopicPartition, ()>, ClientError> {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for partition in partitions.unwrap_or_default() {
            topics.entry(&partition.topic).or_default().push(partition.partition);
        }
        let topics = topics.into_iter().map(|(topic, partitions)| TopicPartitions {
            topic: topic.into(),
            partitions,
            ..Default::default()
        });
        let request = ElectLeadersRequest {
            election_type: election as i8,
            topic_partitions: partitions.map(|_| topics.collect()),
            timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        let response = self.cluster.send_to_controller(&request).await?;
        check("ElectLeaders", response.error_code, None)?;
        let mut results = Vec::new();
        for topic in response.replica_election_results {
            for result in topic.partition_result {
                let partition = TopicPartition::new(topic.topic.as_str(), result.partition_id);
                let subject = format!("electing a leader for {partition}");
                let result = check(&subject, result.error_code, result.error_message.as_ref());
                results.push((partition, result));
            }
        }
        Ok(results)
    }

    /// Starts to move the replicas of each partition to the given brokers. `None` cancels a running
    /// reassignment.
    pub async fn alter_partition_reassignments(
        &self,
        moves: &BTreeMap<TopicPartition, Option<Vec<BrokerId>>>,
    ) -> Result<Results<TopicPartition, ()>, ClientError> {
        let mut topics: BTreeMap<&str, Vec<ReassignablePartition>> = BTreeMap::new();
        for (partition, replicas) in moves {
            let replicas = replicas.as_ref();
            topics.entry(&partition.topic).or_default().push(ReassignablePartition {
                partition_index: partition.partition,
                replicas: replicas.map(|replicas| replicas.iter().map(|id| id.0).collect()),
                ..Default::default()
            });
        }
        let topics = topics.into_iter().map(|(name, partitions)| ReassignableTopic {
            name: name.into(),
            partitions,
            ..Default::default()
        });
        let request = reassignments::AlterPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            topics: topics.collect(),
            ..Default::default()
        };
        let response = self.cluster.send_to_controller(&request).await?;
        let refusal = response.error_message.as_ref();
        check("AlterPartitionReassignments", response.error_code, refusal)?;
        let mut results = Vec::new();
        for topic in response.responses {
            for result in topic.partitions {
                let partition = TopicPartition::new(topic.name.as_str(), result.partition_index);
                let subject = format!("moving {partition}");
                let result = check(&subject, result.error_code, result.error_message.as_ref());
                results.push((partition, result));
            }
        }
        Ok(results)
    }

    /// The running reassignments. The controller answers, so those that were just started are
    /// included.
    pub async fn list_partition_reassignments(
        &self,
    ) -> Result<Vec<OngoingReassignment>, ClientError> {
        let timeout_ms = self.timeout_ms();
        let request = ListPartitionReassignmentsRequest { timeout_ms, ..Default::default() };
        let response = self.cluster.send_to_controller(&request).await?;
        let refusal = response.error_message.as_ref();
        check("ListPartitionReassignments", response.error_code, refusal)?;
        let mut moving = Vec::new();
        for topic in response.topics {
            for result in topic.partitions {
                moving.push(OngoingReassignment {
                    partition: TopicPartition::new(topic.name.as_str(), result.partition_index),
                    replicas: ids(result.replicas),
                    adding: ids(result.adding_replicas),
                    removing: ids(result.removing_replicas),
                });
            }
        }
        Ok(moving)
    }
}
