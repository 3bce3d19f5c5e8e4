//! A copy that keeps its old records in a bucket.

use ottla_client::admin::ConfigChange;
use ottla_client::producer::ProducerOptions;
use ottla_common::kafka_client::ClientOptions;
use ottla_common::mirror::requests::MirrorRequest;

use super::pair::{LIMITS, LINK, Side, TOPIC, promote, send, until};

async fn write_singly(side: &Side, values: std::ops::Range<u32>) {
    let producer = side.producer_with(ProducerOptions::default()).await;
    for value in values {
        send(&producer, 0, value).await.await.unwrap();
    }
}

async fn until_evicted(mirror: &Side, offset: i64) {
    let start = |id| {
        let replica = mirror.brokers.broker(id).parts().replicas.partition(TOPIC, 0);
        replica.map_or(-1, |replica| replica.log().figures().offsets.start)
    };
    until([offset; 2], async || [1, 2].map(start)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_is_tiered_while_it_copies_and_a_recopy_cuts_the_bucket_too() {
    let bucket = ottla_testing::folder();
    let properties = [
        ("bucket.url", bucket.path().to_str().unwrap()),
        ("bucket.delete.delay.ms", "200"),
        ("remote.log.manager.task.interval.ms", "50"),
    ];
    let mut source = Side::start(2).await;
    let mirror = Side::start_with(2, &properties, ClientOptions::default()).await;
    source.create(TOPIC, 1, &[("unclean.leader.election.enable", "true")]).await;
    mirror.link(source.settings()).await;
    write_singly(&source, 0..10).await;
    mirror.until_copied(&source, TOPIC).await;
    mirror.configure(ConfigChange::set("local.retention.ms", "1")).await;
    mirror.configure(ConfigChange::set("remote.storage.enable", "true")).await;
    source.brokers.stop_broker(2).await.unwrap();
    write_singly(&source, 10..20).await;
    until_evicted(&mirror, 20).await;
    mirror.until_copied(&source, TOPIC).await;

    source.brokers.stop_broker(1).await.unwrap();
    source.brokers.start_broker(2).await.unwrap();
    write_singly(&source, 100..115).await;
    mirror.topic_status(TOPIC, |topic| !topic.stopped.is_empty()).await;
    assert_eq!(mirror.values(0).await, Vec::from_iter(0..20));
    let (name, topics) = (LINK.to_owned(), vec![TOPIC.to_owned()]);
    mirror.change(MirrorRequest::Recopy { name, topics, from_start: false }).await;
    until_evicted(&mirror, 25).await;
    mirror.until_copied(&source, TOPIC).await;

    mirror.change(promote(LIMITS)).await;
    write_singly(&mirror, 200..203).await;
    until_evicted(&mirror, 28).await;
    assert_eq!(mirror.values(0).await, Vec::from_iter((0..10).chain(100..115).chain(200..203)));
    mirror.stop().await;
    source.stop().await;
}
