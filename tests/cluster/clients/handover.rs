//! Coordinators hand the connections of Kafka clients over to brokers: with which listener, under
//! whose name and address, and what happens when a broker does not answer.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ottla_broker::broker::{Broker, RunningBroker};
use ottla_client::admin::{Admin, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_common::acl::{
    AclBinding, AclEntry, AclOperation, HostPattern, Permission, ResourcePattern, ResourceType,
};
use ottla_common::cluster_tree::{BrokerRegistration, Endpoint, InterBrokerSecret};
use ottla_common::config::Settings;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::protocol::CreateMode;
use ottla_common::handover::{Admission, Destination, Handover, Introduction};
use ottla_common::kafka_client::{ClientError, ClientOptions, ClientSecurity, Connection};
use ottla_common::shutdown::Shutdown;
use ottla_common::tls::{Connector, ConnectorOptions, Store};
use ottla_common::types::BrokerId;
use ottla_coordinator::server::{Config, RunningServer, Server};
use ottla_coordinator::tree::acl::digest_identity;
use ottla_metadata::config::BrokerConfig;
use ottla_protocol::messages::list_groups::ListGroupsRequest;
use ottla_protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use ottla_protocol::messages::produce::ProduceRequest;
use ottla_protocol::request::encode_request;
use ottla_tests::raw::RawClient;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const TIMEOUT: Duration = Duration::from_secs(60);
const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../common/src/tls/fixtures");

const PLAIN: &str = "listeners=PLAINTEXT://127.0.0.1:0";

/// A listener of each protocol, and the users `admin` and `bob`.
const ALL_LISTENERS: &str = "listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,\
    SASL_PLAINTEXT://127.0.0.1:0,SASL_SSL://127.0.0.1:0\n\
    ssl.keystore.location=FIXTURES/broker.pem\nssl.truststore.location=FIXTURES/ca.pem\n\
    listener.name.ssl.ssl.client.auth=required\nsasl.enabled.mechanisms=PLAIN\n\
    ssl.principal.mapping.rules=RULE:^CN=([a-z]+).*$/$1/\n\
    listener.name.sasl_ssl.plain.sasl.jaas.config=USERS\n\
    listener.name.sasl_plaintext.plain.sasl.jaas.config=USERS";
const USERS: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required \
    user_admin=admin user_bob=bob;";

const AUTHORIZER: &str = "super.users=User:admin\n\
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

const TLS_PORT: &str = "tls.listen=127.0.0.1:0\ntls.key.store=FIXTURES/broker.pem";

fn settings(text: &str) -> Settings {
    let (mut settings, text) = (Settings::new(), text.replace("USERS", USERS));
    settings.add_properties("test", &text.replace("FIXTURES", FIXTURES)).unwrap();
    settings
}

/// One coordinator and broker 1.
struct Site {
    coordinator: RunningServer,
    broker: RunningBroker,
    shutdown: Shutdown,
    dir: TempDir,
}

impl Site {
    /// `DIR` in the broker's settings is a temporary folder.
    async fn start(coordinator: &str, broker: &str) -> Self {
        let (dir, shutdown) = (ottla_testing::folder(), Shutdown::new());
        let path = dir.path().to_str().unwrap();
        let text = format!("data.dir={path}/coordinator\nlisten=127.0.0.1:0\n{coordinator}");
        let config = Config::from_settings(&settings(&text)).unwrap();
        let coordinator = Server::start(config, shutdown.clone()).await.unwrap();
        let (address, broker) = (coordinator.client_address, broker.replace("DIR", path));
        let text = format!("node.id=1\nlog.dirs={path}/1\ncoordinator.connect={address}\n{broker}");
        let config = BrokerConfig::from_settings(&settings(&text)).unwrap();
        let broker = Broker::start(config, Shutdown::new()).await.unwrap();
        Self { coordinator, broker, shutdown, dir }
    }

    /// Connects to the coordinator's port that suits the client.
    async fn connect(&self, client: &ClientOptions) -> Result<Connection, ClientError> {
        let secure = self.coordinator.secure_address.filter(|_| client.security.tls.is_some());
        Connection::connect(&secure.unwrap_or(self.coordinator.client_address).to_string(), client)
            .await
    }

    async fn metadata(&self, client: &ClientOptions) -> Result<MetadataResponse, ClientError> {
        self.connect(client).await?.send(&all_topics()).await
    }

    /// The listener whose address a client gets.
    async fn listener_for(&self, client: &ClientOptions) -> &str {
        let port = self.metadata(client).await.unwrap().brokers[0].port;
        self.broker.addresses.iter().find(|(_, own)| i32::from(own.port()) == port).unwrap().0
    }

    /// Creates topics, each of which one principal may describe from one host.
    async fn create_topics(&self, topics: &[(&str, &str, &str)]) {
        let options =
            ClusterOptions { client: login("SASL_PLAINTEXT", "admin"), ..Default::default() };
        let bootstrap = [self.coordinator.client_address.to_string()];
        let admin = Admin::new(Cluster::connect(&bootstrap, options).await.unwrap());
        for &(topic, principal, host) in topics {
            admin.create_topic(&NewTopic::new(topic, 1, 1)).await.unwrap();
            let entry = AclEntry {
                principal: principal.to_owned(),
                host: HostPattern::new(host),
                operation: AclOperation::Describe,
                permission: Permission::Allow,
            };
            let pattern = ResourcePattern::literal(ResourceType::Topic, topic);
            admin.create_acls(&[AclBinding { pattern, entry }]).await.unwrap();
        }
    }

    async fn tree(&self) -> Client {
        let config = ClientConfig::new(vec![self.coordinator.client_address.to_string()], "test");
        Client::connect(config).await.unwrap()
    }

    async fn secret(&self) -> InterBrokerSecret {
        let (data, _) = self.tree().await.get(InterBrokerSecret::PATH).await.unwrap().unwrap();
        InterBrokerSecret::decode(&data).unwrap()
    }

    /// Registers broker 9, behind whose address is only the test. The client keeps it registered.
    async fn register(&self, listener: &str, takes_handovers: bool) -> (TcpListener, Client) {
        let socket = TcpListener::bind(ottla_testing::free_address()).await.unwrap();
        let tree = self.tree().await;
        let endpoints = vec![Endpoint {
            listener: listener.to_owned(),
            host: "127.0.0.1".to_owned(),
            port: socket.local_addr().unwrap().port(),
            security_protocol: "PLAINTEXT".to_owned(),
        }];
        let data = BrokerRegistration { endpoints, takes_handovers, ..Default::default() }.encode();
        let path = BrokerRegistration::path(BrokerId(9));
        tree.create(&path, data, CreateMode::Ephemeral).await.unwrap();
        (socket, tree)
    }

    /// Introduces a client of another machine to the listener `PLAINTEXT`, as a coordinator does.
    async fn introduce(&self, address: &str, needs_login: bool) -> (Admission, impl Sized + use<>) {
        let socket = TcpStream::connect(("127.0.0.1", self.broker.addresses["PLAINTEXT"].port()));
        let (socket, secret) = (socket.await.unwrap(), self.secret().await);
        let to = Destination { secret: &secret, broker_id: BrokerId(1), listener: "PLAINTEXT" };
        let address = SocketAddr::new(address.parse().unwrap(), 7);
        let client = Introduction { address, is_local: false, needs_login, certificates: vec![] };
        Handover::offer(socket, None, to).await.unwrap().introduce(&client).await.unwrap()
    }

    async fn raw_client(&self) -> RawClient {
        RawClient::connect(self.coordinator.client_address).await.unwrap()
    }

    async fn stop(self) {
        self.broker.stop().await;
        assert!(self.shutdown.finish(TIMEOUT).await);
    }
}

fn client(text: &str) -> ClientOptions {
    let properties = settings(&format!("ssl.truststore.location=FIXTURES/ca.pem\n{text}"));
    let security = ClientSecurity::from_properties(&properties).unwrap();
    ClientOptions { security, ..ClientOptions::default() }
}

/// A user's password is its name.
fn login(protocol: &str, user: &str) -> ClientOptions {
    client(&format!(
        "security.protocol={protocol}\nsasl.mechanism=PLAIN\nsasl.username={user}\n\
         sasl.password={user}"
    ))
}

fn certificate(file: &str) -> ClientOptions {
    client(&format!("security.protocol=SSL\nssl.keystore.location=FIXTURES/{file}"))
}

fn all_topics() -> MetadataRequest {
    MetadataRequest { topics: None, ..MetadataRequest::default() }
}

fn topics(response: MetadataResponse) -> Vec<String> {
    response.topics.into_iter().map(|topic| topic.name.unwrap().as_str().to_owned()).collect()
}

/// Takes a place for good: a request without a response keeps the connection from being idle.
async fn occupy(client: &mut RawClient) {
    client.send(9, &ProduceRequest { acks: 0, ..ProduceRequest::default() }).await.unwrap();
    assert!(reaches_broker(client).await);
}

/// Only a broker serves this request.
async fn reaches_broker(client: &mut RawClient) -> bool {
    client.call(4, &ListGroupsRequest::default()).await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_client_gets_the_listener_of_its_protocol_and_sees_only_its_own_topics() {
    let coordinator = format!("{TLS_PORT}\ntls.client.auth=none\nkafka.tls.client.auth=broker");
    let site = Site::start(&coordinator, &format!("{ALL_LISTENERS}\n{AUTHORIZER}")).await;
    let owners = [("a", "User:ANONYMOUS", "*"), ("b", "User:bob", "*"), ("c", "User:client", "*")];
    site.create_topics(&owners).await;
    for (client, listener, topic) in [
        (ClientOptions::default(), "PLAINTEXT", "a"),
        (login("SASL_PLAINTEXT", "bob"), "SASL_PLAINTEXT", "b"),
        (login("SASL_SSL", "bob"), "SASL_SSL", "b"),
        (certificate("client.pem"), "SSL", "c"),
    ] {
        assert_eq!(site.listener_for(&client).await, listener);
        assert_eq!(topics(site.metadata(&client).await.unwrap()), [topic], "{listener}");
    }
    site.metadata(&login("SASL_SSL", "nobody")).await.unwrap_err();
    site.metadata(&client("security.protocol=SSL")).await.unwrap_err();
    for file in ["stranger.pem", "forged.pem", "broker-expired.pem"] {
        site.metadata(&certificate(file)).await.unwrap_err();
    }
    assert_eq!(site.broker.parts().metrics.failed_logins.get(), 5);
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_protocols_still_need_the_certificate_that_the_port_asks_for() {
    let port = format!("{TLS_PORT}\ntls.trust.store=FIXTURES/ca.pem\ntls.client.auth=need");
    let site = Site::start(&port, ALL_LISTENERS).await;
    site.metadata(&login("SASL_SSL", "bob")).await.unwrap_err();
    assert_eq!(site.listener_for(&certificate("client.pem")).await, "SSL");
    site.stop().await;

    let site = Site::start(&format!("{port}\nkafka.tls.client.auth=broker"), ALL_LISTENERS).await;
    assert_eq!(site.listener_for(&login("SASL_SSL", "bob")).await, "SASL_SSL");
    for (file, is_served) in
        [(Some("client.pem"), true), (Some("stranger.pem"), false), (None, false)]
    {
        let store = |file| Store::file(format!("{FIXTURES}/{file}"));
        let (trust_store, key_store) = (Some(store("ca.pem")), file.map(store));
        let tls =
            Connector::new(&ConnectorOptions { trust_store, key_store, ..Default::default() });
        let socket = TcpStream::connect(site.coordinator.secure_address.unwrap()).await.unwrap();
        let mut stream = tls.unwrap().connect("localhost", socket).await.unwrap();
        stream.write_all(b"srvr").await.unwrap();
        stream.flush().await.unwrap();
        assert_eq!(stream.read_u8().await.is_ok(), is_served, "{file:?}");
    }
    site.stop().await;
}

/// The coordinator has the settings that `ottla secure init` of release 0.1.0 wrote.
#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_that_requires_a_login_hands_over_only_to_listeners_with_one() {
    let digest = digest_identity(b"broker:secret").unwrap().id;
    let logins =
        format!("{TLS_PORT}\ntls.client.auth=none\nauth.required=digest\nauth.digests={digest}");
    let broker = format!("{ALL_LISTENERS}\ncoordinator.user=broker\ncoordinator.password=secret");
    let site = Site::start(&logins, &broker).await;
    for protocol in ["SASL_PLAINTEXT", "SASL_SSL"] {
        assert_eq!(site.listener_for(&login(protocol, "bob")).await, protocol);
    }
    site.metadata(&ClientOptions::default()).await.unwrap_err();
    site.raw_client().await.call(12, &all_topics()).await.unwrap_err();
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_listeners_can_be_named_and_kafka_clients_can_be_kept_out() {
    let broker = "listeners=PLAINTEXT://127.0.0.1:0,OUTSIDE://127.0.0.1:0\n\
        listener.security.protocol.map=OUTSIDE:PLAINTEXT";
    let site = Site::start("kafka.listener.name=MISSING, outside", broker).await;
    assert_eq!(site.listener_for(&ClientOptions::default()).await, "OUTSIDE");
    assert!(reaches_broker(&mut site.raw_client().await).await);
    site.stop().await;
    let site = Site::start("kafka.bootstrap.enable=false", PLAIN).await;
    site.raw_client().await.call(12, &all_topics()).await.unwrap_err();
    site.stop().await;
}

/// Only Linux has further loopback addresses by default.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn acls_and_the_audit_log_see_the_address_of_the_client() {
    let site =
        Site::start("", &format!("{ALL_LISTENERS}\n{AUTHORIZER}\naudit.log.file=DIR/audit")).await;
    let owners = [("one", "User:ANONYMOUS", "127.0.0.1"), ("two", "User:ANONYMOUS", "127.0.0.2")];
    site.create_topics(&owners).await;
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    let socket = socket.connect(site.coordinator.client_address).await.unwrap();
    let mut client = RawClient::on(socket).unwrap();
    assert_eq!(topics(client.call(12, &all_topics()).await.unwrap()), ["two"]);
    let denied = ottla_protocol::messages::describe_log_dirs::DescribeLogDirsRequest::default();
    assert_ne!(client.call(4, &denied).await.unwrap().error_code, 0);
    let deadline = Instant::now() + TIMEOUT;
    while !std::fs::read_to_string(site.dir.path().join("audit")).unwrap().contains("127.0.0.2\"") {
        assert!(Instant::now() < deadline, "the denial is not in the audit log");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn protected_mode_and_limits_judge_the_client_and_not_the_coordinator() {
    let everywhere =
        "listeners=PLAINTEXT://0.0.0.0:0\nadvertised.listeners=PLAINTEXT://127.0.0.1:0";
    for closed in [PLAIN, everywhere] {
        let site = Site::start("", closed).await;
        assert_eq!(site.introduce("192.0.2.1", false).await.0, Admission::Declined, "{closed}");
        assert_eq!(site.introduce("127.0.0.1", false).await.0, Admission::Admitted, "{closed}");
        site.stop().await;
    }
    let open = format!("{everywhere}\ninsecure.listeners=PLAINTEXT\nmax.connections.per.ip=2");
    let site = Site::start("", &open).await;
    assert_eq!(site.introduce("192.0.2.1", true).await.0, Admission::Declined);
    let mut connections = Vec::new();
    for (address, expected) in [
        ("192.0.2.2", Admission::Admitted),
        ("192.0.2.2", Admission::Admitted),
        ("192.0.2.3", Admission::Admitted),
        ("192.0.2.2", Admission::Declined),
    ] {
        let (admission, connection) = site.introduce(address, false).await;
        assert_eq!(admission, expected, "{address}");
        connections.push(connection);
    }
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_frozen_or_dead_is_passed_over() {
    let site = Site::start("", PLAIN).await;
    let (frozen, _registered) = site.register("PLAINTEXT", true).await;
    // Until the coordinator has tried the frozen one first.
    let mut dialled = None;
    while dialled.is_none() {
        assert!(reaches_broker(&mut site.raw_client().await).await);
        dialled = tokio::time::timeout(Duration::ZERO, frozen.accept()).await.ok();
    }
    drop(frozen);
    for _ in 0..8 {
        assert!(reaches_broker(&mut site.raw_client().await).await);
    }
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_ends_when_its_frozen_broker_loses_its_registration() {
    let site = Site::start("kafka.listener.name=OTHER", PLAIN).await;
    let ((socket, tree), secret) = (site.register("OTHER", true).await, site.secret().await);
    let mut client = site.raw_client().await;
    client.send(12, &all_topics()).await.unwrap();
    let own = Destination { secret: &secret, broker_id: BrokerId(9), listener: "OTHER" };
    let accepted = Handover::accept(socket.accept().await.unwrap().0, None, own).await;
    let mut stream = accepted.unwrap().0.answer(Admission::Admitted).await.unwrap();
    assert!(stream.read_u32().await.unwrap() > 0, "the request has arrived");
    tree.delete(&BrokerRegistration::path(BrokerId(9)), None).await.unwrap();
    assert_eq!(client.receive_bytes().await.unwrap(), None);
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_coordinator_answers_itself_for_a_broker_that_is_older_or_out_of_its_reach() {
    for takes_handovers in [false, true] {
        let site = Site::start("kafka.listener.name=OTHER", PLAIN).await;
        let (socket, _registered) = site.register("OTHER", takes_handovers).await;
        let port = socket.local_addr().unwrap().port();
        let _listening = (!takes_handovers).then_some(socket);
        let brokers = site.metadata(&ClientOptions::default()).await.unwrap().brokers;
        let brokers: Vec<_> = brokers.iter().map(|broker| (broker.node_id, broker.port)).collect();
        assert_eq!(brokers, [(9, i32::from(port))]);
        site.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_clients_get_a_quarter_of_the_connections_and_idle_ones_make_room() {
    let site = Site::start("connections.max=4", PLAIN).await;
    let mut first = site.raw_client().await;
    occupy(&mut first).await;
    assert!(!reaches_broker(&mut site.raw_client().await).await);
    drop(first);
    let (mut second, deadline) = (site.raw_client().await, Instant::now() + TIMEOUT);
    while !reaches_broker(&mut second).await {
        assert!(Instant::now() < deadline, "the place is still taken");
        second = site.raw_client().await;
    }
    second.send_bytes(&[0]).await.unwrap();
    assert_eq!(second.receive_bytes().await.unwrap(), None, "a part of a request keeps no place");
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_address_leaves_room_for_its_sessions_and_for_other_addresses() {
    // Half of its own limit, and half of the places.
    for limit in ["connections.per.ip.max=12", "connections.max=48"] {
        let site = Site::start(limit, PLAIN).await;
        let mut kept = Vec::new();
        for _ in 0..6 {
            let mut client = site.raw_client().await;
            occupy(&mut client).await;
            kept.push(client);
        }
        assert!(!reaches_broker(&mut site.raw_client().await).await, "{limit}");
        assert!(site.tree().await.get(InterBrokerSecret::PATH).await.unwrap().is_some());
        drop(kept);
        site.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_make_room_for_others_of_their_address() {
    let site = Site::start("connections.per.ip.max=3", PLAIN).await;
    let mut idle = site.raw_client().await;
    assert!(reaches_broker(&mut idle).await);
    assert_eq!(idle.receive_bytes().await.unwrap(), None);
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_closes_its_side_still_gets_its_responses() {
    let site = Site::start("", PLAIN).await;
    let mut socket = TcpStream::connect(site.coordinator.client_address).await.unwrap();
    let request = encode_request(4, 7, None, &ListGroupsRequest::default()).unwrap();
    socket.write_all(&request.to_bytes().unwrap()).await.unwrap();
    socket.shutdown().await.unwrap();
    let mut response = Vec::new();
    socket.read_to_end(&mut response).await.unwrap();
    assert_eq!(response.get(4..8), Some(&7_i32.to_be_bytes()[..]));
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_a_broker_declines_gets_no_answer_from_the_coordinator() {
    let site = Site::start("kafka.listener.name=OTHER", PLAIN).await;
    let ((socket, _registered), secret) = (site.register("OTHER", true).await, site.secret().await);
    let mut client = site.raw_client().await;
    client.send(12, &all_topics()).await.unwrap();
    let own = Destination { secret: &secret, broker_id: BrokerId(9), listener: "OTHER" };
    let accepted = Handover::accept(socket.accept().await.unwrap().0, None, own).await;
    accepted.unwrap().0.answer(Admission::Declined).await.unwrap();
    assert_eq!(client.receive_bytes().await.unwrap(), None);
    site.stop().await;
}
