//! A coordinator is restored from an old backup while its clients are running. They notice it, and
//! the brokers repair the tree.
//!
//! An image is a broker's immutable view of the cluster's metadata, built from the coordinator's
//! tree of znodes. The repair writes back what the last image has and the tree has lost; `history`
//! counts the repairs.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::admin::{Admin, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_client::consumer::{Consumer, ConsumerOptions, Position};
use ottla_client::producer::{Acks, Producer, ProducerOptions, ProducerRecord};
use ottla_common::cluster_tree::{LogHistory, RESTORED_PATH};
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::protocol::CreateMode;
use ottla_common::coordination::subscription::{Subscription, SubscriptionEvent};
use ottla_common::types::{BrokerId, MemberId, TopicPartition};
use ottla_coordinator::consensus::new_ensemble::RecoverySource;
use ottla_coordinator::consensus::raft::Member;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::metadata_age;
use ottla_protocol::records::RecordLimits;
use ottla_storage::disk::files::FileSystem;
use ottla_tests::brokers::Brokers;
use ottla_tests::polling::Polling;
use ottla_tests::proxy::Proxy;

use crate::replication::transfers::{Hang, SlowDisk};

/// The timeout for everything that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(120);

const SHORT_SESSIONS: (&str, &str) = ("coordinator.session.timeout.ms", "2000");

async fn connect(brokers: &Brokers) -> Cluster {
    let bootstrap = brokers.bootstrap();
    let servers: Vec<&str> = bootstrap.split(',').collect();
    Cluster::connect(&servers, ClusterOptions::default()).await.unwrap()
}

async fn create_topic(brokers: &Brokers, name: &str, replicas: i16) {
    let admin = Admin::new(connect(brokers).await);
    admin.create_topic(&NewTopic::new(name, 1, replicas)).await.unwrap();
}

async fn produce(brokers: &Brokers, topic: &str, values: std::ops::Range<usize>) {
    let options = ProducerOptions { acks: Acks::All, ..ProducerOptions::default() };
    let producer = Producer::new(connect(brokers).await, options).unwrap();
    for value in values {
        let text = value.to_string();
        let value = Some(text.as_bytes());
        let record = ProducerRecord { topic, key: value, value, ..ProducerRecord::default() };
        producer.send(record).await.unwrap().await.unwrap();
    }
    producer.close(TIMEOUT).await;
}

async fn read(brokers: &Brokers, topic: &str, count: usize) -> Vec<usize> {
    let mut consumer = Consumer::new(connect(brokers).await, ConsumerOptions::default());
    consumer.assign(TopicPartition::new(topic, 0), Position::Earliest);
    let mut values = Vec::new();
    while values.len() < count {
        let fetched = consumer.poll(TIMEOUT).await.unwrap();
        assert!(!fetched.is_empty(), "only {} of {count} records arrived", values.len());
        for record in fetched.iter().flat_map(|part| part.records(RecordLimits::default())) {
            let text = record.unwrap().value.unwrap();
            values.push(std::str::from_utf8(&text).unwrap().parse().unwrap());
        }
    }
    values
}

fn copy_folder(from: &Path, to: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => copy_folder(&entry.path(), &to.join(entry.file_name()))?,
            false => drop(std::fs::copy(entry.path(), to.join(entry.file_name()))?),
        }
    }
    Ok(())
}

/// Whether every partition has a leader and `in_sync` in-sync replicas.
fn is_whole(image: &MetadataImage, in_sync: usize) -> bool {
    let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    partitions.all(|part| part.leader.is_some() && part.isr.len() == in_sync)
}

/// Restarts the coordinator with the data of `copy`.
async fn restore(brokers: &mut Brokers, copy: &Path) {
    let replace = |folder: &Path| {
        std::fs::remove_dir_all(folder)?;
        copy_folder(copy, folder)
    };
    brokers.restart_coordinator(replace).await.unwrap();
}

