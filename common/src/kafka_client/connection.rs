//! A connection to a broker: version negotiation, sending requests, waiting for responses.

mod login;

use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_protocol::additions::{REGISTRY_URL_TAG, data_of};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame::EncodedFrame;
use ottla_protocol::messages::ApiKey;
use ottla_protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::request::{ApiRequest, encode_request};
use ottla_protocol::response::{decode_header, decode_response};
use ottla_protocol::wire::{Decode, KafkaString, Reader, Segment, WireError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;

use super::error::ClientError;
use super::security::explain_tls_failure;
use super::transport::{End, Shared, Unanswered};
use super::versions::ApiVersionRanges;
use super::{ClientOptions, login_backoff};
use crate::net::{self, ResolvedAddress};
use crate::tasks;
use crate::tls::Stream;

/// How often a login is repeated that the broker refuses only because of the rate of logins.
const THROTTLED_LOGIN_RETRIES: usize = 3;

/// A connection to a broker. Clones share it. It closes when the last clone is dropped or after any
/// failure, and is not reopened: its owner makes a new one.
#[derive(Clone)]
pub struct Connection {
    inner: Arc<Inner>,
}

struct Inner {
    /// The queue of requests, shared with the tasks that read and write the socket.
    shared: Arc<Shared>,
    /// One permit, or place, for each request that may be in flight.
    places: Arc<Semaphore>,
    client_id: KafkaString,
    versions: ApiVersionRanges,
    registry_url: Option<String>,
    /// Set if the SASL login has to be repeated.
    session: Option<login::Session>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Connection").field(&self.inner.shared.address).finish()
    }
}

