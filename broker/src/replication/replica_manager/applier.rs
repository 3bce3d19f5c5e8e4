//! Applies the changes of the metadata image to this broker's partitions: opens and configures
//! their logs, and assigns their roles. It blocks on the disks, so only the metadata watcher holds
//! it.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_common::clock::wall_time_ms;
use ottla_common::types::{BrokerEpoch, TopicPartition, Zxid};
use ottla_metadata::config::topic::TopicConfig;
use ottla_metadata::image::{Delta, MetadataImage, Overrides, PartitionImage, TopicImage};
use ottla_storage::error::StorageError;
use ottla_storage::log::Log;
use ottla_storage::log_config::LogConfig;
use ottla_storage::log_manager::lifecycle::NewLogs;
use tracing::error;

use super::removal::ReplicaRemoval;
use super::{HeldTopic, ReplicaManager};
use crate::replication::partition::mirroring::Intake;
use crate::replication::partition::{Lease, Partition, PartitionParts, Shared};
use crate::replication::rules::ownership::{Ownership, is_abandoned_copy, ownership};
use crate::replication::rules::refetch::{Refetch, ReplicaLosses, must_leave_elr, refetch};
use crate::replication::rules::settings::{PartitionSettings, log_config};
use crate::replication::unified_log::stalls::is_stall;

/// Computes a topic's effective configs from its overrides in an image.
pub(crate) type TopicConfigSource = Arc<dyn Fn(&MetadataImage, &str) -> TopicConfig + Send + Sync>;

pub(crate) struct ImageApplier {
    replicas: Arc<ReplicaManager>,
    topic_config: TopicConfigSource,
    shared: Arc<Shared>,
    /// Topics with a log that could not be opened.
    unopened: BTreeSet<Arc<str>>,
    /// Topics with a change that waits for a stalled disk. Each image retries them, and the disk's
    /// recovery causes one.
    deferred: BTreeSet<Arc<str>>,
    /// Whether logs without a topic have been searched for.
    has_sought_strays: bool,
    /// The zxid of the first image. A registration in that image belongs to an earlier process
    /// whose session has not expired yet: this process registers later.
    first_image_zxid: Option<Zxid>,
}

/// Everything that the state of a topic's partitions is derived from.
#[derive(Clone)]
pub(super) struct AppliedState {
    topic: Arc<TopicImage>,
    overrides: Arc<Overrides>,
    broker_epoch: Option<BrokerEpoch>,
    is_flawed: bool,
    intake: Intake,
}

impl AppliedState {
    /// Whether the partition at `index` needs no update.
    fn is_same(&self, now: &Self, index: usize) -> bool {
        self.broker_epoch == now.broker_epoch
            && self.overrides == now.overrides
            && self.is_flawed == now.is_flawed
            && self.intake == now.intake
            && self.topic.partitions.get(index) == now.topic.partitions.get(index)
    }

    /// Whether a new replica may give up its log for the leader's. In a tree from a backup, the
    /// move may have ended long ago, and the leader may have deleted its log. Both brokers find
    /// that out before they register.
    fn vouches_for_leader(&self, image: &MetadataImage, placed: &PartitionImage) -> bool {
        let leader = placed.leader.and_then(|id| image.brokers.get(&id));
        self.broker_epoch.is_some()
            && !image.flaws.affect_besides_restore(&self.topic.name)
            && leader
                .is_some_and(|it| !image.restored_at.is_some_and(|at| it.broker_epoch.began_by(at)))
    }
}

/// A topic's effective configs, and what follows from them for its logs.
#[derive(Clone, Copy)]
struct Configs<'a> {
    topic: &'a TopicConfig,
    log: &'a Arc<LogConfig>,
}

impl Configs<'_> {
    fn apply(self, partition: &Partition, replication_factor: usize) {
        partition.log().local().set_config(self.log.clone());
        partition.log().set_tiering(self.topic.tiering);
        partition.configure(PartitionSettings::of(self.topic, replication_factor));
        partition.replica().allow_loss(self.topic.unclean_leader_election_enable);
    }
}

