//! Causes in brokers and their disks.

use std::sync::atomic::Ordering;

use ottla_client::admin::{ConfigChange, ConfigResource, NewTopic};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_operations::configs;
use ottla_operations::why::{Cause, Subject};

use super::rig::{GROUP, Rig, TOPIC, client, group, retry, send, topic};

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_down_leaves_too_few_replicas_or_no_leader() {
    let mut rig = Rig::start(2, 1).await;
    let assignments = [(0, vec![BrokerId(2)])].into();
    let single = NewTopic { assignments, ..NewTopic::new("single", -1, -1) };
    rig.admin.create_topic(&single).await.unwrap();
    let offsets = [(TopicPartition::new("single", 0), 0)].into();
    rig.admin.set_group_offsets(GROUP, &offsets).await.unwrap().remove(0).1.unwrap();
    let set_minimum = async |rig: &Rig, minimum: &str| {
        let change = || vec![ConfigChange::set("min.insync.replicas", minimum)];
        // The request may go to a broker that has just stopped, or does not know the topic yet.
        retry(async || configs::alter(&rig.admin, ConfigResource::topic(TOPIC), change()).await)
            .await;
    };
    set_minimum(&rig, "1").await;
    rig.brokers.stop_broker(2).await.unwrap();

    for subject in [group(), Subject::Cluster] {
        let words = "There is no leader for single-0: broker 2 is down.";
        retry(async || {
            let answer = rig.named(subject.clone(), Cause::Unavailable, words).await;
            let is_dated = answer.finding.evidence.iter().any(|fact| fact.at_ms.is_some());
            if is_dated { Ok(()) } else { Err(answer) }
        })
        .await;
    }
    rig.named(topic(), Cause::Unavailable, "leaves orders-0 short of replicas").await;
    set_minimum(&rig, "2").await;
    rig.named(topic(), Cause::Unavailable, "Too few replicas are in sync").await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_with_a_slow_disk_holds_back_commits() {
    let rig = Rig::start(2, 1).await;
    rig.produce(0, 1).await;
    rig.disks[1].is_slow.store(true, Ordering::Relaxed);
    for subject in [topic(), client("shop"), Subject::Cluster] {
        let step = async || drop(send(&rig.producer, 0, b"{}").await);
        rig.until(subject, Cause::SlowReplica, "for broker 2 to store them", step).await;
    }
    rig.disks[1].is_slow.store(false, Ordering::Relaxed);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_refuses_records() {
    let rig = Rig::start(1, 1).await;
    rig.produce(0, 1).await;
    rig.disks[0].is_full.store(true, Ordering::Relaxed);
    // The producer keeps trying.
    drop(send(&rig.producer, 0, &[0; 1000]).await);
    for subject in [topic(), client("shop"), Subject::Cluster] {
        rig.named(subject, Cause::DiskFull, "of broker 1 is full").await;
    }
    rig.disks[0].is_full.store(false, Ordering::Relaxed);
    rig.stop().await;
}
