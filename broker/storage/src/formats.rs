//! The small text files that Kafka keeps beside its logs, and how they are read and replaced.

pub mod checkpoints;
pub mod leader_epochs;
pub mod meta_properties;
pub(crate) mod unresolved_losses;
