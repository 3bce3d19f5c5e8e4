//! Changes of leaders and replicas: controlled shutdowns, elections and reassignments.
//!
//! An image is a broker's immutable view of the cluster's metadata, built from the coordinator's
//! tree of znodes.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::admin::{Admin, ConfigChange, ConfigResource, ElectionType, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_metadata::image::PartitionImage;
use ottla_protocol::error_code::ErrorCode;
use ottla_tests::brokers::Brokers;

/// The timeout for everything that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(60);

const TOPIC: &str = "orders";

fn ids(numbers: &[i32]) -> Vec<BrokerId> {
    numbers.iter().copied().map(BrokerId).collect()
}

fn named(partition: i32) -> TopicPartition {
    TopicPartition::new(TOPIC, partition)
}

/// Starts `count` brokers and creates a topic with one partition on `replicas`.
async fn cluster(count: i32, replicas: &[i32], properties: &[(&str, &str)]) -> (Brokers, Admin) {
    let brokers = Brokers::start(count, properties).await.unwrap();
    let bootstrap = brokers.bootstrap();
    let servers: Vec<&str> = bootstrap.split(',').collect();
    let client = Cluster::connect(&servers, ClusterOptions::default()).await.unwrap();
    let admin = Admin::new(client);
    let assignments = BTreeMap::from([(0, ids(replicas))]);
    admin.create_topic(&NewTopic { assignments, ..NewTopic::new(TOPIC, -1, -1) }).await.unwrap();
    until(&brokers, 1, |partition| partition.isr == ids(replicas)).await;
    (brokers, admin)
}

/// Waits until the partition in a broker's image meets the condition.
async fn until(brokers: &Brokers, id: i32, condition: impl Fn(&PartitionImage) -> bool) {
    let image = &brokers.broker(id).parts().image;
    let shown = image.wait_until(TIMEOUT, |image| {
        image.topic(TOPIC).and_then(|topic| topic.partition(0)).is_some_and(&condition)
    });
    let seen = shown.await.is_some();
    assert!(seen, "broker {id} shows {:?}", partition(brokers, id));
}

fn partition(brokers: &Brokers, id: i32) -> PartitionImage {
    let image = brokers.broker(id).parts().image.load();
    image.topic(TOPIC).unwrap().partition(0).unwrap().clone()
}

async fn elect(admin: &Admin, election: ElectionType) -> Option<ErrorCode> {
    let results = admin.elect_leaders(election, Some(&[named(0)])).await.unwrap();
    results[0].1.as_ref().err().and_then(|error| error.code())
}

