//! Kafka's wire protocol.
//!
//! [`messages`] holds a struct for every request, response and stored record, generated from
//! `schema/`. [`wire`] has the primitives of the encoding, [`frame`] delimits messages on a
//! connection, [`request`] and [`response`] add the headers, and [`error_code`] lists the error
//! codes. [`record_batch`], [`records`] and [`compression`] encode what topics hold,
//! and [`additions`] lists Ottla's own requests and tagged fields.
//! Connections are in `ottla_common::kafka_client`.
//!
//! A frame is received as one `Bytes`, which decoded strings, bytes and records share. It is sent
//! as a list of segments that refer to large bytes and files. So the codec never copies record
//! batches.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub mod aborted;
pub mod additions;
pub mod compression;
pub mod crc32c;
pub mod delivery_time;
pub mod error_code;
pub mod field_tree;
pub mod frame;
pub mod messages;
pub mod metadata_age;
pub mod open_listeners;
pub mod record_batch;
pub mod records;
pub mod request;
pub mod response;
pub mod traffic;
pub mod uuid;
pub mod varint;
pub mod wire;

pub use error_code::ErrorCode;
pub use messages::ApiKey;
pub use request::ApiRequest;
pub use response::ApiResponse;
pub use wire::{Decode, Encode};
