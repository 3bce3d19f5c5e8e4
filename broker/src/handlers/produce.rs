//! Produce (key 0), versions 3 to 13.
//!
//! Behaviour:
//! - Appends each partition's batch when the request is dispatched, which fixes its order. The
//!   reply waits for `acks`: 0 no reply, 1 the leader has the batch, -1 all in-sync replicas have
//!   it, on disk unless `acks.all.durability=page-cache`.
//! - If the leader is replaced while a reply waits, the client receives the error and the new
//!   leader immediately.
//! - With `acks=1`, a request waits while a leader hands over on purpose (`transfers`).
//! - With `acks=0`, an error closes the connection, since there is no response to report it.
//! - Accepts exactly one batch of format v2 for each partition; zstd only from version 7.
//! - Refuses writes to internal topics; only the broker writes them.
//! - Verifies the first batches of a transaction with its coordinator, before anything is appended
//!   (`first_writes`).
//! - Refuses a batch whose records fail their topic's schema validation (`schema_checks`).
//! - Refuses batches that were pipelined behind a refused one, where the log cannot (`refusals`).
//! - Accepts sequence numbers that a client has taken back after a failed request (`reuse`).
//! - Passes the batches for a mirrored topic on to its source (`forwarding`).
//!
//! A request goes through three steps. `admit` checks what needs no other party. Then each batch
//! gets its [`Route`], which may take a wait. Only then does `act` append anything.
//!
//! Version notes: 4 KAFKA_STORAGE_ERROR; 5 log start offset; 7 zstd (KIP-110); 8 record errors
//! (KIP-467); 9 flexible; 10 the new leader with NOT_LEADER_OR_FOLLOWER (KIP-951); 11
//! TRANSACTION_ABORTABLE; 12 the broker adds partitions to transactions (KIP-890); 13 topic IDs
//! (KIP-516). 0 to 2 are advertised and refused (KAFKA-18659).
//!
//! Missing: nothing.

mod discarding;
mod first_writes;
mod forwarding;
mod refusals;
mod reuse;
mod schema_checks;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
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

use self::refusals::{REUSED, Sequenced};
use super::Served;
use super::shared::authorization::Operation;
use super::shared::context::Context;
use super::shared::forced::ForcedOutcome;
use super::shared::topics::{AskedTopic, node_endpoints};
use crate::mirror::forwarding::Answers;
use crate::network::{Close, Reply};
use crate::replication::partition::pause::WritePause;
use crate::replication::partition::{
    ACKS_LEADER, AppendRefused, AppendRequest, Appended, Partition, Route, Verification,
};

pub(crate) use self::reuse::TakenBack;

/// The first version that identifies topics by ID.
const TOPIC_IDS_FROM: i16 = 13;

/// The first version that supports zstd.
const ZSTD_FROM: i16 = 7;

/// The first version whose response can name the new leader.
const LEADER_HINTS_FROM: i16 = 10;

/// The positions of a batch's topic and partition in the request, which are those in the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BatchPlace {
    topic: usize,
    partition: usize,
}

/// A well-formed batch for a partition that this broker has and the client may write to.
struct Batch {
    place: BatchPlace,
    partition: Arc<Partition>,
    records: Bytes,
    header: BatchHeader,
    sequenced: Option<Sequenced>,
    route: Route,
    verification: Verification,
}

impl Batch {
    fn topic(&self) -> &Arc<str> {
        &self.partition.topic_partition().topic
    }
}

/// A batch that was appended but may not be committed yet.
struct Uncommitted {
    place: BatchPlace,
    partition: Arc<Partition>,
    /// The offset after the batch.
    end_offset: i64,
    /// The leader epoch in which the batch was appended.
    leader_epoch: i32,
}

