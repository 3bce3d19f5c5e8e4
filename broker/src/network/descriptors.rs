//! Divides the process's file descriptors, so that accepted connections leave enough for logs and
//! for the connections that the broker opens itself.
//!
//! Another broker looks like a client until it has authenticated. So a connection that finds no
//! place among the clients may take a spare one, which only a broker keeps for longer than
//! [`limits::SPARE_CONNECTION_TIMEOUT`].

use std::net::SocketAddr;

use ottla_common::net::{ConnectionLimits, ConnectionPermit, LimitKeys, SharedLimits};
use ottla_metadata::limits;

const KEYS: LimitKeys =
    LimitKeys { connections_max: "the limit on open files (ulimit -Hn)", ..LimitKeys::NONE };

/// The places of accepted connections. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Descriptors {
    /// For the clients of all Kafka listeners and of the schema registry.
    pub clients: SharedLimits,
    spare: SharedLimits,
    /// Connections to `http.listen`. Clients cannot take these, so monitoring sees their crowd.
    pub monitoring_max: usize,
}

/// The descriptor of one connection to a Kafka listener; freed when dropped.
#[derive(Debug)]
pub(crate) struct DescriptorPermit {
    _permit: ConnectionPermit,
    pub is_spare: bool,
}

impl Descriptors {
    /// For a process that may have `allowed` files open.
    pub(crate) fn new(allowed: usize) -> Self {
        let share = |percent: usize| allowed.saturating_mul(percent) / 100;
        let places = |percent| {
            let connections_max = share(percent);
            SharedLimits::new(ConnectionLimits { connections_max, ..ConnectionLimits::NONE }, KEYS)
        };
        Self {
            clients: places(limits::CLIENT_FILES_PERCENT),
            spare: places(limits::SPARE_FILES_PERCENT),
            monitoring_max: share(limits::HTTP_FILES_PERCENT)
                .clamp(4, limits::HTTP_CONNECTIONS_MAX),
        }
    }

    /// `None` if the connection must be closed at once.
    pub(crate) fn admit(&self, peer: SocketAddr) -> Option<DescriptorPermit> {
        let place = |places: &SharedLimits, is_spare| {
            places.place_for(peer).map(|permit| DescriptorPermit { _permit: permit, is_spare })
        };
        place(&self.clients, false).or_else(|| place(&self.spare, true))
    }
}
