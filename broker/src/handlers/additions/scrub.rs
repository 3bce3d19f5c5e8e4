//! Starts the scrub of a topic and reports on it, for `ottla topics scrub`.

use ottla_diagnostics::scrub::{ScrubReport, ScrubRequest};
use ottla_protocol::ErrorCode;
use ottla_protocol::additions::{SCRUB_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};

use crate::handlers::Served;
use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::Context;

pub(super) fn handle(context: &Context, request: &DescribeClusterRequest) -> Served {
    let Some(asked) = json_of(&request.unknown_tagged_fields, SCRUB_TAG) else {
        return super::ordinary(context, request);
    };
    let mut response = DescribeClusterResponse::default();
    match report(context, &asked) {
        Ok(report) => response.unknown_tagged_fields.push(json_field(SCRUB_TAG, &report)),
        Err((code, message)) => {
            (response.error_code, response.error_message) = (code.code(), Some(message.into()));
        }
    }
    Served::Now(context.reply(response))
}

fn report(
    context: &Context,
    asked: &ScrubRequest,
) -> Result<ScrubReport, (ErrorCode, &'static str)> {
    let is_allowed = if asked.starts {
        context.is_authorized(Operation::Alter, Resource::Cluster)
    } else {
        context.is_authorized_unaudited(Operation::Describe, Resource::Cluster)
    };
    if !is_allowed {
        return Err((ErrorCode::ClusterAuthorizationFailed, "a scrub needs Alter on the cluster"));
    }
    if !context.is_authorized_unaudited(Operation::Describe, Resource::Topic(&asked.topic)) {
        return Err(Resource::Topic(&asked.topic).denial());
    }
    let topic = context.image.topic(&asked.topic);
    let topic = topic.ok_or((ErrorCode::UnknownTopicOrPartition, "it does not know the topic"))?;
    let (parts, logs) = (&context.parts, context.parts.replicas.logs());
    if asked.starts {
        parts.scrubs.start(topic, parts.broker_id, logs);
    }
    Ok(parts.scrubs.report(topic, logs))
}
