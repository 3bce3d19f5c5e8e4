//! The Kafka protocol's transport: accepts connections, reads requests, passes them to a
//! [`Dispatch`] in order, and sends the responses in order.
//!
//! - [`listener`] accepts connections within the configured limits and those of [`descriptors`];
//! - [`handovers`] takes over clients that have dialled a coordinator;
//! - [`transport`] is the socket, with or without TLS;
//! - [`connection`] runs one connection as one task, with [`frame_reader`] for requests and
//!   [`frame_writer`] for responses;
//! - [`login_gate`] restricts connections that have not logged in;
//! - [`memory`] bounds the memory of all requests in flight, [`unread_replies`] that of all
//!   responses that clients have not read;
//! - [`request_queue`] bounds how many handlers wait for something before they are done;
//! - [`reply`] defines how a request can be answered, and [`reply_queue`] keeps the order.
//!
//! Nothing here knows any API; `handlers` implements [`Dispatch`].
//!
//! # Order
//!
//! A connection's requests are passed to [`Dispatch::dispatch`] one at a time: the next one when
//! the last call has returned. So everything that a handler does before it returns happens in the
//! order of the requests. A handler may return a [`Reply::Later`] whose future only *waits*; then
//! the next request starts immediately. Responses leave in the order of the requests, in whatever
//! order they become ready. Such a future is first polled after the earlier responses are sent, so
//! state that it reads is at least as recent as they are.
//!
//! # Why no queue grows without bound
//!
//! A connection stops reading while its client is muted for exceeding a quota, and while it has as
//! many requests in flight or as many bytes of unsent responses as
//! [`limits`](ottla_metadata::limits) allow. Its reader holds at most one incomplete request, and
//! the bytes of all requests come out of one budget. Responses share a budget as well: the fuller
//! it is, the less a connection may request before its client has read, and the sooner a client
//! that does not read is disconnected.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub(crate) mod accept_rate;
pub(crate) mod connection;
pub(crate) mod descriptors;
pub(crate) mod frame_reader;
pub(crate) mod frame_writer;
pub(crate) mod handovers;
pub(crate) mod listener;
pub(crate) mod login_gate;
pub(crate) mod memory;
pub(crate) mod reply;
pub(crate) mod reply_queue;
pub(crate) mod request_queue;
pub(crate) mod transport;
pub(crate) mod unread_replies;

#[cfg(test)]
mod tests;

use std::any::Any;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::task::Poll;
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_common::acl::LoginGroups;
use ottla_common::principal::Principal;
use ottla_common::security_protocol::SecurityProtocol;
use ottla_common::types::BrokerId;
use ottla_diagnostics::clipped;
use ottla_diagnostics::flows::Visitor;
use ottla_diagnostics::report::ClientName;
use ottla_protocol::request::RequestHeader;
use ottla_protocol::wire::Reader;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::history::ConnectionTrace;
pub(crate) use reply::{Close, Reply};

/// The client software, as named in ApiVersions (KIP-511).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSoftware {
    /// For example `apache-kafka-java`.
    pub name: String,
    /// For example `4.4.0`.
    pub version: String,
}

/// What the broker knows about a connection's client.
#[derive(Debug)]
pub struct ConnectionInfo {
    /// Unique among the connections of its listener.
    pub id: u64,
    pub opened_at: Instant,
    pub peer: SocketAddr,
    pub listener: Arc<str>,
    pub protocol: SecurityProtocol,
    /// Set by the client's certificate or by its first login. Re-authentication cannot change it.
    identity: OnceLock<Identity>,
    /// Those of the last login. Re-authentication replaces them.
    pub(crate) groups: ArcSwap<LoginGroups>,
    /// Set by the first ApiVersions request that contains it.
    pub client_software: OnceLock<ClientSoftware>,
    /// The broker at the other end, once it has authenticated as one.
    pub peer_broker: OnceLock<BrokerId>,
    /// The progress of that authentication.
    pub handshake: Mutex<PeerHandshake>,
    pub login: login_gate::LoginGate,
    /// Until when no more requests are read, because the client exceeded a quota (KIP-219).
    pub muted_until: Mutex<Option<Instant>>,
    /// State that handlers keep for this connection. Dropped with it.
    pub attachment: Mutex<Option<Arc<dyn Any + Send + Sync>>>,
    is_closing: AtomicBool,
    /// Another broker replicates over this connection.
    pub(crate) is_follower: AtomicBool,
    pub(crate) trace: ConnectionTrace,
}

