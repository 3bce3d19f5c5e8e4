//! A replica copies a backlog while producers wait for it in other partitions.

use std::time::Duration;

use ottla_client::admin::{Admin, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_client::producer::{Acks, Producer, ProducerOptions, ProducerRecord};
use ottla_tests::brokers::Brokers;

const TIMEOUT: Duration = Duration::from_secs(60);
const TOPIC: &str = "events";
const PARTITIONS: i32 = 6;

/// A backlog takes many fetches, a small record is not worth one, and a large one fits only first.
const SMALL_FETCHES: [(&str, &str); 4] = [
    ("min.insync.replicas", "1"),
    ("replica.fetch.max.bytes", "8192"),
    ("replica.fetch.min.bytes", "2048"),
    ("replica.fetch.wait.max.ms", "20"),
];

async fn write(producer: &Producer, partition: i32, size: usize) {
    let (partition, value) = (Some(partition), vec![7; size]);
    let record =
        ProducerRecord { topic: TOPIC, partition, value: Some(&value), ..Default::default() };
    producer.send(record).await.unwrap().await.unwrap();
}

fn is_in_sync(brokers: &Brokers) -> bool {
    let image = brokers.broker(1).parts().image.load();
    image.topic(TOPIC).is_some_and(|topic| topic.partitions.iter().all(|it| it.isr.len() == 2))
}

fn segment(brokers: &Brokers, id: i32, partition: i32) -> Vec<u8> {
    let path = format!("0/{TOPIC}-{partition}/00000000000000000000.log");
    std::fs::read(brokers.folder(id).join(path)).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_is_copied_between_new_records_of_all_sizes() {
    let mut brokers = Brokers::start(2, &SMALL_FETCHES).await.unwrap();
    let bootstrap = brokers.bootstrap();
    let servers: Vec<&str> = bootstrap.split(',').collect();
    let connect = async || Cluster::connect(&servers, ClusterOptions::default()).await.unwrap();
    Admin::new(connect().await).create_topic(&NewTopic::new(TOPIC, PARTITIONS, 2)).await.unwrap();
    let options = ProducerOptions { acks: Acks::All, linger_ms: 0, ..ProducerOptions::default() };
    let producer = Producer::new(connect().await, options).unwrap();
    for partition in 0..PARTITIONS {
        write(&producer, partition, 10).await;
    }

    brokers.stop_broker(2).await.unwrap();
    for number in 0..200 {
        write(&producer, number % 2, if number % 25 == 0 { 20_000 } else { 5000 }).await;
    }
    brokers.start_broker(2).await.unwrap();
    let caught_up = async {
        while !is_in_sync(&brokers) {
            let small = |partition| write(&producer, partition, 10);
            let large = |partition| write(&producer, partition, 20_000);
            tokio::join!(small(2), small(3), large(4), large(5));
        }
    };
    assert!(tokio::time::timeout(TIMEOUT, caught_up).await.is_ok(), "broker 2 is not in sync");

    for partition in 0..PARTITIONS {
        write(&producer, partition, 10).await;
        assert!(segment(&brokers, 1, partition) == segment(&brokers, 2, partition), "{partition}");
    }
    producer.close(TIMEOUT).await;
    brokers.stop().await;
}
