//! Decides what becomes of a log on this broker's disk, given the cluster's metadata. Pure.
//!
//! The tree may be wrong: mistyped, partly removed or restored. So a log is given up only on
//! positive evidence that its records are not needed or are safe elsewhere. Otherwise it stays as
//! it is, unserved, and is served again as soon as the tree assigns it to this broker.

use ottla_common::cluster_tree::DiskCondition;
use ottla_common::types::{BrokerId, TopicId, TopicPartition};
use ottla_metadata::image::{MetadataImage, PartitionImage};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ownership {
    /// This broker is a replica.
    Assigned,
    /// The partition has moved to other brokers. All of them are in sync, or at least two are and
    /// the others' disks are full.
    Moved,
    /// The topic has a tombstone.
    Deleted,
    /// Another topic was created under the name.
    Superseded,
    /// This broker is not a replica, but it is not certain that others have the records.
    Unassigned,
    /// The tree has no such partition, or gives its topic another ID.
    Unknown,
}

/// `topic_id` is the one in the log's folder.
pub(crate) fn ownership(
    image: &MetadataImage,
    broker_id: BrokerId,
    name: &TopicPartition,
    topic_id: Option<TopicId>,
) -> Ownership {
    let topic = image.topic(&name.topic);
    let is_same_topic = topic.is_some_and(|topic| topic_id.is_none_or(|id| id == topic.id));
    if !is_same_topic && topic_id.is_some_and(|id| image.deleted_topics.contains_key(&id)) {
        return Ownership::Deleted;
    }
    let Some(topic) = topic else { return Ownership::Unknown };
    let partition = topic.partition(name.partition);
    let is_served_by_others = partition.is_some_and(|partition| {
        let is_member = partition.isr.contains(&broker_id) || partition.elr.contains(&broker_id);
        !is_member && has_live_leader(image, partition) && !image.flaws.affect(&name.topic)
    });
    match partition {
        // A node that was never written again cannot have a mistyped ID.
        _ if !is_same_topic && (topic.node_version == 0 || is_served_by_others) => {
            Ownership::Superseded
        }
        Some(partition) if is_same_topic => {
            // Two full disks would otherwise each keep their old logs for the other one.
            let is_full = |id: BrokerId| {
                partition.isr.len() > 1
                    && image.disk_of(id, topic.id, name.partition) == DiskCondition::Full
            };
            let are_all_in_sync =
                partition.replicas.iter().all(|id| partition.isr.contains(id) || is_full(*id));
            if partition.replicas.contains(&broker_id) {
                Ownership::Assigned
            } else if is_served_by_others && are_all_in_sync {
                Ownership::Moved
            } else {
                Ownership::Unassigned
            }
        }
        _ => Ownership::Unknown,
    }
}

/// Whether a reassignment to this broker was cancelled before its copy was in sync. Such a log
/// does not wait for all replicas to be in sync, since the partition has never relied on it.
pub(crate) fn is_abandoned_copy(
    image: &MetadataImage,
    broker_id: BrokerId,
    before: &PartitionImage,
    now: &PartitionImage,
) -> bool {
    let lists = [&before.isr, &before.elr, &now.isr, &now.elr, &now.replicas];
    before.adding.contains(&broker_id)
        && !lists.iter().any(|list| list.contains(&broker_id))
        && before.leader == now.leader
        && has_live_leader(image, now)
}

/// Whether the leader is registered, and has been since its election.
fn has_live_leader(image: &MetadataImage, partition: &PartitionImage) -> bool {
    let leader = partition.leader.and_then(|leader| image.brokers.get(&leader));
    leader.is_some_and(|leader| leader.broker_epoch.began_by(partition.state_mzxid))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_common::cluster_tree::{DiskReport, TroubledDisk};
    use ottla_common::types::{Uuid, Zxid};
    use ottla_metadata::image::{BrokerImage, TopicImage};

    use super::*;

    const ID: TopicId = Uuid([1; 16]);

    /// What broker 1 does with its log of `t-0`, which broker 2 leads.
    fn decided(replicas: &[i32], isr: &[i32], id: TopicId, node_version: i32) -> Ownership {
        let image = image_of(replicas, isr, id, node_version);
        ownership(&image, BrokerId(1), &TopicPartition::new("t", 0), Some(ID))
    }

    fn image_of(replicas: &[i32], isr: &[i32], id: TopicId, node_version: i32) -> MetadataImage {
        let ids = |numbers: &[i32]| numbers.iter().copied().map(BrokerId).collect();
        let partitions = vec![PartitionImage {
            replicas: ids(replicas),
            isr: ids(isr),
            leader: Some(BrokerId(2)),
            state_mzxid: Zxid(2000),
            ..PartitionImage::default()
        }];
        let topic = TopicImage { name: "t".into(), id, partitions, node_version, czxid: Zxid(1) };
        let mut image = MetadataImage::default();
        image.brokers.insert(BrokerId(2), BrokerImage::registered(BrokerId(2)));
        image.topics.insert("t".into(), Arc::new(topic));
        image
    }

    #[test]
    fn a_successor_with_a_full_disk_is_not_awaited_if_two_others_are_in_sync() {
        let decided = |isr: &[i32]| {
            let mut image = image_of(&[2, 3, 4], isr, ID, 1);
            let broker = BrokerImage::registered(BrokerId(4));
            let disks = vec![TroubledDisk { condition: DiskCondition::Full, partitions: None }];
            image
                .log_reports
                .disks
                .insert(broker.id, DiskReport::new(broker.broker_epoch, disks).into());
            image.brokers.insert(broker.id, broker);
            ownership(&image, BrokerId(1), &TopicPartition::new("t", 0), Some(ID))
        };
        assert_eq!([decided(&[2, 3]), decided(&[2])], [Ownership::Moved, Ownership::Unassigned]);
    }

    #[test]
    fn a_replica_is_given_up_only_when_all_its_successors_are_in_sync() {
        assert_eq!(decided(&[1, 2], &[2], ID, 1), Ownership::Assigned);
        assert_eq!(decided(&[2, 3], &[1, 2, 3], ID, 1), Ownership::Unassigned);
        assert_eq!(decided(&[2, 13], &[2], ID, 1), Ownership::Unassigned);
        assert_eq!(decided(&[2, 3], &[2, 3], ID, 1), Ownership::Moved);
    }

    #[test]
    fn a_missing_topic_or_an_edited_id_displaces_no_log() {
        let (empty, name) = (MetadataImage::default(), TopicPartition::new("t", 0));
        assert_eq!(ownership(&empty, BrokerId(1), &name, Some(ID)), Ownership::Unknown);
        let other = Uuid([2; 16]);
        assert_eq!(decided(&[1, 2], &[1, 2], other, 1), Ownership::Unknown);
        assert_eq!(decided(&[1, 2], &[2], other, 1), Ownership::Superseded);
        assert_eq!(decided(&[1, 2], &[1, 2], other, 0), Ownership::Superseded);
    }
}
