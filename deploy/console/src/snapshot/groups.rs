//! The groups of a snapshot, and their lags. Each broker is asked about all its groups in a few
//! requests, so that a snapshot of thousands of groups stays cheap.

use std::collections::HashMap;

use futures_util::future::join_all;
use ottla_client::admin::{Admin, GroupCoordinator, ListedGroup};
use ottla_client::cluster::ClusterMetadata;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_operations::lag::{Lags, Offsets};

use super::{GroupRow, LogRange, Position, Snapshot};
use crate::limits::{COUNTED_LAGS_MAX, GROUPS_PER_REQUEST};

/// The largest difference of offsets in which [`Lags`] counts the records.
const COUNTED_GAP_MAX: i64 = 1_000;
/// Up to this difference they are counted at first sight, before it is known to stand still.
const LIKELY_MARKERS_MAX: i64 = 3;

/// The number of records in a partition from one offset to another.
pub(super) type CountedLags = HashMap<(TopicPartition, i64, i64), i64>;

/// Reads the groups with their members and committed offsets.
pub(super) async fn read(admin: &Admin, metadata: &ClusterMetadata, snapshot: &mut Snapshot) {
    let mut asked = Vec::new();
    for id in metadata.brokers.keys() {
        asked.push(of_broker(admin, *id));
    }
    for (id, answer) in metadata.brokers.keys().zip(join_all(asked).await) {
        match answer {
            Ok((groups, failure)) => {
                snapshot.groups.extend(groups);
                snapshot.group_warnings.extend(failure.map(|error| {
                    format!("Offsets of the share groups of broker {id} are missing: {error}")
                }));
            }
            Err(error) => {
                snapshot
                    .group_warnings
                    .push(format!("The groups of broker {id} are missing: {error}"));
            }
        }
    }
    snapshot.groups.sort_by(|a, b| a.id.cmp(&b.id));
    // Two brokers may list a group while it moves.
    snapshot.groups.dedup_by(|a, b| a.id == b.id);
}

fn find<'a>(groups: &'a mut [GroupRow], id: &str) -> Option<&'a mut GroupRow> {
    let index = groups.binary_search_by(|group| (*group.id).cmp(id)).ok()?;
    groups.get_mut(index)
}

/// Also returns why offsets of share groups are missing. Other brokers store those, and their
/// failure must not hide this one's groups.
async fn of_broker(
    admin: &Admin,
    broker: BrokerId,
) -> Result<(Vec<GroupRow>, Option<ClientError>), ClientError> {
    let coordinator = admin.groups_of(broker).await?;
    let listed = coordinator.list().await?;
    let mut groups: Vec<GroupRow> = listed.iter().map(row).collect();
    for batch in listed.chunks(GROUPS_PER_REQUEST) {
        // The listing already shows that an empty group has no members.
        let active: Vec<_> = batch.iter().filter(|group| group.state != "Empty").collect();
        for (id, summary) in coordinator.summaries(&active).await? {
            if let Some(group) = find(&mut groups, &id) {
                group.members = summary.ok().map(|summary| summary.members);
            }
        }
        let ids: Vec<&str> = batch.iter().map(|group| group.id.as_str()).collect();
        for (id, offsets) in coordinator.offsets(&ids, false).await? {
            if let (Some(group), Ok(offsets)) = (find(&mut groups, &id), offsets) {
                let positions =
                    offsets.committed.into_iter().map(|(name, at)| position(name, at.offset));
                group.positions = positions.collect();
            }
        }
    }
    let shared = listed.iter().filter(|group| group.kind == "share");
    let ids: Vec<&str> = shared.map(|group| group.id.as_str()).collect();
    let mut failure = None;
    for ids in ids.chunks(GROUPS_PER_REQUEST) {
        failure = read_start_offsets(&coordinator, ids, &mut groups).await.err().or(failure);
    }
    Ok((groups, failure))
}

fn row(group: &ListedGroup) -> GroupRow {
    // Kafka Connect and others use the classic protocol, and are better known by their own names.
    let kind = match (group.kind.as_str(), group.protocol_type.as_str()) {
        ("" | "classic", "" | "consumer") => "classic",
        ("" | "classic", protocol) => protocol,
        (kind, _) => kind,
    };
    GroupRow {
        id: group.id.as_str().into(),
        state: group.state.clone(),
        kind: kind.to_owned(),
        members: (group.state == "Empty").then_some(0),
        ..GroupRow::default()
    }
}

fn position(partition: TopicPartition, committed: i64) -> Position {
    Position { partition, committed, log: LogRange::default(), lag: None, moved_at_ms: 0 }
}

/// The positions of share groups, with the lags that the broker reports. Keeps all that it can
/// read, and returns the first error.
async fn read_start_offsets(
    coordinator: &GroupCoordinator,
    ids: &[&str],
    groups: &mut [GroupRow],
) -> Result<(), ClientError> {
    let mut errors = Vec::new();
    for (id, partitions) in coordinator.share_offsets(ids).await? {
        let Some(group) = find(groups, &id) else { continue };
        for (name, offset) in partitions.map_err(|error| errors.push(error)).unwrap_or_default() {
            let offset = offset.map_err(|error| errors.push(error)).unwrap_or_default();
            if let Some(start) = offset.start {
                group.positions.push(Position { lag: offset.lag, ..position(name, start) });
            }
        }
        group.positions.sort_by(|a, b| a.partition.cmp(&b.partition));
    }
    errors.into_iter().next().map_or(Ok(()), Err)
}