impl ImageApplier {
    /// A replica manager has one applier.
    pub(crate) fn new(
        replicas: Arc<ReplicaManager>,
        topic_config: TopicConfigSource,
        lease: Lease,
    ) -> Self {
        let shared = Shared { broker_id: replicas.broker_id, logs: replicas.logs.clone(), lease };
        Self {
            replicas,
            topic_config,
            shared: Arc::new(shared),
            unopened: BTreeSet::new(),
            deferred: BTreeSet::new(),
            has_sought_strays: false,
            first_image_zxid: None,
        }
    }

    /// Applies the changes between two images. The first image of a cluster also shows which logs
    /// belong to no topic. Opens, creates and deletes logs, so it may block on the disk. A
    /// reminder, which repeats the last image, retries what failed: logs that could not be opened
    /// or deleted.
    pub(crate) fn apply(&mut self, image: &MetadataImage, delta: &Delta) {
        let replicas = self.replicas.clone();
        let _call = replicas.applying.begin();
        let first_image_zxid = *self.first_image_zxid.get_or_insert(image.zxid);
        // Deletions come first: a new topic may have the name of a deleted one.
        match delta.is_reminder {
            true => self.removal().drop_deleted(image, image.deleted_topics.keys().copied()),
            false => self.removal().drop_deleted(image, delta.deleted_topics.iter().copied()),
        }
        for (id, number) in &delta.remote_logs {
            let found =
                image.topic_by_id(*id).and_then(|topic| replicas.find(&topic.name, *number));
            found.inspect(|partition| self.apply_pointer(image, partition));
        }
        let mut retried = std::mem::take(&mut self.deferred);
        if delta.is_reminder {
            retried.append(&mut self.unopened);
        }
        for name in delta.topics.union(&retried) {
            match image.topic(name) {
                Some(topic) => self.apply_topic(image, topic),
                None => self.removal().retire_topic(name),
            }
        }
        let mut reviewed = delta.topics.clone();
        if delta.is_reminder || delta.broker_configs || !delta.deleted_topics.is_empty() {
            let unserved = replicas.unserved_topics();
            reviewed.extend(unserved.unknown.into_iter().chain(unserved.unassigned));
        }
        if delta.broker_configs {
            for topic in image.topics.values() {
                self.configure_topic(image, topic);
            }
        }
        // Must happen before the next image is applied. That one may add topics, whose new logs
        // would look like strays in this image.
        if image.cluster_id.is_some() && !self.has_sought_strays {
            self.has_sought_strays = true;
            replicas.logs.futures().iter().for_each(|log| self.removal().drop_if_orphan(log));
            reviewed
                .extend(replicas.logs.logs().iter().map(|log| log.topic_partition().topic.clone()));
        }
        // A state that the start finds may be from a backup. By the first reminder, the replicas
        // that it names have shown whether they have the records.
        let trusted_after = (!delta.is_reminder).then_some(first_image_zxid);
        for name in &reviewed {
            self.removal().review_logs(image, name, trusted_after);
        }
    }

    fn apply_pointer(&self, image: &MetadataImage, partition: &Partition) {
        self.replicas.remote.get().inspect(|remote| partition.remote_part().attach_remote(remote));
        let pointer = image.remote.log(partition.topic_id(), partition.topic_partition().partition);
        pointer.inspect(|pointer| partition.replica().set_pointer(pointer));
    }

    /// A topic's effective configs. Those that lose records are off while its metadata is flawed,
    /// since a default may have taken the place of what the operator has set.
    fn config_of(&self, image: &MetadataImage, topic: &str) -> TopicConfig {
        let config = (self.topic_config)(image, topic);
        if !image.flaws.affect(topic) {
            return config;
        }
        TopicConfig {
            cleanup_delete: false,
            cleanup_compact: false,
            unclean_leader_election_enable: false,
            ..config
        }
    }

