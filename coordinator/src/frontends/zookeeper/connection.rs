//! A connection with a session: one task reads requests, submits them, and sends what is in the
//! outbox. The outbox is the connection's queue of replies and watch events.
//!
//! Each iteration submits all requests that have been read, up to the limit of requests in flight,
//! encodes everything in the outbox into one buffer, and writes that in one call. So a request that
//! does not have to wait is read, answered and sent without another task or queue in between.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use ottla_common::coordination::protocol::CoordinationError;
use ottla_common::process::held_memory::UNIT_SIZE;
use ottla_common::types::SessionId;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::Instant;

use super::handshake::Opened;
use super::messages::opcode;
use super::reply;
use super::translate::{self, Expected};
use crate::frontends::connections::ConnectionGuard;
use crate::limits::{CLOSE_DEADLINE_MS, FAILED_AUTHENTICATION_DELAY_MS, READER_STALL_MS};
use crate::requests::{Service, SessionQueue, Submission};
use crate::watches::{Closed, ConnectionId, Outbox, Outgoing};

/// How much is encoded at a time, in bytes.
const BATCH_SIZE: usize = 256 * 1024;

/// How much is read from the socket at a time, in bytes.
const READ_SIZE: usize = 64 * 1024;

thread_local! {
    /// The read buffer of all connections on this thread. A connection that waits for its client
    /// needs none.
    static READ_BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// An empty output buffer with a larger capacity than this is released, in bytes.
const KEPT_SIZE_MAX: usize = 4 * 1024;

/// Memory that a request needs in addition to its message, in bytes.
const REQUEST_OVERHEAD: usize = 256;

/// How often a session is kept alive while this member cannot accept its requests.
const KEEP_ALIVE: Duration = Duration::from_millis(100);

pub(crate) struct Connection<S> {
    peer: SocketAddr,
    service: Arc<Service>,
    stream: S,
    session_queue: SessionQueue,
    outbox: Outbox,
    /// This connection's counters, which the four-letter commands `cons` and `stat` show.
    stats: ConnectionGuard,
    input: Input,
    output: Output,
    /// How to answer the requests in flight, in their order.
    expected: VecDeque<Expected>,
    /// A reused buffer for what `fill_output` takes from the outbox; empty between calls.
    taken: Vec<Outgoing>,
    /// Numbers the requests for the session queue. The client's own xids are in `expected`.
    requests_ever: u64,
}

/// Data that was read and not processed yet.
struct Input {
    bytes: BytesMut,
    /// Whether the client has closed its side. Requests that were read are still answered.
    is_over: bool,
}

/// Data to be written.
#[derive(Default)]
struct Output {
    bytes: BytesMut,
    /// Whether the stream may still buffer written data.
    is_unflushed: bool,
    /// Whether the last reply was to a ping. The client is then idle, so the buffers are released.
    follows_ping: bool,
    /// The size last reported to the outbox, in units of [`UNIT_SIZE`].
    reported: usize,
    /// When the client was first seen to read nothing; `None` while it reads.
    stalled_since: Option<Instant>,
}

impl Output {
    /// Whether there is enough output for the outbox to count it.
    fn is_large(&self) -> bool {
        self.bytes.len() >= UNIT_SIZE
    }

    /// Counts the unwritten output towards the memory limit of all outboxes. Only whole units
    /// count, so that small replies do not take the lock.
    fn report(&mut self, outbox: &Outbox) {
        let units = self.bytes.len() / UNIT_SIZE;
        if units != self.reported {
            self.reported = units;
            outbox.set_sending(units * UNIT_SIZE);
        }
    }

    /// Whether the client has read nothing for too long. Must be called regularly.
    fn is_stalled(&mut self) -> bool {
        let since = *self.stalled_since.get_or_insert_with(Instant::now);
        !self.bytes.is_empty() && since.elapsed() >= Duration::from_millis(READER_STALL_MS)
    }
}

/// The progress of a connection's stream.
enum Exchanged {
    Read(usize),
    /// Output was written. If input was wanted too, all output was written.
    Written,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    pub(crate) fn new(opened: Opened<S>, peer: SocketAddr, service: Arc<Service>) -> Self {
        let Opened { stream, read, session_queue, outbox, stats } = opened;
        Self {
            peer,
            service,
            stream,
            session_queue,
            outbox,
            stats,
            input: Input { bytes: read, is_over: false },
            output: Output::default(),
            expected: VecDeque::new(),
            taken: Vec::new(),
            requests_ever: 0,
        }
    }

    /// The client's address, its session and its connection.
    pub(crate) fn names(&self) -> (SocketAddr, SessionId, ConnectionId) {
        (self.peer, self.session_queue.session_id(), self.session_queue.connection_id())
    }

    /// Serves requests until the client disconnects or the session ends.
    pub(crate) async fn run(&mut self) -> io::Result<()> {
        loop {
            let takes_more = self.take_requests()?;
            if !self.fill_output() {
                return Box::pin(self.finish(false)).await;
            }
            let is_busy = self.session_queue.is_busy();
            if self.input.is_over && takes_more && !is_busy {
                return Box::pin(self.finish(true)).await;
            }
            self.output.report(&self.outbox);
            // While a whole batch waits to be written, nothing more is read or encoded.
            let is_drained = self.output.bytes.len() < BATCH_SIZE;
            let can_read = takes_more && is_drained && !self.input.is_over;
            tokio::select! {
                biased;
                // Once the connection has ended, the requests that still wait are never answered.
                ended = self.session_queue.advance(), if is_busy => if ended.is_some() {
                    let stays_open = self.fill_output();
                    return Box::pin(self.finish(stays_open)).await;
                },
                exchanged = exchange(
                    &mut self.stream,
                    can_read.then_some(&mut self.input),
                    &mut self.output,
                ) => match exchanged? {
                    Exchanged::Read(0) => self.input.is_over = true,
                    // Its pings are not read at the moment, but the client is reading replies.
                    Exchanged::Written if !is_drained => {
                        self.service.touch(self.session_queue.session_id());
                    }
                    Exchanged::Read(_) | Exchanged::Written => {}
                },
                () = self.outbox.until_filled(), if is_drained => {}
                // The client does not read its replies, and its session has ended.
                () = self.outbox.until_closed(), if !is_drained => {
                    return Box::pin(self.finish(true)).await;
                }
                // Keeps the session alive while this member is too busy to read the client's pings.
                // Also disconnects a client that reads nothing while memory for replies is short.
                () = tokio::time::sleep(KEEP_ALIVE), if !takes_more || self.output.is_large() => {
                    if is_drained && !takes_more {
                        self.service.touch(self.session_queue.session_id());
                    }
                    if self.output.is_stalled() && self.outbox.memory().is_exhausted() {
                        self.outbox.memory().log_disconnect(self.peer);
                        return Err(io::ErrorKind::TimedOut.into());
                    }
                }
            }
        }
    }

    /// Submits the requests that have been read, as far as the limits allow. Returns whether there
    /// is room for more.
    fn take_requests(&mut self) -> io::Result<bool> {
        let size_max = self.service.options().zookeeper.message_size_max;
        let mut now_ms = None;
        loop {
            if !self.session_queue.has_place() || self.outbox.is_full() {
                return Ok(false);
            }
            let Some(message) = self.input.message(size_max)? else { return Ok(true) };
            let size = message.len();
            let malformed = |error| io::Error::new(io::ErrorKind::InvalidData, error);
            // Once per call, not per request: renews the session and reads the clock.
            let received_ms = *now_ms.get_or_insert_with(|| {
                self.service.touch(self.session_queue.session_id());
                self.service.clock().monotonic_ms()
            });
            let (expected, request) =
                translate::request(message, received_ms).map_err(malformed)?;
            self.input.bytes.advance(4 + size);
            self.stats.received(expected.op, expected.xid.into());
            self.requests_ever += 1;
            self.expected.push_back(expected);
            self.session_queue.submit(Submission {
                xid: self.requests_ever,
                request,
                size: size + REQUEST_OVERHEAD,
                permit: None,
            });
        }
    }

    /// Encodes what is in the outbox. Returns whether the connection stays open.
    fn fill_output(&mut self) -> bool {
        let clock = self.service.clock();
        while self.output.bytes.len() < BATCH_SIZE {
            let lives = self.outbox.take_now(BATCH_SIZE, &mut self.taken);
            if self.taken.is_empty() {
                self.rest_if_idle();
                return lives;
            }
            let (now_ms, wall_time_ms) = (clock.monotonic_ms(), clock.wall_time_ms());
            self.stats.sent(self.taken.len() as u64);
            for outgoing in self.taken.drain(..) {
                match outgoing {
                    Outgoing::Reply { zxid, result, .. } => {
                        // The outcome of the request is unknown. The client learns that from the
                        // end of the connection.
                        if matches!(result, Err(CoordinationError::Unavailable)) {
                            return false;
                        }
                        let Some(expected) = self.expected.pop_front() else { return false };
                        let latency_ms = now_ms.saturating_sub(expected.received_ms);
                        self.stats.answered(zxid.0, latency_ms, wall_time_ms);
                        self.output.follows_ping = expected.op == opcode::PING;
                        reply::put_reply(&expected, zxid, result, &mut self.output.bytes);
                    }
                    Outgoing::Watch(event) => reply::put_event(&event, &mut self.output.bytes),
                    // Only native clients have subscriptions.
                    Outgoing::Snapshot { .. } | Outgoing::Changes { .. } => {}
                }
            }
        }
        true
    }

    /// Releases memory if the client has only pinged. A busy client would need it again
    /// immediately, but many sessions only ping.
    fn rest_if_idle(&mut self) {
        if !self.output.follows_ping || !self.expected.is_empty() {
            return;
        }
        self.expected = VecDeque::new();
        self.taken = Vec::new();
        self.outbox.rest();
        self.session_queue.rest();
    }

    /// Sends the remaining output, if the client reads it in time. If `stays_open`, this includes
    /// what is still in the outbox.
    async fn finish(&mut self, mut stays_open: bool) -> io::Result<()> {
        let has_failed = Closed::Because(CoordinationError::AuthFailed);
        if self.outbox.closed() == Some(has_failed) {
            tokio::time::sleep(Duration::from_millis(FAILED_AUTHENTICATION_DELAY_MS)).await;
        }
        let sending = async {
            while !self.output.bytes.is_empty() {
                self.stream.write_all(&self.output.bytes).await?;
                self.output.bytes.clear();
                stays_open = stays_open && self.fill_output();
            }
            self.stream.shutdown().await
        };
        let deadline = Duration::from_millis(CLOSE_DEADLINE_MS);
        tokio::time::timeout(deadline, sending).await.unwrap_or(Ok(()))
    }
}

impl Input {
    /// The first message, if it is complete.
    fn message(&self, size_max: usize) -> io::Result<Option<&[u8]>> {
        let Some((length, rest)) = self.bytes.split_first_chunk() else { return Ok(None) };
        let length = usize::try_from(i32::from_be_bytes(*length)).ok();
        match length.filter(|length| *length <= size_max) {
            Some(length) => Ok(rest.get(..length)),
            None => Err(io::Error::new(io::ErrorKind::InvalidData, "a message is too long")),
        }
    }

    /// Reads what is available.
    fn poll_read<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        // Frees the allocation, so that a waiting connection holds no input buffer.
        if self.bytes.is_empty() {
            self.bytes = BytesMut::new();
        }
        READ_BUFFER.with_borrow_mut(|buffer| {
            buffer.resize(READ_SIZE, 0);
            let mut read = ReadBuf::new(buffer);
            let polled = Pin::new(stream).poll_read(context, &mut read)?;
            self.bytes.extend_from_slice(read.filled());
            polled.map(|()| Ok(read.filled().len()))
        })
    }
}

