//! The server's side of handshakes, with certificates that follow their files.

use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use serde_bytes::ByteBuf;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::NoServerSessionStorage;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{Error, ServerConfig};

use super::chain::Trust;
use super::connector::{Connector, client_config, client_config_trusting};
use super::error::{HandshakeError, TlsError, explain};
use super::options::{AcceptorOptions, ClientAuth, ConnectorOptions};
use super::reload::{self, Stamps};
use super::revocation::Revocations;
use super::store_source::StoreSource;
use super::stream::Stream;
use super::subject::{self, Spelling};
use super::verifier::{Anyone, ClientVerifier};
use super::{certificate, stores};

/// Accepts TLS connections. Clones share the certificates.
#[derive(Clone)]
pub struct Acceptor(Arc<Shared>);

struct Shared {
    options: AcceptorOptions,
    /// What new connections use.
    current: ArcSwap<Loaded>,
    /// The versions of the files in use. Held during a reload.
    seen: Mutex<Stamps>,
    /// Reloaded whenever replaced files have passed the checks.
    connectors: Mutex<Vec<Connector>>,
}

struct Loaded {
    config: Arc<ServerConfig>,
    /// The same, but with [`Anyone`] in place of `verifier`.
    config_for_anyone: Arc<ServerConfig>,
    /// `None` if clients are not asked for certificates.
    verifier: Option<Arc<dyn ClientCertVerifier>>,
    /// Its chain is never empty.
    key: Arc<CertifiedKey>,
    /// Whether the trust store accepted the certificate as that of a server when it was loaded.
    /// Only with `keeps_trust`.
    is_trusted: bool,
    next_revocations_s: Option<i64>,
}

impl std::fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Acceptor")
    }
}

impl Acceptor {
    /// Reads the key store and the trust store.
    pub fn new(options: &AcceptorOptions) -> Result<Self, TlsError> {
        let seen = Mutex::new(stamps(options));
        let current = ArcSwap::from_pointee(load(options)?);
        let connectors = Mutex::default();
        Ok(Self(Arc::new(Shared { options: options.clone(), current, seen, connectors })))
    }

    /// A connector with the same stores, for servers that dial each other. It uses replaced files
    /// only if this acceptor does.
    pub fn connector(&self, checks_name: bool) -> Result<Connector, TlsError> {
        let connector = Connector::passive(&dialling(&self.0.options, checks_name))?;
        self.0.connectors.lock().push(connector.clone());
        Ok(connector)
    }

    /// Performs the handshake. The caller limits its duration.
    pub async fn accept(&self, socket: TcpStream) -> Result<Stream, HandshakeError> {
        let config = Arc::clone(&self.0.current.load().config);
        handshake(config, socket).await
    }

    /// Like [`Self::accept`], but asks for a certificate and accepts any or none. The stream's peer
    /// is nobody until [`Self::judge`] has accepted its certificates.
    pub async fn accept_anyone(&self, socket: TcpStream) -> Result<Stream, HandshakeError> {
        let config = Arc::clone(&self.0.current.load().config_for_anyone);
        handshake(config, socket).await
    }

    /// Decides about a client's certificates as [`Self::accept`] does. Returns the subject as Java
    /// writes it, or `None` if the client is accepted without a certificate.
    pub fn judge(&self, certificates: &[ByteBuf]) -> Result<Option<String>, HandshakeError> {
        let Some(verifier) = self.0.current.load().verifier.clone() else { return Ok(None) };
        let chain: Vec<_> =
            certificates.iter().map(|der| CertificateDer::from(der.as_slice())).collect();
        let judged = match chain.split_first() {
            None if verifier.client_auth_mandatory() => Err(Error::NoCertificatesPresented),
            None => Ok(None),
            Some((own, others)) => verifier
                .verify_client_cert(own, others, UnixTime::now())
                .map(|_| subject::of(own, Spelling::Java)),
        };
        judged.map_err(|error| HandshakeError::Refused(explain(&error)))
    }

    /// The earliest expiry of any certificate in the served chain, in seconds since 1970.
    pub fn expiry_s(&self) -> i64 {
        certificate::expiry_s(&self.0.current.load().key.cert)
    }

    /// When a newer revocation list is due, in seconds since 1970.
    pub(super) fn next_revocations_s(&self) -> Option<i64> {
        self.0.current.load().next_revocations_s
    }

    pub(super) fn key_source(&self) -> &StoreSource {
        &self.0.options.key_store.source
    }

    /// Reloads the certificates if their files have changed, and returns whether they have. After
    /// an error the old certificates stay in use, and the next call tries again: the cause may
    /// pass, as when a certificate is not valid yet.
    pub(crate) fn reload(&self) -> Result<bool, TlsError> {
        let options = &self.0.options;
        let mut seen = self.0.seen.lock();
        let now = stamps(options);
        if now == *seen {
            return Ok(false);
        }
        let (old, new) = (self.0.current.load_full(), load(options)?);
        let (was, is) = (old.key.end_entity_cert()?, new.key.end_entity_cert()?);
        let refused = |reason| TlsError::store(&options.key_store, reason);
        reload::check_successor(options.reload_checks, was, is).map_err(refused)?;
        try_out(options, &new)?;
        if old.is_trusted {
            try_as_trusted(options, &new.key)?;
        }
        for connector in self.0.connectors.lock().iter() {
            connector.reload()?;
        }
        self.0.current.store(Arc::new(new));
        *seen = now;
        Ok(true)
    }
}

