//! Deletes early for a follower's short disk. The sender is in `retention/early.rs`.

use ottla_protocol::additions::{RELIEF_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};

use crate::handlers::Served;
use crate::handlers::shared::context::Context;

pub(super) fn handle(context: Context, request: &DescribeClusterRequest) -> Served {
    let Some(asked) = json_of(&request.unknown_tagged_fields, RELIEF_TAG) else {
        return super::ordinary(&context, request);
    };
    Served::Later(Box::pin(async move {
        let refused = context.parts.retention.early.grant(asked).await;
        let unknown_tagged_fields = vec![json_field(RELIEF_TAG, &refused)];
        context.reply(DescribeClusterResponse { unknown_tagged_fields, ..Default::default() })
    }))
}
