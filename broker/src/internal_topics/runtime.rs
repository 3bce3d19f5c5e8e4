//! The shards of one internal topic on this broker: creates, loads and closes them as leadership
//! changes, fires their timers, and routes requests to them. Each kind of state machine has one.
//!
//! A shard lives for one leader epoch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::Clock;
use ottla_common::shutdown::Shutdown;
use ottla_common::tasks;
use ottla_machine::{Now, Producer, StateMachine, Ticket, TopicChanges, TurnOf};
use ottla_metadata::image::{MetadataImage, TopicChange};
use ottla_metadata::limits::SLOW_COMMIT_TIME;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::records::BatchOptions;
use ottla_storage::dir::log_dirs::LogDir;
use ottla_storage::log::producers::verification::FirstWrite;
use parking_lot::RwLock;
use tokio::sync::Semaphore;
use tracing::{error, info};

use super::loader::{LoadError, Loaded, load};
use super::replies::{DelayedReply, UncommittedReply};
use super::shard::{Shard, TurnContext};
use crate::replication::partition::{Partition, TransactionMarker};
use crate::replication::replica_manager::ReplicaManager;

/// Delay before a failed load is repeated.
const LOAD_RETRY: Duration = Duration::from_secs(1);

/// After this many failed loads the replica counts as unreadable, and another one may take over.
const LOAD_ATTEMPTS: u32 = 3;

/// The first and the longest delay before a follower checks whether its replica loads again.
const TRIAL_DELAY_MIN: Duration = Duration::from_secs(10);
const TRIAL_DELAY_MAX: Duration = Duration::from_secs(600);

/// Concurrent loads: each reads a whole partition.
const LOADS_MAX: usize = 4;

/// The longest time between two checks whether the broker can still prove its leadership.
pub(super) const LEASE_LOOK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct RuntimeSettings {
    pub topic: &'static str,
    /// How long a reply waits for its records to be committed.
    pub commit_timeout: Duration,
    /// Bytes of one read while a shard loads.
    pub load_buffer_size: usize,
    pub compression: Compression,
}

/// The shards of one internal topic on this broker, by partition.
pub struct Runtime<M: StateMachine> {
    settings: RuntimeSettings,
    image: ImageHandle,
    replicas: Arc<ReplicaManager>,
    clock: Clock,
    new_machine: Box<dyn Fn(i32) -> M + Send + Sync>,
    shards: RwLock<BTreeMap<i32, Arc<Shard<M>>>>,
    loads: Semaphore,
}

