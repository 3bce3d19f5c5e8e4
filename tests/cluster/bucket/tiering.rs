//! Records leave the disks, are read from the bucket, expire there, and come back.

use ottla_common::types::BrokerId;
use ottla_operations::bucket::Storage;
use ottla_protocol::error_code::ErrorCode;

use super::rig::{Rig, TIERED, TOPIC, files, first, time_of, until};

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn evicted_records_are_read_once_through_changes_of_leaders_and_a_new_replica() {
    let mut rig = Rig::start(3, "").await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(10).await;
    rig.produce_transactions().await;
    rig.until_evicted().await;
    rig.assert_whole().await;
    let end = rig.listed(TOPIC, -1).await.unwrap();
    for (timestamp, offset) in [(-2, 0), (-4, end), (-5, end - 1), (-6, end), (time_of(7), 7)] {
        assert_eq!(rig.listed(TOPIC, timestamp).await, Some(offset), "{timestamp}");
    }

    // The leader loses its disk, and comes back without a record from the bucket.
    let lost = rig.leader_id().unwrap();
    rig.brokers.stop_broker(lost).await.unwrap();
    std::fs::remove_dir_all(rig.brokers.folder(lost)).unwrap();
    rig.alter("local.retention.ms=-2").await.unwrap();
    rig.produce(3).await;
    rig.brokers.start_broker(lost).await.unwrap();
    rig.until_in_sync().await;
    let replica = rig.replica(lost, TOPIC).unwrap();
    assert_eq!((replica.log().log_start_offset(), rig.local_start(lost)), (0, end));
    assert_eq!(replica.log().active_producers().len(), rig.leader().log().active_producers().len());
    for id in (1..=3).filter(|id| *id != lost) {
        rig.brokers.stop_broker(id).await.unwrap();
    }
    rig.reconnect().await;
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn deletions_hold_across_elections_and_all_objects_go_in_the_end() {
    let mut rig = Rig::start(2, "").await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(60).await;
    rig.until_evicted().await;
    assert_eq!(rig.admin.delete_records(&[(first(), 15)]).await.remove(0).1.unwrap(), 15);
    rig.committed.drain(..15);
    let leader = rig.leader_id().unwrap();
    rig.brokers.stop_broker(leader).await.unwrap();
    rig.reconnect().await;
    assert_eq!(rig.listed(TOPIC, -2).await, Some(15));
    rig.assert_whole().await;
    rig.brokers.start_broker(leader).await.unwrap();
    rig.until_in_sync().await;

    // Twenty records have more than 5000 bytes.
    rig.alter("retention.bytes=5000").await.unwrap();
    until!(rig.leader().log().log_start_offset() > 15);
    let left = rig.consume(TOPIC).await;
    assert!(left.len() >= 18 && rig.committed.ends_with(&left), "{left:?}");

    // Uploads continue after retention has emptied the bucket.
    rig.alter("retention.ms=1").await.unwrap();
    until!(rig.objects(".log").is_empty() && rig.leader().log().log_start_offset() == 60);
    rig.alter("retention.ms=-1 retention.bytes=-1").await.unwrap();
    until!(
        rig.brokers.ids().all(|id| rig.replica(id, TOPIC).unwrap().log().config().retention_ms < 0)
    );
    rig.committed.clear();
    rig.produce(5).await;
    rig.until_evicted().await;
    rig.assert_whole().await;

    // A new topic of the name is unharmed by the purge of the old one.
    let old = rig.leader().topic_id();
    rig.admin.delete_topics(&[TOPIC]).await.unwrap().remove(0).1.unwrap();
    assert!(rig.admin.deleted_topics(None).await.unwrap()[0].size_bytes > 1000, "in the bucket");
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.admin.purge_deleted_topic(old).await.unwrap();
    rig.reconnect().await;
    rig.committed.clear();
    rig.produce(5).await;
    rig.until_evicted().await;
    until!(!files(&rig.path()).iter().any(|it| it.to_str().unwrap().contains(&old.to_string())));
    until!(
        files(&rig.path()).iter().filter(|it| it.to_str().unwrap().contains("/tails/")).count()
            < 40
    );
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tiering_is_switched_off_without_loss() {
    let mut rig = Rig::start(2, "").await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce_transactions().await;
    rig.until_evicted().await;
    let refused = rig.alter("remote.storage.enable=false").await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::InvalidConfig));
    rig.alter("remote.storage.enable=false remote.log.download.on.disable=true").await.unwrap();
    rig.produce(3).await;
    until!((1..=2).all(|id| rig.is_local(id, TOPIC) && rig.local_start(id) == 0));
    rig.assert_whole().await;
    for id in 1..=2 {
        rig.brokers.stop_broker(id).await.unwrap();
    }
    rig.brokers.set_property("bucket.url", None);
    for id in 1..=2 {
        rig.brokers.start_broker(id).await.unwrap();
    }
    rig.reconnect().await;
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_not_called_local_before_each_replica_has_its_records() {
    let mut rig = Rig::start(2, "").await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(20).await;
    rig.until_evicted().await;
    let storage = async |rig: &Rig| {
        let status = rig.status().await;
        status.topics.get(TOPIC).map(|tiers| status.storage(tiers))
    };
    rig.brokers.stop_broker(2).await.unwrap();
    rig.reconnect().await;
    rig.alter("remote.storage.enable=false remote.log.download.on.disable=true").await.unwrap();
    until!(rig.is_local(1, TOPIC));
    until!(storage(&rig).await == Some(Storage::Unknown));
    rig.brokers.set_property("bucket.url", None);
    rig.brokers.start_broker(2).await.unwrap();
    until!(rig.has_problem("cannot serve the records that orders-0 has only in the bucket").await);
    until!(storage(&rig).await == Some(Storage::Downloading));
    rig.brokers.stop_broker(2).await.unwrap();
    rig.brokers.set_property("bucket.url", rig.path().to_str());
    rig.brokers.start_broker(2).await.unwrap();
    until!(storage(&rig).await == Some(Storage::Local));
    assert_eq!(rig.local_start(2), 0);
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn switching_off_with_deletion_keeps_what_is_local() {
    let mut rig = Rig::start(1, "").await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(20).await;
    rig.until_evicted().await;
    rig.alter("local.retention.ms=-2 remote.log.copy.disable=true").await.unwrap();
    rig.produce(20).await;
    rig.assert_whole().await;
    assert_eq!((rig.listed(TOPIC, -4).await, rig.listed(TOPIC, -5).await), (Some(20), Some(19)));
    rig.alter("remote.storage.enable=false remote.log.delete.on.disable=true").await.unwrap();
    until!(rig.leader().log().log_start_offset() == 20 && rig.is_local(1, TOPIC));
    rig.committed.drain(..20);
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_records_stay_hidden_after_a_move_to_another_disk_and_a_download() {
    let mut rig = Rig::start_with_log_dirs(1, 2, "").await;
    let configs = "remote.storage.enable=true retention.ms=-1 local.retention.bytes=2500 \
                   internal.segment.bytes=2000";
    rig.create(TOPIC, configs).await.unwrap();
    // The disk keeps the marker of the aborted transaction, but not its first records.
    rig.produce_transactions().await;
    until!(rig.local_start(1) > 2);
    let (folder, name) = (rig.brokers.folder(1), format!("{TOPIC}-0"));
    let target = folder.join(if folder.join("0").join(&name).exists() { "1" } else { "0" });
    let moves = [(first(), target.display().to_string())];
    rig.admin.alter_replica_log_dirs(BrokerId(1), &moves).await.unwrap().remove(0).1.unwrap();
    until!(rig.leader().log().figures().dir.path() == target);
    rig.alter("remote.storage.enable=false remote.log.download.on.disable=true").await.unwrap();
    until!(rig.local_start(1) == 0);
    rig.assert_whole().await;
    rig.brokers.stop().await;
}
