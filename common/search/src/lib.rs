//! What brokers and clients share to search records: the [`Filter`], the hashes of the key index
//! ([`keys`]), and the tagged fields that carry a search in a Fetch ([`fetch_fields`]).
//!
//! A broker drops the records that cannot match ([`scan`]), and the client applies the filter again
//! to what it gets. So the same client searches a broker that ignores the fields.
//!
//! A filter is data: it has no calls and no loops, and [`limits`] bounds the work for a record.
#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub mod fetch_fields;
mod filter;
pub mod framing;
mod json;
pub mod keys;
pub mod limits;
pub mod scan;

pub use filter::{Content, Contents, Filter, FilterError, Matcher, Verdict};
