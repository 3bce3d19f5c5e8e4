//! Deletes topics, and removes deleted ones from the trash.
//!
//! One multi removes a topic's nodes and leaves two others: a tombstone, from which the brokers
//! learn to discard their logs, and a record from which [`restoration`](super::restoration) can
//! create the topic again. A purge leaves only the tombstone.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::cluster_tree::{
    ConfigKind, ConfigOverrides, DeletedTopic, MirroredTopic, PartitionState, RemoteLog,
    TopicAssignment, TrashedPartition, TrashedTopic,
};
use ottla_common::coordination::client::CoordinationClientError;
use ottla_common::coordination::protocol::{CoordinationError, NODE_DATA_SIZE_MAX, Op};
use ottla_common::types::{BrokerId, TopicId};
use ottla_metadata::config::broker::LogsConfig;
use ottla_metadata::image::{MetadataImage, PartitionImage, TopicImage};
use tracing::{info, warn};

use super::{AdminError, ClusterAdmin, is_refused_first, kept_changing, unknown_topic};
use crate::controller::writes::{create_node, forgetting, topic_check};

/// How often a write is made again because the image was behind the tree.
pub(super) const ATTEMPTS_MAX: usize = 12;

/// In so many attempts the record must have the newest state of every partition. Later ones do
/// without: a topic whose state is unreadable, or never rests, can be deleted too.
pub(super) const EXACT_ATTEMPTS: usize = 3;

/// How long an attempt waits for the change that has made the last one fail.
const NEWER_IMAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long running brokers may take to discard the logs of a topic.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);

/// `log.trash.retention.ms`, but without a limit while a longer time may have been lost with the
/// configs, or a restored tree may take a topic for deleted that is in use again.
pub(crate) fn trash_retention_ms(config: &LogsConfig, image: &MetadataImage) -> i64 {
    if image.flaws.affect_all() { i64::MAX } else { config.log_trash_retention_ms }
}

impl ClusterAdmin {
    /// See [`trash_retention_ms`].
    pub(crate) fn trash_retention_ms(&self) -> i64 {
        let image = self.image.load();
        trash_retention_ms(&self.dynamic.at(&image).config.logs, &image)
    }

    /// Deletes a topic into the trash; with `purge`, for good.
    pub async fn remove_topic(&self, topic: &TopicImage, purge: bool) -> Result<(), AdminError> {
        let mut topic = Arc::new(topic.clone());
        for attempt in 0..ATTEMPTS_MAX {
            let image = self.image.load();
            let ops = self.deletion(&topic, &image, purge, attempt < EXACT_ATTEMPTS);
            match self.client.multi(ops).await {
                Ok(_) => {
                    info!(topic = %topic.name, id = %topic.id, purge, "deleted topic");
                    self.shown(|image| image.topic_by_id(topic.id).is_none()).await;
                    return Ok(());
                }
                Err(error) if is_refused_first(&error) => return Err(unknown_topic()),
                Err(error) => {
                    let is_known = image.topic_by_id(topic.id) == Some(&topic);
                    self.before_retry(&error, is_known.then_some(&image)).await?;
                }
            }
            topic = self.image.load().topic_by_id(topic.id).cloned().ok_or_else(unknown_topic)?;
        }
        Err(kept_changing())
    }

    /// The operations that delete a topic unless it has changed since `topic` was read. The first
    /// checks its identity.
    pub(super) fn deletion(
        &self,
        topic: &TopicImage,
        image: &MetadataImage,
        purge: bool,
        is_exact: bool,
    ) -> Vec<Op> {
        let purge = purge || self.trash_retention_ms() == 0;
        let record = record_of(topic, image, self.deletion_time_ms(&topic.name, image));
        let mut ops = vec![topic_check(topic)];
        if is_exact && !purge {
            // A restore trusts the ISRs in the record, and continues above its leader epochs.
            ops.extend((0_i32..).zip(&topic.partitions).map(|(number, partition)| Op::Check {
                path: PartitionState::path(&topic.name, number),
                version: Some(partition.state_version),
                czxid: None,
            }));
        }
        if let Some(mirror) = image.mirrors.topics.get(&topic.name).filter(|_| is_exact && !purge) {
            let (path, version) = (MirroredTopic::path(&topic.name), Some(mirror.node_version));
            ops.push(Op::Check { path, version, czxid: None });
        }
        let path = TopicAssignment::path(&topic.name);
        ops.push(Op::DeleteRecursive { path, version: Some(topic.node_version) });
        ops.extend(config_removal(&topic.name, image));
        // Only a tree that was restored from a backup has these for a topic that exists.
        ops.extend(forgetting(topic.id, image));
        ops.push(tombstone(topic.id, &topic.name, record.brokers(), purge));
        let data = record.encode();
        if purge {
            ops.extend(bucket_purge(topic.id, image));
            return ops;
        }
        match data.len() <= NODE_DATA_SIZE_MAX {
            true => ops.push(create_node(TrashedTopic::path(topic.id), data)),
            false => warn!(topic = %topic.name, "the topic has too many replicas to be restored"),
        }
        ops
    }

