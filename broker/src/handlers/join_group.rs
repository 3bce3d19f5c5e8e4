//! JoinGroup (key 11), versions 0 to 9.
//!
//! Behaviour:
//! - The reply waits until all members have joined or the rebalance timeout has passed. The group's
//!   leader receives all members, the others only the generation.
//! - The members' metadata is opaque to the broker.
//! - A mirrored group that has members at the source gets COORDINATOR_LOAD_IN_PROGRESS.
//!
//! Version notes: 1 rebalance timeout; 4 MEMBER_ID_REQUIRED for the first attempt (KIP-394); 5
//! static members (KIP-345); 6 flexible; 7 protocol type in the reply; 8 reason (KIP-800); 9 skip
//! assignment (KIP-814).
//!
//! Missing: nothing.

use ottla_groups::classic::{JoinRequest, join_error};
use ottla_groups::decision::GroupResponse;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::join_group::JoinGroupRequest;

use super::Served;
use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::groups::{reply_when_answered, when_admitted};
use crate::network::{Close, Reply};

/// The first version in which the reply's protocol may be null.
const NO_PROTOCOL_FROM: i16 = 7;

pub(crate) fn handle(context: Context, request: JoinGroupRequest) -> Served {
    let group_id = request.group_id.clone();
    when_admitted(context, group_id, move |context, admitted| join(context, request, admitted))
}

fn join(
    context: Context,
    request: JoinGroupRequest,
    admitted: Result<(), ErrorCode>,
) -> Result<Reply, Close> {
    // The member id is copied, so that a waiting reply does not keep the request's frame alive.
    let (group_id, member_id) = (request.group_id.clone(), request.member_id.detached());
    let version = context.version();
    let waiting = if context.is_authorized(Operation::Read, Resource::Group(&group_id)) {
        let client = context.group_client();
        // `shard` is the state machine of the group's `__consumer_offsets` partition. `turn`
        // collects the records, timers and responses of this call. `ticket` identifies the request,
        // so that the shard can answer it now or in a later call, when the join phase ends.
        admitted.and_then(|()| {
            context.ask_group(&group_id, |shard, ticket, turn| {
                shard.join(&JoinRequest { request, version, client, ticket }, turn);
            })
        })
    } else {
        Err(ErrorCode::GroupAuthorizationFailed)
    };
    reply_when_answered(&context, waiting, move |answer| {
        let mut response = match answer {
            Ok(GroupResponse::Join(response)) => response,
            Ok(GroupResponse::Sync(_)) => unreachable!("a JoinGroup is answered as one"),
            Err(error) => join_error(&member_id, error),
        };
        if version < NO_PROTOCOL_FROM {
            response.protocol_name.get_or_insert_default();
        }
        response
    })
}
