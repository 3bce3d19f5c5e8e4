//! The queues of the marker sender: markers to write, by broker, and written markers to report, by
//! shard. Pure: the marker sender does the I/O and passes in the results.
//!
//! A shard is the transaction coordinator's state for one partition of `__transaction_state`. A
//! report tells it which partitions have their marker; the last one completes the transaction.
//!
//! ```text
//!  add ─► route ─► queue of the leader ─► next_batch ─► answered ─► next_report
//!           ▲ │                                            │
//!           │ └─► no leader: until the next image          │
//!           └──────────── failed: after a delay ◄──────────┘
//! ```
//!
//! Each partition of a transaction is in exactly one queue or request. A partition that does not
//! exist is reported without its marker.
//!
//! The image is the broker's snapshot of the cluster metadata.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ottla_common::types::{BrokerId, TopicPartition};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error_code::ErrorCode;

use super::rules::{Destination, MarkerResult, retry_delay_ms};
use crate::replication::partition::TransactionMarker;
use crate::transactions::{MarkerJob, MarkerJobId, MarkerScope};

/// Markers in one request, counted by partition.
const MARKERS_PER_REQUEST_MAX: usize = 1000;

/// Requests in flight to one broker. Markers that arrive meanwhile share the next one.
const REQUESTS_PER_BROKER_MAX: usize = 4;

/// Deliveries in one report, which holds the shard's lock while it is applied.
const REPORTS_PER_TURN_MAX: usize = 1000;

/// Delay before a report to a shard is repeated.
const REPORT_RETRY_MS: u64 = 500;

/// A transaction's marker on its way to some of its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Delivery {
    /// The partition of `__transaction_state` that has the transaction.
    pub state_partition: i32,
    pub job_id: MarkerJobId,
    pub transactional_id: Arc<str>,
    pub marker: TransactionMarker,
    pub partitions: Vec<TopicPartition>,
    pub scope: Arc<MarkerScope>,
    /// Whether the partitions have the marker.
    pub is_written: bool,
    /// Failed attempts; the retry delay grows with them.
    pub attempts: u32,
}

impl Delivery {
    pub(crate) fn new(state_partition: i32, job: MarkerJob) -> Self {
        let MarkerJob { job_id, transactional_id, marker, partitions, scope } = job;
        Self {
            state_partition,
            job_id,
            transactional_id,
            marker,
            partitions,
            scope,
            is_written: false,
            attempts: 0,
        }
    }

    /// The same marker for other partitions.
    fn to(&self, partitions: Vec<TopicPartition>) -> Self {
        let (transactional_id, scope) = (self.transactional_id.clone(), self.scope.clone());
        Self { transactional_id, partitions, scope, ..*self }
    }

    fn is_same_transaction(&self, other: &Self) -> bool {
        self.state_partition == other.state_partition
            && self.job_id == other.job_id
            && self.transactional_id == other.transactional_id
    }
}

/// The sizes of two queues, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueSizes {
    /// Deliveries to partitions without a leader.
    pub without_leader: usize,
    /// Written deliveries that are not reported to their shard yet.
    pub unreported: usize,
}

#[derive(Debug, Default)]
pub(crate) struct MarkerQueues {
    shards: BTreeMap<i32, ShardReports>,
    brokers: BTreeMap<BrokerId, BrokerQueue>,
    without_leader: Vec<Delivery>,
    /// Failed deliveries by the time of their next attempt, in milliseconds of the monotonic clock,
    /// and by a number that makes the key unique.
    failed: BTreeMap<(u64, u64), Delivery>,
    next_number: u64,
}

/// The reports to a shard.
#[derive(Debug)]
struct ShardReports {
    /// A shard that loads again has a higher epoch, and hands out all its markers again.
    coordinator_epoch: i32,
    written: VecDeque<Delivery>,
    /// The time of the next report, by the monotonic clock.
    not_before_ms: u64,
}

impl ShardReports {
    fn new(coordinator_epoch: i32) -> Self {
        Self { coordinator_epoch, written: VecDeque::new(), not_before_ms: 0 }
    }
}

#[derive(Debug, Default)]
struct BrokerQueue {
    waiting: VecDeque<Delivery>,
    requests_in_flight: usize,
}

