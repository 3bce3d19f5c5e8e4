//! `ottla bench consume`: reads a topic from its beginning and measures throughput and fetch
//! latency. Sends Fetch requests straight to the leaders, without a group. Each task has one
//! fetch in flight.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use ottla_client::cluster::{
    Cluster, EARLIEST_TIMESTAMP, Isolation, OffsetQuery, TopicMetadata, list_offsets_at,
};
use ottla_common::latencies::Latencies;
use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::messages::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::record_batch::batches;
use ottla_protocol::records::RecordLimits;
use serde_json::json;
use tokio::task::JoinSet;

use super::leader_connections::{self, Budget, LeaderConnection};
use super::report::{Counters, ProgressDisplay, Summary};
use super::{BenchConsumeArguments, positive};

/// How long a broker may wait for more records.
const MAX_WAIT_MS: i32 = 500;
/// How long to wait for the next record without --follow.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the benchmark until the high watermarks, or the limit of records or time (the [`Budget`]).
/// Without --follow, it also ends when no record has arrived for `idle_timeout`.
pub(crate) async fn run(
    cluster: &Cluster,
    arguments: &BenchConsumeArguments,
    idle_timeout: Duration,
    counters: Arc<Counters>,
) -> anyhow::Result<Summary> {
    let topic = cluster.topic(&arguments.topic).await?;
    let connections = positive("--connections", arguments.connections)?;
    let in_flight = positive("--in-flight", arguments.in_flight)?;
    // `false`: connections share no partitions, so each record is read once.
    let leaders = leader_connections::open(cluster, &topic, connections, false).await?;
    let mut readers = Vec::new();
    for leader in leaders.iter().flat_map(|leader| leader.split(in_flight)) {
        let offsets = first_offsets(&leader, &topic).await?;
        readers.push(Reader {
            offsets,
            leader,
            topic: Arc::clone(&topic),
            arguments: arguments.clone(),
            counters: Arc::clone(&counters),
            idle_timeout,
        });
    }
    let settings = json!({
        "topic": arguments.topic,
        "connections": leaders.len(),
        "in_flight_max": in_flight,
        "fetch_size": arguments.fetch_size,
        "partition_fetch_size": arguments.partition_fetch_size,
        "checked": !arguments.no_check,
    });
    let progress = ProgressDisplay::start(Arc::clone(&counters), arguments.extent.records);
    let budget = Budget::new(&arguments.extent);
    let started = Instant::now();
    let mut running = JoinSet::new();
    for reader in readers {
        running.spawn(reader.run(Arc::clone(&budget)));
    }
    let (mut latency, mut elapsed) = (Latencies::default(), Duration::ZERO);
    while let Some(ended) = running.join_next().await {
        let reading = ended.context("a reader ended")??;
        latency.merge(&reading.latency);
        elapsed = elapsed.max(reading.ended_at.duration_since(started));
    }
    drop(progress);
    let summary = Summary::new("consume", elapsed, &counters, settings);
    if summary.records == 0 {
        bail!("topic {} has no records (\"ottla bench produce {0}\" writes some)", arguments.topic);
    }
    Ok(summary.with_latency("fetch_answered_after", latency.percentiles()))
}

async fn first_offsets(
    leader: &LeaderConnection,
    topic: &TopicMetadata,
) -> anyhow::Result<BTreeMap<i32, i64>> {
    let queries = leader.partitions.iter().map(|&number| OffsetQuery {
        partition: TopicPartition::new(Arc::clone(&topic.name), number),
        current_leader_epoch: -1,
        timestamp: EARLIEST_TIMESTAMP,
    });
    let (queries, mut offsets) = (Vec::from_iter(queries), BTreeMap::new());
    for (name, first) in
        list_offsets_at(&leader.connection, &queries, Isolation::default(), 0).await?
    {
        offsets.insert(name.partition, first?.offset.unwrap_or(-1));
    }
    Ok(offsets)
}

