//! The reader and writer tasks of a connection, and the queue of requests in flight that they
//! share.

use std::collections::VecDeque;
use std::io::ErrorKind::UnexpectedEof;
use std::io::IoSlice;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::StreamExt;
use ottla_protocol::frame::{EncodedFrame, FrameCodec, FrameError};
use ottla_protocol::wire::Segment;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_util::codec::{Decoder, FramedRead};
use tokio_util::sync::CancellationToken;

use super::ClientOptions;
use super::error::ClientError;
use crate::tasks;

/// The maximum number of bytes that the writer collects for one write.
const WRITE_BYTES: usize = 1 << 20;

/// Read as a size, the first bytes of TLS and HTTP are more than this. So a server of another
/// protocol is recognized, however large the later responses may be.
const FIRST_RESPONSE_BYTES_MAX: usize = 256 << 20;

/// After a response, the buffer has room for two more of its size, up to this, and takes at most
/// twice that. Otherwise most responses would take two reads.
const READ_AHEAD_BYTES_MAX: usize = 64 << 10;

const CLOSED: &str = "the broker closed the connection";

/// A request that waits for its response.
pub(super) struct InFlight {
    pub correlation_id: i32,
    pub api: &'static str,
    pub deadline: Instant,
    pub answer: oneshot::Sender<Result<Bytes, ClientError>>,
    /// Counts the request against the limit of requests in flight until it is dropped.
    pub _place: OwnedSemaphorePermit,
}

/// A request that gets no response (Produce with acks=0). It completes once it is written.
pub(super) struct Unanswered {
    pub written: oneshot::Sender<()>,
    /// As in [`InFlight`].
    pub _place: OwnedSemaphorePermit,
}

/// What completes a request.
pub(super) enum End {
    Answer { answer: oneshot::Sender<Result<Bytes, ClientError>>, place: OwnedSemaphorePermit },
    Written(Unanswered),
}

/// A request waiting to be written.
struct ToWrite {
    frame: EncodedFrame,
    unanswered: Option<Unanswered>,
}

/// The state that both tasks and the connection's handles share.
pub(super) struct Shared {
    pub address: String,
    state: Mutex<State>,
    /// The timeout for each response.
    pub request_timeout: Duration,
    pub stop: CancellationToken,
}

struct State {
    next_correlation_id: i32,
    in_flight: VecDeque<InFlight>,
    /// To the writer task; `None` once the connection has failed.
    to_write: Option<mpsc::UnboundedSender<ToWrite>>,
    /// Why the connection failed.
    failure: Option<String>,
}