async fn handshake(config: Arc<ServerConfig>, socket: TcpStream) -> Result<Stream, HandshakeError> {
    // `Stream` requires a `BufReader`, but a server has many idle connections and a buffer for
    // each would waste memory. Every read bypasses a buffer of one byte.
    let socket = BufReader::with_capacity(1, socket);
    let stream = TlsAcceptor::from(config).accept(socket).await?;
    Ok(Stream::Tls(Box::new(stream.into())))
}

fn stamps(options: &AcceptorOptions) -> Stamps {
    Stamps::of(Some(&options.key_store), options.trust_store.as_ref())
}

/// The options for dialling other servers with this acceptor's stores.
fn dialling(options: &AcceptorOptions, checks_name: bool) -> ConnectorOptions {
    ConnectorOptions {
        trust_store: options.trust_store.clone(),
        key_store: Some(options.key_store.clone()),
        checks_name,
        protocols: options.protocols.clone(),
    }
}

fn load(options: &AcceptorOptions) -> Result<Loaded, TlsError> {
    let key = stores::certified_key(&options.key_store)?;
    let verifier = client_verifier(options)?;
    let config = server_config(options, verifier.clone(), &key)?;
    let config_for_anyone = server_config(options, Some(Arc::new(Anyone)), &key)?;
    let is_trusted = options.reload_checks.keeps_trust
        && options.trust_store.is_some()
        && try_as_trusted(options, &key).is_ok();
    let revocations = options.trust_store.as_ref().map(|store| Revocations::of(store, &[]));
    let revocations = revocations.transpose()?;
    let next_revocations_s = revocations.and_then(|revocations| revocations.next_update_s);
    Ok(Loaded { config, config_for_anyone, verifier, key, is_trusted, next_revocations_s })
}

fn client_verifier(
    options: &AcceptorOptions,
) -> Result<Option<Arc<dyn ClientCertVerifier>>, TlsError> {
    match (options.client_auth, &options.trust_store) {
        (ClientAuth::None, _) => Ok(None),
        (_, None) => {
            let reason = "client certificates are requested, but no trust store says whose count";
            Err(TlsError::setting("ssl.truststore.location", reason))
        }
        (client_auth, Some(store)) => {
            let is_mandatory = client_auth == ClientAuth::Need;
            Ok(Some(Arc::new(ClientVerifier::new(stores::trust(store)?, is_mandatory))))
        }
    }
}

fn server_config(
    options: &AcceptorOptions,
    verifier: Option<Arc<dyn ClientCertVerifier>>,
    key: &Arc<CertifiedKey>,
) -> Result<Arc<ServerConfig>, TlsError> {
    let provider = options.protocols.provider()?;
    let config = ServerConfig::builder_with_provider(Arc::clone(&provider));
    let config = config.with_protocol_versions(&options.protocols.versions()?)?;
    let asks_for_certificates = verifier.is_some();
    let config = match verifier {
        None => config.with_no_client_auth(),
        Some(verifier) => config.with_client_cert_verifier(verifier),
    };
    let mut config = config.with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(key))));
    config.ignore_client_order = !options.protocols.cipher_suites.is_empty();
    if asks_for_certificates {
        // A resumed session would skip the check that the client's certificate is still valid.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok(Arc::new(config))
}

/// Performs a handshake with new stores, before any client depends on them.
fn try_out(options: &AcceptorOptions, new: &Loaded) -> Result<(), TlsError> {
    let (client, server) = if options.reload_checks.trusts_itself {
        (client_config(&dialling(options, false))?, Arc::clone(&new.config))
    } else {
        // The trust store need not accept our certificate, so the test client trusts just that one
        // and presents none.
        let any = ConnectorOptions { checks_name: false, ..ConnectorOptions::default() };
        let own = vec![new.key.end_entity_cert()?.clone().into_owned()];
        let own = Trust::new(own, Revocations::default());
        let own = own.map_err(|why| TlsError::store(&options.key_store, why))?;
        let server = server_config(options, None, &new.key)?;
        (client_config_trusting(&any, own)?, server)
    };
    reload::try_handshake(client, server).map_err(|why| TlsError::store(&options.key_store, why))
}

/// Performs a handshake with a client that has the server's trust store and no certificate.
fn try_as_trusted(options: &AcceptorOptions, key: &Arc<CertifiedKey>) -> Result<(), TlsError> {
    let client = client_config(&ConnectorOptions { key_store: None, ..dialling(options, false) })?;
    let server = server_config(options, None, key)?;
    reload::try_handshake(client, server).map_err(|why| TlsError::store(&options.key_store, why))
}
