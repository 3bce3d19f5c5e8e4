//! Splits a client's byte stream into requests.
//!
//! All data is read into one buffer, and a complete request is split off without copying (small
//! ones are copied, so that they do not keep the buffer alive). Small requests start with a small
//! buffer that grows only when it fills up: ten thousand group members that send occasional
//! heartbeats need next to no memory.
//!
//! A large request gets its memory and its buffer at once, when its head has arrived. A connection
//! that has completed a request of half the size need not send the head first, so a steady
//! producer's batches are not copied. While others wait for memory, the rest must arrive at a pace.

use std::mem;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ottla_metadata::limits;
use ottla_protocol::ApiKey;
use tokio::io::AsyncRead;
use tokio::time::Instant;
use tokio_util::io::poll_read_buf;

use super::login_gate::Framing;
use super::memory::{MemoryAccount, Reservation};
use super::reply::Close;

/// The 4-byte size that precedes each request.
const SIZE_SIZE: usize = 4;

/// The growth factor of the buffer after a read has filled it.
const ROOM_GROWTH: usize = 4;

/// A request's header and body, with the memory that it reserves.
#[derive(Debug)]
pub(crate) struct Frame {
    /// Everything after the size field.
    pub bytes: Bytes,
    /// Drop this when the request is no longer in flight.
    pub reservation: Reservation,
}

#[derive(Debug)]
pub(crate) struct FrameReader {
    buffer: BytesMut,
    account: MemoryAccount,
    /// The memory of the request at the head of `buffer`: all that it needs, or none yet.
    reservation: Reservation,
    /// When an incomplete request got its memory or last advanced by a step, and its length then.
    step: Option<(Instant, usize)>,
    framing: Framing,
    sizes: RangeInclusive<usize>,
    /// The size of the largest request completed so far; 0 if none.
    largest: usize,
    /// The space to read into while the size of the next request is unknown.
    room: usize,
    /// When the first byte of the incomplete request arrived.
    started_at: Option<Instant>,
    paused_at: Option<Instant>,
    ended: bool,
}

impl FrameReader {
    pub(crate) fn new(frame_size_max: usize, account: MemoryAccount) -> Self {
        Self {
            buffer: BytesMut::new(),
            account,
            reservation: Reservation::default(),
            step: None,
            framing: Framing::Requests,
            sizes: limits::FRAME_SIZE_MIN..=frame_size_max,
            largest: 0,
            room: limits::READ_SIZE_MIN,
            started_at: None,
            paused_at: None,
            ended: false,
        }
    }

    /// Holds from the next frame on.
    pub(crate) fn set_framing(&mut self, framing: Framing, frame_size_max: usize) {
        (self.framing, self.sizes) = (framing, framing.sizes(frame_size_max));
    }

    /// Whether there is data that has not been returned as a request.
    pub(crate) fn has_bytes(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Whether the client has closed its sending side.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended
    }

    /// When the incomplete request must be complete.
    pub(crate) fn deadline(&self, timeout: Duration) -> Option<Instant> {
        let earned = Duration::from_secs(self.buffer.len() as u64 / limits::FRAME_RATE_MIN);
        self.started_at.map(|started_at| started_at + timeout + earned)
    }

    /// Whether an incomplete request holds memory.
    pub(crate) fn holds_memory(&self) -> bool {
        self.step.is_some()
    }

    /// When that request must have advanced by another step, if others wait for memory.
    pub(crate) fn step_deadline(&self) -> Option<Instant> {
        let (at, _) = self.step.filter(|_| self.account.is_contended())?;
        Some(at + limits::FRAME_STEP_TIMEOUT)
    }

    pub(crate) fn account(&mut self) -> &mut MemoryAccount {
        &mut self.account
    }

    /// Marks the client as not being read from, which suspends its deadline.
    pub(crate) fn pause(&mut self) {
        self.paused_at.get_or_insert_with(Instant::now);
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused_at.is_some()
    }

    /// Marks the client as being read from again.
    pub(crate) fn resume(&mut self) {
        if let Some(paused_at) = self.paused_at.take() {
            self.started_at = self.started_at.map(|started_at| started_at + paused_at.elapsed());
            self.step = self.step.map(|(at, length)| (at + paused_at.elapsed(), length));
        }
    }

