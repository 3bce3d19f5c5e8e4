//! Accepts connections and spawns a task for each. Neither a client nor a shortage of file
//! descriptors stops the accept loop, and a failure on one connection does not affect others.

use std::mem::{Discriminant, discriminant};
use std::net::{IpAddr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use ottla_common::handover::Admission;
use ottla_common::log_throttle::{KeyedLogThrottle, LogThrottle};
use ottla_common::net::{
    ConnectionLimits, ConnectionPermit, LimitKeys, Listener, ListeningSockets, SharedLimits,
};
use ottla_common::protected_mode::PeerGuard;
use ottla_common::security_protocol::SecurityProtocol;
use ottla_common::shutdown::Shutdown;
use ottla_metadata::limits;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::accept_rate::{AcceptRate, CreationRate};
use super::connection::{self, ConnectionRules, SharedState};
use super::descriptors::{DescriptorPermit, Descriptors};
use super::handovers::{Handovers, IntroducedClient, is_handover};
use super::memory::MemoryBudget;
use super::transport::{ListenerTls, Transport};
use super::unread_replies::UnreadReplies;
use super::{Close, ConnectionInfo, Dispatch};

/// How often rejected, delayed and failed connections are logged.
const LOGGED_EVERY: Duration = Duration::from_secs(10);

const PROTECTED: &str = "protected mode admits only this machine without authentication";

/// A client with a wrong password or wrong settings tries again many times a second, so warnings
/// are limited for each address and kind of failure.
type Failures = KeyedLogThrottle<(IpAddr, Discriminant<Close>)>;

/// Decides whether to accept a connection from an address. `Err` is how long to keep the connection
/// open before closing it, which slows down clients that reconnect immediately (KIP-612).
pub(crate) type Gate = Arc<dyn Fn(IpAddr) -> Result<(), Duration> + Send + Sync>;

#[derive(Clone)]
pub(crate) struct ListenerConfig {
    pub name: Arc<str>,
    pub protocol: SecurityProtocol,
    /// Present if the protocol has TLS.
    pub tls: Option<Arc<ListenerTls>>,
    /// The limit on connections, shared with other listeners.
    pub connections: SharedLimits,
    /// The limit on this listener's own connections.
    pub own_connections: SharedLimits,
    /// The file descriptors for connections, shared with other listeners.
    pub descriptors: Descriptors,
    pub rules: ConnectionRules,
    pub creation_rate: CreationRate,
    /// In protected mode, refuses clients from other machines.
    pub guard: PeerGuard,
    pub gate: Gate,
    /// `None` takes no clients from coordinators.
    pub handovers: Option<Arc<Handovers>>,
    /// The memory of all requests in flight, shared by all listeners.
    pub budget: MemoryBudget,
    /// The memory of all unread responses, shared by all listeners.
    pub unread: UnreadReplies,
}

impl ListenerConfig {
    /// A plaintext listener without limits.
    pub(crate) fn new(name: &str, budget: MemoryBudget, unread: UnreadReplies) -> Self {
        let unlimited = || SharedLimits::new(ConnectionLimits::NONE, LimitKeys::NONE);
        let rules = ConnectionRules::default();
        Self {
            name: name.into(),
            protocol: SecurityProtocol::Plaintext,
            tls: None,
            connections: unlimited(),
            own_connections: unlimited(),
            descriptors: Descriptors::new(usize::MAX),
            rules,
            creation_rate: CreationRate::default(),
            guard: PeerGuard::default(),
            gate: Arc::new(|_| Ok(())),
            handovers: None,
            budget,
            unread,
        }
    }
}

/// Accepts connections until shutdown. Their tasks belong to `shutdown`.
pub(crate) async fn serve<D: Dispatch>(
    config: ListenerConfig,
    sockets: ListeningSockets,
    dispatch: Arc<D>,
    shutdown: Shutdown,
) {
    let listener = Listener::sharing(sockets, config.connections.clone());
    let mut listener = listener.within(config.own_connections.clone());
    let mut rate: Option<AcceptRate> = None;
    let (delays, refusals) = (LogThrottle::new(LOGGED_EVERY), LogThrottle::new(LOGGED_EVERY));
    let failures = Arc::new(Failures::new(LOGGED_EVERY));
    let reception = Arc::new(Reception { config, dispatch, refusals, failures, shutdown });
    let Reception { config, dispatch, shutdown, .. } = &*reception;
    for id in 0_u64.. {
        let Some((socket, peer, permit)) = shutdown.run_until_stopped(listener.accept()).await
        else {
            return;
        };
        if !config.guard.admits(&socket, peer) {
            dispatch.turned_away(peer, PROTECTED);
            continue;
        }
        let Some(descriptor) = config.descriptors.admit(peer) else { continue };
        let permit = Permits { _connection: permit, _own: None, descriptor };
        rate = config.creation_rate.paced(rate, Instant::now());
        let delay = rate.as_mut().map_or(Duration::ZERO, |rate| rate.take(Instant::now()));
        if !delay.is_zero() {
            if let Some(delayed) = delays.count() {
                let (listener, key) = (&config.name, "max.connection.creation.rate");
                tracing::warn!(%peer, %listener, key, delayed, "delaying new connections");
            }
            tokio::time::sleep(delay).await;
        }
        let info = ConnectionInfo::new(id, peer, Arc::clone(&config.name), config.protocol);
        // A coordinator's clients use up their own quota of new connections, not that of its
        // address. Whose this connection is shows only with its first byte.
        let is_charged =
            !config.handovers.as_ref().is_some_and(|it| it.has_coordinator_at(peer.ip()));
        if is_charged && let Err(kept) = reception.charge(peer) {
            close_later(socket, permit, kept, shutdown);
            continue;
        }
        shutdown.spawn_isolated(Arc::clone(&reception).receive(socket, info, permit, is_charged));
    }
}

/// What a listener does with a connection between accepting and serving it.
struct Reception<D> {
    config: ListenerConfig,
    dispatch: Arc<D>,
    refusals: LogThrottle,
    failures: Arc<Failures>,
    shutdown: Shutdown,
}

impl<D: Dispatch> Reception<D> {
    /// Counts a new connection towards the quota of its address. The error is that of [`Gate`].
    fn charge(&self, peer: SocketAddr) -> Result<(), Duration> {
        (self.config.gate)(peer.ip()).inspect_err(|_| {
            if let Some(refused) = self.refusals.count() {
                let (listener, quota) = (&self.config.name, "connection_creation_rate");
                tracing::warn!(
                    %peer, %listener, quota, refused,
                    "rejected connection: its address exceeds its quota for new connections"
                );
            }
            self.dispatch.turned_away(peer, "its address exceeds its connection_creation_rate");
        })
    }

    /// Starts to serve the peer, or the client that it hands over.
    async fn receive(
        self: Arc<Self>,
        socket: TcpStream,
        info: ConnectionInfo,
        permit: Permits,
        is_charged: bool,
    ) {
        let Self { config, dispatch, failures, shutdown, .. } = &*self;
        let timeout = match permit.descriptor.is_spare {
            true => limits::SPARE_CONNECTION_TIMEOUT,
            false => config.rules.frame_timeout,
        };
        let mut handovers = config.handovers.as_deref();
        if handovers.is_some() {
            let peeking = is_handover(&socket, config.rules.idle_timeout);
            let is_one = shutdown.run_until_stopped(peeking).await;
            handovers = handovers.filter(|_| is_one == Some(true));
        }
        let accepted = if let Some(handovers) = handovers {
            let taking = Box::pin(self.take_over(handovers, socket, &info, permit));
            let taking = tokio::time::timeout(timeout, taking);
            let Some(taken) = shutdown.run_until_stopped(taking).await else { return };
            match taken.unwrap_or(Err(Close::TimedOut("handover did not end in time"))) {
                Ok(Some(accepted)) => accepted,
                Ok(None) => return,
                Err(close) => return log_end(&info, &close, failures),
            }
        } else if !is_charged && let Err(kept) = self.charge(info.peer) {
            return close_later(socket, permit, kept, shutdown);
        } else {
            Accepted { socket: Incoming::Direct(socket), info: Arc::new(info), permit }
        };
        start(config, accepted, Arc::clone(dispatch), failures, shutdown);
    }

    /// `None` if the coordinator's client is not admitted.
    async fn take_over(
        &self,
        handovers: &Handovers,
        socket: TcpStream,
        coordinator: &ConnectionInfo,
        permit: Permits,
    ) -> Result<Option<Accepted>, Close> {
        let config = &self.config;
        let client = handovers.accept(socket, coordinator, config.tls.as_deref()).await?;
        let info = ConnectionInfo::new(
            coordinator.id,
            client.address,
            Arc::clone(&config.name),
            config.protocol,
        );
        let admitted = self.admit(handovers, &client, &info, permit.into_descriptor());
        let admission = admitted.as_ref().err().copied().unwrap_or(Admission::Admitted);
        let (Ok(stream), Ok(permit)) = (client.handover.answer(admission).await, admitted) else {
            return Ok(None);
        };
        let socket = Incoming::HandedOver(Transport::of(stream)?);
        Ok(Some(Accepted { socket, info: Arc::new(info), permit }))
    }

    /// Applies the checks for a new connection to the client that a coordinator has introduced.
    fn admit(
        &self,
        handovers: &Handovers,
        client: &IntroducedClient,
        info: &ConnectionInfo,
        descriptor: DescriptorPermit,
    ) -> Result<Permits, Admission> {
        let (config, peer) = (&self.config, info.peer);
        let refuse = |close: Close| {
            log_end(info, &close, &self.failures);
            if let Close::Tls(reason) = &close {
                self.dispatch.refused(info, reason);
                return Admission::Refused;
            }
            self.dispatch.turned_away(peer, &close.to_string());
            Admission::Declined
        };
        if !handovers.is_reachable_from(peer) {
            let reason = "the listener is bound to loopback, so it serves only this machine";
            return Err(refuse(Close::Refused(reason.to_owned())));
        }
        if !config.guard.admits(client.handover.socket(), peer) {
            self.dispatch.turned_away(peer, PROTECTED);
            return Err(Admission::Declined);
        }
        if descriptor.is_spare {
            return Err(Admission::Declined);
        }
        let shared = config.connections.place_for(peer).ok_or(Admission::Declined)?;
        let own = config.own_connections.place_for(peer).ok_or(Admission::Declined)?;
        self.charge(peer).map_err(|_| Admission::Declined)?;
        client.authenticate(info, config.tls.as_deref()).map_err(refuse)?;
        Ok(Permits { _connection: shared, _own: Some(own), descriptor })
    }
}

/// Closes a rejected connection after a delay. It counts towards the connection limits until then.
fn close_later(socket: TcpStream, permit: Permits, delay: Duration, shutdown: &Shutdown) {
    let stopping = shutdown.clone();
    shutdown.spawn_isolated(async move {
        stopping.run_until_stopped(tokio::time::sleep(delay)).await;
        drop((socket, permit));
    });
}

/// Count a connection towards the limits until it closes.
struct Permits {
    _connection: ConnectionPermit,
    /// The place among the listener's own connections, unless the first permit includes it.
    _own: Option<ConnectionPermit>,
    descriptor: DescriptorPermit,
}

impl Permits {
    /// Frees the places that count for the peer's address.
    fn into_descriptor(self) -> DescriptorPermit {
        self.descriptor
    }
}

enum Incoming {
    /// Nothing has been read from it.
    Direct(TcpStream),
    /// From a coordinator, and ready for the client's first request.
    HandedOver(Transport),
}

/// A connection to be served.
struct Accepted {
    socket: Incoming,
    info: Arc<ConnectionInfo>,
    permit: Permits,
}

fn start<D: Dispatch>(
    config: &ListenerConfig,
    accepted: Accepted,
    dispatch: Arc<D>,
    failures: &Arc<Failures>,
    shutdown: &Shutdown,
) {
    let Accepted { socket, info, permit } = accepted;
    let shared = SharedState {
        requests: config.budget.clone(),
        unread: config.unread.clone(),
        shutdown: shutdown.clone(),
    };
    let (rules, unread) = (config.rules.clone(), config.unread.clone());
    let (tls, failures) = (config.tls.clone(), Arc::clone(failures));
    let is_spare = permit.descriptor.is_spare;
    let handshake_timeout =
        if is_spare { limits::SPARE_CONNECTION_TIMEOUT } else { rules.frame_timeout };
    if is_spare {
        shutdown.spawn_isolated(keep_only_broker(Arc::downgrade(&info), shutdown.clone()));
    }
    shutdown.spawn_isolated(async move {
        let connection = async {
            let transport = match (socket, tls) {
                (Incoming::HandedOver(transport), _) => Ok(transport),
                (Incoming::Direct(socket), None) => Ok(Transport::Plain(socket)),
                // Boxed, so that the connection does not keep the memory of its handshake.
                (Incoming::Direct(socket), Some(tls)) => {
                    Box::pin(async {
                        // A handshake gets time to end, so that `connection::run` decides how a
                        // stopping broker closes the connection.
                        let given_up = async {
                            shared.shutdown.stopped().await;
                            tokio::time::sleep(limits::CLOSING_TIMEOUT).await;
                        };
                        tokio::select! {
                            accepted = tls.accept(socket, &info, handshake_timeout) => accepted,
                            () = given_up => Err(Close::Stopping),
                        }
                    })
                    .await
                }
            };
            match transport {
                Ok(transport) => {
                    let (own, handlers) = (Arc::clone(&info), Arc::clone(&dispatch));
                    let close = connection::run(transport, own, handlers, rules, shared).await;
                    dispatch.closed(&info, &close);
                    close
                }
                Err(close) => {
                    if let Close::Tls(reason) = &close {
                        dispatch.refused(&info, reason);
                    }
                    close
                }
            }
        };
        // A panic in a handler is a bug, but it only costs the connection that triggered it.
        match AssertUnwindSafe(connection).catch_unwind().await {
            Ok(close @ Close::NotReading { .. }) => unread.log_closed(&info, &close),
            Ok(close) => log_end(&info, &close, &failures),
            Err(_) => {
                let (peer, listener) = (info.peer, &info.listener);
                tracing::error!(%peer, %listener, "request handler panicked; connection closed");
            }
        }
        drop(permit);
    });
}

/// Ends a connection with a spare descriptor, unless it authenticates as a broker in time.
async fn keep_only_broker(info: Weak<ConnectionInfo>, shutdown: Shutdown) {
    let grace = tokio::time::sleep(limits::SPARE_CONNECTION_TIMEOUT);
    if shutdown.run_until_stopped(grace).await.is_none() {
        return;
    }
    if let Some(info) = info.upgrade().filter(|info| info.peer_broker.get().is_none()) {
        let reason = "clients have taken their share of the open files: look for one that leaks \
                      connections, or raise the limit (ulimit -Hn)";
        info.login.end(reason.to_owned());
    }
}

fn log_end(info: &ConnectionInfo, close: &Close, failures: &Failures) {
    let (peer, listener) = (info.peer, &info.listener);
    let count = || failures.count((peer.ip(), discriminant(close)));
    match (!close.is_ordinary()).then(count).flatten() {
        Some(failures) => tracing::warn!(%peer, %listener, failures, "connection closed: {close}"),
        None => tracing::debug!(%peer, %listener, "connection closed: {close}"),
    }
}
