//! Produce: acks, order, idempotence and errors.

use bytes::Bytes;
use ottla_common::types::Uuid;
use ottla_protocol::ErrorCode;
use ottla_protocol::compression::Compression;
use ottla_protocol::messages::init_producer_id::InitProducerIdRequest;
use ottla_protocol::messages::produce::ProduceRequest;
use ottla_protocol::records::BatchOptions;
use ottla_tests::brokers::Brokers;
use ottla_tests::node::Node;

use crate::helpers::{
    all_topics, batch, create, fetch, only_partition, produce, put, sequenced, values,
};

#[tokio::test(flavor = "multi_thread")]
async fn records_are_appended_in_order_in_every_version() {
    let node = Node::start(&[]).await.unwrap();
    let mut client = node.client().await.unwrap();
    create(&mut client, "t", 1).await;
    let mut expected = 0;
    for version in 3..=12 {
        for acks in [1, -1] {
            let records = batch(&["a", "b"], BatchOptions::default());
            let request = produce(acks, vec![("t", 0, records)]);
            let response = client.call(version, &request).await.unwrap();
            let partition = only_partition(&response);
            assert_eq!((partition.error_code, partition.base_offset), (0, expected));
            expected += 2;
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn produce_uses_topic_ids_from_version_13() {
    let node = Node::start(&[]).await.unwrap();
    let mut client = node.client().await.unwrap();
    create(&mut client, "t", 1).await;
    let metadata = client.call(12, &all_topics()).await.unwrap();
    let id = metadata.topics[0].topic_id;
    for (topic_id, error) in [(id, ErrorCode::None), (Uuid([9; 16]), ErrorCode::UnknownTopicId)] {
        let mut request = produce(-1, vec![("", 0, batch(&["a"], BatchOptions::default()))]);
        request.topic_data[0].topic_id = topic_id;
        let response = client.call(13, &request).await.unwrap();
        assert_eq!(response.responses[0].topic_id, topic_id);
        assert_eq!(ErrorCode::from_code(only_partition(&response).error_code), error);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_requests_are_appended_and_answered_in_order() {
    let node = Node::start(&[]).await.unwrap();
    let mut client = node.client().await.unwrap();
    create(&mut client, "t", 1).await;
    let mut sent = Vec::new();
    for number in 0..50 {
        let value = number.to_string();
        // With acks=1 a request is answered without waiting for the disk.
        let acks = if number % 3 == 0 { 1 } else { -1 };
        let request = produce(acks, vec![("t", 0, batch(&[&value], BatchOptions::default()))]);
        sent.push(client.send(9, &request).await.unwrap());
    }
    for (offset, correlation_id) in (0..).zip(sent) {
        let response = client.receive::<ProduceRequest>(9, correlation_id).await.unwrap();
        assert_eq!(only_partition(&response).base_offset, offset);
    }
    let response = client.call(12, &fetch(&[("t", 0, 0)])).await.unwrap();
    let expected: Vec<_> = (0..50).map(|number| number.to_string()).collect();
    assert_eq!(values(&response.responses[0].partitions[0]), expected);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acks_0_gets_no_response_and_an_error_closes_the_connection() {
    let node = Node::start(&[]).await.unwrap();
    let mut client = node.client().await.unwrap();
    create(&mut client, "t", 1).await;
    let records = batch(&["a"], BatchOptions::default());
    client.send(9, &produce(0, vec![("t", 0, records.clone())])).await.unwrap();
    // The next response belongs to the next request.
    assert_eq!(put(&mut client, "t", &["b"]).await, 1);
    client.send(9, &produce(0, vec![("nowhere", 0, records)])).await.unwrap();
    assert_eq!(client.receive_bytes().await.unwrap(), None);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idempotent_producer_appends_each_batch_once() {
    let node = Node::start(&[]).await.unwrap();
    let mut client = node.client().await.unwrap();
    create(&mut client, "t", 1).await;
    let request =
        InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
    let first = client.call(4, &request).await.unwrap();
    let second = client.call(4, &request).await.unwrap();
    assert_eq!((first.error_code, first.producer_epoch), (0, 0));
    assert_ne!(first.producer_id, second.producer_id);

    let id = first.producer_id;
    for (values, sequence, error, offset) in [
        (vec!["a", "b"], 0, ErrorCode::None, 0),
        (vec!["c"], 2, ErrorCode::None, 2),
        // A retry returns the offset of the first attempt.
        (vec!["a", "b"], 0, ErrorCode::None, 0),
        (vec!["c"], 2, ErrorCode::None, 2),
        // A gap in the sequence is refused.
        (vec!["e"], 4, ErrorCode::OutOfOrderSequenceNumber, -1),
        (vec!["d"], 3, ErrorCode::None, 3),
    ] {
        let request = produce(-1, vec![("t", 0, sequenced(&values, id, sequence))]);
        let response = client.call(9, &request).await.unwrap();
        let partition = only_partition(&response);
        assert_eq!(ErrorCode::from_code(partition.error_code), error, "{values:?}");
        assert_eq!(partition.base_offset, offset, "{values:?}");
    }
    let response = client.call(12, &fetch(&[("t", 0, 0)])).await.unwrap();
    assert_eq!(values(&response.responses[0].partitions[0]), ["a", "b", "c", "d"]);
    node.stop().await;
}

/// franz-go does so after it has purged a topic.
#[tokio::test(flavor = "multi_thread")]
async fn a_sequence_that_starts_again_is_not_acknowledged() {
    let node = Node::start(&[]).await.unwrap();
    let mut client = node.client().await.unwrap();
    create(&mut client, "t", 1).await;
    let mut send = async |value: &str, sequence| {
        let request = produce(-1, vec![("t", 0, sequenced(&[value], 7, sequence))]);
        ErrorCode::from_code(only_partition(&client.call(9, &request).await.unwrap()).error_code)
    };
    for sequence in 0..6 {
        assert_eq!(send("old", sequence).await, ErrorCode::None);
    }
    assert_eq!(send("new", 0).await, ErrorCode::OutOfOrderSequenceNumber);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_producers_batch_does_not_overtake_a_refused_one() {
    let node = Node::start(&[("auto.create.topics.enable", "false")]).await.unwrap();
    let (mut client, mut admin) = (node.client().await.unwrap(), node.client().await.unwrap());
    let mut send = async |value: &str, producer_id, sequence| {
        let request = produce(-1, vec![("t", 0, sequenced(&[value], producer_id, sequence))]);
        ErrorCode::from_code(only_partition(&client.call(9, &request).await.unwrap()).error_code)
    };
    // The topic appears between the batches that a client has in flight.
    assert_eq!(send("a", 7, 0).await, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(send("x", 8, 0).await, ErrorCode::UnknownTopicOrPartition);
    create(&mut admin, "t", 1).await;
    assert_eq!(send("b", 7, 1).await, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(send("c", 7, 2).await, ErrorCode::UnknownTopicOrPartition);
    for (sequence, value) in (0..).zip(["a", "b", "c"]) {
        assert_eq!(send(value, 7, sequence).await, ErrorCode::None);
    }
    // A client that does not repeat the refused batch is held back only once.
    assert_eq!(send("y", 8, 1).await, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(send("y", 8, 1).await, ErrorCode::None);
    // No client repeats a record that is too large, so the next one does not wait for it.
    assert_eq!(send(&"z".repeat(1_100_000), 9, 0).await, ErrorCode::MessageTooLarge);
    assert_eq!(send("z", 9, 1).await, ErrorCode::None);

    let response = admin.call(12, &fetch(&[("t", 0, 0)])).await.unwrap();
    assert_eq!(values(&response.responses[0].partitions[0]), ["a", "b", "c", "y", "z"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_producers_batch_waits_once_for_the_parts_of_one_that_was_too_large() {
    let node = Node::start(&[("message.max.bytes", "2000")]).await.unwrap();
    let mut client = node.client().await.unwrap();
    create(&mut client, "t", 1).await;
    let mut send = async |values: &[&str], producer_id, sequence| {
        let request = produce(-1, vec![("t", 0, sequenced(values, producer_id, sequence))]);
        ErrorCode::from_code(only_partition(&client.call(9, &request).await.unwrap()).error_code)
    };
    let half = "h".repeat(1500);
    for producer_id in [7, 8] {
        assert_eq!(send(&[&half, &half], producer_id, 0).await, ErrorCode::MessageTooLarge);
        assert_eq!(send(&["next"], producer_id, 2).await, ErrorCode::NotEnoughReplicas);
    }
    // Java's client sends the parts; aiokafka gives them up.
    for sequence in 0..3 {
        assert_eq!(send(&[&half], 7, sequence).await, ErrorCode::None);
    }
    assert_eq!(send(&["next"], 8, 2).await, ErrorCode::None);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_batches_are_refused_for_each_partition() {
    let node = Node::start(&[("message.max.bytes", "2000")]).await.unwrap();
    let mut client = node.client().await.unwrap();
    create(&mut client, "t", 2).await;
    let good = batch(&["a"], BatchOptions::default());
    let mut corrupt = good.to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    let mut old = good.to_vec();
    // The magic byte.
    old[16] = 1;
    let transactional =
        batch(&["a"], BatchOptions { transactional: true, producer_id: 1, ..Default::default() });
    let large = batch(&["x".repeat(3000).as_str()], BatchOptions::default());
    for (what, topic, partition, records, error) in [
        ("valid", "t", 1, good.clone(), ErrorCode::None),
        ("unknown topic", "nowhere", 0, good.clone(), ErrorCode::UnknownTopicOrPartition),
        ("unknown partition", "t", 2, good.clone(), ErrorCode::UnknownTopicOrPartition),
        ("empty", "t", 0, Bytes::new(), ErrorCode::InvalidRecord),
        ("cut short", "t", 0, good.slice(..40), ErrorCode::InvalidRecord),
        ("two batches", "t", 0, [&good[..], &good].concat().into(), ErrorCode::InvalidRecord),
        ("corrupt", "t", 0, corrupt.into(), ErrorCode::CorruptMessage),
        ("an old message format", "t", 0, old.into(), ErrorCode::InvalidRecord),
        ("transactional", "t", 0, transactional, ErrorCode::TransactionalIdAuthorizationFailed),
        ("too large", "t", 0, large, ErrorCode::MessageTooLarge),
    ] {
        let response =
            client.call(9, &produce(-1, vec![(topic, partition, records)])).await.unwrap();
        let refused = only_partition(&response);
        assert_eq!(ErrorCode::from_code(refused.error_code), error, "{what}: {refused:?}");
    }
    let response = client.call(9, &produce(2, vec![("t", 0, good.clone())])).await.unwrap();
    let error = ErrorCode::from_code(only_partition(&response).error_code);
    assert_eq!(error, ErrorCode::InvalidRequiredAcks);
    let zstd =
        batch(&["a"], BatchOptions { compression: Compression::Zstd, ..BatchOptions::default() });
    for (version, error) in [(6, ErrorCode::UnsupportedCompressionType), (7, ErrorCode::None)] {
        let response =
            client.call(version, &produce(1, vec![("t", 0, zstd.clone())])).await.unwrap();
        assert_eq!(ErrorCode::from_code(only_partition(&response).error_code), error);
    }
    // An error in one partition does not affect the others.
    let both = produce(-1, vec![("nowhere", 0, good.clone()), ("t", 0, good)]);
    let response = client.call(9, &both).await.unwrap();
    let codes = response.responses.iter().map(|topic| topic.partition_responses[0].error_code);
    assert_eq!(codes.collect::<Vec<_>>(), [3, 0]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_records_survive_a_restart() {
    let node = Node::start(&[]).await.unwrap();
    let mut client = node.client().await.unwrap();
    create(&mut client, "t", 1).await;
    put(&mut client, "t", &["a", "b"]).await;
    let node = node.restart().await.unwrap();
    let mut client = node.client().await.unwrap();
    assert_eq!(put(&mut client, "t", &["c"]).await, 2);
    let response = client.call(12, &fetch(&[("t", 0, 0)])).await.unwrap();
    assert_eq!(values(&response.responses[0].partitions[0]), ["a", "b", "c"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_gets_no_more_producer_ids_than_its_allowance() {
    let brokers = Brokers::start(1, &[("producer.ids.per.hour.max", "2")]).await.unwrap();
    let request =
        InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
    for expected in [ErrorCode::None, ErrorCode::None, ErrorCode::ThrottlingQuotaExceeded] {
        let response = brokers.client(1).await.unwrap().call(4, &request).await.unwrap();
        assert_eq!(ErrorCode::from_code(response.error_code), expected);
    }
    assert_eq!(brokers.broker(1).parts().metrics.refused_producer_ids.get(), 1);
    brokers.stop().await;
}
