//! Takes replicas out of service and gives up their logs, for the image applier.
//!
//! A *tombstone* in the image marks a deleted topic, and names the brokers that still have to
//! delete its logs. What becomes of other logs that the image does not assign to this broker is
//! decided in `ownership`.

use std::sync::Arc;

use ottla_common::types::{TopicId, TopicPartition, Zxid};
use ottla_metadata::image::{MetadataImage, PartitionImage};
use ottla_storage::disk::discard::Reason;
use ottla_storage::log::Log;
use ottla_storage::log_config::LogConfig;
use tracing::error;

use super::{ReplicaManager, UnservedTopics};
use crate::replication::partition::Partition;
use crate::replication::rules::ownership::{Ownership, ownership};

pub(super) struct ReplicaRemoval<'a> {
    replicas: &'a ReplicaManager,
}

impl<'a> ReplicaRemoval<'a> {
    pub(super) fn of(replicas: &'a ReplicaManager) -> Self {
        Self { replicas }
    }

    /// Deletes the logs of the topics whose tombstones name this broker.
    pub(super) fn drop_deleted(&self, image: &MetadataImage, ids: impl Iterator<Item = TopicId>) {
        for id in ids {
            let Some(tombstone) = image.deleted_topics.get(&id) else { continue };
            // A tombstone of a topic that exists is a mistake.
            if !tombstone.value.pending.contains(&self.replicas.broker_id)
                || image.topic_by_id(id).is_some()
            {
                continue;
            }
            self.drop_topic(image, id);
        }
    }

    /// Discards the logs of a topic that has a tombstone.
    fn drop_topic(&self, image: &MetadataImage, topic_id: TopicId) {
        let Some(tombstone) = image.deleted_topics.get(&topic_id) else { return };
        let (name, purge) = (tombstone.value.name.as_str(), tombstone.value.purge);
        // First, so that no request or fetcher finds a log closed.
        if self.replicas.topics.get(name).is_some_and(|held| held.id == topic_id) {
            self.retire_topic(name);
            self.replicas.logs.forget_uncreated(name);
        }
        let logs = self.replicas.logs.logs_of_topic(name);
        let own = logs.iter().filter(|log| log.topic_id() == Some(topic_id));
        let own: Vec<TopicPartition> = own.map(|log| log.topic_partition().clone()).collect();
        if let Err(error) =
            self.replicas.logs.discard(&own, &Reason::TopicDeleted { topic_id, purge })
        {
            error!(topic = name, %error, "cannot discard the logs of a deleted topic");
        }
        if purge {
            self.replicas.logs.purge(topic_id);
        }
    }

    /// Gives up or keeps the logs of a topic that the image does not assign to this broker. A
    /// state from up to `trusted_after` does not prove that a replica has moved.
    pub(super) fn review_logs(
        &self,
        image: &MetadataImage,
        topic: &Arc<str>,
        trusted_after: Option<Zxid>,
    ) {
        let (mut is_unknown, mut is_unassigned) = (false, false);
        for log in self.replicas.logs.logs_of_topic(topic) {
            let name = log.topic_partition();
            let placed = image.topic(topic).and_then(|topic| topic.partition(name.partition));
            let is_recent = |placed: &&PartitionImage| {
                trusted_after.is_none_or(|zxid| placed.state_mzxid > zxid)
            };
            // Stands for a folder that was gone because its topic had been deleted.
            let is_placeholder = || log.topic_id().is_none() && log.damage().has_lost_all();
            // A discard would hang, and with it the partitions on the other disks.
            let is_stalled = log.dir().health().is_stalled();
            match (
                ownership(image, self.replicas.broker_id, name, log.topic_id()),
                placed.filter(is_recent),
            ) {
                (Ownership::Assigned, _) => continue,
                (Ownership::Moved, Some(placed)) if !is_stalled => {
                    self.drop_reassigned(name, placed)
                }
                (Ownership::Deleted, _) => {
                    self.drop_topic(image, log.topic_id().unwrap_or_default())
                }
                (Ownership::Superseded, _) => self.set_stray(name),
                (Ownership::Unknown, _) if is_placeholder() => self.set_stray(name),
                (Ownership::Unknown, _) => is_unknown = true,
                (Ownership::Unassigned | Ownership::Moved, _) => is_unassigned = true,
            }
            let config = LogConfig::clone(&log.config());
            log.set_config(Arc::new(LogConfig {
                cleanup_delete: false,
                cleanup_compact: false,
                retention_min_ms: -1,
                ..config
            }));
        }
        let UnservedTopics { unknown, unassigned } = &mut *self.replicas.unserved.lock();
        for (topics, is_among) in [(unknown, is_unknown), (unassigned, is_unassigned)] {
            match is_among {
                true => topics.insert(topic.clone()),
                false => topics.remove(topic),
            };
        }
    }

    fn set_stray(&self, partition: &TopicPartition) {
        if let Err(error) = self.replicas.logs.set_stray(partition) {
            error!(%partition, %error, "cannot set aside a log that no topic owns");
        }
    }

    /// Deletes the unfinished copy of a move if the original log is gone or belongs to another
    /// topic.
    pub(super) fn drop_if_orphan(&self, future: &Log) {
        let name = future.topic_partition();
        let original = self.replicas.logs.any_log(name);
        let is_kept = self.replicas.logs.damaged().contains_key(name)
            || original.is_some_and(|log| log.topic_id() == future.topic_id());
        if !is_kept && let Err(error) = self.replicas.logs.abandon_move(name) {
            error!(partition = %name, %error, "cannot delete an unfinished copy");
        }
    }

    /// Deletes the log of a replica that was reassigned to other brokers. The topic still exists.
    pub(super) fn drop_reassigned(&self, name: &TopicPartition, placed: &PartitionImage) {
        let mut holders = [&placed.replicas[..], &placed.isr, &placed.elr].concat();
        holders.sort_unstable();
        holders.dedup();
        let reason = Reason::ReplicaRemoved { broker_id: self.replicas.broker_id, holders };
        if let Err(error) = self.replicas.logs.discard(std::slice::from_ref(name), &reason) {
            error!(partition = %name, %error, "cannot delete a reassigned log");
        }
    }

    pub(super) fn retire_topic(&self, name: &str) {
        if let Some((_, held)) = self.replicas.topics.remove(name) {
            held.partitions.iter().flatten().for_each(|partition| self.retire(partition));
        }
    }

    pub(super) fn retire(&self, partition: &Partition) {
        if let Some(fetchers) = &self.replicas.fetchers {
            fetchers.leave(partition);
        }
        partition.retire();
    }
}
