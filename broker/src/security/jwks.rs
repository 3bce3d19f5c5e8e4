//! Keeps the signing keys of an OAuth provider up to date. They come from the URL in
//! `sasl.oauthbearer.jwks.endpoint.url`: `file:`, `http:` or `https:`.
//!
//! The keys are loaded at startup, then periodically, and when a token names an unknown key. If a
//! refresh fails, the last keys stay, and `/health` says so. A set without usable keys is no
//! failure: it withdraws them.
//!
//! A broker also starts while the provider is unreachable. A token whose key cannot be looked up is
//! not accepted, and its client may try again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_common::config::Secret;
use ottla_common::http_client::{self, FetchError};
use ottla_common::jwt::{JwtError, KeySet};
use ottla_common::kafka_client::read_token_file;
use ottla_common::oidc::fetch_document;
use ottla_common::problems::Problems;
use ottla_common::shutdown::Shutdown;
use ottla_common::text;
use ottla_common::tls::properties::SslProperties;
use ottla_common::tls::{Connector, ConnectorOptions, HandshakeError};
use ottla_metadata::config::OauthConfig;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::jwt::{self, TokenRefusal};
use super::mechanism::{Login, LoginFailure};

const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The shortest time between two refreshes. Anyone can present a token with an unknown key.
const REFRESH_PAUSE: Duration = Duration::from_secs(2);

/// How long a login with an unknown key waits for a refresh. Less than clients wait for a login.
const REFRESH_WAIT: Duration = Duration::from_secs(6);

/// The longest time between two refreshes while there is a problem.
const RETRY_PERIOD: Duration = Duration::from_secs(10);

const NO_KEYS: &str =
    "the broker cannot get the OAuth provider's keys, so it cannot check the token; try again";

#[derive(Debug)]
pub struct ProviderKeys {
    config: OauthConfig,
    keys: ArcSwap<KeySet>,
    /// Whether the last fetch has succeeded, and no login has waited in vain for one since.
    is_current: AtomicBool,
    /// Asks for an early refresh.
    wanted: Notify,
    /// Counts the starts and the ends of refreshes, so it is odd during one.
    progress: watch::Sender<u64>,
}

impl ProviderKeys {
    pub fn new(config: OauthConfig) -> Self {
        Self {
            config,
            keys: ArcSwap::default(),
            is_current: AtomicBool::new(false),
            wanted: Notify::new(),
            progress: watch::Sender::new(0),
        }
    }

    /// Looks for the key of a token at the provider, if it is unknown. Providers sign with a new
    /// key at once, and clients take a refusal as final.
    pub async fn await_key(&self, token: &str) {
        let is_known = || !self.keys.load().lacks_key_of(token);
        if is_known() {
            return;
        }
        let mut progress = self.progress.subscribe();
        // A refresh that is running may have read the set before the key was in it.
        let goal = progress.borrow().next_multiple_of(2) + 2;
        self.wanted.notify_one();
        let refreshed = progress.wait_for(|now| *now >= goal || is_known());
        // A provider that is down must not cost each login the whole wait.
        let wait = if self.is_current.load(SeqCst) { REFRESH_WAIT } else { REFRESH_PAUSE };
        if timeout(wait, refreshed).await.is_err() {
            self.is_current.store(false, SeqCst);
        }
    }

    pub(crate) fn verify(&self, token: &str, wall_ms: i64) -> Result<Login, LoginFailure> {
        // Before the keys, since a fetch stores them first.
        let is_current = self.is_current.load(SeqCst);
        let login = jwt::login(&self.keys.load(), token, &self.config, wall_ms);
        login.map_err(|TokenRefusal { error, reason }| {
            // Also for a token that names no key, and fits none.
            if error == JwtError::UnknownKey {
                self.wanted.notify_one();
                if !is_current {
                    return undecided();
                }
            }
            LoginFailure { logged: reason, ..LoginFailure::open("the token is not valid") }
        })
    }

    /// The failure of every token, while there are no keys and the provider is out of reach.
    pub(super) fn outage(&self) -> Option<LoginFailure> {
        (!self.is_current.load(SeqCst) && !self.has_keys()).then(undecided)
    }

    pub(crate) fn has_keys(&self) -> bool {
        !self.keys.load().is_empty()
    }

    pub(super) fn has(&self, fingerprint: &[u8; 32]) -> bool {
        self.keys.load().has(fingerprint)
    }

    /// Tries to load the first keys. Fails only for faults on this machine, an unknown CA, and a
    /// set without a usable key. Even a 404 may be a proxy's during an outage.
    pub(crate) async fn start(&self, problems: &Problems) -> Result<(), String> {
        let url = self.config.jwks_url.to_ascii_lowercase();
        if !http_client::is_http_url(&url) {
            return self.load().await;
        }
        let (tls, _) = self.credentials().await.map_err(|error| self.failure(error))?;
        if url.starts_with("https:") {
            Connector::new(&tls).map_err(|error| self.failure(error.into()))?;
        }
        match self.attempt().await {
            Ok(()) => self.lack_of_keys().map_or(Ok(()), Err),
            Err(error)
                if error.downcast_ref().is_some_and(HandshakeError::is_unknown_authority) =>
            {
                Err(self.failure(error))
            }
            Err(error) => {
                self.report(Err(self.failure(error)), problems);
                Ok(())
            }
        }
    }

