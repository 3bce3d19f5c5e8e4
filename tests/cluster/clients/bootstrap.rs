//! The coordinator as a bootstrap server for Kafka clients, and brokers without a coordinator.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use ottla_broker::broker::Broker;
use ottla_client::admin::{Admin, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_client::producer::{Acks, Producer, ProducerOptions, ProducerRecord};
use ottla_common::cluster_tree::BrokerRegistration;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::protocol::{Acl, Op, Request, permission};
use ottla_common::shutdown::Shutdown;
use ottla_common::types::BrokerId;
use ottla_coordinator::server::{Config, Server};
use ottla_metadata::config::BrokerConfig;
use ottla_protocol::messages::api_versions::ApiVersionsRequest;
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use ottla_protocol::messages::metadata::MetadataRequest;
use ottla_tests::node::Node;
use ottla_tests::raw::RawClient;

const TIMEOUT: Duration = Duration::from_secs(20);

async fn produce(cluster: &Cluster, topic: &str) -> i64 {
    let options = ProducerOptions { acks: Acks::All, linger_ms: 0, ..ProducerOptions::default() };
    let producer = Producer::new(cluster.clone(), options).unwrap();
    let record = ProducerRecord {
        topic,
        partition: Some(0),
        value: Some(b"value"),
        ..ProducerRecord::default()
    };
    let delivery = producer.send(record).await.unwrap();
    producer.flush().await;
    let offset = delivery.await.unwrap().offset;
    producer.close(Duration::from_secs(1)).await;
    offset
}

#[tokio::test]
async fn clients_find_the_brokers_through_the_coordinator() {
    let node = Node::start(&[]).await.unwrap();
    let bootstrap = node.coordinator.to_string();
    let options = ClusterOptions { allow_auto_topic_creation: true, ..ClusterOptions::default() };
    let cluster = Cluster::connect(&[bootstrap.as_str()], options).await.unwrap();
    let topic = "found";
    Admin::new(cluster.clone()).create_topic(&NewTopic::new(topic, 1, 1)).await.unwrap();
    assert_eq!(produce(&cluster, topic).await, 0);
    assert_eq!(produce(&cluster, topic).await, 1);
    node.stop().await;
}

async fn coordinator(dir: &Path, listen: &str) -> (SocketAddr, Shutdown) {
    let shutdown = Shutdown::new();
    let config = Config { listen: listen.to_owned(), ..Config::new(dir.join("coordinator")) };
    let server = Server::start(config, shutdown.clone()).await.unwrap();
    (server.client_address, shutdown)
}

#[tokio::test]
async fn a_broker_keeps_serving_without_a_coordinator_and_reconnects_to_it() {
    let dir = ottla_testing::folder();
    let (address, stop) = coordinator(dir.path(), &ottla_testing::free_address()).await;
    // There is no coordinator at the first address.
    let list = format!("127.0.0.1:1,{address}");
    let logs = dir.path().join("data").display().to_string();
    let config = BrokerConfig::from_properties([
        ("node.id", "1"),
        ("log.dirs", logs.as_str()),
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("coordinator.connect", list.as_str()),
        ("coordinator.session.timeout.ms", "60000"),
    ]);
    let broker = Broker::start(config.unwrap(), Shutdown::new()).await.unwrap();
    let bootstrap = broker.addresses.values().next().unwrap().to_string();
    let options = ClusterOptions::default();
    let cluster = Cluster::connect(&[bootstrap.as_str()], options).await.unwrap();
    let admin = Admin::new(cluster.clone());
    admin.create_topic(&NewTopic::new("before", 1, 1)).await.unwrap();
    assert_eq!(produce(&cluster, "before").await, 0);

    assert!(stop.finish(TIMEOUT).await);
    assert_eq!(produce(&cluster, "before").await, 1, "the session has not expired yet");
    let (_, stop) = coordinator(dir.path(), &address.to_string()).await;
    admin.create_topic(&NewTopic::new("after", 1, 1)).await.unwrap();
    assert_eq!(produce(&cluster, "after").await, 0);
    assert_eq!(produce(&cluster, "before").await, 2);
    broker.stop().await;
    assert!(stop.finish(TIMEOUT).await);
}

#[tokio::test]
async fn a_call_that_fails_for_lack_of_brokers_says_so() {
    let dir = ottla_testing::folder();
    let (address, stop) = coordinator(dir.path(), "127.0.0.1:0").await;
    let options = ClusterOptions { api_timeout_ms: 500, ..ClusterOptions::default() };
    let admin = Admin::new(Cluster::connect(&[address.to_string()], options).await.unwrap());
    let created = admin.create_topic(&NewTopic::new("t", 1, 1)).await.unwrap_err();
    for error in [created, admin.list_groups().await.unwrap_err()] {
        assert!(error.to_string().contains("no broker is running"), "{error}");
    }
    assert!(stop.finish(TIMEOUT).await);
}

/// Some clients use the bootstrap server's list of APIs for all brokers. A coordinator without a
/// broker answers with its own.
#[tokio::test]
async fn the_coordinator_lists_each_api_of_the_brokers_in_versions_that_they_serve() {
    let node = Node::start(&[]).await.unwrap();
    let request = ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..ApiVersionsRequest::default()
    };
    let dir = ottla_testing::folder();
    let (alone, stop) = coordinator(dir.path(), "127.0.0.1:0").await;
    let mut coordinator = RawClient::connect(alone).await.unwrap();
    let listed = coordinator.call(3, &request).await.unwrap().api_keys;
    let served = node.client().await.unwrap().call(3, &request).await.unwrap().api_keys;
    assert_eq!(listed.len(), served.len());
    for (listed, served) in listed.iter().zip(&served) {
        assert_eq!((listed.api_key, listed.min_version), (served.api_key, served.min_version));
        assert!(listed.max_version <= served.max_version, "{listed:?}");
    }
    assert!(stop.finish(TIMEOUT).await);
    node.stop().await;
}

