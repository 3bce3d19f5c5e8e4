//! Serves a consumer's fetch: reads the partitions, waits until there is enough to return, and
//! builds the response.

use std::sync::Arc;

use ottla_common::types::{BrokerId, TopicId};
use ottla_metadata::config::broker::RACK_AWARE_SELECTOR;
use ottla_protocol::ErrorCode;
use ottla_protocol::frame::EncodedFrame;
use ottla_protocol::messages::fetch::response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint,
    PartitionData,
};
use ottla_protocol::messages::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::traffic::Traffic;
use ottla_protocol::wire::{KafkaString, Records};
use tokio::time::Instant;

use super::{Limits, positions, top_level_error};
use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::{Answer, Context};
use crate::handlers::shared::topics::node_endpoints;
use crate::network::Close;
use crate::replication::fetch_sessions::{FetchContext, PartitionNews, TopicKey, WantedPartition};
use crate::replication::partition::{
    Fetcher, Partition, PartitionRead, ReadPurpose, ReadRefused, ReadRequest, Reader,
};
use crate::replication::rules::read_replica::preferred;
use crate::replication::waiting::FetchWaiter;

/// The first versions whose response can name the new leader, and its endpoint.
const LEADER_HINTS_FROM: i16 = 12;
const ENDPOINTS_FROM: i16 = 16;

/// A consumer's fetch in progress.
pub(crate) struct ConsumerFetch {
    context: Context,
    session: FetchContext,
    limits: Limits,
    /// The consumer's rack, if it may be sent to a follower there.
    rack: Option<String>,
}

/// The first version in which consumers may read from followers.
const FOLLOWER_READS_FROM: i16 = 11;

/// The consumer's rack, if it named one and this broker uses racks for replica selection.
pub(crate) fn rack_of(context: &Context, request: &FetchRequest) -> Option<String> {
    let cares = sends_to_followers(context) && !request.rack_id.is_empty();
    cares.then(|| request.rack_id.to_string())
}

/// Whether this broker sends consumers to followers in their rack.
pub(crate) fn sends_to_followers(context: &Context) -> bool {
    let selector = context.parts.config.replication.replica_selector_class.as_deref();
    selector == Some(RACK_AWARE_SELECTOR)
}

/// The results of one read, one for each wanted partition.
pub(crate) struct FetchRead {
    partitions: Vec<PartitionData>,
    /// The total size of the records.
    size: u64,
    /// Whether the client must learn of something other than records.
    is_urgent: bool,
    /// Whether a partition has records beyond those that were read. Waiting would only delay them.
    is_behind: bool,
    /// The number of partitions that may have records later, unlike those that do not exist.
    readable: usize,
}

impl ConsumerFetch {
    pub(crate) fn new(
        context: Context,
        session: FetchContext,
        limits: Limits,
        rack: Option<String>,
    ) -> Self {
        Self { context, session, limits, rack }
    }

    pub(crate) fn len(&self) -> usize {
        self.session.wanted.len()
    }

    /// Whether the response should be sent now.
    pub(crate) fn is_enough(&self, read: &FetchRead) -> bool {
        let Limits { wait, min_bytes, .. } = self.limits;
        let has_enough = read.size >= min_bytes || (read.is_behind && read.size > 0);
        wait.is_zero() || read.is_urgent || read.readable == 0 || has_enough
    }

    /// Reads what is available now. Waits only for the disk.
    pub(crate) async fn read(&self) -> FetchRead {
        let mut read = FetchRead {
            partitions: Vec::with_capacity(self.session.wanted.len()),
            size: 0,
            is_urgent: false,
            is_behind: false,
            readable: 0,
        };
        let mut left = self.limits.max_bytes;
        for wanted in &self.session.wanted {
            let is_first = read.size == 0;
            let found = self.read_partition(wanted, left, is_first).await;
            let (mut data, is_behind) = found.unwrap_or_else(|refused| (failure(&refused), false));
            read.is_behind |= is_behind;
            data.partition_index = wanted.key.1;
            let size = data.records.as_ref().map_or(0, Records::len);
            left = left.saturating_sub(size);
            read.size += size as u64;
            // A consumer of several topics must not busy-loop because one was deleted: this error
            // is sent with the records of the others, or at the end of the wait.
            if !is_set_aside(&data) {
                read.readable += 1;
                read.is_urgent |= must_be_sent(&data);
            }
            self.set_current_leader(wanted, &mut data);
            read.partitions.push(data);
        }
        read
    }

