//! A producer: collects records into one batch per partition and sends the batches to the partition
//! leaders.
//!
//! ```text
//!  send() ── partitioner ──► queue of the partition: [open batch][full batches]
//!                                        │  full, or older than linger_ms, or flushed
//!                                        ▼
//!            sender task: one request per broker, with at most one batch per partition,
//!            at most in_flight_max requests per broker; responses complete the batches
//! ```
//!
//! `send` encodes the record into the open batch immediately, so records can be borrowed and need
//! no allocation each. Memory is bounded by `buffer_bytes`: beyond that, `send` waits.
//!
//! Retries preserve the order within a partition: after a batch has failed, newer ones wait until
//! all batches in flight have completed and the failed ones have been sent again. With idempotence
//! (KIP-98) brokers also drop the duplicates that retries cause. `transactions` builds on that.

mod accumulator;
mod delivery;
mod request;
mod sender;
mod sequences;
mod transactions;

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock;
use ottla_common::kafka_client::ClientError;
use ottla_common::tasks;
use ottla_protocol::compression::Compression;
use ottla_protocol::records::RecordHeader;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::cluster::Cluster;
use accumulator::{Accumulator, Blocked};
pub use delivery::{Delivered, Delivery};
pub use request::ProducerIdentity;
pub use transactions::TransactionError;
use transactions::Transactions;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acks {
    /// Do not wait: lost records go unnoticed.
    None,
    /// Wait for the leader.
    Leader,
    /// Wait for all in-sync replicas.
    #[default]
    All,
}

impl Acks {
    fn wire(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// The settings of a producer. Those that Kafka's producer also has are named alike.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerOptions {
    pub acks: Acks,
    /// Whether brokers drop duplicates caused by retries. Requires `acks=all`.
    pub idempotent: bool,
    /// Identifies the producer across restarts, for transactions. Requires `idempotent`.
    pub transactional_id: Option<String>,
    /// The coordinator aborts a transaction that is open for longer, in milliseconds.
    pub transaction_timeout_ms: i32,
    pub compression: Compression,
    /// On the codec's own scale; `None` is its default.
    pub compression_level: Option<i32>,
    /// How long a batch waits for more records, in milliseconds.
    pub linger_ms: u64,
    /// The size at which a batch is full, before compression. A larger record gets its own batch.
    pub batch_bytes: usize,
    /// The maximum size of a request, and so of a record, in bytes.
    pub request_bytes_max: usize,
    /// The maximum size of all unacknowledged records, in bytes; beyond that, senders wait.
    pub buffer_bytes: usize,
    /// The limit on requests in flight per broker; at most 5 if idempotent.
    pub in_flight_max: usize,
    /// The timeout for delivering a record, from `send` to the acknowledgement, in milliseconds.
    pub delivery_timeout_ms: u64,
    /// The time that the leader may wait for its followers, in milliseconds.
    pub replication_timeout_ms: i32,
    /// The interval between metadata refreshes, which discover new partitions, in milliseconds.
    pub metadata_max_age_ms: u64,
}

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            idempotent: true,
            transactional_id: None,
            transaction_timeout_ms: 60_000,
            compression: Compression::None,
            compression_level: None,
            linger_ms: 5,
            batch_bytes: 16 << 10,
            request_bytes_max: 1 << 20,
            buffer_bytes: 32 << 20,
            in_flight_max: 5,
            delivery_timeout_ms: 120_000,
            replication_timeout_ms: 30_000,
            metadata_max_age_ms: 300_000,
        }
    }
}

/// As in Kafka: brokers remember the last five batches of a producer in each partition. With more
/// in flight, they could not recognize a retry of the oldest as a duplicate.
const IDEMPOTENT_IN_FLIGHT_MAX: usize = 5;

impl ProducerOptions {
    fn check(&self) -> Result<(), ClientError> {
        let error = |option, reason| Err(ClientError::InvalidOption { option, reason });
        if self.idempotent && self.acks != Acks::All {
            return error("idempotent", "requires acks=all");
        }
        if self.idempotent && self.in_flight_max > IDEMPOTENT_IN_FLIGHT_MAX {
            return error("in_flight_max", "must be at most 5 with idempotence");
        }
        if self.transactional_id.is_some() && !self.idempotent {
            return error("transactional_id", "requires idempotent");
        }
        if self.transactional_id.as_ref().is_some_and(String::is_empty) {
            return error("transactional_id", "must not be empty");
        }
        if self.transaction_timeout_ms <= 0 {
            return error("transaction_timeout_ms", "must be at least 1");
        }
        if self.in_flight_max == 0 {
            return error("in_flight_max", "must be at least 1");
        }
        if self.buffer_bytes < self.request_bytes_max || self.buffer_bytes < self.batch_bytes {
            return error("buffer_bytes", "must not be less than request_bytes_max or batch_bytes");
        }
        if u32::try_from(self.buffer_bytes).is_err() {
            return error("buffer_bytes", "must be less than 4 GiB");
        }
        Ok(())
    }
}

