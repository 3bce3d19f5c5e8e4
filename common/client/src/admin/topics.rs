//! Listing, creating, extending, deleting and describing topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_common::kafka_client::ClientError;
use ottla_common::trash_requests::set_purge;
use ottla_common::types::{BrokerId, TopicId};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_partitions::CreatePartitionsRequest;
use ottla_protocol::messages::create_partitions::request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use ottla_protocol::messages::create_topics::CreateTopicsRequest;
use ottla_protocol::messages::create_topics::request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use ottla_protocol::messages::create_topics::response::CreatableTopicResult;
use ottla_protocol::messages::delete_topics::DeleteTopicsRequest;
use ottla_protocol::messages::delete_topics::request::DeleteTopicState;
use ottla_protocol::messages::describe_topic_partitions::DescribeTopicPartitionsRequest;
use ottla_protocol::messages::describe_topic_partitions::request::{Cursor, TopicRequest};
use ottla_protocol::messages::describe_topic_partitions::response as described;
use ottla_protocol::request::ApiRequest;

use super::{Admin, Results, check, missing};
use crate::cluster::TopicMetadata;

/// From this version on, DeleteTopics lists `DeleteTopicState`s instead of plain names.
const DELETE_BY_STATE: i16 = 6;
/// From this version on, it has tagged fields.
const DELETE_TAGS: i16 = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    pub name: String,
    /// -1 uses the brokers' default.
    pub partitions: i32,
    /// -1 uses the brokers' default.
    pub replication_factor: i16,
    /// The replicas by partition. If given, `partitions` and `replication_factor` must be -1.
    pub assignments: BTreeMap<i32, Vec<BrokerId>>,
    pub configs: BTreeMap<String, String>,
}

impl NewTopic {
    /// Uses the brokers' default config.
    pub fn new(name: impl Into<String>, partitions: i32, replication_factor: i16) -> Self {
        Self {
            name: name.into(),
            partitions,
            replication_factor,
            assignments: BTreeMap::new(),
            configs: BTreeMap::new(),
        }
    }

    fn wire(&self) -> CreatableTopic {
        let assignment = |(&partition_index, brokers): (&i32, &Vec<BrokerId>)| {
            let broker_ids = brokers.iter().map(|broker| broker.0).collect();
            CreatableReplicaAssignment { partition_index, broker_ids, ..Default::default() }
        };
        let config = |(name, value): (&String, &String)| CreatableTopicConfig {
            name: name.as_str().into(),
            value: Some(value.as_str().into()),
            ..Default::default()
        };
        CreatableTopic {
            name: self.name.as_str().into(),
            num_partitions: self.partitions,
            replication_factor: self.replication_factor,
            assignments: self.assignments.iter().map(assignment).collect(),
            configs: self.configs.iter().map(config).collect(),
            ..Default::default()
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    /// Zero if the broker does not report it.
    pub id: TopicId,
    /// -1 if the broker does not report it.
    pub partitions: i32,
    /// -1 if the broker does not report it.
    pub replication_factor: i16,
}

impl CreatedTopic {
    /// Brokers report the counts only to users who may describe the topic's configs.
    pub fn is_described(&self) -> bool {
        self.partitions > 0 && self.replication_factor > 0
    }
}

/// A request for more partitions of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewPartitions {
    pub topic: String,
    /// The new number of partitions.
    pub total: i32,
    /// The replicas of each new partition.
    pub assignments: Option<Vec<Vec<BrokerId>>>,
}

impl Admin {
    pub async fn list_topics(&self) -> Result<Vec<Arc<TopicMetadata>>, ClientError> {
        let metadata = self.cluster.retry(|| self.cluster.refresh_all()).await?;
        Ok(metadata.topics().map(Arc::clone).collect())
    }

    /// Creates topics. With `validate_only` it only checks the request.
    pub async fn create_topics(
        &self,
        topics: &[NewTopic],
        validate_only: bool,
    ) -> Result<Results<String, CreatedTopic>, ClientError> {
        let request = CreateTopicsRequest {
            topics: topics.iter().map(NewTopic::wire).collect(),
            timeout_ms: self.timeout_ms(),
            validate_only,
            ..Default::default()
        };
        let result = |topic: CreatableTopicResult| {
            let name = topic.name.to_string();
            let subject = format!("creating topic {name:?}");
            let created = CreatedTopic {
                id: topic.topic_id,
                partitions: topic.num_partitions,
                replication_factor: topic.replication_factor,
            };
            let error = check(&subject, topic.error_code, topic.error_message.as_ref());
            (name, error.map(|()| created))
        };
        let not_controller = |topic: &CreatableTopicResult| topic.error_code == NOT_CONTROLLER;
        let response =
            self.change(&request, |response| response.topics.iter().any(not_controller)).await?;
        Ok(response.topics.into_iter().map(result).collect())
    }

    /// Creates one topic. Fails if the cluster refuses it.
    pub async fn create_topic(&self, topic: &NewTopic) -> Result<CreatedTopic, ClientError> {
        let mut results = self.create_topics(std::slice::from_ref(topic), false).await?;
        results.pop().ok_or_else(|| missing(&format!("topic {:?}", topic.name)))?.1
    }

    /// Deletes topics. Ottla's brokers keep them in their trash for a while.
    pub async fn delete_topics(&self, topics: &[&str]) -> Result<Results<String, ()>, ClientError> {
        self.remove_topics(topics, false).await
    }

    /// Deletes topics for good.
    pub async fn purge_topics(&self, topics: &[&str]) -> Result<Results<String, ()>, ClientError> {
        self.remove_topics(topics, true).await
    }

