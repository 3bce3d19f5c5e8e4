//! The Ottla broker: a Kafka-compatible message broker as a library. The `ottla` command line
//! starts it through [`serve`].
//!
//! A module uses only modules below it; `tests/tidy.rs` knows the order. From the bottom up:
//! `limits`, `config`, `metrics`, `network` (bytes and frames only), `storage`, `error`,
//! `metadata`, `security`, `quotas`, `replication`, `internal_topics`, `controller`, `groups`,
//! `transactions`, `telemetry`, `handlers`, `monitoring`; then `broker`, which builds and starts
//! all parts, and `serve`, the command line of the server.

pub mod broker;
pub mod controller;
pub mod error;
mod groups;
pub mod handlers;
pub mod internal_topics;
mod metrics;
mod monitoring;
mod network;
mod quotas;
pub mod replication;
pub mod security;
pub mod serve;
mod telemetry;
pub mod transactions;