fn check(topic: &TopicMetadata, partition: i32, error_code: i16) -> anyhow::Result<()> {
    match ErrorCode::from_code(error_code) {
        ErrorCode::None => Ok(()),
        error => bail!("{} partition {partition}: {error}", topic.name),
    }
}

/// Reads some partitions of one leader.
struct Reader {
    leader: LeaderConnection,
    topic: Arc<TopicMetadata>,
    arguments: BenchConsumeArguments,
    counters: Arc<Counters>,
    idle_timeout: Duration,
    /// The next offset of each partition. A partition is removed at its high watermark, unless
    /// --follow or --records asks to wait for more.
    offsets: BTreeMap<i32, i64>,
}

/// What one reader has measured.
struct Reading {
    latency: Latencies,
    /// Without a final wait for records that did not come.
    ended_at: Instant,
}

impl Reader {
    async fn run(mut self, budget: Arc<Budget>) -> anyhow::Result<Reading> {
        let mut latency = Latencies::default();
        let mut last_record = Instant::now();
        while !budget.is_over() && !self.offsets.is_empty() {
            // --records waits beyond the high watermark, since the last records may not be
            // committed yet. Give up if they do not arrive.
            if !self.arguments.follow && last_record.elapsed() > self.idle_timeout {
                return Ok(Reading { latency, ended_at: last_record });
            }
            let sent = Instant::now();
            let response = self.leader.connection.send(&self.request()?).await?;
            let answered_after = sent.elapsed();
            let records = self.take(response)?;
            if records > 0 {
                latency.add(answered_after, 1);
                // Counted after the fetch, so a run may read more than --records.
                budget.take(records);
                last_record = Instant::now();
            }
        }
        Ok(Reading { latency, ended_at: Instant::now() })
    }

    fn request(&self) -> anyhow::Result<FetchRequest> {
        let partition_max_bytes = i32::try_from(self.arguments.partition_fetch_size)?;
        let partitions = self.offsets.iter().map(|(&partition, &fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes,
            ..FetchPartition::default()
        });
        Ok(FetchRequest {
            max_wait_ms: MAX_WAIT_MS,
            min_bytes: 1,
            max_bytes: i32::try_from(self.arguments.fetch_size)?,
            topics: vec![FetchTopic {
                topic: self.topic.name.as_ref().into(),
                topic_id: self.topic.id,
                partitions: partitions.collect(),
                ..FetchTopic::default()
            }],
            ..FetchRequest::default()
        })
    }

    /// Counts the records of a response, and returns their number.
    fn take(&mut self, response: FetchResponse) -> anyhow::Result<u64> {
        check(&self.topic, -1, response.error_code)?;
        let mut records = 0;
        for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            check(&self.topic, data.partition_index, data.error_code)?;
            records += self.take_partition(data)?;
        }
        Ok(records)
    }

    fn take_partition(&mut self, data: PartitionData) -> anyhow::Result<u64> {
        let Some(next) = self.offsets.get_mut(&data.partition_index) else { return Ok(0) };
        let from = *next;
        let bytes = data.records.as_ref().and_then(|records| records.as_bytes()).cloned();
        let (mut count, mut size) = (0, 0);
        for batch in batches(bytes.unwrap_or_default()) {
            let batch = batch?;
            size += batch.bytes.len() as u64;
            *next = batch.header.next_offset();
            if self.arguments.no_check {
                count += u64::try_from(batch.header.records_count)?;
                continue;
            }
            batch.validate()?;
            for view in batch.record_buffer(RecordLimits::default())?.views() {
                // The first batch may begin before the fetch offset.
                count += u64::from(view?.offset >= from);
            }
        }
        let waits = self.arguments.follow || self.arguments.extent.records.is_some();
        if *next >= data.high_watermark && !waits {
            self.offsets.remove(&data.partition_index);
        }
        self.counters.add(count, size);
        Ok(count)
    }
}
