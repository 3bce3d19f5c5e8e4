//! Pauses or resumes writes for a leadership transfer. The sender is in `transfers.rs`.

use ottla_protocol::additions::{TRANSFER_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};

use crate::handlers::Served;
use crate::handlers::shared::context::Context;

pub(super) fn handle(context: Context, request: &DescribeClusterRequest) -> Served {
    let Some(asked) = json_of(&request.unknown_tagged_fields, TRANSFER_TAG) else {
        return super::ordinary(&context, request);
    };
    Served::Later(Box::pin(async move {
        let reply = context.parts.admin.transfers.serve(asked).await;
        let unknown_tagged_fields = vec![json_field(TRANSFER_TAG, &reply)];
        context.reply(DescribeClusterResponse { unknown_tagged_fields, ..Default::default() })
    }))
}
