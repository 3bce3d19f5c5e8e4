//! Share and streams groups on a cluster: what their handlers add to the state machines, and what
//! the next coordinator knows of them.

use std::fmt::Debug;
use std::time::Duration;

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::alter_share_group_offsets::AlterShareGroupOffsetsRequest;
use ottla_protocol::messages::delete_groups::DeleteGroupsRequest;
use ottla_protocol::messages::delete_share_group_offsets::DeleteShareGroupOffsetsRequest;
use ottla_protocol::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequest;
use ottla_protocol::messages::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::messages::share_group_describe::ShareGroupDescribeRequest;
use ottla_protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;
use ottla_protocol::messages::streams_group_describe::StreamsGroupDescribeRequest;
use ottla_protocol::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};
use ottla_protocol::records::BatchOptions;
use ottla_protocol::request::ApiRequest;
use ottla_tests::brokers::Brokers;
use ottla_tests::polling::Polling;

use crate::authorization::add;
use crate::helpers::{batch, create, only_partition, produce};

const TIMEOUT: Duration = Duration::from_secs(60);

const PROPERTIES: [(&str, &str); 9] = [
    ("offsets.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "2"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.streams.assignment.interval.ms", "0"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.streams.min.heartbeat.interval.ms", "100"),
    ("group.streams.heartbeat.interval.ms", "100"),
    ("auto.leader.rebalance.enable", "false"),
];

/// The first heartbeat of the member `m` of `g`, which reads `t` and has a store.
pub(crate) fn joining_streams(changelog: &str) -> StreamsGroupHeartbeatRequest {
    let mut request = StreamsGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        process_id: Some("p".into()),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };
    let part = add(&mut request.topology.insert(Default::default()).subtopologies);
    (part.subtopology_id, part.source_topics) = ("0".into(), vec!["t".into()]);
    let topic = add(&mut part.state_changelog_topics);
    topic.name = changelog.into();
    let config = add(&mut topic.topic_configs);
    (config.key, config.value) = ("cleanup.policy".into(), "compact".into());
    request
}

pub(crate) fn status_of(response: &StreamsGroupHeartbeatResponse) -> String {
    response.status.iter().flatten().map(|status| status.status_detail.as_str()).collect()
}

/// The broker that coordinates `g`.
async fn coordinator(brokers: &Brokers) -> Option<i32> {
    let request =
        FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    let mut client = brokers.client(brokers.ids().next()?).await.unwrap();
    let found = client.call(4, &request).await.unwrap().coordinators.remove(0);
    brokers.ids().find(|id| found.error_code == 0 && *id == found.node_id)
}

/// Repeats a request to the coordinator of `g` until its response is the awaited one.
async fn until<R: ApiRequest<Response: Debug>>(
    brokers: &Brokers,
    request: &R,
    is_awaited: impl Fn(&R::Response) -> bool,
) -> R::Response {
    let look = async || {
        let id = coordinator(brokers).await.ok_or(None)?;
        let response =
            brokers.client(id).await.unwrap().call(R::MAX_VERSION, request).await.unwrap();
        if is_awaited(&response) { Ok(response) } else { Err(Some(response)) }
    };
    Polling::every_ms(20, TIMEOUT)
        .until("the group's coordinator gives the awaited answer", look)
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_streams_group_gets_its_topics_and_keeps_its_tasks_on_the_next_coordinator() {
    let mut brokers = Brokers::start(2, &PROPERTIES).await.unwrap();
    let mut client = brokers.client(1).await.unwrap();
    create(&mut client, "t", 2).await;
    let mut too_many = joining_streams("counts");
    let parts = &mut too_many.topology.as_mut().unwrap().subtopologies;
    parts[0].state_changelog_topics[0].replication_factor = 9;
    until(&brokers, &too_many, |it| status_of(it).contains("Creation failed: counts (")).await;

    // The application is corrected, which takes a new group.
    let mut staying = StreamsGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        ..Default::default()
    };
    staying.member_epoch = -1;
    until(&brokers, &staying, |it| it.error_code == 0).await;
    let delete = DeleteGroupsRequest { groups_names: vec!["g".into()], ..Default::default() };
    until(&brokers, &delete, |it| it.results[0].error_code == 0).await;
    let has_tasks =
        |it: &StreamsGroupHeartbeatResponse| it.active_tasks.iter().flatten().count() > 0;
    let joined = until(&brokers, &joining_streams("counts"), has_tasks).await;
    assert_eq!(joined.active_tasks.unwrap()[0].partitions, [0, 1]);
    let first = coordinator(&brokers).await.unwrap();
    let image = brokers.broker(first).parts().image.load();
    assert_eq!(image.topic("counts").unwrap().partitions.len(), 2);
    assert_eq!(image.topic_overrides("counts")["cleanup.policy"], "compact");

    brokers.stop_broker(first).await.unwrap();
    staying.member_epoch = joined.member_epoch;
    let stayed = until(&brokers, &staying, |it| it.error_code == 0).await;
    assert_eq!((stayed.member_epoch, stayed.active_tasks), (joined.member_epoch, None));
    let describe =
        StreamsGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    let group =
        until(&brokers, &describe, |it| it.groups[0].error_code == 0).await.groups.remove(0);
    assert_eq!(group.group_state.as_str(), "Stable");
    assert_eq!(group.members[0].assignment.active_tasks[0].partitions, [0, 1]);
    brokers.stop().await;
}

