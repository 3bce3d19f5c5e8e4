//! Drains and removes brokers.
//!
//! A drained broker gets no new replicas (`cordoned.log.dirs=*`, KIP-1066), and its own are moved
//! to other brokers.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::cluster_tree::{ConfigKind, ConfigOverrides};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::{CoordinationError, Op};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_log_dirs::response::DescribeLogDirsResult;

use super::reassignment::{self, Placed, Plan};
use super::topics::{self, Topic, leader};
use super::{OperationError, configs};
use ottla_client::admin::{Admin, ConfigChange, ConfigResource, ConfigSource, OngoingReassignment};

/// The broker config that keeps new replicas away (KIP-1066).
const CORDON: &str = "cordoned.log.dirs";

/// Starts to move all replicas off a broker, and keeps new ones away. Returns how many it has.
pub async fn begin(admin: &Admin, broker: BrokerId) -> Result<usize, OperationError> {
    if !is_up(admin, broker).await? {
        // A broker that is down is not cordoned.
        BrokerReplicas::read(admin, broker).await?.can_be_copied(broker)?;
        return start_moves(admin, broker).await;
    }
    let before = cordon(admin, broker).await?;
    let cause = match start_moves(admin, broker).await {
        Ok(held) => return Ok(held),
        Err(cause) => cause,
    };
    // The drain could not start, so undo the cordon.
    Err(match configs::alter(admin, ConfigResource::broker(broker), vec![before]).await {
        Ok(()) => cause,
        Err(error) => OperationError::StaysCordoned { broker, cause: Box::new(cause), error },
    })
}

/// How many replicas a broker that is being drained still has. Fails if some are not moving away.
pub async fn replicas_left(admin: &Admin, broker: BrokerId) -> Result<usize, OperationError> {
    let BrokerReplicas { held, targets, .. } = BrokerReplicas::read(admin, broker).await?;
    match targets.iter().filter(|placed| placed.replicas.contains(&broker.0)).count() {
        0 => Ok(held.len()),
        replicas => Err(OperationError::DrainCancelled { broker, replicas }),
    }
}

/// Allows new replicas on a broker again. Replicas that were moved away stay where they are.
pub async fn undo(admin: &Admin, broker: BrokerId) -> Result<(), OperationError> {
    let lift = vec![ConfigChange::delete(CORDON)];
    configs::alter(admin, ConfigResource::broker(broker), lift).await?;
    if is_up(admin, broker).await? && is_cordoned(admin, broker).await? {
        return Err(OperationError::CordonedInFile(broker));
    }
    Ok(())
}

/// Removes the registration and the configs of a broker that is drained and stopped.
pub async fn remove(
    admin: &Admin,
    coordinator: &Client,
    broker: BrokerId,
) -> Result<(), OperationError> {
    let was_registered = match admin.unregister_broker(broker).await {
        Ok(()) => true,
        // An earlier run may have failed after this step, with the configs left.
        Err(error) if error.code() == Some(ErrorCode::BrokerIdNotRegistered) => false,
        Err(error) => return Err(error.into()),
    };
    let path = configs_path(broker);
    match delete_configs(coordinator, broker).await {
        Ok(()) => Ok(()),
        Err(error)
            if matches!(error.refusal_in_multi(), Some(CoordinationError::NoNode { .. })) =>
        {
            if was_registered {
                Ok(())
            } else {
                Err(OperationError::UnknownBroker(broker))
            }
        }
        Err(error) => Err(OperationError::ConfigsNotDeleted { path, error }),
    }
}

/// Deletes their marker too. With it, the configs would count as lost, which suspends retention.
async fn delete_configs(
    coordinator: &Client,
    broker: BrokerId,
) -> Result<(), CoordinationClientError> {
    let marker = ConfigOverrides::marker_path(ConfigKind::Brokers, &broker.to_string());
    let marker = coordinator.exists(&marker).await?.map(|_| marker);
    let paths = [configs_path(broker)].into_iter().chain(marker);
    let ops = paths.map(|path| Op::Delete { path, version: None }).collect();
    coordinator.multi(ops).await.map(drop)
}

