//! What was deleted does not come back from the bucket, and does not stay there.

use ottla_bucket::restore::topic::{self, TopicRestore};
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};

use super::restores::{lose_all_machines, restore, until_backed_up};
use super::rig::{Rig, TOPIC, files, first, time_of, until};

const COMPACTED: &str = "cleanup.policy=compact internal.segment.bytes=2000 delete.retention.ms=1 \
                         min.cleanable.dirty.ratio=0";
/// The value of the key that is deleted.
const VICTIM: u32 = 999_999;

async fn write(rig: &Rig, key: &str, value: Option<u32>) {
    let producer = Producer::new(rig.admin.cluster().clone(), ProducerOptions::default()).unwrap();
    let value = value.map(|number| format!("{number:200}"));
    let record = ProducerRecord {
        topic: TOPIC,
        partition: Some(0),
        key: Some(key.as_bytes()),
        value: value.as_deref().map(str::as_bytes),
        timestamp_ms: Some(time_of(0)),
        ..ProducerRecord::default()
    };
    producer.send(record).await.unwrap().await.unwrap();
}

/// So many other keys that compaction never halves the log.
async fn with_a_victim_in_the_bucket(brokers: i32) -> Rig {
    let rig = Rig::start(brokers, "log.cleaner.backoff.ms=50 bucket.object.ms=1").await;
    rig.create(TOPIC, COMPACTED).await.unwrap();
    write(&rig, "victim", Some(VICTIM)).await;
    for number in 0..40 {
        write(&rig, &number.to_string(), Some(number)).await;
    }
    until!(rig.pointer(TOPIC).is_some_and(|pointer| pointer.end_offset == 41));
    rig
}

