//! What several handlers need: a request's context, authorization, quotas and common lookups.

pub mod acls;
pub(crate) mod authorization;
pub(crate) mod charging;
pub(crate) mod config_resources;
pub mod context;
pub(crate) mod dedup;
pub(crate) mod delegation_tokens;
pub(crate) mod faults;
pub(crate) mod forced;
pub(crate) mod groups;
pub(crate) mod leader_offsets;
pub(crate) mod noting;
pub(crate) mod share_groups;
pub(crate) mod share_requests;
pub(crate) mod share_state;
pub(crate) mod streams_topics;
pub(crate) mod topics;
pub mod transactions;
