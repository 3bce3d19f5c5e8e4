//! ReadShareGroupStateSummary (key 87), versions 0 and 1.
//!
//! Behaviour:
//! - Returns the epochs and the start offset of share partitions; -1 for one without state.
//!
//! Version notes: 1 the number of finished records (KIP-1226).

use ottla_protocol::messages::read_share_group_state_summary::ReadShareGroupStateSummaryRequest;
use ottla_share::coordinator::calls::Summarize;

use super::shared::context::Context;
use super::shared::share_state;
use crate::network::{Close, Reply};

pub(crate) fn handle(
    context: Context,
    request: ReadShareGroupStateSummaryRequest,
) -> Result<Reply, Close> {
    Ok(share_state::serve::<Summarize>(&context, &request))
}
