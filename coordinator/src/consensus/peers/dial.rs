//! Dials another member, again and again if necessary, and sends the messages for it.

use std::io;
use std::os::fd::AsFd;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_common::coordination::codec::CodecError;
use ottla_common::net::{ResolvedAddress, resolve};
use ottla_common::platform::platform;
use ottla_common::tls::Stream;
use ottla_common::types::MemberId;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::handshake::{self, HandshakeError, ProofOrder, Side};
use super::link::Link;
use super::{Receiver, Shared, WireMessage};
use crate::limits::{PEER_HANDSHAKE_DEADLINE_MS, PEER_SILENCE_MAX_MS};

/// The first and the longest pause between two attempts.
const PAUSE_MIN_MS: u64 = 20;
const PAUSE_MAX_MS: u64 = 1_000;

/// Failed attempts in a row after which a member that is not in the membership is given up.
const UNLISTED_FAILURES_MAX: u32 = 7;

/// Keeps a connection to the member `to` open until this member stops. If `to` is removed or its
/// address changes, dropping its `Peer` aborts this task.
pub(crate) async fn dial<M, R>(shared: Weak<Shared<M, R>>, to: MemberId, address: String)
where
    M: WireMessage,
    R: Receiver<M>,
{
    let mut pause_ms = PAUSE_MIN_MS;
    let mut failures = 0_u32;
    loop {
        let Some(owner) = shared.upgrade() else { return };
        let shutdown = owner.shutdown.clone();
        let attempt = async {
            match connect(&owner, to, &address).await {
                Ok((stream, order)) => {
                    let _older =
                        (order == ProofOrder::AcceptorFirst).then(|| owner.older_members.add());
                    tracing::debug!(member_id = %to, address, "connected to a member");
                    converse(&owner, to, stream).await;
                    true
                }
                Err(error) => {
                    owner.log_failure(to, &address, &error);
                    false
                }
            }
        };
        let Some(was_connected) = shutdown.run_until_stopped(attempt).await else { return };
        failures = if was_connected { 0 } else { failures.saturating_add(1) };
        if failures >= UNLISTED_FAILURES_MAX && owner.forget_unlisted(to) {
            return;
        }
        drop(owner);
        pause_ms = if was_connected { PAUSE_MIN_MS } else { (2 * pause_ms).min(PAUSE_MAX_MS) };
        let pause = Duration::from_millis(fastrand::u64(pause_ms / 2..=pause_ms));
        if shutdown.run_until_stopped(tokio::time::sleep(pause)).await.is_none() {
            return;
        }
    }
}

async fn connect<M: WireMessage, R: Receiver<M>>(
    shared: &Shared<M, R>,
    to: MemberId,
    address: &str,
) -> Result<(Stream, ProofOrder), HandshakeError> {
    let side = Side {
        member_id: shared.options.member_id,
        key: &shared.options.key,
        cluster_id: shared.receiver.cluster_id(),
        address: &shared.options.address,
    };
    let address = resolve(address).await?;
    let connecting = async {
        let socket = open(&address).await?;
        let mut stream = match &shared.options.security.tls {
            Some(tls) => tls.connector.connect(address.host(), socket).await?,
            None => Stream::Plain(socket),
        };
        let order = handshake::dial(&mut stream, &side, to).await?;
        Ok((stream, order))
    };
    let deadline = Duration::from_millis(PEER_HANDSHAKE_DEADLINE_MS);
    let connected = tokio::time::timeout(deadline, connecting).await;
    connected.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut).into()))
}

async fn open(address: &ResolvedAddress) -> io::Result<TcpStream> {
    let stream = address.connect().await?;
    // The kernel doubles its pauses between retransmissions. Without a limit, a connection that was
    // silently cut would stay unused for about as long again after the network recovered.
    platform().limit_silence(stream.as_fd(), PEER_SILENCE_MAX_MS)?;
    Ok(stream)
}

/// Sends the member's messages until the connection breaks.
async fn converse<M: WireMessage, R: Receiver<M>>(
    shared: &Shared<M, R>,
    to: MemberId,
    stream: Stream,
) {
    let (mut source, sink) = stream.into_split();
    let link = Arc::new(Link::new(sink));
    // From here on messages for the member are queued on `link`. Fails if it was removed.
    if !shared.open(to, &link) {
        return;
    }
    let _closing = Closing { shared, to, link: &link };
    let ended = async {
        // The other side never sends on this connection: any result of the read means that it has
        // ended.
        let mut byte = [0; 1];
        source.read(&mut byte).await
    };
    let Err(error) = tokio::select! {
        result = link.run() => result,
        _ = ended => Err(io::Error::from(io::ErrorKind::ConnectionReset).into()),
    };
    tracing::info!(member_id = %to, %error, "the connection to a member broke");
}

/// Unregisters the connection however its task ends.
struct Closing<'a, M: WireMessage, R: Receiver<M>> {
    shared: &'a Shared<M, R>,
    to: MemberId,
    link: &'a Arc<Link<M>>,
}

impl<M: WireMessage, R: Receiver<M>> Drop for Closing<'_, M, R> {
    fn drop(&mut self) {
        self.shared.close(self.to, self.link);
    }
}

impl<M: WireMessage, R: Receiver<M>> Shared<M, R> {
    /// Logs why a member could not be connected: an unreachable member is normal, a refusal is not.
    fn log_failure(&self, to: MemberId, address: &str, error: &HandshakeError) {
        if let HandshakeError::Codec(CodecError::Io(error)) = error {
            tracing::debug!(member_id = %to, address, %error, "cannot reach a member");
            return;
        }
        // Every attempt may fail in the same way, so throttle the warning per address and error.
        let refusal = format!("{address}: {error}");
        if let Some(refusals) = self.refusals.count(refusal) {
            tracing::warn!(member_id = %to, address, %error, refusals, "refused a member");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_system_gives_up_a_connection_on_which_nothing_arrives_any_more() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = resolve(&listener.local_addr().unwrap().to_string()).await.unwrap();
        let stream = open(&address).await.unwrap();
        assert!(stream.nodelay().unwrap());
        #[cfg(target_os = "linux")]
        if !ottla_common::platform::is_portable() {
            let limit_ms = rustix::net::sockopt::tcp_user_timeout(&stream).unwrap();
            assert_eq!(limit_ms, PEER_SILENCE_MAX_MS);
        }
    }
}
