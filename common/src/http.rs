//! The HTTP server for monitoring, which brokers and coordinator members run on an address of its
//! own (`http.listen`, off by default):
//!
//! | path | answer |
//! |---|---|
//! | `/metrics` | all metrics in Prometheus text format |
//! | `/health` | 200 while the process serves, else 503; lists warnings for the operator |
//! | `/ready` | 200 if it serves as part of its cluster, else 503 |
//!
//! Everyone gets the status codes of `/health` and `/ready`, so that probes need no secret. The
//! metrics, warnings and reasons are for trusted clients: with `http.auth.token` those that send
//! it, as a bearer token or as the password of basic authentication; without it those that
//! protected mode admits (peers on this machine, or all if `insecure.listeners` names HTTP). Only
//! the socket's address counts, never a header such as `X-Forwarded-For`. No request changes
//! anything. With a key store, the port speaks only TLS.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use prometheus_client::encoding::{MetricEncoder, NoLabelSet};
use tokio::net::TcpStream;

use crate::config::Secret;
use crate::mac::secrets_equal;
use crate::metrics::{BOUNDS_MICROS, Durations};
use crate::net::Listener;
use crate::protected_mode::{self, GuardedListener, PeerGuard, ProtectedMode};
use crate::shutdown::Shutdown;
use crate::text::printable;
use crate::tls::{Acceptor, AcceptorOptions, Store, Stream, TlsError};

/// The time limit of a request, from the connection on.
const DEADLINE: Duration = Duration::from_secs(10);

/// The time limit of a readiness check.
const READY_TIMEOUT: Duration = Duration::from_secs(2);

/// The content of the pages, which each server provides. An `Err` says why the server is not
/// healthy or not ready.
pub trait Pages: Send + Sync + 'static {
    /// All metrics in Prometheus text format.
    fn metrics(&self) -> Result<String, fmt::Error>;

    fn health(&self) -> Result<(), String>;

    /// Conditions that an operator should look at although the process serves, one sentence each.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Whether it serves as part of its cluster.
    fn readiness(&self) -> BoxFuture<'_, Result<(), String>>;
}

/// How clients connect, and who may see more than the status codes.
#[derive(Clone, Debug)]
pub struct HttpAccess {
    token: Option<Secret>,
    guard: PeerGuard,
    tls: Option<Acceptor>,
}

impl HttpAccess {
    /// For a server that listens on `address`. `token` is `http.auth.token`.
    pub fn new(token: Option<Secret>, address: SocketAddr, mode: &ProtectedMode) -> Self {
        let (name, has_login) = (protected_mode::HTTP, token.is_some());
        Self { token, guard: mode.guard(GuardedListener { name, address, has_login }), tls: None }
    }

    /// Serves HTTPS if there is a key store, which is read now.
    pub fn with_tls(self, key_store: Option<Store>) -> Result<Self, TlsError> {
        let tls = key_store.map(|store| Acceptor::new(&AcceptorOptions::new(store))).transpose()?;
        Ok(Self { tls, ..self })
    }

    pub fn acceptor(&self) -> Option<&Acceptor> {
        self.tls.as_ref()
    }
}

/// The client of a connection.
#[derive(Clone)]
struct Visitor {
    access: HttpAccess,
    peer: SocketAddr,
    /// Whether protected mode admits it.
    is_allowed: bool,
}

impl Visitor {
    fn is_trusted<B>(&self, request: &Request<B>) -> bool {
        let Some(token) = &self.access.token else { return self.is_allowed };
        let sent = request.headers().get(AUTHORIZATION).and_then(token_of);
        sent.is_some_and(|sent| secrets_equal(&sent, token.expose().as_bytes()))
    }

    fn refusal(&self) -> (StatusCode, &'static str, String) {
        if self.access.token.is_some() {
            let text = "send http.auth.token as a bearer token or as the password\n";
            return (StatusCode::UNAUTHORIZED, PLAIN, text.to_owned());
        }
        self.access.guard.log_refusal(self.peer);
        let text =
            "only for this machine: set http.auth.token, or add HTTP to insecure.listeners\n";
        (StatusCode::FORBIDDEN, PLAIN, text.to_owned())
    }
}

/// The bearer token, or the password of basic authentication with any user name.
fn token_of(authorization: &HeaderValue) -> Option<Vec<u8>> {
    let (scheme, value) = authorization.to_str().ok()?.split_once(' ')?;
    match scheme.to_ascii_lowercase().as_str() {
        "bearer" => Some(value.trim().as_bytes().to_vec()),
        "basic" => {
            let pair = BASE64_STANDARD.decode(value.trim()).ok()?;
            pair.splitn(2, |byte| *byte == b':').nth(1).map(<[u8]>::to_vec)
        }
        _ => None,
    }
}

