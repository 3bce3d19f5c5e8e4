//! Tells another broker what this machine's clock shows. The sender is in `peers/ping.rs`.

use ottla_protocol::messages::describe_cluster::DescribeClusterResponse;

use crate::handlers::Served;
use crate::handlers::shared::context::Context;
use crate::peers::ping_field;

pub(super) fn handle(context: &Context) -> Served {
    let unknown_tagged_fields = vec![ping_field()];
    let response = DescribeClusterResponse { unknown_tagged_fields, ..Default::default() };
    Served::Now(context.reply(response))
}
