//! StreamsGroupDescribe (key 89), versions 0 to 1 (KIP-1071).
//!
//! Behaviour:
//! - Describes streams groups: state, epochs and topology, and each member's process, endpoint,
//!   offsets, current and target tasks. Any other group is GROUP_ID_NOT_FOUND.
//! - Ignores duplicate groups.
//! - A group with a topic that the client may not see is TOPIC_AUTHORIZATION_FAILED as a whole.
//!
//! Version notes: 1 the assignor's name, and descriptions of topologies (KIP-1331).
//!
//! Missing: no description of a topology is stored, as in a Kafka without a plug-in for them.

use ottla_groups::decision::GroupError;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::streams_group_describe::response::DescribedGroup;
use ottla_protocol::messages::streams_group_describe::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use ottla_protocol::wire::KafkaString;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::dedup::keep_first;
use super::shared::groups::{Pending, reply_when_all};
use crate::network::{Close, Reply};

/// The status of a topology's description that was asked for and is not stored.
const NOT_STORED: i8 = 1;

pub(crate) fn handle(
    context: Context,
    mut request: StreamsGroupDescribeRequest,
) -> Result<Reply, Close> {
    keep_first(&mut request.group_ids, Clone::clone);
    let looking = request.group_ids.iter().map(|id| {
        let pending = if !context.offers_streams_groups() {
            Err(ErrorCode::UnsupportedVersion)
        } else if !context.is_authorized(Operation::Describe, Resource::Group(id)) {
            Err(ErrorCode::GroupAuthorizationFailed)
        } else if id.is_empty() {
            Err(ErrorCode::InvalidGroupId)
        } else {
            context.read_group(id, |shard| shard.describe_streams(id, &context.image))
        };
        (id.detached(), pending)
    });
    let looking: Vec<(KafkaString, Pending<_>)> = looking.collect();
    let asking = context.clone();
    reply_when_all(&context, looking, move |seen| {
        let groups = seen.into_iter().map(|(group_id, result)| {
            let described = result.unwrap_or_else(|code| Err(code.into()));
            let shown = described.and_then(|group| show(&asking, &request, group));
            shown.unwrap_or_else(|GroupError { code, message }| DescribedGroup {
                error_code: code.code(),
                error_message: message.map(Into::into),
                group_id,
                ..DescribedGroup::default()
            })
        });
        StreamsGroupDescribeResponse { groups: groups.collect(), ..Default::default() }
    })
}

fn show(
    context: &Context,
    request: &StreamsGroupDescribeRequest,
    mut group: DescribedGroup,
) -> Result<DescribedGroup, GroupError> {
    let parts = group.topology.iter().flat_map(|topology| &topology.subtopologies).flatten();
    let may_see_all = parts
        .flat_map(|part| {
            let internal =
                part.repartition_source_topics.iter().chain(&part.state_changelog_topics);
            let plain = part.source_topics.iter().chain(&part.repartition_sink_topics);
            plain.chain(internal.map(|topic| &topic.name))
        })
        .all(|topic| context.is_authorized(Operation::Describe, Resource::Topic(topic)));
    if !may_see_all {
        let text = "The described group uses topics that the client is not authorized to describe.";
        return Err(GroupError::new(ErrorCode::TopicAuthorizationFailed, text));
    }
    if request.include_authorized_operations {
        group.authorized_operations =
            context.authorized_operations(Resource::Group(&group.group_id));
    }
    if request.include_topology_description {
        group.topology_description_status = NOT_STORED;
    }
    Ok(group)
}
