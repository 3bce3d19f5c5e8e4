//! What protects the connections between members, besides the key: mutual TLS, and protected mode
//! where there is neither.

use ottla_common::protected_mode::PeerGuard;
use ottla_common::tls::{Acceptor, AcceptorOptions, ClientAuth, Connector, ReloadChecks, TlsError};

use crate::config::members::PeerStores;
use crate::login_log::LoginLog;

/// The default is plaintext, for everyone who knows the key.
#[derive(Clone, Debug, Default)]
pub struct PeerSecurity {
    pub tls: Option<PeerTls>,
    pub guard: PeerGuard,
    pub login_log: LoginLog,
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
            // Members that refuse each other's certificates would lose their majority.
            reload_checks: ReloadChecks {
                keeps_names: true,
                trusts_itself: true,
                ..ReloadChecks::default()
            },
            ..AcceptorOptions::new(stores.key_store.clone())
        })?;
        let connector = acceptor.connector(true)?;
        Ok(Self { acceptor, connector })
    }
}