pub async fn is_up(admin: &Admin, broker: BrokerId) -> Result<bool, ClientError> {
    let cluster = admin.describe_cluster(false).await?;
    Ok(cluster.brokers.iter().any(|each| each.broker_id == broker.0))
}

pub async fn has_replicas(admin: &Admin, broker: BrokerId) -> Result<bool, ClientError> {
    Ok(!BrokerReplicas::read(admin, broker).await?.held.is_empty())
}

/// Asks the coordinator, because only a running broker can describe its configs.
pub async fn has_configs(
    coordinator: &Client,
    broker: BrokerId,
) -> Result<bool, CoordinationClientError> {
    Ok(coordinator.exists(&configs_path(broker)).await?.is_some())
}

fn configs_path(broker: BrokerId) -> String {
    ConfigOverrides::path(ConfigKind::Brokers, &broker.to_string())
}

/// Whether a plan may put new replicas on the broker. One that has started without a directory
/// would never create them.
pub(super) async fn takes_replicas(
    admin: &Admin,
    broker: BrokerId,
) -> Result<bool, OperationError> {
    Ok(!is_cordoned(admin, broker).await?
        && log_dirs(admin, broker).await?.iter().all(|dir| dir.error_code == 0))
}

async fn log_dirs(
    admin: &Admin,
    broker: BrokerId,
) -> Result<Vec<DescribeLogDirsResult>, OperationError> {
    let no_topics: &[&str] = &[];
    let dirs = admin.describe_log_dirs(broker, Some(no_topics)).await;
    dirs.map_err(|error| OperationError::CordonUnknown { broker, error })
}

/// Whether all log directories of the broker are cordoned.
pub(super) async fn is_cordoned(admin: &Admin, broker: BrokerId) -> Result<bool, OperationError> {
    let unknown = |error: ClientError| OperationError::CordonUnknown { broker, error };
    let entries =
        configs::describe(admin, ConfigResource::broker(broker)).await.map_err(unknown)?;
    let entry = entries.iter().find(|entry| entry.name == CORDON);
    let named = entry.and_then(|entry| entry.value.as_deref()).unwrap_or_default().trim();
    if named.is_empty() {
        return Ok(false);
    }
    if named.split(',').any(|dir| dir.trim() == "*") {
        return Ok(true);
    }
    // Only the broker can tell: its configs may have relative paths, or `log.dir`.
    let dirs = log_dirs(admin, broker).await?;
    Ok(!dirs.is_empty() && dirs.iter().all(|dir| dir.is_cordoned))
}

/// Keeps new replicas away from a broker. Returns the change that undoes this.
async fn cordon(admin: &Admin, broker: BrokerId) -> Result<ConfigChange, ClientError> {
    let entries = configs::describe(admin, ConfigResource::broker(broker)).await?;
    let own = entries
        .into_iter()
        .find(|entry| entry.name == CORDON && entry.source == ConfigSource::DynamicBroker);
    let before = own.and_then(|entry| entry.value);
    let cordon = vec![ConfigChange::set(CORDON, "*")];
    configs::alter(admin, ConfigResource::broker(broker), cordon).await?;
    Ok(before.map_or_else(|| ConfigChange::delete(CORDON), |dirs| ConfigChange::set(CORDON, dirs)))
}

/// Starts to move the replicas that are not moving yet. Returns how many the broker has.
async fn start_moves(admin: &Admin, broker: BrokerId) -> Result<usize, OperationError> {
    let replicas = BrokerReplicas::read(admin, broker).await?;
    let (mut racks, mut candidates) = (BTreeMap::new(), BTreeSet::new());
    for each in admin.describe_cluster(false).await?.brokers {
        let id = BrokerId(each.broker_id);
        racks.extend(each.rack.map(|rack| (id, rack.to_string())));
        if id != broker && takes_replicas(admin, id).await? {
            candidates.insert(id);
        }
    }
    let plan = plan_moves(broker, &replicas.targets, &candidates, &racks)?;
    if !plan.partitions.is_empty() {
        reassignment::start(admin, &plan).await?;
    }
    Ok(replicas.held.len())
}

