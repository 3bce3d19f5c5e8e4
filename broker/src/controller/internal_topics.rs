//! The settings of `__consumer_offsets`, `__transaction_state` and `__share_group_state`, and the
//! replicas that the controller adds to them as the cluster grows.

use ottla_common::placement::{ReplicaCandidate, extend};
use ottla_common::types::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::image::MetadataImage;

use super::reassignment::{assignment_op, is_reassigning, reassigned_to};
use super::writes::{TreeChange, topic_check};

/// A topic that the brokers create for themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InternalTopic {
    /// Committed offsets and group metadata.
    Offsets,
    /// Transactional IDs and their transactions.
    Transactions,
    /// The progress of share groups in each partition.
    ShareState,
}

impl InternalTopic {
    pub const ALL: [Self; 3] = [Self::Offsets, Self::Transactions, Self::ShareState];

    pub fn name(self) -> &'static str {
        match self {
            Self::Offsets => CONSUMER_OFFSETS,
            Self::Transactions => TRANSACTION_STATE,
            Self::ShareState => SHARE_GROUP_STATE,
        }
    }

    pub fn replication_factor(self, config: &BrokerConfig) -> i16 {
        match self {
            Self::Offsets => config.groups.offsets_topic_replication_factor,
            Self::Transactions => config.transaction_topic.replication_factor,
            Self::ShareState => config.share.coordinator.state_topic_replication_factor,
        }
    }

    pub(crate) fn partitions(self, config: &BrokerConfig) -> i32 {
        match self {
            Self::Offsets => config.groups.offsets_topic_num_partitions,
            Self::Transactions => config.transaction_topic.num_partitions,
            Self::ShareState => config.share.coordinator.state_topic_num_partitions,
        }
    }

    pub(crate) fn configs(self, config: &BrokerConfig) -> Vec<(String, Option<String>)> {
        let share = &config.share.coordinator;
        let own = match self {
            Self::Offsets => vec![
                ("cleanup.policy", "compact".to_owned()),
                ("compression.type", "producer".to_owned()),
                ("segment.bytes", config.groups.offsets_topic_segment_bytes.to_string()),
            ],
            // The outcomes of transactions must not be lost, whatever the defaults for topics are.
            Self::Transactions => vec![
                ("cleanup.policy", "compact".to_owned()),
                ("compression.type", "uncompressed".to_owned()),
                ("min.insync.replicas", config.transaction_topic.min_isr.to_string()),
                ("segment.bytes", config.transaction_topic.segment_bytes.to_string()),
                ("unclean.leader.election.enable", "false".to_owned()),
            ],
            // Every update counts, so nothing but the share coordinator may delete one.
            Self::ShareState => vec![
                ("cleanup.policy", "delete".to_owned()),
                ("compression.type", "producer".to_owned()),
                ("min.insync.replicas", share.state_topic_min_isr.to_string()),
                ("retention.bytes", "-1".to_owned()),
                ("retention.ms", "-1".to_owned()),
                ("segment.bytes", share.state_topic_segment_bytes.to_string()),
                ("unclean.leader.election.enable", "false".to_owned()),
            ],
        };
        own.into_iter().map(|(key, value)| (key.to_owned(), Some(value))).collect()
    }
}

