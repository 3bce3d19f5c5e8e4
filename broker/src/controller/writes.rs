//! Writes changes of many partitions to the coordinator's tree: hundreds per multi (an atomic
//! transaction, as in ZooKeeper), with several multis in flight.
//!
//! If one change of a multi loses a race (the ISR changed or the topic was deleted meanwhile), the
//! multi is retried without it, and the caller decides that change again on the newest state. After
//! a few lost races the remaining changes are written one by one, so that a topic with many
//! concurrent changes does not hold up the others.

use std::collections::HashSet;
use std::sync::Arc;

use futures_util::StreamExt;
use ottla_common::cluster_tree::{
    BrokerRegistration, DeletedTopic, PartitionState, TopicAssignment, TrashedTopic,
};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::{Acl, CoordinationError, CreateMode, Op, OpResult};
use ottla_common::types::{BrokerId, TopicId, Zxid};
use ottla_metadata::image::{MetadataImage, TopicImage};
use ottla_metadata::limits::{ELECTION_MULTIS_IN_FLIGHT_MAX, ELECTIONS_PER_MULTI_MAX};

/// Races that one multi may lose before its changes are written one by one.
const LOST_RACES_MAX: usize = 4;

/// An atomic change.
#[derive(Clone, Debug)]
pub(crate) struct TreeChange {
    /// The topic that it belongs to; empty for none.
    pub topic: Arc<str>,
    pub partitions: Vec<i32>,
    /// Its operations, each guarded by a node version.
    pub ops: Vec<Op>,
}

/// Checks that a broker is registered at the epoch that the image shows.
pub(crate) fn broker_epoch_check(image: &MetadataImage, broker: Option<BrokerId>) -> Vec<Op> {
    let found = broker.and_then(|id| image.brokers.get(&id));
    let check = found.map(|broker| Op::Check {
        path: BrokerRegistration::path(broker.id),
        version: None,
        czxid: Some(Zxid(broker.broker_epoch.0)),
    });
    check.into_iter().collect()
}

/// Checks that a topic is the one that the image shows. Node versions cannot tell: they restart at
/// 0 when a topic is created again under the same name.
pub(crate) fn topic_check(topic: &TopicImage) -> Op {
    Op::Check { path: TopicAssignment::path(&topic.name), version: None, czxid: Some(topic.czxid) }
}

/// The outcome of [`write`]. Changes that are not in `lost` were applied.
#[derive(Debug, Default)]
pub(crate) struct WriteOutcome {
    /// The zxid of the newest change.
    pub zxid: Zxid,
    /// The changes that lost a race. The caller must decide them again on newer state.
    pub lost: Vec<TreeChange>,
}

impl WriteOutcome {
    pub(super) fn add(&mut self, other: Self) {
        self.zxid = self.zxid.max(other.zxid);
        self.lost.extend(other.lost);
    }
}

/// Writes the changes, each only if `guard` holds. The guard is a check that fences a stale writer,
/// such as a deposed controller.
///
/// # Errors
/// A refusal if `guard` does not hold. Some of the changes may have been applied.
pub(crate) async fn write(
    client: &Client,
    guard: &Op,
    changes: Vec<TreeChange>,
) -> Result<WriteOutcome, CoordinationClientError> {
    let batches = batches(changes).into_iter().map(|batch| write_batch(client, guard, batch));
    let mut under_way = futures_util::stream::iter(batches).buffered(ELECTION_MULTIS_IN_FLIGHT_MAX);
    let mut written = WriteOutcome::default();
    while let Some(batch) = under_way.next().await {
        written.add(batch?);
    }
    Ok(written)
}

fn batches(changes: Vec<TreeChange>) -> Vec<Vec<TreeChange>> {
    let mut batches: Vec<Vec<TreeChange>> = Vec::new();
    // The writes in the last batch. Starts as full, so that the first change opens a batch.
    let mut ops = usize::MAX;
    for change in changes {
        let writes = change.ops.iter().filter(|op| !matches!(op, Op::Check { .. })).count();
        if ops.saturating_add(writes) > ELECTIONS_PER_MULTI_MAX {
            batches.push(Vec::new());
            ops = 0;
        }
        ops += writes;
        if let Some(batch) = batches.last_mut() {
            batch.push(change);
        }
    }
    batches
}

async fn write_batch(
    client: &Client,
    guard: &Op,
    mut batch: Vec<TreeChange>,
) -> Result<WriteOutcome, CoordinationClientError> {
    let mut written = WriteOutcome::default();
    while !batch.is_empty() && written.lost.len() < LOST_RACES_MAX {
        match write_once(client, guard, &batch).await? {
            BatchOutcome::Written(zxid) => return Ok(WriteOutcome { zxid, ..written }),
            BatchOutcome::Lost(at) => written.lost.push(batch.remove(at)),
        }
    }
    let singles = batch.into_iter().map(async |change| {
        let change = [change];
        let once = write_once(client, guard, &change).await?;
        Ok::<_, CoordinationClientError>((once, change))
    });
    let mut under_way = futures_util::stream::iter(singles).buffered(ELECTIONS_PER_MULTI_MAX);
    while let Some(single) = under_way.next().await {
        match single? {
            (BatchOutcome::Written(zxid), _) => written.zxid = written.zxid.max(zxid),
            (BatchOutcome::Lost(_), change) => written.lost.extend(change),
        }
    }
    Ok(written)
}

