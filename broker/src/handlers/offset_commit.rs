//! OffsetCommit (key 8), versions 2 to 10.
//!
//! Behaviour:
//! - Each partition has its own result. Offsets of topics that do not exist are refused, the others
//!   are written together.
//! - A client that is not a member (generation -1) may commit while the group has no members; the
//!   group ID may be empty.
//!
//! Version notes: 2 to 4 retention time; 6 leader epochs (KIP-320); 7 static members (KIP-345); 8
//! flexible; 9 members of the new protocol; 10 topics by ID (KIP-848).
//!
//! Missing: nothing.

use ottla_groups::shard::{Commit, OffsetToCommit};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::offset_commit::response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use ottla_protocol::messages::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::groups::{offset_results, reply_when};
use super::shared::topics::checked_offsets;
use crate::network::{Close, Reply};

/// The first version that identifies topics by ID.
const TOPIC_IDS_FROM: i16 = 10;

pub(crate) fn handle(context: Context, request: OffsetCommitRequest) -> Result<Reply, Close> {
    if !context.is_authorized(Operation::Read, Resource::Group(&request.group_id)) {
        let refused = respond(&request, std::iter::repeat(ErrorCode::GroupAuthorizationFailed));
        return context.reply(refused);
    }
    let checked = check(&context, &request);
    let offsets: Vec<OffsetToCommit<'_>> = checked.iter().filter_map(|c| c.ok()).collect();
    let commit = Commit {
        group_id: &request.group_id,
        generation: request.generation_id_or_member_epoch,
        member_id: &request.member_id,
        instance_id: request.group_instance_id.as_deref(),
        api_version: context.version(),
        retention_ms: request.retention_time_ms,
        offsets: &offsets,
    };
    let checks: Vec<Option<ErrorCode>> = checked.iter().map(|checked| checked.err()).collect();
    if offsets.is_empty() {
        return context.reply(respond(&request, checks.into_iter().flatten()));
    }
    let pending = context.write_group(&request.group_id, |shard, turn| shard.commit(&commit, turn));
    let forced = context.forced_after_applying();
    reply_when(&context, pending, move |result| {
        let committed = result.flatten().and_then(|codes| forced.map_or(Ok(codes), Err));
        respond(&request, offset_results(&checks, committed))
    })
}

/// The valid offsets and the errors of the others, in the order of the request.
fn check<'a>(
    context: &'a Context,
    request: &'a OffsetCommitRequest,
) -> Vec<Result<OffsetToCommit<'a>, ErrorCode>> {
    checked_offsets!(context, request, by_id: context.version() >= TOPIC_IDS_FROM)
}

/// Builds the response from the code of each partition, in the order of the request.
fn respond(
    request: &OffsetCommitRequest,
    codes: impl IntoIterator<Item = ErrorCode>,
) -> OffsetCommitResponse {
    let mut codes = codes.into_iter();
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| OffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: codes.next().unwrap_or(ErrorCode::UnknownServerError).code(),
            ..OffsetCommitResponsePartition::default()
        });
        OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
            ..OffsetCommitResponseTopic::default()
        }
    });
    OffsetCommitResponse { topics: topics.collect(), ..OffsetCommitResponse::default() }
}
