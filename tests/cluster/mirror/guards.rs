//! What a mirror must not take from its source, and must not hide.

use ottla_common::cluster_tree::MirroredTopic;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::kafka_client::ClientOptions;
use ottla_common::mirror::{MirrorState, StopReason};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::metadata::MetadataRequest;
use ottla_protocol::messages::metadata::request::MetadataRequestTopic;

use super::pair::{LIMITS, Side, TOPIC, pair, pause, promote, resume, retry, until};

/// Pauses the link, and waits until it has forgotten the source's groups.
async fn interrupt(mirror: &Side) {
    mirror.change(pause()).await;
    until(0, async || mirror.status().await.groups.len()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_at_the_address_of_the_source_supplies_no_offsets() {
    let (source, mirror) = pair(1, 1).await;
    source.commit(5).await;
    until(Some(5), async || mirror.committed().await).await;
    let listeners = format!("PLAINTEXT://{}", source.brokers.bootstrap());
    source.stop().await;
    let other = Side::start_with(1, &[("listeners", &listeners)], ClientOptions::default()).await;
    other.create(TOPIC, 1, &[]).await;
    other.commit(0).await;
    let is_refusal =
        |it: &String| it.contains("cannot copy offsets") && it.contains("belongs to cluster");
    until(true, async || mirror.status().await.problems.iter().any(is_refusal)).await;
    assert_eq!(mirror.committed().await, Some(5));
    mirror.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_offsets_in_a_recreated_topic_are_not_copied() {
    let (source, mirror) = pair(1, 1).await;
    source.commit(5).await;
    until(Some(5), async || mirror.committed().await).await;
    interrupt(&mirror).await;
    source.admin.delete_topics(&[TOPIC]).await.unwrap().remove(0).1.unwrap();
    source.create(TOPIC, 1, &[]).await;
    source.commit(9).await;
    mirror.change(resume()).await;
    let status = mirror.topic_status(TOPIC, |topic| !topic.stopped.is_empty()).await;
    assert_eq!(status.stopped[0].reason, StopReason::Recreated);
    assert_eq!(mirror.committed().await, Some(5));
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_in_a_promoted_topic_is_not_undone() {
    let (source, mirror) = pair(1, 1).await;
    source.write(0, 0..10).await;
    source.commit(5).await;
    mirror.change(promote(LIMITS)).await;
    assert_eq!(mirror.committed().await, Some(5));
    mirror.commit(2).await;
    // Like a change of the group's coordinator.
    interrupt(&mirror).await;
    mirror.change(resume()).await;
    until(1, async || mirror.status().await.groups.len()).await;
    assert_eq!(mirror.committed().await, Some(2));
    source.commit(7).await;
    until(Some(7), async || mirror.committed().await).await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_of_the_source_is_not_created_on_demand() {
    let (source, mirror) = pair(1, 1).await;
    mirror.admin.delete_topics(&[TOPIC]).await.unwrap().remove(0).1.unwrap();
    let asked = |name: &str| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
    let request = MetadataRequest {
        topics: Some(vec![asked(TOPIC), asked("own")]),
        allow_auto_topic_creation: true,
        ..MetadataRequest::default()
    };
    let codes = retry(async || {
        let response = mirror.admin.cluster().send_to_any(&request).await.unwrap();
        let codes = [0, 1].map(|at| ErrorCode::from_code(response.topics[at].error_code));
        if codes[1].is_none() { Ok(codes) } else { Err(codes) }
    })
    .await;
    assert_eq!(codes[0], ErrorCode::LeaderNotAvailable);
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_silent_leader_makes_the_source_silent() {
    let single = [("default.replication.factor", "1")];
    let mut source = Side::start_with(2, &single, ClientOptions::default()).await;
    let mirror = Side::start(1).await;
    source.create(TOPIC, 2, &[]).await;
    mirror.link(source.settings()).await;
    mirror.until_copied(&source, TOPIC).await;
    source.brokers.stop_broker(2).await.unwrap();
    until(true, async || mirror.status().await.source_silence_ms > 3_000).await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_promotion_is_rolled_back_and_can_be_repeated() {
    // One of the two brokers coordinates groups, but leads no copy.
    let (source, mirror) = (Side::start(1).await, Side::start(2).await);
    source.create(TOPIC, 1, &[]).await;
    mirror.link(source.settings()).await;
    mirror.until_copied(&source, TOPIC).await;
    let config = ClientConfig::new(vec![mirror.brokers.coordinator.to_string()], "test");
    let (tree, path) = (Client::connect(config).await.unwrap(), MirroredTopic::path(TOPIC));
    let read = async || MirroredTopic::decode(&tree.get(&path).await.unwrap().unwrap().0).unwrap();
    let left = MirroredTopic { state: MirrorState::Draining, deadline_ms: Some(1), ..read().await };
    tree.set(&path, left.encode(), None).await.unwrap();
    until(MirrorState::Mirroring, async || read().await.state).await;
    mirror.write(0, 0..3).await;
    assert_eq!(source.values(0).await, [0, 1, 2]);
    source.commit(2).await;
    retry(async || mirror.admin.change_mirror(&promote(LIMITS)).await).await;
    assert_eq!((mirror.values(0).await, mirror.committed().await), (vec![0, 1, 2], Some(2)));
    mirror.stop().await;
    source.stop().await;
}