/// Computes the lags, and what has changed since the previous snapshot.
pub(super) async fn add_lags(
    admin: &Admin,
    snapshot: &mut Snapshot,
    previous: &Snapshot,
    counted: &mut CountedLags,
) {
    let mut groups = std::mem::take(&mut snapshot.groups);
    for (index, group) in groups.iter_mut().enumerate() {
        for at in &mut group.positions {
            let Some(topic) = snapshot.topic_index(&at.partition.topic) else { continue };
            let topic = &mut snapshot.topics[topic];
            if topic.groups.last() != Some(&index) {
                topic.groups.push(index);
            }
            at.log = topic.log_mut(at.partition.partition).map(|log| *log).unwrap_or_default();
            // Records that retention has deleted will never be read, so they are no lag.
            let from = at.committed.max(at.log.start.unwrap_or(0));
            // A share group has reported its lag, which leaves out finished records.
            let reported = at.lag.unwrap_or(i64::MAX);
            at.lag = at.log.end.map(|end| (end - from).max(0).min(reported));
        }
    }
    count_records(admin, &mut groups, previous, counted).await;
    for group in &mut groups {
        summarize(group, snapshot, previous);
    }
    snapshot.groups = groups;
}

fn earlier<'a>(group: Option<&'a GroupRow>, at: &Position) -> Option<&'a Position> {
    let positions = &group?.positions;
    positions.get(positions.binary_search_by(|then| then.partition.cmp(&at.partition)).ok()?)
}

/// Replaces small lags that stand still by their number of records: after a transaction's marker
/// the difference of the offsets never reaches 0.
async fn count_records(
    admin: &Admin,
    groups: &mut [GroupRow],
    previous: &Snapshot,
    counted: &mut CountedLags,
) {
    let (mut small, mut wanted) = (Vec::new(), Offsets::new());
    for group in groups {
        if group.is_share_group() {
            continue;
        }
        let before = previous.group(&group.id);
        for at in &mut group.positions {
            let (Some(1..=COUNTED_GAP_MAX), Some(end)) = (at.lag, at.log.end) else { continue };
            let key = (at.partition.clone(), at.committed, end);
            let is_still = match earlier(before, at) {
                Some(then) => then.log.end == at.log.end && then.committed == at.committed,
                None => at.lag <= Some(LIKELY_MARKERS_MAX),
            };
            if is_still && wanted.len() < COUNTED_LAGS_MAX && !counted.contains_key(&key) {
                wanted.insert(at.partition.clone(), at.committed);
            }
            small.push((key, &mut at.lag));
        }
    }
    if !wanted.is_empty() {
        let lags = Lags::between(admin, wanted).await;
        for (partition, committed) in &lags.committed {
            if let (Some(end), Some(lag)) = (lags.ends.get(partition), lags.lag(partition)) {
                counted.insert((partition.clone(), *committed, *end), lag);
            }
        }
    }
    let known = std::mem::take(counted);
    for (key, lag) in small {
        if let Some(&records) = known.get(&key) {
            *lag = Some(records);
            counted.insert(key, records);
        }
    }
}

/// Adds up a group's lag. One snapshot cannot show whether a group is stuck or falls behind, so the
/// times at which its offsets, lag and state last changed are carried over from the previous one.
fn summarize(group: &mut GroupRow, snapshot: &Snapshot, previous: &Snapshot) {
    let (now_ms, before) = (snapshot.at_ms, previous.group(&group.id));
    for at in &mut group.positions {
        let waiting = earlier(before, at).filter(|then| {
            then.committed == at.committed && then.lag > Some(0) && at.lag > Some(0)
        });
        at.moved_at_ms = waiting.map_or(now_ms, |then| then.moved_at_ms);
        let Some(lag) = at.lag else { continue };
        group.lag = Some(group.lag.unwrap_or(0).saturating_add(lag));
        let topic = if lag > 0 { snapshot.topic(&at.partition.topic) } else { None };
        if let Some(topic) = topic.filter(|topic| topic.steady_rate > 0.01) {
            // Assumes that the topic's records are spread evenly over its partitions.
            let seconds = lag as f64 * topic.logs.len() as f64 / topic.steady_rate;
            group.behind_ms = group.behind_ms.max(Some((seconds * 1000.0) as i64));
        }
    }
    let lag = group.lag.unwrap_or(0);
    (group.rising_since_ms, group.rising_from) = match before {
        Some(then) if lag > then.rising_from && then.lag.is_some() => {
            (then.rising_since_ms, then.rising_from)
        }
        _ => (now_ms, lag),
    };
    let same_state = before.filter(|then| then.state == group.state);
    group.state_since_ms = same_state.map_or(now_ms, |then| then.state_since_ms);
    group.has_rebalanced = before.is_some_and(|then| {
        then.members != group.members || (group.is_rebalancing() && !then.is_rebalancing())
    });
}
