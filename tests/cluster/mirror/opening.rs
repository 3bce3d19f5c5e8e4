//! Forwarding, promotion, failover and the way back.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use ottla_client::producer::{Producer, ProducerOptions};
use ottla_common::cluster_tree::ProducerIdRange;
use ottla_common::mirror::requests::{LinkChange, MirrorRequest, PromoteLimits};
use ottla_common::mirror::status::ClampedOffset;
use ottla_common::mirror::{CutRecords, LinkSettings, MirrorState};
use ottla_protocol::ErrorCode;
use ottla_protocol::record_batch::BatchHeader;

use super::pair::{GROUP, LIMITS, LINK, Side, TOPIC, pair, partition, pause, promote, send, until};

/// Writes consecutive values, several at a time, until it is to stop.
async fn load(producer: Producer, partition: i32, count: &AtomicU32, is_done: &AtomicBool) {
    while !is_done.load(Ordering::Relaxed) {
        let (first, mut deliveries) = (count.load(Ordering::Relaxed), Vec::new());
        for value in first..first + 5 {
            deliveries.push(send(&producer, partition, value).await);
            tokio::time::sleep(std::time::Duration::from_millis(4)).await;
        }
        for delivery in deliveries {
            delivery.await.unwrap();
        }
        count.store(first + 5, Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn producers_lose_and_repeat_nothing_across_a_rollback_and_a_promotion() {
    let (source, mirror) = pair(2, 2).await;
    let (counts, is_done) = ([AtomicU32::new(0), AtomicU32::new(0)], AtomicBool::new(false));
    let options = ProducerOptions { linger_ms: 0, ..ProducerOptions::default() };
    let idempotent = load(mirror.producer_with(options.clone()).await, 0, &counts[0], &is_done);
    let options = ProducerOptions { idempotent: false, in_flight_max: 1, ..options };
    let plain = load(mirror.producer_with(options).await, 1, &counts[1], &is_done);
    let count = |number: usize| counts[number].load(Ordering::Relaxed);
    let more = async || {
        let before = [count(0), count(1)];
        until(true, async || count(0) > before[0] + 5 && count(1) > before[1] + 5).await;
    };
    let operator = async {
        more().await;
        let (code, message) =
            mirror.refusal(promote(PromoteLimits { pause_ms: 0, ..LIMITS })).await;
        assert!(code == ErrorCode::RequestTimedOut && message.contains("rolled back"), "{message}");
        more().await;
        source.commit(4).await;
        let opened = mirror.change(promote(LIMITS)).await.opened;
        more().await;
        is_done.store(true, Ordering::Relaxed);
        opened
    };
    let ((), (), opened) = tokio::join!(idempotent, plain, operator);
    assert_eq!(mirror.committed().await, Some(4));
    assert_eq!(mirror.values(0).await, Vec::from_iter(0..count(0)));
    // A broker that may have lost its lease has a producer repeat a batch, as any timeout does.
    let mut plain = mirror.values(1).await;
    plain.sort_unstable();
    plain.dedup();
    assert_eq!(plain, Vec::from_iter(0..count(1)));
    let forwarded = source.read(&partition(0)).await.1;
    assert_eq!(opened[0].partitions[0].end_offset, source.values(0).await.len() as i64);
    assert!(mirror.read(&partition(0)).await.1.starts_with(&forwarded));
    assert!(ProducerIdRange::of(BatchHeader::parse(&forwarded[0]).unwrap().producer_id).is_some());

    // A producer that was forgotten at the source shows as lag.
    source.write(0, 0..3).await;
    mirror.topic_status(TOPIC, |it| it.state == MirrorState::Promoted && it.lag == 3).await;
    mirror.change(MirrorRequest::Delete { name: LINK.to_owned() }).await;
    assert_eq!(mirror.admin.list_mirrors().await.unwrap(), []);
    mirror.write(0, 0..1).await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_names_what_stands_in_its_way() {
    let (source, mirror) = pair(1, 1).await;
    mirror.write(0, 0..3).await;
    let shop = source.begin("shop").await;
    send(&shop, 0, 3).await.await.unwrap();
    mirror.until_copied(&source, TOPIC).await;
    let direct =
        mirror.topic_status(TOPIC, |it| !it.direct_producers.is_empty()).await.direct_producers;
    assert_eq!((direct.len(), direct[0].records, direct[0].is_transactional), (1, 1, true));
    let is_refused = async |quiet_ms, words: &str| {
        let limits = PromoteLimits { wait_ms: 0, quiet_ms, ..LIMITS };
        mirror.refusal(promote(limits)).await.1.contains(words)
    };
    let still_writes = format!("producer {} still writes", direct[0].producer_id);
    until(true, async || is_refused(u32::MAX, &still_writes).await).await;
    until(true, async || is_refused(0, "a transaction is open in orders-0").await).await;
    let delete = MirrorRequest::Delete { name: LINK.to_owned() };
    assert_eq!(mirror.refusal(delete).await.0, ErrorCode::PolicyViolation);

    let moved = mirror.begin("moved").await;
    let refused = send(&moved, 0, 4).await.await.unwrap_err().to_string();
    assert!(refused.contains("transactions cannot be forwarded"), "{refused}");
    let change = LinkChange { forwards: Some(false), ..LinkChange::default() };
    mirror.change(MirrorRequest::Alter { name: LINK.to_owned(), change }).await;
    let refused = send(&mirror.producer, 0, 4).await.await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::PolicyViolation));

    shop.commit_transaction().await.unwrap();
    mirror.change(promote(LIMITS)).await;
    let moved = mirror.begin("moved").await;
    send(&moved, 0, 4).await.await.unwrap();
    moved.commit_transaction().await.unwrap();
    assert_eq!(mirror.values(0).await, [0, 1, 2, 3, 4]);
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_standby_takes_over_and_the_old_source_follows_it() {
    let (mut old, new) = (Side::start(2).await, Side::start(2).await);
    old.create(TOPIC, 1, &[]).await;
    new.link(LinkSettings { is_standby: true, forwards: false, ..old.settings() }).await;
    old.write(0, 0..10).await;
    let shop = old.begin("shop").await;
    send(&shop, 0, 10).await.await.unwrap();
    old.commit(14).await;
    new.until_copied(&old, TOPIC).await;
    until(Some(14), async || new.committed().await).await;
    new.change(pause()).await;
    old.write(0, 11..16).await;
    new.topic_status(TOPIC, |topic| topic.lag == 5).await;
    for id in [1, 2] {
        old.brokers.stop_broker(id).await.unwrap();
    }

    let failover = MirrorRequest::Failover { name: LINK.to_owned(), topics: Vec::new() };
    let opened = new.change(failover.clone()).await.opened.remove(0);
    let ends = &opened.partitions[0];
    assert_eq!((ends.end_offset, ends.source_end_offset), (11, Some(16)));
    assert_eq!(opened.aborted.iter().map(|it| it.first_offset).collect::<Vec<_>>(), [10]);
    let clamped = ClampedOffset { group: GROUP.to_owned(), partition: 0, from: 14, to: 11 };
    assert_eq!((opened.clamped, new.committed().await), (vec![clamped], Some(11)));
    assert_eq!(new.change(failover).await.opened, []);
    new.write(0, 100..110).await;
    let data = new.fetch(&partition(0), 0, 1).await.unwrap();
    assert_eq!((data.last_stable_offset, data.aborted_transactions.unwrap().len()), (22, 1));

    old.brokers.start_broker(2).await.unwrap();
    old.start_again(1).await;
    let request =
        MirrorRequest::Create { name: LINK.to_owned(), settings: new.settings(), reverse: true };
    assert_eq!(old.change(request).await.topics, [TOPIC]);
    old.until_copied(&new, TOPIC).await;
    let cut = old.topic_status(TOPIC, |_| true).await.partitions[0].cut;
    assert_eq!(cut, Some(CutRecords { first_offset: 11, end_offset: 16 }));
    for id in [1, 2] {
        let dir = &old.brokers.broker(id).parts().replicas.logs().dirs()[0];
        until(true, async || dir.trash().size_bytes() > 0).await;
    }
    until(Some(11), async || old.committed().await).await;
    old.change(promote(LIMITS)).await;
    send(&old.producer_with(ProducerOptions::default()).await, 0, 110).await.await.unwrap();
    assert_eq!(old.values(0).await, (0..11).chain(100..111).collect::<Vec<_>>());
    new.stop().await;
    old.stop().await;
}
