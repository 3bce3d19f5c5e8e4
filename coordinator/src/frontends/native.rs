//! Connections of the native protocol: MessagePack frames, as
//! `ottla_common::coordination::protocol` describes them.
//!
//! The task of a connection does three things concurrently: it reads requests, up to the limit of
//! requests in flight; it answers them (the [`SessionQueue`]); and it sends what is in the outbox.
//! The outbox is the connection's queue of replies and events; closing it ends the connection.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use ottla_common::coordination::codec::{CodecError, decode_message, encode_frame, take_frame};
use ottla_common::coordination::protocol::{
    Change, ClientHello, CoordinationError, FRAME_SIZE_MAX, PREAMBLE, PROTOCOL_VERSION,
    REQUEST_SIZE_MAX, Request, RequestFrame, Response, ServerFrame, ServerHello, SessionGrant,
    SessionRequest, SnapshotNode,
};
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{SessionId, Zxid};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Semaphore, mpsc};

use super::unknown_request::UnknownRequest;
use super::{Arrival, StreamReader, StreamWriter, admin, handshake_wait};
use crate::limits::{
    CLOSE_DEADLINE_MS, HELLO_DEADLINE_MS, HELLO_PROGRESS_MS, HELLO_SIZE_MAX, PINGS_QUEUED_MAX,
    READER_STALL_MS, REQUEST_BYTES_IN_FLIGHT_MAX, REQUESTS_IN_FLIGHT_MAX,
};
use crate::requests::{
    Administrator, ClientRequest, Granted, Opening, Service, SessionQueue, Submission,
};
use crate::tree::{self, Identity};
use crate::watches::{Answer, Closed, ConnectionKind, Outbox, Outgoing};

/// How much is encoded at a time, and how much to read from the socket at least, in bytes.
const BATCH_SIZE: usize = 256 * 1024;
const READ_SIZE: usize = 16 * 1024;

/// How often a session is kept alive while this member cannot accept its requests.
const KEEP_ALIVE_MS: u64 = 100;

/// Memory that a request needs in addition to its frame, in bytes.
const REQUEST_OVERHEAD: usize = 256;

/// Reads the requests of a connection.
struct Requests {
    stream: StreamReader,
    peer: SocketAddr,
    read: BytesMut,
    /// Whether there was any request: then the client uses this connection, and no earlier one.
    has_any: Arc<AtomicBool>,
    /// See [`ClientHello::accepts_progress`].
    accepts_progress: bool,
}

