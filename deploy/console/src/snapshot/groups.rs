//! The groups of a snapshot. Each broker is asked about all its groups in a few requests, where the
//! admin client would send several for each group.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::join_all;
use ottla_client::admin::Admin;
use ottla_client::cluster::ClusterMetadata;
use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_operations::lag::{Lags, Offsets};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use ottla_protocol::messages::describe_groups::DescribeGroupsRequest;
use ottla_protocol::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequest;
use ottla_protocol::messages::describe_share_group_offsets::request as share_offsets;
use ottla_protocol::messages::list_groups::ListGroupsRequest;
use ottla_protocol::messages::offset_fetch::OffsetFetchRequest;
use ottla_protocol::messages::offset_fetch::request::OffsetFetchRequestGroup;
use ottla_protocol::messages::share_group_describe::ShareGroupDescribeRequest;
use ottla_protocol::messages::streams_group_describe::StreamsGroupDescribeRequest;

use super::{GroupRow, LogRange, Position, Snapshot};
use crate::limits::{COUNTED_LAGS_MAX, GROUPS_PER_REQUEST};

/// The versions of OffsetFetch that take several groups and answer with the names of topics.
const SEVERAL_GROUPS_FROM: i16 = 8;
const TOPIC_NAMES_UNTIL: i16 = 9;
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
    snapshot.groups.sort_by(by_id);
    // Two brokers may list a group while it moves.
    snapshot.groups.dedup_by(|a, b| a.id == b.id);
}

fn by_id(a: &GroupRow, b: &GroupRow) -> std::cmp::Ordering {
    a.id.cmp(&b.id)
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
    let connection = admin.cluster().connection(broker).await?;
    let listed = connection.send(&ListGroupsRequest::default()).await?;
    let code = ErrorCode::from_code(listed.error_code);
    ClientError::check(|| "ListGroups".to_owned(), code, None::<&str>)?;
    let mut groups = Vec::new();
    for group in listed.groups {
        let kind = match (group.group_type.to_lowercase(), group.protocol_type.as_str()) {
            (kind, _) if !matches!(kind.as_str(), "" | "classic") => kind,
            (_, "" | "consumer") => "classic".to_owned(),
            (_, protocol) => protocol.to_owned(),
        };
        let (id, state) = (group.group_id.as_str().into(), group.group_state.to_string());
        let members = (state == "Empty").then_some(0);
        groups.push(GroupRow { id, state, kind, members, ..GroupRow::default() });
    }
    groups.sort_by(by_id);
    for part in groups.chunks_mut(GROUPS_PER_REQUEST) {
        read_members(&connection, part).await?;
        read_offsets(admin, &connection, part).await?;
    }
    let mut failure = None;
    for part in groups.chunks_mut(GROUPS_PER_REQUEST) {
        failure = read_start_offsets(&connection, part).await.err().or(failure);
    }
    Ok((groups, failure))
}

async fn read_members(connection: &Connection, groups: &mut [GroupRow]) -> Result<(), ClientError> {
    let mut classic = DescribeGroupsRequest::default();
    let mut consumer = ConsumerGroupDescribeRequest::default();
    let mut share = ShareGroupDescribeRequest::default();
    let mut streams = StreamsGroupDescribeRequest::default();
    for group in groups.iter().filter(|group| group.members.is_none()) {
        let ids = match group.kind.as_str() {
            "consumer" => &mut consumer.group_ids,
            "share" => &mut share.group_ids,
            "streams" => &mut streams.group_ids,
            _ => &mut classic.groups,
        };
        ids.push((*group.id).into());
    }
    let mut counts = Vec::new();
    if !classic.groups.is_empty() {
        for group in connection.send(&classic).await?.groups {
            counts.push((group.group_id, group.error_code, group.members.len()));
        }
    }
    if !consumer.group_ids.is_empty() {
        for group in connection.send(&consumer).await?.groups {
            counts.push((group.group_id, group.error_code, group.members.len()));
        }
    }
    if !share.group_ids.is_empty() {
        for group in connection.send(&share).await?.groups {
            counts.push((group.group_id, group.error_code, group.members.len()));
        }
    }
    if !streams.group_ids.is_empty() {
        for group in connection.send(&streams).await?.groups {
            counts.push((group.group_id, group.error_code, group.members.len()));
        }
    }
    for (id, error_code, count) in counts {
        if let Some(group) = find(groups, id.as_str()) {
            group.members = (error_code == 0).then_some(count);
        }
    }
    Ok(())
}

