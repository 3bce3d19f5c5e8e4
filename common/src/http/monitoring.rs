//! The pages for monitoring, which brokers and coordinator members serve on an address of their
//! own (`http.listen`, off by default):
//!
//! | path | answer |
//! |---|---|
//! | `/metrics` | all metrics, as OpenMetrics or in Prometheus' text format |
//! | `/health` | 200 while the process serves, else 503; lists faults and warnings |
//! | `/ready` | 200 if it serves as part of its cluster, else 503 |
//!
//! Everyone gets the status codes of `/health` and `/ready`, so that probes need no secret. The
//! metrics, warnings and reasons are for trusted clients: with `http.auth.token` those that send
//! it, as a bearer token or as the password of basic authentication; without it those that
//! protected mode admits (peers on this machine, or all if `insecure.listeners` names HTTP). Only
//! the socket's address counts, never a header such as `X-Forwarded-For`. No request changes
//! anything. With a key store, the port speaks only TLS.
//!
//! Warnings and metrics may need locks that a call to a disk holds. They are gathered on other
//! threads, and a page that would wait for them shows what it has.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper::{Method, StatusCode};
use prometheus_client::encoding::{MetricEncoder, NoLabelSet};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::text_format;
use super::{Credentials, Handler, Hosts, HttpRequest, HttpResponse, ServerOptions};
use crate::config::Secret;
use crate::mac::secrets_equal;
use crate::metrics::{BOUNDS_MICROS, Durations};
use crate::net::{Listener, ListeningSockets};
use crate::protected_mode::{self, GuardedListener, PeerGuard, ProtectedMode};
use crate::shutdown::Shutdown;
use crate::tasks;
use crate::text::printable;
use crate::tls::{Acceptor, AcceptorOptions, Store, TlsError};

/// The time limit of a readiness check.
const READY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long `/health` waits for the warnings. Liveness probes give up after a second.
const WARNINGS_TIMEOUT: Duration = Duration::from_millis(500);
const NO_WARNINGS: &str = "the warnings cannot be read now: the server is busy or waits for a disk";

/// How often a scrape that is still waiting asks for [`Pages::disk_metrics`].
const METRICS_PATIENCE: Duration = Duration::from_secs(1);

/// The threads that may wait for a disk on behalf of each page.
const THREADS_PER_PAGE: usize = 2;

