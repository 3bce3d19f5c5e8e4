//! All partitions of this broker. Applies the changes of the metadata image to them (opens,
//! configures and deletes their logs, assigns their roles) and finds partitions for the handlers.
//!
//! The image is this broker's copy of the cluster's metadata in the coordinator's tree. A
//! *tombstone* in it marks a deleted topic, and names the brokers that still have to delete its
//! logs. What becomes of other logs that the image does not assign to this broker is decided in
//! `ownership`.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use dashmap::DashMap;
use ottla_common::clock::wall_time_ms;
use ottla_common::types::{BrokerEpoch, BrokerId, TopicId, TopicPartition, Zxid};
use ottla_metadata::config::topic::TopicConfig;
use ottla_metadata::image::{Delta, MetadataImage, Overrides, PartitionImage, TopicImage};
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::disk::activity::CallsInProgress;
use ottla_storage::disk::discard::Reason;
use ottla_storage::error::StorageError;
use ottla_storage::log::Log;
use ottla_storage::log_config::LogConfig;
use ottla_storage::log_manager::LogManager;
use ottla_storage::log_manager::lifecycle::NewLogs;
use ottla_storage::log_manager::movements::can_be_moved;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::{error, info};

use super::follower::fetcher_pool::FetcherPool;
use super::isr_queues::{Candidates, Failed};
use super::log_dir_moves::{LogDirMoves, RateSource};
use super::partition::mirroring::Intake;
use super::partition::{Lease, Partition, PartitionParts, Shared};
use super::rules::leadership::succession::Successor;
use super::rules::ownership::{Ownership, is_abandoned_copy, ownership};
use super::rules::settings::{PartitionSettings, log_config};
use super::throttle::Throttles;
use super::unified_log::remote::Remote;
use super::unified_log::stalls::is_stall;

/// Computes a topic's effective configs from its overrides in an image.
pub(crate) type TopicConfigSource = Arc<dyn Fn(&MetadataImage, &str) -> TopicConfig + Send + Sync>;

/// The partitions of one topic, indexed by partition number; `None` for those without a replica on
/// this broker.
type HeldPartitions = Arc<Vec<Option<Arc<Partition>>>>;

/// A topic of which this broker may have replicas.
#[derive(Clone)]
struct HeldTopic {
    id: TopicId,
    partitions: HeldPartitions,
    /// The state that was last applied to the partitions; `None` if some of them failed to take it.
    applied: Option<AppliedState>,
}

/// Everything that the state of a topic's partitions is derived from.
#[derive(Clone)]
struct AppliedState {
    topic: Arc<TopicImage>,
    overrides: Arc<Overrides>,
    broker_epoch: Option<BrokerEpoch>,
    is_flawed: bool,
    intake: Intake,
}

/// The topics of which this broker keeps logs that it does not serve.
#[derive(Clone, Debug, Default)]
pub(super) struct UnservedTopics {
    /// See [`Ownership::Unknown`].
    pub unknown: BTreeSet<Arc<str>>,
    /// See [`Ownership::Unassigned`].
    pub unassigned: BTreeSet<Arc<str>>,
}

pub struct ReplicaManager {
    broker_id: BrokerId,
    logs: Arc<LogManager>,
    image: ImageHandle,
    topic_config: TopicConfigSource,
    shared: Arc<Shared>,
    fetchers: Option<FetcherPool>,
    throttles: Arc<Throttles>,
    moves: Arc<LogDirMoves>,
    candidates: Candidates,
    failed: Failed,
    /// Wakes [`ReplicaManager::every_dir_failed`].
    dir_failed: Notify,
    /// The topics of the last image that was applied.
    topics: DashMap<Arc<str>, HeldTopic>,
    /// Topics with a log that could not be opened.
    unopened: Mutex<BTreeSet<Arc<str>>>,
    /// Topics with a change that waits for a stalled disk. Each image retries them, and the disk's
    /// recovery causes one.
    deferred: Mutex<BTreeSet<Arc<str>>>,
    applying: CallsInProgress,
    unserved: Mutex<UnservedTopics>,
    /// Whether logs without a topic have been searched for.
    has_sought_strays: AtomicBool,
    /// The zxid of the first image. A registration in that image belongs to an earlier process
    /// whose session has not expired yet: this process registers later.
    first_image_zxid: OnceLock<Zxid>,
    remote: OnceLock<Arc<Remote>>,
}