impl<M: StateMachine> Runtime<M> {
    /// A runtime without shards: [`Runtime::run`] creates them. `new_machine` makes the empty state
    /// machine of a partition.
    pub fn new(
        settings: RuntimeSettings,
        image: ImageHandle,
        replicas: Arc<ReplicaManager>,
        clock: Clock,
        new_machine: impl Fn(i32) -> M + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings,
            image,
            replicas,
            clock,
            new_machine: Box::new(new_machine),
            shards: RwLock::default(),
            loads: Semaphore::new(LOADS_MAX),
        })
    }

    /// Runs a turn on a partition's machine. Its effects and their order are final when this
    /// returns; the reply waits for the commit.
    ///
    /// # Errors
    /// NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS, or the error of the append.
    pub fn write<T>(
        &self,
        partition: i32,
        decide: impl FnOnce(&mut M, &mut TurnOf<M>) -> T,
    ) -> Result<UncommittedReply<T>, ErrorCode> {
        self.shard(partition)?.turn(&self.turn_context(), decide)
    }

    /// As [`Runtime::write`], for a request that the machine may answer in a later turn.
    ///
    /// # Errors
    /// As for [`Runtime::write`]; the request then has no effect on stored state.
    pub(crate) fn park(
        &self,
        partition: i32,
        decide: impl FnOnce(&mut M, Ticket, &mut TurnOf<M>),
    ) -> Result<DelayedReply<M::Response>, ErrorCode> {
        self.shard(partition)?.park(&self.turn_context(), decide)
    }

    /// Reads the state of a partition's machine.
    ///
    /// # Errors
    /// NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS.
    pub fn read<T>(
        &self,
        partition: i32,
        look: impl FnOnce(&M) -> T,
    ) -> Result<UncommittedReply<T>, ErrorCode> {
        self.shard(partition)?.read(self.commit_timeout(), look)
    }

    /// Ends a transaction in a partition: appends its marker and applies it to the machine, in one
    /// turn.
    ///
    /// # Errors
    /// NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS, or the error of the append:
    /// INVALID_PRODUCER_EPOCH and TRANSACTION_COORDINATOR_FENCED are final.
    pub(crate) fn append_marker(
        &self,
        partition: i32,
        marker: TransactionMarker,
    ) -> Result<UncommittedReply<()>, ErrorCode> {
        self.shard(partition)?.append_marker(marker, self.commit_timeout())
    }

    /// Checks, before a turn in a transaction, whether the transaction's coordinator has to confirm
    /// it first. The result goes to
    /// [`Turn::verified_by`](ottla_machine::Turn::verified_by).
    ///
    /// # Errors
    /// NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS; INVALID_PRODUCER_EPOCH if the producer was
    /// replaced.
    pub(crate) fn verify_first_write(
        &self,
        partition: i32,
        producer: Producer,
        supports_epoch_bump: bool,
    ) -> Result<FirstWrite, ErrorCode> {
        self.shard(partition)?.verify_first_write(producer, supports_epoch_bump)
    }

    /// The partitions that this broker leads, whether their shards serve or still load.
    pub fn partitions(&self) -> Vec<i32> {
        self.shards.read().keys().copied().collect()
    }

    /// The number of partitions; `None` if the topic does not exist.
    pub(crate) fn partition_count(&self) -> Option<i32> {
        let image = self.image.load();
        let count = image.topic(self.settings.topic)?.partitions.len();
        i32::try_from(count).ok()
    }

    pub fn now(&self) -> Now {
        let monotonic_ms = self.clock.monotonic_ms();
        let trusted = self.replicas.logs().clock();
        let wall_time_ms = trusted.corrected_time_ms().unwrap_or_else(|| self.clock.wall_time_ms());
        let is_clock_trusted = trusted.is_trusted();
        Now { monotonic_ms, wall_time_ms, is_clock_trusted }
    }

    fn shard(&self, partition: i32) -> Result<Arc<Shard<M>>, ErrorCode> {
        let known = self.shards.read().get(&partition).cloned();
        if let Some(shard) = known {
            // A broker that is cut off from the coordinator is the last to learn of a new leader:
            // its reads, and decisions without an append, would follow from old state.
            let leads = shard.partition.leads_for_sure();
            return if leads { Ok(shard) } else { Err(ErrorCode::NotCoordinator) };
        }
        // The broker may lead the partition already, before `run` has created the shard.
        let found = self.replicas.partition(self.settings.topic, partition);
        match found.is_ok_and(|partition| partition.is_leader()) {
            true => Err(ErrorCode::CoordinatorLoadInProgress),
            false => Err(ErrorCode::NotCoordinator),
        }
    }

    /// While a disk of the cluster is slow, a commit may take longer than its timeout. To give up
    /// would only make the client write the same again.
    fn commit_timeout(&self) -> Duration {
        self.settings.commit_timeout + commit_delay(&self.image.load(), &self.replicas)
    }

    fn turn_context(&self) -> TurnContext<'_> {
        TurnContext {
            now: self.now(),
            image: &self.image,
            batch: BatchOptions {
                compression: self.settings.compression,
                ..BatchOptions::default()
            },
            commit_timeout: self.commit_timeout(),
        }
    }

    /// Creates and closes shards as the metadata image changes, until shutdown.
    pub async fn run(self: Arc<Self>, shutdown: Shutdown) {
        let mut changed = self.image.changed();
        let mut seen = Arc::new(MetadataImage::default());
        loop {
            let image = self.image.load();
            let changes = topic_changes(&seen, &image);
            seen = image;
            self.follow_leadership(&seen, &shutdown);
            if !changes.is_empty() {
                self.notify_topics_changed(&changes);
            }
            let Some(Ok(())) = shutdown.run_until_stopped(changed.changed()).await else { break };
        }
        let shards = std::mem::take(&mut *self.shards.write());
        shards.values().for_each(|shard| shard.close());
    }

    /// Closes the shards whose leadership has ended, and starts one for each new leadership.
    /// Replicas have applied an image before it is published, so their roles are up to date.
    fn follow_leadership(self: &Arc<Self>, image: &MetadataImage, shutdown: &Shutdown) {
        let topic = image.topic(self.settings.topic);
        let count = topic.map_or(0, |topic| topic.partitions.len());
        let count = i32::try_from(count).unwrap_or(i32::MAX);
        let mut shards = self.shards.write();
        shards.retain(|number, shard| {
            let is_held = *number < count && shard.is_current() && {
                let found = self.replicas.partition(self.settings.topic, *number);
                found.is_ok_and(|found| Arc::ptr_eq(&found, &shard.partition))
            };
            if !is_held {
                info!(partition = %shard.partition.topic_partition(), "shard closed");
                shard.close();
            }
            is_held
        });
        for number in 0..count {
            if shards.contains_key(&number) {
                continue;
            }
            let Ok(partition) = self.replicas.partition(self.settings.topic, number) else {
                continue;
            };
            let Some(leader_epoch) = partition.leadership() else { continue };
            let shard = Arc::new(Shard::new(partition, leader_epoch));
            shards.insert(number, shard.clone());
            shutdown.spawn(self.clone().serve(number, shard, shutdown.clone()));
        }
    }

    fn notify_topics_changed(&self, changes: &TopicChanges) {
        let shards: Vec<_> = self.shards.read().values().cloned().collect();
        for shard in shards {
            // A shard that is still loading starts with the current image.
            let was_active = shard.is_active();
            let notified = shard.turn(&self.turn_context(), |machine, turn| {
                machine.topics_changed(changes, turn);
            });
            if was_active && notified.is_err() && shard.is_active() {
                let partition = shard.partition.topic_partition();
                error!(%partition, "cannot append the consequences of changed topics");
            }
        }
    }

    /// Loads a shard, then fires its timers until it closes.
    async fn serve(self: Arc<Self>, number: i32, shard: Arc<Shard<M>>, shutdown: Shutdown) {
        // Timers run from the end of the load, which may be long before this task runs again.
        let mut checked_ms = self.clock.monotonic_ms();
        for attempt in 1.. {
            let Err(error) = self.load(number, &shard).await else { break };
            if shard.is_closed() {
                return self.try_as_follower(&shard.partition, &shutdown).await;
            }
            if attempt <= LOAD_ATTEMPTS {
                let partition = shard.partition.topic_partition();
                error!(%partition, %error, "cannot load a shard; trying again");
            }
            if attempt >= LOAD_ATTEMPTS {
                note_failure(&shard.partition, &error);
            }
            if shutdown.run_until_stopped(tokio::time::sleep(LOAD_RETRY)).await.is_none() {
                return;
            }
        }
        loop {
            let now_ms = self.clock.monotonic_ms();
            // A broker that cannot prove its leadership accepts no heartbeats, so it must not count
            // them as missing either: its timers stand still meanwhile.
            let leads = shard.partition.leads_for_sure();
            if !leads {
                shard.postpone(now_ms.saturating_sub(checked_ms));
                shard.release_if_replaced();
            }
            checked_ms = now_ms;
            let Some(deadline_ms) = shard.next_deadline() else { return };
            if leads && deadline_ms <= now_ms {
                while shard.fire_due(&self.turn_context()) {
                    tokio::task::yield_now().await;
                }
                continue;
            }
            let delay = match leads {
                true => Duration::from_millis(deadline_ms - now_ms).min(LEASE_LOOK_INTERVAL),
                false => LEASE_LOOK_INTERVAL,
            };
            tokio::select! {
                () = shutdown.stopped() => return,
                () = shard.changed.notified() => {}
                () = tokio::time::sleep(delay) => {}
            }
        }
    }

    async fn load(self: &Arc<Self>, number: i32, shard: &Arc<Shard<M>>) -> Result<(), LoadError> {
        let _permit = self.loads.acquire().await.map_err(|_| LoadError::Closed)?;
        let began_ms = self.clock.monotonic_ms();
        let (runtime, loading) = (self.clone(), shard.clone());
        let loaded = tasks::spawn_blocking(move || {
            let mut machine = (runtime.new_machine)(number);
            let is_wanted = || !loading.is_closed();
            let read_size = runtime.settings.load_buffer_size;
            let loaded = load(&mut machine, &loading.partition, read_size, is_wanted)?;
            loading.activate(machine, loaded.end_offset, &runtime.turn_context());
            Ok::<_, LoadError>(loaded)
        });
        let Loaded { records, end_offset } = loaded.await??;
        shard.partition.replica().set_load_failure(None);
        let partition = shard.partition.topic_partition();
        let took_ms = self.clock.monotonic_ms().saturating_sub(began_ms);
        tracing::debug!(%partition, records, end_offset, took_ms, "shard loaded");
        Ok(())
    }

    /// Repeats a load that has failed after its leadership has ended, and discards the result. The
    /// cause may pass, and the replica would otherwise never lead again.
    async fn try_as_follower(self: &Arc<Self>, partition: &Arc<Partition>, shutdown: &Shutdown) {
        let number = partition.topic_partition().partition;
        let mut delay = TRIAL_DELAY_MIN;
        while partition.replica().load_failure().is_some() {
            if shutdown.run_until_stopped(tokio::time::sleep(delay)).await.is_none() {
                return;
            }
            delay = (delay * 2).min(TRIAL_DELAY_MAX);
            let held = self.replicas.partition(self.settings.topic, number);
            if !held.is_ok_and(|held| Arc::ptr_eq(&held, partition)) || partition.is_leader() {
                return;
            }
            let (runtime, tried, shutdown) = (self.clone(), partition.clone(), shutdown.clone());
            let _permit = self.loads.acquire().await;
            let trial = tasks::spawn_blocking(move || {
                let mut machine = (runtime.new_machine)(number);
                let is_wanted = || !shutdown.is_stopping();
                load(&mut machine, &tried, runtime.settings.load_buffer_size, is_wanted)
            });
            if matches!(trial.await, Ok(Ok(_))) {
                info!(partition = %partition.topic_partition(), "the replica can be loaded again");
                partition.replica().set_load_failure(None);
            }
        }
    }
}

