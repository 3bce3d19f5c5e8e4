//! What protects the connections between members, besides the key: mutual TLS, and protected mode
//! where there is neither.

use ottla_common::protected_mode::PeerGuard;
use ottla_common::tls::{
    Acceptor, AcceptorOptions, ClientAuth, Connector, ConnectorOptions, TlsError,
};

use crate::config::members::PeerStores;

/// The default is plaintext, for everyone who knows the key.
#[derive(Clone, Debug, Default)]
pub struct PeerSecurity {
    pub tls: Option<PeerTls>,
    pub guard: PeerGuard,
}

#[derive(Clone, Debug)]
pub struct PeerTls {
    pub acceptor: Acceptor,
    pub connector: Connector,
}

impl PeerTls {
    /// Reads the stores.
    pub fn new(stores: &PeerStores) -> Result<Self, TlsError> {
        let acceptor = Acceptor::new(&AcceptorOptions {
            trust_store: Some(stores.trust_store.clone()),
            client_auth: ClientAuth::Need,
            ..AcceptorOptions::new(stores.key_store.clone())
        })?;
        let connector = Connector::new(&ConnectorOptions {
            trust_store: Some(stores.trust_store.clone()),
            key_store: Some(stores.key_store.clone()),
            ..ConnectorOptions::default()
        })?;
        Ok(Self { acceptor, connector })
    }
}
