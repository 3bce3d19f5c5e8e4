//! The byte stream of a connection, with or without TLS. Writers must flush: TLS keeps what the
//! socket did not take at once.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use serde_bytes::ByteBuf;
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio_rustls::TlsStream;
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::certificate;
use super::subject::{self, Spelling};

type Encrypted = Box<TlsStream<BufReader<TcpStream>>>;

#[derive(Debug)]
pub enum Stream {
    Plain(TcpStream),
    Tls(Encrypted),
}

#[derive(Debug)]
pub enum StreamReader {
    Plain(OwnedReadHalf),
    Tls(ReadHalf<Encrypted>),
}

#[derive(Debug)]
pub enum StreamWriter {
    Plain(OwnedWriteHalf),
    Tls(WriteHalf<Encrypted>),
}

impl Stream {
    /// The subject of the peer's verified certificate as Java writes it, if it presented one.
    pub fn peer_subject(&self) -> Option<String> {
        subject::of(self.peer_certificate()?, Spelling::Java)
    }

    /// The same as the coordinators' `x509` ACLs have it, with fewer escapes.
    pub fn peer_x509_id(&self) -> Option<String> {
        subject::of(self.peer_certificate()?, Spelling::Minimal)
    }

    /// Whether the peer's verified certificate is for this host name or address.
    pub fn peer_has_name(&self, host: &str) -> bool {
        let both = self.peer_certificate().zip(certificate::server_name(host));
        both.is_some_and(|(own, name)| certificate::check_name(own, &name).is_ok())
    }

    /// The certificates that the peer has presented, in DER, its own first.
    pub fn peer_certificates(&self) -> Vec<ByteBuf> {
        let Self::Tls(stream) = self else { return Vec::new() };
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        chain.iter().map(|der| ByteBuf::from(der.to_vec())).collect()
    }

    /// A value that only the two ends of this TLS session share (RFC 9266); zeros without TLS.
    pub(crate) fn channel_binding(&self) -> io::Result<[u8; 32]> {
        let (zeros, label) = ([0; 32], b"EXPORTER-Channel-Binding");
        let Self::Tls(stream) = self else { return Ok(zeros) };
        let exported = match &**stream {
            TlsStream::Client(own) => own.get_ref().1.export_keying_material(zeros, label, None),
            TlsStream::Server(own) => own.get_ref().1.export_keying_material(zeros, label, None),
        };
        exported.map_err(io::Error::other)
    }

    fn peer_certificate(&self) -> Option<&CertificateDer<'static>> {
        match self {
            Self::Plain(_) => None,
            Self::Tls(stream) => stream.get_ref().1.peer_certificates()?.first(),
        }
    }

    /// The socket, for its addresses and options.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => stream.get_ref().0.get_ref(),
        }
    }

    /// Splits the stream, so that two tasks can use one direction each.
    pub fn into_split(self) -> (StreamReader, StreamWriter) {
        match self {
            Self::Plain(stream) => {
                let (reader, writer) = stream.into_split();
                (StreamReader::Plain(reader), StreamWriter::Plain(writer))
            }
            Self::Tls(stream) => {
                let (reader, writer) = tokio::io::split(stream);
                (StreamReader::Tls(reader), StreamWriter::Tls(writer))
            }
        }
    }
}

/// Forwards a poll to the variant's stream.
macro_rules! pass_on {
    ($self:ident, $poll:ident, $context:ident $(, $argument:ident)*) => {
        match $self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).$poll($context $(, $argument)*),
            Self::Tls(stream) => Pin::new(stream).$poll($context $(, $argument)*),
        }
    };
}

macro_rules! impl_read {
    ($name:ty) => {
        impl AsyncRead for $name {
            fn poll_read(
                self: Pin<&mut Self>,
                context: &mut Context<'_>,
                buffer: &mut ReadBuf<'_>,
            ) -> Poll<io::Result<()>> {
                pass_on!(self, poll_read, context, buffer)
            }
        }
    };
}

macro_rules! impl_write {
    ($name:ty) => {
        impl AsyncWrite for $name {
            fn poll_write(
                self: Pin<&mut Self>,
                context: &mut Context<'_>,
                bytes: &[u8],
            ) -> Poll<io::Result<usize>> {
                pass_on!(self, poll_write, context, bytes)
            }

            fn poll_write_vectored(
                self: Pin<&mut Self>,
                context: &mut Context<'_>,
                slices: &[io::IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                pass_on!(self, poll_write_vectored, context, slices)
            }

            fn is_write_vectored(&self) -> bool {
                match self {
                    Self::Plain(stream) => stream.is_write_vectored(),
                    Self::Tls(stream) => stream.is_write_vectored(),
                }
            }

            fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
                pass_on!(self, poll_flush, context)
            }

            fn poll_shutdown(
                self: Pin<&mut Self>,
                context: &mut Context<'_>,
            ) -> Poll<io::Result<()>> {
                pass_on!(self, poll_shutdown, context)
            }
        }
    };
}

impl_read!(Stream);
impl_read!(StreamReader);
impl_write!(Stream);
impl_write!(StreamWriter);
