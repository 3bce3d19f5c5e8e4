//! The background task of a `Consumer`, which fetches ahead of its polls. It owns the positions;
//! everything slow is a future in `work` that ends in an [`Event`]. Each broker has at most one
//! fetch in flight.
//!
//! A `generation` numbers an assignment or seek, so that responses for an earlier position can be
//! discarded. It is not the generation of a consumer group.

mod answers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::messages::fetch::{FetchRequest, FetchResponse};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::fetched::FetchedPartition;
use super::session::{FetchPosition, LAST_VERSION_BY_NAME, fetch_topics};
use super::{Buffered, ConsumerOptions, Position};
use crate::cluster::{
    Backoff, Cluster, ClusterMetadata, EARLIEST_TIMESTAMP, LATEST_TIMESTAMP, OffsetAnswer,
};

/// The maximum sleep when no timer is set.
const IDLE: Duration = Duration::from_secs(3_600);

/// Sent by the consumer.
pub(super) enum Command {
    Read { partition: TopicPartition, generation: u64, position: Position },
    Stop { partition: TopicPartition },
}

/// Sent to the consumer.
pub(super) struct Outcome {
    pub partition: TopicPartition,
    pub generation: u64,
    /// Its contribution to [`Buffered::bytes`].
    pub bytes: usize,
    pub result: Result<FetchedPartition, ClientError>,
}

/// The results that the task waits for.
enum Event {
    Fetched(BrokerId, Vec<RequestedPartition>, Result<FetchResponse, ClientError>),
    /// The answers to ListOffsets, after the requested partitions with their generations.
    Listed(Vec<(TopicPartition, u64)>, Vec<OffsetAnswer>),
    Refreshed(Result<Arc<ClusterMetadata>, ClientError>),
}

/// A partition in a fetch request.
struct RequestedPartition {
    partition: TopicPartition,
    generation: u64,
    position: i64,
}

/// The state of an assigned partition.
struct Reading {
    generation: u64,
    state: ReadState,
    /// The end of the pause after a failure.
    not_before: Option<Instant>,
    backoff: Backoff,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadState {
    /// The next fetch begins at this offset.
    At(i64),
    /// The offset of this position must be requested.
    Unresolved(Position),
    /// A ListOffsets request for this position is in flight.
    Resolving(Position),
    /// Paused by an error that was reported to the consumer.
    Failed,
}

pub(super) struct Fetcher {
    cluster: Cluster,
    options: ConsumerOptions,
    /// Counts the bytes that were fetched but not polled yet.
    buffered: Arc<Buffered>,
    outcomes: mpsc::UnboundedSender<Outcome>,
    reading: BTreeMap<TopicPartition, Reading>,
    /// Brokers with a fetch in flight.
    fetching: BTreeSet<BrokerId>,
    work: FuturesUnordered<BoxFuture<'static, Event>>,
    /// Whether to refresh the metadata, because a leader is unknown or a request has failed.
    refresh_wanted: bool,
    refreshing: bool,
    refresh_not_before: Instant,
    refresh_backoff: Backoff,
}

impl Fetcher {
    pub(crate) fn new(
        cluster: Cluster,
        options: ConsumerOptions,
        buffered: Arc<Buffered>,
        outcomes: mpsc::UnboundedSender<Outcome>,
    ) -> Self {
        let refresh_backoff = cluster.backoff();
        Self {
            cluster,
            options,
            buffered,
            outcomes,
            reading: BTreeMap::new(),
            fetching: BTreeSet::new(),
            work: FuturesUnordered::new(),
            refresh_wanted: false,
            refreshing: false,
            refresh_not_before: Instant::now(),
            refresh_backoff,
        }
    }

    pub(crate) async fn run(
        mut self,
        mut commands: mpsc::UnboundedReceiver<Command>,
        stop: CancellationToken,
    ) {
        let buffered = Arc::clone(&self.buffered);
        loop {
            let now = Instant::now();
            let next = self.start(now).unwrap_or(now + IDLE);
            tokio::select! {
                () = stop.cancelled() => return,
                command = commands.recv() => match command {
                    Some(command) => self.execute(command),
                    None => return,
                },
                Some(event) = self.work.next(), if !self.work.is_empty() => self.handle(event),
                // A poll may have made room in the prefetch buffer.
                () = buffered.polled.notified() => {}
                () = tokio::time::sleep_until(next) => {}
            }
            while let Ok(command) = commands.try_recv() {
                self.execute(command);
            }
        }
    }

    fn execute(&mut self, command: Command) {
        match command {
            Command::Stop { partition } => {
                self.reading.remove(&partition);
            }
            Command::Read { partition, generation, position } => {
                let state = match position {
                    Position::Offset(offset) => ReadState::At(offset),
                    position => ReadState::Unresolved(position),
                };
                let backoff = self.cluster.backoff();
                let reading = Reading { generation, state, not_before: None, backoff };
                self.reading.insert(partition, reading);
            }
        }
    }

    /// Starts all requests that are due. Returns the time of the next check, if any is scheduled.
    fn start(&mut self, now: Instant) -> Option<Instant> {
        self.start_listing(now);
        self.start_fetches(now);
        let pauses = self.reading.values().filter_map(|reading| reading.not_before);
        let mut next = pauses.filter(|&time| time > now).min();
        if self.refresh_wanted && !self.refreshing {
            if self.refresh_not_before <= now {
                self.start_refresh();
            } else {
                next = next.into_iter().chain([self.refresh_not_before]).min();
            }
        }
        next
    }