    /// The broker epoch of this process, if it is registered.
    fn broker_epoch(&self, image: &MetadataImage) -> Option<BrokerEpoch> {
        let first_image_zxid = self.first_image_zxid?;
        let registered = image.brokers.get(&self.replicas.broker_id).map(|own| own.broker_epoch);
        // After a restore of an older tree, zxids continue from lower values. No earlier process is
        // registered then.
        registered.filter(|epoch| !epoch.began_by(first_image_zxid) || image.rewinds > 0)
    }

    fn apply_topic(&mut self, image: &MetadataImage, topic: &Arc<TopicImage>) {
        let known = self.replicas.topics.get(&*topic.name).map(|entry| entry.value().clone());
        if known.as_ref().is_some_and(|known| known.id != topic.id) {
            self.removal().retire_topic(&topic.name);
        }
        let config = self.config_of(image, &topic.name);
        // Shared by all partitions, of which there may be thousands.
        let log_config = log_config_of(image, &topic.name, &config);
        let overrides = image.topic_overrides(&topic.name);
        let broker_epoch = self.broker_epoch(image);
        let is_flawed = image.flaws.affect(&topic.name);
        let intake = Intake::of(image, &topic.name);
        let current =
            AppliedState { topic: topic.clone(), overrides, broker_epoch, is_flawed, intake };
        let known = known.filter(|known| known.id == topic.id);
        let before = known.as_ref().and_then(|known| known.applied.as_ref());
        let configs = Configs { topic: &config, log: &log_config };
        let held_at = |index: usize| known.as_ref()?.partitions.get(index)?.as_ref();
        // All logs are created before any partition follows its leader. Otherwise the fetchers
        // would ask for each in a request of its own, and again until the leader has them all.
        let missing =
            (0_i32..).zip(topic.partitions.iter().enumerate()).filter(|(_, (index, placed))| {
                placed.replicas.contains(&self.replicas.broker_id) && held_at(*index).is_none()
            });
        // A new log would displace one whose topic ID may be the right one.
        let is_free = |number: &i32| {
            let name = TopicPartition::new(topic.name.clone(), *number);
            let held_id = self.replicas.logs.any_log(&name).and_then(|log| log.topic_id());
            ownership(image, self.replicas.broker_id, &name, held_id) != Ownership::Unknown
        };
        let mut partitions: BTreeSet<i32> =
            missing.map(|(number, _)| number).filter(is_free).collect();
        let are_all_stalled = self.replicas.logs.dirs().iter().all(|dir| dir.health().is_stalled());
        // A restored topic is recognized only in the first attempt.
        if are_all_stalled && !partitions.is_empty() && !self.replicas.logs.has_trashed(topic.id) {
            self.deferred.insert(topic.name.clone());
            partitions.clear();
        }
        for moved in partitions.iter().filter_map(|number| image.planned_move(topic, *number)) {
            if let Some(dir) = self.replicas.logs.dir(moved.log_dir.as_ref()) {
                let name = TopicPartition::new(topic.name.clone(), moved.partition.1);
                self.replicas.logs.prefer_dir(&name, dir);
            }
        }
        let new_logs = NewLogs { name: &topic.name, id: topic.id, config: &log_config, partitions };
        let is_restored = known.is_none() && self.replicas.logs.has_trashed(topic.id);
        let restored = image.restored_topics.get(&topic.name).copied().unwrap_or_default();
        let mut opened = self.replicas.logs.get_or_create_all(&new_logs, wall_time_ms());
        let mut all_applied = true;
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for (number, placed) in (0_i32..).zip(&topic.partitions) {
            let index = partitions.len();
            let held = held_at(index).cloned();
            let is_replica = placed.replicas.contains(&self.replicas.broker_id);
            // Usually only a few of thousands of partitions change.
            let is_same = before.is_some_and(|before| before.is_same(&current, index));
            if is_same && held.is_some() == is_replica {
                partitions.push(held);
                continue;
            }
            let held = match held {
                Some(partition) if is_replica => Some(partition),
                Some(partition) => {
                    self.removal().retire(&partition);
                    let earlier = before.and_then(|before| before.topic.partition(number));
                    let is_abandoned =
                        |old| is_abandoned_copy(image, self.replicas.broker_id, old, placed);
                    let may_drop = !is_flawed && !partition.log().is_stalled();
                    if may_drop && earlier.is_some_and(is_abandoned) {
                        self.removal().drop_reassigned(partition.topic_partition(), placed);
                    }
                    None
                }
                None => opened
                    .remove(&number)
                    .and_then(|log| self.new_partition(topic, number, log, &config)),
            };
            if let Some(partition) = &held {
                partition.set_topic_czxid(topic.czxid);
                self.apply_pointer(image, partition);
                configs.apply(partition, placed.replication_factor());
                let moved_to = image.planned_move(topic, number).map(|moved| moved.to);
                let throttles = partition.replica().throttles();
                throttles.configure(&current.overrides, number, self.replicas.broker_id, moved_to);
                if partition.replica().may_be_outdated_copy(placed)
                    && !current.vouches_for_leader(image, placed)
                {
                    // It is neither emptied, nor does it fetch its way into the ISR.
                    let leaderless = PartitionImage { leader: None, ..placed.clone() };
                    self.apply_state(partition, &leaderless, broker_epoch, intake);
                    self.deferred.insert(topic.name.clone());
                    all_applied = false;
                } else {
                    all_applied &= self.apply_state(partition, placed, broker_epoch, intake);
                }
                partition.abort_once_leading(
                    is_restored && !restored.gets_markers(placed.unclean_epoch),
                );
            }
            partitions.push(held);
        }
        let (id, partitions) = (topic.id, Arc::new(partitions));
        let applied = all_applied.then_some(current);
        self.replicas.topics.insert(topic.name.clone(), HeldTopic { id, partitions, applied });
    }