impl Shared {
    pub(crate) fn start<S>(address: String, stream: S, options: &ClientOptions) -> Arc<Self>
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        // Bounded by the limit of requests in flight: each request in the channel holds a permit.
        let (to_write, requests) = mpsc::unbounded_channel();
        let shared = Arc::new(Self {
            address,
            state: Mutex::new(State {
                next_correlation_id: 0,
                in_flight: VecDeque::new(),
                to_write: Some(to_write),
                failure: None,
            }),
            request_timeout: Duration::from_millis(options.request_timeout_ms),
            stop: CancellationToken::new(),
        });
        let (read_half, write_half) = tokio::io::split(stream);
        let decoder = ResponseDecoder {
            codec: FrameCodec::new(options.response_bytes_max.min(FIRST_RESPONSE_BYTES_MAX)),
            later_codec: Some(FrameCodec::new(options.response_bytes_max)),
            progress_at: Instant::now(),
        };
        let frames = FramedRead::new(read_half, decoder);
        tasks::spawn(read_answers(Arc::clone(&shared), frames));
        tasks::spawn(write_requests(Arc::clone(&shared), write_half, requests));
        shared
    }

    /// Adds a request to the queue and hands its bytes to the writer under one lock, so that both
    /// have the same order. `encode` receives the correlation id. On an error nothing has changed.
    pub(crate) fn enqueue(
        &self,
        api: &'static str,
        encode: &dyn Fn(i32) -> Result<EncodedFrame, ClientError>,
        end: End,
    ) -> Result<(), ClientError> {
        let mut state = self.state.lock();
        let Some(to_write) = &state.to_write else {
            return Err(self.disconnected(api, state.failure.as_deref()));
        };
        let correlation_id = state.next_correlation_id;
        let frame = encode(correlation_id)?;
        let (in_flight, unanswered) = match end {
            End::Answer { answer, place } => {
                let deadline = Instant::now() + self.request_timeout;
                (Some(InFlight { correlation_id, api, deadline, answer, _place: place }), None)
            }
            End::Written(unanswered) => (None, Some(unanswered)),
        };
        if to_write.send(ToWrite { frame, unanswered }).is_err() {
            return Err(self.disconnected(api, state.failure.as_deref()));
        }
        state.next_correlation_id = correlation_id.wrapping_add(1) & i32::MAX;
        state.in_flight.extend(in_flight);
        Ok(())
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().to_write.is_none()
    }

    /// Closes the connection and fails the requests in flight.
    pub(crate) fn fail(&self, reason: &str) {
        let mut state = self.state.lock();
        state.to_write = None;
        state.failure.get_or_insert_with(|| reason.to_owned());
        let lost = std::mem::take(&mut state.in_flight);
        drop(state);
        self.stop.cancel();
        for request in lost {
            let _ = request.answer.send(Err(self.disconnected(request.api, Some(reason))));
        }
    }

    /// The error of a request that was dropped without a result because the connection failed.
    pub(crate) fn lost(&self, api: &'static str) -> ClientError {
        self.disconnected(api, self.state.lock().failure.as_deref())
    }

    pub(super) fn disconnected(&self, api: &'static str, reason: Option<&str>) -> ClientError {
        let reason = reason.unwrap_or("the connection was closed").to_owned();
        ClientError::Disconnected { address: self.address.clone(), api, reason }
    }

    /// How long the oldest request in flight has waited.
    pub(super) fn waited(&self) -> Duration {
        let left = self.deadline().map(|it| it.saturating_duration_since(Instant::now()));
        left.map_or(Duration::ZERO, |left| self.request_timeout.saturating_sub(left))
    }

    /// The deadline of the oldest request in flight.
    fn deadline(&self) -> Option<Instant> {
        self.state.lock().in_flight.front().map(|request| request.deadline)
    }

    /// Closes the connection because its oldest request timed out.
    fn time_out(&self) {
        let first = self.state.lock().in_flight.pop_front();
        if let Some(first) = first {
            let api = first.api;
            let timeout_ms = u64::try_from(self.request_timeout.as_millis()).unwrap_or(u64::MAX);
            let address = self.address.clone();
            let _ = first.answer.send(Err(ClientError::TimedOut { address, api, timeout_ms }));
            self.fail(&format!("a {api} request timed out after {timeout_ms} ms"));
        }
    }

    /// Passes a response to its request.
    fn deliver(&self, frame: Bytes) -> Result<(), &'static str> {
        let correlation_id = frame.first_chunk().copied().map(i32::from_be_bytes);
        let correlation_id = correlation_id.ok_or("a response without a header")?;
        let first = self.state.lock().in_flight.pop_front();
        let first = first.ok_or("a response without a request")?;
        if first.correlation_id != correlation_id {
            let reason = "a response with the correlation ID of another request";
            let _ = first.answer.send(Err(self.disconnected(first.api, Some(reason))));
            return Err(reason);
        }
        // The caller may have dropped its future.
        let _ = first.answer.send(Ok(frame));
        Ok(())
    }
}

/// Notes the progress of a response that arrives in parts. A large one on a slow line must not time
/// out, since its retry would be no faster.
struct ResponseDecoder {
    codec: FrameCodec,
    /// Replaces `codec` after the first response.
    later_codec: Option<FrameCodec>,
    /// When a read last ended in the middle of a response.
    progress_at: Instant,
}

impl Decoder for ResponseDecoder {
    type Item = Bytes;
    type Error = FrameError;

    fn decode(&mut self, bytes: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
        let frame = self.codec.decode(bytes)?;
        if frame.is_none() && !bytes.is_empty() {
            self.progress_at = Instant::now();
        }
        let expected = frame.as_ref().map_or(0, |frame| 2 * frame.len()).min(READ_AHEAD_BYTES_MAX);
        if bytes.is_empty() && bytes.capacity() < expected {
            bytes.reserve(2 * expected);
        }
        if let Some(codec) = self.later_codec.take_if(|_| frame.is_some()) {
            self.codec = codec;
        }
        Ok(frame)
    }
}