impl MarkerQueues {
    /// Adds a marker that a shard has handed out.
    pub(crate) fn add(&mut self, delivery: Delivery, image: &MetadataImage) {
        let epoch = delivery.marker.coordinator_epoch;
        let number = delivery.state_partition;
        let shard = self.shards.entry(number).or_insert_with(|| ShardReports::new(epoch));
        if epoch > shard.coordinator_epoch {
            *shard = ShardReports::new(epoch);
            self.drop_outdated();
        }
        self.route(delivery, image);
    }

    /// Drops the markers of all shards but these. The others have new leaders, which write their
    /// markers again.
    pub(crate) fn keep_shards(&mut self, state_partitions: &BTreeSet<i32>) {
        let before = self.shards.len();
        self.shards.retain(|number, _| state_partitions.contains(number));
        if self.shards.len() < before {
            self.drop_outdated();
        }
    }

    fn drop_outdated(&mut self) {
        let shards = std::mem::take(&mut self.shards);
        self.retain(|delivery| is_current(&shards, delivery));
        self.shards = shards;
    }

    /// Drops deliveries that are not in flight.
    fn retain(&mut self, keep: impl Fn(&Delivery) -> bool) {
        for queue in self.brokers.values_mut() {
            queue.waiting.retain(&keep);
        }
        self.without_leader.retain(&keep);
        self.failed.retain(|_, delivery| keep(delivery));
    }

    /// Splits a delivery by the leaders of its partitions.
    fn route(&mut self, mut delivery: Delivery, image: &MetadataImage) {
        let mut parts: BTreeMap<Destination, Vec<TopicPartition>> = BTreeMap::new();
        for partition in std::mem::take(&mut delivery.partitions) {
            let topic_id = delivery.scope.topic_id(&partition.topic);
            parts.entry(Destination::of(&partition, topic_id, image)).or_default().push(partition);
        }
        for (destination, partitions) in parts {
            let part = delivery.to(partitions);
            match destination {
                Destination::Leader(broker) => {
                    self.brokers.entry(broker).or_default().waiting.push_back(part);
                }
                Destination::NoLeader => self.without_leader.push(part),
                Destination::Absent => self.report(part),
            }
        }
    }

    fn report(&mut self, delivery: Delivery) {
        if let Some(shard) = self.shards.get_mut(&delivery.state_partition) {
            shard.written.push_back(delivery);
        }
    }

    /// Looks again for the leaders that were missing.
    pub(crate) fn image_changed(&mut self, image: &MetadataImage) {
        for delivery in std::mem::take(&mut self.without_leader) {
            self.route(delivery, image);
        }
    }

    /// Queues failed deliveries whose delay is over, at the leaders that their partitions have now.
    pub(crate) fn retry_due(&mut self, now_ms: u64, image: &MetadataImage) {
        while self.failed.first_key_value().is_some_and(|((due_ms, _), _)| *due_ms <= now_ms)
            && let Some((_, delivery)) = self.failed.pop_first()
        {
            self.route(delivery, image);
        }
    }

    /// The next request to a broker. Its result goes to [`MarkerQueues::answered`].
    pub(crate) fn next_batch(&mut self) -> Option<(BrokerId, Vec<Delivery>)> {
        let is_ready = |queue: &BrokerQueue| {
            !queue.waiting.is_empty() && queue.requests_in_flight < REQUESTS_PER_BROKER_MAX
        };
        let (broker, queue) = self.brokers.iter_mut().find(|(_, queue)| is_ready(queue))?;
        queue.requests_in_flight += 1;
        Some((*broker, take_batch(&mut queue.waiting)))
    }

    /// Takes the results of a request: one error code for each partition of each delivery.
    pub(crate) fn answered(
        &mut self,
        broker: BrokerId,
        results: Vec<(Delivery, Vec<ErrorCode>)>,
        now_ms: u64,
    ) {
        if let Some(queue) = self.brokers.get_mut(&broker) {
            queue.requests_in_flight = queue.requests_in_flight.saturating_sub(1);
        }
        for (delivery, codes) in results {
            if is_current(&self.shards, &delivery) {
                self.apply_results(delivery, &codes, now_ms);
            }
        }
    }

