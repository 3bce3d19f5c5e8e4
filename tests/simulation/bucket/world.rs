//! The cluster around the archivers: producers, replication, elections, evictions, and the pointer.

use std::sync::Arc;
use std::time::Duration;

use ottla_bucket::archiver::{Archiver, LedLog, Round, read_piece};
use ottla_bucket::bucket::Bucket;
use ottla_bucket::error::BucketError;
use ottla_bucket::format::piece::{Chunk, EpochStart};
use ottla_bucket::format::tail::{TailBuilder, TailEntry};
use ottla_bucket::names::PartitionKey;
use ottla_bucket::reader::load_manifest;
use ottla_bucket::recovery::salvage::Elected;
use ottla_bucket::rules::{self, LocalLog, Policy, RetentionLimits};
use ottla_bucket::store::Call;
use ottla_common::cluster_tree::RemoteLog;
use ottla_common::types::Uuid;
use ottla_protocol::record_batch::batches;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use crate::replica::{Batch, Kind, Replica};
use crate::store::{Faults, Limits, MemoryStore, Objects};
use crate::{invariants, recoveries};

pub(crate) const KEY: PartitionKey = PartitionKey { topic_id: Uuid([7; 16]), partition: 0 };
const STEPS: usize = 250;

/// Wrong behaviour of the parts around the archiver, which the invariants must notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mistake {
    PointerIsNotFenced,
    UploadsOpenTransactions,
    EvictsByTheHighWatermark,
    ShorterLeaderKeepsItsLog,
    LostMarkersAreNotWritten,
    FailedWriteCountsAsDone,
    BothTiersCountTwice,
    OutranksItsSuccessor,
    UncleanLeaderIgnoresTails,
}

impl Mistake {
    pub(crate) const ALL: [Self; 9] = [
        Self::PointerIsNotFenced,
        Self::UploadsOpenTransactions,
        Self::EvictsByTheHighWatermark,
        Self::ShorterLeaderKeepsItsLog,
        Self::LostMarkersAreNotWritten,
        Self::FailedWriteCountsAsDone,
        Self::BothTiersCountTwice,
        Self::OutranksItsSuccessor,
        Self::UncleanLeaderIgnoresTails,
    ];
}

/// What a leader knows. A deposed one keeps its last view.
#[derive(Clone, Default)]
pub(crate) struct View {
    pub log: Replica,
    pub leader_epoch: i32,
    pub unclean_epoch: i32,
    pub pointer: Option<Arc<RemoteLog>>,
    /// Of the last round.
    pub failure: Option<String>,
    has_ended: bool,
}

pub(crate) struct World {
    random: fastrand::Rng,
    mistake: Option<Mistake>,
    pub faults: Arc<Mutex<Faults>>,
    pub objects: Objects,
    pub bucket: Arc<Bucket>,
    /// Answers at once.
    pub plain: Arc<Bucket>,
    pub leader: Arc<Mutex<View>>,
    followers: Vec<Replica>,
    /// The logs of the leaders that were replaced uncleanly.
    lost_logs: Vec<Vec<Batch>>,
    tree: Arc<Mutex<Tree>>,
    pub retention_bytes: Option<u64>,
    /// What the clock of the next leader adds to the true time.
    pub clock_error_ms: i64,
    /// How far DeleteRecords has deleted.
    pub deleted: i64,
    /// The highest start that the pointer has had, since it was last damaged.
    pub start: i64,
    tail_offset: i64,
    began: Instant,
}

#[derive(Default)]
struct Tree {
    leader_epoch: i32,
    pointer: Option<Arc<RemoteLog>>,
    /// The log of the pointer's writer.
    uploaded: Vec<Batch>,
}

#[derive(Clone)]
struct Led {
    view: Arc<Mutex<View>>,
    tree: Arc<Mutex<Tree>>,
    faults: Arc<Mutex<Faults>>,
    mistake: Option<Mistake>,
}

fn local_log(log: &Replica, leader_epoch: i32, unclean_epoch: i32) -> LocalLog {
    let (start, end, is_evicted) = (log.start, log.end(), log.is_evicted);
    let (stable_end, bytes) = (log.stable_end(), log.bytes_between(start, end));
    LocalLog {
        leader_epoch,
        unclean_epoch,
        start,
        whole_from: start,
        stable_end,
        end,
        is_evicted,
        bytes,
        ..Default::default()
    }
}

