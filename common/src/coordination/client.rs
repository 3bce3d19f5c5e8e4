//! A client of the coordinator, the ZooKeeper-like ensemble whose servers are called members. It
//! maintains one session across connections.
//!
//! A [`Client`] is a handle, and its clones share the session. One task owns the connection (see
//! `driver.rs`): it connects to the first member that responds, pipelines requests, sends a
//! heartbeat every third of the session timeout, and resumes the session on another member when a
//! connection breaks.
//!
//! What callers must know:
//! - Requests of one client are executed in the order of the calls, and a read sees all earlier
//!   writes.
//! - A write without a response is *unknown*, not failed ([`CoordinationClientError::Unknown`]): it
//!   may have been executed, so read back before you continue. Its outcome is final by the time
//!   that any later request is answered.
//! - When a session expires, its ephemeral nodes are deleted. Reads in flight fail with
//!   [`CoordinationError::SessionExpired`], and writes in flight are unknown.
//!   [`Client::session_lost`] completes, and the client opens a new session. The owners of
//!   ephemeral nodes must create them again.
//! - A tree that was restored from an older copy lacks changes that the client has seen. The
//!   session then expires, and [`Client::rewinds`] counts it. Zxids continue from the point of the
//!   copy.
//! - [`Client::lease`] is the time for which the session is guaranteed to be alive, by this
//!   machine's monotonic clock, counted from *sending* the last answered heartbeat. Check it before
//!   any action that requires that no other client can have taken over.

mod addresses;
mod connection;
mod driver;
mod heartbeat;
mod helpers;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout_at;
use tokio_util::sync::CancellationToken;

use self::addresses::Addresses;
pub use self::addresses::member_addresses;
use super::login::CoordinatorLogin;
use super::protocol::{Acl, CoordinationError, Op, Request, Response, ServerFrame};
use crate::clock::monotonic_ms;
use crate::types::{SessionId, Zxid};
use crate::{net, tasks};

/// The ACL of a new node at a path.
pub type NodeAcl = fn(&str) -> Vec<Acl>;

#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// `host:port` of the members.
    pub addresses: Vec<String>,
    /// The session expires after this time without a heartbeat. The member clamps it to its limits.
    pub session_timeout_ms: u32,
    /// Appears in the members' logs.
    pub client_name: String,
    pub login: CoordinatorLogin,
    /// Replaces the open ACL of every node that this client creates.
    pub node_acl: Option<NodeAcl>,
    /// Further credentials for each connection: scheme and credential.
    pub auth: Vec<(String, Vec<u8>)>,
    /// The timeout for a request, including attempts to connect. A slow member gets four times it.
    pub request_timeout: Duration,
}

impl ClientConfig {
    /// Uses the default timeouts.
    pub fn new(addresses: Vec<String>, client_name: &str) -> Self {
        Self {
            addresses,
            session_timeout_ms: 6_000,
            client_name: client_name.to_owned(),
            login: CoordinatorLogin::default(),
            node_acl: None,
            auth: Vec::new(),
            request_timeout: Duration::from_secs(15),
        }
    }
}

/// An error of a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CoordinationClientError {
    /// Nothing was changed.
    #[error(transparent)]
    Refused(#[from] CoordinationError),
    /// The request was sent, but no response arrived: it may have been executed.
    #[error("no response from the coordinator; the change may or may not have been made")]
    Unknown,
    /// Nothing was changed: the request was never sent, or it was a read that timed out.
    #[error("cannot reach any coordinator at {addresses}")]
    Unreachable { addresses: String },
    #[error("the coordinator's response does not match the request")]
    WrongAnswer,
    #[error("the coordination client is closed")]
    Closed,
}

impl CoordinationClientError {
    /// The member's error, if it refused the request.
    pub fn refusal(&self) -> Option<&CoordinationError> {
        match self {
            Self::Refused(error) => Some(error),
            _ => None,
        }
    }

    /// Likewise, but for a failed multi the error of the operation that failed.
    pub fn refusal_in_multi(&self) -> Option<&CoordinationError> {
        match self.refusal()? {
            CoordinationError::MultiFailed { error, .. } => Some(error),
            error => Some(error),
        }
    }

