//! The tasks of operators, each made of several admin requests. They return data and print nothing,
//! so that `ottla`'s commands and Kafka's tools share them. [`registry`] is a client of schema
//! registries, and [`connect`] one of Kafka Connect.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub mod acls;
pub mod balance;
pub mod bucket;
pub mod configs;
pub mod connect;
pub mod drain;
mod error;
pub mod healing;
pub mod health;
mod history;
pub mod ineffective;
pub mod lag;
pub mod losses;
pub mod lost_records;
pub mod mirror;
pub mod moves;
pub mod offset_reset;
pub mod producers;
pub mod quotas;
pub mod rates;
pub mod reassignment;
pub mod record_offsets;
pub mod record_text;
pub mod registry;
pub mod replication_factor;
pub mod retained;
pub mod scrub;
pub mod search;
pub mod size_limit;
pub mod sql;
pub mod status;
pub mod topic_clients;
pub mod topics;
pub mod users;
pub mod why;

pub use error::OperationError;
