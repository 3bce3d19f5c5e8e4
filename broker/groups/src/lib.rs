//! The group coordinator: groups and their committed offsets, as pure state machines that
//! the broker runs over the partitions of `__consumer_offsets`.
//!
//! - `shard`: the state machine of one partition, with all of its groups. Finds the group of a
//!   request and carries out its decision.
//! - `decision`: the shape that all kinds of groups share, and how to add one.
//! - `classic`: groups of the classic protocol.
//! - `membership`: epochs, targets and reconciliation, for the three kinds that follow.
//! - `consumer`: groups of the consumer protocol (KIP-848), with its `assignors`.
//! - `share`: the members of share groups (KIP-932). `streams`: streams groups (KIP-1071).
//! - `consumer_protocol`: what consumers exchange through classic groups.
//! - `offsets`, `records`: committed offsets, and the formats in the log.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub mod assignors;
pub mod classic;
pub mod consumer;
mod consumer_protocol;
pub mod decision;
pub mod membership;
mod offsets;
mod record_set;
pub mod records;
pub mod settings;
pub mod shard;
pub mod share;
pub mod streams;
