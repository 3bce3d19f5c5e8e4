//! Tells another broker what this machine's clock shows. The sender is in `peers/ping.rs`.

use ottla_common::clock::wall_time_ms;
use ottla_protocol::additions::{PING_TAG, tagged_field};
use ottla_protocol::messages::describe_cluster::DescribeClusterResponse;

use crate::handlers::Served;
use crate::handlers::shared::context::Context;

pub(super) fn handle(context: &Context) -> Served {
    let unknown_tagged_fields = vec![tagged_field(PING_TAG, &wall_time_ms().to_be_bytes())];
    let response = DescribeClusterResponse { unknown_tagged_fields, ..Default::default() };
    Served::Now(context.reply(response))
}
