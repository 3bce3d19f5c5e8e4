//! TLS 1.2 and 1.3 for servers, clients and tools, by rustls with the ring provider, which needs
//! only a C compiler to build.
//!
//! An [`Acceptor`] serves and a [`Connector`] dials; both yield a [`Stream`], and both pick up
//! replaced files without a restart. `chain` decides which certificates of peers count.

mod acceptor;
mod certificate;
mod chain;
mod connector;
pub mod curves;
mod der;
mod error;
mod extensions;
pub mod inline;
mod jks;
mod name_constraints;
mod options;
mod pem;
pub mod properties;
mod protocols;
mod reload;
mod revocation;
mod session;
mod signature;
mod store_source;
mod stores;
mod stream;
mod subject;
mod verifier;
mod watch;

pub use acceptor::Acceptor;
pub use connector::Connector;
pub(crate) use connector::connect_to_anyone;
pub use error::{HandshakeError, TlsError};
pub use options::{AcceptorOptions, ClientAuth, ConnectorOptions, ReloadChecks};
pub use protocols::TlsProtocols;
pub use session::TlsSession;
pub use store_source::{Store, StoreSource};
pub use stream::{Stream, StreamReader, StreamWriter};
pub use watch::ServedCertificates;

#[cfg(test)]
mod tests;
