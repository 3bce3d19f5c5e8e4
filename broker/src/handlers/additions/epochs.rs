//! Tells a broker that starts with a gap in a log where the leader epochs begin. The sender is in
//! `replication/background/epochs_request.rs`.

use ottla_protocol::additions::{EPOCHS_TAG, json_of};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;

use crate::handlers::Served;
use crate::handlers::shared::context::Context;
use crate::replication::background::epochs_request::EpochsRequest;

pub(super) fn handle(context: &Context, request: &DescribeClusterRequest) -> Served {
    match json_of::<EpochsRequest>(&request.unknown_tagged_fields, EPOCHS_TAG) {
        Some(asked) => Served::Now(context.reply(asked.answer(&context.parts.replicas))),
        None => super::ordinary(context, request),
    }
}
