//! Logins on SASL listeners. The brokers here have no other listener, so they also log in to each
//! other on it.

mod audit;
mod oauth;
mod rights;
mod roles;
mod tokens;
mod users;

use std::time::{Duration, Instant};

use ottla_broker::security::inter_broker;
use ottla_common::cluster_tree::InterBrokerSecret;
use ottla_common::config::Secret;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::kafka_client::{
    ClientError, ClientOptions, Connection, SaslLogin, SaslMechanism,
};
use ottla_common::scram::ScramMechanism;
use ottla_common::types::BrokerId;
use ottla_diagnostics::report::HistoryQuery;
use ottla_diagnostics::wire;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::api_versions::ApiVersionsRequest;
use ottla_protocol::messages::create_topics::CreateTopicsRequest;
use ottla_protocol::messages::create_topics::request::CreatableTopic;
use ottla_protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use ottla_protocol::messages::sasl_handshake::SaslHandshakeRequest;
use ottla_protocol::records::BatchOptions;
use ottla_tests::brokers::Brokers;
use ottla_tests::raw::RawClient;

use crate::helpers::{all_topics, batch, produce};

const SCRAM: SaslMechanism = SaslMechanism::Scram(ScramMechanism::Sha512);

/// The harness calls its listener PLAINTEXT. Each user's password is its name.
const PROPERTIES: [(&str, &str); 6] = [
    ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT"),
    ("security.inter.broker.protocol", "SASL_PLAINTEXT"),
    ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"),
    (
        "listener.name.plaintext.plain.sasl.jaas.config",
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=alice \
         user_bob=bob user_eve=eve;",
    ),
    ("sasl.scram.initial.users", "SCRAM-SHA-512=[name=admin,password=admin,iterations=4096]"),
    ("delegation.token.secret.key", "key"),
];

async fn try_start(count: i32, more: &[(&str, &str)]) -> anyhow::Result<Brokers> {
    Brokers::start(count, &[&PROPERTIES, more].concat()).await
}

async fn start(count: i32, more: &[(&str, &str)]) -> Brokers {
    try_start(count, more).await.unwrap()
}

fn login(mechanism: SaslMechanism, user: &str, password: &str) -> SaslLogin {
    SaslLogin { mechanism, user: user.to_owned(), password: Secret::new(password.to_owned()) }
}

async fn connect(brokers: &Brokers, id: i32, login: SaslLogin) -> Result<Connection, ClientError> {
    let mut options = ClientOptions::default();
    options.security.sasl = Some(login);
    Connection::connect(&brokers.broker(id).addresses["PLAINTEXT"].to_string(), &options).await
}

async fn as_user(brokers: &Brokers, user: &str) -> Connection {
    connect(brokers, 1, login(SaslMechanism::Plain, user, user)).await.unwrap()
}

async fn until_closed(connection: &Connection) {
    let closed = async {
        while !connection.is_closed() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), closed).await.unwrap();
}

async fn handshake(brokers: &Brokers, version: i16, mechanism: &str) -> RawClient {
    let mut client = brokers.client(1).await.unwrap();
    let request = SaslHandshakeRequest { mechanism: mechanism.into() };
    assert_eq!(client.call(version, &request).await.unwrap().error_code, 0);
    client
}

async fn authenticate(client: &mut RawClient, message: &str) -> SaslAuthenticateResponse {
    let auth_bytes = message.to_owned().into();
    client.call(2, &SaslAuthenticateRequest { auth_bytes, ..Default::default() }).await.unwrap()
}

