//! Connections of Kafka clients that have the ensemble in their `bootstrap.servers`. They receive
//! the brokers and the partition leaders, and continue with the brokers.
//!
//! The answers come straight from the tree as this member has applied it. Kafka clients do not
//! authenticate here, so they see only nodes that everyone may read. Only the APIs in [`APIS`] are
//! served; any other request resets the connection, so that the client repeats it with a broker.
//! ApiVersions lists what the brokers serve (`broker_apis`).
//!
//! For each broker, a client gets one endpoint. If `kafka.listener.name` is set, it is that
//! listener, and brokers without it are left out. Otherwise it is the listener named `PLAINTEXT`,
//! or else the broker's first.
//!
//! Shortly after a client has received the brokers, its connection is closed. Otherwise librdkafka
//! would keep sending requests to the only address it is connected to, and topics that brokers
//! create on demand would never be created.

mod answers;
mod broker_apis;
mod directory;

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ottla_common::shutdown::Shutdown;
use ottla_protocol::ApiKey;
use ottla_protocol::frame::{EncodedFrame, FrameCodec, FrameError};
use ottla_protocol::messages::api_versions::ApiVersionsRequest;
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use ottla_protocol::messages::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::messages::init_producer_id::InitProducerIdRequest;
use ottla_protocol::messages::metadata::MetadataRequest;
use ottla_protocol::request::{ApiRequest, RequestHeader, decode_header};
use ottla_protocol::response::encode_response;
use ottla_protocol::wire::{Reader, WireError};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout_at};
use tokio_util::codec::Decoder;

use self::answers::ClusterView;
use self::directory::Directory;
use super::Arrival;
use crate::limits::{KAFKA_IDLE_MS, KAFKA_LINGER_MS, KAFKA_REQUEST_SIZE_MAX, KAFKA_STALL_MS};
use crate::requests::Service;

/// The supported APIs with their versions. InitProducerId only gets a retriable error: a producer
/// may send it here before it knows any broker.
pub(crate) const APIS: [(ApiKey, (i16, i16)); 5] = [
    (ApiKey::Metadata, (0, 13)),
    (ApiKey::FindCoordinator, (0, 6)),
    (ApiKey::ApiVersions, (0, 5)),
    (ApiKey::InitProducerId, (0, 5)),
    (ApiKey::DescribeCluster, (0, 2)),
];

/// Answers Kafka clients. Shared by all connections of a member.
#[derive(Debug)]
pub(crate) struct FrontEnd {
    service: Arc<Service>,
    listener: Option<String>,
    /// The last decoded state of the cluster. The next request reuses what has not changed.
    directory: Mutex<Arc<Directory>>,
}

#[derive(Debug, thiserror::Error)]
enum Close {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error("{0:?} of version {1} is not offered")]
    NotOffered(ApiKey, i16),
    #[error("{0}")]
    TimedOut(&'static str),
}

/// Whether a connection begins with a Kafka request: an allowed length, and an existing API and
/// version. `None` if there are too few bytes to tell.
pub(crate) fn is_kafka(read: &[u8]) -> Option<bool> {
    let Some(&[a, b, c, d, e, f, g, h]) = read.first_chunk() else {
        // An allowed length is so small that its first byte is 0.
        let may_be_short = read.first().is_none_or(|byte| *byte == 0);
        return if may_be_short { None } else { Some(false) };
    };
    let size = usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap_or(usize::MAX);
    let (key, version) = (i16::from_be_bytes([e, f]), i16::from_be_bytes([g, h]));
    // A ZooKeeper client's first request starts with version 0, which would be Produce version 0
    // here. No Kafka client sends that to a server that does not offer it.
    let is_known = ApiKey::try_from(key).is_ok() && (key, version) != (0, 0);
    Some((8..=KAFKA_REQUEST_SIZE_MAX).contains(&size) && is_known && version >= 0)
}

impl FrontEnd {
    /// `listener` is `kafka.listener.name`, see the module.
    pub(crate) fn new(service: Arc<Service>, listener: Option<String>) -> Self {
        Self { service, listener, directory: Mutex::default() }
    }

    pub(super) async fn serve(&self, arrival: Arrival, shutdown: Shutdown) {
        // `_connection` is a guard: it keeps the connection listed until this function returns.
        let Arrival { mut stream, peer, read, connection: _connection, .. } = arrival;
        let served = tokio::select! {
            served = self.serve_requests(&mut stream, read) => served,
            () = shutdown.stopped() => return,
        };
        match served {
            Ok(()) => tracing::debug!(%peer, "Kafka client left"),
            Err(Close::Frame(FrameError::Io(error))) => {
                tracing::debug!(%peer, %error, "connection of a Kafka client broke");
            }
            Err(error @ Close::NotOffered(..)) => {
                // franz-go sends some requests to its bootstrap servers in turn with the brokers.
                // It repeats them after a reset, but takes an orderly close for a missing login.
                let _ = stream.socket().set_zero_linger();
                tracing::debug!(%peer, %error, "connection of a Kafka client reset");
            }
            Err(error) => tracing::info!(%peer, %error, "connection of a Kafka client closed"),
        }
    }

