//! Completes transactions: fetches pending markers from the shards of `__transaction_state` that
//! this broker leads, writes them to the leaders of the transactions' partitions, and reports them
//! to the shards as written.
//!
//! An event loop owns the queues (`queues`) and never waits for a request. Each request runs in a
//! task of its own, whose result is an event:
//!
//! - One request is parked at each shard. The shard answers once the outcome of a transaction is
//!   committed.
//! - Markers for partitions that this broker leads are appended here. The others go out in
//!   WriteTxnMarkers requests, each with the markers of many transactions.
//! - A shard that has run out of producer ids gets one from `ProducerIds`.

mod local;
mod messages;
mod queues;
mod rules;

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use ottla_common::clock::monotonic_ms;
use ottla_common::panics;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::BrokerId;
use ottla_machine::Producer;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::error_code::ErrorCode;
use tokio::task::{JoinError, JoinSet};
use tokio::time::sleep;
use tracing::debug;

use super::{MarkerWork, Transactions, WrittenMarkers};
use crate::controller::producer_ids::ProducerIds;
use crate::groups::Groups;
use crate::internal_topics::{TRANSACTION_STATE, UncommittedReply};
use crate::metrics::Metrics;
use crate::peers::Peers;
use crate::replication::replica_manager::ReplicaManager;
use queues::{Delivery, MarkerQueues, QueueSizes};

pub(crate) use local::{LocalMarkers, UncommittedMarker, append_markers};
pub(crate) use messages::MarkerGuard;

/// Delay before a failed request to a shard is repeated. The shard may still be loading.
const SHARD_RETRY: Duration = Duration::from_millis(100);

/// Delay after a failed attempt to get the id of a new producer.
const PRODUCER_ID_RETRY: Duration = Duration::from_secs(1);

pub(crate) struct MarkerSender {
    pub broker_id: BrokerId,
    pub image: ImageHandle,
    pub transactions: Transactions,
    pub groups: Groups,
    pub replicas: Arc<ReplicaManager>,
    pub producer_ids: Arc<ProducerIds>,
    pub peers: Peers,
    pub metrics: Arc<Metrics>,
}

/// The result of a task.
enum Event {
    /// A parked request to a shard has ended.
    ShardReplied { state_partition: i32, reply: ShardReply },
    /// Markers were written, or not: one error code for each partition of each delivery.
    BrokerReplied { broker: BrokerId, results: Vec<(Delivery, Vec<ErrorCode>)> },
    /// The attempt to give a shard a producer id has ended. If it failed, the shard asks again.
    ProducerIdSupplied { state_partition: i32 },
}

enum ShardReply {
    Work(MarkerWork),
    /// The shard may have handed out work that did not arrive here. The next request returns it.
    Lost,
    /// The shard did not accept the request: it is loading, or has moved.
    Refused,
}

impl MarkerSender {
    /// Writes markers until shutdown.
    pub(crate) async fn run(self, shutdown: Shutdown) {
        let mut changed = self.image.changed();
        let mut state = EventLoop::new(Arc::new(self));
        state.image_changed();
        loop {
            state.start_due();
            let next_deadline_ms = state.queues.next_deadline_ms();
            tokio::select! {
                () = shutdown.stopped() => return,
                more = changed.changed() => match more {
                    Ok(()) => state.image_changed(),
                    Err(_) => return,
                },
                Some(finished) = state.tasks.join_next() => state.finished(finished),
                () = sleep_until(next_deadline_ms) => {}
            }
        }
    }

    /// Fetches markers from a shard. Waits until it has some.
    async fn fetch_work(self: Arc<Self>, state_partition: i32, request: ShardRequest) -> Event {
        if !request.delay.is_zero() {
            // Even a sleep of zero ends only with the timer's next millisecond.
            sleep(request.delay).await;
        }
        let parked = self.transactions.park(state_partition, |shard, ticket, turn| {
            if request.returns_last {
                shard.return_marker_work();
            }
            shard.take_marker_work(ticket, turn);
        });
        let reply = match parked {
            Ok(reply) => reply.wait().await.map_or_else(
                |error| {
                    debug!(state_partition, %error, "cannot fetch markers; trying again");
                    ShardReply::Lost
                },
                ShardReply::Work,
            ),
            Err(_) => ShardReply::Refused,
        };
        Event::ShardReplied { state_partition, reply }
    }

    async fn supply_producer_id(self: Arc<Self>, state_partition: i32) -> Event {
        match self.producer_ids.next().await {
            Ok(id) => {
                // If the shard has closed, the id is never used.
                let _ = self
                    .transactions
                    .write(state_partition, |shard, _| shard.supply_producer_id(id.0));
            }
            Err(_) => sleep(PRODUCER_ID_RETRY).await,
        }
        Event::ProducerIdSupplied { state_partition }
    }

