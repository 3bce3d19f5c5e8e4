//! Selects the partitions in which to search for hanging transactions.

use std::sync::Arc;

use ottla_client::cluster::TopicMetadata;
use ottla_common::types::{BrokerId, TopicPartition};

/// The partitions of a topic, or those of them with a replica on this broker.
pub fn partitions_of(topic: &TopicMetadata, broker: Option<BrokerId>) -> Vec<TopicPartition> {
    let wanted = topic
        .partitions
        .iter()
        .filter(|partition| broker.is_none_or(|broker| partition.replicas.contains(&broker)));
    wanted.map(|found| TopicPartition::new(Arc::clone(&topic.name), found.partition)).collect()
}

#[cfg(test)]
mod tests {
    use ottla_common::types::TopicId;

    use super::*;
    use ottla_client::cluster::PartitionMetadata;

    #[test]
    fn a_broker_is_searched_for_the_partitions_it_has() {
        let partition = |partition, replicas: &[i32]| PartitionMetadata {
            partition,
            leader: None,
            leader_epoch: 0,
            replicas: replicas.iter().copied().map(BrokerId).collect(),
            in_sync_replicas: Vec::new(),
            offline_replicas: Vec::new(),
        };
        let topic = TopicMetadata {
            name: "t".into(),
            id: TopicId::default(),
            is_internal: false,
            partitions: vec![partition(0, &[1, 2]), partition(1, &[2, 3])],
        };
        let numbers = |broker: Option<i32>| -> Vec<i32> {
            let found = partitions_of(&topic, broker.map(BrokerId));
            found.iter().map(|found| found.partition).collect()
        };
        assert_eq!(numbers(None), [0, 1]);
        assert_eq!(numbers(Some(3)), [1]);
    }
}
