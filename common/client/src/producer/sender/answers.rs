//! Handles the events of the sender: responses, connections, metadata and producer ids. Also fails
//! batches that were not delivered in time.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::BrokerId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::init_producer_id::InitProducerIdResponse;
use ottla_protocol::messages::produce::ProduceResponse;
use tokio::time::Instant;

use super::super::delivery::Settled;
use super::super::request::{Answers, ProducerIdentity, ReadyBatch, Verdict, verdict};
use super::super::sequences::SequenceError;
use super::super::transactions::CONCURRENT_PAUSE;
use super::state::{Identity, Link};
use super::{Event, Sender, earliest};
use crate::cluster::ClusterMetadata;

impl Sender {
    pub(super) fn handle(&mut self, event: Event) {
        match event {
            Event::Answered(broker, batches, answer) => self.answered(broker, batches, answer),
            Event::Written(broker, batches, written) => self.written(broker, batches, written),
            Event::Connected(broker, connection) => self.connected(broker, connection),
            Event::Refreshed(metadata) => self.refreshed(metadata),
            Event::Identified(answer) => self.identified(answer),
            Event::Joined(joined) => self.joined(joined),
        }
    }

    /// Counts a completed request.
    fn returned(&mut self, broker: BrokerId) {
        if let Some(broker) = self.brokers.get_mut(&broker) {
            broker.in_flight = broker.in_flight.saturating_sub(1);
        }
    }

    pub(super) fn answered(
        &mut self,
        broker: BrokerId,
        batches: Vec<ReadyBatch>,
        answer: Result<ProduceResponse, ClientError>,
    ) {
        self.returned(broker);
        match answer {
            Ok(response) => {
                self.throttle(broker, response.throttle_time_ms);
                let mut answers = Answers::new(response, &self.cluster.metadata());
                for batch in batches {
                    match answers.take(&batch.topic, batch.partition) {
                        Ok(settled) => self.appended(&batch, settled),
                        Err(error) => self.failed(batch, error),
                    }
                }
            }
            Err(error) => {
                tracing::debug!(%error, broker = broker.0, "produce request failed");
                for batch in batches {
                    self.failed(batch, error.clone());
                }
            }
        }
    }

    /// With `acks=0` there is no response: a request completes once it is written.
    fn written(
        &mut self,
        broker: BrokerId,
        batches: Vec<ReadyBatch>,
        written: Result<(), ClientError>,
    ) {
        if let Err(error) = written {
            return self.answered(broker, batches, Err(error));
        }
        self.returned(broker);
        let settled = Settled { base_offset: -1, log_append_time_ms: -1 };
        for batch in batches {
            self.appended(&batch, settled);
        }
    }

    /// Pauses requests to a broker that throttles this client (KIP-219).
    fn throttle(&mut self, broker: BrokerId, throttle_time_ms: i32) {
        let pause = u64::try_from(throttle_time_ms).unwrap_or(0);
        if pause > 0
            && let Some(broker) = self.brokers.get_mut(&broker)
        {
            broker.not_before = Some(Instant::now() + Duration::from_millis(pause));
        }
    }

    fn appended(&mut self, batch: &ReadyBatch, settled: Settled) {
        batch.cell.settle(Ok(settled));
        self.accumulator.release(batch.reserved);
        if let Some(partition) = self.partitions.get_mut(batch.index) {
            let more_failed = !partition.retries.is_empty();
            // The sequence is -1 without idempotence.
            let base_sequence = batch.stamp.base_sequence.max(0);
            partition.sequences.acknowledged(base_sequence, batch.records_count, more_failed);
            partition.backoff.reset();
            partition.not_before = None;
            partition.queue.forget_settled();
        }
        self.refresh.backoff.reset();
    }

