//! ListOffsets (key 2), versions 1 to 11.
//!
//! Behaviour:
//! - Finds the first offset at or after a timestamp, or the offset for a special timestamp; -1 is
//!   the end of what the isolation level allows to read.
//! - If there is no such offset, returns offset -1 without an error.
//! - Records that were acknowledged with `acks=1` count. If they are not on disk yet, the reply
//!   waits briefly for that.
//! - The lookup happens when the connection's earlier responses have left. It may see the effects
//!   of later requests too.
//! - A partition that is listed twice is INVALID_REQUEST.
//! - With the replica ID -2, every replica answers from its own log, and from the bucket.
//!
//! Version notes: 2 isolation level; 4 leader epochs; 5 OFFSET_NOT_AVAILABLE; 6 flexible; 7 largest
//! timestamp -3 (KIP-734); 8 earliest local -4 (KIP-405); 9 latest tiered -5 (KIP-1005); 10
//! timeout; 11 earliest pending upload -6 (KIP-1023). A special timestamp below its version is
//! UNSUPPORTED_VERSION.
//!
//! Missing: `timeout_ms`; a lookup in the bucket waits `remote.list.offsets.request.timeout.ms`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_common::tasks;
use ottla_common::types::TopicPartition;
use ottla_metadata::limits::TAIL_COMMIT_TIMEOUT;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::list_offsets::request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::list_offsets::response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use ottla_protocol::messages::list_offsets::{ListOffsetsRequest, ListOffsetsResponse};
use tokio::time::Instant;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use crate::network::{Close, Reply};
use crate::replication::outcome::{EARLIEST, EARLIEST_LOCAL, MAX_TIMESTAMP};
use crate::replication::partition::{Isolation, Partition, TimestampedOffset};
use crate::replication::rules::divergence::LogEnd;

/// The special timestamps, each with the first version that supports it.
const SPECIAL_TIMESTAMPS: [(i64, i16); 6] = [(-1, 1), (-2, 1), (-3, 7), (-4, 8), (-5, 9), (-6, 11)];

const DEBUGGING_REPLICA_ID: i32 = -2;

/// The first version that knows the error for a new leader without a known high watermark.
const OFFSET_NOT_AVAILABLE_FROM: i16 = 5;

pub(crate) fn handle(context: Context, request: ListOffsetsRequest) -> Result<Reply, Close> {
    // Deferred until the earlier responses are sent. Java's consumer overwrites its high watermark
    // with this result, so a stale one makes its lag negative and stalls Kafka Streams.
    Ok(Reply::Later(Box::pin(async move {
        // Request all flushes before waiting for any of them.
        let uncommitted = uncommitted(&context, &request);
        let remote = remote_lookups(&context, &request);
        let deadline = Instant::now() + TAIL_COMMIT_TIMEOUT;
        for (partition, end) in uncommitted {
            // If it fails or times out, the response still contains what is committed by then.
            let _ = partition.committed(end.offset, end.epoch, deadline).await;
        }
        let failures = ottla_bucket::bucket::each(remote).await.into_iter().flatten().collect();
        context.answer().encode(list(&context, &request, &failures))
    })))
}

/// Why lookups in the bucket have failed.
type Failures = BTreeMap<TopicPartition, ErrorCode>;

/// Loads for the lookups that need the bucket. They share one deadline.
fn remote_lookups(
    context: &Context,
    request: &ListOffsetsRequest,
) -> Vec<BoxFuture<'static, Option<(TopicPartition, ErrorCode)>>> {
    let timeout_ms = context.parts.dynamic.at(&context.image).config.bucket.list_offsets_timeout_ms;
    let timeout = Duration::from_millis(timeout_ms);
    let is_debugging = request.replica_id == DEBUGGING_REPLICA_ID;
    let (deadline, mut lookups) = (Instant::now() + timeout, Vec::new());
    for topic in &request.topics {
        for asked in
            topic.partitions.iter().filter(|it| matches!(it.timestamp, 0.. | MAX_TIMESTAMP))
        {
            let (found, timestamp) = (
                context.parts.replicas.partition(&topic.name, asked.partition_index),
                asked.timestamp,
            );
            if found.is_ok_and(|it| (is_debugging || it.is_leader()) && it.log().has_remote_part())
                && let Ok(partition) = find_partition(context, &topic.name, asked)
            {
                lookups.push(Box::pin(async move {
                    let prepared = tokio::time::timeout_at(
                        deadline,
                        partition.remote_part().prepare_lookup(timestamp),
                    );
                    let error = prepared.await.unwrap_or(Err(ErrorCode::RequestTimedOut)).err()?;
                    Some((partition.topic_partition().clone(), error))
                }) as _);
            }
        }
    }
    lookups
}

