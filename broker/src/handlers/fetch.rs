//! Fetch (key 1), versions 4 to 18.
//!
//! Behaviour:
//! - Reads partitions in the order of the request or session. Returns whole batches, up to
//!   `max_bytes` in total and `partition_max_bytes` for each partition; the first batch is returned
//!   whatever its size.
//! - With fewer than `min_bytes` available, waits up to `max_wait_ms` for more. Returns errors and
//!   divergences immediately, and records too if a partition has more than the response can take.
//! - Followers read up to the log's end, and their positions advance the high watermark and change
//!   the ISR. A replica fetch must come from a connection authenticated as that broker, at its
//!   current epoch; otherwise it is CLUSTER_AUTHORIZATION_FAILED and has no effect. A follower's
//!   fetches form a [pipeline](crate::replication::rules::pipeline).
//! - From version 11, followers serve consumers up to their high watermark. A leader names a
//!   follower in the consumer's rack if `replica.selector.class` is Kafka's rack-aware selector
//!   (KIP-392).
//! - A consumer that has exceeded its quota gets an empty response and is throttled. A fetch never
//!   reads more than the consumer's quota allows at once.
//! - With `read_committed`, returns what is below the last stable offset, and lists the aborted
//!   transactions among it.
//! - Supports incremental sessions (KIP-227). Records are not copied: the response refers to the
//!   log's files.
//! - Records that are not in the page cache are loaded into it first, on another thread.
//! - Records that are only in the bucket are downloaded meanwhile; the other partitions of the
//!   fetch do not wait for them.
//! - With a filter in a tagged field, it is a search ([`search`]).
//!
//! Version notes: 5 log start offset; 7 sessions; 9 leader epochs (KIP-320); 10 zstd; 11 rack and
//! preferred replica (KIP-392); 12 flexible, divergence (KIP-595); 13 topic IDs; 15 replica state
//! (KIP-903); 16 new leaders (KIP-951); 17 directory IDs; 18 the replica's high watermark
//! (KIP-1166).
//!
//! Missing: nothing that clients use.

mod follower;
mod positions;
mod read;
mod search;

use std::time::Duration;

use futures_util::FutureExt as _;
use ottla_common::clock::monotonic_ms;
use ottla_common::types::TopicId;
use ottla_metadata::limits::PARKED_FETCH_PARTITIONS_MAX;
use ottla_protocol::ErrorCode;
use ottla_protocol::frame::EncodedFrame;
use ottla_protocol::messages::fetch::request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::fetch::response::{FetchableTopicResponse, PartitionData};
use ottla_protocol::messages::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::wire::{KafkaString, Records};
use ottla_search::fetch_fields::is_search;
use tokio::time::Instant;

use super::Served;
use super::shared::context::{Answer, Context};
use crate::network::{Close, Reply};
use crate::replication::fetch_sessions::{SessionRequest, TopicKey, WantedPartition};
use crate::replication::partition::Isolation;
use read::ConsumerFetch;

/// The first version that identifies topics by ID.
const TOPIC_IDS_FROM: i16 = 13;

/// The first version with an error for the whole response.
const TOP_LEVEL_ERROR_FROM: i16 = 7;

/// The longest that a fetch may wait, whatever it asks for. By default, clients wait half a second,
/// time out after 30 seconds, and fetch again after an empty response.
const WAIT_MAX: Duration = Duration::from_secs(30);

pub(crate) fn handle(context: Context, request: FetchRequest) -> Served {
    let limits = Limits::new(&context, &request);
    Served::Now(match follower::of(&context, &request) {
        Ok(Some(follower)) => follower::serve(context, &request, follower, limits),
        Ok(None) if is_search(&request) => Ok(search::serve(context, request, limits)),
        Ok(None) => serve_consumer(context, request, limits),
        Err(error) => refuse(&context.answer(), &request, error),
    })
}

fn serve_consumer(context: Context, request: FetchRequest, limits: Limits) -> Result<Reply, Close> {
    let rack = read::rack_of(&context, &request);
    let session_request = session_request(&context, request);
    let sessions = &context.parts.fetch_sessions;
    let new_session_id = fastrand::i32(1..=i32::MAX);
    let session = match sessions.begin(session_request, monotonic_ms(), new_session_id) {
        Ok(session) => session,
        Err(error) => return top_level_error(&context.answer(), error).map(Reply::Now),
    };
    let fetching = ConsumerFetch::new(context, session, limits, rack);
    let cached = fetching.read().now_or_never();
    let is_cold = cached.is_none();
    if let Some(read) = cached.filter(|read| fetching.is_enough(read)) {
        return fetching.respond(read).map(Reply::Now);
    }
    let deadline = Instant::now() + limits.wait;
    let is_small = fetching.len() <= PARKED_FETCH_PARTITIONS_MAX;
    let waiting = Box::pin(fetching.respond_later(is_cold, deadline));
    // `Parked` releases the memory reserved for the request. A large fetch keeps it reserved, since
    // its list of partitions takes about as much memory as the request did.
    Ok(if is_small { Reply::Parked(waiting) } else { Reply::Later(waiting) })
}

