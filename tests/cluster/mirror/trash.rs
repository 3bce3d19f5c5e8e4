//! Copies that are deleted, and then restored or made again.

use ottla_common::trash_requests::RestoreOptions;
use ottla_common::types::BrokerId;

use super::pair::{Side, TOPIC, pair, pause, resume, retry, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_copy_is_mirrored_again_and_takes_no_writes_of_its_own() {
    let (source, mirror) = pair(1, 1).await;
    source.write(0, 0..3).await;
    mirror.until_copied(&source, TOPIC).await;
    mirror.admin.delete_topics(&[TOPIC]).await.unwrap().remove(0).1.unwrap();
    source.write(0, 3..5).await;
    let deleted = mirror.admin.deleted_topics(Some(TOPIC)).await.unwrap().remove(0);
    mirror.admin.restore_topic(&deleted, RestoreOptions::default()).await.unwrap();
    assert!(mirror.brokers.broker(1).parts().image.load().mirrors.topic(TOPIC).is_some());
    mirror.until_copied(&source, TOPIC).await;
    mirror.write(0, 5..6).await;
    assert_eq!(source.values(0).await, [0, 1, 2, 3, 4, 5]);
    mirror.until_copied(&source, TOPIC).await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purged_copy_is_made_again_without_a_broker_that_was_unregistered() {
    let (source, mut mirror) = (Side::start(1).await, Side::start(2).await);
    source.create(TOPIC, 2, &[]).await;
    source.write(0, 0..3).await;
    mirror.link(source.settings()).await;
    mirror.until_copied(&source, TOPIC).await;
    mirror.change(pause()).await;
    mirror.brokers.stop_broker(2).await.unwrap();
    let parts = mirror.brokers.broker(1).parts().clone();
    until(1, async || parts.image.load().brokers.len()).await;
    retry(async || mirror.admin.purge_topics(&[TOPIC]).await?.remove(0).1).await;
    // The topic of offsets must not depend on that broker either.
    let offsets = parts.image.load().topic("__consumer_offsets").cloned();
    if let Some(offsets) = offsets {
        parts.admin.remove_topic(&offsets, false).await.unwrap();
    }
    retry(async || parts.admin.unregister_broker(BrokerId(2)).await).await;
    retry(async || mirror.admin.change_mirror(&resume()).await).await;
    mirror.until_copied(&source, TOPIC).await;
    drop(parts);
    mirror.stop().await;
    source.stop().await;
}