    /// Also returns whether the partition has more records for this consumer.
    async fn read_partition(
        &self,
        wanted: &WantedPartition,
        left: usize,
        is_first: bool,
    ) -> Result<(PartitionData, bool), ReadRefused> {
        let partition = self.find(wanted)?;
        let nearer = self.nearer(&partition, wanted);
        let partition_max = usize::try_from(wanted.max_bytes).unwrap_or(0);
        let reader = Reader::Consumer(self.limits.isolation);
        let request = ReadRequest {
            offset: wanted.fetch_offset,
            end_offset: i64::MAX,
            // A consumer that is sent elsewhere gets everything except records.
            max_bytes: if nearer.is_some() { 0 } else { partition_max.min(left) },
            min_one_batch: is_first && nearer.is_none(),
            reader,
            purpose: ReadPurpose::Fetch(Fetcher {
                follower_allowed: self.context.version() >= FOLLOWER_READS_FROM,
                current_leader_epoch: wanted.current_leader_epoch,
                last_fetched_epoch: wanted.last_fetched_epoch,
            }),
        };
        // Before the read: a record that arrives during it is no backlog, and must not end a wait.
        let end = partition.upper_bound(reader);
        let read = partition.read(request).await?;
        let nearer = nearer.filter(|_| read.diverging_epoch.is_none());
        let is_behind = read.next_offset < end;
        let preferred_read_replica = nearer.map_or(-1, |id| id.0);
        Ok((PartitionData { preferred_read_replica, ..success(read) }, is_behind))
    }

    /// The follower in the consumer's rack from which it should read instead, if any.
    fn nearer(&self, partition: &Partition, wanted: &WantedPartition) -> Option<BrokerId> {
        let rack = self.rack.as_deref()?;
        let in_sync = partition.leading()?.in_sync_followers();
        let leader = self.context.parts.broker_id;
        preferred(&self.context.image, leader, &in_sync, rack, wanted.fetch_offset)
    }

    fn find(&self, wanted: &WantedPartition) -> Result<Arc<Partition>, ErrorCode> {
        let (name, id) = match &wanted.key.0 {
            TopicKey::Name(name) => (name, None),
            TopicKey::Id(id) => {
                let topic = self.context.image.topic_by_id(*id);
                (&topic.ok_or(ErrorCode::UnknownTopicId)?.name, Some(*id))
            }
        };
        if !self.context.is_authorized(Operation::Read, Resource::Topic(name)) {
            return Err(ErrorCode::TopicAuthorizationFailed);
        }
        self.context.check_forced_for(name)?;
        let partition = self.context.parts.replicas.partition(name, wanted.key.1)?;
        if id.is_some_and(|id| id != partition.topic_id()) {
            return Err(ErrorCode::InconsistentTopicId);
        }
        // Such a follower gets no more records, and a consumer in its rack would stay for minutes.
        if partition.log().is_stalled() && !self.is_in_sync(name, wanted.key.1) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        Ok(partition)
    }

    fn is_in_sync(&self, topic: &str, partition: i32) -> bool {
        let parts = &self.context.parts;
        let image = parts.image.load_for_routing();
        let state = image.topic(topic).and_then(|topic| topic.partition(partition));
        state.is_some_and(|state| state.isr.contains(&parts.broker_id))
    }

