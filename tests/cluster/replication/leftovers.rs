//! A compacted log that is left from an earlier assignment may hold deleted keys.

use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::admin::{Admin, NewTopic};
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_common::cluster_tree::RESTORED_PATH;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_metadata::image::MetadataImage;
use ottla_storage::disk::files::FileSystem;
use ottla_tests::brokers::Brokers;

use super::bad_disks::connect;
use super::transfers::{Hang, SlowDisk};

const TIMEOUT: Duration = Duration::from_secs(120);

async fn until_in_sync(brokers: &Brokers, count: usize) {
    let is_so = |image: &MetadataImage| image.topics["users"].partitions[0].isr.len() == count;
    brokers.broker(1).parts().image.wait_until(TIMEOUT, is_so).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_broker_that_starts_during_a_move_copies_a_compacted_log_again() {
    restart_during_a_move(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn it_does_so_after_a_restore_once_the_leader_has_registered_again() {
    restart_during_a_move(true).await;
}

async fn restart_during_a_move(is_restored: bool) {
    let mut brokers = Brokers::start(2, &[("min.insync.replicas", "1")]).await.unwrap();
    let disk = Arc::<SlowDisk>::default();
    brokers.start_broker_on(3, FileSystem::with_hook(disk.clone())).await.unwrap();
    if is_restored {
        let config = ClientConfig::new(vec![brokers.coordinator.to_string()], "leftovers test");
        let client = Client::connect(config).await.unwrap();
        client.ensure(RESTORED_PATH).await.unwrap();
        client.close().await;
        brokers.stop_broker(1).await.unwrap();
        brokers.start_broker(1).await.unwrap();
    }
    let admin = Admin::new(connect(&brokers).await);
    let topic = NewTopic {
        assignments: [(0, vec![BrokerId(1)])].into(),
        configs: [("cleanup.policy".into(), "compact".into())].into(),
        ..NewTopic::new("users", -1, -1)
    };
    admin.create_topic(&topic).await.unwrap();
    let producer = Producer::new(connect(&brokers).await, ProducerOptions::default()).unwrap();
    let record =
        ProducerRecord { topic: "users", key: Some(b"k"), value: Some(b"v"), ..Default::default() };
    producer.send(record).await.unwrap().await.unwrap();
    // Broker 3 keeps the move from ending.
    let hang = Hang::begin(&disk);
    let wanted = [(TopicPartition::new("users", 0), Some([1, 2, 3].map(BrokerId).to_vec()))].into();
    admin.alter_partition_reassignments(&wanted).await.unwrap().remove(0).1.unwrap();
    until_in_sync(&brokers, 2).await;
    brokers.stop_broker(2).await.unwrap();
    until_in_sync(&brokers, 1).await;
    let segment = brokers.folder(2).join("0/users-0/00000000000000000000.log");
    // While it is open, no other file gets its inode.
    let leftover = std::fs::File::open(&segment).unwrap();

    brokers.start_broker(2).await.unwrap();
    until_in_sync(&brokers, 2).await;
    let (old, new) = (leftover.metadata().unwrap(), segment.metadata().unwrap());
    assert_ne!(old.ino(), new.ino(), "the leftover was continued");
    drop(hang);
    brokers.stop().await;
}
