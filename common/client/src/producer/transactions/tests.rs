//! Scenarios of transactional producers with a broker that refuses requests, loses answers and
//! moves the coordinator. A `read_committed` consumer must see exactly the committed records.

use std::time::Duration;

use ottla_common::kafka_client::ClientOptions;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ApiKey;
use ottla_protocol::records::RecordLimits;

use super::*;
use crate::cluster::{ClusterOptions, Isolation};
use crate::consumer::{Consumer, ConsumerOptions, Position};
use crate::producer::{Delivery, ProducerRecord};
use ottla_fake_cluster::{CoordinatorFault, FakeCluster, Faults, TOPIC};

/// The levels of `transaction.version` with different protocols.
const LEVELS: [i16; 2] = [1, 2];
const PARTITIONS: i32 = 2;

async fn fake_of(level: i16) -> FakeCluster {
    println!("transaction.version={level}");
    let fake = FakeCluster::start(usize::try_from(PARTITIONS).unwrap(), 1).await;
    fake.set_transaction_version(level);
    fake
}

async fn cluster_of(fake: &FakeCluster, api_timeout_ms: u64) -> Cluster {
    let options = ClusterOptions {
        client: ClientOptions::default(),
        retry_backoff_ms: 1,
        retry_backoff_max_ms: 4,
        api_timeout_ms,
        ..ClusterOptions::default()
    };
    Cluster::connect(&[fake.address()], options).await.unwrap()
}

fn options() -> ProducerOptions {
    ProducerOptions { transactional_id: Some("id".to_owned()), ..ProducerOptions::default() }
}

async fn producer_of(fake: &FakeCluster) -> Producer {
    Producer::new(cluster_of(fake, 60_000).await, options()).unwrap()
}

fn record(partition: i32, value: &str) -> ProducerRecord<'_> {
    let value = Some(value.as_bytes());
    ProducerRecord { topic: TOPIC, partition: Some(partition), value, ..Default::default() }
}

/// Sends a record to each partition.
async fn send(producer: &Producer, value: &str) -> Vec<Delivery> {
    let mut deliveries = Vec::new();
    for partition in 0..PARTITIONS {
        deliveries.push(producer.send(record(partition, value)).await.unwrap());
    }
    deliveries
}

async fn commit(producer: &Producer, value: &str) {
    producer.begin_transaction().await.unwrap();
    send(producer, value).await;
    producer.commit_transaction().await.unwrap();
}

/// Checks which values a `read_committed` consumer reads from each partition.
async fn check_committed(fake: &FakeCluster, expected: &[&str]) {
    let isolation = Isolation::ReadCommitted;
    let options = ConsumerOptions { isolation, ..ConsumerOptions::default() };
    let cluster = cluster_of(fake, 60_000).await;
    for partition in 0..PARTITIONS {
        let end = fake.end_offset(usize::try_from(partition).unwrap());
        let mut consumer = Consumer::new(cluster.clone(), options.clone());
        let name = TopicPartition::new(TOPIC, partition);
        consumer.assign(name.clone(), Position::Offset(0));
        let mut values = Vec::new();
        while consumer.position(&name) < Some(end) {
            for fetched in consumer.poll(Duration::from_millis(20)).await.unwrap() {
                for record in fetched.records(RecordLimits::default()) {
                    let value = record.unwrap().value.unwrap();
                    values.push(String::from_utf8(value.to_vec()).unwrap());
                }
            }
        }
        assert_eq!(values, expected, "partition {partition}");
    }
}

#[tokio::test]
async fn only_committed_records_are_visible() {
    for level in LEVELS {
        let fake = fake_of(level).await;
        let producer = producer_of(&fake).await;
        commit(&producer, "a").await;
        for value in ["b", "c"] {
            producer.begin_transaction().await.unwrap();
            for delivery in send(&producer, value).await {
                delivery.await.unwrap();
            }
            producer.abort_transaction().await.unwrap();
        }
        commit(&producer, "d").await;
        commit(&producer, "e").await;
        check_committed(&fake, &["a", "d", "e"]).await;
        let requests = fake.coordinator_requests();
        let count = |api| requests.iter().filter(|key| **key == api).count();
        assert_eq!(count(ApiKey::EndTxn), 5);
        assert_eq!(count(ApiKey::AddPartitionsToTxn) > 0, level < 2);
        assert_eq!(count(ApiKey::FindCoordinator), 1);
    }
}

