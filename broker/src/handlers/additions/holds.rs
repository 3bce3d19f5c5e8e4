//! Tells a replica where groups stand. The sender is in `retention/holds.rs`.

use ottla_protocol::additions::{HOLDS_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};

use crate::handlers::Served;
use crate::handlers::shared::context::Context;

pub(super) fn handle(context: Context, request: &DescribeClusterRequest) -> Served {
    let Some(questions) = json_of(&request.unknown_tagged_fields, HOLDS_TAG) else {
        return super::ordinary(&context, request);
    };
    Served::Later(Box::pin(async move {
        let answers = context.parts.retention.offsets.answer(questions).await;
        let unknown_tagged_fields = vec![json_field(HOLDS_TAG, &answers)];
        context.reply(DescribeClusterResponse { unknown_tagged_fields, ..Default::default() })
    }))
}
