//! The task that sends batches. It owns all state about requests in flight, connections to brokers
//! and the producer id. Everything slow (responses, connecting, metadata, the producer id) is a
//! future in `work` that ends in an [`Event`]; after each event [`Sender::send_ready`] sends what
//! it can.

mod answers;
mod state;
mod transaction;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::BrokerId;
use ottla_protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::messages::produce::ProduceResponse;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Acks;
use super::accumulator::{Accumulator, PartitionQueue};
use super::request::{ReadyBatch, Stamp, produce_request};
use crate::cluster::{Cluster, ClusterMetadata};
use state::{Broker, Identity, Link, Partition, Refresh};
use transaction::{Joined, Joining};

/// The maximum sleep when no timer is set.
const IDLE: Duration = Duration::from_secs(3_600);

/// The results that the task waits for.
enum Event {
    Answered(BrokerId, Vec<ReadyBatch>, Result<ProduceResponse, ClientError>),
    /// A request without acknowledgement.
    Written(BrokerId, Vec<ReadyBatch>, Result<(), ClientError>),
    Connected(BrokerId, Result<Connection, ClientError>),
    Refreshed(Result<Arc<ClusterMetadata>, ClientError>),
    Identified(Result<InitProducerIdResponse, ClientError>),
    Joined(Joined),
}

/// Whether a partition can send a batch now.
enum Readiness {
    /// There is nothing to send.
    Empty,
    /// Check again at this time, or after the next event.
    NotBefore(Instant),
    /// Check again after the next event.
    Blocked,
    /// The batch can be sent to this broker.
    To(BrokerId),
}

/// A request under construction.
struct Outgoing {
    broker: BrokerId,
    connection: Connection,
    bytes: usize,
    batches: Vec<ReadyBatch>,
}

pub(super) struct Sender {
    cluster: Cluster,
    accumulator: Arc<Accumulator>,
    /// Queues that have become non-empty. Each arrives again only after this task has found it
    /// empty ([`PartitionQueue::oldest_or_unlist`]).
    listed: mpsc::UnboundedReceiver<Arc<PartitionQueue>>,
    /// By the index that their queues carry.
    partitions: Vec<Partition>,
    /// The partitions with batches to send or in flight.
    active: Vec<usize>,
    brokers: HashMap<BrokerId, Broker>,
    work: FuturesUnordered<BoxFuture<'static, Event>>,
    /// The newest producer id. Each partition adopts it when its own batches allow that.
    identity: Identity,
    /// The partitions that wait for AddPartitionsToTxn.
    joining: Joining,
    refresh: Refresh,
    next_batch_number: u64,
}

