//! Keeps the signing keys of an OAuth provider up to date. They come from the URL in
//! `sasl.oauthbearer.jwks.endpoint.url`: `file:`, `http:` or `https:`. Redirects are not followed.
//!
//! The keys are loaded at startup, then periodically, and when a token names an unknown key. If a
//! refresh fails, the last keys stay.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::{Request, StatusCode, Uri, header};
use hyper_util::rt::TokioIo;
use ottla_common::shutdown::Shutdown;
use ottla_common::tls::properties::SslProperties;
use ottla_common::tls::{Connector, Stream};
use ottla_metadata::config::OauthConfig;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::jwt::{JwtError, KeySet};
use super::mechanism::Login;

const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

const KEYS_SIZE_MAX: usize = 1 << 20;

/// The shortest time between two refreshes. Anyone can present a token with an unknown key.
const REFRESH_PAUSE: Duration = Duration::from_secs(10);

type FetchError = Box<dyn Error + Send + Sync>;

#[derive(Debug)]
pub struct ProviderKeys {
    config: OauthConfig,
    keys: ArcSwap<KeySet>,
    /// Asks for an early refresh.
    wanted: Notify,
}

impl ProviderKeys {
    pub fn new(config: OauthConfig) -> Self {
        Self { config, keys: ArcSwap::default(), wanted: Notify::new() }
    }

    /// A token with an unknown key fails, as in Kafka, but causes a refresh.
    pub fn verify(&self, token: &str, wall_ms: i64) -> Result<Login, JwtError> {
        let verified = self.keys.load().verify(token, &self.config, wall_ms);
        if verified == Err(JwtError::UnknownKey) {
            self.wanted.notify_one();
        }
        verified
    }

    /// Loads the keys. Retries with doubling pauses, which add up to the configured maximum.
    pub async fn load(&self) -> Result<(), String> {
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
                let url = &self.config.jwks_url;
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

    pub async fn keep_fresh(self: Arc<Self>, shutdown: Shutdown) {
        let period = Duration::from_millis(self.config.refresh_ms).max(Duration::from_secs(1));
        let pause = REFRESH_PAUSE.min(period);
        let refreshing = async {
            loop {
                let _ = timeout(period - pause, self.wanted.notified()).await;
                if let Err(error) = self.load().await {
                    warn!("{error}; the keys loaded before stay in use");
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
        let json = match url.strip_prefix("file:") {
            Some(path) => tokio::fs::read(path.strip_prefix("//").unwrap_or(path)).await?.into(),
            None => self.get(&url.parse()?).await?,
        };
        Ok(KeySet::parse(&json)?)
    }

    async fn get(&self, url: &Uri) -> Result<Bytes, FetchError> {
        let (authority, has_tls) = match (url.authority(), url.scheme_str()) {
            (Some(authority), Some(scheme @ ("http" | "https"))) => (authority, scheme == "https"),
            _ => return Err("the URL must start with https://, http:// or file:".into()),
        };
        let host = authority.host().trim_matches(['[', ']']);
        let port = authority.port_u16().unwrap_or(if has_tls { 443 } else { 80 });
        let socket = TcpStream::connect((host, port)).await?;
        let stream = match has_tls {
            true => self.connector()?.connect(host, socket).await?,
            false => Stream::Plain(socket),
        };
        let request = Request::get(url.path_and_query().map_or("/", |path| path.as_str()))
            .header(header::HOST, authority.as_str())
            .header(header::ACCEPT, "application/json")
            .body(Empty::<Bytes>::new())?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let exchange = async move {
            let response = sender.send_request(request).await?;
            if response.status() != StatusCode::OK {
                return Err(format!("the server answers {}", response.status()).into());
            }
            Ok(Limited::new(response.into_body(), KEYS_SIZE_MAX).collect().await?.to_bytes())
        };
        // The connection does the I/O. Its errors reach the exchange too.
        let driving = async {
            let _ = connection.await;
            std::future::pending().await
        };
        tokio::select! {
            body = exchange => body,
            never = driving => never,
        }
    }

    fn connector(&self) -> Result<Connector, FetchError> {
        let option = |key: &str| Some(self.config.jwks_options.get(key)?.expose().to_owned());
        Ok(Connector::new(&SslProperties(&option).connector_options()?)?)
    }
}
