//! Finds the throttles that a reassignment through Kafka's API has left in the configs. They slow
//! down every replica that has to catch up later.

use std::collections::BTreeMap;

use ottla_common::types::BrokerId;
use ottla_metadata::image::{MetadataImage, TopicImage};

use crate::controller::reassignment::is_reassigning;
use crate::replication::throttle::{FOLLOWER_REPLICAS, LEADER_REPLICAS};

/// A topic's config with the replicas, and a broker's with their rate.
const CONFIGS: [(&str, &str); 2] = [
    (LEADER_REPLICAS, "leader.replication.throttled.rate"),
    (FOLLOWER_REPLICAS, "follower.replication.throttled.rate"),
];

/// The throttled topics that no operator is reassigning, with the lowest rate that applies.
pub(super) fn throttles(image: &MetadataImage) -> BTreeMap<String, u64> {
    let throttled = image.topic_configs.iter().filter_map(|(name, configs)| {
        let topic = image.topic(name)?;
        let rates = CONFIGS.iter().filter_map(|(replicas_key, rate_key)| {
            let brokers = listed_brokers(topic, configs.value.get(*replicas_key)?);
            brokers.into_iter().filter_map(|id| rate(image, id, rate_key)).min()
        });
        let lowest = rates.min()?;
        let is_in_use = (0_i32..).zip(&topic.partitions).any(|(number, partition)| {
            is_reassigning(partition) && image.planned_move(topic, number).is_none()
        });
        (!is_in_use).then(|| (name.to_string(), lowest))
    });
    throttled.collect()
}

/// The brokers of the listed replicas that still exist.
fn listed_brokers(topic: &TopicImage, list: &str) -> Vec<BrokerId> {
    let listed = |entry: &str| {
        let (number, id) = entry.trim().split_once(':')?;
        let id = BrokerId(id.parse().ok()?);
        topic.partition(number.parse().ok()?)?.replicas.contains(&id).then_some(id)
    };
    let mut brokers: Vec<BrokerId> = match list.trim() {
        "*" => topic.partitions.iter().flat_map(|placed| &placed.replicas).copied().collect(),
        list => list.split(',').filter_map(listed).collect(),
    };
    brokers.sort_unstable();
    brokers.dedup();
    brokers
}

fn rate(image: &MetadataImage, broker: BrokerId, key: &str) -> Option<u64> {
    let layers = [image.broker_overrides(broker), image.default_broker_overrides()];
    let rate: u64 = layers.iter().find_map(|configs| configs.get(key))?.trim().parse().ok()?;
    (rate < i64::MAX.cast_unsigned()).then_some(rate)
}
