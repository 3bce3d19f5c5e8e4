//! Replication: the partitions that this broker leads or follows, their ISRs and high watermarks.
//!
//! - [`replica_manager`] applies changes of the metadata image to the [`partition`]s, which take
//!   a [`role`], append to and read from a [`unified_log`], and notify their `watchers`.
//!   [`settings`] derives their settings from the topic's configs.
//! - Leaders: [`leadership`] decides which records are committed (see [`high_watermark`]) and which
//!   replicas are in sync; [`isr_changes`] writes ISR changes to the coordinator. A
//!   [`follower_session`] holds the fetch state of one follower's connection, and [`catch_up`]
//!   paces its backlog.
//! - Followers: a [`fetcher`] from the [`fetcher_pool`] replicates the partitions in its
//!   [`assignments`] over a connection of its own. [`fetch_fields`] are Ottla's additions to
//!   Kafka's Fetch. [`divergence`] finds the offset from which two logs differ.
//! - Lost disks: [`resignation`] removes this broker from the ISRs of partitions whose records it
//!   has lost, which it detects with the record of its [`directories`].
//! - Disks that hang or are full: [`disk_watch`] reports them to the controller.
//! - Wrong metadata: [`log_audit`] compares the logs with the tree, and `ownership` decides
//!   whether a log may be given up.
//! - Clients: [`waiting`] parks produces and fetches, [`fetch_sessions`] implements incremental
//!   fetches, and [`read_replica`] sends consumers to a follower in their rack.
//! - [`log_dir_moves`] moves replicas between log directories of this broker; [`throttle`] limits
//!   the bandwidth of reassignments; [`housekeeping`] runs the periodic work on the logs.

pub(crate) mod assignments;
pub(crate) mod catch_up;
pub(crate) mod directories;
pub(crate) mod disk_watch;
pub mod divergence;
pub(crate) mod fetch_fields;
pub(crate) mod fetch_sessions;
pub(crate) mod fetcher;
pub(crate) mod fetcher_pool;
pub(crate) mod follower_session;
pub(crate) mod high_watermark;
pub(crate) mod housekeeping;
pub(crate) mod isr_changes;
pub(crate) mod isr_queues;
pub mod leadership;
pub(crate) mod log_audit;
pub(crate) mod log_dir_moves;
pub(crate) mod outcome;
mod ownership;
pub mod partition;
pub(crate) mod read_replica;
pub(crate) mod replica_manager;
pub mod resignation;
pub mod role;
pub mod settings;
pub(crate) mod throttle;
pub mod unified_log;
pub(crate) mod waiting;
mod watchers;

#[cfg(test)]
mod tests;
