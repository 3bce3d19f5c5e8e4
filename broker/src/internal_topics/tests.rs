//! Shards on real logs. The test's state machine counts: each record adds one to its key's count,
//! in a transaction with the commit.

mod transactions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ottla_common::clock::{Clock, ManualTime};
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{BrokerId, Uuid, Zxid};
use ottla_machine::{
    Ids, LogPosition, Now, Producer, Record, StateMachine, Ticket, TopicChanges, Turn, TurnOf,
};
use ottla_metadata::config::topic::TopicConfig;
use ottla_metadata::image::{BrokerImage, Delta, MetadataImage, PartitionImage, TopicImage};
use ottla_metadata::watcher::{ImagePublisher, image_channel};
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::log_manager::{LogManager, LogManagerConfig};

use super::runtime::LEASE_LOOK_INTERVAL;
use super::*;
use crate::replication::replica_manager::applier::ImageApplier;
use crate::replication::replica_manager::{ReplicaManager, ReplicaManagerParts};
use crate::replication::rules::leadership::succession::Successor;
use crate::replication::throttle::Throttles;

#[test]
fn groups_map_to_the_same_partitions_as_in_kafka() {
    assert_eq!(partition_for("group", 50), 47);
    // Java's hash of "my-group" is negative, and that of "polygenelubricants" is `i32::MIN`.
    let hashes = [
        ("", 0),
        ("group", 98_629_247),
        ("group-1", 293_427_299),
        ("my-group", 1_906_497_762),
        ("polygenelubricants", 0),
        ("😀", 1_772_899),
    ];
    for (id, hash) in hashes {
        assert_eq!(partition_for(id, i32::MAX), hash, "{id}");
    }
}

#[derive(Default)]
struct Counts {
    counts: BTreeMap<Bytes, u64>,
    /// The keys of records in open transactions, by producer ID.
    pending: BTreeMap<i64, Vec<Bytes>>,
    waiting: Vec<(Ticket, Bytes)>,
    changed_topics: Vec<Arc<str>>,
    deleted_topics: usize,
}

impl Counts {
    fn count(&self, key: &'static str) -> u64 {
        self.counts.get(key.as_bytes()).copied().unwrap_or(0)
    }

    fn add(&mut self, key: Bytes) {
        *self.counts.entry(key).or_default() += 1;
    }
}

fn counted(key: &'static str) -> Record {
    Record { key: Bytes::from_static(key.as_bytes()), value: Some(Bytes::from_static(b"+1")) }
}

impl StateMachine for Counts {
    type Timer = &'static str;
    type Response = u64;

    fn replay(&mut self, record: &Record, position: LogPosition) {
        let key = record.key.clone();
        match position.transaction {
            Some(producer) => self.pending.entry(producer.id).or_default().push(key),
            None => self.add(key),
        }
    }

    fn replay_end_of_transaction(&mut self, producer: Producer, is_committed: bool) {
        let ended = self.pending.remove(&producer.id).unwrap_or_default();
        ended.into_iter().filter(|_| is_committed).for_each(|key| self.add(key));
    }

    fn loaded(&mut self, turn: &mut TurnOf<Self>) {
        turn.set_timer_in("tick", 100);
    }

    fn due(&mut self, timer: &'static str, turn: &mut TurnOf<Self>) {
        turn.record(counted(timer));
        for (ticket, key) in self.waiting.drain(..) {
            turn.answer(ticket, self.counts.get(&key).copied().unwrap_or(0));
        }
    }

    fn topics_changed(&mut self, changes: &TopicChanges, _turn: &mut TurnOf<Self>) {
        self.changed_topics.extend(changes.changed.iter().cloned());
        self.deleted_topics += changes.deleted.len();
    }
}

const BROKER: BrokerId = BrokerId(1);

struct World {
    folder: tempfile::TempDir,
    replicas: Arc<ReplicaManager>,
    applier: ImageApplier,
    publisher: ImagePublisher,
    image: MetadataImage,
    time: Arc<ManualTime>,
    runtime: Arc<Runtime<Counts>>,
    /// Whether the broker can prove its leadership.
    lease: Arc<AtomicBool>,
    shutdown: Shutdown,
}