    /// The next complete request, or `None` if more data has to be read first. Pending while its
    /// memory is unavailable.
    pub(crate) fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<Frame>, Close>> {
        let size = match self.announced() {
            Ok(Some(size)) if self.buffer.len() >= SIZE_SIZE + size => size,
            Ok(_) => return Poll::Ready(Ok(None)),
            Err(close) => return Poll::Ready(Err(close)),
        };
        if size > limits::FRAME_COPY_SIZE_MAX && self.reservation.size() == 0 {
            self.reservation = ready!(self.account.poll_reserve(context, size));
        }
        self.step = None;
        self.buffer.advance(SIZE_SIZE);
        let bytes = if size > limits::FRAME_COPY_SIZE_MAX {
            self.buffer.split_to(size).freeze()
        } else {
            self.buffer.copy_to_bytes_of(size)
        };
        if size > limits::READ_SIZE && self.buffer.is_empty() {
            // Otherwise the buffer would reclaim the request's allocation when it is freed, and
            // keep it.
            self.buffer = BytesMut::new();
            // The next request is probably large too, and what is read before its size is known
            // has to be copied.
            self.room = limits::READ_SIZE_MIN;
        }
        self.largest = self.largest.max(size);
        self.started_at = (!self.buffer.is_empty()).then(Instant::now);
        Poll::Ready(Ok(Some(Frame { bytes, reservation: mem::take(&mut self.reservation) })))
    }

    /// Reads available data. Ready when data has arrived or the client has closed its sending side.
    /// Also pending while a large request waits for its memory.
    pub(crate) fn poll_read<S: AsyncRead + Unpin>(
        &mut self,
        context: &mut Context<'_>,
        socket: &mut S,
    ) -> Poll<Result<(), Close>> {
        let total = match self.announced() {
            Ok(size) => size.map(|size| SIZE_SIZE + size),
            Err(close) => return Poll::Ready(Err(close)),
        };
        let length = self.buffer.len();
        let limit = match total {
            Some(total) if total > limits::READ_SIZE => {
                let goal = ready!(self.poll_goal(context, total));
                self.make_room(goal - length, goal - length);
                goal - length
            }
            _ => {
                let missing = total.unwrap_or(0).saturating_sub(length);
                self.make_room(missing.max(limits::READ_SIZE_MIN), self.room);
                (self.buffer.capacity() - length).min(limits::READ_SIZE)
            }
        };
        let mut target = (&mut self.buffer).limit(limit);
        let read = ready!(poll_read_buf(Pin::new(socket), context, &mut target))?;
        self.ended = read == 0;
        if read == limit {
            self.room = (ROOM_GROWTH * self.room).min(limits::READ_SIZE);
        }
        if read > 0 {
            self.started_at.get_or_insert_with(Instant::now);
        }
        let (length, step_size) =
            (self.buffer.len(), self.reservation.size() / limits::FRAME_STEPS);
        if self.step.is_some_and(|(_, before)| length >= before + step_size) {
            self.step = Some((Instant::now(), length));
        }
        Poll::Ready(Ok(()))
    }

    /// How much of a large request of `total` bytes may be in the buffer: its head, or all.
    fn poll_goal(&mut self, context: &mut Context<'_>, total: usize) -> Poll<usize> {
        if self.reservation.size() == 0 {
            if self.buffer.len() < limits::FRAME_HEAD_SIZE && total > 2 * self.largest {
                return Poll::Ready(limits::FRAME_HEAD_SIZE);
            }
            self.reservation = ready!(self.account.poll_reserve(context, total - SIZE_SIZE));
            self.step = Some((Instant::now(), self.buffer.len()));
        }
        Poll::Ready(total)
    }

    /// Makes sure that the buffer has space for `least` more bytes; if not, reserves `more`.
    fn make_room(&mut self, least: usize, more: usize) {
        if self.buffer.capacity() - self.buffer.len() < least {
            self.buffer.reserve(more.max(least));
        }
    }