    async fn remove_topics(
        &self,
        topics: &[&str],
        purge: bool,
    ) -> Result<Results<String, ()>, ClientError> {
        let by_state =
            |&topic: &&str| DeleteTopicState { name: Some(topic.into()), ..Default::default() };
        let timeout_ms = self.timeout_ms();
        let response = self
            .cluster
            .retry(|| async {
                let connection = self.cluster.controller_connection().await?;
                let mut request = DeleteTopicsRequest { timeout_ms, ..Default::default() };
                if connection.version_of::<DeleteTopicsRequest>(i16::MAX)? >= DELETE_BY_STATE {
                    request.topics = topics.iter().map(by_state).collect();
                } else {
                    request.topic_names = topics.iter().map(|&topic| topic.into()).collect();
                }
                if purge && connection.version_of::<DeleteTopicsRequest>(i16::MAX)? >= DELETE_TAGS {
                    set_purge(&mut request);
                }
                let response = connection.send(&request).await?;
                // A broker that is not the controller deletes none of them.
                let moved =
                    response.responses.iter().any(|topic| topic.error_code == NOT_CONTROLLER);
                check("deleting topics", if moved { NOT_CONTROLLER } else { 0 }, None)?;
                Ok(response)
            })
            .await?;
        let mut results = Vec::new();
        for topic in response.responses {
            let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
            let subject = format!("deleting topic {name:?}");
            let error = check(&subject, topic.error_code, topic.error_message.as_ref());
            results.push((name, error));
        }
        Ok(results)
    }

    /// Adds partitions to topics. With `validate_only` it only checks the request.
    pub async fn create_partitions(
        &self,
        topics: &[NewPartitions],
        validate_only: bool,
    ) -> Result<Results<String, ()>, ClientError> {
        let assignment = |brokers: &Vec<BrokerId>| CreatePartitionsAssignment {
            broker_ids: brokers.iter().map(|broker| broker.0).collect(),
            ..Default::default()
        };
        let wire = |topic: &NewPartitions| CreatePartitionsTopic {
            name: topic.topic.as_str().into(),
            count: topic.total,
            assignments: topic.assignments.as_ref().map(|all| all.iter().map(assignment).collect()),
            ..Default::default()
        };
        let request = CreatePartitionsRequest {
            topics: topics.iter().map(wire).collect(),
            timeout_ms: self.timeout_ms(),
            validate_only,
            ..Default::default()
        };
        let response = self
            .change(&request, |response| {
                response.results.iter().any(|topic| topic.error_code == NOT_CONTROLLER)
            })
            .await?;
        let mut results = Vec::new();
        for topic in response.results {
            let subject = format!("adding partitions to topic {:?}", topic.name.as_str());
            let error = check(&subject, topic.error_code, topic.error_message.as_ref());
            results.push((topic.name.to_string(), error));
        }
        Ok(results)
    }

    /// Describes the partitions of topics in detail (KIP-966), or of all topics if `topics` is
    /// empty. Asks the controller, which sees changes first, page by page. Errors of single topics
    /// are in the result.
    pub async fn describe_topic_partitions(
        &self,
        topics: &[&str],
    ) -> Result<Vec<described::DescribeTopicPartitionsResponseTopic>, ClientError> {
        let mut all: Vec<described::DescribeTopicPartitionsResponseTopic> = Vec::new();
        let name = |&name: &&str| TopicRequest { name: name.into(), ..Default::default() };
        let mut request = DescribeTopicPartitionsRequest {
            topics: topics.iter().map(name).collect(),
            ..Default::default()
        };
        loop {
            let response = self.cluster.send_to_controller(&request).await?;
            for topic in response.topics {
                // A topic may continue on the next page.
                match all.last_mut().filter(|last| last.name == topic.name) {
                    Some(last) => last.partitions.extend(topic.partitions),
                    None => all.push(topic),
                }
            }
            let Some(next) = response.next_cursor else {
                return Ok(all);
            };
            let cursor = Cursor {
                topic_name: next.topic_name,
                partition_index: next.partition_index,
                ..Default::default()
            };
            // Stops if the cursor does not advance, which would cause an endless loop.
            if request.cursor.as_ref() == Some(&cursor) {
                return Ok(all);
            }
            request.cursor = Some(cursor);
        }
    }

    /// Sends a change to the controller, and retries once if the controller has moved.
    async fn change<R: ApiRequest + Sync>(
        &self,
        request: &R,
        not_controller: impl Fn(&R::Response) -> bool,
    ) -> Result<R::Response, ClientError> {
        let response = self.cluster.send_to_controller(request).await?;
        if !not_controller(&response) {
            return Ok(response);
        }
        self.cluster.refresh(&[]).await?;
        self.cluster.controller_connection().await?.send(request).await
    }
}

const NOT_CONTROLLER: i16 = ErrorCode::NotController.code();

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{Cluster, ClusterOptions};
    use ottla_fake_cluster::FakeCluster;

    #[tokio::test]
    async fn a_deletion_is_sent_again_when_the_controller_has_moved() {
        let fake = FakeCluster::start(1, 0).await;
        fake.fail_next_batches(&[ErrorCode::NotController; 2]);
        let cluster = Cluster::connect(&[&fake.address()], ClusterOptions::default()).await;
        let results = Admin::new(cluster.unwrap()).delete_topics(&["t"]).await.unwrap();
        assert!(results[0].1.is_ok(), "{results:?}");
    }
}
