//! Benchmarks of the codec for Kafka messages. Records must pass without being copied: decoding a
//! Produce request should take 200 ns and encoding a Fetch response 300 ns, whatever the size of
//! their records.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::hint::black_box;

use bytes::Bytes;
use criterion::{BatchSize, Criterion, criterion_group, criterion_main};
use kafka_protocol::messages::ProduceRequest as TheirProduceRequest;
use kafka_protocol::protocol::Decodable;
use ottla_protocol::messages::fetch::FetchResponse;
use ottla_protocol::messages::fetch::response::{FetchableTopicResponse, PartitionData};
use ottla_protocol::messages::metadata::MetadataResponse;
use ottla_protocol::messages::metadata::response::{
    MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_protocol::messages::produce::ProduceRequest;
use ottla_protocol::messages::produce::request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::response::encode_response;
use ottla_protocol::wire::{Decode, Encode, Reader, Records};

const VERSION: i16 = 12;

/// Not a valid record batch: the codec treats records as opaque bytes.
fn records() -> Records {
    Records::Bytes(Bytes::from(vec![7; 1 << 20]))
}

fn produce_request() -> Bytes {
    let partition = PartitionProduceData { records: Some(records()), ..Default::default() };
    let topic = TopicProduceData {
        name: "a-topic".into(),
        partition_data: vec![partition],
        ..Default::default()
    };
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![topic],
        ..Default::default()
    };
    request.to_bytes(VERSION).unwrap()
}

fn fetch_response() -> FetchResponse {
    let partition = PartitionData { records: Some(records()), ..Default::default() };
    let topic = FetchableTopicResponse {
        topic: "a-topic".into(),
        partitions: vec![partition],
        ..Default::default()
    };
    FetchResponse { responses: vec![topic], ..Default::default() }
}

fn metadata_response(partitions: i32) -> MetadataResponse {
    let partition = |partition_index| MetadataResponsePartition {
        partition_index,
        replica_nodes: vec![1, 2, 3],
        isr_nodes: vec![1, 2, 3],
        ..Default::default()
    };
    let topic = MetadataResponseTopic {
        name: Some("a-topic".into()),
        partitions: (0..partitions).map(partition).collect(),
        ..Default::default()
    };
    MetadataResponse { topics: vec![topic], ..Default::default() }
}

fn codec(criterion: &mut Criterion) {
    let frame = produce_request();
    criterion.bench_function("decode produce of 1 MiB", |bencher| {
        bencher.iter(|| {
            let mut reader = Reader::new(black_box(&frame).clone());
            ProduceRequest::decode(&mut reader, VERSION).unwrap()
        });
    });
    // The third-party crate `kafka-protocol`, for comparison.
    criterion.bench_function("decode produce of 1 MiB, kafka-protocol", |bencher| {
        bencher
            .iter(|| TheirProduceRequest::decode(&mut black_box(&frame).clone(), VERSION).unwrap());
    });
    let response = fetch_response();
    criterion.bench_function("encode fetch of 1 MiB", |bencher| {
        bencher.iter(|| encode_response(VERSION, 7, black_box(&response)).unwrap());
    });
    let response = metadata_response(1000);
    criterion.bench_function("encode metadata of 1000 partitions", |bencher| {
        bencher.iter(|| encode_response(VERSION, 7, black_box(&response)).unwrap());
    });
    let frame = response.to_bytes(VERSION).unwrap();
    criterion.bench_function("decode metadata of 1000 partitions", |bencher| {
        bencher.iter_batched(
            || frame.clone(),
            |frame| MetadataResponse::decode(&mut Reader::new(frame), VERSION).unwrap(),
            BatchSize::SmallInput,
        );
    });
}

criterion_group!(benches, codec);
criterion_main!(benches);
