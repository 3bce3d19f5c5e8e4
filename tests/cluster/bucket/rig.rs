//! Brokers with a bucket and short intervals, and a topic whose committed records the test knows.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::replication::partition::Partition;
use ottla_bucket::bucket::Bucket;
use ottla_bucket::names::PartitionKey;
use ottla_bucket::owners;
use ottla_bucket::reader::load_manifest;
use ottla_bucket::restore::find_cluster;
use ottla_bucket::store::ObjectStore;
use ottla_bucket::store::folder::FolderStore;
use ottla_client::admin::{Admin, ConfigChange, ConfigResource, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions, Isolation};
use ottla_client::consumer::{Consumer, ConsumerOptions, Position};
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_common::cluster_tree::RemoteLog;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_operations::bucket::BucketStatus;
use ottla_protocol::records::RecordLimits;
use ottla_tests::brokers::Brokers;
use tempfile::TempDir;

pub(super) const TIMEOUT: Duration = Duration::from_secs(90);
pub(super) const TOPIC: &str = "orders";
/// Segments of a few batches, which leave the disks as soon as they may.
pub(super) const TIERED: &str =
    "remote.storage.enable=true local.retention.ms=1 retention.ms=-1 internal.segment.bytes=2000";

/// Waits until an expression is true.
macro_rules! until {
    ($condition:expr) => {{
        let deadline = tokio::time::Instant::now() + super::rig::TIMEOUT;
        while !$condition {
            let what = stringify!($condition);
            assert!(tokio::time::Instant::now() < deadline, "timed out waiting until {what}");
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    }};
}
pub(super) use until;

pub(super) fn first() -> TopicPartition {
    TopicPartition::new(TOPIC, 0)
}

/// A record's timestamp follows from its number.
pub(super) fn time_of(number: u32) -> i64 {
    1_700_000_000_000 + i64::from(number) * 1000
}

fn pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split_whitespace().filter_map(|pair| pair.split_once('='))
}

pub(super) struct Rig {
    pub brokers: Brokers,
    pub admin: Admin,
    pub folder: TempDir,
    /// The numbers of the committed records of [`TOPIC`].
    pub committed: Vec<u32>,
    pub next: u32,
}

impl Rig {
    pub(super) async fn start(count: i32, properties: &str) -> Self {
        Self::start_with_log_dirs(count, 1, properties).await
    }

    pub(super) async fn start_with_log_dirs(count: i32, dirs: usize, properties: &str) -> Self {
        let folder = ottla_testing::folder();
        std::fs::create_dir(folder.path().join("bucket")).unwrap();
        let url = folder.path().join("bucket").display().to_string();
        let usual = "remote.log.manager.task.interval.ms=50 bucket.backup.interval.ms=100 \
                     bucket.delete.delay.ms=200 bucket.object.bytes=3000 \
                     replica.fetch.backoff.ms=50 log.retention.check.interval.ms=100 \
                     offsets.topic.num.partitions=1 transaction.state.log.num.partitions=1 \
                     share.coordinator.state.topic.num.partitions=1";
        let all: BTreeMap<_, _> = pairs(usual).chain(pairs(properties)).collect();
        let all: Vec<_> = all.into_iter().chain([("bucket.url", url.as_str())]).collect();
        let brokers = Brokers::start_with_log_dirs(count, dirs, &all).await.unwrap();
        Self { admin: connect(&brokers).await, brokers, folder, committed: Vec::new(), next: 0 }
    }

    pub(super) fn path(&self) -> PathBuf {
        self.folder.path().join("bucket")
    }

    pub(super) async fn bucket(&self) -> Arc<Bucket> {
        let store: Arc<dyn ObjectStore> = Arc::new(FolderStore::new(self.path()));
        // A new cluster claims its bucket in the background.
        until!(!owners::clusters(&store).await.unwrap().is_empty());
        find_cluster(store, None).await.unwrap()
    }

    pub(super) async fn reconnect(&mut self) {
        self.admin = connect(&self.brokers).await;
    }

    pub(super) async fn tree(&self) -> Client {
        let config = ClientConfig::new(vec![self.brokers.coordinator.to_string()], "test");
        Client::connect(config).await.unwrap()
    }

