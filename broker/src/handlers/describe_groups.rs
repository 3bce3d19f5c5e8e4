//! DescribeGroups (key 15), versions 0 to 6.
//!
//! Behaviour:
//! - Describes classic groups: state, protocol and members. The members' metadata is included for
//!   stable groups only, as in Kafka.
//! - A group that does not exist, or uses the consumer protocol, is in state Dead; use
//!   ConsumerGroupDescribe for the latter.
//! - Ignores duplicate groups.
//!
//! Version notes: 3 authorized operations; 4 static members; 5 flexible; 6 GROUP_ID_NOT_FOUND, with
//! messages (KIP-1043).
//!
//! Missing: nothing.

use ottla_groups::shard::{DescribedGroup, DescribedMember};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_groups::response::{
    DescribedGroup as GroupResponse, DescribedGroupMember as MemberResponse,
};
use ottla_protocol::messages::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
use ottla_protocol::wire::KafkaString;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::dedup::keep_first;
use super::shared::groups::{Pending, reply_when_all};
use crate::network::{Close, Reply};

/// The first version with an error for groups that do not exist.
const NOT_FOUND_FROM: i16 = 6;

pub(crate) fn handle(context: Context, mut request: DescribeGroupsRequest) -> Result<Reply, Close> {
    keep_first(&mut request.groups, Clone::clone);
    let version = context.version();
    let asking = request.include_authorized_operations.then(|| context.clone());
    let operations = move |id: &str| {
        asking.as_ref().map_or(i32::MIN, |asking| asking.authorized_operations(Resource::Group(id)))
    };
    let looking = request.groups.iter().map(|id| {
        let pending = if context.is_authorized(Operation::Describe, Resource::Group(id)) {
            context.read_group(id, |shard| (shard.describe(id), shard.group(id).is_some()))
        } else {
            Err(ErrorCode::GroupAuthorizationFailed)
        };
        (id.detached(), pending)
    });
    let looking: Vec<(KafkaString, Pending<_>)> = looking.collect();
    reply_when_all(&context, looking, move |seen| {
        let groups = seen.into_iter().map(|(id, result)| {
            let group = match result {
                Ok((Some(group), _)) => described(group),
                Ok((None, is_there)) => missing(&id, version, is_there),
                Err(error) => {
                    GroupResponse { error_code: error.code(), ..GroupResponse::default() }
                }
            };
            let is_known = group.error_code == 0;
            let authorized_operations = if is_known { operations(&id) } else { i32::MIN };
            GroupResponse { group_id: id, authorized_operations, ..group }
        });
        DescribeGroupsResponse { groups: groups.collect(), ..DescribeGroupsResponse::default() }
    })
}

fn described(group: DescribedGroup) -> GroupResponse {
    GroupResponse {
        group_state: group.state.into(),
        protocol_type: group.protocol_type.as_str().into(),
        protocol_data: group.protocol.as_str().into(),
        members: group.members.into_iter().map(described_member).collect(),
        ..GroupResponse::default()
    }
}

fn described_member(member: DescribedMember) -> MemberResponse {
    MemberResponse {
        member_id: (&*member.id).into(),
        group_instance_id: member.instance_id.as_deref().map(Into::into),
        client_id: member.client_id.as_str().into(),
        client_host: member.client_host.as_str().into(),
        member_metadata: member.metadata,
        member_assignment: member.assignment,
        ..MemberResponse::default()
    }
}

fn missing(id: &KafkaString, version: i16, is_there: bool) -> GroupResponse {
    let dead = GroupResponse { group_state: "Dead".into(), ..GroupResponse::default() };
    if version < NOT_FOUND_FROM {
        return dead;
    }
    let what = if is_there { "is not a classic group" } else { "not found" };
    GroupResponse {
        error_code: ErrorCode::GroupIdNotFound.code(),
        error_message: Some(format!("Group {id} {what}.").into()),
        ..dead
    }
}