    /// Requests the offsets of partitions whose position is not an offset yet.
    fn start_listing(&mut self, now: Instant) {
        let mut wanted = Vec::new();
        let mut requested = Vec::new();
        for (partition, reading) in &mut self.reading {
            let ReadState::Unresolved(position) = reading.state else {
                continue;
            };
            if reading.not_before.is_some_and(|time| time > now) {
                continue;
            }
            let timestamp = match position {
                Position::Earliest => EARLIEST_TIMESTAMP,
                Position::Latest => LATEST_TIMESTAMP,
                Position::Timestamp(timestamp) => timestamp.max(0),
                Position::Offset(offset) => {
                    reading.state = ReadState::At(offset);
                    continue;
                }
            };
            reading.state = ReadState::Resolving(position);
            wanted.push((partition.clone(), timestamp));
            requested.push((partition.clone(), reading.generation));
        }
        if wanted.is_empty() {
            return;
        }
        let (cluster, isolation) = (self.cluster.clone(), self.options.isolation);
        self.work.push(Box::pin(async move {
            Event::Listed(requested, cluster.list_offsets(&wanted, isolation).await)
        }));
    }

    /// Sends a fetch to each leader of an assigned partition that has none in flight, unless the
    /// prefetch buffer is full.
    fn start_fetches(&mut self, now: Instant) {
        if self.buffered.bytes.load(Ordering::Acquire) >= self.options.prefetch_bytes {
            return;
        }
        let metadata = self.cluster.metadata();
        let mut fetches: BTreeMap<BrokerId, Vec<RequestedPartition>> = BTreeMap::new();
        for (partition, reading) in &self.reading {
            let ReadState::At(position) = reading.state else {
                continue;
            };
            if reading.not_before.is_some_and(|time| time > now) {
                continue;
            }
            let topic = metadata.topic(&partition.topic);
            match topic.and_then(|topic| topic.leader(partition.partition).ok()) {
                Some(leader) if self.fetching.contains(&leader) => {}
                Some(leader) => fetches.entry(leader).or_default().push(RequestedPartition {
                    partition: partition.clone(),
                    generation: reading.generation,
                    position,
                }),
                None => self.refresh_wanted = true,
            }
        }
        for (broker, mut requested) in fetches {
            // A broker fills its response in this order, so the same partition must not always
            // come first.
            let begin = fastrand::usize(..requested.len().max(1));
            requested.rotate_left(begin);
            self.start_fetch(broker, requested, &metadata);
        }
    }

    fn start_fetch(
        &mut self,
        broker: BrokerId,
        requested: Vec<RequestedPartition>,
        metadata: &ClusterMetadata,
    ) {
        let (request, version_max) = self.fetch_request(&requested, metadata);
        let cluster = self.cluster.clone();
        self.fetching.insert(broker);
        self.work.push(Box::pin(async move {
            let answer = async {
                let connection = cluster.connection(broker).await?;
                connection.dispatch(version_max, &request).await?.await
            };
            let answer = answer.await;
            Event::Fetched(broker, requested, answer)
        }));
    }

    /// Also returns the highest version that the request can be sent in.
    fn fetch_request(
        &self,
        requested: &[RequestedPartition],
        metadata: &ClusterMetadata,
    ) -> (FetchRequest, i16) {
        let topics = fetch_topics(requested.iter().map(
            |RequestedPartition { partition, position, .. }| {
                let topic = metadata.topic(&partition.topic);
                let known = topic.and_then(|topic| topic.partition(partition.partition).ok());
                let position = FetchPosition {
                    topic_id: topic.map(|topic| topic.id).unwrap_or_default(),
                    leader_epoch: known.map_or(-1, |known| known.leader_epoch),
                    offset: *position,
                    max_bytes: self.options.partition_fetch_bytes,
                };
                (partition, position)
            },
        ));
        let lacks_id = topics.iter().any(|topic| topic.topic_id.is_zero());
        let version_max = if lacks_id { LAST_VERSION_BY_NAME } else { i16::MAX };
        let request = FetchRequest {
            max_wait_ms: self.options.fetch_max_wait_ms,
            min_bytes: self.options.fetch_min_bytes,
            max_bytes: self.options.fetch_max_bytes,
            isolation_level: self.options.isolation.wire(),
            topics,
            rack_id: self.options.rack.as_str().into(),
            ..FetchRequest::default()
        };
        (request, version_max)
    }

    fn start_refresh(&mut self) {
        self.refreshing = true;
        self.refresh_wanted = false;
        let cluster = self.cluster.clone();
        let topics: BTreeSet<Arc<str>> =
            self.reading.keys().map(|partition| Arc::clone(&partition.topic)).collect();
        self.work.push(Box::pin(async move {
            let topics: Vec<&str> = topics.iter().map(|topic| &**topic).collect();
            // From a random broker: one that is cut off would keep naming the old leader.
            Event::Refreshed(cluster.refresh_anywhere(&topics).await)
        }));
    }
}
