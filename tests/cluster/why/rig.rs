//! Brokers whose disks can be made slow or full, and an application that a test moves step by step.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ottla_client::admin::{Admin, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions, Isolation};
use ottla_client::membership::{GroupProtocol, Membership, MembershipOptions};
use ottla_client::producer::{Delivery, Producer, ProducerOptions, ProducerRecord};
use ottla_common::kafka_client::{ClientOptions, Connection};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_operations::why::{Answer, Cause, Subject, WhyOptions, explain};
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::fetch::request::{FetchPartition, FetchTopic};
use ottla_storage::disk::files::{FaultHook, FileOperation, FileSystem, Verdict};
use ottla_tests::brokers::Brokers;
use ottla_tests::polling::Polling;

pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
pub(super) const TOPIC: &str = "orders";
pub(super) const GROUP: &str = "billing";
pub(super) const APP: &str = "billing-app";

/// Has its own size, so that the tests do not depend on the machine's free space.
#[derive(Debug, Default)]
pub(super) struct Disk {
    pub is_slow: AtomicBool,
    pub is_full: AtomicBool,
}

impl FaultHook for Disk {
    fn before(&self, operation: FileOperation, path: &Path, _length: usize) -> Verdict {
        let began = Instant::now();
        while operation == FileOperation::SyncData
            && self.is_slow.load(Ordering::Relaxed)
            && began.elapsed() < Duration::from_secs(5)
        {
            std::thread::sleep(Duration::from_millis(20));
        }
        let is_segment = path.extension().is_some_and(|extension| extension == "log");
        match operation == FileOperation::Write
            && is_segment
            && self.is_full.load(Ordering::Relaxed)
        {
            true => Verdict::Fail(io::ErrorKind::StorageFull.into()),
            false => Verdict::Proceed,
        }
    }

    fn volume_bytes(&self, _dir: &Path) -> Option<(u64, u64)> {
        Some((1 << 40, if self.is_full.load(Ordering::Relaxed) { 10 } else { 1 << 39 }))
    }
}

pub(super) struct Rig {
    pub brokers: Brokers,
    /// Of broker 1, 2 and so on.
    pub disks: Vec<Arc<Disk>>,
    pub admin: Admin,
    pub producer: Producer,
}

pub(super) fn group() -> Subject {
    Subject::Group(GROUP.to_owned())
}

pub(super) fn topic() -> Subject {
    Subject::Topic(TOPIC.to_owned())
}

pub(super) fn client(name: &str) -> Subject {
    Subject::Client(name.to_owned())
}

pub(super) fn partition(number: i32) -> TopicPartition {
    TopicPartition::new(TOPIC, number)
}

pub(super) fn named(client_id: &str) -> ClientOptions {
    ClientOptions { client_id: client_id.to_owned(), ..ClientOptions::default() }
}

pub(super) async fn connect(brokers: &Brokers, client: ClientOptions) -> Cluster {
    let bootstrap = [brokers.broker(1).addresses["PLAINTEXT"].to_string()];
    Cluster::connect(&bootstrap, ClusterOptions { client, ..Default::default() }).await.unwrap()
}

/// Repeats `attempt` until it succeeds.
pub(super) async fn retry<T, E: std::fmt::Debug>(attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    Polling::every_ms(100, TIMEOUT).until("an attempt succeeds", attempt).await
}

/// The patience grows with the test's time. So on a slow machine, what the test does at each step
/// still counts as progress, and what it stopped at the start counts as a standstill.
pub(super) fn options(began: Instant) -> WhyOptions {
    let patience = Duration::from_millis(400) + began.elapsed() / 4;
    WhyOptions { patience, request_timeout: Duration::from_secs(20), ..WhyOptions::default() }
}

impl Rig {
    /// Brokers with the topic, each partition of which broker 1 leads and all others follow.
    pub(super) async fn start(count: i32, partitions: i32) -> Self {
        Self::start_with(count, partitions, &[], named("test")).await
    }

    pub(super) async fn start_with(
        count: i32,
        partitions: i32,
        more: &[(&str, &str)],
        login: ClientOptions,
    ) -> Self {
        let replicas = count.to_string();
        let properties = [
            ("coordinator.session.timeout.ms", "30000"),
            ("group.initial.rebalance.delay.ms", "0"),
            ("group.min.session.timeout.ms", "1"),
            ("group.consumer.assignment.interval.ms", "0"),
            // A slow follower has to stay in sync, to be blamed.
            ("log.dir.stall.timeout.ms", "600000"),
            ("offsets.topic.num.partitions", "1"),
            ("offsets.topic.replication.factor", &replicas),
            ("transaction.state.log.min.isr", "1"),
            ("transaction.state.log.num.partitions", "1"),
            ("transaction.state.log.replication.factor", &replicas),
        ];
        let mut brokers = Brokers::start(0, &[&properties, more].concat()).await.unwrap();
        let disks: Vec<Arc<Disk>> = (0..count).map(|_| Arc::default()).collect();
        for (id, disk) in (1..).zip(&disks) {
            brokers.start_broker_on(id, FileSystem::with_hook(disk.clone())).await.unwrap();
        }
        for id in 1..=count {
            let image = &brokers.broker(id).parts().image;
            image.wait_until(TIMEOUT, |image| image.brokers.len() == disks.len()).await.unwrap();
        }
        let admin = Admin::new(connect(&brokers, login.clone()).await);
        let all: Vec<BrokerId> = (1..=count).map(BrokerId).collect();
        let assignments = (0..partitions).map(|number| (number, all.clone())).collect();
        let topic = NewTopic { assignments, ..NewTopic::new(TOPIC, -1, -1) };
        admin.create_topic(&topic).await.unwrap();
        let shop = connect(&brokers, ClientOptions { client_id: "shop".into(), ..login }).await;
        retry(async || shop.leader(TOPIC, 0).await).await;
        let producer = Producer::new(shop, ProducerOptions::default()).unwrap();
        Self { brokers, disks, admin, producer }
    }

