//! Carries requests to a registry: its addresses, the login, retries, and the registry's errors.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_common::http::Method;
use ottla_common::http_client::{HttpAnswer, HttpClient, basic_authorization, shown_url};
use ottla_common::kafka_client::{ClientSecurity, SaslLogin, SaslMechanism};
use ottla_common::net::{host_of, is_loopback_host};
use ottla_common::text::{printable, with_causes};
use ottla_common::tls::ConnectorOptions;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::timeout;

use super::RegistryError;
use ottla_client::cluster::{Backoff, Cluster};

const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

const ID_PATH: &str = "/v1/metadata/id";

/// Room for a page of large schemas.
const BODY_SIZE_MAX: usize = 32 << 20;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// While a registry is loading or has no leader. The pauses add up to about five seconds.
const RETRIES: usize = 8;

/// How long discovery waits for further brokers, and how many it asks.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(2);
const DISCOVERY_BROKERS_MAX: usize = 16;

#[derive(Clone, Default)]
pub enum Login {
    #[default]
    None,
    Basic {
        user: String,
        password: String,
    },
    Bearer(String),
    /// The password or token with which the client logs in to brokers.
    Sasl(SaslLogin),
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Login")
    }
}

impl Login {
    /// From `USER:PASSWORD`.
    pub fn basic(user_info: &str) -> Self {
        let (user, password) = user_info.split_once(':').unwrap_or((user_info, ""));
        Self::Basic { user: user.to_owned(), password: password.to_owned() }
    }

    pub(crate) async fn authorization(&self) -> Result<Option<String>, String> {
        Ok(Some(match self {
            Self::None => return Ok(None),
            // It has no password, and we do not speak HTTP's Negotiate.
            Self::Sasl(SaslLogin { mechanism: SaslMechanism::Gssapi(_), .. }) => return Ok(None),
            Self::Basic { user, password } => basic_authorization(user, password),
            Self::Bearer(token) => format!("Bearer {}", token.trim()),
            Self::Sasl(SaslLogin {
                mechanism: SaslMechanism::OauthBearer(source),
                user,
                password,
            }) => {
                let token = source.token(user, password).await;
                let token = token.map_err(|error| error.to_string())?;
                format!("Bearer {}", token.expose())
            }
            Self::Sasl(login) => basic_authorization(&login.user, login.password.expose()),
        }))
    }
}

#[derive(Debug)]
pub(crate) struct Server {
    /// Without a user, a password and a slash at the end.
    pub url: String,
    pub login: Login,
}

#[derive(Debug)]
pub(super) struct Transport {
    http: HttpClient,
    /// Never empty.
    servers: Vec<Server>,
    /// The server that has answered last.
    current: AtomicUsize,
    pub is_discovered: bool,
    /// The cluster whose brokers have named the servers. From here, a URL that they name may lead
    /// to the registry of another one.
    cluster_id: Option<String>,
    /// The URLs that have been found to belong to `cluster_id`.
    verified: Mutex<BTreeSet<String>>,
}

impl Transport {
    pub(super) fn new(
        urls: &str,
        login: Login,
        tls: ConnectorOptions,
    ) -> Result<Self, RegistryError> {
        let servers = urls.split(',').map(|url| server(url.trim(), &login));
        let servers = servers.collect::<Result<_, _>>()?;
        let http = HttpClient::new(tls, BODY_SIZE_MAX);
        let (current, verified) = Default::default();
        Ok(Self { http, servers, current, is_discovered: false, cluster_id: None, verified })
    }

    pub(super) async fn discover(
        cluster: &Cluster,
        login: Login,
        tls: ConnectorOptions,
    ) -> Result<Option<Self>, RegistryError> {
        let first = cluster.any_connection().await.map_err(RegistryError::Cluster)?;
        let brokers: Vec<_> =
            cluster.metadata().brokers.keys().copied().take(DISCOVERY_BROKERS_MAX).collect();
        let others =
            brokers.into_iter().map(|id| timeout(DISCOVERY_TIMEOUT, cluster.connection(id)));
        let others = join_all(others).await.into_iter().flatten().flatten();
        let mut urls = Vec::new();
        for connection in [first].into_iter().chain(others) {
            let url = connection.registry_url().map(str::to_owned);
            urls.extend(url.filter(|url| !urls.contains(url)));
        }
        if urls.is_empty() {
            return Ok(None);
        }
        let security = &cluster.options().client.security;
        let mut transport = Self::new(&urls.join(","), login, tls)?;
        for server in &mut transport.servers {
            if let (Login::None, Some(sasl)) = (&server.login, &security.sasl)
                && may_have_login(security, &server.url, is_local(cluster))
            {
                server.login = Login::Sasl(sasl.clone());
            }
        }
        let cluster_id = cluster.metadata().cluster_id.clone();
        Ok(Some(Self { is_discovered: true, cluster_id, ..transport }))
    }

