//! Every `bucket.backup.interval.ms`, uploads the records that this broker's partitions have
//! committed since, as tails. An idle broker writes an empty one: that tells a restore how recent
//! the backup is, and that the broker is alive.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ottla_bucket::archiver::{LedLog as _, read_piece};
use ottla_bucket::error::BucketError;
use ottla_bucket::format::tail::{BackedUp, Behind, TailBuilder, TailEntry};
use ottla_bucket::names::PartitionKey;
use ottla_common::clock::{monotonic_ms, wall_time_ms};
use ottla_common::tasks;
use ottla_storage::log::tier::RetentionLimits;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

use super::led::Led;
use super::service::Service;
use crate::replication::partition::Partition;

/// A partition that is further behind is left to its own uploads, and delays no other.
const BACKLOG_BYTES_MAX: u64 = 64 << 20;
const TAIL_BYTES: u64 = 16 << 20;
const TAILS_IN_FLIGHT_MAX: usize = 4;
/// How long a round waits for the flushes that it has asked for.
const FLUSH_WAIT: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
struct Moment {
    wall_ms: i64,
    monotonic_ms: u64,
}

/// How far one leadership is backed up.
#[derive(Clone, Copy, Debug)]
struct Cursor {
    leader_epoch: i32,
    offset: i64,
    complete_at: Option<Moment>,
    /// A high watermark that the backup has yet to reach, and when it was seen. With open
    /// transactions, the backup never reaches the current one.
    mark: Option<(i64, Moment)>,
}

impl Cursor {
    fn reached(&mut self, high_watermark: i64, now: Moment) {
        if let Some((_, seen)) = self.mark.take_if(|(offset, _)| *offset <= self.offset) {
            self.complete_at = Some(seen);
        }
        match self.offset >= high_watermark {
            true => self.complete_at = Some(now),
            false => _ = self.mark.get_or_insert((high_watermark, now)),
        }
    }
}

pub(super) struct Backup {
    service: Arc<Service>,
    /// Locked for a whole round.
    cursors: tokio::sync::Mutex<HashMap<PartitionKey, Cursor>>,
    complete_at_ms: Mutex<Option<u64>>,
}

/// The tails of one round.
struct Tails<'a> {
    service: &'a Service,
    incarnation: u32,
    open: TailBuilder,
    sent: Vec<JoinHandle<Result<(), BucketError>>>,
}

impl Tails<'_> {
    async fn send(&mut self) -> Result<(), BucketError> {
        let (mut tail, service) = (std::mem::take(&mut self.open), self.service);
        tail.directory.incarnation = self.incarnation;
        tail.directory.interval_ms = service.config.backup_interval_ms;
        let (key, content) = tail.finish(service.broker_id.0, wall_time_ms(), fastrand::u64(..));
        let bucket = service.bucket.clone();
        self.sent.push(tasks::spawn(async move { bucket.put(&key, content).await }));
        self.wait(TAILS_IN_FLIGHT_MAX - 1).await
    }

    async fn wait(&mut self, left: usize) -> Result<(), BucketError> {
        while self.sent.len() > left {
            self.sent.remove(0).await.map_err(|_| BucketError::Outdated)??;
        }
        Ok(())
    }
}

impl Backup {
    pub(super) fn new(service: &Arc<Service>) -> Arc<Self> {
        let (cursors, complete_at_ms) = Default::default();
        Arc::new(Self { service: service.clone(), cursors, complete_at_ms })
    }

    pub(super) fn age_ms(&self) -> Option<u64> {
        self.complete_at_ms.lock().map(|at_ms| monotonic_ms().saturating_sub(at_ms))
    }