    /// The validated size of the request at the head of the buffer, if its header has arrived.
    fn announced(&self) -> Result<Option<usize>, Close> {
        let mut head = self.buffer.as_ref();
        if self.largest == 0 {
            check_hello(head)?;
        }
        let Ok(announced) = head.try_get_i32() else { return Ok(None) };
        let (min, max) = (*self.sizes.start(), *self.sizes.end());
        let size = usize::try_from(announced).ok().filter(|size| (min..=max).contains(size));
        let Some(size) = size else {
            return Err(Close::FrameSize { size: i64::from(announced), min, max });
        };
        let has_header = || !matches!(self.framing.for_frame(head), Framing::BareTokens { .. });
        if size > limits::UNCHECKED_FRAME_SIZE_MAX && has_header() {
            let (Ok(key), Ok(version)) = (head.try_get_i16(), head.try_get_i16()) else {
                return Ok(None);
            };
            check_api(size, key, version)?;
        }
        Ok(Some(size))
    }
}

/// Recognizes other protocols that reach a Kafka port by mistake, for a helpful log message.
fn check_hello(head: &[u8]) -> Result<(), Close> {
    let protocol = match head.get(..4) {
        Some([0x15 | 0x16, 0x03, ..]) => "TLS",
        Some(b"GET " | b"POST" | b"HEAD" | b"PUT " | b"OPTI" | b"DELE" | b"CONN" | b"PRI ") => {
            "HTTP"
        }
        Some(b"SSH-") => "SSH",
        _ => return Ok(()),
    };
    Err(Close::OtherProtocol(protocol))
}

/// Validates the header of a large request before more memory is reserved for it.
fn check_api(size: usize, key: i16, version: i16) -> Result<(), Close> {
    match ApiKey::try_from(key) {
        Ok(api) if api != ApiKey::Produce && size > limits::PLAIN_FRAME_SIZE_MAX => {
            let (min, max) = (limits::FRAME_SIZE_MIN, limits::PLAIN_FRAME_SIZE_MAX);
            Err(Close::FrameSize { size: i64::try_from(size).unwrap_or(i64::MAX), min, max })
        }
        Ok(api) if api.has_version(version) || api == ApiKey::ApiVersions => Ok(()),
        _ => Err(Close::UnknownApi { size, key, version }),
    }
}

trait CopyToBytes {
    fn copy_to_bytes_of(&mut self, size: usize) -> Bytes;
}

impl CopyToBytes for BytesMut {
    /// Copies the first `size` bytes into a separate allocation (`copy_to_bytes` would share the
    /// buffer).
    fn copy_to_bytes_of(&mut self, size: usize) -> Bytes {
        let bytes = Bytes::copy_from_slice(self.get(..size).unwrap_or_default());
        self.advance(size);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::{AsyncWriteExt, DuplexStream, duplex};

    use super::super::memory::MemoryBudget;
    use super::*;

    /// Sends a request and reads until it is complete. Returns the buffer's capacity at that time.
    async fn exchange(
        reader: &mut FrameReader,
        client: &mut DuplexStream,
        server: &mut DuplexStream,
        size: usize,
    ) -> usize {
        let mut request = vec![0; SIZE_SIZE + size];
        request[..SIZE_SIZE].copy_from_slice(&u32::try_from(size).unwrap().to_be_bytes());
        request[SIZE_SIZE..][..2].copy_from_slice(&ApiKey::ApiVersions.code().to_be_bytes());
        client.write_all(&request).await.unwrap();
        loop {
            poll_fn(|context| reader.poll_read(context, server)).await.unwrap();
            let capacity = reader.buffer.capacity();
            let frame = poll_fn(|context| reader.poll_frame(context)).await.unwrap();
            if let Some(frame) = frame {
                assert_eq!(frame.bytes.len(), size);
                return capacity;
            }
        }
    }

    #[tokio::test]
    async fn small_requests_get_a_small_buffer() {
        let account = MemoryBudget::new(limits::FRAME_SIZE_MAX).account();
        let mut reader = FrameReader::new(limits::FRAME_SIZE_MAX, account);
        let (mut client, mut server) = duplex(1024 * 1024);
        for _ in 0..1_000 {
            let capacity = exchange(&mut reader, &mut client, &mut server, 200).await;
            assert!(capacity <= limits::READ_SIZE_MIN, "{capacity} bytes");
        }
        for _ in 0..10 {
            exchange(&mut reader, &mut client, &mut server, 50_000).await;
        }
        assert_eq!(reader.room, limits::READ_SIZE, "a busy connection gets a large buffer");
        exchange(&mut reader, &mut client, &mut server, 100_000).await;
        let capacity = exchange(&mut reader, &mut client, &mut server, 200).await;
        assert!(capacity <= limits::READ_SIZE_MIN, "{capacity} bytes after a large request");
    }
}
