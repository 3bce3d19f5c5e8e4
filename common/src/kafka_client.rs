//! A connection to one broker, on which producers, consumers and admin clients build. Requests are
//! pipelined; the API versions are negotiated when the connection is made; a request that times out
//! closes it.
//!
//! A broker answers the requests of a connection in order, so in-flight requests form a queue: each
//! response belongs to its head, and the correlation id only confirms that. The queue is bounded,
//! which also bounds the bytes waiting to be written; callers wait for a free place.
//!
//! [`Connection::send`] waits for the response. [`Connection::dispatch`] returns a future for it,
//! so that callers that depend on the order of their requests (producers, fetchers) can have
//! several in flight.
#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

mod bearer;
mod connection;
mod error;
mod iam;
mod kerberos;
mod sasl;
mod security;
mod token_endpoint;
mod transport;
mod versions;

pub use bearer::BearerSource;
pub use connection::{Connection, Pending, Written};
pub use error::ClientError;
pub use sasl::{SASL_KEYS, SaslLogin, SaslMechanism};
pub use security::ClientSecurity;
pub use token_endpoint::{TokenError, read_token_file};
pub use versions::ApiVersionRanges;

/// The settings of a client's connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientOptions {
    /// Sent in every request. Brokers log it and apply quotas by it.
    pub client_id: String,
    /// The name of the client software, sent in ApiVersions (KIP-511).
    pub software_name: String,
    pub software_version: String,
    /// The timeout for connecting, including the negotiation of versions, in milliseconds. The
    /// lookup of the host does not count.
    pub connect_timeout_ms: u64,
    /// The timeout for a response, in milliseconds. When it expires the connection is closed, since
    /// all later responses would be delayed too. It restarts when a part of a response arrives.
    pub request_timeout_ms: u64,
    /// The limit on requests in flight per connection.
    pub in_flight_max: usize,
    /// The largest accepted response, in bytes.
    pub response_bytes_max: usize,
    pub security: ClientSecurity,
}

/// The pauses after refused logins. With their jitter they last at least the second that Amazon MSK
/// asks for.
pub fn login_backoff() -> crate::backoff::Backoff {
    crate::backoff::Backoff::new(1_250, 5_000)
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            client_id: "ottla".to_owned(),
            software_name: "ottla".to_owned(),
            software_version: env!("CARGO_PKG_VERSION").to_owned(),
            connect_timeout_ms: 10_000,
            request_timeout_ms: 30_000,
            in_flight_max: 64,
            response_bytes_max: 256 << 20,
            security: ClientSecurity::default(),
        }
    }
}

impl ClientOptions {
    pub fn named(client_id: impl Into<String>) -> Self {
        Self { client_id: client_id.into(), ..Self::default() }
    }
}

#[cfg(test)]
mod tests;