/// Answers requests until the server stops.
// Boxed and not inlined, so that the callers' crates do not compile hyper's server again.
#[inline(never)]
pub fn serve(
    listener: Listener,
    pages: Arc<dyn Pages>,
    access: HttpAccess,
    shutdown: Shutdown,
) -> BoxFuture<'static, ()> {
    Box::pin(accept(listener, pages, access, shutdown))
}

async fn accept(
    mut listener: Listener,
    pages: Arc<dyn Pages>,
    access: HttpAccess,
    shutdown: Shutdown,
) {
    loop {
        let (stream, peer, permit) = tokio::select! {
            accepted = listener.accept() => accepted,
            () = shutdown.stopped() => return,
        };
        let (pages, stop) = (Arc::clone(&pages), shutdown.clone());
        let is_allowed = access.guard.allows(&stream, peer);
        let visitor = Visitor { access: access.clone(), peer, is_allowed };
        shutdown.spawn(async move {
            tokio::select! {
                served = tokio::time::timeout(DEADLINE, converse(stream, pages, visitor)) => {
                    if let Ok(Err(error)) = served {
                        tracing::debug!(%peer, %error, "HTTP connection broke");
                    }
                }
                () = stop.stopped() => {}
            }
            // Moves the permit into the task: the connection counts against the limits until here.
            drop(permit);
        });
    }
}

/// Answers the one request of a connection.
async fn converse(socket: TcpStream, pages: Arc<dyn Pages>, visitor: Visitor) -> io::Result<()> {
    let stream = match &visitor.access.tls {
        Some(acceptor) => acceptor.accept(socket).await?,
        None => Stream::Plain(socket),
    };
    let answering = service_fn(move |request| answer(Arc::clone(&pages), visitor.clone(), request));
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(DEADLINE).keep_alive(false);
    server.serve_connection(TokioIo::new(stream), answering).await.map_err(io::Error::other)
}

async fn answer<B>(
    pages: Arc<dyn Pages>,
    visitor: Visitor,
    request: Request<B>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let is_trusted = visitor.is_trusted(&request);
    let verdict = |result: Result<(), String>| match result {
        Ok(()) => (StatusCode::OK, PLAIN, "ok\n".to_owned()),
        Err(reason) => {
            let reason = if is_trusted { reason.as_str() } else { "unavailable" };
            (StatusCode::SERVICE_UNAVAILABLE, PLAIN, format!("{reason}\n"))
        }
    };
    let (status, kind, body) = match request.uri().path() {
        _ if !is_read => (StatusCode::METHOD_NOT_ALLOWED, PLAIN, "GET only\n".to_owned()),
        "/metrics" if !is_trusted => visitor.refusal(),
        "/metrics" => match pages.metrics() {
            Ok(text) => (StatusCode::OK, METRICS, text),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, PLAIN, format!("{error}\n")),
        },
        "/health" => {
            let (status, kind, mut body) = verdict(pages.health());
            for warning in if is_trusted { pages.warnings() } else { Vec::new() } {
                body.push_str(&format!("warning: {}\n", printable(&warning)));
            }
            (status, kind, body)
        }
        "/ready" => {
            let proof = tokio::time::timeout(READY_TIMEOUT, pages.readiness()).await;
            verdict(proof.unwrap_or_else(|_| Err("the readiness check timed out".to_owned())))
        }
        _ => (StatusCode::NOT_FOUND, PLAIN, "/metrics, /health, /ready\n".to_owned()),
    };
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    if status == StatusCode::UNAUTHORIZED {
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"ottla\""));
    }
    Ok(response)
}

