//! The tasks that look after all replicas of a broker.
//!
//! - [`isr_changes`] writes the leaders' ISR changes to the coordinator.
//! - [`resignation`] removes this broker from the ISRs of partitions whose records it has lost,
//!   which it detects with the record of its [`directories`].
//! - [`disk_watch`] reports disks that hang or are full to the controller, and
//!   [`impairment_watch`] what else makes this broker a poor leader. Both use `reports`.
//! - [`redirection`] sends clients to the new leaders while a disk blocks this broker.
//! - [`clocks`] compares this machine's clock with the others.
//! - [`scrub`] looks for damage in the logs, and [`repairs`] replaces it from other replicas.
//! - [`losses`] records in the tree what no replica has any more.
//! - [`log_audit`] compares the logs with the tree.
//! - [`housekeeping`] runs the periodic work on the logs.

pub(crate) mod clocks;
pub(crate) mod directories;
pub(crate) mod disk_watch;
pub(crate) mod epochs_request;
pub(crate) mod housekeeping;
pub(crate) mod impairment_watch;
pub(crate) mod isr_changes;
pub(crate) mod log_audit;
pub(crate) mod losses;
pub(crate) mod redirection;
pub(crate) mod repairs;
mod reports;
pub mod resignation;
pub(crate) mod scrub;
