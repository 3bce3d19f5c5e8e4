//! `ottla coordinator import` between two coordinators. It reads the source through ZooKeeper's
//! protocol only. `tests/compat/zookeeper/import` runs it with a real ZooKeeper.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use ottla_common::config::Settings;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::protocol::CreateMode::{
    Ephemeral, Persistent, PersistentSequential,
};
use ottla_common::coordination::protocol::{Acl, CreateMode, Op, Request};
use ottla_common::shutdown::Shutdown;
use ottla_coordinator::server::{Config, Server};
use ottla_coordinator::tree::acl::digest_identity;
use ottla_testing::free_port;
use ottla_tests::process::{ottla_binary, printed, run};
use serde_json::Value;
use tempfile::TempDir;

/// Enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A coordinator of one member, and a client.
struct Coordinator {
    address: SocketAddr,
    client: Client,
    shutdown: Shutdown,
    _dir: TempDir,
}

impl Coordinator {
    async fn start() -> Self {
        let (dir, shutdown) = (ottla_testing::folder(), Shutdown::new());
        let config = Config { listen: "127.0.0.1:0".to_owned(), ..Config::new(dir.path()) };
        let address = Server::start(config, shutdown.clone()).await.unwrap().client_address;
        let client = Client::connect(ClientConfig::new(vec![address.to_string()], "test"));
        Self { address, client: client.await.unwrap(), shutdown, _dir: dir }
    }

    async fn create(&self, path: &str, data: &str, mode: CreateMode) -> String {
        self.client.create(path, data.into(), mode).await.unwrap().0
    }

    async fn data(&self, path: &str) -> Option<String> {
        let (data, _) = self.client.get(path).await.unwrap()?;
        Some(String::from_utf8(data.to_vec()).unwrap())
    }

    async fn stop(self) {
        self.client.close().await;
        self.shutdown.finish(TIMEOUT).await;
    }
}

/// The result of a run.
#[derive(Debug)]
struct Import {
    code: i32,
    report: Value,
    stderr: String,
}

impl Import {
    fn paths(&self, list: &str) -> Vec<String> {
        let entries = self.report[list].as_array().unwrap().iter();
        let path = |entry: &Value| entry.as_str().or(entry["path"].as_str()).unwrap().to_owned();
        let mut paths: Vec<String> = entries.map(path).collect();
        paths.sort();
        paths
    }
}

async fn import(from: &str, to: &Coordinator, flags: &[&str]) -> Import {
    let mut command = Command::new(ottla_binary().unwrap());
    command.args(["coordinator", "--json", "import", "--zookeeper", from]);
    command.args(["--to", &to.address.to_string()]).args(flags);
    let output = tokio::task::spawn_blocking(move || run(command, "")).await.unwrap().unwrap();
    let report = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    Import { code: output.status.code().unwrap(), report, stderr }
}

