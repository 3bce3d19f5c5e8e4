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
use tokio::time::{Instant, timeout_at};

use ottla_client::cluster::{Cluster, Isolation, OffsetAnswer};
use ottla_client::consumer::{FetchedPartition, single_fetch};

/// How long a broker may take before its partitions count as failed.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The pauses before asking again after a refusal, in which a leader may have moved.
const RETRY_PAUSES_MS: [u64; 2] = [100, 400];
/// Larger distances are not worth a fetch: a few markers make no difference to them.
const COUNTED_DISTANCE_MAX: i64 = 1_000;
const COUNT_FETCH_BYTES: i32 = 32 << 10;
/// The partitions in one fetch, so that its response has room for all.
const COUNTED_AT_ONCE: usize = 400;
/// How often to fetch while no record has turned up.
const COUNT_ROUNDS_MAX: usize = 4;
const SCAN_FETCH_BYTES: i32 = 1 << 20;

/// The offsets that were found, and the partitions that could not be asked.
#[derive(Debug, Default)]
pub struct Listing {
    pub offsets: BTreeMap<TopicPartition, i64>,
    /// Of the records at those offsets, if the request was for a timestamp.
    pub timestamps_ms: BTreeMap<TopicPartition, i64>,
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
                Ok(listed) => {
                    let Some(offset) = listed.offset else { continue };
                    if listed.timestamp_ms >= 0 {
                        listing.timestamps_ms.insert(name.clone(), listed.timestamp_ms);
                    }
                    listing.offsets.insert(name, offset);
                }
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

/// Counts the records from several offsets of a partition to its end. One fetch serves all offsets
/// that it covers. What is not read counts with all its offsets: a long range, an open transaction,
/// or a topic that this client may not read.
#[derive(Debug, Default)]
pub(super) struct RecordCounter {
    end: i64,
    starts: BTreeSet<i64>,
    /// The offsets that are known to have no record, in order.
    empty: Vec<i64>,
    /// How many fetches in a row have found no record after the last start that they covered.
    empty_fetches: usize,
}

impl RecordCounter {
    pub(super) fn new(end: i64) -> Self {
        Self { end, ..Self::default() }
    }

    pub(super) fn add_start(&mut self, start: i64) {
        if (1..=COUNTED_DISTANCE_MAX).contains(&self.end.saturating_sub(start)) {
            self.starts.insert(start);
        }
    }

    pub(super) fn records_from(&self, start: i64) -> i64 {
        let empty = self.empty.len() - self.empty.partition_point(|offset| *offset < start);
        self.end.saturating_sub(start).max(0) - empty as i64
    }

    /// `records` are the sorted offsets of the records in `read`. Returns where to fetch next.
    fn note_fetch(&mut self, read: Range<i64>, records: &[i64]) -> Option<i64> {
        let until = read.end.min(self.end);
        self.empty.extend((read.start..until).filter(|at| records.binary_search(at).is_err()));
        if self.starts.range(read.start..until).next().is_some() {
            self.empty_fetches = 0;
        }
        self.empty_fetches += 1;
        let has_record = records.last() >= self.starts.range(..until).next_back();
        if !has_record && until < self.end && self.empty_fetches < COUNT_ROUNDS_MAX {
            return Some(until);
        }
        self.starts.range(until..).next().copied()
    }
}

/// The counters are valid even if this is cancelled.
pub(super) async fn count(
    cluster: &Cluster,
    counters: &mut BTreeMap<TopicPartition, RecordCounter>,
) {
    let mut by_leader: BTreeMap<BrokerId, BTreeMap<_, _>> = BTreeMap::new();
    for (name, counter) in counters {
        if let Ok(leader) = known_leader(cluster, name) {
            by_leader.entry(leader).or_default().insert(name.clone(), counter);
        }
    }
    let mut counting = Vec::new();
    for (leader, counters) in by_leader {
        counting.push(count_on(cluster, leader, counters));
    }
    join_all(counting).await;
}

async fn count_on(
    cluster: &Cluster,
    leader: BrokerId,
    mut counters: BTreeMap<TopicPartition, &mut RecordCounter>,
) {
    let mut waiting = VecDeque::new();
    for (name, counter) in &counters {
        waiting.extend(counter.starts.first().map(|start| (name.clone(), *start)));
    }
    while !waiting.is_empty() {
        let mut positions = Vec::from_iter(waiting.drain(..waiting.len().min(COUNTED_AT_ONCE)));
        positions.sort();
        let isolation = Isolation::ReadCommitted;
        let fetched = single_fetch(cluster, leader, &positions, isolation, COUNT_FETCH_BYTES).await;
        for fetched in fetched.into_iter().flatten().flatten() {
            let Some(counter) = counters.get_mut(&fetched.partition) else { continue };
            let Ok(records) = offsets_before(&fetched, counter.end) else { continue };
            let read = fetched.start_offset..fetched.next_offset;
            // The batch there is too large for this fetch, or in an open transaction. The last
            // start is the most likely one to have only markers after it.
            let next = if read.is_empty() {
                let later = counter.starts.range(read.start + 1..).next_back().copied();
                later.filter(|start| *start < fetched.last_stable_offset)
            } else {
                counter.note_fetch(read, &records)
            };
            waiting.extend(next.map(|next| (fetched.partition, next)));
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_fetch_counts_for_all_groups_whose_offsets_it_covers() {
        let mut counter = RecordCounter::new(100);
        [10, 12, 19, 98].into_iter().for_each(|start| counter.add_start(start));
        assert_eq!(counter.note_fetch(10..20, &[10, 11, 14]), Some(20), "19 has no record yet");
        assert_eq!(counter.note_fetch(20..22, &[21]), Some(98));
        assert_eq!(counter.note_fetch(98..105, &[]), None);
        let counts = [10, 12, 19, 98, 200].map(|start| counter.records_from(start));
        assert_eq!(counts, [80, 78, 77, 0, 0]);
    }
}
