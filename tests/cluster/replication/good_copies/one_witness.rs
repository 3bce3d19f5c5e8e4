//! What one replica's damaged files say is not believed.

use std::os::unix::fs::FileExt;

use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::record_batch::batches;

use super::*;

fn remove(brokers: &Brokers, id: i32, name: &str) {
    std::fs::remove_file(brokers.folder(id).join("0").join(name)).unwrap();
}

/// Leaves the files of a stopped broker as a power cut before its first checkpoint does.
fn forget_checkpoints(brokers: &Brokers, id: i32) {
    for name in [".kafka_cleanshutdown", "segment-inventory", "recovery-point-offset-checkpoint"] {
        remove(brokers, id, name);
    }
    for name in ["leader-epoch-checkpoint", "latest-leader-epoch"] {
        remove(brokers, id, &format!("{TOPIC}-0/{name}"));
    }
}

fn remove_segment(brokers: &Brokers, id: i32, number: usize) {
    let (path, _) = &segments(&folder(brokers, id))[number];
    for extension in ["log", "index", "timeindex"] {
        std::fs::remove_file(path.with_extension(extension)).unwrap();
    }
}

fn refetched_records(brokers: &Brokers, id: i32) -> u64 {
    brokers.broker(id).parts().replicas.logs().dirs()[0].trash().refetched_records()
}

fn leader_epoch(brokers: &Brokers, id: i32) -> i32 {
    let image = brokers.broker(id).parts().image.load();
    image.topic(TOPIC).unwrap().partition(0).unwrap().leader_epoch
}

async fn until_whole(brokers: &Brokers, whole: &[u8]) {
    let is_whole = |id| {
        let logs = brokers.broker(id).parts().replicas.logs().clone();
        logs.problems().is_empty() && bytes(&folder(brokers, id)) == whole
    };
    until(|| in_sync(brokers, 1) == 3 && (1..=3).all(is_whole), "all have all records").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_have_lost_different_segments_repair_each_other() {
    let mut brokers = three().await;
    produce(&brokers, 200).await;
    let whole = bytes(&folder(&brokers, 1));
    for id in 1..=3 {
        brokers.stop_broker(id).await.unwrap();
        remove(&brokers, id, ".kafka_cleanshutdown");
        remove_segment(&brokers, id, usize::try_from(id - 1).unwrap());
    }
    for id in 1..=3 {
        brokers.start_broker(id).await.unwrap();
    }
    until_whole(&brokers, &whole).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn the_records_behind_a_gap_stay_although_an_epoch_has_begun_in_it() {
    let mut brokers = three().await;
    produce(&brokers, 20).await;
    for id in 1..=3 {
        brokers.stop_broker(id).await.unwrap();
        brokers.start_broker(id).await.unwrap();
        until(|| in_sync(&brokers, id) == 3, "all are in sync").await;
    }
    produce(&brokers, 130).await;
    let whole = bytes(&folder(&brokers, 1));
    brokers.stop_broker(3).await.unwrap();
    forget_checkpoints(&brokers, 3);
    remove_segment(&brokers, 3, 0);
    brokers.start_broker(3).await.unwrap();
    until_whole(&brokers, &whole).await;
    assert_eq!(refetched_records(&brokers, 3), 0);
    let epochs = |id| brokers.broker(id).parts().replicas.logs().logs()[0].leader_epochs();
    assert_eq!(epochs(3), epochs(1));
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_epoch_outside_of_the_isr_wins_no_election() {
    let mut brokers = three().await;
    produce(&brokers, 10).await;
    brokers.stop_broker(3).await.unwrap();
    produce(&brokers, 10).await;
    let whole = bytes(&folder(&brokers, 1));
    for id in [1, 2] {
        brokers.stop_broker(id).await.unwrap();
    }
    forget_checkpoints(&brokers, 3);
    let (path, content) = segments(&folder(&brokers, 3)).remove(0);
    let last = batches(content.clone().into()).flatten().last().unwrap();
    let in_epoch = content.len() - last.bytes.len() + 14;
    let file = std::fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&[1], in_epoch as u64).unwrap();
    for id in [3, 1, 2] {
        brokers.start_broker(id).await.unwrap();
    }
    until_whole(&brokers, &whole).await;
    assert!(leader_epoch(&brokers, 1) < 256);
    assert!(refetched_records(&brokers, 1) == 0 && refetched_records(&brokers, 2) == 0);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_generation_of_the_last_member_says_nothing_about_the_cluster() {
    for (from, to) in [("generation: ", "generation: 9"), ("generation: ", "generation: -")] {
        let mut brokers = start(2, "1").await;
        brokers.stop_broker(2).await.unwrap();
        produce(&brokers, 1).await;
        brokers.stop_broker(1).await.unwrap();
        let path = brokers.folder(1).join("0/directory-generation");
        std::fs::write(&path, std::fs::read_to_string(&path).unwrap().replace(from, to)).unwrap();
        for id in [1, 2] {
            brokers.start_broker(id).await.unwrap();
        }
        until(|| in_sync(&brokers, 1) == 2, "both are in sync").await;
        assert!(!brokers.broker(1).parts().image.load().flaws.affect_all(), "retention is paused");
        brokers.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reassignment_keeps_the_replica_that_a_gap_is_filled_from() {
    let mut brokers = start(2, "1").await;
    produce(&brokers, 150).await;
    let whole = bytes(&folder(&brokers, 2));
    brokers.stop_broker(1).await.unwrap();
    remove_segment(&brokers, 1, 0);
    let admin = Admin::new(connect(&brokers).await);
    let moves = [(TopicPartition::new(TOPIC, 0), Some(vec![BrokerId(1)]))].into();
    admin.alter_partition_reassignments(&moves).await.unwrap().remove(0).1.unwrap();
    brokers.start_broker(1).await.unwrap();
    until(|| !folder(&brokers, 2).exists(), "broker 2 has dropped its replica").await;
    assert!(bytes(&folder(&brokers, 1)) == whole);
    brokers.stop().await;
}
