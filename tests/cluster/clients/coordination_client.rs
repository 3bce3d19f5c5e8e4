//! The coordination client with a real member: broken connections, restarts and crashes.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_common::coordination::client::{
    Client, ClientConfig, CoordinationClientError, SessionState,
};
use ottla_common::coordination::leader_election::LeaderElection;
use ottla_common::coordination::protocol::{CreateMode, Op, OpResult};
use ottla_common::coordination::subscription::{Subscription, SubscriptionEvent};
use ottla_common::shutdown::Shutdown;
use ottla_common::types::Zxid;
use ottla_coordinator::server::{Config, Server};
use ottla_tests::proxy::Proxy;
use tempfile::TempDir;

/// The timeout for everything that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(60);

struct Member {
    address: SocketAddr,
    shutdown: Shutdown,
}

impl Member {
    async fn start(folder: &Path, change: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::new(folder);
        config.listen = ottla_testing::free_address();
        config.session_timeout_min_ms = 100;
        change(&mut config);
        let shutdown = Shutdown::new();
        let running = Server::start(config, shutdown.clone()).await.unwrap();
        Self { address: running.client_address, shutdown }
    }

    /// Restarts the member with the same folder and address.
    async fn restart(self, folder: &Path, change: impl FnOnce(&mut Config)) -> Self {
        let address = self.address;
        self.stop().await;
        let change = |config: &mut Config| {
            config.listen = address.to_string();
            change(config);
        };
        Self::start(folder, change).await
    }

    async fn stop(self) {
        assert!(self.shutdown.finish(TIMEOUT).await, "the member does not stop");
    }
}

fn folder() -> TempDir {
    ottla_testing::folder()
}

fn config(addresses: &[SocketAddr], session_timeout_ms: u32) -> ClientConfig {
    let addresses = addresses.iter().map(ToString::to_string).collect();
    let mut config = ClientConfig::new(addresses, "cluster test");
    config.session_timeout_ms = session_timeout_ms;
    config.request_timeout = TIMEOUT;
    config
}

async fn connect(address: SocketAddr) -> Client {
    Client::connect(config(&[address], 30_000)).await.unwrap()
}

async fn with_timeout<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, what).await.expect("timed out")
}

async fn connected(client: &Client) {
    let mut state = client.session();
    let is_connected = |state: &SessionState| matches!(state, SessionState::Connected { .. });
    with_timeout(state.wait_for(is_connected)).await.unwrap();
}

async fn disconnected(client: &Client) {
    let mut state = client.session();
    with_timeout(state.wait_for(|state| *state == SessionState::Connecting)).await.unwrap();
}

/// Follows a subscription until a node has this data. Returns the zxids of the changes.
async fn wait_for_data(subscription: &mut Subscription, path: &str, data: &[u8]) -> Vec<Zxid> {
    let mut zxids = Vec::new();
    loop {
        let event = with_timeout(subscription.next()).await.unwrap();
        let seen = match event {
            SubscriptionEvent::Snapshot { nodes, .. } => {
                nodes.iter().any(|node| node.path == path && node.data == data)
            }
            SubscriptionEvent::Changes { zxid, changes } => {
                zxids.push(zxid);
                changes.iter().any(|change| change.path == path && change.data == data)
            }
        };
        if seen {
            return zxids;
        }
    }
}

#[tokio::test]
async fn sessions_ephemeral_nodes_and_subscriptions_survive_a_restart_of_the_member() {
    let folder = folder();
    let mut member = Member::start(folder.path(), |_| ()).await;
    let client = connect(member.address).await;
    let session_id = client.session_id();
    client.create("/stays", b"0".to_vec(), CreateMode::Persistent).await.unwrap();
    client.create("/goes", Vec::new(), CreateMode::Ephemeral).await.unwrap();
    let mut subscription = Subscription::open(&client, "/stays");
    wait_for_data(&mut subscription, "/stays", b"0").await;
    for round in 1..=3 {
        member = member.restart(folder.path(), |_| ()).await;
        // The client retries until a member answers.
        with_timeout(client.sync()).await.unwrap();
        assert_eq!(client.session_id(), session_id);
        let data = round.to_string().into_bytes();
        with_timeout(client.set("/stays", data.clone(), Some(round - 1))).await.unwrap();
        let zxids = wait_for_data(&mut subscription, "/stays", &data).await;
        assert!(zxids.len() <= 1, "old changes were sent again: {zxids:?}");
        assert!(client.exists("/goes").await.unwrap().is_some());
    }
    assert_eq!(client.expired_sessions(), 0);
    client.close().await;
    let other = connect(member.address).await;
    assert_eq!(other.exists("/goes").await.unwrap(), None, "closing the session deletes it");
    member.stop().await;
}

