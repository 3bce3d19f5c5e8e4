//! Schema formats, their compatibility and decoders, and the state of a schema registry. Pure: no
//! I/O, clock or randomness.
//!
//! A [`Registry`] is what the records of the topic `_schemas` add up to. [`api::answer`] decides a
//! request of Confluent's REST API on one such state, and returns the response with the records
//! that must be committed before it is sent. The state changes only when they are replayed.

pub mod api;
pub mod limits;
pub mod validation;

mod contract;
mod definition;
mod error;
mod names;
mod owners;
mod records;
mod resolver;
mod settings;
mod state;

pub use error::ApiError;
pub use records::{LastIds, SchemaRecord};
pub use state::Registry;
