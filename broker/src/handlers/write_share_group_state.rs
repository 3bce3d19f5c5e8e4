//! WriteShareGroupState (key 85), versions 0 and 1.
//!
//! Behaviour:
//! - Stores changes of share partitions. Checks the leader epoch and the state epoch, and raises
//!   neither. The start offset never goes back.
//!
//! Version notes: 1 the number of finished records (KIP-1226).

use ottla_protocol::messages::write_share_group_state::WriteShareGroupStateRequest;
use ottla_share::coordinator::calls::StateWrite;

use super::shared::context::Context;
use super::shared::share_state;
use crate::network::{Close, Reply};

pub(crate) fn handle(
    context: Context,
    request: WriteShareGroupStateRequest,
) -> Result<Reply, Close> {
    Ok(share_state::serve::<StateWrite>(&context, &request))
}
