//! ZooKeeper's client protocol. `messages` defines the messages, in the encoding of `jute`;
//! `translate` converts them to requests, and `reply` converts the answers back; `connection`
//! serves a connection. What a request does is decided in `crate::requests`.
//!
//! `docs/reference/zookeeper-protocol.md` lists what is missing compared with ZooKeeper, and why.

mod connection;
mod handshake;
pub mod jute;
pub mod messages;
mod reply;
mod translate;

use std::sync::Arc;

use ottla_common::shutdown::Shutdown;
use tokio::io::{AsyncRead, AsyncWrite};

use self::connection::Connection;
pub use super::Arrival;
use crate::requests::Service;

/// Whether a connection begins as in ZooKeeper's protocol: the length of a first message that is
/// not too long, and the protocol version 0. `None` if there are too few bytes to tell.
pub(crate) fn recognise(read: &[u8]) -> Option<bool> {
    const VERSION: [u8; 4] = [0; 4];
    let Some((length, rest)) = read.split_first_chunk() else {
        return if read.iter().all(|byte| *byte == 0) { None } else { Some(false) };
    };
    if !(handshake::SIZE_MIN..=handshake::SIZE_MAX).contains(&u32::from_be_bytes(*length)) {
        return Some(false);
    }
    match rest.first_chunk() {
        Some(version) => Some(*version == VERSION),
        None if rest.iter().all(|byte| *byte == 0) => None,
        None => Some(false),
    }
}

/// Serves a connection from its first message on.
///
/// A future reserves memory for everything that is ever moved into it. So the handshake has its own
/// boxed future, and the main loop only borrows the connection.
pub fn serve<S>(
    arrival: Arrival<S>,
    service: Arc<Service>,
    shutdown: Shutdown,
) -> impl Future<Output = ()> + Send
where
    S: AsyncRead + AsyncWrite + Unpin + Send,
{
    let opening = Box::pin(open(arrival, Arc::clone(&service), shutdown.clone()));
    async move {
        let Some(mut connection) = opening.await else { return };
        let (peer, session_id, connection_id) = connection.names();
        let ended = shutdown.run_until_stopped(connection.run()).await.unwrap_or(Ok(()));
        drop(connection);
        // As in ZooKeeper, the session keeps its full timeout, however the connection ended.
        service.connection_ended(session_id, connection_id, false);
        match ended {
            Ok(()) => tracing::debug!(%peer, session_id = %session_id, "connection ended"),
            Err(error) => {
                tracing::debug!(%peer, session_id = %session_id, %error, "connection broke");
            }
        }
    }
}

/// Opens the session of a connection. `None` if it gets none.
async fn open<S>(
    arrival: Arrival<S>,
    service: Arc<Service>,
    shutdown: Shutdown,
) -> Option<Box<Connection<S>>>
where
    S: AsyncRead + AsyncWrite + Unpin + Send,
{
    let peer = arrival.peer;
    let opened = shutdown.run_until_stopped(handshake::open(arrival, &service)).await?;
    match opened {
        Ok(opened) => {
            let opened = opened?;
            let session_id = opened.session_queue.session_id();
            tracing::debug!(%peer, session_id = %session_id, "session connected");
            Some(Box::new(Connection::new(opened, peer, Arc::clone(&service))))
        }
        Err(error) => {
            tracing::debug!(%peer, %error, "connection broke in its handshake");
            None
        }
    }
}
