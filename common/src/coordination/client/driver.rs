//! The task behind a `Client` of the coordinator. It owns the connection to a member (one server of
//! the ensemble), the session and the requests in flight.
//!
//! It also maintains the *lease*: the time until which the session cannot have expired, and so the
//! client's ephemeral nodes certainly exist.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use super::addresses::{Addresses, member_addresses};
use super::connection::{ConnectError, MemberConnection, connect, first_resolved};
use super::heartbeat::{HeartbeatAction, HeartbeatTimer, TICKS_PER_INTERVAL};
use super::{
    ClientConfig, Command, CoordinationClientError, FrameReceiver, ReplySender, SessionState,
    changes_something,
};
use crate::backoff::Backoff;
use crate::clock::monotonic_ms;
use crate::coordination::protocol::{
    ClientHello, CoordinationError, PROTOCOL_VERSION, Request, RequestFrame, Response, ServerFrame,
    SessionGrant, SessionRequest,
};
use crate::types::{SessionId, Zxid};

/// The shortest and the longest pause after all members have failed to connect.
const PAUSE_MIN_MS: u64 = 20;
const PAUSE_MAX_MS: u64 = 1000;

/// The limits of the timeout for connecting to a member and its handshake. Within them it is a
/// third of the session timeout, so that after a silent member there is time to try another.
const HELLO_TIMEOUT_MIN: Duration = Duration::from_millis(200);
const HELLO_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// The number of frames that a subscription can buffer. A subscriber that falls behind further must
/// open the subscription again.
const SUBSCRIPTION_FRAMES_MAX: usize = 1024;

/// The maximum number of requests in flight. With more, callers wait until a member has replied.
const IN_FLIGHT_MAX: usize = 1024;

/// How long a client that is closed waits for the confirmation.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The state that the driver shares with the client's handles.
#[derive(Debug)]
pub(crate) struct SharedStatus {
    pub state: watch::Sender<SessionState>,
    /// The number of sessions that have expired.
    pub expired: watch::Sender<u64>,
    /// Why no member can be reached, or `None` while one can.
    pub connect_errors: watch::Sender<Option<Arc<str>>>,
    /// The time, of [`monotonic_ms`], until which the session is certainly alive.
    pub lease_until_ms: Arc<AtomicU64>,
    /// When the last confirmed heartbeat was sent.
    pub renewed_at_ms: Arc<AtomicU64>,
    /// How often the tree has lost changes that this client had seen.
    pub rewinds: Arc<AtomicU64>,
    pub(super) addresses: Arc<Mutex<Addresses>>,
}

#[derive(Debug)]
struct Session {
    id: SessionId,
    password: Vec<u8>,
}

/// A request in flight, and who waits for its reply.
#[derive(Debug)]
enum PendingRequest {
    Call {
        request: Request,
        reply: ReplySender,
    },
    Ping {
        sent_at_ms: u64,
    },
    Subscribe {
        open: oneshot::Sender<FrameReceiver>,
    },
    /// The driver's own request, such as an authentication.
    NoCaller,
}

impl PendingRequest {
    fn is_ping(&self) -> bool {
        matches!(self, Self::Ping { .. } | Self::Call { request: Request::Ping, .. })
    }
}

#[derive(Debug)]
pub(crate) struct Driver {
    config: ClientConfig,
    status: SharedStatus,
    session: Option<Session>,
    session_timeout_ms: u32,
    /// How long the member keeps the session after it has noticed a disconnect.
    disconnect_grace_ms: u32,
    /// Sent in each hello, so that no member serves this client an older state.
    last_zxid_seen: Zxid,
    /// After the tree has lost changes: the last zxid that this client had seen. It is kept until
    /// the next connection shows how far the tree went back.
    lost_history: Option<Zxid>,
    next_xid: u64,
    /// With their xids, oldest first: a member replies in this order, but to pings apart.
    in_flight: VecDeque<(u64, PendingRequest)>,
    /// By the xid of the request that opened the subscription.
    subscriptions: HashMap<u64, mpsc::Sender<ServerFrame>>,
    /// Subscriptions that were closed here but not yet at the member.
    dropped_subscriptions: Vec<u64>,
    /// Reads that were in flight when the connection broke, to be repeated on the next one.
    repeated_reads: VecDeque<(Request, ReplySender)>,
    next_address: usize,
}

