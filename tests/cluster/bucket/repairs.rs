//! Objects that get lost while a disk still has their records.

use ottla_bucket::verify::verify;

use super::rig::{Rig, TIERED, TOPIC, until};

/// Uploads at once, and evicts nothing.
const KEPT: &str = "remote.storage.enable=true retention.ms=-1 internal.segment.bytes=2000";

async fn with_records_in_both_tiers(brokers: i32, properties: &str) -> Rig {
    let mut rig = Rig::start(brokers, &format!("bucket.object.ms=1 {properties}")).await;
    rig.create(TOPIC, KEPT).await.unwrap();
    rig.produce_transactions().await;
    let end = rig.leader().log().log_end_offset();
    until!(rig.pointer(TOPIC).is_some_and(|pointer| pointer.end_offset == end));
    rig
}

#[tokio::test(flavor = "multi_thread")]
async fn no_replica_evicts_the_records_of_a_lost_object_and_the_leader_uploads_them_again() {
    let rig = with_records_in_both_tiers(2, "").await;
    for (number, object) in rig.objects(".log").iter().enumerate() {
        // One that no manifest names may have gone meanwhile.
        let _ =
            if number % 2 == 0 { std::fs::remove_file(object) } else { std::fs::write(object, "") };
    }
    rig.alter("local.retention.ms=1").await.unwrap();
    rig.until_evicted().await;
    rig.assert_whole().await;
    until!(verify(&*rig.bucket().await, &[], true, None).await.unwrap().problems.is_empty());
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_evicts_nothing_while_the_bucket_is_down() {
    let rig = with_records_in_both_tiers(1, "").await;
    let away = rig.folder.path().join("away");
    std::fs::rename(rig.path(), &away).unwrap();
    rig.alter("local.retention.ms=1").await.unwrap();
    until!(rig.local_start(1) > 0 || rig.has_problem("cannot upload or evict orders-0").await);
    assert_eq!(rig.local_start(1), 0);
    std::fs::rename(&away, rig.path()).unwrap();
    rig.until_evicted().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_names_a_lost_object_before_anybody_reads_it() {
    let (mut rig, object) = Rig::with_cold_object().await;
    let content = std::fs::read(&object).unwrap();
    std::fs::remove_file(&object).unwrap();
    rig.brokers.stop_broker(1).await.unwrap();
    rig.brokers.start_broker(1).await.unwrap();
    until!(rig.has_problem("with offsets 0 to").await);
    std::fs::write(&object, content).unwrap();
    until!(rig.status().await.problems.is_empty());
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_manifest_before_a_lost_one_is_continued() {
    let mut rig = Rig::start(1, "bucket.delete.delay.ms=600000 bucket.object.ms=1").await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(20).await;
    rig.until_evicted().await;
    rig.alter("local.retention.ms=-2").await.unwrap();
    rig.brokers.stop_broker(1).await.unwrap();
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    for end in [21, 22] {
        rig.produce(1).await;
        until!(rig.pointer(TOPIC).is_some_and(|pointer| pointer.end_offset == end));
    }
    let manifest = rig.objects(rig.pointer(TOPIC).unwrap().manifest.as_ref().unwrap()).remove(0);
    rig.brokers.stop_broker(1).await.unwrap();
    std::fs::remove_file(manifest).unwrap();
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    rig.assert_whole().await;
    rig.brokers.stop().await;
}
