//! Plans reassignments with few moves: to balance a cluster, or to spread topics over chosen
//! brokers. This file reads the cluster; `planner` decides.

mod execution;
#[allow(clippy::indexing_slicing, reason = "its indexes are its own numbers, not input")]
mod layout;
#[allow(clippy::indexing_slicing, reason = "its indexes are its own numbers, not input")]
mod planner;

use std::collections::BTreeMap;

use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};

pub use self::execution::{Transfer, elect_preferred};
use self::planner::{SizedPartition, Target};
use super::OperationError;
use super::drain::{is_cordoned, takes_replicas};
use super::reassignment::{Placed, Plan};
use super::topics::{Partition, Topic, describe, leader};
use ottla_client::admin::{Admin, OngoingReassignment};

/// The bytes on disk of partitions.
type Sizes = BTreeMap<TopicPartition, i64>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    pub replicas: usize,
    pub leaders: usize,
    pub bytes: i64,
}

#[derive(Debug, Default)]
pub struct BrokerShare {
    pub rack: Option<String>,
    pub before: Share,
    pub after: Share,
}

/// What balancing a cluster would change.
#[derive(Debug)]
pub struct Balance {
    pub brokers: BTreeMap<i32, BrokerShare>,
    /// Only the partitions whose replicas change, or their order.
    pub plan: Plan,
    /// How many replicas the plan copies.
    pub moves: usize,
    pub moved_bytes: i64,
    /// The partitions whose leader is not the preferred one of the plan.
    pub elections: Vec<TopicPartition>,
}

impl Balance {
    /// Plans for all running brokers. Those that are being drained end without replicas.
    pub async fn read(admin: &Admin) -> Result<Self, OperationError> {
        let topics = settled(admin, &[]).await?;
        let running = running(admin).await?;
        let targets = open_targets(admin, &running).await?;
        let mut replicas = partitions(&topics).flat_map(|(_, each)| &each.replica_nodes);
        if let Some(id) = replicas.find(|id| !running.iter().any(|broker| broker.id == **id)) {
            return Err(OperationError::ReplicasOnStoppedBroker(BrokerId(*id)));
        }
        // The plan would empty its healthy directories too.
        for broker in running.iter().filter(|broker| targets.iter().all(|it| it.id != broker.id)) {
            if !is_cordoned(admin, BrokerId(broker.id)).await? {
                return Err(OperationError::DirectoryOffline(BrokerId(broker.id)));
            }
        }
        if let Some((topic, replication_factor)) = too_wide(&topics, &targets) {
            let brokers = targets.len();
            return Err(OperationError::TooFewUsableBrokers { topic, replication_factor, brokers });
        }
        Ok(Self::new(running, &targets, &topics, &sizes(admin).await?))
    }

    fn new(running: Vec<Target>, targets: &[Target], topics: &[Topic], sizes: &Sizes) -> Self {
        let share = |Target { id, rack }| (id, BrokerShare { rack, ..BrokerShare::default() });
        let mut balance = Self {
            brokers: running.into_iter().map(share).collect(),
            plan: Plan::new(Vec::new()),
            moves: 0,
            moved_bytes: 0,
            elections: Vec::new(),
        };
        let planned = planner::balanced(targets, &sized(topics, sizes));
        for ((name, partition), replicas) in partitions(topics).zip(planned) {
            let bytes = sizes.get(&name).copied().unwrap_or(0);
            balance.add(name, partition, &replicas, bytes);
        }
        balance
    }

    fn add(&mut self, name: TopicPartition, partition: &Partition, planned: &[i32], bytes: i64) {
        let count = |share: &mut Share, leads: bool| {
            share.replicas += 1;
            share.leaders += usize::from(leads);
            share.bytes += bytes;
        };
        let (present, preferred) = (&partition.replica_nodes, planned.first().copied());
        for &id in present {
            count(&mut self.brokers.entry(id).or_default().before, leader(partition) == Some(id));
        }
        for &id in planned {
            count(&mut self.brokers.entry(id).or_default().after, preferred == Some(id));
            if !present.contains(&id) {
                self.moves += 1;
                self.moved_bytes += bytes;
            }
        }
        if planned != present {
            self.plan.partitions.push(placed(&name, planned));
        }
        if leader(partition) != preferred {
            self.elections.push(name);
        }
    }
}

