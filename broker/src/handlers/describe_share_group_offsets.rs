//! DescribeShareGroupOffsets (key 90), versions 0 to 1 (KIP-932).
//!
//! Behaviour:
//! - Returns the start offsets of share groups, for the named partitions or for all that have state
//!   and that the client may see. A partition that does not exist or has no state has -1.
//! - The lag is the number of offsets from the start to the partition's end that are not done with;
//!   -1 if the partition's leader does not answer.
//! - Ignores duplicate groups.
//!
//! Version notes: 1 the lag (KIP-1226).
//!
//! Missing: nothing.

use std::collections::{BTreeSet, HashMap};

use ottla_common::types::TopicId;
use ottla_groups::decision::GroupError;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_share_group_offsets::request::{
    DescribeShareGroupOffsetsRequestGroup as AskedGroup,
    DescribeShareGroupOffsetsRequestTopic as AskedTopic,
};
use ottla_protocol::messages::describe_share_group_offsets::response::{
    DescribeShareGroupOffsetsResponseGroup as GroupResult,
    DescribeShareGroupOffsetsResponsePartition as PartitionResult,
    DescribeShareGroupOffsetsResponseTopic as TopicResult,
};
use ottla_protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
};

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::dedup::keep_first;
use super::shared::leader_offsets::leader_offsets;
use super::shared::share_groups::code_and_message;
use crate::replication::outcome::LATEST;
use crate::share::state_client::StateSummary;

const LAG_FROM: i16 = 1;

pub(crate) async fn handle(
    context: Context,
    mut request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    keep_first(&mut request.groups, |group| group.group_id.clone());
    let mut groups = Vec::new();
    for AskedGroup { group_id, topics, .. } in request.groups {
        let described = describe(&context, &group_id, topics).await;
        let (error_code, error_message) = code_and_message(described.as_ref().err());
        let topics = described.unwrap_or_default();
        groups.push(GroupResult {
            group_id,
            topics,
            error_code,
            error_message,
            ..Default::default()
        });
    }
    DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
}

async fn describe(
    context: &Context,
    group_id: &str,
    topics: Option<Vec<AskedTopic>>,
) -> Result<Vec<TopicResult>, GroupError> {
    context.admit_to_share_group(Operation::Describe, group_id)?;
    let topics = match topics {
        Some(topics) => topics,
        None => topics_with_state(context, group_id).await?,
    };
    let (mut results, mut existing) = (Vec::new(), BTreeSet::new());
    for AskedTopic { topic_name, partitions, .. } in topics {
        let may_see = context.is_authorized(Operation::Describe, Resource::Topic(&topic_name));
        let topic = context.image.topic(&topic_name).filter(|_| may_see);
        let topic_id = topic.map_or(TopicId::ZERO, |topic| topic.id);
        let exists = |number: &&i32| topic.is_some_and(|it| it.partition(**number).is_some());
        existing.extend(partitions.iter().filter(exists).map(|number| (topic_id, *number)));
        let error = (!may_see).then_some(ErrorCode::TopicAuthorizationFailed);
        let partitions = partitions.iter().map(|number| without_state(*number, error)).collect();
        results.push(TopicResult { topic_name, topic_id, partitions, ..Default::default() });
    }
    let existing = Vec::from_iter(existing);
    let summaries = context.parts.share.state.summarize(group_id, &existing).await;
    // After the summaries, so that no end is older than its start.
    let ends = match context.version() >= LAG_FROM {
        true => leader_offsets(context, LATEST, &existing).await,
        false => HashMap::new(),
    };
    let summaries: HashMap<_, _> = existing.into_iter().zip(summaries).collect();
    for topic in &mut results {
        for partition in &mut topic.partitions {
            let key = (topic.topic_id, partition.partition_index);
            match summaries.get(&key) {
                Some(Ok(summary)) => fill(partition, summary, ends.get(&key).copied()),
                Some(Err(error)) => *partition = without_state(key.1, Some(*error)),
                None => {}
            }
        }
    }
    Ok(results)
}

/// None if there is no such share group.
async fn topics_with_state(context: &Context, id: &str) -> Result<Vec<AskedTopic>, ErrorCode> {
    let reading = context.read_group(id, |shard| {
        shard.share_group(id).map(|group| group.initialized().clone()).unwrap_or_default()
    });
    let topics = reading?.wait().await?.into_iter().filter_map(|(id, partitions)| {
        let name = &*context.image.topic_by_id(id)?.name;
        let may_see = context.is_authorized_unaudited(Operation::Describe, Resource::Topic(name));
        let (topic_name, partitions) = (name.into(), Vec::from_iter(partitions));
        may_see.then(|| AskedTopic { topic_name, partitions, ..AskedTopic::default() })
    });
    Ok(topics.collect())
}

fn without_state(partition_index: i32, error: Option<ErrorCode>) -> PartitionResult {
    let (error_code, error_message) = code_and_message(error.map(GroupError::from).as_ref());
    let start_offset = -1;
    PartitionResult {
        partition_index,
        start_offset,
        error_code,
        error_message,
        ..Default::default()
    }
}

fn fill(partition: &mut PartitionResult, summary: &StateSummary, end: Option<i64>) {
    let (start, done) = (summary.start_offset, i64::from(summary.delivery_complete_count));
    (partition.start_offset, partition.leader_epoch) = (start, summary.leader_epoch);
    if let Some(end) = end.filter(|_| start >= 0 && done >= 0) {
        partition.lag = (end - start).saturating_sub(done).max(0);
    }
}