/// Writes output and reads input, until there is progress with either. Reads only if `input` is
/// given. Cancel safe: all progress is kept in `input` and `output`.
async fn exchange<S>(
    stream: &mut S,
    mut input: Option<&mut Input>,
    output: &mut Output,
) -> io::Result<Exchanged>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    poll_fn(|context| {
        let mut was_written = false;
        while !output.bytes.is_empty() {
            match Pin::new(&mut *stream).poll_write(context, &output.bytes)? {
                Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(size) => {
                    output.bytes.advance(size);
                    output.stalled_since = None;
                    output.is_unflushed = true;
                    was_written = output.bytes.is_empty() || input.is_none();
                }
                Poll::Pending => break,
            }
        }
        if output.is_unflushed && Pin::new(&mut *stream).poll_flush(context)?.is_ready() {
            output.is_unflushed = false;
        }
        let should_release = output.follows_ping || output.bytes.capacity() > KEPT_SIZE_MAX;
        if was_written && output.bytes.is_empty() && should_release {
            output.bytes = BytesMut::new();
        }
        if let Some(input) = &mut input
            && let Poll::Ready(size) = input.poll_read(stream, context)?
        {
            return Poll::Ready(Ok(Exchanged::Read(size)));
        }
        if was_written { Poll::Ready(Ok(Exchanged::Written)) } else { Poll::Pending }
    })
    .await
}