impl LedLog for Led {
    fn state(&self) -> Option<LocalLog> {
        let view = self.view.lock();
        let mut state = local_log(&view.log, view.leader_epoch, view.unclean_epoch);
        if self.mistake == Some(Mistake::UploadsOpenTransactions) {
            state.stable_end = view.log.high_watermark;
        }
        (!view.has_ended).then_some(state)
    }

    fn epochs(&self) -> Vec<EpochStart> {
        self.view.lock().log.epochs()
    }

    fn pointer(&self) -> Option<Arc<RemoteLog>> {
        self.view.lock().pointer.clone()
    }

    fn bytes_from(&self, offset: i64) -> u64 {
        let log = &self.view.lock().log;
        let from = if self.mistake == Some(Mistake::BothTiersCountTwice) { 0 } else { offset };
        log.bytes_between(from.max(log.start), log.high_watermark)
    }

    fn retained_from(&self) -> i64 {
        0
    }

    fn read(&self, offset: i64, end_offset: i64, _: usize) -> Call<'_, Chunk> {
        let log = &self.view.lock().log;
        let chunk = log.read(offset, end_offset.min(offset + 3));
        Box::pin(std::future::ready(if offset < log.start {
            Err(BucketError::Outdated)
        } else {
            Ok(chunk)
        }))
    }

    fn commit(&self, known: Option<Arc<RemoteLog>>, next: RemoteLog) -> Call<'_, ()> {
        Box::pin(async move {
            let (delay_ms, fails, is_written) = {
                let Faults { random, percent, .. } = &mut *self.faults.lock();
                (random.u64(..200), random.u8(..100) < *percent, random.bool())
            };
            let held_for = self.faults.lock().held_for();
            sleep(Duration::from_millis(delay_ms) + held_for).await;
            let (mut view, mut tree) = (self.view.lock(), self.tree.lock());
            let is_current = tree.leader_epoch == view.leader_epoch && tree.pointer == known;
            if !is_current && self.mistake != Some(Mistake::PointerIsNotFenced) {
                return Err(BucketError::Outdated);
            }
            if !fails || is_written {
                (tree.pointer, tree.uploaded) = (Some(Arc::new(next)), view.log.batches.clone());
                view.pointer = tree.pointer.clone();
            }
            if fails { Err(BucketError::Unavailable("no answer".to_owned())) } else { Ok(()) }
        })
    }

    fn confirm(&self) -> Call<'_, ()> {
        let is_current = self.view.lock().leader_epoch == self.tree.lock().leader_epoch;
        let is_confirmed = is_current || self.mistake == Some(Mistake::OutranksItsSuccessor);
        Box::pin(std::future::ready(is_confirmed.then_some(()).ok_or(BucketError::Outdated)))
    }
}

/// `story` gets a line for each step.
pub(crate) async fn run(
    seed: u64,
    mistake: Option<Mistake>,
    story: &mut Vec<String>,
) -> Result<(), String> {
    let mut world = World::new(seed, mistake);
    world.faults.lock().limits = Limits::random(&mut world.random);
    world.lead();
    for step in 0..STEPS {
        world.step().await.map_err(|violation| format!("step {step}: {violation}"))?;
        sleep(Duration::from_millis(world.random.u64(..400))).await;
        world.leader.lock().pointer = world.pointer();
        story.push(format!("{step}: {}", world.describe()));
        invariants::always(&mut world).await.map_err(|it| format!("step {step}: {it}"))?;
    }
    world.faults.lock().percent = 0;
    world.faults.lock().limits = Limits::default();
    world.write(0);
    sleep(Duration::from_secs(30)).await;
    // What has arrived late is found by the next leader, or after a day.
    world.elect(false);
    sleep(Duration::from_secs(60)).await;
    invariants::always(&mut world).await?;
    invariants::at_rest(&world).await?;
    world.leader.lock().has_ended = true;
    sleep(Duration::from_secs(5)).await;
    world.write(5);
    world.leader.lock().has_ended = false;
    world.write_tail().await;
    invariants::restorable(&world).await
}

