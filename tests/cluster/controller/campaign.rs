//! The controller election of a broker whose view of the tree lags or gets no updates.
//!
//! An image is a broker's immutable view of the cluster's metadata, built from the coordinator's
//! tree of znodes. A campaign is the task by which a broker tries to become the controller, by
//! creating an ephemeral znode.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker::controller::campaign::Campaign;
use ottla_common::cluster_tree::{
    BrokerRegistration, ControllerEpoch, ControllerRegistration, PARENT_PATHS, PartitionAssignment,
    PartitionState, TopicAssignment,
};
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::protocol::{Acl, CreateMode, Op};
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{BrokerEpoch, BrokerId, SessionId, Uuid, Zxid};
use ottla_coordinator::server::{Config, Server};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::image::{BrokerImage, Delta, MetadataImage};
use ottla_metadata::watcher::{
    ApplyImage, ImagePublisher, Newest, Publishers, TreeCallbacks, follow, image_channel,
};
use tempfile::TempDir;

const BROKER: BrokerId = BrokerId(1);

/// The timeout for everything that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A coordinator member and a campaign that sees the images that the test publishes.
struct Fixture {
    publisher: ImagePublisher<Newest>,
    client: Client,
    address: String,
    shutdown: Shutdown,
    _folder: TempDir,
}

impl Fixture {
    async fn start() -> Self {
        let folder = ottla_testing::folder();
        let shutdown = Shutdown::new();
        let config = Config { listen: "127.0.0.1:0".to_owned(), ..Config::new(folder.path()) };
        let server = Server::start(config, shutdown.clone()).await.unwrap();
        let address = server.client_address.to_string();
        let client = connect(&address).await;
        for path in PARENT_PATHS {
            client.ensure(path).await.unwrap();
        }
        let (publisher, newest) = image_channel();
        let config =
            BrokerConfig::from_properties([("node.id", "1"), ("log.dirs", "unused")]).unwrap();
        let campaign = Campaign {
            transfers: Default::default(),
            client: client.clone(),
            newest,
            config: Arc::new(config),
            metrics: Arc::default(),
        };
        shutdown.spawn(campaign.run(shutdown.clone()));
        Self { publisher, client, address, shutdown, _folder: folder }
    }

    /// Publishes an image from before the election: the broker is registered and there is no
    /// controller.
    fn show_no_controller(&self) {
        let mut image = MetadataImage { zxid: Zxid(1), ..MetadataImage::default() };
        let broker = BrokerImage {
            id: BROKER,
            broker_epoch: BrokerEpoch(1),
            listeners: Vec::new(),
            rack: None,
            shutting_down: false,
            awaits_keys: false,
            open_listeners: Vec::new(),
            log_dirs: Default::default(),
        };
        image.brokers.insert(BROKER, Arc::new(broker));
        self.publisher.publish(Arc::new(image));
    }

    /// The session that owns the controller's znode.
    async fn holder(&self) -> Option<SessionId> {
        let found = self.client.exists(ControllerRegistration::PATH).await.unwrap();
        found.map(|stat| stat.ephemeral_owner)
    }

    async fn wait_until_elected(&self) {
        let elected = async {
            while self.holder().await != self.client.session_id() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, elected).await.expect("the campaign was given up");
    }

    async fn stop(self) {
        assert!(self.shutdown.finish(TIMEOUT).await, "something does not stop");
    }
}

/// For a tree that never goes back to an older state.
fn only(apply: ApplyImage) -> TreeCallbacks {
    TreeCallbacks { apply, repair: Arc::new(|_| unreachable!("the tree went back")) }
}

