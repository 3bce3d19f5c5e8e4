//! The client ports of a member. All protocols share them; the first bytes of a connection show
//! which one it speaks. Front ends only translate: `requests` decides what a request does.
#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

mod admin;
pub(crate) mod connections;
pub(crate) mod four_letter;
mod handshake_wait;
pub(crate) mod http;
pub(crate) mod kafka;
mod native;
#[cfg(test)]
mod tests;
mod unknown_request;
pub mod zookeeper;

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use ottla_common::coordination::protocol::PREAMBLE;
use ottla_common::log_throttle::LogThrottle;
use ottla_common::net::{ConnectionPermit, Listener};
use ottla_common::protected_mode::PeerGuard;
use ottla_common::shutdown::Shutdown;
use ottla_common::tls::{Acceptor, HandshakeError};
pub use ottla_common::tls::{Stream, StreamReader, StreamWriter};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use self::connections::ConnectionGuard;
pub use self::connections::Connections;
use self::four_letter::{FourLetterWords, ReportedConfig};
use crate::limits::{FIRST_BYTE_DEADLINE_MS, HELLO_DEADLINE_MS};
use crate::login_log::LoginAttempt;
use crate::requests::Service;
use crate::tree::Identity;
use crate::watches::ConnectionKind;

const LOGGED_EVERY: Duration = Duration::from_secs(10);

/// A connection whose protocol is known, and the bytes that were read to find out.
#[derive(Debug)]
pub struct Arrival<S = Stream> {
    pub stream: S,
    pub peer: SocketAddr,
    /// Everything read so far, from the connection's first byte on.
    pub read: BytesMut,
    /// The identity that the client's certificate proves, if it presented one.
    pub certificate: Option<Identity>,
    /// Whether the client gets nothing but the protocol's greeting before it logs in.
    pub must_log_in: bool,
    /// The connection's entry in the list of connections, which counts its traffic.
    pub connection: ConnectionGuard,
}

/// How a client port admits connections.
#[derive(Clone, Debug)]
pub struct Entrance {
    /// Present on the TLS port.
    pub acceptor: Option<Acceptor>,
    /// Whether the handshake accepts any client certificate or none. The acceptor's rules then
    /// apply once the protocol is known, and not to Kafka's clients, whom a broker judges.
    pub judges_later: bool,
    /// Protected mode: decides which peers may be served without a login.
    pub guard: PeerGuard,
    /// `None` if Kafka's clients are not served.
    pub(crate) gateway: Option<Arc<kafka::Gateway>>,
}

/// The protocol of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    /// There are too few bytes to tell.
    Unclear,
    Native,
    ZooKeeper,
    FourLetterWord,
    Kafka,
    /// No protocol that this member speaks.
    Unknown,
}

/// Serves a connection in its protocol.
type Serving = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The state that all client ports of a member share.
#[derive(Debug)]
pub struct FrontEnds {
    service: Arc<Service>,
    kafka: kafka::FrontEnd,
    words: FourLetterWords,
    connections: Connections,
    without_tls: LogThrottle,
}

impl FrontEnds {
    /// Passes requests to `service`. The four-letter words report `config`.
    pub fn new(service: Arc<Service>, config: ReportedConfig) -> Self {
        let listener_name = service.options().kafka_listener_name.clone();
        let kafka = kafka::FrontEnd::new(Arc::clone(&service), listener_name);
        let connections = Connections::default();
        let words = FourLetterWords::new(Arc::clone(&service), connections.clone(), config);
        Self { service, kafka, words, connections, without_tls: LogThrottle::new(LOGGED_EVERY) }
    }

    pub fn service(&self) -> &Arc<Service> {
        &self.service
    }

    pub fn words(&self) -> &FourLetterWords {
        &self.words
    }

    pub fn connections(&self) -> &Connections {
        &self.connections
    }

