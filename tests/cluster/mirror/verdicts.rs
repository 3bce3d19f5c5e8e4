//! What a copy lacks, or may lack, is never shown as equal.

use ottla_client::admin::{ConfigChange, NewPartitions};
use ottla_client::producer::ProducerOptions;
use ottla_common::http::Method;
use ottla_common::http_client::HttpClient;
use ottla_common::kafka_client::ClientOptions;
use ottla_common::mirror::LinkSettings;
use ottla_common::mirror::comparison::{Aspect, MirrorVerdict};
use ottla_common::tls::ConnectorOptions;

use super::pair::{LIMITS, Side, TOPIC, pair, partition, pause, promote, resume, send, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_mirror_and_one_without_its_source_are_unknown() {
    let (source, mirror) = pair(1, 1).await;
    mirror.until_equal().await;
    mirror.change(pause()).await;
    let found = mirror.mismatch("is paused").await;
    assert_eq!((found.aspect, found.verdict), (Aspect::Link, MirrorVerdict::Unknown));
    mirror.change(resume()).await;
    mirror.until_equal().await;
    source.stop().await;
    until(true, async || {
        let all = mirror.status().await.mismatches.unwrap();
        all.iter().any(|it| it.aspect == Aspect::Link && it.reason.contains("cannot reach"))
    })
    .await;
    mirror.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_without_topics_reports_the_silence_of_its_source() {
    let http = [("http.listen", "127.0.0.1:0")];
    let source = Side::start(1).await;
    let mirror = Side::start_with(1, &http, ClientOptions::default()).await;
    mirror.link(source.settings()).await;
    source.stop().await;
    let url = format!("http://{}/metrics", mirror.brokers.broker(1).http_address.unwrap());
    let client = HttpClient::new(ConnectorOptions::default(), 1 << 24);
    until(true, async || {
        let page = client.send(Method::GET, &url, &[], Default::default()).await.unwrap().body;
        let page = String::from_utf8_lossy(&page);
        page.contains("ottla_mirror_source_silence_seconds{link=\"move\"}")
    })
    .await;
    mirror.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_safer_of_two_defaults_holds_and_too_few_replicas_are_reported() {
    let strict = [("min.insync.replicas", "2")];
    let source = Side::start_with(2, &strict, ClientOptions::default()).await;
    let mirror = Side::start(1).await;
    source.create(TOPIC, 1, &[]).await;
    source.create("__remote_log_metadata", 1, &[]).await;
    mirror.link(source.settings()).await;
    assert_eq!(mirror.mismatch("replication factor here is 1").await.aspect, Aspect::Configs);
    assert_eq!(mirror.config("min.insync.replicas").as_deref(), Some("2"));
    assert_eq!(mirror.status().await.topics.len(), 1, "the brokers' own topic is left out");
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_keeps_as_much_as_its_source_and_counts_what_it_has_deleted() {
    let http = [("http.listen", "127.0.0.1:0")];
    let source = Side::start(1).await;
    let mirror = Side::start_with(1, &http, ClientOptions::default()).await;
    source.create(TOPIC, 1, &[]).await;
    source.write(0, 0..10).await;
    mirror.link(LinkSettings { is_standby: true, ..source.settings() }).await;
    mirror.until_copied(&source, TOPIC).await;
    source.configure(ConfigChange::set("retention.ms", "-1")).await;
    until(Some("-1".to_owned()), async || mirror.config("retention.ms")).await;

    mirror.admin.delete_records(&[(partition(0), 4)]).await.remove(0).1.unwrap();
    assert_eq!(mirror.mismatch("has deleted 4 offsets").await.verdict, MirrorVerdict::Different);
    assert_eq!(mirror.status().await.topics[0].deleted_offsets, 4);
    let url = format!("http://{}/metrics", mirror.brokers.broker(1).http_address.unwrap());
    let client = HttpClient::new(ConnectorOptions::default(), 1 << 24);
    let page = client.send(Method::GET, &url, &[], Default::default()).await.unwrap().body;
    let page = String::from_utf8_lossy(&page);
    assert!(page.contains("ottla_mirror_different{link=\"move\",aspect=\"records\"} 1"), "{page}");
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_have_expired_at_the_source_too_are_no_difference() {
    let (source, mirror) = (Side::start(1).await, Side::start(1).await);
    // The source looks for expired segments only every five minutes.
    source.create(TOPIC, 1, &[("retention.ms", "1")]).await;
    source.write(0, 0..10).await;
    mirror.link(source.settings()).await;
    mirror.until_copied(&source, TOPIC).await;
    mirror.admin.delete_records(&[(partition(0), 10)]).await.remove(0).1.unwrap();
    mirror.until_equal().await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn late_writes_to_a_new_partition_or_a_new_topic_of_the_source_are_reported() {
    let (source, mirror) = pair(1, 1).await;
    mirror.change(promote(LIMITS)).await;
    let grown = [NewPartitions { topic: TOPIC.to_owned(), total: 2, assignments: None }];
    source.admin.create_partitions(&grown, false).await.unwrap().remove(0).1.unwrap();
    mirror.until_equal().await;
    send(&source.producer_with(ProducerOptions::default()).await, 1, 1).await.await.unwrap();
    mirror.mismatch("has created orders-1").await;

    source.admin.purge_topics(&[TOPIC]).await.unwrap().remove(0).1.unwrap();
    source.create(TOPIC, 1, &[]).await;
    send(&source.producer_with(ProducerOptions::default()).await, 0, 2).await.await.unwrap();
    mirror.mismatch("has created orders-0").await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_registry_names_the_mirror_that_copies_its_topic() {
    let registry = [("schema.registry.listen", "127.0.0.1:0")];
    let source = Side::start(1).await;
    let mirror = Side::start_with(1, &registry, ClientOptions::default()).await;
    source.create("_schemas", 1, &[("cleanup.policy", "compact")]).await;
    mirror.link(source.settings()).await;
    mirror.until_copied(&source, "_schemas").await;
    let base = mirror.brokers.broker(1).registry_url.clone().unwrap();
    let (url, body) = (format!("{base}/subjects/orders/versions"), r#"{"schema": "\"int\""}"#);
    let client = HttpClient::new(ConnectorOptions::default(), 1 << 20);
    let headers = [("content-type", "application/json")];
    let answer = client.send(Method::POST, &url, &headers, body.into()).await.unwrap().body;
    let answer = String::from_utf8_lossy(&answer);
    assert!(answer.contains("mirror 'move' copies the topic _schemas"), "{answer}");
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_difference_is_found_again_after_each_broker_has_failed() {
    let (source, mut mirror) = pair(2, 1).await;
    source.write(0, 0..10).await;
    source.commit(8).await;
    until(Some(8), async || mirror.committed().await).await;
    mirror.until_copied(&source, TOPIC).await;
    mirror.commit(2).await;
    mirror.configure(ConfigChange::set("max.message.bytes", "7000")).await;
    mirror.admin.delete_records(&[(partition(0), 4)]).await.remove(0).1.unwrap();
    for id in [1, 2] {
        mirror.brokers.stop_broker(id).await.unwrap();
        let found = async || Vec::from_iter(mirror.compared().await.iter().map(|it| it.aspect));
        until(vec![Aspect::Records, Aspect::Configs, Aspect::Groups], found).await;
        mirror.start_again(id).await;
    }
    assert_eq!(mirror.committed().await, Some(2));
    mirror.stop().await;
    source.stop().await;
}
