//! Brokers that start before their coordinator, and DescribeQuorum's answer about an ensemble.

use std::time::{Duration, Instant};

use ottla_broker::broker::Broker;
use ottla_common::net::{self, ConnectionLimits, LimitKeys, Listener};
use ottla_common::shutdown::Shutdown;
use ottla_coordinator::server::{Config, Server};
use ottla_metadata::config::BrokerConfig;
use ottla_protocol::messages::describe_quorum::response::PartitionData;
use ottla_protocol::messages::describe_quorum::{DescribeQuorumRequest, request};
use ottla_testing::free_address;
use ottla_tests::process::DevProcess;
use ottla_tests::raw::RawClient;

/// Enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

fn broker_config(dir: &std::path::Path, coordinator: &str) -> BrokerConfig {
    let properties = [
        ("node.id", "1"),
        ("log.dirs", dir.to_str().unwrap()),
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("coordinator.connect", coordinator),
        // Short, so that the broker tries more than once.
        ("coordinator.connection.timeout.ms", "100"),
        ("coordinator.session.timeout.ms", "500"),
    ];
    BrokerConfig::from_properties(properties).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_waits_for_its_coordinator() {
    let dir = ottla_testing::folder();
    let address = free_address();
    let config = broker_config(&dir.path().join("data"), &address);
    let starting = tokio::time::timeout(TIMEOUT, Broker::start(config, Shutdown::new()));
    let shutdown = Shutdown::new();
    let begin_late = async {
        // Accepts connections and never answers, like an ensemble without a majority.
        let bound = net::bind(&address).await.unwrap();
        let mut silent = Listener::new(bound, ConnectionLimits::NONE, LimitKeys::NONE);
        for _ in 0..2 {
            let tried = tokio::time::timeout(TIMEOUT, silent.accept()).await;
            drop(tried.expect("the broker does not try again"));
        }
        drop(silent);
        let dir = dir.path().join("coordinator");
        let config = Config { listen: address.clone(), ..Config::new(dir) };
        Server::start(config, shutdown.clone()).await.unwrap()
    };
    let (started, _coordinator) = tokio::join!(starting, begin_late);
    let broker = started.expect("the broker does not start").unwrap();
    assert!(!broker.addresses.is_empty());
    broker.stop().await;
    shutdown.finish(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_waits_for_its_coordinator_can_be_stopped() {
    let dir = ottla_testing::folder();
    let shutdown = Shutdown::new();
    let config = broker_config(dir.path(), &free_address());
    let starting = tokio::time::timeout(TIMEOUT, Broker::start(config, shutdown.clone()));
    let (ended, ()) = tokio::join!(starting, async { shutdown.stop() });
    let error = ended.expect("it does not stop").err().expect("it started").to_string();
    assert!(error.contains("stopped while waiting"), "{error}");
}

async fn quorum(client: &mut RawClient) -> PartitionData {
    let topic = request::TopicData {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![request::PartitionData::default()],
        ..Default::default()
    };
    let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    client.call(2, &request).await.unwrap().topics.remove(0).partitions.remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn describe_quorum_reports_the_offsets_of_all_voters_and_brokers() {
    let dir = ottla_testing::folder();
    let path = dir.path().to_owned();
    let start = move || DevProcess::start(&path, &["--coordinators", "3", "--brokers", "2"]);
    let dev = tokio::task::spawn_blocking(start).await.unwrap().unwrap();
    let mut client = RawClient::connect(dev.brokers[0].parse().unwrap()).await.unwrap();
    // A new leader does not know the offsets of all others yet.
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let quorum = quorum(&mut client).await;
        assert_eq!(quorum.current_voters.len(), 3);
        let mut all = quorum.current_voters.iter().chain(&quorum.observers);
        if quorum.observers.len() == 2 && all.all(|member| member.log_end_offset >= 0) {
            assert!(quorum.observers.iter().all(|it| !it.replica_directory_id.is_zero()));
            break;
        }
        assert!(Instant::now() < deadline, "{quorum:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
