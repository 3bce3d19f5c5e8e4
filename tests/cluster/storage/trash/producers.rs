//! Transactions and idempotent producers whose topic is deleted, replaced or missing for a while.

use ottla_common::cluster_tree::{BrokerRegistration, TopicAssignment};
use ottla_common::coordination::protocol::{CreateMode, Op};
use ottla_protocol::messages::produce::ProduceRequest;
use ottla_protocol::messages::produce::request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::records::{BatchBuilder, BatchOptions};

use super::*;

const REPLACE: RestoreOptions = RestoreOptions { replace: true, allow_loss: false };

async fn initialized(admin: &Admin) -> Producer {
    let options = ProducerOptions {
        transactional_id: Some("x".into()),
        transaction_timeout_ms: 600_000,
        ..ProducerOptions::default()
    };
    let producer = Producer::new(admin.cluster().clone(), options).unwrap();
    producer.init_transactions().await.unwrap();
    producer
}

/// A producer with the offsets 10 and 11 in its open transaction.
async fn in_transaction(admin: &Admin) -> Producer {
    let producer = initialized(admin).await;
    producer.begin_transaction().await.unwrap();
    produce(&producer, 2).await;
    producer
}

fn has_aborted(brokers: &Brokers) -> bool {
    let folder = brokers.folder(1).join("0").join(format!("{TOPIC}-0"));
    let index = std::fs::metadata(folder.join("00000000000000000000.txnindex"));
    index.is_ok_and(|index| index.len() > 0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_continues_in_a_restored_topic_and_commits_whole() {
    let (brokers, admin) = cluster(1).await;
    let producer = in_transaction(&admin).await;
    delete(&admin).await;
    assert_eq!(restore(&admin, RestoreOptions::default()).await, Ok(vec![]));
    produce(&producer, 1).await;
    producer.commit_transaction().await.unwrap();
    until_all_have(&brokers, 0, 14).await;
    assert!(!has_aborted(&brokers));
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_reaches_a_topic_that_was_in_the_trash_after_a_restart_of_all_brokers() {
    let (mut brokers, admin) = cluster(2).await;
    let producer = in_transaction(&admin).await;
    delete(&admin).await;
    producer.commit_transaction().await.unwrap();
    // The transactional id is free although the marker is not written.
    initialized(&admin).await;
    for id in 1..=2 {
        brokers.stop_broker(id).await.unwrap();
    }
    for id in 1..=2 {
        brokers.start_broker(id).await.unwrap();
    }
    let admin = connect(&brokers).await;
    assert_eq!(restore(&admin, RestoreOptions::default()).await, Ok(vec![]));
    until_all_have(&brokers, 0, 13).await;
    assert!(!has_aborted(&brokers));
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outcome_reaches_a_topic_whose_name_another_had_meanwhile() {
    let (brokers, admin) = cluster(1).await;
    let producer = in_transaction(&admin).await;
    delete(&admin).await;
    admin.create_topic(&NewTopic::new(TOPIC, 1, 1)).await.unwrap();
    producer.commit_transaction().await.unwrap();
    let next = initialized(&admin).await;
    next.begin_transaction().await.unwrap();
    produce(&next, 1).await;
    next.abort_transaction().await.unwrap();
    until_all_have(&brokers, 0, 3).await;
    assert_eq!(restore(&admin, REPLACE).await, Ok(vec![]));
    until_all_have(&brokers, 0, 13).await;
    assert!(!has_aborted(&brokers));
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abort_reaches_a_topic_whose_znodes_were_missing() {
    let (brokers, admin) = cluster(1).await;
    let producer = in_transaction(&admin).await;
    let (tree, top) = (tree(&brokers).await, TopicAssignment::path(TOPIC));
    let mut nodes = Vec::new();
    for below in ["", "/partitions", "/partitions/0", "/partitions/0/state"] {
        let path = format!("{top}{below}");
        nodes.push((tree.get(&path).await.unwrap().unwrap().0, path));
    }
    let removal = Op::DeleteRecursive { path: top, version: None };
    tree.multi(vec![removal]).await.unwrap();
    let image = &brokers.broker(1).parts().image;
    until("the topic is missing", || image.load().topic(TOPIC).is_none()).await;
    producer.abort_transaction().await.unwrap();
    initialized(&admin).await;
    for (data, path) in nodes {
        tree.create(&path, data.to_vec(), CreateMode::Persistent).await.unwrap();
    }
    until_all_have(&brokers, 0, 13).await;
    assert!(has_aborted(&brokers));
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_aborted_if_an_older_broker_may_have_dropped_its_marker() {
    let (brokers, admin) = cluster(1).await;
    let _producer = in_transaction(&admin).await;
    let (tree, path) = (tree(&brokers).await, BrokerRegistration::path(BrokerId(1)));
    let own = BrokerRegistration::decode(&tree.get(&path).await.unwrap().unwrap().0).unwrap();
    let image = &brokers.broker(1).parts().image;
    let register = async |keeps_outcomes| {
        let registration = BrokerRegistration { keeps_outcomes, ..own.clone() };
        tree.set(&path, registration.encode(), None).await.unwrap();
        let is_known = || image.load().brokers_dropping_outcomes.is_empty() == keeps_outcomes;
        until("the broker knows its version", is_known).await;
    };
    register(false).await;
    delete(&admin).await;
    register(true).await;
    assert_eq!(restore(&admin, RestoreOptions::default()).await, Ok(vec![]));
    until_all_have(&brokers, 0, 13).await;
    assert!(has_aborted(&brokers));
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_aborted_in_an_incomplete_copy_which_may_lack_its_marker() {
    let (brokers, admin) = cluster(1).await;
    let _producer = in_transaction(&admin).await;
    delete(&admin).await;
    let image = &brokers.broker(1).parts().image;
    let (id, record) = image.load().trash.get_min().cloned().unwrap();
    let mut behind = (*record.value).clone();
    behind.partitions[0].lagging = vec![BrokerId(1)];
    tree(&brokers).await.set(&TrashedTopic::path(id), behind.encode(), None).await.unwrap();
    until("the broker has the record", || *image.load().trash[&id].value == behind).await;
    let lossy = RestoreOptions { allow_loss: true, ..RestoreOptions::default() };
    assert_eq!(restore(&admin, lossy).await, Ok(vec![0]));
    until_all_have(&brokers, 0, 13).await;
    assert!(has_aborted(&brokers));
    brokers.stop().await;
}

async fn until_led(brokers: &Brokers) {
    let parts = brokers.broker(1).parts();
    until("the broker leads", || {
        let id = parts.image.load().topic(TOPIC).map(|topic| topic.id);
        let held = parts.replicas.partition(TOPIC, 0);
        held.is_ok_and(|it| it.is_leader() && Some(it.topic_id()) == id)
    })
    .await;
}

/// Writes one record as an idempotent producer.
async fn write(brokers: &Brokers, base_sequence: i32) -> ErrorCode {
    until_led(brokers).await;
    let response = brokers.client(1).await.unwrap().call(9, &sequenced(base_sequence)).await;
    ErrorCode::from_code(response.unwrap().responses[0].partition_responses[0].error_code)
}

fn sequenced(base_sequence: i32) -> ProduceRequest {
    let options =
        BatchOptions { producer_id: 7_000, producer_epoch: 0, base_sequence, ..Default::default() };
    let mut batch = BatchBuilder::new(options);
    batch.append(ottla_common::clock::wall_time_ms(), None, Some(b"v"), &[]).unwrap();
    let records = Some(batch.build().unwrap().into());
    let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
    let topic = TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() };
    ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data: vec![topic], ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_may_skip_sequence_numbers_does_not_overtake_a_refused_one() {
    let (brokers, admin) = cluster(1).await;
    assert_eq!(write(&brokers, 0).await, ErrorCode::None);
    delete(&admin).await;
    admin.create_topic(&NewTopic::new(TOPIC, 1, 1)).await.unwrap();
    assert_eq!(write(&brokers, 1).await, ErrorCode::None);
    delete(&admin).await;
    let mut client = brokers.client(1).await.unwrap();
    let mut send = async |sequence| {
        let response = client.call(9, &sequenced(sequence)).await.unwrap();
        ErrorCode::from_code(response.responses[0].partition_responses[0].error_code)
    };
    assert_eq!(send(2).await, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(restore(&admin, RestoreOptions::default()).await, Ok(vec![]));
    until_led(&brokers).await;
    assert_eq!(send(3).await, ErrorCode::UnknownTopicOrPartition);
    assert_eq!((send(2).await, send(3).await), (ErrorCode::None, ErrorCode::None));
    until_all_have(&brokers, 0, 13).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idempotent_producer_skips_once_what_it_wrote_to_a_replaced_topic() {
    let (mut brokers, admin) = cluster(1).await;
    assert_eq!(write(&brokers, 0).await, ErrorCode::None);
    delete(&admin).await;
    admin.create_topic(&NewTopic::new(TOPIC, 1, 1)).await.unwrap();
    assert_eq!(write(&brokers, 1).await, ErrorCode::None);
    assert_eq!(restore(&admin, REPLACE).await, Ok(vec![]));
    brokers.stop_broker(1).await.unwrap();
    brokers.start_broker(1).await.unwrap();
    assert_eq!(write(&brokers, 2).await, ErrorCode::None);
    assert_eq!(write(&brokers, 4).await, ErrorCode::OutOfOrderSequenceNumber);
    for sequence in 3..9 {
        assert_eq!(write(&brokers, sequence).await, ErrorCode::None);
    }
    // This log never had that batch, so it must not pass for a duplicate.
    assert_eq!(write(&brokers, 1).await, ErrorCode::OutOfOrderSequenceNumber);
    until_all_have(&brokers, 0, 18).await;
    brokers.stop().await;
}