    /// Answers requests one by one.
    async fn serve_requests<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        mut stream: S,
        mut read: BytesMut,
    ) -> Result<(), Close> {
        let mut frames = FrameCodec::new(KAFKA_REQUEST_SIZE_MAX);
        let stall = Duration::from_millis(KAFKA_STALL_MS);
        // When to close the connection; set once the client has received the brokers.
        let mut leaves_at = None;
        loop {
            while let Some(frame) = frames.decode(&mut read)? {
                let (answer, tells_brokers) = self.answer(frame)?;
                let sending = send(&mut stream, &answer);
                let sent = tokio::time::timeout(stall, sending).await;
                sent.map_err(|_| Close::TimedOut("the client does not read its replies"))??;
                if tells_brokers {
                    let until = Instant::now() + Duration::from_millis(KAFKA_LINGER_MS);
                    leaves_at.get_or_insert(until);
                }
            }
            // A request that has begun to arrive must be complete soon.
            let timeout_ms = if read.is_empty() { KAFKA_IDLE_MS } else { KAFKA_STALL_MS };
            let idle_at = Instant::now() + Duration::from_millis(timeout_ms);
            let deadline = leaves_at.unwrap_or(idle_at);
            let size = match timeout_at(deadline, stream.read_buf(&mut read)).await {
                Ok(size) => size.map_err(FrameError::from)?,
                Err(_) if leaves_at.is_some() => return Ok(()),
                Err(_) => return Err(Close::TimedOut("the client says nothing")),
            };
            if size == 0 {
                return Ok(());
            }
        }
    }

    /// The response to a request, and whether it contains brokers.
    fn answer(&self, frame: Bytes) -> Result<(EncodedFrame, bool), Close> {
        let mut body = Reader::new(frame);
        let header = decode_header(&mut body)?;
        // An ApiVersions request that is too new must not close the connection: the client reads
        // our range from a version 0 response and retries with a lower version (KIP-511).
        if header.unsupported_api_versions {
            let refusal = answers::unknown_api_versions();
            return Ok((encode_response(0, header.correlation_id, &refusal)?, false));
        }
        let (key, version) = (header.api_key, header.api_version);
        let offered = APIS.iter().find(|(offered, _)| *offered == key);
        if !offered.is_some_and(|(_, (min, max))| (*min..=*max).contains(&version)) {
            return Err(Close::NotOffered(key, version));
        }
        let directory = self.directory();
        let view =
            ClusterView { directory: &directory, listener: self.listener.as_deref(), version };
        let answer = match key {
            ApiKey::Metadata => {
                reply(&header, body, |request: &MetadataRequest| view.metadata(request))
            }
            ApiKey::FindCoordinator => reply(&header, body, |request: &FindCoordinatorRequest| {
                view.find_coordinator(request)
            }),
            ApiKey::ApiVersions => {
                reply(&header, body, |request: &ApiVersionsRequest| view.api_versions(request))
            }
            ApiKey::InitProducerId => reply(&header, body, |request: &InitProducerIdRequest| {
                view.init_producer_id(request)
            }),
            ApiKey::DescribeCluster => reply(&header, body, |request: &DescribeClusterRequest| {
                view.describe_cluster(request)
            }),
            _ => return Err(Close::NotOffered(key, version)),
        };
        let tells = matches!(key, ApiKey::Metadata | ApiKey::DescribeCluster);
        Ok((answer?, tells && view.knows_brokers()))
    }

    /// The current state of the cluster. Built without holding the lock; if two calls build it
    /// concurrently, one result is kept.
    fn directory(&self) -> Arc<Directory> {
        let machine = self.service.live().machine();
        let before = Arc::clone(&self.directory.lock());
        let directory = Directory::of(machine.tree(), &before);
        *self.directory.lock() = Arc::clone(&directory);
        directory
    }
}

fn reply<R: ApiRequest>(
    header: &RequestHeader,
    mut body: Reader,
    answer: impl FnOnce(&R) -> R::Response,
) -> Result<EncodedFrame, Close> {
    let request = R::decode(&mut body, header.api_version)?;
    Ok(encode_response(header.api_version, header.correlation_id, &answer(&request))?)
}

async fn send<S: AsyncWrite + Unpin>(stream: &mut S, answer: &EncodedFrame) -> Result<(), Close> {
    let bytes = answer.to_bytes()?;
    stream.write_all(&bytes).await.map_err(FrameError::from)?;
    stream.flush().await.map_err(FrameError::from)?;
    Ok(())
}
