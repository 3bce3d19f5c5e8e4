//! Sends messages to one connected raft peer. A flush writes to the socket on the caller's thread,
//! because waking a task takes longer than most writes. What the socket does not accept is left to
//! the connection's task (`Link::run`). With TLS the task writes everything.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use ottla_common::coordination::codec::CodecError;
use ottla_common::tls::StreamWriter;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::Notify;

use super::WireMessage;
use crate::limits::{
    PEER_BYTES_QUEUED_MAX, PEER_FRAME_SIZE_MAX, PEER_MESSAGES_QUEUED_MAX, PEER_WRITE_DEADLINE_MS,
};

/// About how many bytes are encoded and written at a time.
const BATCH_SIZE: usize = 256 * 1024;

/// The most queued bytes that a flush encodes and writes itself. A longer queue is left to the
/// task, because encoding it would delay the caller.
const WRITTEN_AT_ONCE_MAX: usize = 64 * 1024;

/// The sending side of a connection.
pub(crate) struct Link<M> {
    sink: Sink,
    waiting: Mutex<Waiting<M>>,
    left_to_task: Notify,
}

enum Sink {
    Plain(OwnedWriteHalf),
    /// Only the task takes the lock.
    Tls(tokio::sync::Mutex<StreamWriter>),
}

struct Waiting<M> {
    messages: VecDeque<M>,
    /// The approximate size of the messages, in bytes.
    size: usize,
    /// Encoded messages that are not written yet.
    bytes: BytesMut,
    /// Whether it is the task's turn to write. The task writes outside the lock, so a flush must
    /// not write meanwhile: their bytes would interleave.
    is_tasks: bool,
}

impl<M: WireMessage> Link<M> {
    pub(crate) fn new(sink: StreamWriter) -> Self {
        let sink = match sink {
            StreamWriter::Plain(socket) => Sink::Plain(socket),
            encrypted @ StreamWriter::Tls(_) => Sink::Tls(encrypted.into()),
        };
        let (messages, bytes) = (VecDeque::new(), BytesMut::new());
        let waiting = Mutex::new(Waiting { messages, size: 0, bytes, is_tasks: false });
        Self { sink, waiting, left_to_task: Notify::new() }
    }

    /// Queues a message, to be written with the next [`Link::flush`]. Returns false, and drops the
    /// message, if too much is queued already.
    pub(crate) fn put(&self, message: M) -> bool {
        let mut waiting = self.waiting.lock();
        if waiting.size > PEER_BYTES_QUEUED_MAX
            || waiting.messages.len() >= PEER_MESSAGES_QUEUED_MAX
        {
            return false;
        }
        waiting.size += message.size();
        waiting.messages.push_back(message);
        true
    }

    /// Writes the queued messages, or leaves that to the task. Never blocks.
    pub(crate) fn flush(&self) {
        let mut waiting = self.waiting.lock();
        if waiting.is_tasks || waiting.messages.is_empty() {
            return;
        }
        // An error here occurs again in the task, which reports it.
        let is_written = waiting.size <= WRITTEN_AT_ONCE_MAX
            && waiting.encode().is_ok()
            && matches!(&self.sink, Sink::Plain(to) if write_now(to, &mut waiting.bytes).is_ok());
        if !is_written {
            waiting.is_tasks = true;
            drop(waiting);
            self.left_to_task.notify_one();
        }
    }

    /// The task: writes what [`Link::flush`] leaves to it, until the connection breaks.
    pub(crate) async fn run(&self) -> Result<Infallible, CodecError> {
        let deadline = Duration::from_millis(PEER_WRITE_DEADLINE_MS);
        loop {
            self.left_to_task.notified().await;
            while let Some(bytes) = self.next_batch()? {
                let written = tokio::time::timeout(deadline, self.write_all(bytes)).await;
                written.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
            }
        }
    }

    /// Returns the next bytes to write. `None` ends the task's turn: from then on, other threads
    /// may write.
    fn next_batch(&self) -> Result<Option<BytesMut>, CodecError> {
        let mut waiting = self.waiting.lock();
        waiting.encode()?;
        waiting.is_tasks = !waiting.bytes.is_empty();
        Ok(waiting.is_tasks.then(|| std::mem::take(&mut waiting.bytes)))
    }

    async fn write_all(&self, mut bytes: BytesMut) -> io::Result<()> {
        let socket = match &self.sink {
            Sink::Plain(socket) => socket,
            Sink::Tls(sink) => {
                let mut sink = sink.lock().await;
                sink.write_all(&bytes).await?;
                return sink.flush().await;
            }
        };
        while let Err(error) = write_now(socket, &mut bytes) {
            if error.kind() != io::ErrorKind::WouldBlock {
                return Err(error);
            }
            socket.writable().await?;
        }
        Ok(())
    }
}

fn write_now(socket: &OwnedWriteHalf, bytes: &mut BytesMut) -> io::Result<()> {
    while !bytes.is_empty() {
        match socket.try_write(bytes)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            size => bytes.advance(size),
        }
    }
    Ok(())
}

impl<M: WireMessage> Waiting<M> {
    /// Encodes queued messages, up to about [`BATCH_SIZE`].
    fn encode(&mut self) -> Result<(), CodecError> {
        while self.bytes.len() < BATCH_SIZE
            && let Some(message) = self.messages.front()
        {
            let start = self.bytes.len();
            if let Err(error) = encode(message, &mut self.bytes) {
                self.bytes.truncate(start);
                return Err(error);
            }
            self.size = self.size.saturating_sub(message.size());
            self.messages.pop_front();
        }
        Ok(())
    }
}

/// Appends a frame: a 4-byte length, which is filled in afterwards, and the message.
fn encode<M: WireMessage>(message: &M, bytes: &mut BytesMut) -> Result<(), CodecError> {
    let start = bytes.len();
    bytes.put_u32(0);
    rmp_serde::encode::write(&mut (&mut *bytes).writer(), message)?;
    let size = bytes.len() - start - 4;
    let length = u32::try_from(size).ok().filter(|_| size <= PEER_FRAME_SIZE_MAX);
    match (length, bytes.get_mut(start..start + 4)) {
        (Some(length), Some(place)) => {
            place.copy_from_slice(&length.to_be_bytes());
            Ok(())
        }
        _ => Err(CodecError::TooLong { size, size_max: PEER_FRAME_SIZE_MAX }),
    }
}
