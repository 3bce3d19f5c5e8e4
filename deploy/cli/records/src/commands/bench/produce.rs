//! `ottla bench produce`: measures the throughput and latency of Produce requests. Each connection
//! to a leader has a task that pipelines requests of one batch each.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use bytes::Bytes;
use ottla_client::cluster::{Cluster, TopicMetadata};
use ottla_common::kafka_client::{ClientError, Pending};
use ottla_common::latencies::Latencies;
use ottla_operations::topics;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::init_producer_id::InitProducerIdRequest;
use ottla_protocol::messages::produce::request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::produce::{ProduceRequest, ProduceResponse};
use ottla_protocol::record_batch::increment_sequence;
use ottla_protocol::wire::Records;
use serde_json::json;
use tokio::task::JoinSet;

use super::leader_connections::{self, Budget, LeaderConnection};
use super::load::{Load, LoadOptions, ProducerIdentity};
use super::report::{Counters, ProgressDisplay, Summary, Timeline};
use super::send_timer::{SendTimer, sleep_until};
use super::{BenchProduceArguments, ExtentArguments, SendArguments, positive, transactions};

/// The time that a leader may wait for its followers.
const REPLICATION_TIMEOUT_MS: i32 = 30_000;

/// Runs the benchmark; `counters` can be watched while it runs.
pub(crate) async fn run(
    cluster: &Cluster,
    arguments: &BenchProduceArguments,
    counters: Arc<Counters>,
) -> anyhow::Result<Summary> {
    let BenchProduceArguments { topic: wanted, send, connections, commit, .. } = arguments;
    if let Some(interval) = commit.transactions {
        return transactions::run(cluster, arguments, interval, counters).await;
    }
    if arguments.timeline && send.acks == 0 {
        bail!("--timeline needs acknowledgements: use --acks 1 or --acks all");
    }
    let topic = topics::ensure(cluster, &wanted.new_topic()?).await?;
    let leaders =
        leader_connections::open(cluster, &topic, positive("--connections", *connections)?, true)
            .await?;
    positive("--in-flight", send.in_flight)?;
    let load = Arc::new(Load::build(load_options(send, leaders.len()), send.payloads.clone())?);

    let extent = arguments.extent_or_default();
    let pause = (send.rate > 0).then(|| {
        Duration::from_secs_f64((load.batch_records() * leaders.len()) as f64 / send.rate as f64)
    });
    let timeline = arguments.timeline.then(|| Arc::new(Timeline::new(Instant::now())));
    let mut senders = Vec::new();
    for leader in leaders {
        let identity = if send.idempotent { Some(identify(cluster, &leader).await?) } else { None };
        senders.push(Sender {
            sequences: vec![0; leader.partitions.len()],
            leader,
            topic: Arc::clone(&topic),
            load: Arc::clone(&load),
            identity,
            acks: send.acks,
            in_flight_max: send.in_flight,
            counters: Arc::clone(&counters),
            timeline: timeline.clone(),
            pause,
            turn: 0,
        });
    }
    let settings = settings(arguments, &load, senders.len());
    let (elapsed, latency) = send_all(senders, &extent, &counters).await?;
    let mut summary = Summary::new("produce", elapsed, &counters, settings);
    summary.timeline_ms = timeline.map(|timeline| timeline.slowest_ms()).unwrap_or_default();
    let answered = send.acks != 0;
    Ok(if answered {
        summary.with_latency("acknowledged_after", latency.percentiles())
    } else {
        summary
    })
}

/// Fills batches up to --batch-size; with a rate, only with the records that are due on one
/// connection within --linger-ms.
fn load_options(send: &SendArguments, connections: usize) -> LoadOptions {
    let fitting = (send.batch_size / (send.record_size + 12)).max(1);
    let gathered =
        (send.rate as f64 / connections as f64 * send.linger_ms as f64 / 1000.0) as usize;
    LoadOptions {
        record_bytes: send.record_size,
        batch_records: if send.rate == 0 { fitting } else { fitting.min(gathered.max(1)) },
        compression: send.compression,
        seed: send.seed,
    }
}

fn settings(
    arguments: &BenchProduceArguments,
    load: &Load,
    connections: usize,
) -> serde_json::Value {
    let send = &arguments.send;
    json!({
        "topic": arguments.topic.topic,
        "record_size": send.record_size,
        "acks": send.acks,
        "batch_records": load.batch_records(),
        "compression": send.compression.name(),
        "idempotent": send.idempotent,
        "rate": send.rate,
        "connections": connections,
        "in_flight": send.in_flight,
    })
}

async fn identify(
    cluster: &Cluster,
    leader: &LeaderConnection,
) -> Result<ProducerIdentity, ClientError> {
    let request = InitProducerIdRequest {
        transactional_id: None,
        producer_id: -1,
        producer_epoch: -1,
        transaction_timeout_ms: 60_000,
        ..InitProducerIdRequest::default()
    };
    let identified = cluster.retry(|| async {
        let response = leader.connection.send(&request).await?;
        let code = ErrorCode::from_code(response.error_code);
        ClientError::check(|| "getting a producer ID".to_owned(), code, None::<&str>)?;
        Ok(ProducerIdentity { id: response.producer_id, epoch: response.producer_epoch })
    });
    identified.await
}

