//! Sends responses: in-memory parts by vectored writes, log file regions by `sendfile` from the
//! page cache. With TLS, both are copied into a chunk, which is encrypted when the socket has taken
//! the one before.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Buf;
use ottla_common::platform::platform;
use ottla_common::tls::TlsSession;
use ottla_metadata::limits;
use ottla_protocol::frame::EncodedFrame;
use ottla_protocol::wire::{FileRegion, Segment};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::reply::Close;
use super::transport::Transport;

const PAGE_SIZE: usize = 4096;

/// After this long without progress, a write is tried although the socket is not writable.
const PROBE_AFTER: Duration = Duration::from_millis(200);

/// Where in a page of memory a chunk begins. rustls copies each record to a few bytes behind the
/// start of a page. AMD processors copy ten times slower if the source is up to 32 bytes before
/// that place in its own page, which halves the throughput of a consumer.
const CHUNK_PAGE_OFFSET: usize = PAGE_SIZE / 2 + 16;

thread_local! {
    /// The plaintext of a chunk. It is needed only until it is encrypted, so connections share it.
    static CHUNK: RefCell<Vec<u8>> = RefCell::new(vec![0; limits::TLS_CHUNK_SIZE + PAGE_SIZE]);
}

#[derive(Debug)]
pub(crate) struct FrameWriter {
    pieces: VecDeque<Piece>,
    /// Responses that are not completely sent.
    frames: usize,
    /// The memory that `pieces` hold.
    memory_size: usize,
    /// When the client last accepted a byte, or the queue became non-empty.
    progress_at: Instant,
    /// When the client had accepted another [`limits::STEADY_SIZE`], or the queue became non-empty.
    steady_at: Instant,
    /// Bytes accepted since `steady_at`.
    accepted: usize,
    /// Whether the socket has not taken all of the last encrypted chunk.
    has_encrypted: bool,
}

/// A part of a response.
#[derive(Debug)]
struct Piece {
    segment: Segment,
    /// Memory that is freed only when the whole piece is sent.
    memory_size: usize,
    /// Whether the piece ends a response.
    is_last: bool,
}

impl Default for FrameWriter {
    fn default() -> Self {
        let now = Instant::now();
        Self {
            pieces: VecDeque::new(),
            frames: 0,
            memory_size: 0,
            progress_at: now,
            steady_at: now,
            accepted: 0,
            has_encrypted: false,
        }
    }
}

/// The memory that a response holds: its bytes and the descriptions of file regions.
pub(crate) fn memory_size(frame: &EncodedFrame) -> usize {
    frame.segments.iter().map(segment_size).sum()
}

fn segment_size(segment: &Segment) -> usize {
    let in_memory = match segment {
        Segment::Bytes(bytes) => bytes.len(),
        Segment::File(_) => 0,
    };
    size_of::<Piece>() + in_memory
}

impl FrameWriter {
    pub(crate) fn push(&mut self, frame: EncodedFrame) {
        if self.is_empty() {
            self.progress_at = Instant::now();
            self.steady_at = self.progress_at;
            self.accepted = 0;
        }
        self.frames += 1;
        let last = frame.segments.len().saturating_sub(1);
        for (index, segment) in frame.segments.into_iter().enumerate() {
            let memory_size = segment_size(&segment);
            self.memory_size += memory_size;
            self.pieces.push_back(Piece { segment, memory_size, is_last: index == last });
        }
    }

    /// Whether everything has been passed to the kernel.
    pub(crate) fn is_empty(&self) -> bool {
        self.pieces.is_empty() && !self.has_encrypted
    }

    /// Responses that are not completely sent.
    pub(crate) fn frames(&self) -> usize {
        self.frames
    }

    /// The memory of unsent responses.
    pub(crate) fn memory_size(&self) -> usize {
        self.memory_size
    }

    /// When the client last accepted a byte.
    pub(crate) fn progress_at(&self) -> Instant {
        self.progress_at
    }

    /// Since when the client has accepted less than [`limits::STEADY_SIZE`].
    pub(crate) fn steady_at(&self) -> Instant {
        self.steady_at
    }

