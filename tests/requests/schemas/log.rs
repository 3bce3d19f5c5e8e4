//! The topic `_schemas`: copied from another registry, written by one, and lost.

use ottla_broker::admin::TopicSpec;
use ottla_common::types::BrokerId;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::delete_topics::DeleteTopicsRequest;
use ottla_protocol::messages::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::messages::join_group::JoinGroupRequest;
use ottla_protocol::messages::join_group::request::JoinGroupRequestProtocol;
use ottla_protocol::messages::leave_group::LeaveGroupRequest;
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_tests::raw::RawClient;

use super::*;
use crate::helpers::{create, only_partition, produce};

/// Writes a version as Confluent's registry does.
async fn write_theirs(client: &mut RawClient, subject: &str, id: i32) {
    let key = format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":1,"magic":1}}"#);
    let text = &schema(subject)["schema"];
    let value =
        json!({"subject": subject, "version": 1, "id": id, "schema": text, "deleted": false});
    let mut batch = BatchBuilder::new(BatchOptions::default());
    let now_ms = ottla_common::clock::wall_time_ms();
    batch.append(now_ms, Some(key.as_bytes()), Some(value.to_string().as_bytes()), &[]).unwrap();
    let request = produce(1, vec![("_schemas", 0, batch.build().unwrap())]);
    assert_eq!(only_partition(&client.call(9, &request).await.unwrap()).error_code, 0);
}

/// Joins the group in which Confluent's registries elect their writer. Returns the request to
/// leave.
async fn join_as_registry(client: &mut RawClient) -> LeaveGroupRequest {
    let protocol = JoinGroupRequestProtocol { name: "v0".into(), ..Default::default() };
    let join = JoinGroupRequest {
        group_id: "schema-registry".into(),
        protocol_type: "sr".into(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        protocols: vec![protocol],
        ..Default::default()
    };
    let find = FindCoordinatorRequest { key: join.group_id.clone(), ..Default::default() };
    let began = Instant::now();
    loop {
        client.call(1, &find).await.unwrap();
        let joined = client.call(3, &join).await.unwrap();
        if joined.error_code == 0 {
            let (group_id, member_id) = (join.group_id, joined.member_id);
            return LeaveGroupRequest { group_id, member_id, ..Default::default() };
        }
        assert!(began.elapsed() < TIMEOUT, "{}", ErrorCode::from_code(joined.error_code));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_topic_of_another_registry_is_served_and_only_written_once_that_has_left() {
    let groups = [("offsets.topic.num.partitions", "1"), ("group.initial.rebalance.delay.ms", "0")];
    let brokers = Brokers::start(1, &[LISTEN, groups[0], groups[1]]).await.unwrap();
    let (mut client, registry) = (brokers.client(1).await.unwrap(), Registry::of(&brokers, 1));
    create(&mut client, "_schemas", 1).await;
    let leave = join_as_registry(&mut client).await;
    write_theirs(&mut client, "A", 17).await;
    assert_eq!(registry.send("POST /subjects/A", &schema("A")).await["id"], 17);
    assert_eq!(registry.register("A", &schema("A")).await, 17);
    assert_eq!(registry.register("B", &schema("B")).await, -42205);
    let parts = brokers.broker(1).parts();
    assert_eq!(parts.replicas.partition("_schemas", 0).unwrap().log().log_end_offset(), 1);
    assert!(parts.image.load().topic_overrides("_schemas").is_empty());

    assert_eq!(client.call(1, &leave).await.unwrap().error_code, 0);
    assert_eq!(registry.register("B", &schema("B")).await, 18);
    assert_eq!(parts.image.load().topic_overrides("_schemas")["cleanup.policy"], "compact");

    // The other registry returns.
    join_as_registry(&mut client).await;
    write_theirs(&mut client, "C", 19).await;
    assert_eq!(registry.register("D", &schema("D")).await, -42205);
    assert_eq!(registry.ask("GET /subjects").await, json!(["A", "B", "C"]));
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_registrys_topic_is_not_written_while_its_group_has_no_coordinator() {
    // Otherwise the controller adds a replica on broker 1, which may take over the group.
    let one_replica = ("offsets.topic.replication.factor", "1");
    let mut brokers = Brokers::start(2, &[LISTEN, one_replica]).await.unwrap();
    let parts = brokers.broker(1).parts().clone();
    for (name, broker) in [("_schemas", 1), ("__consumer_offsets", 2)] {
        let spec = TopicSpec {
            name: name.to_owned(),
            partitions: -1,
            replication_factor: -1,
            assignments: [(0, vec![BrokerId(broker)])].into(),
            ..TopicSpec::default()
        };
        parts.admin.create_topic(spec, false).await.unwrap();
    }
    let leads = async || parts.replicas.partition("_schemas", 0).is_ok_and(|it| it.is_leader());
    until("broker 1 leads the topic", leads).await;
    write_theirs(&mut brokers.client(1).await.unwrap(), "A", 17).await;
    brokers.stop_broker(2).await.unwrap();
    until("broker 2 is gone", async || parts.image.load().brokers.len() == 1).await;

    let registry = Registry::of(&brokers, 1);
    let (url, body) = (format!("{}/subjects/B/versions", registry.url), schema("B").to_string());
    let answer = registry.client.send(Method::POST, &url, &[], body.into()).await.unwrap();
    assert!(answer.status.is_server_error(), "{:?}", answer.body);
    assert_eq!(parts.replicas.partition("_schemas", 0).unwrap().log().log_end_offset(), 1);
    drop(parts);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_id_returns_when_the_topic_is_restored_from_an_older_copy() {
    let mut brokers = Brokers::start(1, &[LISTEN]).await.unwrap();
    let registry = Registry::of(&brokers, 1);
    for (id, name) in [(1, "A"), (2, "B")] {
        assert_eq!(registry.register(name, &schema(name)).await, id);
    }
    let mut client = brokers.client(1).await.unwrap();
    let topic_names = vec!["_schemas".into()];
    let deletion = DeleteTopicsRequest { topic_names, timeout_ms: 60_000, ..Default::default() };
    assert_eq!(client.call(4, &deletion).await.unwrap().responses[0].error_code, 0);
    create(&mut client, "_schemas", 1).await;
    write_theirs(&mut client, "A", 1).await;
    assert_eq!(registry.ask("GET /subjects").await, json!(["A"]));

    brokers.stop_broker(1).await.unwrap();
    brokers.start_broker(1).await.unwrap();
    assert_eq!(Registry::of(&brokers, 1).register("C", &schema("C")).await, 3);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn known_schemas_are_served_while_the_topic_has_no_leader() {
    let single = ("schema.registry.topic.replication.factor", "1");
    let mut brokers = Brokers::start(2, &[LISTEN, single]).await.unwrap();
    assert_eq!(Registry::of(&brokers, 1).register("A", &schema("A")).await, 1);
    let image = brokers.broker(1).parts().image.load();
    let leader = image.topic("_schemas").unwrap().partitions[0].leader.unwrap().0;
    let registry = Registry::of(&brokers, 3 - leader);
    until("the other broker knows it", async || {
        registry.ask("GET /subjects").await == json!(["A"])
    })
    .await;
    brokers.stop_broker(leader).await.unwrap();
    assert_eq!(registry.register("A", &schema("A")).await, 1);
    assert_eq!(registry.ask("GET /subjects/A/versions/1").await["id"], 1);
    assert_eq!(registry.ask("GET /schemas/ids/1").await["subject"], "A");
    brokers.stop().await;
}