    /// Loads the keys. Fails if none is usable.
    pub async fn load(&self) -> Result<(), String> {
        self.refresh().await?;
        self.lack_of_keys().map_or(Ok(()), Err)
    }

    fn lack_of_keys(&self) -> Option<String> {
        self.keys.load().is_empty().then(|| {
            format!(
                "{} (sasl.oauthbearer.jwks.endpoint.url) has no signing key of type RSA, P-256, \
                 P-384, P-521 or Ed25519, so no token is accepted",
                http_client::shown_url(&self.config.jwks_url)
            )
        })
    }

    /// Retries with doubling pauses, which add up to the configured maximum.
    async fn refresh(&self) -> Result<(), String> {
        let mut pause_ms = self.config.retry_backoff_ms.max(1);
        let mut left_ms = self.config.retry_backoff_max_ms;
        loop {
            let attempted = self.attempt().await;
            if attempted.is_ok() || pause_ms > left_ms {
                return attempted.map_err(|error| self.failure(error));
            }
            sleep(Duration::from_millis(pause_ms)).await;
            left_ms -= pause_ms;
            pause_ms = pause_ms.saturating_mul(2);
        }
    }

    async fn attempt(&self) -> Result<(), FetchError> {
        let fetched = timeout(FETCH_TIMEOUT, self.fetch()).await;
        let fetched = fetched.unwrap_or_else(|_| Err("no answer in time".into()));
        let stored = fetched.map(|keys| self.keys.store(Arc::new(keys)));
        self.is_current.store(stored.is_ok(), SeqCst);
        stored
    }

    fn failure(&self, error: FetchError) -> String {
        let error = http_client::with_ca_advice(error, OauthConfig::CA_KEY);
        format!(
            "cannot load the OAuth provider's keys from {} (sasl.oauthbearer.jwks.endpoint.url): \
             {error}",
            http_client::shown_url(&self.config.jwks_url)
        )
    }

    fn report(&self, refreshed: Result<(), String>, problems: &Problems) {
        let url = http_client::shown_url(&self.config.jwks_url);
        let key = format!("oauth/{url}");
        let problem = match refreshed {
            Ok(()) => self.lack_of_keys(),
            Err(error) if self.has_keys() => {
                Some(format!("{error}; the keys loaded before stay in use"))
            }
            Err(error) => Some(format!("{error}; no token is accepted until that succeeds")),
        };
        match problem {
            Some(problem) if problems.set(&key, problem.as_str()) => warn!("{problem}"),
            None if problems.clear(&key) => info!("loaded the OAuth provider's keys from {url}"),
            _ => {}
        }
    }

    pub(crate) async fn keep_fresh(self: Arc<Self>, problems: Problems, shutdown: Shutdown) {
        let period = Duration::from_millis(self.config.refresh_ms).max(Duration::from_secs(1));
        let pause = REFRESH_PAUSE.min(period);
        let refreshing = async {
            loop {
                let is_well = self.is_current.load(SeqCst) && self.has_keys();
                let period = if is_well { period } else { period.min(RETRY_PERIOD) };
                let _ = timeout(period - pause, self.wanted.notified()).await;
                self.progress.send_modify(|count| *count += 1);
                let refreshed = self.refresh().await;
                self.progress.send_modify(|count| *count += 1);
                self.report(refreshed, &problems);
                sleep(pause).await;
            }
        };
        shutdown.run_until_stopped(refreshing).await;
    }

    /// Read for each fetch, since Kubernetes replaces the token.
    async fn credentials(&self) -> Result<(ConnectorOptions, Option<Secret>), FetchError> {
        let option = |key: &str| Some(self.config.jwks_options.get(key)?.expose().to_owned());
        let tls = SslProperties(&option).connector_options()?;
        let Some(path) = &self.config.jwks_token_file else { return Ok((tls, None)) };
        let unread =
            |error| format!("cannot read {path} ({}): {error}", OauthConfig::TOKEN_FILE_KEY);
        Ok((tls, Some(read_token_file(path).await.map_err(unread)?)))
    }

    async fn fetch(&self) -> Result<KeySet, FetchError> {
        let url = &self.config.jwks_url;
        if let Some(path) = http_client::file_path(url) {
            let json = text::decode(tokio::fs::read(path).await?);
            return Ok(KeySet::parse(json.as_bytes())?);
        }
        let (tls, bearer) = self.credentials().await?;
        let json = fetch_document(url, bearer.as_ref(), &tls).await?;
        Ok(KeySet::parse(&json)?)
    }
}

fn undecided() -> LoginFailure {
    LoginFailure { told: NO_KEYS.to_owned(), is_transient: true, ..LoginFailure::open(NO_KEYS) }
}