    /// Makes a partition leader or follower, as the image says. Returns whether that succeeded.
    fn apply_state(
        &mut self,
        partition: &Arc<Partition>,
        placed: &PartitionImage,
        broker_epoch: Option<BrokerEpoch>,
        intake: Intake,
    ) -> bool {
        let log = partition.log().local();
        if log.latest_leader_epoch().is_some_and(|used| used > placed.leader_epoch) {
            // The state is older than the log. `log_audit` raises its leader epoch.
            return true;
        }
        let missing = log.damage().missing_offsets();
        if !missing.is_empty() {
            // Before a loss that is only suspected is forgotten.
            partition.handover().note_damage(placed.leader_epoch);
        }
        let replica = ReplicaLosses {
            broker_id: self.replicas.broker_id,
            leader_epoch: partition.leader_epoch(),
            has_leader: partition.follows().is_some() || partition.is_leader(),
            missing: &missing,
            log_end_offset: log.log_end_offset(),
            is_compacted: log.config().cleanup_compact,
        };
        let refetched = refetch(&replica, placed);
        if refetched != Refetch::Nothing && partition.log().is_stalled() {
            self.deferred.insert(partition.topic_partition().topic.clone());
            return false;
        }
        if let Err(error) = cut(&log, refetched) {
            let name = partition.topic_partition();
            error!(partition = %name, %error, "cannot cut a damaged log to fetch it again");
        }
        let taken = if must_leave_elr(&replica, placed) {
            self.replicas.failed.add(std::slice::from_ref(partition.topic_partition()));
            let leaderless = PartitionImage { leader: None, ..placed.clone() };
            partition.take_role(&leaderless, broker_epoch, intake)
        } else {
            partition.take_role(placed, broker_epoch, intake)
        };
        if let Err(error) = &taken {
            if is_stall(error) {
                self.deferred.insert(partition.topic_partition().topic.clone());
                return false;
            }
            error!(partition = %partition.topic_partition(), %error, "cannot lead or follow");
        }
        if !missing.is_empty() && partition.is_leader() {
            log.damage().forget_doubts();
        }
        // Nothing is committed until the leader has shown that it runs, by clearing the ELR.
        if placed.leader == Some(self.replicas.broker_id) && !placed.elr.is_empty() {
            self.replicas.candidates.add(partition);
        }
        if let Some(fetchers) = &self.replicas.fetchers
            && partition.log().local().dir().offline_reason().is_none()
        {
            fetchers.assign(partition);
        }
        if partition.handover().has_deferred_leadership() {
            self.deferred.insert(partition.topic_partition().topic.clone());
            return false;
        }
        taken.is_ok()
    }

