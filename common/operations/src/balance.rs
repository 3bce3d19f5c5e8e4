//! Proposes a reassignment that spreads topics over chosen brokers. This file reads the cluster,
//! and the controller's planner decides.

use std::collections::BTreeMap;

use ottla_client::admin::{Admin, OngoingReassignment};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_moves::balance::planner::{self, SizedPartition, Target};

use super::OperationError;
use super::reassignment::{Placed, Plan};
use super::topics::{Partition, Topic, describe};

/// The bytes on disk of partitions.
type Sizes = BTreeMap<TopicPartition, i64>;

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
    let planned =
        partitions(&topics).zip(planner::balanced(&targets, &sized(&topics, &sizes)).replicas);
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
    for (_, replicas) in admin.cluster().ask_all(|broker| sizes_on(admin, broker)).await? {
        for (name, bytes) in replicas {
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
    Ok(brokers.map(|broker| Target::unlimited(broker.id.0, broker.rack.clone())).collect())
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