    /// The first `guards` operations of a multi are its preconditions. Whether they held and a
    /// later operation found a changed or missing node: the caller can then read again and retry.
    pub fn is_lost_race_behind(&self, guards: usize) -> bool {
        let Some(CoordinationError::MultiFailed { index, error }) = self.refusal() else {
            return false;
        };
        let changed = matches!(
            **error,
            CoordinationError::BadVersion { .. } | CoordinationError::NoNode { .. }
        );
        *index >= guards && changed
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionState {
    /// No member serves the session at the moment.
    Connecting,
    /// A member serves the session.
    Connected {
        session_id: SessionId,
        session_timeout_ms: u32,
    },
    Closed,
}

/// The time for which a session is guaranteed to be alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    valid_until_ms: u64,
}

impl Lease {
    /// Whether the session is guaranteed to be alive at this time of the monotonic clock.
    pub(crate) fn is_valid_at(&self, monotonic_ms: u64) -> bool {
        monotonic_ms < self.valid_until_ms
    }

    /// Whether the session is guaranteed to be alive now.
    pub fn is_valid(&self) -> bool {
        self.is_valid_at(monotonic_ms())
    }
}

/// A handle of a session. Clones share it.
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    commands: mpsc::Sender<Command>,
    state: watch::Receiver<SessionState>,
    /// The number of expired sessions.
    expired: watch::Receiver<u64>,
    lease_until_ms: Arc<AtomicU64>,
    renewed_at_ms: Arc<AtomicU64>,
    /// See [`Client::rewinds`].
    rewinds: Arc<AtomicU64>,
    request_timeout: Duration,
    addresses: String,
    known_addresses: Arc<Mutex<Addresses>>,
    login: CoordinatorLogin,
    node_acl: Option<NodeAcl>,
    connect_errors: watch::Receiver<Option<Arc<str>>>,
    closing: CancellationToken,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.closing.cancel();
    }
}

/// Commands to the driver.
#[derive(Debug)]
enum Command {
    /// `sent` is set before the driver checks whether the caller still waits.
    Request {
        request: Request,
        reply: ReplySender,
        sent: Arc<AtomicBool>,
    },
    Subscribe {
        prefix: String,
        from_zxid: Option<Zxid>,
        open: oneshot::Sender<FrameReceiver>,
    },
}

type ReplySender = oneshot::Sender<Result<(Zxid, Response), CoordinationClientError>>;

/// The frames of one subscription on one connection, which end with it.
type FrameReceiver = mpsc::Receiver<ServerFrame>;

/// The maximum number of requests that wait for the driver.
const COMMANDS_QUEUED_MAX: usize = 1024;

/// How often a request's timeout starts again while its session is confirmed.
const TIMEOUT_EXTENSIONS_MAX: u32 = 3;

impl Client {
    /// Starts a client, which connects in the background. The first request waits for that.
    pub fn start(config: ClientConfig) -> Self {
        let (commands, receiver) = mpsc::channel(COMMANDS_QUEUED_MAX);
        let (state_sender, state) = watch::channel(SessionState::Connecting);
        let (expired_sender, expired) = watch::channel(0);
        let (connect_errors_sender, connect_errors) = watch::channel(None);
        let lease_until_ms = Arc::new(AtomicU64::new(0));
        let renewed_at_ms = Arc::new(AtomicU64::new(0));
        let rewinds = Arc::new(AtomicU64::new(0));
        let known_addresses = Arc::new(Mutex::new(Addresses::new(config.addresses.clone())));
        let shared = Shared {
            commands,
            state,
            expired,
            lease_until_ms: lease_until_ms.clone(),
            renewed_at_ms: renewed_at_ms.clone(),
            rewinds: rewinds.clone(),
            request_timeout: config.request_timeout,
            addresses: config.addresses.join(", "),
            known_addresses: known_addresses.clone(),
            login: config.login.clone(),
            node_acl: config.node_acl,
            connect_errors,
            closing: CancellationToken::new(),
        };
        let status = driver::SharedStatus {
            state: state_sender,
            expired: expired_sender,
            connect_errors: connect_errors_sender,
            lease_until_ms,
            renewed_at_ms,
            rewinds,
            addresses: known_addresses,
        };
        let closing = shared.closing.clone();
        tasks::spawn(driver::Driver::new(config, status).run(receiver, closing));
        Self { shared: Arc::new(shared) }
    }

