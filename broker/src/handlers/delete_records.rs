//! DeleteRecords (key 21), versions 0 to 2.
//!
//! Behaviour:
//! - Advances a partition's log start offset, at most to the high watermark, for which -1 stands.
//!   Records that were acknowledged with `acks=1` count: if they are not on disk yet, waits briefly
//!   for that.
//! - Waits until the logs of all in-sync replicas start there, on disk, else REQUEST_TIMED_OUT.
//!   The low watermark in the response is the lowest of their log start offsets.
//! - Internal topics are INVALID_TOPIC_EXCEPTION; a compacted topic without the cleanup policy
//!   `delete` is POLICY_VIOLATION.
//! - For a tiered partition, first moves the start in its pointer. That needs no bucket.
//! - During the hold after an adoption, first notes the offset in the tree.
//!
//! Version notes: 2 flexible.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::tasks;
use ottla_common::types::TopicPartition;
use ottla_metadata::limits::TAIL_COMMIT_TIMEOUT;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::delete_records::request::DeleteRecordsPartition;
use ottla_protocol::messages::delete_records::response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use ottla_protocol::messages::delete_records::{DeleteRecordsRequest, DeleteRecordsResponse};
use serde_json::json;
use tokio::time::Instant;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use crate::replication::partition::Partition;
use crate::replication::rules::divergence::LogEnd;

/// The offset that stands for the high watermark.
const ALL_COMMITTED: i64 = -1;

/// The longest wait, whatever the request asks for.
const WAIT_MAX: Duration = Duration::from_secs(30);

pub(crate) async fn handle(
    context: Context,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let (now, timeout) = (Instant::now(), timeout.min(WAIT_MAX));
    let commit_deadline = now + timeout.min(TAIL_COMMIT_TIMEOUT);
    // Request all flushes before waiting for any of them.
    let mut begun = Vec::new();
    for topic in &request.topics {
        let asked = topic.partitions.iter();
        begun.extend(asked.map(|asked| Deletion::begin(&context, &topic.name, asked)));
    }
    if context.parts.admin.is_adoption_held() {
        let starts: Vec<_> = begun.iter().flatten().filter_map(Deletion::new_start).collect();
        if !starts.is_empty() {
            context.parts.admin.note_requested_starts(&starts).await;
        }
    }
    let mut deleted = Vec::with_capacity(begun.len());
    for deletion in begun {
        deleted.push(match deletion {
            Ok(deletion) => deletion.delete(&context, commit_deadline).await,
            Err(error) => Err(error),
        });
    }
    // Only now, so that one write serves all partitions of a log directory.
    let write = |deleted: Result<(Arc<Partition>, i64), ErrorCode>| {
        deleted.and_then(|(partition, start)| {
            partition.log().write_start().map(|()| (partition, start))
        })
    };
    let deleted: Vec<_> = tasks::block_in_place(|| deleted.into_iter().map(write).collect());
    for (partition, start) in deleted.iter().flatten() {
        let name = partition.topic_partition();
        let details = || json!({"partition": name.partition, "log_start_offset": start});
        context.audit(Operation::Delete, Resource::Topic(&name.topic), details);
    }
    let mut results = Vec::with_capacity(deleted.len());
    for deleted in deleted {
        results.push(match deleted {
            Ok((partition, start)) => partition.deleted_everywhere(start, now + timeout).await,
            Err(error) => Err(error),
        });
    }
    respond(&request, results)
}

struct Deletion {
    partition: Arc<Partition>,
    offset: i64,
    /// The log end offset and leader epoch, if records acknowledged with `acks=1` may still wait
    /// for a flush. `Partition::uncommitted_end` has requested that flush.
    uncommitted_end: Option<LogEnd>,
}

impl Deletion {
    fn begin(
        context: &Context,
        topic: &str,
        asked: &DeleteRecordsPartition,
    ) -> Result<Self, ErrorCode> {
        check_topic(context, topic)?;
        let partition = context.parts.replicas.partition(topic, asked.partition_index)?;
        if is_only_compacted(&partition) {
            return Err(ErrorCode::PolicyViolation);
        }
        let uncommitted_end = partition.uncommitted_end();
        Ok(Self { partition, offset: asked.offset, uncommitted_end })
    }

    /// Where the client wants the log to start; `None` if that is outside of the log.
    fn new_start(&self) -> Option<(TopicPartition, i64)> {
        let Self { partition, offset, .. } = self;
        let start = if *offset == ALL_COMMITTED { partition.high_watermark() } else { *offset };
        let is_inside = (1..=partition.log().figures().offsets.end).contains(&start);
        is_inside.then(|| (partition.topic_partition().clone(), start))
    }

    /// Returns the new log start offset.
    async fn delete(
        self,
        context: &Context,
        deadline: Instant,
    ) -> Result<(Arc<Partition>, i64), ErrorCode> {
        let Self { partition, offset, uncommitted_end } = self;
        if let Some(end) = uncommitted_end.filter(|end| offset <= end.offset) {
            let awaited = if offset == ALL_COMMITTED { end.offset } else { offset };
            // If it fails or times out, the records that are committed by then can still be
            // deleted.
            let _ = partition.committed(awaited, end.epoch, deadline).await;
        }
        let offset = if offset == ALL_COMMITTED { partition.high_watermark() } else { offset };
        partition.log().retention().note_trim(offset);
        context.parts.tiering.move_start(&partition, offset).await?;
        let start = partition.delete_records_before(offset)?;
        Ok((partition, start))
    }
}

/// `results` are in the order of the request.
fn respond(
    request: &DeleteRecordsRequest,
    results: Vec<Result<i64, ErrorCode>>,
) -> DeleteRecordsResponse {
    let mut results = results.into_iter();
    let topics = request.topics.iter().map(|topic| DeleteRecordsTopicResult {
        name: topic.name.clone(),
        partitions: topic
            .partitions
            .iter()
            .zip(&mut results)
            .map(|(asked, result)| DeleteRecordsPartitionResult {
                partition_index: asked.partition_index,
                low_watermark: result.unwrap_or(-1),
                error_code: result.err().unwrap_or(ErrorCode::None).code(),
                ..DeleteRecordsPartitionResult::default()
            })
            .collect(),
        ..DeleteRecordsTopicResult::default()
    });
    DeleteRecordsResponse { topics: topics.collect(), ..DeleteRecordsResponse::default() }
}

fn check_topic(context: &Context, name: &str) -> Result<(), ErrorCode> {
    if !context.is_authorized(Operation::Delete, Resource::Topic(name)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    context.image.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let is_internal = context.parts.admin.guards_of(name).is_some();
    if is_internal { Err(ErrorCode::InvalidTopicException) } else { Ok(()) }
}

/// Whether the partition's records are never deleted by age or size.
fn is_only_compacted(partition: &Partition) -> bool {
    let config = partition.log().config();
    config.cleanup_compact && !config.cleanup_delete
}