/// The limits of a response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The maximum total size of the records.
    max_bytes: usize,
    /// The response is sent as soon as this many bytes of records are available.
    min_bytes: u64,
    /// How long to wait for `min_bytes`.
    wait: Duration,
    isolation: Isolation,
}

impl Limits {
    fn new(context: &Context, request: &FetchRequest) -> Self {
        let configured = context.parts.config.network.fetch_max_bytes;
        let requested = u32::try_from(request.max_bytes).unwrap_or(0);
        let quota = context.charge.as_ref().and_then(|charge| charge.fetch_bytes_max());
        let quota = quota.and_then(|bytes| u32::try_from(bytes).ok()).unwrap_or(u32::MAX);
        let max_bytes = requested.min(configured).min(quota);
        // The response can never reach a `min_bytes` above `max_bytes`.
        let min_bytes = u32::try_from(request.min_bytes).unwrap_or(0).min(max_bytes);
        let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
        Self {
            max_bytes: usize::try_from(max_bytes).unwrap_or(usize::MAX),
            min_bytes: u64::from(min_bytes),
            wait: if min_bytes == 0 { Duration::ZERO } else { wait.min(WAIT_MAX) },
            isolation: Isolation::from_wire(request.isolation_level),
        }
    }
}

/// Converts the request's session and partitions, which a topic ID or a name identifies, depending
/// on the version.
fn session_request(context: &Context, request: FetchRequest) -> SessionRequest {
    let uses_topic_ids = context.version() >= TOPIC_IDS_FROM;
    let key = |name: &KafkaString, id: TopicId| {
        if uses_topic_ids {
            return TopicKey::Id(id);
        }
        // Shares the name's memory with the metadata image.
        let known = context.image.topic(name);
        TopicKey::Name(known.map_or_else(|| name.as_str().into(), |topic| topic.name.clone()))
    };
    let mut wanted = Vec::with_capacity(request.topics.iter().map(|t| t.partitions.len()).sum());
    for FetchTopic { topic, topic_id, partitions, .. } in request.topics {
        let key = key(&topic, topic_id);
        wanted.extend(partitions.iter().map(|partition| wanted_partition(&key, partition)));
    }
    let mut forgotten = Vec::new();
    for topic in request.forgotten_topics_data {
        let key = key(&topic.topic, topic.topic_id);
        forgotten.extend(topic.partitions.into_iter().map(|index| (key.clone(), index)));
    }
    SessionRequest {
        session_id: request.session_id,
        session_epoch: request.session_epoch,
        uses_topic_ids,
        wanted,
        forgotten,
    }
}

fn wanted_partition(topic: &TopicKey, partition: &FetchPartition) -> WantedPartition {
    WantedPartition {
        key: (topic.clone(), partition.partition),
        current_leader_epoch: partition.current_leader_epoch,
        fetch_offset: partition.fetch_offset,
        last_fetched_epoch: partition.last_fetched_epoch,
        log_start_offset: partition.log_start_offset,
        max_bytes: partition.partition_max_bytes,
    }
}

/// Refuses the whole request. Versions without a top-level error repeat the error for each
/// partition.
fn refuse(answer: &Answer, request: &FetchRequest, error: ErrorCode) -> Result<Reply, Close> {
    if answer.version >= TOP_LEVEL_ERROR_FROM {
        return top_level_error(answer, error).map(Reply::Now);
    }
    let topics = request.topics.iter().map(|topic| FetchableTopicResponse {
        topic: topic.topic.clone(),
        partitions: topic
            .partitions
            .iter()
            .map(|partition| PartitionData {
                partition_index: partition.partition,
                error_code: error.code(),
                high_watermark: -1,
                aborted_transactions: None,
                records: Some(Records::default()),
                ..PartitionData::default()
            })
            .collect(),
        ..FetchableTopicResponse::default()
    });
    let response = FetchResponse { responses: topics.collect(), ..FetchResponse::default() };
    answer.encode(response).map(Reply::Now)
}

/// A response without partitions, for errors of the session or the connection.
fn top_level_error(answer: &Answer, error: ErrorCode) -> Result<EncodedFrame, Close> {
    answer.encode(FetchResponse { error_code: error.code(), ..FetchResponse::default() })
}
