//! Serves the fetches of followers.
//!
//! First applies the positions that the follower reports, which may commit records. Then it reads
//! the partitions that have something to send, or waits for them.
//!
//! The connection's `FollowerSession` remembers the positions, so a request lists only those that
//! changed. A partition is *due* if it may have something to send; appends mark it so. A
//! *successor* is the result of a later election, which a follower may learn of before this broker.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::monotonic_ms;
use ottla_common::types::{BrokerEpoch, BrokerId};
use ottla_protocol::ErrorCode;
use ottla_protocol::frame::EncodedFrame;
use ottla_protocol::messages::fetch::request::FetchPartition;
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::messages::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::wire::Records;
use tokio::time::Instant;

use super::read::{failure, must_be_sent, sends_to_followers, success, topic_response};
use super::{Limits, TOPIC_IDS_FROM, top_level_error};
use crate::handlers::shared::context::Context;
use crate::network::{Close, Reply};
use crate::replication::catch_up::SentRecords;
use crate::replication::fetch_fields::{
    add_cleaned_offset, cleaned_offset, flushed_offset, last_answer, set_answered_at, successors,
};
use crate::replication::fetch_sessions::{FINAL_EPOCH, INITIAL_EPOCH, NO_SESSION, TopicKey};
use crate::replication::follower_session::{FollowerSession, Key, Listed, Position};
use crate::replication::partition::leading::{FollowerPosition, Leading};
use crate::replication::partition::{
    Fetcher, Partition, PartitionRead, ReadPurpose, ReadRefused, ReadRequest, Reader,
};
use crate::replication::rules::leadership::Ends;
use crate::replication::rules::leadership::succession::FETCH_WAIT_MAX_MS;
use crate::replication::throttle::Throttle;

/// The longest that a follower's fetch waits.
const WAIT_MAX: Duration = Duration::from_millis(FETCH_WAIT_MAX_MS);

pub(crate) type Follower = (BrokerId, BrokerEpoch);

/// Returns the follower that sent this fetch; `None` if it came from a consumer. Fails with
/// CLUSTER_AUTHORIZATION_FAILED if the connection is not authenticated as that broker, and
/// STALE_BROKER_EPOCH if the broker has registered again since.
pub(crate) fn of(context: &Context, request: &FetchRequest) -> Result<Option<Follower>, ErrorCode> {
    let (replica_id, broker_epoch) = match request.replica_id {
        ..0 => (request.replica_state.replica_id, request.replica_state.replica_epoch),
        replica_id => (replica_id, -1),
    };
    if replica_id < 0 {
        return Ok(None);
    }
    let broker_id = BrokerId(replica_id);
    let is_proved = context.connection.peer_broker.get() == Some(&broker_id);
    // Earlier versions lack the broker epoch, and Ottla's brokers do not use them.
    if !is_proved || context.version() < TOPIC_IDS_FROM || broker_epoch < 0 {
        return Err(ErrorCode::ClusterAuthorizationFailed);
    }
    let broker_epoch = BrokerEpoch(broker_epoch);
    let known = context.image.brokers.get(&broker_id);
    if known.is_some_and(|known| known.broker_epoch > broker_epoch) {
        return Err(ErrorCode::StaleBrokerEpoch);
    }
    Ok(Some((broker_id, broker_epoch)))
}