/// Serves a connection from its hello on.
pub(crate) async fn serve(arrival: Arrival, service: Arc<Service>, shutdown: Shutdown) {
    let Arrival { stream, peer, mut read, certificate, must_log_in, connection } = arrival;
    let _ = read.split_to(PREAMBLE.len());
    let (stream, mut sink) = stream.into_split();
    let has_spoken = Arc::new(AtomicBool::new(false));
    let mut requests =
        Requests { stream, peer, read, has_any: Arc::clone(&has_spoken), accepts_progress: false };
    let deadline = Duration::from_millis(HELLO_DEADLINE_MS);
    let hello = tokio::time::timeout(deadline, requests.hello());
    let Some(hello) = shutdown.run_until_stopped(hello).await else { return };
    let hello = match hello {
        Ok(Ok(Some(hello))) => hello,
        Ok(Ok(None)) => return tracing::debug!(%peer, "connection closed before its hello"),
        Ok(Err(error)) => return tracing::info!(%peer, %error, "connection closed: bad hello"),
        Err(_) => return tracing::debug!(%peer, "connection closed: no hello"),
    };
    requests.accepts_progress = hello.accepts_progress;
    let digest = hello.digest.as_ref().map(|digest| digest.0.as_bytes());
    let prove = |digest| service.prove_digest(digest, peer.ip(), must_log_in);
    let digests = digest.map(prove).unwrap_or_default();
    // Only the first identity is the digest itself; any other is derived from it.
    let is_login = |proved| service.is_login(proved, ConnectionKind::Native);
    let has_logged_in = certificate.iter().chain(digests.first()).any(is_login);
    if must_log_in && !has_logged_in {
        return refuse_stranger(sink, peer, digest.is_some(), &service).await;
    }
    let proved: Vec<Identity> = certificate.into_iter().chain(digests).collect();
    if hello.session == SessionRequest::None && hello.version_max >= 1 {
        let administrator = Administrator::new(peer.ip(), proved);
        return serve_administrator(requests, sink, administrator, &service, &shutdown).await;
    }
    let is_new = matches!(hello.session, SessionRequest::New { .. });
    let client_name: String = hello.client_name.chars().take(64).collect();
    let outbox = Outbox::new(service.outboxes());
    let member_id = service.member_id();
    let version = PROTOCOL_VERSION.min(hello.version_max);
    let session = if version < hello.version_min.max(1) {
        Err(CoordinationError::UnsupportedVersion)
    } else if service.is_leaderless() {
        // Another member may have a leader.
        Err(CoordinationError::Unavailable)
    } else {
        let (session, last_zxid_seen) = (hello.session, hello.last_zxid_seen);
        let opening = Opening {
            session,
            last_zxid_seen,
            address: peer.ip(),
            proved,
            must_authenticate: !has_logged_in && service.requires_authentication(peer.ip()),
            kind: ConnectionKind::Native,
        };
        tokio::select! {
            opened = handshake_wait::open_session(&service, opening, outbox.clone()) => opened,
            () = requests.until_closed(), if hello.accepts_progress => return,
            () = report_progress(&mut sink, &service), if hello.accepts_progress => return,
        }
    };
    let (session, session_queue) = match session {
        Ok(Granted { grant, session_queue }) => {
            connection.session_opened(grant.session_id.0, grant.session_timeout_ms);
            (Ok(grant), Some(session_queue))
        }
        Err(error) => {
            tracing::info!(%peer, client_name, %error, "session refused");
            (Err(error), None)
        }
    };
    // A stalled member may be the last one that the client knows.
    let members = session.is_err().then(|| service.ensemble().newest_config());
    let hello = ServerHello { members, ..ServerHello::new(version, member_id, session) };
    let sent = send(&mut sink, &hello).await;
    let Some(session_queue) = session_queue else { return };
    let session_id = session_queue.session_id();
    let connection_id = session_queue.connection_id();
    tracing::debug!(%peer, client_name, session_id = %session_id, "session connected");
    let reason = match sent {
        Ok(()) => serve_requests(requests, sink, session_queue, &service, &outbox, &shutdown).await,
        Err(_) => DisconnectReason::ClientLeft,
    };
    // A client may have resumed its session here, and have moved to another member without ever
    // using this connection. It then relies on its full timeout there, which the end of this
    // connection must not shorten.
    let relied_on_this = is_new || has_spoken.load(Ordering::Relaxed);
    let client_left =
        relied_on_this && reason == DisconnectReason::ClientLeft && !shutdown.is_stopping();
    service.connection_ended(session_id, connection_id, client_left);
    tracing::debug!(
        %peer, client_name, session_id = %session_id, ending = ?reason, "connection ended"
    );
}

/// Tells the client again and again that its hello only waits for disks. Ends if that fails.
async fn report_progress(sink: &mut StreamWriter, service: &Service) {
    let unanswered = Err(CoordinationError::Unavailable);
    let hello = ServerHello::new(PROTOCOL_VERSION, service.member_id(), unanswered);
    let hello = ServerHello { is_pending: true, ..hello };
    loop {
        tokio::time::sleep(Duration::from_millis(HELLO_PROGRESS_MS)).await;
        if service.ensemble().reaches_leader() && send(sink, &hello).await.is_err() {
            return;
        }
    }
}

/// Answers pings apart from the other requests, so that none waits for the disk behind a write.
async fn confirm_pings(
    mut pings: mpsc::Receiver<u64>,
    service: &Service,
    outbox: &Outbox,
    session_id: SessionId,
) -> Infallible {
    while let Some(xid) = pings.recv().await
        && outbox.room().await
    {
        let lives = service.ensemble().confirm_touch(session_id).await;
        let result = lives.then_some(Answer::Done).ok_or(CoordinationError::Unavailable);
        // It shows no state, so it needs no place among replies and events.
        outbox.put(Outgoing::Reply { xid, zxid: Zxid(0), result });
    }
    std::future::pending().await
}

/// Answers the hello of a client that has not logged in.
async fn refuse_stranger(
    mut sink: StreamWriter,
    peer: SocketAddr,
    has_tried: bool,
    service: &Service,
) {
    let error = match has_tried {
        true => CoordinationError::AuthFailed,
        false => CoordinationError::SaslRequired,
    };
    if let Some(refused) = service.refused_logins().count() {
        tracing::warn!(
            %peer, refused,
            "refused a client: {error}. Check its coordinator.user and coordinator.password"
        );
    }
    let (version, member_id) = (PROTOCOL_VERSION, service.member_id());
    let hello = ServerHello::new(version, member_id, Err(error));
    let deadline = Duration::from_millis(CLOSE_DEADLINE_MS);
    // The connection is closed whether or not the client gets the reason.
    let _ = tokio::time::timeout(deadline, send(&mut sink, &hello)).await;
}

