//! `kafka-producer-perf-test`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::Parser;
use regex::Regex;

use super::{MEBIBYTE, METRICS_ADVICE, print};
use crate::commands::bench::{
    Counters, Payloads, ProducePlan, Summary, measurement, size, warn_if_unoptimized,
};
use crate::commands::produce::PRODUCER_KEYS;
use crate::kafka_tools::client_options::CommonArguments;
use crate::output::{misuse, refuse};
use crate::properties::Properties;
use crate::waiting::announced;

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
    /// A file of values, of which each message has a random one.
    #[arg(long, conflicts_with_all = ["record_size", "payload_monotonic"])]
    payload_file: Option<PathBuf>,
    /// The regular expression between the values of --payload-file [default: the end of a line]
    #[arg(long, requires = "payload_file")]
    payload_delimiter: Option<String>,
    /// The values count up from 0.
    #[arg(long, conflicts_with = "record_size")]
    payload_monotonic: bool,
    /// The seed of the random values.
    #[arg(long, default_value_t = 0, allow_hyphen_values = true)]
    random_seed: i64,
    /// Also print the results without this many first messages.
    #[arg(long, default_value_t = 0)]
    warmup_records: u64,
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
    /// The transactional ID to use. Replaces transactional.id of the properties.
    #[arg(long)]
    transactional_id: Option<String>,
    /// Commit each transaction after this time, in milliseconds; 3000 if only an ID is given.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    transaction_duration_ms: Option<u64>,
}

/// Runs `kafka-producer-perf-test`.
pub(crate) async fn run(arguments: &ProducerPerf) -> anyhow::Result<()> {
    refuse("--print-metrics", arguments.print_metrics, METRICS_ADVICE)?;
    warn_if_unoptimized();
    let id = arguments.transactional_id.as_ref().map(|id| format!("transactional.id={id}"));
    // Later texts override earlier ones, so `--transactional-id` comes last.
    let texts = arguments.producer_props.iter().chain(&arguments.command_property).chain(&id);
    let properties = Properties::new(arguments.common.command_config.as_deref(), texts)?;
    let mut used = PRODUCER_KEYS.to_vec();
    used.retain(|key| !UNUSED_KEYS.contains(key));
    let (commit_interval, payloads) =
        (commit_interval(arguments, &properties), payloads(arguments)?);
    let advice = "the values of transactions are random, of --record-size";
    let has_both = payloads.is_some() && commit_interval.is_some();
    refuse("--payload-file or --payload-monotonic", has_both, advice)?;
    let warmup = arguments.warmup_records;
    if warmup > 0 && warmup >= arguments.num_records {
        return Err(misuse("--warmup-records must be less than --num-records"));
    }
    let cluster = arguments.common.connect_producer(&properties, &used).await?;
    let plan = ProducePlan {
        topic: arguments.topic.clone(),
        records: arguments.num_records,
        record_bytes: arguments.record_size,
        payloads: payloads.clone(),
        seed: arguments.random_seed.cast_unsigned(),
        rate: if arguments.throughput > 0.0 { arguments.throughput.ceil() as u64 } else { 0 },
        properties: properties.pairs(),
        commit_interval,
    };
    if warmup > 0 {
        print(format_args!(
            "Warmup first {warmup} records. Steady state results will print after the complete \
             test summary."
        ))?;
    }
    let counters = Arc::new(Counters::with_warmup(warmup));
    let mean_bytes =
        || payloads.as_ref().map_or(arguments.record_size as f64, |it| it.mean_bytes());
    let summary = tokio::select! {
        summary = announced(measurement, plan.run(&cluster, Arc::clone(&counters))) => summary?,
        error = print_progress(arguments, &counters, &mean_bytes) => return Err(error),
    };
    let steady = counters.after_warmup().map(|steady| (steady, " steady state"));
    for (summary, state) in [(summary, "")].into_iter().chain(steady) {
        print(format_args!(
            "{}{state} records sent, {:.6} records/sec ({:.2} MB/sec), {}",
            summary.records,
            summary.records_per_second,
            summary.records_per_second * mean_bytes() / MEBIBYTE,
            latencies(&summary),
        ))?;
    }
    Ok(())
}

/// `None` for random letters.
fn payloads(arguments: &ProducerPerf) -> anyhow::Result<Option<Arc<Payloads>>> {
    let Some(file) = &arguments.payload_file else {
        return Ok(arguments.payload_monotonic.then(|| Arc::new(Payloads::counting())));
    };
    let text = ottla_common::text::read_text(file);
    let text = text.with_context(|| format!("cannot read {}", file.display()))?;
    let delimiter = Regex::new(arguments.payload_delimiter.as_deref().unwrap_or("\r\n|\n|\r"));
    let delimiter = delimiter.map_err(|error| misuse(format!("--payload-delimiter: {error}")))?;
    let mut values: Vec<String> = delimiter.split(&text).map(str::to_owned).collect();
    while values.pop_if(|last| last.is_empty()).is_some() {}
    anyhow::ensure!(!values.is_empty(), "{} has no values", file.display());
    print(format_args!("Reading payloads from: {}", std::path::absolute(file)?.display()))?;
    print(format_args!("Number of records read: {}", values.len()))?;
    Ok(Some(Arc::new(Payloads::among(values, arguments.random_seed.cast_unsigned()))))
}

/// How long transactions are; `None` without transactions.
fn commit_interval(arguments: &ProducerPerf, properties: &Properties) -> Option<Duration> {
    let default_ms = properties.get("transactional.id").map(|_| TRANSACTION_MS);
    arguments.transaction_duration_ms.or(default_ms).map(Duration::from_millis)
}

/// Prints what was sent in each interval, until a line cannot be printed.
async fn print_progress(
    arguments: &ProducerPerf,
    counters: &Counters,
    mean_bytes: &dyn Fn() -> f64,
) -> anyhow::Error {
    let interval = Duration::from_millis(arguments.reporting_interval);
    // The first tick is immediate; skip it.
    let mut ticks = tokio::time::interval(interval);
    ticks.tick().await;
    loop {
        ticks.tick().await;
        let window = counters.take_window();
        let rate = window.records as f64 / interval.as_secs_f64();
        let megabytes = rate * mean_bytes() / MEBIBYTE;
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