impl World {
    fn new(seed: u64, mistake: Option<Mistake>) -> Self {
        let (mut random, objects) = (fastrand::Rng::with_seed(seed), Objects::default());
        // For the pauses between attempts, and the names of salvaged objects.
        fastrand::seed(!seed);
        let hides_failures = mistake == Some(Mistake::FailedWriteCountsAsDone);
        let percent = random.u8(..20);
        let faults = Faults {
            percent,
            random: random.fork(),
            hides_failures,
            hold: None,
            limits: Limits::default(),
        };
        let faults = Arc::new(Mutex::new(faults));
        let open =
            |faults| Bucket::new(Arc::new(MemoryStore { objects: objects.clone(), faults }), "c");
        Self {
            bucket: open(Some(faults.clone())),
            plain: open(None),
            retention_bytes: random.bool().then(|| random.u64(500..5000)),
            leader: Arc::new(Mutex::new(View { unclean_epoch: -1, ..View::default() })),
            followers: vec![Replica::default(); 2],
            lost_logs: Vec::new(),
            tree: Arc::default(),
            began: Instant::now(),
            clock_error_ms: 0,
            deleted: 0,
            start: 0,
            tail_offset: 0,
            random,
            mistake,
            faults,
            objects,
        }
    }

    /// Has a leader, and only the faults that its caller arranges.
    pub(crate) fn calm(seed: u64, retention_bytes: Option<u64>) -> Self {
        let mut world = Self { retention_bytes, ..Self::new(seed, None) };
        world.faults.lock().percent = 0;
        world.lead();
        world
    }

    pub(crate) fn pointer(&self) -> Option<Arc<RemoteLog>> {
        self.tree.lock().pointer.clone()
    }

    fn describe(&self) -> String {
        let View { log, leader_epoch, unclean_epoch, pointer, .. } = &*self.leader.lock();
        let remote = pointer
            .as_ref()
            .map(|it| (it.manifest.as_deref(), it.start_offset..it.end_offset, it.unended.len()));
        let local = log.start..log.end();
        format!("epoch {leader_epoch} (unclean {unclean_epoch}), log {local:?}, bucket {remote:?}")
    }

    fn led(&self) -> Led {
        let (view, tree, faults) = (self.leader.clone(), self.tree.clone(), self.faults.clone());
        Led { view, tree, faults, mistake: self.mistake }
    }

    fn lead(&mut self) {
        let (led, began, slots) = (self.led(), self.began, Arc::new(Semaphore::new(3)));
        let mut archiver = Archiver::new(self.bucket.clone(), slots, KEY, self.random.u64(..));
        let policy = Policy {
            is_tiered: true,
            uploads: true,
            may_delete: true,
            retention: RetentionLimits { max_bytes: self.retention_bytes, ..Default::default() },
            object_bytes: self.random.u64(100..1000),
            object_ms: 2000,
            delete_delay_ms: self.random.u64(..2000),
            ..Policy::default()
        };
        let clock_error_ms = self.clock_error_ms;
        tokio::spawn(async move {
            while led.state().is_some() {
                let now_ms = began.elapsed().as_millis() as u64;
                let round = Round {
                    policy,
                    is_due: true,
                    wall_ms: now_ms as i64 + clock_error_ms,
                    monotonic_ms: now_ms,
                    owned_at_ms: now_ms,
                    ..Round::default()
                };
                // Failures are expected. What they leave behind is the subject of the invariants.
                let failure = archiver.round(&led, round).await.err();
                led.view.lock().failure = failure.map(|error| error.to_string());
                sleep(Duration::from_millis(300)).await;
            }
        });
    }

    async fn step(&mut self) -> Result<(), String> {
        match self.random.u8(..100) {
            0..45 => (0..self.random.u8(1..4)).for_each(|_| self.produce()),
            45..65 => self.commit(),
            65..68 => self.write_tail().await,
            68..70 => recoveries::from_partial_copy(self).await?,
            70..74 => self.follow(1),
            74..86 => self.evict().await,
            86..90 => self.write_tail().await,
            90..94 => self.elect(false),
            94..96 if self.pointer().is_some() => self.elect_uncleanly().await?,
            96..99 => self.delete_records(),
            99 => {
                (self.tree.lock().pointer, self.leader.lock().pointer, self.start) = (None, None, 0)
            }
            _ => {}
        }
        Ok(())
    }

    /// Commits at least so many batches, and leaves no transaction open.
    pub(crate) fn write(&mut self, batches: usize) {
        (0..batches).for_each(|_| self.produce());
        self.end_transactions();
        self.commit();
    }