/// Serves a connection without a session.
async fn serve_administrator(
    requests: Requests,
    mut sink: StreamWriter,
    administrator: Administrator,
    service: &Service,
    shutdown: &Shutdown,
) {
    let Requests { stream, peer, read, .. } = requests;
    let grant = SessionGrant {
        session_id: SessionId(0),
        password: Vec::new(),
        session_timeout_ms: 0,
        disconnect_grace_ms: 0,
        zxid: service.live().zxid(),
    };
    let (version, member_id) = (PROTOCOL_VERSION, service.member_id());
    let hello = ServerHello::new(version, member_id, Ok(grant));
    let serving = async {
        send(&mut sink, &hello).await?;
        admin::serve(stream, sink, read, service, administrator).await
    };
    let Some(served) = shutdown.run_until_stopped(serving).await else { return };
    if let Err(error) = served {
        tracing::debug!(%peer, %error, "administrator's connection broke");
    }
}

/// Why a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DisconnectReason {
    /// The client closed the connection, or died.
    ClientLeft,
    SessionClosed,
    /// This member closed the connection.
    ByMember,
}

impl DisconnectReason {
    /// Whether an error means that the client has closed its side.
    fn of(error: &CodecError) -> Self {
        use std::io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        match error {
            CodecError::Io(error)
                if matches!(
                    error.kind(),
                    BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
                ) =>
            {
                Self::ClientLeft
            }
            _ => Self::ByMember,
        }
    }
}

/// Serves a connection after its hello.
async fn serve_requests(
    mut requests: Requests,
    sink: StreamWriter,
    session_queue: SessionQueue,
    service: &Service,
    outbox: &Outbox,
    shutdown: &Shutdown,
) -> DisconnectReason {
    let (peer, session_id) = (requests.peer, session_queue.session_id());
    let (submit, submitted) = mpsc::channel(REQUESTS_IN_FLIGHT_MAX);
    let (ping, pings) = mpsc::channel(PINGS_QUEUED_MAX);
    // If the client disconnects, its earlier requests are still carried out.
    let reading = async {
        tokio::select! {
            // When this member ends a connection, it stops reading requests too. That must not
            // count as the client's leaving, which would shorten its session.
            biased;
            () = shutdown.stopped() => DisconnectReason::ByMember,
            () = outbox.until_closed() => DisconnectReason::ByMember,
            read = requests.submit_all(submit, ping, service, outbox, session_id) => match read {
                Ok(()) => DisconnectReason::ClientLeft,
                Err(error) => {
                    tracing::info!(session_id = %session_id, %error, "connection broke");
                    DisconnectReason::of(&error)
                }
            },
        }
    };
    let answering = async {
        let was_closed = tokio::select! {
            was_closed = session_queue.run(submitted) => was_closed,
            never = confirm_pings(pings, service, outbox, session_id) => match never {},
        };
        // Ends `reading`, and `sending` once the queued replies are sent.
        outbox.close(Closed::Quietly);
        was_closed
    };
    let asking = async {
        match tokio::join!(answering, reading) {
            (true, _) => DisconnectReason::SessionClosed,
            (false, reason) => reason,
        }
    };
    let sending = send_all(sink, outbox, peer);
    tokio::pin!(asking, sending);
    tokio::select! {
        reason = &mut asking => {
            sending.await;
            reason
        }
        // Without a way to send replies, there is no need to answer.
        reason = &mut sending => reason,
    }
}

impl Requests {
    async fn hello(&mut self) -> Result<Option<ClientHello>, CodecError> {
        let frame = self.next(HELLO_SIZE_MAX).await?;
        frame.map(|frame| decode_message(&frame)).transpose()
    }

    /// Completes if the client leaves without having sent anything after its hello.
    async fn until_closed(&mut self) {
        if !self.read.is_empty() || self.stream.read_buf(&mut self.read).await.is_ok_and(|n| n > 0)
        {
            std::future::pending().await
        }
    }

