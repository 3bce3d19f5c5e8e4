//! Reads the schema registry's log, or appends to it, for another broker. The sender is in
//! `schemas/leader.rs`.

use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};

use crate::handlers::Served;
use crate::handlers::shared::context::Context;
use crate::schemas::leader::LogRequest;

pub(super) fn handle(context: Context, request: &DescribeClusterRequest) -> Served {
    let Some(asked) = LogRequest::of(request) else { return super::ordinary(&context, request) };
    Served::Later(Box::pin(async move {
        let unknown_tagged_fields = vec![context.parts.schemas.leader.serve_peer(asked).await];
        context.reply(DescribeClusterResponse { unknown_tagged_fields, ..Default::default() })
    }))
}