#[tokio::test]
async fn dropped_subscriptions_do_not_count_towards_the_limit() {
    let folder = folder();
    let member = Member::start(folder.path(), |_| ()).await;
    let client = connect(member.address).await;
    client.create("/here", b"1".to_vec(), CreateMode::Persistent).await.unwrap();
    // More than the limit of a member for one client. Each request is in flight when its
    // subscription is dropped.
    for _ in 0..200 {
        let mut given_up = Subscription::open(&client, "/");
        tokio::select! {
            biased;
            _ = given_up.next() => {}
            () = tokio::task::yield_now() => {}
        }
    }
    let mut subscription = Subscription::open(&client, "/here");
    wait_for_data(&mut subscription, "/here", b"1").await;
    client.close().await;
    member.stop().await;
}

#[tokio::test]
async fn ensure_retries_after_a_lost_response() {
    let folder = folder();
    let member = Member::start(folder.path(), |_| ()).await;
    let proxy = Proxy::start(member.address).await.unwrap();
    let client = connect(proxy.address()).await;
    let direct = connect(member.address).await;
    let mut watching = Subscription::open(&direct, "/");
    proxy.hold_replies(true);
    let losing = async {
        wait_for_data(&mut watching, "/wanted", b"").await;
        proxy.cut();
        disconnected(&client).await;
        proxy.hold_replies(false);
    };
    let (ensured, ()) = tokio::join!(with_timeout(client.ensure("/wanted")), losing);
    assert_eq!(ensured, Ok(()));
    member.stop().await;
}

#[tokio::test]
async fn a_write_whose_response_is_lost_is_unknown_and_can_be_read_back() {
    let folder = folder();
    let member = Member::start(folder.path(), |_| ()).await;
    let proxy = Proxy::start(member.address).await.unwrap();
    let client = connect(proxy.address()).await;
    let direct = connect(member.address).await;
    let mut watching = Subscription::open(&direct, "/");
    for round in 0..20 {
        let path = format!("/node-{round}");
        proxy.hold_replies(true);
        let writing = client.create(&path, b"x".to_vec(), CreateMode::Persistent);
        let losing = async {
            // The write is done, its response is on the way.
            wait_for_data(&mut watching, &path, b"x").await;
            proxy.cut();
            disconnected(&client).await;
            proxy.hold_replies(false);
        };
        let (written, ()) = tokio::join!(with_timeout(writing), losing);
        assert_eq!(written, Err(CoordinationClientError::Unknown));
        let (data, stat) = with_timeout(client.get(&path)).await.unwrap().unwrap();
        assert_eq!((&data[..], stat.version), (&b"x"[..], 0));
    }
    assert_eq!(client.expired_sessions(), 0);
    member.stop().await;
}

