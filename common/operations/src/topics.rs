//! Describes topics, adds partitions, and creates a topic on demand.

use std::sync::Arc;

use ottla_common::kafka_client::ClientError;
use ottla_common::types::BrokerId;
use ottla_protocol::error_code::ErrorCode;
pub use ottla_protocol::messages::describe_topic_partitions::response::{
    DescribeTopicPartitionsResponsePartition as Partition,
    DescribeTopicPartitionsResponseTopic as Topic,
};

use ottla_client::admin::{Admin, NewPartitions, NewTopic};
use ottla_client::cluster::{Cluster, TopicMetadata};

pub fn leader(partition: &Partition) -> Option<i32> {
    (partition.leader_id >= 0).then_some(partition.leader_id)
}

/// Increases the partitions of a topic to `total`, the new ones on `assignments` if given.
pub async fn add_partitions(
    admin: &Admin,
    topic: &str,
    total: i32,
    assignments: Option<Vec<Vec<BrokerId>>>,
) -> Result<(), ClientError> {
    let wanted = NewPartitions { topic: topic.to_owned(), total, assignments };
    let results = admin.create_partitions(&[wanted], false).await?;
    results.into_iter().try_for_each(|(_, result)| result)
}

/// Describes topics in the order of their names; all, if none are named. A missing one is an error.
pub async fn describe(admin: &Admin, names: &[String]) -> Result<Vec<Topic>, ClientError> {
    let (topics, missing) = described(admin, names).await?;
    match missing.into_iter().next() {
        Some(topic) => Err(ClientError::UnknownTopic { topic }),
        None => Ok(topics),
    }
}

/// Like [`describe`], but returns the names of missing topics instead of failing.
pub async fn described(
    admin: &Admin,
    names: &[String],
) -> Result<(Vec<Topic>, Vec<String>), ClientError> {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let (mut topics, mut missing) = (Vec::new(), Vec::new());
    for mut topic in admin.describe_topic_partitions(&names).await? {
        let name = topic.name.as_deref().unwrap_or_default();
        let code = ErrorCode::from_code(topic.error_code);
        if code == ErrorCode::UnknownTopicOrPartition {
            missing.push(name.to_owned());
            continue;
        }
        ClientError::check(|| format!("topic {name:?}"), code, None::<&str>)?;
        topic.partitions.sort_by_key(|partition| partition.partition_index);
        topics.push(topic);
    }
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    Ok((topics, missing))
}

/// Returns a topic's metadata, creating it first if it does not exist.
pub async fn ensure(
    cluster: &Cluster,
    topic: &NewTopic,
) -> Result<Arc<TopicMetadata>, ClientError> {
    match cluster.topic(&topic.name).await {
        Err(ClientError::UnknownTopic { .. }) => {}
        found => return found,
    }
    match Admin::new(cluster.clone()).create_topic(topic).await {
        Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => return Err(error),
        _ => {}
    }
    // Another broker may not know the new topic yet, so retry as if it had no leader.
    let found = cluster.retry(|| async {
        let found = cluster.topic(&topic.name).await.map_err(|error| match error {
            ClientError::UnknownTopic { topic } => ClientError::NoLeader { topic, partition: 0 },
            error => error,
        })?;
        for partition in &found.partitions {
            cluster.leader(&topic.name, partition.partition).await?;
        }
        Ok(found)
    });
    found.await
}
