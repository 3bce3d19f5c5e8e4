//! Serves one client's connection in one task: reads requests, dispatches them in order, sends the
//! responses in order.
//!
//! The task is one hand-written `poll`, because its four activities (dispatching a request, waiting
//! for a response, writing, reading) share state, and because a response that is ready immediately
//! is then sent without waking any task.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use ottla_common::process::held_memory::HeldMemory;
use ottla_common::shutdown::Shutdown;
use ottla_metadata::limits;
use ottla_protocol::ApiKey;
use ottla_protocol::frame::EncodedFrame;
use ottla_protocol::request::RequestHeader;
use ottla_protocol::wire::{KafkaString, Reader};
use tokio::time::{Instant, Sleep, sleep_until};

use super::frame_reader::FrameReader;
use super::frame_writer::FrameWriter;
use super::login_gate::Framing;
use super::memory::{MemoryBudget, Reservation};
use super::reply::{Close, Reply};
use super::reply_queue::ReplyQueue;
use super::transport::Transport;
use super::unread_replies::{MemoryLeft, UnreadReplies};
use super::{ConnectionInfo, Dispatch};

/// The limits of a connection.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionRules {
    /// `socket.request.max.bytes`.
    pub frame_size_max: usize,
    /// Requests in flight. At this number, no more are read.
    pub in_flight_max: usize,
    /// `connections.max.idle.ms`.
    pub idle_timeout: Duration,
    /// See [`limits::FRAME_TIMEOUT`].
    pub frame_timeout: Duration,
    /// See [`limits::WRITE_STALL_TIMEOUT`].
    pub write_stall_timeout: Duration,
}

impl Default for ConnectionRules {
    fn default() -> Self {
        Self {
            frame_size_max: limits::FRAME_SIZE_MAX,
            in_flight_max: limits::IN_FLIGHT_MAX,
            idle_timeout: limits::IDLE_TIMEOUT,
            frame_timeout: limits::FRAME_TIMEOUT,
            write_stall_timeout: limits::WRITE_STALL_TIMEOUT,
        }
    }
}

/// What all connections of the broker share.
#[derive(Clone, Debug)]
pub(crate) struct SharedState {
    /// Limits the memory of requests in flight.
    pub requests: MemoryBudget,
    /// Limits the memory of responses that clients have not read.
    pub unread: UnreadReplies,
    /// Ends all connections.
    pub shutdown: Shutdown,
}

/// Serves a connection until it closes. Returns the reason.
pub(crate) async fn run<D: Dispatch>(
    transport: Transport,
    info: Arc<ConnectionInfo>,
    dispatch: Arc<D>,
    rules: ConnectionRules,
    shared: SharedState,
) -> Close {
    let session = dispatch.open(&info);
    let mut connection = Connection::new(transport, Arc::clone(&info), rules, &shared);
    let shutdown = shared.shutdown;
    let start = |header, body| dispatch.dispatch(&info, &session, header, body);
    let mut dispatching = pin!(None);
    let mut stopped = pin!(shutdown.stopped());
    let mut is_stopping = false;
    let close = poll_fn(|context| {
        if !is_stopping && stopped.as_mut().poll(context).is_ready() {
            is_stopping = true;
            connection.close(Close::Stopping);
        }
        // A failed login or a withdrawn credential closes the connection from outside.
        if let Poll::Ready(close) = info.login.poll_ended(context) {
            connection.close(close);
        }
        connection.poll(context, dispatching.as_mut(), &start)
    })
    .await;
    match close {
        // Otherwise the kernel would keep the unsent data for as long as the client stays
        // connected.
        Close::NotReading { .. } => connection.transport.reset(),
        // franz-go takes an orderly close before its first response for a sign of wrong security
        // settings, and fails the application's records. After a reset it tries again.
        Close::Stopping if !connection.has_served() => connection.transport.reset(),
        _ => connection.transport.close(),
    }
    close
}

/// What a connection needs before it can dispatch the next request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    /// More data from the client.
    Bytes,
    /// Space for responses: this connection's own, or that of all connections.
    Room,
    /// The end of the client's quota throttling.
    Unmute,
    /// Nothing here: a handler or the memory budget wakes the task, or the connection is closing.
    Wakeup,
}

