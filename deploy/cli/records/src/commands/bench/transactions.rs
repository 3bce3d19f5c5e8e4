//! `ottla bench produce --transactions`: producers that write in transactions, and the latency of
//! their commits.
//!
//! This mode uses the client library's [`Producer`], while plain `produce` sends prepared requests:
//! a transaction takes requests to several brokers, and applications wait for all of them.

use std::collections::VecDeque;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Args;
use futures_util::FutureExt;
use ottla_client::cluster::Cluster;
use ottla_client::producer::{Delivered, Delivery, Producer, ProducerOptions, ProducerRecord};
use ottla_client::units::duration_ms;
use ottla_common::kafka_client::ClientError;
use ottla_common::latencies::Latencies;
use ottla_operations::topics;
use serde_json::json;
use tokio::task::JoinSet;

use super::leader_connections::Budget;
use super::report::{Counters, ProgressDisplay, Summary};
use super::send_timer::SendTimer;
use super::{BenchProduceArguments, SendArguments, positive};
use crate::output::misuse;

/// The least size of the random text that values are cut from, in bytes.
const TEXT_SIZE_MIN: usize = 4 << 20;

/// The flags of `ottla bench produce` for transactions.
#[derive(Args, Clone, Debug)]
pub(crate) struct CommitArguments {
    /// Write in transactions, and commit after so many records (1000) or so much time (100ms).
    #[arg(long, value_name = "INTERVAL")]
    pub transactions: Option<CommitInterval>,
    /// The transactional ID; with several connections, the beginning of each one's
    /// [default: a random one]
    #[arg(long, value_name = "ID", requires = "transactions")]
    pub transactional_id: Option<String>,
    /// The cluster aborts a transaction that is open for longer [default: 60000]
    #[arg(
        long,
        value_name = "DURATION",
        requires = "transactions",
        value_parser = crate::flag_values::timeout_ms
    )]
    pub transaction_timeout_ms: Option<i32>,
}

/// When a transaction is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitInterval {
    Records(u64),
    Time(Duration),
}

impl FromStr for CommitInterval {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let interval = match text.parse() {
            Ok(records) => Self::Records(records),
            Err(_) => Self::Time(Duration::from_millis(duration_ms(text).unwrap_or(0))),
        };
        match interval {
            Self::Records(0) | Self::Time(Duration::ZERO) => {
                Err("expected a number of records, or a time such as 100ms".to_owned())
            }
            interval => Ok(interval),
        }
    }
}

impl CommitInterval {
    fn is_over(self, records: u64, began: Instant) -> bool {
        match self {
            Self::Records(limit) => records >= limit,
            Self::Time(limit) => began.elapsed() >= limit,
        }
    }

    fn text(self) -> String {
        match self {
            Self::Records(records) => format!("{records} records"),
            Self::Time(time) => format!("{} ms", time.as_millis()),
        }
    }
}

/// Runs the benchmark; `counters` can be watched while it runs.
pub(crate) async fn run(
    cluster: &Cluster,
    arguments: &BenchProduceArguments,
    interval: CommitInterval,
    counters: Arc<Counters>,
) -> anyhow::Result<Summary> {
    let BenchProduceArguments { topic: wanted, send, connections, commit, .. } = arguments;
    if send.acks != -1 {
        return Err(misuse("transactions need acks=all"));
    }
    let connections = positive("--connections", *connections)?;
    let topic = topics::ensure(cluster, &wanted.new_topic()?).await?;
    let text = random_text(send);
    let random_id = || format!("ottla-bench-{:08x}", fastrand::u32(..));
    let id = commit.transactional_id.clone().unwrap_or_else(random_id);
    let mut writers = Vec::new();
    for number in 0..connections {
        let name = if connections == 1 { id.clone() } else { format!("{id}-{number}") };
        let mut options = producer_options(send, name);
        options.transaction_timeout_ms =
            commit.transaction_timeout_ms.unwrap_or(options.transaction_timeout_ms);
        let producer = Producer::new(cluster.connect_again().await?, options)?;
        // Its requests are no part of what is measured.
        producer.init_transactions().await?;
        writers.push(TransactionWriter {
            producer,
            topic: Arc::clone(&topic.name),
            text: Arc::clone(&text),
            position: number * send.record_size,
            record_size: send.record_size,
            interval,
            pause: (send.rate > 0)
                .then(|| Duration::from_secs_f64(connections as f64 / send.rate as f64)),
            counters: Arc::clone(&counters),
            waiting: VecDeque::new(),
            latencies: Timings::default(),
        });
    }
    let extent = arguments.extent_or_default();
    let progress = ProgressDisplay::start(Arc::clone(&counters), extent.records);
    let budget = Budget::new(&extent);
    let started = Instant::now();
    let mut running = JoinSet::new();
    for writer in writers {
        running.spawn(writer.run(Arc::clone(&budget)));
    }
    let mut latencies = Timings::default();
    while let Some(ended) = running.join_next().await {
        latencies.merge(&ended.context("a producer ended")??);
    }
    let elapsed = started.elapsed();
    drop(progress);
    let settings = json!({
        "topic": wanted.topic,
        "record_size": send.record_size,
        "batch_size": send.batch_size,
        "linger_ms": send.linger_ms,
        "compression": send.compression.name(),
        "rate": send.rate,
        "connections": connections,
        "commit_interval": interval.text(),
        "transactions": latencies.committed.count(),
    });
    Ok(Summary::new("produce", elapsed, &counters, settings)
        .with_latency("acknowledged_after", latencies.acknowledged.percentiles())
        .with_latency("committed_after", latencies.committed.percentiles()))
}