pub(crate) async fn serve(
    context: Context,
    request: FetchRequest,
    follower: Follower,
    limits: Limits,
) -> Result<Reply, Close> {
    note_successors(&context, &request, follower.0);
    let session = match session_of(&context, &request, follower.0) {
        Ok(session) => session,
        Err(error) => return top_level_error(&context.answer(), error).map(Reply::Now),
    };
    let listed = listed(&context, &request, follower);
    let topics = request.forgotten_topics_data.iter();
    let forgotten: Vec<Key> = topics
        .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic_id, *partition)))
        .collect();
    let epoch = match session.begin(request.session_epoch, listed, &forgotten) {
        Ok(epoch) => epoch,
        Err(error) => return top_level_error(&context.answer(), error).map(Reply::Now),
    };
    // The follower echoes the time of the last response that it received. That proves that it still
    // followed this leader then, which counts when the coordinators are unreachable.
    if let Some(answered_at_ms) = last_answer(&request) {
        session.had_answer_of(answered_at_ms, monotonic_ms());
    }
    let limits = Limits { wait: limits.wait.min(WAIT_MAX), ..limits };
    let mut fetch = Fetch {
        context,
        follower: follower.0,
        session,
        epoch,
        limits,
        found: Vec::new(),
        size: 0,
        is_urgent: false,
    };
    fetch.read().await;
    // Without a session, the follower cannot send another request before this one is answered, for
    // example to report what it has flushed.
    let begins_session = request.session_epoch == INITIAL_EPOCH;
    if begins_session || fetch.is_enough() || limits.wait.is_zero() {
        return fetch.respond().map(Reply::Now);
    }
    Ok(Reply::Later(Box::pin(fetch.respond_later(Instant::now() + limits.wait))))
}

/// Ends leaderships that the follower has left because of a later leader epoch.
fn note_successors(context: &Context, request: &FetchRequest, follower: BrokerId) {
    for topic in &request.forgotten_topics_data {
        let Some(name) = context.image.topic_by_id(topic.topic_id).map(|topic| &topic.name) else {
            continue;
        };
        for (number, successor) in successors(topic) {
            let found = context.parts.replicas.partition(name, number).ok();
            if let Some(partition) = found.filter(|found| found.topic_id() == topic.topic_id) {
                partition.step_aside(follower, successor);
            }
        }
    }
}

/// Returns the connection's fetch session, or creates one if the request starts it.
fn session_of(
    context: &Context,
    request: &FetchRequest,
    follower: BrokerId,
) -> Result<Arc<FollowerSession>, ErrorCode> {
    let mut attachment = context.connection.attachment.lock();
    let known = attachment.clone().and_then(|known| known.downcast::<FollowerSession>().ok());
    match request.session_epoch {
        FINAL_EPOCH => Ok(FollowerSession::new(follower, NO_SESSION)),
        INITIAL_EPOCH => {
            let session = FollowerSession::new(follower, fastrand::i32(1..=i32::MAX));
            *attachment = Some(session.clone());
            Ok(session)
        }
        _ => known
            .filter(|known| known.id() == request.session_id)
            .ok_or(ErrorCode::FetchSessionIdNotFound),
    }
}

/// Applies the positions in the request, and returns the partitions for the session.
fn listed(context: &Context, request: &FetchRequest, follower: Follower) -> Vec<Listed> {
    let now_ms = monotonic_ms();
    let mut listed = Vec::with_capacity(request.topics.iter().map(|t| t.partitions.len()).sum());
    for topic in &request.topics {
        let name = context.image.topic_by_id(topic.topic_id).map(|topic| &topic.name);
        for wanted in &topic.partitions {
            let found = name.ok_or(ErrorCode::UnknownTopicId).and_then(|name| {
                let found = context.parts.replicas.partition(name, wanted.partition)?;
                let is_same = found.topic_id() == topic.topic_id;
                is_same.then_some(found).ok_or(ErrorCode::InconsistentTopicId)
            });
            // If this leader does not know the follower as a replica yet, the error makes the
            // follower report its position again.
            let found = found.and_then(|partition| {
                note(context, &partition, wanted, follower, now_ms)?;
                Ok(partition)
            });
            let position = Position {
                current_leader_epoch: wanted.current_leader_epoch,
                fetch_offset: wanted.fetch_offset,
                last_fetched_epoch: wanted.last_fetched_epoch,
                max_bytes: wanted.partition_max_bytes,
            };
            listed.push(((topic.topic_id, wanted.partition), position, found));
        }
    }
    listed
}