impl Sender {
    pub(crate) fn new(
        cluster: Cluster,
        accumulator: Arc<Accumulator>,
        listed: mpsc::UnboundedReceiver<Arc<PartitionQueue>>,
    ) -> Self {
        let identity = Identity::new(&accumulator.options);
        let joining = Joining::new(&cluster);
        let refresh = Refresh::new(&cluster, accumulator.options.metadata_max_age_ms);
        Self {
            cluster,
            accumulator,
            listed,
            partitions: Vec::new(),
            active: Vec::new(),
            brokers: HashMap::new(),
            work: FuturesUnordered::new(),
            identity,
            joining,
            refresh,
            next_batch_number: 0,
        }
    }

    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let accumulator = Arc::clone(&self.accumulator);
        loop {
            let now = Instant::now();
            let next = self.send_ready(now).await.unwrap_or(now + IDLE);
            tokio::select! {
                () = stop.cancelled() => break,
                Some(event) = self.work.next(), if !self.work.is_empty() => {
                    self.handle(event);
                    while let Some(Some(event)) = self.work.next().now_or_never() {
                        self.handle(event);
                    }
                }
                Some(queue) = self.listed.recv() => self.list(&queue),
                () = accumulator.wake.notified() => {}
                () = tokio::time::sleep_until(next) => {}
            }
            while let Ok(queue) = self.listed.try_recv() {
                self.list(&queue);
            }
        }
        // Dropping the batches in flight and those waiting for a retry fails them.
        accumulator.fail(&ClientError::Closed);
    }

    /// Adds a queue that has become non-empty.
    fn list(&mut self, queue: &Arc<PartitionQueue>) {
        let index = *queue.sender_index.get_or_init(|| {
            self.partitions.push(Partition::new(Arc::clone(queue), self.cluster.backoff()));
            self.partitions.len() - 1
        });
        if let Some(partition) = self.partitions.get_mut(index)
            && !std::mem::replace(&mut partition.active, true)
        {
            self.active.push(index);
        }
    }

    /// Sends all batches that are ready. Returns the time of the next check, if any is scheduled.
    async fn send_ready(&mut self, now: Instant) -> Option<Instant> {
        let mut next = self.expire(now);
        earliest(&mut next, self.start_refresh(now));
        earliest(&mut next, self.start_identifying(now));
        // Each round takes at most one batch per partition.
        loop {
            let (requests, not_before) = self.collect(now);
            if requests.is_empty() {
                // After `collect`, which finds the partitions that must join the transaction.
                earliest(&mut next, self.start_joining(now));
                earliest(&mut next, not_before);
                return next;
            }
            for request in requests {
                self.dispatch(request).await;
            }
        }
    }

    /// Requests a producer id if one is needed. Returns when to do that, if not now.
    fn start_identifying(&mut self, now: Instant) -> Option<Instant> {
        let Identity::Wanted { not_before } = self.identity else {
            return None;
        };
        if self.active.is_empty() {
            return None;
        }
        if not_before > now {
            return Some(not_before);
        }
        self.identity = Identity::Asking;
        let cluster = self.cluster.clone();
        self.work.push(Box::pin(async move {
            let request = InitProducerIdRequest {
                transactional_id: None,
                transaction_timeout_ms: i32::MAX,
                ..InitProducerIdRequest::default()
            };
            let answer = async { cluster.any_connection().await?.send(&request).await };
            Event::Identified(answer.await)
        }));
        None
    }

    /// Takes one batch from each partition that is ready, and groups them by broker.
    fn collect(&mut self, now: Instant) -> (Vec<Outgoing>, Option<Instant>) {
        let metadata = self.cluster.metadata();
        let skips_linger = self.accumulator.skips_linger();
        let mut requests: Vec<Outgoing> = Vec::new();
        let mut next = None;
        let mut active = std::mem::take(&mut self.active);
        active.retain(|&index| match self.readiness(index, now, skips_linger, &metadata) {
            Readiness::Empty => {
                if let Some(partition) = self.partitions.get_mut(index) {
                    partition.active = false;
                }
                false
            }
            Readiness::Blocked => true,
            Readiness::NotBefore(time) => {
                earliest(&mut next, Some(time));
                true
            }
            Readiness::To(broker) => {
                if let Some(batch) = self.take_batch(index, broker) {
                    self.add(&mut requests, broker, batch);
                }
                true
            }
        });
        self.active = active;
        (requests, next)
    }

    /// Also asks for what the partition lacks: metadata, a connection, or to join the transaction.
    fn readiness(
        &mut self,
        index: usize,
        now: Instant,
        skips_linger: bool,
        metadata: &ClusterMetadata,
    ) -> Readiness {
        let linger = Duration::from_millis(self.accumulator.options.linger_ms);
        let Some(partition) = self.partitions.get_mut(index) else {
            return Readiness::Empty;
        };
        let idle = partition.retries.is_empty() && partition.sequences.in_flight() == 0;
        let queue = &partition.queue;
        let oldest = if idle { queue.oldest_or_unlist() } else { queue.oldest() };
        if partition.retries.is_empty() && oldest.is_none() {
            return if idle { Readiness::Empty } else { Readiness::Blocked };
        }
        if let Some(readiness) = self.follow_transaction(index, now) {
            return readiness;
        }
        let Some(partition) = self.partitions.get_mut(index) else {
            return Readiness::Empty;
        };
        // After a failure, and before a change of producer id, batches in flight complete first.
        if !partition.sequences.may_send() || !partition.identify(&self.identity) {
            return Readiness::Blocked;
        }
        if let Some(not_before) = partition.not_before.filter(|&time| time > now) {
            return Readiness::NotBefore(not_before);
        }
        if let Some((created, full)) = oldest
            && partition.retries.is_empty()
            && !full
            && !skips_linger
            && created + linger > now
        {
            return Readiness::NotBefore(created + linger);
        }
        let Some(leader) = partition.leader(metadata) else {
            self.refresh.want();
            // While a refresh is running, its completion wakes the task.
            let running = self.refresh.running;
            let not_before = self.refresh.not_before;
            return if running { Readiness::Blocked } else { Readiness::NotBefore(not_before) };
        };
        // The batches sent to the old leader must complete before the new one gets more.
        if partition.sequences.in_flight() > 0 && partition.sent_to != Some(leader) {
            return Readiness::Blocked;
        }
        self.broker_readiness(leader, now)
    }

    fn broker_readiness(&mut self, id: BrokerId, now: Instant) -> Readiness {
        let in_flight_max = self.accumulator.options.in_flight_max;
        let backoff = self.cluster.backoff();
        let broker = self.brokers.entry(id).or_insert_with(|| Broker::new(backoff));
        // Set after a failed attempt to connect, or when the broker throttles this client.
        if let Some(not_before) = broker.not_before.filter(|&time| time > now) {
            return Readiness::NotBefore(not_before);
        }
        if broker.in_flight >= in_flight_max {
            return Readiness::Blocked;
        }
        match &broker.link {
            Link::Up(connection) if !connection.is_closed() => Readiness::To(id),
            Link::Connecting => Readiness::Blocked,
            Link::Up(_) | Link::Down => {
                broker.link = Link::Connecting;
                let cluster = self.cluster.clone();
                let connect = async move { Event::Connected(id, cluster.connection(id).await) };
                self.work.push(Box::pin(connect));
                Readiness::Blocked
            }
        }
    }

    /// The next batch of a partition, built and with its producer id and sequence.
    fn take_batch(&mut self, index: usize, broker: BrokerId) -> Option<ReadyBatch> {
        let partition = self.partitions.get_mut(index)?;
        partition.sent_to = Some(broker);
        if let Some(mut batch) = partition.retries.pop_front() {
            let stamp = partition.stamp_again(&batch);
            if let Err(error) = batch.restamp(stamp) {
                partition.sequences.failed();
                let error = ClientError::invalid_batch(&batch.topic, batch.partition, &error);
                self.accumulator.discard(&batch.cell, batch.reserved, error);
                return None;
            }
            return Some(batch);
        }
        let mut batch = partition.queue.take(|open| !open.builder.is_empty())?;
        let records_count = batch.builder.records_count();
        // Counts the batch as in flight; `failed` below takes that back.
        let base_sequence = partition.sequences.sent(records_count);
        let stamp = partition.stamp(base_sequence);
        let options = batch.builder.options_mut();
        let Stamp { producer_id, producer_epoch, base_sequence } = stamp;
        options.producer_id = producer_id;
        options.producer_epoch = producer_epoch;
        options.base_sequence = base_sequence;
        let (topic, number) = (Arc::clone(&partition.queue.topic), partition.queue.partition);
        match batch.builder.build() {
            Ok(bytes) => {
                self.next_batch_number += 1;
                Some(ReadyBatch {
                    index,
                    number: self.next_batch_number,
                    topic,
                    partition: number,
                    bytes,
                    stamp,
                    records_count,
                    may_be_appended: false,
                    cell: batch.cell,
                    created: batch.created,
                    reserved: batch.reserved,
                })
            }
            Err(error) => {
                partition.sequences.failed();
                let error = ClientError::invalid_batch(&topic, number, &error);
                self.accumulator.discard(&batch.cell, batch.reserved, error);
                None
            }
        }
    }

    /// Adds a batch to a request to its broker, or starts another one if that is full.
    fn add(&self, requests: &mut Vec<Outgoing>, broker: BrokerId, batch: ReadyBatch) {
        let max = self.accumulator.options.request_bytes_max;
        let size = batch.bytes.len();
        let open = requests.iter_mut().rev().find(|request| request.broker == broker);
        if let Some(open) = open.filter(|open| open.bytes.saturating_add(size) <= max) {
            open.bytes += size;
            open.batches.push(batch);
            return;
        }
        if let Some(Link::Up(connection)) = self.brokers.get(&broker).map(|broker| &broker.link) {
            let connection = connection.clone();
            requests.push(Outgoing { broker, connection, bytes: size, batches: vec![batch] });
        }
    }

    async fn dispatch(&mut self, request: Outgoing) {
        let Outgoing { broker, connection, batches, .. } = request;
        let options = &self.accumulator.options;
        let (produce, version_max) = produce_request(options, &batches, &self.cluster.metadata());
        let version_max = version_max.min(self.produce_version_max());
        if let Some(broker) = self.brokers.get_mut(&broker) {
            broker.in_flight += 1;
        }
        if options.acks == Acks::None {
            match connection.dispatch_unanswered(version_max, &produce).await {
                Ok(written) => self.work.push(Box::pin(async move {
                    let written = written.await;
                    Event::Written(broker, batches, written)
                })),
                Err(error) => self.answered(broker, batches, Err(error)),
            }
            return;
        }
        match connection.dispatch(version_max, &produce).await {
            Ok(pending) => self.work.push(Box::pin(async move {
                let answer = pending.await;
                Event::Answered(broker, batches, answer)
            })),
            Err(error) => self.answered(broker, batches, Err(error)),
        }
    }
}

/// Lowers `time` to `other` if that is earlier.
fn earliest(time: &mut Option<Instant>, other: Option<Instant>) {
    *time = match (*time, other) {
        (Some(time), Some(other)) => Some(time.min(other)),
        (time, other) => time.or(other),
    };
}