/// Runs the senders until the limit of --records or --duration is reached.
async fn send_all(
    senders: Vec<Sender>,
    extent: &ExtentArguments,
    counters: &Arc<Counters>,
) -> anyhow::Result<(Duration, Latencies)> {
    let progress = ProgressDisplay::start(Arc::clone(counters), extent.records);
    let budget = Budget::new(extent);
    let started = Instant::now();
    let mut running = JoinSet::new();
    for sender in senders {
        running.spawn(sender.run(Arc::clone(&budget)));
    }
    let mut latency = Latencies::default();
    while let Some(ended) = running.join_next().await {
        latency.merge(&ended.context("a sender ended")??);
    }
    let elapsed = started.elapsed();
    drop(progress);
    Ok((elapsed, latency))
}

/// Sends on one connection.
struct Sender {
    leader: LeaderConnection,
    topic: Arc<TopicMetadata>,
    load: Arc<Load>,
    identity: Option<ProducerIdentity>,
    /// The next sequence number of each of the connection's partitions.
    sequences: Vec<i32>,
    acks: i16,
    in_flight_max: usize,
    counters: Arc<Counters>,
    timeline: Option<Arc<Timeline>>,
    /// The time between two requests, if there is a rate.
    pause: Option<Duration>,
    /// The number of requests sent. Chooses the partition and the batch, round robin.
    turn: usize,
}

struct InFlight {
    pending: Pending<ProduceRequest>,
    records: usize,
    /// The time from which its latency counts.
    due: Instant,
    bytes: u64,
}

impl Sender {
    async fn run(mut self, budget: Arc<Budget>) -> anyhow::Result<Latencies> {
        let mut latency = Latencies::default();
        let mut waiting: VecDeque<InFlight> = VecDeque::with_capacity(self.in_flight_max);
        let mut next = self.next(Instant::now(), &budget);
        let (mut timer, mut ready_at) = (SendTimer::default(), Instant::now());
        while next.is_some() || !waiting.is_empty() {
            let may_send = next.is_some() && waiting.len() < self.in_flight_max;
            let (at, records) = next.unwrap_or_else(|| (Instant::now(), 0));
            tokio::select! {
                biased;
                response = first(&mut waiting), if !waiting.is_empty() => {
                    if let Some(sent) = waiting.pop_front() {
                        self.acknowledged(&response?, &sent, &mut latency)?;
                    }
                    if !may_send {
                        ready_at = Instant::now();
                    }
                }
                () = sleep_until(at), if may_send => {
                    let now = Instant::now();
                    let due_at = self.pause.map_or(now, |_| timer.start_of(at, ready_at, now));
                    waiting.extend(self.send(due_at, records).await?);
                    (next, ready_at) = (self.next(at, &budget), Instant::now());
                }
            }
        }
        Ok(latency)
    }

    /// The due time and the number of records of the next request; `None` at the end.
    fn next(&self, before: Instant, budget: &Budget) -> Option<(Instant, usize)> {
        let records = usize::try_from(budget.take(self.load.batch_records() as u64)).ok()?;
        (records > 0).then(|| (before + self.pause.unwrap_or_default(), records))
    }

    async fn send(&mut self, due: Instant, records: usize) -> anyhow::Result<Option<InFlight>> {
        let index = self.turn % self.leader.partitions.len();
        let sequence = self.sequences[index];
        let identity = self.identity.map(|identity| (identity, sequence));
        let batch = self.load.batch(self.turn, records, identity)?;
        self.turn += 1;
        self.sequences[index] = increment_sequence(sequence, i32::try_from(records)?);
        let bytes = batch.len() as u64;
        let request = produce_request(&self.topic, self.leader.partitions[index], self.acks, batch);
        if self.acks == 0 {
            let written = self.leader.connection.dispatch_unanswered(i16::MAX, &request).await?;
            written.await?;
            self.counters.add(records as u64, bytes);
            return Ok(None);
        }
        let pending = self.leader.connection.dispatch(i16::MAX, &request).await?;
        Ok(Some(InFlight { pending, records, due, bytes }))
    }

    /// Counts the records of a response. An error ends the benchmark: batches are not retried.
    fn acknowledged(
        &self,
        response: &ProduceResponse,
        sent: &InFlight,
        latency: &mut Latencies,
    ) -> anyhow::Result<()> {
        for partition in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
            let error = ErrorCode::from_code(partition.error_code);
            if error != ErrorCode::None {
                let message = partition.error_message.as_deref().unwrap_or("no message");
                bail!("{} partition {}: {error}: {message}", self.topic.name, partition.index);
            }
        }
        self.counters.add(sent.records as u64, sent.bytes);
        let elapsed = sent.due.elapsed();
        self.counters.add_latency(sent.records as u64, elapsed);
        latency.add(elapsed, sent.records as u64);
        if let Some(timeline) = &self.timeline {
            timeline.add(sent.due, elapsed);
        }
        Ok(())
    }
}

/// The response to the oldest request.
async fn first(waiting: &mut VecDeque<InFlight>) -> anyhow::Result<ProduceResponse> {
    match waiting.front_mut() {
        Some(sent) => Ok((&mut sent.pending).await?),
        None => std::future::pending().await,
    }
}

/// A request with one batch.
pub(super) fn produce_request(
    topic: &TopicMetadata,
    partition: i32,
    acks: i16,
    batch: Bytes,
) -> ProduceRequest {
    ProduceRequest {
        acks,
        timeout_ms: REPLICATION_TIMEOUT_MS,
        topic_data: vec![TopicProduceData {
            name: topic.name.as_ref().into(),
            topic_id: topic.id,
            partition_data: vec![PartitionProduceData {
                index: partition,
                records: Some(Records::Bytes(batch)),
                ..PartitionProduceData::default()
            }],
            ..TopicProduceData::default()
        }],
        ..ProduceRequest::default()
    }
}
