//! Accepts connections, reads their requests within limits of size and time, and calls the handler.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::{Body, Incoming};
use hyper::header::{HOST, ORIGIN};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::hosts::{Addressed, Hosts};
use super::request::HttpRequest;
use super::response::HttpResponse;
use super::stall::StallGuard;
use crate::net::Listener;
use crate::protected_mode::PeerGuard;
use crate::shutdown::Shutdown;
use crate::tls::{Acceptor, Stream};

/// The time limit of a TLS handshake, and of a connection that is not kept alive.
const DEADLINE: Duration = Duration::from_secs(10);

/// The time in which a request's body must arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// All bodies in memory together may be as large as this many of the largest.
const LARGEST_BODIES_MAX: usize = 16;

/// A body of up to this fraction of the largest takes nothing from that memory, as a divisor. Slow
/// senders of large bodies then cannot stop ordinary requests.
const SMALL_BODY_DIVISOR: usize = 128;

/// The limit on a request's line and headers.
const HEAD_SIZE_MAX: usize = 64 << 10;

pub trait Handler: Send + Sync + 'static {
    /// The future is dropped if the peer leaves.
    fn handle(self: Arc<Self>, request: HttpRequest) -> BoxFuture<'static, HttpResponse>;

    /// The response to a request that the server itself refuses.
    fn refuse(&self, status: StatusCode, reason: &str) -> HttpResponse {
        HttpResponse::text(status, format!("{reason}\n"))
    }
}

#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// If set, the port speaks only TLS.
    pub tls: Option<Acceptor>,
    /// Decides [`HttpRequest::is_admitted`].
    pub guard: PeerGuard,
    pub hosts: Hosts,
    pub body_size_max: usize,
    /// How long a connection may send no request, or read nothing of a response. With `None` it
    /// serves one request, within ten seconds.
    pub idle_timeout: Option<Duration>,
}

impl Default for ServerOptions {
    fn default() -> Self {
        Self {
            tls: None,
            guard: PeerGuard::default(),
            hosts: Hosts::named(&[]),
            body_size_max: 1 << 20,
            idle_timeout: Some(Duration::from_secs(60)),
        }
    }
}

struct Server {
    handler: Arc<dyn Handler>,
    options: ServerOptions,
    /// One permit for each byte of a body in memory.
    memory: Semaphore,
}

/// The two ends of a connection.
#[derive(Clone)]
struct Ends {
    peer: SocketAddr,
    peer_subject: Option<String>,
    own: IpAddr,
    is_admitted: bool,
}

struct Refused(StatusCode, String);

/// Answers requests until the server stops.
// Boxed and not inlined, so that the callers' crates do not compile hyper's server again.
#[inline(never)]
pub fn serve(
    listener: Listener,
    handler: Arc<dyn Handler>,
    options: ServerOptions,
    shutdown: Shutdown,
) -> BoxFuture<'static, ()> {
    let memory = options.body_size_max.saturating_mul(LARGEST_BODIES_MAX);
    let memory = Semaphore::new(memory.min(Semaphore::MAX_PERMITS));
    Box::pin(Arc::new(Server { handler, options, memory }).accept(listener, shutdown))
}

impl Server {
    async fn accept(self: Arc<Self>, mut listener: Listener, shutdown: Shutdown) {
        loop {
            let Some((socket, peer, permit)) = shutdown.run_until_stopped(listener.accept()).await
            else {
                return;
            };
            let (server, stop) = (Arc::clone(&self), shutdown.clone());
            let is_kept_alive = self.options.idle_timeout.is_some();
            shutdown.spawn_isolated(async move {
                tokio::select! {
                    served = server.converse(socket, peer) => if let Err(error) = served {
                        tracing::debug!(%peer, %error, "HTTP connection broke");
                    },
                    () = tokio::time::sleep(DEADLINE), if !is_kept_alive => {}
                    () = stop.stopped() => {}
                }
                // Moves the permit into the task: the connection counts until here.
                drop(permit);
            });
        }
    }

