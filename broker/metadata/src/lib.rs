//! This broker's view of the cluster, and its configuration.
//!
//! - [`config`] defines the config keys, and [`limits`] the bounds that have no key;
//! - [`watcher`] follows the coordinator's change stream and publishes each new [`image`];
//! - [`registration`] keeps this broker registered in the tree, [`registration_lease`] tells
//!   whether the registration is valid, and [`previous_registration`] handles one left by a
//!   previous process;
//! - [`dynamic_config`] combines the dynamic configs of an image with the broker's own;
//! - [`contact`] logs when the coordinators are unreachable;
//! - [`eligible`] computes the eligible leader replicas;
//! - [`most_complete`] compares the logs of a partition without a leader;
//! - [`features`] defines the cluster's features and their levels;
//! - [`ensemble`] asks the coordinators for their own status.

pub mod config;
pub mod contact;
pub mod dynamic_config;
pub mod eligible;
pub mod ensemble;
pub mod features;
pub mod image;
pub mod limits;
pub mod most_complete;
pub mod previous_registration;
pub mod registration;
pub mod registration_lease;
pub mod watcher;
