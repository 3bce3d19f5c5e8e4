//! Brokers that log in to their coordinator: the ACLs of new znodes, and the upgrade of data that
//! an earlier build left open.
//!
//! Also covers protected mode: a listener without a login serves only its own machine, unless
//! `insecure.listeners` names it. `MARKER_FILE` turns that on for a new data folder; folders of
//! earlier builds do not get it.

use std::path::Path;
use std::time::Duration;

use ottla_broker::broker::{Broker, RunningBroker};
use ottla_client::admin::{Admin, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_common::cluster_tree::InterBrokerSecret;
use ottla_common::config::Settings;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::protocol::{
    Acl, CoordinationError, CreateMode, DigestCredential, Op, Request, Response, permission,
};
use ottla_common::protected_mode::MARKER_FILE;
use ottla_common::shutdown::Shutdown;
use ottla_coordinator::server::{Config, RunningServer, Server};
use ottla_coordinator::tree::acl::digest_identity;
use ottla_metadata::config::broker::BrokerConfig;
use ottla_protocol::open_listeners;

const TIMEOUT: Duration = Duration::from_secs(60);
const LOGIN: &str = "coordinator.user=broker\ncoordinator.password=secret";

fn settings(text: &str) -> Settings {
    let mut settings = Settings::new();
    settings.add_properties("test", text).unwrap();
    settings
}

async fn coordinator(data: &Path, options: &str, shutdown: &Shutdown) -> RunningServer {
    let text = format!("data.dir={}/coordinator\nlisten=127.0.0.1:0\n{options}", data.display());
    let config = Config::from_settings(&settings(&text)).unwrap();
    Server::start(config, shutdown.clone()).await.unwrap()
}

async fn broker(data: &Path, at: &RunningServer, options: &str) -> Result<RunningBroker, String> {
    let (data, address) = (data.display(), at.client_address);
    let text = format!(
        "node.id=1\nlog.dirs={data}/broker-1\ncoordinator.connect={address}\n\
         listeners=PLAINTEXT://127.0.0.1:0\n{options}"
    );
    let config = BrokerConfig::from_settings(&settings(&text)).unwrap();
    let started = tokio::time::timeout(TIMEOUT, Broker::start(config, Shutdown::new())).await;
    started.unwrap().map_err(|error| error.to_string())
}

async fn client(server: &RunningServer, credential: Option<&str>) -> Client {
    let mut config = ClientConfig::new(vec![server.client_address.to_string()], "test");
    config.login.digest = credential.map(|text| DigestCredential(text.to_owned()));
    Client::connect(config).await.unwrap()
}

async fn admin(broker: &RunningBroker) -> Admin {
    let address = format!("127.0.0.1:{}", broker.addresses["PLAINTEXT"].port());
    Admin::new(Cluster::connect(&[address], ClusterOptions::default()).await.unwrap())
}

/// The paths of the znodes that everyone may change, outside of `/zookeeper`.
async fn open_nodes(client: &Client) -> Vec<String> {
    let (mut open, mut paths) = (Vec::new(), vec!["/".to_owned()]);
    while let Some(path) = paths.pop() {
        let names = client.children(&path).await.unwrap();
        let children = names.iter().map(|name| format!("{}/{name}", path.trim_end_matches('/')));
        paths.extend(children.filter(|child| child != "/zookeeper"));
        let answer = client.request(Request::GetAcl { path: path.clone() }).await.unwrap();
        let Response::Acl { acl, .. } = answer else { panic!("{answer:?}") };
        if acl.iter().any(|entry| entry.scheme == "world" && entry.permissions != permission::READ)
        {
            open.push(path);
        }
    }
    open
}

/// Asserts that `stranger`, a client without a login, can neither read secrets nor change metadata.
async fn assert_locked_out(stranger: &Client) {
    let refusals = [
        stranger.get(InterBrokerSecret::PATH).await.map(drop),
        stranger.children("/config/users").await.map(drop),
        stranger.children("/config/brokers").await.map(drop),
        stranger.delete("/controller", None).await,
        stranger.delete_recursive("/cluster", None).await,
        stranger.set("/brokers/topics/new/partitions/0/state", Vec::new(), None).await.map(drop),
        stranger.create("/brokers/ids/9", Vec::new(), CreateMode::Ephemeral).await.map(drop),
    ];
    for (index, refused) in refusals.into_iter().enumerate() {
        let refused = refused.unwrap_err();
        assert!(matches!(refused.refusal(), Some(CoordinationError::NoAuth { .. })), "{index}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_broker_with_an_identity_protects_the_open_nodes_of_an_earlier_build() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/released");
    // Data folders written by the builds of these commits; see `tests/released/record.sh`.
    for archive in ["a59aa80.tar.zst", "fba8422.tar.zst"] {
        let dir = ottla_testing::folder();
        let file = std::fs::File::open(Path::new(folder).join(archive)).unwrap();
        tar::Archive::new(zstd::Decoder::new(file).unwrap()).unpack(dir.path()).unwrap();
        let (data, shutdown) = (dir.path().join("data"), Shutdown::new());
        let server = coordinator(&data, "", &shutdown).await;
        let stranger = client(&server, None).await;
        let owner = client(&server, Some("broker:secret")).await;
        let leaked = stranger.get(InterBrokerSecret::PATH).await.unwrap().unwrap().0;

        // An upgrade takes two rolling restarts. The first adds the login but sets no ACLs, so that
        // brokers without a login keep their access.
        let options = format!("{LOGIN}\ncoordinator.set.acl=false");
        broker(&data, &server, &options).await.unwrap().stop().await;
        assert!(stranger.get(InterBrokerSecret::PATH).await.is_ok());
        // While the tree is open, anyone can give a node an ACL that does not name `world`.
        for path in [InterBrokerSecret::PATH, "/config/users", "/brokers/ids"] {
            let (scheme, id) = ("ip".to_owned(), "127.0.0.0/8".to_owned());
            let acl = vec![Acl { permissions: permission::ALL, scheme, id }];
            let op = Op::SetAcl { path: path.to_owned(), acl, version: None };
            stranger.request(Request::Write(op)).await.unwrap();
        }

        let running = broker(&data, &server, LOGIN).await.unwrap();
        admin(&running).await.create_topic(&NewTopic::new("new", 2, 1)).await.unwrap();
        assert_locked_out(&stranger).await;
        assert_eq!(open_nodes(&owner).await, ["/shop"], "another application's node");
        running.stop().await;
        let refused = broker(&data, &server, "").await.err().unwrap();
        assert!(refused.contains("coordinator.user"), "{refused}");

        // The stranger has read the secret. Deleting it makes the broker create a new one.
        owner.delete(InterBrokerSecret::PATH, None).await.unwrap();
        let running = broker(&data, &server, LOGIN).await.unwrap();
        assert_ne!(owner.get(InterBrokerSecret::PATH).await.unwrap().unwrap().0, leaked);
        assert_locked_out(&stranger).await;
        running.stop().await;
        for name in ["coordinator", "broker-1"] {
            assert!(!data.join(name).join(MARKER_FILE).exists(), "{name} stays as open as it was");
        }
        assert!(shutdown.finish(TIMEOUT).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_logs_in_over_tls_and_creates_no_open_node() {
    let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/../common/src/tls/fixtures");
    let (dir, shutdown) = (ottla_testing::folder(), Shutdown::new());
    let digest = digest_identity(b"broker:secret").unwrap().id;
    let options = format!(
        "tls.listen=127.0.0.1:0\ntls.key.store={fixtures}/broker.pem\ntls.client.auth=none\n\
         auth.required=digest\nauth.digests={digest}"
    );
    let server = coordinator(dir.path(), &options, &shutdown).await;
    let options = format!(
        "{LOGIN}\ncoordinator.connect={}\ncoordinator.ssl.enable=true\n\
         coordinator.ssl.truststore.location={fixtures}/ca.pem",
        server.secure_address.unwrap()
    );
    let running = broker(dir.path(), &server, &options).await.unwrap();
    admin(&running).await.create_topic(&NewTopic::new("new", 2, 1)).await.unwrap();
    assert_eq!(open_nodes(&client(&server, Some("broker:secret")).await).await, [""; 0]);
    running.stop().await;
    for name in ["coordinator", "broker-1"] {
        assert!(dir.path().join(name).join(MARKER_FILE).exists(), "{name}");
    }
    assert!(shutdown.finish(TIMEOUT).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stock_listener_serves_its_machine_and_is_reported_only_if_it_is_open() {
    let (dir, shutdown) = (ottla_testing::folder(), Shutdown::new());
    let server = coordinator(dir.path(), "", &shutdown).await;
    // As in a default configuration: all addresses, no login.
    let stock = "listeners=PLAINTEXT://:0\nadvertised.listeners=PLAINTEXT://127.0.0.1:0";
    for (option, open) in [("", &[][..]), ("insecure.listeners=plaintext", &["PLAINTEXT"])] {
        let running = broker(dir.path(), &server, &format!("{stock}\n{option}")).await.unwrap();
        let cluster = admin(&running).await.describe_cluster(true).await.unwrap();
        assert_eq!(open_listeners::get(&cluster.brokers[0]), open);
        running.stop().await;
    }
    assert!(shutdown.finish(TIMEOUT).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_reads_the_stores_that_its_configs_describe() {
    let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/../common/src/tls/fixtures");
    let (dir, shutdown) = (ottla_testing::folder(), Shutdown::new());
    let options = format!(
        "tls.listen=127.0.0.1:0\ntls.key.store={fixtures}/broker.pem\ntls.client.auth=none"
    );
    let server = coordinator(dir.path(), &options, &shutdown).await;
    let right = format!(
        "{LOGIN}\ncoordinator.connect={}\ncoordinator.ssl.enable=true\n\
         coordinator.set.acl=false\n\
         coordinator.ssl.truststore.location={fixtures}/ca.jks\n\
         coordinator.ssl.truststore.password=password\n\
         coordinator.ssl.keystore.location={fixtures}/server-key-password.jks\n\
         coordinator.ssl.keystore.password=password\ncoordinator.ssl.key.password=another\n\
         http.listen=127.0.0.1:0\nhttp.ssl.keystore.location={fixtures}/server-key-password.jks\n\
         http.ssl.keystore.password=password\nhttp.ssl.key.password=another",
        server.secure_address.unwrap()
    );
    for wrong in [
        "coordinator.ssl.truststore.password=wrong",
        "coordinator.ssl.truststore.type=PKCS11",
        "coordinator.ssl.keystore.location=/missing",
        "coordinator.ssl.keystore.password=wrong",
        "coordinator.ssl.keystore.type=PKCS11",
        "coordinator.ssl.key.password=wrong",
        "coordinator.ssl.crl=/missing",
        "http.ssl.keystore.password=wrong",
        "http.ssl.key.password=wrong",
    ] {
        let started = broker(dir.path(), &server, &format!("{right}\n{wrong}")).await;
        assert!(started.is_err(), "{wrong}");
    }
    let running = broker(dir.path(), &server, &right).await.unwrap();
    let open = open_nodes(&client(&server, Some("broker:secret")).await).await;
    assert!(open.iter().any(|path| path == "/brokers/ids"), "{open:?}");
    running.stop().await;
    assert!(shutdown.finish(TIMEOUT).await);
}
