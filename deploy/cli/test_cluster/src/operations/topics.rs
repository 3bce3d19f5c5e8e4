//! Creates topics, and lists their partitions.

use std::collections::BTreeMap;

use ottla_client::admin::NewTopic;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::TopicPartition;
use ottla_metadata::image::MetadataImage;
use serde::Deserialize;
use serde_json::Value;

use super::Operations;
use super::waiting::{TimeoutMs, Wait};
use crate::error::ControlError;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CreateTopics {
    topics: Vec<String>,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    config: BTreeMap<String, Value>,
}

impl Operations {
    /// Returns once every broker knows the topics' leaders.
    pub(crate) async fn create_topics(&self, wanted: CreateTopics) -> Result<(), ControlError> {
        if wanted.topics.is_empty() {
            return Err(ControlError::Invalid("name at least one topic".to_owned()));
        }
        let mut configs = BTreeMap::new();
        for (key, value) in wanted.config {
            let text = match value {
                Value::String(text) => text,
                Value::Bool(_) | Value::Number(_) => value.to_string(),
                _ => {
                    let reason = format!("config {key:?} must be a string, a number or a boolean");
                    return Err(ControlError::Invalid(reason));
                }
            };
            configs.insert(key, text);
        }
        let partitions = wanted.partitions.unwrap_or(-1);
        let replicas = wanted.replication_factor.unwrap_or(-1);
        let topic = |name: &String| NewTopic {
            configs: configs.clone(),
            ..NewTopic::new(name, partitions, replicas)
        };
        let topics: Vec<_> = wanted.topics.iter().map(topic).collect();
        for (_, created) in self.admin().await?.create_topics(&topics, false).await? {
            created?;
        }
        let wait = Wait::new(TimeoutMs::default());
        for name in &wanted.topics {
            while !self.brokers.all_show(|image| has_leaders(image, name)) {
                wait.pause(format!("topic {name:?} has no leaders")).await?;
            }
        }
        Ok(())
    }

    /// Never from the cache: the application may have added partitions, or deleted the topic.
    pub(super) async fn partitions(&self, topic: &str) -> Result<Vec<TopicPartition>, ClientError> {
        let cluster = self.admin().await?.cluster();
        cluster.retry(|| async { cluster.refresh(&[topic]).await }).await?;
        let topic = cluster.topic(topic).await?;
        let numbers = topic.partitions.iter().map(|partition| partition.partition);
        Ok(numbers.map(|number| TopicPartition::new(topic.name.clone(), number)).collect())
    }
}

fn has_leaders(image: &MetadataImage, topic: &str) -> bool {
    image
        .topic(topic)
        .is_some_and(|topic| topic.partitions.iter().all(|state| state.leader.is_some()))
}
