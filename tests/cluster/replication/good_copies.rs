//! A replica that lost records never makes the others delete theirs, whichever broker starts first.
//!
//! An image is a broker's immutable view of the cluster's metadata, built from the coordinator's
//! tree of znodes.

mod one_witness;
mod returning;
mod unclean;
mod wrong_znodes;

use std::path::{Path, PathBuf};
use std::time::Duration;

use ottla_client::admin::{Admin, ConfigChange, ConfigResource, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_client::producer::{Acks, Producer, ProducerOptions, ProducerRecord};
use ottla_tests::brokers::Brokers;
use ottla_tests::polling::Polling;
use ottla_tests::process::{DevProcess, printed};

/// The timeout for everything that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(60);

const TOPIC: &str = "orders";

/// Three brokers in sync and a topic with one partition and segments of 1 MiB.
async fn three() -> Brokers {
    start(3, "2").await
}

async fn start(count: i16, min_insync_replicas: &str) -> Brokers {
    let small = ("log.segment.bytes", "1048576");
    let properties = [("min.insync.replicas", min_insync_replicas), small];
    let brokers = Brokers::start(count.into(), &properties).await.unwrap();
    let admin = Admin::new(connect(&brokers).await);
    admin.create_topic(&NewTopic::new(TOPIC, 1, count)).await.unwrap();
    until(|| in_sync(&brokers, 1) == usize::try_from(count).unwrap(), "all are in sync").await;
    brokers
}

async fn connect(brokers: &Brokers) -> Cluster {
    let bootstrap = brokers.bootstrap();
    let servers: Vec<&str> = bootstrap.split(',').collect();
    Cluster::connect(&servers, ClusterOptions::default()).await.unwrap()
}

async fn until(mut condition: impl FnMut() -> bool, what: &str) {
    Polling::every_ms(5, TIMEOUT).until_true(what, async || condition()).await;
}

/// Waits until a broker's `/health` has a warning with this text.
async fn until_warned(brokers: &Brokers, id: i32, text: &str) {
    let warnings = || brokers.broker(id).parts().problems.sentences();
    until(|| warnings().iter().any(|warning| warning.contains(text)), text).await;
}

/// The number of in-sync replicas in a broker's image, or 0 without a leader.
fn in_sync(brokers: &Brokers, id: i32) -> usize {
    let image = brokers.broker(id).parts().image.load();
    let partition = image.topic(TOPIC).and_then(|topic| topic.partition(0).cloned());
    partition.filter(|p| p.leader.is_some()).map_or(0, |p| p.isr.len())
}

/// Produces records of 20,000 bytes and waits until all in-sync replicas have them.
async fn produce(brokers: &Brokers, count: usize) {
    let options = ProducerOptions { acks: Acks::All, ..ProducerOptions::default() };
    let producer = Producer::new(connect(brokers).await, options).unwrap();
    let mut deliveries = Vec::new();
    for number in 0..count {
        let value = vec![u8::try_from(number % 251).unwrap(); 20_000];
        let value = Some(value.as_slice());
        let record =
            ProducerRecord { topic: TOPIC, partition: Some(0), value, ..ProducerRecord::default() };
        deliveries.push(producer.send(record).await.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
    producer.close(TIMEOUT).await;
}

fn folder(brokers: &Brokers, id: i32) -> PathBuf {
    brokers.folder(id).join("0").join(format!("{TOPIC}-0"))
}

/// The segments of a log and their content.
fn segments(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let names = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut logs: Vec<_> = names.filter(|path| path.extension() == Some("log".as_ref())).collect();
    logs.sort();
    logs.into_iter().map(|path| (path.clone(), std::fs::read(&path).unwrap())).collect()
}

fn bytes(folder: &Path) -> Vec<u8> {
    segments(folder).into_iter().flat_map(|(_, bytes)| bytes).collect()
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Stops brokers 1, 2 and 3 in this order, damages the data of broker 3 with `damage` and starts it
/// first. In the end all three must have the records that brokers 1 and 2 had.
async fn survives(mut brokers: Brokers, damage: impl FnOnce(&Brokers)) {
    let whole = bytes(&folder(&brokers, 1));
    for id in 1..=3 {
        brokers.stop_broker(id).await.unwrap();
    }
    damage(&brokers);
    for id in [3, 1, 2] {
        brokers.start_broker(id).await.unwrap();
    }
    until(|| in_sync(&brokers, 1) == 3, "all are in sync again").await;
    for id in 1..=3 {
        assert!(bytes(&folder(&brokers, id)) == whole, "broker {id} has other records");
    }
    produce(&brokers, 1).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn newer_replicas_do_not_follow_a_restored_backup() {
    let mut brokers = three().await;
    produce(&brokers, 50).await;
    let backup = ottla_testing::folder();
    brokers.stop_broker(3).await.unwrap();
    copy(&brokers.folder(3), backup.path());
    brokers.start_broker(3).await.unwrap();
    until(|| in_sync(&brokers, 1) == 3, "all are in sync").await;
    produce(&brokers, 50).await;
    survives(brokers, |brokers| {
        std::fs::remove_dir_all(brokers.folder(3)).unwrap();
        copy(backup.path(), &brokers.folder(3));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_partition_whose_folder_was_removed_is_fetched_again() {
    let brokers = three().await;
    produce(&brokers, 100).await;
    survives(brokers, |brokers| std::fs::remove_dir_all(folder(brokers, 3)).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_removed_last_segment_is_fetched_again() {
    let brokers = three().await;
    produce(&brokers, 150).await;
    survives(brokers, |brokers| {
        let segments = segments(&folder(brokers, 3));
        assert!(segments.len() > 1);
        std::fs::remove_file(&segments.last().unwrap().0).unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_keeps_records_that_its_leader_lacks_until_the_operator_decides() {
    let mut brokers = start(2, "1").await;
    produce(&brokers, 50).await;
    let backup = ottla_testing::folder();
    brokers.stop_broker(2).await.unwrap();
    copy(&brokers.folder(2), backup.path());
    brokers.start_broker(2).await.unwrap();
    until(|| in_sync(&brokers, 1) == 2, "both are in sync").await;
    produce(&brokers, 50).await;
    let held = |brokers: &Brokers, id| brokers.broker(id).parts().replicas.partition(TOPIC, 0);
    let committed = || held(&brokers, 1).unwrap().high_watermark() == 100;
    until(committed, "broker 1 has the high watermark").await;
    for id in [1, 2] {
        brokers.stop_broker(id).await.unwrap();
    }
    // Nothing but the missing records distinguishes the old copy from the directory used last.
    // The generation file would reveal the restore, so the copy gets the current one.
    let generation = Path::new("0").join("directory-generation");
    std::fs::copy(brokers.folder(2).join(&generation), backup.path().join(&generation)).unwrap();
    std::fs::remove_dir_all(brokers.folder(2)).unwrap();
    copy(backup.path(), &brokers.folder(2));
    // Broker 1 is back too late for the election.
    brokers.start_broker(2).await.unwrap();
    until(|| in_sync(&brokers, 2) == 1, "broker 2 leads").await;
    brokers.start_broker(1).await.unwrap();
    until(|| held(&brokers, 1).unwrap().keeps_committed(), "broker 1 does not follow").await;
    assert_eq!(held(&brokers, 1).unwrap().log().log_end_offset(), 100);
    assert_eq!(held(&brokers, 2).unwrap().log().log_end_offset(), 50);

    let admin = Admin::new(connect(&brokers).await);
    let allow = vec![ConfigChange::set("unclean.leader.election.enable", "true")];
    let change = [(ConfigResource::topic(TOPIC), allow)];
    let changed = admin.incremental_alter_configs(&change, false).await;
    assert!(changed.unwrap().iter().all(|(_, result)| result.is_ok()));
    until(|| in_sync(&brokers, 1) == 2, "broker 1 has deleted the records").await;
    assert_eq!(held(&brokers, 1).unwrap().log().log_end_offset(), 50);
    brokers.stop().await;
}

/// Three brokers in one process that a test can kill. Acknowledged records are on all of them.
fn three_that_can_be_killed(dir: &Path) -> DevProcess {
    let flags = ["min.insync.replicas=3", "log.segment.bytes=1048576"];
    let flags = flags.iter().flat_map(|flag| ["--config", flag]);
    let flags: Vec<&str> = ["--brokers", "3"].into_iter().chain(flags).collect();
    DevProcess::start(dir, &flags).unwrap()
}

fn ottla(cluster: &DevProcess, arguments: &[&str], input: &str) -> String {
    printed(&cluster.ottla(arguments, input).unwrap()).unwrap()
}

#[test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
fn newer_replicas_do_not_follow_a_restored_backup_after_a_crash_of_all_brokers() {
    let dir = ottla_testing::folder();
    let mut cluster = three_that_can_be_killed(dir.path());
    let create = ["topics", "create", TOPIC, "--partitions", "3", "--replication-factor", "3"];
    ottla(&cluster, &create, "");
    ottla(&cluster, &["produce", TOPIC], &"before\n".repeat(30));
    assert!(cluster.stop().unwrap().success());
    let (live, backup) = (dir.path().join("broker-3"), ottla_testing::folder());
    copy(&live, backup.path());
    cluster.restart().unwrap();
    ottla(&cluster, &["produce", TOPIC], &"after\n".repeat(30));
    cluster.kill().unwrap();
    std::fs::remove_dir_all(&live).unwrap();
    copy(backup.path(), &live);
    cluster.restart().unwrap();
    let read = ottla(&cluster, &["consume", TOPIC, "-f", "-e"], "");
    let count = |value: &str| read.lines().filter(|line| *line == value).count();
    assert_eq!((count("before"), count("after")), (30, 30));
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_damaged_segment_is_fetched_again() {
    let dir = ottla_testing::folder();
    let mut cluster = three_that_can_be_killed(dir.path());
    ottla(&cluster, &["topics", "create", TOPIC, "--replication-factor", "3"], "");
    let line = "x".repeat(999) + "\n";
    ottla(&cluster, &["produce", TOPIC], &line.repeat(3000));
    cluster.kill().unwrap();
    let folder = |id: i32| dir.path().join(format!("broker-{id}/{TOPIC}-0"));
    let (path, mut old) = segments(&folder(1)).swap_remove(0);
    // Corrupt broker 1's oldest segment; brokers 2 and 3 keep intact copies.
    old[5000] ^= 1;
    std::fs::write(path, old).unwrap();
    cluster.restart().unwrap();
    let read = ottla(&cluster, &["consume", TOPIC, "-f", "-e"], "");
    assert_eq!(read.lines().count(), 3000);
    until(|| bytes(&folder(1)) == bytes(&folder(2)), "the damaged segment is replaced").await;
    // This file lists the offsets that a log has lost.
    until(|| !folder(1).join("missing-offsets").exists(), "the loss is forgotten").await;
}
