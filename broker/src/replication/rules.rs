//! The decisions of replication, without I/O, so that tests and the simulator can drive them.
//!
//! - [`role`] decides whether a replica leads or follows, and [`settings`] derives its settings
//!   from the topic's configs.
//! - [`leadership`] decides which records are committed (see [`high_watermark`]) and which replicas
//!   are in sync.
//! - [`divergence`] finds the offset from which two logs differ.
//! - [`pipeline`] decides when fetches and responses are sent, and which records continue a log.
//! - [`conditions`] decides when a clock, or a link to another broker, has failed.
//! - [`repair`] decides which replicas may supply the records for a damaged one, and
//!   [`refetch`] when a log that lacks records is cut.
//! - [`witnesses`] keeps one replica's damaged files from misleading the others.
//! - `ownership` decides whether a log may be given up.
//! - [`read_replica`] sends consumers to a follower in their rack.

pub mod comparison;
pub mod conditions;
pub mod divergence;
pub(crate) mod high_watermark;
pub mod leadership;
pub(super) mod ownership;
pub mod pipeline;
pub(crate) mod read_replica;
pub mod refetch;
pub mod repair;
pub mod role;
pub mod settings;
pub mod witnesses;