    pub(super) fn url(&self) -> &str {
        self.servers.get(self.current.load(Ordering::Relaxed)).map_or("", |server| &server.url)
    }

    /// Returns the body of a successful response. Tries each server that cannot be reached once.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Bytes, RegistryError> {
        let body = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        let (mut backoff, mut retries, mut unreachable) = (Backoff::new(100, 1000), 0, 0);
        let mut index = self.current.load(Ordering::Relaxed);
        while let Some(server) = self.servers.get(index) {
            match self.verified_exchange(server, &method, path, &body).await {
                Ok(answer) if is_transient(answer.status.as_u16()) && retries < RETRIES => {
                    retries += 1;
                    tokio::time::sleep(backoff.next(fastrand::f64())).await;
                }
                Ok(answer) => {
                    self.current.store(index, Ordering::Relaxed);
                    return body_of(answer, &server.url);
                }
                Err(_) if unreachable + 1 < self.servers.len() => unreachable += 1,
                Err(reason) => {
                    return Err(RegistryError::Unreachable { url: server.url.clone(), reason });
                }
            }
            index = (index + 1) % self.servers.len();
        }
        Err(RegistryError::InvalidUrl(String::new()))
    }

    /// Asks a discovered server for its cluster first. If it refuses that, returns the refusal.
    async fn verified_exchange(
        &self,
        server: &Server,
        method: &Method,
        path: &str,
        body: &Bytes,
    ) -> Result<HttpAnswer, String> {
        let is_verified = self.verified.lock().contains(&server.url);
        if let Some(expected) = self.cluster_id.as_deref().filter(|_| !is_verified) {
            let answer = self.exchange(server, &Method::GET, ID_PATH, &Bytes::new()).await?;
            if !answer.status.is_success() && answer.status.as_u16() != 404 {
                return Ok(answer);
            }
            let answer: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
            match answer.pointer("/scope/clusters/kafka-cluster").and_then(Value::as_str) {
                Some(found) if found == expected => self.verified.lock().insert(server.url.clone()),
                Some(found) => {
                    return Err(format!("it belongs to cluster {found:?}, not to {expected:?}"));
                }
                None => return Err(format!("it does not name its cluster at {ID_PATH}")),
            };
        }
        let answer = self.exchange(server, method, path, body).await;
        // Another server may be at that URL when it answers again.
        answer.inspect_err(|_| _ = self.verified.lock().remove(&server.url))
    }

    async fn exchange(
        &self,
        server: &Server,
        method: &Method,
        path: &str,
        body: &Bytes,
    ) -> Result<HttpAnswer, String> {
        let exchange = async {
            let authorization = server.login.authorization().await?;
            let mut headers = vec![("accept", CONTENT_TYPE), ("content-type", CONTENT_TYPE)];
            headers.extend(authorization.as_deref().map(|value| ("authorization", value)));
            let url = format!("{}{path}", server.url);
            let answer = self.http.send(method.clone(), &url, &headers, body.clone()).await;
            answer.map_err(|error| with_causes(&*error))
        };
        let late = |_| format!("no answer within {} s", REQUEST_TIMEOUT.as_secs());
        timeout(REQUEST_TIMEOUT, exchange).await.map_err(late)?
    }
}