    /// Starts a client and waits until it has a session.
    pub async fn connect(config: ClientConfig) -> Result<Self, CoordinationClientError> {
        let client = Self::start(config);
        client.connected().await?;
        Ok(client)
    }

    /// Waits until a member serves the session, at most for the request timeout.
    pub async fn connected(&self) -> Result<(), CoordinationClientError> {
        self.connected_within(self.shared.request_timeout).await
    }

    /// Likewise, at most for `timeout`. The lookups of the members' names do not count.
    pub async fn connected_within(&self, timeout: Duration) -> Result<(), CoordinationClientError> {
        let mut state = self.session();
        let connected = state.wait_for(|state| matches!(state, SessionState::Connected { .. }));
        let timed_out = async {
            let addresses = self.shared.known_addresses.lock().in_order(0);
            net::await_lookups(&addresses).await;
            tokio::time::sleep(timeout).await;
        };
        let is_connected = tokio::select! {
            biased;
            connected = connected => connected.is_ok(),
            () = timed_out => false,
        };
        if is_connected { Ok(()) } else { Err(self.unreachable()) }
    }

    /// Completes when no member has served the session for this long, counted from the call at the
    /// earliest, or when the client is closed.
    pub async fn until_disconnected_for(&self, duration: Duration) {
        let is_connected = |state: &SessionState| matches!(state, SessionState::Connected { .. });
        let mut state = self.session();
        while state.wait_for(|state| !is_connected(state)).await.is_ok() {
            let reconnected = tokio::time::timeout(duration, state.wait_for(is_connected));
            if !matches!(reconnected.await, Ok(Ok(_))) {
                return;
            }
        }
    }

    pub fn addresses(&self) -> &str {
        &self.shared.addresses
    }

    /// Tells the client the addresses of the ensemble's members. It tries them besides the
    /// configured ones when it next connects.
    pub fn set_members(&self, members: Vec<String>) {
        self.shared.known_addresses.lock().set_members(members);
    }

    /// The configured addresses and those of the members, the likely ones first.
    pub fn known_addresses(&self) -> Vec<String> {
        self.shared.known_addresses.lock().in_order(0)
    }

    pub fn login(&self) -> &CoordinatorLogin {
        &self.shared.login
    }

    /// Whether the nodes that this client creates get ACLs.
    pub fn sets_acls(&self) -> bool {
        self.shared.node_acl.is_some()
    }

    /// Why no member serves the session: the last error of each as readable text. `None` while
    /// connected, and before the first attempts have failed.
    pub fn connect_errors(&self) -> Option<Arc<str>> {
        self.shared.connect_errors.borrow().clone()
    }

    /// The current state of the session, and all later ones.
    pub fn session(&self) -> watch::Receiver<SessionState> {
        self.shared.state.clone()
    }

    /// `None` while no member serves the session.
    pub fn session_id(&self) -> Option<SessionId> {
        match *self.shared.state.borrow() {
            SessionState::Connected { session_id, .. } => Some(session_id),
            _ => None,
        }
    }

    /// The number of sessions of this client that have expired.
    pub fn expired_sessions(&self) -> u64 {
        *self.shared.expired.borrow()
    }

    /// How often the ensemble had lost changes that this client had seen, for instance because its
    /// members were restored from older copies. Each time the session expires as well, which is
    /// counted after the rewind.
    pub fn rewinds(&self) -> u64 {
        self.shared.rewinds.load(Ordering::Acquire)
    }

    /// Completes when [`Client::expired_sessions`] exceeds `before`.
    pub async fn session_lost(&self, before: u64) {
        let mut expired = self.shared.expired.clone();
        if expired.wait_for(|count| *count > before).await.is_err() {
            // The driver has stopped: this client never gets another session.
            std::future::pending::<()>().await;
        }
    }

    pub fn lease(&self) -> Lease {
        Lease { valid_until_ms: self.shared.lease_until_ms.load(Ordering::Acquire) }
    }

