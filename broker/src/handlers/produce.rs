//! Produce (key 0), versions 3 to 13.
//!
//! Behaviour:
//! - Appends each partition's batch when the request is dispatched, which fixes its order. The
//!   reply waits for `acks`: 0 no reply, 1 the leader has the batch, -1 all in-sync replicas have
//!   it, on disk unless `acks.all.durability=page-cache`.
//! - If the leader is replaced while a reply waits, the client receives the error and the new
//!   leader immediately.
//! - With `acks=0`, an error closes the connection, since there is no response to report it.
//! - Accepts exactly one batch of format v2 for each partition; zstd only from version 7.
//! - Refuses writes to internal topics; only the broker writes them.
//! - Verifies the first batches of a transaction with its coordinator, before anything is appended
//!   (`first_writes`).
//! - Refuses a batch whose records fail their topic's schema validation (`schema_checks`).
//! - Passes the batches for a mirrored topic on to its source (`forwarding`).
//!
//! Version notes: 4 KAFKA_STORAGE_ERROR; 5 log start offset; 7 zstd (KIP-110); 8 record errors
//! (KIP-467); 9 flexible; 10 the new leader with NOT_LEADER_OR_FOLLOWER (KIP-951); 11
//! TRANSACTION_ABORTABLE; 12 the broker adds partitions to transactions (KIP-890); 13 topic IDs
//! (KIP-516). 0 to 2 are advertised and refused (KAFKA-18659).
//!
//! Missing: nothing.

mod first_writes;
mod forwarding;
mod schema_checks;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_common::types::BrokerId;
use ottla_metadata::image::TopicImage;
use ottla_protocol::ErrorCode;
use ottla_protocol::compression::Compression;
use ottla_protocol::messages::produce::request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::produce::response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    TopicProduceResponse,
};
use ottla_protocol::messages::produce::{ProduceRequest, ProduceResponse};
use ottla_protocol::record_batch::BatchHeader;
use ottla_protocol::traffic::Traffic;
use ottla_protocol::wire::Records;
use tokio::time::Instant;

use super::Served;
use super::shared::authorization::Operation;
use super::shared::context::Context;
use super::shared::topics::AskedTopic;
use crate::network::{Close, Reply};
use crate::replication::partition::{
    ACKS_ALL, AppendRefused, AppendRequest, Appended, Partition, Verification,
};
use first_writes::FirstWrites;
use forwarding::Forwarded;
use schema_checks::Refusals;

/// The first version that identifies topics by ID.
const TOPIC_IDS_FROM: i16 = 13;

/// The first version that supports zstd.
const ZSTD_FROM: i16 = 7;

/// The first version whose response can name the new leader.
const LEADER_HINTS_FROM: i16 = 10;

/// The positions of a batch's topic and partition in the request, which are those in the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BatchPlace {
    topic: usize,
    partition: usize,
}

/// A batch that was appended but is not committed yet.
struct Uncommitted {
    place: BatchPlace,
    handle: Arc<Partition>,
    /// The offset after the batch.
    end_offset: i64,
    /// The leader epoch in which the batch was appended.
    leader_epoch: i32,
}

pub(crate) fn handle(context: Context, request: ProduceRequest) -> Served {
    if forwarding::concerns(&context, &request) {
        return Served::Later(Box::pin(forwarding::handle(context, request)));
    }
    let unchecked = schema_checks::find(&context, &request);
    if unchecked.is_empty() || schema_checks::pass_at_once(&context, &unchecked) {
        return verify_and_append(context, request, Refusals::new(), Forwarded::default());
    }
    Served::Later(Box::pin(async move {
        let misfits = schema_checks::check(&context, unchecked).await;
        match verify_and_append(context, request, misfits, Forwarded::default()) {
            Served::Now(reply) => reply,
            Served::Later(verifying) => verifying.await,
        }
    }))
}

fn verify_and_append(
    context: Context,
    request: ProduceRequest,
    misfits: Refusals,
    forwarded: Forwarded,
) -> Served {
    let Some(transactional_id) = request.transactional_id.clone() else {
        let first_writes = FirstWrites::without_id(&context, &request);
        return Served::Now(append_all(context, request, first_writes, misfits, forwarded));
    };
    let mut first_writes = FirstWrites::find(&context, &request, &transactional_id);
    if first_writes.are_verified() {
        return Served::Now(append_all(context, request, first_writes, misfits, forwarded));
    }
    Served::Later(Box::pin(async move {
        first_writes.verify(&context, &transactional_id).await;
        append_all(context, request, first_writes, misfits, forwarded)
    }))
}