    pub(super) async fn run(self: Arc<Self>) {
        let mut rounds =
            tokio::time::interval(Duration::from_millis(self.service.config.backup_interval_ms));
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.service.until_owned().await;
            rounds.tick().await;
            self.round().await;
        }
    }

    pub(super) async fn round(&self) {
        let failure = self.back_up().await.err().filter(|error| *error != BucketError::Outdated);
        self.service.note("backup", failure.map(|it| format!("cannot back up new records: {it}")));
    }

    async fn back_up(&self) -> Result<(), BucketError> {
        let (service, mut cursors) = (&*self.service, self.cursors.lock().await);
        let incarnation = service.ownership().ok_or(BucketError::Outdated)?.incarnation;
        let now = Moment { wall_ms: wall_time_ms(), monotonic_ms: monotonic_ms() };
        // Without a lease, other brokers may lead these partitions and take records.
        let has_lease = service.pointers.client.lease().is_valid();
        let mut backed_up: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut all = service.replicas.all();
        all.retain(|partition| service.is_backed_up(partition));
        let led: Vec<_> =
            all.iter().filter_map(|it| Some((it, it.leadership()?, it.high_watermark()))).collect();
        if led.iter().filter(|(partition, ..)| partition.flush_committed()).count() > 0 {
            tokio::time::sleep(FLUSH_WAIT).await;
        }
        let mut tails =
            Tails { service, incarnation, open: TailBuilder::default(), sent: Vec::new() };
        let (mut next, mut behind) = (HashMap::with_capacity(led.len()), Vec::new());
        for (partition, leader_epoch, high_watermark) in led {
            let key = partition.key();
            let first = Cursor { leader_epoch, offset: 0, complete_at: None, mark: None };
            let known = cursors.get(&key).filter(|cursor| cursor.leader_epoch == leader_epoch);
            let mut cursor = known.copied().unwrap_or(first);
            cursor.offset = add(&mut tails, partition, cursor).await;
            if tails.open.bytes() >= TAIL_BYTES {
                tails.send().await?;
            }
            cursor.reached(high_watermark, now);
            if has_lease {
                // A start that has moved beyond the bucket's end reaches the bucket later.
                let end =
                    if cursor.offset > partition.log_start_offset() { cursor.offset } else { 0 };
                let entry = BackedUp(key.partition, leader_epoch, end);
                backed_up.entry(key.topic_id).or_default().push(entry);
            }
            if cursor.offset < high_watermark {
                let (PartitionKey { topic_id, partition }, at) = (key, cursor.complete_at);
                behind.push(Behind {
                    topic_id,
                    partition,
                    high_watermark,
                    complete_at_ms: at.map(|at| at.wall_ms),
                });
            }
            next.insert(key, cursor);
        }
        // The last tail vouches for the others.
        tails.wait(0).await?;
        tails.open.directory.led = backed_up;
        (tails.open.directory.complete_at_ms, tails.open.directory.behind) =
            (Some(now.wall_ms), behind);
        tails.send().await?;
        tails.wait(0).await?;
        let times = next.values().map(|cursor| cursor.complete_at.map(|at| at.monotonic_ms));
        *self.complete_at_ms.lock() = times.min().unwrap_or(Some(now.monotonic_ms));
        *cursors = next;
        Ok(())
    }
}

/// Adds a partition's new records to the open tail. Returns how far the bucket has it then.
async fn add(tails: &mut Tails<'_>, partition: &Arc<Partition>, cursor: Cursor) -> i64 {
    let (service, leader_epoch) = (tails.service, cursor.leader_epoch);
    let retention = RetentionLimits { max_age_ms: None, max_bytes: None };
    let led = Led { partition, leader_epoch, pointers: &service.pointers, retention };
    let (Some(state), pointer) = (led.state(), partition.pointer()) else { return cursor.offset };
    let uploaded = pointer.filter(|pointer| pointer.manifest.is_some());
    // The manifest may have records that this leader has not, until it has written its own.
    if uploaded.as_ref().is_some_and(|pointer| pointer.leader_epoch < state.unclean_epoch) {
        return cursor.offset;
    }
    let log_start_offset = partition.log_start_offset();
    let from = cursor.offset.max(uploaded.map_or(0, |it| it.end_offset)).max(log_start_offset);
    // Behind the cleaner, a piece might lack the tombstone for a value that the bucket has.
    let can_follow = service.uploads(partition)
        && !partition.is_stalled()
        && from >= state.start.max(state.expired);
    if from >= state.stable_end || !can_follow || led.bytes_from(from) > BACKLOG_BYTES_MAX {
        return from;
    }
    // The partition's own upload meets the same failure, and reports it.
    let piece = read_piece(&led, from..state.stable_end, BACKLOG_BYTES_MAX).await;
    let is_current = led.state().is_some_and(|now| now.expired <= from);
    let Some(piece) = piece.ok().filter(|it| it.end_offset() > from && is_current) else {
        return from;
    };
    let (end_offset, (piece, content), key) = (piece.end_offset(), piece.finish(), partition.key());
    let entry = TailEntry {
        topic_id: key.topic_id,
        partition: key.partition,
        leader_epoch,
        unclean_epoch: state.unclean_epoch,
        log_start_offset,
        position: 0,
        piece,
    };
    tails.open.add(entry, content);
    end_offset
}
