//! The most complete log leads after a stop of all brokers, whatever came back older: a replica, a
//! log directory or the coordinator's tree.

use ottla_client::admin::ElectionType;
use ottla_common::types::{BrokerId, TopicPartition};

use super::*;

fn end_offset(brokers: &Brokers, id: i32) -> i64 {
    let log = brokers.broker(id).parts().replicas.logs().log(&TopicPartition::new(TOPIC, 0));
    log.unwrap().log_end_offset()
}

fn replace(folder: &Path, with: &Path) {
    std::fs::remove_dir_all(folder).unwrap();
    copy(with, folder);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_in_sync_replica_does_not_lead_after_a_loss_that_left_no_trace() {
    let mut brokers = start(3, "1").await;
    produce(&brokers, 5).await;
    let backup = ottla_testing::folder();
    brokers.stop_broker(3).await.unwrap();
    copy(&brokers.folder(3), backup.path());
    brokers.start_broker(3).await.unwrap();
    until(|| in_sync(&brokers, 1) == 3, "all are in sync").await;
    produce(&brokers, 5).await;
    survives(brokers, |brokers| {
        let generation = Path::new("0").join("directory-generation");
        let (from, to) = (brokers.folder(3).join(&generation), backup.path().join(&generation));
        std::fs::copy(from, to).unwrap();
        std::fs::remove_file(backup.path().join("0").join(".kafka_cleanshutdown")).unwrap();
        replace(&brokers.folder(3), backup.path());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_in_sync_replica_does_not_lead_with_a_damaged_log() {
    let brokers = start(3, "1").await;
    produce(&brokers, 5).await;
    survives(brokers, |brokers| std::fs::remove_dir_all(folder(brokers, 3)).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_comes_back_after_a_run_on_its_empty_mount_point_is_an_old_copy() {
    let mut brokers = start(3, "1").await;
    produce(&brokers, 5).await;
    let disk = ottla_testing::folder();
    brokers.stop_broker(3).await.unwrap();
    copy(&brokers.folder(3), disk.path());
    std::fs::remove_dir_all(brokers.folder(3)).unwrap();
    brokers.start_broker(3).await.unwrap();
    until(|| in_sync(&brokers, 1) == 3, "all are in sync").await;
    produce(&brokers, 5).await;
    for id in 1..=3 {
        brokers.stop_broker(id).await.unwrap();
    }
    replace(&brokers.folder(3), disk.path());
    brokers.start_broker(3).await.unwrap();
    until_warned(&brokers, 3, "has lost the log of its last in-sync replica").await;
    for id in [1, 2] {
        brokers.start_broker(id).await.unwrap();
    }
    until(|| in_sync(&brokers, 1) == 3, "all are in sync again").await;
    assert_eq!(end_offset(&brokers, 3), 10);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_directory_that_was_left_out_once_serves_again() {
    let mut brokers = Brokers::start_with_log_dirs(1, 2, &[]).await.unwrap();
    let admin = Admin::new(connect(&brokers).await);
    admin.create_topic(&NewTopic::new(TOPIC, 1, 1)).await.unwrap();
    produce(&brokers, 5).await;
    brokers.stop_broker(1).await.unwrap();
    let [first, second, away] = ["0", "1", "away"].map(|name| brokers.folder(1).join(name));
    assert!(folder(&brokers, 1).exists());
    std::fs::rename(&first, &away).unwrap();
    brokers.start_broker(1).await.unwrap();
    until_warned(&brokers, 1, "put its log directory back").await;
    brokers.stop_broker(1).await.unwrap();
    // As if the directory had not been in log.dirs: the empty log is in the other one.
    std::fs::rename(folder(&brokers, 1), second.join(format!("{TOPIC}-0"))).unwrap();
    replace(&first, &away);
    brokers.start_broker(1).await.unwrap();
    until(|| in_sync(&brokers, 1) == 1, "the partition has a leader").await;
    produce(&brokers, 1).await;
    assert_eq!(end_offset(&brokers, 1), 6);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn counters_continue_after_a_restore_of_the_tree_while_the_brokers_were_stopped() {
    let mut brokers = start(3, "1").await;
    let backup = ottla_testing::folder();
    let save = |tree: &Path| {
        copy(tree, backup.path());
        Ok(())
    };
    brokers.restart_coordinator(save).await.unwrap();
    // The last records are on broker 3 alone, under a leader epoch that the backup does not know.
    for id in 1..=2 {
        brokers.stop_broker(id).await.unwrap();
        brokers.start_broker(id).await.unwrap();
        until(|| in_sync(&brokers, id) == 3, "all are in sync").await;
        produce(&brokers, 2).await;
    }
    for id in 1..=2 {
        brokers.stop_broker(id).await.unwrap();
    }
    produce(&brokers, 2).await;
    let before = brokers.broker(3).parts().image.load();
    brokers.stop_broker(3).await.unwrap();
    let restore = |tree: &Path| {
        replace(tree, backup.path());
        Ok(())
    };
    brokers.restart_coordinator(restore).await.unwrap();
    for id in 1..=3 {
        brokers.start_broker(id).await.unwrap();
    }
    until(|| in_sync(&brokers, 3) == 3, "all are in sync again").await;
    let after = brokers.broker(3).parts().image.load();
    let epochs = [&before, &after].map(|image| image.topics[TOPIC].partitions[0].leader_epoch);
    assert!(epochs[0] < epochs[1], "{epochs:?}");
    assert!(after.flaws.affect(TOPIC), "the backup may lack a longer retention");
    let issued = before.producer_ids.as_ref().unwrap().value.last;
    for id in 1..=3 {
        assert!(brokers.broker(id).parts().producer_ids.next().await.unwrap().0 > issued);
    }
    produce(&brokers, 2).await;
    assert_eq!([1, 2, 3].map(|id| end_offset(&brokers, id)), [8; 3]);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_who_ends_the_wait_for_a_dead_broker_gets_the_most_complete_log() {
    let mut brokers = start(3, "1").await;
    let replicas = brokers.broker(1).parts().image.load().topics[TOPIC].partitions[0].clone();
    let [behind, newest, dead] = [0, 1, 2].map(|index| replicas.replicas[index].0);
    let backup = ottla_testing::folder();
    let save = |tree: &Path| {
        copy(tree, backup.path());
        Ok(())
    };
    brokers.restart_coordinator(save).await.unwrap();
    brokers.stop_broker(newest).await.unwrap();
    brokers.start_broker(newest).await.unwrap();
    until(|| in_sync(&brokers, newest) == 3, "all are in sync").await;
    for id in [behind, newest, dead] {
        if id != dead {
            produce(&brokers, 2).await;
        }
        brokers.stop_broker(id).await.unwrap();
    }
    let restore = |tree: &Path| {
        replace(tree, backup.path());
        Ok(())
    };
    brokers.restart_coordinator(restore).await.unwrap();
    for id in [newest, behind] {
        brokers.start_broker(id).await.unwrap();
    }
    let has_reports = |id| {
        let image = brokers.broker(id).parts().image.load();
        let topic = &image.topics[TOPIC];
        let epoch = |id| image.reported_log(BrokerId(id), topic.id, 0).map(|log| log.leader_epoch);
        [newest, behind].map(epoch) == [Some(topic.partitions[0].leader_epoch); 2]
            && !image.brokers.contains_key(&BrokerId(dead))
    };
    until(|| has_reports(newest) && has_reports(behind), "both have reported").await;
    let (admin, names) = (Admin::new(connect(&brokers).await), [TopicPartition::new(TOPIC, 0)]);
    let mut elected = admin.elect_leaders(ElectionType::Unclean, Some(&names)).await.unwrap();
    elected.remove(0).1.unwrap();
    until(|| in_sync(&brokers, newest) == 2, "both are in sync").await;
    assert_eq!([newest, behind].map(|id| end_offset(&brokers, id)), [4; 2]);
    brokers.stop().await;
}