    /// Writes a batch of markers to the partitions that `broker` leads.
    async fn deliver(self: Arc<Self>, broker: BrokerId, batch: Vec<Delivery>) -> Event {
        let codes = match broker == self.broker_id {
            true => self.write_locally(&batch).await,
            false => self.send(broker, &batch).await,
        };
        Event::BrokerReplied { broker, results: batch.into_iter().zip(codes).collect() }
    }

    async fn write_locally(&self, batch: &[Delivery]) -> Vec<Vec<ErrorCode>> {
        let parts = LocalMarkers { groups: self.groups.clone(), replicas: self.replicas.clone() };
        // Append everything before waiting for any commit.
        let mut appended = Vec::with_capacity(batch.len());
        for delivery in batch {
            let partitions = delivery.partitions.iter();
            let guarded =
                partitions.map(|it| (it.clone(), MarkerGuard::of_delivery(delivery, &it.topic)));
            appended.push(append_markers(&parts, delivery.marker, &guarded.collect::<Vec<_>>()));
        }
        let mut codes = Vec::with_capacity(batch.len());
        for marker in appended {
            codes.push(marker.committed().await);
        }
        codes
    }

    async fn send(&self, broker: BrokerId, batch: &[Delivery]) -> Vec<Vec<ErrorCode>> {
        let request = messages::request(batch);
        let has_left = |image: &MetadataImage| !image.brokers.contains_key(&broker);
        tokio::select! {
            response = self.peers.send(broker, &request) => match response {
                Ok(response) => messages::results(batch, &response),
                Err(error) => {
                    debug!(%broker, %error, "cannot send markers; trying again");
                    messages::failures(batch, ErrorCode::NetworkException)
                }
            },
            // Its partitions get new leaders long before a request to a silent broker times out.
            Some(_) = self.image.wait_until(Duration::MAX, has_left) => {
                messages::failures(batch, ErrorCode::NetworkException)
            }
        }
    }

    /// Reports written markers to their shard. Returns whether the shard accepted the report.
    fn report(&self, state_partition: i32, written: &[Delivery]) -> bool {
        let reported = self.transactions.write(state_partition, |shard, turn| {
            for Delivery {
                job_id, transactional_id, marker, partitions, scope, is_written, ..
            } in written
            {
                let written = WrittenMarkers {
                    job_id: *job_id,
                    transactional_id,
                    producer: Producer { id: marker.producer_id, epoch: marker.producer_epoch },
                    partitions,
                    scope,
                    is_written: *is_written,
                };
                shard.markers_written(&written, turn);
            }
        });
        // Nobody waits for the commit: if it fails, the next coordinator writes the markers again.
        reported.map(UncommittedReply::skip_commit).is_ok()
    }
}

#[derive(Clone, Copy, Debug)]
struct ShardRequest {
    /// Before the request is sent.
    delay: Duration,
    /// Whether the shard's last work did not arrive, and has to be handed out again.
    returns_last: bool,
}

struct EventLoop {
    parts: Arc<MarkerSender>,
    queues: MarkerQueues,
    tasks: JoinSet<Event>,
    /// The partitions of `__transaction_state` that this broker leads.
    led: BTreeSet<i32>,
    /// The shards with a request on its way or parked.
    requested: BTreeSet<i32>,
    /// The shards whose last reply was lost.
    lost_replies: BTreeSet<i32>,
    /// The shards for which a producer id is being fetched.
    awaiting_producer_id: BTreeSet<i32>,
}

impl EventLoop {
    fn new(parts: Arc<MarkerSender>) -> Self {
        Self {
            parts,
            queues: MarkerQueues::default(),
            tasks: JoinSet::new(),
            led: BTreeSet::new(),
            requested: BTreeSet::new(),
            lost_replies: BTreeSet::new(),
            awaiting_producer_id: BTreeSet::new(),
        }
    }

    fn image_changed(&mut self) {
        let image = self.parts.image.load();
        self.led = led_partitions(&image, self.parts.broker_id);
        // Drops the markers of shards that have moved, and routes those that lacked a leader.
        self.queues.keep_shards(&self.led);
        self.queues.image_changed(&image);
        let new: Vec<i32> = self.led.difference(&self.requested).copied().collect();
        for state_partition in new {
            self.fetch_work(state_partition, Duration::ZERO);
        }
    }