struct Connection {
    transport: Transport,
    info: Arc<ConnectionInfo>,
    reader: FrameReader,
    /// How the next frame is read. Changes only on SASL listeners, as the login proceeds.
    framing: Framing,
    writer: FrameWriter,
    /// Responses that are not ready, or follow one that is not.
    waiting: ReplyQueue,
    /// The memory of `waiting` and `writer`, as this connection's part of `unread`.
    held: HeldMemory,
    unread: UnreadReplies,
    /// The memory of the request that is being dispatched.
    reservation: Reservation,
    rules: ConnectionRules,
    /// One timer for all deadlines; see `poll_timer`.
    timer: Pin<Box<Sleep>>,
    /// When a request last arrived or a response last became ready.
    active_at: Instant,
    /// Set when reading has stopped. Pending responses can still be sent until the given time.
    closing: Option<(Close, Instant)>,
    /// How many requests were dispatched.
    requests: u64,
    /// How many of them were ApiVersions, before any other.
    greetings: u64,
    /// How many responses were passed to `writer`.
    responses: u64,
}

/// Iterations before the task yields to others.
const ROUNDS_PER_POLL: usize = 32;

impl Connection {
    fn new(
        transport: Transport,
        info: Arc<ConnectionInfo>,
        rules: ConnectionRules,
        shared: &SharedState,
    ) -> Self {
        let now = Instant::now();
        Self {
            transport,
            info,
            reader: FrameReader::new(rules.frame_size_max, shared.requests.account()),
            framing: Framing::default(),
            writer: FrameWriter::default(),
            waiting: ReplyQueue::default(),
            held: shared.unread.part(),
            unread: shared.unread.clone(),
            reservation: Reservation::default(),
            timer: Box::pin(sleep_until(now + rules.frame_timeout)),
            rules,
            active_at: now,
            closing: None,
            requests: 0,
            greetings: 0,
            responses: 0,
        }
    }

    /// Whether the client has had a response to anything but ApiVersions.
    fn has_served(&self) -> bool {
        self.responses > self.greetings
    }

    fn count_request(&mut self, api_key: ApiKey) {
        if api_key == ApiKey::ApiVersions && self.greetings == self.requests {
            self.greetings += 1;
        }
        self.requests += 1;
    }

    fn send(&mut self, response: EncodedFrame) {
        self.responses += 1;
        self.writer.push(response);
    }

    /// Stops reading. Pending responses are still sent for a short time.
    fn close(&mut self, close: Close) {
        if self.closing.is_none() {
            self.info.is_closing.store(true, Ordering::Relaxed);
            self.closing = Some((close, Instant::now() + limits::CLOSING_TIMEOUT));
        }
    }

