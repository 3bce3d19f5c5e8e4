//! Requests that a client sends before the last one is answered.

use ottla_client::admin::{Admin, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions, Isolation};
use ottla_common::types::TopicPartition;
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::fetch::request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::list_offsets::ListOffsetsRequest;
use ottla_protocol::messages::list_offsets::request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::produce::ProduceRequest;
use ottla_protocol::messages::produce::request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_tests::brokers::Brokers;

const TOPIC: &str = "orders";

#[tokio::test(flavor = "multi_thread")]
async fn the_end_is_not_older_than_the_fetch_that_is_answered_before_it() {
    let brokers = Brokers::start(1, &[]).await.unwrap();
    let cluster = Cluster::connect(&[&brokers.bootstrap()], ClusterOptions::default()).await;
    let admin = Admin::new(cluster.unwrap());
    admin.create_topic(&NewTopic::new(TOPIC, 1, 1)).await.unwrap();
    // Waits for the leader.
    let end = [(TopicPartition::new(TOPIC, 0), -1)];
    admin.list_offsets(&end, Isolation::ReadUncommitted).await.remove(0).1.unwrap();

    let partitions = vec![FetchPartition { partition_max_bytes: 1000, ..Default::default() }];
    let topics = vec![FetchTopic { topic: TOPIC.into(), partitions, ..Default::default() }];
    let fetch = FetchRequest { max_wait_ms: 60_000, min_bytes: 1, topics, ..Default::default() };
    let partitions = vec![ListOffsetsPartition { timestamp: -1, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: TOPIC.into(), partitions, ..Default::default() }];
    let list = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(1, None, Some(b"first"), &[]).unwrap();
    let records = Some(batch.build().unwrap().into());
    let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
    let topic = TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() };
    let produce = ProduceRequest { acks: 1, topic_data: vec![topic], ..Default::default() };

    // On one connection, so that the record surely arrives last.
    let mut client = brokers.client(1).await.unwrap();
    let fetching = client.send(12, &fetch).await.unwrap();
    let listing = client.send(7, &list).await.unwrap();
    client.send(9, &produce).await.unwrap();
    let fetched = client.receive::<FetchRequest>(12, fetching).await.unwrap();
    let listed = client.receive::<ListOffsetsRequest>(7, listing).await.unwrap();
    assert_eq!(fetched.responses[0].partitions[0].high_watermark, 1);
    assert_eq!(listed.topics[0].partitions[0].offset, 1);
    brokers.stop().await;
}
