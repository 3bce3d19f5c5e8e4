//! `ottla bench`: measures throughput and latency.
//!
//! The generator must not be the bottleneck: batches are built before the start (`load.rs`) and
//! requests are pipelined on several connections. With a rate, the latency of a request counts from
//! the time at which it *should* have been sent, so that stalls of the cluster are included
//! (`send_timer.rs`).

mod connect;
mod consume;
mod groups;
mod latency;
mod leader_connections;
mod load;
mod payloads;
mod plan;
mod produce;
mod report;
mod send_timer;
mod transactions;

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use ottla_client::admin::NewTopic;
use ottla_client::units::{duration_ms, size_bytes};
use ottla_common::process::optimization::is_unoptimized;
use ottla_protocol::compression::Compression;

use crate::context::Context;
use crate::key_values::config_pairs;
use crate::output::{misuse, warn_of};
use crate::waiting::announced;

pub(crate) use payloads::Payloads;
pub(crate) use plan::{ConsumePlan, ProducePlan};
pub(crate) use report::{Counters, Summary};
use transactions::CommitArguments;

#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Measure producing, as fast as possible or at a rate.
    Produce(BenchProduceArguments),
    /// Measure consuming the records of a topic.
    Consume(BenchConsumeArguments),
    /// Measure the end-to-end latency from producer to consumer.
    Latency(LatencyArguments),
    /// Measure consumer groups: joining, rebalancing, heartbeats, commits.
    Groups(groups::GroupsArguments),
    /// Measure new connections, with their TLS handshakes and authentication.
    Connect(connect::ConnectArguments),
}

#[derive(Args, Clone, Debug)]
pub(crate) struct TopicArguments {
    /// The topic; created if it does not exist.
    #[arg(default_value = "ottla-bench")]
    pub topic: String,
    /// The number of partitions, if the topic is created.
    #[arg(short, long, default_value_t = 6)]
    pub partitions: i32,
    /// The replication factor, if the topic is created; -1 is the cluster's default.
    #[arg(short, long, default_value_t = -1, allow_hyphen_values = true)]
    pub replication_factor: i16,
    /// A config of the topic, if it is created; can be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    pub config: Vec<String>,
}

impl TopicArguments {
    fn new_topic(&self) -> anyhow::Result<NewTopic> {
        Ok(NewTopic {
            configs: config_pairs("--config", &self.config)?.into_iter().collect(),
            ..NewTopic::new(&self.topic, self.partitions, self.replication_factor)
        })
    }
}

/// When a benchmark ends.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct ExtentArguments {
    /// Stop after this many records.
    #[arg(short = 'n', long)]
    pub records: Option<u64>,
    /// Stop after this time: `30s`, `5min`.
    #[arg(short, long, value_parser = duration)]
    pub duration: Option<Duration>,
}

impl ExtentArguments {
    fn deadline(&self) -> Option<Instant> {
        self.duration.map(|duration| Instant::now() + duration)
    }
}

#[derive(Args, Clone, Debug)]
pub(crate) struct SendArguments {
    /// The size of a record's value.
    #[arg(short = 's', long, default_value = "1000", value_parser = size)]
    pub record_size: usize,
    /// The acknowledgements to wait for: 0, 1 or all.
    #[arg(short, long, default_value = "all", value_parser = acks)]
    pub acks: i16,
    /// The size of a batch, before compression.
    #[arg(long, default_value = "16KiB", value_parser = size)]
    pub batch_size: usize,
    /// How long a batch waits for more records, if there is a rate.
    #[arg(long, default_value_t = 5, value_parser = duration_ms)]
    pub linger_ms: u64,
    /// The codec: none, gzip, snappy, lz4 or zstd.
    #[arg(short = 'z', long, default_value = "none")]
    pub compression: Compression,
    /// Use an idempotent producer.
    #[arg(short, long)]
    pub idempotent: bool,
    /// Records per second over all connections; 0 is as fast as possible.
    #[arg(long, default_value_t = 0)]
    pub rate: u64,
    /// The number of unanswered requests on each connection.
    #[arg(long, default_value_t = 5)]
    pub in_flight: usize,
    /// The seed of the random values.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    #[arg(skip)]
    pub payloads: Option<std::sync::Arc<Payloads>>,
}

/// Flags of `ottla bench produce`.
#[derive(Args, Clone, Debug)]
pub struct BenchProduceArguments {
    #[command(flatten)]
    topic: TopicArguments,
    #[command(flatten)]
    extent: ExtentArguments,
    #[command(flatten)]
    send: SendArguments,
    /// The number of connections to each leader.
    #[arg(long, default_value_t = 1)]
    connections: usize,
    /// Also show the slowest acknowledgement of each second.
    #[arg(long, conflicts_with = "transactions")]
    timeline: bool,
    #[command(flatten)]
    commit: CommitArguments,
}

