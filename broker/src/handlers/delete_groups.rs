//! DeleteGroups (key 42), versions 0 to 3.
//!
//! Behaviour:
//! - Deletes groups without members, including their offsets. Each group has its own result.
//! - A share group is deleted after its state. If that fails, the request can be repeated.
//!
//! Version notes: 2 flexible; 3 messages.
//!
//! Missing: nothing.

use ottla_groups::shard::{GroupShard, GroupTurn};
use ottla_groups::share::state::StateChange;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::delete_groups::response::DeletableGroupResult;
use ottla_protocol::messages::delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
use ottla_protocol::wire::KafkaString;
use serde_json::Value;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::groups::Pending;
use crate::network::{Close, Reply};

pub(crate) fn handle(context: Context, request: DeleteGroupsRequest) -> Result<Reply, Close> {
    let deleting = request.groups_names.iter().map(|id| {
        let pending = if context.is_authorized(Operation::Delete, Resource::Group(id)) {
            context.write_group(id, |shard, turn| begin(shard, id, turn))
        } else {
            Err(ErrorCode::GroupAuthorizationFailed)
        };
        (id.detached(), pending)
    });
    let deleting: Vec<(KafkaString, Pending<_>)> = deleting.collect();
    Ok(Reply::Later(Box::pin(async move {
        let mut results = Vec::with_capacity(deleting.len());
        for (group_id, pending) in deleting {
            let error = finish(&context, &group_id, pending).await.err();
            results.push(result(&context, group_id, error));
        }
        context.answer().encode(DeleteGroupsResponse { results, ..Default::default() })
    })))
}

/// What is left to do after a group's first turn: for a share group, the deletion of its state.
type Begun = Result<Option<StateChange>, ErrorCode>;

fn begin(shard: &mut GroupShard, id: &str, turn: &mut GroupTurn) -> Begun {
    match shard.share_group(id).is_ok() {
        true => shard.delete_share_state(id, |_| true, turn).map(Some).map_err(|error| error.code),
        false => shard.delete_group(id, turn).map(|()| None),
    }
}

async fn finish(context: &Context, id: &str, pending: Pending<Begun>) -> Result<(), ErrorCode> {
    let Some(change) = pending?.wait().await?? else { return Ok(()) };
    let results = context.change_share_state(id, change).results().await;
    results.map_err(|error| error.code)?.into_iter().collect::<Result<(), _>>()?;
    context.write_group(id, |shard, turn| shard.delete_group(id, turn))?.wait().await?
}

fn result(
    context: &Context,
    group_id: KafkaString,
    error: Option<ErrorCode>,
) -> DeletableGroupResult {
    if error.is_none() {
        context.audit(Operation::Delete, Resource::Group(&group_id), || Value::Null);
    }
    DeletableGroupResult {
        group_id,
        error_code: error.unwrap_or(ErrorCode::None).code(),
        ..DeletableGroupResult::default()
    }
}
