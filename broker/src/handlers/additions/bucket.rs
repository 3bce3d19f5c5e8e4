//! Reports the state of this broker's uploads and backup, for `ottla bucket status`.
//!
//! A client that may not describe the cluster gets no report. The report omits the topics that the
//! client may not describe, and then the causes of problems, which name topics.

use ottla_protocol::additions::{BUCKET_TAG, json_field};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;

use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::Context;
use crate::handlers::{Served, describe_cluster};

pub(super) fn handle(context: &Context, request: &DescribeClusterRequest) -> Served {
    let mut response = describe_cluster::handle(context, request);
    if response.error_code == 0 && context.is_authorized(Operation::Describe, Resource::Cluster) {
        let mut report = context.parts.tiering.report();
        let count = report.topics.len();
        report.topics.retain(|name, _| {
            context.is_authorized_unaudited(Operation::Describe, Resource::Topic(name))
        });
        if report.topics.len() < count && !report.problems.is_empty() {
            report.problems = vec!["the bucket has a problem; see the broker's /health".to_owned()];
        }
        response.unknown_tagged_fields.push(json_field(BUCKET_TAG, &report));
        response.unknown_tagged_fields.sort_by_key(|field| field.tag);
    }
    Served::Now(context.reply(response))
}
