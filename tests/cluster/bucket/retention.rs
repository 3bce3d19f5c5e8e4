//! What retention and deletions leave of both tiers, mostly as the bugs that others have had.

use ottla_client::admin::{ConfigChange, ConfigResource};
use ottla_common::types::BrokerId;

use super::rig::{Rig, TIERED, TOPIC, files, until};

#[tokio::test(flavor = "multi_thread")]
async fn without_a_cleanup_policy_records_are_evicted_and_never_deleted() {
    let mut rig = Rig::start(1, "").await;
    let configs = "remote.storage.enable=true cleanup.policy= retention.ms=1 local.retention.ms=1";
    rig.create(TOPIC, configs).await.unwrap();
    for _ in 0..2 {
        rig.produce(10).await;
        rig.until_evicted().await;
    }
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

/// KAFKA-17062, KAFKA-20732.
#[tokio::test(flavor = "multi_thread")]
async fn failed_uploads_and_records_in_both_tiers_do_not_count_towards_the_size() {
    let mut rig = Rig::start(2, "").await;
    // A record has about 270 bytes.
    let configs = "remote.storage.enable=true retention.ms=-1 retention.bytes=20000 \
                   index.interval.bytes=1";
    rig.create(TOPIC, configs).await.unwrap();
    rig.produce(30).await;
    until!(rig.pointer(TOPIC).is_some_and(|it| it.end_offset >= 19));
    let away = rig.folder.path().join("away");
    std::fs::rename(rig.path(), &away).unwrap();
    rig.produce(30).await;
    until!(rig.has_problem("cannot upload").await);
    std::fs::rename(&away, rig.path()).unwrap();
    let leader = rig.leader_id().unwrap();
    rig.brokers.stop_broker(leader).await.unwrap();
    rig.reconnect().await;
    rig.produce(60).await;
    until!(rig.leader().log().log_start_offset() > 0);
    let (start, end) = (rig.leader().log().log_start_offset(), rig.leader().log().log_end_offset());
    assert!(end - start >= 70, "{start}..{end}");
    rig.brokers.stop().await;
}

/// KAFKA-17236.
#[tokio::test(flavor = "multi_thread")]
async fn retention_empties_both_tiers_while_copying_is_disabled() {
    let mut rig = Rig::start(1, "").await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(20).await;
    rig.until_evicted().await;
    rig.alter("local.retention.ms=-2 remote.log.copy.disable=true").await.unwrap();
    rig.produce(20).await;
    rig.alter("retention.ms=1").await.unwrap();
    until!(rig.leader().log().log_start_offset() == 40 && rig.local_start(1) == 40);
    until!(rig.objects(".log").is_empty());
    rig.brokers.stop().await;
}

/// AutoMQ 806, 1642.
#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_purged_during_uploads_leaves_no_object() {
    let mut rig = Rig::start(1, "bucket.delete.delay.ms=2000").await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(20).await;
    rig.until_evicted().await;
    let old = rig.leader().topic_id();
    rig.produce(100).await;
    rig.admin.delete_topics(&[TOPIC]).await.unwrap().remove(0).1.unwrap();
    rig.admin.purge_deleted_topic(old).await.unwrap();
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.reconnect().await;
    rig.committed.clear();
    rig.produce(20).await;
    rig.until_evicted().await;
    until!(!files(&rig.path()).iter().any(|it| it.to_str().unwrap().contains(&old.to_string())));
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_low_rate_of_uploads_holds_back_the_backup_until_it_is_raised() {
    let mut rig = Rig::start(1, "").await;
    let set_rate = async |rig: &Rig, rate: &str| {
        let change = ConfigChange::set("remote.log.manager.copy.max.bytes.per.second", rate);
        let changes = [(ConfigResource::broker(BrokerId(1)), vec![change])];
        rig.admin.incremental_alter_configs(&changes, false).await.unwrap().remove(0).1.unwrap();
    };
    rig.create(TOPIC, TIERED).await.unwrap();
    until!(rig.status().await.backup_age_ms.is_some());
    set_rate(&rig, "1").await;
    until!({
        rig.produce(1).await;
        rig.status().await.backup_age_ms > Some(1000)
    });
    set_rate(&rig, "1000000000").await;
    rig.until_evicted().await;
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timestamp_in_the_future_holds_up_no_eviction() {
    let mut rig = Rig::start(1, "").await;
    let configs = format!("{TIERED} message.timestamp.after.max.ms={}", i64::MAX);
    rig.create(TOPIC, &configs).await.unwrap();
    for number in [4_000_000_000, 0] {
        rig.next = number;
        rig.produce(10).await;
    }
    rig.until_evicted().await;
    rig.assert_whole().await;
    rig.brokers.stop().await;
}
