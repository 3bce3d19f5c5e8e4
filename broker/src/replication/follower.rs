//! The follower's side of replication: a [`fetcher`] from the [`fetcher_pool`] replicates the
//! partitions in its [`assignments`] over a connection of its own. [`apply`] changes their logs.

mod apply;
pub(crate) mod assignments;
pub(crate) mod fetcher;
pub(crate) mod fetcher_pool;
