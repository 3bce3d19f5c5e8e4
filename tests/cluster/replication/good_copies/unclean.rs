//! Which records an unclean election keeps, when no replica has all of them.

use ottla_client::admin::ElectionType;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::record_batch::batches;

use super::*;

/// Stopped brokers with 10, 70 and 130 records, in replica order. Only the last was in sync.
async fn stopped_one_by_one() -> (Brokers, [i32; 3]) {
    let mut brokers = start(3, "1").await;
    let image = brokers.broker(1).parts().image.load();
    let order = [0, 1, 2].map(|index| image.topics[TOPIC].partitions[0].replicas[index].0);
    for (id, count) in order.into_iter().zip([10, 60, 60]) {
        produce(&brokers, count).await;
        let held = brokers.broker(id).parts().replicas.partition(TOPIC, 0).unwrap();
        until(|| held.high_watermark() == held.log().log_end_offset(), "all is committed").await;
        drop(held);
        brokers.stop_broker(id).await.unwrap();
    }
    (brokers, order)
}

/// Starts these brokers, and waits until each knows where the logs of all end.
async fn bring_back(brokers: &mut Brokers, ids: &[i32]) {
    for id in ids {
        brokers.start_broker(*id).await.unwrap();
    }
    let has_reports = |id: &i32| {
        let image = brokers.broker(*id).parts().image.load();
        let topic = &image.topics[TOPIC];
        let epoch = |id| image.reported_log(BrokerId(id), topic.id, 0).map(|log| log.leader_epoch);
        ids.iter().all(|id| epoch(*id) == Some(topic.partitions[0].leader_epoch))
    };
    until(|| ids.iter().all(has_reports), "all have reported").await;
}

async fn elect(brokers: &Brokers) {
    let (admin, names) = (Admin::new(connect(brokers).await), [TopicPartition::new(TOPIC, 0)]);
    let mut elected = admin.elect_leaders(ElectionType::Unclean, Some(&names)).await.unwrap();
    elected.remove(0).1.unwrap();
}

/// Waits until these replicas are in sync after an unclean election. Returns how many records each
/// has.
async fn records_once_in_sync<const N: usize>(brokers: &Brokers, ids: [i32; N]) -> [i32; N] {
    until(|| in_sync(brokers, ids[0]) == N, "all are in sync").await;
    let image = brokers.broker(ids[0]).parts().image.load();
    assert!(image.topics[TOPIC].partitions[0].unclean_epoch.is_some());
    ids.map(|id| count_records(brokers, id))
}

fn count_records(brokers: &Brokers, id: i32) -> i32 {
    let all = batches(bytes(&folder(brokers, id)).into());
    all.map(|batch| batch.unwrap().header.records_count).sum()
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn an_operator_gets_the_longest_remaining_log() {
    let (mut brokers, [short, long, _]) = stopped_one_by_one().await;
    bring_back(&mut brokers, &[short, long]).await;
    elect(&brokers).await;
    assert_eq!(records_once_in_sync(&brokers, [short, long]).await, [70, 70]);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn an_automatic_election_takes_the_longest_remaining_log() {
    let (mut brokers, [short, long, _]) = stopped_one_by_one().await;
    bring_back(&mut brokers, &[short, long]).await;
    let allow = vec![ConfigChange::set("unclean.leader.election.enable", "true")];
    let change = [(ConfigResource::topic(TOPIC), allow)];
    let admin = Admin::new(connect(&brokers).await);
    let changed = admin.incremental_alter_configs(&change, false).await;
    assert!(changed.unwrap().iter().all(|(_, result)| result.is_ok()));
    assert_eq!(records_once_in_sync(&brokers, [short, long]).await, [70, 70]);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn the_others_follow_a_damaged_replica_that_an_operator_has_elected() {
    let (mut brokers, order @ [short, long, damaged]) = stopped_one_by_one().await;
    for (path, _) in segments(&folder(&brokers, damaged)).into_iter().skip(1) {
        for extension in ["log", "index", "timeindex"] {
            std::fs::remove_file(path.with_extension(extension)).unwrap();
        }
    }
    let left = count_records(&brokers, damaged);
    assert!((11..70).contains(&left), "{left}");
    bring_back(&mut brokers, &order).await;
    until_warned(&brokers, short, "no replica that is known to have all records").await;
    elect(&brokers).await;
    assert_eq!(records_once_in_sync(&brokers, order).await, [left; 3]);
    // The replicas also agree under another leader.
    brokers.stop_broker(damaged).await.unwrap();
    produce(&brokers, 1).await;
    brokers.start_broker(damaged).await.unwrap();
    assert_eq!(records_once_in_sync(&brokers, [damaged, short, long]).await, [left + 1; 3]);
    brokers.stop().await;
}