    /// While it is unknown which clock is right, the later time keeps the topic in the trash for
    /// long enough. Deletions of one name keep their order, by which a restore finds the last one.
    fn deletion_time_ms(&self, name: &str, image: &MetadataImage) -> i64 {
        let later_ms = || self.time_ms().max(self.clock.disputed_time_ms().unwrap_or(0));
        let now_ms = self.clock.corrected_time_ms().unwrap_or_else(later_ms);
        let earlier = image.trashed_as(name).into_iter();
        earlier.map(|(_, record)| record.deleted_at_ms.saturating_add(1)).fold(now_ms, i64::max)
    }

    /// Removes a deleted topic from the trash of all brokers. Succeeds if it is not there.
    pub(crate) async fn purge_topic(&self, id: TopicId) -> Result<(), AdminError> {
        self.until_discarded(id).await;
        for _ in 0..ATTEMPTS_MAX {
            let image = self.image.load();
            let Some(record) = image.trash.get(&id).map(|found| &found.value) else {
                return Ok(());
            };
            let mut ops = forgetting(id, &image);
            // A tombstone would delete the logs of a topic that a restored tree has brought back.
            if image.topic_by_id(id).is_none() {
                ops.push(tombstone(id, &record.name, record.brokers(), true));
                ops.extend(bucket_purge(id, &image));
            }
            match self.client.multi(ops).await {
                Ok(_) => {
                    info!(topic = record.name, %id, "removed a deleted topic from the trash");
                    self.shown(|image| !image.trash.contains_key(&id)).await;
                    return Ok(());
                }
                Err(error) => self.before_retry(&error, Some(&image)).await?,
            }
        }
        Err(kept_changing())
    }

    /// Waits until the running brokers have moved the logs of a deleted topic to their trash.
    pub(crate) async fn until_discarded(&self, id: TopicId) {
        let is_done = |image: &MetadataImage| {
            let pending = image.deleted_topics.get(&id).map(|tombstone| &tombstone.value.pending);
            pending.into_iter().flatten().all(|broker| !image.brokers.contains_key(broker))
        };
        self.image.wait_until(DISCARD_TIMEOUT, is_done).await;
    }

    /// Fails unless a multi has lost a race. Waits for an image after `used`, if that was the
    /// newest when the multi was built.
    pub(super) async fn before_retry(
        &self,
        error: &CoordinationClientError,
        used: Option<&Arc<MetadataImage>>,
    ) -> Result<(), AdminError> {
        let exists = matches!(error.refusal_in_multi(), Some(CoordinationError::NodeExists { .. }));
        if !exists && !error.is_lost_race_behind(0) {
            return Err(AdminError::from_client(error));
        }
        if let Some(used) = used {
            self.image.wait_until(NEWER_IMAGE_TIMEOUT, |image| image.zxid != used.zxid).await;
        }
        Ok(())
    }
}

pub(super) fn config_removal(name: &str, image: &MetadataImage) -> Option<Op> {
    let path = ConfigOverrides::path(ConfigKind::Topics, name);
    image.topic_configs.contains_key(name).then_some(Op::DeleteRecursive { path, version: None })
}

/// Has the controller delete a topic's objects.
fn bucket_purge(id: TopicId, image: &MetadataImage) -> Option<Op> {
    let is_needed = image.remote.owner.is_some() && !image.remote.purged.contains(&id);
    is_needed.then(|| create_node(RemoteLog::purge_path(id), Vec::new()))
}

fn tombstone(id: TopicId, name: &str, pending: BTreeSet<BrokerId>, purge: bool) -> Op {
    let mut tombstone = DeletedTopic::new(name, pending);
    tombstone.purge = purge;
    create_node(DeletedTopic::path(id), tombstone.encode())
}

fn record_of(topic: &TopicImage, image: &MetadataImage, now_ms: i64) -> TrashedTopic {
    let partition = |partition: &PartitionImage| {
        let is_lagging = |id: &BrokerId| !partition.isr.contains(id) && !partition.elr.contains(id);
        TrashedPartition {
            replicas: partition.replicas.clone(),
            adding: partition.adding.clone(),
            removing: partition.removing.clone(),
            lagging: partition.replicas.iter().copied().filter(is_lagging).collect(),
            leader_epoch: partition.leader_epoch,
            unclean_epoch: partition.unclean_epoch,
        }
    };
    TrashedTopic {
        name: topic.name.to_string(),
        deleted_at_ms: now_ms,
        partitions: topic.partitions.iter().map(partition).collect(),
        configs: (*image.topic_overrides(&topic.name)).clone(),
        mirror: image.mirrors.topic(&topic.name).map(|mirror| (**mirror).clone()),
        keeps_transactions: image.brokers_dropping_outcomes.is_empty(),
    }
}