pub(crate) fn handle(mut context: Context, mut request: ProduceRequest) -> Served {
    let (mut batches, response) = admit(&context, &mut request);
    let unchecked = schema_checks::pending(&context, &batches);
    let acks = request.acks;
    let is_paused = move |batch: &Batch| acks == ACKS_LEADER && WritePause::is_on(&batch.partition);
    let is_decided = unchecked.is_empty()
        && !batches.iter().any(is_paused)
        && !forwarding::concerns(&context.image, &batches)
        && first_writes::guard(&context, &mut batches).is_empty();
    if is_decided {
        return Served::Now(act(context, &request, batches, Vec::new(), response));
    }
    Served::Later(Box::pin(async move {
        schema_checks::check(&context, unchecked, &mut batches).await;
        for batch in &batches {
            if is_paused(batch) {
                WritePause::wait_out(&batch.partition).await;
                // For the new leader's name.
                context.image = context.parts.image.load();
            }
        }
        let permit = forwarding::route(&mut context, &request, &mut batches).await;
        first_writes::verify(&context, &request, &mut batches).await;
        let forwarded = forwarding::send(&context, &batches, permit).await;
        act(context, &request, batches, forwarded, response)
    }))
}

/// Takes the batches out of the request. Returns those that pass, and a response that has an entry
/// for each partition and the errors of the others.
fn admit(context: &Context, request: &mut ProduceRequest) -> (Vec<Batch>, ProduceResponse) {
    let request_error = first_writes::request_error(context, request);
    let mut batches = Vec::new();
    let mut response = ProduceResponse::default();
    for asked in std::mem::take(&mut request.topic_data) {
        let found =
            request_error.map_or_else(|| writable_topic(context, &asked, request.acks), Err);
        let mut entries = Vec::with_capacity(asked.partition_data.len());
        batches.reserve(asked.partition_data.len());
        for data in asked.partition_data {
            let index = data.index;
            let sequenced = Sequenced::of(&asked.name, asked.topic_id, &data);
            let place = BatchPlace { topic: response.responses.len(), partition: entries.len() };
            let mut entry =
                PartitionProduceResponse { index, base_offset: -1, ..Default::default() };
            match found.map(|topic| (topic, admit_batch(context, request, topic, place, data))) {
                Ok((_, Ok(batch))) => batches.push(Batch { sequenced, ..batch }),
                Ok((topic, Err(refused))) => entry = refusal(context, &topic.name, index, refused),
                Err(error) => entry.error_code = error.code(),
            }
            if let Some(sequenced) = sequenced.filter(|_| entry.error_code != 0) {
                sequenced.note_refused(context, ErrorCode::from_code(entry.error_code));
            }
            entries.push(entry);
        }
        response.responses.push(TopicProduceResponse {
            name: asked.name,
            topic_id: asked.topic_id,
            partition_responses: entries,
            ..TopicProduceResponse::default()
        });
    }
    (batches, response)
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
    context.check_forced_for(&found.name)?;
    Ok(found)
}

/// Checks what depends on the request; the log checks the rest.
fn admit_batch(
    context: &Context,
    request: &ProduceRequest,
    topic: &TopicImage,
    place: BatchPlace,
    data: PartitionProduceData,
) -> Result<Batch, AppendRefused> {
    let invalid = |message: &str| AppendRefused::because(ErrorCode::InvalidRecord, message);
    let Some(Records::Bytes(records)) = data.records else {
        return Err(invalid("a partition without records"));
    };
    let header = BatchHeader::parse(&records)
        .map_err(|error| invalid(&format!("not a record batch of format v2: {error}")))?;
    if context.version() < ZSTD_FROM && matches!(header.compression(), Ok(Compression::Zstd)) {
        return Err(ErrorCode::UnsupportedCompressionType.into());
    }
    let partition = context.parts.replicas.partition(&topic.name, data.index)?;
    if partition.topic_id() != topic.id {
        // The topic was created again since the image was loaded.
        return Err(ErrorCode::UnknownTopicOrPartition.into());
    }
    let route = first_writes::initial_route(request, &header);
    Ok(Batch {
        place,
        partition,
        records,
        header,
        sequenced: None,
        route,
        verification: Verification::NotNeeded,
    })
}