/// The start offsets and lags of `g` in `t`, once they are these.
async fn until_offsets_are(brokers: &Brokers, expected: [(i64, i64); 2]) {
    let mut request = DescribeShareGroupOffsetsRequest::default();
    let group = add(&mut request.groups);
    group.group_id = "g".into();
    let topic = add(group.topics.insert(Vec::new()));
    (topic.topic_name, topic.partitions) = ("t".into(), vec![0, 1]);
    until(brokers, &request, |response| {
        let partitions = response.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
        partitions.filter(|it| it.error_code == 0).map(|it| (it.start_offset, it.lag)).eq(expected)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_group_gets_state_which_an_operator_can_set_and_delete() {
    let brokers = Brokers::start(2, &PROPERTIES).await.unwrap();
    create(&mut brokers.client(1).await.unwrap(), "t", 2).await;
    // The two partitions have different leaders, so one end is read from the other broker.
    let topic = brokers.broker(1).parts().image.load().topic("t").unwrap().clone();
    for (number, partition) in (0..).zip(&topic.partitions) {
        let mut leader = brokers.client(partition.replicas[0].0).await.unwrap();
        let records = batch(&["a", "b", "c"], BatchOptions::default());
        let response = leader.call(9, &produce(-1, vec![("t", number, records)])).await.unwrap();
        assert_eq!(only_partition(&response).error_code, 0);
    }
    let mut heartbeat = ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..Default::default()
    };
    until(&brokers, &heartbeat, |it| it.assignment.iter().any(|a| !a.topic_partitions.is_empty()))
        .await;
    let describe = ShareGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    let group =
        until(&brokers, &describe, |it| it.groups[0].error_code == 0).await.groups.remove(0);
    assert_eq!(group.members[0].assignment.topic_partitions[0].partitions, [0, 1]);
    until_offsets_are(&brokers, [(-1, -1); 2]).await;

    let mut alter = AlterShareGroupOffsetsRequest { group_id: "g".into(), ..Default::default() };
    let topic = add(&mut alter.topics);
    topic.topic_name = "t".into();
    for number in 0..3 {
        let partition = add(&mut topic.partitions);
        (partition.partition_index, partition.start_offset) = (number, number.into());
    }
    until(&brokers, &alter, |it| it.error_code == ErrorCode::NonEmptyGroup.code()).await;
    heartbeat.member_epoch = -1;
    until(&brokers, &heartbeat, |it| it.error_code == 0).await;
    let altered = until(&brokers, &alter, |it| it.error_code == 0).await;
    let codes = Vec::from_iter(altered.responses[0].partitions.iter().map(|it| it.error_code));
    assert_eq!(codes, [0, 0, ErrorCode::UnknownTopicOrPartition.code()]);
    until_offsets_are(&brokers, [(0, 3), (1, 2)]).await;

    let mut delete = DeleteShareGroupOffsetsRequest { group_id: "g".into(), ..Default::default() };
    add(&mut delete.topics).topic_name = "t".into();
    assert_eq!(until(&brokers, &delete, |it| it.error_code == 0).await.responses[0].error_code, 0);
    until_offsets_are(&brokers, [(-1, -1); 2]).await;
    until(&brokers, &alter, |it| it.error_code == 0).await;
    let delete = DeleteGroupsRequest { groups_names: vec!["g".into()], ..Default::default() };
    until(&brokers, &delete, |it| it.results[0].error_code == 0).await;
    until_offsets_are(&brokers, [(-1, -1); 2]).await;
    until(&brokers, &describe, |it| it.groups[0].error_code == ErrorCode::GroupIdNotFound.code())
        .await;
    brokers.stop().await;
}
