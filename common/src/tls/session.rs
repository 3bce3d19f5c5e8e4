//! The server's side of a connection after its handshake, for servers that move much data over many
//! connections. Unlike a [`Stream`], it takes many records from the socket in one system call, and
//! gives its buffers back when the connection goes idle.

use std::io::{self, BufRead, ErrorKind, IoSlice, Write};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tokio_rustls::rustls::Connection;
use tokio_util::io::poll_read_buf;

use super::stream::Stream;

/// The bounds of one read from the socket, in bytes.
const READ_SIZE_MIN: usize = 4 * 1024;
const READ_SIZE_MAX: usize = 128 * 1024;

#[derive(Debug)]
pub struct TlsSession {
    socket: TcpStream,
    connection: Connection,
    /// Records that rustls has not seen yet. Holds no memory while the connection is idle.
    received: BytesMut,
}

impl TlsSession {
    /// Takes over a stream from [`Acceptor::accept`](super::Acceptor::accept). `None` for others.
    pub fn new(stream: Stream) -> Option<Self> {
        let Stream::Tls(stream) = stream else { return None };
        let TlsStream::Server(stream) = *stream else { return None };
        // Dropping the `BufReader` loses no data: the acceptor gives it a capacity of one byte, so
        // every read bypasses it.
        let (socket, mut connection) = stream.into_inner();
        // Lets `encrypt` take any amount at once.
        connection.set_buffer_limit(None);
        let (socket, connection) = (socket.into_inner(), connection.into());
        Some(Self { socket, connection, received: BytesMut::new() })
    }

    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Encrypts all of `bytes` and queues them. The caller bounds the queue by waiting for
    /// [`Self::poll_send`] before it adds more.
    pub fn encrypt(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.connection.writer().write_all(bytes)
    }

    pub fn has_unsent(&self) -> bool {
        self.connection.wants_write()
    }

    /// Passes queued records to the socket in one system call. Returns the bytes written.
    pub fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        match self.connection.write_tls(&mut Polled { socket: &mut self.socket, context }) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
            Ok(0) if self.has_unsent() => Poll::Ready(Err(ErrorKind::WriteZero.into())),
            sent => Poll::Ready(sent),
        }
    }

    /// Tells the peer that the connection ends, or why it failed, if the socket has room.
    pub fn close(&mut self) {
        self.connection.send_close_notify();
        let _ = self.poll_send(&mut Context::from_waker(Waker::noop()));
    }

    /// Whether the peer has disconnected or the connection has failed. Always false while there is
    /// unread plaintext.
    pub fn has_ended(&mut self, context: &mut Context<'_>) -> bool {
        matches!(self.poll_fill(context, READ_SIZE_MIN), Poll::Ready(Ok(false) | Err(_)))
    }

    /// Waits for plaintext. Returns false at the end of the stream, also if the peer did not
    /// announce it: many clients do not, and a protocol with frames notices a truncation itself.
    fn poll_fill(&mut self, context: &mut Context<'_>, size: usize) -> Poll<io::Result<bool>> {
        loop {
            if let Some(has_plaintext) = self.decrypt()? {
                return Poll::Ready(Ok(has_plaintext));
            }
            let read = self.poll_receive(context, size);
            if read.is_pending() {
                self.received = BytesMut::new();
                // rustls shrinks its own buffer before each read.
                let _ = self.connection.read_tls(&mut NothingYet);
            }
            if ready!(read)? == 0 {
                return Poll::Ready(Ok(false));
            }
        }
    }

    fn poll_receive(&mut self, context: &mut Context<'_>, size: usize) -> Poll<io::Result<usize>> {
        // Waits first, so that polling an idle connection allocates no buffer.
        ready!(self.socket.poll_read_ready(context))?;
        self.received.reserve(size.clamp(READ_SIZE_MIN, READ_SIZE_MAX));
        poll_read_buf(Pin::new(&mut self.socket), context, &mut self.received)
    }

    /// Decrypts what was received until there is plaintext (true) or the peer has announced the end
    /// (false). `None` if more has to be received.
    fn decrypt(&mut self) -> io::Result<Option<bool>> {
        loop {
            match self.connection.reader().fill_buf() {
                Ok(plaintext) => return Ok(Some(!plaintext.is_empty())),
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) if self.received.is_empty() => return Ok(None),
                Err(_) => {}
            }
            let taken = self.connection.read_tls(&mut self.received.as_ref())?;
            self.received.advance(taken);
            let processed = self.connection.process_new_packets();
            processed.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        }
    }
}

impl AsyncRead for TlsSession {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let mut has_plaintext = ready!(this.poll_fill(context, buffer.remaining()))?;
        while has_plaintext && buffer.remaining() > 0 {
            let mut reader = this.connection.reader();
            let plaintext = reader.fill_buf()?;
            let size = plaintext.len().min(buffer.remaining());
            buffer.put_slice(&plaintext[..size]);
            reader.consume(size);
            has_plaintext = this.decrypt()? == Some(true);
        }
        Poll::Ready(Ok(()))
    }
}

/// Lets rustls write to an asynchronous socket. `WouldBlock` means that the task will be woken.
struct Polled<'a, 'b> {
    socket: &'a mut TcpStream,
    context: &'a mut Context<'b>,
}

impl Write for Polled<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match Pin::new(&mut *self.socket).poll_write_vectored(self.context, slices) {
            Poll::Ready(written) => written,
            Poll::Pending => Err(ErrorKind::WouldBlock.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A source without data, for a `read_tls` whose only purpose is to shrink rustls' buffer.
struct NothingYet;

impl io::Read for NothingYet {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(ErrorKind::WouldBlock.into())
    }
}