/// The replicas of a broker, and the target of every reassignment.
#[derive(Debug, PartialEq, Eq)]
struct BrokerReplicas {
    /// The partitions with a replica on the broker, including those that are being moved away.
    held: Vec<TopicPartition>,
    /// Those without a leader.
    leaderless: Vec<TopicPartition>,
    /// The replicas of all partitions after the reassignments in progress.
    targets: Vec<Placed>,
}

impl BrokerReplicas {
    async fn read(admin: &Admin, broker: BrokerId) -> Result<Self, ClientError> {
        // Reassignments first: one that completes between the two responses shows as done.
        let moving = admin.list_partition_reassignments().await?;
        Ok(Self::new(broker, &topics::describe(admin, &[]).await?, moving))
    }

    fn new(broker: BrokerId, topics: &[Topic], moving: Vec<OngoingReassignment>) -> Self {
        let ends: BTreeMap<_, _> = moving.into_iter().map(|m| (m.partition, m.removing)).collect();
        let (mut held, mut leaderless, mut targets) = (Vec::new(), Vec::new(), Vec::new());
        for topic in topics {
            for partition in &topic.partitions {
                let placed = Placed::of(topic, partition);
                let name = placed.name();
                if placed.replicas.contains(&broker.0) {
                    held.push(name.clone());
                    leaderless.extend(leader(partition).is_none().then(|| name.clone()));
                }
                let gone = ends.get(&name).map(Vec::as_slice).unwrap_or_default();
                let stay =
                    placed.replicas.into_iter().map(BrokerId).filter(|id| !gone.contains(id));
                targets.push(Placed::new(&name, &stay.collect::<Vec<_>>()));
            }
        }
        Self { held, leaderless, targets }
    }

    /// Fails if a broker that is down has the only copies: a reassignment needs a leader.
    fn can_be_copied(&self, broker: BrokerId) -> Result<(), OperationError> {
        if self.leaderless.is_empty() {
            return Ok(());
        }
        Err(OperationError::NoLeaderToCopyFrom { broker, partitions: self.leaderless.clone() })
    }
}