fn settings() -> RuntimeSettings {
    RuntimeSettings {
        topic: CONSUMER_OFFSETS,
        commit_timeout: Duration::from_secs(5),
        load_buffer_size: 64,
        compression: Compression::None,
    }
}

impl World {
    fn in_folder(folder: tempfile::TempDir) -> Self {
        let config = LogManagerConfig::new(vec![folder.path().to_owned()], BROKER);
        let logs = LogManager::open(config, 0).unwrap();
        let (publisher, handle) = image_channel();
        let source = Arc::new(|_: &MetadataImage, _: &str| TopicConfig::default());
        let lease = Arc::new(AtomicBool::new(true));
        let is_valid = lease.clone();
        let replicas = ReplicaManager::new(ReplicaManagerParts {
            broker_id: BROKER,
            logs,
            image: handle.clone(),
            fetchers: None,
            move_rate: Arc::new(|| u64::MAX),
            throttles: Throttles::none(),
        });
        let has_lease = Arc::new(move |_| is_valid.load(Ordering::Relaxed));
        let applier = ImageApplier::new(replicas.clone(), source, has_lease);
        let time = Arc::new(ManualTime::new(0, 1_000));
        let clock = Clock::manual(time.clone());
        let new_machine = |_| Counts::default();
        let runtime = Runtime::new(settings(), handle, replicas.clone(), clock, new_machine);
        let mut image = MetadataImage { cluster_id: Some("c".into()), ..MetadataImage::default() };
        image.brokers.insert(BROKER, BrokerImage::registered(BROKER));
        let shutdown = Shutdown::new();
        shutdown.spawn(runtime.clone().run(shutdown.clone()));
        Self { folder, replicas, applier, publisher, image, time, runtime, lease, shutdown }
    }

    /// Publishes an image with this leader of partition 0.
    fn lead(&mut self, leader: BrokerId, leader_epoch: i32) {
        self.lead_with(&[BROKER], leader, leader_epoch);
    }

    /// As [`World::lead`], with these replicas, all in sync.
    fn lead_with(&mut self, replicas: &[BrokerId], leader: BrokerId, leader_epoch: i32) {
        let partition = PartitionImage {
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
            leader: Some(leader),
            leader_epoch,
            state_version: i32::try_from(self.image.zxid.0).unwrap(),
            state_mzxid: Zxid(2000),
            ..PartitionImage::default()
        };
        let name: Arc<str> = CONSUMER_OFFSETS.into();
        let topic = TopicImage {
            name: name.clone(),
            id: Uuid([7; 16]),
            partitions: vec![partition],
            node_version: 0,
            czxid: Zxid(1),
        };
        self.image.topics.insert(name, Arc::new(topic));
        self.publish();
    }

    fn publish(&mut self) {
        self.image.zxid = Zxid(self.image.zxid.0 + 1);
        let topics = self.image.topics.keys().cloned().collect();
        self.applier.apply(&self.image, &Delta { topics, ..Delta::default() });
        self.publisher.publish(Arc::new(self.image.clone()));
    }

    /// Ends the broker's session, with a replica that does not fetch and so might lead instead.
    fn lose_proof(&mut self) {
        self.lead_with(&[BROKER, BrokerId(2)], BROKER, 0);
        self.lease.store(false, Ordering::Relaxed);
    }

    /// Restores the session and removes the other replica.
    fn regain_proof(&mut self) {
        self.lease.store(true, Ordering::Relaxed);
        self.lead(BROKER, 0);
    }

