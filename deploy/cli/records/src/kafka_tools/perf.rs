//! `kafka-producer-perf-test` and `kafka-consumer-perf-test`, on the generator of `ottla bench`.

use std::cell::Cell;
use std::fmt::Display;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use ottla_client::cluster::Cluster;
use ottla_client::consumer::Position;
use ottla_client::membership::GroupProtocol;
use ottla_client::units::duration_ms;

use super::client_options::CommonArguments;
use crate::commands::bench::{
    ConsumePlan, Counters, ProducePlan, Summary, measurement, size, warn_if_unoptimized,
};
use crate::commands::consume::{GroupRole, Reading, Shown, Start, Topics, read_as_member};
use crate::commands::produce::PRODUCER_KEYS;
use crate::output::{Output, refuse};
use crate::properties::Properties;
use crate::waiting::announced;

const METRICS_ADVICE: &str = "the brokers serve metrics (http.listen, /metrics); leave it out here";

/// The producer's properties that mean nothing to the load generator.
const UNUSED_KEYS: [&str; 4] =
    ["buffer.memory", "delivery.timeout.ms", "max.request.size", "metadata.max.age.ms"];

/// The default of `--transaction-duration-ms`.
const TRANSACTION_MS: u64 = 3_000;

/// This tool is used to verify the producer performance.
#[derive(Debug, Parser)]
#[command(name = "kafka-producer-perf-test", version)]
pub(crate) struct ProducerPerf {
    #[command(flatten)]
    common: CommonArguments,
    /// Produce messages to this topic.
    #[arg(long)]
    topic: String,
    /// Number of messages to produce.
    #[arg(long)]
    num_records: u64,
    /// Message size in bytes.
    #[arg(long, default_value_t = 1000, value_parser = size)]
    record_size: usize,
    /// Throttle maximum message throughput to this many messages per second; -1 for no throttling.
    #[arg(long, allow_hyphen_values = true)]
    throughput: f64,
    /// Producer properties: acks, batch.size, linger.ms, compression.type, bootstrap.servers, …
    #[arg(long, num_args = 1.., value_name = "KEY=VALUE")]
    producer_props: Vec<String>,
    /// The new name of --producer-props.
    #[arg(long, num_args = 1.., value_name = "KEY=VALUE")]
    command_property: Vec<String>,
    /// Refused: the client has no metrics in Kafka's form.
    #[arg(long, hide = true)]
    print_metrics: bool,
    /// Interval in milliseconds at which to print progress info.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u64).range(1..))]
    reporting_interval: u64,
    /// The transactional id to use. Replaces transactional.id of the properties.
    #[arg(long)]
    transactional_id: Option<String>,
    /// Commit each transaction after this time, in milliseconds; 3000 if only an id is given.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    transaction_duration_ms: Option<u64>,
}

/// This tool is used to verify the consumer performance.
#[derive(Debug, Parser)]
#[command(name = "kafka-consumer-perf-test", version)]
pub(crate) struct ConsumerPerf {
    #[command(flatten)]
    common: CommonArguments,
    /// The topic to consume from.
    #[arg(long)]
    topic: String,
    /// The number of records to consume.
    #[arg(long, required_unless_present = "messages")]
    num_records: Option<u64>,
    /// The old name of --num-records.
    #[arg(long, conflicts_with = "num_records")]
    messages: Option<u64>,
    /// The maximum amount of data to fetch from a single partition per request.
    #[arg(long, default_value_t = 1_048_576, value_parser = size)]
    fetch_size: usize,
    /// Skip printing the header for the stats.
    #[arg(long)]
    hide_header: bool,
    /// The maximum allowed time in milliseconds between returned records.
    #[arg(long, default_value_t = 10_000, value_parser = duration_ms)]
    timeout: u64,
    /// The group to consume in, from its committed offsets on. Without it all partitions are read
    /// from the beginning.
    #[arg(long)]
    group: Option<String>,
    /// Refused: the client has no metrics in Kafka's form.
    #[arg(long, hide = true)]
    print_metrics: bool,
}

fn print(line: impl Display) -> anyhow::Result<()> {
    Output { json: false }.line(line)
}

/// Runs `kafka-producer-perf-test`.
pub(crate) async fn producer(arguments: &ProducerPerf) -> anyhow::Result<()> {
    refuse("--print-metrics", arguments.print_metrics, METRICS_ADVICE)?;
    warn_if_unoptimized();
    let id = arguments.transactional_id.as_ref().map(|id| format!("transactional.id={id}"));
    // Later texts override earlier ones, so `--transactional-id` comes last.
    let texts = arguments.producer_props.iter().chain(&arguments.command_property).chain(&id);
    let properties = Properties::new(arguments.common.command_config.as_deref(), texts)?;
    let mut used = PRODUCER_KEYS.to_vec();
    used.retain(|key| !UNUSED_KEYS.contains(key));
    let cluster = arguments.common.connect_producer(&properties, &used).await?;
    let plan = ProducePlan {
        topic: arguments.topic.clone(),
        records: arguments.num_records,
        record_bytes: arguments.record_size,
        rate: if arguments.throughput > 0.0 { arguments.throughput.ceil() as u64 } else { 0 },
        properties: properties.pairs(),
        commit_interval: commit_interval(arguments, &properties),
    };
    let counters = Arc::new(Counters::default());
    let summary = tokio::select! {
        summary = announced(measurement, plan.run(&cluster, Arc::clone(&counters))) => summary?,
        error = print_progress(arguments, &counters) => return Err(error),
    };
    let payload = summary.records as f64 * arguments.record_size as f64;
    print(format_args!(
        "{} records sent, {:.6} records/sec ({:.2} MB/sec), {}",
        summary.records,
        summary.records_per_second,
        payload / summary.seconds / (1024.0 * 1024.0),
        latencies(&summary),
    ))
}