/// Applies a follower's position in one partition.
fn note(
    context: &Context,
    partition: &Arc<Partition>,
    wanted: &FetchPartition,
    follower: Follower,
    now_ms: u64,
) -> Result<(), ErrorCode> {
    let position = FollowerPosition {
        follower,
        current_leader_epoch: wanted.current_leader_epoch,
        last_fetched_epoch: wanted.last_fetched_epoch,
        log_start_offset: wanted.log_start_offset,
        ends: Ends { log_end_offset: wanted.fetch_offset, flushed_offset: flushed_offset(wanted) },
        cleaned_offset: cleaned_offset(&wanted.unknown_tagged_fields),
        now_ms,
    };
    // True if the follower should join the ISR; the partition is then queued for that change.
    if partition.follower_fetched(position)? {
        context.parts.replicas.candidates().add(partition);
    }
    // Consumers of this follower may wait for records to be committed, while no produce
    // request has asked this leader for the necessary flush.
    if sends_to_followers(context)
        && position.ends.flushed_offset > partition.log().figures().offsets.flushed
    {
        partition.replica().flush_tail();
    }
    Ok(())
}

/// Tells a follower that needs evicted records where to start instead.
fn refusal(refused: &ReadRefused, partition: Option<Arc<Partition>>) -> PartitionData {
    let mut data = failure(refused);
    let moved = partition.filter(|_| refused.code == ErrorCode::OffsetMovedToTieredStorage);
    let start = moved.and_then(|it| ottla_common::tasks::block_in_place(|| it.log().local_start()));
    data.unknown_tagged_fields.extend(start.map(|start| start.field()));
    data
}

/// Tells the follower how far all replicas are compacted.
fn with_cleaned_offset(mut data: PartitionData, partition: &Partition) -> PartitionData {
    add_cleaned_offset(&mut data.unknown_tagged_fields, partition.log().cleaned_everywhere());
    data
}

/// A follower's fetch in progress.
struct Fetch {
    context: Context,
    follower: BrokerId,
    session: Arc<FollowerSession>,
    /// The session's epoch as of this fetch. It differs once the follower's next fetch has arrived.
    epoch: i32,
    limits: Limits,
    found: Vec<(Key, PartitionData)>,
    /// The total size of the records.
    size: usize,
    /// Whether the response must not wait for more records.
    is_urgent: bool,
}

impl Fetch {
    fn is_enough(&self) -> bool {
        self.is_urgent || self.size as u64 >= self.limits.min_bytes
    }

    /// Reads the partitions that are due, as far as there is room. Throttled partitions stay due
    /// for the next fetch.
    async fn read(&mut self) {
        let mut throttled = Vec::new();
        self.read_due(&mut throttled).await;
        throttled.into_iter().for_each(|key| self.session.put_back(key));
    }

    async fn read_due(&mut self, throttled: &mut Vec<Key>) {
        while self.size < self.limits.max_bytes || self.size == 0 {
            // The next fetch may have brought new positions during a wait for the disk.
            if self.session.is_overtaken(self.epoch) {
                return;
            }
            let Some((key, position, partition)) = self.session.next_due() else { return };
            let is_throttled =
                partition.as_ref().is_ok_and(|known| known.is_throttled_for(self.follower));
            if is_throttled && self.throttle().is_exceeded() {
                throttled.push(key);
                continue;
            }
            let left = self.limits.max_bytes.saturating_sub(self.size);
            let request = ReadRequest {
                offset: position.fetch_offset,
                end_offset: i64::MAX,
                max_bytes: usize::try_from(position.max_bytes).unwrap_or(0).min(left),
                min_one_batch: self.size == 0,
                reader: Reader::Follower,
                purpose: ReadPurpose::Fetch(Fetcher {
                    follower_allowed: false,
                    current_leader_epoch: position.current_leader_epoch,
                    last_fetched_epoch: position.last_fetched_epoch,
                }),
            };
            let read_began = Instant::now();
            let read = match partition {
                Ok(ref partition) => {
                    partition.read(request).await.map(|it| (it, partition.clone()))
                }
                Err(code) => Err(code.into()),
            };
            let data = match read {
                Ok((read, partition)) => {
                    let has_more = partition.log().log_end_offset() > position.fetch_offset;
                    if read.records.is_empty() && read.diverging_epoch.is_none() && has_more {
                        // Its next batch does not fit any more, so waiting would add nothing.
                        self.is_urgent |= self.size > 0;
                        self.session.put_back(key);
                        return;
                    }
                    if !read.records.is_empty() {
                        // Waiting for `min_bytes` would only delay the rest.
                        self.is_urgent |= read.next_offset < partition.log().log_end_offset();
                        self.note_sent(key, position, &partition, &read, read_began);
                    }
                    with_cleaned_offset(success(read), &partition)
                }
                Err(refused) => refusal(&refused, partition.ok()),
            };
            let size = self.take(key, data);
            if is_throttled {
                self.throttle().count(size as u64);
            }
        }
    }