    /// Waits until reads fail with this error; `None`: until they succeed.
    async fn until(&self, expected: Option<ErrorCode>) {
        loop {
            if self.runtime.read(0, |_| ()).err() == expected {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    async fn count(&self, key: &'static str) -> u64 {
        let read = self.runtime.read(0, |counts| counts.count(key));
        read.unwrap().wait().await.unwrap()
    }

    async fn add(&self, key: &'static str) -> Result<(), ErrorCode> {
        self.runtime.write(0, |_, turn| turn.record(counted(key)))?.wait().await
    }

    async fn stop(self) -> tempfile::TempDir {
        assert!(self.shutdown.finish(Duration::from_secs(30)).await);
        let logs = self.replicas.logs().clone();
        tokio::task::spawn_blocking(move || logs.close(1)).await.unwrap();
        self.folder
    }
}

#[tokio::test]
async fn acknowledged_records_survive_a_restart() {
    let mut world = World::in_folder(ottla_testing::folder());
    assert_eq!(world.add("a").await, Err(ErrorCode::NotCoordinator), "there is no topic yet");
    world.lead(BROKER, 0);
    world.until(None).await;
    for key in ["a", "b", "a"] {
        world.add(key).await.unwrap();
    }
    assert_eq!((world.count("a").await, world.count("b").await), (2, 1));
    let mut world = World::in_folder(world.stop().await);
    world.lead(BROKER, 0);
    world.until(None).await;
    assert_eq!((world.count("a").await, world.count("b").await), (2, 1));
    world.stop().await;
}

#[tokio::test]
async fn a_lost_leadership_closes_the_shard_and_a_new_one_loads_it_again() {
    let mut world = World::in_folder(ottla_testing::folder());
    world.lead(BROKER, 0);
    world.until(None).await;
    world.add("a").await.unwrap();
    let waits = world.runtime.park(0, |counts, ticket, _| {
        counts.waiting.push((ticket, Bytes::from_static(b"a")));
    });
    world.lead(BrokerId(2), 1);
    world.until(Some(ErrorCode::NotCoordinator)).await;
    assert_eq!(waits.unwrap().wait().await, Err(ErrorCode::NotCoordinator));
    // The runtime may see only the last of these leaderships.
    world.lead(BROKER, 2);
    world.lead(BrokerId(2), 3);
    world.lead(BROKER, 4);
    world.until(None).await;
    assert_eq!(world.count("a").await, 1);
    world.stop().await;
}

#[tokio::test]
async fn a_replaced_leader_releases_parked_requests_without_an_image() {
    let mut world = World::in_folder(ottla_testing::folder());
    world.lead(BROKER, 0);
    world.until(None).await;
    let parked = world.runtime.park(0, |_, _, _| {}).unwrap();
    let partition = world.replicas.partition(CONSUMER_OFFSETS, 0).unwrap();
    partition.step_aside(BROKER, Successor { leader_epoch: 1, leader: Some(BrokerId(2)) });
    let answer = tokio::time::timeout(Duration::from_secs(60), parked.wait()).await;
    assert_eq!(answer, Ok(Err(ErrorCode::NotCoordinator)));
    world.stop().await;
}

#[tokio::test]
async fn replies_wait_for_the_commit_of_everything_they_follow_from() {
    let mut world = World::in_folder(ottla_testing::folder());
    world.lead_with(&[BROKER, BrokerId(2)], BROKER, 0);
    // The other replica never fetches, so nothing is committed.
    while world.runtime.partitions().is_empty() || world.runtime.read(0, |_| ()).is_err() {
        tokio::task::yield_now().await;
    }
    let written = world.runtime.write(0, |_, turn| turn.record(counted("a"))).unwrap();
    let decided = world.runtime.write(0, |counts, _| counts.count("a")).unwrap();
    let answered = world.runtime.park(0, |counts, ticket, turn| {
        turn.answer(ticket, counts.count("a"));
    });
    let decided = decided.ready().expect_err("follows from an uncommitted record");
    let answered = answered.unwrap().ready().expect_err("follows from an uncommitted record");
    world.lead(BrokerId(2), 1);
    world.until(Some(ErrorCode::NotCoordinator)).await;
    assert_eq!(written.wait().await, Err(ErrorCode::NotCoordinator));
    assert_eq!(decided.wait().await, Err(ErrorCode::NotCoordinator));
    assert_eq!(answered.wait().await, Err(ErrorCode::NotCoordinator));
    world.stop().await;
}

#[tokio::test]
async fn a_broker_that_cannot_prove_its_leadership_refuses_requests() {
    let mut world = World::in_folder(ottla_testing::folder());
    world.lead(BROKER, 0);
    world.until(None).await;
    world.add("a").await.unwrap();
    world.lose_proof();
    let runtime = &world.runtime;
    assert_eq!(runtime.read(0, |_| ()).err(), Some(ErrorCode::NotCoordinator));
    let heartbeat = runtime.write(0, |_, turn| turn.set_timer_in("tick", 100));
    assert_eq!(heartbeat.err(), Some(ErrorCode::NotCoordinator));
    assert_eq!(runtime.park(0, |_, _, _| ()).err(), Some(ErrorCode::NotCoordinator));
    world.regain_proof();
    assert_eq!(world.count("a").await, 1);
    world.stop().await;
}

#[tokio::test]
async fn timers_stand_still_while_the_broker_cannot_prove_its_leadership() {
    let mut world = World::in_folder(ottla_testing::folder());
    world.lead(BROKER, 0);
    world.until(None).await;
    let set = world.runtime.write(0, |_, turn| turn.set_timer("tick", 5_000));
    set.unwrap().wait().await.unwrap();
    world.lose_proof();
    world.time.advance(20_000);
    // The shard checks its leadership while these seconds pass; the paused clock skips them.
    tokio::time::pause();
    tokio::time::sleep(LEASE_LOOK_INTERVAL * 3).await;
    tokio::time::resume();
    world.regain_proof();
    assert_eq!(world.count("tick").await, 0, "no heartbeat could arrive meanwhile");
    world.time.advance(5_000);
    while world.count("tick").await < 1 {
        tokio::task::yield_now().await;
    }
    world.stop().await;
}

#[tokio::test]
async fn a_timer_can_answer_parked_requests() {
    let mut world = World::in_folder(ottla_testing::folder());
    world.lead(BROKER, 0);
    world.until(None).await;
    world.add("a").await.unwrap();
    let waits = world.runtime.park(0, |counts, ticket, turn| {
        counts.waiting.push((ticket, Bytes::from_static(b"a")));
        turn.set_timer_in("tick", 0);
    });
    assert_eq!(waits.unwrap().wait().await, Ok(1));
    assert_eq!(world.count("tick").await, 1);
    world.time.advance(1_000);
    world.runtime.write(0, |_, turn| turn.set_timer("tick", 900)).unwrap().wait().await.unwrap();
    while world.count("tick").await < 2 {
        tokio::task::yield_now().await;
    }
    world.stop().await;
}

#[tokio::test]
async fn a_turn_that_had_to_wait_sees_the_newest_image() {
    let mut world = World::in_folder(ottla_testing::folder());
    world.lead(BROKER, 0);
    world.until(None).await;
    let newest = Zxid(world.image.zxid.0 + 1);
    let image = Arc::new(MetadataImage { zxid: newest, ..world.image.clone() });
    let (runtime, publisher) = (&world.runtime, &world.publisher);
    let seen = std::thread::scope(|scope| {
        let first = runtime.write(0, |_, _| {
            let (coming, is_coming) = std::sync::mpsc::channel();
            let second = scope.spawn(move || {
                coming.send(()).unwrap();
                let seen = runtime.write(0, |_, turn| turn.image().zxid);
                seen.map(UncommittedReply::skip_commit)
            });
            // The second turn waits for the lock while a new image is published.
            is_coming.recv().unwrap();
            publisher.publish(image);
            second
        });
        first.unwrap().skip_commit().join().unwrap()
    });
    assert_eq!(seen, Ok(newest));
    world.stop().await;
}

#[tokio::test]
async fn machines_are_notified_of_deleted_topics() {
    let mut world = World::in_folder(ottla_testing::folder());
    world.lead(BROKER, 0);
    world.until(None).await;
    let name: Arc<str> = "orders".into();
    let topic = TopicImage {
        name: name.clone(),
        id: Uuid([9; 16]),
        partitions: Vec::new(),
        node_version: 0,
        czxid: Zxid(1),
    };
    world.image.topics.insert(name.clone(), Arc::new(topic));
    world.publish();
    // The runtime may skip an image that is replaced quickly, so wait until it has seen this one.
    let has_seen = |counts: &Counts| counts.changed_topics.contains(&name);
    while world.runtime.read(0, has_seen).unwrap().wait().await != Ok(true) {
        tokio::task::yield_now().await;
    }
    world.image.topics.remove(&name);
    world.publish();
    while world.runtime.read(0, |counts| counts.deleted_topics).unwrap().wait().await != Ok(1) {
        tokio::task::yield_now().await;
    }
    world.stop().await;
}