async fn connect(address: &str) -> Client {
    let config = ClientConfig::new(vec![address.to_owned()], "campaign test");
    // On a busy machine, an unoptimized coordinator needs many seconds for a large transaction.
    let config = ClientConfig { session_timeout_ms: 120_000, request_timeout: TIMEOUT, ..config };
    Client::connect(config).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outdated_image_does_not_depose_the_controller() {
    let fixture = Fixture::start().await;
    fixture.show_no_controller();
    fixture.wait_until_elected().await;
    for _ in 0..3 {
        fixture.show_no_controller();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let (epoch, _) = fixture.client.get(ControllerEpoch::PATH).await.unwrap().unwrap();
    assert_eq!(ControllerEpoch::decode(&epoch).unwrap(), ControllerEpoch(1));
    assert_eq!(fixture.holder().await, fixture.client.session_id());
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_campaign_is_retried_although_the_tree_does_not_change() {
    let fixture = Fixture::start().await;
    let other = connect(&fixture.address).await;
    let path = ControllerRegistration::PATH;
    other.create(path, Vec::new(), CreateMode::Ephemeral).await.unwrap();
    fixture.show_no_controller();
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(fixture.holder().await, other.session_id());
    other.close().await;
    fixture.wait_until_elected().await;
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_controller_sees_the_cluster_while_its_broker_is_busy_with_the_disk() {
    let fixture = Fixture::start().await;
    let ((publisher, newest), (applied, image)) = (image_channel(), image_channel());
    let (disk, busy) = std::sync::mpsc::channel::<()>();
    let busy = std::sync::Mutex::new(busy);
    let apply = Arc::new(move |_: &MetadataImage, _: &Delta| {
        // Blocks until the test drops the sender.
        let _ = busy.lock().unwrap().recv();
    });
    let (client, publishers) = (fixture.client.clone(), Publishers { newest: publisher, applied });
    fixture.shutdown.spawn(follow(client, publishers, only(apply), fixture.shutdown.clone()));
    let has = |id| move |image: &MetadataImage| image.brokers.contains_key(&BrokerId(id));
    for id in [1, 2] {
        let (path, data) =
            (BrokerRegistration::path(BrokerId(id)), BrokerRegistration::default().encode());
        fixture.client.create(&path, data, CreateMode::Ephemeral).await.unwrap();
        assert!(newest.wait_until(TIMEOUT, has(id)).await.is_some(), "{id}");
    }
    assert!(image.load().brokers.is_empty(), "no image has been applied yet");
    drop(disk);
    assert!(image.wait_until(TIMEOUT, has(2)).await.is_some());
    fixture.stop().await;
}

/// The topics of the next test and the partitions of each.
const TOPICS: i32 = 10;
const PARTITIONS: i32 = 1_000;

/// Creates topics whose partitions are led by broker 2, with broker 1 in sync.
async fn write_topics(client: &Client) {
    let (leader, other) = (BrokerId(2), BROKER);
    let placed = || PartitionAssignment { replicas: vec![leader, other], ..Default::default() };
    let state = PartitionState {
        leader: Some(leader),
        isr: vec![leader, other],
        ..PartitionState::default()
    };
    let create = |path: String, data: Vec<u8>| Op::Create {
        path,
        data,
        mode: CreateMode::Persistent,
        acl: Acl::open(),
    };
    for number in 0..TOPICS {
        let topic = format!("topic-{number}");
        let partitions = (0..PARTITIONS).map(|_| placed()).collect();
        let topic_id = Uuid([u8::try_from(number).unwrap(); 16]);
        let assignment = TopicAssignment { topic_id, partitions };
        let mut ops = vec![
            create(TopicAssignment::path(&topic), assignment.encode()),
            create(TopicAssignment::partitions_path(&topic), Vec::new()),
        ];
        for partition in 0..PARTITIONS {
            ops.push(create(PartitionState::partition_path(&topic, partition), Vec::new()));
            ops.push(create(PartitionState::path(&topic, partition), state.encode()));
        }
        client.multi(ops).await.unwrap();
    }
}

fn are_all_led_by(image: &MetadataImage, leader: BrokerId) -> bool {
    let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    image.topics.len() == usize::try_from(TOPICS).unwrap()
        && partitions.all(|partition| partition.leader == Some(leader))
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn ten_thousand_partitions_get_new_leaders_in_a_few_transactions() {
    let folder = ottla_testing::folder();
    let shutdown = Shutdown::new();
    let config = Config { listen: "127.0.0.1:0".to_owned(), ..Config::new(folder.path()) };
    let server = Server::start(config, shutdown.clone()).await.unwrap();
    let address = server.client_address.to_string();
    let (one, two) = (connect(&address).await, connect(&address).await);
    for path in PARENT_PATHS {
        one.ensure(path).await.unwrap();
    }
    for (client, id) in [(&one, BROKER), (&two, BrokerId(2))] {
        let (path, data) = (BrokerRegistration::path(id), BrokerRegistration::default().encode());
        client.create(&path, data, CreateMode::Ephemeral).await.unwrap();
    }
    write_topics(&one).await;
    let ((publisher, newest), (applied, _)) = (image_channel(), image_channel());
    let (publishers, callbacks) =
        (Publishers { newest: publisher, applied }, only(Arc::new(|_, _| ())));
    shutdown.spawn(follow(one.clone(), publishers, callbacks, shutdown.clone()));
    let needed = [("node.id", "1"), ("log.dirs", "unused")];
    let config = Arc::new(BrokerConfig::from_properties(needed).unwrap());
    let campaign = Campaign {
        client: one.clone(),
        newest: newest.clone(),
        config,
        metrics: Arc::default(),
        transfers: Default::default(),
    };
    shutdown.spawn(campaign.run(shutdown.clone()));
    let ready = |image: &MetadataImage| {
        image.controller == Some(BROKER) && are_all_led_by(image, BrokerId(2))
    };
    assert!(newest.wait_until(TIMEOUT, ready).await.is_some());
    let began = std::time::Instant::now();
    two.close().await;
    let gone = newest.wait_until(TIMEOUT, |image| image.brokers.len() == 1).await.unwrap();
    let done = newest.wait_until(TIMEOUT, |image| are_all_led_by(image, BROKER)).await.unwrap();
    println!("10,000 partitions: {} ms", began.elapsed().as_millis());
    // Each transaction takes one zxid.
    assert!(done.zxid.0 - gone.zxid.0 <= 12, "{} to {}", gone.zxid, done.zxid);
    assert!(shutdown.finish(TIMEOUT).await, "something does not stop");
}
