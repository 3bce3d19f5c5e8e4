//! InitializeShareGroupState (key 83), version 0.
//!
//! Behaviour:
//! - Replaces the state of share partitions with a start offset and nothing in flight. A state
//!   epoch below the stored one is FENCED_STATE_EPOCH.

use ottla_protocol::messages::initialize_share_group_state::InitializeShareGroupStateRequest;
use ottla_share::coordinator::calls::Initialize;

use super::shared::context::Context;
use super::shared::share_state;
use crate::network::{Close, Reply};

pub(crate) fn handle(
    context: Context,
    request: InitializeShareGroupStateRequest,
) -> Result<Reply, Close> {
    Ok(share_state::serve::<Initialize>(&context, &request))
}
