//! Tests of each Kafka API. They send requests in chosen versions to a coordinator and a broker in
//! this process.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod admin;
mod authorization;
mod configs;
mod features;
mod fetch;
mod helpers;
mod hostile;
mod log_dirs;
mod loggers;
mod metadata;
mod mixed_groups;
mod offsets;
mod produce;
mod quotas;
mod sasl;
mod schemas;
mod share_and_streams;
mod telemetry;
mod transactions;
mod versions;
