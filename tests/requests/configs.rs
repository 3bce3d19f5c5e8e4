//! The effects of config keys that no test of their feature sets.

use std::time::Duration;

use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::protocol::CreateMode;
use ottla_protocol::ErrorCode;
use ottla_protocol::additions::REGISTRY_URL_TAG;
use ottla_protocol::messages::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use ottla_protocol::messages::alter_partition_reassignments::request::{
    ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::api_versions::ApiVersionsRequest;
use ottla_protocol::messages::delete_groups::DeleteGroupsRequest;
use ottla_protocol::messages::delete_topics::DeleteTopicsRequest;
use ottla_protocol::messages::describe_topic_partitions::DescribeTopicPartitionsRequest;
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::messages::get_telemetry_subscriptions::GetTelemetrySubscriptionsRequest;
use ottla_protocol::messages::share_fetch::ShareFetchRequest;
use ottla_protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;
use ottla_protocol::messages::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
use ottla_protocol::record_batch::RecordBatch;
use ottla_protocol::wire::Records;
use ottla_tests::brokers::Brokers;
use ottla_tests::node::Node;
use ottla_tests::raw::RawClient;

use crate::helpers::{await_groups, configure, create, eventually, fetch, put, values};
use crate::log_dirs::place;
use crate::mixed_groups::consumer;
use crate::share_and_streams::{joining_streams, status_of};

async fn with_groups(more: &[(&str, &str)]) -> (Node, RawClient) {
    let node =
        Node::start(&[&[("offsets.topic.num.partitions", "1")], more].concat()).await.unwrap();
    let mut client = node.client().await.unwrap();
    await_groups(&mut client).await;
    (node, client)
}

fn sharing(member: &str) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        subscribed_topic_names: Some(vec!["missing".into()]),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_show_in_the_responses() {
    let node = Node::start(&[
        ("delete.topic.enable", "false"),
        ("fetch.max.bytes", "1024"),
        ("max.incremental.fetch.session.cache.slots", "0"),
        ("max.request.partition.size.limit", "1"),
        ("schema.registry.listen", "127.0.0.1:0"),
        ("schema.registry.advertised.url", "http://localhost:7"),
        ("telemetry.max.bytes", "7"),
    ]);
    let node = node.await.unwrap();
    let mut client = node.client().await.unwrap();
    create(&mut client, "t", 2).await;
    for _ in 0..2 {
        put(&mut client, "t", &[&"x".repeat(800)]).await;
    }
    let opening = FetchRequest { session_epoch: 0, ..fetch(&[("t", 0, 0)]) };
    let fetched = client.call(12, &opening).await.unwrap();
    assert_eq!((fetched.session_id, values(&fetched.responses[0].partitions[0]).len()), (0, 1));

    let described = client.call(0, &DescribeTopicPartitionsRequest::default()).await.unwrap();
    assert!(described.topics[0].partitions.len() == 1 && described.next_cursor.is_some());

    let topic_names = vec!["t".into(), "missing".into()];
    let delete = DeleteTopicsRequest { topic_names, ..Default::default() };
    for (version, error) in [(5, ErrorCode::TopicDeletionDisabled), (2, ErrorCode::InvalidRequest)]
    {
        let refused = client.call(version, &delete).await.unwrap().responses;
        assert_eq!([refused[0].error_code, refused[1].error_code], [error.code(); 2]);
    }

    let telemetry = client.call(0, &GetTelemetrySubscriptionsRequest::default()).await.unwrap();
    assert_eq!(telemetry.telemetry_max_bytes, 7);

    let (client_software_name, client_software_version) = ("test".into(), "1".into());
    let request =
        ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() };
    let fields = client.call(4, &request).await.unwrap().unknown_tagged_fields;
    let url = fields.iter().find(|field| field.tag == REGISTRY_URL_TAG).unwrap();
    assert_eq!(url.data, "http://localhost:7");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_broker_or_the_topic_decides_whose_time_a_record_has() {
    let node = Node::start(&[("log.message.timestamp.type", "LogAppendTime")]).await.unwrap();
    let mut client = node.client().await.unwrap();
    for name in ["stamped", "kept"] {
        create(&mut client, name, 1).await;
    }
    configure(&mut client, 2, "kept", "message.timestamp.type", "CreateTime").await;
    for (name, is_producers) in [("stamped", false), ("kept", true)] {
        put(&mut client, name, &["a"]).await;
        let mut fetched = client.call(12, &fetch(&[(name, 0, 0)])).await.unwrap().responses;
        let Some(Records::Bytes(mut bytes)) = fetched[0].partitions[0].records.take() else {
            panic!()
        };
        let batch = RecordBatch::split_from(&mut bytes).unwrap().unwrap();
        assert_eq!(batch.header.max_timestamp == 1_700_000_000_000, is_producers, "{name}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_topics_get_the_configured_segments() {
    let topics = [
        ("offsets.topic.segment.bytes", "__consumer_offsets", "g"),
        ("transaction.state.log.segment.bytes", "__transaction_state", "x"),
        (
            "share.coordinator.state.topic.segment.bytes",
            "__share_group_state",
            "g:AAAAAAAAAAAAAAAAAAAAAg:0",
        ),
    ];
    let brokers = Brokers::start(1, &topics.map(|(key, ..)| (key, "7000000"))).await.unwrap();
    let mut client = brokers.client(1).await.unwrap();
    for (key_type, (key, topic, name)) in (0..).zip(topics) {
        let coordinator_keys = vec![name.into()];
        let find = FindCoordinatorRequest { key_type, coordinator_keys, ..Default::default() };
        let size = eventually(async || {
            client.call(6, &find).await.unwrap();
            let image = brokers.broker(1).parts().image.load();
            image.topic_overrides(topic).get("segment.bytes").cloned()
        });
        assert_eq!(size.await, "7000000", "{key}");
    }
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn share_groups_obey_their_configs() {
    let limits = [("group.share.max.size", "1"), ("group.share.max.share.sessions", "1")];
    let (node, mut client) = with_groups(&limits).await;
    configure(&mut client, 32, "g", "share.heartbeat.interval.ms", "7000").await;
    assert_eq!(client.call(1, &sharing("first")).await.unwrap().heartbeat_interval_ms, 7000);
    let refused = client.call(1, &sharing("second")).await.unwrap().error_code;
    assert_eq!(refused, ErrorCode::GroupMaxSizeReached.code());
    let mut other = node.client().await.unwrap();
    for (client, member, expected) in [
        (&mut client, "AAAAAAAAAAAAAAAAAAAAAg", ErrorCode::None),
        (&mut other, "AAAAAAAAAAAAAAAAAAAAAw", ErrorCode::ShareSessionLimitReached),
    ] {
        let (group_id, member_id) = (Some("g".into()), Some(member.into()));
        let opening = ShareFetchRequest {
            group_id,
            member_id,
            max_records: 1,
            batch_size: 1,
            ..Default::default()
        };
        assert_eq!(client.call(1, &opening).await.unwrap().error_code, expected.code());
    }
    let delete = DeleteGroupsRequest { groups_names: vec!["g".into()], ..Default::default() };
    let refused = client.call(3, &delete).await.unwrap().results.remove(0);
    assert_eq!(
        (refused.error_code, refused.error_message),
        (ErrorCode::NonEmptyGroup.code(), None)
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_groups_obey_their_configs() {
    let (node, mut client) = with_groups(&[
        ("group.streams.acceptable.recovery.lag", "7"),
        ("group.streams.assignment.interval.ms", "0"),
        ("group.streams.initial.rebalance.delay.ms", "0"),
        ("group.streams.max.size", "1"),
        ("group.streams.rack.aware.assignment.tags", "zone"),
        ("group.streams.task.offset.interval.ms", "70000"),
    ])
    .await;
    create(&mut client, "t", 1).await;
    let join = joining_streams("changes");
    let first = client.call(1, &join).await.unwrap();
    assert_eq!((first.acceptable_recovery_lag, first.task_offset_interval_ms), (7, 70_000));
    assert!(status_of(&first).contains("zone"), "{first:?}");
    configure(&mut client, 32, "g", "streams.acceptable.recovery.lag", "8").await;
    configure(&mut client, 32, "g", "streams.heartbeat.interval.ms", "7000").await;
    eventually(async || {
        let next = client.call(1, &join).await.unwrap();
        ((next.acceptable_recovery_lag, next.heartbeat_interval_ms) == (8, 7000)).then_some(())
    })
    .await;
    let second = StreamsGroupHeartbeatRequest { member_id: "second".into(), ..join };
    let refused = client.call(1, &second).await.unwrap().error_code;
    assert_eq!(refused, ErrorCode::GroupMaxSizeReached.code());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_listed_protocols_are_offered() {
    let (node, mut client) =
        with_groups(&[("group.coordinator.rebalance.protocols", "classic")]).await;
    let refused = ErrorCode::UnsupportedVersion.code();
    assert_eq!(client.call(1, &consumer("m")).await.unwrap().error_code, refused);
    assert_eq!(client.call(1, &joining_streams("changes")).await.unwrap().error_code, refused);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_group_config_is_held_to_the_bounds_of_the_broker() {
    let brokers = Brokers::start(1, &[("group.consumer.max.heartbeat.interval.ms", "8000")]);
    let brokers = brokers.await.unwrap();
    // As a broker with wider bounds has written it.
    let stored = br#"{"version":1,"config":{"consumer.heartbeat.interval.ms":"14000"}}"#;
    let config = ClientConfig::new(vec![brokers.coordinator.to_string()], "test");
    let tree = Client::connect(config).await.unwrap();
    tree.ensure("/config/groups").await.unwrap();
    tree.create("/config/groups/g", stored.to_vec(), CreateMode::Persistent).await.unwrap();
    let mut client = brokers.client(1).await.unwrap();
    await_groups(&mut client).await;
    assert_eq!(client.call(1, &consumer("m")).await.unwrap().heartbeat_interval_ms, 8000);
    let refused = configure(&mut client, 2, "", "retention.ms", "1").await;
    assert_eq!(refused, ErrorCode::InvalidRequest, "topics have no default of this kind");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn checkpoints_are_written_at_the_configured_interval() {
    let brokers = Brokers::start(1, &[("log.flush.offset.checkpoint.interval.ms", "1")]);
    let brokers = brokers.await.unwrap();
    let mut client = brokers.client(1).await.unwrap();
    create(&mut client, "t", 1).await;
    let file = brokers.folder(1).join("0/replication-offset-checkpoint");
    // With the default interval, two checkpoints would take longer than the timeout.
    for end in 1..=3 {
        put(&mut client, "t", &["a"]).await;
        let is_written = || std::fs::read_to_string(&file).ok()?.find(&format!("t 0 \t\t{end}"));
        eventually(async || is_written()).await;
    }
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listener_accepts_connections_at_the_configured_rate() {
    let node = Node::start(&[("max.connection.creation.rate", "1")]).await.unwrap();
    let mut clients = Vec::new();
    for _ in 0..60 {
        clients.push(node.client().await.unwrap());
    }
    let request = ApiVersionsRequest::default();
    clients[0].call(0, &request).await.unwrap();
    let last = tokio::time::timeout(Duration::from_secs(1), clients[59].call(0, &request));
    assert!(last.await.is_err(), "the last one is not due for most of a minute");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_follower_stays_behind_until_the_rate_is_raised() {
    let brokers = Brokers::start(2, &[("replica.fetch.max.bytes", "1000")]).await.unwrap();
    let (mut leader, mut follower) =
        (brokers.client(1).await.unwrap(), brokers.client(2).await.unwrap());
    place(&mut leader, "t", &[1]).await;
    for _ in 0..20 {
        put(&mut leader, "t", &[&"x".repeat(10_000)]).await;
    }
    let rate = "follower.replication.throttled.rate";
    configure(&mut follower, 4, "2", rate, "1").await;
    configure(&mut leader, 2, "t", "follower.replication.throttled.replicas", "*").await;
    let mut request = AlterPartitionReassignmentsRequest::default();
    let partitions =
        vec![ReassignablePartition { replicas: Some(vec![1, 2]), ..Default::default() }];
    request.topics.push(ReassignableTopic { name: "t".into(), partitions, ..Default::default() });
    leader.call(0, &request).await.unwrap();
    let replicas = &brokers.broker(2).parts().replicas;
    let copied =
        |least| replicas.partition("t", 0).ok().filter(|it| it.log().log_end_offset() >= least);
    eventually(async || copied(1)).await;
    let all = tokio::time::timeout(Duration::from_secs(1), eventually(async || copied(20)));
    assert!(all.await.is_err(), "at this rate, the rest takes days");
    configure(&mut follower, 4, "2", rate, "1000000000").await;
    eventually(async || copied(20)).await;
    brokers.stop().await;
}
