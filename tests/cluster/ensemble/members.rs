//! Members that join a running ensemble and leave it. Each is a process of its own.

use std::process::Command;
use std::time::Duration;

use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::protocol::CreateMode;
use ottla_testing::free_address;
use ottla_tests::process::{MemberProcess, coordinator_binary, ottla_binary, printed, run};
use serde_json::Value;
use tempfile::TempDir;

/// Enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The addresses and folders of four members. Member `id` has index `id - 1`.
struct Four {
    peers: Vec<String>,
    clients: Vec<String>,
    dir: TempDir,
}

impl Four {
    fn new() -> Self {
        let mut peers: Vec<_> = (0..8).map(|_| free_address()).collect();
        let clients = peers.split_off(4);
        Self { peers, clients, dir: ottla_testing::folder() }
    }

    /// Starts member `id`, configured with the first `count` members.
    fn start(&self, id: usize, count: usize) -> MemberProcess {
        let list =
            (1..=count).map(|n| format!("{n}={};{}", self.peers[n - 1], self.clients[n - 1]));
        let list = list.collect::<Vec<_>>().join(",");
        let folder = self.dir.path().join(id.to_string()).display().to_string();
        let id_text = id.to_string();
        let arguments = [
            "--id",
            &id_text,
            "--dir",
            &folder,
            "--listen",
            &self.clients[id - 1],
            "--members",
            &list,
        ];
        MemberProcess::start(&coordinator_binary().unwrap(), &arguments).unwrap()
    }

    /// Runs `ottla coordinator --json` through the given members. Returns its output line by line.
    async fn ottla(&self, through: &[usize], arguments: &[&str]) -> anyhow::Result<Vec<Value>> {
        let addresses: Vec<_> = through.iter().map(|id| self.clients[id - 1].as_str()).collect();
        let mut command = Command::new(ottla_binary()?);
        command.args(["coordinator", "--json", "-c", &addresses.join(",")]).args(arguments);
        let output = tokio::task::spawn_blocking(move || run(command, "")).await??;
        let lines = printed(&output)?;
        Ok(lines.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
    }

    async fn client(&self, id: usize) -> Client {
        let config = ClientConfig::new(vec![self.clients[id - 1].clone()], "test");
        // Retries until the member accepts connections and there is a leader.
        let connecting = async {
            loop {
                match Client::connect(config.clone()).await {
                    Ok(client) => return client,
                    Err(_) => tokio::task::yield_now().await,
                }
            }
        };
        tokio::time::timeout(TIMEOUT, connecting).await.unwrap()
    }

    /// Creates a node through a member. Retries while the leader changes.
    async fn write(&self, id: usize, path: &str) {
        let writing = async {
            loop {
                let client = self.client(id).await;
                let done = client.create(path, Vec::new(), CreateMode::Persistent).await;
                let is_there = client.get(path).await.is_ok_and(|node| node.is_some());
                client.close().await;
                if done.is_ok() || is_there {
                    return;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, writing).await.unwrap();
    }

    /// Waits until a member reports exactly these members, all of them voters.
    async fn voters(&self, through: usize, voters: &[&str]) {
        let waiting = async {
            loop {
                let Ok(lines) = self.ottla(&[through], &["members"]).await else { continue };
                let is_voter = |line: &Value| line["role"] == "voter";
                if lines.iter().all(is_voter) && lines.iter().map(|line| &line["member"]).eq(voters)
                {
                    return;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, waiting).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_can_join_a_running_ensemble_and_another_can_leave_it() {
    let four = Four::new();
    let mut members: Vec<_> = (1..=3).map(|id| four.start(id, 3)).collect();
    four.write(1, "/before").await;

    // Member 4 is configured with all four members. It waits until it is added.
    members.push(four.start(4, 4));
    let (peer, client) = (four.peers[3].as_str(), four.clients[3].as_str());
    for [peer, client] in [[four.peers[1].as_str(), client], [peer, four.clients[1].as_str()]] {
        let add = ["add", "4", "--peer", peer, "--client", client];
        let refused = four.ottla(&[1, 2, 3], &add).await.unwrap_err().to_string();
        assert!(refused.contains("is an address of member 2"), "{refused}");
    }
    let add = ["add", "4", "--peer", peer, "--client", client];
    four.ottla(&[1, 2, 3], &add).await.unwrap();
    four.voters(1, &["1", "2", "3", "4"]).await;
    let refused = four.ottla(&[1, 2, 3], &add).await.unwrap_err().to_string();
    assert!(refused.contains("nothing") || refused.contains("already"), "{refused}");
    let through_it = four.client(4).await;
    assert!(through_it.get("/before").await.unwrap().is_some(), "it lacks an earlier node");
    through_it.close().await;
    four.write(4, "/through-4").await;

    // Member 1 restarts with three members configured, but must keep the four that it has stored.
    members[0].kill().unwrap();
    members[0].restart().unwrap();
    four.voters(1, &["1", "2", "3", "4"]).await;

    // Two of the remaining three are a majority, here members 3 and 4.
    four.ottla(&[2, 3, 4], &["remove", "1"]).await.unwrap();
    four.voters(4, &["2", "3", "4"]).await;
    members[0].kill().unwrap();
    members[1].kill().unwrap();
    four.write(4, "/without-1-and-2").await;
    members[1].restart().unwrap();
    four.write(2, "/with-2").await;
    let lines = four.ottla(&[2, 3, 4], &["verify"]).await.unwrap();
    assert_eq!(lines.len(), 3);
}
