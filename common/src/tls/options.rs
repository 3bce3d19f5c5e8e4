//! What acceptors and connectors are made from.

use super::protocols::TlsProtocols;
use super::store_source::Store;

/// Whether clients must present a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// Required.
    Need,
    /// Optional, but an invalid one is refused.
    Want,
    /// Not requested.
    None,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcceptorOptions {
    pub key_store: Store,
    /// Required unless `client_auth` is `None`: the system's roots would let anyone with a web
    /// certificate log in.
    pub trust_store: Option<Store>,
    pub client_auth: ClientAuth,
    pub protocols: TlsProtocols,
    pub reload_checks: ReloadChecks,
}

impl AcceptorOptions {
    /// A server that asks for no client certificates.
    pub fn new(key_store: Store) -> Self {
        Self {
            key_store,
            trust_store: None,
            client_auth: ClientAuth::None,
            protocols: TlsProtocols::default(),
            reload_checks: ReloadChecks::default(),
        }
    }
}

/// What replaced stores must satisfy, besides completing a handshake.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReloadChecks {
    /// The certificate has the subject of the old one.
    pub keeps_subject: bool,
    /// The certificate has all alternative names of the old one.
    pub keeps_names: bool,
    /// The trust store accepts the key store, as servers that dial each other need.
    pub trusts_itself: bool,
    /// The trust store accepts the certificate as that of a server, if it has accepted the old one.
    pub keeps_trust: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectorOptions {
    /// `None`: the system's roots.
    pub trust_store: Option<Store>,
    /// Presented to servers that ask for a certificate.
    pub key_store: Option<Store>,
    /// Whether the server's certificate must name the host that was dialled.
    pub checks_name: bool,
    pub protocols: TlsProtocols,
}

impl Default for ConnectorOptions {
    fn default() -> Self {
        let protocols = TlsProtocols::default();
        Self { trust_store: None, key_store: None, checks_name: true, protocols }
    }
}