    /// Accepts connections until the member stops.
    pub async fn serve(
        self: Arc<Self>,
        mut listener: Listener,
        entrance: Entrance,
        shutdown: Shutdown,
    ) {
        // Lets the four-letter words report this port's connection counters.
        self.words.add_listener(listener.counts());
        loop {
            let Some((stream, peer, permit)) = shutdown.run_until_stopped(listener.accept()).await
            else {
                return;
            };
            let (front_ends, entrance) = (Arc::clone(&self), entrance.clone());
            // Boxed separately, like the future of each protocol: a connection should only need its
            // own memory, not that of the handshake or of the largest protocol.
            let beginning = Box::pin(front_ends.begin(stream, peer, entrance, shutdown.clone()));
            shutdown.spawn_isolated(async move {
                if let Some(serving) = beginning.await {
                    serving.await;
                }
                // Until here, the connection counts towards the listener's limits.
                drop::<ConnectionPermit>(permit);
            });
        }
    }

    /// Detects the protocol of a new connection. `None` if there is nothing to serve.
    async fn begin(
        self: Arc<Self>,
        stream: TcpStream,
        peer: SocketAddr,
        entrance: Entrance,
        shutdown: Shutdown,
    ) -> Option<Serving> {
        let Entrance { acceptor, judges_later, guard, gateway } = entrance;
        // If sessions need a login, a peer that protected mode would refuse may stay to log in.
        // Kafka's clients log in at a broker. Four-letter words have no login, so `must_log_in`
        // restricts them.
        let is_allowed = guard.allows(&stream, peer);
        if !is_allowed && !self.service.requires_login() {
            guard.log_refusal(peer);
            return None;
        }
        let now_ms = self.service.clock().wall_time_ms();
        let connection = self.connections.add(peer, acceptor.is_some(), now_ms);
        let login_log = &self.service.options().login_log;
        let attempt = LoginAttempt { host: peer.ip(), mechanism: "x509", user: None };
        let log_refusal = |error: &HandshakeError| match error {
            HandshakeError::Refused(reason) => login_log.failed(attempt, reason),
            HandshakeError::Plaintext => self.log_plaintext(peer),
            HandshakeError::Closed | HandshakeError::Io(_) => {}
        };
        let beginning = async {
            let handshake = Box::pin(handshake(acceptor.as_ref(), judges_later, stream));
            let (stream, judged) = handshake.await.inspect_err(log_refusal)?;
            let (subject, refusal) = (judged.as_ref().ok().cloned().flatten(), judged.err());
            if let Some(subject) = &subject {
                login_log.succeeded(LoginAttempt { user: Some(subject), ..attempt });
            }
            let certificate = subject.map(|id| Identity { scheme: "x509".to_owned(), id });
            let is_login = |proved| self.service.is_login(proved, ConnectionKind::Native);
            // A certificate that counts as a login is enough.
            let must_log_in = (!is_allowed || !self.service.options().logins.schemes.is_empty())
                && !certificate.as_ref().is_some_and(is_login);
            let (read, must_log_in) = (BytesMut::new(), must_log_in || refusal.is_some());
            let arrival = Arrival { stream, peer, read, certificate, must_log_in, connection };
            let (protocol, arrival) = recognise(arrival).await?;
            match refusal.filter(|_| protocol != Protocol::Kafka).inspect(log_refusal) {
                Some(refusal) => Err(std::io::Error::from(refusal)),
                None => Ok((protocol, arrival)),
            }
        };
        let deadline = Duration::from_millis(HELLO_DEADLINE_MS);
        let recognised =
            shutdown.run_until_stopped(tokio::time::timeout(deadline, beginning)).await?;
        match recognised {
            Ok(Ok((protocol, arrival))) => {
                if !is_allowed && protocol == Protocol::FourLetterWord {
                    guard.log_refusal(peer);
                }
                self.dispatch(protocol, arrival, gateway, shutdown)
            }
            Ok(Err(error)) => {
                tracing::debug!(%peer, %error, "connection broke");
                None
            }
            Err(_) => {
                tracing::debug!(%peer, "connection closed: it did not say what it speaks");
                None
            }
        }
    }

