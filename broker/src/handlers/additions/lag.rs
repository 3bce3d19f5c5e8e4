//! Tells a group coordinator where partitions start and end. The sender is in `lag/probe.rs`.

use ottla_protocol::additions::{LAG_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};

use crate::handlers::Served;
use crate::handlers::shared::context::Context;

pub(super) fn handle(context: Context, request: &DescribeClusterRequest) -> Served {
    let Some(probes) = json_of(&request.unknown_tagged_fields, LAG_TAG) else {
        return super::ordinary(&context, request);
    };
    Served::Later(Box::pin(async move {
        let answers = context.parts.lag.prober.answer(probes).await;
        let unknown_tagged_fields = vec![json_field(LAG_TAG, &answers)];
        context.reply(DescribeClusterResponse { unknown_tagged_fields, ..Default::default() })
    }))
}