impl BenchProduceArguments {
    const DEFAULT_DURATION: Duration = Duration::from_secs(10);

    /// When the benchmark ends. Without `--records` and `--duration` it would never end, so the
    /// default duration applies.
    fn extent_or_default(&self) -> ExtentArguments {
        let ExtentArguments { records, duration } = self.extent;
        let default = records.is_none().then_some(Self::DEFAULT_DURATION);
        ExtentArguments { records, duration: duration.or(default) }
    }
}

/// Flags of `ottla bench consume`.
#[derive(Args, Clone, Debug)]
pub struct BenchConsumeArguments {
    /// The topic.
    #[arg(default_value = "ottla-bench")]
    topic: String,
    #[command(flatten)]
    extent: ExtentArguments,
    /// The number of connections to each leader.
    #[arg(long, default_value_t = 1)]
    connections: usize,
    /// The number of unanswered fetches on each connection, each for other partitions. Consumers
    /// have one; with more, the broker does not wait while records are checked. A fetch that waits
    /// for new records delays those behind it.
    #[arg(long, default_value_t = 1)]
    in_flight: usize,
    /// The largest fetch response.
    #[arg(long, default_value = "50MiB", value_parser = size)]
    fetch_size: usize,
    /// The largest part of a partition in a fetch response.
    #[arg(long, default_value = "1MiB", value_parser = size)]
    partition_fetch_size: usize,
    /// Wait for new records at the end.
    #[arg(short, long)]
    follow: bool,
    /// Count batches without checking them or decoding their records.
    #[arg(long)]
    no_check: bool,
}

/// Flags of `ottla bench latency`.
#[derive(Args, Clone, Debug)]
pub struct LatencyArguments {
    #[command(flatten)]
    topic: TopicArguments,
    #[command(flatten)]
    extent: ExtentArguments,
    /// The size of a record's value.
    #[arg(short = 's', long, default_value = "1000", value_parser = size)]
    record_size: usize,
    /// The acknowledgements to wait for: 1 or all.
    #[arg(short, long, default_value = "all", value_parser = acks)]
    acks: i16,
    /// Records per second, each in a request of its own.
    #[arg(long, default_value_t = 1000)]
    rate: u64,
}

/// Runs `ottla bench`.
pub(crate) async fn run(context: &Context, command: BenchCommand) -> anyhow::Result<()> {
    if let BenchCommand::Produce(BenchProduceArguments { topic, .. })
    | BenchCommand::Latency(LatencyArguments { topic, .. }) = &command
        && !topic.config.is_empty()
    {
        let exists = context.cluster().await?.topic(&topic.topic).await.is_ok();
        warn_of("--config", exists, "the topic exists; \"ottla configs set\" changes it");
    }
    warn_if_unoptimized();
    announced(measurement, measure(context, command)).await
}

/// For a command that measures speed.
pub(crate) fn warn_if_unoptimized() {
    if is_unoptimized() {
        eprintln!("Warning: this build is not optimized; to measure, build Ottla with --release");
    }
}

/// What a benchmark waits for.
pub(crate) fn measurement() -> String {
    "the end of the measurement".to_owned()
}

async fn measure(context: &Context, command: BenchCommand) -> anyhow::Result<()> {
    match command {
        BenchCommand::Produce(arguments) => {
            let sent =
                produce::run(&context.cluster().await?, &arguments, Default::default()).await?;
            sent.print(context.output)
        }
        BenchCommand::Consume(arguments) => {
            let cluster = context.cluster().await?;
            let received =
                consume::run(&cluster, &arguments, consume::IDLE_TIMEOUT, Default::default())
                    .await?;
            received.print(context.output)
        }
        BenchCommand::Latency(arguments) => latency::run(context, &arguments).await,
        BenchCommand::Groups(arguments) => groups::run(context, &arguments).await,
        BenchCommand::Connect(arguments) => connect::run(context, &arguments).await,
    }
}

pub(crate) fn size(text: &str) -> Result<usize, String> {
    let bytes = size_bytes(text)?;
    usize::try_from(bytes).ok().filter(|size| *size <= 1 << 30).ok_or("at most 1GiB".to_owned())
}

fn duration(text: &str) -> Result<Duration, String> {
    duration_ms(text).map(Duration::from_millis)
}

fn acks(text: &str) -> Result<i16, String> {
    match text {
        "0" => Ok(0),
        "1" => Ok(1),
        "all" | "-1" => Ok(-1),
        _ => Err("expected 0, 1 or all".to_owned()),
    }
}

fn positive(name: &str, value: usize) -> anyhow::Result<usize> {
    if value == 0 { Err(misuse(format!("{name} must be at least 1"))) } else { Ok(value) }
}