    /// `None` if the partition's log could not be opened.
    fn new_partition(
        &mut self,
        topic: &TopicImage,
        number: i32,
        opened: Result<Arc<Log>, StorageError>,
        config: &TopicConfig,
    ) -> Option<Arc<Partition>> {
        let topic_partition = TopicPartition::new(topic.name.clone(), number);
        match opened {
            Ok(log) => {
                let partition = Partition::new(PartitionParts {
                    topic_partition,
                    topic_id: topic.id,
                    topic_czxid: topic.czxid,
                    log,
                    shared: self.shared.clone(),
                    // The caller applies the settings for the real number of replicas.
                    settings: PartitionSettings::of(config, 1),
                });
                // Resumes a move to another log directory that a restart interrupted.
                if self.replicas.logs.future(partition.topic_partition()).is_some() {
                    self.replicas.moves.add(&partition);
                }
                Some(partition)
            }
            Err(error) => {
                error!(partition = %topic_partition, %error, "cannot open the log");
                // This broker leaves the ISR, so that another replica can lead meanwhile.
                self.replicas.failed.add(&[topic_partition]);
                // Retrying does not help a damaged log: an operator has to repair it.
                if !matches!(error, StorageError::Corrupt { .. }) {
                    self.unopened.insert(topic.name.clone());
                }
                None
            }
        }
    }

    /// Applies changed defaults of the broker to a topic.
    fn configure_topic(&self, image: &MetadataImage, topic: &TopicImage) {
        let held = self.replicas.topics.get(&*topic.name).map(|held| held.partitions.clone());
        let Some(partitions) = held else { return };
        let config = self.config_of(image, &topic.name);
        let log_config = log_config_of(image, &topic.name, &config);
        let configs = Configs { topic: &config, log: &log_config };
        for (partition, placed) in partitions.iter().zip(&topic.partitions) {
            if let Some(partition) = partition {
                let kept_committed = partition.keeps_committed();
                configs.apply(partition, placed.replication_factor());
                // It may follow its leader now, if the config permits the loss of records.
                if kept_committed && let Some(fetchers) = &self.replicas.fetchers {
                    fetchers.assign(partition);
                }
            }
        }
    }

    fn removal(&self) -> ReplicaRemoval<'_> {
        ReplicaRemoval::of(&self.replicas)
    }
}

fn log_config_of(image: &MetadataImage, topic: &str, config: &TopicConfig) -> Arc<LogConfig> {
    let restored = image.restored_topics.get(topic).filter(|restored| restored.had_successor);
    let sequence_gaps_before_epoch = restored.map(|restored| restored.leader_epoch);
    Arc::new(LogConfig { sequence_gaps_before_epoch, ..log_config(config) })
}

fn cut(log: &Log, refetched: Refetch) -> Result<(), StorageError> {
    match refetched {
        Refetch::Nothing => Ok(()),
        Refetch::FromFirstLoss => log.damage().refetch_missing(),
        Refetch::Everything => {
            log.damage().refetch_missing()?;
            log.damage().refetch_from(log.offsets().start)
        }
    }
}