/// A record to send, borrowed only during the call.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProducerRecord<'a> {
    pub topic: &'a str,
    /// By default chosen by the hash of the key, or by the producer if there is no key.
    pub partition: Option<i32>,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: &'a [RecordHeader],
    /// Milliseconds since 1970; by default the current time.
    pub timestamp_ms: Option<i64>,
}

/// A producer. Clones share everything. Dropping the last one discards unacknowledged records: call
/// [`Producer::flush`] first.
#[derive(Clone)]
pub struct Producer {
    inner: Arc<Inner>,
}

struct Inner {
    cluster: Cluster,
    accumulator: Arc<Accumulator>,
    /// Ends the sender task.
    stop: CancellationToken,
    _stop_on_drop: DropGuard,
}

impl Producer {
    /// Starts a producer. Fails with `InvalidOption`.
    pub fn new(cluster: Cluster, options: ProducerOptions) -> Result<Self, ClientError> {
        options.check()?;
        let stop = CancellationToken::new();
        let transactions = Transactions::new(&cluster, &options);
        let (accumulator, listed) = Accumulator::new(options, transactions);
        let accumulator = Arc::new(accumulator);
        let sender = sender::Sender::new(cluster.clone(), Arc::clone(&accumulator), listed);
        tasks::spawn(sender.run(stop.clone()));
        let stop_on_drop = stop.clone().drop_guard();
        let inner = Inner { cluster, accumulator, stop, _stop_on_drop: stop_on_drop };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Appends a record to a batch and returns a future for its delivery, which does not have to be
    /// awaited for the record to be sent. Waits only for the topic's metadata, if unknown, and for
    /// memory.
    ///
    /// Fails with `UnknownTopic`, `UnknownPartition`, `RecordTooLarge`, `Closed`, or a fatal error
    /// of the producer. A transactional producer also refuses records outside of a transaction, and
    /// after another record of it was lost.
    pub async fn send(&self, record: ProducerRecord<'_>) -> Result<Delivery, ClientError> {
        let accumulator = &self.inner.accumulator;
        let timestamp_ms = record.timestamp_ms.unwrap_or_else(clock::wall_time_ms);
        let record = ProducerRecord { timestamp_ms: Some(timestamp_ms), ..record };
        loop {
            match accumulator.append(&record, timestamp_ms) {
                Ok(delivery) => return Ok(delivery),
                Err(Blocked::Failed(error)) => return Err(error),
                Err(Blocked::Memory(bytes)) => {
                    self.wait_for_memory(bytes).await?;
                }
                Err(Blocked::Topic) => {
                    let topic = self.inner.cluster.topic(record.topic).await?;
                    accumulator.put_topic(topic);
                }
            }
        }
    }

    /// Like [`Producer::send`], but returns `None` instead of waiting.
    pub fn try_send(&self, record: ProducerRecord<'_>) -> Result<Option<Delivery>, ClientError> {
        let timestamp_ms = record.timestamp_ms.unwrap_or_else(clock::wall_time_ms);
        match self.inner.accumulator.append(&record, timestamp_ms) {
            Ok(delivery) => Ok(Some(delivery)),
            Err(Blocked::Failed(error)) => Err(error),
            Err(Blocked::Memory(_) | Blocked::Topic) => Ok(None),
        }
    }

    async fn wait_for_memory(&self, bytes: u32) -> Result<(), ClientError> {
        let stopped = self.inner.stop.cancelled();
        tokio::select! {
            () = self.inner.accumulator.wait_for_memory(bytes) => Ok(()),
            () = stopped => Err(ClientError::Closed),
        }
    }

    /// Sends all batches without lingering and waits until every record sent so far is acknowledged
    /// or has failed. Errors are reported by the [`Delivery`] futures.
    pub async fn flush(&self) {
        self.inner.accumulator.flush().await;
    }

    /// Flushes for at most `timeout`, then closes the producer and all its clones. Records that are
    /// still unacknowledged fail. An open transaction stays so until its timeout: end it before.
    pub async fn close(&self, timeout: Duration) {
        let _ = tokio::time::timeout(timeout, self.flush()).await;
        self.inner.accumulator.fail(&ClientError::Closed);
        self.inner.stop.cancel();
    }
}

#[cfg(test)]
mod tests;