    /// Reads requests and submits them until the client disconnects.
    async fn submit_all(
        &mut self,
        submit: mpsc::Sender<Submission>,
        ping: mpsc::Sender<u64>,
        service: &Service,
        outbox: &Outbox,
        session_id: SessionId,
    ) -> Result<(), CodecError> {
        let budget = Arc::new(Semaphore::new(REQUEST_BYTES_IN_FLIGHT_MAX));
        while let Some(frame) = self.next(REQUEST_SIZE_MAX).await? {
            self.has_any.store(true, Ordering::Relaxed);
            service.touch(session_id);
            let size = u32::try_from(frame.len() + REQUEST_OVERHEAD).unwrap_or(u32::MAX);
            let (xid, request) = match decode_message(&frame) {
                Ok(RequestFrame { xid, request: Request::Ping }) if self.accepts_progress => {
                    match keep_alive(ping.send(xid), service, outbox, session_id).await {
                        Ok(()) => continue,
                        Err(_) => return Ok(()),
                    }
                }
                Ok(RequestFrame { xid, request: Request::Ping }) => {
                    (xid, ClientRequest::ConfirmedPing)
                }
                Ok(RequestFrame { xid, request }) => (xid, ClientRequest::Common(request)),
                // It may be from a newer client. Refuse it, so that the client can continue with
                // other requests.
                Err(error) => match decode_message(&frame) {
                    Ok(UnknownRequest { xid, .. }) => {
                        (xid, ClientRequest::Refused(CoordinationError::Unimplemented))
                    }
                    Err(_) => return Err(error),
                },
            };
            // The permit limits the bytes in flight, so the session queue need not count them.
            let submitting = async {
                let permit = Arc::clone(&budget).acquire_many_owned(size).await.ok()?;
                let permit = Some(permit);
                submit.send(Submission { xid, request, size: 0, permit }).await.ok()
            };
            if keep_alive(submitting, service, outbox, session_id).await.is_none() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// The next frame; `None` if the client disconnected between two frames.
    async fn next(&mut self, frame_size_max: usize) -> Result<Option<BytesMut>, CodecError> {
        loop {
            if let Some(frame) = take_frame(&mut self.read, frame_size_max)? {
                return Ok(Some(frame));
            }
            self.read.reserve(READ_SIZE);
            if self.stream.read_buf(&mut self.read).await? == 0 {
                let is_between = self.read.is_empty();
                let cut = || std::io::Error::from(std::io::ErrorKind::UnexpectedEof);
                return if is_between { Ok(None) } else { Err(cut().into()) };
            }
        }
    }
}

/// Waits for this member. Meanwhile, keeps the session alive, since its client may have sent more
/// that cannot be read yet. Does not do so if the client is the one that does not read.
async fn keep_alive<T>(
    waiting: impl Future<Output = T>,
    service: &Service,
    outbox: &Outbox,
    session_id: SessionId,
) -> T {
    tokio::pin!(waiting);
    loop {
        match tokio::time::timeout(Duration::from_millis(KEEP_ALIVE_MS), &mut waiting).await {
            Ok(done) => return done,
            Err(_) if outbox.is_full() => {}
            Err(_) => service.touch(session_id),
        }
    }
}

async fn send(sink: &mut StreamWriter, hello: &ServerHello) -> Result<(), CodecError> {
    let mut bytes = BytesMut::new();
    encode_frame(hello, FRAME_SIZE_MAX, &mut bytes)?;
    sink.write_all(&bytes).await?;
    Ok(sink.flush().await?)
}

/// Sends the contents of the outbox until the connection ends, and then the reason for its end.
async fn send_all(mut sink: StreamWriter, outbox: &Outbox, peer: SocketAddr) -> DisconnectReason {
    let deadline = async {
        outbox.until_closed().await;
        tokio::time::sleep(Duration::from_millis(CLOSE_DEADLINE_MS)).await;
    };
    let sending = async {
        let mut bytes = BytesMut::new();
        while let Some(batch) = outbox.take(BATCH_SIZE).await {
            for outgoing in batch {
                encode(outgoing, &mut bytes)?;
            }
            write(&mut sink, &bytes, outbox).await?;
            sink.flush().await?;
            bytes.clear();
            // One large reply must not keep its memory for the life of the connection.
            if bytes.capacity() > 4 * BATCH_SIZE {
                bytes = BytesMut::new();
            }
        }
        if let Some(Closed::Because(error)) = outbox.closed() {
            encode_frame(&ServerFrame::Closed { error }, FRAME_SIZE_MAX, &mut bytes)?;
            sink.write_all(&bytes).await?;
        }
        sink.shutdown().await?;
        Ok::<_, CodecError>(())
    };
    tokio::select! {
        sent = sending => match sent {
            Ok(()) => DisconnectReason::ByMember,
            Err(error) => {
                if matches!(&error, CodecError::Io(error) if error.kind() == ErrorKind::TimedOut) {
                    outbox.memory().log_disconnect(peer);
                }
                tracing::debug!(%error, "cannot send");
                DisconnectReason::of(&error)
            }
        },
        () = deadline => {
            tracing::debug!("connection ended without taking what was queued");
            DisconnectReason::ByMember
        }
    }
}

/// Writes all bytes. Fails with [`ErrorKind::TimedOut`] if the client reads nothing for too long
/// while the memory for outboxes is exhausted.
async fn write(sink: &mut StreamWriter, mut bytes: &[u8], outbox: &Outbox) -> std::io::Result<()> {
    let timeout = Duration::from_millis(READER_STALL_MS);
    // These bytes have left the outbox, but count towards its memory until they are written.
    outbox.set_sending(bytes.len());
    while !bytes.is_empty() {
        match tokio::time::timeout(timeout, sink.write(bytes)).await {
            Ok(Ok(0)) => return Err(ErrorKind::WriteZero.into()),
            Ok(Ok(size)) => bytes = bytes.get(size..).unwrap_or_default(),
            Ok(Err(error)) => return Err(error),
            Err(_) if outbox.memory().is_exhausted() => return Err(ErrorKind::TimedOut.into()),
            Err(_) => {}
        }
    }
    outbox.set_sending(0);
    Ok(())
}

/// Appends a frame. A reply that is too long becomes an error, so that the connection survives.
fn encode(outgoing: Outgoing, bytes: &mut BytesMut) -> Result<(), CodecError> {
    let frame = frame_of(outgoing);
    match (encode_frame(&frame, FRAME_SIZE_MAX, bytes), frame) {
        (Err(CodecError::TooLong { .. }), ServerFrame::Reply { xid, zxid, .. }) => {
            let limit = format!("{FRAME_SIZE_MAX} bytes in a reply");
            let result = Err(CoordinationError::LimitReached { limit });
            encode_frame(&ServerFrame::Reply { xid, zxid, result }, FRAME_SIZE_MAX, bytes)
        }
        (encoded, _) => encoded,
    }
}

fn frame_of(outgoing: Outgoing) -> ServerFrame {
    match outgoing {
        Outgoing::Reply { xid, zxid, result } => {
            ServerFrame::Reply { xid, zxid, result: result.map(response_of) }
        }
        Outgoing::Watch(event) => ServerFrame::Watch(event),
        Outgoing::Snapshot { subscription, zxid, nodes, last } => {
            let nodes = nodes.into_iter().map(|(path, node)| {
                let (data, stat) = (node.data().to_vec(), node.stat());
                SnapshotNode { path, data, stat }
            });
            ServerFrame::Snapshot { subscription, zxid, nodes: nodes.collect(), last }
        }
        Outgoing::Changes { subscription, zxid, changes, last } => {
            let changes = changes.into_iter().map(change_of).collect();
            ServerFrame::Changes { subscription, zxid, changes, last }
        }
    }
}

fn change_of(change: tree::Change) -> Change {
    Change {
        kind: change.kind,
        path: change.path.to_string(),
        data: change.data.into(),
        stat: change.stat,
    }
}

fn response_of(answer: Answer) -> Response {
    match answer {
        Answer::Done => Response::Done,
        Answer::Written(result) => Response::Written(result),
        Answer::Multi(results) => Response::Multi(results),
        Answer::Data(node) => Response::Data { data: node.data().to_vec(), stat: node.stat() },
        Answer::Exists(stat) => Response::Exists(stat),
        Answer::Children(node) => {
            let mut names = Vec::with_capacity(node.children.len());
            node.children.each_name(&mut |name| names.push(name.to_owned()));
            Response::Children { names, stat: node.stat() }
        }
        Answer::Acl(acl, stat) => Response::Acl { acl, stat },
        Answer::Ephemerals(paths) => Response::Ephemerals(paths),
        Answer::Status(status) => Response::Status(status),
        Answer::Clocks(wall_times_ms) => Response::Clocks { wall_times_ms },
        Answer::Subscribed { resumed } => Response::Subscribed { resumed },
        // Replies to requests that only ZooKeeper's protocol has.
        Answer::Token(_) | Answer::Count(_) | Answer::Identities(_) | Answer::Many(_) => {
            Response::Done
        }
    }
}
