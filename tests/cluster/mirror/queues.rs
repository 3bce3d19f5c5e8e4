//! A share group on the cluster that holds the copy.

use std::collections::BTreeMap;

use ottla_client::admin::{ConfigChange, ConfigResource};
use ottla_client::share_consumer::{Acknowledgement, ShareConsumer};
use ottla_common::kafka_client::ClientOptions;
use ottla_common::mirror::LinkSettings;
use ottla_common::mirror::requests::MirrorRequest;
use ottla_common::types::TopicPartition;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;

use super::pair::{GROUP, LINK, Side, TOPIC, connect, partition, retry, until};

const DEAD_LETTERS: &str = "dlq.orders";

/// Both the queue and its dead-letter topic are mirrored. Rejects the queue's one record.
async fn reject_a_copied_record(forwards: bool) -> (Side, Side, ShareConsumer) {
    let properties = [
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("group.share.max.record.lock.duration.ms", "600000"),
        ("group.share.record.lock.duration.ms", "600000"),
        ("group.share.assignment.interval.ms", "0"),
    ];
    let source = Side::start(1).await;
    let mirror = Side::start_with(1, &properties, ClientOptions::default()).await;
    source.create(TOPIC, 1, &[]).await;
    source.create(DEAD_LETTERS, 1, &[("errors.deadletterqueue.group.enable", "true")]).await;
    source.write(0, 0..1).await;
    mirror.link(LinkSettings { forwards, ..source.settings() }).await;
    mirror.until_copied(&source, TOPIC).await;
    mirror.until_copied(&source, DEAD_LETTERS).await;
    let configs = vec![
        ConfigChange::set("share.auto.offset.reset", "earliest"),
        ConfigChange::set("errors.deadletterqueue.topic.name", DEAD_LETTERS),
    ];
    let changes = [(ConfigResource::group(GROUP), configs)];
    mirror.admin.incremental_alter_configs(&changes, false).await.unwrap().remove(0).1.unwrap();

    let cluster = connect(&mirror.brokers, ClientOptions::default()).await;
    let mut consumer = ShareConsumer::join(cluster, GROUP, vec![TOPIC.to_owned()]).unwrap();
    let acquired = retry(async || consumer.poll(1).await.unwrap().ok_or("no record")).await;
    consumer.acknowledge(&acquired, &[Acknowledgement::Reject]).await.unwrap();
    (source, mirror, consumer)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_is_forwarded_to_the_source() {
    let (source, mirror, _consumer) = reject_a_copied_record(true).await;
    until(false, async || source.read(&TopicPartition::new(DEAD_LETTERS, 0)).await.1.is_empty())
        .await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_dead_letter_topic_is_reported_while_the_group_reads() {
    let (source, mirror, consumer) = reject_a_copied_record(false).await;
    let problems = &mirror.brokers.broker(1).parts().problems;
    let warns = || problems.sentences().concat().contains("is a read-only copy");
    until(true, async || warns()).await;
    drop(consumer);
    until(false, async || warns()).await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_start_of_a_share_group_follows_the_source_and_is_clamped_in_a_failover() {
    let small = [("share.coordinator.state.topic.num.partitions", "1")];
    let source = Side::start_with(1, &small, ClientOptions::default()).await;
    let mirror = Side::start_with(1, &small, ClientOptions::default()).await;
    source.create(TOPIC, 1, &[]).await;
    source.write(0, 0..10).await;
    mirror.link(source.settings()).await;
    mirror.until_copied(&source, TOPIC).await;
    let start =
        async || mirror.admin.share_group_offsets(GROUP).await.ok()?.get(&partition(0))?.start;
    for offset in [7, 3, 14] {
        let offsets = BTreeMap::from([(partition(0), offset)]);
        retry(async || source.admin.set_share_group_offsets(GROUP, &offsets).await?.remove(0).1)
            .await;
        until(Some(offset), async || start().await).await;
    }
    let failover = MirrorRequest::Failover { name: LINK.to_owned(), topics: Vec::new() };
    let clamped = mirror.change(failover).await.opened.remove(0).clamped;
    assert_eq!((clamped[0].from, clamped[0].to, start().await), (14, 10, Some(10)));
    mirror.stop().await;
    source.stop().await;
}

/// Epoch 0 joins the group, and -1 leaves it.
async fn heartbeat(side: &Side, member_epoch: i32) -> ErrorCode {
    let request = ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "worker".into(),
        member_epoch,
        subscribed_topic_names: (member_epoch == 0).then(|| vec![TOPIC.into()]),
        ..Default::default()
    };
    let coordinator = side.admin.cluster().any_connection().await.unwrap();
    ErrorCode::from_code(coordinator.dispatch(1, &request).await.unwrap().await.unwrap().error_code)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_a_share_group_waits_until_the_last_has_left_the_source() {
    let properties = [
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("group.share.max.session.timeout.ms", "600000"),
        ("group.share.session.timeout.ms", "600000"),
    ];
    let source = Side::start_with(1, &properties, ClientOptions::default()).await;
    let mirror = Side::start_with(1, &properties, ClientOptions::default()).await;
    source.create(TOPIC, 1, &[]).await;
    mirror.link(source.settings()).await;
    mirror.until_copied(&source, TOPIC).await;
    // Both wait until the group has a coordinator.
    assert_eq!((source.committed().await, mirror.committed().await), (None, None));
    assert_eq!(heartbeat(&source, 0).await, ErrorCode::None);
    until(true, async || mirror.status().await.groups.iter().any(|it| it.has_members_at_source))
        .await;
    assert_eq!(heartbeat(&mirror, 0).await, ErrorCode::CoordinatorLoadInProgress);
    assert_eq!(heartbeat(&source, -1).await, ErrorCode::None);
    until(ErrorCode::None, async || heartbeat(&mirror, 0).await).await;
    mirror.stop().await;
    source.stop().await;
}
