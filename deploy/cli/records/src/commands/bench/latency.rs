//! `ottla bench latency`: sends single records at an even rate, each stamped with the time at which
//! it should have been sent, to a waiting consumer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use ottla_client::cluster::TopicMetadata;
use ottla_client::consumer::{FetchPosition, fetch_topics};
use ottla_common::clock;
use ottla_common::kafka_client::Connection;
use ottla_common::latencies::Latencies;
use ottla_common::tasks;
use ottla_common::types::TopicPartition;
use ottla_operations::topics;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::produce::ProduceRequest;
use ottla_protocol::record_batch::batches;
use ottla_protocol::records::{BatchBuilder, BatchOptions, RecordLimits};
use serde_json::json;
use tokio::sync::mpsc;

use super::LatencyArguments;
use super::produce::produce_request;
use super::report::{Counters, ProgressDisplay, Summary};
use super::send_timer::{SendTimer, sleep_until};
use crate::context::Context;
use crate::output::misuse;

/// Bytes at the start of a record's value: the run's ID, then the due time in nanoseconds since the
/// run started. Measuring from the due time counts the delay of records that are sent late.
const STAMP_SIZE: usize = 16;
const DEFAULT_DURATION: Duration = Duration::from_secs(10);
/// The time allowed for the last records to arrive.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How many requests may be in flight.
const IN_FLIGHT_MAX: usize = 1024;

/// Runs the benchmark.
pub(crate) async fn run(context: &Context, arguments: &LatencyArguments) -> anyhow::Result<()> {
    if arguments.record_size < STAMP_SIZE || arguments.acks == 0 || arguments.rate == 0 {
        let wants =
            format!("--record-size of at least {STAMP_SIZE}, --acks 1 or all, and --rate above 0");
        return Err(misuse(format!("the latency benchmark needs {wants}")));
    }
    let cluster = context.cluster().await?;
    let topic = topics::ensure(&cluster, &arguments.topic.new_topic()?).await?;
    let partition = 0;
    let leader = cluster.leader(&topic.name, partition).await?;
    let address = cluster.connection(leader).await?.address().to_owned();
    let mut options = super::leader_connections::options(&cluster);
    options.in_flight_max = IN_FLIGHT_MAX;
    let mut run = Run {
        topic,
        partition,
        id: fastrand::u64(..),
        started: Instant::now(),
        counters: Arc::new(Counters::default()),
    };
    let duration = arguments.extent.duration.unwrap_or(DEFAULT_DURATION);
    let by_time = (duration.as_secs_f64() * arguments.rate as f64).ceil() as u64;
    let records = match (arguments.extent.records, arguments.extent.duration) {
        (Some(records), None) => records,
        (Some(records), Some(_)) => records.min(by_time),
        (None, _) => by_time,
    };

    let consumer = cluster.own_connection_to(&address, &options).await?;
    let mut offset = end_offset(&consumer, &run).await?;
    let producer = cluster.own_connection_to(&address, &options).await?;
    // Connecting must not count as the latency of the first records.
    run.started = Instant::now();
    let (run, arguments) = (Arc::new(run), Arc::new(arguments.clone()));
    let progress = ProgressDisplay::start(Arc::clone(&run.counters), Some(records));
    let sending = tasks::spawn(send(Arc::clone(&run), Arc::clone(&arguments), producer, records));
    let mut arrived = Latencies::default();
    let mut last_arrival = Instant::now();
    let mut left = records;
    while left > 0 {
        let got = receive(&consumer, &run, &mut offset, &mut arrived).await?;
        left = left.saturating_sub(got);
        if got > 0 {
            last_arrival = Instant::now();
        } else if sending.is_finished() && last_arrival.elapsed() > ARRIVAL_TIMEOUT {
            break;
        }
    }
    let elapsed = run.started.elapsed();
    let acknowledged = sending.await.context("the sender ended")??;
    anyhow::ensure!(left == 0, "{left} records did not arrive within {ARRIVAL_TIMEOUT:?}");
    drop(progress);
    let settings = json!({
        "topic": arguments.topic.topic,
        "record_size": arguments.record_size,
        "acks": arguments.acks,
        "rate": arguments.rate,
    });
    Summary::new("latency", elapsed, &run.counters, settings)
        .with_latency("acknowledged_after", acknowledged.percentiles())
        .with_latency("received_after", arrived.percentiles())
        .print(context.output)
}

/// Shared by sender and receiver.
struct Run {
    topic: Arc<TopicMetadata>,
    partition: i32,
    /// Distinguishes the records of this run.
    id: u64,
    started: Instant,
    counters: Arc<Counters>,
}