fn producer_options(send: &SendArguments, transactional_id: String) -> ProducerOptions {
    let defaults = ProducerOptions::default();
    let largest = send.batch_size.max(send.record_size + 1024);
    ProducerOptions {
        transactional_id: Some(transactional_id),
        compression: send.compression,
        linger_ms: send.linger_ms,
        batch_bytes: send.batch_size,
        request_bytes_max: defaults.request_bytes_max.max(largest),
        buffer_bytes: defaults.buffer_bytes.max(largest * 2),
        in_flight_max: send.in_flight,
        ..defaults
    }
}

/// Random capital letters, like the values of `produce`. Longer than a batch, so that compression
/// does not find a value twice.
fn random_text(send: &SendArguments) -> Arc<[u8]> {
    let mut random = fastrand::Rng::with_seed(send.seed);
    let size = TEXT_SIZE_MIN.max(send.batch_size * 2) + send.record_size;
    std::iter::repeat_with(|| random.u8(b'A'..=b'Z')).take(size).collect()
}

#[derive(Default)]
struct Timings {
    /// From the time at which a record was due until its acknowledgement.
    acknowledged: Latencies,
    /// From the request to commit, when all records are acknowledged, until its answer.
    committed: Latencies,
}

impl Timings {
    fn merge(&mut self, other: &Self) {
        self.acknowledged.merge(&other.acknowledged);
        self.committed.merge(&other.committed);
    }
}

/// A record without its acknowledgement.
struct Unacknowledged {
    delivery: Delivery,
    /// The time at which it should have been sent.
    due: Instant,
}

/// Writes one transaction after the other.
struct TransactionWriter {
    producer: Producer,
    topic: Arc<str>,
    /// The next value begins at `position`.
    text: Arc<[u8]>,
    position: usize,
    record_size: usize,
    interval: CommitInterval,
    /// The time between two records, if there is a rate.
    pause: Option<Duration>,
    counters: Arc<Counters>,
    waiting: VecDeque<Unacknowledged>,
    latencies: Timings,
}

impl TransactionWriter {
    async fn run(mut self, budget: Arc<Budget>) -> anyhow::Result<Timings> {
        let (mut due, mut timer) = (Instant::now(), SendTimer::default());
        while !budget.is_over() {
            self.producer.begin_transaction().await?;
            let began = Instant::now();
            let mut records = 0;
            while !self.interval.is_over(records, began) && budget.take(1) == 1 {
                let mut start = Instant::now();
                if let Some(pause) = self.pause {
                    due += pause;
                    self.wait_until(due).await?;
                    start = timer.start_of(due, start, Instant::now());
                }
                self.send(start).await?;
                records += 1;
            }
            self.flush().await?;
            let requested = Instant::now();
            self.producer.commit_transaction().await?;
            if records > 0 {
                self.latencies.committed.add(requested.elapsed(), 1);
            }
        }
        Ok(self.latencies)
    }

    async fn send(&mut self, due: Instant) -> anyhow::Result<()> {
        let start = self.position % (self.text.len() - self.record_size);
        self.position = start + self.record_size;
        let value = Some(&self.text[start..self.position]);
        let record = ProducerRecord { topic: &self.topic, value, ..ProducerRecord::default() };
        let delivery = self.producer.send(record).await?;
        self.waiting.push_back(Unacknowledged { delivery, due });
        // Counts what is acknowledged by now: a latency ends when it is counted.
        while let Some(delivered) =
            self.waiting.front_mut().and_then(|oldest| (&mut oldest.delivery).now_or_never())
        {
            self.acknowledged(delivered)?;
        }
        Ok(())
    }

    /// Receives acknowledgements until this time.
    async fn wait_until(&mut self, time: Instant) -> anyhow::Result<()> {
        while Instant::now() < time {
            tokio::select! {
                delivered = oldest(&mut self.waiting) => self.acknowledged(delivered)?,
                () = tokio::time::sleep_until(time.into()) => {}
            }
        }
        Ok(())
    }

    /// Sends what lingers, and receives all acknowledgements.
    async fn flush(&mut self) -> anyhow::Result<()> {
        let producer = self.producer.clone();
        let receive_all = async {
            while !self.waiting.is_empty() {
                let delivered = oldest(&mut self.waiting).await;
                self.acknowledged(delivered)?;
            }
            anyhow::Ok(())
        };
        let ((), received) = tokio::join!(producer.flush(), receive_all);
        received
    }

    /// Counts the oldest record as acknowledged, unless it failed.
    fn acknowledged(&mut self, delivered: Result<Delivered, ClientError>) -> anyhow::Result<()> {
        delivered?;
        if let Some(oldest) = self.waiting.pop_front() {
            let elapsed = oldest.due.elapsed();
            self.counters.add(1, self.record_size as u64);
            self.counters.add_latency(1, elapsed);
            self.latencies.acknowledged.add(elapsed, 1);
        }
        Ok(())
    }
}

/// The result of the oldest record; waits forever if there is none.
async fn oldest(waiting: &mut VecDeque<Unacknowledged>) -> Result<Delivered, ClientError> {
    match waiting.front_mut() {
        Some(oldest) => (&mut oldest.delivery).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_is_a_number_of_records_or_a_time() {
        let parse = |text: &str| text.parse::<CommitInterval>();
        assert_eq!(parse("1000"), Ok(CommitInterval::Records(1000)));
        assert_eq!(parse("2s"), Ok(CommitInterval::Time(Duration::from_secs(2))));
        for wrong in ["0", "0ms", "soon", "-1", ""] {
            assert!(parse(wrong).is_err(), "{wrong:?}");
        }
        let now = Instant::now();
        assert!(CommitInterval::Records(2).is_over(2, now));
        assert!(!CommitInterval::Records(2).is_over(1, now));
        assert!(!CommitInterval::Time(Duration::from_secs(3600)).is_over(9, now));
    }
}
