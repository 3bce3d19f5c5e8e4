//! A client's socket, with or without TLS, and the handshake that leads from one to the other.

use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use ottla_common::platform::platform;
use ottla_common::principal::Principal;
use ottla_common::tls::{Acceptor, HandshakeError, Stream, TlsSession};
use ottla_metadata::config::principal_mapping::PrincipalMapping;
use rustix::net::sockopt::set_socket_linger;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;

use super::{Close, ConnectionInfo, Identity};

#[derive(Debug)]
pub(crate) enum Transport {
    Plain(TcpStream),
    Tls(Box<TlsSession>),
}

impl Transport {
    /// Takes over a stream whose handshake, if any, is complete.
    pub(super) fn of(stream: Stream) -> Result<Self, Close> {
        if let Stream::Plain(socket) = stream {
            return Ok(Self::Plain(socket));
        }
        let unsent_max = ottla_metadata::limits::TLS_UNSENT_SIZE_MAX;
        platform().limit_unsent(stream.socket().as_fd(), unsent_max);
        let session = TlsSession::new(stream).map(Box::new);
        session.map(Self::Tls).ok_or_else(|| Close::Tls("TLS was not negotiated".to_owned()))
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(session) => session.socket(),
        }
    }

    /// Whether the client has disconnected. Not detected behind data that has not been read.
    pub(crate) fn has_ended(&mut self, context: &mut Context<'_>) -> bool {
        match self {
            Self::Plain(socket) => {
                let peeked = socket.poll_peek(context, &mut ReadBuf::new(&mut [0]));
                matches!(peeked, Poll::Ready(Ok(0) | Err(_)))
            }
            Self::Tls(session) => session.has_ended(context),
        }
    }

    /// Ends the connection in order. Sends TLS's `close_notify`; without it, OpenSSL reports an
    /// error.
    pub(crate) fn close(self) {
        if let Self::Tls(mut session) = self {
            session.close();
        }
    }

    /// Ends the connection with a TCP reset, which discards what has not been sent.
    pub(crate) fn reset(self) {
        let _ = set_socket_linger(self.socket(), Some(Duration::ZERO));
    }
}

impl AsyncRead for Transport {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_read(context, buffer),
            Self::Tls(session) => Pin::new(session).poll_read(context, buffer),
        }
    }
}

/// What a listener with TLS needs for its handshakes.
#[derive(Debug)]
pub(crate) struct ListenerTls {
    pub acceptor: Acceptor,
    pub principal_mapping: PrincipalMapping,
}

impl ListenerTls {
    /// Performs the handshake, and identifies the client.
    pub(crate) async fn accept(
        &self,
        socket: TcpStream,
        info: &ConnectionInfo,
        timeout: Duration,
    ) -> Result<Transport, Close> {
        let stream = match tokio::time::timeout(timeout, self.acceptor.accept(socket)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(HandshakeError::Closed)) => return Err(Close::ByClient),
            Ok(Err(HandshakeError::Io(error))) => return Err(Close::Socket(error)),
            Ok(Err(HandshakeError::Plaintext)) => {
                let reason = "client speaks plaintext to a TLS listener: check its port, or set \
                              its security.protocol to";
                return Err(Close::Tls(format!("{reason} {}", info.protocol)));
            }
            Ok(Err(refused @ HandshakeError::Refused(_))) => {
                return Err(Close::Tls(refused.to_string()));
            }
            Err(_) => return Err(Close::Tls("TLS handshake did not end in time".to_owned())),
        };
        self.identify(info, stream.peer_subject().as_deref())?;
        Transport::of(stream)
    }

    /// Unless a SASL login follows, the subject of the client's certificate becomes the
    /// connection's identity.
    pub(super) fn identify(
        &self,
        info: &ConnectionInfo,
        subject: Option<&str>,
    ) -> Result<(), Close> {
        if !info.protocol.has_sasl()
            && let Some(subject) = subject
        {
            let name = self.principal_mapping.apply(subject).ok_or_else(|| {
                Close::Tls(format!("no rule in ssl.principal.mapping.rules matches {subject:?}"))
            })?;
            info.set_identity(Identity { principal: Principal::user(&name), is_token: false });
        }
        Ok(())
    }
}
