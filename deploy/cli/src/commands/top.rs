//! `ottla top`: one live screen with the cluster's throughput, partitions in trouble, the busiest
//! topics and clients, and the groups that lag most.

mod rates;

use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use ottla_client::admin::Admin;
use serde::Serialize;
use serde_json::Value;

use self::rates::{Rate, Rates, TrafficReading};
use super::cluster::status::{Health, survey};
use super::{groups, topics};
use crate::context::Context;
use crate::output::{Output, count_text, size_text};

/// Flags of `ottla top`.
#[derive(Args, Debug)]
pub struct ClusterTopArguments {
    /// The interval in milliseconds.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(100..))]
    interval_ms: u64,
    /// Stop after this many intervals [default: 1 with --json, else no limit]
    #[arg(short = 'n', long, value_name = "COUNT")]
    rounds: Option<u64>,
    /// How many topics, clients, groups and partitions to show.
    #[arg(long, default_value_t = 5, value_name = "COUNT")]
    limit: usize,
}

#[derive(Serialize)]
struct Sample {
    #[serde(flatten)]
    rates: Rates,
    partitions: usize,
    offline: Vec<String>,
    under_replicated: Vec<String>,
    groups: Vec<GroupLag>,
}

#[derive(Serialize)]
struct GroupLag {
    group: String,
    lag: u64,
}

pub async fn run(context: &Context, arguments: &ClusterTopArguments) -> anyhow::Result<()> {
    let (admin, output) = (context.admin().await?, context.output);
    let clears = !output.json && std::io::stdout().is_terminal();
    let rounds = arguments.rounds.unwrap_or(if output.json { 1 } else { u64::MAX });
    let mut earlier = TrafficReading::read(&admin).await?;
    earlier.require_report()?;
    for _ in 0..rounds {
        tokio::time::sleep(Duration::from_millis(arguments.interval_ms)).await;
        let counters = TrafficReading::read(&admin).await?;
        let rates = counters.rates_since(&earlier, arguments.limit);
        earlier = counters;
        let (_, health) = survey(&topics::describe(&admin, &[]).await?);
        let Health { partitions, offline, under_replicated, .. } = health;
        let groups = lags(&admin, arguments.limit, Duration::from_millis(arguments.interval_ms));
        let sample = Sample { rates, partitions, offline, under_replicated, groups: groups.await };
        if output.json {
            output.value(&sample)?;
        } else {
            // Moves the cursor to the top left and clears the screen.
            let start = if clears { "\x1b[H\x1b[J" } else { "" };
            print(output, start, &sample, arguments.limit)?;
        }
    }
    Ok(())
}

/// The groups that lag most. Omits those that do not answer in time: the screen matters most while
/// brokers are failing.
async fn lags(admin: &Admin, limit: usize, timeout: Duration) -> Vec<GroupLag> {
    let timeout = timeout.max(Duration::from_secs(1));
    let listed = tokio::time::timeout(timeout, groups::chosen(admin, Vec::new())).await;
    let names = listed.ok().and_then(Result::ok).unwrap_or_default();
    let lag_of = async |group: String| {
        let lags = tokio::time::timeout(timeout, groups::Lags::of(admin, &group)).await;
        Some(GroupLag { lag: lags.ok()?.ok()?.total().unsigned_abs(), group })
    };
    let found = futures_util::future::join_all(names.into_iter().map(lag_of)).await;
    let mut lags: Vec<GroupLag> = found.into_iter().flatten().collect();
    lags.sort_unstable_by_key(|each| std::cmp::Reverse(each.lag));
    lags.truncate(limit);
    lags
}

/// `start` precedes the first line: the escape codes that clear the screen, or nothing.
fn print(output: Output, start: &str, sample: &Sample, limit: usize) -> anyhow::Result<()> {
    let Rates { total, brokers, silent_brokers, topics, clients } = &sample.rates;
    let [_, produced, records, consumed] = cells(total);
    output.line(format_args!("{start}In {produced}, {records} records/s; out {consumed}"))?;
    output.line(format_args!(
        "{} partitions: {} offline, {} under-replicated",
        sample.partitions,
        sample.offline.len(),
        sample.under_replicated.len()
    ))?;
    let trouble = [("offline", &sample.offline), ("under-replicated", &sample.under_replicated)];
    for (what, names) in trouble.into_iter().filter(|(_, names)| !names.is_empty()) {
        let shown: Vec<&str> = names.iter().take(limit).map(String::as_str).collect();
        let more = if names.len() > limit { " …" } else { "" };
        output.line(format_args!("{what}: {}{more}", shown.join(" ")))?;
    }
    for broker in silent_brokers {
        output.line(format_args!("No answer from broker {broker}"))?;
    }
    for (heading, rates) in [("broker", brokers), ("topic", topics), ("client", clients)] {
        output.line("")?;
        let rows = rates.iter().map(|rate| cells(rate).map(Value::from));
        output.rows([heading, "in", "records/s", "out"], rows)?;
    }
    output.line("")?;
    let row = |each: &GroupLag| [each.group.as_str().into(), count_text(each.lag).into()];
    output.rows(["group", "lag"], sample.groups.iter().map(row))
}

fn cells(rate: &Rate) -> [String; 4] {
    let per_second = |bytes: u64| format!("{}/s", size_text(bytes as f64));
    [
        rate.name.clone(),
        per_second(rate.produced_bytes_per_second),
        count_text(rate.produced_records_per_second),
        per_second(rate.consumed_bytes_per_second),
    ]
}
