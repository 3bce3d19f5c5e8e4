//! Connections of Kafka clients that have the ensemble in their `bootstrap.servers`.
//!
//! The member finds a broker for such a connection (`search`), hands it over (`gateway`), and from
//! then on only carries its bytes (`relay`). Login, ACLs and all APIs are the broker's.
//!
//! While no broker runs, the client waits for one, and then its connection is reset.
//!
//! Brokers may run that cannot take the client: they are of a release without handovers, or this
//! member cannot reach the addresses that they advertise. A client that the member serves without a
//! login then gets answers from the nodes that everyone may read (`answers`), for the APIs in
//! [`APIS`]. Any other request resets the connection, so that the client repeats it elsewhere.
//! Shortly after the client has received the brokers, its connection is closed. Otherwise
//! librdkafka would keep sending requests to the only address it is connected to.

mod activity;
mod answers;
mod broker_apis;
mod directory;
mod gateway;
mod relay;
mod routes;
mod search;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use ottla_common::kerberos::{TICKET_SIZE_MAX, TICKET_TAG};
use ottla_common::shutdown::Shutdown;
use ottla_protocol::frame::{EncodedFrame, FrameCodec, FrameError};
use ottla_protocol::messages::api_versions::ApiVersionsRequest;
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use ottla_protocol::messages::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::messages::init_producer_id::InitProducerIdRequest;
use ottla_protocol::messages::metadata::MetadataRequest;
use ottla_protocol::request::{ApiRequest, RequestHeader, decode_header};
use ottla_protocol::response::encode_response;
use ottla_protocol::wire::{Reader, WireError};
use ottla_protocol::{ApiKey, Decode};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout_at};
use tokio_util::codec::Decoder;

use self::answers::ClusterView;
use self::directory::Directory;
pub(crate) use self::gateway::Gateway;
use self::gateway::Upstream;
use self::search::{Progress, Search};
use super::Arrival;
use crate::limits::{
    KAFKA_BARRED_MS, KAFKA_BROKER_WAIT_MS, KAFKA_LINGER_MS, KAFKA_LOGIN_WAIT_MS, KAFKA_NO_ROOM_MS,
    KAFKA_REQUEST_SIZE_MAX, KAFKA_STALL_MS,
};
use crate::requests::Service;

/// The APIs that the member can answer itself, with their versions. InitProducerId only gets a
/// retriable error: a producer may send it here before it knows any broker.
pub(crate) const APIS: [(ApiKey, (i16, i16)); 5] = [
    (ApiKey::Metadata, (0, 13)),
    (ApiKey::FindCoordinator, (0, 6)),
    (ApiKey::ApiVersions, (0, 5)),
    (ApiKey::InitProducerId, (0, 5)),
    (ApiKey::DescribeCluster, (0, 2)),
];

/// The name that Ottla's client has given itself in all releases.
const OWN_SOFTWARE: &str = "ottla";

/// Answers Kafka clients. Shared by all connections of a member.
#[derive(Debug)]
pub(crate) struct FrontEnd {
    service: Arc<Service>,
    /// `kafka.listener.name`.
    listeners: Vec<String>,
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
    #[error("no broker takes it")]
    NoBroker,
    #[error("a broker has refused it")]
    Refused,
    #[error("{0}")]
    Relay(std::io::Error),
}

/// Whether a connection begins with a Kafka request: an allowed length, and an existing API and
/// version; or with a Kerberos ticket. `None` if there are too few bytes to tell.
pub(crate) fn is_kafka(read: &[u8]) -> Option<bool> {
    let Some(&[a, b, c, d, e, f, g, h]) = read.first_chunk() else {
        // An allowed length is so small that its first byte is 0.
        let may_be_short = read.first().is_none_or(|byte| *byte == 0);
        return if may_be_short { None } else { Some(false) };
    };
    let size = usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap_or(usize::MAX);
    if e == TICKET_TAG {
        return Some((8..=TICKET_SIZE_MAX).contains(&size));
    }
    let (key, version) = (i16::from_be_bytes([e, f]), i16::from_be_bytes([g, h]));
    // A ZooKeeper client's first request starts with version 0, which would be Produce version 0
    // here. No Kafka client sends that to a server that does not offer it.
    let is_known = ApiKey::try_from(key).is_ok() && (key, version) != (0, 0);
    Some((8..=KAFKA_REQUEST_SIZE_MAX).contains(&size) && is_known && version >= 0)
}

impl FrontEnd {
    /// `listeners` is `kafka.listener.name`.
    pub(crate) fn new(service: Arc<Service>, listeners: Option<String>) -> Self {
        let names = listeners.iter().flat_map(|text| text.split(',')).map(str::trim);
        let listeners = names.filter(|name| !name.is_empty()).map(str::to_owned).collect();
        Self { service, listeners, directory: Mutex::default() }
    }