/// The high watermark of the partition, from a fetch at offset 0. Our broker also reports it with
/// OFFSET_OUT_OF_RANGE.
async fn end_offset(connection: &Connection, run: &Run) -> anyhow::Result<i64> {
    let response = connection.send(&fetch_request(run, 0, 0)).await?;
    let data = response.responses.iter().flat_map(|topic| &topic.partitions).next();
    let data = data.context("the response lacks the partition")?;
    match ErrorCode::from_code(data.error_code) {
        ErrorCode::None | ErrorCode::OffsetOutOfRange => Ok(data.high_watermark.max(0)),
        error => bail!("{} partition {}: {error}", run.topic.name, run.partition),
    }
}

/// A fetch that does not wait only asks for the high watermark, so it takes as little as it can.
fn fetch_request(run: &Run, offset: i64, max_wait_ms: i32) -> FetchRequest {
    let name = TopicPartition::new(Arc::clone(&run.topic.name), run.partition);
    let max_bytes = if max_wait_ms == 0 { 1 } else { 1 << 20 };
    let position = FetchPosition { topic_id: run.topic.id, leader_epoch: -1, offset, max_bytes };
    let topics = fetch_topics([(&name, position)]);
    FetchRequest { max_wait_ms, min_bytes: 1, max_bytes: 50 << 20, topics, ..Default::default() }
}

/// Sends the records when they are due. Returns the latencies of their acknowledgements.
async fn send(
    run: Arc<Run>,
    arguments: Arc<LatencyArguments>,
    connection: Connection,
    records: u64,
) -> anyhow::Result<Latencies> {
    let (answers, mut waiting) = mpsc::channel(IN_FLIGHT_MAX);
    let topic = run.topic.name.clone();
    let acknowledged = tasks::spawn(async move {
        let mut latency = Latencies::default();
        while let Some((pending, due)) = waiting.recv().await {
            let pending: ottla_common::kafka_client::Pending<ProduceRequest> = pending;
            let due: Instant = due;
            let response = pending.await?;
            for answer in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
                let error = ErrorCode::from_code(answer.error_code);
                if error != ErrorCode::None {
                    bail!("{topic} partition {}: {error}", answer.index);
                }
            }
            latency.add(due.elapsed(), 1);
        }
        Ok(latency)
    });
    let mut value = vec![b'x'; arguments.record_size];
    let mut timer = SendTimer::default();
    for number in 0..records {
        let due = run.started + Duration::from_secs_f64(number as f64 / arguments.rate as f64);
        let ready_at = Instant::now();
        sleep_until(due).await;
        let due = timer.start_of(due, ready_at, Instant::now());
        let stamp = u64::try_from((due - run.started).as_nanos())?;
        value[..8].copy_from_slice(&run.id.to_be_bytes());
        value[8..STAMP_SIZE].copy_from_slice(&stamp.to_be_bytes());
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(clock::wall_time_ms(), None, Some(&value), &[])?;
        let request = produce_request(&run.topic, run.partition, arguments.acks, builder.build()?);
        let pending = connection.dispatch(i16::MAX, &request).await?;
        // The task that reads the responses has failed; its error is returned below.
        if answers.send((pending, due)).await.is_err() {
            break;
        }
    }
    // Ends that task once it has all responses.
    drop(answers);
    acknowledged.await.context("the sender ended")?
}

/// Fetches records. Returns how many belong to this run.
async fn receive(
    connection: &Connection,
    run: &Run,
    offset: &mut i64,
    latency: &mut Latencies,
) -> anyhow::Result<u64> {
    let response = connection.send(&fetch_request(run, *offset, 500)).await?;
    let now = run.started.elapsed();
    let mut count = 0;
    for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
        let error = ErrorCode::from_code(data.error_code);
        if error != ErrorCode::None {
            bail!("{} partition {}: {error}", run.topic.name, run.partition);
        }
        let bytes = data.records.as_ref().and_then(|records| records.as_bytes()).cloned();
        for batch in batches(bytes.unwrap_or_default()) {
            let batch = batch?;
            for view in batch.record_buffer(RecordLimits::default())?.views() {
                let view = view?;
                if view.offset < *offset {
                    continue;
                }
                if let Some(due) = stamp(run, view.value.unwrap_or_default()) {
                    latency.add(now.saturating_sub(due), 1);
                    count += 1;
                }
            }
            *offset = batch.header.next_offset();
            run.counters.add(0, batch.bytes.len() as u64);
        }
    }
    run.counters.add(count, 0);
    Ok(count)
}

/// The due time of a record, if it belongs to this run.
fn stamp(run: &Run, value: &[u8]) -> Option<Duration> {
    let id: &[u8; 8] = value.first_chunk()?;
    let stamp: &[u8; 8] = value.get(8..)?.first_chunk()?;
    (*id == run.id.to_be_bytes()).then(|| Duration::from_nanos(u64::from_be_bytes(*stamp)))
}
