//! A share partition on this broker, for one leader epoch of its partition. Requests acquire and
//! acknowledge under its lock, and notify its task (`driver`) of what follows from that.
//!
//! Fetches that find nothing wait in a queue. One is woken when there may be records, and wakes the
//! next if it leaves some. So a record wakes one member of a large group, not all.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ottla_common::clock::monotonic_ms;
use ottla_common::problems::Problems;
use ottla_common::tasks;
use ottla_common::types::Zxid;
use ottla_machine::Now;
use ottla_metadata::config::broker::ShareDeliveryConfig;
use ottla_metadata::dynamic_config::DynamicConfig;
use ottla_metadata::features::SHARE_VERSION;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::ErrorCode;
use ottla_retention::start_history::Miss;
use ottla_share::partition::{Acknowledgement, Deleted, Delivery, Demand, SharePartition};
use ottla_share::refusal::Refusal;
use ottla_share::state::{Progress, ShareKey};
use parking_lot::Mutex;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

use super::figures::{ShareCounters, ShareGauges};
use super::invalid_delays;
use super::log_source::{LogSource, reader};
use crate::admin::ClusterAdmin;
use crate::peers::Peers;
use crate::replication::partition::Partition;
use crate::replication::replica_manager::ReplicaManager;

/// How long an acknowledgement waits for its write. Enough for the failover of a share coordinator,
/// and less than the default request timeout of clients. The write is repeated after that too.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// A pause between two fetches in which the group may have been emptied, reset and joined again.
const PAUSE_MS: u64 = 1000;

/// The level of `share.version` from which there are dead-letter topics.
const DEAD_LETTERS_FROM: i16 = 2;

/// The answer to an acknowledgement for a share partition that has not delivered anything here.
pub(crate) const NOT_ACQUIRED: Refusal = Refusal::new(
    ErrorCode::InvalidRecordState,
    "The record was not acquired from this leader of the partition.",
);

/// The parts of the broker that share partitions use.
pub(super) struct Surroundings {
    pub dynamic: DynamicConfig,
    pub image: ImageHandle,
    pub replicas: Arc<ReplicaManager>,
    pub admin: Arc<ClusterAdmin>,
    pub dead_letter_peers: Peers,
    pub problems: Problems,
    pub counters: ShareCounters,
}

pub(crate) struct ShareLeader {
    pub(super) key: ShareKey,
    pub partition: Arc<Partition>,
    pub(super) leader_epoch: i32,
    pub(super) surroundings: Arc<Surroundings>,
    stage: Mutex<Stage>,
    durable: watch::Sender<Durable>,
    fetches: Notify,
    pub(super) has_write: Notify,
    pub(super) has_dead_letters: Notify,
    /// Makes the task check its time and whether it is still needed.
    pub(super) look_again: Notify,
    /// Set when the group's last session here has ended. Only a hint to look sooner.
    pub(super) may_be_unused: AtomicBool,
    /// Makes the task check that the stored state is still the one that it has written.
    pub(super) may_be_reset: AtomicBool,
    /// Whether a task is loading records that an acquisition has missed in the page cache.
    is_reading: AtomicBool,
    /// By the monotonic clock.
    fetched_at_ms: AtomicU64,
}

enum Stage {
    Loading,
    Active(Box<Active>),
    Closed(Refusal),
}

struct Active {
    records: SharePartition,
    /// Of the image that the configs are from.
    configured_at: Zxid,
    /// When the task looks again by itself, by the monotonic clock.
    wakes_at_ms: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Durable {
    /// The number of the last write that is durable.
    write: u64,
    /// Set when no further one will be confirmed.
    closed: Option<Refusal>,
}

/// Acknowledgements that have taken effect, but may not be durable yet.
pub(crate) struct PendingWrite {
    number: u64,
    durable: watch::Receiver<Durable>,
    deadline: Instant,
}

impl PendingWrite {
    pub(crate) async fn wait(mut self) -> Result<(), Refusal> {
        let number = self.number;
        let ended = self.durable.wait_for(|state| state.write >= number || state.closed.is_some());
        match timeout_at(self.deadline, ended).await.map(|ended| ended.map(|state| *state)) {
            Ok(Ok(Durable { write, .. })) if write >= number => Ok(()),
            Ok(Ok(Durable { closed: Some(refusal), .. })) => Err(refusal),
            _ => Err(Refusal::new(
                ErrorCode::CoordinatorNotAvailable,
                "The share coordinator has not stored the acknowledgement in time.",
            )),
        }
    }
}

impl ShareLeader {
    pub(super) fn new(
        key: ShareKey,
        partition: Arc<Partition>,
        leader_epoch: i32,
        surroundings: Arc<Surroundings>,
    ) -> Self {
        Self {
            key,
            partition,
            leader_epoch,
            surroundings,
            stage: Mutex::new(Stage::Loading),
            durable: watch::Sender::default(),
            fetches: Notify::new(),
            has_write: Notify::new(),
            has_dead_letters: Notify::new(),
            look_again: Notify::new(),
            may_be_unused: AtomicBool::new(false),
            may_be_reset: AtomicBool::new(false),
            is_reading: AtomicBool::new(false),
            fetched_at_ms: AtomicU64::new(monotonic_ms()),
        }
    }

