//! Records, topics, configs and offsets follow the source.

use std::collections::BTreeMap;

use ottla_client::admin::{ConfigChange, ConfigResource, NewPartitions};
use ottla_client::membership::ConsumerGroupMetadata;
use ottla_client::producer::ProducerOptions;
use ottla_common::http::Method;
use ottla_common::http_client::HttpClient;
use ottla_common::kafka_client::{ClientOptions, Connection};
use ottla_common::mirror::requests::{LinkChange, MirrorRequest};
use ottla_common::mirror::{LinkSettings, NameFilter};
use ottla_common::tls::ConnectorOptions;
use ottla_common::types::TopicPartition;
use ottla_operations::configs;
use ottla_protocol::ErrorCode;
use ottla_protocol::compression::Compression;
use ottla_protocol::messages::join_group::JoinGroupRequest;
use ottla_protocol::messages::join_group::request::JoinGroupRequestProtocol;
use ottla_protocol::messages::leave_group::LeaveGroupRequest;
use ottla_protocol::messages::offset_commit::OffsetCommitRequest;
use ottla_protocol::messages::offset_commit::request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_for_leader_epoch::OffsetForLeaderEpochRequest;
use ottla_protocol::messages::offset_for_leader_epoch::request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::messages::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
use ottla_protocol::messages::sync_group::SyncGroupRequest;