    /// Waits until enough is available or the deadline has passed, and responds with what is
    /// available then. `is_cold` says that the first read has missed the page cache.
    pub(crate) async fn respond_later(
        mut self,
        is_cold: bool,
        deadline: Instant,
    ) -> Result<EncodedFrame, Close> {
        if is_cold
            && let read = self.read().await
            && self.is_enough(&read)
        {
            return self.respond(read);
        }
        // Registers with the partitions before checking them again, so that no append is missed.
        let mut waiter = FetchWaiter::new();
        let mut watched = Vec::with_capacity(self.session.wanted.len());
        for (index, wanted) in self.session.wanted.iter().enumerate() {
            let Ok(partition) = self.find(wanted) else { continue };
            partition.watch(&mut waiter);
            watched.push((partition, index));
        }
        let read = loop {
            while !self.is_worth_reading(&watched) && waiter.wait(deadline).await {}
            // Leaders may have changed meanwhile.
            self.context.image = self.context.parts.image.load();
            let read = self.read().await;
            // The estimate can be too high by an index interval, so check what was actually read.
            if self.is_enough(&read) || !waiter.wait(deadline).await {
                break read;
            }
        };
        self.respond(read)
    }

    fn count_traffic(&self, read: &FetchRead) {
        let Context { parts, image, header, .. } = &self.context;
        for (wanted, data) in self.session.wanted.iter().zip(&read.partitions) {
            let consumed_bytes = data.records.as_ref().map_or(0, Records::len) as u64;
            if consumed_bytes == 0 {
                continue;
            }
            let topic: &str = match &wanted.key.0 {
                TopicKey::Name(name) => name,
                TopicKey::Id(id) => image.topic_by_id(*id).map_or("", |topic| &topic.name),
            };
            let traffic = Traffic { consumed_bytes, ..Traffic::default() };
            parts.metrics.count_traffic(topic, header.client_id.as_deref(), traffic);
        }
    }

    /// Whether another read may return enough records, or an error.
    fn is_worth_reading(&self, watched: &[(Arc<Partition>, usize)]) -> bool {
        let mut available = 0;
        for (partition, index) in watched {
            let Some(wanted) = self.session.wanted.get(*index) else { continue };
            let may_follow = self.context.version() >= FOLLOWER_READS_FROM;
            if partition.check_serves(wanted.current_leader_epoch, may_follow).is_err() {
                return true;
            }
            let here = partition
                .available_bytes(wanted.fetch_offset, Reader::Consumer(self.limits.isolation));
            if here > u64::try_from(wanted.max_bytes).unwrap_or(0) {
                return true;
            }
            available += here;
        }
        available >= self.limits.min_bytes
    }

    pub(crate) fn respond(&self, read: FetchRead) -> Result<EncodedFrame, Close> {
        let answer = self.context.answer();
        if self.context.charge.as_ref().is_some_and(|charge| !charge.fetched(read.size)) {
            return self.respond_nothing(&answer);
        }
        self.count_traffic(&read);
        positions::note(&self.context, &self.limits, &self.session.wanted, &read.partitions);
        // The session selects what to send: an incremental response omits unchanged partitions.
        let news: Vec<_> = read.partitions.iter().map(news_of).collect();
        let selection = match self.session.finish(&news) {
            Ok(selection) => selection,
            Err(error) => return top_level_error(&answer, error),
        };
        let included = self.session.wanted.iter().zip(read.partitions).zip(&selection.is_included);
        let mut response =
            FetchResponse { session_id: selection.session_id, ..FetchResponse::default() };
        let mut present: Option<&TopicKey> = None;
        for ((wanted, data), _) in included.filter(|(_, is_included)| **is_included) {
            let topic = &wanted.key.0;
            if present != Some(topic) {
                response.responses.push(topic_response(topic));
                present = Some(topic);
            }
            if let Some(last) = response.responses.last_mut() {
                last.partitions.push(data);
            }
        }
        self.add_endpoints(&mut response, &answer);
        answer.encode(response)
    }

