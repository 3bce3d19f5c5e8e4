//! The state of a cluster: the load of each broker and the health of the partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::kafka_client::ClientError;
use ottla_common::net::host_port;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_moves::requests::MoveReply;
use ottla_protocol::{metadata_age, open_listeners};

use super::drain::is_cordoned;
use super::history::within;
use super::topics::{self, Partition, Topic, leader};
use super::{OperationError, moves};
use ottla_client::admin::{Admin, OngoingReassignment};
use ottla_common::cluster_tree::Goal;

/// How long the status waits for a broker that the cluster lists.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// For screens that refresh themselves.
const LISTING_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct ClusterStatus {
    pub cluster_id: String,
    /// Present only if the answering broker has lost the coordinators.
    pub metadata_age: Option<Duration>,
    /// The running brokers, then those that have replicas but are down.
    pub brokers: Vec<BrokerStatus>,
    pub topics: usize,
    pub health: Health,
    /// The partitions that are being reassigned.
    pub moving: Vec<TopicPartition>,
    /// The controller's plans; `None` if they are unknown.
    pub moves: Option<MoveReply>,
    /// What could not be read. A broker that refuses to say whether it is drained shows as up.
    pub warnings: Vec<String>,
}

#[derive(Debug, Default)]
pub struct BrokerStatus {
    pub id: i32,
    /// `host:port`.
    pub address: Option<String>,
    pub rack: Option<String>,
    pub is_controller: bool,
    pub state: BrokerState,
    pub load: BrokerLoad,
    /// The size of all its logs; `None` if it does not answer.
    pub disk_bytes: Option<i64>,
    /// The listeners that accept anyone without a login.
    pub open_listeners: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BrokerState {
    Up,
    /// It gets no new replicas, and keeps those that it has.
    Cordoned,
    Draining,
    Drained,
    /// The cluster lists it, but it does not answer.
    Unreachable,
    #[default]
    Down,
}

impl BrokerState {
    fn of(is_cordoned: bool, load: BrokerLoad) -> Self {
        match (is_cordoned, load.replicas) {
            (false, _) => Self::Up,
            (true, 0) => Self::Drained,
            (true, _) => Self::Draining,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Cordoned => "cordoned",
            Self::Draining => "draining",
            Self::Drained => "drained",
            Self::Unreachable => "unreachable",
            Self::Down => "down",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerLoad {
    pub leaders: usize,
    pub replicas: usize,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Health {
    pub partitions: usize,
    pub under_replicated: Vec<String>,
    pub offline: Vec<String>,
    /// The number of partitions that have a leader other than their first replica.
    pub not_preferred: usize,
}

impl ClusterStatus {
    pub async fn read(admin: &Admin) -> Result<Self, ClientError> {
        // Without fenced brokers, which a broker can list only with the coordinators' help.
        let cluster = admin.describe_cluster(false).await?;
        let described = topics::describe(admin, &[]).await?;
        let moving = admin.list_partition_reassignments().await?;
        let (mut loads, _) = survey(&described);
        let (_, health) = survey(&without_copies(described.clone(), &moving));
        let (mut brokers, mut warnings) = (Vec::new(), Vec::new());
        let asked =
            cluster.brokers.iter().map(|broker| ask_broker(admin, BrokerId(broker.broker_id)));
        let (answers, moves) = tokio::join!(join_all(asked), moves::status(admin, ANSWER_TIMEOUT));
        let moves = moves.unwrap_or_else(|error| {
            warnings.push(format!("cannot tell if replicas are to move: {error}"));
            None
        });
        for (broker, (is_cordoned, disk_bytes)) in cluster.brokers.iter().zip(answers) {
            let id = broker.broker_id;
            let load = loads.remove(&id).unwrap_or_default();
            let has_plan = moves.as_ref().map(|reply| {
                reply.plan(Goal::Drain(BrokerId(id))).is_some_and(|report| report.plan.is_running())
            });
            let is_losing = moving.iter().any(|each| each.removing.contains(&BrokerId(id)));
            let state = match &is_cordoned {
                Ok(true) if has_plan == Some(false) && !is_losing && load.replicas > 0 => {
                    BrokerState::Cordoned
                }
                Ok(is_cordoned) => BrokerState::of(*is_cordoned || has_plan == Some(true), load),
                Err(error) if error.client_error().is_some_and(ClientError::is_retriable) => {
                    BrokerState::Unreachable
                }
                Err(_) => BrokerState::Up,
            };
            warnings.extend(is_cordoned.err().map(|error| error.to_string()));
            brokers.push(BrokerStatus {
                id,
                address: Some(host_port(&broker.host, broker.port)),
                rack: broker.rack.as_ref().map(ToString::to_string),
                is_controller: id == cluster.controller_id,
                state,
                load,
                disk_bytes,
                open_listeners: open_listeners::get(broker),
            });
        }
        // A broker that has replicas but is not in the response is down.
        let down = |(id, load)| BrokerStatus { id, load, ..BrokerStatus::default() };
        brokers.extend(loads.into_iter().map(down));
        Ok(Self {
            cluster_id: cluster.cluster_id.to_string(),
            metadata_age: metadata_age::get(&cluster),
            brokers,
            topics: described.len(),
            health,
            moving: moving.into_iter().map(|each| each.partition).collect(),
            moves,
            warnings,
        })
    }
}

/// The health of these topics. Without the right to list reassignments, the replicas that they are
/// adding count as missing.
pub async fn health_of(admin: &Admin, topics: Vec<Topic>) -> Health {
    let (_, health) = survey(&topics);
    if health.under_replicated.is_empty() {
        return health;
    }
    survey(&without_copies(topics, &reassignments(admin).await)).1
}

/// Those in progress, if the controller names them soon.
pub async fn reassignments(admin: &Admin) -> Vec<OngoingReassignment> {
    let listing = admin.list_partition_reassignments();
    within(LISTING_TIMEOUT, "ListPartitionReassignments", listing).await.unwrap_or_default()
}

/// Leaves out the new replicas that are still being copied. A partition does not lack them.
fn without_copies(mut topics: Vec<Topic>, moving: &[OngoingReassignment]) -> Vec<Topic> {
    let adding: BTreeMap<_, _> =
        moving.iter().map(|each| (&each.partition, &each.adding)).collect();
    for Topic { name, partitions, .. } in &mut topics {
        for Partition { partition_index, replica_nodes, isr_nodes, .. } in partitions {
            let name = TopicPartition::new(name.as_deref().unwrap_or_default(), *partition_index);
            if let Some(new) = adding.get(&name) {
                replica_nodes.retain(|id| isr_nodes.contains(id) || !new.contains(&BrokerId(*id)));
            }
        }
    }
    topics
}

/// Whether the broker is cordoned, and the size of its logs.
async fn ask_broker(
    admin: &Admin,
    broker: BrokerId,
) -> (Result<bool, OperationError>, Option<i64>) {
    let cordon =
        within(ANSWER_TIMEOUT, "DescribeConfigs", async { Ok(is_cordoned(admin, broker).await) });
    let (cordon, bytes) = tokio::join!(cordon, disk_bytes(admin, broker));
    (cordon.unwrap_or_else(|error| Err(OperationError::CordonUnknown { broker, error })), bytes)
}

async fn disk_bytes(admin: &Admin, broker: BrokerId) -> Option<i64> {
    let describing = admin.describe_log_dirs(broker, None);
    let dirs = within(ANSWER_TIMEOUT, "DescribeLogDirs", describing).await.ok()?;
    let partitions = dirs.iter().flat_map(|dir| &dir.topics).flat_map(|topic| &topic.partitions);
    Some(partitions.map(|partition| partition.partition_size).sum())
}

/// The load of each broker that has replicas, and the health of the partitions.
pub fn survey(topics: &[Topic]) -> (BTreeMap<i32, BrokerLoad>, Health) {
    let mut loads: BTreeMap<i32, BrokerLoad> = BTreeMap::new();
    let mut health = Health::default();
    for topic in users_first(topics, |topic| topic.name.as_deref().unwrap_or_default()) {
        for partition in &topic.partitions {
            for broker in &partition.replica_nodes {
                loads.entry(*broker).or_default().replicas += 1;
            }
            if let Some(leader) = leader(partition) {
                loads.entry(leader).or_default().leaders += 1;
            }
            health.add(topic.name.as_deref().unwrap_or_default(), partition);
        }
    }
    (loads, health)
}

/// Sorts by name, with internal topics such as `__consumer_offsets` and `_schemas` last.
pub(super) fn users_first<T>(topics: &[T], name: fn(&T) -> &str) -> Vec<&T> {
    let mut sorted: Vec<&T> = topics.iter().collect();
    sorted.sort_by_key(|topic| (name(topic).starts_with('_'), name(topic)));
    sorted
}

impl Health {
    fn add(&mut self, topic: &str, partition: &Partition) {
        let name = format!("{topic}-{}", partition.partition_index);
        self.partitions += 1;
        let leader = leader(partition);
        if leader.is_none() {
            self.offline.push(name.clone());
        } else if leader != partition.replica_nodes.first().copied() {
            self.not_preferred += 1;
        }
        if partition.isr_nodes.len() < partition.replica_nodes.len() {
            self.under_replicated.push(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(partition_index: i32, leader_id: i32, isr: &[i32]) -> Partition {
        Partition {
            partition_index,
            leader_id,
            replica_nodes: vec![1, 2],
            isr_nodes: isr.to_vec(),
            ..Partition::default()
        }
    }

    #[test]
    fn a_cordoned_broker_without_replicas_is_drained() {
        let with = |replicas| BrokerLoad { leaders: 0, replicas };
        let states = [(false, 0), (true, 2), (true, 0)]
            .map(|(is, has)| BrokerState::of(is, with(has)).name());
        assert_eq!(states, ["up", "draining", "drained"]);
    }

    #[test]
    fn partitions_in_trouble_are_counted() {
        let partitions =
            vec![partition(0, 1, &[1, 2]), partition(1, 2, &[2]), partition(2, -1, &[1])];
        let topic = Topic { name: Some("t".into()), partitions, ..Topic::default() };
        let (loads, health) = survey(&[topic]);
        assert_eq!(loads[&1], BrokerLoad { leaders: 1, replicas: 3 });
        assert_eq!(loads[&2], BrokerLoad { leaders: 1, replicas: 3 });
        assert_eq!((health.partitions, health.not_preferred), (3, 1));
        assert_eq!(health.under_replicated, ["t-1", "t-2"]);
        assert_eq!(health.offline, ["t-2"]);
    }
}