enum BatchOutcome {
    Written(Zxid),
    /// The change at this index lost a race; nothing was written.
    Lost(usize),
}

async fn write_once(
    client: &Client,
    guard: &Op,
    batch: &[TreeChange],
) -> Result<BatchOutcome, CoordinationClientError> {
    let (places, ops): (Vec<usize>, Vec<Op>) = combined_ops(batch).into_iter().unzip();
    let ops = std::iter::once(guard.clone()).chain(ops).collect();
    match client.multi(ops).await {
        Ok(results) => Ok(BatchOutcome::Written(newest_zxid(&results))),
        Err(error) => match lost_change(&error, &places) {
            Some(at) => Ok(BatchOutcome::Lost(at)),
            None => Err(error),
        },
    }
}

/// The operations of a batch, each with the index of its change. Omits repeated checks: hundreds of
/// changes may share a topic or a leader.
fn combined_ops(batch: &[TreeChange]) -> Vec<(usize, Op)> {
    let mut checked = HashSet::new();
    let mut ops = Vec::new();
    for (place, change) in batch.iter().enumerate() {
        for op in &change.ops {
            let is_repeated = match op {
                Op::Check { path, version, czxid } => !checked.insert((path, version, czxid)),
                _ => false,
            };
            if !is_repeated {
                ops.push((place, op.clone()));
            }
        }
    }
    ops
}

pub(crate) fn newest_zxid(results: &[OpResult]) -> Zxid {
    let stats = results.iter().filter_map(|result| match result {
        OpResult::Set { stat } | OpResult::Created { stat, .. } => Some(stat.mzxid),
        _ => None,
    });
    stats.max().unwrap_or_default()
}

/// The index of the change that lost a race and so failed the multi. `places` maps the operations
/// after the guard to their changes.
fn lost_change(error: &CoordinationClientError, places: &[usize]) -> Option<usize> {
    if !error.is_lost_race_behind(1) {
        return None;
    }
    let Some(CoordinationError::MultiFailed { index, .. }) = error.refusal() else { return None };
    places.get(index.checked_sub(1)?).copied()
}

pub(crate) fn create_node(path: String, data: Vec<u8>) -> Op {
    Op::Create { path, data, mode: CreateMode::Persistent, acl: Acl::open() }
}

/// Replaces the node of this version, or with `None` creates it.
pub(crate) fn put_node(path: String, data: Vec<u8>, version: Option<i32>) -> Op {
    match version {
        Some(_) => Op::SetData { path, data, version },
        None => create_node(path, data),
    }
}

pub(crate) fn partition_nodes(topic: &str, number: i32, state: PartitionState) -> [Op; 2] {
    [
        create_node(PartitionState::partition_path(topic, number), Vec::new()),
        create_node(PartitionState::path(topic, number), state.encode()),
    ]
}

/// Removes the record and the tombstone of a deleted topic.
pub(crate) fn forgetting(id: TopicId, image: &MetadataImage) -> Vec<Op> {
    let record = image.trash.contains_key(&id).then(|| TrashedTopic::path(id));
    let tombstone = image.deleted_topics.contains_key(&id).then(|| DeletedTopic::path(id));
    record.into_iter().chain(tombstone).map(|path| Op::Delete { path, version: None }).collect()
}

/// Another writer was faster, or the outcome of our own attempt is unknown: read again and retry.
pub(crate) fn is_lost_race(error: &CoordinationClientError) -> bool {
    let is_overtaken = matches!(
        error.refusal_in_multi(),
        Some(
            CoordinationError::BadVersion { .. }
                | CoordinationError::NodeExists { .. }
                | CoordinationError::NoNode { .. }
        )
    );
    is_overtaken || matches!(error, CoordinationClientError::Unknown)
}

#[cfg(test)]
mod tests {
    use ottla_common::types::Uuid;

    use super::*;

    #[test]
    fn repeated_checks_are_sent_once() {
        let change = |name: &str, partition: i32| {
            let topic = TopicImage {
                name: name.into(),
                id: Uuid([1; 16]),
                partitions: Vec::new(),
                node_version: 0,
                czxid: Zxid(7),
            };
            let write = Op::Delete { path: format!("/{name}/{partition}"), version: None };
            let ops = vec![topic_check(&topic), write];
            TreeChange { topic: topic.name, partitions: vec![partition], ops }
        };
        let batch = [change("a", 0), change("a", 1), change("b", 0), change("b", 1)];
        let (places, ops): (Vec<_>, Vec<_>) = combined_ops(&batch).into_iter().unzip();
        assert_eq!(places, [0, 0, 1, 2, 2, 3]);
        assert_eq!(ops.iter().filter(|op| matches!(op, Op::Check { .. })).count(), 2);
        let failed = |index| {
            let error = Box::new(CoordinationError::BadVersion { path: "/a/1".to_owned() });
            CoordinationClientError::from(CoordinationError::MultiFailed { index, error })
        };
        assert_eq!(lost_change(&failed(3), &places), Some(1));
        assert_eq!(lost_change(&failed(0), &places), None, "the guard is no race");
    }
}