    pub(super) fn is_of(&self, partition: &Arc<Partition>, leader_epoch: i32) -> bool {
        Arc::ptr_eq(&self.partition, partition) && self.leader_epoch == leader_epoch
    }

    /// Whether the leadership that it was loaded for still lasts.
    pub(super) fn is_current(&self) -> bool {
        self.partition.leadership() == Some(self.leader_epoch)
    }

    /// A broker that cannot prove its leadership must not deliver: its successor may be doing so.
    fn check_leads(&self) -> Result<(), Refusal> {
        let leads = self.is_current() && self.partition.leads_for_sure();
        if leads { Ok(()) } else { Err(ErrorCode::NotLeaderOrFollower.into()) }
    }

    /// Notes that a fetch has arrived. A reset of offsets fences the next write, but a group that
    /// had finished all records would never make one.
    pub(crate) fn note_fetch(&self, opens_session: bool) {
        let now_ms = monotonic_ms();
        let pause_ms = now_ms.saturating_sub(self.fetched_at_ms.swap(now_ms, Ordering::Relaxed));
        if opens_session || pause_ms >= PAUSE_MS {
            self.may_be_reset.store(true, Ordering::Relaxed);
            self.has_write.notify_one();
        }
    }

    /// Acquires records. There are none while the state is being loaded, or the next records are
    /// being read from the disk. A fetch is woken after that.
    pub(crate) fn acquire(self: &Arc<Self>, demand: &Demand) -> Result<Delivery, Refusal> {
        self.check_leads()?;
        let log = LogSource::new(&self.partition);
        let acquired = self.update(|records, now| records.acquire(demand, &log, now))?.transpose();
        let Some(missed) = log.missed.get() else { return Ok(acquired?.unwrap_or_default()) };
        if !self.is_reading.swap(true, Ordering::AcqRel) {
            let leader = Arc::clone(self);
            tasks::spawn(async move {
                // After an error the directory is offline, which the next acquisition reports.
                let _ = leader.partition.read(missed).await;
                leader.is_reading.store(false, Ordering::Release);
                leader.wake_a_fetch();
            });
        }
        Ok(acquired.ok().flatten().unwrap_or_default())
    }

    /// Returns the write to wait for, if there is one.
    pub(crate) fn acknowledge(
        &self,
        member_id: &str,
        acknowledgements: &[Acknowledgement],
    ) -> Result<Option<PendingWrite>, Refusal> {
        self.check_leads()?;
        let applied =
            self.update(|records, now| records.acknowledge(member_id, acknowledgements, now));
        let number = applied?.ok_or(NOT_ACQUIRED)??;
        self.wake_a_fetch();
        let deadline = Instant::now() + WRITE_TIMEOUT;
        Ok((number > 0).then(|| PendingWrite {
            number,
            durable: self.durable.subscribe(),
            deadline,
        }))
    }

    pub(super) fn release(&self, member_id: &str, is_last_session: bool) {
        // A closed share partition has no locks.
        let _ = self.update(|records, now| records.release_all(member_id, now));
        self.wake_a_fetch();
        if is_last_session {
            self.may_be_unused.store(true, Ordering::Relaxed);
            self.look_again.notify_one();
        }
    }

    /// The offset at which a fetch would begin, if it may find something.
    fn next_offset(&self, records: &SharePartition) -> Option<i64> {
        let end_offset = self.partition.upper_bound(reader(records.config().is_read_committed));
        records.next_offset(end_offset, now(&self.partition))
    }

    /// Estimates what a fetch would find, for `min_bytes`. An error counts as enough.
    pub(crate) fn available_bytes(&self) -> u64 {
        match &*self.stage.lock() {
            Stage::Loading => 0,
            Stage::Active(active) => self.next_offset(&active.records).map_or(0, |offset| {
                let reader = reader(active.records.config().is_read_committed);
                self.partition.available_bytes(offset, reader)
            }),
            Stage::Closed(_) => u64::MAX,
        }
    }

    /// Completes when it is this fetch's turn to look again. A fetch that then ends must call
    /// [`ShareLeader::wake_a_fetch`].
    pub(crate) fn turn(&self) -> Notified<'_> {
        self.fetches.notified()
    }

    /// Wakes the fetch that has waited longest, if it may find records or an error.
    pub(crate) fn wake_a_fetch(&self) {
        let has_news = match &*self.stage.lock() {
            Stage::Loading => false,
            Stage::Active(active) => self.next_offset(&active.records).is_some(),
            Stage::Closed(_) => true,
        };
        if has_news {
            self.fetches.notify_one();
        }
    }

