//! Scenarios of one connection, with the test as the broker.

use bytes::BytesMut;
use futures_util::future::join_all;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ApiKey;
use ottla_protocol::messages::api_versions::response::ApiVersion;
use ottla_protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use ottla_protocol::messages::sasl_authenticate::SaslAuthenticateResponse;
use ottla_protocol::messages::sasl_handshake::SaslHandshakeResponse;
use ottla_protocol::request::{ApiRequest, RequestHeader, decode_header};
use ottla_protocol::response::{ApiResponse, encode_response};
use ottla_protocol::wire::{Decode, Reader};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::net::TcpListener;

use super::*;

/// The broker's end of a connection, controlled by the test.
struct FakeBroker {
    stream: DuplexStream,
}

impl FakeBroker {
    /// The next request; `None` if the client has closed the connection.
    async fn receive(&mut self) -> Option<(RequestHeader, Reader)> {
        let length = self.stream.read_i32().await.ok()?;
        let mut frame = BytesMut::zeroed(usize::try_from(length).unwrap());
        self.stream.read_exact(&mut frame).await.unwrap();
        let mut reader = Reader::new(frame.freeze());
        Some((decode_header(&mut reader).unwrap(), reader))
    }

    async fn answer(&mut self, version: i16, correlation_id: i32, response: &impl ApiResponse) {
        let frame = encode_response(version, correlation_id, response).unwrap();
        self.stream.write_all(&frame.to_bytes().unwrap()).await.unwrap();
    }

    async fn answer_api_versions(&mut self) {
        let (header, _) = self.receive().await.unwrap();
        assert_eq!(header.api_key, ApiKey::ApiVersions);
        self.answer(header.api_version, header.correlation_id, &offered(ErrorCode::None)).await;
    }

    async fn receive_heartbeat(&mut self) -> (RequestHeader, HeartbeatRequest) {
        let (header, mut reader) = self.receive().await.unwrap();
        let request = HeartbeatRequest::decode(&mut reader, header.api_version).unwrap();
        (header, request)
    }

    async fn answer_heartbeat(&mut self, header: &RequestHeader, throttle_time_ms: i32) {
        let response = HeartbeatResponse { throttle_time_ms, ..Default::default() };
        self.answer(header.api_version, header.correlation_id, &response).await;
    }
}

fn offered(error: ErrorCode) -> ApiVersionsResponse {
    let range = |api_key: ApiKey, min_version, max_version| ApiVersion {
        api_key: api_key.code(),
        min_version,
        max_version,
        ..Default::default()
    };
    ApiVersionsResponse {
        error_code: error.code(),
        api_keys: vec![range(ApiKey::Heartbeat, 0, 3), range(ApiKey::ApiVersions, 0, 2)],
        ..Default::default()
    }
}

fn stream() -> (DuplexStream, FakeBroker) {
    let (client, broker) = tokio::io::duplex(1 << 16);
    (client, FakeBroker { stream: broker })
}

async fn connected(options: ClientOptions) -> (Connection, FakeBroker) {
    let (client, mut broker) = stream();
    let connect = Connection::from_stream(client, "broker:9092", &options);
    let (connection, ()) = tokio::join!(connect, broker.answer_api_versions());
    (connection.unwrap(), broker)
}

fn heartbeat(generation_id: i32) -> HeartbeatRequest {
    HeartbeatRequest { generation_id, ..Default::default() }
}

/// More than the duplex stream buffers before the broker reads.
fn large_heartbeat() -> HeartbeatRequest {
    let text = "x".repeat(30_000);
    HeartbeatRequest {
        group_id: text.as_str().into(),
        member_id: text.as_str().into(),
        group_instance_id: Some(text.as_str().into()),
        ..Default::default()
    }
}

