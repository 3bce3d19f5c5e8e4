//! Leaders whose disks hang or are full hand over, say so, and get their partitions back.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ottla_client::admin::{Admin, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_client::producer::{Delivery, Producer, ProducerOptions, ProducerRecord};
use ottla_common::cluster_tree::DiskCondition;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_metadata::image::{MetadataImage, PartitionImage};
use ottla_operations::health::HealthReport;
use ottla_operations::why::{Cause, Subject, WhyOptions, explain};
use ottla_operations::{healing, moves};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::fetch::request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::messages::metadata::MetadataRequest;
use ottla_storage::disk::files::{FaultHook, FileOperation, FileSystem, Verdict};
use ottla_tests::brokers::Brokers;
use ottla_tests::raw::RawClient;
use parking_lot::Mutex;

use super::lost_coordinators::get;

const TIMEOUT: Duration = Duration::from_secs(120);
const TOPIC: &str = "orders";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    SyncsHang,
    /// Those of directories too.
    AllSyncsHang,
    Frozen,
    Full,
}

/// A fault, and the folder that has it.
#[derive(Debug, Default)]
struct Disks(Mutex<Option<(Fault, PathBuf)>>);

impl Disks {
    fn fault_at(&self, path: &Path) -> Option<Fault> {
        self.0.lock().as_ref().filter(|(_, folder)| path.starts_with(folder)).map(|it| it.0)
    }
}

impl FaultHook for Disks {
    fn before(&self, operation: FileOperation, path: &Path, _length: usize) -> Verdict {
        loop {
            match (self.fault_at(path), operation) {
                (Some(Fault::SyncsHang), FileOperation::SyncData)
                | (
                    Some(Fault::AllSyncsHang),
                    FileOperation::SyncData | FileOperation::SyncFolder,
                )
                | (Some(Fault::Frozen), FileOperation::Write) => {
                    std::thread::sleep(Duration::from_millis(10));
                }
                (Some(Fault::Full), FileOperation::Write) => {
                    return Verdict::Fail(io::ErrorKind::StorageFull.into());
                }
                _ => return Verdict::Proceed,
            }
        }
    }
}

/// Ends the fault when it is dropped, so that a test that fails leaves no thread hanging.
struct Injected(Arc<Disks>);

impl Drop for Injected {
    fn drop(&mut self) {
        *self.0.0.lock() = None;
    }
}

/// Three brokers, and a topic with two partitions that broker 1 leads.
struct Site {
    brokers: Brokers,
    disks: Arc<Disks>,
    admin: Admin,
}

impl Site {
    async fn start(log_dirs: usize) -> Self {
        Self::with_durability(log_dirs, "disk").await
    }

    async fn with_durability(log_dirs: usize, durability: &str) -> Self {
        let properties = [
            ("acks.all.durability", durability),
            ("log.dir.stall.timeout.ms", "1200"),
            ("http.listen", "127.0.0.1:0"),
            // Healing checks more often with a short delay.
            ("cluster.healing.fill.delay.ms", "10000"),
            // Nothing else may move a leader or shrink an ISR.
            ("coordinator.session.timeout.ms", "120000"),
            ("replica.lag.time.max.ms", "600000"),
            ("offsets.topic.num.partitions", "1"),
        ];
        let mut brokers = Brokers::start_with_log_dirs(0, log_dirs, &properties).await.unwrap();
        let disks = Arc::<Disks>::default();
        for id in 1..=3 {
            brokers.start_broker_on(id, FileSystem::with_hook(disks.clone())).await.unwrap();
        }
        for id in 1..=3 {
            let image = &brokers.broker(id).parts().image;
            image.wait_until(TIMEOUT, |image| image.brokers.len() == 3).await.unwrap();
        }
        let admin = Admin::new(connect(&brokers).await);
        let replicas: Vec<BrokerId> = (1..=3).map(BrokerId).collect();
        let assignments = [(0, replicas.clone()), (1, replicas)].into();
        admin
            .create_topic(&NewTopic { assignments, ..NewTopic::new(TOPIC, -1, -1) })
            .await
            .unwrap();
        let site = Self { brokers, disks, admin };
        for partition in 0..2 {
            site.write(partition).await;
        }
        site
    }

