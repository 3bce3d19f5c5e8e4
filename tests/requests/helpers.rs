//! Short functions for the requests that several tests send.

use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::create_topics::CreateTopicsRequest;
use ottla_protocol::messages::create_topics::request::CreatableTopic;
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::fetch::request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::messages::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::messages::heartbeat::HeartbeatRequest;
use ottla_protocol::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::incremental_alter_configs::request::{
    AlterConfigsResource, AlterableConfig,
};
use ottla_protocol::messages::metadata::MetadataRequest;
use ottla_protocol::messages::produce::request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::produce::response::PartitionProduceResponse;
use ottla_protocol::messages::produce::{ProduceRequest, ProduceResponse};
use ottla_protocol::record_batch::RecordBatch;
use ottla_protocol::records::{BatchBuilder, BatchOptions, RecordLimits};
use ottla_protocol::wire::Records;
use ottla_tests::polling::Polling;
use ottla_tests::raw::RawClient;

/// The timestamp of the first record of a batch.
const NOW_MS: i64 = 1_700_000_000_000;

/// Creates a topic with one replica.
pub(crate) async fn create(client: &mut RawClient, name: &str, partitions: i32) {
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
    let response = client.call(7, &request).await.unwrap();
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
}

/// Sets a config of a topic (2), a broker (4) or a group (32).
pub(crate) async fn configure(
    client: &mut RawClient,
    kind: i8,
    name: &str,
    key: &str,
    value: &str,
) -> ErrorCode {
    let (key, value) = (key.into(), Some(value.into()));
    let resource = AlterConfigsResource {
        resource_type: kind,
        resource_name: name.into(),
        configs: vec![AlterableConfig { name: key, value, ..Default::default() }],
        ..Default::default()
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    ErrorCode::from_code(client.call(1, &request).await.unwrap().responses[0].error_code)
}

/// Repeats a call until it returns something.
pub(crate) async fn eventually<T>(mut call: impl AsyncFnMut() -> Option<T>) -> T {
    Polling::every_ms(20, Duration::from_secs(60))
        .until("a call succeeds", async || call().await.ok_or("nothing"))
        .await
}

/// Waits until the only broker has loaded the group `g`.
pub(crate) async fn await_groups(client: &mut RawClient) {
    let find = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    let beat = HeartbeatRequest { group_id: "g".into(), ..Default::default() };
    eventually(async || {
        client.call(4, &find).await.unwrap();
        let code = client.call(4, &beat).await.unwrap().error_code;
        (code == ErrorCode::UnknownMemberId.code()).then_some(())
    })
    .await;
}

/// A Metadata request for all topics.
pub(crate) fn all_topics() -> MetadataRequest {
    MetadataRequest { topics: None, ..MetadataRequest::default() }
}

/// A batch with one record for each value.
pub(crate) fn batch(values: &[&str], options: BatchOptions) -> Bytes {
    let mut builder = BatchBuilder::new(options);
    for (at, value) in (NOW_MS..).zip(values) {
        builder.append(at, None, Some(value.as_bytes()), &[]).unwrap();
    }
    builder.build().unwrap()
}

/// A batch of an idempotent producer.
pub(crate) fn sequenced(values: &[&str], producer_id: i64, base_sequence: i32) -> Bytes {
    let options =
        BatchOptions { producer_id, producer_epoch: 0, base_sequence, ..BatchOptions::default() };
    batch(values, options)
}

/// A Produce request for batches, each with its topic and partition.
pub(crate) fn produce(acks: i16, batches: Vec<(&str, i32, Bytes)>) -> ProduceRequest {
    let topic_data = batches.into_iter().map(|(topic, index, records)| TopicProduceData {
        name: topic.into(),
        partition_data: vec![PartitionProduceData {
            index,
            records: Some(records.into()),
            ..PartitionProduceData::default()
        }],
        ..TopicProduceData::default()
    });
    ProduceRequest {
        acks,
        timeout_ms: 10_000,
        topic_data: topic_data.collect(),
        ..ProduceRequest::default()
    }
}

/// Produces values to partition 0 of a topic. Returns the offset of the first record.
pub(crate) async fn put(client: &mut RawClient, topic: &str, values: &[&str]) -> i64 {
    let request = produce(-1, vec![(topic, 0, batch(values, BatchOptions::default()))]);
    let response = client.call(9, &request).await.unwrap();
    let partition = only_partition(&response);
    assert_eq!(partition.error_code, 0, "{partition:?}");
    partition.base_offset
}

/// The result for the only partition of a response.
pub(crate) fn only_partition(response: &ProduceResponse) -> &PartitionProduceResponse {
    assert_eq!(response.responses.len(), 1);
    assert_eq!(response.responses[0].partition_responses.len(), 1);
    &response.responses[0].partition_responses[0]
}

/// A Fetch request without a session for partitions, each with its topic and offset.
pub(crate) fn fetch(partitions: &[(&str, i32, i64)]) -> FetchRequest {
    let topics = partitions.iter().map(|(topic, partition, fetch_offset)| FetchTopic {
        topic: (*topic).into(),
        partitions: vec![FetchPartition {
            partition: *partition,
            fetch_offset: *fetch_offset,
            partition_max_bytes: 1 << 20,
            ..FetchPartition::default()
        }],
        ..FetchTopic::default()
    });
    FetchRequest {
        max_wait_ms: 10_000,
        min_bytes: 1,
        max_bytes: 50 << 20,
        topics: topics.collect(),
        ..FetchRequest::default()
    }
}

/// The values of all records in a partition of a Fetch response.
pub(crate) fn values(data: &PartitionData) -> Vec<String> {
    assert_eq!(ErrorCode::from_code(data.error_code), ErrorCode::None);
    let Some(Records::Bytes(bytes)) = &data.records else { panic!("no records") };
    let mut rest = bytes.clone();
    let mut values = Vec::new();
    while let Some(batch) = RecordBatch::split_from(&mut rest).unwrap() {
        batch.validate().unwrap();
        for record in batch.records(RecordLimits::default()) {
            let value = record.unwrap().value.unwrap();
            values.push(String::from_utf8(value.to_vec()).unwrap());
        }
    }
    values
}