/// The write to the coordinator that starts reassigning a topic's partitions to
/// `replication_factor` replicas, as far as there are brokers. The topic may have been created
/// while the first broker was alone; without more replicas its records would be lost with that
/// broker.
///
/// Returns `None` while replicas are being reassigned: the reassignment may be an operator's and
/// has to complete first. Partitions without a leader are skipped, since there is no replica to
/// copy from. Brokers that are shutting down or cordoned (`cordoned.log.dirs=*`) get no new
/// replicas.
pub(crate) fn missing_replicas(
    image: &MetadataImage,
    name: &str,
    replication_factor: usize,
) -> Option<TreeChange> {
    let topic = image.topic(name)?;
    if topic.partitions.iter().any(is_reassigning) {
        return None;
    }
    let mut placed = Vec::new();
    for (number, partition) in topic.partitions.iter().enumerate() {
        let present = &partition.replicas;
        if present.len() >= replication_factor || partition.leader.is_none() {
            continue;
        }
        let brokers = image.brokers.values();
        let usable = brokers.filter(|b| image.takes_replicas(b.id) || present.contains(&b.id));
        let candidates: Vec<ReplicaCandidate> =
            usable.map(|b| ReplicaCandidate { broker_id: b.id, rack: b.rack.clone() }).collect();
        let replicas = extend(&candidates, number, present, replication_factor);
        if replicas.len() > present.len() {
            placed.push((i32::try_from(number).ok()?, reassigned_to(partition, &replicas)));
        }
    }
    let write = (!placed.is_empty()).then(|| assignment_op(topic, &placed))?;
    Some(TreeChange {
        topic: topic.name.clone(),
        partitions: placed.into_iter().map(|(number, _)| number).collect(),
        ops: vec![topic_check(topic), write],
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_common::cluster_tree::TopicAssignment;
    use ottla_common::coordination::protocol::Op;
    use ottla_common::types::{BrokerId, Uuid, Zxid};

    use super::*;
    use ottla_metadata::image::{BrokerImage, PartitionImage, TopicImage};

    fn cluster(brokers: &[i32], partitions: Vec<PartitionImage>) -> MetadataImage {
        let mut image = MetadataImage::default();
        for id in brokers.iter().copied().map(BrokerId) {
            image.brokers.insert(id, BrokerImage::registered(id));
        }
        let name: Arc<str> = "groups".into();
        let topic = TopicImage {
            name: name.clone(),
            id: Uuid([7; 16]),
            partitions,
            node_version: 3,
            czxid: Zxid(1),
        };
        image.topics.insert(name, Arc::new(topic));
        image
    }

    fn led(replicas: &[i32]) -> PartitionImage {
        let replicas: Vec<BrokerId> = replicas.iter().copied().map(BrokerId).collect();
        let leader = replicas.first().copied();
        PartitionImage { isr: replicas.clone(), replicas, leader, ..PartitionImage::default() }
    }

    /// The number of replicas of each partition after the change.
    fn sizes(image: &MetadataImage, replication_factor: usize) -> Option<Vec<usize>> {
        let change = missing_replicas(image, "groups", replication_factor)?;
        let [Op::Check { .. }, Op::SetData { data, version: Some(3), .. }] = &change.ops[..] else {
            panic!()
        };
        let written = TopicAssignment::decode(data).unwrap();
        assert!(written.partitions.iter().all(|partition| partition.removing.is_empty()));
        Some(written.partitions.iter().map(|partition| partition.replicas.len()).collect())
    }

    #[test]
    fn a_topic_that_was_made_by_the_first_broker_grows_with_the_cluster() {
        let begun = || vec![led(&[1]), led(&[1])];
        assert_eq!(sizes(&cluster(&[1], begun()), 3), None, "one broker is all there is");
        assert_eq!(sizes(&cluster(&[1, 2], begun()), 3), Some(vec![2, 2]));
        assert_eq!(sizes(&cluster(&[1, 2, 3, 4], begun()), 3), Some(vec![3, 3]));
        assert_eq!(sizes(&cluster(&[1, 2, 3], begun()), 1), None, "one replica is what is wanted");
        let mixed = vec![led(&[1, 2, 3]), led(&[2])];
        assert_eq!(sizes(&cluster(&[1, 2, 3], mixed), 3), Some(vec![3, 3]));
    }

    #[test]
    fn nothing_is_added_while_replicas_move_or_nobody_leads() {
        let moving = PartitionImage { adding: vec![BrokerId(2)], ..led(&[1, 2]) };
        assert_eq!(sizes(&cluster(&[1, 2, 3], vec![moving, led(&[1])]), 3), None);
        let lost = PartitionImage { leader: None, ..led(&[1]) };
        assert_eq!(sizes(&cluster(&[2, 3], vec![lost]), 3), None);
    }
    #[test]
    fn the_topic_of_transactions_keeps_what_was_decided() {
        let settings = [
            ("node.id", "1"),
            ("log.dirs", "unused"),
            ("unclean.leader.election.enable", "true"),
            ("transaction.state.log.replication.factor", "5"),
            ("transaction.state.log.min.isr", "3"),
        ];
        let config = BrokerConfig::from_properties(settings).unwrap();
        let topic = InternalTopic::Transactions;
        assert_eq!((topic.replication_factor(&config), topic.partitions(&config)), (5, 50));
        let configs = topic.configs(&config);
        let value = |name: &str| {
            let found = configs.iter().find(|(key, _)| key == name);
            found.and_then(|(_, value)| value.clone()).unwrap_or_default()
        };
        assert_eq!(value("min.insync.replicas"), "3");
        assert_eq!(value("unclean.leader.election.enable"), "false");
        assert_eq!(value("cleanup.policy"), "compact");
        assert_eq!(value("compression.type"), "uncompressed");
    }
}
