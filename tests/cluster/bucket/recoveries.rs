//! Lost disks, lost buckets and incomplete copies: whatever some object or disk has comes back.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_bucket::bucket::Bucket;
use ottla_bucket::replace::replace;
use ottla_bucket::restore::cluster::{self, RestoreOptions};
use ottla_bucket::restore::topic::{self, TopicRestore};
use ottla_bucket::restore::{RestoredPartition, load_tree};
use ottla_bucket::store::folder::FolderStore;
use ottla_bucket::tails;
use ottla_bucket::verify::verify;
use ottla_client::admin::ElectionType;
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_common::clock::wall_time_ms;
use ottla_common::trash_requests;
use ottla_common::types::{CONSUMER_OFFSETS, TopicPartition};

use super::restores::{
    ALLOW_LOSS, KEEPS_OBJECTS, lose_all_machines, put_newest_tree, restore, until_backed_up,
};
use super::rig::{Rig, TIERED, TOPIC, files, first, until};

const ONLY_TAILS: &str = "bucket.object.bytes=1000000";

async fn start_again(rig: &mut Rig) {
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
}

async fn lose_disk(rig: &mut Rig) {
    rig.brokers.stop_broker(1).await.unwrap();
    std::fs::remove_dir_all(rig.brokers.folder(1)).unwrap();
}

async fn elect_uncleanly(rig: &Rig, topic: &str) {
    let wanted = [TopicPartition::new(topic, 0)];
    until!({
        let _ = rig.admin.elect_leaders(ElectionType::Unclean, Some(&wanted)).await;
        let image = rig.brokers.broker(1).parts().image.load();
        image.topic(topic).unwrap().partitions[0].unclean_epoch.is_some()
    });
}

fn files_with(rig: &Rig, part: &str) -> Vec<PathBuf> {
    files(&rig.path()).into_iter().filter(|path| path.to_str().unwrap().contains(part)).collect()
}

fn remove(paths: &[PathBuf]) {
    paths.iter().for_each(|path| std::fs::remove_file(path).unwrap());
}

