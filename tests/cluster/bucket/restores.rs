//! Clusters and topics come back from the bucket.

use std::collections::BTreeMap;

use ottla_bucket::bucket::Bucket;
use ottla_bucket::error::BucketError;
use ottla_bucket::format::tail::TailBuilder;
use ottla_bucket::format::tree::TreeBackup;
use ottla_bucket::names::tree_key;
use ottla_bucket::restore::cluster::{self, RestoreOptions, RestoreReport};
use ottla_bucket::restore::topic::{self, TopicRestore};
use ottla_bucket::restore::{RestoredPartition, load_tree};
use ottla_bucket::verify::verify;
use ottla_bucket::{owners, tails};
use ottla_client::admin::NewPartitions;
use ottla_client::cluster::Isolation;
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_common::cluster_tree::BucketOwner;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::records::{BatchBuilder, BatchOptions};

use super::rig::{Rig, TIERED, TOPIC, files, first, time_of, until};

pub(super) const KEEPS_OBJECTS: &str = "bucket.delete.delay.ms=600000";
pub(super) const ALLOW_LOSS: RestoreOptions = RestoreOptions { password: None, allow_loss: true };

pub(super) async fn lose_all_machines(rig: &mut Rig) {
    for id in rig.brokers.ids().collect::<Vec<_>>() {
        rig.brokers.stop_broker(id).await.unwrap();
        std::fs::remove_dir_all(rig.brokers.folder(id)).unwrap();
    }
    rig.brokers.restart_coordinator(|folder| Ok(std::fs::remove_dir_all(folder)?)).await.unwrap();
}

pub(super) async fn restore(rig: &Rig) -> Result<RestoreReport, BucketError> {
    cluster::restore(&rig.bucket().await, &rig.tree().await, &RestoreOptions::default()).await
}