impl Connection {
    /// Connects to `address` (`host:port`), negotiates the API versions, and logs in if the options
    /// say so.
    // Boxed and not inlined, so that the callers' crates do not compile TLS and SASL again.
    #[inline(never)]
    pub fn connect<'a>(
        address: &'a str,
        options: &'a ClientOptions,
    ) -> BoxFuture<'a, Result<Self, ClientError>> {
        Box::pin(async move {
            let (mut backoff, mut retries) = (login_backoff(), 0..THROTTLED_LOGIN_RETRIES);
            loop {
                match Self::connect_in_time(address, options).await {
                    Err(error) if error.is_throttled_login() && retries.next().is_some() => {
                        tokio::time::sleep(backoff.next(fastrand::f64())).await;
                    }
                    result => return result,
                }
            }
        })
    }

    /// Like [`Self::connect`], for a caller that spaces out refused logins itself.
    pub fn connect_once<'a>(
        address: &'a str,
        options: &'a ClientOptions,
    ) -> BoxFuture<'a, Result<Self, ClientError>> {
        Box::pin(Self::connect_in_time(address, options))
    }

    async fn connect_in_time(address: &str, options: &ClientOptions) -> Result<Self, ClientError> {
        let timeout_ms = options.connect_timeout_ms;
        let resolved = resolve(address).await?;
        let open = || open(address, &resolved, options);
        let connect = async {
            let first = Self::from_stream(open().await?, address, options).await;
            let first = first.map_err(explain_tls_failure);
            match first {
                // Some servers close the connection when they do not know the version of
                // ApiVersions.
                Err(ClientError::Disconnected { .. }) => {
                    Self::negotiate(open().await?, address, options, &[0]).await
                }
                first => first,
            }
        };
        match timeout(Duration::from_millis(timeout_ms), connect).await {
            Ok(result) => result,
            Err(_) => Err(ClientError::Connect {
                address: address.to_owned(),
                reason: format!("timed out after {timeout_ms} ms"),
            }),
        }
    }

    /// Negotiates the API versions over an open stream to a broker.
    pub(crate) async fn from_stream<S>(
        stream: S,
        address: &str,
        options: &ClientOptions,
    ) -> Result<Self, ClientError>
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        Self::negotiate(stream, address, options, &[ApiVersionsRequest::MAX_VERSION, 0]).await
    }

    /// Requests the API versions in the first version of `attempts`. If the broker does not support
    /// it, tries the highest version that the broker's response names, or else the next of
    /// `attempts` (KIP-511).
    async fn negotiate<S>(
        stream: S,
        address: &str,
        options: &ClientOptions,
        attempts: &[i16],
    ) -> Result<Self, ClientError>
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let shared = Shared::start(address.to_owned(), stream, options);
        let mut connection = Inner {
            shared,
            places: Arc::new(Semaphore::new(options.in_flight_max.max(1))),
            client_id: KafkaString::from(options.client_id.as_str()),
            versions: ApiVersionRanges::default(),
            registry_url: None,
            session: None,
        };
        let request = ApiVersionsRequest {
            client_software_name: options.software_name.as_str().into(),
            client_software_version: options.software_version.as_str().into(),
            ..ApiVersionsRequest::default()
        };
        let mut attempts = attempts.iter().copied();
        let mut version = attempts.next().unwrap_or(0);
        loop {
            let frame = connection.dispatch(version, &request).await?.frame().await?;
            let response = decode_api_versions(frame, version)
                .map_err(|error| connection.wire_error(ApiKey::ApiVersions, error))?;
            let offered = ApiVersionRanges::new(&response);
            let error = ErrorCode::from_code(response.error_code);
            if error != ErrorCode::UnsupportedVersion {
                ClientError::check(|| format!("ApiVersions of {address}"), error, None::<&str>)?;
                connection.versions = offered;
                let url = data_of(&response.unknown_tagged_fields, REGISTRY_URL_TAG);
                connection.registry_url = url.map(|url| String::from_utf8_lossy(url).into());
                if let Some(login) = &options.security.sasl {
                    connection.open_session(login).await?;
                }
                return Ok(Self { inner: Arc::new(connection) });
            }
            let lower = |next: &i16| *next < version;
            let named = offered.best::<ApiVersionsRequest>(i16::MAX).filter(lower);
            version = match named.or_else(|| attempts.next().filter(lower)) {
                Some(next) => next,
                None => return Err(connection.unsupported::<ApiVersionsRequest>(&offered)),
            };
        }
    }

    pub fn address(&self) -> &str {
        &self.inner.shared.address
    }

    /// How long its oldest unanswered request has waited. A new one would wait behind that.
    pub fn waited(&self) -> Duration {
        self.inner.shared.waited()
    }

    pub fn is_closed(&self) -> bool {
        self.inner.shared.is_closed()
    }

    /// Closes it. Requests in flight fail.
    pub fn close(&self) {
        self.inner.shared.fail("the connection was closed");
    }

    /// Closes it when `event` completes, which gives the reason. Does not keep it open until then.
    pub fn close_on(&self, event: impl Future<Output = String> + Send + 'static) {
        let shared = Arc::clone(&self.inner.shared);
        tasks::spawn(async move {
            if let Some(reason) = shared.stop.run_until_cancelled(event).await {
                shared.fail(&reason);
            }
        });
    }

    /// The API versions that the broker supports.
    pub fn versions(&self) -> &ApiVersionRanges {
        &self.inner.versions
    }

    /// The URL of the schema registry that the broker serves, if it names one.
    pub fn registry_url(&self) -> Option<&str> {
        self.inner.registry_url.as_deref()
    }

    /// The highest version that both sides support, at most `limit`.
    pub fn version_of<R: ApiRequest>(&self, limit: i16) -> Result<i16, ClientError> {
        let version = self.inner.versions.best::<R>(limit);
        version.ok_or_else(|| self.inner.unsupported::<R>(&self.inner.versions))
    }

    /// Sends a request and waits for the response. Error codes in the response are not errors of
    /// this method.
    pub async fn send<R: ApiRequest>(&self, request: &R) -> Result<R::Response, ClientError> {
        self.dispatch(i16::MAX, request).await?.await
    }

    /// Sends a request, in version `version_max` at most, and returns a future for the response.
    /// Waits while the limit of requests in flight is reached. Requests that one task dispatches
    /// are sent in that order.
    pub async fn dispatch<R: ApiRequest>(
        &self,
        version_max: i16,
        request: &R,
    ) -> Result<Pending<R>, ClientError> {
        let version = self.version_of::<R>(version_max)?;
        let place = self.inner.place(R::KEY).await?;
        // Logs in again if that is due. The guard keeps this request out of another task's login.
        let _session = self.inner.live_session().await?;
        self.inner.enqueue(version, request, place)
    }

    /// Sends a request that has no response (Produce with acks=0) and returns a future that
    /// completes when it was written. Until then it counts as in flight, so that senders wait for a
    /// slow broker as with [`Connection::dispatch`].
    pub async fn dispatch_unanswered<R: ApiRequest>(
        &self,
        version_max: i16,
        request: &R,
    ) -> Result<Written, ClientError> {
        let version = self.version_of::<R>(version_max)?;
        let inner = &self.inner;
        let api = R::KEY.name();
        let place = inner.place(R::KEY).await?;
        let _session = inner.live_session().await?;
        let (written, receiver) = oneshot::channel();
        let end = End::Written(Unanswered { written, _place: place });
        inner.shared.enqueue(api, &|id| inner.encode(version, id, request), end)?;
        Ok(Written { receiver, shared: Arc::clone(&inner.shared), api })
    }
}

impl Inner {
    async fn dispatch<R: ApiRequest>(
        &self,
        version: i16,
        request: &R,
    ) -> Result<Pending<R>, ClientError> {
        self.enqueue(version, request, self.place(R::KEY).await?)
    }