/// How long transactions are; `None` without transactions.
fn commit_interval(arguments: &ProducerPerf, properties: &Properties) -> Option<Duration> {
    let default_ms = properties.get("transactional.id").map(|_| TRANSACTION_MS);
    arguments.transaction_duration_ms.or(default_ms).map(Duration::from_millis)
}

/// Prints what was sent in each interval, until a line cannot be printed.
async fn print_progress(arguments: &ProducerPerf, counters: &Counters) -> anyhow::Error {
    let interval = Duration::from_millis(arguments.reporting_interval);
    // The first tick is immediate; skip it.
    let mut ticks = tokio::time::interval(interval);
    ticks.tick().await;
    loop {
        ticks.tick().await;
        let window = counters.take_window();
        let rate = window.records as f64 / interval.as_secs_f64();
        let megabytes = rate * arguments.record_size as f64 / (1024.0 * 1024.0);
        let printed = print(format_args!(
            "{} records sent, {rate:.1} records/sec ({megabytes:.2} MB/sec), {:.1} ms avg \
             latency, {:.1} ms max latency.",
            window.records, window.latency_avg_ms, window.latency_max_ms,
        ));
        if let Err(error) = printed {
            return error;
        }
    }
}

fn latencies(summary: &Summary) -> String {
    let latency = summary.latencies.get("acknowledged_after");
    let figure = |key: &str| latency.and_then(|found| found.get(key)?.as_f64()).unwrap_or(0.0);
    format!(
        "{:.2} ms avg latency, {:.2} ms max latency, {:.0} ms 50th, {:.0} ms 95th, {:.0} ms 99th, \
         {:.0} ms 99.9th.",
        figure("avg_ms"),
        figure("max_ms"),
        figure("p50_ms"),
        figure("p95_ms"),
        figure("p99_ms"),
        figure("p999_ms"),
    )
}

struct Consumed {
    records: u64,
    bytes: u64,
    /// The time until the group had assigned partitions.
    join_time: Duration,
}

/// Runs `kafka-consumer-perf-test`.
pub(crate) async fn consumer(arguments: &ConsumerPerf) -> anyhow::Result<()> {
    refuse("--print-metrics", arguments.print_metrics, METRICS_ADVICE)?;
    warn_if_unoptimized();
    let cluster = arguments.common.cluster().await?;
    let wanted = arguments.num_records.or(arguments.messages).unwrap_or_default();
    let started = Timestamp::now();
    let Consumed { records, bytes, join_time } = match &arguments.group {
        Some(group) => consume_in_group(arguments, &cluster, group, wanted).await?,
        None => {
            let plan = ConsumePlan {
                topic: arguments.topic.clone(),
                records: wanted,
                partition_fetch_bytes: arguments.fetch_size,
                idle_timeout: Duration::from_millis(arguments.timeout),
            };
            let summary = announced(measurement, plan.run(&cluster)).await?;
            let Summary { records, bytes, .. } = summary;
            Consumed { records, bytes, join_time: Duration::ZERO }
        }
    };
    let ended = Timestamp::now();
    if !arguments.hide_header {
        print(
            "start.time, end.time, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, \
             rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec",
        )?;
    }
    if records < wanted {
        print(format_args!(
            "WARNING: Exiting before consuming the expected number of records: timeout ({} ms) \
             exceeded. You can use the --timeout option to increase the timeout.",
            arguments.timeout
        ))?;
    }
    let seconds = ended.duration_since(started).as_secs_f64().max(1e-3);
    let fetch_seconds = (seconds - join_time.as_secs_f64()).max(1e-3);
    let (megabytes, count) = (bytes as f64 / (1024.0 * 1024.0), records as f64);
    print(format_args!(
        "{}, {}, {megabytes:.4}, {:.4}, {records}, {:.4}, {}, {:.0}, {:.4}, {:.4}",
        time_text(started),
        time_text(ended),
        megabytes / seconds,
        count / seconds,
        join_time.as_millis(),
        fetch_seconds * 1000.0,
        megabytes / fetch_seconds,
        count / fetch_seconds,
    ))
}

async fn consume_in_group(
    arguments: &ConsumerPerf,
    cluster: &Cluster,
    group: &str,
    records_max: u64,
) -> anyhow::Result<Consumed> {
    let topics = Topics::Named(vec![arguments.topic.clone()]);
    let reading = Reading {
        records_max: Some(records_max),
        idle_timeout: Some(Duration::from_millis(arguments.timeout)),
        partition_fetch_bytes: i32::try_from(arguments.fetch_size)?,
        ..Reading::new(topics, Start::At(Position::Earliest))
    };
    let role = GroupRole::new(group, Some(GroupProtocol::Classic));
    let bytes = Cell::new(0_u64);
    let count = |_: &mut dyn Write, shown: &Shown<'_>| {
        let size = |part: Option<&[u8]>| part.map_or(0, |part| part.len() as u64);
        bytes.set(bytes.get() + size(shown.record.key) + size(shown.record.value));
        Ok(())
    };
    let finished = read_as_member(cluster, &reading, role, count).await?;
    Ok(Consumed { records: finished.records, bytes: bytes.get(), join_time: finished.join_time })
}

/// `2026-11-22 18:02:06:432`.
fn time_text(time: Timestamp) -> String {
    let zoned = time.to_zoned(TimeZone::system());
    let millis = zoned.subsec_nanosecond() / 1_000_000;
    format!("{}:{millis:03}", zoned.strftime("%Y-%m-%d %H:%M:%S"))
}