    fn produce(&mut self) {
        let uploaded = self.pointer().map_or(0, |pointer| pointer.end_offset);
        let View { log, leader_epoch, .. } = &mut *self.leader.lock();
        let (producer_id, mut all) = (self.random.i64(0..3), log.transactions().into_iter());
        let open = all.find(|it| it.producer_id == producer_id && it.end.is_none());
        let kind = match (self.random.u8(..10), open) {
            // Its own marker was lost, so that of the producer's next transaction ends it.
            (0..6, Some(open)) if open.first_offset < uploaded => {
                Kind::Marker { producer_id, is_aborted: self.random.bool() }
            }
            (0..6, Some(open)) => open.marker(),
            (6..9, _) => Kind::InTransaction(producer_id),
            _ => Kind::Plain,
        };
        log.append(*leader_epoch, kind);
    }

    fn end_transactions(&mut self) {
        let View { log, leader_epoch, .. } = &mut *self.leader.lock();
        for open in log.transactions().into_iter().filter(|it| it.end.is_none()) {
            log.append(*leader_epoch, open.marker());
        }
    }

    /// The first follower is in sync; the second mostly lags.
    fn commit(&mut self) {
        let end = self.leader.lock().log.end();
        self.leader.lock().log.high_watermark = end;
        self.follow(0);
    }

    fn follow(&mut self, number: usize) {
        let (leader, follower) = (&self.leader.lock().log, &mut self.followers[number]);
        if follower.common_end(leader) < leader.start.max(follower.start) {
            (follower.start, follower.is_evicted) = (leader.start, leader.is_evicted);
        }
        (follower.batches, follower.high_watermark) =
            (leader.batches.clone(), leader.high_watermark);
    }

    pub(crate) async fn evict(&mut self) {
        let Some(name) = self.pointer().and_then(|pointer| pointer.manifest.clone()) else {
            return;
        };
        let Ok(manifest) = load_manifest(&self.plain, KEY, &name).await else { return };
        let View { log, leader_epoch, unclean_epoch, .. } = &mut *self.leader.lock();
        let log = self.followers.get_mut(self.random.usize(..4)).unwrap_or(log);
        let state = local_log(log, *leader_epoch, *unclean_epoch);
        let until = match self.mistake {
            Some(Mistake::EvictsByTheHighWatermark) => log.high_watermark,
            _ => rules::evictable_until(&manifest, &state, &log.epochs()).unwrap_or(0),
        };
        if until > log.start {
            (log.start, log.is_evicted) = (self.random.i64(log.start + 1..=until), true);
        }
    }

    pub(crate) fn delete_records(&mut self) {
        let (mut view, mut tree) = (self.leader.lock(), self.tree.lock());
        let Some(known) = tree.pointer.as_deref().cloned() else { return };
        let start_offset = (known.start_offset + self.random.i64(1..20)).min(view.log.stable_end());
        // Beyond the manifest's end, an unclean election would lose the start with the records.
        if (known.start_offset + 1..=known.end_offset).contains(&start_offset) {
            self.deleted = self.deleted.max(start_offset);
            tree.pointer = Some(Arc::new(RemoteLog { start_offset, ..known }));
            view.pointer = tree.pointer.clone();
        }
    }

    fn elect(&mut self, is_unclean: bool) {
        let frozen_for = Duration::from_millis(self.random.u64(..10_000));
        self.replace_leader(is_unclean, frozen_for);
    }

