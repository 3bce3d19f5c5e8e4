//! Authorizes and audits the requests that drain and balance brokers, or pause healing: Ottla's
//! addition to DescribeCluster.
//!
//! Each needs the rights on the cluster of Kafka's requests with the same effect. Like
//! DescribeLogDirs, a reply may name any topic.

use std::time::Duration;

use ottla_moves::requests::{MoveReply, MoveRequest};
use ottla_protocol::ErrorCode;
use ottla_protocol::additions::{MOVES_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use serde_json::json;

use crate::admin::AdminError;
use crate::handlers::Served;
use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::Context;

/// How long a reply waits until this broker has applied the change.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn handle(context: Context, request: &DescribeClusterRequest) -> Served {
    let Some(asked) = json_of(&request.unknown_tagged_fields, MOVES_TAG) else {
        return super::ordinary(&context, request);
    };
    Served::Later(Box::pin(async move {
        let mut response = DescribeClusterResponse::default();
        match serve(&context, asked).await {
            Ok(reply) => response.unknown_tagged_fields.push(json_field(MOVES_TAG, &reply)),
            Err(AdminError { code, message }) => {
                (response.error_code, response.error_message) = (code.code(), Some(message.into()));
            }
        }
        context.reply(response)
    }))
}

/// The rights for the changes that a request makes.
fn changes(context: &Context, request: MoveRequest) -> &'static [Operation] {
    let image = context.parts.mover.newest_image();
    match request {
        MoveRequest::Status | MoveRequest::PlanBalance => &[],
        MoveRequest::Drain { broker, .. } if image.brokers.contains_key(&broker) => {
            &[Operation::Alter, Operation::AlterConfigs]
        }
        MoveRequest::Undrain { broker } if image.is_draining(broker) => {
            &[Operation::Alter, Operation::AlterConfigs]
        }
        MoveRequest::Undrain { .. } => &[Operation::AlterConfigs],
        MoveRequest::Drain { .. }
        | MoveRequest::Balance { .. }
        | MoveRequest::Cancel { .. }
        | MoveRequest::Pause { .. }
        | MoveRequest::Resume => &[Operation::Alter],
    }
}

async fn serve(context: &Context, request: MoveRequest) -> Result<MoveReply, AdminError> {
    let changes = changes(context, request);
    let may_describe = context.is_authorized_unaudited(Operation::Describe, Resource::Cluster);
    let lacking = match changes {
        [] => (!may_describe).then_some(&Operation::Describe),
        _ => changes.iter().find(|right| !context.is_authorized(**right, Resource::Cluster)),
    };
    if let Some(right) = lacking {
        let text = format!("this needs {right:?} on the cluster");
        return Err(AdminError::new(ErrorCode::ClusterAuthorizationFailed, text));
    }
    let reply = context.parts.mover.serve(request).await?;
    if let Some(operation) = changes.first().filter(|_| reply.refusal.is_none()) {
        context.audit(*operation, Resource::Cluster, || json!({ "moves": request }));
        // The client's next request may go to any broker.
        let (parts, seen) = (&context.parts, context.parts.mover.newest_image());
        tokio::join!(
            parts.image.reached(seen.zxid, APPLY_TIMEOUT),
            parts.peers.catch_up_with(&seen)
        );
    }
    Ok(if may_describe {
        reply
    } else {
        MoveReply { refusal: reply.refusal, ..Default::default() }
    })
}