    fn log_plaintext(&self, peer: SocketAddr) {
        if let Some(refused) = self.without_tls.count() {
            tracing::warn!(%peer, refused, "connection closed: this port expects TLS");
        }
    }

    fn dispatch(
        self: Arc<Self>,
        protocol: Protocol,
        arrival: Arrival,
        gateway: Option<Arc<kafka::Gateway>>,
        shutdown: Shutdown,
    ) -> Option<Serving> {
        let (peer, service) = (arrival.peer, Arc::clone(&self.service));
        Some(match protocol {
            Protocol::Native => Box::pin(native::serve(arrival, service, shutdown)),
            Protocol::Kafka => {
                let Some(gateway) = gateway else {
                    tracing::debug!(%peer, "Kafka client closed: kafka.bootstrap.enable is false");
                    return None;
                };
                Box::pin(async move { self.kafka.serve(arrival, &gateway, shutdown).await })
            }
            Protocol::ZooKeeper => Box::pin(zookeeper::serve(arrival, service, shutdown)),
            Protocol::FourLetterWord => Box::pin(async move {
                shutdown.run_until_stopped(self.words.serve(arrival)).await;
            }),
            Protocol::Unclear | Protocol::Unknown => {
                tracing::info!(%peer, "connection closed: protocol not known");
                return None;
            }
        })
    }
}

/// The subject of a client's certificate, if it has one that counts; or why the port's rules refuse
/// the client.
type Judged = Result<Option<String>, HandshakeError>;

/// Performs the TLS handshake, if the port has one.
async fn handshake(
    acceptor: Option<&Acceptor>,
    judges_later: bool,
    socket: TcpStream,
) -> Result<(Stream, Judged), HandshakeError> {
    let Some(acceptor) = acceptor else { return Ok((Stream::Plain(socket), Ok(None))) };
    if !judges_later {
        let stream = acceptor.accept(socket).await?;
        let subject = stream.peer_x509_id();
        return Ok((stream, Ok(subject)));
    }
    let stream = acceptor.accept_anyone(socket).await?;
    let judged = acceptor.judge(&stream.peer_certificates());
    let judged = judged.map(|accepted| accepted.and_then(|_| stream.peer_x509_id()));
    Ok((stream, judged))
}

/// Reads until the protocol is clear.
async fn recognise(mut arrival: Arrival) -> std::io::Result<(Protocol, Arrival)> {
    let first_byte = Duration::from_millis(FIRST_BYTE_DEADLINE_MS);
    loop {
        match protocol_of(&arrival.read) {
            Protocol::Unclear => {}
            protocol => return Ok((protocol, arrival)),
        }
        let reading = arrival.stream.read_buf(&mut arrival.read);
        let size = tokio::time::timeout(first_byte, reading).await;
        if size.map_err(|_| std::io::ErrorKind::TimedOut)?? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
}

/// Detects the protocol. A ZooKeeper client's first packet begins with a length and the protocol
/// version 0; a Kafka client's with a length, an API and its version. Anything else (HTTP, TLS)
/// differs in its first byte.
fn protocol_of(read: &[u8]) -> Protocol {
    if read.starts_with(&PREAMBLE) {
        return Protocol::Native;
    }
    if PREAMBLE.starts_with(read) {
        return Protocol::Unclear;
    }
    match four_letter::is_word(read) {
        Some(true) => return Protocol::FourLetterWord,
        None => return Protocol::Unclear,
        Some(false) => {}
    }
    match (zookeeper::recognise(read), kafka::is_kafka(read)) {
        (Some(true), _) => Protocol::ZooKeeper,
        (_, Some(true)) => Protocol::Kafka,
        (Some(false), Some(false)) => Protocol::Unknown,
        (None, _) | (_, None) => Protocol::Unclear,
    }
}