async fn read_answers<R>(shared: Arc<Shared>, mut frames: FramedRead<R, ResponseDecoder>)
where
    R: AsyncRead + Unpin,
{
    let timer = tokio::time::sleep(Duration::ZERO);
    tokio::pin!(timer);
    // The timer is only reset when it expires, not for each request. It never sleeps longer than
    // one timeout, so it cannot miss the deadline of a request that arrived in the meantime.
    loop {
        tokio::select! {
            () = shared.stop.cancelled() => return shared.fail("the connection was closed"),
            () = &mut timer => {
                let stalled_at = frames.decoder().progress_at + shared.request_timeout;
                match shared.deadline().map(|deadline| deadline.max(stalled_at)) {
                    Some(deadline) if deadline <= Instant::now() => return shared.time_out(),
                    Some(deadline) => timer.as_mut().reset(deadline),
                    None => timer.as_mut().reset(Instant::now() + shared.request_timeout),
                }
            }
            frame = frames.next() => {
                let reason = match frame {
                    Some(Ok(frame)) => match shared.deliver(frame) {
                        Ok(()) => continue,
                        Err(reason) => reason.to_owned(),
                    },
                    // TLS reports a connection that ends without its farewell as an error.
                    Some(Err(FrameError::Io(cause))) if cause.kind() == UnexpectedEof => {
                        CLOSED.to_owned()
                    }
                    Some(Err(error)) => error.to_string(),
                    None => CLOSED.to_owned(),
                };
                return shared.fail(&reason);
            }
        }
    }
}

async fn write_requests<W>(
    shared: Arc<Shared>,
    mut writer: W,
    mut requests: mpsc::UnboundedReceiver<ToWrite>,
) where
    W: AsyncWrite + Unpin,
{
    loop {
        let first = tokio::select! {
            () = shared.stop.cancelled() => return,
            first = requests.recv() => first,
        };
        let Some(first) = first else {
            return;
        };
        let mut outgoing = Outgoing::default();
        outgoing.push(first);
        while outgoing.remaining < WRITE_BYTES
            && let Ok(next) = requests.try_recv()
        {
            outgoing.push(next);
        }
        // Requests without a response have no deadline, so the write needs its own timeout. It
        // never expires before the initial deadline of a request that has one.
        let write = timeout(shared.request_timeout, async {
            writer.write_all_buf(&mut outgoing).await?;
            writer.flush().await
        });
        let written = tokio::select! {
            () = shared.stop.cancelled() => return,
            written = write => written,
        };
        match written {
            Ok(Ok(())) => outgoing.complete_unanswered(),
            Ok(Err(error)) => return shared.fail(&error.to_string()),
            Err(_) => return shared.fail("the broker did not read a request in time"),
        }
    }
}

/// Segments for the next vectored write.
#[derive(Default)]
struct Outgoing {
    segments: VecDeque<Bytes>,
    remaining: usize,
    unanswered: Vec<Unanswered>,
}

impl Outgoing {
    fn push(&mut self, request: ToWrite) {
        self.unanswered.extend(request.unanswered);
        for segment in request.frame.segments {
            // Clients never send file regions; the connection refuses them when it encodes.
            if let Segment::Bytes(bytes) = segment {
                self.remaining += bytes.len();
                self.segments.push_back(bytes);
            }
        }
    }

    /// Completes the requests without a response: everything was written.
    fn complete_unanswered(self) {
        for request in self.unanswered {
            // The caller may have dropped its future.
            let _ = request.written.send(());
        }
    }
}

impl Buf for Outgoing {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        self.segments.front().map_or(&[], |segment| segment)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let pairs = slices.iter_mut().zip(&self.segments);
        pairs.map(|(slice, segment)| *slice = IoSlice::new(segment)).count()
    }

    fn advance(&mut self, mut count: usize) {
        self.remaining -= count;
        while let Some(first) = self.segments.front_mut() {
            if count < first.len() {
                first.advance(count);
                return;
            }
            count -= first.len();
            self.segments.pop_front();
        }
    }
}
