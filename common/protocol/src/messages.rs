//! The messages of Kafka's protocol, generated from `schema/` by `codegen/`.
//!
//! `messages::produce::ProduceRequest` is the request of the Produce API; the structs inside are in
//! `produce::request` and `produce::response`. `messages::records` has the stored formats. Names
//! and types of fields are those of the schema; nullable ones (`?`) are `Option`. Messages with
//! flexible versions also keep tagged fields that the schema does not know.

// The generated code compares versions literally, and some structs do not depend on the version.
#![allow(clippy::nonminimal_bool, unused_variables)]

/// The imports of the generated modules.
mod prelude {
    pub(super) use bytes::Bytes;

    pub(super) use super::{ApiKey, ApiRequest, ApiResponse};
    pub(super) use crate::field_tree::{FieldTree, ToFieldTree};
    pub(super) use crate::uuid::Uuid;
    pub(super) use crate::wire::{
        Decode, Encode, KafkaString, Reader, Records, UnknownTaggedField, WireError, Writer,
        required, sort_unknown,
    };
}

use crate::wire::{Decode, Encode, WireError};

include!(concat!(env!("OUT_DIR"), "/messages.rs"));

pub trait ApiRequest: Decode + Encode + Default + Send + 'static {
    const KEY: ApiKey;
    /// The lowest version in the schema. (A broker may advertise a lower one.)
    const MIN_VERSION: i16;
    const MAX_VERSION: i16;
    /// The first version with compact lengths and tagged fields (KIP-482), if any.
    const FLEXIBLE_FROM: Option<i16>;
    /// Whether the highest version is still unstable and must not be advertised.
    const LATEST_UNSTABLE: bool;
    type Response: ApiResponse;
}

pub trait ApiResponse: Decode + Encode + Default + Send + 'static {
    const KEY: ApiKey;

    /// The field that tells the client how long the broker will not read from it, in milliseconds,
    /// if the response has one.
    fn throttle_time_ms_mut(&mut self) -> Option<&mut i32> {
        None
    }
}

impl ApiKey {
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Whether `version` uses compact lengths and tagged fields (KIP-482).
    pub fn is_flexible(self, version: i16) -> bool {
        self.flexible_from().is_some_and(|from| version >= from)
    }

    /// Whether the schema has `version`.
    pub fn has_version(self, version: i16) -> bool {
        (self.min_version()..=self.max_version()).contains(&version)
    }

    pub fn request_header_version(self, version: i16) -> i16 {
        if self.is_flexible(version) { 2 } else { 1 }
    }

    /// Always 0 for ApiVersions: a client must be able to read the response even if it requested a
    /// version that the broker does not know (KIP-511).
    pub fn response_header_version(self, version: i16) -> i16 {
        i16::from(self != Self::ApiVersions && self.is_flexible(version))
    }
}

impl std::fmt::Display for ApiKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}
