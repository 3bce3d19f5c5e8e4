//! A handler's answer: whole, or a stream that a task fills while the peer reads it.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::{HeaderMap, StatusCode};
use tokio::sync::mpsc;

/// Pieces of a stream that may wait for the socket.
const PIECES_MAX: usize = 2;

#[derive(Debug)]
pub struct HttpResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    body: Body,
}

#[derive(Debug)]
pub(super) enum Body {
    Whole(Bytes),
    Stream(mpsc::Receiver<Result<Bytes, PeerGone>>),
}

/// Fills a streamed response. Dropping it ends the body.
#[derive(Debug)]
pub struct BodySender(mpsc::Sender<Result<Bytes, PeerGone>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the connection is closed")]
pub struct PeerGone;

impl HttpResponse {
    pub fn new(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Self {
        Self::of(status, content_type, Body::Whole(body.into()))
    }

    pub fn text(status: StatusCode, text: impl Into<Bytes>) -> Self {
        Self::new(status, "text/plain; charset=utf-8", text)
    }

    /// A response with status 200 whose body follows in pieces.
    pub fn stream(content_type: &'static str) -> (Self, BodySender) {
        let (sender, receiver) = mpsc::channel(PIECES_MAX);
        (Self::of(StatusCode::OK, content_type, Body::Stream(receiver)), BodySender(sender))
    }

    fn of(status: StatusCode, content_type: &'static str, body: Body) -> Self {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        Self { status, headers, body }
    }

    /// Appends a header. `name` is in lower case. Control characters in `value` become spaces.
    #[must_use]
    pub fn with_header(mut self, name: &'static str, value: &str) -> Self {
        if let Ok(value) = HeaderValue::from_bytes(value.replace(char::is_control, " ").as_bytes())
        {
            self.headers.append(HeaderName::from_static(name), value);
        }
        self
    }

    /// The whole body; empty if its stream is aborted.
    pub async fn into_bytes(self) -> Bytes {
        self.body.collect().await.map(|whole| whole.to_bytes()).unwrap_or_default()
    }

    pub(super) fn into_hyper(self) -> hyper::Response<Body> {
        let mut response = hyper::Response::new(self.body);
        (*response.status_mut(), *response.headers_mut()) = (self.status, self.headers);
        response
    }
}

impl BodySender {
    /// Waits while the peer is behind.
    pub async fn send(&self, piece: Bytes) -> Result<(), PeerGone> {
        self.0.send(Ok(piece)).await.map_err(|_| PeerGone)
    }

    /// Sends a server-sent event. Each line of `data` becomes a field, so that none ends the event.
    pub async fn event(&self, name: &str, data: &str) -> Result<(), PeerGone> {
        let mut event = format!("event: {}\n", name.replace(char::is_control, " "));
        for line in data.replace("\r\n", "\n").split(['\r', '\n']) {
            event.extend(["data: ", line, "\n"]);
        }
        event.push('\n');
        self.send(event.into()).await
    }

    /// Completes when the peer has left or the server stops.
    pub async fn closed(&self) {
        self.0.closed().await;
    }

    /// Breaks the connection, so that the peer does not take a part of the body for all of it.
    pub async fn abort(self) {
        let _ = self.0.send(Err(PeerGone)).await;
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = PeerGone;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, PeerGone>>> {
        match self.get_mut() {
            Self::Whole(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Whole(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Self::Stream(pieces) => pieces.poll_recv(context).map_ok(Frame::data),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Whole(bytes) if bytes.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Stream(_) => SizeHint::default(),
        }
    }
}
