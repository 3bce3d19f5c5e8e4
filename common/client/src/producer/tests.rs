//! Scenarios of a producer and a consumer with a broker that fails at random.

use std::collections::BTreeMap;

use ottla_common::kafka_client::ClientOptions;
use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::records::RecordLimits;

use super::*;
use crate::cluster::ClusterOptions;
use crate::consumer::{Consumer, ConsumerOptions, Position};
use ottla_fake_cluster::{FakeCluster, Faults, TOPIC};

const PARTITIONS: i32 = 3;

async fn cluster_of(fake: &FakeCluster) -> Cluster {
    let options = ClusterOptions {
        client: ClientOptions::default(),
        retry_backoff_ms: 1,
        retry_backoff_max_ms: 4,
        ..ClusterOptions::default()
    };
    Cluster::connect(&[fake.address()], options).await.unwrap()
}

fn record(partition: i32, value: &[u8]) -> ProducerRecord<'_> {
    let value = Some(value);
    ProducerRecord { topic: TOPIC, partition: Some(partition), value, ..Default::default() }
}

/// Sends consecutive numbers to all partitions in turn. Returns the partition, number and result of
/// each.
async fn send_numbers(
    producer: &Producer,
    count: i64,
) -> Vec<(i32, i64, Result<Delivered, ClientError>)> {
    let mut sent = Vec::new();
    for number in 0..count {
        let partition = i32::try_from(number % i64::from(PARTITIONS)).unwrap();
        let delivery = producer.send(record(partition, &number.to_be_bytes())).await.unwrap();
        sent.push((partition, number, delivery));
        if number % 50 == 0 {
            // Lets the sender run, so that there are many batches.
            tokio::task::yield_now().await;
        }
    }
    producer.flush().await;
    let mut results = Vec::new();
    for (partition, number, delivery) in sent {
        results.push((partition, number, delivery.await));
    }
    results
}

fn number(value: Option<&bytes::Bytes>) -> i64 {
    i64::from_be_bytes(value.unwrap()[..].try_into().unwrap())
}

/// Each acknowledged record is in the log exactly once, at its offset and in the order of sending;
/// refused records are not in it.
fn check_logs(fake: &FakeCluster, results: &[(i32, i64, Result<Delivered, ClientError>)]) {
    let mut expected: BTreeMap<i32, Vec<(i64, i64)>> = BTreeMap::new();
    for (partition, number, result) in results {
        match result {
            Ok(delivered) => {
                assert_eq!(delivered.partition, *partition);
                expected.entry(*partition).or_default().push((delivered.offset, *number));
            }
            Err(error) => assert_eq!(error.code(), Some(ErrorCode::MessageTooLarge), "{error}"),
        }
    }
    for partition in 0..PARTITIONS {
        let records = fake.records(usize::try_from(partition).unwrap());
        let found: Vec<_> = records.iter().map(|r| (r.offset, number(r.value.as_ref()))).collect();
        let expected = expected.remove(&partition).unwrap_or_default();
        let differs = (0..).find(|&at| found.get(at) != expected.get(at) || at >= found.len());
        let around = differs.unwrap_or(0).saturating_sub(3);
        assert!(
            found == expected,
            "partition {partition} has {:?}..., expected {:?}...",
            found.iter().skip(around).take(10).collect::<Vec<_>>(),
            expected.iter().skip(around).take(10).collect::<Vec<_>>(),
        );
    }
}

#[tokio::test]
async fn faults_neither_lose_nor_duplicate_nor_reorder_records() {
    for seed in ottla_testing::seeds(2, 5) {
        let fake = FakeCluster::start(3, seed).await;
        fake.set_faults(Faults {
            not_leader: 10,
            lost_before: 3,
            lost_after: 3,
            timed_out: 5,
            ..Faults::default()
        });
        let options =
            ProducerOptions { linger_ms: 0, batch_bytes: 200, ..ProducerOptions::default() };
        let producer = Producer::new(cluster_of(&fake).await, options).unwrap();
        let results = send_numbers(&producer, 1_000).await;
        assert!(results.iter().all(|(_, _, result)| result.is_ok()), "{results:?}");
        check_logs(&fake, &results);
    }
}

/// Batches of a few records that do not linger.
async fn producer_of_small_batches(fake: &FakeCluster) -> Producer {
    let options = ProducerOptions { linger_ms: 0, batch_bytes: 200, ..ProducerOptions::default() };
    Producer::new(cluster_of(fake).await, options).unwrap()
}

#[tokio::test]
async fn a_refused_first_batch_is_not_overtaken() {
    let fake = FakeCluster::start(3, 1).await;
    let producer = producer_of_small_batches(&fake).await;
    // A broker accepts any first sequence from an unknown producer, so the second batch must not be
    // in flight yet.
    fake.fail_next_batches(&[ErrorCode::NotEnoughReplicas]);
    let results = send_numbers(&producer, 100).await;
    assert!(results.iter().all(|(_, _, result)| result.is_ok()), "{results:?}");
    check_logs(&fake, &results);
}