    /// Queues a batch for a retry, if need be under a new producer id, or gives it up.
    fn failed(&mut self, mut batch: ReadyBatch, error: ClientError) {
        let options = &self.accumulator.options;
        let idempotent = options.idempotent;
        // The records of a transaction must all have the same epoch, so it has to be aborted.
        let can_change_identity = idempotent && options.transactional_id.is_none();
        let verdict = verdict(&error);
        batch.may_be_appended |= error.is_ambiguous();
        let Some(partition) = self.partitions.get_mut(batch.index) else {
            return;
        };
        let earlier_failed = partition.retries.front().is_some_and(|b| b.number < batch.number);
        let base_sequence = batch.stamp.base_sequence;
        // Only a query: whether a missing earlier batch would explain a sequence error.
        let sequence = partition.sequences.out_of_order(base_sequence, earlier_failed);
        partition.sequences.failed();
        match verdict {
            // A broker that has just become leader does not know the producer if it never got the
            // producer's first batch.
            Verdict::OutOfOrder | Verdict::UnknownProducer
                if idempotent && sequence == SequenceError::Retry =>
            {
                partition.put_back(batch);
            }
            Verdict::OutOfOrder | Verdict::UnknownProducer | Verdict::Fenced
                if can_change_identity =>
            {
                tracing::warn!(%error, "the producer ID is no longer valid; requesting a new one");
                partition.last_error = Some(error);
                let index = batch.index;
                partition.put_back(batch);
                self.invalidate_identity(index);
            }
            Verdict::Retry => {
                tracing::debug!(%error, "retrying a batch");
                let pause = partition.backoff.next(fastrand::f64());
                partition.not_before = Some(Instant::now() + pause);
                partition.last_error = Some(error);
                partition.put_back(batch);
                self.refresh.want();
            }
            Verdict::RetrySoon => {
                partition.not_before = Some(Instant::now() + CONCURRENT_PAUSE);
                partition.last_error = Some(error);
                partition.put_back(batch);
            }
            _ => self.give_up(&batch, error),
        }
    }

    /// Fails a batch permanently. If it may have been appended, it is unknown whether its sequence
    /// is taken, and new batches need another producer id.
    fn give_up(&mut self, batch: &ReadyBatch, error: ClientError) {
        self.accumulator.discard(&batch.cell, batch.reserved, error);
        if let Some(partition) = self.partitions.get_mut(batch.index) {
            partition.queue.forget_settled();
            if partition.retries.is_empty() {
                partition.sequences.recovered_if_idle();
            }
            if batch.may_be_appended {
                partition.sequences.mark_unresolved();
                self.request_identity(batch.index);
            }
        }
    }

    /// Brokers no longer accept a partition's batches under their producer id.
    fn invalidate_identity(&mut self, index: usize) {
        if let Some(partition) = self.partitions.get_mut(index) {
            partition.identity_lost = partition.identity.is_some();
            self.request_identity(index);
        }
    }

    /// A partition needs another producer id. Requests one, unless there already is a newer one or
    /// the end of the transaction brings one.
    fn request_identity(&mut self, index: usize) {
        if self.accumulator.transactions.is_some() {
            return;
        }
        let identity = self.partitions.get(index).and_then(|partition| partition.identity);
        if let (Identity::Known(newest), Some(old)) = (self.identity, identity)
            && newest == old
        {
            self.identity = Identity::Wanted { not_before: Instant::now() };
        }
    }

    /// Fails the batches whose delivery timed out. Returns when the next one will.
    pub(super) fn expire(&mut self, now: Instant) -> Option<Instant> {
        let timeout_ms = self.accumulator.options.delivery_timeout_ms;
        let timeout = Duration::from_millis(timeout_ms);
        let mut next = None;
        let mut late = Vec::new();
        for &index in &self.active {
            let Some(partition) = self.partitions.get_mut(index) else {
                continue;
            };
            let error = |reason: Option<&ClientError>| ClientError::DeliveryTimedOut {
                topic: partition.queue.topic.to_string(),
                partition: partition.queue.partition,
                timeout_ms,
                reason: reason.map_or(
                    "no connection to the partition leader".to_owned(),
                    ToString::to_string,
                ),
            };
            while partition.retries.front().is_some_and(|batch| batch.created + timeout <= now)
                && let Some(batch) = partition.retries.pop_front()
            {
                late.push((batch, error(partition.last_error.as_ref())));
            }
            while partition.queue.oldest().is_some_and(|(created, _)| created + timeout <= now)
                && let Some(batch) = partition.queue.take(|_| true)
            {
                let error = error(partition.last_error.as_ref());
                self.accumulator.discard(&batch.cell, batch.reserved, error);
                partition.queue.forget_settled();
            }
            let retry = partition.retries.front().map(|batch| batch.created + timeout);
            earliest(&mut next, retry);
            earliest(&mut next, partition.queue.oldest().map(|(created, _)| created + timeout));
        }
        for (batch, error) in late {
            self.give_up(&batch, error);
        }
        next
    }

