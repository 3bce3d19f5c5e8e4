//! Every `bucket.backup.interval.ms`, uploads the records that this broker's partitions have
//! committed since, as tails. An idle broker writes an empty one: that tells a restore how recent
//! the backup is, and that the broker is alive.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ottla_bucket::archiver::{LedLog as _, read_piece};
use ottla_bucket::error::BucketError;
use ottla_bucket::format::tail::{BackedUp, Behind, TailBuilder, TailEntry};
use ottla_bucket::names::PartitionKey;
use ottla_bucket::rules;
use ottla_common::clock::{monotonic_ms, wall_time_ms};
use ottla_common::tasks;
use ottla_common::types::Uuid;
use ottla_metadata::config::restored::data_settings;
use ottla_retention::choice::RetentionLimits;
use parking_lot::Mutex;
use tokio::time::MissedTickBehavior;
use tokio_util::task::AbortOnDropHandle;

use super::led::Led;
use super::service::{Ownership, Service};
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
    /// Of the bucket.
    owner: Uuid,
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
    cursors: tokio::sync::Mutex<Cursors>,
    complete_at_ms: Mutex<Option<u64>>,
    is_failing: AtomicBool,
}

/// The records that a round has to back up: those that this broker has committed as a leader.
#[derive(Clone, Copy)]
struct Duty<'a> {
    partition: &'a Arc<Partition>,
    leader_epoch: i32,
    high_watermark: i64,
    /// The successor backs them up too, but it may stop first.
    has_resigned: bool,
}

impl<'a> Duty<'a> {
    fn of(partition: &'a Arc<Partition>) -> Option<Self> {
        // Read first: a follower's would include the records of later leaders.
        let high_watermark = partition.high_watermark();
        if let Some(leader_epoch) = partition.leadership() {
            return Some(Self { partition, leader_epoch, high_watermark, has_resigned: false });
        }
        let last = partition.handover().resigned()?;
        let (leader_epoch, high_watermark) = (last.leader_epoch, last.high_watermark);
        let is_given_up = partition.local_log().unclean_epoch > leader_epoch;
        (!is_given_up).then_some(Self {
            partition,
            leader_epoch,
            high_watermark,
            has_resigned: true,
        })
    }
}

/// The tails of one round.
struct Tails<'a> {
    service: &'a Service,
    incarnation: u32,
    open: TailBuilder,
    /// Where the partitions in the open tail will be.
    moved: Cursors,
    sent: Vec<AbortOnDropHandle<Result<Cursors, BucketError>>>,
    /// They move with each tail that arrives, so that a round that fails is not repeated whole.
    cursors: &'a mut Cursors,
}

type Cursors = HashMap<PartitionKey, Cursor>;

/// The key and the content.
fn sealed(mut tail: TailBuilder, service: &Service, incarnation: u32) -> (String, Bytes) {
    tail.directory.incarnation = incarnation;
    tail.directory.interval_ms = service.config.backup_interval_ms;
    tail.finish(service.broker_id.0, wall_time_ms(), fastrand::u64(..))
}

impl Tails<'_> {
    async fn send(&mut self) -> Result<(), BucketError> {
        let (key, content) = sealed(std::mem::take(&mut self.open), self.service, self.incarnation);
        let bucket = self.service.bucket.clone();
        let moved = std::mem::take(&mut self.moved);
        let upload = async move { bucket.put(&key, content).await.map(|()| moved) };
        self.sent.push(AbortOnDropHandle::new(tasks::spawn(upload)));
        self.wait(TAILS_IN_FLIGHT_MAX - 1).await
    }

    async fn wait(&mut self, left: usize) -> Result<(), BucketError> {
        while self.sent.len() > left {
            self.cursors.extend(self.sent.remove(0).await.map_err(|_| BucketError::Outdated)??);
        }
        Ok(())
    }
}