impl Driver {
    pub(crate) fn new(config: ClientConfig, status: SharedStatus) -> Self {
        // Spreads the clients over the members.
        let next_address = fastrand::usize(..config.addresses.len().max(1));
        Self {
            session_timeout_ms: config.session_timeout_ms,
            disconnect_grace_ms: 0,
            config,
            status,
            session: None,
            last_zxid_seen: Zxid(0),
            lost_history: None,
            next_xid: 0,
            in_flight: VecDeque::new(),
            subscriptions: HashMap::new(),
            dropped_subscriptions: Vec::new(),
            repeated_reads: VecDeque::new(),
            next_address,
        }
    }

    /// Runs until the client is closed or all its handles are dropped.
    pub(crate) async fn run(
        mut self,
        mut commands: mpsc::Receiver<Command>,
        closing: CancellationToken,
    ) {
        loop {
            let mut connection = tokio::select! {
                connection = self.connect_to_any(&mut commands) => connection,
                () = closing.cancelled() => break,
            };
            let reason = tokio::select! {
                reason = self.serve(&mut connection, &mut commands) => reason,
                () = closing.cancelled() => {
                    self.close_session(&mut connection).await;
                    break;
                }
            };
            info!(reason, "lost the connection to the coordinator");
            self.connection_lost();
        }
        self.status.lease_until_ms.store(0, Ordering::Release);
        self.status.state.send_replace(SessionState::Closed);
    }

    /// Tries one member after the other until a connection has a session.
    async fn connect_to_any(&mut self, commands: &mut mpsc::Receiver<Command>) -> MemberConnection {
        let mut backoff = Backoff::new(PAUSE_MIN_MS, PAUSE_MAX_MS);
        loop {
            let mut failures = Vec::new();
            let mut addresses = self.status.addresses.lock().in_order(self.next_address);
            for _ in 0..addresses.len() {
                let Some((address, resolved)) = first_resolved(&addresses).await else { break };
                let sent_at_ms = monotonic_ms();
                let timeout = self.heartbeat_interval().clamp(HELLO_TIMEOUT_MIN, HELLO_TIMEOUT_MAX);
                let connected = match resolved {
                    Ok(to) => connect(&to, &self.config.login, &self.hello(), timeout).await,
                    Err(error) => Err(ConnectError::Codec(error.into())),
                };
                match connected {
                    Ok(connection) => {
                        debug!(address, session_id = %connection.grant.session_id, "connected");
                        self.status.addresses.lock().connected(&address);
                        self.session_granted(&connection.grant, sent_at_ms);
                        return connection;
                    }
                    // The next attempt asks the same member for a new session.
                    Err(ConnectError::Refused {
                        error: CoordinationError::SessionExpired, ..
                    }) => {
                        self.session_expired();
                    }
                    Err(ConnectError::Refused {
                        error: CoordinationError::MemberBehind, ..
                    }) => {
                        self.history_lost(commands);
                    }
                    Err(error) => {
                        if let ConnectError::Refused { members: Some(config), .. } = &error {
                            self.status.addresses.lock().set_hinted(member_addresses(config));
                        }
                        debug!(address, %error, "cannot connect to a coordinator member");
                        failures.push(format!("{address}: {error}"));
                        addresses.retain(|other| *other != address);
                        self.next_address = self.next_address.wrapping_add(1);
                    }
                }
            }
            if !failures.is_empty() {
                self.status.connect_errors.send_replace(Some(failures.join("; ").into()));
            }
            tokio::time::sleep(backoff.next_without_jitter().mul_f64(0.5 + fastrand::f64())).await;
        }
    }

    fn hello(&self) -> ClientHello {
        let session = match &self.session {
            Some(session) => SessionRequest::Resume {
                session_id: session.id,
                password: session.password.clone(),
            },
            None => SessionRequest::New { session_timeout_ms: self.config.session_timeout_ms },
        };
        ClientHello {
            version_min: 1,
            version_max: PROTOCOL_VERSION,
            client_name: self.config.client_name.clone(),
            session,
            last_zxid_seen: self.last_zxid_seen,
            digest: self.config.login.digest.clone(),
            accepts_progress: true,
        }
    }

    fn session_granted(&mut self, grant: &SessionGrant, sent_at_ms: u64) {
        self.session = Some(Session { id: grant.session_id, password: grant.password.clone() });
        self.session_timeout_ms = grant.session_timeout_ms;
        self.disconnect_grace_ms = grant.disconnect_grace_ms;
        self.last_zxid_seen = self.last_zxid_seen.max(grant.zxid);
        if let Some(seen) = self.lost_history.take() {
            let now = grant.zxid;
            error!(
                "the coordinator has lost changes: this client has seen zxid {seen}, but its \
                 members are at {now}. Were they restored from an older copy?"
            );
        }
        self.extend_lease(sent_at_ms);
        self.status.connect_errors.send_replace(None);
        self.status.state.send_replace(SessionState::Connected {
            session_id: grant.session_id,
            session_timeout_ms: grant.session_timeout_ms,
        });
    }

