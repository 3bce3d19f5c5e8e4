//! Records that no replica has: the health check fails until an operator has dealt with them.

use std::path::PathBuf;

use ottla_client::admin::Admin;
use ottla_client::cluster::Isolation;
use ottla_client::consumer::{Consumer, ConsumerOptions, Position};
use ottla_client::producer::{Producer, ProducerOptions};
use ottla_common::cluster_tree::TransactionOutcome;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_operations::lost_records::{self, Decision};
use ottla_protocol::record_batch::batches;
use ottla_tests::brokers::Brokers;
use ottla_tests::polling::Polling;

use super::log_dirs::{TIMEOUT, TOPIC, connect, send, values, values_of};
use super::unusable::{topic_on, until_problems};

async fn start(replicas: &[i32]) -> (Brokers, Admin) {
    let brokers =
        Brokers::start(3, &[("transaction.state.log.num.partitions", "1")]).await.unwrap();
    let admin = Admin::new(connect(&brokers.bootstrap()).await);
    admin.create_topic(&topic_on(TOPIC, replicas)).await.unwrap();
    (brokers, admin)
}

fn file(brokers: &Brokers, id: i32, extension: &str) -> PathBuf {
    brokers.folder(id).join(format!("0/{TOPIC}-0/{:020}.{extension}", 0))
}

fn damage(brokers: &Brokers, id: i32, offset: usize) {
    let mut bytes = std::fs::read(file(brokers, id, "log")).unwrap();
    let earlier = batches(bytes.clone().into()).flatten().take(offset);
    bytes[earlier.map(|batch| batch.bytes.len()).sum::<usize>() + 34] ^= 1;
    std::fs::write(file(brokers, id, "log"), bytes).unwrap();
}

async fn reconnect(brokers: &Brokers) -> Admin {
    Admin::new(connect(&brokers.bootstrap()).await)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loss_outlasts_its_replica_and_stays_acknowledged() {
    let (mut brokers, admin) = start(&[1]).await;
    let producer = Producer::new(admin.cluster().clone(), ProducerOptions::default()).unwrap();
    for number in 0..5 {
        send(&producer, number, 100).await.await.unwrap();
    }
    assert!(lost_records::list(admin.cluster()).await.unwrap().is_empty());
    brokers.stop_broker(1).await.unwrap();
    damage(&brokers, 1, 2);
    brokers.start_broker(1).await.unwrap();
    let admin = reconnect(&brokers).await;
    until_problems(&admin, &["records_lost"]).await;
    let is_listed = async || !lost_records::list(admin.cluster()).await.unwrap().is_empty();
    Polling::every_ms(20, TIMEOUT).until_true("the coordinators have the loss", is_listed).await;
    let plan = [(TopicPartition::new(TOPIC, 0), Some(vec![BrokerId(2)]))].into();
    admin.alter_partition_reassignments(&plan).await.unwrap().remove(0).1.unwrap();
    let has_left = async || !file(&brokers, 1, "log").exists();
    Polling::every_ms(20, TIMEOUT).until_true("the replica has moved", has_left).await;
    until_problems(&admin, &["records_lost"]).await;
    let listed = lost_records::list(admin.cluster()).await.unwrap();
    let ranges = listed[0].losses.records.iter().map(|it| (it.first_offset, it.next_offset));
    assert_eq!(ranges.collect::<Vec<_>>(), [(2, Some(3))]);
    lost_records::acknowledge(admin.cluster(), &listed).await.unwrap();
    brokers.stop_broker(2).await.unwrap();
    brokers.start_broker(2).await.unwrap();
    let admin = reconnect(&brokers).await;
    assert_eq!(values(admin.cluster(), 4).await, [0, 1, 3, 4]);
    until_problems(&admin, &[]).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_replicas_follow_the_decision_about_a_marker_that_all_have_lost() {
    let (mut brokers, admin) = start(&[1, 2]).await;
    let options = ProducerOptions { transactional_id: Some("x".into()), ..Default::default() };
    let producer = Producer::new(admin.cluster().clone(), options).unwrap();
    producer.init_transactions().await.unwrap();
    for number in 0..3 {
        producer.begin_transaction().await.unwrap();
        send(&producer, number, 100).await.await.unwrap();
        match number {
            1 => producer.abort_transaction().await.unwrap(),
            _ => producer.commit_transaction().await.unwrap(),
        }
    }
    let end = |id| {
        brokers.broker(id).parts().replicas.partition(TOPIC, 0).unwrap().log().log_end_offset()
    };
    let has_ended = async || [end(1), end(2)] == [6, 6];
    Polling::every_ms(20, TIMEOUT).until_true("the markers are written", has_ended).await;
    for id in [1, 2] {
        brokers.stop_broker(id).await.unwrap();
        damage(&brokers, id, 3);
        std::fs::remove_file(file(&brokers, id, "txnindex")).unwrap();
    }
    for id in [1, 2] {
        brokers.start_broker(id).await.unwrap();
    }
    let admin = reconnect(&brokers).await;
    until_problems(&admin, &["transaction_undecided", "records_lost"]).await;
    let mut waiting = Vec::new();
    let is_listed = async || {
        let listed = lost_records::list(admin.cluster()).await.unwrap();
        // A follower may list the transaction first. Once the marker is back, no loss is added.
        let listed = listed.into_iter().filter(|it| !it.losses.records.is_empty());
        waiting = listed.flat_map(|it| it.losses.transactions).collect();
        !waiting.is_empty()
    };
    Polling::every_ms(20, TIMEOUT).until_true("the transaction is listed", is_listed).await;
    let decision = Decision {
        topic: TOPIC.to_owned(),
        partition: 0,
        producer_id: waiting[0].producer_id,
        gap_offset: 3,
        outcome: TransactionOutcome::Aborted,
    };
    lost_records::decide(admin.cluster(), decision).await.unwrap();
    until_problems(&admin, &["records_lost"]).await;
    let options =
        ConsumerOptions { isolation: Isolation::ReadCommitted, ..ConsumerOptions::default() };
    let mut consumer = Consumer::new(admin.cluster().clone(), options);
    consumer.assign(TopicPartition::new(TOPIC, 0), Position::Earliest);
    assert_eq!(values_of(consumer, 2).await, [0, 2]);
    let content = |id| std::fs::read(file(&brokers, id, "log")).unwrap();
    assert_eq!(content(1), content(2));
    brokers.stop().await;
}