/// Spreads the replicas of topics over these brokers, and over their racks if `by_rack`. The plan
/// has all their partitions, also those that stay.
pub async fn propose(
    admin: &Admin,
    topics: &[String],
    brokers: &[i32],
    by_rack: bool,
) -> Result<Plan, OperationError> {
    let mut targets = running(admin).await?;
    if let Some(id) = brokers.iter().find(|id| !targets.iter().any(|target| target.id == **id)) {
        return Err(OperationError::BrokerNotRunning(BrokerId(*id)));
    }
    targets.retain(|target| brokers.contains(&target.id));
    if !by_rack {
        targets.iter_mut().for_each(|target| target.rack = None);
    }
    // Both are optional: they need the right to describe the cluster, which a proposal does not.
    let moving = admin.list_partition_reassignments().await.unwrap_or_default();
    let sizes = sizes(admin).await.unwrap_or_default();
    let mut topics = describe(admin, topics).await?;
    without_removed(&mut topics, &moving);
    if let Some((topic, replication_factor)) = too_wide(&topics, &targets) {
        return Err(OperationError::TooFewBrokers { topic, replication_factor });
    }
    let planned = partitions(&topics).zip(planner::balanced(&targets, &sized(&topics, &sizes)));
    Ok(Plan::new(planned.map(|((name, _), replicas)| placed(&name, &replicas)).collect()))
}

/// Takes the replicas that reassignments are removing out of a description.
pub fn without_removed(topics: &mut [Topic], moving: &[OngoingReassignment]) {
    let removing: BTreeMap<_, _> = moving.iter().map(|m| (&m.partition, &m.removing)).collect();
    for Topic { name, partitions, .. } in topics {
        for each in partitions {
            let name = name.as_deref().unwrap_or_default();
            if let Some(gone) = removing.get(&TopicPartition::new(name, each.partition_index)) {
                each.replica_nodes.retain(|id| !gone.contains(&BrokerId(*id)));
            }
        }
    }
}

/// The size of each partition's largest replica.
async fn sizes(admin: &Admin) -> Result<Sizes, ClientError> {
    let mut sizes = Sizes::new();
    for &broker in admin.cluster().refresh(&[]).await?.brokers.keys() {
        for (name, bytes) in sizes_on(admin, broker).await? {
            let size = sizes.entry(name).or_default();
            *size = bytes.max(*size);
        }
    }
    Ok(sizes)
}

/// The sizes of a broker's replicas.
async fn sizes_on(admin: &Admin, broker: BrokerId) -> Result<Sizes, ClientError> {
    let mut sizes = Sizes::new();
    for topic in admin.describe_log_dirs(broker, None).await?.iter().flat_map(|dir| &dir.topics) {
        for each in topic.partitions.iter().filter(|each| !each.is_future_key) {
            let name = TopicPartition::new(topic.name.as_str(), each.partition_index);
            sizes.insert(name, each.partition_size.max(0));
        }
    }
    Ok(sizes)
}

/// Describes these topics, or all. Fails if one of them is being reassigned.
pub(super) async fn settled(admin: &Admin, names: &[String]) -> Result<Vec<Topic>, OperationError> {
    let moving = admin.list_partition_reassignments().await?.into_iter().map(|each| each.partition);
    let is_named = |moved: &TopicPartition| names.iter().any(|name| **name == *moved.topic);
    let moving: Vec<_> = moving.filter(|moved| names.is_empty() || is_named(moved)).collect();
    if !moving.is_empty() {
        return Err(OperationError::StillMoving(moving));
    }
    Ok(describe(admin, names).await?)
}

/// Sorted by ID, so that plans do not depend on the order of a response.
async fn running(admin: &Admin) -> Result<Vec<Target>, ClientError> {
    let metadata = admin.cluster().refresh(&[]).await?;
    let brokers = metadata.brokers.values();
    Ok(brokers.map(|broker| Target { id: broker.id.0, rack: broker.rack.clone() }).collect())
}

async fn open_targets(admin: &Admin, running: &[Target]) -> Result<Vec<Target>, OperationError> {
    let mut targets = Vec::new();
    for broker in running {
        if takes_replicas(admin, BrokerId(broker.id)).await? {
            targets.push(broker.clone());
        }
    }
    Ok(targets)
}

fn partitions(topics: &[Topic]) -> impl Iterator<Item = (TopicPartition, &Partition)> {
    topics.iter().flat_map(|topic| {
        let name = topic.name.as_deref().unwrap_or_default();
        let each = topic.partitions.iter();
        each.map(move |each| (TopicPartition::new(name, each.partition_index), each))
    })
}

/// The first topic with more replicas than there are targets, and their number.
fn too_wide(topics: &[Topic], targets: &[Target]) -> Option<(String, usize)> {
    let mut widths = partitions(topics).map(|(name, each)| (name, each.replica_nodes.len()));
    let (name, width) = widths.find(|(_, width)| *width > targets.len())?;
    Some((name.topic.to_string(), width))
}

/// In the order of [`partitions`].
fn sized(topics: &[Topic], sizes: &Sizes) -> Vec<SizedPartition> {
    let mut sized = Vec::new();
    for (topic, described) in topics.chunks(1).enumerate() {
        sized.extend(partitions(described).map(|(name, each)| {
            let bytes = sizes.get(&name).copied().unwrap_or(0);
            SizedPartition { topic, bytes, replicas: each.replica_nodes.clone() }
        }));
    }
    sized
}

fn placed(name: &TopicPartition, replicas: &[i32]) -> Placed {
    Placed::new(name, &replicas.iter().copied().map(BrokerId).collect::<Vec<_>>())
}
