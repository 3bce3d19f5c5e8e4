//! What several handlers need: a request's context, authorization, quotas and common lookups.

pub mod acls;
pub mod authorization;
pub mod charging;
pub mod config_resources;
pub mod context;
pub mod dedup;
pub mod delegation_tokens;
pub mod groups;
pub mod topics;
pub mod transactions;
