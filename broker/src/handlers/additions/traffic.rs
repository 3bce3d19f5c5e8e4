//! Reports the bytes that this broker has exchanged, for `ottla top`.
//!
//! A client that may not describe the cluster gets no report. The report omits the topics that the
//! client may not describe.

use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::traffic;

use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::Context;
use crate::handlers::{Served, describe_cluster};

pub(super) fn handle(context: &Context, request: &DescribeClusterRequest) -> Served {
    Served::Now(context.reply(describe(context, request)))
}

/// Describes the cluster, and adds the traffic if the request asks for it.
pub(super) fn describe(
    context: &Context,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let mut response = describe_cluster::handle(context, request);
    if response.error_code == 0
        && traffic::is_requested(request)
        && context.is_authorized(Operation::Describe, Resource::Cluster)
    {
        let mut report = context.parts.metrics.traffic();
        report.topics.retain(|name, _| {
            context.is_authorized_unaudited(Operation::Describe, Resource::Topic(name))
        });
        traffic::add(&mut response, &report);
    }
    response
}