    fn enqueue<R: ApiRequest>(
        &self,
        version: i16,
        request: &R,
        place: OwnedSemaphorePermit,
    ) -> Result<Pending<R>, ClientError> {
        let (answer, receiver) = oneshot::channel();
        let end = End::Answer { answer, place };
        self.shared.enqueue(R::KEY.name(), &|id| self.encode(version, id, request), end)?;
        let shared = Arc::clone(&self.shared);
        Ok(Pending { receiver, shared, version, request: PhantomData })
    }

    async fn place(&self, key: ApiKey) -> Result<OwnedSemaphorePermit, ClientError> {
        let place = Arc::clone(&self.places).acquire_owned().await;
        place.map_err(|_| self.shared.disconnected(key.name(), None))
    }

    fn encode<R: ApiRequest>(
        &self,
        version: i16,
        correlation_id: i32,
        request: &R,
    ) -> Result<EncodedFrame, ClientError> {
        let frame = encode_request(version, correlation_id, Some(&self.client_id), request)
            .map_err(|error| self.wire_error(R::KEY, error))?;
        if frame.segments.iter().any(|segment| matches!(segment, Segment::File(_))) {
            return Err(self.wire_error(R::KEY, WireError::FileInMemory));
        }
        Ok(frame)
    }

    fn wire_error(&self, key: ApiKey, error: WireError) -> ClientError {
        ClientError::Wire { address: self.shared.address.clone(), api: key.name(), error }
    }

    fn unsupported<R: ApiRequest>(&self, offered: &ApiVersionRanges) -> ClientError {
        ClientError::UnsupportedVersion {
            address: self.shared.address.clone(),
            api: R::KEY.name(),
            supported: format!("{} to {}", R::MIN_VERSION, R::MAX_VERSION),
            offered: offered
                .offered(R::KEY)
                .map_or("none".to_owned(), |(low, high)| format!("{low} to {high}")),
        }
    }
}

/// The future response to a request. Dropping it does not cancel the request.
pub struct Pending<R> {
    receiver: oneshot::Receiver<Result<Bytes, ClientError>>,
    shared: Arc<Shared>,
    version: i16,
    request: PhantomData<fn() -> R>,
}

impl<R: ApiRequest> Pending<R> {
    /// The version that the request was sent in, which determines the fields of its response.
    pub fn version(&self) -> i16 {
        self.version
    }

    async fn frame(mut self) -> Result<Bytes, ClientError> {
        (&mut self.receiver).await.unwrap_or_else(|_| Err(self.lost()))
    }

    fn lost(&self) -> ClientError {
        self.shared.disconnected(R::KEY.name(), None)
    }
}

impl<R: ApiRequest> Future for Pending<R> {
    type Output = Result<R::Response, ClientError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Poll::Ready(frame) = Pin::new(&mut self.receiver).poll(context) else {
            return Poll::Pending;
        };
        let frame = frame.unwrap_or_else(|_| Err(self.lost()));
        Poll::Ready(frame.and_then(|frame| {
            decode_response::<R::Response>(frame, self.version)
                .map(|(_, response)| response)
                .map_err(|error| {
                    let address = self.shared.address.clone();
                    ClientError::Wire { address, api: R::KEY.name(), error }
                })
        }))
    }
}

/// Completes when a request without a response was written to the socket. Dropping it does not
/// cancel the request.
pub struct Written {
    receiver: oneshot::Receiver<()>,
    shared: Arc<Shared>,
    api: &'static str,
}

impl Future for Written {
    type Output = Result<(), ClientError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let written = Pin::new(&mut self.receiver).poll(context);
        written.map(|written| written.map_err(|_| self.shared.lost(self.api)))
    }
}

/// Decodes an ApiVersions response. If it says that the version is unsupported, its body has
/// version 0.
fn decode_api_versions(frame: Bytes, version: i16) -> Result<ApiVersionsResponse, WireError> {
    let mut reader = Reader::new(frame.clone());
    decode_header(&mut reader, ApiKey::ApiVersions, version)?;
    let unsupported = reader.i16()? == ErrorCode::UnsupportedVersion.code();
    let version = if unsupported { 0 } else { version };
    let mut reader = Reader::new(frame);
    decode_header(&mut reader, ApiKey::ApiVersions, version)?;
    ApiVersionsResponse::decode(&mut reader, version)
}

async fn resolve(address: &str) -> Result<ResolvedAddress, ClientError> {
    let valid = address.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)
    });
    if !valid {
        return Err(ClientError::InvalidAddress { address: address.to_owned() });
    }
    net::resolve(address).await.map_err(|error| connect_error(address, &error))
}

fn connect_error(address: &str, error: &std::io::Error) -> ClientError {
    ClientError::Connect { address: address.to_owned(), reason: error.to_string() }
}

async fn open(
    address: &str,
    resolved: &ResolvedAddress,
    options: &ClientOptions,
) -> Result<Stream, ClientError> {
    let stream = resolved.connect().await.map_err(|error| connect_error(address, &error))?;
    // Boxed, since the state of a handshake is large.
    Box::pin(options.security.secure(address, stream)).await
}
