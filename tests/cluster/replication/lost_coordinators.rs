//! Brokers keep serving after all coordinators are lost, and report it.

use std::net::SocketAddr;
use std::time::Duration;

use ottla_client::admin::{Admin, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions, Isolation, LATEST_TIMESTAMP};
use ottla_client::producer::{Acks, Producer, ProducerOptions, ProducerRecord};
use ottla_common::types::TopicPartition;
use ottla_protocol::metadata_age;
use ottla_tests::brokers::Brokers;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const TIMEOUT: Duration = Duration::from_secs(60);

const TOPIC: &str = "orders";

pub(crate) async fn get(address: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

async fn produce(cluster: &Cluster, acks: Acks) {
    let idempotent = acks == Acks::All;
    let options = ProducerOptions { acks, idempotent, linger_ms: 0, ..ProducerOptions::default() };
    let producer = Producer::new(cluster.clone(), options).unwrap();
    let record = ProducerRecord { topic: TOPIC, value: Some(b"v"), ..ProducerRecord::default() };
    // The first await queues the record; the second waits for its acknowledgement.
    producer.send(record).await.unwrap().await.unwrap();
    producer.close(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_without_coordinators_keep_serving_and_report_it() {
    let brokers = Brokers::start(3, &[("http.listen", "127.0.0.1:0")]).await.unwrap();
    let bootstrap = brokers.bootstrap();
    let servers: Vec<&str> = bootstrap.split(',').collect();
    let cluster = Cluster::connect(&servers, ClusterOptions::default()).await.unwrap();
    let admin = Admin::new(cluster.clone());
    admin.create_topic(&NewTopic::new(TOPIC, 1, 3)).await.unwrap();
    produce(&cluster, Acks::All).await;
    let described = admin.describe_cluster(false).await.unwrap();
    // DescribeCluster reports the age of the metadata only while no coordinator can be reached.
    assert_eq!(metadata_age::get(&described), None);

    brokers.stop_coordinator().await;
    for id in 1..=3 {
        let address = brokers.broker(id).http_address.unwrap();
        let is_reported = async {
            while !get(address, "/health").await.contains("cannot reach the coordinators") {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, is_reported).await.unwrap();
    }
    for acks in [Acks::All, Acks::Leader] {
        produce(&cluster, acks).await;
    }
    let wanted = [(TopicPartition::new(TOPIC, 0), LATEST_TIMESTAMP)];
    // A record that only the leader has acknowledged is committed a little later.
    let is_committed = async {
        loop {
            let mut ends = cluster.list_offsets(&wanted, Isolation::default()).await;
            if ends.remove(0).1.is_ok_and(|end| end.offset == Some(3)) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, is_committed).await.unwrap();
    for id in 1..=3 {
        let ready = get(brokers.broker(id).http_address.unwrap(), "/ready").await;
        assert!(ready.starts_with("HTTP/1.1 200 OK\r\n"), "{ready}");
    }
    let described = admin.describe_cluster(false).await.unwrap();
    assert!(metadata_age::get(&described).is_some());
}