    pub(super) async fn create(&self, name: &str, configs: &str) -> Result<(), ClientError> {
        let configs = pairs(configs).map(|(key, value)| (key.into(), value.into())).collect();
        let replicas = self.brokers.ids().count() as i16;
        self.admin
            .create_topic(&NewTopic { configs, ..NewTopic::new(name, 1, replicas) })
            .await
            .map(drop)
    }

    pub(super) async fn alter(&self, configs: &str) -> Result<(), ClientError> {
        let changes = pairs(configs).map(|(key, value)| ConfigChange::set(key, value)).collect();
        let changes = [(ConfigResource::topic(TOPIC), changes)];
        self.admin.incremental_alter_configs(&changes, false).await?.remove(0).1
    }

    pub(super) async fn transactional(&self, id: &str) -> Producer {
        let transactional_id = Some(id.into());
        let options = ProducerOptions {
            transactional_id,
            transaction_timeout_ms: 600_000,
            ..Default::default()
        };
        let producer = Producer::new(self.admin.cluster().clone(), options).unwrap();
        producer.init_transactions().await.unwrap();
        producer
    }

    /// One batch for each record. Returns their numbers.
    pub(super) async fn send(&mut self, producer: &Producer, topic: &str, count: u32) -> Vec<u32> {
        let numbers: Vec<u32> = (self.next..self.next + count).collect();
        self.next += count;
        for &number in &numbers {
            let (key, value) = (format!("k{}", number % 5), format!("{number:200}"));
            let record = ProducerRecord {
                topic,
                partition: Some(0),
                key: Some(key.as_bytes()),
                value: Some(value.as_bytes()),
                timestamp_ms: Some(time_of(number)),
                ..ProducerRecord::default()
            };
            producer.send(record).await.unwrap().await.unwrap();
        }
        numbers
    }

    pub(super) async fn produce_to(&mut self, topic: &str, count: u32) -> Vec<u32> {
        let producer = Producer::new(self.admin.cluster().clone(), ProducerOptions::default());
        self.send(&producer.unwrap(), topic, count).await
    }

    pub(super) async fn produce(&mut self, count: u32) {
        let numbers = self.produce_to(TOPIC, count).await;
        self.committed.extend(numbers);
    }

    /// An aborted transaction whose marker comes several objects after its first record, and a
    /// committed one of the same producer.
    pub(super) async fn produce_transactions(&mut self) {
        let producer = self.transactional("mixed").await;
        producer.begin_transaction().await.unwrap();
        self.send(&producer, TOPIC, 2).await;
        self.produce(25).await;
        self.send(&producer, TOPIC, 1).await;
        producer.abort_transaction().await.unwrap();
        producer.begin_transaction().await.unwrap();
        let numbers = self.send(&producer, TOPIC, 2).await;
        producer.commit_transaction().await.unwrap();
        self.committed.extend(numbers);
        until!(self.leader().log().last_stable_offset() == self.leader().log().log_end_offset());
    }

    pub(super) async fn listed(&self, topic: &str, timestamp: i64) -> Option<i64> {
        let wanted = [(TopicPartition::new(topic, 0), timestamp)];
        self.admin.list_offsets(&wanted, Isolation::ReadCommitted).await.remove(0).1.unwrap().offset
    }

    /// The numbers of all committed records. Fails if the consumer is told to skip any.
    pub(super) async fn consume(&self, topic: &str) -> Vec<u32> {
        let (start, end) =
            (self.listed(topic, -2).await.unwrap(), self.listed(topic, -1).await.unwrap());
        let options = ConsumerOptions {
            isolation: Isolation::ReadCommitted,
            partition_fetch_bytes: 1000,
            ..Default::default()
        };
        let (mut consumer, name) =
            (Consumer::new(self.admin.cluster().clone(), options), TopicPartition::new(topic, 0));
        consumer.assign(name.clone(), Position::Offset(start));
        let mut numbers = Vec::new();
        until!({
            for fetched in consumer.poll(Duration::from_millis(100)).await.unwrap() {
                let values =
                    fetched.records(RecordLimits::default()).map(|it| it.unwrap().value.unwrap());
                numbers
                    .extend(values.map(|it| {
                        std::str::from_utf8(&it).unwrap().trim().parse::<u32>().unwrap()
                    }));
            }
            consumer.position(&name) >= Some(end)
        });
        numbers
    }

    pub(super) async fn assert_whole(&self) {
        assert_eq!(self.consume(TOPIC).await, self.committed);
    }