/// Writes other keys until the disk has neither the value nor its tombstone.
async fn until_compacted_away(rig: &Rig, broker: i32) {
    let folder = rig.brokers.folder(broker).join(format!("0/{TOPIC}-0"));
    // During a swap, the records are only in a file with another suffix.
    let list = || {
        let suffixes = [".log", ".log.cleaned", ".log.swap"];
        let mut all = files(&folder);
        all.retain(|path| suffixes.iter().any(|suffix| path.to_str().unwrap().ends_with(suffix)));
        all
    };
    let mut number = 100;
    until!({
        number += 1;
        write(rig, &number.to_string(), Some(number)).await;
        let segments = list();
        let is_clean = |path| std::fs::read(path).is_ok_and(|bytes| !contains(&bytes, "victim"));
        segments.iter().all(is_clean) && list() == segments
    });
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

#[tokio::test(flavor = "multi_thread")]
async fn tiering_a_topic_that_was_compacted_brings_no_key_back() {
    let rig = with_a_victim_in_the_bucket(1).await;
    write(&rig, "victim", None).await;
    until!(rig.pointer(TOPIC).is_some_and(|pointer| pointer.end_offset == 42));
    until_compacted_away(&rig, 1).await;
    let tiered =
        "cleanup.policy=delete retention.ms=-1 remote.storage.enable=true local.retention.ms=1";
    rig.alter(tiered).await.unwrap();
    rig.until_evicted().await;
    assert!(!rig.consume(TOPIC).await.contains(&VICTIM));
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_whose_tombstone_came_and_went_while_the_bucket_was_down_is_not_restored() {
    let mut rig = with_a_victim_in_the_bucket(1).await;
    let away = rig.folder.path().join("away");
    std::fs::rename(rig.path(), &away).unwrap();
    write(&rig, "victim", None).await;
    until_compacted_away(&rig, 1).await;
    std::fs::rename(&away, rig.path()).unwrap();
    until_backed_up(&rig, TOPIC, rig.leader().log().log_end_offset()).await;
    lose_all_machines(&mut rig).await;
    restore(&rig).await.unwrap();
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    let restored = rig.consume(TOPIC).await;
    assert!(!restored.contains(&VICTIM));
    assert!(restored.starts_with(&Vec::from_iter(0..40)), "{restored:?}");
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cleaning_that_removes_no_tombstone_does_not_upload_the_log_again() {
    let rig = Rig::start(1, "log.cleaner.backoff.ms=50 bucket.object.bytes=1000000").await;
    rig.create(TOPIC, COMPACTED).await.unwrap();
    let mut first_objects = Vec::new();
    for number in 0..4 {
        for key in 0..20 {
            write(&rig, &format!("{number}-{key}"), Some(key)).await;
        }
        let end = i64::from(number) * 20;
        until!(rig.pointer(TOPIC).is_some_and(|pointer| pointer.end_offset > end));
        first_objects.push(rig.first_object().await);
    }
    first_objects.dedup();
    assert_eq!(first_objects.len(), 1, "{first_objects:?}");
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_has_lost_a_segment_does_not_replace_its_backup() {
    let mut rig = with_a_victim_in_the_bucket(1).await;
    // So that the next start finds the segments as they stay.
    rig.alter("cleanup.policy=delete retention.ms=-1").await.unwrap();
    for number in 40..80 {
        write(&rig, &number.to_string(), Some(number)).await;
    }
    until!(rig.pointer(TOPIC).is_some_and(|pointer| pointer.end_offset == 81));
    rig.brokers.stop_broker(1).await.unwrap();
    let mut segments = files(&rig.brokers.folder(1).join(format!("0/{TOPIC}-0")));
    segments.retain(|path| path.extension().is_some_and(|it| it == "log"));
    std::fs::remove_file(&segments[segments.len() - 3]).unwrap();
    // With its bucket, it would fill the hole before it leads.
    let away = rig.folder.path().join("away");
    std::fs::rename(rig.path(), &away).unwrap();
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    until!(rig.leader_id().is_some());
    std::fs::rename(&away, rig.path()).unwrap();
    until!(rig.has_problem("consumers skip them").await);
    rig.alter("cleanup.policy=compact").await.unwrap();
    until!(rig.replica(1, TOPIC).is_some_and(|it| it.log().figures().offsets.cleaned > 60));
    let before = rig.first_object().await;
    rig.alter("cleanup.policy=delete remote.storage.enable=true").await.unwrap();
    until!(rig.has_problem("cannot replace the backup").await);
    assert_eq!(rig.first_object().await, before);
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trim_reaches_the_bucket_before_the_next_round() {
    let mut rig = Rig::start(1, "remote.log.manager.task.interval.ms=600000").await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    rig.produce(30).await;
    until!(rig.pointer(TOPIC).is_some());
    rig.admin.delete_records(&[(first(), 30)]).await.remove(0).1.unwrap();
    until!(rig.pointer(TOPIC).is_some_and(|pointer| pointer.start_offset == 30));
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tails_of_a_lost_cluster_go_when_its_partitions_have_their_own_copies() {
    let mut rig = Rig::start(1, "bucket.object.bytes=1000000").await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    rig.create("secret", "retention.ms=-1").await.unwrap();
    rig.produce_transactions().await;
    rig.next = VICTIM;
    rig.produce_to("secret", 1).await;
    until_backed_up(&rig, TOPIC, rig.leader().log().log_end_offset()).await;
    until_backed_up(&rig, "secret", 1).await;
    lose_all_machines(&mut rig).await;
    restore(&rig).await.unwrap();
    rig.brokers.set_property("bucket.object.ms", Some("1"));
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    rig.admin.purge_topics(&["secret"]).await.unwrap().remove(0).1.unwrap();
    let value = format!("  {VICTIM}");
    until!(!files(&rig.path()).iter().flat_map(std::fs::read).any(|it| contains(&it, &value)));

    lose_all_machines(&mut rig).await;
    restore(&rig).await.unwrap();
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_as_of_a_time_is_not_called_complete_if_compaction_was_there_first() {
    let mut rig = with_a_victim_in_the_bucket(1).await;
    let away = rig.folder.path().join("away");
    std::fs::rename(rig.path(), &away).unwrap();
    for number in 0..30 {
        write(&rig, "often", Some(number)).await;
    }
    until!(rig.leader().log().figures().offsets.cleaned > 50);
    rig.alter("cleanup.policy=delete retention.ms=-1").await.unwrap();
    std::fs::rename(&away, rig.path()).unwrap();
    rig.next = 100;
    rig.produce(1).await;
    until_backed_up(&rig, TOPIC, 72).await;
    let (source, name, until_ms) = (TOPIC.to_owned(), "copy".to_owned(), Some(time_of(50)));
    let wanted = TopicRestore { source, name, until_ms, object_bytes: 2000, allow_loss: false };
    let copy = topic::restore(&rig.bucket().await, &rig.tree().await, &wanted).await.unwrap();
    let only = &copy.partitions[0];
    assert_eq!((only.end_offset, only.complete_at_ms), (71, None));
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_never_saw_a_tombstone_does_not_continue_a_backup_that_lacks_it() {
    let mut rig = with_a_victim_in_the_bucket(2).await;
    let (away, old) = (rig.folder.path().join("away"), rig.leader_id().unwrap());
    std::fs::rename(rig.path(), &away).unwrap();
    write(&rig, "victim", None).await;
    until_compacted_away(&rig, old).await;
    let new = 3 - old;
    rig.brokers.stop_broker(new).await.unwrap();
    std::fs::remove_dir_all(rig.brokers.folder(new)).unwrap();
    rig.brokers.start_broker(new).await.unwrap();
    let end = rig.leader().log().log_end_offset();
    until!(rig.replica(new, TOPIC).is_some_and(|it| it.log().log_end_offset() == end));
    rig.until_in_sync().await;
    rig.brokers.stop_broker(old).await.unwrap();
    let before = rig.pointer(TOPIC).unwrap();
    std::fs::rename(&away, rig.path()).unwrap();
    until!(rig.pointer(TOPIC).is_some_and(|pointer| pointer.end_offset > before.end_offset));
    let first = std::fs::read(&rig.objects(&rig.first_object().await)[0]).unwrap();
    assert!(!contains(&first, "victim"));
    rig.brokers.stop().await;
}
