//! A Kafka client for the command line, the console, a broker's mirrors, and the tests.
//!
//! [`cluster`] knows the brokers and the leaders of partitions, and keeps a connection to each
//! broker. [`producer`], [`consumer`], [`membership`] and [`admin`] build on it; [`share_consumer`]
//! reads a topic as a queue.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub mod admin;
pub mod cluster;
pub mod consumer;
pub mod membership;
mod partitioner;
pub mod producer;
pub mod share_consumer;
pub mod units;

pub use partitioner::partition_for_key;
