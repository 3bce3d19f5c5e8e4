//! A leader that hands over on purpose loses no `acks=1` record, and no successor can block it.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_broker::replication::partition::pause::WritePause;
use ottla_client::admin::{Admin, ElectionType, NewTopic};
use ottla_client::consumer::{Consumer, ConsumerOptions, Position};
use ottla_client::producer::{Acks, Producer, ProducerOptions, ProducerRecord};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_metadata::image::PartitionImage;
use ottla_operations::health::HealthReport;
use ottla_protocol::records::RecordLimits;
use ottla_storage::disk::files::{FaultHook, FileOperation, FileSystem, Verdict};
use ottla_tests::brokers::Brokers;
use ottla_tests::polling::Polling;

use super::bad_disks::connect;

const TIMEOUT: Duration = Duration::from_secs(120);
const TOPIC: &str = "clicks";

/// Writes segments slowly, so that a follower on it is always some records behind.
#[derive(Debug, Default)]
pub(crate) struct SlowDisk {
    hangs: AtomicBool,
}

impl FaultHook for SlowDisk {
    fn before(&self, operation: FileOperation, path: &Path, _length: usize) -> Verdict {
        let mut waits =
            operation == FileOperation::Write && path.extension().is_some_and(|it| it == "log");
        while waits {
            std::thread::sleep(Duration::from_millis(50));
            waits = self.hangs.load(Ordering::Relaxed);
        }
        Verdict::Proceed
    }
}

/// Broker 1 leads the partition, and broker 2 follows on a slow disk.
struct Site {
    brokers: Brokers,
    disk: Arc<SlowDisk>,
    admin: Admin,
}

impl Site {
    async fn start() -> Self {
        // No failure may move the leader or shrink the ISR.
        let properties = [
            ("log.dir.stall.timeout.ms", "600000"),
            ("replica.lag.time.max.ms", "600000"),
            ("coordinator.session.timeout.ms", "120000"),
            ("auto.leader.rebalance.enable", "false"),
        ];
        let mut brokers = Brokers::start(1, &properties).await.unwrap();
        let disk = Arc::<SlowDisk>::default();
        brokers.start_broker_on(2, FileSystem::with_hook(disk.clone())).await.unwrap();
        let image = &brokers.broker(1).parts().image;
        image.wait_until(TIMEOUT, |image| image.brokers.len() == 2).await.unwrap();
        let admin = Admin::new(connect(&brokers).await);
        let assignments = [(0, vec![BrokerId(1), BrokerId(2)])].into();
        admin
            .create_topic(&NewTopic { assignments, ..NewTopic::new(TOPIC, -1, -1) })
            .await
            .unwrap();
        Self { brokers, disk, admin }
    }

    async fn producer(&self) -> Producer {
        let options = ProducerOptions {
            acks: Acks::Leader,
            idempotent: false,
            linger_ms: 0,
            ..ProducerOptions::default()
        };
        Producer::new(connect(&self.brokers).await, options).unwrap()
    }

    async fn reassign(&self, replicas: &[i32]) {
        let replicas = Vec::from_iter(replicas.iter().copied().map(BrokerId));
        let wanted = [(TopicPartition::new(TOPIC, 0), Some(replicas))].into();
        self.admin.alter_partition_reassignments(&wanted).await.unwrap().remove(0).1.unwrap();
    }

    async fn elect(&self) {
        let partitions = [TopicPartition::new(TOPIC, 0)];
        self.admin.elect_leaders(ElectionType::Preferred, Some(&partitions)).await.unwrap();
    }

    fn state(&self) -> PartitionImage {
        self.brokers.broker(2).parts().image.load().topics[TOPIC].partitions[0].clone()
    }

    async fn until_the_follower_leads(&self) {
        let leads = async || self.state().leader == Some(BrokerId(2));
        Polling::every_ms(10, TIMEOUT).until_true("broker 2 leads", leads).await;
    }

    /// The numbers in the log, up to `last`.
    async fn read(&self, last: u32) -> BTreeSet<u32> {
        let mut consumer = Consumer::new(connect(&self.brokers).await, ConsumerOptions::default());
        consumer.assign(TopicPartition::new(TOPIC, 0), Position::Earliest);
        let mut numbers = BTreeSet::new();
        while !numbers.contains(&last) {
            let fetched = consumer.poll(TIMEOUT).await.unwrap();
            assert!(!fetched.is_empty(), "record {last} does not arrive");
            for record in fetched.iter().flat_map(|part| part.records(RecordLimits::default())) {
                let value = record.unwrap().value.unwrap();
                numbers.insert(u32::from_be_bytes(value[..].try_into().unwrap()));
            }
        }
        numbers
    }
}

async fn write(producer: &Producer, number: u32) {
    let value = number.to_be_bytes();
    let record = ProducerRecord { topic: TOPIC, value: Some(&value), ..Default::default() };
    producer.send(record).await.unwrap().await.unwrap();
}