/// Replaces `broker` in each partition, preferably by a broker in a rack that the partition's other
/// replicas do not use, and among those by the one with the fewest replicas. `candidates` are the
/// other brokers that are running and not cordoned; `racks` also has the cordoned ones.
fn plan_moves(
    broker: BrokerId,
    present: &[Placed],
    candidates: &BTreeSet<BrokerId>,
    racks: &BTreeMap<BrokerId, String>,
) -> Result<Plan, OperationError> {
    let mut loads: BTreeMap<BrokerId, usize> = candidates.iter().map(|id| (*id, 0)).collect();
    for id in present.iter().flat_map(|placed| &placed.replicas) {
        if let Some(load) = loads.get_mut(&BrokerId(*id)) {
            *load += 1;
        }
    }
    let mut moves = Vec::new();
    for placed in present.iter().filter(|placed| placed.replicas.contains(&broker.0)) {
        let others: Vec<BrokerId> =
            placed.replicas.iter().copied().map(BrokerId).filter(|id| *id != broker).collect();
        let used: BTreeSet<&String> = others.iter().filter_map(|id| racks.get(id)).collect();
        let free = candidates.iter().filter(|id| !others.contains(id));
        let best = free.min_by_key(|id| {
            let shares_rack = racks.get(id).is_some_and(|rack| used.contains(rack));
            (shares_rack, loads.get(id).copied().unwrap_or(0), **id)
        });
        let instead = best.ok_or_else(|| OperationError::NoOtherBroker(placed.name()))?;
        *loads.entry(*instead).or_default() += 1;
        let place = |id: &i32| if *id == broker.0 { *instead } else { BrokerId(*id) };
        let replicas: Vec<BrokerId> = placed.replicas.iter().map(place).collect();
        moves.push(Placed::new(&placed.name(), &replicas));
    }
    Ok(Plan::new(moves))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topics::Partition;

    fn placed(number: i32, replicas: &[i32]) -> Placed {
        let replicas: Vec<BrokerId> = replicas.iter().copied().map(BrokerId).collect();
        Placed::new(&TopicPartition::new("t", number), &replicas)
    }

    fn brokers(racks: &[(i32, &str)]) -> BTreeMap<BrokerId, String> {
        racks.iter().map(|(id, rack)| (BrokerId(*id), (*rack).to_owned())).collect()
    }

    #[test]
    fn replicas_go_to_another_rack_and_to_the_least_loaded_broker() {
        let present = [placed(0, &[1, 2]), placed(1, &[3, 1]), placed(2, &[3, 4])];
        let others = brokers(&[(2, "a"), (3, "b"), (4, "b"), (5, "a")]);
        let candidates = others.keys().copied().collect();
        let plan = plan_moves(BrokerId(1), &present, &candidates, &others).unwrap();
        let replicas: Vec<&[i32]> = plan.partitions.iter().map(|p| &p.replicas[..]).collect();
        assert_eq!(replicas, [&[4, 2][..], &[3, 5]]);
    }

    #[test]
    fn the_rack_of_a_replica_on_a_cordoned_broker_counts_as_used() {
        let racks = brokers(&[(2, "a"), (3, "a"), (4, "b")]);
        let candidates = [BrokerId(3), BrokerId(4)].into();
        let plan = plan_moves(BrokerId(1), &[placed(0, &[1, 2])], &candidates, &racks).unwrap();
        assert_eq!(plan.partitions[0].replicas, [4, 2]);
    }

    fn topic(partitions: Vec<(i32, &[i32])>) -> Topic {
        let partitions = (0..).zip(partitions).map(|(partition_index, (leader_id, replicas))| {
            let replica_nodes = replicas.to_vec();
            Partition { partition_index, leader_id, replica_nodes, ..Partition::default() }
        });
        Topic { name: Some("t".into()), partitions: partitions.collect(), ..Topic::default() }
    }

    #[test]
    fn a_replica_that_is_being_moved_away_still_counts() {
        let topic = topic(vec![(1, &[2, 1]), (3, &[3])]);
        let moving = OngoingReassignment {
            partition: TopicPartition::new("t", 0),
            replicas: vec![BrokerId(2), BrokerId(1)],
            adding: vec![BrokerId(2)],
            removing: vec![BrokerId(1)],
        };
        let replicas = BrokerReplicas::new(BrokerId(1), &[topic], vec![moving]);
        assert_eq!(replicas.held, [TopicPartition::new("t", 0)]);
        assert_eq!(replicas.targets, [placed(0, &[2]), placed(1, &[3])]);
        assert!(replicas.can_be_copied(BrokerId(1)).is_ok());
    }

    #[test]
    fn partitions_without_a_leader_cannot_be_moved() {
        let replicas =
            BrokerReplicas::new(BrokerId(1), &[topic(vec![(-1, &[1]), (-1, &[3])])], vec![]);
        let refused = replicas.can_be_copied(BrokerId(1)).unwrap_err().to_string();
        assert!(
            refused.contains("1 of its partitions have no leader to copy from: t-0;"),
            "{refused}"
        );
    }

    #[test]
    fn without_another_broker_nothing_is_moved() {
        let present = [placed(0, &[1, 2])];
        assert!(
            plan_moves(BrokerId(1), &present, &[BrokerId(2)].into(), &BTreeMap::new()).is_err()
        );
    }
}
