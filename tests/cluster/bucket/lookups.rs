//! Lookups by time, searches and caches, for records that are only in the bucket.

use std::process::Command;

use ottla_bucket::names::PartitionKey;
use ottla_bucket::reader::{RemoteRead, RemoteReader};
use ottla_client::admin::{ConfigChange, ConfigResource};
use ottla_client::producer::{Producer, ProducerOptions};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::fetch::request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::list_offsets::ListOffsetsRequest;
use ottla_protocol::messages::list_offsets::request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_search::Filter;
use ottla_search::fetch_fields::{Query, searched, set_query};
use ottla_tests::process::ottla_binary;

use super::rig::{Rig, TIERED, TOPIC, first, time_of, until};

#[tokio::test(flavor = "multi_thread")]
async fn every_replica_tells_a_debugging_tool_of_both_tiers() {
    let mut rig = Rig::start(2, "").await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(20).await;
    rig.until_evicted().await;
    for id in 1..=2 {
        let mut client = rig.brokers.client(id).await.unwrap();
        for (timestamp, offset) in [(-2, 0), (-3, 19), (-4, 20), (-5, 19), (time_of(7), 7)] {
            let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
            let topic = ListOffsetsTopic { name: TOPIC.into(), partitions, ..Default::default() };
            let request =
                ListOffsetsRequest { replica_id: -2, topics: vec![topic], ..Default::default() };
            let response = client.call(9, &request).await.unwrap();
            let found = &response.topics[0].partitions[0];
            assert_eq!((found.error_code, found.offset), (0, offset), "{timestamp} at {id}");
        }
    }
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_timestamp_is_not_that_of_a_deleted_record() {
    let mut rig = Rig::start(1, "").await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    let producer = Producer::new(rig.admin.cluster().clone(), ProducerOptions::default()).unwrap();
    for number in [9, 1, 3, 2] {
        rig.next = number;
        rig.send(&producer, TOPIC, 1).await;
    }
    // Only now, so that one object has them all.
    rig.alter(TIERED).await.unwrap();
    rig.until_evicted().await;
    assert_eq!(rig.listed(TOPIC, -3).await, Some(0));
    assert_eq!(rig.admin.delete_records(&[(first(), 1)]).await.remove(0).1.unwrap(), 1);
    assert_eq!(rig.listed(TOPIC, -3).await, Some(2));
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_of_local_records_is_answered_while_downloads_hang() {
    let hanging = "remote.log.manager.fetch.max.bytes.per.second=1 \
                   remote.list.offsets.request.timeout.ms=3600000 bucket.backup.enable=false";
    let mut rig = Rig::start(1, hanging).await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.create("local", "retention.ms=-1").await.unwrap();
    rig.produce(20).await;
    rig.produce_to("local", 3).await;
    rig.until_evicted().await;

    let topic = |name: &str| FetchTopic {
        topic: name.into(),
        partitions: vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }],
        ..Default::default()
    };
    let topics = vec![topic(TOPIC), topic("local")];
    let mut request = FetchRequest { max_bytes: 1 << 20, topics, ..Default::default() };
    let filter = Filter::parse("nothing", &mut |_| Ok(0)).unwrap();
    set_query(&mut request, &Query { filter, ..Query::default() });
    let mut client = rig.brokers.client(1).await.unwrap();
    let response = client.call(12, &request).await.unwrap();
    let [remote, local] = [0_usize, 1].map(|place| &response.responses[place].partitions[0]);
    assert_eq!((remote.error_code, local.error_code), (ErrorCode::KafkaStorageError.code(), 0));
    assert!(searched(local).unwrap().next_offset > 0);
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timeout_of_lookups_changes_at_run_time() {
    let hanging = "remote.log.manager.fetch.max.bytes.per.second=1 \
                   remote.list.offsets.request.timeout.ms=3600000 bucket.backup.enable=false";
    let mut rig = Rig::start(1, hanging).await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(20).await;
    rig.until_evicted().await;
    let short = vec![ConfigChange::set("remote.list.offsets.request.timeout.ms", "1")];
    let changes = [(ConfigResource::all_brokers(), short)];
    rig.admin.incremental_alter_configs(&changes, false).await.unwrap().remove(0).1.unwrap();

    let partitions = vec![ListOffsetsPartition { timestamp: time_of(7), ..Default::default() }];
    let topic = ListOffsetsTopic { name: TOPIC.into(), partitions, ..Default::default() };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    let response = rig.brokers.client(1).await.unwrap().call(9, &request).await.unwrap();
    assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::RequestTimedOut.code());
    rig.brokers.stop().await;
}

/// KAFKA-15481.
#[tokio::test(flavor = "multi_thread")]
async fn readers_that_push_each_other_out_of_the_cache_get_all_records() {
    let mut rig = Rig::start(1, "").await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(40).await;
    rig.until_evicted().await;
    let (reader, pointer) = (RemoteReader::new(rig.bucket().await, 1), rig.pointer(TOPIC).unwrap());
    let key = PartitionKey { topic_id: pointer.topic_id, partition: 0 };
    let (manifest, reader) =
        (&reader.manifest(key, pointer.manifest.as_ref().unwrap()).await.unwrap(), &reader);
    let bytes_from = |mut offset: i64| async move {
        let mut bytes = 0;
        while offset < manifest.end_offset {
            let chunk = reader.read(manifest, RemoteRead::at(offset)).await.unwrap();
            (offset, bytes) = (chunk.next_offset, bytes + chunk.batches.len() as u64);
        }
        bytes
    };
    let skipped = &manifest.extents[0];
    let read = tokio::join!(bytes_from(0), bytes_from(skipped.end_offset));
    assert_eq!(read, (manifest.bytes(), manifest.bytes() - skipped.bytes));
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn the_command_line_does_not_take_a_missing_object_for_the_end() {
    // Before the wait, since the first call may build the program.
    let ottla = ottla_binary().unwrap();
    let (rig, object) = Rig::with_cold_object().await;
    std::fs::remove_file(object).unwrap();
    let earliest = vec![ConfigChange::set("share.auto.offset.reset", "earliest")];
    let changes = [(ConfigResource::group("jobs"), earliest)];
    rig.admin.incremental_alter_configs(&changes, false).await.unwrap().remove(0).1.unwrap();
    for (flag, words) in
        [("--from-beginning", "orders-0 at offset 0"), ("--share=jobs", "fetch of orders-0")]
    {
        let mut seconds = 0;
        until!({
            // A busy machine may need longer to learn that the object is missing.
            seconds += 1;
            let mut command = Command::new(&ottla);
            command.args(["consume", TOPIC, flag]).arg(format!("--timeout-ms={seconds}s"));
            command.arg("-b").arg(rig.brokers.bootstrap());
            let output = ottla_common::tasks::block_in_place(|| command.output()).unwrap();
            let said = String::from_utf8_lossy(&output.stderr).into_owned();
            println!("{}, after {} bytes: {said}", output.status, output.stdout.len());
            !output.status.success() && said.contains(words)
        });
    }
    rig.brokers.stop().await;
}