async fn read_offsets(
    admin: &Admin,
    connection: &Connection,
    groups: &mut [GroupRow],
) -> Result<(), ClientError> {
    let position = |partition, committed| Position {
        partition,
        committed,
        log: LogRange::default(),
        lag: None,
        moved_at_ms: 0,
    };
    if connection.version_of::<OffsetFetchRequest>(TOPIC_NAMES_UNTIL)? < SEVERAL_GROUPS_FROM {
        for group in groups {
            for (partition, at) in admin.group_offsets(&group.id).await.unwrap_or_default() {
                group.positions.push(position(partition, at.offset));
            }
        }
        return Ok(());
    }
    let mut request = OffsetFetchRequest::default();
    for group in groups.iter() {
        let group_id = (*group.id).into();
        request.groups.push(OffsetFetchRequestGroup {
            group_id,
            topics: None,
            ..Default::default()
        });
    }
    for answer in connection.dispatch(TOPIC_NAMES_UNTIL, &request).await?.await?.groups {
        let Some(group) = find(groups, answer.group_id.as_str()) else { continue };
        for topic in answer.topics {
            let name: Arc<str> = topic.name.as_str().into();
            for at in topic.partitions.iter().filter(|at| at.committed_offset >= 0) {
                let partition = TopicPartition::new(Arc::clone(&name), at.partition_index);
                group.positions.push(position(partition, at.committed_offset));
            }
        }
        group.positions.sort_by(|a, b| a.partition.cmp(&b.partition));
    }
    Ok(())
}

/// The positions of share groups, with the lags that the broker reports.
async fn read_start_offsets(
    connection: &Connection,
    groups: &mut [GroupRow],
) -> Result<(), ClientError> {
    let mut request = DescribeShareGroupOffsetsRequest::default();
    for group in groups.iter().filter(|group| group.is_share_group()) {
        request.groups.push(share_offsets::DescribeShareGroupOffsetsRequestGroup {
            group_id: (*group.id).into(),
            topics: None,
            ..Default::default()
        });
    }
    if request.groups.is_empty() {
        return Ok(());
    }
    let mut result = Ok(());
    for answer in connection.send(&request).await?.groups {
        let Some(group) = find(groups, answer.group_id.as_str()) else { continue };
        let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
        for code in partitions.map(|at| at.error_code).chain([answer.error_code]) {
            let (subject, code) = (|| format!("group {}", group.id), ErrorCode::from_code(code));
            result = result.and_then(|()| ClientError::check(subject, code, None::<&str>));
        }
        for topic in answer.topics {
            let name: Arc<str> = topic.topic_name.as_str().into();
            for at in
                topic.partitions.iter().filter(|at| at.error_code == 0 && at.start_offset >= 0)
            {
                group.positions.push(Position {
                    partition: TopicPartition::new(Arc::clone(&name), at.partition_index),
                    committed: at.start_offset,
                    log: LogRange::default(),
                    lag: (at.lag >= 0).then_some(at.lag),
                    moved_at_ms: 0,
                });
            }
        }
        group.positions.sort_by(|a, b| a.partition.cmp(&b.partition));
    }
    result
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
    positions.get(positions.binary_search_by(|it| it.partition.cmp(&at.partition)).ok()?)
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
