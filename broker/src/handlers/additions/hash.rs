//! Hashes batches that another broker's scrub compares with its own. The sender is in
//! `replication/background/scrub/hash_request.rs`.

use std::sync::Arc;

use ottla_common::{panics, tasks};
use ottla_protocol::additions::{HASH_TAG, json_of};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;

use crate::handlers::Served;
use crate::handlers::shared::context::Context;
use crate::replication::background::scrub::HashRequest;

pub(super) fn handle(context: Context, request: &DescribeClusterRequest) -> Served {
    let Some(asked) = json_of::<HashRequest>(&request.unknown_tagged_fields, HASH_TAG) else {
        return super::ordinary(&context, request);
    };
    let replicas = Arc::clone(&context.parts.replicas);
    Served::Later(Box::pin(async move {
        let answered = tasks::spawn_blocking(move || asked.answer(&replicas)).await;
        context.reply(panics::propagate(answered).unwrap_or_default())
    }))
}