    /// The time since the session was last renewed, that is, since the last answered heartbeat was
    /// sent.
    pub fn since_renewal(&self) -> Duration {
        let renewed_at_ms = self.shared.renewed_at_ms.load(Ordering::Acquire);
        Duration::from_millis(monotonic_ms().saturating_sub(renewed_at_ms))
    }

    /// The time since the last renewal, if the session may have expired since then.
    pub fn silence(&self) -> Option<Duration> {
        (!self.lease().is_valid()).then(|| self.since_renewal())
    }

    /// Sends a request and waits for the response.
    pub async fn request(&self, request: Request) -> Result<Response, CoordinationClientError> {
        self.request_with_zxid(request).await.map(|(_, response)| response)
    }

    /// Likewise, with the zxid of the write or of the state that a read saw.
    pub async fn request_with_zxid(
        &self,
        mut request: Request,
    ) -> Result<(Zxid, Response), CoordinationClientError> {
        if let Some(node_acl) = self.shared.node_acl {
            set_acls(&mut request, node_acl);
        }
        let changes_something = changes_something(&request);
        let (reply, mut answer) = oneshot::channel();
        let sent = Arc::new(AtomicBool::new(false));
        let command = Command::Request { request, reply, sent: sent.clone() };
        let deadline = tokio::time::Instant::now() + self.shared.request_timeout;
        match timeout_at(deadline, self.shared.commands.send(command)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(CoordinationClientError::Closed),
            Err(_) => return Err(self.unreachable()),
        }
        let (mut answered, mut extensions) = (timeout_at(deadline, &mut answer).await, 0);
        // A member that confirms the session meanwhile only waits for disks.
        while answered.is_err() && extensions < TIMEOUT_EXTENSIONS_MAX {
            let timeout = self.shared.request_timeout;
            let is_confirmed = self.lease().is_valid() && self.since_renewal() < timeout;
            if !is_confirmed || !sent.load(Ordering::SeqCst) {
                break;
            }
            extensions += 1;
            answered = tokio::time::timeout(timeout, &mut answer).await;
        }
        match answered {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(CoordinationClientError::Closed),
            Err(_) => {
                // Close before reading `sent`: either the driver sees the closed channel and drops
                // the request, or we see `sent`. So a write reported as unreachable is never sent.
                answer.close();
                let may_be_done = changes_something && sent.load(Ordering::SeqCst);
                if may_be_done {
                    Err(CoordinationClientError::Unknown)
                } else {
                    Err(self.unreachable())
                }
            }
        }
    }

    /// Opens a subscription on the current connection. Its frames end with the connection.
    pub(super) async fn open_frames(
        &self,
        prefix: String,
        from_zxid: Option<Zxid>,
    ) -> Option<FrameReceiver> {
        let (open, opened) = oneshot::channel();
        self.shared.commands.send(Command::Subscribe { prefix, from_zxid, open }).await.ok()?;
        opened.await.ok()
    }

    pub fn is_closed(&self) -> bool {
        self.shared.commands.is_closed()
    }

    /// Closes the client and all its clones, and ends the session, so that its ephemeral nodes are
    /// deleted immediately.
    pub async fn close(&self) {
        self.shared.closing.cancel();
        let mut state = self.session();
        let closed = state.wait_for(|state| *state == SessionState::Closed);
        if tokio::time::timeout(self.shared.request_timeout, closed).await.is_err() {
            tracing::warn!("timed out while closing the session with the coordinator");
        }
    }

    fn unreachable(&self) -> CoordinationClientError {
        CoordinationClientError::Unreachable { addresses: self.shared.addresses.clone() }
    }
}

fn set_acls(request: &mut Request, node_acl: NodeAcl) {
    let ops = match request {
        Request::Write(op) => std::slice::from_mut(op),
        Request::Multi(ops) => ops.as_mut_slice(),
        _ => return,
    };
    let open = Acl::open();
    for op in ops {
        if let Op::Create { path, acl, .. } | Op::CreateWithoutData { path, acl, .. } = op
            && *acl == open
        {
            *acl = node_acl(path);
        }
    }
}

/// Whether a request can change the tree or the session.
fn changes_something(request: &Request) -> bool {
    matches!(request, Request::Write(_) | Request::Multi(_) | Request::CloseSession)
}
