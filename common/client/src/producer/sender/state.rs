//! The sender's state per partition and broker, and that of the producer id.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::BrokerId;
use tokio::time::Instant;

use super::super::ProducerOptions;
use super::super::accumulator::PartitionQueue;
use super::super::request::{ProducerIdentity, ReadyBatch, Stamp};
use super::super::sequences::Sequences;
use crate::cluster::{Backoff, Cluster, ClusterMetadata};

pub(super) struct Partition {
    pub queue: Arc<PartitionQueue>,
    pub sequences: Sequences,
    /// Failed batches that wait for a retry, oldest first.
    pub retries: VecDeque<ReadyBatch>,
    /// The end of the pause after a failure.
    pub not_before: Option<Instant>,
    pub backoff: Backoff,
    /// The last error that held its batches up, to report if their delivery times out.
    pub last_error: Option<ClientError>,
    /// The producer id of its batches. It changes only when no batch is in flight: a batch that may
    /// have been appended under one id must be retried under the same.
    pub identity: Option<ProducerIdentity>,
    /// Whether brokers no longer accept `identity`.
    pub identity_lost: bool,
    /// The number of the last transaction that the partition was added to.
    pub joined_transaction: u64,
    /// The broker that the last batch was sent to.
    pub sent_to: Option<BrokerId>,
    /// Whether it is in the sender's list of active partitions.
    pub active: bool,
    /// The generation of the metadata, and the leader according to it. The generation starts at
    /// `u64::MAX` to force the first lookup.
    leader: (u64, Option<BrokerId>),
}

impl Partition {
    pub(crate) fn new(queue: Arc<PartitionQueue>, backoff: Backoff) -> Self {
        Self {
            queue,
            sequences: Sequences::default(),
            retries: VecDeque::new(),
            not_before: None,
            backoff,
            last_error: None,
            identity: None,
            identity_lost: false,
            joined_transaction: 0,
            sent_to: None,
            active: false,
            leader: (u64::MAX, None),
        }
    }

    /// The leader, looked up only after the metadata has changed.
    pub(crate) fn leader(&mut self, metadata: &ClusterMetadata) -> Option<BrokerId> {
        if self.leader.0 != metadata.generation {
            let topic = metadata.topic(&self.queue.topic);
            let leader = topic.and_then(|topic| topic.leader(self.queue.partition).ok());
            self.leader = (metadata.generation, leader);
        }
        self.leader.1
    }

    /// Adopts the newest producer id if there is one and the partition's state allows it. Returns
    /// whether batches can be sent.
    pub(crate) fn identify(&mut self, newest: &Identity) -> bool {
        let Identity::Known(newest) = newest else {
            return matches!(newest, Identity::None)
                || (self.identity.is_some() && !self.needs_identity());
        };
        let settled = self.sequences.in_flight() == 0;
        // Retries keep their old id while it is usable, so that brokers detect duplicates.
        if self.identity != Some(*newest)
            && settled
            && (self.identity.is_none() || self.needs_identity() || self.retries.is_empty())
        {
            self.identity = Some(*newest);
            self.identity_lost = false;
            self.sequences.reset();
        }
        !self.needs_identity()
    }

    /// Whether the next batch needs another producer id than the last one had. After a batch that
    /// may be in the log was given up (the sequences are "unresolved"), only batches that already
    /// have a sequence under that id can be sent.
    fn needs_identity(&self) -> bool {
        let has_sequence = self.retries.front().is_some_and(|batch| self.has_stamped(batch));
        self.identity_lost || (self.sequences.is_unresolved() && !has_sequence)
    }

    /// Whether a batch was last sent under the partition's current producer id.
    fn has_stamped(&self, batch: &ReadyBatch) -> bool {
        let Stamp { producer_id, producer_epoch, .. } = batch.stamp;
        self.identity == Some(ProducerIdentity { producer_id, producer_epoch })
    }

    /// The producer fields for the next batch.
    pub(crate) fn stamp(&self, base_sequence: i32) -> Stamp {
        match self.identity {
            Some(ProducerIdentity { producer_id, producer_epoch }) => {
                Stamp { producer_id, producer_epoch, base_sequence }
            }
            None => Stamp { producer_id: -1, producer_epoch: -1, base_sequence: -1 },
        }
    }

    /// The producer fields for a retried batch. Under the same producer id it keeps its sequence,
    /// so that a broker that already has it recognizes it.
    pub(crate) fn stamp_again(&mut self, batch: &ReadyBatch) -> Stamp {
        let own = self.has_stamped(batch).then_some(batch.stamp.base_sequence);
        let base_sequence = self.sequences.sent_again(own, batch.records_count);
        self.stamp(base_sequence)
    }

    /// Adds a failed batch to `retries`, in order.
    pub(crate) fn put_back(&mut self, batch: ReadyBatch) {
        let place = self.retries.partition_point(|other| other.number < batch.number);
        self.retries.insert(place, batch);
    }
}

pub(super) struct Broker {
    pub link: Link,
    /// The number of requests in flight.
    pub in_flight: usize,
    /// The end of a pause after a failed connection or because of throttling.
    pub not_before: Option<Instant>,
    pub backoff: Backoff,
}

impl Broker {
    pub(crate) fn new(backoff: Backoff) -> Self {
        Self { link: Link::Down, in_flight: 0, not_before: None, backoff }
    }
}

pub(super) enum Link {
    Down,
    Connecting,
    Up(Connection),
}

/// The state of the producer id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Identity {
    /// The producer is not idempotent.
    None,
    /// A producer id is needed.
    Wanted {
        not_before: Instant,
    },
    /// It was requested.
    Asking,
    Known(ProducerIdentity),
}

impl Identity {
    pub(crate) fn new(options: &ProducerOptions) -> Self {
        match (options.idempotent, &options.transactional_id) {
            (false, _) => Self::None,
            (true, None) => Self::Wanted { not_before: Instant::now() },
            // The producer requests it before the first transaction.
            (true, Some(_)) => Self::Asking,
        }
    }
}

/// The schedule of metadata refreshes.
pub(super) struct Refresh {
    wanted: bool,
    pub running: bool,
    /// The earliest time of the next refresh.
    pub not_before: Instant,
    /// The time of the next regular refresh.
    due: Instant,
    age_max: Duration,
    pub backoff: Backoff,
}

impl Refresh {
    pub(crate) fn new(cluster: &Cluster, age_max_ms: u64) -> Self {
        let now = Instant::now();
        let age_max = Duration::from_millis(age_max_ms);
        Self {
            wanted: false,
            running: false,
            not_before: now,
            due: now + age_max,
            age_max,
            backoff: cluster.backoff(),
        }
    }

    /// Requests a refresh as soon as the pause since the last one is over.
    pub(crate) fn want(&mut self) {
        self.wanted = true;
    }

    /// `Ok` if a refresh is due, else the time when it will be, if known.
    pub(crate) fn ask_at(&self, now: Instant) -> Result<(), Option<Instant>> {
        if self.running {
            return Err(None);
        }
        let time = if self.wanted { self.not_before } else { self.due };
        if time > now { Err(Some(time)) } else { Ok(()) }
    }

    /// Records a completed refresh; the next one happens after `pause` at the earliest.
    pub(crate) fn done(&mut self, now: Instant, pause: Duration) {
        self.running = false;
        self.wanted = false;
        self.not_before = now + pause;
        self.due = now + self.age_max;
    }
}