    /// Makes all progress that is possible now. Ready when the connection is closed.
    ///
    /// `start` calls the handler of a request. `dispatching` holds its future until it has replied.
    fn poll<F, S>(
        &mut self,
        context: &mut Context<'_>,
        mut dispatching: Pin<&mut Option<F>>,
        start: &S,
    ) -> Poll<Close>
    where
        F: Future<Output = Result<Reply, Close>>,
        S: Fn(RequestHeader, Reader) -> F,
    {
        for _ in 0..ROUNDS_PER_POLL {
            let need = self.poll_dispatch(context, dispatching.as_mut(), start);
            self.poll_waiting(context);
            let written = self.writer.poll_write(context, &mut self.transport);
            self.held.set(self.unread_size());
            if let Poll::Ready(Err(close)) = written {
                return Poll::Ready(close);
            }
            if let Some(close) = self.finished(dispatching.is_some(), need) {
                return Poll::Ready(close);
            }
            match need {
                Need::Bytes => {}
                // Writing has made room for requests that have already arrived.
                Need::Room if self.has_room() => continue,
                Need::Unmute if self.has_disconnected(context) => {
                    return Poll::Ready(Close::ByClient);
                }
                Need::Room | Need::Unmute | Need::Wakeup => {
                    // The broker is the one that waits, so the request's deadline is suspended.
                    self.reader.pause();
                    if need != Need::Wakeup {
                        // Memory that is granted now would lie idle.
                        self.reader.account().leave_queue();
                    }
                    let polled = self.poll_timer(context, need);
                    // The throttling may have ended before the timer was set.
                    if need == Need::Unmute && self.muted_until().is_none() {
                        context.waker().wake_by_ref();
                    }
                    return polled;
                }
            }
            self.reader.resume();
            match self.reader.poll_read(context, &mut self.transport) {
                Poll::Pending => {
                    if self.reader.account().is_queued() {
                        self.reader.pause();
                    }
                    return self.poll_timer(context, need);
                }
                Poll::Ready(Ok(())) => {}
                // Nothing more can be sent either.
                Poll::Ready(Err(Close::Socket(error))) => return Poll::Ready(error.into()),
                Poll::Ready(Err(close)) => self.close(close),
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Dispatches the requests that have arrived, as far as there is room. Returns what is needed
    /// to continue.
    fn poll_dispatch<F, S>(
        &mut self,
        context: &mut Context<'_>,
        mut dispatching: Pin<&mut Option<F>>,
        start: &S,
    ) -> Need
    where
        F: Future<Output = Result<Reply, Close>>,
        S: Fn(RequestHeader, Reader) -> F,
    {
        loop {
            if let Some(future) = dispatching.as_mut().as_pin_mut() {
                let Poll::Ready(result) = future.poll(context) else { return Need::Wakeup };
                dispatching.set(None);
                self.accept(result);
                self.held.set(self.unread_size());
            }
            if self.closing.is_some() {
                return Need::Wakeup;
            }
            if !self.has_room() {
                return Need::Room;
            }
            if self.muted_until().is_some() {
                return Need::Unmute;
            }
            if self.info.protocol.has_sasl() {
                self.framing = self.info.login.framing();
                self.reader.set_framing(self.framing, self.rules.frame_size_max);
            }
            if self.info.peer_broker.get().is_some() {
                // Produce requests keep their memory until the followers have fetched.
                self.reader.account().allow_overdraft();
            }
            let frame = match self.reader.poll_frame(context) {
                Poll::Pending => return Need::Wakeup,
                Poll::Ready(Ok(None)) => return Need::Bytes,
                Poll::Ready(Ok(Some(frame))) => frame,
                Poll::Ready(Err(close)) => {
                    self.close(close);
                    return Need::Wakeup;
                }
            };
            self.active_at = Instant::now();
            self.reservation = frame.reservation;
            let framing = self.framing.for_frame(&frame.bytes);
            if framing != self.framing {
                self.info.login.set_framing(framing);
            }
            match framing.open(frame.bytes) {
                Ok((header, body)) => {
                    self.count_request(header.api_key);
                    dispatching.set(Some(start(detached(header), body)));
                }
                Err(error) => self.close(error.into()),
            }
        }
    }

    /// Queues or writes the result of a handler.
    fn accept(&mut self, result: Result<Reply, Close>) {
        let mut reservation = std::mem::take(&mut self.reservation);
        let reply = match result {
            _ if self.waiting.has_failed() => return,
            Ok(Reply::None) => return,
            Ok(Reply::Now(frame)) if self.waiting.is_empty() => return self.send(frame),
            Ok(Reply::Now(frame)) => return self.waiting.push_ready(frame),
            Ok(Reply::Later(future)) => future,
            Ok(Reply::Parked(future)) => {
                reservation = Reservation::default();
                future
            }
            Err(close) => return self.close(close),
        };
        self.waiting.push_pending(reply, reservation);
    }

    /// Passes the responses that are ready to the writer, in order.
    fn poll_waiting(&mut self, context: &mut Context<'_>) {
        while let Poll::Ready(Some(reply)) = self.waiting.poll_next(context) {
            match reply {
                Ok(frame) => {
                    self.active_at = Instant::now();
                    self.send(frame);
                }
                Err(close) => self.close(close),
            }
        }
    }

    /// The memory of responses that the client has not read.
    fn unread_size(&self) -> usize {
        self.waiting.memory_size() + self.writer.memory_size()
    }

    /// Whether another request may be started.
    fn has_room(&self) -> bool {
        let in_flight = self.waiting.len() + self.writer.frames();
        let unread_size_max = match self.unread.supply() {
            // Commits wait for its reports, and its session limits the responses.
            _ if self.info.is_follower.load(Ordering::Relaxed) => usize::MAX,
            MemoryLeft::Plenty => limits::REPLY_SIZE_QUEUED_MAX,
            MemoryLeft::Scarce => limits::UNREAD_REPLY_SIZE_MAX,
            // Followers keep being served, so that replicas stay in sync whatever clients do.
            MemoryLeft::Exhausted if self.info.peer_broker.get().is_some() => {
                limits::UNREAD_REPLY_SIZE_MAX
            }
            MemoryLeft::Exhausted => return false,
        };
        in_flight < self.rules.in_flight_max && self.unread_size() < unread_size_max
    }

    /// When the client's throttling ends, if it is throttled now.
    fn muted_until(&self) -> Option<Instant> {
        self.info.muted_until().filter(|until| *until > Instant::now())
    }

    /// Whether a client that is not being read from has disconnected. Not detected while earlier
    /// requests of the client are still buffered.
    fn has_disconnected(&mut self, context: &mut Context<'_>) -> bool {
        !self.reader.has_bytes() && self.transport.has_ended(context)
    }

    /// The reason for closing, if the client has disconnected, or if reading has stopped and
    /// everything is sent.
    fn finished(&mut self, is_busy: bool, need: Need) -> Option<Close> {
        if need == Need::Bytes && self.reader.has_ended() {
            return Some(Close::ByClient);
        }
        let is_idle = !is_busy && self.waiting.is_empty() && self.writer.is_empty();
        if is_idle { self.closing.take().map(|(close, _)| close) } else { None }
    }

    /// When the client must have accepted more of its responses, and the reason for closing if it
    /// has not. When memory is short, a trickle does not count: `steady_at` moves only with each
    /// `STEADY_SIZE` bytes, `progress_at` with every byte.
    fn stall_deadline(&self) -> Option<(Instant, Close)> {
        if self.writer.is_empty() {
            return None;
        }
        let unread = self.unread_size();
        let is_large = unread > limits::UNREAD_REPLY_SIZE_MAX;
        let (since, timeout) = match self.unread.supply() {
            MemoryLeft::Exhausted if self.held.size() > 0 => {
                (self.writer.steady_at(), limits::EXHAUSTED_STALL_TIMEOUT)
            }
            MemoryLeft::Scarce if is_large => {
                (self.writer.steady_at(), limits::SCARCE_STALL_TIMEOUT)
            }
            _ if is_large => (self.writer.progress_at(), self.rules.write_stall_timeout),
            _ => {
                let timeout = self.rules.idle_timeout.max(self.rules.write_stall_timeout);
                (self.writer.progress_at(), timeout)
            }
        };
        let close = Close::NotReading { unread, seconds: timeout.as_secs() };
        Some((since.checked_add(timeout)?, close))
    }

    /// The next deadline, and the reason for closing if it passes.
    fn deadline(&self) -> Option<(Instant, Close)> {
        if let Some((_, deadline)) = &self.closing {
            let what = "replies could not be sent in time before closing";
            return Some((*deadline, Close::TimedOut(what)));
        }
        let is_read = !self.reader.is_paused();
        let request = self.reader.deadline(self.rules.frame_timeout).filter(|_| is_read);
        let request = request.map(|deadline| (deadline, "request did not arrive in time"));
        let step = self.reader.step_deadline().filter(|_| is_read);
        let step = step.map(|at| (at, "request arrived too slowly while others waited for memory"));
        let is_idle = is_read && self.writer.is_empty() && self.waiting.is_empty();
        // Waiting for a quota is not idling. A timeout that overflows `Instant` never fires.
        let active_at = self.info.muted_until().map_or(self.active_at, |at| at.max(self.active_at));
        let idle_at = active_at.checked_add(self.rules.idle_timeout).filter(|_| is_idle);
        let idle = idle_at.map(|deadline| (deadline, "connection was idle for too long"));
        let timed_out = [request, step, idle].into_iter().flatten();
        let timed_out = timed_out.map(|(deadline, what)| (deadline, Close::TimedOut(what)));
        timed_out.chain(self.stall_deadline()).min_by_key(|(at, _)| *at)
    }

    /// When to check again how much memory all connections together have left, while this one holds
    /// some for its client or waits for room for responses. No wake-up announces a change.
    fn supply_check_at(&self, need: Need) -> Option<Instant> {
        let waits = need == Need::Room && self.unread.supply() != MemoryLeft::Plenty;
        let holds = self.held.size() > 0 && !self.writer.is_empty();
        let receives = self.reader.holds_memory() && !self.reader.is_paused();
        (waits || holds || receives).then(|| Instant::now() + limits::SUPPLY_CHECK_INTERVAL)
    }

    /// Closes the connection if a deadline has passed, and resumes reading if the client's
    /// throttling or the wait for memory is over. Otherwise makes sure that the task wakes at the
    /// next of these times. The timer is reset early only for an earlier time; later deadlines are
    /// found when it fires.
    fn poll_timer(&mut self, context: &mut Context<'_>, need: Need) -> Poll<Close> {
        let mut deadline = self.deadline();
        let due = deadline.as_ref().map(|(at, _)| *at).into_iter();
        let due = due.chain(self.muted_until()).chain(self.supply_check_at(need)).min();
        let Some(due) = due else { return Poll::Pending };
        if due < self.timer.deadline() {
            self.timer.as_mut().reset(due);
        }
        while self.timer.as_mut().poll(context).is_ready() {
            let now = Instant::now();
            if let Some((_, missed)) = deadline.take_if(|(at, _)| *at <= now) {
                let closing = self.closing.take().map(|(close, _)| close);
                return Poll::Ready(closing.unwrap_or(missed));
            }
            if due <= now {
                // Resume reading.
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            self.timer.as_mut().reset(due);
        }
        Poll::Pending
    }
}

/// Copies the header out of the request's buffer. A handler that waits keeps the header, and would
/// keep the whole request with it.
fn detached(header: RequestHeader) -> RequestHeader {
    RequestHeader {
        client_id: header.client_id.as_ref().map(KafkaString::detached),
        // Handlers do not use them.
        unknown_tagged_fields: Vec::new(),
        ..header
    }
}