fn append_all(
    context: Context,
    request: ProduceRequest,
    first_writes: FirstWrites,
    misfits: Refusals,
    forwarded: Forwarded,
) -> Result<Reply, Close> {
    let acks = request.acks;
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let mut producing = Producing {
        context: &context,
        acks,
        first_writes,
        misfits,
        forwarded: &forwarded,
        uncommitted: Vec::new(),
        response: ProduceResponse::default(),
        leaders: BTreeSet::new(),
    };
    for topic in request.topic_data {
        producing.produce_topic(topic);
    }
    let Producing { uncommitted, mut response, mut leaders, .. } = producing;
    if acks == 0 {
        return match first_error(&response) {
            None => Ok(Reply::None),
            Some(error) => Err(Close::Refused(format!("produce with acks=0 failed: {error}"))),
        };
    }
    if forwarded.is_empty() && uncommitted.iter().all(Uncommitted::is_committed) {
        response.node_endpoints = node_endpoints(&context, &leaders);
        return context.reply(response);
    }
    let deadline = Instant::now() + timeout;
    Ok(Reply::Later(Box::pin(async move {
        forwarded.complete(&mut response).await;
        let mut failed = Vec::new();
        for waiting in uncommitted {
            let Uncommitted { handle, end_offset, leader_epoch, .. } = &waiting;
            if let Err(error) = handle.committed(*end_offset, *leader_epoch, deadline).await {
                failed.push((waiting, error));
            }
        }
        // Leaders may have changed meanwhile.
        let context = Context { image: context.parts.image.load(), ..context };
        for (waiting, error) in failed {
            let Some(failed) = fail(&mut response, &waiting, error) else { continue };
            let topic = &waiting.handle.topic_partition().topic;
            leaders.extend(set_current_leader(&context, topic, failed));
        }
        response.node_endpoints = node_endpoints(&context, &leaders);
        context.answer().encode(response)
    })))
}

impl Uncommitted {
    fn is_committed(&self) -> bool {
        self.handle.is_committed(self.end_offset, self.leader_epoch) == Ok(true)
    }
}

/// The state of a request while its batches are appended.
struct Producing<'a> {
    context: &'a Context,
    acks: i16,
    first_writes: FirstWrites,
    /// The batches that have failed schema validation, or cannot be forwarded.
    misfits: Refusals,
    forwarded: &'a Forwarded,
    uncommitted: Vec<Uncommitted>,
    response: ProduceResponse,
    /// The leaders named in the response.
    leaders: BTreeSet<BrokerId>,
}

impl Producing<'_> {
    fn produce_topic(&mut self, topic: TopicProduceData) {
        let found = match self.first_writes.refusal() {
            Some(error) => Err(error),
            None => writable_topic(self.context, &topic, self.acks),
        };
        let mut responses = Vec::with_capacity(topic.partition_data.len());
        for partition in topic.partition_data {
            let index = partition.index;
            let produced = match &found {
                Ok(topic) => {
                    let place = BatchPlace {
                        topic: self.response.responses.len(),
                        partition: responses.len(),
                    };
                    self.produce_partition(topic, place, partition).inspect_err(|refused| {
                        self.context.note_refused_write(&topic.name, refused)
                    })
                }
                Err(error) => Err(AppendRefused::new(*error, -1)),
            };
            responses.push(match produced {
                Ok(appended) => accepted(index, &appended),
                Err(refused) => refusal(index, refused),
            });
            let topic_name = found.as_ref().ok().map(|topic| &*topic.name);
            if let (Some(response), Some(name)) = (responses.last_mut(), topic_name) {
                self.leaders.extend(set_current_leader(self.context, name, response));
            }
        }
        self.response.responses.push(TopicProduceResponse {
            name: topic.name,
            topic_id: topic.topic_id,
            partition_responses: responses,
            ..TopicProduceResponse::default()
        });
    }

    fn produce_partition(
        &mut self,
        topic: &TopicImage,
        place: BatchPlace,
        data: PartitionProduceData,
    ) -> Result<Appended, AppendRefused> {
        if self.forwarded.has(place) {
            return Ok(Forwarded::PLACEHOLDER);
        }
        let checked = check_records(data.records, self.context.version())?;
        let partition = find_partition(self.context, topic, data.index)?;
        if let Some(refused) = self.misfits.remove(&place) {
            return Err(refused);
        }
        let verification = if checked.is_transactional {
            self.first_writes.take(place)?
        } else {
            Verification::NotNeeded
        };
        let (records, acks) = (checked.bytes, self.acks);
        let size = records.len() as u64;
        let appended = partition.append(AppendRequest { records, acks, verification })?;
        let count = u64::try_from(appended.last_offset - appended.base_offset + 1).unwrap_or(0);
        let traffic = Traffic { produced_bytes: size, produced_records: count, consumed_bytes: 0 };
        let client_id = self.context.header.client_id.as_deref();
        self.context.parts.metrics.count_traffic(&topic.name, client_id, traffic);
        self.context.note_write(topic, data.index, appended.base_offset, size);
        if acks == ACKS_ALL {
            self.uncommitted.push(Uncommitted {
                place,
                handle: partition,
                end_offset: appended.last_offset + 1,
                leader_epoch: appended.leader_epoch,
            });
        }
        Ok(appended)
    }
}

