//! Opens a client's connection to a member and performs the handshake.

use std::io;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{SinkExt, StreamExt};
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::codec::{Framed, FramedRead, FramedWrite};

use super::super::codec::{CodecError, MessageCodec};
use super::super::login::CoordinatorLogin;
use super::super::protocol::{
    ClientHello, CoordinationError, PREAMBLE, PROTOCOL_VERSION, ServerFrame, ServerHello,
    SessionGrant,
};
use crate::net::{ResolvedAddress, SLOW_LOOKUP, resolve};
use crate::tls::{StreamReader, StreamWriter};

/// A connection after the handshake.
pub(crate) struct MemberConnection {
    pub frames: FramedRead<StreamReader, MessageCodec<ServerFrame>>,
    pub requests: FramedWrite<StreamWriter, MessageCodec<ServerFrame>>,
    pub grant: SessionGrant,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    /// The network failed, or a message was invalid.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The member did not respond in time or closed the connection.
    #[error("the member did not complete the handshake")]
    NoAnswer,
    /// `members` is [`ServerHello::members`].
    #[error("{error}")]
    Refused { error: CoordinationError, members: Option<String> },
}

/// Resolves the first of `addresses`. While that is slow, the next ones are resolved too, and the
/// earliest result is returned: one name that hangs must not cost the session.
pub(crate) async fn first_resolved(
    addresses: &[String],
) -> Option<(String, io::Result<ResolvedAddress>)> {
    let lookups = (0..).zip(addresses).map(|(rank, address)| async move {
        if rank > 0 {
            sleep(SLOW_LOOKUP * rank).await;
        }
        (address.clone(), resolve(address).await)
    });
    lookups.collect::<FuturesUnordered<_>>().next().await
}

/// Connects and performs the handshake. The member may be silent for at most `timeout`.
pub(crate) async fn connect(
    address: &ResolvedAddress,
    login: &CoordinatorLogin,
    hello: &ClientHello,
    timeout: Duration,
) -> Result<MemberConnection, ConnectError> {
    let mut deadline = Instant::now() + timeout;
    let greeting = async {
        let mut stream = login.dial(address).await?;
        stream.write_all(&PREAMBLE).await?;
        let mut framed = Framed::new(stream, MessageCodec::<ServerHello>::new());
        framed.send(hello).await.map(|()| framed)
    };
    let mut framed = timeout_at(deadline, greeting).await.map_err(|_| ConnectError::NoAnswer)??;
    let ServerHello { version, session, members, .. } = loop {
        let answer = timeout_at(deadline, framed.next()).await.ok().flatten();
        match answer.ok_or(ConnectError::NoAnswer)?? {
            ServerHello { is_pending: true, .. } => deadline = Instant::now() + timeout,
            answer => break answer,
        }
    };
    let is_known = version <= PROTOCOL_VERSION;
    let grant = session
        .and_then(|grant| is_known.then_some(grant).ok_or(CoordinationError::UnsupportedVersion))
        .map_err(|error| ConnectError::Refused { error, members })?;
    // Frames that directly follow the hello are already in the read buffer.
    let parts = framed.into_parts();
    let (read, write) = parts.io.into_split();
    let mut frames = FramedRead::new(read, MessageCodec::new());
    *frames.read_buffer_mut() = parts.read_buf;
    Ok(MemberConnection { frames, requests: FramedWrite::new(write, MessageCodec::new()), grant })
}
