//! The hook through which `ottla dev --test` injects faults into clients' requests.
//!
//! An [`Interceptor`] is only ever an argument of `Broker::start_on`: no config, variable, znode or
//! request can install one. `tests/tidy` checks who implements and passes it.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use ottla_protocol::request::RequestHeader;
use ottla_protocol::wire::Reader;

use super::Handlers;
use super::shared::context::Parts;
pub use super::shared::forced::{Forced, ForcedOutcome};
use crate::network::ConnectionInfo;
pub use crate::network::reply::{Close, Reply};

pub trait Interceptor: Send + Sync {
    /// Receives each request after the login, except those of authenticated brokers. The
    /// connection's next request waits until the future has completed.
    fn intercept<'a>(&'a self, request: ClientRequest<'a>) -> BoxFuture<'a, Result<Reply, Close>>;
}

/// A request that no handler has seen yet.
#[derive(Clone)]
pub struct ClientRequest<'a> {
    pub header: RequestHeader,
    pub body: Reader,
    pub(super) handlers: &'a Handlers,
    pub(super) connection: &'a Arc<ConnectionInfo>,
}

impl<'a> ClientRequest<'a> {
    pub fn parts(&self) -> &'a Parts {
        &self.handlers.parts
    }

    pub fn peer(&self) -> SocketAddr {
        self.connection.peer
    }

    /// The name of the client's library, if it has given one.
    pub fn software(&self) -> Option<&'a str> {
        self.connection.client_software.get().map(|software| software.name.as_str())
    }

    /// Passes the request to its handler, with the metadata as it is now.
    // Boxed, so that the handlers' dispatch is compiled only in this crate.
    #[inline(never)]
    pub fn serve(self, forced: Option<Forced>) -> BoxFuture<'a, Result<Reply, Close>> {
        let Self { header, body, handlers, connection } = self;
        let image = handlers.parts.image.load();
        Box::pin(handlers.run(connection, header, image, forced.map(Arc::new), body))
    }
}
