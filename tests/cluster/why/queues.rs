//! Share groups as the share consumer, the lag and `why` see them.

use std::collections::BTreeSet;

use ottla_client::share_consumer::{Acknowledgement, Acquired, ShareConsumer};
use ottla_common::types::BrokerId;
use ottla_operations::lag::{Lags, Offsets};
use ottla_operations::offset_reset::OffsetKind;
use ottla_operations::why::Cause;

use super::rig::{APP, GROUP, Rig, TIMEOUT, TOPIC, connect, group, named, partition, retry};

/// No lock expires during a test.
const PROPERTIES: [(&str, &str); 6] = [
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.share.max.record.lock.duration.ms", "600000"),
    ("group.share.record.lock.duration.ms", "600000"),
    ("auto.leader.rebalance.enable", "false"),
];

/// Each partition has `records`, and the share group begins at the first of them.
async fn queue(brokers: i32, partitions: i32, records: usize) -> Rig {
    let rig = Rig::start_with(brokers, partitions, &PROPERTIES, named("test")).await;
    for number in 0..partitions {
        rig.produce(number, records).await;
    }
    let offsets: Offsets = (0..partitions).map(|number| (partition(number), 0)).collect();
    retry(async || OffsetKind::Start.set(&rig.admin, GROUP, &offsets).await).await;
    rig
}

async fn join(rig: &Rig) -> ShareConsumer {
    let cluster = connect(&rig.brokers, named(APP)).await;
    ShareConsumer::join(cluster, GROUP, vec![TOPIC.to_owned()]).unwrap()
}

async fn acquire(consumer: &mut ShareConsumer, records_max: i32) -> Acquired {
    let polling = async {
        loop {
            if let Some(acquired) = consumer.poll(records_max).await.unwrap() {
                return acquired;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, polling).await.expect("records arrive")
}

async fn until_lag_is(rig: &Rig, expected: i64) {
    retry(async || match Lags::of(&rig.admin, GROUP).await {
        Ok(lags) if lags.failures.is_empty() && lags.total() == expected => Ok(()),
        other => Err(other),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_consumes_a_queue_and_then_one_record_stays_unfinished() {
    let rig = queue(1, 1, 5).await;
    rig.named(group(), Cause::NobodyConsumes, "5 offsets behind").await;

    let mut consumer = join(&rig).await;
    let acquired = acquire(&mut consumer, 5).await;
    assert_eq!(acquired.records().len(), 5);
    let mut decisions = [Acknowledgement::Accept; 5];
    decisions[1] = Acknowledgement::Release;
    consumer.acknowledge(&acquired, &decisions).await.unwrap();
    until_lag_is(&rig, 1).await;
    let answer = rig.named(group(), Cause::UnfinishedRecord, "offset 1 of orders-0").await;
    assert_eq!(answer.finding.record.map(|record| record.offset), Some(1));

    let again = acquire(&mut consumer, 5).await;
    let seen: Vec<_> =
        again.records().iter().map(|it| (it.record.offset, it.delivery_count)).collect();
    assert_eq!(seen, [(1, 2)]);
    consumer.acknowledge(&again, &[Acknowledgement::Reject]).await.unwrap();
    until_lag_is(&rig, 0).await;
    consumer.close().await.unwrap();
    assert_eq!(rig.admin.describe_group(GROUP).await.unwrap().state, "Empty");
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_consumer_follows_a_partition_to_its_new_leader() {
    let mut rig = queue(2, 2, 3).await;
    let mut consumer = join(&rig).await;
    let mut accepted = BTreeSet::new();
    let mut accept_until = async |count: usize| {
        while accepted.len() < count {
            let acquired = acquire(&mut consumer, 1).await;
            // One that fails during the failover may have been stored all the same.
            let _ = consumer.acknowledge(&acquired, &[Acknowledgement::Accept]).await;
            for each in acquired.records() {
                accepted.insert((each.partition.partition, each.record.offset));
            }
        }
    };
    accept_until(2).await;
    assert_eq!(rig.admin.cluster().leader(TOPIC, 0).await.unwrap(), BrokerId(1));
    rig.brokers.stop_broker(1).await.unwrap();
    accept_until(6).await;
    rig.stop().await;
}
