//! What acceptors and connectors are made from.

use std::fmt;
use std::path::{Path, PathBuf};

use super::protocols::TlsProtocols;
use crate::config::Secret;

/// Keys or certificates, in PEM, PKCS #12 or JKS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Store {
    pub source: StoreSource,
    /// Empty if there is none.
    pub password: Secret,
    /// The password of the key, if it is not that of the store.
    pub key_password: Option<Secret>,
    /// `PEM`, `PKCS12` or `JKS`. Other types are refused; among these, the content decides.
    pub kind: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreSource {
    File(PathBuf),
    /// Two PEM files, as librdkafka has them.
    KeyAndChain {
        key: PathBuf,
        chain: PathBuf,
    },
    /// PEM text from a configuration. `key` is the name of its setting, for messages.
    Inline {
        key: &'static str,
        pem: Secret,
    },
}

impl Store {
    /// A store without a password.
    pub fn new(source: StoreSource) -> Self {
        Self { source, password: Secret::default(), key_password: None, kind: None }
    }

    /// A file without a password.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self::new(StoreSource::File(path.into()))
    }

    pub(super) fn paths(&self) -> Vec<&Path> {
        match &self.source {
            StoreSource::File(path) => vec![path],
            StoreSource::KeyAndChain { key, chain } => vec![key, chain],
            StoreSource::Inline { .. } => Vec::new(),
        }
    }
}

impl fmt::Display for StoreSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::KeyAndChain { key, chain } => {
                write!(f, "{} and {}", key.display(), chain.display())
            }
            Self::Inline { key, .. } => f.write_str(key),
        }
    }
}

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
