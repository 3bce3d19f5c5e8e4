//! How a handler answers a request: with a response that is ready, or with a future that waits for
//! one.

use std::fmt;
use std::future::Future;
use std::pin::Pin;

use ottla_protocol::frame::EncodedFrame;
use ottla_protocol::wire::WireError;

pub(crate) type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send + 'static>>;

/// The result of a handler, whose effects are already ordered.
pub enum Reply {
    /// Ready to be sent.
    Now(EncodedFrame),
    /// Waits, for instance for records to be committed or to arrive. The future is polled once all
    /// earlier responses of the connection have been passed on, and dropped when the connection
    /// closes.
    Later(BoxFuture<Result<EncodedFrame, Close>>),
    /// Like `Later`, but may wait for minutes and keeps almost nothing of the request, so the
    /// request's memory is released immediately.
    Parked(BoxFuture<Result<EncodedFrame, Close>>),
    /// Sends nothing (Produce with `acks=0`).
    None,
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Now(frame) => write!(f, "Now({} bytes)", frame.size),
            Self::Later(_) => f.write_str("Later"),
            Self::Parked(_) => f.write_str("Parked"),
            Self::None => f.write_str("None"),
        }
    }
}

/// Why a connection closes. Earlier responses are still sent.
#[derive(Debug, thiserror::Error)]
pub enum Close {
    #[error("closed by the client")]
    ByClient,
    #[error("the broker is shutting down")]
    Stopping,
    #[error("socket error: {0}")]
    Socket(#[from] std::io::Error),
    /// The first bytes belong to another protocol.
    #[error("client speaks {0} to a Kafka listener: check its port and security.protocol")]
    OtherProtocol(&'static str),
    /// No TLS session came about.
    #[error("{0}")]
    Tls(String),
    /// The announced size of a request is out of range.
    #[error("request size {size} is out of range: {min} to {max} bytes are allowed")]
    FrameSize { size: i64, min: usize, max: usize },
    /// A large request whose header names no known API.
    #[error("request of {size} bytes for unknown API key {key}, version {version}")]
    UnknownApi { size: usize, key: i16, version: i16 },
    #[error("version {version} of API key {key} is not supported")]
    UnsupportedVersion { key: i16, version: i16 },
    /// A request that does not match its version's schema, or a response that cannot be encoded.
    #[error("malformed message: {0}")]
    Malformed(#[from] WireError),
    /// The client accepted too little of its responses for too long.
    #[error("client does not read its replies: {unread} bytes unread after {seconds} s")]
    NotReading {
        /// The memory of unread responses.
        unread: usize,
        /// The time limit.
        seconds: u64,
    },
    #[error("{0}")]
    TimedOut(&'static str),
    /// A log file ended before the region that was being sent.
    #[error("log file ended {missing} bytes before the end of a reply")]
    FileEnded { missing: usize },
    /// Closing is the answer, as for a failed Produce with `acks=0`.
    #[error("{0}")]
    Refused(String),
    /// An interceptor's fault, with its origin.
    #[error("closed by {0}")]
    Injected(String),
}

impl Close {
    /// Whether the reason is routine and deserves only a debug message.
    pub(crate) fn is_ordinary(&self) -> bool {
        match self {
            Self::ByClient | Self::Stopping | Self::Socket(_) | Self::Injected(_) => true,
            Self::Tls(_) => false,
            Self::TimedOut(_) | Self::OtherProtocol(_) | Self::FrameSize { .. } => false,
            Self::UnknownApi { .. } | Self::UnsupportedVersion { .. } | Self::Malformed(_) => false,
            Self::FileEnded { .. } | Self::Refused(_) | Self::NotReading { .. } => false,
        }
    }
}