    fn inject(&self, fault: Fault, folder: PathBuf) -> Injected {
        *self.disks.0.lock() = Some((fault, folder));
        Injected(self.disks.clone())
    }

    /// On connections of its own, since a request that hangs holds up those behind it.
    async fn send(&self, partition: i32) -> (Producer, Delivery) {
        let cluster = connect(&self.brokers).await;
        let producer = Producer::new(cluster, ProducerOptions::default()).unwrap();
        let (partition, value) = (Some(partition), Some(&b"v"[..]));
        let record = ProducerRecord { topic: TOPIC, partition, value, ..Default::default() };
        let delivery = producer.send(record).await.unwrap();
        (producer, delivery)
    }

    async fn write(&self, partition: i32) {
        let (_producer, delivery) = self.send(partition).await;
        delivery.await.unwrap();
    }

    /// Waits until all brokers show such a state of partition 0.
    async fn until(&self, what: &str, condition: impl Fn(&PartitionImage) -> bool) {
        for id in 1..=3 {
            let image = &self.brokers.broker(id).parts().image;
            let is_met = |image: &MetadataImage| condition(first_partition(image));
            assert!(image.wait_until(TIMEOUT, is_met).await.is_some(), "timed out until {what}");
        }
    }

    async fn until_handed_over(&self) {
        self.until("another broker leads", |it| !it.isr.contains(&BrokerId(1))).await;
    }

    async fn until_back(&self) {
        self.until("broker 1 leads again", |it| it.leader == Some(BrokerId(1))).await;
    }

    /// The error code of a consumer's fetch of partition 0.
    async fn fetch_from(&self, broker: i32) -> i16 {
        let partitions = vec![FetchPartition::default()];
        let topics = vec![FetchTopic { topic: TOPIC.into(), partitions, ..Default::default() }];
        let address = self.brokers.broker(broker).addresses["PLAINTEXT"];
        let mut client = RawClient::connect(address).await.unwrap();
        let response = client.call(12, &FetchRequest { topics, ..Default::default() }).await;
        response.unwrap().responses[0].partitions[0].error_code
    }

    async fn health(&self) -> String {
        get(self.brokers.broker(1).http_address.unwrap(), "/health").await
    }
}

pub(super) async fn connect(brokers: &Brokers) -> Cluster {
    let bootstrap = [brokers.broker(2).addresses["PLAINTEXT"].to_string()];
    Cluster::connect(&bootstrap, ClusterOptions::default()).await.unwrap()
}

fn first_partition(image: &MetadataImage) -> &PartitionImage {
    &image.topic(TOPIC).unwrap().partitions[0]
}

