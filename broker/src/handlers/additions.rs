//! Picks the handler for the APIs that also carry Ottla's own requests. The table of these requests
//! is in `ottla_protocol::additions`, and each has a file in `additions/`.

mod backlogs;
mod bucket;
mod catch_up;
mod copy;
mod epochs;
mod hash;
mod history;
mod holds;
mod lag;
mod losses;
mod mirror;
mod mirror_peer;
mod moves;
mod ping;
mod purge;
mod registry_log;
mod relief;
mod roles;
mod scrub;
mod traffic;
mod transfer;
mod trash;

use ottla_protocol::ApiKey;
use ottla_protocol::additions::OwnRequest;
use ottla_protocol::messages::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use ottla_protocol::wire::UnknownTaggedField;

use super::Served;
use super::shared::context::Context;

pub(super) fn describe_cluster(context: Context, request: DescribeClusterRequest) -> Served {
    match find(&context, ApiKey::DescribeCluster, &request.unknown_tagged_fields) {
        Some(OwnRequest::Mirror) => mirror::handle(context, &request),
        Some(OwnRequest::MirrorPeer) => mirror_peer::handle(context, &request),
        Some(OwnRequest::RegistryLog) => registry_log::handle(context, &request),
        Some(OwnRequest::CatchUp) => catch_up::handle(context, request),
        Some(OwnRequest::Ping) => ping::handle(&context),
        Some(OwnRequest::Copy) => copy::handle(context, &request),
        Some(OwnRequest::Epochs) => epochs::handle(&context, &request),
        Some(OwnRequest::Hash) => hash::handle(context, &request),
        Some(OwnRequest::Scrub) => scrub::handle(&context, &request),
        Some(OwnRequest::Losses) => losses::handle(context, &request),
        Some(OwnRequest::Moves) => moves::handle(context, &request),
        Some(OwnRequest::Lag) => lag::handle(context, &request),
        Some(OwnRequest::Holds) => holds::handle(context, &request),
        Some(OwnRequest::Relief) => relief::handle(context, &request),
        Some(OwnRequest::Transfer) => transfer::handle(context, &request),
        Some(OwnRequest::History) => history::handle(context, request),
        Some(OwnRequest::Traffic) => traffic::handle(&context, &request),
        Some(OwnRequest::Bucket) => bucket::handle(&context, &request),
        Some(OwnRequest::Roles) => roles::handle(context, &request),
        // Without a wildcard, so that a new request does not compile without a handler.
        Some(OwnRequest::Trash | OwnRequest::Purge) | None => ordinary(&context, &request),
    }
}

pub(super) async fn delete_topics(
    context: Context,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    match find(&context, ApiKey::DeleteTopics, &request.unknown_tagged_fields) {
        Some(OwnRequest::Trash) => trash::handle(context, request).await,
        Some(OwnRequest::Purge) => purge::handle(context, request).await,
        _ => super::delete_topics::handle(context, request).await,
    }
}

fn find(context: &Context, carrier: ApiKey, fields: &[UnknownTaggedField]) -> Option<OwnRequest> {
    OwnRequest::find(carrier, fields, context.connection.peer_broker.get().is_some())
}

/// Answers as a broker that knows none of the request's tagged fields.
fn ordinary(context: &Context, request: &DescribeClusterRequest) -> Served {
    super::describe_cluster::serve(context, request)
}