    /// The member received the heartbeat after it was sent, so the session lives at least for its
    /// timeout from then on. A tenth is subtracted for clock drift.
    fn extend_lease(&self, sent_at_ms: u64) {
        let timeout_ms = u64::from(self.session_timeout_ms);
        let until_ms = sent_at_ms + timeout_ms - timeout_ms / 10;
        self.status.lease_until_ms.fetch_max(until_ms, Ordering::AcqRel);
        self.status.renewed_at_ms.fetch_max(sent_at_ms, Ordering::AcqRel);
    }

    fn session_expired(&mut self) {
        warn!("the session with the coordinator has expired; opening a new one");
        self.session = None;
        self.status.lease_until_ms.store(0, Ordering::Release);
        let expired = || Err(CoordinationError::SessionExpired.into());
        for (_, pending) in self.in_flight.drain(..) {
            let PendingRequest::Call { request, reply } = pending else { continue };
            // The write may have been executed just before the session expired.
            let is_unknown = changes_something(&request);
            let _ = reply.send(if is_unknown {
                Err(CoordinationClientError::Unknown)
            } else {
                expired()
            });
        }
        for (_, reply) in self.repeated_reads.drain(..) {
            let _ = reply.send(expired());
        }
        self.status.expired.send_modify(|count| *count += 1);
    }

    /// Called when a member refuses the session because the client has seen a higher zxid. The
    /// member asks the leader before it refuses, and has then applied every acknowledged change, so
    /// the changes that the client has seen are lost. (A member that merely lags responds late or
    /// not at all.)
    ///
    /// The client starts over with the present state. Queued requests were based on the lost
    /// history and are refused, because versions may now belong to other changes.
    fn history_lost(&mut self, commands: &mut mpsc::Receiver<Command>) {
        self.lost_history = Some(self.last_zxid_seen);
        self.last_zxid_seen = Zxid(0);
        self.status.rewinds.fetch_add(1, Ordering::AcqRel);
        while let Ok(command) = commands.try_recv() {
            if let Command::Request { reply, .. } = command {
                let _ = reply.send(Err(CoordinationError::SessionExpired.into()));
            }
        }
        // Ends the lease and makes the owners of ephemeral nodes create them again. Must follow the
        // increment of `rewinds`, so that a caller that sees the expiry also sees the rewind.
        self.session_expired();
    }

    /// After a disconnect the session may only live for the grace period; a tenth is subtracted as
    /// above. Called before the connection is closed, so before the member can notice.
    fn shorten_lease(&self) {
        let grace_ms = u64::from(self.disconnect_grace_ms);
        let until_ms = monotonic_ms() + grace_ms - grace_ms / 10;
        self.status.lease_until_ms.fetch_min(until_ms, Ordering::AcqRel);
    }

    /// Writes in flight become unknown, and reads are repeated. Subscriptions end; their owners
    /// reopen them at the last position.
    fn connection_lost(&mut self) {
        self.shorten_lease();
        self.status.state.send_replace(SessionState::Connecting);
        self.subscriptions.clear();
        self.dropped_subscriptions.clear();
        self.next_address = self.next_address.wrapping_add(1);
        let mut reads = VecDeque::new();
        for (_, pending) in self.in_flight.drain(..) {
            match pending {
                PendingRequest::Call { request, reply } if changes_something(&request) => {
                    let _ = reply.send(Err(CoordinationClientError::Unknown));
                }
                PendingRequest::Call { request, reply } => reads.push_back((request, reply)),
                PendingRequest::Ping { .. }
                | PendingRequest::Subscribe { .. }
                | PendingRequest::NoCaller => {}
            }
        }
        // Those that were not repeated yet are newer than those in flight.
        reads.append(&mut self.repeated_reads);
        self.repeated_reads = reads;
    }