/// Returns the error, if any. `None` for `replicas` cancels the reassignment.
async fn reassign(admin: &Admin, replicas: Option<&[i32]>) -> Option<ErrorCode> {
    let moves = BTreeMap::from([(named(0), replicas.map(ids))]);
    let results = admin.alter_partition_reassignments(&moves).await.unwrap();
    results[0].1.as_ref().err().and_then(|error| error.code())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_hands_over_its_leaderships_before_it_stops() {
    let (mut brokers, admin) = cluster(3, &[1, 2, 3], &[]).await;
    brokers.stop_broker(1).await.unwrap();
    until(&brokers, 2, |partition| partition.leader == Some(BrokerId(2))).await;
    let handed_over = partition(&brokers, 2);
    // A single change of the leader: the partition had one all the time.
    assert_eq!((handed_over.leader_epoch, handed_over.isr), (1, ids(&[2, 3])));
    assert_eq!(
        elect(&admin, ElectionType::Preferred).await,
        Some(ErrorCode::PreferredLeaderNotAvailable)
    );
    brokers.start_broker(1).await.unwrap();
    // Broker 2 or 3 is the controller.
    for id in [2, 3] {
        until(&brokers, id, |partition| partition.isr.len() == 3).await;
    }
    assert_eq!(elect(&admin, ElectionType::Preferred).await, None);
    // The next requests may go to any broker.
    for id in 1..=3 {
        until(&brokers, id, |partition| partition.leader == Some(BrokerId(1))).await;
    }
    assert_eq!(partition(&brokers, 3).leader_epoch, 2);
    assert_eq!(elect(&admin, ElectionType::Preferred).await, Some(ErrorCode::ElectionNotNeeded));
    assert_eq!(elect(&admin, ElectionType::Unclean).await, Some(ErrorCode::ElectionNotNeeded));
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn preferred_leaders_are_restored_automatically() {
    let (mut brokers, _) =
        cluster(2, &[1, 2], &[("leader.imbalance.check.interval.seconds", "1")]).await;
    brokers.stop_broker(1).await.unwrap();
    until(&brokers, 2, |partition| partition.leader == Some(BrokerId(2))).await;
    brokers.start_broker(1).await.unwrap();
    until(&brokers, 2, |partition| partition.leader == Some(BrokerId(1))).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_unclean_election_elects_a_replica_that_was_not_in_sync() {
    let (mut brokers, admin) = cluster(3, &[1, 2], &[]).await;
    brokers.stop_broker(2).await.unwrap();
    until(&brokers, 3, |partition| partition.isr == ids(&[1])).await;
    brokers.stop_broker(1).await.unwrap();
    until(&brokers, 3, |partition| partition.leader.is_none()).await;
    assert_eq!(
        elect(&admin, ElectionType::Unclean).await,
        Some(ErrorCode::EligibleLeadersNotAvailable)
    );
    brokers.start_broker(2).await.unwrap();
    assert_eq!(
        elect(&admin, ElectionType::Preferred).await,
        Some(ErrorCode::PreferredLeaderNotAvailable)
    );
    assert_eq!(elect(&admin, ElectionType::Unclean).await, None);
    until(&brokers, 3, |partition| partition.leader == Some(BrokerId(2))).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reassignment_moves_the_replicas_and_the_leader() {
    let (brokers, admin) = cluster(4, &[1, 2], &[]).await;
    assert_eq!(reassign(&admin, Some(&[3, 4])).await, None);
    until(&brokers, 1, |partition| partition.replicas == ids(&[3, 4])).await;
    let moved = partition(&brokers, 1);
    // One epoch for the transfer, and one for the removal of the old replicas.
    assert_eq!((moved.leader, moved.leader_epoch), (Some(BrokerId(3)), 2));
    assert_eq!((moved.adding.len(), moved.removing.len()), (0, 0));
    assert!(moved.isr.len() == 2 && admin.list_partition_reassignments().await.unwrap().is_empty());
    assert_eq!(reassign(&admin, Some(&[4, 3])).await, None, "another order");
    until(&brokers, 1, |partition| partition.replicas == ids(&[4, 3])).await;
    assert_eq!(reassign(&admin, Some(&[4])).await, None, "fewer");
    until(&brokers, 1, |partition| partition.replicas == ids(&[4])).await;
    assert_eq!(partition(&brokers, 1).isr, ids(&[4]));
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reassignment_that_cannot_finish_can_be_cancelled() {
    let (mut brokers, admin) =
        cluster(4, &[1, 2, 4], &[("controlled.shutdown.enable", "false")]).await;
    assert_eq!(reassign(&admin, None).await, Some(ErrorCode::NoReassignmentInProgress));
    let refused = Some(ErrorCode::InvalidReplicaAssignment);
    for wrong in [&[][..], &[3, 3], &[9]] {
        assert_eq!(reassign(&admin, Some(wrong)).await, refused, "{wrong:?}");
    }
    // Broker 2 is stopped, so the end of the reassignment would leave one copy of two.
    brokers.stop_broker(2).await.unwrap();
    until(&brokers, 1, |partition| partition.isr == ids(&[1, 4])).await;
    assert_eq!(reassign(&admin, Some(&[3, 2])).await, None);
    until(&brokers, 1, |partition| partition.isr.contains(&BrokerId(3))).await;
    let moving = admin.list_partition_reassignments().await.unwrap().remove(0);
    assert_eq!(moving.replicas, ids(&[3, 2, 1, 4]));
    assert_eq!((moving.adding, moving.removing), (ids(&[3]), ids(&[1, 4])));
    assert_eq!(reassign(&admin, None).await, None);
    until(&brokers, 1, |partition| partition.replicas == ids(&[2, 1, 4])).await;
    let back = partition(&brokers, 1);
    assert_eq!((back.isr, back.leader), (ids(&[1, 4]), Some(BrokerId(1))));
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_can_be_added_and_the_topic_deleted_during_a_reassignment() {
    let (mut brokers, admin) = cluster(4, &[1, 2, 4], &[]).await;
    brokers.stop_broker(2).await.unwrap();
    until(&brokers, 1, |partition| partition.isr == ids(&[1, 4])).await;
    let parts = brokers.broker(1).parts().clone();
    let before = parts.image.load().topic(TOPIC).unwrap().clone();
    // The reassignment cannot finish without broker 2.
    assert_eq!(reassign(&admin, Some(&[3, 2])).await, None);
    until(&brokers, 1, |partition| partition.replicas == ids(&[3, 2, 1, 4])).await;
    // As if the request had arrived before this broker saw the reassignment.
    parts.admin.create_partitions(&before, 2, None, false).await.unwrap();
    let grown = parts.image.load().topic(TOPIC).unwrap().clone();
    assert_eq!(grown.partitions[0].adding, ids(&[3]));
    assert_eq!(grown.partitions[1].replicas.len(), 2);
    parts.admin.remove_topic(&before, false).await.unwrap();
    assert!(parts.image.load().topic(TOPIC).is_none());
    let gone = parts.admin.create_partitions(&before, 3, None, false).await.unwrap_err();
    assert_eq!(gone.code, ErrorCode::UnknownTopicOrPartition);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cordoned_broker_gets_no_new_replicas() {
    let (brokers, admin) = cluster(2, &[1, 2], &[]).await;
    let cordon = ConfigChange::set("cordoned.log.dirs", "*");
    let changes = [(ConfigResource::broker(BrokerId(1)), vec![cordon])];
    for (_, result) in admin.incremental_alter_configs(&changes, false).await.unwrap() {
        result.unwrap();
    }
    let refused = admin.create_topic(&NewTopic::new("wide", 1, 2)).await;
    assert_eq!(refused.unwrap_err().code(), Some(ErrorCode::InvalidReplicationFactor));
    admin.create_topic(&NewTopic::new("narrow", 4, 1)).await.unwrap();
    for (topic, target) in [("narrow", &[2, 1][..]), (TOPIC, &[1])] {
        let moves = BTreeMap::from([(topic.into(), BTreeMap::from([(0, Some(ids(target)))]))]);
        let outcomes = brokers.broker(1).parts().admin.reassign(moves, true).await;
        let refusal = outcomes[topic][&0].clone().unwrap_err();
        assert!(refusal.message.contains("cordoned"), "{refusal}");
    }
    let image = &brokers.broker(2).parts().image;
    let image = image.wait_until(TIMEOUT, |image| image.topic("narrow").is_some()).await.unwrap();
    let placed = image.topic("narrow").unwrap().partitions.iter();
    assert!(placed.clone().all(|partition| partition.replicas == ids(&[2])));
    brokers.stop().await;
}

/// Produces until `stop`. Every record must be acknowledged. Returns their number.
async fn produce_on(cluster: Cluster, stop: Shutdown) -> usize {
    let options = ProducerOptions { linger_ms: 0, ..ProducerOptions::default() };
    let producer = Producer::new(cluster, options).unwrap();
    let mut acknowledged = 0;
    while !stop.is_stopping() {
        let mut deliveries = Vec::new();
        for _ in 0..10 {
            let (topic, value) = (TOPIC, Some(&b"v"[..]));
            let record = ProducerRecord { topic, value, ..ProducerRecord::default() };
            deliveries.push(producer.send(record).await.unwrap());
        }
        for delivery in deliveries {
            delivery.await.unwrap();
            acknowledged += 1;
        }
    }
    producer.close(TIMEOUT).await;
    acknowledged
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_rolling_restart_causes_no_errors_for_a_producer() {
    let (mut brokers, admin) = cluster(3, &[1, 2, 3], &[("min.insync.replicas", "2")]).await;
    let stop = Shutdown::new();
    let producing = tokio::spawn(produce_on(admin.cluster().clone(), stop.clone()));
    for id in 1..=3 {
        let other = id % 3 + 1;
        brokers.stop_broker(id).await.unwrap();
        brokers.start_broker(id).await.unwrap();
        until(&brokers, other, |partition| partition.isr.len() == 3).await;
    }
    stop.stop();
    let acknowledged = producing.await.unwrap();
    let leader = partition(&brokers, 1).leader.unwrap();
    let log = brokers.broker(leader.0).parts().replicas.logs().log(&named(0)).unwrap();
    assert_eq!(log.log_end_offset(), i64::try_from(acknowledged).unwrap(), "duplicated records");
    brokers.stop().await;
}

async fn set(admin: &Admin, resource: ConfigResource, key: &str, value: &str) {
    let changes = [(resource, vec![ConfigChange::set(key, value)])];
    for (_, result) in admin.incremental_alter_configs(&changes, false).await.unwrap() {
        result.unwrap();
    }
}

/// The log end offset of a broker's replica, or -1 without a replica.
fn end_on(brokers: &Brokers, id: i32) -> i64 {
    let found = brokers.broker(id).parts().replicas.partition(TOPIC, 0);
    found.map_or(-1, |partition| partition.log().log_end_offset())
}

/// Moves records of several fetches with a low throttled rate. The first fetch is always allowed,
/// and the others would take an hour.
async fn the_rate_limits_a_reassignment(side: &str, broker: i32) {
    const RECORDS: i64 = 40;
    let (brokers, admin) = cluster(2, &[1], &[]).await;
    let producer = Producer::new(admin.cluster().clone(), ProducerOptions::default()).unwrap();
    for _ in 0..RECORDS {
        let value = vec![b'x'; 100_000];
        let record =
            ProducerRecord { topic: TOPIC, value: Some(&value), ..ProducerRecord::default() };
        producer.send(record).await.unwrap().await.unwrap();
    }
    producer.close(TIMEOUT).await;
    let rate = format!("{side}.replication.throttled.rate");
    let at_broker = || ConfigResource::broker(BrokerId(broker));
    set(&admin, at_broker(), &rate, "1000").await;
    let replicas = format!("{side}.replication.throttled.replicas");
    set(&admin, ConfigResource::topic(TOPIC), &replicas, &format!("0:{broker}")).await;
    assert_eq!(reassign(&admin, Some(&[2])).await, None);
    let has_begun = tokio::time::timeout(TIMEOUT, async {
        while end_on(&brokers, 2) <= 0 {
            tokio::task::yield_now().await;
        }
    });
    has_begun.await.unwrap();
    assert_eq!(admin.list_partition_reassignments().await.unwrap().len(), 1, "{side}");
    let reached = end_on(&brokers, 2);
    assert!(reached < RECORDS, "{side}: {reached} of {RECORDS} records were not throttled");
    set(&admin, at_broker(), &rate, "1000000000").await;
    until(&brokers, 2, |partition| partition.replicas == ids(&[2])).await;
    assert_eq!(end_on(&brokers, 2), RECORDS, "{side}");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_leader_limits_a_reassignment() {
    the_rate_limits_a_reassignment("leader", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_follower_limits_a_reassignment() {
    the_rate_limits_a_reassignment("follower", 2).await;
}