/// The longest that a connection can be muted; avoids an overflow of `Instant`.
const MUTED_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// Who a client has proved to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub principal: Principal,
    /// Whether the client logged in with a delegation token. The principal is the token's owner.
    pub is_token: bool,
}

static ANONYMOUS: LazyLock<Identity> =
    LazyLock::new(|| Identity { principal: Principal::anonymous(), is_token: false });

impl ConnectionInfo {
    pub fn new(id: u64, peer: SocketAddr, listener: Arc<str>, protocol: SecurityProtocol) -> Self {
        Self {
            id,
            opened_at: Instant::now(),
            peer,
            listener,
            protocol,
            is_closing: AtomicBool::new(false),
            is_follower: AtomicBool::new(false),
            identity: OnceLock::new(),
            groups: ArcSwap::default(),
            client_software: OnceLock::new(),
            peer_broker: OnceLock::new(),
            handshake: Mutex::default(),
            login: login_gate::LoginGate::default(),
            muted_until: Mutex::default(),
            attachment: Mutex::default(),
            trace: ConnectionTrace::default(),
        }
    }

    /// `User:ANONYMOUS` until the client has proved to be somebody else.
    pub fn identity(&self) -> &Identity {
        self.identity.get().unwrap_or(&ANONYMOUS)
    }

    pub(crate) fn client_name(&self, client_id: Option<&str>) -> ClientName {
        ClientName {
            id: clipped(client_id.unwrap_or_default()).to_owned(),
            principal: self.identity().principal.to_string(),
            host: self.peer.ip().to_canonical().to_string(),
        }
    }

    /// The client in the history. The first call fixes its name, so it must follow the login.
    pub(crate) fn visitor(&self, client_id: Option<&str>) -> &Arc<Visitor> {
        self.trace.visitor(|| self.client_name(client_id))
    }

    /// Returns false, and changes nothing, if the connection already has another identity.
    pub(crate) fn set_identity(&self, identity: Identity) -> bool {
        *self.identity.get_or_init(|| identity.clone()) == identity
    }

    /// No more requests are read, so those that wait for nothing in particular should end.
    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Relaxed)
    }

    /// Completes once [`Self::is_closing`]. Only for the future of a [`Reply`]: it registers no
    /// waker, because the connection polls that future when it begins to close.
    pub(crate) fn closing(&self) -> impl Future<Output = ()> {
        poll_fn(|_| if self.is_closing() { Poll::Ready(()) } else { Poll::Pending })
    }

    /// Stops reading requests for at least this long. Requests in flight continue.
    pub(crate) fn mute(&self, length: Duration) {
        let until = Instant::now() + length.min(MUTED_MAX);
        let mut muted_until = self.muted_until.lock();
        *muted_until = Some(muted_until.map_or(until, |known| known.max(until)));
    }

    /// When the latest muting ends or ended.
    pub(crate) fn muted_until(&self) -> Option<Instant> {
        *self.muted_until.lock()
    }
}

/// The progress of an inter-broker handshake on the accepting side.
#[derive(Debug, Default)]
pub enum PeerHandshake {
    #[default]
    None,
    /// The peer has chosen the inter-broker mechanism.
    Announced,
    /// The peer has received a challenge.
    Challenged {
        /// The broker that the peer claims to be.
        peer: BrokerId,
        /// The messages so far, which the peer's proof covers.
        transcript: Vec<u8>,
    },
}

/// Serves the requests of a listener's connections.
pub(crate) trait Dispatch: Send + Sync + 'static {
    /// The state of a connection's login. The connection's task owns it.
    type Session: Send + Sync;

    /// Called once for each connection, before anything is read from it.
    fn open(&self, connection: &Arc<ConnectionInfo>) -> Self::Session;

    /// Called instead of `open` if the TLS handshake has failed.
    fn refused(&self, _connection: &ConnectionInfo, _reason: &str) {}

    /// Called if a new connection is closed at once because of its address.
    fn turned_away(&self, _peer: SocketAddr, _reason: &str) {}

    /// Called when a connection has ended.
    fn closed(&self, _connection: &ConnectionInfo, _close: &Close) {}

    /// Serves one request, whose `body` starts after the header. When the returned future
    /// completes, the order of the request's effects is fixed, and the connection's next request is
    /// dispatched.
    fn dispatch(
        &self,
        connection: &Arc<ConnectionInfo>,
        session: &Self::Session,
        header: RequestHeader,
        body: Reader,
    ) -> impl Future<Output = Result<Reply, Close>> + Send;
}
