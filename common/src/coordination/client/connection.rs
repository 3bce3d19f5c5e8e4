//! Opens a client's connection to a member and performs the handshake.

use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use tokio::io::AsyncWriteExt;
use tokio_util::codec::{Framed, FramedRead, FramedWrite};

use super::super::codec::{CodecError, MessageCodec};
use super::super::login::CoordinatorLogin;
use super::super::protocol::{
    ClientHello, CoordinationError, PREAMBLE, PROTOCOL_VERSION, ServerFrame, ServerHello,
    SessionGrant,
};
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
    #[error(transparent)]
    Refused(#[from] CoordinationError),
}

/// Connects and performs the handshake, which may take at most `timeout`.
pub(crate) async fn connect(
    address: &str,
    login: &CoordinatorLogin,
    hello: &ClientHello,
    timeout: Duration,
) -> Result<MemberConnection, ConnectError> {
    let opening = tokio::time::timeout(timeout, open(address, login, hello));
    opening.await.unwrap_or(Err(ConnectError::NoAnswer))
}

async fn open(
    address: &str,
    login: &CoordinatorLogin,
    hello: &ClientHello,
) -> Result<MemberConnection, ConnectError> {
    let mut stream = login.dial(address).await.map_err(CodecError::from)?;
    stream.write_all(&PREAMBLE).await.map_err(CodecError::from)?;
    let mut framed = Framed::new(stream, MessageCodec::<ServerHello>::new());
    framed.send(hello).await?;
    let answer = framed.next().await.ok_or(ConnectError::NoAnswer)??;
    let grant = answer.session?;
    if answer.version > PROTOCOL_VERSION {
        return Err(CoordinationError::UnsupportedVersion.into());
    }
    // Frames that directly follow the hello are already in the read buffer.
    let parts = framed.into_parts();
    let (read, write) = parts.io.into_split();
    let mut frames = FramedRead::new(read, MessageCodec::new());
    *frames.read_buffer_mut() = parts.read_buf;
    Ok(MemberConnection { frames, requests: FramedWrite::new(write, MessageCodec::new()), grant })
}