/// Appends or refuses the batches that were not forwarded, and replies when `acks` is met.
fn act(
    context: Context,
    request: &ProduceRequest,
    batches: Vec<Batch>,
    forwarded: Vec<Answers<BatchPlace>>,
    mut response: ProduceResponse,
) -> Result<Reply, Close> {
    let acks = request.acks;
    let (mut uncommitted, mut used) = (Vec::new(), Vec::new());
    for Batch { place, partition, records, header, sequenced, route, verification } in batches {
        let transactional = sequenced.filter(|_| header.is_transactional());
        let appended = match route {
            Route::Append => match sequenced.and_then(|it| it.held_back(&context, &partition)) {
                Some(error) => Err(error.into()),
                None => {
                    let taken_back = &context.parts.taken_back;
                    let may_reuse_sequence = transactional
                        .is_some_and(|batch| taken_back.allows(batch, &context.connection));
                    let request = AppendRequest { records, acks, verification, may_reuse_sequence };
                    let appended = append(&context, &partition, request);
                    let is_used = appended.as_ref().err().is_none_or(|it| it.code == REUSED);
                    used.extend(transactional.filter(|_| is_used));
                    appended
                }
            },
            Route::Forward(_) => continue,
            Route::Refuse(refused) => Err(refused),
        };
        let Some(entry) = entry_at(&mut response, place) else { continue };
        match appended {
            Ok(appended) => {
                entry.base_offset = appended.base_offset;
                entry.log_append_time_ms = appended.log_append_time_ms;
                entry.log_start_offset = appended.log_start_offset;
                let forced = context.forced_for(&partition.topic_partition().topic);
                if let Some(ForcedOutcome::FailAfterApplying(error)) = forced {
                    entry.error_code = error.code();
                }
                if appended.awaits_commit {
                    let Appended { last_offset, leader_epoch, .. } = appended;
                    let end_offset = last_offset + 1;
                    uncommitted.push(Uncommitted { place, partition, end_offset, leader_epoch });
                }
            }
            Err(refused) => {
                if let Some(sequenced) = sequenced {
                    sequenced.note_refused(&context, refused.code);
                }
                let topic = &partition.topic_partition().topic;
                *entry = refusal(&context, topic, entry.index, refused);
            }
        }
    }
    note_used(&context, used, &response);
    if acks == 0 {
        let Some(failed) = entries(&response).find(|entry| entry.error_code != 0) else {
            return Ok(Reply::None);
        };
        let error = ErrorCode::from_code(failed.error_code);
        return Err(Close::Refused(format!("produce with acks=0 failed: {error}")));
    }
    let is_committed = |batch: &Uncommitted| {
        batch.partition.is_committed(batch.end_offset, batch.leader_epoch) == Ok(true)
    };
    if forwarded.is_empty() && uncommitted.iter().all(is_committed) {
        return context.reply(with_endpoints(&context, response));
    }
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let deadline = Instant::now() + timeout;
    Ok(Reply::Later(Box::pin(async move {
        for answers in forwarded {
            for (place, answer) in answers.wait().await {
                if let Some(entry) = entry_at(&mut response, place) {
                    *entry = answer;
                }
            }
        }
        let mut failed = Vec::new();
        for Uncommitted { place, partition, end_offset, leader_epoch } in uncommitted {
            if let Err(error) = partition.committed(end_offset, leader_epoch, deadline).await {
                failed.push((place, partition, error));
            }
        }
        // Leaders may have changed meanwhile.
        let context = Context { image: context.parts.image.load(), ..context };
        for (place, partition, error) in failed {
            let Some(entry) = entry_at(&mut response, place) else { continue };
            entry.error_code = error.code();
            // After a timeout the batch is still in the log at that offset, and may yet commit.
            if error != ErrorCode::RequestTimedOut {
                entry.base_offset = -1;
            }
            set_current_leader(&context, &partition.topic_partition().topic, entry);
        }
        context.answer().encode(with_endpoints(&context, response))
    })))
}