#[tokio::test]
async fn reads_and_writes_succeed_although_the_connection_breaks_repeatedly() {
    let folder = folder();
    let member = Member::start(folder.path(), |config| config.disconnect_grace_ms = 30_000).await;
    let proxy = Proxy::start(member.address).await.unwrap();
    let client = connect(proxy.address()).await;
    client.create("/counter", b"0".to_vec(), CreateMode::Persistent).await.unwrap();
    let has_written = std::cell::Cell::new(false);
    let counting = async {
        let (mut done, mut unknown) = (0, 0);
        for _ in 0..300 {
            let (data, stat) = with_timeout(client.get("/counter")).await.unwrap().unwrap();
            let value: u64 = std::str::from_utf8(&data).unwrap().parse().unwrap();
            assert!((done..=done + unknown).contains(&value));
            let next = (value + 1).to_string().into_bytes();
            match with_timeout(client.set("/counter", next, Some(stat.version))).await {
                Ok(_) => {
                    done += 1;
                    has_written.set(true);
                }
                Err(CoordinationClientError::Unknown) => unknown += 1,
                Err(error) => panic!("{error}"),
            }
        }
        (done, unknown)
    };
    let cutting = async {
        loop {
            tokio::time::sleep(Duration::from_millis(7)).await;
            // A busy machine could not even connect between two cuts.
            if has_written.take() {
                proxy.cut();
            }
        }
    };
    let (done, unknown) = tokio::select! {
        counted = counting => counted,
        () = cutting => unreachable!(),
    };
    let (data, _) = with_timeout(client.get("/counter")).await.unwrap().unwrap();
    let value: u64 = std::str::from_utf8(&data).unwrap().parse().unwrap();
    assert!((done..=done + unknown).contains(&value), "{done} + {unknown}: {value}");
    assert!(done > 0);
    assert_eq!(client.expired_sessions(), 0);
    member.stop().await;
}

#[tokio::test]
async fn the_client_leaves_an_unresponsive_member_before_the_session_expires() {
    let folder = folder();
    let member = Member::start(folder.path(), |_| ()).await;
    let silent = Proxy::start(member.address).await.unwrap();
    let sound = Proxy::start(member.address).await.unwrap();
    let client = Client::connect(config(&[silent.address(), sound.address()], 2_000));
    let client = client.await.unwrap();
    client.create("/a", Vec::new(), CreateMode::Ephemeral).await.unwrap();
    let session_id = client.session_id();
    // The client may be connected through either proxy. The other one works.
    for quiet in [&silent, &sound, &silent, &sound] {
        quiet.hold_replies(true);
        quiet.hold_requests(true);
        with_timeout(client.sync()).await.unwrap();
        assert_eq!(client.session_id(), session_id);
        quiet.hold_replies(false);
        quiet.hold_requests(false);
    }
    assert_eq!(client.expired_sessions(), 0);
    assert!(client.exists("/a").await.unwrap().is_some());
    member.stop().await;
}

/// The lease is the time for which a client can be sure that its session is alive. The grace is how
/// long a session survives a disconnect; it is tried below and above the session timeout.
#[tokio::test]
async fn the_lease_ends_before_the_session_expires() {
    let folder = folder();
    for grace_ms in [50, 10_000] {
        let grace = |config: &mut Config| config.disconnect_grace_ms = grace_ms;
        let member = Member::start(&folder.path().join(grace_ms.to_string()), grace).await;
        let proxy = Proxy::start(member.address).await.unwrap();
        let client = Client::connect(config(&[proxy.address()], 1_000)).await.unwrap();
        let other = connect(member.address).await;
        let mut watching = Subscription::open(&other, "/");
        client.create("/leader", b"me".to_vec(), CreateMode::Ephemeral).await.unwrap();
        wait_for_data(&mut watching, "/leader", b"me").await;
        assert!(client.lease().is_valid());
        let before = client.expired_sessions();
        // The client is cut off, but its connection stays open.
        proxy.hold_requests(true);
        proxy.hold_replies(true);
        loop {
            let event = with_timeout(watching.next()).await.unwrap();
            let SubscriptionEvent::Changes { changes, .. } = event else { continue };
            let gone = changes.iter().any(|change| change.path == "/leader");
            if gone {
                assert!(!client.lease().is_valid(), "two clients could act as leader");
                break;
            }
        }
        proxy.hold_requests(false);
        proxy.hold_replies(false);
        with_timeout(client.session_lost(before)).await;
        connected(&client).await;
        with_timeout(client.create("/leader", b"me".to_vec(), CreateMode::Ephemeral))
            .await
            .unwrap();
        member.stop().await;
    }
}