use super::pair::{
    GROUP, LIMITS, LINK, Side, TOPIC, pair, partition, pause, promote, resume, retry, send, until,
};

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn batches_keep_their_bytes_while_brokers_fail_on_both_sides() {
    let (mut source, mut mirror) = pair(2, 2).await;
    for (id, first) in [(1, 0), (2, 100)] {
        source.write(0, first..first + 20).await;
        source.brokers.stop_broker(id).await.unwrap();
        source.write(0, first + 20..first + 40).await;
        source.write(1, first..first + 40).await;
        mirror.brokers.stop_broker(id).await.unwrap();
        source.write(0, first + 40..first + 100).await;
        source.start_again(id).await;
        mirror.start_again(id).await;
    }
    let options = ProducerOptions { compression: Compression::Zstd, ..ProducerOptions::default() };
    send(&source.producer_with(options).await, 1, 7).await.await.unwrap();
    let shop = source.begin("shop").await;
    send(&shop, 1, 8).await.await.unwrap();
    shop.abort_transaction().await.unwrap();
    shop.begin_transaction().await.unwrap();
    send(&shop, 1, 9).await.await.unwrap();
    shop.commit_transaction().await.unwrap();
    let stable = async |side: &Side| {
        let data = side.fetch(&partition(1), 0, 1).await.ok()?;
        Some((data.last_stable_offset, data.aborted_transactions?.len()))
    };
    until(Some((85, 1)), async || stable(&mirror).await).await;
    mirror.until_copied(&source, TOPIC).await;
    assert_eq!(mirror.values(0).await, Vec::from_iter(0..200));

    let [there, here] = [&source, &mirror].map(|side| side.admin.cluster().metadata());
    let [there, here] = [&there, &here].map(|metadata| metadata.topic(TOPIC).unwrap());
    assert_eq!(there.id, here.id);
    assert!(here.partitions[0].leader_epoch >= there.partitions[0].leader_epoch);
    mirror.topic_status(TOPIC, |topic| topic.lag == 0 && topic.source_records == 285).await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn topics_partitions_configs_and_log_starts_follow() {
    let retention = [("log.retention.ms", "987654321")];
    let source = Side::start_with(1, &retention, ClientOptions::default()).await;
    let mirror = Side::start(2).await;
    source.create(TOPIC, 1, &[("max.message.bytes", "5000")]).await;
    for name in ["private", "taken"] {
        source.create(name, 1, &[]).await;
    }
    mirror.create("taken", 1, &[]).await;
    source.write(0, 0..50).await;
    // Inside of a batch.
    source.admin.delete_records(&[(partition(0), 37)]).await.remove(0).1.unwrap();
    let topics = NameFilter { exclude: vec!["priv.*".to_owned()], ..NameFilter::all() };
    mirror.link(LinkSettings { topics, replication_factor: Some(2), ..source.settings() }).await;
    mirror.until_copied(&source, TOPIC).await;
    assert_eq!(mirror.read(&partition(0)).await.0, 37);
    let image = mirror.brokers.broker(1).parts().image.clone();
    let config = async |key: &str| image.load().topic_overrides(TOPIC).get(key).cloned();
    until(Some("987654321".to_owned()), async || config("retention.ms").await).await;
    assert_eq!(config("max.message.bytes").await.as_deref(), Some("5000"));

    let grown = [NewPartitions { topic: TOPIC.to_owned(), total: 2, assignments: None }];
    let refused = mirror.admin.create_partitions(&grown, false).await.unwrap().remove(0).1;
    assert_eq!(refused.unwrap_err().code(), Some(ErrorCode::PolicyViolation));
    source.admin.create_partitions(&grown, false).await.unwrap().remove(0).1.unwrap();
    let change = vec![ConfigChange::delete("max.message.bytes")];
    configs::alter(&source.admin, ConfigResource::topic(TOPIC), change).await.unwrap();
    source.create("later", 1, &[]).await;
    source.admin.delete_records(&[(partition(0), 45)]).await.remove(0).1.unwrap();
    send(&source.producer_with(ProducerOptions::default()).await, 1, 5).await.await.unwrap();
    mirror.until_copied(&source, TOPIC).await;
    mirror.until_copied(&source, "later").await;
    until(None, async || config("max.message.bytes").await).await;
    let is_named = |problem: &String| problem.contains("topic taken is not mirrored");
    until(true, async || mirror.status().await.problems.iter().any(is_named)).await;
    assert!(image.load().topic("private").is_none());
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_log_is_copied_with_its_gaps() {
    let cleaner = [("log.cleaner.backoff.ms", "50")];
    let source = Side::start_with(1, &cleaner, ClientOptions::default()).await;
    let mirror = Side::start(1).await;
    let configs =
        [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
    source.create(TOPIC, 1, &configs).await;
    let mut written = 0;
    until(true, async || {
        source.write(0, written..written + 20).await;
        written += 20;
        source.values(0).await.len() < written as usize
    })
    .await;
    mirror.link(source.settings()).await;
    mirror.topic_status(TOPIC, |topic| topic.partitions[0].end_offset == i64::from(written)).await;
    let values = mirror.values(0).await;
    assert!(
        values.len() < written as usize && values.ends_with(&Vec::from_iter(written - 10..written))
    );
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_show_the_lag_of_a_throttled_link() {
    let http = [("http.listen", "127.0.0.1:0")];
    let mirror = Side::start_with(1, &http, ClientOptions::default()).await;
    let source = Side::start(1).await;
    source.create(TOPIC, 1, &[]).await;
    for first in [0, 1000, 2000] {
        source.write(0, first..first + 1000).await;
    }
    // The first batch takes hours to pay for.
    mirror.link(LinkSettings { throttle: Some(1), ..source.settings() }).await;
    let status = mirror.topic_status(TOPIC, |topic| topic.partitions[0].end_offset > 0).await;
    assert!(status.lag >= 1000, "{status:?}");
    let url = format!("http://{}/metrics", mirror.brokers.broker(1).http_address.unwrap());
    let client = HttpClient::new(ConnectorOptions::default(), 1 << 24);
    let page = client.send(Method::GET, &url, &[], Default::default()).await.unwrap().body;
    let page = String::from_utf8_lossy(&page);
    let lag = format!("ottla_mirror_lag_records{{link=\"move\",topic=\"orders\"}} {}", status.lag);
    let copied =
        format!("ottla_mirror_copied_records_total{{link=\"move\"}} {}", 3000 - status.lag);
    assert!(page.contains(&lag) && page.contains(&copied), "{page}");

    let change = LinkChange { throttle: Some(0), ..LinkChange::default() };
    mirror.change(MirrorRequest::Alter { name: LINK.to_owned(), change }).await;
    mirror.until_copied(&source, TOPIC).await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_is_ahead_of_the_copy_waits() {
    let (mut source, mirror) = pair(1, 1).await;
    source.write(0, 0..10).await;
    mirror.until_copied(&source, TOPIC).await;
    mirror.change(pause()).await;
    // The next records are of a later leader epoch.
    source.brokers.stop_broker(1).await.unwrap();
    source.start_again(1).await;
    source.write(0, 10..30).await;
    mirror.topic_status(TOPIC, |topic| topic.lag == 20).await;

    let ahead = mirror.fetch(&partition(0), 25, 0).await.unwrap();
    assert_eq!((ahead.error_code, ahead.high_watermark), (0, 10));
    let end_of = async |leader_epoch| {
        let partitions = vec![OffsetForLeaderPartition { leader_epoch, ..Default::default() }];
        let topics =
            vec![OffsetForLeaderTopic { topic: TOPIC.into(), partitions, ..Default::default() }];
        let request = OffsetForLeaderEpochRequest { topics, ..Default::default() };
        let response = mirror.admin.cluster().send_to_any(&request).await.unwrap();
        let found = &response.topics[0].partitions[0];
        (ErrorCode::from_code(found.error_code), found.end_offset)
    };
    assert_eq!(end_of(0).await, (ErrorCode::None, i64::MAX));
    assert_eq!(end_of(1).await.0, ErrorCode::OffsetNotAvailable);
    mirror.change(resume()).await;
    mirror.until_copied(&source, TOPIC).await;
    assert_eq!(end_of(0).await, (ErrorCode::None, 10));
    mirror.stop().await;
    source.stop().await;
}

/// Returns the error and the member ID.
async fn join(coordinator: &Connection) -> (ErrorCode, String) {
    let request = JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        protocol_type: "test".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "any".into(), ..Default::default() }],
        ..JoinGroupRequest::default()
    };
    let response = coordinator.dispatch(3, &request).await.unwrap().await.unwrap();
    (ErrorCode::from_code(response.error_code), response.member_id.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_moves_with_its_offsets_once_its_members_have_left_the_source() {
    let (source, mirror) = pair(1, 1).await;
    source.commit(5).await;
    until(Some(5), async || mirror.committed().await).await;
    let there = source.admin.cluster().any_connection().await.unwrap();
    let here = mirror.admin.cluster().any_connection().await.unwrap();
    let (joined, member_id) = join(&there).await;
    assert_eq!(joined, ErrorCode::None);
    until(true, async || mirror.status().await.groups.iter().any(|it| it.has_members_at_source))
        .await;
    assert_eq!(join(&here).await.0, ErrorCode::CoordinatorLoadInProgress);
    let thread = StreamsGroupHeartbeatRequest { group_id: GROUP.into(), ..Default::default() };
    let refused = here.send(&thread).await.unwrap().error_code;
    assert_eq!(ErrorCode::from_code(refused), ErrorCode::CoordinatorLoadInProgress);

    let leave = LeaveGroupRequest {
        group_id: GROUP.into(),
        member_id: member_id.into(),
        ..Default::default()
    };
    there.dispatch(2, &leave).await.unwrap().await.unwrap();
    source.commit(3).await;
    until(Some(3), async || mirror.committed().await).await;
    retry(async || Some(join(&here).await.0).filter(|code| !code.is_none()).map_or(Ok(()), Err))
        .await;
    source.commit(9).await;
    until(true, async || mirror.status().await.groups.iter().any(|it| it.has_members_here)).await;
    assert_eq!(mirror.committed().await, Some(3));
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_commit_just_before_leaving_the_source_follows_into_a_promoted_topic() {
    let (source, mirror) = pair(1, 1).await;
    source.write(0, 0..10).await;
    assert_eq!((source.committed().await, mirror.committed().await), (None, None));
    let there = source.admin.cluster().any_connection().await.unwrap();
    let (group_id, member_id) = (|| GROUP.into(), join(&there).await.1);
    let member_id = || member_id.as_str().into();
    let sync = SyncGroupRequest {
        group_id: group_id(),
        member_id: member_id(),
        generation_id: 1,
        ..Default::default()
    };
    assert_eq!(there.dispatch(2, &sync).await.unwrap().await.unwrap().error_code, 0);
    until(true, async || mirror.status().await.groups.iter().any(|it| it.has_members_at_source))
        .await;
    mirror.change(promote(LIMITS)).await;

    let partitions =
        vec![OffsetCommitRequestPartition { committed_offset: 7, ..Default::default() }];
    let commit = OffsetCommitRequest {
        group_id: group_id(),
        member_id: member_id(),
        generation_id_or_member_epoch: 1,
        topics: vec![OffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    };
    there.dispatch(7, &commit).await.unwrap().await.unwrap();
    let leave =
        LeaveGroupRequest { group_id: group_id(), member_id: member_id(), ..Default::default() };
    there.dispatch(2, &leave).await.unwrap().await.unwrap();
    assert_eq!(source.committed().await, Some(7));
    until(Some(7), async || mirror.committed().await).await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_stays_at_the_source_while_a_transaction_withholds_its_mirrored_offsets() {
    for has_member in [true, false] {
        let (source, mirror) = (Side::start(1).await, Side::start(1).await);
        source.create(TOPIC, 1, &[]).await;
        source.create("other", 1, &[]).await;
        source.commit(5).await;
        let other = BTreeMap::from([(TopicPartition::new("other", 0), 1)]);
        source.admin.set_group_offsets(GROUP, &other).await.unwrap().remove(0).1.unwrap();
        let shop = source.begin("shop").await;
        let next = BTreeMap::from([(partition(0), 8)]);
        shop.send_offsets(&ConsumerGroupMetadata::new(GROUP), &next).await.unwrap();
        if has_member {
            let there = source.admin.cluster().any_connection().await.unwrap();
            assert_eq!(join(&there).await.0, ErrorCode::None);
        }
        let topics = NameFilter { include: vec![TOPIC.to_owned()], ..NameFilter::default() };
        mirror.link(LinkSettings { topics, ..source.settings() }).await;
        mirror.until_copied(&source, TOPIC).await;

        assert_eq!(mirror.committed().await, None);
        until(true, async || {
            let link = retry(async || mirror.admin.check_mirror(LINK).await).await.remove(0);
            let mut found = link.mismatches.into_iter().flatten();
            found.any(|mismatch| mismatch.reason.contains("in orders-0 is not copied yet"))
        })
        .await;
        let here = mirror.admin.cluster().any_connection().await.unwrap();
        assert_eq!(join(&here).await.0, ErrorCode::CoordinatorLoadInProgress);
        shop.commit_transaction().await.unwrap();
        until(Some(8), async || mirror.committed().await).await;
        mirror.stop().await;
        source.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_in_a_topic_that_is_not_mirrored_keeps_no_group_at_the_source() {
    let (source, mirror) = (Side::start(1).await, Side::start(1).await);
    source.create(TOPIC, 1, &[]).await;
    source.create("other", 1, &[]).await;
    source.commit(5).await;
    let shop = source.begin("shop").await;
    let next = BTreeMap::from([(partition(0), 8)]);
    shop.send_offsets(&ConsumerGroupMetadata::new(GROUP), &next).await.unwrap();
    let there = source.admin.cluster().any_connection().await.unwrap();
    assert_eq!(join(&there).await.0, ErrorCode::None);
    let topics = NameFilter { include: vec!["other".to_owned()], ..NameFilter::default() };
    mirror.link(LinkSettings { topics, ..source.settings() }).await;
    mirror.until_copied(&source, "other").await;

    assert_eq!(mirror.committed().await, None);
    let here = mirror.admin.cluster().any_connection().await.unwrap();
    assert_eq!(join(&here).await.0, ErrorCode::None);
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_without_offsets_is_in_one_cluster_also_during_a_pause() {
    let (source, mirror) = pair(1, 1).await;
    // Both wait until the group has a coordinator.
    assert_eq!((source.committed().await, mirror.committed().await), (None, None));
    let there = source.admin.cluster().any_connection().await.unwrap();
    let here = mirror.admin.cluster().any_connection().await.unwrap();
    assert_eq!(join(&there).await.0, ErrorCode::None);
    until(true, async || mirror.status().await.groups.iter().any(|it| it.has_members_at_source))
        .await;
    assert_eq!(join(&here).await.0, ErrorCode::CoordinatorLoadInProgress);
    mirror.change(pause()).await;
    until(0, async || mirror.status().await.groups.len()).await;
    assert_eq!(join(&here).await.0, ErrorCode::CoordinatorLoadInProgress);
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_has_joined_keeps_its_offsets_when_the_source_deletes_them() {
    let (source, mirror) = pair(1, 1).await;
    source.commit(5).await;
    until(Some(5), async || mirror.committed().await).await;
    let here = mirror.admin.cluster().any_connection().await.unwrap();
    let (joined, member_id) = join(&here).await;
    assert_eq!(joined, ErrorCode::None);
    let member_id = member_id.into();
    let leave = LeaveGroupRequest { group_id: GROUP.into(), member_id, ..Default::default() };
    here.dispatch(2, &leave).await.unwrap().await.unwrap();
    source.admin.delete_group(GROUP).await.unwrap();
    mirror.until_equal().await;
    assert_eq!(mirror.committed().await, Some(5));
    mirror.stop().await;
    source.stop().await;
}