#[tokio::test]
async fn requests_with_lost_answers_are_repeated() {
    let apis = [ApiKey::InitProducerId, ApiKey::AddPartitionsToTxn, ApiKey::EndTxn];
    for level in LEVELS {
        let fake = fake_of(level).await;
        let producer = producer_of(&fake).await;
        for api in apis {
            fake.fail_coordinator(api, CoordinatorFault::LoseAnswer);
        }
        commit(&producer, "a").await;
        fake.clear_coordinator_faults();
        // The epoch that follows an abort is requested by the one that the producer has.
        producer.begin_transaction().await.unwrap();
        send(&producer, "b").await;
        producer.abort_transaction().await.unwrap();
        fake.fail_coordinator(ApiKey::InitProducerId, CoordinatorFault::LoseAnswer);
        commit(&producer, "c").await;
        check_committed(&fake, &["a", "c"]).await;
    }
}

#[tokio::test]
async fn lost_produce_requests_are_neither_lost_nor_duplicated() {
    for level in LEVELS {
        let fake = fake_of(level).await;
        let producer = producer_of(&fake).await;
        fake.set_faults(Faults {
            not_leader: 20,
            lost_before: 10,
            lost_after: 10,
            ..Faults::default()
        });
        let values: Vec<String> = (0..50).map(|number| number.to_string()).collect();
        for value in &values {
            commit(&producer, value).await;
        }
        fake.set_faults(Faults::default());
        let values: Vec<&str> = values.iter().map(String::as_str).collect();
        check_committed(&fake, &values).await;
    }
}

#[tokio::test]
async fn an_unfinished_previous_transaction_only_delays_the_next() {
    let apis = [ApiKey::InitProducerId, ApiKey::AddPartitionsToTxn, ApiKey::EndTxn];
    for level in LEVELS {
        let fake = fake_of(level).await;
        let producer = producer_of(&fake).await;
        let concurrent = ErrorCode::ConcurrentTransactions;
        for api in apis {
            fake.fail_coordinator(api, CoordinatorFault::Refuse(concurrent));
            fake.fail_coordinator(api, CoordinatorFault::Refuse(concurrent));
        }
        fake.fail_next_batches(&[concurrent, concurrent]);
        commit(&producer, "a").await;
        check_committed(&fake, &["a"]).await;
    }
}

#[tokio::test]
async fn a_coordinator_that_moves_is_looked_up_again() {
    for level in LEVELS {
        let fake = fake_of(level).await;
        let producer = producer_of(&fake).await;
        commit(&producer, "a").await;
        producer.begin_transaction().await.unwrap();
        fake.move_coordinator();
        send(&producer, "b").await;
        producer.flush().await;
        fake.move_coordinator();
        producer.commit_transaction().await.unwrap();
        check_committed(&fake, &["a", "b"]).await;
    }
}

#[tokio::test]
async fn a_second_producer_fences_the_first() {
    for level in LEVELS {
        let fake = fake_of(level).await;
        let first = producer_of(&fake).await;
        first.begin_transaction().await.unwrap();
        send(&first, "lost").await;
        first.flush().await;
        let second = producer_of(&fake).await;
        commit(&second, "a").await;
        let error = first.commit_transaction().await.unwrap_err();
        assert!(matches!(error, TransactionError::Fatal(_)), "{error}");
        let error = first.begin_transaction().await.unwrap_err();
        assert!(matches!(error, TransactionError::Fatal(_)), "{error}");
        assert!(first.send(record(0, "late")).await.is_err());
        commit(&second, "b").await;
        check_committed(&fake, &["a", "b"]).await;
    }
}

#[tokio::test]
async fn a_transaction_with_a_refused_record_must_be_aborted() {
    for level in LEVELS {
        let fake = fake_of(level).await;
        let producer = producer_of(&fake).await;
        producer.begin_transaction().await.unwrap();
        fake.fail_next_batches(&[ErrorCode::TopicAuthorizationFailed]);
        producer.send(record(0, "lost")).await.unwrap();
        let error = producer.commit_transaction().await.unwrap_err();
        let code = error.cause().and_then(ClientError::code);
        assert_eq!(code, Some(ErrorCode::TopicAuthorizationFailed), "{error}");
        assert!(matches!(error, TransactionError::Abortable(_)), "{error}");
        producer.abort_transaction().await.unwrap();
        commit(&producer, "a").await;
        check_committed(&fake, &["a"]).await;
    }
}

