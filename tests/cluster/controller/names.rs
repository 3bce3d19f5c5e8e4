//! Topics that are deleted and created again with the same name. Requests that were meant for the
//! old topic must not change the new one.
//!
//! An image is a broker's immutable view of the cluster's metadata, built from the coordinator's
//! tree of znodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::admin::configs::ConfigChange;
use ottla_broker::admin::{ClusterAdmin, TopicSpec};
use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::{BrokerRegistration, ConfigKind, ConfigOverrides, PARENT_PATHS};
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::protocol::CreateMode;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::BrokerId;
use ottla_coordinator::server::{Config, Server};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::dynamic_config::DynamicConfig;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::watcher::{ImageHandle, Publishers, TreeCallbacks, follow, image_channel};
use ottla_protocol::ErrorCode;
use ottla_storage::trusted_clock::TrustedClock;
use tempfile::TempDir;

/// The timeout for everything that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A coordinator member, two registered brokers and the image of the tree.
struct Fixture {
    client: Client,
    image: ImageHandle,
    admin: ClusterAdmin,
    shutdown: Shutdown,
    _folder: TempDir,
}

impl Fixture {
    async fn start() -> Self {
        let folder = ottla_testing::folder();
        let shutdown = Shutdown::new();
        let config = Config { listen: "127.0.0.1:0".to_owned(), ..Config::new(folder.path()) };
        let server = Server::start(config, shutdown.clone()).await.unwrap();
        let config = ClientConfig::new(vec![server.client_address.to_string()], "names test");
        let client = Client::connect(config).await.unwrap();
        for path in PARENT_PATHS {
            client.ensure(path).await.unwrap();
        }
        for id in [1, 2] {
            let path = BrokerRegistration::path(BrokerId(id));
            let data = BrokerRegistration::default().encode();
            client.create(&path, data, CreateMode::Ephemeral).await.unwrap();
        }
        let ((newest, _), (applied, image)) = (image_channel(), image_channel());
        let publishers = Publishers { newest, applied };
        let callbacks = TreeCallbacks {
            apply: Arc::new(|_, _| ()),
            repair: Arc::new(|_| unreachable!("the tree went back")),
        };
        shutdown.spawn(follow(client.clone(), publishers, callbacks, shutdown.clone()));
        let has_both = |image: &MetadataImage| image.brokers.len() == 2;
        assert!(image.wait_until(TIMEOUT, has_both).await.is_some());
        let admin = admin(&client, &image);
        Self { client, image, admin, shutdown, _folder: folder }
    }

    async fn create(&self, configs: &[(&str, &str)]) {
        let configs = configs.iter().map(|(key, value)| (key.to_string(), Some(value.to_string())));
        let spec = TopicSpec {
            name: "t".to_owned(),
            assignments: BTreeMap::from([(0, vec![BrokerId(1)])]),
            partitions: -1,
            replication_factor: -1,
            configs: configs.collect(),
        };
        self.admin.create_topic(spec, false).await.unwrap();
    }

    async fn stop(self) {
        assert!(self.shutdown.finish(TIMEOUT).await, "something does not stop");
    }
}

fn admin(client: &Client, image: &ImageHandle) -> ClusterAdmin {
    admin_with_clock(client, image, Arc::default())
}

