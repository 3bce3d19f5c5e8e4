//! ConsumerGroupDescribe (key 69), versions 0 to 1 (KIP-848).
//!
//! Behaviour:
//! - Describes groups of the consumer protocol: state, epochs and assignor, and each member's
//!   subscription, current and target assignment. Any other group is GROUP_ID_NOT_FOUND.
//! - Ignores duplicate groups.
//! - A group with a topic that the client may not see is TOPIC_AUTHORIZATION_FAILED as a whole.
//!
//! Version notes: 1 shows whether a member uses the classic protocol (KIP-1099).
//!
//! Missing: nothing.

use ottla_groups::decision::GroupError;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::consumer_group_describe::response::DescribedGroup;
use ottla_protocol::messages::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
};
use ottla_protocol::wire::KafkaString;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::dedup::keep_first;
use super::shared::groups::{Pending, hidden_topics, reply_when_all};
use crate::network::{Close, Reply};

pub(crate) fn handle(
    context: Context,
    mut request: ConsumerGroupDescribeRequest,
) -> Result<Reply, Close> {
    keep_first(&mut request.group_ids, Clone::clone);
    let asking = request.include_authorized_operations.then(|| context.clone());
    let operations = move |id: &str| {
        asking.as_ref().map_or(i32::MIN, |asking| asking.authorized_operations(Resource::Group(id)))
    };
    let looking = request.group_ids.iter().map(|id| {
        let pending = if !context.offers_consumer_groups() {
            Err(ErrorCode::UnsupportedVersion)
        } else if id.is_empty() {
            Err(ErrorCode::InvalidGroupId)
        } else if !context.is_authorized(Operation::Describe, Resource::Group(id)) {
            Err(ErrorCode::GroupAuthorizationFailed)
        } else {
            context.read_group(id, |shard| {
                let described = shard.describe_consumers(id, &context.image)?;
                if may_see(&context, &described) { Ok(described) } else { Err(hidden_topics()) }
            })
        };
        (id.detached(), pending)
    });
    let looking: Vec<(KafkaString, Pending<_>)> = looking.collect();
    reply_when_all(&context, looking, move |seen| {
        let groups = seen.into_iter().map(|(group_id, result)| {
            match result.map_err(GroupError::from).and_then(|described| described) {
                Ok(group) => {
                    DescribedGroup { authorized_operations: operations(&group_id), ..group }
                }
                Err(GroupError { code, message }) => DescribedGroup {
                    error_code: code.code(),
                    error_message: message.map(Into::into),
                    group_id,
                    ..DescribedGroup::default()
                },
            }
        });
        ConsumerGroupDescribeResponse {
            groups: groups.collect(),
            ..ConsumerGroupDescribeResponse::default()
        }
    })
}

fn may_see(context: &Context, group: &DescribedGroup) -> bool {
    let assignments = group.members.iter().flat_map(|m| [&m.assignment, &m.target_assignment]);
    let assigned = assignments.flat_map(|a| &a.topic_partitions).map(|topic| &topic.topic_name);
    let subscribed = group.members.iter().flat_map(|member| &member.subscribed_topic_names);
    let mut topics = assigned.chain(subscribed);
    topics.all(|topic| context.is_authorized(Operation::Describe, Resource::Topic(topic)))
}
