//! The settings in the lost brokers' files keep their effect after a restore.

use ottla_common::cluster_tree::RestoredSettings;

use super::restores::{lose_all_machines, restore};
use super::rig::{Rig, TOPIC, until};

/// The records are years old, and only in the bucket.
async fn restored_with_retention(retention_ms: Option<&str>) -> Rig {
    let mut rig = Rig::start(1, "log.retention.ms=-1").await;
    rig.create(TOPIC, "remote.storage.enable=true local.retention.ms=1").await.unwrap();
    rig.produce(20).await;
    rig.until_evicted().await;
    lose_all_machines(&mut rig).await;
    restore(&rig).await.unwrap();
    rig.brokers.set_property("log.retention.ms", retention_ms);
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    rig
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shorter_retention_deletes_nothing_until_it_is_confirmed_also_after_another_restore() {
    let mut rig = restored_with_retention(None).await;
    rig.produce(5).await;
    lose_all_machines(&mut rig).await;
    restore(&rig).await.unwrap();
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    until!(rig.has_problem("log.retention.ms=-1 (now 604800000)").await);
    // Retention comes before each eviction.
    rig.produce(5).await;
    rig.until_evicted().await;
    rig.assert_whole().await;

    rig.tree().await.delete(RestoredSettings::PATH, None).await.unwrap();
    until!(rig.leader().log_start_offset() == 30 && rig.status().await.problems.is_empty());
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_agree_need_no_confirmation() {
    let rig = restored_with_retention(Some("-1")).await;
    let tree = rig.tree().await;
    until!(tree.exists(RestoredSettings::PATH).await.unwrap().is_none());
    assert_eq!(rig.status().await.problems, [""; 0]);
    rig.assert_whole().await;
    rig.brokers.stop().await;
}