    fn note_sent(
        &self,
        key: Key,
        position: Position,
        partition: &Partition,
        read: &PartitionRead,
        read_began: Instant,
    ) {
        let PartitionRead { next_offset, high_watermark, .. } = *read;
        let fetch_offset = position.fetch_offset;
        let sent = SentRecords { fetch_offset, next_offset, high_watermark, read_began };
        self.session.note_in_flight(key, position, self.epoch);
        if !sent.is_backlog() {
            return self.session.note_sent(key, sent, Duration::ZERO);
        }
        self.session.note_sent(
            key,
            sent,
            partition.log().pause_after_read(read, read_began.elapsed()),
        );
        // Producers wait for this replica after all.
        if !partition.leading().is_some_and(Leading::commits) {
            self.session.hurry(key);
        }
    }

    fn throttle(&self) -> &Throttle {
        &self.context.parts.replicas.throttles().leader
    }

    /// Adds a partition to the response. Returns the size of its records.
    fn take(&mut self, key: Key, data: PartitionData) -> usize {
        let size = data.records.as_ref().map_or(0, Records::len);
        let is_urgent = must_be_sent(&data);
        self.size += size;
        self.is_urgent |= is_urgent;
        self.found.push((key, PartitionData { partition_index: key.1, ..data }));
        size
    }

    async fn respond_later(mut self, deadline: Instant) -> Result<EncodedFrame, Close> {
        loop {
            let wakes_at = self.session.resumes_at().map_or(deadline, |at| at.min(deadline));
            let _ = tokio::time::timeout_at(wakes_at, self.session.changed()).await;
            if self.session.is_overtaken(self.epoch) {
                return self.respond();
            }
            self.read().await;
            if Instant::now() >= deadline || self.is_enough() {
                return self.respond();
            }
        }
    }

    /// Responds with what was read, and with new high watermarks of other partitions.
    fn respond(mut self) -> Result<EncodedFrame, Close> {
        for (key, partition) in self.session.take_committed() {
            let data = PartitionData {
                partition_index: key.1,
                high_watermark: partition.high_watermark(),
                last_stable_offset: partition.log().last_stable_offset(),
                log_start_offset: partition.log().log_start_offset(),
                records: Some(Records::default()),
                ..PartitionData::default()
            };
            self.found.push((key, with_cleaned_offset(data, &partition)));
        }
        self.context.parts.metrics.replicated_bytes.add(self.size as u64);
        let session_id = self.session.id();
        let mut response = FetchResponse { session_id, ..FetchResponse::default() };
        // The follower echoes this time in its next fetch; see `serve`.
        set_answered_at(&mut response, monotonic_ms());
        for ((topic_id, _), data) in self.found {
            match response.responses.last_mut().filter(|topic| topic.topic_id == topic_id) {
                Some(topic) => topic.partitions.push(data),
                None => {
                    let mut topic = topic_response(&TopicKey::Id(topic_id));
                    topic.partitions.push(data);
                    response.responses.push(topic);
                }
            }
        }
        self.context.answer().encode(response)
    }
}