pub struct ReplicaManagerParts {
    pub broker_id: BrokerId,
    /// Its logs, already open.
    pub logs: Arc<LogManager>,
    pub image: ImageHandle,
    pub topic_config: TopicConfigSource,
    pub lease: Lease,
    /// The fetchers that replicate from other brokers; without them, no partition is followed.
    pub fetchers: Option<FetcherPool>,
    /// The rate limit of moves between log directories.
    pub move_rate: RateSource,
    /// The rate limits of reassignments between brokers.
    pub throttles: Arc<Throttles>,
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

impl AppliedState {
    /// Whether the partition at `index` needs no update.
    fn is_same(&self, now: &Self, index: usize) -> bool {
        self.broker_epoch == now.broker_epoch
            && self.overrides == now.overrides
            && self.is_flawed == now.is_flawed
            && self.intake == now.intake
            && self.topic.partitions.get(index) == now.topic.partitions.get(index)
    }
}

impl ReplicaManager {
    /// No partition serves requests before the first image has been applied.
    pub fn new(parts: ReplicaManagerParts) -> Arc<Self> {
        let ReplicaManagerParts {
            broker_id,
            logs,
            image,
            topic_config,
            lease,
            fetchers,
            move_rate,
            throttles,
        } = parts;
        let shared = Arc::new(Shared { broker_id, logs: logs.clone(), lease });
        let moves = LogDirMoves::new(logs.clone(), move_rate);
        let manager = Arc::new(Self {
            broker_id,
            logs,
            image,
            topic_config,
            shared,
            fetchers,
            throttles,
            moves,
            candidates: Candidates::default(),
            failed: Failed::default(),
            dir_failed: Notify::new(),
            topics: DashMap::new(),
            unopened: Mutex::default(),
            deferred: Mutex::default(),
            applying: CallsInProgress::default(),
            unserved: Mutex::default(),
            has_sought_strays: AtomicBool::new(false),
            first_image_zxid: OnceLock::new(),
            remote: OnceLock::new(),
        });
        let listener = Arc::downgrade(&manager);
        manager.logs.on_failure(Arc::new(move |dir, partitions| {
            if let Some(manager) = listener.upgrade() {
                manager.take_offline(dir.path(), &partitions);
            }
        }));
        manager
    }

    /// Takes the partitions of a failed log directory out of service. This broker then leaves their
    /// ISRs.
    fn take_offline(&self, dir: &Path, partitions: &[TopicPartition]) {
        let _guard = self.logs.panics().guard();
        error!(dir = %dir.display(), count = partitions.len(), "log directory is offline");
        for name in partitions {
            if let Some(partition) = self.find(&name.topic, name.partition) {
                if let Some(fetchers) = &self.fetchers {
                    fetchers.leave(&partition);
                }
                partition.watchers().disk_failed();
            }
        }
        self.failed.add(partitions);
        self.dir_failed.notify_one();
    }

