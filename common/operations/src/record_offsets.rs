//! Offsets of partitions without waiting for those in trouble, and the records between offsets.
//!
//! The distance between two offsets is not a number of records: transaction markers and aborted
//! records have offsets too, and compaction leaves gaps.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::records::RecordLimits;
use tokio::time::{Instant, timeout, timeout_at};

use ottla_client::cluster::{Cluster, Isolation, OffsetAnswer};
use ottla_client::consumer::{FetchedPartition, single_fetch};

/// How long a broker may take before its partitions count as failed.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The pauses before asking again after a refusal, in which a leader may have moved.
const RETRY_PAUSES_MS: [u64; 2] = [100, 400];
/// Larger distances are not worth a fetch: a few markers make no difference to them.
const COUNTED_DISTANCE_MAX: i64 = 1_000;
const COUNT_FETCH_BYTES: i32 = 32 << 10;
/// How often to fetch while no record has turned up.
const COUNT_ROUNDS_MAX: usize = 4;
const SCAN_FETCH_BYTES: i32 = 1 << 20;

/// The offsets that were found, and the partitions that could not be asked.
#[derive(Debug, Default)]
pub struct Listing {
    pub offsets: BTreeMap<TopicPartition, i64>,
    pub failures: Vec<(TopicPartition, ClientError)>,
}

/// Like `Admin::list_offsets`, but a partition without a leader fails at once, and one whose leader
/// is silent after `time_limit`.
pub async fn list(
    cluster: &Cluster,
    names: &[TopicPartition],
    timestamp: i64,
    isolation: Isolation,
    time_limit: Duration,
) -> Listing {
    let deadline = Instant::now() + time_limit;
    let (mut listing, mut wanted) = (Listing::default(), names.to_vec());
    let mut pauses = RETRY_PAUSES_MS.into_iter();
    while !wanted.is_empty() {
        let pause = pauses.next().map(Duration::from_millis);
        let answers = ask(cluster, &wanted, timestamp, isolation, deadline).await;
        let pause = pause.filter(|pause| Instant::now() + *pause < deadline);
        wanted.clear();
        for (name, answer) in answers {
            match answer {
                Ok(listed) => listing.offsets.extend(listed.offset.map(|offset| (name, offset))),
                Err(error) if error.code().is_some() && error.is_retriable() && pause.is_some() => {
                    wanted.push(name);
                }
                Err(error) => listing.failures.push((name, error)),
            }
        }
        if let Some(pause) = pause.filter(|_| !wanted.is_empty()) {
            tokio::time::sleep(pause).await;
        }
    }
    listing.failures.sort_by(|one, other| one.0.cmp(&other.0));
    listing
}

/// Asks each leader once, with new metadata.
async fn ask(
    cluster: &Cluster,
    names: &[TopicPartition],
    timestamp: i64,
    isolation: Isolation,
    deadline: Instant,
) -> Vec<OffsetAnswer> {
    let time_left = deadline.saturating_duration_since(Instant::now());
    let timeout_ms = u64::try_from(time_left.as_millis()).unwrap_or(u64::MAX);
    let timed_out = |address, api| ClientError::TimedOut { address, api, timeout_ms };
    let topics: BTreeSet<&str> = names.iter().map(|name| &*name.topic).collect();
    let topics: Vec<&str> = topics.into_iter().collect();
    let refreshed = timeout_at(deadline, cluster.refresh(&topics)).await;
    let refreshed =
        refreshed.unwrap_or_else(|_| Err(timed_out("the cluster".to_owned(), "Metadata")));
    let mut answers = Vec::new();
    let mut by_leader: BTreeMap<BrokerId, Vec<(TopicPartition, i64)>> = BTreeMap::new();
    for name in names {
        match refreshed.clone().and_then(|_| known_leader(cluster, name)) {
            Ok(leader) => by_leader.entry(leader).or_default().push((name.clone(), timestamp)),
            Err(error) => answers.push((name.clone(), Err(error))),
        }
    }
    let mut asked = Vec::new();
    for (leader, wanted) in by_leader {
        let error = timed_out(format!("broker {leader}"), "ListOffsets");
        asked.push(async move {
            let listed = timeout_at(deadline, cluster.list_offsets(&wanted, isolation)).await;
            let failed = |(name, _)| (name, Err(error.clone()));
            listed.unwrap_or_else(|_| wanted.into_iter().map(failed).collect())
        });
    }
    answers.extend(join_all(asked).await.into_iter().flatten());
    answers
}

/// The leader according to the cached metadata.
fn known_leader(cluster: &Cluster, name: &TopicPartition) -> Result<BrokerId, ClientError> {
    let metadata = cluster.metadata();
    match (metadata.topic(&name.topic), metadata.topic_error(&name.topic)) {
        (Some(topic), _) => topic.leader(name.partition),
        (None, None | Some(ErrorCode::UnknownTopicOrPartition)) => {
            Err(ClientError::UnknownTopic { topic: name.topic.to_string() })
        }
        (None, Some(code)) => {
            let subject = format!("topic {:?}", name.topic);
            Err(ClientError::Refused { subject, code, message: None })
        }
    }
}

