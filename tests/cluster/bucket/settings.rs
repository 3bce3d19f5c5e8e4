//! The settings in the lost brokers' files keep their effect after a restore.

use ottla_bucket::names::TREE;
use ottla_common::cluster_tree::RestoredSettings;

use super::restores::{KEEPS_OBJECTS, lose_all_machines, restore};
use super::rig::{Rig, TOPIC, until};

/// The records are years old, and only in the bucket.
async fn restored_with_retention(retention_ms: Option<&str>) -> Rig {
    let mut rig = Rig::start(1, &format!("log.retention.ms=-1 {KEEPS_OBJECTS}")).await;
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
    for has_backed_up_its_tree in [false, true] {
        rig.produce(5).await;
        lose_all_machines(&mut rig).await;
        let bucket = rig.bucket().await;
        for tree in bucket.list(TREE).await.unwrap() {
            if !has_backed_up_its_tree && tree.key.starts_with("tree/0000000001") {
                bucket.delete(&tree.key).await.unwrap();
            }
        }
        restore(&rig).await.unwrap();
        rig.brokers.start_broker(1).await.unwrap();
        rig.reconnect().await;
    }
    until!(rig.has_problem("log.retention.ms=-1 (now 604800000)").await);
    // Retention comes before each eviction.
    rig.produce(5).await;
    rig.until_evicted().await;
    rig.assert_whole().await;

    rig.tree().await.delete(RestoredSettings::PATH, None).await.unwrap();
    until!(rig.leader().log().log_start_offset() == 35 && rig.status().await.problems.is_empty());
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

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_a_new_id_stays_bound_when_the_others_agree() {
    let mut rig = restored_with_retention(None).await;
    rig.brokers.set_property("log.trash.retention.ms", Some("1"));
    rig.brokers.start_broker(2).await.unwrap();
    rig.brokers.stop_broker(1).await.unwrap();
    rig.brokers.set_property("log.trash.retention.ms", None);
    rig.brokers.set_property("log.retention.ms", Some("-1"));
    rig.brokers.start_broker(1).await.unwrap();
    let parts = rig.brokers.broker(2).parts().clone();
    until!(parts.image.load().remote.restored_settings.as_ref().unwrap().is_settled());
    assert!(parts.dynamic.at(&parts.image.load()).config.logs.log_trash_retention_ms > 1);
    rig.brokers.stop().await;
}

#[test]
fn the_znode_of_version_1_is_read() {
    let stored = include_bytes!("../../released/bucket/restored-settings-1.json");
    let restored = RestoredSettings::decode(stored).unwrap();
    let settings = restored.files_for(1).next().unwrap().settings.as_ref().unwrap();
    assert_eq!(settings["log.retention.ms"], "-1");
    assert_eq!([2, 3].map(|id| restored.files_for(id).count()), [0, 2]);
}