async fn assert_closed(client: &mut RawClient) {
    assert_eq!(client.receive_bytes().await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_replicate_over_a_sasl_listener_without_a_user() {
    let brokers = start(2, &[("min.insync.replicas", "2")]).await;
    let admin = connect(&brokers, 1, login(SCRAM, "admin", "admin")).await.unwrap();
    let topic = CreatableTopic {
        name: "t".into(),
        num_partitions: 1,
        replication_factor: 2,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    assert_eq!(admin.send(&request).await.unwrap().topics[0].error_code, 0);
    let id = admin.send(&all_topics()).await.unwrap().topics[0].partitions[0].leader_id;
    let leader = connect(&brokers, id, login(SaslMechanism::Plain, "bob", "bob")).await.unwrap();
    // Larger than a frame may be before the login.
    let records = batch(&[&"x".repeat(600_000)], BatchOptions::default());
    let request = produce(-1, vec![("t", 0, records)]);
    let response = leader.dispatch(9, &request).await.unwrap().await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    brokers.stop().await;
}

/// Proves to broker 1 that the client is broker 2.
async fn as_broker(brokers: &Brokers, secret: &InterBrokerSecret) -> Option<RawClient> {
    let mut client = handshake(brokers, 1, inter_broker::MECHANISM).await;
    let hello = inter_broker::hello(BrokerId(2), BrokerId(1), [0; 32]);
    let request =
        |bytes: Vec<u8>| SaslAuthenticateRequest { auth_bytes: bytes.into(), ..Default::default() };
    let challenge = client.call(2, &request(hello.clone())).await.unwrap().auth_bytes;
    let proof = inter_broker::Secret(secret).answer(&hello, &challenge).ok()?;
    assert_eq!(client.call(2, &request(proof)).await.unwrap().error_code, 0);
    Some(client)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_inter_broker_secret_needs_no_restart_and_ends_the_old_one() {
    let brokers =
        start(2, &[("min.insync.replicas", "2"), ("default.replication.factor", "2")]).await;
    let parts = brokers.broker(1).parts();
    parts.admin.auto_create_topic("t").await.unwrap();
    let old = parts.image.load().inter_broker_secret.clone().unwrap();
    let mut former_broker = as_broker(&brokers, &old).await.unwrap();

    let new = old.rotated().unwrap();
    let addresses = parts.config.coordinator.addresses.clone();
    let coordinator = Client::connect(ClientConfig::new(addresses, "test")).await.unwrap();
    coordinator.set(InterBrokerSecret::PATH, new.encode(), None).await.unwrap();
    assert_closed(&mut former_broker).await;
    assert!(as_broker(&brokers, &old).await.is_none() && as_broker(&brokers, &new).await.is_some());

    let id = parts.image.load().topic("t").unwrap().partitions[0].leader.unwrap().0;
    let leader = connect(&brokers, id, login(SaslMechanism::Plain, "bob", "bob")).await.unwrap();
    let request = produce(-1, vec![("t", 0, batch(&["x"], BatchOptions::default()))]);
    let response = leader.dispatch(9, &request).await.unwrap().await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);

    // The closed connections are no trouble of a client, which `why` would report.
    let asker = connect(&brokers, 1, login(SaslMechanism::Plain, "bob", "bob")).await.unwrap();
    let query = HistoryQuery { troubled: true, ..HistoryQuery::default() };
    let report = wire::report(&asker.send(&wire::request(&query)).await.unwrap()).unwrap();
    let mut reasons = report.incidents.iter().map(|incident| &incident.what);
    assert!(report.is_privileged && !reasons.any(|what| what.contains("secret was replaced")));
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_served_before_a_login() {
    let brokers = start(1, &[]).await;
    let mut client = brokers.client(1).await.unwrap();
    assert_eq!(client.call(0, &ApiVersionsRequest::default()).await.unwrap().error_code, 0);
    client.send(12, &all_topics()).await.unwrap();
    assert_closed(&mut client).await;

    // A handshake alone is no login. Brokers log in to each other with `OTTLA-BROKER`.
    for mechanism in ["PLAIN", "OTTLA-BROKER"] {
        let mut client = handshake(&brokers, 1, mechanism).await;
        client.send(12, &all_topics()).await.unwrap();
        assert_closed(&mut client).await;
    }

    let mut client = handshake(&brokers, 1, "PLAIN").await;
    let late = client.call(0, &ApiVersionsRequest::default()).await.unwrap();
    assert_eq!((late.error_code, late.api_keys.len()), (ErrorCode::IllegalSaslState.code(), 0));
    assert_closed(&mut client).await;

    let mut client = handshake(&brokers, 1, "OTTLA-BROKER").await;
    let refused = authenticate(&mut client, "not a broker").await;
    assert_eq!(refused.error_code, ErrorCode::SaslAuthenticationFailed.code());
    assert_closed(&mut client).await;

    let mut client = brokers.client(1).await.unwrap();
    let response =
        client.call(1, &SaslHandshakeRequest { mechanism: "GSSAPI".into() }).await.unwrap();
    assert_eq!(response.error_code, ErrorCode::UnsupportedSaslMechanism.code());
    assert_eq!(response.mechanisms.len(), 3);
    assert_closed(&mut client).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cve_2026_111108_a_large_frame_is_refused_before_a_login() {
    let brokers = start(1, &[]).await;
    let mut client = brokers.client(1).await.unwrap();
    let began = Instant::now();
    // The size of a frame that is one byte over the limit of 512 KiB.
    client.send_bytes(&524_289_i32.to_be_bytes()).await.unwrap();
    assert_closed(&mut client).await;
    assert!(began.elapsed() < Duration::from_secs(20), "closed by a timeout");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_password_is_answered_late_and_closes_the_connection() {
    let brokers = start(1, &[("connection.failed.authentication.delay.ms", "300")]).await;
    let mut client = handshake(&brokers, 1, "PLAIN").await;
    let began = Instant::now();
    let refused = authenticate(&mut client, "\0alice\0wrong").await;
    assert!(began.elapsed() >= Duration::from_millis(300));
    assert_eq!(refused.error_code, ErrorCode::SaslAuthenticationFailed.code());
    assert_closed(&mut client).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_handshake_version_0_tokens_have_no_header() {
    let brokers = start(1, &[]).await;
    let mut client = handshake(&brokers, 0, "PLAIN").await;
    client.send_bytes(b"\0\0\0\x08\0bob\0bob").await.unwrap();
    assert_eq!(client.receive_bytes().await.unwrap().unwrap().len(), 0);
    assert_eq!(client.call(12, &all_topics()).await.unwrap().brokers.len(), 1);

    let mut client = handshake(&brokers, 0, "PLAIN").await;
    client.send_bytes(b"\0\0\0\x06\0bob\0x").await.unwrap();
    assert_closed(&mut client).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn our_client_outlives_a_session_that_ends_for_others() {
    let brokers = start(1, &[("connections.max.reauth.ms", "2000")]).await;
    let mut options = ClientOptions { in_flight_max: 1, ..ClientOptions::default() };
    options.security.sasl = Some(login(SCRAM, "admin", "admin"));
    let ours = Connection::connect(&brokers.bootstrap(), &options).await.unwrap();
    let mut other = handshake(&brokers, 1, "PLAIN").await;
    assert_eq!(authenticate(&mut other, "\0bob\0bob").await.session_lifetime_ms, 2000);
    let (request, began) = (all_topics(), Instant::now());
    while other.call(12, &request).await.is_ok() {
        assert!(began.elapsed() < Duration::from_secs(20), "the session does not end");
        let (first, second) = tokio::join!(ours.send(&request), ours.send(&request));
        first.and(second).unwrap();
    }
    ours.send(&request).await.unwrap();
    let metrics = &brokers.broker(1).parts().metrics;
    assert_eq!(metrics.expired_logins.get(), 1);
    assert!(metrics.logins.get() >= 3, "two clients, and ours again");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_config_lowers_the_size_of_a_login() {
    let brokers = start(1, &[("sasl.server.max.receive.size", "1000")]).await;
    let mut client = handshake(&brokers, 1, "PLAIN").await;
    let auth_bytes = format!("\0alice\0{}", "x".repeat(1000)).into();
    let request = SaslAuthenticateRequest { auth_bytes, ..Default::default() };
    assert!(client.call(2, &request).await.is_err(), "a smaller one would be answered");
    brokers.stop().await;
}
