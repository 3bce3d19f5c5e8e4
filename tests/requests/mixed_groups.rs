//! Members of the classic and the consumer protocol in one group.

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use ottla_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::join_group::JoinGroupRequest;
use ottla_protocol::messages::join_group::request::JoinGroupRequestProtocol;
use ottla_protocol::messages::list_groups::ListGroupsRequest;
use ottla_protocol::messages::sync_group::SyncGroupRequest;
use ottla_protocol::messages::sync_group::request::SyncGroupRequestAssignment;
use ottla_tests::node::Node;
use ottla_tests::raw::RawClient;

use crate::helpers::{await_groups, create, eventually};

/// Version 0 of a subscription to the topic `t`.
const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff";

/// Version 0 of an assignment of nothing, with the user data `own`.
const CUSTOM_ASSIGNMENT: &[u8] = b"\0\0\0\0\0\0\0\0\0\x03own";

async fn start(more: &[(&str, &str)]) -> (Node, RawClient) {
    let quick = [
        ("offsets.topic.num.partitions", "1"),
        ("group.initial.rebalance.delay.ms", "0"),
        ("group.consumer.assignment.interval.ms", "0"),
    ];
    let node = Node::start(&[&quick, more].concat()).await.unwrap();
    let mut client = node.client().await.unwrap();
    create(&mut client, "t", 4).await;
    await_groups(&mut client).await;
    (node, client)
}

pub(crate) fn consumer(member: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

fn classic(instance: Option<&str>, subscription: &'static [u8]) -> JoinGroupRequest {
    let (name, metadata) = ("range".into(), Bytes::from_static(subscription));
    JoinGroupRequest {
        group_id: "g".into(),
        group_instance_id: instance.map(Into::into),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name, metadata, ..Default::default() }],
        ..Default::default()
    }
}

async fn kind_of_group(client: &mut RawClient) -> String {
    client.call(5, &ListGroupsRequest::default()).await.unwrap().groups[0].group_type.to_string()
}

/// Forms a classic group whose one member has an assignment with user data.
async fn assign_with_data(client: &mut RawClient, assignor: &str) {
    let mut join = classic(Some("old"), SUBSCRIPTION);
    join.protocols[0].name = assignor.into();
    let joined = client.call(9, &join).await.unwrap();
    let (member_id, assignment) = (joined.member_id.clone(), Bytes::from_static(CUSTOM_ASSIGNMENT));
    let sync = SyncGroupRequest {
        group_id: "g".into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        assignments: vec![SyncGroupRequestAssignment {
            member_id,
            assignment,
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(client.call(4, &sync).await.unwrap().error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_with_the_sticky_assignor_of_librdkafka_changes_its_protocol() {
    let (node, mut client) = start(&[]).await;
    assign_with_data(&mut client, "cooperative-sticky").await;
    assert_eq!(client.call(1, &consumer("new")).await.unwrap().error_code, 0);
    assert_eq!(kind_of_group(&mut client).await, "consumer");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_whose_assignor_sends_data_stays_classic() {
    let (node, mut client) = start(&[]).await;
    assign_with_data(&mut client, "custom").await;
    let refused = client.call(1, &consumer("new")).await.unwrap();
    assert_eq!(refused.error_code, ErrorCode::GroupIdNotFound.code());
    assert!(refused.error_message.unwrap().contains("custom assignor"));
    assert_eq!(kind_of_group(&mut client).await, "classic");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_policy_decides_whether_classic_members_may_join() {
    let policies = [
        ("disabled", ErrorCode::InconsistentGroupProtocol),
        ("upgrade", ErrorCode::MemberIdRequired),
    ];
    for (policy, expected) in policies {
        let (node, mut client) = start(&[("group.consumer.migration.policy", policy)]).await;
        assert_eq!(client.call(1, &consumer("first")).await.unwrap().error_code, 0);
        // The subscription is not read before the member has an ID.
        let response = client.call(9, &classic(None, b"")).await.unwrap();
        assert_eq!(response.error_code, expected.code(), "{policy}");
        assert_eq!(response.member_id.is_empty(), policy == "disabled");
        let foreign = JoinGroupRequest {
            member_id: "m".into(),
            protocol_type: "connect".into(),
            ..classic(None, SUBSCRIPTION)
        };
        assert_eq!(client.call(9, &foreign).await.unwrap().member_id.as_str(), "");
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_classic_once_a_static_member_has_replaced_the_last_other_one() {
    let (node, mut client) = start(&[]).await;
    let first = ConsumerGroupHeartbeatRequest { instance_id: Some("i".into()), ..consumer("new") };
    assert_eq!(client.call(1, &first).await.unwrap().error_code, 0);
    assert_eq!(kind_of_group(&mut client).await, "consumer");
    assert_eq!(client.call(9, &classic(Some("i"), SUBSCRIPTION)).await.unwrap().error_code, 0);
    assert_eq!(kind_of_group(&mut client).await, "classic");
    let again = eventually(async || {
        let response = client.call(9, &classic(Some("i"), SUBSCRIPTION)).await.unwrap();
        (response.leader == response.member_id).then_some(response)
    });
    assert_eq!(again.await.members.len(), 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_classic_member_need_not_join_again_while_its_assignment_is_only_due() {
    let (node, mut client) = start(&[("group.consumer.assignment.interval.ms", "15000")]).await;
    client.call(1, &consumer("first")).await.unwrap();
    let joined = client.call(9, &classic(Some("old"), SUBSCRIPTION)).await.unwrap();
    let sync = SyncGroupRequest {
        group_id: "g".into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        ..Default::default()
    };
    assert_eq!(client.call(4, &sync).await.unwrap().error_code, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_described_with_the_partitions_that_it_has_yet_to_revoke() {
    let (node, mut client) = start(&[]).await;
    let member_epoch = client.call(1, &consumer("slow")).await.unwrap().member_epoch;
    client.call(1, &consumer("swift")).await.unwrap();
    let beat =
        ConsumerGroupHeartbeatRequest { member_epoch, topic_partitions: None, ..consumer("slow") };
    let kept = client.call(1, &beat).await.unwrap().assignment.unwrap();
    assert_eq!(kept.topic_partitions[0].partitions.len(), 2);
    let request =
        ConsumerGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    let group = client.call(1, &request).await.unwrap().groups.remove(0);
    assert_eq!(group.members[0].assignment.topic_partitions[0].partitions, [0, 1, 2, 3]);
    node.stop().await;
}