async fn previewed(bucket: &Arc<Bucket>) -> RestoredPartition {
    let report = cluster::preview(bucket, &RestoreOptions::default()).await.unwrap();
    report.partitions.into_iter().find(|partition| partition.topic == TOPIC).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_records_and_groups_of_a_lost_disk_come_back_from_tails_when_the_bucket_does() {
    let mut rig = Rig::start(1, ONLY_TAILS).await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    rig.create("hasty", "unclean.leader.election.enable=true").await.unwrap();
    rig.produce_transactions().await;
    let offsets = BTreeMap::from([(first(), 7)]);
    rig.admin.set_group_offsets("group", &offsets).await.unwrap().remove(0).1.unwrap();
    lose_disk(&mut rig).await;
    let tails = files_with(&rig, "/tails/");
    let away = rig.folder.path().join("away");
    std::fs::rename(rig.path(), &away).unwrap();
    start_again(&mut rig).await;
    elect_uncleanly(&rig, TOPIC).await;
    elect_uncleanly(&rig, CONSUMER_OFFSETS).await;
    until!(rig.replica(1, "hasty").is_some_and(|replica| replica.is_leader()));
    until!(rig.has_problem("waits for its newest records").await);
    assert_eq!(rig.leader_id(), None);

    std::fs::rename(&away, rig.path()).unwrap();
    rig.produce(2).await;
    assert_eq!(rig.admin.group_offsets("group").await.unwrap()[&first()].offset, 7);
    until!(tails.iter().all(|tail| !tail.exists()) && rig.is_local(1, TOPIC));
    rig.assert_whole().await;
    assert_eq!(verify(&*rig.bucket().await, &[], true, None).await.unwrap().problems, [""; 0]);
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_topic_that_no_disk_has_comes_back_from_tails() {
    let mut rig = Rig::start(1, ONLY_TAILS).await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    rig.produce(10).await;
    until_backed_up(&rig, TOPIC, 10).await;
    rig.admin.delete_topics(&[TOPIC]).await.unwrap().remove(0).1.unwrap();
    lose_disk(&mut rig).await;
    start_again(&mut rig).await;
    let deleted = rig.admin.deleted_topics(Some(TOPIC)).await.unwrap().remove(0);
    let options = trash_requests::RestoreOptions { replace: false, allow_loss: true };
    rig.admin.restore_topic(&deleted, options).await.unwrap();
    rig.produce(2).await;
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn what_the_only_replica_has_lost_comes_back_from_the_bucket() {
    let mut rig = Rig::start(1, ONLY_TAILS).await;
    rig.create(TOPIC, "retention.ms=-1 internal.segment.bytes=2000").await.unwrap();
    rig.produce_transactions().await;
    let folder = rig.brokers.folder(1).join(format!("0/{TOPIC}-0"));
    for lost in ["end", "middle", "start", "all"] {
        rig.brokers.stop_broker(1).await.unwrap();
        let mut segments = files(&folder);
        segments.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
        match lost {
            "end" => std::fs::write(segments.last().unwrap(), "").unwrap(),
            "middle" => remove(&segments[1..2]),
            "start" => remove(&segments[..1]),
            _ => std::fs::remove_dir_all(&folder).unwrap(),
        }
        start_again(&mut rig).await;
        rig.produce(10).await;
        rig.assert_whole().await;
    }
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_of_the_only_disk_gets_the_newer_records_and_keeps_what_the_bucket_lacks() {
    let mut rig = Rig::start(1, "").await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    rig.produce(30).await;
    until!(rig.pointer(TOPIC).is_some_and(|pointer| pointer.has_records()));
    let oldest = rig.objects(&rig.first_object().await);
    rig.brokers.stop_broker(1).await.unwrap();
    let older = files(&rig.brokers.folder(1)).into_iter();
    let older: Vec<_> = older.map(|path| (std::fs::read(&path).unwrap(), path)).collect();
    start_again(&mut rig).await;
    rig.produce(3).await;
    lose_disk(&mut rig).await;
    for (content, path) in older {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    remove(&oldest);
    start_again(&mut rig).await;
    rig.produce(2).await;
    rig.assert_whole().await;
    until!(verify(&*rig.bucket().await, &[], true, None).await.unwrap().problems.is_empty());
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_a_bucket_that_works_by_mistake_can_be_undone() {
    let mut rig = Rig::start(1, "").await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(10).await;
    rig.until_evicted().await;
    let (own, tree, folder) = (rig.bucket().await, rig.tree().await, ottla_testing::folder());
    let other = Bucket::new(Arc::new(FolderStore::new(folder.path().into())), own.cluster_id());
    until!(replace(&other, &tree, true).await.is_ok());
    until!(rig.has_problem("not the bucket that the cluster uses").await);
    replace(&own, &tree, false).await.unwrap();
    until!(rig.pointer(TOPIC).is_some_and(|pointer| pointer.has_records()));
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_stops_under_load_backs_up_all_that_it_has_acknowledged() {
    let mut rig =
        Rig::start(1, "bucket.backup.interval.ms=3600000 bucket.object.bytes=99000000").await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    rig.produce(1).await;
    let leader = rig.leader();
    let producer = Producer::new(rig.admin.cluster().clone(), ProducerOptions::default()).unwrap();
    let load = tokio::spawn(async move {
        while producer.send(ProducerRecord { topic: TOPIC, ..Default::default() }).await.is_ok() {
            tokio::task::yield_now().await;
        }
    });
    until!(leader.high_watermark() > 100);
    rig.brokers.stop_broker(1).await.unwrap();
    load.abort();
    assert_eq!(previewed(&rig.bucket().await).await.end_offset, leader.log().log_end_offset());
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_hands_over_before_its_stop_still_backs_up_its_records() {
    let mut rig = Rig::start(2, "bucket.backup.interval.ms=3600000").await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    rig.produce(5).await;
    rig.brokers.stop_broker(rig.leader_id().unwrap()).await.unwrap();
    let bucket = rig.bucket().await;
    let listed = tails::list(&bucket).await.unwrap();
    let (all, _) = tails::load(&bucket, listed).await.unwrap();
    let entries = all.iter().flat_map(|tail| &tail.directory.entries);
    assert_eq!(entries.map(|entry| entry.piece.end_offset).max(), Some(5));
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_without_its_newest_object_or_any_manifest_is_restored_whole() {
    let mut rig = Rig::start(1, KEEPS_OBJECTS).await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    rig.produce(5).await;
    until_backed_up(&rig, TOPIC, 5).await;
    rig.alter(TIERED).await.unwrap();
    rig.until_evicted().await;
    let in_tails = rig.objects(".log");
    rig.produce_transactions().await;
    rig.until_evicted().await;
    lose_all_machines(&mut rig).await;
    let bucket = rig.bucket().await;
    let whole = previewed(&bucket).await;
    for missing in [in_tails, files_with(&rig, "/manifests/")] {
        remove(&missing);
        assert_eq!(previewed(&bucket).await, whole);
    }
    restore(&rig).await.unwrap();
    start_again(&mut rig).await;
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_records_on_both_sides_of_a_missing_object_stay_and_aborted_ones_stay_hidden() {
    let mut rig = Rig::start(1, &format!("bucket.object.ms=1 {KEEPS_OBJECTS}")).await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    let until_uploaded = async |rig: &Rig, end: i64| {
        until!(rig.pointer(TOPIC).is_some_and(|pointer| pointer.end_offset == end));
    };
    // The first object ends inside of the aborted transaction, and the second has its marker.
    let producer = rig.transactional("mixed").await;
    producer.begin_transaction().await.unwrap();
    rig.send(&producer, TOPIC, 1).await;
    rig.produce(15).await;
    producer.abort_transaction().await.unwrap();
    until_uploaded(&rig, 17).await;
    let with_marker = rig.objects(".log").pop().unwrap();
    producer.begin_transaction().await.unwrap();
    let later = rig.send(&producer, TOPIC, 1).await;
    producer.commit_transaction().await.unwrap();
    until_uploaded(&rig, 19).await;
    rig.produce_to(TOPIC, 1).await;
    until_uploaded(&rig, 20).await;
    let newest = rig.objects(".log").pop().unwrap();
    lose_all_machines(&mut rig).await;
    remove(&[with_marker, newest]);
    remove(&files_with(&rig, "/tails/"));

    let refused = restore(&rig).await.unwrap_err().to_string();
    assert!(refused.contains("to 16 of orders-0"), "{refused}");
    let bucket = rig.bucket().await;
    let report = cluster::restore(&bucket, &rig.tree().await, &ALLOW_LOSS).await.unwrap();
    let orders = report.partitions.iter().find(|partition| partition.topic == TOPIC).unwrap();
    assert_eq!((orders.start_offset, orders.end_offset, orders.known_end_offset), (0, 19, 20));
    rig.committed.retain(|number| i64::from(*number) < orders.gaps[0].start);
    rig.committed.extend(later);
    start_again(&mut rig).await;
    rig.assert_whole().await;
    until!(rig.is_local(1, TOPIC));
    rig.brokers.stop_broker(1).await.unwrap();
    start_again(&mut rig).await;
    rig.assert_whole().await;
    assert_eq!(verify(&bucket, &[], true, None).await.unwrap().problems, [""; 0]);
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_trim_is_advised_for_a_hole_and_a_copy_has_the_rest() {
    let (mut rig, _) = Rig::with_cold_object().await;
    let before = rig.objects(".log");
    rig.produce_to(TOPIC, 1).await;
    rig.until_evicted().await;
    let mut missing = rig.objects(".log");
    missing.retain(|object| !before.contains(object));
    rig.produce(3).await;
    rig.until_evicted().await;
    rig.brokers.stop_broker(1).await.unwrap();
    missing.retain(|object| object.exists());
    remove(&missing);
    start_again(&mut rig).await;
    until!(rig.has_problem("offsets 20 to 20").await);
    assert!(!rig.has_problem("trim").await);

    let (source, name) = (TOPIC.to_owned(), "copy".to_owned());
    let mut wanted =
        TopicRestore { source, name, until_ms: None, object_bytes: 2000, allow_loss: false };
    let (bucket, tree) = (rig.bucket().await, rig.tree().await);
    assert!(topic::restore(&bucket, &tree, &wanted).await.is_err());
    wanted.allow_loss = true;
    let mut copy = topic::restore(&bucket, &tree, &wanted).await.unwrap().partitions.remove(0);
    assert_eq!((copy.gaps.pop(), copy.complete_at_ms), (Some(20..21), None));
    until!(rig.pointer("copy").is_some());
    assert_eq!(rig.consume("copy").await, rig.committed);
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_the_metadata_lacks_comes_back_without_its_name() {
    let mut rig = Rig::start(1, KEEPS_OBJECTS).await;
    rig.create(TOPIC, "").await.unwrap();
    until_backed_up(&rig, TOPIC, 0).await;
    let bucket = rig.bucket().await;
    let earlier = load_tree(&bucket, &mut Vec::new()).await.unwrap().unwrap().tree;
    rig.create("later", "retention.ms=-1").await.unwrap();
    let numbers = rig.produce_to("later", 20).await;
    lose_all_machines(&mut rig).await;
    put_newest_tree(&bucket, &earlier).await;
    let report = restore(&rig).await.unwrap();
    start_again(&mut rig).await;
    assert_eq!(rig.consume(&report.unnamed_topics[0]).await, numbers);
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_bucket_is_replaced_and_backs_up_all_that_the_disks_have() {
    let mut rig = Rig::start(1, "").await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.create("plain", "retention.ms=-1").await.unwrap();
    let plain = rig.produce_to("plain", 25).await;
    rig.produce_to(TOPIC, 10).await;
    rig.until_evicted().await;
    until_backed_up(&rig, "plain", 25).await;
    let (bucket, tree) = (rig.bucket().await, rig.tree().await);
    let refused = replace(&bucket, &tree, true).await.unwrap_err().to_string();
    assert!(refused.contains("the cluster's bucket already"), "{refused}");

    std::fs::rename(rig.path(), rig.folder.path().join("lost")).unwrap();
    std::fs::create_dir(rig.path()).unwrap();
    until!(rig.has_problem("ottla bucket replace").await);
    rig.produce(5).await;
    let refused = replace(&bucket, &tree, false).await.unwrap_err().to_string();
    assert!(refused.contains("only in the old bucket: orders"), "{refused}");
    replace(&bucket, &tree, true).await.unwrap();
    rig.until_evicted().await;
    until_backed_up(&rig, "plain", 25).await;
    until!(rig.status().await.problems.is_empty());
    lose_all_machines(&mut rig).await;
    restore(&rig).await.unwrap();
    start_again(&mut rig).await;
    rig.assert_whole().await;
    assert_eq!(rig.consume("plain").await, plain);
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn trims_share_a_manifest_and_a_restore_knows_the_last() {
    let mut rig = Rig::start(1, KEEPS_OBJECTS).await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(20).await;
    rig.until_evicted().await;
    until_backed_up(&rig, TOPIC, 20).await;
    let bucket = rig.bucket().await;
    // The first gets a manifest at once. The tails tell of it until that is committed.
    rig.admin.delete_records(&[(first(), 1)]).await.remove(0).1.unwrap();
    let trimmed_at_ms = Some(wall_time_ms());
    until!({
        let (all, _) = tails::load(&bucket, tails::list(&bucket).await.unwrap()).await.unwrap();
        let mut rounds = all.iter().map(|tail| &tail.directory);
        rounds.any(|round| round.complete_at_ms > trimmed_at_ms && round.entries.is_empty())
    });
    let before = files_with(&rig, "/manifests/");
    for offset in 2..=6 {
        rig.admin.delete_records(&[(first(), offset)]).await.remove(0).1.unwrap();
        until!(previewed(&bucket).await.start_offset == offset);
    }
    assert_eq!(files_with(&rig, "/manifests/"), before);
    rig.brokers.stop().await;
}
