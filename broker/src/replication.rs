//! Replication: the partitions that this broker leads or follows, their ISRs and high watermarks.
//!
//! - [`replica_manager`] holds the [`partition`]s, and applies the metadata image to them. They
//!   follow the [`rules`], append to and read from a [`unified_log`], and notify their `watchers`.
//! - A [`follower`] fetches from its leader. There, a [`follower_session`] holds the fetch state of
//!   its connection, and [`catch_up`] paces its backlog. [`fetch_fields`] are Ottla's additions to
//!   Kafka's Fetch.
//! - [`background`] tasks change ISRs, and watch the disks and the logs.
//! - For clients, [`waiting`] parks produces and fetches, and [`fetch_sessions`] implements
//!   incremental fetches.
//! - [`log_dir_moves`] moves replicas between log directories of this broker, and [`throttle`]
//!   limits the bandwidth of reassignments.

pub mod background;
pub(crate) mod catch_up;
pub(crate) mod fetch_fields;
pub mod fetch_sessions;
pub(crate) mod follower;
pub(crate) mod follower_session;
pub(crate) mod isr_queues;
pub(crate) mod log_dir_moves;
pub(crate) mod outcome;
pub mod partition;
pub(crate) mod replica_manager;
pub mod rules;
pub(crate) mod throttle;
pub mod unified_log;
pub(crate) mod waiting;
mod watchers;

#[cfg(test)]
mod tests;
