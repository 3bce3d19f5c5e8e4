//! The controller, which elects partition leaders, and all writes that brokers make to the
//! coordinator's tree.
//!
//! Every broker campaigns for the ephemeral znode `/controller`. The winner increments
//! `/controller_epoch` in the same multi and guards every election with the version of that node:
//! once another controller is elected, all writes of the old one fail. There is no
//! controller-to-broker RPC: an election writes the partition's state, and all brokers learn it
//! from the change stream.
//!
//! If the tree itself is restored from an older copy, the brokers [`repair`] it.
//!
//! The coordinator takes ZooKeeper's place, and the tree is its znodes. Each broker reads them from
//! its image, a snapshot at one zxid that it updates from the coordinator's stream of changes.

pub mod acls;
pub mod admin;
mod admin_error;
mod adoption;
pub mod campaign;
pub(crate) mod config_markers;
pub mod configs;
mod controlled_shutdown;
pub(crate) mod credentials;
pub(crate) mod deletion;
pub mod election;
mod features;
pub mod internal_topics;
pub(crate) mod known_brokers;
pub mod leaders;
pub(crate) mod partition_admin;
pub(crate) mod producer_ids;
mod quotas;
pub mod reassignment;
mod recoveries;
pub(crate) mod repair;
pub(crate) mod restoration;
mod returning_brokers;
mod roles;
mod schemas;
mod unregistration;
pub(crate) mod writes;