    /// Sends requests and receives frames until the connection ends. Returns the reason.
    async fn serve(
        &mut self,
        connection: &mut MemberConnection,
        commands: &mut mpsc::Receiver<Command>,
    ) -> String {
        if let Err(error) = self.begin(connection).await {
            return error;
        }
        let interval = self.heartbeat_interval();
        // A handshake that has waited for slow disks has used up some of the lease.
        let renewed_at_ms = self.status.renewed_at_ms.load(Ordering::Acquire);
        let age = Duration::from_millis(monotonic_ms().saturating_sub(renewed_at_ms));
        let now = Instant::now();
        let mut timer = HeartbeatTimer::new(interval, now.checked_sub(age).unwrap_or(now));
        let tick = interval / TICKS_PER_INTERVAL;
        let mut ticks = tokio::time::interval_at(Instant::now() + tick, tick);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let sent = tokio::select! {
                frame = connection.frames.next() => {
                    timer.frame_received();
                    match frame {
                        Some(Ok(frame)) => self.handle_frame(frame),
                        Some(Err(error)) => return error.to_string(),
                        None => return "the member closed the connection".to_owned(),
                    }
                }
                command = commands.recv(), if self.in_flight.len() < IN_FLIGHT_MAX => {
                    let Some(command) = command else { return "the client was dropped".to_owned() };
                    self.handle_command(command, connection).await
                }
                _ = ticks.tick() => {
                    timer.bytes_buffered(connection.frames.read_buffer().len());
                    match timer.tick(Instant::now()) {
                        HeartbeatAction::Wait => Ok(()),
                        HeartbeatAction::Send => {
                            let ping = PendingRequest::Ping { sent_at_ms: monotonic_ms() };
                            self.send(connection, Request::Ping, ping).await
                        }
                        HeartbeatAction::SwitchMember => {
                            return "the member does not respond".to_owned();
                        }
                    }
                }
            };
            if let Err(error) = sent {
                return error;
            }
            if let Err(error) = self.unsubscribe_dropped(connection).await {
                return error;
            }
        }
    }

    async fn unsubscribe_dropped(
        &mut self,
        connection: &mut MemberConnection,
    ) -> Result<(), String> {
        while let Some(subscription) = self.dropped_subscriptions.pop() {
            let request = Request::Unsubscribe { subscription };
            self.send(connection, request, PendingRequest::NoCaller).await?;
        }
        Ok(())
    }

    /// A third of the session timeout: if a member does not respond, there is time to switch to
    /// another one before the session expires.
    fn heartbeat_interval(&self) -> Duration {
        Duration::from_millis(u64::from(self.session_timeout_ms / 3).max(1))
    }

    /// Sends what must come first on each connection: credentials, then the reads to be repeated.
    async fn begin(&mut self, connection: &mut MemberConnection) -> Result<(), String> {
        let digest = self.config.login.digest.clone();
        let digest = digest.map(|digest| ("digest".to_owned(), digest.0.into_bytes()));
        for (scheme, credential) in digest.into_iter().chain(self.config.auth.clone()) {
            let request = Request::Auth { scheme, credential };
            self.send(connection, request, PendingRequest::NoCaller).await?;
        }
        while let Some((request, reply)) = self.repeated_reads.pop_front() {
            let pending = PendingRequest::Call { request: request.clone(), reply };
            self.send(connection, request, pending).await?;
        }
        Ok(())
    }

    async fn handle_command(
        &mut self,
        command: Command,
        connection: &mut MemberConnection,
    ) -> Result<(), String> {
        match command {
            Command::Request { request, reply, sent } => {
                // Before the check: a caller that times out closes `reply`, then reads `sent`.
                sent.store(true, Ordering::SeqCst);
                // The caller may have given up while there was no connection, and would never learn
                // the outcome.
                if reply.is_closed() {
                    return Ok(());
                }
                let pending = PendingRequest::Call { request: request.clone(), reply };
                self.send(connection, request, pending).await
            }
            // As above: the caller has given up waiting.
            Command::Subscribe { open, .. } if open.is_closed() => Ok(()),
            Command::Subscribe { prefix, from_zxid, open } => {
                let request = Request::Subscribe { prefix, from_zxid };
                self.send(connection, request, PendingRequest::Subscribe { open }).await
            }
        }
    }

    /// Ends the session and waits for the confirmation.
    async fn close_session(&mut self, connection: &mut MemberConnection) {
        if self.send(connection, Request::CloseSession, PendingRequest::NoCaller).await.is_err() {
            return;
        }
        let last_xid = self.next_xid;
        let answered = async {
            while let Some(Ok(frame)) = connection.frames.next().await {
                let is_last = matches!(&frame, ServerFrame::Reply { xid, .. } if *xid == last_xid);
                let _ = self.handle_frame(frame);
                if is_last {
                    return;
                }
            }
        };
        if tokio::time::timeout(CLOSE_TIMEOUT, answered).await.is_err() {
            warn!("the coordinator did not confirm that the session was closed");
        }
    }

    async fn send(
        &mut self,
        connection: &mut MemberConnection,
        request: Request,
        pending: PendingRequest,
    ) -> Result<(), String> {
        self.next_xid += 1;
        let xid = self.next_xid;
        // Before the write, so that `connection_lost` finds the request if the write fails.
        self.in_flight.push_back((xid, pending));
        let frame = RequestFrame { xid, request };
        // A member that does not read must not keep the driver from trying another.
        let sending =
            tokio::time::timeout(self.heartbeat_interval(), connection.requests.send(&frame));
        match sending.await {
            Ok(sent) => sent.map_err(|error| error.to_string()),
            Err(_) => Err("the member does not read requests".to_owned()),
        }
    }

    fn handle_frame(&mut self, frame: ServerFrame) -> Result<(), String> {
        match frame {
            ServerFrame::Reply { xid, zxid, result } => {
                self.last_zxid_seen = self.last_zxid_seen.max(zxid);
                let place = self.in_flight.iter().position(|(own, _)| *own == xid);
                let is_in_order = |&place: &usize| {
                    let is_ping = self.in_flight.get(place).is_some_and(|(_, it)| it.is_ping());
                    is_ping || self.in_flight.iter().take(place).all(|(_, it)| it.is_ping())
                };
                let answered = place.filter(is_in_order).and_then(|at| self.in_flight.remove(at));
                let Some((_, pending)) = answered else {
                    return Err(format!("an unexpected reply to request {xid}"));
                };
                self.handle_reply(xid, pending, result.map(|response| (zxid, response)))
            }
            ServerFrame::Snapshot { subscription, .. }
            | ServerFrame::Changes { subscription, .. } => {
                self.forward_to_subscriber(subscription, frame);
                Ok(())
            }
            // This client sets no watches.
            ServerFrame::Watch(event) => {
                debug!(?event, "ignoring a watch event");
                Ok(())
            }
            ServerFrame::Closed { error } => {
                if error == CoordinationError::SessionExpired {
                    self.session_expired();
                }
                Err(format!("the member closed the connection: {error}"))
            }
        }
    }

    /// Passes the reply to who waits for it. An error ends the connection.
    fn handle_reply(
        &mut self,
        xid: u64,
        pending: PendingRequest,
        result: Result<(Zxid, Response), CoordinationError>,
    ) -> Result<(), String> {
        match (pending, result) {
            (pending, Err(error @ CoordinationError::SessionExpired)) => {
                // This request was certainly not executed, unlike those sent after it.
                if let PendingRequest::Call { reply, .. } = pending {
                    let _ = reply.send(Err(error.into()));
                }
                self.session_expired();
                return Err("the session has expired".to_owned());
            }
            (PendingRequest::Call { request, reply }, result) => {
                let result = result.map_err(|error| match error {
                    // The member does not know the outcome either.
                    CoordinationError::Unavailable if changes_something(&request) => {
                        CoordinationClientError::Unknown
                    }
                    error => error.into(),
                });
                let _ = reply.send(result);
            }
            (PendingRequest::Ping { sent_at_ms }, Ok(_)) => self.extend_lease(sent_at_ms),
            (PendingRequest::Subscribe { open }, Ok(_)) => {
                let (sender, receiver) = mpsc::channel(SUBSCRIPTION_FRAMES_MAX);
                match open.send(receiver) {
                    Ok(()) => drop(self.subscriptions.insert(xid, sender)),
                    // The caller has given up in the meantime.
                    Err(_) => self.dropped_subscriptions.push(xid),
                }
            }
            (PendingRequest::Subscribe { .. }, Err(error)) => {
                warn!(%error, "the coordinator refused a subscription; retrying");
            }
            (PendingRequest::NoCaller, Err(error)) => {
                warn!(%error, "the coordinator refused a request")
            }
            (PendingRequest::Ping { .. }, Err(error)) => return Err(error.to_string()),
            (PendingRequest::NoCaller, Ok(_)) => {}
        }
        Ok(())
    }

    /// Passes a frame to its subscriber. One that does not keep up loses its subscription, and must
    /// open it again at its last position.
    fn forward_to_subscriber(&mut self, subscription: u64, frame: ServerFrame) {
        if let ServerFrame::Changes { zxid, last: true, .. } = &frame {
            self.last_zxid_seen = self.last_zxid_seen.max(*zxid);
        }
        let Some(sender) = self.subscriptions.get(&subscription) else { return };
        if sender.try_send(frame).is_err() {
            self.subscriptions.remove(&subscription);
            self.dropped_subscriptions.push(subscription);
        }
    }
}
