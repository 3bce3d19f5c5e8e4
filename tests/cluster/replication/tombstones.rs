//! A tombstone waits for a replica that is away, and is removed once all replicas have used it.

use std::time::Duration;

use ottla_client::admin::{Admin, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_client::producer::{Acks, Producer, ProducerOptions, ProducerRecord};
use ottla_storage::offsets::LogOffsets;
use ottla_tests::brokers::Brokers;

const TIMEOUT: Duration = Duration::from_secs(60);
const TOPIC: &str = "settings";
const KEY: &[u8] = b"the key that is deleted";

const EAGER_COMPACTION: [(&str, &str); 5] = [
    ("log.cleanup.policy", "compact"),
    ("log.roll.ms", "1"),
    ("log.cleaner.backoff.ms", "10"),
    ("log.cleaner.delete.retention.ms", "0"),
    ("log.cleaner.min.cleanable.ratio", "0"),
];

async fn producer_for_new_topic(brokers: &Brokers) -> Producer {
    let bootstrap = brokers.bootstrap();
    let servers: Vec<&str> = bootstrap.split(',').collect();
    let connect = async || Cluster::connect(&servers, ClusterOptions::default()).await.unwrap();
    Admin::new(connect().await).create_topic(&NewTopic::new(TOPIC, 1, 2)).await.unwrap();
    let options = ProducerOptions { acks: Acks::All, ..ProducerOptions::default() };
    Producer::new(connect().await, options).unwrap()
}

async fn write(producer: &Producer, key: &[u8], value: Option<&[u8]>) {
    let (partition, key) = (Some(0), Some(key));
    let record = ProducerRecord { topic: TOPIC, partition, key, value, ..Default::default() };
    producer.send(record).await.unwrap().await.unwrap();
}

/// Gives the cleaners work until the condition holds.
async fn write_until(producer: &Producer, what: &str, condition: impl Fn() -> bool) {
    let met = async {
        while !condition() {
            write(producer, b"filler", Some(b"filler")).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(tokio::time::timeout(TIMEOUT, met).await.is_ok(), "timed out waiting until {what}");
}

fn offsets(brokers: &Brokers, id: i32) -> LogOffsets {
    let partition = brokers.broker(id).parts().replicas.partition(TOPIC, 0);
    partition.map(|partition| partition.log().figures().offsets).unwrap_or_default()
}

/// Whether a segment of the broker has a value or a tombstone of the key. `None` while the cleaner
/// swaps the first segment, which has all old records.
fn has_key(brokers: &Brokers, id: i32) -> Option<bool> {
    let folder = brokers.folder(id).join("0").join(format!("{TOPIC}-0"));
    let bytes = std::fs::read(folder.join("00000000000000000000.log")).ok()?;
    Some(bytes.windows(KEY.len()).any(|window| window == KEY))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_deleted_while_a_replica_is_away_is_deleted_there_too() {
    let mut brokers = Brokers::start(2, &EAGER_COMPACTION).await.unwrap();
    let producer = producer_for_new_topic(&brokers).await;
    write(&producer, KEY, Some(b"value")).await;
    write_until(&producer, "2 has the value", || offsets(&brokers, 2).cleaned > 0).await;

    brokers.stop_broker(2).await.unwrap();
    write(&producer, KEY, None).await;
    for _ in 0..3 {
        let end = offsets(&brokers, 1).end;
        write_until(&producer, "1 is compacted", || offsets(&brokers, 1).cleaned > end).await;
    }
    write_until(&producer, "the tombstone is seen", || has_key(&brokers, 1) == Some(true)).await;

    brokers.start_broker(2).await.unwrap();
    let is_gone = || [1, 2].iter().all(|id| has_key(&brokers, *id) == Some(false));
    write_until(&producer, "the value and the tombstone are gone everywhere", is_gone).await;
    producer.close(TIMEOUT).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_key_leaves_every_replica_without_further_writes() {
    let lag = [("log.cleaner.max.compaction.lag.ms", "100"), ("replica.lag.time.max.ms", "3000")];
    let brokers = Brokers::start(2, &[&EAGER_COMPACTION[..], &lag].concat()).await.unwrap();
    let producer = producer_for_new_topic(&brokers).await;
    write(&producer, b"another", Some(b"value")).await;
    write(&producer, KEY, Some(b"value")).await;
    write(&producer, KEY, None).await;
    let is_gone = |id| offsets(&brokers, id).cleaned == 3 && has_key(&brokers, id) == Some(false);
    let gone = async {
        while !(is_gone(1) && is_gone(2)) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, gone).await.unwrap();
    producer.close(TIMEOUT).await;
    brokers.stop().await;
}