#[tokio::test]
async fn a_batch_acknowledged_after_its_successors_is_not_duplicated() {
    let fake = FakeCluster::start(3, 1).await;
    let producer = producer_of_small_batches(&fake).await;
    let mut results = send_numbers(&producer, 3).await;
    // The batch is appended but not acknowledged, while the batches in flight after it are.
    fake.fail_next_batches(&[ErrorCode::RequestTimedOut]);
    results.extend(send_numbers(&producer, 99).await);
    assert!(results.iter().all(|(_, _, result)| result.is_ok()), "{results:?}");
    check_logs(&fake, &results);
}

#[tokio::test]
async fn batches_after_one_in_doubt_are_neither_duplicated_nor_lost() {
    // The first batch is given up and the second is retried; both are in the log.
    check_behind_given_up(&[ErrorCode::UnknownServerError, ErrorCode::RequestTimedOut]).await;
    // The first batch is given up after it was sent again under a new producer id. The batches
    // after it, which have the same size, were only sent under the old one.
    let refused = ErrorCode::NotEnoughReplicas;
    let errors = [ErrorCode::InvalidProducerEpoch, refused, refused, refused, refused];
    check_behind_given_up(&[&errors[..], &[ErrorCode::UnknownServerError]].concat()).await;
}

async fn check_behind_given_up(errors: &[ErrorCode]) {
    let fake = FakeCluster::start(1, 1).await;
    let producer = producer_of_small_batches(&fake).await;
    producer.send(record(0, &0i64.to_be_bytes())).await.unwrap().await.unwrap();
    fake.fail_next_batches(errors);
    let mut deliveries = Vec::new();
    for number in 1..100i64 {
        deliveries.push(producer.send(record(0, &number.to_be_bytes())).await.unwrap());
    }
    let results = futures_util::future::join_all(deliveries).await;
    let given_up = results.iter().take_while(|result| result.is_err()).count();
    assert!((1..50).contains(&given_up), "{results:?}");
    assert!(results.iter().skip(given_up).all(Result::is_ok), "{results:?}");
    let records = fake.records(0);
    let numbers: Vec<i64> = records.iter().map(|record| number(record.value.as_ref())).collect();
    assert_eq!(numbers, (0..100).collect::<Vec<_>>());
}

#[tokio::test]
async fn permanently_refused_batches_leave_no_gap_in_the_sequences() {
    for seed in ottla_testing::seeds(2, 5) {
        let fake = FakeCluster::start(3, seed).await;
        fake.set_faults(Faults {
            not_leader: 5,
            lost_before: 2,
            lost_after: 2,
            timed_out: 3,
            too_large: 5,
            ..Faults::default()
        });
        let options =
            ProducerOptions { linger_ms: 0, batch_bytes: 200, ..ProducerOptions::default() };
        let producer = Producer::new(cluster_of(&fake).await, options).unwrap();
        let results = send_numbers(&producer, 1_000).await;
        check_logs(&fake, &results);
    }
}

#[tokio::test]
async fn a_producer_unknown_to_the_broker_gets_a_new_id() {
    for seed in ottla_testing::seeds(2, 5) {
        let fake = FakeCluster::start(3, seed).await;
        fake.set_faults(Faults { forget: 3, ..Faults::default() });
        let options =
            ProducerOptions { linger_ms: 0, batch_bytes: 200, ..ProducerOptions::default() };
        let producer = Producer::new(cluster_of(&fake).await, options).unwrap();
        let results = send_numbers(&producer, 1_000).await;
        assert!(results.iter().all(|(_, _, result)| result.is_ok()), "{results:?}");
        check_logs(&fake, &results);
    }
}

#[tokio::test]
async fn consumers_read_every_record_once_despite_faults() {
    let fake = FakeCluster::start(3, 1).await;
    let cluster = cluster_of(&fake).await;
    let options = ProducerOptions { batch_bytes: 200, ..ProducerOptions::default() };
    let producer = Producer::new(cluster.clone(), options).unwrap();
    send_numbers(&producer, 1_000).await;
    fake.set_faults(Faults { not_leader: 10, lost_before: 5, ..Faults::default() });
    // So small that fetching must pause until the consumer has read.
    let options = ConsumerOptions { prefetch_bytes: 500, ..ConsumerOptions::default() };
    let mut consumer = Consumer::new(cluster, options);
    for partition in 0..PARTITIONS {
        consumer.assign(TopicPartition::new(TOPIC, partition), Position::Earliest);
    }
    let mut next: BTreeMap<i32, i64> = BTreeMap::new();
    let mut read = 0;
    while read < 1_000 {
        for fetched in consumer.poll(Duration::from_secs(10)).await.unwrap() {
            let partition = fetched.partition.partition;
            for record in fetched.records(RecordLimits::default()) {
                let record = record.unwrap();
                let next = next.entry(partition).or_default();
                assert_eq!(record.offset, *next);
                assert_eq!(number(record.value.as_ref()), *next * 3 + i64::from(partition));
                *next += 1;
                read += 1;
            }
        }
    }
}