impl Backup {
    pub(super) fn new(service: &Arc<Service>) -> Arc<Self> {
        let (cursors, complete_at_ms, is_failing) = Default::default();
        Arc::new(Self { service: service.clone(), cursors, complete_at_ms, is_failing })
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
            tokio::select! {
                () = self.round() => {}
                () = self.show_life(rounds.period()) => {}
            }
        }
    }

    /// A round on a slow line takes minutes, in which a restore must not take this broker for dead.
    async fn show_life(&self, interval: Duration) {
        loop {
            tokio::time::sleep(interval / 2).await;
            if let Some(Ownership { incarnation, .. }) = self.service.ownership() {
                let (key, content) = sealed(TailBuilder::default(), &self.service, incarnation);
                // The round reports a bucket that fails.
                _ = self.service.bucket.put_at_once(&key, content).await;
            }
        }
    }

    async fn round(&self) {
        let result = self.back_up(BACKLOG_BYTES_MAX).await;
        let failure = result.err().filter(|error| *error != BucketError::Outdated);
        self.is_failing.store(failure.is_some(), Ordering::Relaxed);
        self.service.note("backup", failure.map(|it| format!("cannot back up new records: {it}")));
    }

    pub(super) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    /// Backs up all that is left, for as long as that becomes less. No records may arrive.
    pub(super) async fn finish(&self) -> Result<(), BucketError> {
        let all = self.service.replicas.all();
        let flush =
            |partition: &Partition| partition.replica().flush_appended(partition.is_leader());
        while all.iter().filter(|partition| flush(partition)).count() > 0 {
            tokio::time::sleep(FLUSH_WAIT / 10).await;
        }
        // A large backlog must not use up the time of the other partitions.
        let mut left = self.back_up(BACKLOG_BYTES_MAX).await?;
        while left > 0 {
            let before = std::mem::replace(&mut left, self.back_up(u64::MAX).await?);
            if left >= before {
                return Err(BucketError::Refused(format!(
                    "{left} offsets wait for an open transaction, or for their partition's upload"
                )));
            }
        }
        Ok(())
    }

    /// Returns how many committed offsets are left.
    async fn back_up(&self, backlog_bytes_max: u64) -> Result<i64, BucketError> {
        let (service, mut cursors) = (&*self.service, self.cursors.lock().await);
        let Ownership { incarnation, id: owner, .. } =
            service.ownership().ok_or(BucketError::Outdated)?;
        cursors.retain(|_, cursor| cursor.owner == owner);
        let now = Moment { wall_ms: wall_time_ms(), monotonic_ms: monotonic_ms() };
        // Without a lease, other brokers may lead these partitions and take records.
        let has_lease = service.pointers.client.lease().is_valid();
        let mut backed_up: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut all = service.replicas.all();
        all.retain(|partition| service.is_backed_up(partition));
        let led: Vec<_> = all.iter().filter_map(Duty::of).collect();
        if led.iter().filter(|duty| duty.partition.log().tier().flush_committed()).count() > 0 {
            tokio::time::sleep(FLUSH_WAIT).await;
        }
        let (open, moved, sent) = Default::default();
        let mut tails = Tails { service, incarnation, open, moved, sent, cursors: &mut cursors };
        let (mut next, mut behind) = (HashMap::with_capacity(led.len()), Vec::new());
        let mut left = 0;
        let mut complete_at_ms = Some(now.monotonic_ms);
        for duty in &led {
            let Duty { partition, leader_epoch, high_watermark, has_resigned } = *duty;
            let key = partition.log().key();
            let first = Cursor { owner, leader_epoch, offset: 0, complete_at: None, mark: None };
            let known =
                tails.cursors.get(&key).filter(|cursor| cursor.leader_epoch == leader_epoch);
            let mut cursor = known.copied().unwrap_or(first);
            if has_resigned && cursor.offset >= high_watermark {
                partition.handover().forget_resignation(leader_epoch);
                continue;
            }
            cursor.offset = add(&mut tails, duty, cursor, backlog_bytes_max).await;
            tails.moved.insert(key, cursor);
            if tails.open.bytes() >= TAIL_BYTES {
                tails.send().await?;
            }
            cursor.reached(high_watermark, now);
            next.insert(key, cursor);
            if service.uploads(partition) {
                left += (high_watermark - cursor.offset).max(0);
            }
            if has_resigned {
                continue;
            }
            complete_at_ms = complete_at_ms.min(cursor.complete_at.map(|at| at.monotonic_ms));
            if has_lease {
                // A start that has moved beyond the bucket's end reaches the bucket later.
                let end = if cursor.offset > partition.log().log_start_offset() {
                    cursor.offset
                } else {
                    0
                };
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
        }
        // The last tail vouches for the others.
        tails.wait(0).await?;
        tails.open.directory.led = backed_up;
        tails.open.directory.settings = Some(data_settings(service.dynamic.started_with()));
        (tails.open.directory.complete_at_ms, tails.open.directory.behind) =
            (Some(now.wall_ms), behind);
        tails.send().await?;
        tails.wait(0).await?;
        *self.complete_at_ms.lock() = complete_at_ms;
        *cursors = next;
        Ok(left)
    }
}

/// Adds a partition's new records to the open tail. Returns how far the bucket has it then.
async fn add(tails: &mut Tails<'_>, duty: &Duty<'_>, cursor: Cursor, backlog_max: u64) -> i64 {
    let (service, Duty { partition, leader_epoch, .. }) = (tails.service, *duty);
    let (pointers, retention) = (&service.pointers, RetentionLimits::default());
    let led = Led { partition, leader_epoch, pointers, retention, may_resign: duty.has_resigned };
    let (Some(state), pointer) = (led.state(), partition.log().pointer()) else {
        return cursor.offset;
    };
    // A log's start that has moved because segments were lost is no trim.
    let log_start_offset =
        rules::log_start(state.start, state.is_evicted, pointer.as_deref()).unwrap_or(0);
    let uploaded = pointer.filter(|pointer| pointer.manifest.is_some());
    // The manifest may have records that this leader has not, until it has written its own.
    if uploaded.as_ref().is_some_and(|pointer| pointer.leader_epoch < state.unclean_epoch) {
        return cursor.offset;
    }
    let from = cursor
        .offset
        .max(uploaded.map_or(0, |it| it.end_offset))
        .max(partition.log().log_start_offset());
    // Behind the cleaner, a piece might lack the tombstone for a value that the bucket has.
    let can_follow = service.uploads(partition)
        && !partition.log().is_stalled()
        && from >= state.start.max(state.expired);
    let until =
        state.stable_end.min(if duty.has_resigned { duty.high_watermark } else { i64::MAX });
    let PartitionKey { topic_id, partition: number } = partition.log().key();
    let entry = TailEntry {
        topic_id,
        partition: number,
        leader_epoch,
        unclean_epoch: state.unclean_epoch,
        log_start_offset,
        ..TailEntry::default()
    };
    // The partition's own upload meets the same failure, and reports it.
    if from < until
        && can_follow
        && led.bytes_from(from) <= backlog_max
        && let Ok(piece) = read_piece(&led, from..until, BACKLOG_BYTES_MAX).await
        && piece.end_offset() > from
        && led.state().is_some_and(|now| now.expired <= from)
    {
        let (end_offset, (piece, content)) = (piece.end_offset(), piece.finish());
        tails.open.add(TailEntry { piece, ..entry }, content);
        return end_offset;
    }
    // A restore must not bring back what was trimmed since the last manifest.
    if log_start_offset > partition.remote_part().manifest_start() && service.uploads(partition) {
        tails.open.add(entry, Bytes::new());
    }
    from
}
