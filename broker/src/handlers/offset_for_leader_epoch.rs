//! OffsetForLeaderEpoch (key 23), versions 2 to 4.
//!
//! Behaviour:
//! - For each partition, returns the largest leader epoch that is not above the requested one, and
//!   its end offset, so that a reader can find where its log diverges (KIP-101, KIP-320); -1 and -1
//!   if unknown.
//! - In a mirror, the last epoch has no end yet, and one that is still to be copied gets
//!   OFFSET_NOT_AVAILABLE.
//!
//! Version notes: 3 replica ID; 4 flexible.
//!
//! Missing: nothing that clients use.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::offset_for_leader_epoch::request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::messages::offset_for_leader_epoch::response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use ottla_protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
};
use ottla_storage::formats::leader_epochs::EpochEnd;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;

pub(crate) fn handle(
    context: &Context,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let topics = request.topics.iter().map(|topic| OffsetForLeaderTopicResult {
        topic: topic.topic.clone(),
        partitions: topic.partitions.iter().map(|asked| respond(context, topic, asked)).collect(),
        ..OffsetForLeaderTopicResult::default()
    });
    OffsetForLeaderEpochResponse {
        topics: topics.collect(),
        ..OffsetForLeaderEpochResponse::default()
    }
}

fn respond(
    context: &Context,
    topic: &OffsetForLeaderTopic,
    asked: &OffsetForLeaderPartition,
) -> EpochEndOffset {
    let (code, end) = match find(context, &topic.topic, asked) {
        Ok(end) => (ErrorCode::None, end),
        Err(error) => (error, None),
    };
    EpochEndOffset {
        error_code: code.code(),
        partition: asked.partition,
        leader_epoch: end.map_or(-1, |end| end.epoch),
        end_offset: end.map_or(-1, |end| end.end_offset),
        ..EpochEndOffset::default()
    }
}

fn find(
    context: &Context,
    topic: &str,
    asked: &OffsetForLeaderPartition,
) -> Result<Option<EpochEnd>, ErrorCode> {
    // Either right suffices. Only `is_authorized` logs a denial, so a consumer without
    // ClusterAction is not reported.
    if !context.is_authorized_unaudited(Operation::ClusterAction, Resource::Cluster)
        && !context.is_authorized(Operation::Describe, Resource::Topic(topic))
    {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let partition = context.parts.replicas.partition(topic, asked.partition)?;
    partition.check_leader_epoch(asked.current_leader_epoch)?;
    if !partition.is_leader() {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    partition.end_offset_for_leader_epoch(asked.leader_epoch)
}
