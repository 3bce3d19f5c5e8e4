//! Ensembles whose members hang, die or are replaced while clients and brokers use them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_broker::broker::{Broker, RunningBroker};
use ottla_client::admin::Admin;
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::protocol::CreateMode;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::MemberId;
use ottla_coordinator::config::Config;
use ottla_coordinator::config::members::{ConfiguredMember, PeerKey};
use ottla_coordinator::server::{RunningServer, Server};
use ottla_coordinator::storage::files::{FileOperation, Files, Verdict};
use ottla_metadata::config::BrokerConfig;
use ottla_operations::why::{Subject, WhyOptions, explain};
use ottla_storage::dir::ownership::COORDINATORS_FILE;
use ottla_testing::free_address;
use ottla_tests::polling::Polling;
use ottla_tests::process::{ottla_binary, printed, run};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

async fn until(what: &str, holds: impl AsyncFnMut() -> bool) {
    Polling::every_ms(20, TIMEOUT).until_true(what, holds).await;
}

async fn get(address: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

/// Members in this process, on disks that can hang.
struct Members {
    addresses: BTreeMap<u64, ConfiguredMember>,
    running: BTreeMap<u64, (RunningServer, Shutdown)>,
    /// The syncs of member N wait while bit N is set.
    hung: Arc<AtomicU64>,
    dir: TempDir,
}

impl Drop for Members {
    fn drop(&mut self) {
        self.hung.store(0, Ordering::Relaxed);
    }
}

impl Members {
    async fn start(ids: &[u64]) -> Self {
        let member = |id| {
            let (peer_address, client_address) = (free_address(), free_address());
            (id, ConfiguredMember { peer_address, client_address, ..Default::default() })
        };
        let (addresses, dir) = ((1..=4).map(member).collect(), ottla_testing::folder());
        let mut members = Self { addresses, running: BTreeMap::new(), hung: Arc::default(), dir };
        for id in ids {
            members.start_one(*id, ids).await;
        }
        members
    }

    async fn start_one(&mut self, id: u64, ensemble: &[u64]) {
        let mut config = Config::new(self.dir.path().join(id.to_string()));
        (config.member_id, config.listen) = (MemberId(id), self.address(id));
        config.http_listen = Some("127.0.0.1:0".to_owned());
        config.ensemble.peer_key = PeerKey("key".to_owned());
        config.ensemble.peer_listen = self.addresses[&id].peer_address.clone();
        config.ensemble.election_timeout_ms = 1_000;
        config.ensemble.members =
            ensemble.iter().map(|id| (MemberId(*id), self.addresses[id].clone())).collect();
        let hung = self.hung.clone();
        let files = Files::hooked(move |operation, _| {
            while operation == FileOperation::Sync && hung.load(Ordering::Relaxed) & (1 << id) != 0
            {
                std::thread::sleep(Duration::from_millis(5));
            }
            Verdict::Go
        });
        let shutdown = Shutdown::new();
        let server = Server::start_on(config, files, shutdown.clone()).await.unwrap();
        self.running.insert(id, (server, shutdown));
    }

    async fn stop(&mut self, id: u64) {
        assert!(self.running.remove(&id).unwrap().1.finish(TIMEOUT).await);
    }

    async fn stop_all(mut self) {
        while let Some(id) = self.running.keys().next().copied() {
            self.stop(id).await;
        }
    }

    fn address(&self, id: u64) -> String {
        self.addresses[&id].client_address.clone()
    }

    async fn leader(&self) -> u64 {
        let mut leader = None;
        until("a member leads", async || {
            leader = self.running.iter().find(|(_, (server, _))| server.ensemble().is_leader());
            leader.is_some()
        })
        .await;
        *leader.unwrap().0
    }

    /// A client that knows only this member.
    async fn client(&self, id: u64) -> Client {
        let config = ClientConfig::new(vec![self.address(id)], "test");
        let client = Client::start(ClientConfig { session_timeout_ms: 120_000, ..config });
        until("the client connects", async || client.connected().await.is_ok()).await;
        client
    }

    async fn page(&self, id: u64, path: &str) -> String {
        get(self.running[&id].0.http_address.unwrap(), path).await
    }

    /// Runs `ottla coordinator` through the running members.
    async fn ottla(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let addresses: Vec<_> = self.running.keys().map(|id| self.address(*id)).collect();
        let mut command = Command::new(ottla_binary()?);
        command.args(["coordinator", "-c", &addresses.join(",")]).args(arguments);
        printed(&tokio::task::spawn_blocking(move || run(command, "")).await??)
    }

    async fn add(&self, id: u64) {
        let (peer, client) = (&self.addresses[&id].peer_address, &self.address(id));
        self.ottla(&["add", &id.to_string(), "--peer", peer, "--client", client]).await.unwrap();
    }

    async fn broker(&self, coordinator: u64) -> RunningBroker {
        let (folder, address) = (self.dir.path().join("broker"), self.address(coordinator));
        let config = BrokerConfig::from_properties([
            ("node.id", "1"),
            ("log.dirs", folder.to_str().unwrap()),
            ("listeners", "PLAINTEXT://127.0.0.1:0"),
            ("http.listen", "127.0.0.1:0"),
            ("coordinator.connect", address.as_str()),
        ]);
        let starting = Broker::start(config.unwrap(), Shutdown::new());
        tokio::time::timeout(TIMEOUT, starting).await.expect("the broker starts").unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_disk_hangs_gives_up_its_clients_until_it_has_caught_up() {
    let members = Members::start(&[1, 2, 3]).await;
    // The leader has to hand over first, and is then a follower with a hung disk.
    let hung = members.leader().await;
    let (moving, staying) = (members.client(hung).await, members.client(hung).await);
    moving.set_members((1..=3).map(|id| members.address(id)).collect());
    let writer = members.client(hung % 3 + 1).await;
    members.hung.store(1 << hung, Ordering::Relaxed);
    until("the others take a write", async || writer.ensure("/news").await.is_ok()).await;

    let sees_it = async |client: &Client| matches!(client.get("/news").await, Ok(Some(_)));
    until("the client moves to a member that has the write", async || sees_it(&moving).await).await;
    until("the member drops all clients", async || staying.session_id().is_none()).await;
    assert!(members.page(hung, "/metrics").await.contains("\nottla_coordinator_stalled 1"));
    assert!(members.page(hung, "/health").await.contains("this member is stalled"));

    members.hung.store(0, Ordering::Relaxed);
    until("the member serves again", async || sees_it(&staying).await).await;
    until("its health is good", async || !members.page(hung, "/health").await.contains("stalled"))
        .await;
    assert!(members.page(hung, "/metrics").await.contains("\nottla_coordinator_stalled 0"));
    assert_eq!((moving.expired_sessions(), staying.expired_sessions()), (0, 0));
    members.stop_all().await;
}

/// Waits until the broker's `/health` and `ottla why` both have these words about a member.
async fn until_named(broker: &RunningBroker, member: u64, in_health: &str, in_why: &str) {
    let name = format!("coordinator {member} at ");
    until("/health names the member", async || {
        let health = get(broker.http_address.unwrap(), "/health").await;
        health.lines().any(|line| line.contains(&name) && line.contains(in_health))
    })
    .await;
    let bootstrap = [broker.addresses["PLAINTEXT"].to_string()];
    let admin = Admin::new(Cluster::connect(&bootstrap, ClusterOptions::default()).await.unwrap());
    until("`ottla why` names the member", async || {
        let answer = explain(&admin, &Subject::Cluster, &WhyOptions::default()).await;
        answer.finding.sentence.contains(&format!("Coordinator {member} {in_why}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_broker_names_a_member_that_is_stalled_or_dead() {
    let mut members = Members::start(&[1, 2, 3]).await;
    let leader = members.leader().await;
    let (broker, hung) = (members.broker(leader).await, leader % 3 + 1);
    let writer = members.client(leader).await;
    members.hung.store(1 << hung, Ordering::Relaxed);
    until("the others take a write", async || writer.ensure("/news").await.is_ok()).await;
    until_named(&broker, hung, "is stalled", "is stalled").await;

    members.hung.store(0, Ordering::Relaxed);
    members.stop(hung).await;
    until_named(&broker, hung, "does not answer", "is down").await;
    broker.stop().await;
    members.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_survive_when_all_disks_hang() {
    let members = Members::start(&[1, 2, 3]).await;
    let client = members.client(members.leader().await).await;
    members.hung.store(u64::MAX, Ordering::Relaxed);
    let mut writing = Box::pin(client.create("/late", Vec::new(), CreateMode::Ephemeral));
    // Longer than a member may lag behind a fast ensemble.
    let outcome = tokio::time::timeout(Duration::from_secs(4), &mut writing).await;
    assert!(!matches!(outcome, Ok(Ok(_))), "a write succeeded without a disk");
    assert!(members.running.values().all(|(server, _)| !server.ensemble().is_stalled()));
    members.hung.store(0, Ordering::Relaxed);
    until("writes succeed", async || client.ensure("/after").await.is_ok()).await;
    assert_eq!(client.expired_sessions(), 0);
    members.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn adding_a_member_waits_for_the_successor_of_a_dead_leader() {
    let mut members = Members::start(&[1, 2, 3]).await;
    for id in 1..=3 {
        members.client(id).await.close().await;
    }
    // The first call builds the program, which must not happen during the election.
    members.ottla(&["members"]).await.unwrap();
    members.start_one(4, &[1, 2, 3, 4]).await;
    members.stop(members.leader().await).await;
    members.add(4).await;
    members.client(4).await.close().await;
    members.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_broker_follows_replaced_coordinators_also_across_its_restart() {
    let mut members = Members::start(&[1, 2]).await;
    let broker = members.broker(1).await;
    members.start_one(3, &[1, 2, 3]).await;
    members.add(3).await;
    until("member 3 votes", async || {
        members.ottla(&["members"]).await.is_ok_and(|text| text.matches("voter").count() == 3)
    })
    .await;
    members.ottla(&["remove", "1"]).await.unwrap();
    members.stop(1).await;

    let file = members.dir.path().join("broker").join(COORDINATORS_FILE);
    let mut remaining = [members.address(2), members.address(3)];
    remaining.sort();
    let line = format!("members={}\n", remaining.join(","));
    let is_noted = async || std::fs::read_to_string(&file).is_ok_and(|text| text.contains(&line));
    until("the broker notes the members", is_noted).await;
    broker.stop().await;
    members.broker(1).await.stop().await;

    // Damage costs nothing while `coordinator.connect` names a member.
    std::fs::write(&file, "version=1\nmembers=").unwrap();
    let broker = members.broker(2).await;
    until("the broker repairs the file", is_noted).await;
    broker.stop().await;
    members.stop_all().await;
}

async fn until_renewed(client: &Client, count: usize) {
    for _ in 0..count {
        let mut before = Duration::ZERO;
        until("the session is renewed", async || {
            let age = client.since_renewal();
            age < std::mem::replace(&mut before, age)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_and_new_sessions_wait_for_slow_disks_and_sessions_live_meanwhile() {
    let members = Members::start(&[1, 2, 3]).await;
    let config = ClientConfig::new(vec![members.address(members.leader().await)], "test");
    let config = ClientConfig { request_timeout: TIMEOUT, ..config };
    let client = Client::connect(config.clone()).await.unwrap();
    members.hung.store(u64::MAX, Ordering::Relaxed);
    let late = Client::start(config);
    let ending = async {
        // Longer than `leader.patience.ms`.
        until_renewed(&client, 3).await;
        assert_eq!(late.connect_errors(), None);
        members.hung.store(0, Ordering::Relaxed);
    };
    let (created, ()) =
        tokio::join!(client.create("/a", Vec::new(), CreateMode::Ephemeral), ending);
    created.unwrap();
    late.connected().await.unwrap();
    members.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_member_names_the_others_to_a_client_that_knows_none_of_them() {
    let members = Members::start(&[1, 2, 3]).await;
    let leader = members.leader().await;
    let stalled = leader % 3 + 1;
    let (client, other) = (members.client(stalled).await, members.client(leader).await);
    client.set_members(vec![members.address(stalled)]);
    members.hung.store(1 << stalled, Ordering::Relaxed);
    other.create("/a", Vec::new(), CreateMode::Persistent).await.unwrap();
    until("the client moves", async || matches!(client.exists("/a").await, Ok(Some(_)))).await;
    members.hung.store(0, Ordering::Relaxed);
    members.stop_all().await;
}
