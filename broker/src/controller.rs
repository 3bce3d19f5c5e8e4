//! The controller, which elects partition leaders, and the [`writes`] to the coordinator's tree
//! that it shares with the rest of the broker.
//!
//! Every broker campaigns for the ephemeral znode `/controller`. The winner increments
//! `/controller_epoch` in the same multi and guards every election with the version of that node:
//! once another controller is elected, all writes of the old one fail. No RPC carries
//! metadata: an election writes the partition's state, and all brokers learn it from the change
//! stream.
//!
//! If the tree itself is restored from an older copy, the brokers [`repair`] it.
//!
//! The coordinator takes ZooKeeper's place, and the tree is its znodes. Each broker reads them from
//! its image, a snapshot at one zxid that it updates from the coordinator's stream of changes.

pub mod campaign;
pub(crate) mod config_markers;
pub mod election;
pub mod fitness;
pub mod internal_topics;
pub mod leaders;
pub(crate) mod planned;
pub(crate) mod producer_ids;
pub mod reassignment;
pub mod recoveries;
pub(crate) mod repair;
mod returning_brokers;
pub(crate) mod writes;