    pub(super) async fn serve(&self, mut arrival: Arrival, gateway: &Gateway, shutdown: Shutdown) {
        let peer = arrival.peer;
        let place = gateway.place_for(peer);
        let serving = async {
            let requests = self.serve_requests(&mut arrival, gateway, place.is_some());
            let Some(upstream) = Box::pin(requests).await? else { return Ok(()) };
            tracing::debug!(%peer, broker = %upstream.route.broker_id, "Kafka client handed over");
            let (read, live) = (std::mem::take(&mut arrival.read), self.service.live());
            let is_crowded = || gateway.is_crowded_for(peer.ip());
            let relayed = relay::relay(&mut arrival.stream, read, upstream, is_crowded, live).await;
            relayed.map_err(Close::Relay)
        };
        let served = shutdown.run_until_stopped(serving).await.unwrap_or(Err(Close::NoBroker));
        match served {
            Ok(()) => tracing::debug!(%peer, "Kafka client left"),
            Err(error @ (Close::Frame(FrameError::Io(_)) | Close::Refused)) => {
                // TLS's `close_notify`, if it can be sent at once.
                let _ = arrival.stream.shutdown().now_or_never();
                tracing::debug!(%peer, %error, "connection of a Kafka client ended");
            }
            Err(error @ (Close::NotOffered(..) | Close::NoBroker | Close::Relay(_))) => {
                // franz-go repeats a request after a reset, but takes an orderly close for a
                // missing login.
                let _ = arrival.stream.socket().set_zero_linger();
                tracing::debug!(%peer, %error, "connection of a Kafka client reset");
            }
            Err(error) => tracing::info!(%peer, %error, "connection of a Kafka client closed"),
        }
    }

    /// Answers requests one by one, until a broker takes the connection or it ends.
    async fn serve_requests(
        &self,
        arrival: &mut Arrival,
        gateway: &Gateway,
        has_place: bool,
    ) -> Result<Option<Upstream>, Close> {
        let mut frames = FrameCodec::new(KAFKA_REQUEST_SIZE_MAX);
        let after = |time_ms| Instant::now() + Duration::from_millis(time_ms);
        // When to close the connection: after the client has received the brokers, or when it has
        // had time enough to begin its login.
        let mut leaves_at = arrival.must_log_in.then(|| after(KAFKA_STALL_MS));
        let mut search = Search::new(&self.service, &self.listeners, gateway);
        let mut is_own_client = false;
        if !has_place {
            search.fail(arrival, Progress::Failed, "there is no room for it");
            leaves_at = Some(after(KAFKA_NO_ROOM_MS));
        }
        loop {
            while let Some(api) = next_api(&arrival.read) {
                let is_login = arrival.must_log_in || api == ApiKey::SaslHandshake.code();
                let wait = broker_wait(api, is_login, is_own_client);
                if let Some(upstream) = search.run(arrival, api, wait).await {
                    return Ok(Some(upstream));
                }
                match search.progress() {
                    Progress::Open => {}
                    Progress::Postponed | Progress::Failed if !is_login => {}
                    Progress::Postponed | Progress::Failed => return Err(Close::NoBroker),
                    Progress::Refused => return Err(Close::Refused),
                    Progress::Barred => {
                        tokio::time::sleep(Duration::from_millis(KAFKA_BARRED_MS)).await;
                        return Err(Close::NoBroker);
                    }
                }
                let Some(frame) = frames.decode(&mut arrival.read)? else { break };
                is_own_client |= is_own_greeting(frame.clone());
                let (answer, tells_brokers) = self.answer(frame, is_own_client)?;
                let send_by = leaves_at.filter(|_| !has_place).unwrap_or(after(KAFKA_STALL_MS));
                let sent = timeout_at(send_by, send(&mut arrival.stream, &answer)).await;
                sent.map_err(|_| Close::TimedOut("the client does not read its replies"))??;
                if tells_brokers {
                    let until = after(KAFKA_LINGER_MS);
                    leaves_at = Some(leaves_at.map_or(until, |earlier| earlier.min(until)));
                }
            }
            let reading = arrival.stream.read_buf(&mut arrival.read);
            match timeout_at(leaves_at.unwrap_or(after(KAFKA_STALL_MS)), reading).await {
                Ok(Ok(0)) | Err(_) => return Ok(None),
                Ok(read) => read.map_err(FrameError::from)?,
            };
            // A timeout never ends a read that is ready.
            if leaves_at.is_some_and(|at| at <= Instant::now()) {
                return Ok(None);
            }
        }
    }

    /// The response to a request, and whether it contains brokers.
    fn answer(&self, frame: Bytes, is_own_client: bool) -> Result<(EncodedFrame, bool), Close> {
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
        let view = ClusterView { directory: &directory, listeners: &self.listeners, version };
        // A response without brokers makes librdkafka forget its bootstrap servers too, for good.
        // Ottla's commands need it to explain an outage.
        if key != ApiKey::ApiVersions && !view.knows_brokers() && !is_own_client {
            return Err(Close::NoBroker);
        }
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

/// How long a request of `api` waits while no broker runs. ApiVersions is answered at once if the
/// member may do so, since some clients wait only two seconds for it.
fn broker_wait(api: i16, is_login: bool, is_own_client: bool) -> Duration {
    Duration::from_millis(if is_login {
        KAFKA_LOGIN_WAIT_MS
    } else if is_own_client || api == ApiKey::ApiVersions.code() {
        0
    } else {
        KAFKA_BROKER_WAIT_MS
    })
}

/// Whether a request is ApiVersions from Ottla's own client.
fn is_own_greeting(frame: Bytes) -> bool {
    let mut body = Reader::new(frame);
    decode_header(&mut body).is_ok_and(|header| {
        header.api_key == ApiKey::ApiVersions
            && !header.unsupported_api_versions
            && ApiVersionsRequest::decode(&mut body, header.api_version)
                .is_ok_and(|request| request.client_software_name.as_str() == OWN_SOFTWARE)
    })
}

/// The API of the request that `read` begins with, once that much has arrived. A Kerberos ticket
/// counts as the SaslHandshake that its client has left out, as sarama before 1.46.1 does.
fn next_api(read: &[u8]) -> Option<i16> {
    Some(match *read.first_chunk()? {
        [_, _, _, _, TICKET_TAG, _] => ApiKey::SaslHandshake.code(),
        [_, _, _, _, high, low] => i16::from_be_bytes([high, low]),
    })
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