/// The number of records in each range. The part of a range that is not read counts with all its
/// offsets: a long range, an open transaction, or a topic that this client may not read.
pub(super) async fn count(
    cluster: &Cluster,
    ranges: BTreeMap<TopicPartition, Range<i64>>,
) -> BTreeMap<TopicPartition, i64> {
    let mut counts = BTreeMap::new();
    let mut by_leader: BTreeMap<BrokerId, Vec<(TopicPartition, i64)>> = BTreeMap::new();
    for (name, range) in &ranges {
        let distance = range.end.saturating_sub(range.start).max(0);
        counts.insert(name.clone(), distance);
        if (1..=COUNTED_DISTANCE_MAX).contains(&distance)
            && let Ok(leader) = known_leader(cluster, name)
        {
            by_leader.entry(leader).or_default().push((name.clone(), range.start));
        }
    }
    let mut counting = Vec::new();
    for (leader, positions) in by_leader {
        counting.push(timeout(ANSWER_TIMEOUT, count_on(cluster, leader, positions, &ranges)));
    }
    counts.extend(join_all(counting).await.into_iter().flatten().flatten());
    counts
}

async fn count_on(
    cluster: &Cluster,
    leader: BrokerId,
    mut positions: Vec<(TopicPartition, i64)>,
    ranges: &BTreeMap<TopicPartition, Range<i64>>,
) -> BTreeMap<TopicPartition, i64> {
    let mut counts = BTreeMap::new();
    for _ in 0..COUNT_ROUNDS_MAX {
        let isolation = Isolation::ReadCommitted;
        let fetched = single_fetch(cluster, leader, &positions, isolation, COUNT_FETCH_BYTES).await;
        positions.clear();
        for fetched in fetched.into_iter().flatten().flatten() {
            let Some(range) = ranges.get(&fetched.partition) else { continue };
            let Ok(offsets) = offsets_before(&fetched, range.end) else { continue };
            let unread = (range.end - fetched.next_offset).max(0);
            if offsets.is_empty() && unread > 0 && fetched.next_offset > fetched.start_offset {
                positions.push((fetched.partition.clone(), fetched.next_offset));
            }
            counts.insert(fetched.partition, unread + offsets.len() as i64);
        }
        if positions.is_empty() {
            break;
        }
        positions.sort();
    }
    counts
}

/// The offsets of the fetched records. Decodes only batches in which compaction has left gaps.
fn offsets_before(fetched: &FetchedPartition, end: i64) -> Result<Vec<i64>, ClientError> {
    let TopicPartition { topic, partition } = &fetched.partition;
    let mut offsets = Vec::new();
    for batch in &fetched.batches {
        let header = &batch.header;
        if header.last_offset_delta.checked_add(1) == Some(header.records_count) {
            offsets.extend(header.base_offset..header.next_offset().min(end));
            continue;
        }
        for record in batch.records(RecordLimits::default()) {
            let invalid = |error| ClientError::invalid_batch(topic, *partition, &error);
            offsets.push(record.map_err(invalid)?.offset);
        }
    }
    offsets.retain(|offset| (fetched.start_offset..end).contains(offset));
    Ok(offsets)
}

/// The offset from which `range` has `count` records; its start if it has fewer.
pub async fn start_of_last(
    cluster: &Cluster,
    name: &TopicPartition,
    range: Range<i64>,
    count: i64,
    isolation: Isolation,
) -> Result<i64, ClientError> {
    let mut missing = usize::try_from(count).unwrap_or(0);
    // Walks backwards in growing steps. The first has room for one marker.
    let (mut end, mut step) = (range.end, count.saturating_add(1));
    while missing > 0 {
        if end.saturating_sub(range.start) <= missing as i64 {
            return Ok(range.start);
        }
        let start = end.saturating_sub(step).max(range.start);
        let (mut last, mut position) = (VecDeque::new(), start);
        while position < end {
            let Some(fetched) = fetch_at(cluster, name, position, isolation).await? else { break };
            last.extend(offsets_before(&fetched, end)?);
            last.drain(..last.len().saturating_sub(missing));
            position = fetched.next_offset;
        }
        missing -= last.len();
        end = last.front().copied().filter(|_| missing == 0).unwrap_or(start);
        step = step.saturating_mul(2);
    }
    Ok(end)
}

/// `None` if there is nothing to read at this position.
async fn fetch_at(
    cluster: &Cluster,
    name: &TopicPartition,
    position: i64,
    isolation: Isolation,
) -> Result<Option<FetchedPartition>, ClientError> {
    let (topics, positions) = ([&*name.topic], [(name.clone(), position)]);
    let fetched = cluster.retry_refreshing(&topics, || async {
        let leader = cluster.leader(&name.topic, name.partition).await?;
        let fetched = single_fetch(cluster, leader, &positions, isolation, SCAN_FETCH_BYTES).await;
        fetched?.pop().transpose()
    });
    Ok(fetched.await?.filter(|fetched| fetched.next_offset > position))
}