async fn until_repaired(brokers: &Brokers, in_sync: usize) {
    for id in brokers.ids() {
        let image = &brokers.broker(id).parts().image;
        let is_repaired =
            |image: &MetadataImage| image.history.value.repairs == 1 && is_whole(image, in_sync);
        let repaired = image.wait_until(TIMEOUT, is_repaired).await;
        assert!(repaired.is_some(), "broker {id} shows {:?}", image.load());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn brokers_write_back_what_a_restored_coordinator_lacks() {
    let properties = [SHORT_SESSIONS, ("min.insync.replicas", "2")];
    let mut brokers = Brokers::start(3, &properties).await.unwrap();
    create_topic(&brokers, "old", 3).await;
    produce(&brokers, "old", 0..20).await;
    let copy = ottla_testing::folder();
    brokers.restart_coordinator(|folder| copy_folder(folder, copy.path())).await.unwrap();

    // Changes that the copy lacks: a topic with records, and other leaders and in-sync replicas.
    create_topic(&brokers, "new", 3).await;
    produce(&brokers, "new", 0..20).await;
    for id in 1..=3 {
        brokers.stop_broker(id).await.unwrap();
        produce(&brokers, "old", 20 * (id as usize)..20 * (id as usize) + 20).await;
        brokers.start_broker(id).await.unwrap();
        let image = &brokers.broker(id).parts().image;
        assert!(image.wait_until(TIMEOUT, |image| is_whole(image, 3)).await.is_some());
    }
    let before = brokers.broker(1).parts().image.load();

    restore(&mut brokers, copy.path()).await;
    until_repaired(&brokers, 3).await;
    let after = brokers.broker(1).parts().image.load();
    assert!(after.zxid < before.zxid, "the tree is not older");
    assert!(after.controller_epoch.value > before.controller_epoch.value);
    let last_id = |image: &MetadataImage| image.producer_ids.as_ref().map(|ids| ids.value.last);
    assert!(last_id(&after) >= last_id(&before), "producer ids would be assigned twice");
    for (name, topic) in &before.topics {
        let repaired = &after.topics[name];
        assert_eq!(repaired.id, topic.id, "{name}");
        let epoch = |topic: &ottla_metadata::image::TopicImage| topic.partitions[0].leader_epoch;
        assert!(epoch(repaired) > epoch(topic), "{name}");
    }
    produce(&brokers, "new", 20..40).await;
    produce(&brokers, "old", 80..100).await;
    assert_eq!(read(&brokers, "new", 40).await, (0..40).collect::<Vec<_>>());
    assert_eq!(read(&brokers, "old", 100).await, (0..100).collect::<Vec<_>>());
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_restore_the_tree_of_an_empty_coordinator() {
    let mut brokers = Brokers::start(1, &[SHORT_SESSIONS]).await.unwrap();
    create_topic(&brokers, "t", 1).await;
    produce(&brokers, "t", 0..10).await;
    let before = brokers.broker(1).parts().image.load();
    restore(&mut brokers, ottla_testing::folder().path()).await;
    until_repaired(&brokers, 1).await;
    let after = brokers.broker(1).parts().image.load();
    assert_eq!(after.cluster_id, before.cluster_id);
    assert_eq!(after.topics["t"].id, before.topics["t"].id);
    produce(&brokers, "t", 10..20).await;
    assert_eq!(read(&brokers, "t", 20).await, (0..20).collect::<Vec<_>>());
    // A broker can start with the repaired tree.
    brokers.stop_broker(1).await.unwrap();
    brokers.start_broker(1).await.unwrap();
    assert_eq!(read(&brokers, "t", 20).await, (0..20).collect::<Vec<_>>());
    brokers.stop().await;
}

/// Restarts the coordinator as a new ensemble that is made from `copy`, as from a backup.
async fn restore_as_new(brokers: &mut Brokers, copy: &Path) {
    let replace = |folder: &Path| {
        std::fs::remove_dir_all(folder)?;
        copy_folder(copy, folder)?;
        RecoverySource::survivor(folder)?.found(MemberId(1), Member::default(), 0)?;
        Ok(())
    };
    brokers.restart_coordinator(replace).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_replica_that_has_moved_since_the_backup_is_used_where_it_is() {
    restore_after_moves(false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn so_is_one_that_was_moving_during_the_backup() {
    restore_after_moves(true).await;
}

async fn restore_after_moves(are_moves_in_backup: bool) {
    let mut brokers = Brokers::start(1, &[]).await.unwrap();
    let disk = Arc::<SlowDisk>::default();
    brokers.start_broker_on(2, FileSystem::with_hook(disk.clone())).await.unwrap();
    let image = &brokers.broker(1).parts().image;
    image.wait_until(TIMEOUT, |image| image.brokers.len() == 2).await.unwrap();
    let topics = [("written", 20), ("quiet", 10)];
    let admin = Admin::new(connect(&brokers).await);
    // A leftover of a compacted partition is emptied when a move begins.
    for ((name, _), policy) in topics.into_iter().zip(["delete", "compact"]) {
        let assignments = [(0, vec![BrokerId(1)])].into();
        let configs = [("cleanup.policy".to_owned(), policy.to_owned())].into();
        let topic = NewTopic { assignments, configs, ..NewTopic::new(name, -1, -1) };
        admin.create_topic(&topic).await.unwrap();
        produce(&brokers, name, 0..10).await;
    }
    let start_moves = async || {
        let moves = topics.map(|(name, _)| (TopicPartition::new(name, 0), Some(vec![BrokerId(2)])));
        let results = admin.alter_partition_reassignments(&moves.into()).await.unwrap();
        assert!(results.iter().all(|(_, result)| result.is_ok()), "{results:?}");
    };
    let hang = Hang::begin(&disk);
    if are_moves_in_backup {
        start_moves().await;
    }
    let copy = ottla_testing::folder();
    brokers.restart_coordinator(|folder| copy_folder(folder, copy.path())).await.unwrap();
    drop(hang);
    if !are_moves_in_backup {
        start_moves().await;
    }

    for (name, count) in topics {
        let old_log = brokers.folder(1).join(format!("0/{name}-0"));
        Polling::every_ms(50, TIMEOUT)
            .until_true("the log has moved", async || !old_log.exists())
            .await;
        produce(&brokers, name, 10..count).await;
    }
    for id in [1, 2] {
        brokers.stop_broker(id).await.unwrap();
    }
    restore_as_new(&mut brokers, copy.path()).await;
    for id in [2, 1] {
        brokers.start_broker(id).await.unwrap();
    }
    let is_settled = |image: &MetadataImage| {
        let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
        partitions.all(|it| it.replicas == [BrokerId(2)] && it.leader.is_some())
    };
    let image = &brokers.broker(1).parts().image;
    assert!(image.wait_until(TIMEOUT, is_settled).await.is_some(), "{:?}", image.load().topics);
    for (name, count) in topics {
        assert_eq!(read(&brokers, name, count).await, Vec::from_iter(0..count));
    }
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_still_awaits_all_its_replicas_if_its_old_leader_starts_twice() {
    let properties = [SHORT_SESSIONS, ("min.insync.replicas", "1")];
    let mut brokers = Brokers::start(2, &properties).await.unwrap();
    create_topic(&brokers, "t", 2).await;
    produce(&brokers, "t", 0..10).await;
    brokers.stop_broker(2).await.unwrap();
    let copy = ottla_testing::folder();
    brokers.restart_coordinator(|folder| copy_folder(folder, copy.path())).await.unwrap();
    brokers.start_broker(2).await.unwrap();
    let image = &brokers.broker(2).parts().image;
    image.wait_until(TIMEOUT, |image| is_whole(image, 2)).await.unwrap();
    brokers.stop_broker(1).await.unwrap();
    produce(&brokers, "t", 10..20).await;
    brokers.stop_broker(2).await.unwrap();

    restore_as_new(&mut brokers, copy.path()).await;
    brokers.start_broker(1).await.unwrap();
    brokers.stop_broker(1).await.unwrap();
    brokers.start_broker(1).await.unwrap();
    let report = |image: &MetadataImage| image.reported_log(BrokerId(1), image.topics["t"].id, 0);
    let image = &brokers.broker(1).parts().image;
    let image = image.wait_until(TIMEOUT, |image| report(image).is_some()).await.unwrap();
    assert_eq!(report(&image).unwrap().history, LogHistory::AheadOfTree);
    brokers.start_broker(2).await.unwrap();
    assert_eq!(read(&brokers, "t", 20).await, Vec::from_iter(0..20));

    // That ends with the mark.
    for id in [1, 2] {
        brokers.stop_broker(id).await.unwrap();
    }
    brokers.start_broker(2).await.unwrap();
    let client = client_at(brokers.coordinator).await;
    client.delete(RESTORED_PATH, None).await.unwrap();
    client.close().await;
    let image = &brokers.broker(2).parts().image;
    assert!(image.wait_until(TIMEOUT, |image| is_whole(image, 1)).await.is_some());
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deletions_are_held_also_after_the_restore_of_a_backup_with_an_earlier_repair() {
    let mut brokers = Brokers::start(1, &[SHORT_SESSIONS]).await.unwrap();
    let (first, second) = (ottla_testing::folder(), ottla_testing::folder());
    brokers.restart_coordinator(|folder| copy_folder(folder, first.path())).await.unwrap();
    create_topic(&brokers, "t", 1).await;
    restore_as_new(&mut brokers, first.path()).await;
    until_repaired(&brokers, 1).await;
    brokers.restart_coordinator(|folder| copy_folder(folder, second.path())).await.unwrap();
    brokers.stop_broker(1).await.unwrap();
    restore_as_new(&mut brokers, second.path()).await;
    brokers.start_broker(1).await.unwrap();
    let client = client_at(brokers.coordinator).await;
    assert!(client.exists(RESTORED_PATH).await.unwrap().is_some());
    client.close().await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_is_not_healthy_while_the_coordinator_has_another_clusters_tree() {
    let (own, foreign) = (ottla_testing::folder(), ottla_testing::folder());
    let mut other = Brokers::start(1, &[SHORT_SESSIONS]).await.unwrap();
    other.restart_coordinator(|folder| copy_folder(folder, foreign.path())).await.unwrap();
    other.stop().await;
    let mut brokers = Brokers::start(1, &[SHORT_SESSIONS]).await.unwrap();
    brokers.restart_coordinator(|folder| copy_folder(folder, own.path())).await.unwrap();
    create_topic(&brokers, "t", 1).await;
    let admin = Admin::new(connect(&brokers).await);

    restore_as_new(&mut brokers, foreign.path()).await;
    let problems = brokers.broker(1).parts().problems.clone();
    let is_named = async {
        while !problems.sentences().concat().contains("another cluster's backup") {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, is_named).await.unwrap();
    assert!(metadata_age::get(&admin.describe_cluster(false).await.unwrap()).is_some());

    restore_as_new(&mut brokers, own.path()).await;
    until_repaired(&brokers, 1).await;
    assert!(!problems.sentences().concat().contains("cannot repair"));
    brokers.stop().await;
}

async fn client_at(address: std::net::SocketAddr) -> Client {
    let config = ClientConfig::new(vec![address.to_string()], "restored tree test");
    Client::connect(config).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_starts_over_after_a_restore_even_if_the_zxid_is_higher() {
    let mut brokers = Brokers::start(0, &[]).await.unwrap();
    let proxy = Proxy::start(brokers.coordinator).await.unwrap();
    // The copy contains the client's session, so only the subscription can notice the restore.
    let client = client_at(proxy.address()).await;
    let mut subscription = Subscription::open(&client, "/");
    assert!(matches!(subscription.next().await, Some(SubscriptionEvent::Snapshot { .. })));
    let copy = ottla_testing::folder();
    brokers.restart_coordinator(|folder| copy_folder(folder, copy.path())).await.unwrap();
    client.create("/lost", Vec::new(), CreateMode::Persistent).await.unwrap();
    let is_lost = |event: &SubscriptionEvent| match event {
        SubscriptionEvent::Snapshot { nodes, .. } => nodes.iter().any(|node| node.path == "/lost"),
        SubscriptionEvent::Changes { changes, .. } => changes.iter().any(|c| c.path == "/lost"),
    };
    while !is_lost(&subscription.next().await.unwrap()) {}

    // Keeps the client away until other writes have taken the zxid past the one that it has seen.
    proxy.hold_requests(true);
    restore(&mut brokers, copy.path()).await;
    let other = client_at(brokers.coordinator).await;
    for number in 0..50 {
        let path = format!("/other-{number}");
        other.create(&path, Vec::new(), CreateMode::Persistent).await.unwrap();
    }
    proxy.hold_requests(false);
    let event = tokio::time::timeout(TIMEOUT, subscription.next()).await.unwrap().unwrap();
    let SubscriptionEvent::Snapshot { nodes, .. } = event else { panic!("no snapshot: {event:?}") };
    assert!(nodes.iter().any(|node| node.path == "/other-0"));
    assert!(nodes.iter().all(|node| node.path != "/lost"));
    client.close().await;
    other.close().await;
    brokers.stop().await;
}