    async fn converse(self: Arc<Self>, socket: TcpStream, peer: SocketAddr) -> io::Result<()> {
        let is_admitted = self.options.guard.allows(&socket, peer);
        let own = socket.local_addr()?.ip();
        let stream = match &self.options.tls {
            Some(acceptor) => timeout(DEADLINE, acceptor.accept(socket)).await??,
            None => Stream::Plain(socket),
        };
        let ends = Ends { peer, peer_subject: stream.peer_subject(), own, is_admitted };
        let patience = self.options.idle_timeout.unwrap_or(DEADLINE);
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(patience).max_buf_size(HEAD_SIZE_MAX);
        builder.keep_alive(self.options.idle_timeout.is_some());
        let answering = service_fn(move |request| {
            let (server, ends) = (Arc::clone(&self), ends.clone());
            async move {
                let response = match server.answer(ends, request).await {
                    Ok(response) => response,
                    Err(Refused(status, reason)) => server.handler.refuse(status, &reason),
                };
                Ok::<_, Infallible>(response.into_hyper())
            }
        });
        let stream = TokioIo::new(StallGuard::new(stream, patience));
        builder.serve_connection(stream, answering).await.map_err(io::Error::other)
    }

    async fn answer(
        &self,
        ends: Ends,
        request: hyper::Request<Incoming>,
    ) -> Result<HttpResponse, Refused> {
        let (head, body) = request.into_parts();
        let is_tls = self.options.tls.is_some();
        // A value that is not ASCII must not pass as a missing one.
        let text = |name| head.headers.get(name).map(|value| value.to_str().unwrap_or("?"));
        let addressed = Addressed { host: text(HOST), origin: text(ORIGIN), own: ends.own, is_tls };
        let checked = self.options.hosts.check(&addressed);
        checked.map_err(|reason| Refused(StatusCode::FORBIDDEN, reason))?;
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let request = HttpRequest::new(head.method, target)
            .ok_or_else(|| Refused(StatusCode::BAD_REQUEST, "the path is not UTF-8".to_owned()))?;
        let (body, _memory) = timeout(BODY_TIMEOUT, self.read(body)).await.map_err(|_| {
            Refused(StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time".to_owned())
        })??;
        let (Ends { peer, peer_subject, is_admitted, .. }, headers) = (ends, head.headers);
        let request =
            HttpRequest { headers, body, peer, peer_subject, is_tls, is_admitted, ..request };
        Ok(Arc::clone(&self.handler).handle(request).await)
    }

    /// Reads a body, and takes memory for it as it arrives: an announced length reserves nothing.
    async fn read(&self, mut body: Incoming) -> Result<(Bytes, SemaphorePermit<'_>), Refused> {
        let size_max = self.options.body_size_max;
        let too_large = || {
            let reason = format!("the body is larger than {size_max} bytes");
            Refused(StatusCode::PAYLOAD_TOO_LARGE, reason)
        };
        let reserve = |size: usize| {
            let permits = u32::try_from(size).unwrap_or(u32::MAX);
            self.memory.try_acquire_many(permits).map_err(|_| {
                let reason = "too many large requests at once; try again".to_owned();
                Refused(StatusCode::SERVICE_UNAVAILABLE, reason)
            })
        };
        if body.size_hint().lower() > size_max as u64 {
            return Err(too_large());
        }
        let (mut whole, mut memory) = (Vec::new(), reserve(0)?);
        while let Some(frame) = body.frame().await {
            let frame =
                frame.map_err(|error| Refused(StatusCode::BAD_REQUEST, error.to_string()))?;
            let Ok(piece) = frame.into_data() else { continue };
            if whole.len() + piece.len() > size_max {
                return Err(too_large());
            }
            let size = whole.len() + piece.len();
            if size > size_max / SMALL_BODY_DIVISOR {
                memory.merge(reserve(size - memory.num_permits())?);
            }
            whole.extend_from_slice(&piece);
        }
        Ok((whole.into(), memory))
    }
}
