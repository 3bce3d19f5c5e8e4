//! Accepts the connections of other members and receives their messages.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::BytesMut;
use ottla_common::coordination::codec::{CodecError, decode_message, take_frame};
use ottla_common::net::{ConnectionLimits, LimitKeys, Listener, ListeningSockets};
use ottla_common::tls::Stream;
use ottla_common::types::MemberId;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::Notify;

use super::handshake::{self, Dialler, HandshakeError, Side};
use super::{Incoming, Receiver, Shared, WireMessage};
use crate::limits::{PEER_FRAME_SIZE_MAX, PEER_HANDSHAKE_DEADLINE_MS, PEER_HANDSHAKES_MAX};
use crate::login_log::LoginAttempt;

/// How many bytes are read from a socket at a time.
const READ_SIZE: usize = 64 * 1024;

/// Connections that are not authenticated yet. Their number is limited, and a new one closes the
/// oldest: so a member, which needs its place only briefly, gets through even if many others
/// connect and stay silent.
#[derive(Default)]
struct PendingHandshakes(VecDeque<Weak<Notify>>);

impl PendingHandshakes {
    /// Adds a connection. It counts until the returned value is dropped; the value is notified if
    /// the connection must close.
    fn admit(&mut self) -> Arc<Notify> {
        self.0.retain(|place| place.strong_count() > 0);
        if self.0.len() >= PEER_HANDSHAKES_MAX
            && let Some(oldest) = self.0.pop_front().and_then(|place| place.upgrade())
        {
            oldest.notify_one();
        }
        let place = Arc::new(Notify::new());
        self.0.push_back(Arc::downgrade(&place));
        place
    }
}

/// Accepts connections until the member stops.
pub(crate) async fn accept<M, R>(shared: Arc<Shared<M, R>>, sockets: ListeningSockets)
where
    M: WireMessage,
    R: Receiver<M>,
{
    // Any limit but that of the pending handshakes would let strangers keep a member out.
    let mut listener = Listener::new(sockets, ConnectionLimits::NONE, LimitKeys::NONE);
    let mut handshakes = PendingHandshakes::default();
    let mut number = 0;
    loop {
        let Some((stream, peer, _permit)) =
            shared.shutdown.run_until_stopped(listener.accept()).await
        else {
            return;
        };
        // Protected mode: a port without authentication serves only this machine.
        if !shared.options.security.guard.admits(&stream, peer) {
            continue;
        }
        let place = handshakes.admit();
        number += 1;
        let owner = Arc::clone(&shared);
        shared.shutdown.spawn_isolated(async move {
            let greeted = tokio::select! {
                greeted = greet(&owner, stream, peer) => greeted,
                () = place.notified() => None,
            };
            drop(place);
            if let Some((stream, Dialler { member_id: from, address, read })) = greeted {
                // Dials the member if it is unknown here, since responses need a connection of
                // their own.
                owner.welcome(from, address);
                let end = Arc::new(Notify::new());
                owner.arrive(from, Incoming { number, end: Arc::clone(&end) });
                let result = tokio::select! {
                    result = receive_all(&owner, stream, from, read) => result,
                    () = end.notified() => Ok(()),
                    () = owner.shutdown.stopped() => Ok(()),
                };
                if let Err(error) = result {
                    tracing::info!(member_id = %from, %peer, %error, "a member's connection broke");
                }
                owner.leave(from, number);
            }
        });
    }
}

/// Runs the handshake. Returns `None` if it failed, after logging the reason.
async fn greet<M: WireMessage, R: Receiver<M>>(
    shared: &Shared<M, R>,
    socket: TcpStream,
    peer: SocketAddr,
) -> Option<(Stream, Dialler)> {
    let side = Side {
        member_id: shared.options.member_id,
        key: &shared.options.key,
        cluster_id: shared.receiver.cluster_id(),
        address: &shared.options.address,
    };
    let deadline = Duration::from_millis(PEER_HANDSHAKE_DEADLINE_MS);
    let greeted = async {
        let mut stream = match &shared.options.security.tls {
            Some(tls) => tls.acceptor.accept(socket).await?,
            None => Stream::Plain(socket),
        };
        let address_of = |id| shared.address_of(id);
        let dialler =
            handshake::accept(&mut stream, &side, &shared.older_members, address_of).await?;
        Ok::<_, HandshakeError>((stream, dialler))
    };
    let greeted =
        shared.shutdown.run_until_stopped(tokio::time::timeout(deadline, greeted)).await?;
    let login_log = &shared.options.security.login_log;
    let attempt = LoginAttempt { host: peer.ip(), mechanism: "peer", user: None };
    match greeted {
        Ok(Ok((stream, dialler))) => {
            let member = format!("member {}", dialler.member_id);
            login_log.succeeded(LoginAttempt { user: Some(&member), ..attempt });
            Some((stream, dialler))
        }
        Ok(Err(error @ (HandshakeError::Codec(CodecError::Io(_)) | HandshakeError::NotAPeer))) => {
            tracing::debug!(%peer, %error, "no handshake with a member");
            None
        }
        Ok(Err(error)) => {
            login_log.count_failure(attempt, &error.to_string());
            let refusal = format!("{}: {error}", peer.ip());
            if let Some(refusals) = shared.refusals.count(refusal) {
                tracing::warn!(%peer, %error, refusals, "refused a member's connection");
            }
            None
        }
        Err(_) => {
            tracing::debug!(%peer, "no handshake with a member in time");
            None
        }
    }
}

/// Passes a member's messages to the receiver until the connection ends.
async fn receive_all<M: WireMessage, R: Receiver<M>>(
    shared: &Shared<M, R>,
    mut stream: Stream,
    from: MemberId,
    mut read: BytesMut,
) -> Result<(), CodecError> {
    let mut buffer = vec![0; READ_SIZE];
    loop {
        while let Some(frame) = take_frame(&mut read, PEER_FRAME_SIZE_MAX)? {
            shared.receiver.received(from, decode_message(&frame)?).await;
        }
        let size = stream.read(&mut buffer).await?;
        let Some(more) = buffer.get(..size).filter(|more| !more.is_empty()) else { return Ok(()) };
        read.extend_from_slice(more);
    }
}

impl<M: WireMessage, R: Receiver<M>> Shared<M, R> {
    /// Registers a member's new connection, and closes its older one.
    fn arrive(&self, from: MemberId, incoming: Incoming) {
        if let Some(older) = self.incoming.lock().insert(from, incoming) {
            older.end.notify_one();
        }
    }

    /// Unregisters connection `number`, unless a newer one has replaced it.
    fn leave(&self, from: MemberId, number: u64) {
        let mut incoming = self.incoming.lock();
        if incoming.get(&from).is_some_and(|incoming| incoming.number == number) {
            incoming.remove(&from);
        }
    }
}