/// The partitions whose high watermark may be behind records acknowledged with `acks=1` only
/// because these are not flushed yet, each with its log end offset and leader epoch. Requests a
/// flush of each.
fn uncommitted(context: &Context, request: &ListOffsetsRequest) -> Vec<(Arc<Partition>, LogEnd)> {
    let asks_for_start =
        |asked: &&ListOffsetsPartition| matches!(asked.timestamp, EARLIEST | EARLIEST_LOCAL);
    let mut uncommitted = Vec::new();
    for topic in &request.topics {
        for asked in topic.partitions.iter().filter(|asked| !asks_for_start(asked)) {
            if let Ok(partition) = find_partition(context, &topic.name, asked)
                && let Some(end) = partition.uncommitted_end()
            {
                uncommitted.push((partition, end));
            }
        }
    }
    uncommitted
}

fn list(
    context: &Context,
    request: &ListOffsetsRequest,
    failures: &Failures,
) -> ListOffsetsResponse {
    let mut asked = request.topics.iter().flat_map(|topic| &topic.partitions);
    if asked.any(|asked| matches!(asked.timestamp, 0.. | MAX_TIMESTAMP)) {
        // These read old parts of the logs. Another thread serves this one's connections meanwhile.
        return tasks::block_in_place(|| look_up(context, request, failures));
    }
    look_up(context, request, failures)
}

fn look_up(
    context: &Context,
    request: &ListOffsetsRequest,
    failures: &Failures,
) -> ListOffsetsResponse {
    let isolation = Isolation::from_wire(request.isolation_level);
    let duplicates = duplicates(&request.topics);
    let topics = request.topics.iter().map(|topic| ListOffsetsTopicResponse {
        name: topic.name.clone(),
        partitions: topic
            .partitions
            .iter()
            .map(|asked| {
                let is_duplicate =
                    duplicates.contains(&(topic.name.as_str(), asked.partition_index));
                let found = if is_duplicate {
                    Err(ErrorCode::InvalidRequest)
                } else if !failures.is_empty()
                    && let Some(error) = failures
                        .get(&TopicPartition::new(topic.name.as_str(), asked.partition_index))
                {
                    Err(*error)
                } else if request.replica_id == DEBUGGING_REPLICA_ID {
                    let partition = find_partition(context, &topic.name, asked);
                    partition.and_then(|partition| partition.list_own_offset(asked.timestamp))
                } else {
                    find(context, &topic.name, asked, isolation)
                };
                respond(asked.partition_index, found, context.version())
            })
            .collect(),
        ..ListOffsetsTopicResponse::default()
    });
    ListOffsetsResponse { topics: topics.collect(), ..ListOffsetsResponse::default() }
}

fn find_partition(
    context: &Context,
    topic: &str,
    asked: &ListOffsetsPartition,
) -> Result<Arc<Partition>, ErrorCode> {
    if !context.is_authorized(Operation::Describe, Resource::Topic(topic)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    if asked.timestamp < 0 {
        let special = SPECIAL_TIMESTAMPS.iter().find(|(at, _)| *at == asked.timestamp);
        if special.is_none_or(|(_, from)| context.version() < *from) {
            return Err(ErrorCode::UnsupportedVersion);
        }
    }
    let partition = context.parts.replicas.partition(topic, asked.partition_index)?;
    partition.check_leader_epoch(asked.current_leader_epoch)?;
    Ok(partition)
}

fn find(
    context: &Context,
    topic: &str,
    asked: &ListOffsetsPartition,
    isolation: Isolation,
) -> Result<Option<TimestampedOffset>, ErrorCode> {
    let partition = find_partition(context, topic, asked)?;
    partition.list_offset(asked.timestamp, isolation).map_err(|error| match error {
        // Clients of earlier versions retry on this error instead (KIP-207).
        ErrorCode::OffsetNotAvailable if context.version() < OFFSET_NOT_AVAILABLE_FROM => {
            ErrorCode::LeaderNotAvailable
        }
        error => error,
    })
}

fn respond(
    partition_index: i32,
    found: Result<Option<TimestampedOffset>, ErrorCode>,
    version: i16,
) -> ListOffsetsPartitionResponse {
    let response =
        ListOffsetsPartitionResponse { partition_index, ..ListOffsetsPartitionResponse::default() };
    match found {
        Ok(Some(found)) => ListOffsetsPartitionResponse {
            timestamp: found.timestamp,
            offset: found.offset,
            // Version 4 added the leader epoch (KIP-320).
            leader_epoch: if version >= 4 { found.leader_epoch } else { -1 },
            ..response
        },
        Ok(None) => response,
        Err(error) => ListOffsetsPartitionResponse { error_code: error.code(), ..response },
    }
}

/// The partitions that occur more than once in the request.
fn duplicates(topics: &[ListOffsetsTopic]) -> BTreeSet<(&str, i32)> {
    let mut seen = BTreeSet::new();
    let asked = topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|asked| (topic.name.as_str(), asked.partition_index))
    });
    asked.filter(|key| !seen.insert(*key)).collect()
}