    /// Changes the records under the lock, with the current configs, and notifies the task of the
    /// work that follows. `None` while the state is being loaded.
    pub(super) fn update<T>(
        &self,
        change: impl FnOnce(&mut SharePartition, Now) -> T,
    ) -> Result<Option<T>, Refusal> {
        let mut stage = self.stage.lock();
        let Active { records, configured_at, wakes_at_ms } = match &mut *stage {
            Stage::Loading => return Ok(None),
            Stage::Active(active) => &mut **active,
            Stage::Closed(refusal) => return Err(*refusal),
        };
        let (image, now) = (self.surroundings.image.load(), now(&self.partition));
        if std::mem::replace(configured_at, image.zxid) != image.zxid {
            records.configure(self.config(&image));
        }
        let result = change(records, now);
        let counts = records.take_counts();
        self.surroundings.counters.add(counts);
        if counts.invalid_times > 0 {
            invalid_delays::report(self, records.config().delay_header.as_deref().unwrap_or(""));
        }
        if let Some(Deleted { first_offset: offset, log_start_offset: start, count }) =
            counts.deleted
        {
            let group = Some(self.key.group_id.to_string());
            self.partition.log().retention().note_miss(Miss {
                group,
                offset,
                start,
                count,
                ago_ms: 0,
            });
        }
        if records.needs_write() {
            self.has_write.notify_one();
        }
        let next_ms = records.next_event_in_ms(now).map(|ms| now.monotonic_ms.saturating_add(ms));
        if let Some(next_ms) = next_ms.filter(|next_ms| next_ms < wakes_at_ms) {
            *wakes_at_ms = next_ms;
            self.look_again.notify_one();
        }
        Ok(Some(result))
    }

    /// Lets time pass for the records. Returns how long the task may sleep, at most `longest`.
    pub(super) fn advance(&self, longest: Duration) -> Duration {
        let log_start_offset = self.partition.log().log_start_offset();
        // The task ends when it has closed the share partition.
        let _ = self.update(|records, now| records.advance(now, log_start_offset));
        // The time is taken before the fetch is woken, so that nothing becomes due unnoticed.
        let mut sleep = longest;
        if let Stage::Active(active) = &mut *self.stage.lock() {
            let now = now(&self.partition);
            let next = active.records.next_event_in_ms(now).map(Duration::from_millis);
            sleep = next.map_or(longest, |next| next.min(longest));
            let sleep_ms = u64::try_from(sleep.as_millis()).unwrap_or(u64::MAX);
            active.wakes_at_ms = now.monotonic_ms.saturating_add(sleep_ms);
        }
        self.wake_a_fetch();
        sleep
    }

    pub(super) fn config(&self, image: &MetadataImage) -> ShareDeliveryConfig {
        let broker = self.surroundings.dynamic.started_with();
        let mut config = ShareDeliveryConfig::of(image, broker, &self.key.group_id);
        config
            .dead_letter_topic
            .take_if(|_| image.features.level(SHARE_VERSION) < DEAD_LETTERS_FROM);
        config
    }

    pub(super) fn activate(&self, stored: &Progress) {
        let image = self.surroundings.image.load();
        let records = SharePartition::new(stored, self.config(&image));
        let active = Active { records, configured_at: image.zxid, wakes_at_ms: 0 };
        *self.stage.lock() = Stage::Active(Box::new(active));
    }

    /// The write in progress is durable.
    pub(super) fn confirm_write(&self) {
        let confirm = |records: &mut SharePartition, _| {
            (records.confirm_write(), records.undeliverable().next().is_some())
        };
        let Ok(Some((write, has_dead_letters))) = self.update(confirm) else { return };
        self.durable.send_modify(|durable| durable.write = write);
        self.surroundings.counters.state_writes.add(1);
        self.wake_a_fetch();
        if has_dead_letters {
            self.has_dead_letters.notify_one();
        }
        if self.may_be_unused.load(Ordering::Relaxed) {
            self.look_again.notify_one();
        }
    }

    /// Drops the records. Waiting requests get the error.
    pub(super) fn close(&self, refusal: Refusal) {
        *self.stage.lock() = Stage::Closed(refusal);
        self.durable.send_modify(|durable| durable.closed = Some(refusal));
        self.fetches.notify_one();
    }

    pub(super) fn is_idle(&self) -> bool {
        match &*self.stage.lock() {
            Stage::Active(active) => active.records.is_idle(),
            Stage::Loading | Stage::Closed(_) => true,
        }
    }

    pub(super) fn add_to(&self, gauges: &mut ShareGauges) {
        if let Stage::Active(active) = &*self.stage.lock() {
            gauges.partitions += 1;
            gauges.acquired += active.records.acquired();
            gauges.waiting += active.records.waiting().map_or(0, |waiting| waiting.count);
        }
    }
}

fn now(partition: &Partition) -> Now {
    // Nothing is deleted by this clock.
    Now {
        monotonic_ms: monotonic_ms(),
        wall_time_ms: partition.replica().clock().time_ms(),
        is_clock_trusted: false,
    }
}
