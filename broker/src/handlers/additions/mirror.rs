//! Authorizes and audits the requests that manage mirrors: Ottla's addition to DescribeCluster.
//!
//! Changes need Alter on the cluster: a link creates topics and ACLs, so it can grant any right.
//! The status needs Describe on the cluster, and omits topics and groups that the client may not
//! describe. Of those, it shows only that they differ.

use std::sync::Arc;

use ottla_common::mirror::requests::{MirrorReply, MirrorRequest};
use ottla_common::mirror::status::LinkStatus;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use serde_json::json;

use crate::admin::AdminError;
use crate::handlers::Served;
use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::Context;

pub(super) fn handle(context: Context, request: &DescribeClusterRequest) -> Served {
    let request = MirrorRequest::of(request).unwrap_or(Err("The request concerns no mirror."));
    Served::Later(Box::pin(async move {
        let response = match serve(&context, request).await {
            Ok(reply) => reply.wrap(),
            Err(AdminError { code, message }) => DescribeClusterResponse {
                error_code: code.code(),
                error_message: Some(message.into()),
                ..DescribeClusterResponse::default()
            },
        };
        context.reply(response)
    }))
}

async fn serve(
    context: &Context,
    request: Result<MirrorRequest, &'static str>,
) -> Result<MirrorReply, AdminError> {
    let request = request.map_err(|text| AdminError::new(ErrorCode::InvalidRequest, text))?;
    let is_read = matches!(
        request,
        MirrorRequest::Describe { .. } | MirrorRequest::Check { .. } | MirrorRequest::List
    );
    let operation = if is_read { Operation::Describe } else { Operation::Alter };
    if !context.is_authorized(operation, Resource::Cluster) {
        let (code, message) = Resource::Cluster.denial();
        return Err(AdminError::new(code, message));
    }
    if is_read {
        let mut reply = context.parts.mirrors.serve(request).await?;
        reply.links.iter_mut().for_each(|link| hide_forbidden(context, link));
        return Ok(reply);
    }
    if matches!(request, MirrorRequest::AwaitReady { .. }) {
        return context.parts.mirrors.serve(request).await;
    }
    // A task of its own, so that a change is finished and audited although its client has left.
    let context = context.clone();
    let mirrors = Arc::clone(&context.parts.mirrors);
    let change = async move {
        let (parts, shown) = (&context.parts, redacted(request.clone()));
        let result = parts.mirrors.serve(request).await;
        // A request that fails may have changed some topics.
        let error = result.as_ref().err().map(|error| error.message.clone());
        context.audit(operation, Resource::Cluster, || json!({"mirror": shown, "error": error}));
        parts.peers.catch_up_with(&parts.image.load()).await;
        result
    };
    mirrors.detached(change).await.unwrap_or_else(|| {
        let text = "The broker is stopping. Check the mirror's status, and try again.";
        Err(AdminError::new(ErrorCode::RequestTimedOut, text))
    })
}

fn hide_forbidden(context: &Context, link: &mut LinkStatus) {
    let sees =
        |resource: Resource<'_>| context.is_authorized_unaudited(Operation::Describe, resource);
    link.topics.retain(|topic| sees(Resource::Topic(&topic.name)));
    link.groups.retain(|group| sees(Resource::Group(&group.name)));
    for mismatch in link.mismatches.iter_mut().flatten() {
        let kind = match (mismatch.topic(), &mismatch.name) {
            (Some(topic), _) if !sees(Resource::Topic(topic)) => "topic",
            (None, Some(group)) if !sees(Resource::Group(group)) => "group",
            _ => continue,
        };
        link.problems.retain(|problem| *problem != mismatch.reason);
        mismatch.name = None;
        mismatch.reason = format!("this concerns a {kind} that you may not describe");
    }
}

fn redacted(mut request: MirrorRequest) -> MirrorRequest {
    let properties = match &mut request {
        MirrorRequest::Create { settings, .. } => Some(&mut settings.properties),
        MirrorRequest::Alter { change, .. } => change.properties.as_mut(),
        _ => None,
    };
    if let Some(properties) = properties {
        *properties = properties.redacted();
    }
    request
}