#[tokio::test(flavor = "multi_thread")]
async fn imported_nodes_keep_their_versions_and_sequence_numbers() {
    let (source, copy) = (Coordinator::start().await, Coordinator::start().await);
    let from = source.address.to_string();
    source.create("/log", "", Persistent).await;
    for _ in 0..5 {
        source.create("/log/log-", "", PersistentSequential).await;
    }
    // ClickHouse deletes old entries of such a log. Their numbers must not be assigned again, even
    // if the last entry is deleted.
    for number in [0, 4] {
        source.client.delete(&format!("/log/log-{number:010}"), None).await.unwrap();
    }
    source.create("/lock", "", Persistent).await;
    source.create("/lock/me", "", Ephemeral).await;
    source.client.set("/log", b"changed".to_vec(), Some(0)).await.unwrap();

    let done = import(&from, &copy, &[]).await;
    assert_eq!((done.code, done.paths("left_out")), (0, vec!["/lock/me".to_owned()]), "{done:?}");
    assert_eq!(copy.create("/log/log-", "", PersistentSequential).await, "/log/log-0000000005");
    let stat = async |coordinator: &Coordinator| {
        let stat = coordinator.client.exists("/log").await.unwrap().unwrap();
        (stat.version, stat.aversion, stat.ctime_ms, stat.mtime_ms)
    };
    assert_eq!(stat(&copy).await, stat(&source).await);
    // A client that read the version at the source can write to the copy with it.
    copy.client.set("/log", b"again".to_vec(), Some(1)).await.unwrap();
    source.stop().await;
    copy.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_import_makes_the_copy_equal_to_the_source() {
    let (source, copy) = (Coordinator::start().await, Coordinator::start().await);
    let from = source.address.to_string();
    copy.create("/brokers", "the copy's own", Persistent).await;
    for path in ["/app", "/app/changed", "/app/gone", "/app/gone/too", "/app/same"] {
        source.create(path, "old", Persistent).await;
    }
    assert_eq!(import(&from, &copy, &[]).await.report["copied"], 5);
    let dry = import(&from, &copy, &["--dry-run"]).await;
    assert_eq!((dry.code, dry.paths("differences").len()), (0, 0), "{dry:?}");

    source.client.set("/app/changed", b"new".to_vec(), None).await.unwrap();
    source.client.delete_recursive("/app/gone", None).await.unwrap();
    source.create("/app/new", "new", Persistent).await;
    let acl = vec![Acl { permissions: 1, ..Acl::open().remove(0) }];
    let set_acl = Op::SetAcl { path: "/app/same".to_owned(), acl, version: None };
    source.client.request(Request::Write(set_acl)).await.unwrap();

    let dry = import(&from, &copy, &["--dry-run"]).await;
    let expected = ["/app/changed", "/app/gone", "/app/gone/too", "/app/new", "/app/same"];
    assert_eq!((dry.code, dry.paths("differences")), (1, expected.map(str::to_owned).to_vec()));
    assert_eq!(copy.data("/app/changed").await.as_deref(), Some("old"), "a dry run changed it");

    let second = import(&from, &copy, &[]).await;
    assert_eq!(second.code, 0, "{second:?}");
    let counts = ["copied", "overwritten", "deleted"].map(|count| &second.report[count]);
    assert_eq!(counts, [&Value::from(1), &Value::from(2), &Value::from(2)], "{second:?}");
    assert_eq!(copy.data("/app/changed").await.as_deref(), Some("new"));
    assert_eq!(copy.data("/app/gone").await, None);
    assert_eq!(copy.data("/brokers").await.as_deref(), Some("the copy's own"));
    assert_eq!(second.paths("only_on_copy"), ["/brokers"]);
    assert_eq!(import(&from, &copy, &["--dry-run"]).await.code, 0);
    source.stop().await;
    copy.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_does_not_overwrite_what_clients_wrote_to_the_copy() {
    let (source, copy) = (Coordinator::start().await, Coordinator::start().await);
    let from = source.address.to_string();
    for path in ["/changed", "/deleted", "/gone", "/gone/at-source", "/other"] {
        source.create(path, "old", Persistent).await;
    }
    assert_eq!(import(&from, &copy, &[]).await.code, 0);
    // Clients write to the copy now.
    copy.client.set("/changed", b"by a client".to_vec(), None).await.unwrap();
    copy.client.delete("/deleted", None).await.unwrap();
    copy.create("/gone/created", "", Persistent).await;
    source.client.delete_recursive("/gone", None).await.unwrap();
    source.client.set("/other", b"new".to_vec(), None).await.unwrap();

    let refused = import(&from, &copy, &[]).await;
    assert_eq!(refused.code, 1, "{refused:?}");
    for path in ["/changed", "/deleted", "/gone/created", "--overwrite"] {
        assert!(refused.stderr.contains(path), "{path}: {}", refused.stderr);
    }
    assert_eq!(copy.data("/changed").await.as_deref(), Some("by a client"));
    assert_eq!(copy.data("/other").await.as_deref(), Some("old"), "a refused import changed it");

    assert_eq!(import(&from, &copy, &["--overwrite"]).await.code, 0);
    for path in ["/changed", "/deleted", "/gone", "/other"] {
        assert_eq!(copy.data(path).await, source.data(path).await, "{path}");
    }
    // After that, the next import may change the node without --overwrite.
    source.client.set("/changed", b"newer".to_vec(), None).await.unwrap();
    assert_eq!(import(&from, &copy, &[]).await.code, 0);
    assert_eq!(copy.data("/changed").await.as_deref(), Some("newer"));
    source.stop().await;
    copy.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_without_a_majority_can_be_copied() {
    let dir = ottla_testing::folder();
    let peers: Vec<u16> = (0..3).map(|_| free_port()).collect();
    let list = (1..).zip(&peers).map(|(id, port)| format!("{id}=127.0.0.1:{port}"));
    let list = list.collect::<Vec<_>>().join(",");
    let start = async |id: u64| {
        let mut settings = Settings::new();
        let folder = dir.path().join(id.to_string()).display().to_string();
        let properties = format!(
            "id={id}\ndata.dir={folder}\nlisten=127.0.0.1:0\nmembers={list}\npeer.auth=none\n\
             zookeeper.read.only=true\n"
        );
        settings.add_properties("test", &properties).unwrap();
        let shutdown = Shutdown::new();
        let config = Config::from_settings(&settings).unwrap();
        (Server::start(config, shutdown.clone()).await.unwrap().client_address, shutdown)
    };
    let (survivor, last) = start(1).await;
    let others = [start(2).await.1, start(3).await.1];
    let config = ClientConfig::new(vec![survivor.to_string()], "test");
    let write = async {
        loop {
            let Ok(client) = Client::connect(config.clone()).await else { continue };
            let created = client.create("/kept", b"here".to_vec(), Persistent).await;
            let is_there = created.is_ok() || client.get("/kept").await.is_ok_and(|n| n.is_some());
            client.close().await;
            if is_there {
                return;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, write).await.unwrap();
    for other in others {
        other.finish(TIMEOUT).await;
    }
    let copy = Coordinator::start().await;
    // The member looks for a leader for a while before it lets clients read.
    let copied = async {
        loop {
            let done = import(&survivor.to_string(), &copy, &[]).await;
            if done.code == 0 {
                return done;
            }
        }
    };
    let done = tokio::time::timeout(TIMEOUT, copied).await.unwrap();
    assert!(done.stderr.contains("majority"), "{done:?}");
    assert_eq!(copy.data("/kept").await.as_deref(), Some("here"));
    copy.stop().await;
    last.finish(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_may_require_tls_and_a_login() {
    let source = Coordinator::start().await;
    source.create("/app", "value", Persistent).await;
    let (dir, shutdown) = (ottla_testing::folder(), Shutdown::new());
    let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/../common/src/tls/fixtures");
    let server = format!(
        "data.dir={}\nlisten=\ntls.listen=127.0.0.1:0\ntls.key.store={fixtures}/broker.pem\n\
         tls.client.auth=none\nauth.required=digest\nsuper.digest={}",
        dir.path().join("data").display(),
        digest_identity(b"admin:secret").unwrap().id
    );
    let mut settings = Settings::new();
    settings.add_properties("test", &server).unwrap();
    let config = Config::from_settings(&settings).unwrap();
    let address = Server::start(config, shutdown.clone()).await.unwrap().client_address;
    let login = dir.path().join("client.properties");
    let properties = format!(
        "coordinator.connect={address}\ncoordinator.ssl.enable=true\n\
         coordinator.ssl.truststore.location={fixtures}/ca.pem\n\
         coordinator.user=admin\ncoordinator.password=${{env:PASSWORD}}\nconfig.providers=env"
    );
    std::fs::write(&login, properties).unwrap();
    let ottla = async |words: &[&str]| {
        let mut command = Command::new(ottla_binary().unwrap());
        command.arg("coordinator").args(words).arg("--command-config").arg(&login);
        command.env("PASSWORD", "secret");
        printed(&tokio::task::spawn_blocking(move || run(command, "")).await.unwrap().unwrap())
    };
    ottla(&["import", "--zookeeper", &source.address.to_string()]).await.unwrap();
    assert_eq!(ottla(&["get", "/app"]).await.unwrap().trim(), "value");
    shutdown.finish(TIMEOUT).await;
    source.stop().await;
}