fn note_failure(partition: &Partition, error: &LoadError) {
    if let LoadError::Batch { offset, .. } = error {
        partition.log().suspect_damage_at(*offset);
    }
    partition.replica().set_load_failure(Some(error.to_string()));
}

fn topic_changes(old: &MetadataImage, new: &MetadataImage) -> TopicChanges {
    let mut changes = TopicChanges::default();
    for change in new.topic_changes(old) {
        match change {
            TopicChange::Created(topic) => changes.changed.push(topic.name.clone()),
            TopicChange::Changed { before, now } => {
                if before.id != now.id {
                    changes.deleted.push((before.name.clone(), before.id));
                }
                changes.changed.push(now.name.clone());
            }
            TopicChange::Deleted(topic) => changes.deleted.push((topic.name.clone(), topic.id)),
        }
    }
    changes.deleted.extend(new.purged_topics(old));
    changes
}

/// How much longer than usual a commit may take. A broker that is alone reports no slow disk, so
/// its own directories count too.
pub(crate) fn commit_delay(image: &MetadataImage, replicas: &ReplicaManager) -> Duration {
    let is_slow = |dir: &Arc<LogDir>| dir.health().condition().may_delay();
    let has_slow_disk =
        image.log_reports.has_slow_disk() || replicas.logs().dirs().iter().any(is_slow);
    if has_slow_disk { SLOW_COMMIT_TIME } else { Duration::ZERO }
}
