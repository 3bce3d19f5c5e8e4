//! The client's side of handshakes. Replaced files are noticed when a connection is made, so a
//! connector needs no task.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::sign::SingleCertAndKey;

use super::chain::Trust;
use super::error::{HandshakeError, TlsError};
use super::options::ConnectorOptions;
use super::protocols::TlsProtocols;
use super::reload::{CHECKED_EVERY, Stamps};
use super::stream::Stream;
use super::verifier::{Anyone, ServerVerifier};
use super::{certificate, stores};
use crate::log_throttle::LogThrottle;

/// Without a buffer in front of it, rustls makes a system call for every 4 KiB.
const READ_BUFFER_SIZE: usize = 64 * 1024;

/// How often the log repeats that replaced files cannot be used.
const REFUSALS_LOGGED_EVERY: Duration = Duration::from_secs(600);

/// Makes TLS connections. Clones share the certificates.
#[derive(Clone)]
pub struct Connector(Arc<Shared>);

struct Shared {
    options: ConnectorOptions,
    config: ArcSwap<ClientConfig>,
    /// The versions of the files in use. Held during a reload.
    seen: Mutex<Stamps>,
    /// When the files were last checked for changes. `None` if this connector does not check by
    /// itself, as when it belongs to an acceptor (the server's side), which decides when to reload.
    checked_at: Option<Mutex<Instant>>,
    refusals: LogThrottle,
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Connector").field(self.options()).finish()
    }
}

impl PartialEq for Connector {
    fn eq(&self, other: &Self) -> bool {
        self.options() == other.options()
    }
}

impl Eq for Connector {}

impl Connector {
    /// Reads the stores.
    pub fn new(options: &ConnectorOptions) -> Result<Self, TlsError> {
        Self::load(options, Some(Mutex::new(Instant::now())))
    }

    /// A connector that reloads only when [`Self::reload`] is called.
    pub(super) fn passive(options: &ConnectorOptions) -> Result<Self, TlsError> {
        Self::load(options, None)
    }

    fn load(
        options: &ConnectorOptions,
        checked_at: Option<Mutex<Instant>>,
    ) -> Result<Self, TlsError> {
        let seen = Mutex::new(stamps(options));
        let config = ArcSwap::from_pointee(client_config(options)?);
        let (options, refusals) = (options.clone(), LogThrottle::new(REFUSALS_LOGGED_EVERY));
        Ok(Self(Arc::new(Shared { options, config, seen, checked_at, refusals })))
    }

    /// A connector whose every handshake is a full one, like that of a new client, for benchmarks.
    /// It keeps the certificates that this one has now.
    pub fn without_resumption(&self) -> Self {
        let mut config = ClientConfig::clone(&self.0.config.load());
        config.resumption = Resumption::disabled();
        let (options, config) = (self.options().clone(), ArcSwap::from_pointee(config));
        let (seen, refusals) =
            (Mutex::new(stamps(&options)), LogThrottle::new(REFUSALS_LOGGED_EVERY));
        Self(Arc::new(Shared { options, config, seen, checked_at: None, refusals }))
    }

    pub fn options(&self) -> &ConnectorOptions {
        &self.0.options
    }

    /// Performs the handshake. `host` is the name or address that was dialled, without a port. The
    /// caller limits the duration.
    pub async fn connect(&self, host: &str, socket: TcpStream) -> Result<Stream, HandshakeError> {
        let invalid = || HandshakeError::Refused(format!("{host:?} is not a valid host name"));
        let name = certificate::server_name(host).ok_or_else(invalid)?;
        if self.is_check_due() {
            let connector = self.clone();
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || connector.reload()).await
                && self.0.refusals.count().is_some()
            {
                tracing::error!(%error, "cannot dial with the replaced certificates, the old stay");
            }
        }
        let socket = BufReader::with_capacity(READ_BUFFER_SIZE, socket);
        let stream = TlsConnector::from(self.0.config.load_full()).connect(name, socket).await?;
        Ok(Stream::Tls(Box::new(stream.into())))
    }

    fn is_check_due(&self) -> bool {
        let Some(mut checked_at) = self.0.checked_at.as_ref().map(Mutex::lock) else {
            return false;
        };
        let is_due = checked_at.elapsed() >= CHECKED_EVERY;
        if is_due {
            *checked_at = Instant::now();
        }
        is_due
    }

    /// Reloads the certificates if their files have changed, and returns whether they have. After
    /// an error the old certificates stay in use, and the next call tries again.
    pub(crate) fn reload(&self) -> Result<bool, TlsError> {
        let mut seen = self.0.seen.lock();
        let now = stamps(self.options());
        if now == *seen {
            return Ok(false);
        }
        self.0.config.store(Arc::new(client_config(self.options())?));
        *seen = now;
        Ok(true)
    }
}

/// Performs a handshake without judging the server's certificate. Before it sends anything secret,
/// the caller must authenticate the server with a proof that covers [`Stream::channel_binding`].
pub(crate) async fn connect_to_anyone(
    host: &str,
    socket: TcpStream,
) -> Result<Stream, HandshakeError> {
    let invalid = || HandshakeError::Refused(format!("{host:?} is not a valid host name"));
    let name = certificate::server_name(host).ok_or_else(invalid)?;
    let config = config_for_anyone().map_err(|error| HandshakeError::Refused(error.to_string()))?;
    let socket = BufReader::with_capacity(1, socket);
    let stream = TlsConnector::from(Arc::new(config)).connect(name, socket).await?;
    Ok(Stream::Tls(Box::new(stream.into())))
}

fn config_for_anyone() -> Result<ClientConfig, TlsError> {
    let protocols = TlsProtocols::default();
    let config = ClientConfig::builder_with_provider(protocols.provider()?);
    let config = config.with_protocol_versions(&protocols.versions()?)?;
    let config = config.dangerous().with_custom_certificate_verifier(Arc::new(Anyone));
    let mut config = config.with_no_client_auth();
    config.resumption = Resumption::disabled();
    // In TLS 1.2, only the extended master secret makes the binding unique (RFC 9266).
    config.require_ems = true;
    Ok(config)
}

fn stamps(options: &ConnectorOptions) -> Stamps {
    Stamps::of(options.key_store.as_ref(), options.trust_store.as_ref())
}

pub(super) fn client_config(options: &ConnectorOptions) -> Result<ClientConfig, TlsError> {
    let trust = match &options.trust_store {
        Some(store) => stores::trust(store)?,
        None => stores::trust(&stores::system_roots()?)?,
    };
    client_config_trusting(options, trust)
}

pub(super) fn client_config_trusting(
    options: &ConnectorOptions,
    trust: Trust,
) -> Result<ClientConfig, TlsError> {
    let provider = options.protocols.provider()?;
    let config = ClientConfig::builder_with_provider(provider);
    let config = config.with_protocol_versions(&options.protocols.versions()?)?;
    let verifier = Arc::new(ServerVerifier { trust, checks_name: options.checks_name });
    let config = config.dangerous().with_custom_certificate_verifier(verifier);
    Ok(match &options.key_store {
        Some(store) => {
            let key = SingleCertAndKey::from(stores::certified_key(store)?);
            config.with_client_cert_resolver(Arc::new(key))
        }
        None => config.with_no_client_auth(),
    })
}