const PLAIN: &str = "text/plain; charset=utf-8";
const METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Writes a histogram of durations, in seconds.
pub fn encode_durations(
    mut encoder: MetricEncoder<'_>,
    durations: &Durations,
) -> Result<(), fmt::Error> {
    let bounds = BOUNDS_MICROS.iter().map(|micros| *micros as f64 / 1_000_000.0);
    let buckets: Vec<(f64, u64)> =
        bounds.chain([f64::INFINITY]).zip(durations.counts.iter().copied()).collect();
    let sum = durations.sum_micros as f64 / 1_000_000.0;
    encoder.encode_histogram::<NoLabelSet>(sum, durations.count(), &buckets, None)
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::net::{ConnectionLimits, LimitKeys};
    use crate::tls::{Connector, ConnectorOptions};

    struct Ailing;

    impl Pages for Ailing {
        fn metrics(&self) -> Result<String, fmt::Error> {
            Ok("figures\n".to_owned())
        }

        fn health(&self) -> Result<(), String> {
            Ok(())
        }

        fn warnings(&self) -> Vec<String> {
            vec!["the disk is full".to_owned()]
        }

        fn readiness(&self) -> BoxFuture<'_, Result<(), String>> {
            Box::pin(async { Err("no controller".to_owned()) })
        }
    }

    /// A client on another machine.
    fn visitor(token: Option<&str>) -> Visitor {
        let token = token.map(|token| Secret::new(token.to_owned()));
        let is_allowed = token.is_some();
        let address = "0.0.0.0:1".parse().unwrap();
        let access = HttpAccess::new(token, address, &ProtectedMode::default());
        Visitor { access, peer: "192.0.2.1:1".parse().unwrap(), is_allowed }
    }

    async fn get(visitor: &Visitor, path: &str, name: &str, value: &str) -> String {
        let request = Request::get(path).header(name, value).body(()).unwrap();
        let response = answer(Arc::new(Ailing), visitor.clone(), request).await.unwrap();
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        format!("{status} {}", String::from_utf8_lossy(&body))
    }

    #[tokio::test]
    async fn cve_2024_51504_a_forwarded_for_header_proves_nothing() {
        let stranger = visitor(None);
        for name in ["x-forwarded-for", "x-real-ip", "forwarded"] {
            assert!(get(&stranger, "/metrics", name, "127.0.0.1").await.starts_with("403 "));
            assert_eq!(get(&stranger, "/health", name, "127.0.0.1").await, "200 ok\n");
            assert_eq!(get(&stranger, "/ready", name, "127.0.0.1").await, "503 unavailable\n");
        }
    }

    #[tokio::test]
    async fn the_token_opens_metrics_warnings_and_reasons() {
        let visitor = visitor(Some("se:cret"));
        let get = async |path, value: &str| get(&visitor, path, "authorization", value).await;
        let basic = |pair: &str| format!("Basic {}", BASE64_STANDARD.encode(pair));
        for right in ["Bearer se:cret", &basic("anyone:se:cret")] {
            assert_eq!(get("/metrics", right).await, "200 figures\n");
            assert_eq!(get("/health", right).await, "200 ok\nwarning: the disk is full\n");
            assert_eq!(get("/ready", right).await, "503 no controller\n");
        }
        for wrong in ["", "Bearer ", "Bearer se:cre", "Basic !", &basic("se:cret")] {
            assert!(get("/metrics", wrong).await.starts_with("401 "), "{wrong}");
            assert_eq!(get("/health", wrong).await, "200 ok\n");
        }
    }

    #[tokio::test]
    async fn with_a_key_store_the_port_speaks_only_tls() {
        let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tls/fixtures");
        let store = |name| Some(Store::file(format!("{fixtures}/{name}")));
        let bound = crate::net::bind("127.0.0.1:0").await.unwrap();
        let address = bound.local_addr().unwrap();
        let limits =
            ConnectionLimits { connections_max: 9, connections_per_ip_max: 9, loopback_reserve: 0 };
        let access = HttpAccess::new(None, address, &ProtectedMode::default());
        let (access, shutdown) = (access.with_tls(store("server.pem")).unwrap(), Shutdown::new());
        let listener = Listener::new(bound, limits, LimitKeys::NONE);
        shutdown.spawn(serve(listener, Arc::new(Ailing), access, shutdown.clone()));
        let ask = async |mut stream: Stream| {
            stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
            stream.flush().await.unwrap();
            let mut answer = Vec::new();
            let _ = stream.read_to_end(&mut answer).await;
            answer.ends_with(b"figures\n")
        };
        let options = ConnectorOptions { trust_store: store("ca.pem"), ..Default::default() };
        let (connector, dial) = (Connector::new(&options).unwrap(), || TcpStream::connect(address));
        assert!(ask(connector.connect("localhost", dial().await.unwrap()).await.unwrap()).await);
        assert!(!ask(Stream::Plain(dial().await.unwrap())).await);
        shutdown.stop();
    }

    #[tokio::test]
    async fn cve_2026_82266_the_http_port_takes_no_changes() {
        for method in [Method::POST, Method::PUT, Method::DELETE] {
            let request = Request::builder().method(method).uri("/health").body(()).unwrap();
            let response = answer(Arc::new(Ailing), visitor(None), request).await.unwrap();
            assert_eq!(response.status(), StatusCode::METHOD_NOT_ALLOWED);
        }
    }
}
