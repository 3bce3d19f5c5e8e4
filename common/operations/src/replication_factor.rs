//! Plans a change of a topic's replication factor. No replica moves: partitions only gain or lose
//! some, and keep their leaders.

use std::collections::BTreeMap;

use ottla_common::types::{BrokerId, TopicPartition};

use super::OperationError;
use super::balance::settled;
use super::drain::takes_replicas;
use super::reassignment::{Placed, Plan};
use super::topics::Partition;
use ottla_client::admin::Admin;

#[derive(Debug, Default)]
struct Host {
    rack: Option<String>,
    /// Whether it is running and takes replicas.
    is_open: bool,
    /// Its replicas of the topic.
    replicas: usize,
}

/// The new replicas of the partitions that do not have `factor` of them.
pub async fn plan(admin: &Admin, topic: &str, factor: usize) -> Result<Plan, OperationError> {
    let mut hosts = BTreeMap::new();
    for broker in admin.describe_cluster(false).await?.brokers {
        // A client that may not read the brokers' configs learns of a cordon from the controller.
        let is_open = takes_replicas(admin, BrokerId(broker.broker_id)).await.unwrap_or(true);
        let rack = broker.rack.map(|rack| rack.to_string());
        hosts.insert(broker.broker_id, Host { rack, is_open, replicas: 0 });
    }
    let described = settled(admin, &[topic.to_owned()]).await?;
    let partitions = described.into_iter().flat_map(|topic| topic.partitions).collect::<Vec<_>>();
    let brokers = hosts.values().filter(|host| host.is_open).count();
    let placed = resize_all(topic, &partitions, factor, hosts);
    placed.map(Plan::new).ok_or(OperationError::FactorTooLarge { factor, brokers })
}

fn resize_all(
    topic: &str,
    partitions: &[Partition],
    factor: usize,
    mut hosts: BTreeMap<i32, Host>,
) -> Option<Vec<Placed>> {
    for broker in partitions.iter().flat_map(|partition| &partition.replica_nodes) {
        hosts.entry(*broker).or_default().replicas += 1;
    }
    let mut placed = Vec::new();
    for partition in partitions.iter().filter(|partition| partition.replica_nodes.len() != factor) {
        let replicas: Vec<_> =
            resize(partition, factor, &mut hosts)?.into_iter().map(BrokerId).collect();
        placed.push(Placed::new(&TopicPartition::new(topic, partition.partition_index), &replicas));
    }
    Some(placed)
}

/// Adds the broker with the fewest replicas in the emptiest rack. Removes what is out of sync
/// first, then from the fullest rack and broker.
fn resize(
    partition: &Partition,
    factor: usize,
    hosts: &mut BTreeMap<i32, Host>,
) -> Option<Vec<i32>> {
    let mut replicas = partition.replica_nodes.clone();
    while replicas.len() != factor {
        let rack = |id: &i32| hosts.get(id).and_then(|host| host.rack.as_ref());
        let crowding = |id: &i32| {
            let in_rack = replicas.iter().filter(|other| rack(other) == rack(id)).count();
            (in_rack, hosts.get(id).map_or(0, |host| host.replicas))
        };
        if replicas.len() < factor {
            let open = hosts.iter().filter(|(id, host)| host.is_open && !replicas.contains(id));
            // Ties go to the next broker after the first replica, so that they differ by partition.
            let first = replicas.first().copied();
            let ids = open.map(|(id, _)| *id);
            let added = ids.min_by_key(|id| (crowding(id), Some(*id) < first))?;
            replicas.push(added);
            hosts.entry(added).or_default().replicas += 1;
        } else {
            let followers = replicas.iter().copied().filter(|id| *id != partition.leader_id);
            let removed = followers.max_by_key(|id| (lag(partition, *id), crowding(id)))?;
            replicas.retain(|id| *id != removed);
            hosts.entry(removed).or_default().replicas -= 1;
        }
    }
    Some(replicas)
}

/// Orders replicas by how likely they lack records. Without a leader, the ISR is empty.
fn lag(partition: &Partition, id: i32) -> [bool; 3] {
    let lacks = |list: &Option<Vec<i32>>| !list.as_ref().is_some_and(|list| list.contains(&id));
    let Partition { isr_nodes, last_known_elr, eligible_leader_replicas, .. } = partition;
    [!isr_nodes.contains(&id), lacks(last_known_elr), lacks(eligible_leader_replicas)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(replicas: &[i32], isr: &[i32]) -> Partition {
        let (replica_nodes, isr_nodes) = (replicas.to_vec(), isr.to_vec());
        Partition { leader_id: isr[0], replica_nodes, isr_nodes, ..Partition::default() }
    }

    /// Broker `n` is in rack `racks[n - 1]`.
    fn resized(partitions: &[Partition], factor: usize, racks: &str) -> Option<Vec<Vec<i32>>> {
        let host = |rack: char| Host { rack: Some(rack.to_string()), is_open: true, replicas: 0 };
        let hosts = (1..).zip(racks.chars().map(host)).collect();
        let placed = resize_all("t", partitions, factor, hosts)?;
        Some(placed.into_iter().map(|placed| placed.replicas).collect())
    }

    #[test]
    fn new_replicas_spread_over_racks_and_brokers() {
        let three = [1, 2, 3].map(|id| partition(&[id], &[id]));
        assert_eq!(resized(&three, 2, "aaa").unwrap(), [[1, 2], [2, 3], [3, 1]]);
        assert_eq!(resized(&three[..1], 2, "aab").unwrap(), [[1, 3]]);
        assert_eq!(resized(&three, 1, "aaa").unwrap().len(), 0);
        assert_eq!(resized(&three, 4, "aaa"), None);
    }

    #[test]
    fn without_a_leader_the_replicas_with_all_records_stay() {
        let offline = [Partition {
            leader_id: -1,
            replica_nodes: vec![1, 2, 3],
            eligible_leader_replicas: Some(vec![2, 3]),
            last_known_elr: Some(vec![3]),
            ..Partition::default()
        }];
        assert_eq!(resized(&offline, 2, "abc").unwrap(), [[2, 3]]);
        assert_eq!(resized(&offline, 1, "abc").unwrap(), [[3]]);
    }

    #[test]
    fn the_leader_and_replicas_in_sync_stay() {
        assert_eq!(resized(&[partition(&[1, 2, 3], &[3, 2])], 2, "abc").unwrap(), [[2, 3]]);
        assert_eq!(resized(&[partition(&[1, 2, 3], &[3, 1, 2])], 1, "abc").unwrap(), [[3]]);
        assert_eq!(resized(&[partition(&[1, 2, 3], &[1, 2, 3])], 2, "aab").unwrap(), [[1, 3]]);
    }
}
