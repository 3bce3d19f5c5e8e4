//! Serves the five requests to the share coordinator. Brokers send them; a client needs
//! CLUSTER_ACTION. Each partition is served by itself, and the reply waits until all are committed.

use std::sync::Arc;

use ottla_share::coordinator::StateCall;
use ottla_share::state::ShareKey;

use super::authorization::{Operation, Resource};
use super::context::Context;
use super::share_requests::denied;
use crate::network::Reply;
use crate::share::state_client::LocalAnswer;

pub(crate) fn serve<C: StateCall>(context: &Context, request: &C::Request) -> Reply {
    let is_authorized = context.is_authorized(Operation::ClusterAction, Resource::Cluster);
    let (group_id, calls) = C::calls(request);
    let group_id = Arc::<str>::from(group_id);
    let run = |(id, call)| match call {
        _ if !is_authorized => (id, LocalAnswer::refused(denied(Resource::Cluster))),
        Ok(call) => {
            let key = ShareKey { group_id: group_id.clone(), id };
            (id, context.parts.share.state.run_here::<C>(&key, &call))
        }
        Err(refusal) => (id, LocalAnswer::refused(refusal)),
    };
    let uncommitted: Vec<_> = calls.into_iter().map(run).collect();
    let answer = context.answer();
    Reply::Later(Box::pin(async move {
        let mut answers = Vec::with_capacity(uncommitted.len());
        for (id, uncommitted) in uncommitted {
            answers.push((id, uncommitted.committed().await));
        }
        answer.encode(C::response(&answers))
    }))
}