/// The content of the pages, which each server provides. An `Err` says why the server is not
/// healthy or not ready.
pub trait Pages: Send + Sync + 'static {
    /// All metrics in Prometheus text format.
    fn metrics(&self) -> Result<String, fmt::Error>;

    /// Gets from other servers what [`Pages::metrics`] needs. Must end within a second.
    fn refresh_metrics(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// The metrics of the disks alone, if one of them may be holding up the others. Must not block.
    fn disk_metrics(&self) -> Option<String> {
        None
    }

    /// Must not block.
    fn health(&self) -> Result<(), String>;

    /// Why writes fail although the process serves. `/health` then says `degraded` instead of `ok`,
    /// but keeps its status: a restart by a liveness probe would not help. Must not block.
    fn faults(&self) -> Vec<String> {
        Vec::new()
    }

    /// Gets from other servers what [`Pages::warnings`] needs. Must end well within a second.
    fn refresh(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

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
    /// For a server that listens on `sockets`. `token` is `http.auth.token`.
    pub fn new(
        token: Option<Secret>,
        sockets: &mut ListeningSockets,
        mode: &ProtectedMode,
    ) -> Self {
        let (name, has_login) = (protected_mode::HTTP, token.is_some());
        Self { token, guard: mode.guard(GuardedListener { name, sockets, has_login }), tls: None }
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

/// Answers requests until the server stops.
pub fn serve(
    listener: Listener,
    pages: Arc<dyn Pages>,
    access: HttpAccess,
    shutdown: Shutdown,
) -> BoxFuture<'static, ()> {
    let options = ServerOptions {
        tls: access.tls.clone(),
        guard: access.guard.clone(),
        // Scrapers and probes use whatever name leads here.
        hosts: Hosts::unchecked(),
        body_size_max: 64 << 10,
        idle_timeout: None,
    };
    super::serve(listener, Arc::new(Monitor::new(pages, access)), options, shutdown)
}

struct Monitor {
    pages: Arc<dyn Pages>,
    access: HttpAccess,
    metrics_threads: Arc<Semaphore>,
    warnings_threads: Arc<Semaphore>,
}

impl Handler for Monitor {
    fn handle(self: Arc<Self>, request: HttpRequest) -> BoxFuture<'static, HttpResponse> {
        Box::pin(async move { self.answer(&request).await })
    }
}

impl Monitor {
    fn new(pages: Arc<dyn Pages>, access: HttpAccess) -> Self {
        let threads = || Arc::new(Semaphore::new(THREADS_PER_PAGE));
        Self { pages, access, metrics_threads: threads(), warnings_threads: threads() }
    }

    /// `None` if `read` panics.
    async fn gather<T: Send + 'static>(
        &self,
        threads: &Arc<Semaphore>,
        read: fn(&dyn Pages) -> T,
    ) -> Option<T> {
        let (pages, thread) = (Arc::clone(&self.pages), Arc::clone(threads).acquire_owned().await);
        let reading = tasks::spawn_blocking(move || {
            let _thread = thread;
            read(&*pages)
        });
        reading.await.ok()
    }

    async fn metrics(&self) -> Result<String, fmt::Error> {
        let of_disks = async {
            loop {
                sleep(METRICS_PATIENCE).await;
                if let Some(text) = self.pages.disk_metrics() {
                    return text;
                }
            }
        };
        let all = async {
            self.pages.refresh_metrics().await;
            self.gather(&self.metrics_threads, |pages| pages.metrics()).await
        };
        tokio::select! {
            all = all => all.unwrap_or(Err(fmt::Error)),
            text = of_disks => Ok(text),
        }
    }

    async fn warnings(&self) -> Vec<String> {
        self.pages.refresh().await;
        let reading = self.gather(&self.warnings_threads, |pages| pages.warnings());
        let read = timeout(WARNINGS_TIMEOUT, reading).await.ok().flatten();
        read.unwrap_or_else(|| vec![NO_WARNINGS.to_owned()])
    }

    fn is_trusted(&self, request: &HttpRequest) -> bool {
        let Some(token) = &self.access.token else { return request.is_admitted };
        request.credentials().is_some_and(|credentials| {
            let (Credentials::Bearer(sent) | Credentials::Basic { password: sent, .. }) =
                credentials;
            secrets_equal(sent.expose().as_bytes(), token.expose().as_bytes())
        })
    }

    fn refusal(&self, request: &HttpRequest) -> HttpResponse {
        if self.access.token.is_some() {
            let text = "send http.auth.token as a bearer token or as the password\n";
            let response = HttpResponse::text(StatusCode::UNAUTHORIZED, text);
            return response.with_header("www-authenticate", "Basic realm=\"ottla\"");
        }
        self.access.guard.log_refusal(request.peer);
        let text =
            "only for this machine: set http.auth.token, or add HTTP to insecure.listeners\n";
        HttpResponse::text(StatusCode::FORBIDDEN, text)
    }

    async fn answer(&self, request: &HttpRequest) -> HttpResponse {
        let is_read = matches!(request.method, Method::GET | Method::HEAD);
        let is_trusted = self.is_trusted(request);
        let verdict = |result: Result<(), String>| match result {
            Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
            Err(reason) => {
                let reason = if is_trusted { reason.as_str() } else { "unavailable" };
                (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n"))
            }
        };
        let (status, body) = match request.path().as_slice() {
            _ if !is_read => (StatusCode::METHOD_NOT_ALLOWED, "GET only\n".to_owned()),
            ["metrics"] if !is_trusted => return self.refusal(request),
            ["metrics"] => match self.metrics().await {
                Ok(page) => return metrics_response(request, page),
                Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
            },
            ["health"] => {
                let (status, mut body) = verdict(self.pages.health());
                let faults = self.pages.faults();
                if status == StatusCode::OK && !faults.is_empty() {
                    body = match is_trusted {
                        true => format!("degraded: {}\n", printable(&faults.join("; "))),
                        false => "degraded\n".to_owned(),
                    };
                }
                for warning in if is_trusted { self.warnings().await } else { Vec::new() } {
                    body.push_str(&format!("warning: {}\n", printable(&warning)));
                }
                (status, body)
            }
            ["ready"] => {
                let proof = timeout(READY_TIMEOUT, self.pages.readiness()).await;
                verdict(proof.unwrap_or_else(|_| Err("the readiness check timed out".to_owned())))
            }
            _ => (StatusCode::NOT_FOUND, "/metrics, /health, /ready\n".to_owned()),
        };
        HttpResponse::text(status, body)
    }
}

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const TEXT_FORMAT: &str = "text/plain; version=0.0.4; charset=utf-8";

fn metrics_response(request: &HttpRequest, page: String) -> HttpResponse {
    let response = if text_format::is_wanted(request.header("accept")) {
        HttpResponse::new(StatusCode::OK, TEXT_FORMAT, text_format::from_open_metrics(&page))
    } else {
        HttpResponse::new(StatusCode::OK, OPEN_METRICS, page)
    };
    response.with_header("vary", "accept")
}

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
    use base64::Engine;
    use base64::prelude::BASE64_STANDARD;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;
    use crate::net::{ConnectionLimits, LimitKeys};
    use crate::tls::{Connector, ConnectorOptions, Stream};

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

    fn monitor(token: Option<&str>) -> Monitor {
        let token = token.map(|token| Secret::new(token.to_owned()));
        let any = ["0.0.0.0:0".parse().unwrap()];
        let mut sockets = crate::net::SocketOptions::default().listen_at(&any).unwrap();
        let access = HttpAccess::new(token, &mut sockets, &ProtectedMode::default());
        Monitor::new(Arc::new(Ailing), access)
    }

    /// A request from another machine.
    async fn get(monitor: &Monitor, path: &str, name: &'static str, value: &str) -> String {
        let mut request = HttpRequest::new(Method::GET, path).unwrap();
        request.is_admitted = monitor.access.token.is_some();
        request.headers.insert(name, value.parse().unwrap());
        let response = monitor.answer(&request).await;
        let status = response.status.as_u16();
        format!("{status} {}", String::from_utf8_lossy(&response.into_bytes().await))
    }

    #[tokio::test]
    async fn cve_2024_51504_a_forwarded_for_header_proves_nothing() {
        let stranger = monitor(None);
        for name in ["x-forwarded-for", "x-real-ip", "forwarded"] {
            assert!(get(&stranger, "/metrics", name, "127.0.0.1").await.starts_with("403 "));
            assert_eq!(get(&stranger, "/health", name, "127.0.0.1").await, "200 ok\n");
            assert_eq!(get(&stranger, "/ready", name, "127.0.0.1").await, "503 unavailable\n");
        }
    }

    #[tokio::test]
    async fn the_token_opens_metrics_warnings_and_reasons() {
        let monitor = monitor(Some("se:cret"));
        let get = async |path, value: &str| get(&monitor, path, "authorization", value).await;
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
        let mut bound = crate::net::bind("127.0.0.1:0").await.unwrap();
        let address = bound.address();
        let limits =
            ConnectionLimits { connections_max: 9, connections_per_ip_max: 9, loopback_reserve: 0 };
        let access = HttpAccess::new(None, &mut bound, &ProtectedMode::default());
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
            let response =
                monitor(None).answer(&HttpRequest::new(method, "/health").unwrap()).await;
            assert_eq!(response.status, StatusCode::METHOD_NOT_ALLOWED);
        }
    }
}
