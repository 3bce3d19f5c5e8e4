//! Session expiry. The sessions themselves are part of the replicated state
//! ([`crate::tree::SessionTable`]); only the leader tracks when each was last heard from.

pub(crate) mod clocks;
pub mod expiry;
pub mod tracker;