#[tokio::test]
async fn requests_are_pipelined_and_matched_with_their_responses() {
    let (connection, mut broker) = connected(ClientOptions::named("me")).await;
    assert_eq!(connection.version_of::<HeartbeatRequest>(i16::MAX).unwrap(), 3);
    let mut pending = Vec::new();
    for generation_id in 0..5 {
        pending.push(connection.dispatch(i16::MAX, &heartbeat(generation_id)).await.unwrap());
    }
    let mut headers = Vec::new();
    for generation_id in 0..5 {
        let (header, request) = broker.receive_heartbeat().await;
        assert_eq!(request.generation_id, generation_id, "in the order of dispatch");
        assert_eq!(header.client_id.as_deref(), Some("me"));
        headers.push(header);
    }
    for (header, throttle) in headers.iter().zip(0..) {
        broker.answer_heartbeat(header, throttle).await;
    }
    // The order of awaiting does not matter.
    pending.reverse();
    let answers = join_all(pending).await;
    let answers: Vec<i32> = answers.into_iter().map(|a| a.unwrap().throttle_time_ms).collect();
    assert_eq!(answers, [4, 3, 2, 1, 0]);
}

#[tokio::test]
async fn the_number_in_flight_is_bounded() {
    let options = ClientOptions { in_flight_max: 2, ..ClientOptions::default() };
    let (connection, mut broker) = connected(options).await;
    let _first = connection.dispatch(i16::MAX, &heartbeat(1)).await.unwrap();
    let _second = connection.dispatch(i16::MAX, &heartbeat(2)).await.unwrap();
    let request = heartbeat(3);
    let mut third = Box::pin(connection.dispatch(i16::MAX, &request));
    assert!(futures_util::poll!(third.as_mut()).is_pending());
    let (header, _) = broker.receive_heartbeat().await;
    broker.answer_heartbeat(&header, 0).await;
    third.await.unwrap();
}

#[tokio::test]
async fn a_request_without_a_response_is_in_flight_until_it_is_written() {
    let options = ClientOptions { in_flight_max: 1, ..ClientOptions::default() };
    let (connection, mut broker) = connected(options).await;
    let mut first = connection.dispatch_unanswered(i16::MAX, &large_heartbeat()).await.unwrap();
    let small = heartbeat(2);
    let mut second = Box::pin(connection.dispatch_unanswered(i16::MAX, &small));
    // Lets the writer task run until it blocks.
    tokio::task::yield_now().await;
    assert!(futures_util::poll!(&mut first).is_pending());
    assert!(futures_util::poll!(second.as_mut()).is_pending());
    broker.receive_heartbeat().await;
    first.await.unwrap();
    second.await.unwrap().await.unwrap();
    assert_eq!(broker.receive_heartbeat().await.1.generation_id, 2);
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_closed_if_the_broker_does_not_read_in_time() {
    let options = ClientOptions { request_timeout_ms: 1_000, ..ClientOptions::default() };
    let (connection, _broker) = connected(options).await;
    let written = connection.dispatch_unanswered(i16::MAX, &large_heartbeat()).await.unwrap();
    let error = written.await.unwrap_err();
    assert!(error.to_string().contains("did not read a request in time"), "{error}");
    assert!(error.is_retriable() && connection.is_closed());
}

#[tokio::test]
async fn the_client_falls_back_to_the_api_versions_of_an_old_broker() {
    let (client, mut broker) = stream();
    let broker = async {
        let (header, _) = broker.receive().await.unwrap();
        assert_eq!(header.api_version, ApiVersionsRequest::MAX_VERSION);
        // The error response has version 0 and contains the range of ApiVersions.
        broker.answer(0, header.correlation_id, &offered(ErrorCode::UnsupportedVersion)).await;
        let (header, _) = broker.receive().await.unwrap();
        assert_eq!(header.api_version, 2);
        broker.answer(2, header.correlation_id, &offered(ErrorCode::None)).await;
    };
    let options = ClientOptions::default();
    let (connection, ()) =
        tokio::join!(Connection::from_stream(client, "broker:9092", &options), broker);
    assert_eq!(connection.unwrap().versions().offered(ApiKey::Heartbeat), Some((0, 3)));
}

#[tokio::test]
async fn version_0_is_tried_if_the_broker_names_no_versions() {
    let (client, mut broker) = stream();
    let broker = async {
        let error_code = ErrorCode::UnsupportedVersion.code();
        let nothing = ApiVersionsResponse { error_code, ..Default::default() };
        for version in [ApiVersionsRequest::MAX_VERSION, 0] {
            let (header, _) = broker.receive().await.unwrap();
            assert_eq!(header.api_version, version);
            broker.answer(0, header.correlation_id, &nothing).await;
        }
    };
    let options = ClientOptions::default();
    let (connection, ()) =
        tokio::join!(Connection::from_stream(client, "broker:9092", &options), broker);
    assert!(matches!(connection, Err(ClientError::UnsupportedVersion { .. })));
}

#[tokio::test]
async fn an_unsupported_request_is_not_sent() {
    let (connection, _broker) = connected(ClientOptions::default()).await;
    let error = connection
        .send(&ottla_protocol::messages::list_groups::ListGroupsRequest::default())
        .await
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        "broker broker:9092 does not support ListGroups in any version that this client supports \
         (0 to 5); the broker supports none"
    );
}

