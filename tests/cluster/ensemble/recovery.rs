//! Recovery of ensembles after more failures than they tolerate: members restored from old copies,
//! a lost majority, and backups.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::protocol::{
    Acl, CreateMode, Op, Request, Response, Stat, permission,
};
use ottla_testing::free_address;
use ottla_tests::process::{MemberProcess, coordinator_binary, ottla_binary, printed, run};
use serde_json::Value;
use tempfile::TempDir;

/// Enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The addresses and folders of an ensemble of three. Member `id` has index `id - 1`.
struct Three {
    peers: Vec<String>,
    clients: Vec<String>,
    dir: TempDir,
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Runs `ottla coordinator`. Returns its output, or an error with its error message.
async fn ottla(arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = Command::new(ottla_binary()?);
    command.arg("coordinator").args(arguments);
    let output = tokio::task::spawn_blocking(move || run(command, "")).await??;
    printed(&output)
}

async fn client(address: &str) -> Client {
    let config = ClientConfig::new(vec![address.to_owned()], "test");
    // Retries until the member accepts connections and there is a leader.
    let connecting = async {
        loop {
            match Client::connect(config.clone()).await {
                Ok(client) => return client,
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    };
    tokio::time::timeout(TIMEOUT, connecting).await.unwrap()
}

impl Three {
    fn new() -> Self {
        let mut peers: Vec<_> = (0..6).map(|_| free_address()).collect();
        let clients = peers.split_off(3);
        Self { peers, clients, dir: ottla_testing::folder() }
    }

    fn folder(&self, id: usize) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    fn start(&self, id: usize) -> MemberProcess {
        let list = (1..=3).map(|n| format!("{n}={};{}", self.peers[n - 1], self.clients[n - 1]));
        let list = list.collect::<Vec<_>>().join(",");
        // A long timeout, so that a member that starts finds the others before it stands for
        // election.
        let config = self.dir.path().join("config");
        std::fs::write(&config, "election.timeout.ms=1000\n").unwrap();
        let (config, folder) =
            (config.display().to_string(), self.folder(id).display().to_string());
        let (id_text, listen) = (id.to_string(), &self.clients[id - 1]);
        let named = ["--id", &id_text, "--dir", &folder, "--listen", listen, "--members", &list];
        let arguments = [&named[..], &["--config", &config]].concat();
        MemberProcess::start(&coordinator_binary().unwrap(), &arguments).unwrap()
    }

    /// Creates nodes through member `id`.
    async fn write(&self, id: usize, paths: impl Iterator<Item = String>) {
        let mut connected = client(&self.clients[id - 1]).await;
        for path in paths {
            // The leader may change while the machine is busy.
            while connected.ensure(&path).await.is_err() {
                connected = client(&self.clients[id - 1]).await;
            }
        }
        connected.close().await;
    }

    /// The number of nodes that `restored` and the tests created.
    async fn count(&self, id: usize) -> usize {
        let client = client(&self.clients[id - 1]).await;
        let children = client.children("/").await.unwrap();
        client.close().await;
        children.iter().filter(|name| name.starts_with("node-")).count()
    }

    /// Stops an ensemble with 30 nodes and restores members 1 and 2 from copies with 10 nodes.
    async fn restored(&self) {
        let mut members: Vec<_> = (1..=3).map(|id| self.start(id)).collect();
        self.write(1, (0..10).map(|n| format!("/node-{n}"))).await;
        members.iter_mut().for_each(|member| member.kill().unwrap());
        for id in [1, 2] {
            copy(&self.folder(id), &self.dir.path().join(format!("copy-{id}")));
        }
        members.iter_mut().for_each(|member| member.restart().unwrap());
        self.write(3, (10..30).map(|n| format!("/node-{n}"))).await;
        assert_eq!(self.count(3).await, 30);
        members.iter_mut().for_each(|member| member.kill().unwrap());
        for id in [1, 2] {
            std::fs::remove_dir_all(self.folder(id)).unwrap();
            std::fs::rename(self.dir.path().join(format!("copy-{id}")), self.folder(id)).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn members_restored_from_old_copies_catch_up_from_the_third() {
    let three = Three::new();
    three.restored().await;
    let _members: Vec<_> = [3, 1, 2].map(|id| three.start(id)).into();
    for id in 1..=3 {
        assert_eq!(three.count(id).await, 30, "member {id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_member_ahead_of_the_majority_stops_and_can_form_a_new_ensemble() {
    let three = Three::new();
    three.restored().await;
    let mut members: Vec<_> = [1, 2].map(|id| three.start(id)).into();
    three.write(1, ["/other".to_owned()].into_iter()).await;
    let mut third = three.start(3);
    let folder = three.folder(3).display().to_string();
    let stopped = async {
        while third.is_running().unwrap() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, stopped).await.expect("the member keeps running");
    members.iter_mut().for_each(|member| member.kill().unwrap());

    // The operator decides to keep the data of member 3.
    let refused = ottla(&["new-ensemble", "--dir", &folder, "--yes"]).await.unwrap_err();
    assert!(refused.to_string().contains("1, 2, 3"), "{refused}");
    let refused = ottla(&["new-ensemble", "--dir", &folder, "--id", "3"]).await.unwrap_err();
    assert!(refused.to_string().contains("--yes"), "{refused}");
    let printed = ottla(&["new-ensemble", "--dir", &folder, "--id", "3", "--yes"]).await.unwrap();
    let next = format!("ottla coordinator add 1 --peer {}", three.peers[0]);
    assert!(printed.contains(&next), "{printed}");
    third.restart().unwrap();
    assert_eq!(three.count(3).await, 30);

    // A member with data of the old ensemble cannot join. With an empty folder it can.
    members[0].restart().unwrap();
    three.write(3, (30..35).map(|n| format!("/node-{n}"))).await;
    members[0].kill().unwrap();
    for id in [1, 2] {
        std::fs::remove_dir_all(three.folder(id)).unwrap();
        members[id - 1].restart().unwrap();
        let (through, id_text) = (&three.clients[2], id.to_string());
        let (peer, client) = (&three.peers[id - 1], &three.clients[id - 1]);
        let add = ["-c", through, "add", &id_text, "--peer", peer, "--client", client];
        ottla(&add).await.unwrap();
        assert_eq!(three.count(id).await, 35);
    }
}

/// The data, the metadata and the ACL of a node.
async fn look(client: &Client, path: &str) -> (Vec<u8>, Stat, Response) {
    let (data, stat) = client.get(path).await.unwrap().unwrap();
    let acl = client.request(Request::GetAcl { path: path.to_owned() }).await.unwrap();
    (data.to_vec(), stat, acl)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_backup_keeps_versions_acls_and_sequence_numbers() {
    let three = Three::new();
    let mut members: Vec<_> = (1..=3).map(|id| three.start(id)).collect();
    let before = client(&three.clients[0]).await;
    before.create("/queue", b"data".to_vec(), CreateMode::Persistent).await.unwrap();
    before.create("/list", Vec::new(), CreateMode::Persistent).await.unwrap();
    for _ in 0..3 {
        let mode = CreateMode::PersistentSequential;
        let (made, _) = before.create("/list/n-", Vec::new(), mode).await.unwrap();
        before.delete(&made, None).await.unwrap();
    }
    before.set("/queue", b"newer".to_vec(), None).await.unwrap();
    let acl = vec![Acl { permissions: permission::READ, ..Acl::open().remove(0) }];
    let set_acl = Op::SetAcl { path: "/queue".to_owned(), acl, version: None };
    before.request(Request::Write(set_acl)).await.unwrap();
    before.create("/passing", Vec::new(), CreateMode::Ephemeral).await.unwrap();
    let looked = [look(&before, "/queue").await, look(&before, "/list").await];
    let file = three.dir.path().join("backup");
    let (file, all) = (file.display().to_string(), three.clients.join(","));
    ottla(&["-c", &all, "backup", &file]).await.unwrap();
    before.create("/later", Vec::new(), CreateMode::Persistent).await.unwrap();
    let newest = look(&before, "/later").await.1.czxid;
    drop(before);
    members.iter_mut().for_each(|member| member.kill().unwrap());

    // `restore` refuses a folder that is in use, and a damaged file.
    let used = three.folder(1).display().to_string();
    let refused = ottla(&["restore", &file, "--dir", &used]).await.unwrap_err().to_string();
    assert!(refused.contains("holds a member's data"), "{refused}");
    std::fs::remove_dir_all(three.folder(1)).unwrap();
    let whole = std::fs::read(&file).unwrap();
    let (mut flipped, cut) = (whole.clone(), &whole[..whole.len() - 9]);
    flipped[whole.len() / 2] ^= 1;
    for damaged in [&flipped[..], cut] {
        std::fs::write(&file, damaged).unwrap();
        let refused = ottla(&["restore", &file, "--dir", &used]).await.unwrap_err().to_string();
        assert!(refused.contains(&file) && !three.folder(1).exists(), "{refused}");
    }

    std::fs::write(&file, &whole).unwrap();
    let peer = &three.peers[0];
    let restored = ottla(&["--json", "restore", &file, "--dir", &used, "--peer", peer]).await;
    let restored: Value = serde_json::from_str(&restored.unwrap()).unwrap();
    // A restore advances the zxid by 2^40, past those assigned after the backup.
    assert!(restored["zxid"].as_i64().unwrap() > newest.0 + (1 << 39), "{restored}");
    members[0].restart().unwrap();
    let after = client(&three.clients[0]).await;
    assert_eq!([look(&after, "/queue").await, look(&after, "/list").await], looked);
    assert_eq!(after.get("/passing").await.unwrap(), None);
    assert_eq!(after.get("/later").await.unwrap(), None);
    let mode = CreateMode::PersistentSequential;
    let (made, stat) = after.create("/list/n-", Vec::new(), mode).await.unwrap();
    assert_eq!(made, "/list/n-0000000003", "the counter continues");
    assert!(stat.czxid > newest, "a zxid was assigned twice");
    after.close().await;
}
