//! Listeners with TLS: clients, replication, replaced certificates, and clients with the wrong
//! protocol.

use std::path::Path;
use std::time::{Duration, Instant};

use ottla_client::admin::{Admin, ConfigChange, ConfigResource, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_client::consumer::{Consumer, ConsumerOptions, Position};
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_common::config::Settings;
use ottla_common::kafka_client::{ClientError, ClientOptions, ClientSecurity, Connection};
use ottla_common::tls::{Connector, ConnectorOptions, Store};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::records::RecordLimits;
use ottla_tests::brokers::Brokers;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The timeout for everything that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(60);

fn fixture(name: &str) -> String {
    format!("{}/../common/src/tls/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// Brokers whose only listener has TLS and requires client certificates.
async fn start(count: i32, key_store: &str, more: &[(&str, &str)]) -> Brokers {
    let trust_store = fixture("ca.pem");
    let tls = [
        ("listeners", "SSL://127.0.0.1:0"),
        ("security.inter.broker.protocol", "SSL"),
        ("ssl.keystore.location", key_store),
        ("ssl.truststore.location", &trust_store),
        ("ssl.client.auth", "required"),
    ];
    Brokers::start(count, &[&tls, more].concat()).await.unwrap()
}

/// A client with TLS that trusts the brokers, unless `more` says otherwise.
fn client(certificate: Option<&str>, more: &str) -> ClientOptions {
    let own = certificate.map(|name| format!("ssl.keystore.location={}", fixture(name)));
    let (own, trusted) = (own.unwrap_or_default(), fixture("ca.pem"));
    let text = format!("security.protocol=SSL\nssl.truststore.location={trusted}\n{own}\n{more}");
    let mut properties = Settings::new();
    properties.add_properties("client.properties", &text).unwrap();
    let security = ClientSecurity::from_properties(&properties).unwrap();
    ClientOptions { security, ..ClientOptions::default() }
}

async fn connect(brokers: &Brokers, client: ClientOptions) -> Cluster {
    let bootstrap = brokers.bootstrap();
    let servers: Vec<&str> = bootstrap.split(',').collect();
    Cluster::connect(&servers, ClusterOptions { client, ..Default::default() }).await.unwrap()
}

/// Creates a topic whose appends need every broker, writes to it and reads everything back.
async fn replicate(brokers: &Brokers, cluster: &Cluster, topic: &str) {
    let count = i16::try_from(brokers.ids().count()).unwrap();
    let admin = Admin::new(cluster.clone());
    let mut new = NewTopic::new(topic, 1, count);
    new.configs.extend([("min.insync.replicas".to_owned(), count.to_string())]);
    admin.create_topic(&new).await.unwrap();
    let values: Vec<Vec<u8>> = (0..20).map(|n| vec![n; 1 << n]).collect();
    let producer = Producer::new(cluster.clone(), ProducerOptions::default()).unwrap();
    for value in &values {
        let record = ProducerRecord { topic, value: Some(value), ..ProducerRecord::default() };
        producer.send(record).await.unwrap().await.unwrap();
    }
    let mut consumer = Consumer::new(cluster.clone(), ConsumerOptions::default());
    consumer.assign(TopicPartition::new(topic, 0), Position::Earliest);
    let mut read = Vec::new();
    while read.len() < values.len() {
        let fetched = consumer.poll(TIMEOUT).await.unwrap();
        assert!(!fetched.is_empty(), "only {} records arrived", read.len());
        let records = fetched.iter().flat_map(|fetched| fetched.records(RecordLimits::default()));
        read.extend(records.map(|record| record.unwrap().value.unwrap().to_vec()));
    }
    assert!(read == values, "the records differ");
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_produced_replicated_and_fetched_over_mutual_tls() {
    let brokers = start(3, &fixture("broker.pem"), &[]).await;
    for version in ["TLSv1.2", "TLSv1.3"] {
        let client = client(Some("client.pem"), &format!("ssl.enabled.protocols={version}"));
        replicate(&brokers, &connect(&brokers, client).await, version).await;
    }
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_is_told_which_of_its_settings_is_wrong() {
    let (secure, plain) = (start(1, &fixture("broker.pem"), &[]).await, Brokers::start(1, &[]));
    let plain = plain.await.unwrap();
    let distrust = format!("ssl.truststore.location={}", fixture("other-ca.pem"));
    for (brokers, options, advice) in [
        (&secure, ClientOptions::default(), "use security.protocol=SSL"),
        (&secure, client(None, ""), "ssl.keystore.location"),
        (&secure, client(Some("stranger.pem"), ""), "ssl.keystore.location"),
        (&secure, client(Some("broker-expired.pem"), ""), "CertificateExpired"),
        (&secure, client(Some("client.pem"), &distrust), "no authority in the trust store"),
        (&plain, client(None, ""), "use security.protocol=PLAINTEXT"),
    ] {
        let error = Connection::connect(&brokers.bootstrap(), &options).await.unwrap_err();
        assert!(error.to_string().contains(advice), "{advice}: {error}");
    }
    secure.stop().await;
    plain.stop().await;
}

/// Writes to another file and renames it, as tools do that renew certificates.
fn replace(path: &Path, name: &str) {
    let aside = path.with_extension("aside");
    std::fs::copy(fixture(name), &aside).unwrap();
    std::fs::rename(aside, path).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_certificates_serve_new_connections_and_old_ones_continue() {
    let folder = ottla_testing::folder();
    let path = folder.path().join("broker.pem");
    replace(&path, "broker-without-address.pem");
    let unchecked = [("ssl.endpoint.identification.algorithm", "")];
    let brokers = start(2, path.to_str().unwrap(), &unchecked).await;
    let careless = client(Some("client.pem"), "ssl.endpoint.identification.algorithm=");
    let old = connect(&brokers, careless).await;
    replicate(&brokers, &old, "before").await;
    let (careful, bootstrap) = (client(Some("client.pem"), ""), brokers.bootstrap());
    let first = bootstrap.split(',').next().unwrap();
    let refused = Connection::connect(first, &careful).await.unwrap_err();
    assert!(matches!(refused, ClientError::Tls { .. }), "{refused}");
    let kept = old.connection(BrokerId(1)).await.unwrap();

    replace(&path, "broker.pem");
    let deadline = Instant::now() + TIMEOUT;
    for address in bootstrap.split(',') {
        while let Err(error) = Connection::connect(address, &careful).await {
            assert!(Instant::now() < deadline, "the old certificate is still served: {error}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    replicate(&brokers, &connect(&brokers, careful).await, "after").await;
    replicate(&brokers, &old, "over-old-connections").await;
    assert!(!kept.is_closed());
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_tls_configs_at_run_time_is_refused_rather_than_ignored() {
    let brokers = start(1, &fixture("broker.pem"), &[]).await;
    let admin = Admin::new(connect(&brokers, client(Some("client.pem"), "")).await);
    let set = async |name| {
        let change = ConfigChange::set("listener.name.ssl.ssl.keystore.location", fixture(name));
        let changes = [(ConfigResource::broker(BrokerId(1)), vec![change])];
        admin.incremental_alter_configs(&changes, false).await.unwrap().remove(0).1
    };
    let error = set("broker-renewed.pem").await.unwrap_err().to_string();
    assert!(error.contains("replace their files"), "{error}");
    set("broker.pem").await.unwrap();
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_say_when_the_certificate_expires() {
    let brokers = start(1, &fixture("broker-expired.pem"), &[("http.listen", "127.0.0.1:0")]).await;
    let mut http = TcpStream::connect(brokers.broker(1).http_address.unwrap()).await.unwrap();
    http.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.unwrap();
    let mut page = String::new();
    http.read_to_string(&mut page).await.unwrap();
    let name = "ottla_broker_tls_certificate_expiry_timestamp_seconds ";
    let expiry_s: f64 =
        page.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()).unwrap();
    let now_s = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    assert!((1.7e9..now_s).contains(&expiry_s), "{expiry_s}");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_tells_over_https_why_a_new_certificate_is_refused() {
    let folder = ottla_testing::folder();
    let (path, own) = (folder.path().join("broker.pem"), fixture("server.pem"));
    replace(&path, "broker.pem");
    let http = [("http.listen", "127.0.0.1:0"), ("http.ssl.keystore.location", &own)];
    let brokers = start(1, path.to_str().unwrap(), &http).await;
    let trust_store = Some(Store::file(fixture("ca.pem")));
    let tls = Connector::new(&ConnectorOptions { trust_store, ..Default::default() }).unwrap();
    replace(&path, "broker-expired.pem");
    let (deadline, mut page) = (Instant::now() + TIMEOUT, String::new());
    while !page.contains("warning: listener SSL cannot use the new certificates") {
        assert!(Instant::now() < deadline, "{page}");
        tokio::time::sleep(Duration::from_millis(100)).await;
        let socket = TcpStream::connect(brokers.broker(1).http_address.unwrap()).await.unwrap();
        let mut https = tls.connect("localhost", socket).await.unwrap();
        https.write_all(b"GET /health HTTP/1.0\r\n\r\n").await.unwrap();
        https.flush().await.unwrap();
        page.clear();
        https.read_to_string(&mut page).await.unwrap();
    }
    assert!(page.contains(" 200 OK") && page.contains("has expired"), "{page}");
    brokers.stop().await;
}