#[tokio::test]
async fn a_controller_without_the_clients_listener_is_not_named() {
    let first = Node::start(&[]).await.unwrap();
    let mut inside = first.client().await.unwrap();
    let request = MetadataRequest::default();
    let controller = inside.call(12, &request).await.unwrap().controller_id;
    assert!(controller >= 0);
    let dir = ottla_testing::folder();
    let config = BrokerConfig::from_properties([
        ("node.id", "9"),
        ("log.dirs", dir.path().to_str().unwrap()),
        ("coordinator.connect", &first.coordinator.to_string()),
        ("listeners", "PLAINTEXT://127.0.0.1:0,OUTSIDE://127.0.0.1:0"),
        ("listener.security.protocol.map", "OUTSIDE:PLAINTEXT"),
    ]);
    let second = Broker::start(config.unwrap(), Shutdown::new()).await.unwrap();
    for (listener, expected) in [("PLAINTEXT", controller), ("OUTSIDE", 9)] {
        let mut client = RawClient::connect(second.addresses[listener]).await.unwrap();
        assert_eq!(client.call(12, &request).await.unwrap().controller_id, expected);
        let described = client.call(1, &DescribeClusterRequest::default()).await.unwrap();
        assert_eq!(described.controller_id, expected);
    }
    second.stop().await;
    first.stop().await;
}

#[tokio::test]
async fn a_broker_names_itself_while_none_is_registered() {
    let node = Node::start(&[]).await.unwrap();
    let mut client = node.client().await.unwrap();
    let request = MetadataRequest::default();
    let before = client.call(12, &request).await.unwrap();
    let config = ClientConfig::new(vec![node.coordinator.to_string()], "test");
    let tree = Client::connect(config).await.unwrap();
    // Keeps the broker from registering again.
    let mut acl = Acl::open();
    acl[0].permissions &= !permission::CREATE;
    let path = BrokerRegistration::PARENT.to_owned();
    tree.request(Request::Write(Op::SetAcl { path, acl, version: None })).await.unwrap();
    tree.delete(&BrokerRegistration::path(BrokerId(1)), None).await.unwrap();
    let describe = DescribeClusterRequest::default();
    let gone = async { while !client.call(1, &describe).await.unwrap().brokers.is_empty() {} };
    tokio::time::timeout(TIMEOUT, gone).await.unwrap();
    assert_eq!(client.call(12, &request).await.unwrap().brokers, before.brokers);
    node.stop().await;
}