    pub(super) fn replica(&self, id: i32, topic: &str) -> Option<Arc<Partition>> {
        self.brokers.broker(id).parts().replicas.partition(topic, 0).ok()
    }

    pub(super) fn leader_id(&self) -> Option<i32> {
        self.brokers.ids().find(|id| self.replica(*id, TOPIC).is_some_and(|it| it.is_leader()))
    }

    pub(super) fn leader(&self) -> Arc<Partition> {
        self.replica(self.leader_id().unwrap(), TOPIC).unwrap()
    }

    pub(super) fn local_start(&self, id: i32) -> i64 {
        self.replica(id, TOPIC).map_or(-1, |replica| replica.log().figures().offsets.start)
    }

    pub(super) fn pointer(&self, topic: &str) -> Option<Arc<RemoteLog>> {
        let image = self.brokers.broker(self.brokers.ids().next()?).parts().image.load();
        image.remote.log(image.topic(topic)?.id, 0).cloned()
    }

    /// Whether a replica has all its records on disk, and knows it.
    pub(super) fn is_local(&self, id: i32, topic: &str) -> bool {
        let folder = self.brokers.folder(id).join(format!("0/{topic}-0"));
        let is_whole =
            |it: Arc<Partition>| it.log().figures().offsets.start == it.log().log_start_offset();
        self.replica(id, topic).is_some_and(is_whole) && !folder.join("evicted").exists()
    }

    pub(super) async fn until_evicted(&self) {
        let end = self.listed(TOPIC, -1).await.unwrap();
        until!(self.brokers.ids().all(|id| self.local_start(id) == end));
    }

    pub(super) async fn until_in_sync(&self) {
        let ids: Vec<_> = self.brokers.ids().collect();
        until!(
            ids.iter().all(|id| {
                let image = self.brokers.broker(*id).parts().image.load();
                let isr = image.topic(TOPIC).map(|topic| &topic.partitions[0].isr);
                isr.is_some_and(|isr| ids.iter().all(|id| isr.contains(&BrokerId(*id))))
            }) && self.leader_id().is_some()
        );
    }

    pub(super) async fn status(&self) -> BucketStatus {
        BucketStatus::read(connect(&self.brokers).await.cluster(), TIMEOUT).await
    }

    pub(super) async fn has_problem(&self, words: &str) -> bool {
        self.status().await.problems.iter().any(|problem| problem.contains(words))
    }

    /// A broker whose records are only in the bucket and in no cache, and the file with the first.
    pub(super) async fn with_cold_object() -> (Self, PathBuf) {
        // The backup reads from the bucket if an eviction overtakes it, and so fills the cache.
        let mut rig = Self::start(1, "bucket.backup.enable=false").await;
        rig.create(TOPIC, TIERED).await.unwrap();
        rig.produce(20).await;
        rig.until_evicted().await;
        // An upload that was repeated has left another file for the same offset.
        let object = rig.objects(&rig.first_object().await).remove(0);
        (rig, object)
    }

    /// The key of the first object in the committed manifest of [`TOPIC`].
    pub(super) async fn first_object(&self) -> String {
        let bucket = self.bucket().await;
        let mut found;
        // A manifest that has been replaced meanwhile may be gone.
        until!({
            let pointer = self.pointer(TOPIC).unwrap();
            let key = PartitionKey { topic_id: pointer.topic_id, partition: 0 };
            found = load_manifest(&bucket, key, pointer.manifest.as_ref().unwrap()).await.ok();
            found.is_some()
        });
        found.unwrap().extents.remove(0).object
    }

    /// The files of [`TOPIC`] in the bucket whose names end like this.
    pub(super) fn objects(&self, ending: &str) -> Vec<PathBuf> {
        let id = format!("/topics/{}/", self.leader().topic_id());
        let mut all = files(&self.path());
        all.retain(|path| path.to_str().is_some_and(|it| it.contains(&id) && it.ends_with(ending)));
        all
    }
}

/// Sorted.
pub(super) fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut all: Vec<_> =
        paths.flat_map(|it| if it.is_dir() { files(&it) } else { vec![it] }).collect();
    all.sort();
    all
}

async fn connect(brokers: &Brokers) -> Admin {
    let bootstrap = brokers.bootstrap();
    let servers: Vec<&str> = bootstrap.split(',').collect();
    Admin::new(Cluster::connect(&servers, ClusterOptions::default()).await.unwrap())
}
