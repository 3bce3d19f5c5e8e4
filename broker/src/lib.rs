//! The Ottla broker: a Kafka-compatible message broker as a library. The `ottla` command line
//! starts it through [`serve`].
//!
//! It builds on the crates in its folder, such as `ottla-storage`, `ottla-metadata` and
//! `ottla-groups`. A module uses only modules below it; `tests/tidy.rs` knows the order. From the
//! bottom up: `error`, `history`, `metrics`, `network` (bytes and frames only), `security`,
//! `peers`, `quotas`, `replication`, `sampling`, `internal_topics`, `controller`, `admin`,
//! `groups`; side by side `transactions`, `share` and `schemas`; `mirror`, `tiering`, `telemetry`,
//! `mover`, `lag`, `retention`, `handlers`, `monitoring`; then `broker`, which starts all parts,
//! and `serve`, the server's command line.

pub mod admin;
pub mod broker;
pub mod controller;
pub mod error;
mod groups;
pub mod handlers;
mod history;
pub mod internal_topics;
mod lag;
mod metrics;
pub mod mirror;
mod monitoring;
mod mover;
mod network;
mod peers;
mod quotas;
pub mod replication;
mod retention;
mod sampling;
pub mod schemas;
mod search;
pub mod security;
pub mod serve;
mod share;
mod telemetry;
mod tiering;
pub mod transactions;
pub mod transfers;