#[tokio::test]
async fn there_is_one_leader_at_a_time_and_a_former_leader_cannot_write() {
    let folder = folder();
    let member = Member::start(folder.path(), |_| ()).await;
    let (one, two) = (connect(member.address).await, connect(member.address).await);
    one.create("/state", b"0".to_vec(), CreateMode::Persistent).await.unwrap();
    let first = LeaderElection::new(&one, "/leader").campaign(b"1".to_vec()).await.unwrap();
    let second_election = LeaderElection::new(&two, "/leader");
    let mut second = Box::pin(second_election.campaign(b"2".to_vec()));
    let write = |client: &Client, guard: Op, data: &str| {
        let (path, data) = ("/state".to_owned(), data.as_bytes().to_vec());
        let ops = vec![guard, Op::SetData { path, data, version: None }];
        let client = client.clone();
        async move { client.multi(ops).await }
    };
    // `guard()` is an operation that fails the multi once that leadership is over.
    let results = tokio::select! {
        _ = &mut second => panic!("two leaders"),
        results = write(&one, first.guard(), "one") => results.unwrap(),
    };
    assert!(matches!(results.as_slice(), [OpResult::Checked, OpResult::Set { .. }]));
    let guard = first.guard();
    first.resign().await.unwrap();
    let second = with_timeout(second).await.unwrap();
    assert!(write(&one, guard, "late").await.is_err());
    write(&two, second.guard(), "two").await.unwrap();
    one.close().await;
    two.close().await;
    member.stop().await;
}

/// Not a test: `spawn_member` runs it in a child process, as a member that can be killed. It reads
/// its address from the file `listen` and reports the bound one in `listening`.
#[tokio::test]
async fn member_to_be_killed() {
    let Some(folder) = std::env::var_os("OTTLA_TEST_FOLDER") else { return };
    let folder = Path::new(&folder);
    let listen = std::fs::read_to_string(folder.join("listen")).unwrap();
    let change = |config: &mut Config| config.listen = listen;
    let member = Member::start(&folder.join("member"), change).await;
    std::fs::write(folder.join("listening"), member.address.to_string()).unwrap();
    std::future::pending::<()>().await;
}

/// A process that is killed at the end of the test.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn spawn_member(folder: &Path) -> (KillOnDrop, SocketAddr) {
    let _ = std::fs::remove_file(folder.join("listening"));
    let test = "clients::coordination_client::member_to_be_killed";
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test])
        .env("OTTLA_TEST_FOLDER", folder)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut child = KillOnDrop(child);
    loop {
        assert!(child.0.try_wait().unwrap().is_none(), "{test} has ended");
        let listening = std::fs::read_to_string(folder.join("listening")).unwrap_or_default();
        if let Ok(address) = listening.parse() {
            return (child, address);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_member_killed_under_load_loses_no_acknowledged_write() {
    const WRITERS: usize = 8;
    let folder = folder();
    std::fs::write(folder.path().join("listen"), ottla_testing::free_address()).unwrap();
    let (mut child, address) = spawn_member(folder.path());
    let client = connect(address).await;
    for round in 0..6 {
        let enough = Arc::new(AtomicBool::new(false));
        let writers = (0..WRITERS).map(|writer| {
            let (client, enough) = (client.clone(), enough.clone());
            tokio::spawn(async move {
                let mut acknowledged = Vec::new();
                for number in 0.. {
                    if enough.load(Ordering::Relaxed) {
                        break;
                    }
                    let path = format!("/{round}-{writer}-{number}");
                    match client.create(&path, path.clone().into(), CreateMode::Persistent).await {
                        Ok(_) => acknowledged.push(path),
                        Err(CoordinationClientError::Unknown) => {}
                        Err(error) => panic!("{error}"),
                    }
                }
                acknowledged
            })
        });
        let writers: Vec<_> = writers.collect();
        tokio::time::sleep(Duration::from_millis(150)).await;
        drop(child);
        child = spawn_member(folder.path()).0;
        enough.store(true, Ordering::Relaxed);
        let mut count = 0;
        for writer in writers {
            for path in with_timeout(writer).await.unwrap() {
                let found = with_timeout(client.get(&path)).await.unwrap();
                assert!(found.is_some_and(|(data, _)| data == path), "{path} is lost");
                count += 1;
            }
        }
        println!("round {round}: {count} acknowledged, none lost");
    }
    assert_eq!(client.expired_sessions(), 0);
}
