//! `ottla top`: one live screen with the cluster's throughput, partitions in trouble, the busiest
//! topics and clients, and the groups that lag most.

use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use ottla_cli_records::flag_values::interval_ms;
use ottla_cli_records::waiting::{announced, outlasting};
use ottla_common::quantities::{count_text, size_text};
use ottla_operations::lag::{self, GroupLag};
use ottla_operations::rates::{Rate, Rates, TrafficReading};
use ottla_operations::status::{Health, health_of};
use ottla_operations::topics;
use serde::Serialize;
use serde_json::Value;

use crate::context::Context;
use crate::keyboard::until_quit;
use crate::output::{Color, Output, paint};

/// A person at a terminal does not wait for a whole interval.
const FIRST_SCREEN_AFTER: Duration = Duration::from_millis(500);

/// Flags of `ottla top`.
#[derive(Args, Debug)]
pub(crate) struct ClusterTopArguments {
    /// The interval, such as 500 or 5s.
    #[arg(long, alias = "interval", default_value = "2s", value_parser = interval_ms)]
    interval_ms: u64,
    /// Stop after this many intervals [default: 1 with --json, else until q is typed]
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

pub(crate) async fn run(context: &Context, arguments: &ClusterTopArguments) -> anyhow::Result<()> {
    until_quit(show(context, arguments)).await
}

async fn show(context: &Context, arguments: &ClusterTopArguments) -> anyhow::Result<()> {
    let (admin, output) = (context.admin().await?, context.output);
    let clears = !output.json && std::io::stdout().is_terminal();
    let rounds = arguments.rounds.unwrap_or(if output.json { 1 } else { u64::MAX });
    let mut earlier = TrafficReading::read(&admin).await?;
    anyhow::ensure!(
        earlier.has_report(),
        "no broker reports its traffic: that needs Ottla's brokers, and the Describe permission on \
         the cluster"
    );
    for round in 0..rounds {
        let interval = Duration::from_millis(arguments.interval_ms);
        if round > 0 {
            tokio::time::sleep(interval).await;
        } else if clears {
            tokio::time::sleep(interval.min(FIRST_SCREEN_AFTER)).await;
        } else {
            announced(|| "the first sample".to_owned(), tokio::time::sleep(interval)).await;
        }
        let read = async || {
            Ok((TrafficReading::read(&admin).await?, topics::describe(&admin, &[]).await?))
        };
        let (counters, topics) =
            if rounds == u64::MAX { outlasting(read).await? } else { read().await? };
        let rates = counters.rates_since(&earlier, arguments.limit);
        earlier = counters;
        let Health { partitions, offline, under_replicated, .. } = health_of(&admin, topics).await;
        let time_limit = Duration::from_millis(arguments.interval_ms.max(1_000));
        let groups = lag::largest(&admin, arguments.limit, time_limit).await;
        let sample = Sample { rates, partitions, offline, under_replicated, groups };
        if output.json {
            output.value(&sample)?;
        } else {
            // Moves the cursor to the top left and clears the screen.
            let start = if clears { "\x1b[H\x1b[J" } else { "" };
            print(output, start, &sample, arguments.limit)?;
            if clears {
                output.line(paint(Color::Dim, "\nq quits"))?;
            }
        }
    }
    Ok(())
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
        output.line(format_args!("{}: {}{more}", paint(Color::Red, what), shown.join(" ")))?;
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