    fn fetch_work(&mut self, state_partition: i32, delay: Duration) {
        self.requested.insert(state_partition);
        let returns_last = self.lost_replies.contains(&state_partition);
        let request = ShardRequest { delay, returns_last };
        self.tasks.spawn(self.parts.clone().fetch_work(state_partition, request).boxed());
    }

    /// Sends everything that the queues have ready.
    fn start_due(&mut self) {
        let now_ms = monotonic_ms();
        self.queues.retry_due(now_ms, &self.parts.image.load());
        while let Some((broker, batch)) = self.queues.next_batch() {
            self.tasks.spawn(self.parts.clone().deliver(broker, batch).boxed());
        }
        while let Some((state_partition, written)) = self.queues.next_report(now_ms) {
            if !self.parts.report(state_partition, &written) {
                self.queues.report_failed(state_partition, written, now_ms);
            }
        }
        let QueueSizes { without_leader, unreported } = self.queues.sizes();
        self.parts.metrics.markers_without_leader.set(without_leader as u64);
        self.parts.metrics.unreported_markers.set(unreported as u64);
    }

    /// Handles the result of a task, and those of all others that have finished meanwhile.
    fn finished(&mut self, first: Result<Event, JoinError>) {
        let mut next = Some(first);
        while let Some(finished) = next {
            if let Some(event) = panics::propagate(finished) {
                self.handle(event);
            }
            next = self.tasks.try_join_next();
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::ShardReplied { state_partition, reply } => {
                if self.led.contains(&state_partition) {
                    let delay = self.take_work(state_partition, reply);
                    self.fetch_work(state_partition, delay);
                } else {
                    // The new leader writes all markers of its prepared transactions again.
                    self.requested.remove(&state_partition);
                    self.lost_replies.remove(&state_partition);
                }
            }
            Event::BrokerReplied { broker, results } => {
                self.queues.answered(broker, results, monotonic_ms());
            }
            Event::ProducerIdSupplied { state_partition } => {
                self.awaiting_producer_id.remove(&state_partition);
            }
        }
    }

    /// Queues the work of a shard. Returns the delay before the next request to it.
    fn take_work(&mut self, state_partition: i32, reply: ShardReply) -> Duration {
        let MarkerWork { markers, needs_producer_id } = match reply {
            ShardReply::Work(work) => work,
            ShardReply::Lost => {
                self.lost_replies.insert(state_partition);
                return SHARD_RETRY;
            }
            ShardReply::Refused => return SHARD_RETRY,
        };
        self.lost_replies.remove(&state_partition);
        if needs_producer_id && self.awaiting_producer_id.insert(state_partition) {
            self.tasks.spawn(self.parts.clone().supply_producer_id(state_partition).boxed());
        }
        // Always the current image: an older one may lack a topic that was created during the
        // transaction, whose markers would then be late.
        let image = self.parts.image.load();
        for job in markers {
            self.queues.add(Delivery::new(state_partition, job), &image);
        }
        Duration::ZERO
    }
}

/// The partitions of `__transaction_state` that a broker leads.
fn led_partitions(image: &MetadataImage, broker: BrokerId) -> BTreeSet<i32> {
    let Some(topic) = image.topic(TRANSACTION_STATE) else { return BTreeSet::new() };
    let led = (0..).zip(&topic.partitions).filter(|(_, found)| found.leader == Some(broker));
    led.map(|(number, _)| number).collect()
}

async fn sleep_until(deadline_ms: Option<u64>) {
    match deadline_ms {
        Some(deadline_ms) => {
            sleep(Duration::from_millis(deadline_ms.saturating_sub(monotonic_ms()))).await;
        }
        None => pending().await,
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::types::{Uuid, Zxid};

    use super::*;
    use ottla_metadata::image::{PartitionImage, TopicImage};

    #[test]
    fn a_broker_serves_the_shards_that_it_leads() {
        let mut image = MetadataImage::default();
        assert_eq!(led_partitions(&image, BrokerId(1)), BTreeSet::new());
        let leaders = [Some(1), None, Some(2), Some(1)];
        let partitions = leaders.map(|leader| PartitionImage {
            leader: leader.map(BrokerId),
            ..PartitionImage::default()
        });
        let topic = TopicImage {
            name: TRANSACTION_STATE.into(),
            id: Uuid([1; 16]),
            partitions: partitions.to_vec(),
            node_version: 0,
            czxid: Zxid(1),
        };
        image.topics.insert(TRANSACTION_STATE.into(), Arc::new(topic));
        assert_eq!(led_partitions(&image, BrokerId(1)), BTreeSet::from([0, 3]));
    }
}