pub(super) async fn until_backed_up(rig: &Rig, topic: &str, end_offset: i64) {
    until!({
        let found = cluster::preview(&rig.bucket().await, &RestoreOptions::default()).await;
        found.is_ok_and(|it| {
            it.partitions.iter().any(|it| it.topic == topic && it.end_offset >= end_offset)
        })
    });
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_lost_cluster_comes_back_with_its_records_groups_and_configs() {
    let mut rig = Rig::start(3, "").await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    rig.create("tiered", TIERED).await.unwrap();
    let compacted =
        "cleanup.policy=compact internal.segment.bytes=2000 min.cleanable.dirty.ratio=0";
    rig.create("table", compacted).await.unwrap();
    let (tiered, table) = (rig.produce_to("tiered", 20).await, rig.produce_to("table", 40).await);
    rig.produce_transactions().await;
    // The first commits while the second is open, so its marker cannot be uploaded.
    let (torn, open) = (rig.transactional("torn").await, rig.transactional("open").await);
    for producer in [&torn, &open] {
        producer.begin_transaction().await.unwrap();
        rig.send(producer, TOPIC, 1).await;
    }
    let end = rig.leader().log().log_end_offset() - 1;
    torn.commit_transaction().await.unwrap();
    for (group, offset) in [("inside", 7), ("beyond", end + 2)] {
        let offsets = BTreeMap::from([(first(), offset)]);
        rig.admin.set_group_offsets(group, &offsets).await.unwrap().remove(0).1.unwrap();
    }
    for (topic, end) in [(TOPIC, end), ("tiered", 20), ("table", 40), ("__consumer_offsets", 2)] {
        until_backed_up(&rig, topic, end).await;
    }
    drop((torn, open));
    lose_all_machines(&mut rig).await;

    let report = restore(&rig).await.unwrap();
    let orders = report.partitions.iter().find(|it| it.topic == TOPIC).unwrap();
    assert_eq!((orders.end_offset, orders.aborted_producers.len()), (end, 1));
    assert!(orders.known_end_offset > end && report.lowered_positions.len() == 1, "{report:?}");
    assert!(restore(&rig).await.is_err(), "the coordinators have a cluster now");
    for id in [3, 2, 1] {
        rig.brokers.start_broker(id).await.unwrap();
    }
    rig.reconnect().await;
    rig.until_in_sync().await;
    rig.assert_whole().await;
    assert_eq!(rig.consume("tiered").await, tiered);
    assert!(rig.consume("table").await.ends_with(&table[35..]));
    for (group, offset) in [("inside", 7), ("beyond", end)] {
        assert_eq!(rig.admin.group_offsets(group).await.unwrap()[&first()].offset, offset);
    }
    rig.produce_transactions().await;

    // Each replica fetches its records back, and can lead.
    until!(
        (1..=3)
            .all(|id| [TOPIC, "table", "__consumer_offsets"].iter().all(|it| rig.is_local(id, it)))
    );
    for _ in 0..2 {
        rig.assert_whole().await;
        let leader = rig.leader_id().unwrap();
        rig.brokers.stop_broker(leader).await.unwrap();
        rig.reconnect().await;
        until!(rig.leader_id().is_some());
    }
    rig.assert_whole().await;
    assert_eq!(rig.consume("tiered").await, tiered);
    assert_eq!(verify(&*rig.bucket().await, &[], true, None).await.unwrap().problems, [""; 0]);
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_cluster_is_not_restored_and_one_that_is_replaced_deletes_nothing() {
    let (mut rig, mut other) = (Rig::start(1, "").await, Rig::start(1, "").await);
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(20).await;
    rig.until_evicted().await;
    until_backed_up(&rig, TOPIC, 20).await;
    lose_all_machines(&mut other).await;
    let (bucket, options) = (rig.bucket().await, RestoreOptions::default());
    let refused = cluster::restore(&bucket, &other.tree().await, &options).await.unwrap_err();
    assert!(refused.to_string().contains("is running"), "{refused}");

    // As if it had been cut off during the restore.
    owners::add(&bucket, 1).await.unwrap();
    until!(rig.has_problem("another cluster was restored").await);
    let objects = rig.objects(".log");
    rig.admin.delete_records(&[(first(), 20)]).await.remove(0).1.unwrap();
    rig.produce(20).await;
    assert_eq!((rig.objects(".log"), rig.local_start(1)), (objects, 20));
    rig.tree().await.delete(BucketOwner::PATH, None).await.unwrap();
    until!(rig.has_problem("does not say that it is this one").await);
    rig.brokers.stop().await;
    other.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_topic_is_copied_as_of_a_time_and_any_replica_can_lead_it() {
    let mut rig = Rig::start(2, "").await;
    rig.create("before", "retention.ms=-1").await.unwrap();
    let numbers = rig.produce_to("before", 30).await;
    until_backed_up(&rig, "before", 30).await;
    rig.admin.delete_topics(&["before"]).await.unwrap().remove(0).1.unwrap();
    let (source, name, until_ms) = ("before".to_owned(), TOPIC.to_owned(), Some(time_of(24)));
    let wanted = TopicRestore { source, name, until_ms, object_bytes: 2000, allow_loss: false };
    let (bucket, tree) = (rig.bucket().await, rig.tree().await);
    let copy = topic::restore(&bucket, &tree, &wanted).await.unwrap().partitions.remove(0);
    assert_eq!((copy.end_offset, copy.known_end_offset), (25, 25), "the rest is not missing");
    assert!(topic::restore(&bucket, &tree, &wanted).await.is_err(), "the name is taken");
    rig.committed = numbers[..25].to_vec();
    rig.until_in_sync().await;
    rig.brokers.stop_broker(rig.leader_id().unwrap()).await.unwrap();
    rig.reconnect().await;
    rig.produce(2).await;
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_is_complete_only_until_the_earliest_record_that_it_lacks_and_keeps_old_ones() {
    let mut rig = Rig::start(1, "").await;
    rig.create(TOPIC, "retention.ms=3000000000000").await.unwrap();
    for number in [0, 1, 900, 3, 4] {
        rig.next = number;
        rig.produce(1).await;
    }
    until_backed_up(&rig, TOPIC, 5).await;
    let (source, name, until_ms) = (TOPIC.to_owned(), "copy".to_owned(), Some(time_of(100)));
    let wanted = TopicRestore { source, name, until_ms, object_bytes: 2000, allow_loss: false };
    let copy = topic::restore(&rig.bucket().await, &rig.tree().await, &wanted).await.unwrap();
    let only = &copy.partitions[0];
    assert_eq!((only.end_offset, only.complete_at_ms), (2, Some(time_of(3) - 1)));
    assert!(copy.warnings.iter().any(|it| it.contains("out of order")), "{copy:?}");
    until!(rig.replica(1, "copy").is_some_and(|it| it.log().config().retention_ms == -1));
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_was_switched_off_is_not_taken_for_a_current_one() {
    let mut rig = Rig::start(1, "").await;
    rig.create("earlier", "retention.ms=-1").await.unwrap();
    until_backed_up(&rig, "earlier", 0).await;
    rig.brokers.stop_broker(1).await.unwrap();
    rig.brokers.set_property("bucket.backup.enable", Some("false"));
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(5).await;
    rig.until_evicted().await;
    let (bucket, options) = (rig.bucket().await, RestoreOptions::default());
    let damage = async || cluster::preview(&bucket, &options).await.unwrap().damage;
    until!(damage().await.iter().any(|it| it.contains("switched off")));
    let found = verify(&bucket, &[], true, None).await.unwrap();
    assert_eq!((found.metadata_at_ms, found.problems.len()), (None, 0));
    let (source, name) = (TOPIC.to_owned(), "copy".to_owned());
    let wanted =
        TopicRestore { source, name, until_ms: None, object_bytes: 2000, allow_loss: false };
    let copy = topic::restore(&bucket, &rig.tree().await, &wanted).await.unwrap();
    assert_eq!(copy.partitions[0].end_offset, 5);

    rig.brokers.stop_broker(1).await.unwrap();
    rig.brokers.set_property("bucket.backup.enable", None);
    rig.brokers.start_broker(1).await.unwrap();
    until!(damage().await.is_empty());
    rig.brokers.stop().await;
}

/// Redpanda 15003.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn the_backup_of_a_compacted_topic_shrinks_and_is_restored_twice() {
    let mut rig = Rig::start(1, "log.cleaner.backoff.ms=50").await;
    let compacted =
        "cleanup.policy=compact internal.segment.bytes=2000 min.cleanable.dirty.ratio=0";
    rig.create(TOPIC, compacted).await.unwrap();
    for _ in 0..2 {
        rig.produce(200).await;
        until_backed_up(&rig, TOPIC, rig.next.into()).await;
        // They were written with more than 50,000 bytes.
        until!(rig.pointer(TOPIC).is_some_and(|pointer| pointer.bytes < 15_000));
        let (source, name) = (TOPIC.to_owned(), format!("copy-{}", rig.next));
        let wanted = TopicRestore {
            source,
            name,
            until_ms: Some(time_of(9)),
            object_bytes: 2000,
            allow_loss: false,
        };
        let copy = topic::restore(&rig.bucket().await, &rig.tree().await, &wanted).await.unwrap();
        assert_eq!(copy.partitions[0].complete_at_ms, None, "compaction has taken those values");
        lose_all_machines(&mut rig).await;
        restore(&rig).await.unwrap();
        rig.brokers.start_broker(1).await.unwrap();
        rig.reconnect().await;
        let left = rig.consume(TOPIC).await;
        assert!(left.is_sorted() && left.ends_with(&Vec::from_iter(rig.next - 5..rig.next)));
    }
    assert_eq!(verify(&*rig.bucket().await, &[], true, None).await.unwrap().problems, [""; 0]);
    rig.brokers.stop().await;
}

/// AutoMQ 3339.
#[tokio::test(flavor = "multi_thread")]
async fn offsets_that_span_more_than_an_index_can_hold_share_an_object_and_come_back() {
    const FAR: i64 = 1 << 33;
    let mut rig = Rig::start(1, "bucket.backup.enable=false bucket.object.ms=1").await;
    rig.create(TOPIC, "cleanup.policy=compact").await.unwrap();
    rig.produce(2).await;
    rig.brokers.stop_broker(1).await.unwrap();
    // As compaction leaves a log.
    let mut batch = BatchBuilder::new(BatchOptions { base_offset: FAR, ..Default::default() });
    batch.append(time_of(77), Some(b"far"), Some(b"77"), &[]).unwrap();
    let segment = rig.brokers.folder(1).join(format!("0/{TOPIC}-0/{FAR:020}.log"));
    std::fs::write(segment, batch.build().unwrap()).unwrap();
    rig.committed.push(77);
    rig.brokers.set_property("bucket.backup.enable", None);
    rig.brokers.start_broker(1).await.unwrap();
    until!(rig.pointer(TOPIC).is_some_and(|it| it.end_offset == FAR + 1));
    assert_eq!(rig.objects(".log").len(), 1);
    until_backed_up(&rig, TOPIC, FAR + 1).await;
    lose_all_machines(&mut rig).await;

    restore(&rig).await.unwrap();
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    rig.assert_whole().await;
    until!(rig.is_local(1, TOPIC));
    rig.brokers.stop_broker(1).await.unwrap();
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_topic_avoids_a_cordoned_broker() {
    let mut rig = Rig::start(2, "").await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    rig.produce(2).await;
    until_backed_up(&rig, TOPIC, 2).await;
    rig.brokers.stop_broker(2).await.unwrap();
    rig.brokers.set_property("cordoned.log.dirs", Some("*"));
    rig.brokers.start_broker(2).await.unwrap();
    let (source, name) = (TOPIC.to_owned(), "copy".to_owned());
    let wanted =
        TopicRestore { source, name, until_ms: None, object_bytes: 2000, allow_loss: false };
    let copies = topic::restore(&rig.bucket().await, &rig.tree().await, &wanted).await.unwrap();
    assert_eq!(copies.partitions[0].replicas, [BrokerId(1)]);
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_loss_of_the_last_tail_with_records_is_noticed() {
    let mut rig = Rig::start(1, KEEPS_OBJECTS).await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    rig.produce(2).await;
    let bucket = rig.bucket().await;
    let load = async || tails::load(&bucket, tails::list(&bucket).await.unwrap()).await.unwrap().0;
    until!({
        let mut idle = load().await;
        idle.retain(|tail| tail.directory.entries.is_empty());
        tails::promises(&idle).values().any(|promise| promise.end_offset == 2)
    });
    lose_all_machines(&mut rig).await;
    for tail in load().await.iter().filter(|tail| !tail.directory.entries.is_empty()) {
        bucket.delete(&tail.key).await.unwrap();
    }

    assert_eq!(verify(&bucket, &[], false, None).await.unwrap().problems.len(), 1);
    let refused = restore(&rig).await.unwrap_err();
    assert!(refused.to_string().contains("no manifest or tail has offset 0"), "{refused}");
    let report = cluster::restore(&bucket, &rig.tree().await, &ALLOW_LOSS).await.unwrap();
    let orders = report.partitions.iter().find(|it| it.topic == TOPIC).unwrap();
    assert_eq!((orders.end_offset, orders.known_end_offset, orders.complete_at_ms), (0, 2, None));
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_work_again_after_the_loss_of_their_objects() {
    let mut rig = Rig::start(1, "bucket.object.ms=1").await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    let offsets = BTreeMap::from([(first(), 0)]);
    rig.admin.set_group_offsets("group", &offsets).await.unwrap().remove(0).1.unwrap();
    until!(rig.pointer("__consumer_offsets").is_some_and(|pointer| pointer.has_records()));
    until_backed_up(&rig, "__consumer_offsets", 1).await;
    lose_all_machines(&mut rig).await;
    let has_records = |path: &str| path.ends_with(".log") || path.contains("/tails/");
    for file in files(&rig.path()).iter().filter(|file| has_records(file.to_str().unwrap())) {
        std::fs::remove_file(file).unwrap();
    }

    let (bucket, refused) = (rig.bucket().await, restore(&rig).await.unwrap_err());
    assert!(refused.to_string().contains("the positions of groups"), "{refused}");
    assert_eq!(owners::list(&bucket).await.unwrap().len(), 1, "a refusal shuts nobody out");
    cluster::restore(&bucket, &rig.tree().await, &ALLOW_LOSS).await.unwrap();
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    rig.admin.set_group_offsets("group", &offsets).await.unwrap().remove(0).1.unwrap();
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_the_metadata_lacks_comes_back_and_such_a_topic_is_named() {
    let mut rig = Rig::start(1, KEEPS_OBJECTS).await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    let offsets = BTreeMap::from([(first(), 0)]);
    rig.admin.set_group_offsets("group", &offsets).await.unwrap().remove(0).1.unwrap();
    until_backed_up(&rig, "__consumer_offsets", 1).await;
    let (bucket, options) = (rig.bucket().await, RestoreOptions::default());
    let earlier = load_tree(&bucket, &mut Vec::new()).await.unwrap().unwrap().tree;
    let more = NewPartitions { topic: TOPIC.to_owned(), total: 2, assignments: None };
    rig.admin.create_partitions(&[more], false).await.unwrap().remove(0).1.unwrap();
    let added = TopicPartition::new(TOPIC, 1);
    let producer = Producer::new(rig.admin.cluster().clone(), ProducerOptions::default()).unwrap();
    let record = ProducerRecord { topic: TOPIC, partition: Some(1), ..Default::default() };
    producer.send(record).await.unwrap().await.unwrap();
    rig.create("later", "").await.unwrap();
    let later = rig.admin.cluster().topic("later").await.unwrap().id;
    let offsets = BTreeMap::from([(added.clone(), 5)]);
    rig.admin.set_group_offsets("group", &offsets).await.unwrap().remove(0).1.unwrap();
    until!(cluster::preview(&bucket, &options).await.is_ok_and(|report| {
        let is_led = |it: &RestoredPartition| it.topic == "later" && it.complete_at_ms.is_some();
        let has_record = |it: &RestoredPartition| it.partition == 1 && it.end_offset == 1;
        report.lowered_positions.len() == 1
            && report.partitions.iter().any(is_led)
            && report.partitions.iter().any(has_record)
    }));
    lose_all_machines(&mut rig).await;
    put_newest_tree(&bucket, &earlier).await;

    let report = restore(&rig).await.unwrap();
    assert_eq!(report.omitted_partitions, [format!("ID {later}, partition 0")]);
    assert_eq!(report.lowered_positions, ["group \"group\" in orders-1: from 5 to 1"]);
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    let wanted = [(added, -1)];
    until!({
        let listed = rig.admin.list_offsets(&wanted, Isolation::ReadCommitted).await.remove(0).1;
        listed.is_ok_and(|it| it.offset == Some(1))
    });
    rig.brokers.stop().await;
}

pub(super) async fn put_newest_tree(bucket: &Bucket, tree: &TreeBackup) {
    bucket.put(&tree_key(0, u64::MAX, 0), ottla_bucket::format::wrap(tree).into()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_change_nothing_and_a_lost_password_can_be_given_up() {
    let mut rig = Rig::start(1, "").await;
    rig.create(TOPIC, "retention.ms=-1").await.unwrap();
    until_backed_up(&rig, TOPIC, 0).await;
    lose_all_machines(&mut rig).await;
    let (bucket, tree) = (rig.bucket().await, rig.tree().await);

    tree.ensure("/config").await.unwrap();
    for _ in 0..2 {
        let refused = restore(&rig).await.unwrap_err();
        assert!(refused.to_string().contains("the znode /config"), "{refused}");
    }
    tree.delete("/config", None).await.unwrap();

    // A running broker whose clock is years behind.
    for (object, _) in tails::list(&bucket).await.unwrap() {
        bucket.delete(&object.key).await.unwrap();
    }
    let write_tail = async |at_ms: i64| {
        let mut tail = TailBuilder::default();
        tail.directory.interval_ms = 1000;
        let (key, content) = tail.finish(1, at_ms, 0);
        bucket.put(&key, content).await.unwrap();
    };
    write_tail(0).await;
    let writing = async {
        for at_ms in 1..=i64::MAX {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            write_tail(at_ms).await;
        }
    };
    let refused = tokio::select! {
        restored = restore(&rig) => restored.unwrap_err(),
        () = writing => unreachable!(),
    };
    assert!(refused.to_string().contains("is running"), "{refused}");
    assert_eq!(owners::list(&bucket).await.unwrap().len(), 1);

    let mut backup = load_tree(&bucket, &mut Vec::new()).await.unwrap().unwrap().tree;
    backup.nodes.insert("/config/users/alice".to_owned(), "{}".to_owned());
    put_newest_tree(&bucket, &TreeBackup::new(backup.nodes, Some("lost"), 0).unwrap()).await;
    let mut options = RestoreOptions { password: Some("new".to_owned()), allow_loss: false };
    assert!(cluster::preview(&bucket, &options).await.is_err());
    assert_eq!(verify(&bucket, &[], false, Some("new")).await.unwrap().problems.len(), 1);
    options.allow_loss = true;
    assert_eq!(cluster::preview(&bucket, &options).await.unwrap().omitted_secrets, 1);
    rig.brokers.stop().await;
}

/// `record.sh` beside the fixture has made it.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_bucket_of_format_1_is_restored() {
    let mut rig = Rig::start(1, "").await;
    lose_all_machines(&mut rig).await;
    std::fs::remove_dir_all(rig.path()).unwrap();
    let packed = concat!(env!("CARGO_MANIFEST_DIR"), "/released/bucket/format-1.tar.zst");
    let unpacked = zstd::Decoder::new(std::fs::File::open(packed).unwrap()).unwrap();
    tar::Archive::new(unpacked).unpack(rig.path()).unwrap();
    let (bucket, password) = (rig.bucket().await, Some("fixture".to_owned()));
    assert_eq!(verify(&bucket, &[], true, None).await.unwrap().problems, [""; 0]);
    let options = RestoreOptions { password, allow_loss: false };
    cluster::restore(&bucket, &rig.tree().await, &options).await.unwrap();
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    assert_eq!(rig.consume(TOPIC).await, Vec::from_iter(0..300));
    assert_eq!(rig.consume("newest").await, [0, 1, 2]);
    assert!(rig.brokers.broker(1).parts().image.load().user("alice").is_some());
    until!(rig.has_problem("the backup lacks their retention").await);
    rig.brokers.stop().await;
}