    /// Writes until everything is sent (ready) or the socket is full (pending).
    pub(crate) fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        transport: &mut Transport,
    ) -> Poll<Result<(), Close>> {
        match transport {
            Transport::Plain(socket) => self.poll_write_plain(context, socket),
            Transport::Tls(session) => self.poll_write_tls(context, session),
        }
    }

    fn poll_write_tls(
        &mut self,
        context: &mut Context<'_>,
        session: &mut TlsSession,
    ) -> Poll<Result<(), Close>> {
        loop {
            while session.has_unsent() {
                let sent = ready!(session.poll_send(context))?;
                self.note_progress(sent);
            }
            self.has_encrypted = !self.pieces.is_empty();
            if !self.has_encrypted {
                return Poll::Ready(Ok(()));
            }
            CHUNK.with_borrow_mut(|memory| {
                let start = CHUNK_PAGE_OFFSET.wrapping_sub(memory.as_ptr().addr()) % PAGE_SIZE;
                let (chunk, _) = memory.split_at_mut(start).1.split_at_mut(limits::TLS_CHUNK_SIZE);
                let plaintext = self.take_chunk(chunk)?;
                session.encrypt(plaintext).map_err(Close::Socket)
            })?;
        }
    }

    /// Moves as much as fits from the front of the queue into `chunk`. Returns the part in use.
    fn take_chunk<'a>(&mut self, chunk: &'a mut [u8]) -> Result<&'a [u8], Close> {
        let mut filled = 0;
        while let Some(room @ [_, ..]) = chunk.get_mut(filled..)
            && let Some(piece) = self.pieces.front_mut()
        {
            let left = match &mut piece.segment {
                Segment::Bytes(bytes) => {
                    let (part, _) = room.split_at_mut(room.len().min(bytes.len()));
                    bytes.copy_to_slice(part);
                    filled += part.len();
                    bytes.len()
                }
                Segment::File(region) => {
                    let (part, _) = room.split_at_mut(room.len().min(region.length));
                    let read = region.file.read_at(part, region.position)?;
                    if read == 0 && region.length > 0 {
                        if filled == 0 {
                            return Err(Close::FileEnded { missing: region.length });
                        }
                        // Earlier responses are still sent; the next call fails.
                        break;
                    }
                    region.position += read as u64;
                    region.length -= read;
                    filled += read;
                    region.length
                }
            };
            if left == 0 {
                self.pop();
            }
        }
        Ok(chunk.split_at(filled).0)
    }

    fn poll_write_plain(
        &mut self,
        context: &mut Context<'_>,
        socket: &TcpStream,
    ) -> Poll<Result<(), Close>> {
        // The kernel calls a socket writable only when a third of its buffer is free. That can be
        // more than a megabyte, so a client that reads slowly would seem to read nothing.
        let is_probing = !self.is_empty() && self.progress_at.elapsed() >= PROBE_AFTER;
        while !self.pieces.is_empty() {
            let written = match socket.poll_write_ready(context)? {
                Poll::Ready(()) => socket.try_io(Interest::WRITABLE, || self.write_some(socket)),
                Poll::Pending if !is_probing => return Poll::Pending,
                Poll::Pending => match self.write_some(socket) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        return Poll::Pending;
                    }
                    written => written,
                },
            };
            match written {
                Ok(WriteProgress::Sent(sent)) => self.note_progress(sent),
                Ok(WriteProgress::FileEnded { missing }) => {
                    return Poll::Ready(Err(Close::FileEnded { missing }));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Poll::Ready(Err(Close::Socket(error))),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn note_progress(&mut self, sent: usize) {
        self.progress_at = Instant::now();
        self.accepted += sent;
        if self.accepted >= limits::STEADY_SIZE {
            self.steady_at = self.progress_at;
            self.accepted = 0;
        }
    }

    /// Performs one system call.
    fn write_some(&mut self, socket: &TcpStream) -> io::Result<WriteProgress> {
        if let Some(Piece { segment: Segment::File(region), .. }) = self.pieces.front_mut() {
            let FileRegion { file, position, length, .. } = &*region;
            let sent = platform().send_file(socket.as_fd(), file, *position, *length)?;
            if sent == 0 && region.length > 0 {
                return Ok(WriteProgress::FileEnded { missing: region.length });
            }
            region.position += sent as u64;
            region.length = region.length.saturating_sub(sent);
            if region.length == 0 {
                self.pop();
            }
            return Ok(WriteProgress::Sent(sent));
        }
        let in_memory = self.pieces.iter().map_while(|piece| match &piece.segment {
            Segment::Bytes(bytes) => Some(IoSlice::new(bytes)),
            Segment::File(_) => None,
        });
        let slices: Vec<_> = in_memory.take(limits::WRITE_PIECES_MAX).collect();
        let has_more = self.pieces.len() > slices.len();
        let sent = platform().send(socket.as_fd(), &slices, has_more)?;
        self.advance(sent);
        Ok(WriteProgress::Sent(sent))
    }

    /// Removes `sent` bytes from the in-memory pieces at the front.
    fn advance(&mut self, mut sent: usize) {
        while let Some(Piece { segment: Segment::Bytes(bytes), .. }) = self.pieces.front_mut() {
            let part = sent.min(bytes.len());
            bytes.advance(part);
            sent -= part;
            if !bytes.is_empty() {
                break;
            }
            self.pop();
        }
        assert_eq!(sent, 0, "the kernel took more than it was given");
    }

    fn pop(&mut self) {
        let Some(piece) = self.pieces.pop_front() else { return };
        self.memory_size -= piece.memory_size;
        self.frames -= usize::from(piece.is_last);
    }
}

enum WriteProgress {
    /// The kernel accepted this many bytes.
    Sent(usize),
    FileEnded {
        missing: usize,
    },
}