async fn hands_over(fault: Fault, words: &str, cause: Cause) {
    let site = Site::start(1).await;
    let injected = site.inject(fault, site.brokers.folder(1));
    let (_producer, delivery) = site.send(0).await;
    site.until_handed_over().await;
    delivery.await.unwrap();
    let health = site.health().await;
    assert!(health.contains(words) && !health.contains("\nok\n"), "{health}");
    let options = WhyOptions { request_timeout: TIMEOUT, ..WhyOptions::default() };
    let answer = explain(&site.admin, &Subject::Cluster, &options).await;
    assert_eq!(answer.finding.cause, Some(cause), "{answer:#?}");
    let problems = HealthReport::read(&site.admin, 3).await.problems;
    assert!(problems.iter().any(|problem| problem.kind() == cause.name()), "{problems:?}");
    drop(injected);
    site.until_back().await;
    site.write(0).await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_syncs_hang_hands_over_and_returns() {
    hands_over(Fault::SyncsHang, " hangs", Cause::DiskHung).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_leader_whose_syncs_hang_hands_over_with_one_cpu_too() {
    hands_over(Fault::SyncsHang, " hangs", Cause::DiskHung).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_is_full_hands_over_and_returns() {
    hands_over(Fault::Full, " is full", Cause::DiskFull).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn one_frozen_disk_of_two_leaves_the_other_in_service() {
    let site = Site::start(2).await;
    let logs = site.brokers.broker(1).parts().replicas.logs().clone();
    let dir_of = |number| logs.log(&TopicPartition::new(TOPIC, number)).unwrap().dir().clone();
    assert_ne!(dir_of(0).path(), dir_of(1).path());
    let injected = site.inject(Fault::Frozen, dir_of(0).path().to_owned());
    // More appends than the runtime has workers.
    let mut stuck = Vec::new();
    for _ in 0..5 {
        stuck.push(site.send(0).await);
    }
    site.until_handed_over().await;
    site.write(0).await;
    site.write(1).await;
    let is_served = |image: &MetadataImage| {
        image.topic(TOPIC).unwrap().partitions[1].leader == Some(BrokerId(1))
    };
    site.brokers.broker(1).parts().image.wait_until(TIMEOUT, is_served).await.unwrap();
    drop(injected);
    site.until_back().await;
    for (_producer, delivery) in stuck {
        delivery.await.unwrap();
    }
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_replica_that_leaves_a_stalled_disk_does_not_hold_up_its_broker() {
    let site = Site::start(2).await;
    let (parts, name) = (site.brokers.broker(1).parts(), TopicPartition::new(TOPIC, 0));
    let logs = parts.replicas.logs().clone();
    let injected = site.inject(Fault::SyncsHang, logs.log(&name).unwrap().dir().path().to_owned());
    site.write(0).await;
    site.until_handed_over().await;
    let assign = async |replicas: [i32; 2]| {
        let moved = [(name.clone(), Some(replicas.map(BrokerId).to_vec()))].into();
        site.admin.alter_partition_reassignments(&moved).await.unwrap().remove(0).1.unwrap();
    };
    assign([2, 3]).await;
    site.until("all brokers have applied the move", |placed| placed.replicas.len() == 2).await;
    site.write(1).await;
    assert!(logs.any_log(&name).is_some());
    drop(injected);
    let discarded = async {
        // A change of the topic makes the broker retry before its next reminder.
        while logs.any_log(&name).is_some() {
            assign([3, 2]).await;
            assign([2, 3]).await;
        }
    };
    tokio::time::timeout(TIMEOUT, discarded).await.unwrap();
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_broker_that_a_disk_blocks_sends_clients_to_the_new_leaders() {
    let site = Site::start(1).await;
    let connect = async |id| {
        RawClient::connect(site.brokers.broker(id).addresses["PLAINTEXT"]).await.unwrap()
    };
    let find = FindCoordinatorRequest { key: "billing".into(), ..Default::default() };
    let until_coordinator = async |asked, is_wanted: &dyn Fn(i32) -> bool| {
        let mut client = connect(asked).await;
        let found = async {
            loop {
                let id = client.call(3, &find).await.unwrap().node_id;
                if id > 0 && is_wanted(id) {
                    break id;
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, found).await.unwrap()
    };
    let blocked = until_coordinator(1, &|_| true).await;
    until_coordinator(blocked, &|id| id == blocked).await;
    let applied = site.brokers.broker(blocked).parts().image.clone();

    // The deletion is the first thing that touches the disk, so nothing warns the broker.
    let injected = site.inject(Fault::AllSyncsHang, site.brokers.folder(blocked));
    let admin = site.admin.clone();
    let deleting = tokio::spawn(async move { admin.delete_topics(&[TOPIC]).await });
    until_coordinator(blocked, &|id| id != blocked).await;
    let mut client = connect(blocked).await;
    let all = MetadataRequest { topics: None, ..Default::default() };
    let is_deleted = async {
        while client.call(9, &all).await.unwrap().topics.len() > 1 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, is_deleted).await.unwrap();
    assert!(applied.load().topic(TOPIC).is_some(), "the disk does not block the broker");

    drop(injected);
    deleting.abort();
    applied.wait_until(TIMEOUT, |image| image.topic(TOPIC).is_none()).await.unwrap();
    until_coordinator(blocked, &|id| id == blocked).await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_replica_that_leaves_during_a_hung_append_blocks_no_readers() {
    let site = Site::start(2).await;
    let parts = site.brokers.broker(1).parts();
    let partition = parts.replicas.partition(TOPIC, 0).unwrap();
    let name = partition.topic_partition().clone();
    let dir = parts.replicas.logs().log(&name).unwrap().dir().clone();
    let injected = site.inject(Fault::Frozen, dir.path().to_owned());
    let _stuck = site.send(0).await;
    site.until_handed_over().await;
    let moved = [(name, Some(vec![BrokerId(2), BrokerId(3)]))].into();
    let admin = site.admin.clone();
    let moving = tokio::spawn(async move { admin.alter_partition_reassignments(&moved).await });
    let is_read = async {
        while first_partition(&parts.image.load_for_routing()).replicas.len() > 2 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        tokio::task::spawn_blocking(move || partition.leader_epoch()).await.unwrap()
    };
    assert_eq!(tokio::time::timeout(TIMEOUT, is_read).await, Ok(0));
    let applied = first_partition(&parts.image.load()).replicas.len();
    assert_eq!(applied, 3, "the append does not block the broker");
    drop(injected);
    moving.abort();
    site.until("all brokers have applied the move", |placed| placed.replicas.len() == 2).await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_stalled_follower_sends_consumers_back_to_the_leader() {
    let site = Site::start(1).await;
    assert_eq!(site.fetch_from(3).await, 0);
    let injected = site.inject(Fault::SyncsHang, site.brokers.folder(3));
    site.write(0).await;
    site.until("broker 3 has left the ISR", |placed| placed.isr.len() == 2).await;
    assert_eq!(site.fetch_from(3).await, ErrorCode::NotLeaderOrFollower.code());
    drop(injected);
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn nothing_moves_while_all_disks_hang() {
    let site = Site::start(1).await;
    let image = &site.brokers.broker(2).parts().image;
    let all = site.brokers.folder(1).parent().unwrap().to_owned();
    let injected = site.inject(Fault::SyncsHang, all);
    let (_producer, delivery) = site.send(0).await;
    let are_all = |condition: fn(DiskCondition) -> bool| {
        move |image: &MetadataImage| {
            let topic = image.topic(TOPIC).unwrap().id;
            (1..=3).all(|id| condition(image.disk_of(BrokerId(id), topic, 0)))
        }
    };
    let stalled = image.wait_until(TIMEOUT, are_all(DiskCondition::is_stalled)).await.unwrap();
    let hung = image.wait_until(TIMEOUT, are_all(|it| it == DiskCondition::Hung)).await.unwrap();
    assert_eq!(first_partition(&stalled), first_partition(&hung));
    assert_eq!(site.fetch_from(3).await, 0, "an in-sync follower still serves consumers");
    assert_eq!(site.admin.describe_log_dirs(BrokerId(2), None).await.unwrap()[0].total_bytes, -1);
    let noted = async {
        loop {
            let reply = moves::status(&site.admin, TIMEOUT).await.unwrap().unwrap();
            if healing::details(&reply.healing).concat().contains("broker 2 does not report") {
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, noted).await.unwrap();
    drop(injected);
    delivery.await.unwrap();
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn writes_to_the_page_cache_continue_while_all_syncs_hang() {
    let site = Site::with_durability(1, "page-cache").await;
    let leader = site.brokers.broker(1).parts().replicas.logs().clone();
    let leader = leader.log(&TopicPartition::new(TOPIC, 0)).unwrap();
    leader.flush().unwrap();
    let injected = site.inject(Fault::SyncsHang, site.brokers.folder(1).parent().unwrap().into());
    // The followers get a new log start offset, which they sync.
    leader.move_start(1).unwrap();
    for _ in 0..3 {
        site.write(0).await;
    }
    for id in 1..=3 {
        let logs = site.brokers.broker(id).parts().replicas.logs().clone();
        let log = logs.log(&TopicPartition::new(TOPIC, 0)).unwrap();
        tokio::task::spawn_blocking(move || log.flush());
    }
    let are_stalled = |image: &MetadataImage| {
        let topic = image.topic(TOPIC).unwrap().id;
        (1..=3).all(|id| image.disk_of(BrokerId(id), topic, 0).is_stalled())
    };
    site.brokers.broker(2).parts().image.wait_until(TIMEOUT, are_stalled).await.unwrap();
    site.write(0).await;
    drop(injected);
    site.brokers.stop().await;
}