/// `batches` are the transactional ones whose sequence numbers the logs have now.
fn note_used(context: &Context, batches: Vec<Sequenced>, response: &ProduceResponse) {
    let is_final = |error: ErrorCode| error != ErrorCode::None && !error.is_retriable();
    let has_failed = !batches.is_empty()
        && entries(response).any(|entry| is_final(ErrorCode::from_code(entry.error_code)));
    for batch in batches {
        match has_failed {
            true => context.parts.taken_back.note(batch, &context.connection),
            false => context.parts.taken_back.forget(batch),
        }
    }
}

fn append(
    context: &Context,
    partition: &Partition,
    request: AppendRequest,
) -> Result<Appended, AppendRefused> {
    let name = partition.topic_partition();
    if context.forced_for(&name.topic) == Some(ForcedOutcome::Discard) {
        return discarding::discard(partition, request.records);
    }
    let size = request.records.len() as u64;
    let appended = partition.append(request)?;
    let count = u64::try_from(appended.last_offset - appended.base_offset + 1).unwrap_or(0);
    let traffic = Traffic { produced_bytes: size, produced_records: count, consumed_bytes: 0 };
    context.parts.metrics.count_traffic(&name.topic, context.header.client_id.as_deref(), traffic);
    context.note_write(partition.topic_id(), name.partition, appended.base_offset, size);
    Ok(appended)
}

/// Notes a refusal for `ottla why`, and returns its entry in the response.
fn refusal(
    context: &Context,
    topic: &str,
    index: i32,
    refused: AppendRefused,
) -> PartitionProduceResponse {
    context.note_refused_write(topic, &refused);
    let record_errors = refused.record_errors.into_iter().map(|error| BatchIndexAndErrorMessage {
        batch_index: error.batch_index,
        batch_index_error_message: Some(error.message.into()),
        ..BatchIndexAndErrorMessage::default()
    });
    let mut entry = PartitionProduceResponse {
        index,
        error_code: refused.code.code(),
        base_offset: -1,
        log_start_offset: refused.log_start_offset,
        record_errors: record_errors.collect(),
        error_message: refused.message.map(Into::into),
        ..PartitionProduceResponse::default()
    };
    set_current_leader(context, topic, &mut entry);
    entry
}

/// Names the current leader if the client asked the wrong broker (KIP-951).
fn set_current_leader(context: &Context, topic: &str, entry: &mut PartitionProduceResponse) {
    if entry.error_code == ErrorCode::NotLeaderOrFollower.code()
        && context.version() >= LEADER_HINTS_FROM
        && let Some((leader, leader_epoch)) = context.leader_of(topic, entry.index)
    {
        entry.current_leader =
            LeaderIdAndEpoch { leader_id: leader.0, leader_epoch, ..LeaderIdAndEpoch::default() };
    }
}

/// Adds the endpoints of the leaders that the response names.
fn with_endpoints(context: &Context, mut response: ProduceResponse) -> ProduceResponse {
    let leaders = entries(&response).map(|entry| entry.current_leader.leader_id);
    response.node_endpoints = node_endpoints!(NodeEndpoint, context, leaders);
    response
}

fn entries(response: &ProduceResponse) -> impl Iterator<Item = &PartitionProduceResponse> {
    response.responses.iter().flat_map(|topic| &topic.partition_responses)
}

fn entry_at(
    response: &mut ProduceResponse,
    place: BatchPlace,
) -> Option<&mut PartitionProduceResponse> {
    response.responses.get_mut(place.topic)?.partition_responses.get_mut(place.partition)
}
