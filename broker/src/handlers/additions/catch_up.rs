//! Answers another broker once this broker's image includes a change. The sender is in
//! `peers/catch_up.rs`.

use std::time::Duration;

use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;

use crate::handlers::shared::context::Context;
use crate::handlers::{Served, describe_cluster};
use crate::peers;

/// How long the request waits for the change that it names.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn handle(context: Context, request: DescribeClusterRequest) -> Served {
    let Some(zxid) = peers::zxid(&request) else { return super::ordinary(&context, &request) };
    Served::Later(Box::pin(async move {
        context.parts.image.reached(zxid, CHANGE_TIMEOUT).await;
        let context = Context { image: context.parts.image.load(), ..context };
        context.reply(describe_cluster::handle(&context, &request))
    }))
}