    /// Responds to a client that has exceeded its quota.
    fn respond_nothing(&self, answer: &Answer) -> Result<EncodedFrame, Close> {
        match self.context.parts.fetch_sessions.end_throttled(&self.session) {
            Ok(session_id) => {
                answer.encode(FetchResponse { session_id, ..FetchResponse::default() })
            }
            Err(error) => top_level_error(answer, error),
        }
    }

    /// Adds the current leader if the client asked the wrong broker (KIP-951).
    fn set_current_leader(&self, wanted: &WantedPartition, data: &mut PartitionData) {
        let hinted = [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch];
        let is_hinted = hinted.iter().any(|error| error.code() == data.error_code);
        if !is_hinted || self.context.version() < LEADER_HINTS_FROM {
            return;
        }
        let image = &self.context.image;
        let name = match &wanted.key.0 {
            TopicKey::Name(name) => Some(name),
            TopicKey::Id(id) => image.topic_by_id(*id).map(|topic| &topic.name),
        };
        if let Some((leader, leader_epoch)) =
            name.and_then(|name| self.context.leader_of(name, wanted.key.1))
        {
            data.current_leader = LeaderIdAndEpoch {
                leader_id: leader.0,
                leader_epoch,
                ..LeaderIdAndEpoch::default()
            };
        }
    }

    fn add_endpoints(&self, response: &mut FetchResponse, answer: &Answer) {
        if answer.version < ENDPOINTS_FROM {
            return;
        }
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        let leaders = partitions.map(|data| data.current_leader.leader_id);
        response.node_endpoints = node_endpoints!(NodeEndpoint, self.context, leaders);
    }
}

pub(super) fn topic_response(topic: &TopicKey) -> FetchableTopicResponse {
    let (topic, topic_id) = match topic {
        TopicKey::Name(name) => (KafkaString::from(name.clone()), TopicId::ZERO),
        TopicKey::Id(id) => (KafkaString::default(), *id),
    };
    FetchableTopicResponse { topic, topic_id, ..FetchableTopicResponse::default() }
}

pub(super) fn success(read: PartitionRead) -> PartitionData {
    let aborted = read.aborted.map(|aborted| {
        let list = aborted.into_iter().map(|(producer_id, first_offset)| AbortedTransaction {
            producer_id,
            first_offset,
            ..AbortedTransaction::default()
        });
        list.collect()
    });
    let diverging_epoch = read.diverging_epoch.map(|at| EpochEndOffset {
        epoch: at.epoch,
        end_offset: at.end_offset,
        ..EpochEndOffset::default()
    });
    PartitionData {
        high_watermark: read.high_watermark,
        last_stable_offset: read.last_stable_offset,
        log_start_offset: read.log_start_offset,
        diverging_epoch: diverging_epoch.unwrap_or_default(),
        aborted_transactions: aborted,
        records: Some(read.records),
        ..PartitionData::default()
    }
}

pub(super) fn failure(refused: &ReadRefused) -> PartitionData {
    PartitionData {
        error_code: refused.code.code(),
        high_watermark: refused.high_watermark,
        log_start_offset: refused.log_start_offset,
        aborted_transactions: None,
        records: Some(Records::default()),
        ..PartitionData::default()
    }
}

/// Whether the client must learn of something other than records.
pub(super) fn must_be_sent(data: &PartitionData) -> bool {
    data.error_code != 0 || data.diverging_epoch.epoch >= 0 || data.preferred_read_replica >= 0
}

/// Whether a partition's error can wait for the records of others, as in Kafka: the topic is
/// unknown, or the client may not read it.
fn is_set_aside(data: &PartitionData) -> bool {
    let errors = [
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::UnknownTopicId,
        ErrorCode::TopicAuthorizationFailed,
    ];
    errors.iter().any(|error| error.code() == data.error_code)
}

fn news_of(data: &PartitionData) -> PartitionNews {
    PartitionNews {
        has_records: data.records.as_ref().is_some_and(|records| !records.is_empty()),
        must_be_sent: must_be_sent(data),
        high_watermark: data.high_watermark,
        log_start_offset: data.log_start_offset,
    }
}
