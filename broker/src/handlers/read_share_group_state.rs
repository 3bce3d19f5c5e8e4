//! ReadShareGroupState (key 84), version 0.
//!
//! Behaviour:
//! - Returns the state of share partitions to their leader, and stores its leader epoch. A lower
//!   one is FENCED_LEADER_EPOCH; a share partition that is not initialized is INVALID_REQUEST.

use ottla_protocol::messages::read_share_group_state::ReadShareGroupStateRequest;
use ottla_share::coordinator::calls::StateRead;

use super::shared::context::Context;
use super::shared::share_state;
use crate::network::{Close, Reply};

pub(crate) fn handle(
    context: Context,
    request: ReadShareGroupStateRequest,
) -> Result<Reply, Close> {
    Ok(share_state::serve::<StateRead>(&context, &request))
}
