//! The responses of one connection that are not yet passed to the writer, in request order.

use std::collections::VecDeque;
use std::task::{Context, Poll};

use ottla_protocol::frame::EncodedFrame;

use super::frame_writer::memory_size;
use super::memory::Reservation;
use super::reply::{BoxFuture, Close};

#[derive(Default)]
pub(crate) struct ReplyQueue {
    waiting: VecDeque<QueuedReply>,
    /// The memory of the responses that are ready.
    memory_size: usize,
    has_failed: bool,
}

struct QueuedReply {
    reply: ReplyState,
    /// The request's memory, released with the response; empty for parked requests.
    _reservation: Reservation,
}

enum ReplyState {
    Ready(EncodedFrame),
    Pending(BoxFuture<Result<EncodedFrame, Close>>),
}

impl ReplyQueue {
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether a response is missing, so that no later one may be sent.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// The memory of the responses that are ready.
    pub(crate) fn memory_size(&self) -> usize {
        self.memory_size
    }

    /// Appends a response that is ready. It holds no memory of its request.
    pub(crate) fn push_ready(&mut self, frame: EncodedFrame) {
        self.memory_size += memory_size(&frame);
        let reply = ReplyState::Ready(frame);
        self.waiting.push_back(QueuedReply { reply, _reservation: Reservation::default() });
    }

    /// Appends a pending response, with the memory that its request keeps until then.
    pub(crate) fn push_pending(
        &mut self,
        reply: BoxFuture<Result<EncodedFrame, Close>>,
        reservation: Reservation,
    ) {
        let reply = ReplyState::Pending(reply);
        self.waiting.push_back(QueuedReply { reply, _reservation: reservation });
    }

    /// Returns the first response when it is ready; `None` if the queue is empty. An error clears
    /// the queue: later responses must not be sent in place of the missing one.
    pub(crate) fn poll_next(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<EncodedFrame, Close>>> {
        let next = match self.waiting.front_mut().map(|waiting| &mut waiting.reply) {
            None => return Poll::Ready(None),
            Some(ReplyState::Ready(_)) => None,
            Some(ReplyState::Pending(future)) => match future.as_mut().poll(context) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(next) => Some(next),
            },
        };
        let taken = self.waiting.pop_front().map(|waiting| waiting.reply);
        let next = match (next, taken) {
            (None, Some(ReplyState::Ready(frame))) => {
                self.memory_size = self.memory_size.saturating_sub(memory_size(&frame));
                Some(Ok(frame))
            }
            (next, _) => next,
        };
        if let Some(Err(_)) = next {
            *self = Self { has_failed: true, ..Self::default() };
        }
        Poll::Ready(next)
    }
}
