//! A source that loses or replaces records stops the copy, until an operator decides.

use ottla_client::admin::NewPartitions;
use ottla_client::producer::ProducerOptions;
use ottla_common::cluster_tree::MirroredTopic;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::kafka_client::ClientOptions;
use ottla_common::mirror::StopReason;
use ottla_common::mirror::requests::MirrorRequest;
use ottla_common::types::TopicPartition;
use ottla_protocol::ErrorCode;

use super::pair::{
    LIMITS, LINK, Side, TOPIC, pair, partition, pause, promote, resume, retry, send, until,
};

pub(super) fn recopy(from_start: bool) -> MirrorRequest {
    MirrorRequest::Recopy { name: LINK.to_owned(), topics: vec![TOPIC.to_owned()], from_start }
}

pub(super) async fn stop_reason(mirror: &Side) -> StopReason {
    mirror.topic_status(TOPIC, |topic| !topic.stopped.is_empty()).await.stopped[0].reason
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_keeps_what_the_source_has_lost_in_an_unclean_election() {
    let (mut source, mirror) = (Side::start(2).await, Side::start(2).await);
    source.create(TOPIC, 1, &[("unclean.leader.election.enable", "true")]).await;
    mirror.link(source.settings()).await;
    source.write(0, 0..10).await;
    source.brokers.stop_broker(2).await.unwrap();
    source.write(0, 10..20).await;
    mirror.until_copied(&source, TOPIC).await;
    source.brokers.stop_broker(1).await.unwrap();
    source.brokers.start_broker(2).await.unwrap();
    let producer = source.producer_with(ProducerOptions::default()).await;
    for value in 100..115 {
        send(&producer, 0, value).await.await.unwrap();
    }
    assert_eq!(stop_reason(&mirror).await, StopReason::Truncated { offset: 10 });
    assert_eq!(mirror.values(0).await, Vec::from_iter(0..20));
    assert_eq!(mirror.refusal(promote(LIMITS)).await.0, ErrorCode::PolicyViolation);

    assert_eq!(mirror.change(recopy(false)).await.topics, [TOPIC]);
    mirror.until_copied(&source, TOPIC).await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn the_copy_stays_when_the_source_deletes_what_it_needs_or_the_whole_topic() {
    let (source, mirror) = pair(2, 1).await;
    source.write(0, 0..10).await;
    mirror.until_copied(&source, TOPIC).await;
    mirror.change(pause()).await;
    source.write(0, 10..20).await;
    source.write(0, 20..30).await;
    source.admin.delete_records(&[(partition(0), 20)]).await.remove(0).1.unwrap();
    mirror.change(resume()).await;
    assert_eq!(stop_reason(&mirror).await, StopReason::Gap { source_start_offset: 20 });
    assert_eq!(mirror.values(0).await, Vec::from_iter(0..10));
    mirror.change(recopy(false)).await;
    mirror.until_copied(&source, TOPIC).await;

    source.admin.delete_topics(&[TOPIC]).await.unwrap().remove(0).1.unwrap();
    assert_eq!(mirror.refusal(recopy(true)).await.0, ErrorCode::PolicyViolation);
    source.create(TOPIC, 1, &[]).await;
    let producer = source.producer_with(ProducerOptions::default()).await;
    send(&producer, 0, 100).await.await.unwrap();
    assert_eq!(stop_reason(&mirror).await, StopReason::Recreated);
    assert_eq!(mirror.values(0).await, Vec::from_iter(20..30));
    mirror.change(recopy(false)).await;
    mirror.until_copied(&source, TOPIC).await;
    assert_eq!(mirror.admin.deleted_topics(Some(TOPIC)).await.unwrap().len(), 1);
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_topic_that_was_not_copied_for_too_long_is_copied_again_on_request() {
    let (source, mirror) = (Side::start(1).await, Side::start(1).await);
    source.create(TOPIC, 1, &[("cleanup.policy", "compact")]).await;
    source.write(0, 0..10).await;
    mirror.link(source.settings()).await;
    mirror.until_copied(&source, TOPIC).await;
    let config = ClientConfig::new(vec![mirror.brokers.coordinator.to_string()], "test");
    let (tree, path) = (Client::connect(config).await.unwrap(), MirroredTopic::path(TOPIC));
    // As if a day had passed.
    retry(async || {
        let (data, stat) = tree.get(&path).await.unwrap().unwrap();
        let mut topic = MirroredTopic::decode(&data).unwrap();
        *topic.outdated_at_ms.as_mut().ok_or("no deadline yet".to_owned())? = 1;
        tree.set(&path, topic.encode(), Some(stat.version)).await.map_err(|it| it.to_string())
    })
    .await;
    assert_eq!(stop_reason(&mirror).await, StopReason::Outdated);
    // Producers that have moved are still forwarded.
    mirror.write(0, 10..20).await;
    mirror.change(recopy(true)).await;
    mirror.until_copied(&source, TOPIC).await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_copy_stops_at_a_gap() {
    let (source, mirror) = pair(1, 1).await;
    // A copy that has followed its source, and has no record left.
    source.write(0, 0..5).await;
    mirror.until_copied(&source, TOPIC).await;
    source.admin.delete_records(&[(partition(0), 5)]).await.remove(0).1.unwrap();
    mirror.until_copied(&source, TOPIC).await;
    mirror.change(pause()).await;
    source.write(0, 5..10).await;
    source.admin.delete_records(&[(partition(0), 10)]).await.remove(0).1.unwrap();
    mirror.change(resume()).await;
    assert_eq!(stop_reason(&mirror).await, StopReason::Gap { source_start_offset: 10 });
    mirror.change(recopy(false)).await;
    mirror.until_copied(&source, TOPIC).await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_never_had_a_record_stops_at_a_gap_after_a_restart() {
    let (source, mut mirror) = pair(1, 1).await;
    let is_noted = |image: &ottla_metadata::image::MetadataImage| {
        image.mirrors.topic(TOPIC).is_some_and(|topic| !topic.began_empty.is_empty())
    };
    until(true, async || is_noted(&mirror.brokers.broker(1).parts().image.load())).await;
    mirror.brokers.stop_broker(1).await.unwrap();
    source.write(0, 0..10).await;
    source.admin.delete_records(&[(partition(0), 9)]).await.remove(0).1.unwrap();
    mirror.start_again(1).await;
    assert_eq!(stop_reason(&mirror).await, StopReason::Gap { source_start_offset: 9 });
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_was_added_and_trimmed_meanwhile_stops_at_its_gap() {
    let (source, mut mirror) = pair(1, 1).await;
    mirror.until_copied(&source, TOPIC).await;
    mirror.brokers.stop_broker(1).await.unwrap();
    let grown = [NewPartitions { topic: TOPIC.to_owned(), total: 2, assignments: None }];
    source.admin.create_partitions(&grown, false).await.unwrap().remove(0).1.unwrap();
    let producer = source.producer_with(ProducerOptions::default()).await;
    for value in 0..10 {
        send(&producer, 1, value).await.await.unwrap();
    }
    let added = TopicPartition::new(TOPIC, 1);
    source.admin.delete_records(&[(added, 9)]).await.remove(0).1.unwrap();
    mirror.start_again(1).await;
    assert_eq!(stop_reason(&mirror).await, StopReason::Gap { source_start_offset: 9 });
    mirror.stop().await;
    source.stop().await;
}

/// A mirror that has copied the first ten records of a topic which its source compacts at once.
async fn compacting_pair() -> (Side, Side) {
    let cleaner = [("log.cleaner.backoff.ms", "50")];
    let source = Side::start_with(1, &cleaner, ClientOptions::default()).await;
    let mirror = Side::start(1).await;
    let configs = [
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
        ("segment.ms", "1"),
    ];
    source.create(TOPIC, 1, &configs).await;
    source.write(0, 0..10).await;
    mirror.link(source.settings()).await;
    mirror.topic_status(TOPIC, |topic| topic.partitions[0].end_offset == 10).await;
    (source, mirror)
}

/// Writes until the source has removed the next record. Returns the source's end.
async fn overwrite(source: &Side) -> u32 {
    let mut written = 10;
    until(true, async || {
        source.write(0, written..written + 20).await;
        written += 20;
        !source.values(0).await.contains(&10)
    })
    .await;
    written
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_stops_where_the_source_has_compacted_meanwhile() {
    let (source, mut mirror) = compacting_pair().await;
    mirror.brokers.stop_broker(1).await.unwrap();
    overwrite(&source).await;
    mirror.start_again(1).await;
    assert_eq!(stop_reason(&mirror).await, StopReason::Outdated);
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_stops_where_the_source_has_compacted_what_it_was_too_late_for() {
    let (source, mirror) = compacting_pair().await;
    mirror.change(pause()).await;
    let written = overwrite(&source).await;
    mirror.change(resume()).await;
    assert_eq!(stop_reason(&mirror).await, StopReason::Outdated);

    mirror.change(resume()).await;
    mirror.topic_status(TOPIC, |topic| topic.partitions[0].end_offset == i64::from(written)).await;
    mirror.mismatch("was resumed although it was outdated").await;
    mirror.stop().await;
    source.stop().await;
}