    pub(super) async fn produce(&self, partition: i32, count: usize) {
        let mut deliveries = Vec::new();
        for _ in 0..count {
            deliveries.push(send(&self.producer, partition, br#"{"total":12}"#).await);
        }
        for delivery in deliveries {
            delivery.await.unwrap();
        }
    }

    pub(super) async fn transactional_producer(&self, id: &str) -> Producer {
        let options = ProducerOptions {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms: 600_000,
            ..ProducerOptions::default()
        };
        let producer = Producer::new(connect(&self.brokers, named(id)).await, options).unwrap();
        producer.init_transactions().await.unwrap();
        producer
    }

    /// A classic member that has joined, and stays without heartbeats.
    pub(super) async fn app(&self) -> App {
        let mut app = self.app_with(&|options| options.session_timeout_ms = 600_000).await;
        retry(async || app.member.join().await).await;
        app
    }

    /// One that has not joined yet.
    pub(super) async fn app_with(&self, change: &dyn Fn(&mut MembershipOptions)) -> App {
        let cluster = connect(&self.brokers, named(APP)).await;
        let coordinator = retry(async || self.admin.group_coordinator(GROUP).await).await;
        let address = cluster.metadata().brokers[&coordinator].address();
        let coordinator = Connection::connect(&address, &named(APP)).await.unwrap();
        let mut options = MembershipOptions::new(GROUP, vec![TOPIC.into()], GroupProtocol::Classic);
        change(&mut options);
        let member = Membership::new(cluster.clone(), coordinator.clone(), options);
        App { cluster, coordinator, member, isolation: Isolation::ReadUncommitted }
    }

    /// Takes a step and asks, until the answer names this cause and has these words.
    pub(super) async fn until(
        &self,
        subject: Subject,
        cause: Cause,
        words: &str,
        mut step: impl AsyncFnMut(),
    ) -> Answer {
        let began = Instant::now();
        let answer = retry(async || {
            step().await;
            let answer = explain(&self.admin, &subject, &options(began)).await;
            let finding = &answer.finding;
            match finding.cause == Some(cause) && finding.sentence.contains(words) {
                true => Ok(answer),
                false => Err(answer),
            }
        });
        let answer = answer.await;
        println!("{}", serde_json::to_string(&answer).unwrap());
        assert!(!answer.finding.evidence.is_empty(), "{answer:#?}");
        assert!(cause == Cause::PaperLag || answer.finding.next_step.is_some(), "{answer:#?}");
        answer
    }

    /// The same for a cause that needs no further steps.
    pub(super) async fn named(&self, subject: Subject, cause: Cause, words: &str) -> Answer {
        self.until(subject, cause, words, async || {}).await
    }

    pub(super) async fn stop(self) {
        self.brokers.stop().await;
    }
}

pub(super) async fn send(producer: &Producer, partition: i32, value: &[u8]) -> Delivery {
    let key = format!("customer-{partition}");
    let record = ProducerRecord {
        topic: TOPIC,
        partition: Some(partition),
        key: Some(key.as_bytes()),
        value: Some(value),
        ..ProducerRecord::default()
    };
    producer.send(record).await.unwrap()
}

pub(super) struct App {
    cluster: Cluster,
    pub coordinator: Connection,
    pub member: Membership,
    pub isolation: Isolation,
}

impl App {
    pub(super) async fn fetch(&self, partition: i32, fetch_offset: i64) {
        let wanted = FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let topic =
            FetchTopic { topic: TOPIC.into(), partitions: vec![wanted], ..Default::default() };
        let request = FetchRequest {
            max_wait_ms: 1,
            min_bytes: 1,
            isolation_level: self.isolation.wire(),
            topics: vec![topic],
            ..FetchRequest::default()
        };
        let leader = self.cluster.connection(BrokerId(1)).await.unwrap();
        leader.dispatch(12, &request).await.unwrap().await.unwrap();
    }

    pub(super) async fn commit(&self, number: i32, offset: i64) {
        retry(async || self.member.commit(&[(partition(number), offset)].into()).await).await;
    }
}
