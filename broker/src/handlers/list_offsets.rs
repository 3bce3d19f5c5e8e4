//! ListOffsets (key 2), versions 1 to 11.
//!
//! Behaviour:
//! - Finds the first offset at or after a timestamp, or the offset for a special timestamp; -1 is
//!   the end of what the isolation level allows to read.
//! - If there is no such offset, returns offset -1 without an error.
//! - Records that were acknowledged with `acks=1` count. If they are not on disk yet, the reply
//!   waits briefly for that.
//! - A partition that is listed twice is INVALID_REQUEST.
//!
//! Version notes: 2 isolation level; 4 leader epochs; 5 OFFSET_NOT_AVAILABLE; 6 flexible; 7 largest
//! timestamp -3 (KIP-734); 8 earliest local -4 (KIP-405); 9 latest tiered -5 (KIP-1005); 10
//! timeout; 11 earliest pending upload -6 (KIP-1023). A special timestamp below its version is
//! UNSUPPORTED_VERSION.
//!
//! Missing: tiered storage, hence -5 and -6 find nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_common::tasks;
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

/// The special timestamps, each with the first version that supports it.
const SPECIAL_TIMESTAMPS: [(i64, i16); 6] = [(-1, 1), (-2, 1), (-3, 7), (-4, 8), (-5, 9), (-6, 11)];

/// The first version that knows the error for a new leader without a known high watermark.
const OFFSET_NOT_AVAILABLE_FROM: i16 = 5;

pub(crate) fn handle(context: Context, request: ListOffsetsRequest) -> Result<Reply, Close> {
    // Request all flushes before waiting for any of them.
    let uncommitted = uncommitted(&context, &request);
    if uncommitted.is_empty() {
        return context.reply(list(&context, &request));
    }
    let deadline = Instant::now() + TAIL_COMMIT_TIMEOUT;
    Ok(Reply::Later(Box::pin(async move {
        for (partition, (end_offset, leader_epoch)) in uncommitted {
            // If it fails or times out, the response still contains what is committed by then.
            let _ = partition.committed(end_offset, leader_epoch, deadline).await;
        }
        context.answer().encode(list(&context, &request))
    })))
}

/// The partitions whose high watermark may be behind records acknowledged with `acks=1` only
/// because these are not flushed yet, each with its log end offset and leader epoch. Requests a
/// flush of each.
fn uncommitted(
    context: &Context,
    request: &ListOffsetsRequest,
) -> Vec<(Arc<Partition>, (i64, i32))> {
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

fn list(context: &Context, request: &ListOffsetsRequest) -> ListOffsetsResponse {
    let mut asked = request.topics.iter().flat_map(|topic| &topic.partitions);
    if asked.any(|asked| matches!(asked.timestamp, 0.. | MAX_TIMESTAMP)) {
        // These read old parts of the logs. Another thread serves this one's connections meanwhile.
        return tasks::block_in_place(|| look_up(context, request));
    }
    look_up(context, request)
}

fn look_up(context: &Context, request: &ListOffsetsRequest) -> ListOffsetsResponse {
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