async fn assert_nothing_is_lost_by(transfer: impl AsyncFnOnce(&mut Site)) {
    let mut site = Site::start().await;
    let (producer, is_over) = (site.producer().await, AtomicBool::new(false));
    write(&producer, 0).await;
    let writing = async {
        let mut last = 0;
        while !is_over.load(Ordering::Relaxed) {
            last += 1;
            write(&producer, last).await;
        }
        write(&producer, last + 1).await;
        last + 1
    };
    let transferring = async {
        transfer(&mut site).await;
        site.until_the_follower_leads().await;
        is_over.store(true, Ordering::Relaxed);
    };
    let (last, ()) = tokio::join!(writing, transferring);
    let read = site.read(last).await;
    let lost = Vec::from_iter((0..=last).filter(|number| !read.contains(number)));
    assert!(lost.is_empty(), "of {last} records, these are lost: {lost:?}");
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preferred_election_loses_nothing() {
    assert_nothing_is_lost_by(async |site| {
        site.reassign(&[2, 1]).await;
        site.elect().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_of_the_leader_loses_nothing() {
    assert_nothing_is_lost_by(async |site| site.reassign(&[2]).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_loses_nothing() {
    assert_nothing_is_lost_by(async |site| site.brokers.stop_broker(1).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_shutdown_passes_over_a_follower_that_lags() {
    let mut site = Site::start().await;
    site.brokers.start_broker(3).await.unwrap();
    let image = &site.brokers.broker(1).parts().image;
    image.wait_until(TIMEOUT, |image| image.brokers.len() == 3).await.unwrap();
    site.reassign(&[1, 2, 3]).await;
    let is_whole = async || site.state().isr.len() == 3 && site.state().adding.is_empty();
    Polling::every_ms(10, TIMEOUT).until_true("broker 3 is in sync", is_whole).await;
    let (hang, producer) = (Hang::begin(&site.disk), site.producer().await);
    for number in 0..10 {
        write(&producer, number).await;
    }
    site.brokers.stop_broker(1).await.unwrap();
    drop(hang);
    assert_eq!(site.read(9).await, (0..10).collect());
    assert_eq!(site.state().leader, Some(BrokerId(3)));
    site.brokers.stop().await;
}

/// Ends the hang when it is dropped, so that a test that fails leaves no thread hanging.
pub(crate) struct Hang(Arc<SlowDisk>);

impl Hang {
    pub(crate) fn begin(disk: &Arc<SlowDisk>) -> Self {
        disk.hangs.store(true, Ordering::Relaxed);
        Self(disk.clone())
    }
}

impl Drop for Hang {
    fn drop(&mut self) {
        self.0.hangs.store(false, Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_successor_that_hangs_is_reported_is_not_elected_and_blocks_no_shutdown() {
    let mut site = Site::start().await;
    let producer = site.producer().await;
    write(&producer, 0).await;
    site.read(0).await;
    site.reassign(&[2, 1]).await;
    let has_backlog = async || {
        let problems = HealthReport::read(&site.admin, 2).await.problems;
        problems.iter().any(|problem| problem.kind() == "backlog")
    };
    assert!(!has_backlog().await);

    let hang = Hang::begin(&site.disk);
    write(&producer, 1).await;
    assert!(has_backlog().await, "health passes while the backlog is young");
    site.elect().await;
    assert_eq!(site.state().leader, Some(BrokerId(1)));
    write(&producer, 2).await;

    site.brokers.stop_broker(1).await.unwrap();
    drop(hang);
    site.until_the_follower_leads().await;
    site.brokers.stop().await;
}

// Each disk that hangs holds a worker.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_replica_that_catches_up_during_a_shutdown_is_not_elected_without_a_pause() {
    let mut site = Site::start().await;
    let (third_disk, producer) = (Arc::<SlowDisk>::default(), site.producer().await);
    site.brokers.start_broker_on(3, FileSystem::with_hook(third_disk.clone())).await.unwrap();
    let image = site.brokers.broker(3).parts().image.clone();
    let assignments = [(0, vec![BrokerId(1)])].into();
    site.admin
        .create_topic(&NewTopic { assignments, ..NewTopic::new("late", -1, -1) })
        .await
        .unwrap();
    let record = ProducerRecord { topic: "late", value: Some(b"v"), ..Default::default() };
    // Until the record is committed, an empty replica can join the ISR.
    let committing = Producer::new(connect(&site.brokers).await, ProducerOptions::default());
    committing.unwrap().send(record).await.unwrap().await.unwrap();
    let (successor, newcomer) = (Hang::begin(&site.disk), Hang::begin(&third_disk));
    let wanted = [(TopicPartition::new("late", 0), Some(vec![BrokerId(1), BrokerId(3)]))].into();
    site.admin.alter_partition_reassignments(&wanted).await.unwrap().remove(0).1.unwrap();
    write(&producer, 0).await;

    // The other partition's successor keeps the shutdown waiting.
    let paused = site.brokers.broker(1).parts().replicas.partition(TOPIC, 0).unwrap();
    let catching_up = async move {
        let is_paused = async || WritePause::is_on(&paused);
        Polling::every_ms(10, TIMEOUT).until_true("the writes pause", is_paused).await;
        drop(newcomer);
    };
    let (stopped, ()) = tokio::join!(site.brokers.stop_broker(1), catching_up);
    stopped.unwrap();
    drop(successor);
    let image =
        image.wait_until(TIMEOUT, |it| !it.brokers.contains_key(&BrokerId(1))).await.unwrap();
    assert!(!image.topics["late"].partitions[0].isr.contains(&BrokerId(3)));
    site.brokers.stop().await;
}