#[tokio::test]
async fn a_commit_without_an_answer_in_time_can_be_repeated() {
    for level in LEVELS {
        let fake = fake_of(level).await;
        let producer = Producer::new(cluster_of(&fake, 200).await, options()).unwrap();
        producer.begin_transaction().await.unwrap();
        send(&producer, "a").await;
        let unavailable = CoordinatorFault::Refuse(ErrorCode::CoordinatorNotAvailable);
        for _ in 0..10_000 {
            fake.fail_coordinator(ApiKey::EndTxn, unavailable);
        }
        let error = producer.commit_transaction().await.unwrap_err();
        assert!(matches!(error, TransactionError::Unfinished(_)), "{error}");
        fake.clear_coordinator_faults();
        assert!(producer.abort_transaction().await.is_err());
        producer.commit_transaction().await.unwrap();
        check_committed(&fake, &["a"]).await;
    }
}

#[tokio::test]
async fn an_abort_drops_records_that_were_not_sent() {
    for level in LEVELS {
        let fake = fake_of(level).await;
        let options = ProducerOptions { linger_ms: 1_000_000, ..options() };
        let producer = Producer::new(cluster_of(&fake, 60_000).await, options).unwrap();
        producer.begin_transaction().await.unwrap();
        let deliveries = send(&producer, "lingers").await;
        producer.abort_transaction().await.unwrap();
        for delivery in deliveries {
            assert_eq!(delivery.await.unwrap_err().code(), Some(ErrorCode::InvalidTxnState));
        }
        commit(&producer, "a").await;
        check_committed(&fake, &["a"]).await;
    }
}

#[tokio::test]
async fn offsets_are_committed_with_the_transaction() {
    for level in LEVELS {
        let fake = fake_of(level).await;
        let producer = producer_of(&fake).await;
        let group = ConsumerGroupMetadata::new("group");
        let offsets = |offset| BTreeMap::from([(TopicPartition::new(TOPIC, 0), offset)]);
        producer.begin_transaction().await.unwrap();
        producer.send_offsets(&group, &offsets(5)).await.unwrap();
        assert_eq!(fake.committed_offset(0), None);
        producer.commit_transaction().await.unwrap();
        assert_eq!(fake.committed_offset(0), Some(5));
        producer.begin_transaction().await.unwrap();
        producer.send_offsets(&group, &offsets(6)).await.unwrap();
        producer.abort_transaction().await.unwrap();
        assert_eq!(fake.committed_offset(0), Some(5));
        // The group has a new member meanwhile.
        producer.begin_transaction().await.unwrap();
        let replaced = CoordinatorFault::Refuse(ErrorCode::IllegalGeneration);
        fake.fail_coordinator(ApiKey::TxnOffsetCommit, replaced);
        let error = producer.send_offsets(&group, &offsets(7)).await.unwrap_err();
        assert!(matches!(error, TransactionError::Abortable(_)), "{error}");
        assert!(producer.commit_transaction().await.is_err());
        producer.abort_transaction().await.unwrap();
    }
}

#[tokio::test]
async fn the_protocol_changes_between_two_transactions() {
    let fake = fake_of(1).await;
    let producer = producer_of(&fake).await;
    for (level, value) in [(1, "a"), (2, "b"), (1, "c")] {
        fake.set_transaction_version(level);
        // Clients learn of it from the next coordinator.
        fake.move_coordinator();
        commit(&producer, value).await;
        commit(&producer, value).await;
    }
    check_committed(&fake, &["a", "a", "b", "b", "c", "c"]).await;
}

#[tokio::test]
async fn transactions_need_an_id_and_idempotence() {
    let fake = fake_of(2).await;
    let cluster = cluster_of(&fake, 60_000).await;
    let producer = Producer::new(cluster.clone(), ProducerOptions::default()).unwrap();
    let error = producer.begin_transaction().await.unwrap_err();
    assert!(matches!(error, TransactionError::InvalidState { .. }), "{error}");
    let options = ProducerOptions { idempotent: false, ..options() };
    assert!(Producer::new(cluster, options).is_err());
}