#[tokio::test]
async fn memory_is_bounded_and_given_back() {
    let fake = FakeCluster::start(1, 1).await;
    let options = ProducerOptions {
        buffer_bytes: 64 << 10,
        request_bytes_max: 32 << 10,
        linger_ms: 1_000_000,
        ..ProducerOptions::default()
    };
    let producer = Producer::new(cluster_of(&fake).await, options).unwrap();
    // Fetches the metadata first, so that only memory can block.
    producer.send(record(0, b"first")).await.unwrap();
    producer.flush().await;
    let value = vec![0; 10_000];
    let mut taken = 0;
    while producer.try_send(record(0, &value)).unwrap().is_some() {
        taken += 1;
    }
    assert_eq!(taken, 6);
    // Callers waiting for memory make batches go out without lingering.
    let mut deliveries = Vec::new();
    for _ in 0..50 {
        deliveries.push(producer.send(record(0, &value)).await.unwrap());
    }
    producer.flush().await;
    for delivery in deliveries {
        delivery.await.unwrap();
    }
    assert_eq!(fake.records(0).len(), 57);
}

#[tokio::test]
async fn undeliverable_records_fail_after_the_delivery_timeout() {
    let fake = FakeCluster::start(1, 1).await;
    let options = ProducerOptions { delivery_timeout_ms: 1_500, ..ProducerOptions::default() };
    let producer = Producer::new(cluster_of(&fake).await, options).unwrap();
    producer.send(record(0, b"arrives")).await.unwrap().await.unwrap();
    fake.set_faults(Faults { not_leader: 100, ..Faults::default() });
    let error = producer.send(record(0, b"does not")).await.unwrap().await.unwrap_err();
    assert!(matches!(error, ClientError::DeliveryTimedOut { .. }), "{error}");
    assert!(error.to_string().contains("NOT_LEADER_OR_FOLLOWER"), "{error}");
    fake.set_faults(Faults::default());
    let delivered = producer.send(record(0, b"arrives too")).await.unwrap().await.unwrap();
    assert_eq!(delivered.offset, 1);
}

#[tokio::test]
async fn closing_fails_undelivered_records() {
    let fake = FakeCluster::start(1, 1).await;
    let options = ProducerOptions { linger_ms: 1_000_000, ..ProducerOptions::default() };
    let producer = Producer::new(cluster_of(&fake).await, options.clone()).unwrap();
    let delivery = producer.send(record(0, b"lingers")).await.unwrap();
    drop(producer);
    assert_eq!(delivery.await, Err(ClientError::Closed));

    let producer = Producer::new(cluster_of(&fake).await, options).unwrap();
    let delivery = producer.send(record(0, b"flushed")).await.unwrap();
    producer.close(Duration::from_secs(10)).await;
    assert_eq!(delivery.await.unwrap().offset, 0);
    assert_eq!(producer.send(record(0, b"late")).await.unwrap_err(), ClientError::Closed);
}

#[tokio::test]
async fn idempotence_requires_acks_all() {
    let fake = FakeCluster::start(1, 1).await;
    let error = Producer::new(
        cluster_of(&fake).await,
        ProducerOptions { acks: Acks::Leader, ..ProducerOptions::default() },
    );
    assert!(error.is_err());
    let options =
        ProducerOptions { acks: Acks::Leader, idempotent: false, ..ProducerOptions::default() };
    let producer = Producer::new(cluster_of(&fake).await, options).unwrap();
    assert_eq!(producer.send(record(0, b"one")).await.unwrap().await.unwrap().offset, 0);
}

#[tokio::test]
async fn flushed_records_arrive_without_acks_after_the_producer_was_dropped() {
    let fake = FakeCluster::start(1, 1).await;
    let options = ProducerOptions {
        acks: Acks::None,
        idempotent: false,
        linger_ms: 0,
        ..ProducerOptions::default()
    };
    let producer = Producer::new(cluster_of(&fake).await, options).unwrap();
    producer.send(record(0, b"connects")).await.unwrap().await.unwrap();
    // More than the socket buffers hold while the broker does not read.
    let stalled = fake.stall().await;
    let value = vec![7; 100_000];
    for _ in 0..300 {
        producer.send(record(0, &value)).await.unwrap();
    }
    let resume = async {
        for _ in 0..1_000 {
            tokio::task::yield_now().await;
        }
        drop(stalled);
    };
    tokio::join!(producer.flush(), resume);
    // The connection closes with its last user.
    drop(producer);
    let arrived = tokio::time::timeout(Duration::from_secs(20), fake.wait_for_records(0, 301));
    assert_eq!(arrived.await.expect("records were lost").len(), 301);
}
