//! ShareGroupDescribe (key 77), version 1 (KIP-932).
//!
//! Behaviour:
//! - Describes share groups: state, epochs, and each member's subscription and assignment. Any
//!   other group is GROUP_ID_NOT_FOUND.
//! - Ignores duplicate groups.
//! - A group with a topic that the client may not see is TOPIC_AUTHORIZATION_FAILED as a whole.
//!
//! Missing: nothing.

use ottla_groups::decision::GroupError;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::share_group_describe::response::DescribedGroup;
use ottla_protocol::messages::share_group_describe::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};
use ottla_protocol::wire::KafkaString;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::dedup::keep_first;
use super::shared::groups::{Pending, hidden_topics, reply_when_all};
use crate::network::{Close, Reply};

pub(crate) fn handle(
    context: Context,
    mut request: ShareGroupDescribeRequest,
) -> Result<Reply, Close> {
    keep_first(&mut request.group_ids, Clone::clone);
    let looking = request.group_ids.iter().map(|id| {
        let pending = context.admit_to_share_group(Operation::Describe, id).and_then(|()| {
            if id.is_empty() {
                return Err(ErrorCode::InvalidGroupId);
            }
            context.read_group(id, |shard| shard.describe_share(id, &context.image))
        });
        (id.detached(), pending)
    });
    let looking: Vec<(KafkaString, Pending<_>)> = looking.collect();
    let (asking, with_operations) = (context.clone(), request.include_authorized_operations);
    reply_when_all(&context, looking, move |seen| {
        let groups = seen.into_iter().map(|(group_id, result)| {
            let described = result.unwrap_or_else(|code| Err(code.into()));
            let shown = described.and_then(|group| show(&asking, with_operations, group));
            shown.unwrap_or_else(|GroupError { code, message }| DescribedGroup {
                error_code: code.code(),
                error_message: message.map(Into::into),
                group_id,
                ..DescribedGroup::default()
            })
        });
        ShareGroupDescribeResponse { groups: groups.collect(), ..Default::default() }
    })
}

fn show(
    context: &Context,
    with_operations: bool,
    mut group: DescribedGroup,
) -> Result<DescribedGroup, GroupError> {
    let assigned = group.members.iter().flat_map(|member| &member.assignment.topic_partitions);
    let subscribed = group.members.iter().flat_map(|member| &member.subscribed_topic_names);
    let mut topics = assigned.map(|topic| &topic.topic_name).chain(subscribed);
    if !topics.all(|it| context.is_authorized(Operation::Describe, Resource::Topic(it))) {
        return Err(hidden_topics());
    }
    if with_operations {
        group.authorized_operations =
            context.authorized_operations(Resource::Group(&group.group_id));
    }
    Ok(group)
}