    fn connected(&mut self, id: BrokerId, connection: Result<Connection, ClientError>) {
        let Some(broker) = self.brokers.get_mut(&id) else {
            return;
        };
        match connection {
            Ok(connection) => {
                broker.link = Link::Up(connection);
                broker.backoff.reset();
            }
            Err(error) => {
                tracing::debug!(%error, broker = id.0, "cannot connect to the broker");
                broker.link = Link::Down;
                broker.not_before = Some(Instant::now() + broker.backoff.next(fastrand::f64()));
                if matches!(error, ClientError::OtherCluster { .. }) {
                    return self.fail_all(&error);
                }
                // Every active partition, whichever broker leads it, reports this error if its
                // batches time out.
                for partition in &mut self.partitions {
                    if partition.active {
                        partition.last_error = Some(error.clone());
                    }
                }
                self.refresh.want();
            }
        }
    }

    /// Refreshes the metadata if that is due. Returns when it will be, if not now.
    pub(super) fn start_refresh(&mut self, now: Instant) -> Option<Instant> {
        match self.refresh.ask_at(now) {
            Err(time) => time,
            Ok(()) => {
                self.refresh.running = true;
                let cluster = self.cluster.clone();
                let topics = self.accumulator.topics();
                self.work.push(Box::pin(async move {
                    let topics: Vec<&str> = topics.iter().map(|topic| &**topic).collect();
                    // From a random broker: one that is cut off would keep naming the old leader.
                    Event::Refreshed(cluster.refresh_anywhere(&topics).await)
                }));
                None
            }
        }
    }

    fn refreshed(&mut self, metadata: Result<Arc<ClusterMetadata>, ClientError>) {
        let pause = self.refresh.backoff.next(fastrand::f64());
        self.refresh.done(Instant::now(), pause);
        match metadata {
            Ok(metadata) => {
                for name in self.accumulator.topics() {
                    if let Some(topic) = metadata.topic(&name) {
                        self.accumulator.put_topic(Arc::clone(topic));
                    }
                }
                // While batches are failing, the pause between refreshes keeps growing.
                if self.partitions.iter().all(|partition| !partition.sequences.is_recovering()) {
                    self.refresh.backoff.reset();
                }
            }
            Err(error) => {
                tracing::debug!(%error, "cannot refresh the metadata");
                // `done` has cleared the request. Retry after the pause, not at the next periodic
                // refresh.
                self.refresh.want();
            }
        }
    }

    fn identified(&mut self, answer: Result<InitProducerIdResponse, ClientError>) {
        let answer = answer.and_then(|answer| {
            let code = ErrorCode::from_code(answer.error_code);
            ClientError::check(|| "InitProducerId".to_owned(), code, None::<&str>)?;
            Ok(answer)
        });
        match answer {
            Ok(answer) => {
                self.identity = Identity::Known(ProducerIdentity {
                    producer_id: answer.producer_id,
                    producer_epoch: answer.producer_epoch,
                });
            }
            Err(error) if error.is_retriable() => {
                tracing::debug!(%error, "cannot get a producer ID yet");
                let pause = self.refresh.backoff.next(fastrand::f64());
                self.identity = Identity::Wanted { not_before: Instant::now() + pause };
                for partition in &mut self.partitions {
                    partition.last_error = Some(error.clone());
                }
            }
            Err(error) => self.fail_all(&error),
        }
    }

    /// A fatal error of the producer.
    fn fail_all(&mut self, error: &ClientError) {
        tracing::error!(%error, "the producer has failed permanently");
        self.accumulator.fail(error);
        for partition in &mut self.partitions {
            for batch in partition.retries.drain(..) {
                self.accumulator.discard(&batch.cell, batch.reserved, error.clone());
            }
        }
    }
}
