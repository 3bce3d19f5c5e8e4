//! The start of a connection: opens or resumes a session.

use std::io;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use ottla_common::coordination::protocol::{CoordinationError, SessionRequest};
use ottla_common::types::{SessionId, Zxid};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::Arrival;
use super::jute::{Jute, Reader, put_message};
use super::messages::{ConnectRequest, ConnectResponse};
use crate::frontends::connections::ConnectionGuard;
use crate::frontends::handshake_wait;
use crate::limits::{HELLO_DEADLINE_MS, PASSWORD_SIZE};
use crate::requests::{Granted, Opening, Service, SessionQueue};
use crate::watches::{ConnectionKind, Outbox};

/// Minimum size of the first message, in bytes: old clients that send no password.
pub(crate) const SIZE_MIN: u32 = 28;

/// Maximum size of the first message, in bytes.
pub(crate) const SIZE_MAX: u32 = 1024;

/// A connection that has its session.
pub(crate) struct Opened<S> {
    pub stream: S,
    /// What was read after the first message.
    pub read: BytesMut,
    pub session_queue: SessionQueue,
    pub outbox: Outbox,
    /// Counts the traffic.
    pub stats: ConnectionGuard,
}

/// Reads the first message and replies to it. `None` if the client gets no session.
pub(crate) async fn open<S>(
    arrival: Arrival<S>,
    service: &Arc<Service>,
) -> io::Result<Option<Opened<S>>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let Arrival { mut stream, peer, mut read, certificate, connection, .. } = arrival;
    let deadline = Duration::from_millis(HELLO_DEADLINE_MS);
    let request = tokio::time::timeout(deadline, first_message(&mut stream, &mut read)).await;
    let request = request.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    let session = match request.session_id {
        0 => {
            SessionRequest::New { session_timeout_ms: u32::try_from(request.time_out).unwrap_or(0) }
        }
        session_id => SessionRequest::Resume {
            session_id: SessionId(session_id),
            password: request.passwd.unwrap_or_default(),
        },
    };
    let is_login = |proved| service.is_login(proved, ConnectionKind::ZooKeeper);
    let must_authenticate = service.requires_login() && !certificate.as_ref().is_some_and(is_login);
    let opening = Opening {
        session,
        last_zxid_seen: Zxid(request.last_zxid_seen),
        address: peer.ip(),
        proved: certificate.into_iter().collect(),
        must_authenticate,
        kind: ConnectionKind::ZooKeeper,
    };
    let outbox = Outbox::new(service.outboxes());
    // Old clients do not send this field, and do not expect it in the reply.
    let read_only_reply = |is_read_only| request.read_only.map(|_| is_read_only);
    let is_cut_off = service.is_leaderless() && !service.ensemble().is_led();
    let opened = if service.ensemble().leader_id().is_some() && !is_cut_off {
        tokio::select! {
            opened = handshake_wait::open_session(service, opening, outbox.clone()) => opened,
            () = until_given_up(&mut stream, &mut read) => return Ok(None),
        }
    } else if !service.is_leaderless() {
        // There is no leader, but not for long yet: an election may have just begun. The client can
        // find out sooner than this member whether another member has a leader.
        Err(CoordinationError::Unavailable)
    } else if request.read_only == Some(true) && service.options().zookeeper.read_only_mode {
        service.open_read_only(opening, outbox.clone())
    } else {
        Err(CoordinationError::Unavailable)
    };
    match opened {
        Ok(Granted { grant, session_queue }) => {
            let response = ConnectResponse {
                protocol_version: 0,
                time_out: i32::try_from(grant.session_timeout_ms).unwrap_or(i32::MAX),
                session_id: grant.session_id.0,
                passwd: Some(grant.password),
                read_only: read_only_reply(session_queue.is_read_only()),
            };
            if let Err(error) = send(&mut stream, &response).await {
                let (session_id, id) = (session_queue.session_id(), session_queue.connection_id());
                // `false`: the client is not taken to have left, so the session keeps its full
                // timeout.
                service.connection_ended(session_id, id, false);
                return Err(error);
            }
            let stats = connection;
            stats.session_opened(grant.session_id.0, grant.session_timeout_ms);
            Ok(Some(Opened { stream, read, session_queue, outbox, stats }))
        }
        // The protocol has no error code here: a timeout and session ID of 0 mean "expired".
        Err(CoordinationError::SessionExpired) => {
            let passwd = Some(vec![0; PASSWORD_SIZE]);
            let read_only = read_only_reply(false);
            let response = ConnectResponse { passwd, read_only, ..ConnectResponse::default() };
            send(&mut stream, &response).await?;
            stream.shutdown().await?;
            Ok(None)
        }
        // The client then tries another member.
        Err(error) => {
            tracing::info!(%peer, %error, "session refused");
            Ok(None)
        }
    }
}

/// Completes if the client closes its connection while slow disks hold up the reply.
async fn until_given_up<S: AsyncRead + Unpin>(stream: &mut S, read: &mut BytesMut) {
    // A script may send all its requests and close its side at once.
    const PATIENCE: Duration = Duration::from_secs(1);
    const READ_AHEAD_MAX: usize = 64 * 1024;
    tokio::time::sleep(PATIENCE).await;
    while read.len() < READ_AHEAD_MAX {
        if !stream.read_buf(read).await.is_ok_and(|size| size > 0) {
            return;
        }
    }
    std::future::pending().await
}

async fn first_message<S>(stream: &mut S, read: &mut BytesMut) -> io::Result<ConnectRequest>
where
    S: AsyncRead + Unpin,
{
    loop {
        if let Some((length, rest)) = read.split_first_chunk() {
            let length = u32::from_be_bytes(*length);
            if !(SIZE_MIN..=SIZE_MAX).contains(&length) {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "not a first message"));
            }
            let length = length as usize;
            if let Some(message) = rest.get(..length) {
                let request = Reader::new(message).read();
                read.advance(4 + length);
                return request.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error));
            }
        }
        if stream.read_buf(read).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

async fn send<S>(stream: &mut S, response: &ConnectResponse) -> io::Result<()>
where
    S: AsyncWrite + Unpin,
{
    let mut bytes = BytesMut::new();
    put_message(&mut bytes, |bytes| response.encode(bytes));
    stream.write_all(&bytes).await?;
    stream.flush().await
}