fn admin_with_clock(
    client: &Client,
    image: &ImageHandle,
    clock: Arc<TrustedClock>,
) -> ClusterAdmin {
    let config = BrokerConfig::from_properties([("node.id", "1"), ("log.dirs", "unused")]).unwrap();
    let dynamic = DynamicConfig::new(Arc::new(config));
    ClusterAdmin::new(client.clone(), image.clone(), dynamic, clock, Default::default())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn requests_with_an_outdated_topic_id_change_nothing() {
    let fixture = Fixture::start().await;
    fixture.create(&[]).await;
    let outdated = fixture.image.load();
    let deleted = outdated.topic("t").unwrap();
    fixture.admin.remove_topic(deleted, false).await.unwrap();
    fixture.create(&[]).await;

    // `late` acts for a broker whose image still shows the deleted topic.
    let (publisher, image) = image_channel();
    publisher.publish(outdated.clone());
    let late = admin(&fixture.client, &image);
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let change = ConfigChange::Replace(vec![("retention.ms".to_owned(), Some("1".to_owned()))]);
    assert_eq!(late.alter_topic_config("t", &change, false).await.unwrap_err().code, unknown);
    assert_eq!(late.remove_topic(deleted, false).await.unwrap_err().code, unknown);
    assert!(late.create_partitions(deleted, 2, None, false).await.is_err());
    let moved = BTreeMap::from([(0, Some(vec![BrokerId(2)]))]);
    let moves = BTreeMap::from([(deleted.name.clone(), moved)]);
    // `reassign` retries a refused write with a newer image, so publish one that shows the deletion
    // while its first attempt is in progress.
    let mut newer = MetadataImage::clone(&outdated);
    newer.topics.clear();
    let (outcomes, ()) = tokio::join!(late.reassign(moves, false), async {
        publisher.publish(Arc::new(newer));
    });
    assert_eq!(outcomes["t"][&0].as_ref().unwrap_err().code, unknown);

    // This write is later than all attempts above.
    let path = ConfigOverrides::path(ConfigKind::Topics, "another");
    let (_, stat) = fixture.client.create(&path, Vec::new(), CreateMode::Persistent).await.unwrap();
    assert!(fixture.image.reached(stat.mzxid, TIMEOUT).await);
    let now = fixture.image.load();
    let topic = now.topic("t").unwrap();
    assert_ne!(topic.id, deleted.id);
    assert_eq!((topic.node_version, topic.partitions.len()), (0, 1));
    assert_eq!(topic.partitions[0].replicas, [BrokerId(1)]);
    assert!(now.topic_overrides("t").is_empty());
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_topic_does_not_inherit_the_configuration_of_a_deleted_one() {
    let fixture = Fixture::start().await;
    let old = BTreeMap::from([("retention.ms".to_owned(), "1".to_owned())]);
    let path = ConfigOverrides::path(ConfigKind::Topics, "t");
    for configs in [&[][..], &[("cleanup.policy", "compact")]] {
        // A config znode without a topic, as if left over from a deleted one.
        let left = ConfigOverrides::new(old.clone()).encode();
        fixture.client.create(&path, left, CreateMode::Persistent).await.unwrap();
        fixture.create(configs).await;
        let image = fixture.image.load();
        let overrides = image.topic_overrides("t");
        let held: Vec<_> = overrides.iter().map(|(key, value)| (&**key, &**value)).collect();
        assert_eq!(held, configs);
        fixture.admin.remove_topic(image.topic("t").unwrap(), false).await.unwrap();
    }
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_clocks_neither_shorten_the_time_in_the_trash_nor_reorder_deletions() {
    const DAY_MS: i64 = 24 * 3_600_000;
    let fixture = Fixture::start().await;
    let now_ms = wall_time_ms();
    let deleted_at_ms = async |coordinator_ms, brokers_ms| {
        fixture.create(&[]).await;
        let topic = fixture.image.load().topic("t").unwrap().clone();
        let clock = Arc::<TrustedClock>::default();
        clock.compare(&[coordinator_ms], &[brokers_ms; 2]);
        let admin = admin_with_clock(&fixture.client, &fixture.image, clock);
        admin.remove_topic(&topic, false).await.unwrap();
        fixture.image.load().trash[&topic.id].value.deleted_at_ms
    };
    let outvoted_ms = deleted_at_ms(now_ms - 2 * DAY_MS, now_ms - 2 * DAY_MS).await;
    assert!(outvoted_ms < now_ms - DAY_MS, "its own clock is known to be ahead");
    let disputed_ms = deleted_at_ms(now_ms, now_ms + 2 * DAY_MS).await;
    assert!(disputed_ms > now_ms + DAY_MS, "its own clock may be behind");
    assert!(deleted_at_ms(now_ms, now_ms).await > disputed_ms);
    fixture.stop().await;
}
