//! Does this broker's part when another broker describes or promotes a mirror. The sender is in
//! `mirror/control/peers.rs`.

use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;

use crate::handlers::Served;
use crate::handlers::shared::context::Context;
use crate::mirror::PeerRequest;

pub(super) fn handle(context: Context, request: &DescribeClusterRequest) -> Served {
    let Some(asked) = PeerRequest::of(request) else { return super::ordinary(&context, request) };
    Served::Later(Box::pin(
        async move { context.reply(context.parts.mirrors.serve_peer(asked).await) },
    ))
}
