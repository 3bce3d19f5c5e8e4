//! `ottla bench connect`: measures how fast brokers take new clients. Each connection does what a
//! client that has just started does, and is then closed: a full TLS handshake and a SASL login if
//! they are configured, and an ApiVersions request.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::Args;
use ottla_common::kafka_client::{ClientOptions, Connection};
use ottla_common::latencies::Latencies;
use ottla_common::quantities::count_text;
use serde_json::json;
use tokio::task::JoinSet;

use super::leader_connections::{self, Budget};
use super::{ExtentArguments, duration, positive};
use crate::context::Context;
use crate::output::misuse;

/// Without `--count` and `--duration`. A closed connection keeps its local port for a minute, and
/// Linux has some 28,000 of them.
const DEFAULT_COUNT: u64 = 10_000;

/// Flags of `ottla bench connect`.
#[derive(Args, Clone, Debug)]
pub struct ConnectArguments {
    /// Stop after this many connections; 10,000 unless --duration is given.
    #[arg(short = 'n', long)]
    count: Option<u64>,
    /// Stop after this time: `30s`, `5min`.
    #[arg(short, long, value_parser = duration)]
    duration: Option<Duration>,
    /// How many connections are being made at any time, over all brokers.
    #[arg(long, default_value_t = 8)]
    concurrency: usize,
}

/// Runs the benchmark. It fails with the first connection that fails.
pub(crate) async fn run(context: &Context, arguments: &ConnectArguments) -> anyhow::Result<()> {
    let concurrency = positive("--concurrency", arguments.concurrency)?;
    let ConnectArguments { count, duration, .. } = *arguments;
    if count == Some(0) {
        return Err(misuse("--count must be at least 1"));
    }
    let cluster = context.cluster().await?;
    let addresses: Arc<[String]> =
        cluster.metadata().brokers.values().map(|broker| broker.address()).collect();
    if addresses.is_empty() {
        bail!("the cluster has no broker to connect to");
    }
    let mut options = leader_connections::options(&cluster);
    options.security.tls = options.security.tls.map(|tls| tls.without_resumption());
    let records = count.or(duration.is_none().then_some(DEFAULT_COUNT));
    let budget = Budget::new(&ExtentArguments { records, duration });
    let started = Instant::now();
    let mut running = JoinSet::new();
    for first in 0..concurrency {
        running.spawn(connect(Arc::clone(&addresses), first, options.clone(), Arc::clone(&budget)));
    }
    let mut latency = Latencies::default();
    while let Some(ended) = running.join_next().await {
        latency.merge(&ended.context("a client ended")??);
    }
    let (connections, seconds) = (latency.count(), started.elapsed().as_secs_f64());
    let (rate, latency) = (connections as f64 / seconds, latency.percentiles());
    if context.output.json {
        return context.output.value(&json!({
            "benchmark": "connect",
            "seconds": seconds,
            "connections": connections,
            "connections_per_second": rate,
            "connected_after": latency,
            "settings": {"concurrency": concurrency, "brokers": addresses.len()},
        }));
    }
    let (connections, rate) = (count_text(connections), count_text(rate as u64));
    let summary = format_args!("{connections} connections in {seconds:.2} s: {rate} connections/s");
    context.output.line(summary)?;
    context.output.line(format_args!("{:<20} {latency}", "connected after"))
}

/// Connects to the brokers in turn, beginning with number `first`, until the budget is used up.
async fn connect(
    addresses: Arc<[String]>,
    first: usize,
    options: ClientOptions,
    budget: Arc<Budget>,
) -> anyhow::Result<Latencies> {
    let mut latency = Latencies::default();
    for address in addresses.iter().cycle().skip(first).take_while(|_| budget.take(1) == 1) {
        let began = Instant::now();
        let _connection = Connection::connect(address, &options).await?;
        latency.add(began.elapsed(), 1);
    }
    Ok(latency)
}