    fn apply_results(&mut self, mut delivery: Delivery, codes: &[ErrorCode], now_ms: u64) {
        let (mut written, mut failed, mut refused) = (Vec::new(), Vec::new(), None);
        for (partition, code) in std::mem::take(&mut delivery.partitions).into_iter().zip(codes) {
            match MarkerResult::of(*code) {
                MarkerResult::Written => written.push(partition),
                // A later epoch has written here, so the log will never take this marker.
                _ if *code == ErrorCode::InvalidProducerEpoch && delivery.scope.late.is_some() => {
                    written.push(partition);
                }
                MarkerResult::Failed => failed.push(partition),
                MarkerResult::Refused => refused = Some((partition, *code)),
            }
        }
        if !written.is_empty() {
            self.report(Delivery { is_written: true, ..delivery.to(written) });
        }
        if let Some((partition, code)) = refused {
            self.give_up(&delivery, &partition, code);
        } else if !failed.is_empty() {
            let due_ms = now_ms.saturating_add(retry_delay_ms(delivery.attempts));
            let attempts = delivery.attempts.saturating_add(1);
            self.next_number += 1;
            let failed = Delivery { attempts, ..delivery.to(failed) };
            self.failed.insert((due_ms, self.next_number), failed);
        }
    }

    /// Drops a transaction whose marker was refused for good. The reason is a newer coordinator or
    /// a newer producer, so this broker must not complete the transaction.
    fn give_up(&mut self, delivery: &Delivery, partition: &TopicPartition, code: ErrorCode) {
        let Delivery { transactional_id, marker, .. } = delivery;
        let TransactionMarker { producer_id, producer_epoch, coordinator_epoch, .. } = marker;
        tracing::warn!(
            %transactional_id, producer_id, producer_epoch, coordinator_epoch, %partition, %code,
            "gave up the markers of a transaction: there is a newer coordinator or producer. If \
             the transaction stays open, elect another leader for its partition of \
             __transaction_state"
        );
        self.retain(|other| !other.is_same_transaction(delivery));
    }

    /// The next deliveries to report to a shard.
    pub(crate) fn next_report(&mut self, now_ms: u64) -> Option<(i32, Vec<Delivery>)> {
        let is_ready =
            |shard: &ShardReports| !shard.written.is_empty() && shard.not_before_ms <= now_ms;
        let (number, shard) = self.shards.iter_mut().find(|(_, shard)| is_ready(shard))?;
        let count = shard.written.len().min(REPORTS_PER_TURN_MAX);
        Some((*number, shard.written.drain(..count).collect()))
    }

    /// Puts a report that the shard did not accept back at the front of its queue, for a retry
    /// after a delay. Without the report, the shard would keep waiting for these markers.
    pub(crate) fn report_failed(
        &mut self,
        state_partition: i32,
        written: Vec<Delivery>,
        now_ms: u64,
    ) {
        if let Some(shard) = self.shards.get_mut(&state_partition) {
            written.into_iter().rev().for_each(|delivery| shard.written.push_front(delivery));
            shard.not_before_ms = now_ms.saturating_add(REPORT_RETRY_MS);
        }
    }

    /// When [`MarkerQueues::retry_due`] or [`MarkerQueues::next_report`] has something to do again,
    /// by the monotonic clock.
    pub(crate) fn next_deadline_ms(&self) -> Option<u64> {
        let retry_ms = self.failed.first_key_value().map(|((due_ms, _), _)| *due_ms);
        let reports = self.shards.values().filter(|shard| !shard.written.is_empty());
        reports.map(|shard| shard.not_before_ms).chain(retry_ms).min()
    }

    pub(crate) fn sizes(&self) -> QueueSizes {
        QueueSizes {
            without_leader: self.without_leader.len(),
            unreported: self.shards.values().map(|shard| shard.written.len()).sum(),
        }
    }
}

/// Whether the shard that handed out this delivery still leads in the same epoch.
fn is_current(shards: &BTreeMap<i32, ShardReports>, delivery: &Delivery) -> bool {
    let shard = shards.get(&delivery.state_partition);
    shard.is_some_and(|shard| shard.coordinator_epoch == delivery.marker.coordinator_epoch)
}

fn take_batch(waiting: &mut VecDeque<Delivery>) -> Vec<Delivery> {
    let (mut batch, mut room) = (Vec::new(), MARKERS_PER_REQUEST_MAX);
    while room > 0
        && let Some(mut delivery) = waiting.pop_front()
    {
        if delivery.partitions.len() > room {
            let rest = delivery.partitions.split_off(room);
            waiting.push_front(delivery.to(rest));
        }
        room -= delivery.partitions.len();
        batch.push(delivery);
    }
    batch
}

#[cfg(test)]
mod tests;
