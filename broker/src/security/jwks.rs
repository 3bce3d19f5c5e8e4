//! Keeps the signing keys of an OAuth provider up to date. They come from the URL in
//! `sasl.oauthbearer.jwks.endpoint.url`: `file:`, `http:` or `https:`.
//!
//! The keys are loaded at startup, then periodically, and when a token names an unknown key. If a
//! refresh fails, the last keys stay, and `/health` says so. A set without usable keys is no
//! failure: it withdraws them.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_common::http_client::{self, FetchError};
use ottla_common::problems::Problems;
use ottla_common::shutdown::Shutdown;
use ottla_common::text;
use ottla_common::tls::properties::SslProperties;
use ottla_metadata::config::OauthConfig;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::jwt::{JwtError, KeySet};
use super::mechanism::Login;

const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The shortest time between two refreshes. Anyone can present a token with an unknown key.
const REFRESH_PAUSE: Duration = Duration::from_secs(2);

/// How long a login with an unknown key waits for a refresh. Less than clients wait for a login.
const REFRESH_WAIT: Duration = Duration::from_secs(6);

#[derive(Debug)]
pub struct ProviderKeys {
    config: OauthConfig,
    keys: ArcSwap<KeySet>,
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
        let _ = timeout(REFRESH_WAIT, progress.wait_for(|now| *now >= goal || is_known())).await;
    }

    pub fn verify(&self, token: &str, wall_ms: i64) -> Result<Login, JwtError> {
        let verified = self.keys.load().verify(token, &self.config, wall_ms);
        // Also for a token that names no key, and fits none.
        if verified == Err(JwtError::UnknownKey) {
            self.wanted.notify_one();
        }
        verified
    }

    pub(super) fn has(&self, fingerprint: &[u8; 32]) -> bool {
        self.keys.load().has(fingerprint)
    }

    /// Loads the first keys. Fails if none is usable.
    pub async fn load(&self) -> Result<(), String> {
        self.refresh().await?;
        self.lack_of_keys().map_or(Ok(()), Err)
    }

    fn lack_of_keys(&self) -> Option<String> {
        self.keys.load().is_empty().then(|| {
            format!(
                "{} (sasl.oauthbearer.jwks.endpoint.url) has no signing key of type RSA, P-256, \
                 P-384, P-521 or Ed25519, so no token can log in",
                http_client::shown_url(&self.config.jwks_url)
            )
        })
    }

    /// Retries with doubling pauses, which add up to the configured maximum.
    async fn refresh(&self) -> Result<(), String> {
        let mut pause_ms = self.config.retry_backoff_ms.max(1);
        let mut left_ms = self.config.retry_backoff_max_ms;
        loop {
            let fetched = timeout(FETCH_TIMEOUT, self.fetch()).await;
            let error = match fetched.unwrap_or_else(|_| Err("no answer in time".into())) {
                Ok(keys) => {
                    self.keys.store(Arc::new(keys));
                    return Ok(());
                }
                Err(error) => error,
            };
            if pause_ms > left_ms {
                let url = http_client::shown_url(&self.config.jwks_url);
                return Err(format!(
                    "cannot load the OAuth provider's keys from {url} \
                     (sasl.oauthbearer.jwks.endpoint.url): {error}"
                ));
            }
            sleep(Duration::from_millis(pause_ms)).await;
            left_ms -= pause_ms;
            pause_ms = pause_ms.saturating_mul(2);
        }
    }

    pub(crate) async fn keep_fresh(self: Arc<Self>, problems: Problems, shutdown: Shutdown) {
        let key = format!("oauth/{}", http_client::shown_url(&self.config.jwks_url));
        let period = Duration::from_millis(self.config.refresh_ms).max(Duration::from_secs(1));
        let pause = REFRESH_PAUSE.min(period);
        let refreshing = async {
            loop {
                let _ = timeout(period - pause, self.wanted.notified()).await;
                self.progress.send_modify(|count| *count += 1);
                let refreshed = self.refresh().await;
                self.progress.send_modify(|count| *count += 1);
                let problem = match refreshed {
                    Ok(()) => self.lack_of_keys(),
                    Err(error) => Some(format!("{error}; the keys loaded before stay in use")),
                };
                if let Some(problem) = problem {
                    if problems.set(&key, problem.as_str()) {
                        warn!("{problem}");
                    }
                } else {
                    problems.clear(&key);
                }
                sleep(pause).await;
            }
        };
        tokio::select! {
            () = shutdown.stopped() => {}
            () = refreshing => {}
        }
    }

    async fn fetch(&self) -> Result<KeySet, FetchError> {
        let url = &self.config.jwks_url;
        if let Some(path) = http_client::file_path(url) {
            let json = text::decode(tokio::fs::read(path).await?);
            return Ok(KeySet::parse(json.as_bytes())?);
        }
        let option = |key: &str| Some(self.config.jwks_options.get(key)?.expose().to_owned());
        let tls = SslProperties(&option).connector_options()?;
        let json = http_client::get(url, &tls).await;
        let json = json.map_err(|error| http_client::with_ca_advice(error, OauthConfig::CA_KEY))?;
        Ok(KeySet::parse(&json)?)
    }
}