#[tokio::test]
async fn when_the_broker_disconnects_all_requests_fail() {
    let (connection, broker) = connected(ClientOptions::default()).await;
    let first = connection.dispatch(i16::MAX, &heartbeat(1)).await.unwrap();
    let second = connection.dispatch(i16::MAX, &heartbeat(2)).await.unwrap();
    drop(broker);
    for pending in [first, second] {
        let error = pending.await.unwrap_err();
        assert!(matches!(error, ClientError::Disconnected { .. }), "{error}");
        assert!(error.is_retriable() && error.is_ambiguous());
    }
    assert!(connection.is_closed());
    assert!(connection.send(&heartbeat(3)).await.is_err());
}

#[tokio::test]
async fn a_response_with_the_wrong_correlation_id_closes_the_connection() {
    let (connection, mut broker) = connected(ClientOptions::default()).await;
    let pending = connection.dispatch(i16::MAX, &heartbeat(1)).await.unwrap();
    let (header, _) = broker.receive_heartbeat().await;
    broker.answer(3, header.correlation_id + 1, &HeartbeatResponse::default()).await;
    let error = pending.await.unwrap_err();
    assert!(error.to_string().contains("correlation ID of another"), "{error}");
    assert!(connection.send(&heartbeat(2)).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_request_that_times_out_closes_the_connection() {
    let options = ClientOptions { request_timeout_ms: 1_000, ..ClientOptions::default() };
    let (connection, mut broker) = connected(options).await;
    let first = connection.dispatch(i16::MAX, &heartbeat(1)).await.unwrap();
    let second = connection.dispatch(i16::MAX, &heartbeat(2)).await.unwrap();
    let start = tokio::time::Instant::now();
    let (header, _) = broker.receive_heartbeat().await;
    tokio::time::sleep(std::time::Duration::from_millis(700)).await;
    broker.answer_heartbeat(&header, 0).await;
    first.await.unwrap();
    let error = second.await.unwrap_err();
    assert_eq!(error.to_string(), "Heartbeat request to broker:9092 timed out after 1000 ms");
    assert_eq!(start.elapsed().as_millis(), 1_000);
    assert!(connection.is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_slow_response_times_out_only_when_it_stops_arriving() {
    let options = ClientOptions { request_timeout_ms: 1_000, ..ClientOptions::default() };
    let (connection, mut broker) = connected(options).await;
    let slow = connection.dispatch(i16::MAX, &heartbeat(1)).await.unwrap();
    let queued = connection.dispatch(i16::MAX, &heartbeat(2)).await.unwrap();
    let stalled = connection.dispatch(i16::MAX, &heartbeat(3)).await.unwrap();
    let mut bytes = Vec::<u8>::new();
    for _ in 0..3 {
        let (header, _) = broker.receive_heartbeat().await;
        let response = HeartbeatResponse::default();
        let frame = encode_response(header.api_version, header.correlation_id, &response).unwrap();
        bytes.extend_from_slice(&frame.to_bytes().unwrap());
    }
    bytes.pop();
    for byte in bytes {
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        broker.stream.write_u8(byte).await.unwrap();
    }
    slow.await.unwrap();
    queued.await.unwrap();
    assert!(matches!(stalled.await, Err(ClientError::TimedOut { .. })));
}

#[tokio::test]
async fn a_response_over_the_limit_closes_the_connection() {
    let options = ClientOptions { response_bytes_max: 1_000, ..ClientOptions::default() };
    let (connection, mut broker) = connected(options).await;
    let pending = connection.dispatch(i16::MAX, &heartbeat(1)).await.unwrap();
    broker.stream.write_all(&1_001i32.to_be_bytes()).await.unwrap();
    let error = pending.await.unwrap_err();
    assert!(error.to_string().contains("1001 bytes exceeds the limit of 1000"), "{error}");
}

#[tokio::test]
async fn large_records_are_written_whole() {
    use ottla_protocol::messages::heartbeat::HeartbeatRequest as Small;
    let (connection, mut broker) = connected(ClientOptions::default()).await;
    // More than the duplex stream buffers, so that writes are partial.
    let text = "x".repeat(30_000);
    let request = Small { group_id: text.as_str().into(), ..Default::default() };
    let mut pending = Vec::new();
    for _ in 0..20 {
        pending.push(connection.dispatch(i16::MAX, &request).await.unwrap());
    }
    for _ in 0..20 {
        let (header, received) = broker.receive_heartbeat().await;
        assert_eq!(&*received.group_id, text);
        broker.answer_heartbeat(&header, 0).await;
    }
    for answer in join_all(pending).await {
        answer.unwrap();
    }
}

/// Serves a login with PLAIN on the next connection, and refuses it if there is a `refusal`.
async fn answer_login(listener: &TcpListener, refusal: Option<&str>) {
    let ((mut socket, _), (mut near, mut broker)) = (listener.accept().await.unwrap(), stream());
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut socket, &mut near).await });
    let mut versions = offered(ErrorCode::None);
    versions.api_keys.extend(
        [ApiKey::SaslHandshake, ApiKey::SaslAuthenticate].map(|key| ApiVersion {
            api_key: key.code(),
            max_version: 1,
            ..Default::default()
        }),
    );
    let (header, _) = broker.receive().await.unwrap();
    broker.answer(header.api_version, header.correlation_id, &versions).await;
    let (header, _) = broker.receive().await.unwrap();
    broker.answer(1, header.correlation_id, &SaslHandshakeResponse::default()).await;
    let (header, _) = broker.receive().await.unwrap();
    let response = SaslAuthenticateResponse {
        error_code: refusal.map_or(0, |_| ErrorCode::SaslAuthenticationFailed.code()),
        error_message: refusal.map(Into::into),
        ..Default::default()
    };
    broker.answer(1, header.correlation_id, &response).await;
}

#[tokio::test]
async fn a_login_is_repeated_only_if_it_was_refused_for_the_rate_of_logins() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut properties = crate::config::Settings::new();
    let text = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=a\n\
                sasl.password=b";
    properties.add_properties("client", text).unwrap();
    let security = ClientSecurity::from_properties(&properties).unwrap();
    let options = ClientOptions { security, ..ClientOptions::default() };
    tokio::spawn(async move {
        for refusal in [Some("[7f]: Too many connects"), None, Some("[7f]: Access denied")] {
            answer_login(&listener, refusal).await;
        }
    });
    Connection::connect(&address, &options).await.unwrap();
    let error = Connection::connect(&address, &options).await.unwrap_err();
    assert!(error.to_string().contains("Access denied") && !error.is_retriable(), "{error}");
}

#[tokio::test]
async fn addresses_must_have_a_port() {
    for address in ["localhost", "localhost:", ":9092", "localhost:0", "localhost:99999"] {
        let error = Connection::connect(address, &ClientOptions::default()).await.unwrap_err();
        assert!(matches!(error, ClientError::InvalidAddress { .. }), "{address}: {error}");
    }
    let address = ottla_testing::free_address();
    let error = Connection::connect(&address, &ClientOptions::default()).await.unwrap_err();
    assert!(error.to_string().contains("check the address"), "{error}");
}

#[test]
fn a_batch_may_be_in_the_log_after_its_leader_lost_its_role_or_its_disk() {
    use ottla_protocol::error_code::ErrorCode;
    let refused = |code| ClientError::Refused { subject: String::new(), code, message: None };
    assert!(refused(ErrorCode::NotLeaderOrFollower).is_ambiguous());
    assert!(refused(ErrorCode::KafkaStorageError).is_ambiguous());
    assert!(!refused(ErrorCode::NotEnoughReplicas).is_ambiguous());
}