pub(crate) fn server(url: &str, login: &Login) -> Result<Server, RegistryError> {
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let (user_info, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
    let scheme = scheme.to_ascii_lowercase();
    let has_host = rest.starts_with(|first: char| first.is_alphanumeric() || first == '[');
    if !matches!(scheme.as_str(), "http" | "https") || !has_host || rest.contains(['?', '#', ' ']) {
        return Err(RegistryError::InvalidUrl(shown_url(&format!("{scheme}://{rest}"))));
    }
    let login = match user_info {
        "" => login.clone(),
        _ => Login::basic(&percent_encoding::percent_decode_str(user_info).decode_utf8_lossy()),
    };
    Ok(Server { url: format!("{scheme}://{}", rest.trim_end_matches('/')), login })
}

/// The TLS settings for the brokers.
pub(super) fn broker_tls(security: &ClientSecurity) -> ConnectorOptions {
    security.tls.as_ref().map(|tls| tls.options().clone()).unwrap_or_default()
}

/// The same, but without the certificate if there is a SASL login. In a console the login is the
/// visitor's and the certificate the console's, whose rights a registry must not give to visitors.
pub(super) fn single_identity_tls(security: &ClientSecurity) -> ConnectorOptions {
    let mut tls = broker_tls(security);
    if security.sasl.is_some() {
        tls.key_store = None;
    }
    tls
}

fn is_local(cluster: &Cluster) -> bool {
    cluster.metadata().brokers.values().all(|broker| is_loopback_host(&broker.host))
}

/// Whether the secret of the brokers' login may go to a URL that a broker has named. It must not be
/// easier to obtain there: SCRAM never sends it, and without TLS anybody could have named the URL.
fn may_have_login(security: &ClientSecurity, url: &str, is_cluster_local: bool) -> bool {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let is_loopback = is_loopback_host(host_of(rest.split('/').next().unwrap_or_default()));
    let mechanism = security.sasl.as_ref().map(|sasl| &sasl.mechanism);
    let is_sent = matches!(mechanism, Some(SaslMechanism::Plain | SaslMechanism::OauthBearer(_)));
    is_loopback && is_cluster_local
        || if security.tls.is_some() { scheme == "https" } else { is_sent }
}

fn is_transient(status: u16) -> bool {
    matches!(status, 408 | 429 | 500 | 502..=504)
}

fn body_of(answer: HttpAnswer, url: &str) -> Result<Bytes, RegistryError> {
    if answer.status.is_success() {
        return Ok(answer.body);
    }
    let status = answer.status.as_u16();
    let error: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let code = error.get("error_code").and_then(Value::as_i64).unwrap_or(status.into());
    let message = match error.get("message").and_then(Value::as_str) {
        Some(message) => printable(message).into_owned(),
        None => format!("{url} answers {}", answer.status),
    };
    Err(RegistryError::Refused { status, code, message })
}

#[cfg(test)]
mod tests {
    use ottla_common::config::Secret;
    use ottla_common::scram::ScramMechanism;
    use ottla_common::tls::{Connector, Store};

    use super::*;

    #[test]
    fn a_url_may_hold_a_login_and_lack_its_scheme() {
        let parsed = server("HTTPS://me:p%40ss:@host:1/base/", &Login::None).unwrap();
        assert_eq!(parsed.url, "https://host:1/base");
        let Login::Basic { user, password } = parsed.login else { panic!("no login") };
        assert_eq!([user, password], ["me", "p@ss:"]);
        assert_eq!(server("host:8081", &Login::None).unwrap().url, "http://host:8081");
        for url in ["", "ftp://me:hush@host", "http://", "http://host?key=hush"] {
            assert!(!server(url, &Login::None).unwrap_err().to_string().contains("hush"));
        }
    }

    #[test]
    fn a_sasl_login_does_not_borrow_the_certificate() {
        let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/../src/tls/fixtures");
        let store = |name: &str| Some(Store::file(format!("{fixtures}/{name}")));
        let (trust_store, key_store) = (store("ca.pem"), store("client.pem"));
        let options = ConnectorOptions { trust_store, key_store, ..ConnectorOptions::default() };
        let tls = Some(Connector::new(&options).unwrap());
        let mut security = ClientSecurity { tls, sasl: None };
        assert_eq!(single_identity_tls(&security), options);

        let (user, password) = ("u".to_owned(), Secret::new("p".to_owned()));
        security.sasl = Some(SaslLogin { mechanism: SaslMechanism::Plain, user, password });
        assert_eq!(broker_tls(&security), options);
        assert_eq!(single_identity_tls(&security), ConnectorOptions { key_store: None, ..options });
    }

    #[test]
    fn a_password_that_scram_protects_is_not_sent_in_the_clear() {
        let security = |mechanism| {
            let (user, password) = ("u".to_owned(), Secret::new("p".to_owned()));
            ClientSecurity { tls: None, sasl: Some(SaslLogin { mechanism, user, password }) }
        };
        let scram = security(SaslMechanism::Scram(ScramMechanism::Sha256));
        assert!(may_have_login(&scram, "http://127.0.0.1:8081", true));
        for url in ["http://broker:8081", "https://broker:8081", "http://127.0.0.1:8081"] {
            assert!(!may_have_login(&scram, url, false));
        }
        assert!(may_have_login(&security(SaslMechanism::Plain), "http://broker:8081", false));
    }
}
