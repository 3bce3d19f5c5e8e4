//! Transfers that outlast the intervals of the brokers.

use std::sync::atomic::Ordering;

use ottla_bucket::restore::topic::{self, TopicRestore};
use ottla_bucket::tails;
use ottla_client::admin::{ConfigChange, ConfigResource};
use ottla_common::types::BrokerId;

use super::restores::until_backed_up;
use super::rig::{Rig, TIERED, TOPIC, files, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_whose_round_lasts_keeps_showing_that_it_runs() {
    let rig = Rig::start(1, "").await;
    until!(rig.status().await.backup_age_ms.is_some());
    let limit = ConfigChange::set("remote.log.manager.copy.max.bytes.per.second", "1");
    let changes = [(ConfigResource::broker(BrokerId(1)), vec![limit])];
    rig.admin.incremental_alter_configs(&changes, false).await.unwrap().remove(0).1.unwrap();
    until!(rig.status().await.backup_age_ms > Some(1000));
    let bucket = rig.bucket().await;
    let newest = async || tails::list(&bucket).await.unwrap().pop().unwrap().0;
    let before = newest().await;
    until!(newest().await > before);
    let unlimited = ConfigChange::delete("remote.log.manager.copy.max.bytes.per.second");
    let changes = [(ConfigResource::broker(BrokerId(1)), vec![unlimited])];
    rig.admin.incremental_alter_configs(&changes, false).await.unwrap().remove(0).1.unwrap();
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_follows_records_whose_tail_is_deleted_meanwhile() {
    let mut rig = Rig::start(1, "").await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    rig.produce(5).await;
    until_backed_up(&rig, TOPIC, 5).await;
    let (bucket, tree) = (rig.bucket().await, rig.tree().await);
    let (source, name) = (TOPIC.to_owned(), "copy".to_owned());
    let wanted =
        TopicRestore { source, name, until_ms: None, object_bytes: 2000, allow_loss: false };
    let mut copying = std::pin::pin!(topic::restore(&bucket, &tree, &wanted));
    // Its second listing is the partition's. It reads no record until it is polled again.
    std::future::poll_fn(|context| {
        assert!(copying.as_mut().poll(context).is_pending());
        let has_begun = bucket.usage.lists.load(Ordering::Relaxed) >= 2;
        if has_begun { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
    })
    .await;
    let mut tails = files(&rig.path());
    tails.retain(|path| path.to_str().unwrap().contains("/tails/"));
    rig.alter(TIERED).await.unwrap();
    until!(tails.iter().all(|tail| !tail.exists()));
    assert_eq!(copying.await.unwrap().partitions[0].end_offset, 5);
    until!(rig.pointer("copy").is_some());
    assert_eq!(rig.consume("copy").await, rig.committed);
    rig.brokers.stop().await;
}
