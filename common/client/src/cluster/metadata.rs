//! A client's snapshot of the cluster's metadata: immutable, replaced as a whole.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_common::kafka_client::ClientError;
use ottla_common::net::host_port;
use ottla_common::types::{BrokerId, TopicId};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataResponse;
use ottla_protocol::messages::metadata::response::{
    MetadataResponsePartition, MetadataResponseTopic,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerNode {
    pub id: BrokerId,
    pub host: String,
    pub port: i32,
    pub rack: Option<String>,
}

impl BrokerNode {
    /// `host:port`, with an IPv6 address in brackets.
    pub fn address(&self) -> String {
        host_port(&self.host, self.port)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionMetadata {
    pub partition: i32,
    pub leader: Option<BrokerId>,
    /// -1 if the broker does not report it.
    pub leader_epoch: i32,
    /// The preferred leader first.
    pub replicas: Vec<BrokerId>,
    pub in_sync_replicas: Vec<BrokerId>,
    pub offline_replicas: Vec<BrokerId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicMetadata {
    pub name: Arc<str>,
    /// Zero if the broker does not report it.
    pub id: TopicId,
    /// Whether it is one of the cluster's own topics, such as `__consumer_offsets`.
    pub is_internal: bool,
    /// Sorted by partition number.
    pub partitions: Vec<PartitionMetadata>,
}

impl TopicMetadata {
    pub fn partition(&self, partition: i32) -> Result<&PartitionMetadata, ClientError> {
        let found = self.partitions.binary_search_by_key(&partition, |p| p.partition);
        let found = found.ok().and_then(|index| self.partitions.get(index));
        found.ok_or_else(|| ClientError::UnknownPartition {
            topic: self.name.to_string(),
            partition,
            count: self.partitions.len(),
        })
    }

    pub fn leader(&self, partition: i32) -> Result<BrokerId, ClientError> {
        let topic = || self.name.to_string();
        let leader = self.partition(partition)?.leader;
        leader.ok_or_else(|| ClientError::NoLeader { topic: topic(), partition })
    }

    /// Whether this is another topic than the one that had `id`. Without IDs nobody can tell.
    pub fn replaces(&self, id: TopicId) -> bool {
        !id.is_zero() && !self.id.is_zero() && self.id != id
    }

    pub fn partitions_count(&self) -> i32 {
        i32::try_from(self.partitions.len()).unwrap_or(i32::MAX)
    }
}

/// The brokers, and all topics that were requested so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterMetadata {
    /// Incremented with each update.
    pub generation: u64,
    pub cluster_id: Option<String>,
    /// The controller, as reported by the broker.
    pub controller: Option<BrokerId>,
    pub brokers: BTreeMap<BrokerId, BrokerNode>,
    topics: BTreeMap<Arc<str>, Arc<TopicMetadata>>,
    topic_names: BTreeMap<TopicId, Arc<str>>,
    /// Each topic's error in the last response that contained the topic.
    errors: BTreeMap<String, ErrorCode>,
}

impl ClusterMetadata {
    /// A topic that was requested and exists.
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicMetadata>> {
        self.topics.get(name)
    }

    /// Likewise by topic id.
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<TopicMetadata>> {
        self.topics.get(self.topic_names.get(&id)?)
    }

    /// The error of a topic in the last response that contained it.
    pub fn topic_error(&self, name: &str) -> Option<ErrorCode> {
        self.errors.get(name).copied()
    }

    /// All topics that were requested and exist, sorted by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<TopicMetadata>> {
        self.topics.values()
    }

    /// Applies a metadata response. It replaces the list of brokers and the topics that it
    /// contains, or all topics if `all_topics`.
    pub(super) fn updated(&self, response: &MetadataResponse, all_topics: bool) -> Self {
        let mut next = Self {
            generation: self.generation + 1,
            cluster_id: response.cluster_id.as_deref().map(str::to_owned),
            controller: existing(response.controller_id),
            brokers: response
                .brokers
                .iter()
                .map(|broker| (BrokerId(broker.node_id), node(broker)))
                .collect(),
            ..self.clone()
        };
        if all_topics {
            next.topics.clear();
            next.errors.clear();
        }
        for topic in &response.topics {
            // Only a topic that was requested by an unknown ID has no name.
            let Some(name) = topic.name.as_deref() else {
                continue;
            };
            next.errors.remove(name);
            match ErrorCode::from_code(topic.error_code) {
                ErrorCode::None => next.put(self, name, topic),
                // The response still contains its partitions.
                ErrorCode::LeaderNotAvailable if !topic.partitions.is_empty() => {
                    next.put(self, name, topic);
                }
                code => {
                    // An unknown topic is forgotten. After other errors the cached entry stays in
                    // use, unless `all_topics` has cleared it.
                    if code == ErrorCode::UnknownTopicOrPartition {
                        next.topics.remove(name);
                    }
                    next.errors.insert(name.to_owned(), code);
                }
            }
        }
        let ids = next.topics.values().filter(|topic| !topic.id.is_zero());
        next.topic_names = ids.map(|topic| (topic.id, Arc::clone(&topic.name))).collect();
        next
    }

    /// Forgets the topics with errors, and the errors. They would otherwise pile up in a client
    /// that looks up names on behalf of others.
    pub(super) fn without_failed_topics(mut self) -> Self {
        for name in std::mem::take(&mut self.errors).keys() {
            self.topics.remove(name.as_str());
        }
        self
    }

    /// Stores a topic of a response. Leader epochs are compared only under the same topic id: a
    /// topic that was created again starts over, and without ids any topic may be a new one. The
    /// epochs come from `before`, the previous snapshot, because the topics of `self` may have been
    /// cleared.
    fn put(&mut self, before: &Self, name: &str, answer: &MetadataResponseTopic) {
        let known = before.topics.get(name).filter(|known| known.id == answer.topic_id);
        let mut partitions: Vec<_> = answer
            .partitions
            .iter()
            .map(|partition| {
                let new = partition_of(partition);
                let old = known.and_then(|known| known.partition(new.partition).ok());
                // Brokers learn of a new leader at different times. A broker with an older view
                // must not redirect us to the old leader.
                match old {
                    Some(old)
                        if new.leader_epoch < old.leader_epoch && !answer.topic_id.is_zero() =>
                    {
                        old.clone()
                    }
                    _ => new,
                }
            })
            .collect();
        // `TopicMetadata::partition` uses a binary search.
        partitions.sort_by_key(|partition| partition.partition);
        partitions.dedup_by_key(|partition| partition.partition);
        let name: Arc<str> = known.map_or_else(|| name.into(), |known| Arc::clone(&known.name));
        let topic = TopicMetadata {
            name: Arc::clone(&name),
            id: answer.topic_id,
            is_internal: answer.is_internal,
            partitions,
        };
        self.topics.insert(name, Arc::new(topic));
    }
}

fn node(
    broker: &ottla_protocol::messages::metadata::response::MetadataResponseBroker,
) -> BrokerNode {
    BrokerNode {
        id: BrokerId(broker.node_id),
        host: broker.host.to_string(),
        port: broker.port,
        rack: broker.rack.as_deref().map(str::to_owned),
    }
}

fn partition_of(partition: &MetadataResponsePartition) -> PartitionMetadata {
    let brokers = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
    PartitionMetadata {
        partition: partition.partition_index,
        leader: existing(partition.leader_id),
        leader_epoch: partition.leader_epoch,
        replicas: brokers(&partition.replica_nodes),
        in_sync_replicas: brokers(&partition.isr_nodes),
        offline_replicas: brokers(&partition.offline_replicas),
    }
}

fn existing(broker_id: i32) -> Option<BrokerId> {
    (broker_id >= 0).then_some(BrokerId(broker_id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_common::types::Uuid;

    fn answer(topic: &str, id: u8, leader_id: i32, leader_epoch: i32) -> MetadataResponse {
        let partition = MetadataResponsePartition { leader_id, leader_epoch, ..Default::default() };
        let topic = MetadataResponseTopic {
            name: Some(topic.into()),
            topic_id: Uuid([id; 16]),
            partitions: vec![partition],
            ..Default::default()
        };
        MetadataResponse { topics: vec![topic], controller_id: -1, ..Default::default() }
    }

    #[test]
    fn metadata_with_an_older_leader_epoch_is_ignored() {
        let leader = |metadata: &ClusterMetadata| metadata.topic("t").unwrap().leader(0).unwrap().0;
        let metadata = ClusterMetadata::default().updated(&answer("t", 1, 7, 5), false);
        assert_eq!(leader(&metadata), 7);
        let metadata = metadata.updated(&answer("t", 1, 8, 4), false);
        assert_eq!(leader(&metadata), 7, "the response has an older epoch");
        let metadata = metadata.updated(&answer("t", 1, 8, 6), false);
        assert_eq!(leader(&metadata), 8);
        let metadata = metadata.updated(&answer("t", 2, 9, 0), false);
        assert_eq!(leader(&metadata), 9, "another topic with the same name");
        assert!(metadata.topic_by_id(Uuid([1; 16])).is_none());
        assert!(metadata.topic_by_id(Uuid([2; 16])).is_some());
    }

    #[test]
    fn without_topic_ids_a_topic_that_was_created_again_gets_its_new_leader() {
        let metadata = ClusterMetadata::default().updated(&answer("t", 0, 7, 5), false);
        let metadata = metadata.updated(&answer("t", 0, 8, 0), false);
        assert_eq!(metadata.topic("t").unwrap().leader(0).unwrap(), BrokerId(8));
    }

    #[test]
    fn a_metadata_response_only_changes_the_topics_in_it() {
        let metadata = ClusterMetadata::default().updated(&answer("a", 1, 7, 5), false);
        let metadata = metadata.updated(&answer("b", 2, -1, 5), false);
        assert_eq!(metadata.topics().count(), 2);
        let no_leader = metadata.topic("b").unwrap().leader(0).unwrap_err();
        assert!(no_leader.is_retriable());
        let no_partition = metadata.topic("b").unwrap().leader(1).unwrap_err();
        assert_eq!(
            no_partition.to_string(),
            "topic \"b\" has no partition 1; its number of partitions is 1"
        );

        let mut gone = answer("b", 2, -1, 5);
        gone.topics[0].error_code = ErrorCode::UnknownTopicOrPartition.code();
        let metadata = metadata.updated(&gone, false);
        assert!(metadata.topic("b").is_none() && metadata.topic("a").is_some());
        assert_eq!(metadata.topic_error("b"), Some(ErrorCode::UnknownTopicOrPartition));
        let metadata = metadata.updated(&answer("c", 3, 7, 5), true);
        assert!(metadata.topic("a").is_none() && metadata.topic_error("b").is_none());
    }

    #[test]
    fn broker_addresses_can_be_dialled() {
        let node = |host: &str| BrokerNode {
            id: BrokerId(1),
            host: host.to_owned(),
            port: 9092,
            rack: None,
        };
        assert_eq!(node("example.org").address(), "example.org:9092");
        assert_eq!(node("::1").address(), "[::1]:9092");
    }
}
