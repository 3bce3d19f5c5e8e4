//! DeleteShareGroupState (key 86), version 0.
//!
//! Behaviour:
//! - Deletes the state of share partitions. One without state is no error, even if its topic is
//!   gone.

use ottla_protocol::messages::delete_share_group_state::DeleteShareGroupStateRequest;
use ottla_share::coordinator::calls::Delete;

use super::shared::context::Context;
use super::shared::share_state;
use crate::network::{Close, Reply};

pub(crate) fn handle(
    context: Context,
    request: DeleteShareGroupStateRequest,
) -> Result<Reply, Close> {
    Ok(share_state::serve::<Delete>(&context, &request))
}
