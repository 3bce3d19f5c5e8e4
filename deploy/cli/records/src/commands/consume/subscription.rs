//! Follows the cluster: finds the partitions to read, also those that appear later.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use ottla_client::cluster::{Cluster, TopicMetadata};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{TopicId, TopicPartition};

use super::reading::{Reading, Topics};
use crate::waiting::{Notices, announce};

/// Keeps a tiny `metadata.max.age.ms` from flooding the brokers.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(100);

pub(super) struct Subscription<'a> {
    cluster: &'a Cluster,
    reading: &'a Reading,
    /// The generation of the metadata that `look` saw last.
    generation: u64,
    /// Only grows: a broker that does not know a topic may just be late.
    partitions: BTreeMap<TopicPartition, TopicId>,
    /// The partitions that were there at the start.
    initial: BTreeSet<TopicPartition>,
}

/// A partition that has appeared.
pub(super) struct Added {
    pub name: TopicPartition,
    /// Whether it replaces one of a deleted topic.
    pub is_replacement: bool,
}

impl<'a> Subscription<'a> {
    /// Fails if a topic is missing and reading has an end. Otherwise it says that it waits.
    pub(super) async fn open(cluster: &'a Cluster, reading: &'a Reading) -> anyhow::Result<Self> {
        let follows = reading.end.is_none();
        match &reading.topics {
            Topics::Named(names) => {
                for name in names {
                    match cluster.topic(name).await {
                        Ok(topic) => {
                            let mut numbers = reading.partitions.iter();
                            numbers.try_for_each(|number| topic.partition(*number).map(drop))?;
                        }
                        Err(ClientError::UnknownTopic { .. }) if follows => {
                            announce(&format!("topic {name}, which does not exist yet"));
                        }
                        Err(error) => return Err(error.into()),
                    }
                }
            }
            Topics::Matching(_) => drop(cluster.retry(|| cluster.refresh_all()).await?),
        }
        let (partitions, initial) = (BTreeMap::new(), BTreeSet::new());
        let mut subscription = Self { cluster, reading, generation: 0, partitions, initial };
        subscription.initial = subscription.look().into_iter().map(|added| added.name).collect();
        if subscription.initial.is_empty() && matches!(reading.topics, Topics::Matching(_)) {
            ensure!(follows, "no topic matches (\"ottla topics list\" shows all)");
            announce("a topic that matches; none does yet");
        }
        Ok(subscription)
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.partitions.keys()
    }

    /// The topics to subscribe to in a group.
    pub(super) fn topics(&self) -> Vec<String> {
        if let Topics::Named(names) = &self.reading.topics {
            return names.clone();
        }
        let mut names: Vec<String> = self.partitions().map(|name| name.topic.to_string()).collect();
        names.dedup();
        names
    }

    pub(super) fn is_new(&self, name: &TopicPartition) -> bool {
        !self.initial.contains(name)
    }

    /// The partitions that have appeared in the cached metadata, which [`refresh`] keeps current.
    pub(super) fn update(&mut self) -> Vec<Added> {
        if self.reading.end.is_some() { Vec::new() } else { self.look() }
    }

    fn look(&mut self) -> Vec<Added> {
        let (metadata, reading) = (self.cluster.metadata(), self.reading);
        let mut added = Vec::new();
        if std::mem::replace(&mut self.generation, metadata.generation) == metadata.generation {
            return added;
        }
        let is_read = |topic: &&Arc<TopicMetadata>| match &reading.topics {
            Topics::Named(names) => names.iter().any(|name| **name == *topic.name),
            Topics::Matching(pattern) => !topic.is_internal && pattern.is_match(&topic.name),
        };
        for topic in metadata.topics().filter(is_read) {
            let numbers = topic.partitions.iter().map(|partition| partition.partition);
            let only = &reading.partitions;
            for number in numbers.filter(|number| only.is_empty() || only.contains(number)) {
                let name = TopicPartition::new(Arc::clone(&topic.name), number);
                let before = self.partitions.insert(name.clone(), topic.id);
                if before != Some(topic.id) {
                    self.initial.remove(&name);
                    added.push(Added { name, is_replacement: before.is_some() });
                }
            }
        }
        added
    }
}

/// Refreshes the metadata of the topics to read, and says so while the cluster is away.
pub(super) async fn refresh(cluster: &Cluster, reading: &Reading) -> Infallible {
    let mut notices = Notices::default();
    loop {
        tokio::time::sleep(reading.metadata_max_age.max(REFRESH_INTERVAL_MIN)).await;
        let refreshed = match &reading.topics {
            Topics::Named(names) => {
                cluster.refresh(&names.iter().map(String::as_str).collect::<Vec<_>>()).await
            }
            Topics::Matching(_) => cluster.refresh_all().await,
        };
        notices.update(refreshed.err().map(|error| format!("the cluster: {error}")));
    }
}