/// Finds a topic of the request, and checks what applies to all its batches.
fn writable_topic<'a>(
    context: &'a Context,
    topic: &TopicProduceData,
    acks: i16,
) -> Result<&'a Arc<TopicImage>, ErrorCode> {
    let by_id = context.version() >= TOPIC_IDS_FROM;
    let asked = AskedTopic::new(by_id, &topic.name, topic.topic_id);
    let found = asked.authorized(context, Operation::Write)?;
    if !(-1..=1).contains(&acks) {
        return Err(ErrorCode::InvalidRequiredAcks);
    }
    if found.is_internal() {
        return Err(ErrorCode::InvalidTopicException);
    }
    Ok(found)
}

fn find_partition(
    context: &Context,
    topic: &TopicImage,
    index: i32,
) -> Result<Arc<Partition>, AppendRefused> {
    let refused = |code| AppendRefused::new(code, -1);
    let partition = context.parts.replicas.partition(&topic.name, index).map_err(refused)?;
    if partition.topic_id() != topic.id {
        // The topic was created again since the image was loaded.
        return Err(refused(ErrorCode::UnknownTopicOrPartition));
    }
    Ok(partition)
}

/// Adds the current leader to the response if the client asked the wrong broker (KIP-951). Returns
/// the leader.
fn set_current_leader(
    context: &Context,
    topic: &str,
    response: &mut PartitionProduceResponse,
) -> Option<BrokerId> {
    let is_misdirected = response.error_code == ErrorCode::NotLeaderOrFollower.code();
    if !is_misdirected || context.version() < LEADER_HINTS_FROM {
        return None;
    }
    let (leader, leader_epoch) = context.leader_of(topic, response.index)?;
    let leader_id = leader.0;
    response.current_leader =
        LeaderIdAndEpoch { leader_id, leader_epoch, ..LeaderIdAndEpoch::default() };
    Some(leader)
}

struct CheckedRecords {
    bytes: Bytes,
    is_transactional: bool,
}

/// Checks what depends on the request's version; the log checks the rest.
fn check_records(records: Option<Records>, version: i16) -> Result<CheckedRecords, AppendRefused> {
    let invalid = |message: &str| AppendRefused {
        message: Some(message.to_owned()),
        ..AppendRefused::new(ErrorCode::InvalidRecord, -1)
    };
    let Some(Records::Bytes(bytes)) = records else {
        return Err(invalid("a partition without records"));
    };
    let header = match BatchHeader::parse(&bytes) {
        Ok(header) => header,
        Err(error) => return Err(invalid(&format!("not a record batch of format v2: {error}"))),
    };
    if version < ZSTD_FROM && matches!(header.compression(), Ok(Compression::Zstd)) {
        return Err(AppendRefused::new(ErrorCode::UnsupportedCompressionType, -1));
    }
    Ok(CheckedRecords { bytes, is_transactional: header.is_transactional() })
}

fn accepted(index: i32, appended: &Appended) -> PartitionProduceResponse {
    PartitionProduceResponse {
        index,
        base_offset: appended.base_offset,
        log_append_time_ms: appended.log_append_time_ms,
        log_start_offset: appended.log_start_offset,
        ..PartitionProduceResponse::default()
    }
}

fn refusal(index: i32, refused: AppendRefused) -> PartitionProduceResponse {
    let record_errors = refused.record_errors.into_iter().map(|error| BatchIndexAndErrorMessage {
        batch_index: error.batch_index,
        batch_index_error_message: Some(error.message.into()),
        ..BatchIndexAndErrorMessage::default()
    });
    PartitionProduceResponse {
        index,
        error_code: refused.code.code(),
        base_offset: -1,
        log_start_offset: refused.log_start_offset,
        record_errors: record_errors.collect(),
        error_message: refused.message.map(Into::into),
        ..PartitionProduceResponse::default()
    }
}

/// Replaces a successful result with an error. Returns the changed response.
fn fail<'a>(
    response: &'a mut ProduceResponse,
    waiting: &Uncommitted,
    error: ErrorCode,
) -> Option<&'a mut PartitionProduceResponse> {
    let topic = response.responses.get_mut(waiting.place.topic)?;
    let response = topic.partition_responses.get_mut(waiting.place.partition)?;
    response.error_code = error.code();
    // After a timeout the batch is still in the log at that offset, and may yet be committed.
    if error != ErrorCode::RequestTimedOut {
        response.base_offset = -1;
    }
    Some(response)
}

fn first_error(response: &ProduceResponse) -> Option<ErrorCode> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let mut codes = partitions.map(|response| ErrorCode::from_code(response.error_code));
    codes.find(|error| !error.is_none())
}

/// The endpoints of the leaders named in the response.
fn node_endpoints(context: &Context, leaders: &BTreeSet<BrokerId>) -> Vec<NodeEndpoint> {
    let reachable = leaders.iter().filter_map(|id| context.reachable_broker(*id));
    let endpoints = reachable.map(|(broker, endpoint)| NodeEndpoint {
        node_id: broker.id.0,
        host: endpoint.host.as_str().into(),
        port: i32::from(endpoint.port),
        rack: broker.rack.as_deref().map(Into::into),
        ..NodeEndpoint::default()
    });
    endpoints.collect()
}