    /// Returns a partition that this broker holds, as leader or follower.
    ///
    /// [`ErrorCode::UnknownTopicOrPartition`] if the cluster has no such partition,
    /// [`ErrorCode::NotLeaderOrFollower`] if only other brokers have replicas,
    /// [`ErrorCode::KafkaStorageError`] if its disk has failed.
    pub fn partition(&self, topic: &str, partition: i32) -> Result<Arc<Partition>, ErrorCode> {
        if let Some(found) = self.find(topic, partition) {
            return match found.log().local().dir().offline_reason() {
                None => Ok(found),
                Some(_) => Err(ErrorCode::KafkaStorageError),
            };
        }
        // A deleted topic is removed from `topics` first, and from the image later.
        let is_held = self.topics.contains_key(topic);
        let image = self.image.load();
        let placed = image.topic(topic).and_then(|topic| topic.partition(partition));
        match placed.filter(|_| is_held) {
            None => Err(ErrorCode::UnknownTopicOrPartition),
            // It should be here, so its log could not be opened.
            Some(placed) if placed.replicas.contains(&self.broker_id) => {
                Err(ErrorCode::KafkaStorageError)
            }
            Some(_) => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// The election that ended this broker's leadership of a partition, if the image does not show
    /// it yet.
    pub fn successor(&self, topic: &str, partition: i32) -> Option<Successor> {
        self.find(topic, partition)?.try_leading()?.successor()
    }

    /// Starts to move a partition's replica to another log directory of this broker. If the replica
    /// does not exist yet, it will be created there. Blocks on the disk.
    ///
    /// [`ErrorCode::LogDirNotFound`] if this broker has no such directory,
    /// [`ErrorCode::KafkaStorageError`] if one of the two is offline,
    /// [`ErrorCode::ReplicaNotAvailable`] if the replica is not on this broker,
    /// [`ErrorCode::UnknownTopicOrPartition`] if the partition does not exist.
    pub(crate) fn move_to_dir(&self, name: &TopicPartition, path: &Path) -> Result<(), ErrorCode> {
        if !can_be_moved(name) {
            return Err(ErrorCode::InvalidTopicException);
        }
        let dir = self.logs.dir(path).ok_or(ErrorCode::LogDirNotFound)?;
        if dir.offline_reason().is_some() {
            return Err(ErrorCode::KafkaStorageError);
        }
        let partition = match self.partition(&name.topic, name.partition) {
            Ok(partition) => partition,
            Err(error @ ErrorCode::KafkaStorageError) => return Err(error),
            Err(error) => {
                self.logs.prefer_dir(name, dir);
                return Err(match error {
                    ErrorCode::NotLeaderOrFollower => ErrorCode::ReplicaNotAvailable,
                    error => error,
                });
            }
        };
        match self.logs.begin_move(name, dir, wall_time_ms()) {
            Ok(true) => self.moves.add(&partition),
            Ok(false) => {}
            Err(error) => {
                error!(partition = %name, %error, "cannot move to another log directory");
                return Err(ErrorCode::KafkaStorageError);
            }
        }
        Ok(())
    }

    /// Stops the moves between log directories; they resume at the next start.
    pub(crate) fn stop_moves(&self) {
        self.moves.stop();
    }

    fn find(&self, topic: &str, partition: i32) -> Option<Arc<Partition>> {
        let index = usize::try_from(partition).ok()?;
        self.topics.get(topic)?.partitions.get(index)?.clone()
    }

    pub fn all(&self) -> Vec<Arc<Partition>> {
        let mut all = Vec::new();
        for topic in &self.topics {
            all.extend(topic.partitions.iter().flatten().cloned());
        }
        all
    }

    /// Partitions with a replica that should join the ISR.
    pub(crate) fn candidates(&self) -> &Candidates {
        &self.candidates
    }

    /// The call of [`Self::apply`] that is in progress.
    pub(super) fn applying(&self) -> &CallsInProgress {
        &self.applying
    }

    /// Partitions whose disk has failed.
    pub fn failed(&self) -> &Failed {
        &self.failed
    }

    /// Waits until no log directory is online. Supports a single waiting task.
    pub(crate) async fn every_dir_failed(&self) {
        while self.logs.has_online_dir() {
            self.dir_failed.notified().await;
        }
    }

    pub fn logs(&self) -> &Arc<LogManager> {
        &self.logs
    }

    /// Changes `num.replica.fetchers`, and reassigns all partitions if the number differs.
    pub(crate) fn set_fetchers_per_leader(&self, count: usize) {
        let Some(fetchers) = &self.fetchers else { return };
        if !fetchers.set_fetchers_per_leader(count) {
            return;
        }
        info!(count, "changed the number of fetchers for each leader");
        for partition in self.all() {
            fetchers.assign(&partition);
        }
    }

    /// To be called before the first image is applied.
    pub(crate) fn attach_remote(&self, remote: Arc<Remote>) {
        self.remote.get_or_init(|| remote);
    }

    fn apply_pointer(&self, image: &MetadataImage, partition: &Partition) {
        self.remote.get().inspect(|remote| partition.remote_part().attach_remote(remote));
        let pointer = image.remote.log(partition.topic_id(), partition.topic_partition().partition);
        pointer.inspect(|pointer| partition.replica().set_pointer(pointer));
    }

    pub fn throttles(&self) -> &Throttles {
        &self.throttles
    }

    /// The number of fetchers that follow at least one partition.
    pub fn fetcher_count(&self) -> usize {
        self.fetchers.as_ref().map_or(0, FetcherPool::count)
    }

    /// Applies the changes between two images. The first image of a cluster also shows which logs
    /// belong to no topic. Opens, creates and deletes logs, so it may block on the disk. A
    /// reminder, which repeats the last image, retries what failed: logs that could not be opened
    /// or deleted.
    pub fn apply(&self, image: &MetadataImage, delta: &Delta) {
        let _call = self.applying.begin();
        self.first_image_zxid.get_or_init(|| image.zxid);
        // Deletions come first: a new topic may have the name of a deleted one.
        match delta.is_reminder {
            true => self.drop_deleted(image, image.deleted_topics.keys().copied()),
            false => self.drop_deleted(image, delta.deleted_topics.iter().copied()),
        }
        for (id, number) in &delta.remote_logs {
            let found = image.topic_by_id(*id).and_then(|topic| self.find(&topic.name, *number));
            found.inspect(|partition| self.apply_pointer(image, partition));
        }
        let mut retried = std::mem::take(&mut *self.deferred.lock());
        if delta.is_reminder {
            retried.append(&mut self.unopened.lock());
        }
        for name in delta.topics.union(&retried) {
            match image.topic(name) {
                Some(topic) => self.apply_topic(image, topic),
                None => self.retire_topic(name),
            }
        }
        let mut reviewed = delta.topics.clone();
        if delta.is_reminder || delta.broker_configs || !delta.deleted_topics.is_empty() {
            let unserved = self.unserved_topics();
            reviewed.extend(unserved.unknown.into_iter().chain(unserved.unassigned));
        }
        if delta.broker_configs {
            for topic in image.topics.values() {
                self.configure_topic(image, topic);
            }
        }
        // Must happen before the next image is applied. That one may add topics, whose new logs
        // would look like strays in this image.
        if image.cluster_id.is_some() && !self.has_sought_strays.swap(true, Ordering::AcqRel) {
            self.logs.futures().iter().for_each(|log| self.drop_if_orphan(log));
            reviewed.extend(self.logs.logs().iter().map(|log| log.topic_partition().topic.clone()));
        }
        for name in &reviewed {
            self.review_logs(image, name, delta.is_reminder);
        }
    }

    pub(super) fn unserved_topics(&self) -> UnservedTopics {
        self.unserved.lock().clone()
    }

    /// Gives up or keeps the logs of a topic that the image does not assign to this broker.
    fn review_logs(&self, image: &MetadataImage, topic: &Arc<str>, is_reminder: bool) {
        let (mut is_unknown, mut is_unassigned) = (false, false);
        for log in self.logs.logs_of_topic(topic) {
            let name = log.topic_partition();
            let placed = image.topic(topic).and_then(|topic| topic.partition(name.partition));
            // A state that the start finds may be from a backup. By the first reminder, the
            // replicas that it names have shown whether they have the records.
            let is_recent = |placed: &&PartitionImage| {
                is_reminder || Some(&placed.state_mzxid) > self.first_image_zxid.get()
            };
            // Stands for a folder that was gone because its topic had been deleted.
            let is_placeholder = || log.topic_id().is_none() && log.has_lost_all();
            // A discard would hang, and with it the partitions on the other disks.
            let is_stalled = log.dir().health().is_stalled();
            match (ownership(image, self.broker_id, name, log.topic_id()), placed.filter(is_recent))
            {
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
        let UnservedTopics { unknown, unassigned } = &mut *self.unserved.lock();
        for (topics, is_among) in [(unknown, is_unknown), (unassigned, is_unassigned)] {
            match is_among {
                true => topics.insert(topic.clone()),
                false => topics.remove(topic),
            };
        }
    }

    fn set_stray(&self, partition: &TopicPartition) {
        if let Err(error) = self.logs.set_stray(partition) {
            error!(%partition, %error, "cannot set aside a log that no topic owns");
        }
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

    /// Deletes the unfinished copy of a move if the original log is gone or belongs to another
    /// topic.
    fn drop_if_orphan(&self, future: &Log) {
        let name = future.topic_partition();
        let original = self.logs.any_log(name);
        let is_kept = self.logs.damaged().contains_key(name)
            || original.is_some_and(|log| log.topic_id() == future.topic_id());
        if !is_kept && let Err(error) = self.logs.abandon_move(name) {
            error!(partition = %name, %error, "cannot delete an unfinished copy");
        }
    }

    /// The broker epoch of this process, if it is registered.
    fn broker_epoch(&self, image: &MetadataImage) -> Option<BrokerEpoch> {
        let first_image_zxid = *self.first_image_zxid.get()?;
        let registered = image.brokers.get(&self.broker_id).map(|own| own.broker_epoch);
        // After a restore of an older tree, zxids continue from lower values. No earlier process is
        // registered then.
        registered.filter(|epoch| !epoch.began_by(first_image_zxid) || image.rewinds > 0)
    }

    fn apply_topic(&self, image: &MetadataImage, topic: &Arc<TopicImage>) {
        let known = self.topics.get(&*topic.name).map(|entry| entry.value().clone());
        if known.as_ref().is_some_and(|known| known.id != topic.id) {
            self.retire_topic(&topic.name);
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
                placed.replicas.contains(&self.broker_id) && held_at(*index).is_none()
            });
        // A new log would displace one whose topic ID may be the right one.
        let is_free = |number: &i32| {
            let name = TopicPartition::new(topic.name.clone(), *number);
            let held_id = self.logs.any_log(&name).and_then(|log| log.topic_id());
            ownership(image, self.broker_id, &name, held_id) != Ownership::Unknown
        };
        let mut partitions: BTreeSet<i32> =
            missing.map(|(number, _)| number).filter(is_free).collect();
        let are_all_stalled = self.logs.dirs().iter().all(|dir| dir.health().is_stalled());
        // A restored topic is recognized only in the first attempt.
        if are_all_stalled && !partitions.is_empty() && !self.logs.has_trashed(topic.id) {
            self.deferred.lock().insert(topic.name.clone());
            partitions.clear();
        }
        for moved in partitions.iter().filter_map(|number| image.planned_move(topic, *number)) {
            if let Some(dir) = self.logs.dir(moved.log_dir.as_ref()) {
                let name = TopicPartition::new(topic.name.clone(), moved.partition.1);
                self.logs.prefer_dir(&name, dir);
            }
        }
        let new_logs = NewLogs { name: &topic.name, id: topic.id, config: &log_config, partitions };
        let is_restored = known.is_none() && self.logs.has_trashed(topic.id);
        let restored = image.restored_topics.get(&topic.name).copied().unwrap_or_default();
        let mut opened = self.logs.get_or_create_all(&new_logs, wall_time_ms());
        let mut all_applied = true;
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for (number, placed) in (0_i32..).zip(&topic.partitions) {
            let index = partitions.len();
            let held = held_at(index).cloned();
            let is_replica = placed.replicas.contains(&self.broker_id);
            // Usually only a few of thousands of partitions change.
            let is_same = before.is_some_and(|before| before.is_same(&current, index));
            if is_same && held.is_some() == is_replica {
                partitions.push(held);
                continue;
            }
            let held = match held {
                Some(partition) if is_replica => Some(partition),
                Some(partition) => {
                    self.retire(&partition);
                    let earlier = before.and_then(|before| before.topic.partition(number));
                    let is_abandoned = |old| is_abandoned_copy(image, self.broker_id, old, placed);
                    let may_drop = !is_flawed && !partition.log().is_stalled();
                    if may_drop && earlier.is_some_and(is_abandoned) {
                        self.drop_reassigned(partition.topic_partition(), placed);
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
                throttles.configure(&current.overrides, number, self.broker_id, moved_to);
                all_applied &= self.apply_state(partition, placed, broker_epoch, intake);
                partition.abort_once_leading(
                    is_restored && !restored.gets_markers(placed.unclean_epoch),
                );
            }
            partitions.push(held);
        }
        let (id, partitions) = (topic.id, Arc::new(partitions));
        let applied = all_applied.then_some(current);
        self.topics.insert(topic.name.clone(), HeldTopic { id, partitions, applied });
    }

    /// Makes a partition leader or follower, as the image says. Returns whether that succeeded.
    fn apply_state(
        &self,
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
        let has_lost_election = partition.follows().is_none()
            && !partition.is_leader()
            && placed.leader.is_some()
            && !placed.isr.contains(&self.broker_id)
            && partition.leader_epoch() >= 0;
        let missing = log.missing_offsets();
        if !missing.is_empty() {
            // Before a loss that is only suspected is forgotten.
            partition.handover().note_damage(placed.leader_epoch);
        }
        // An empty range at the end stands for a loss that was only suspected. No replica has more.
        let has_won_election = placed.leader == Some(self.broker_id)
            && (0..placed.leader_epoch).contains(&partition.leader_epoch())
            && missing.iter().all(|range| range.first >= log.log_end_offset());
        let needs_cut = (has_lost_election || has_won_election) && !missing.is_empty();
        if needs_cut && partition.log().is_stalled() {
            self.deferred.lock().insert(partition.topic_partition().topic.clone());
            return false;
        }
        if needs_cut && let Err(error) = refetch(&log, has_lost_election) {
            let name = partition.topic_partition();
            error!(partition = %name, %error, "cannot cut a damaged log to fetch it again");
        }
        let taken = partition.take_role(placed, broker_epoch, intake);
        if let Err(error) = &taken {
            if is_stall(error) {
                self.deferred.lock().insert(partition.topic_partition().topic.clone());
                return false;
            }
            error!(partition = %partition.topic_partition(), %error, "cannot lead or follow");
        }
        if !missing.is_empty() && partition.is_leader() {
            log.forget_doubts();
        }
        // Nothing is committed until the leader has shown that it runs, by clearing the ELR.
        if placed.leader == Some(self.broker_id) && !placed.elr.is_empty() {
            self.candidates.add(partition);
        }
        if let Some(fetchers) = &self.fetchers
            && partition.log().local().dir().offline_reason().is_none()
        {
            fetchers.assign(partition);
        }
        if partition.handover().has_deferred_leadership() {
            self.deferred.lock().insert(partition.topic_partition().topic.clone());
            return false;
        }
        taken.is_ok()
    }

    /// Deletes the log of a replica that was reassigned to other brokers. The topic still exists.
    fn drop_reassigned(&self, name: &TopicPartition, placed: &PartitionImage) {
        let mut holders = [&placed.replicas[..], &placed.isr, &placed.elr].concat();
        holders.sort_unstable();
        holders.dedup();
        let reason = Reason::ReplicaRemoved { broker_id: self.broker_id, holders };
        if let Err(error) = self.logs.discard(std::slice::from_ref(name), &reason) {
            error!(partition = %name, %error, "cannot delete a reassigned log");
        }
    }

    fn retire(&self, partition: &Partition) {
        if let Some(fetchers) = &self.fetchers {
            fetchers.leave(partition);
        }
        partition.retire();
    }

    /// `None` if the partition's log could not be opened.
    fn new_partition(
        &self,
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
                if self.logs.future(partition.topic_partition()).is_some() {
                    self.moves.add(&partition);
                }
                Some(partition)
            }
            Err(error) => {
                error!(partition = %topic_partition, %error, "cannot open the log");
                // This broker leaves the ISR, so that another replica can lead meanwhile.
                self.failed.add(&[topic_partition]);
                // Retrying does not help a damaged log: an operator has to repair it.
                if !matches!(error, StorageError::Corrupt { .. }) {
                    self.unopened.lock().insert(topic.name.clone());
                }
                None
            }
        }
    }

    /// Applies changed defaults of the broker to a topic.
    fn configure_topic(&self, image: &MetadataImage, topic: &TopicImage) {
        let held = self.topics.get(&*topic.name).map(|held| held.partitions.clone());
        let Some(partitions) = held else { return };
        let config = self.config_of(image, &topic.name);
        let log_config = log_config_of(image, &topic.name, &config);
        let configs = Configs { topic: &config, log: &log_config };
        for (partition, placed) in partitions.iter().zip(&topic.partitions) {
            if let Some(partition) = partition {
                let kept_committed = partition.keeps_committed();
                configs.apply(partition, placed.replication_factor());
                // It may follow its leader now, if the config permits the loss of records.
                if kept_committed && let Some(fetchers) = &self.fetchers {
                    fetchers.assign(partition);
                }
            }
        }
    }

    fn retire_topic(&self, name: &str) {
        if let Some((_, held)) = self.topics.remove(name) {
            held.partitions.iter().flatten().for_each(|partition| self.retire(partition));
        }
    }

    /// Deletes the logs of the topics whose tombstones name this broker.
    fn drop_deleted(&self, image: &MetadataImage, ids: impl Iterator<Item = TopicId>) {
        for id in ids {
            let Some(tombstone) = image.deleted_topics.get(&id) else { continue };
            // A tombstone of a topic that exists is a mistake.
            if !tombstone.value.pending.contains(&self.broker_id) || image.topic_by_id(id).is_some()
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
        if self.topics.get(name).is_some_and(|held| held.id == topic_id) {
            self.retire_topic(name);
            self.logs.forget_uncreated(name);
        }
        let logs = self.logs.logs_of_topic(name);
        let own = logs.iter().filter(|log| log.topic_id() == Some(topic_id));
        let own: Vec<TopicPartition> = own.map(|log| log.topic_partition().clone()).collect();
        if let Err(error) = self.logs.discard(&own, &Reason::TopicDeleted { topic_id, purge }) {
            error!(topic = name, %error, "cannot discard the logs of a deleted topic");
        }
        if purge {
            self.logs.purge(topic_id);
        }
    }

    /// The tombstones that name this broker and changed since an earlier image.
    pub(crate) fn new_deletions(
        &self,
        image: &MetadataImage,
        earlier: &MetadataImage,
    ) -> Vec<TopicId> {
        let names_this_broker = |id: &TopicId| {
            let tombstone = image.deleted_topics.get(id);
            tombstone.is_some_and(|found| found.value.pending.contains(&self.broker_id))
        };
        image.tombstone_changes(earlier).filter(names_this_broker).collect()
    }
}

fn log_config_of(image: &MetadataImage, topic: &str, config: &TopicConfig) -> Arc<LogConfig> {
    let restored = image.restored_topics.get(topic).filter(|restored| restored.had_successor);
    let sequence_gaps_before_epoch = restored.map(|restored| restored.leader_epoch);
    Arc::new(LogConfig { sequence_gaps_before_epoch, ..log_config(config) })
}

/// Cuts a log where it lacks records. A follower's compacted log is emptied, since the leader may
/// have dropped the tombstones of keys in the rest.
fn refetch(log: &Log, is_follower: bool) -> Result<(), StorageError> {
    let has_gaps = log.missing_offsets().iter().any(|range| range.first < range.next);
    log.refetch_missing()?;
    match is_follower && has_gaps && log.config().cleanup_compact {
        true => log.truncate_fully_and_start_at(log.offsets().start),
        false => Ok(()),
    }
}
