//! All partitions of this broker, as handlers and tasks find them. The [`applier`] creates them and
//! keeps them in line with the metadata image.

pub(crate) mod applier;
mod removal;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use dashmap::DashMap;
use ottla_common::clock::wall_time_ms;
use ottla_common::types::{BrokerId, TopicId, TopicPartition};
use ottla_metadata::image::MetadataImage;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::disk::activity::CallsInProgress;
use ottla_storage::log_manager::LogManager;
use ottla_storage::log_manager::movements::can_be_moved;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::{error, info};

use super::follower::fetcher_pool::FetcherPool;
use super::isr_queues::{Candidates, Failed};
use super::log_dir_moves::{LogDirMoves, RateSource};
use super::partition::Partition;
use super::rules::leadership::succession::Successor;
use super::throttle::Throttles;
use super::unified_log::remote::Remote;
use applier::AppliedState;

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

/// The topics of which this broker keeps logs that it does not serve.
#[derive(Clone, Debug, Default)]
pub(super) struct UnservedTopics {
    /// See `Ownership::Unknown`.
    pub unknown: BTreeSet<Arc<str>>,
    /// See `Ownership::Unassigned`.
    pub unassigned: BTreeSet<Arc<str>>,
}

pub struct ReplicaManager {
    broker_id: BrokerId,
    logs: Arc<LogManager>,
    image: ImageHandle,
    fetchers: Option<FetcherPool>,
    throttles: Arc<Throttles>,
    moves: Arc<LogDirMoves>,
    candidates: Candidates,
    failed: Failed,
    /// Wakes [`ReplicaManager::every_dir_failed`].
    dir_failed: Notify,
    /// The topics of the last image that was applied.
    topics: DashMap<Arc<str>, HeldTopic>,
    applying: CallsInProgress,
    unserved: Mutex<UnservedTopics>,
    remote: OnceLock<Arc<Remote>>,
}

pub struct ReplicaManagerParts {
    pub broker_id: BrokerId,
    /// Its logs, already open.
    pub logs: Arc<LogManager>,
    pub image: ImageHandle,
    /// The fetchers that replicate from other brokers; without them, no partition is followed.
    pub fetchers: Option<FetcherPool>,
    /// The rate limit of moves between log directories.
    pub move_rate: RateSource,
    /// The rate limits of reassignments between brokers.
    pub throttles: Arc<Throttles>,
}

impl ReplicaManager {
    /// No partition serves requests before the first image has been applied.
    pub fn new(parts: ReplicaManagerParts) -> Arc<Self> {
        let ReplicaManagerParts { broker_id, logs, image, fetchers, move_rate, throttles } = parts;
        let moves = LogDirMoves::new(logs.clone(), move_rate);
        let manager = Arc::new(Self {
            broker_id,
            logs,
            image,
            fetchers,
            throttles,
            moves,
            candidates: Candidates::default(),
            failed: Failed::default(),
            dir_failed: Notify::new(),
            topics: DashMap::new(),
            applying: CallsInProgress::default(),
            unserved: Mutex::default(),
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

    /// Whether a plan of the controller is moving this replica here, and it is not in sync yet.
    pub(crate) fn is_planned_copy(&self, partition: &Partition) -> bool {
        let (image, number) = (self.image.load(), partition.topic_partition().partition);
        image.topic_by_id(partition.topic_id()).is_some_and(|topic| {
            image.planned_move(topic, number).is_some_and(|moved| moved.to == self.broker_id)
                && topic.partition(number).is_some_and(|it| !it.isr.contains(&self.broker_id))
        })
    }

    /// Partitions with a replica that should join the ISR.
    pub(crate) fn candidates(&self) -> &Candidates {
        &self.candidates
    }

    /// The call of [`applier::ImageApplier::apply`] that is in progress.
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

    pub fn throttles(&self) -> &Throttles {
        &self.throttles
    }

    /// The number of fetchers that follow at least one partition.
    pub fn fetcher_count(&self) -> usize {
        self.fetchers.as_ref().map_or(0, FetcherPool::count)
    }

    pub(super) fn unserved_topics(&self) -> UnservedTopics {
        self.unserved.lock().clone()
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