    /// The new leader has every acknowledged record that continues the bucket in some object.
    async fn elect_uncleanly(&mut self) -> Result<(), String> {
        let before = self.leader.lock().clone();
        let leader_epoch = before.leader_epoch + 1;
        self.tree.lock().leader_epoch = leader_epoch;
        self.lost_logs.push(before.log.batches.clone());
        let mut objects = self.objects.lock().clone();
        let pointer = self.pointer().unwrap();
        let elected = Elected {
            key: KEY,
            log: local_log(&self.followers[1], leader_epoch, leader_epoch),
            epochs: self.followers[1].epochs(),
            lost_from: None,
            pointer: Some(&pointer),
            confirm: &|| Box::pin(std::future::ready(Ok(()))),
            object_bytes: 1000,
        };
        let uses_tails = self.mistake != Some(Mistake::UncleanLeaderIgnoresTails);
        let salvaged = recoveries::salvage_until_done(self, &elected, uses_tails).await?;
        if let Some(next) = salvaged.pointer {
            let last = (next.end_offset - 1).max(0) as usize;
            let is_source = |log: &&Vec<Batch>| {
                log.get(last).is_some_and(|batch| batch.epoch == next.last_epoch)
            };
            let source =
                self.lost_logs.iter().rfind(is_source).ok_or("no log had these records")?;
            let mut tree = self.tree.lock();
            (tree.pointer, tree.uploaded) = (Some(Arc::new(next)), source.clone());
        }
        // Half of them stand for those that would be too large.
        if let Some(refill) = salvaged.refill.filter(|_| self.random.bool()) {
            let log = &mut self.followers[1];
            log.batches.truncate(refill.from as usize);
            for found in refill.batches.into_iter().flat_map(batches).flatten() {
                let mut all = self.lost_logs.iter().filter_map(|lost| lost.get(log.batches.len()));
                let known = all.find(|batch| batch.bytes == found.bytes);
                log.batches.push(known.ok_or("a refill has a record that no log had")?.clone());
            }
            log.high_watermark = log.end();
        }
        self.elect(true);
        // The deposed leader, which has the records, may have deleted its failed uploads.
        objects.retain(|key, _| self.objects.lock().contains_key(key));
        recoveries::are_kept(&objects, &before, &pointer, &self.leader.lock().log)
    }

    /// The deposed leader learns of it after `frozen_for`.
    pub(crate) fn replace_leader(&mut self, is_unclean: bool, frozen_for: Duration) {
        if !is_unclean {
            self.follow(0);
        }
        let (deposed, before) = (self.leader.clone(), self.leader.lock().clone());
        tokio::spawn(async move {
            sleep(frozen_for).await;
            deposed.lock().has_ended = true;
        });
        let leader_epoch = before.leader_epoch + 1;
        let unclean_epoch = if is_unclean { leader_epoch } else { before.unclean_epoch };
        let mut log = std::mem::replace(&mut self.followers[usize::from(is_unclean)], before.log);
        let mut tree = self.tree.lock();
        tree.leader_epoch = leader_epoch;
        if let Some(pointer) = &tree.pointer {
            let state = local_log(&log, leader_epoch, unclean_epoch);
            let yields = self.mistake != Some(Mistake::ShorterLeaderKeepsItsLog);
            if yields && rules::bucket_wins(pointer, &state, &log.epochs()) {
                let (end, batches) =
                    (pointer.end_offset, tree.uploaded[..pointer.end_offset as usize].to_vec());
                log = Replica { batches, start: end, high_watermark: end, is_evicted: true };
            }
            let lost = log
                .transactions()
                .into_iter()
                .filter(|it| it.end.is_none() && it.first_offset < pointer.end_offset);
            for open in lost.filter(|_| self.mistake != Some(Mistake::LostMarkersAreNotWritten)) {
                let producer_id = open.producer_id;
                if let Some(decided) =
                    pointer.unended.iter().find(|it| it.producer_id == producer_id)
                {
                    log.append(
                        leader_epoch,
                        Kind::Marker { producer_id, is_aborted: decided.is_aborted },
                    );
                }
            }
        }
        let pointer = tree.pointer.clone();
        drop(tree);
        self.leader = Arc::new(Mutex::new(View {
            log,
            leader_epoch,
            unclean_epoch,
            pointer,
            failure: None,
            has_ended: false,
        }));
        self.tail_offset = 0;
        self.follow(0);
        self.lead();
    }

    pub(crate) async fn write_tail(&mut self) {
        let led = self.led();
        let (Some(state), Some(pointer)) = (led.state(), led.pointer()) else { return };
        let from = self.tail_offset.max(pointer.end_offset);
        if from >= state.stable_end || pointer.leader_epoch < state.unclean_epoch {
            return;
        }
        let Ok(piece) = read_piece(&led, from..state.stable_end, u64::MAX).await else { return };
        let (piece, content) = piece.finish();
        let entry = TailEntry {
            topic_id: KEY.topic_id,
            leader_epoch: state.leader_epoch,
            unclean_epoch: state.unclean_epoch,
            piece,
            ..TailEntry::default()
        };
        let mut tail = TailBuilder::default();
        tail.add(entry, content);
        // Each leader is another broker, so that a tail's name tells its epoch.
        let (key, content) = tail.finish(
            state.leader_epoch,
            self.began.elapsed().as_millis() as i64,
            self.random.u64(..),
        );
        if self.bucket.put(&key, content).await.is_ok() {
            self.tail_offset = state.stable_end;
        }
    }
}
