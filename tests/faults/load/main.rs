//! The load generator of `brokers.py`: writes to a topic during faults, remembers every
//! acknowledged record, and in the end reads and checks the whole topic.
//!
//! It reads commands from its standard input, one per line, and answers each with a line of JSON:
//!
//! - `mark`: the number of acknowledged records, and the longest time since the last `mark` in
//!   which a partition acknowledged nothing, even if that has not ended; the same for the first
//!   reader;
//! - `pulse`: the number of partitions that acknowledged records since the last `pulse`, and the
//!   others with their writers' last errors;
//! - `stop`: stops writing and waits for the outcome of every record;
//! - `check`: reads the topic from beginning to end and reports what is wrong.
//!
//! All the time one reader follows the writers, one starts over again and again, and one asks for
//! the end offsets.

mod gaps;
mod read;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::Parser;
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_common::config::{ConfigError, Settings};
use ottla_common::kafka_client::ClientSecurity;
use ottla_common::logging;
use ottla_tests::history::readings::Readings;
use ottla_tests::history::records::{StoredRecord, judge};
use parking_lot::Mutex;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use gaps::Gaps;

/// How long the cluster may take to answer after the faults.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Write to a topic during faults and check its records afterwards
#[derive(Parser)]
struct Arguments {
    /// Bootstrap servers: HOST:PORT,HOST:PORT…
    #[arg(long, value_delimiter = ',', required = true)]
    bootstrap_server: Vec<String>,
    /// Topic to write to
    #[arg(long)]
    topic: String,
    /// Number of its partitions
    #[arg(long)]
    partitions: i32,
    /// Pause after each record of a partition, in microseconds
    #[arg(long, default_value_t = 2_000)]
    pause_us: u64,
    /// Client properties with the settings for TLS and SASL
    #[arg(long, value_name = "FILE", value_parser = read_security)]
    command_config: Option<ClientSecurity>,
}

fn read_security(path: &str) -> Result<ClientSecurity, ConfigError> {
    let mut settings = Settings::new();
    settings.add_file(path.as_ref())?;
    ClientSecurity::from_properties(&settings)
}

/// What became of the records of all writers.
struct Outcomes {
    acknowledged: Vec<StoredRecord>,
    /// The number of records whose delivery failed: they may be in the log or not.
    unknown: u64,
    gaps: Gaps,
    /// The partitions that acknowledged a record since the last `pulse`.
    alive: BTreeSet<i32>,
    /// For each partition the last error that failed a record.
    problems: BTreeMap<i32, String>,
}

impl Outcomes {
    fn new() -> Self {
        Self {
            acknowledged: Vec::new(),
            unknown: 0,
            gaps: Gaps::new("acknowledged records"),
            alive: BTreeSet::new(),
            problems: BTreeMap::new(),
        }
    }

    fn acknowledge(&mut self, placed: StoredRecord) {
        self.gaps.note(placed.partition);
        self.alive.insert(placed.partition);
        self.acknowledged.push(placed);
    }

    /// Returns which partitions acknowledged nothing since the last call, with their last errors.
    fn take_pulse(&mut self, partitions: i32) -> serde_json::Value {
        let alive = std::mem::take(&mut self.alive);
        let silent = (0..partitions).filter(|number| !alive.contains(number));
        let silent: BTreeMap<_, _> =
            silent.map(|number| (number, self.problems.get(&number))).collect();
        json!({"partitions": alive.len(), "silent": silent})
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments = Arc::new(Arguments::parse());
    logging::start(logging::LogFormat::Text, "warn,ottla_protocol=debug")?;
    let (outcomes, stopping) = (Arc::new(Mutex::new(Outcomes::new())), Arc::default());
    let mut writers = Vec::new();
    for partition in 0..arguments.partitions {
        let (arguments, outcomes) = (Arc::clone(&arguments), Arc::clone(&outcomes));
        writers.push(tokio::spawn(write::write(
            arguments,
            partition,
            outcomes,
            Arc::clone(&stopping),
        )));
    }
    let readings = Arc::new(Mutex::new(Readings::default()));
    let reading_gaps = Arc::new(Mutex::new(Gaps::new("records read")));
    let readers = read::start(&arguments, &readings, &reading_gaps);
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let answer = match line.trim() {
            "mark" => {
                let mut outcomes = outcomes.lock();
                json!({
                    "acknowledged": outcomes.acknowledged.len(),
                    "longest_gap_ms": outcomes.gaps.take_longest_ms(),
                    "longest_reading_gap_ms": reading_gaps.lock().take_longest_ms(),
                })
            }
            "pulse" => outcomes.lock().take_pulse(arguments.partitions),
            "stop" => {
                stopping.store(true, Ordering::SeqCst);
                for writer in writers.drain(..) {
                    writer.await??;
                }
                let outcomes = outcomes.lock();
                json!({
                    "acknowledged": outcomes.acknowledged.len(), "unknown": outcomes.unknown,
                })
            }
            "check" => {
                readers.iter().for_each(tokio::task::JoinHandle::abort);
                let read = read::everything(&arguments).await?;
                let verdict = judge(&outcomes.lock().acknowledged, &read);
                let readings = readings.lock();
                let anomalies = readings.judge(&read);
                let first = [
                    verdict.missing.first(),
                    verdict.changed.first(),
                    verdict.duplicated.first(),
                    verdict.out_of_order.first(),
                    verdict.after_gaps.first(),
                ];
                json!({
                    "read": read.len(),
                    "read_meanwhile": readings.count(),
                    "anomalies": anomalies.len(),
                    "first_anomaly": format!("{:?}", anomalies.first()),
                    "missing": verdict.missing.len(),
                    "changed": verdict.changed.len(),
                    "duplicated": verdict.duplicated.len(),
                    "out_of_order": verdict.out_of_order.len(),
                    "after_gaps": verdict.after_gaps.len(),
                    "is_good": verdict.is_good() && anomalies.is_empty(),
                    "first": format!("{first:?}"),
                })
            }
            other => anyhow::bail!("unknown command: {other} (use mark, pulse, stop or check)"),
        };
        writeln!(std::io::stdout(), "{answer}")?;
    }
    Ok(())
}

async fn connect(arguments: &Arguments) -> anyhow::Result<Cluster> {
    let servers: Vec<&str> = arguments.bootstrap_server.iter().map(String::as_str).collect();
    let mut options = ClusterOptions::default();
    options.client.security = arguments.command_config.clone().unwrap_or_default();
    Ok(Cluster::connect(&servers, options).await?)
}
