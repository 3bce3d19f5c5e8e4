//! The Ottla broker: a Kafka-compatible message broker as a library. The `ottla` command line
//! starts it through [`serve`].
//!
//! It builds on five crates in its folder: `ottla-storage`, `ottla-metadata`, `ottla-groups`,
//! `ottla-share` and `ottla-registry`. A module uses only modules below it; `tests/tidy.rs` knows
//! the order. From the bottom up: `error`, `history`, `metrics`, `network` (bytes and frames only),
//! `security`, `quotas`, `replication`, `sampling`, `internal_topics`, `controller`, `groups`,
//! `transactions`, `share`, `schemas`, `mirror`, `telemetry`, `handlers`, `monitoring`,
//! `schemas_http`; then `broker`, which starts all parts, and `serve`, the server's command line.

pub mod broker;
pub mod controller;
pub mod error;
mod groups;
pub mod handlers;
mod history;
pub mod internal_topics;
mod metrics;
pub mod mirror;
mod monitoring;
mod network;
mod quotas;
pub mod replication;
mod sampling;
pub mod schemas;
mod search;
pub mod security;
pub mod serve;
mod share;
mod telemetry;
pub mod transactions;
