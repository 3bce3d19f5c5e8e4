//! A member that runs alone and grows into an ensemble with ZooKeeper's `reconfig`.

use std::path::Path;
use std::time::Duration;

use ottla_common::shutdown::Shutdown;
use ottla_common::types::MemberId;

use super::zookeeper::Client;
use crate::config::Config;
use crate::frontends::zookeeper::messages::{ConnectRequest, ReconfigRequest, Request, error_code};
use crate::server::{RunningServer, Server};
use crate::zoo_cfg;

/// Between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Starts a member from a `zoo.cfg` with these lines.
async fn start(folder: &Path, id: u64, lines: &str) -> (RunningServer, Shutdown) {
    let folder = folder.join(id.to_string());
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("myid"), id.to_string()).unwrap();
    let file = folder.join("zoo.cfg");
    let text = format!("dataDir={}\nreconfigEnabled=true\nskipACL=yes\n{lines}", folder.display());
    std::fs::write(&file, text).unwrap();
    let config = Config::from_settings(&zoo_cfg::read(&file, &[]).unwrap().settings).unwrap();
    let shutdown = Shutdown::new();
    (Server::start(config, shutdown.clone()).await.unwrap(), shutdown)
}

/// A client that connects until the member accepts it, as ZooKeeper's clients do.
async fn client_of(server: &RunningServer) -> Client {
    let hello =
        ConnectRequest { time_out: 10_000, passwd: Some(vec![0; 16]), ..ConnectRequest::default() };
    loop {
        match Client::hello(server.client_address, &hello).await {
            Some(client) if client.session.session_id != 0 => return client,
            _ => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}

#[tokio::test]
async fn a_single_member_grows_by_reconfig_if_it_may_not_stand_alone() {
    let folder = ottla_testing::folder();
    let [first_peer, first_client, second_peer, second_client] =
        [(); 4].map(|()| ottla_testing::free_port());
    let line = |id: u64, peer: u16, client: u16| {
        format!("server.{id}=127.0.0.1:{peer}:{peer}:participant;127.0.0.1:{client}")
    };
    let first_line = line(1, first_peer, first_client);
    let second_line = line(2, second_peer, second_client);
    let join = Request::Reconfig(ReconfigRequest {
        joining_servers: second_line.clone(),
        cur_config_id: -1,
        ..ReconfigRequest::default()
    });

    // Alone, it refuses to grow, as ZooKeeper does.
    let (first, shutdown) = start(folder.path(), 1, &first_line).await;
    let mut client = client_of(&first).await;
    client.create("/kept", 0).await.unwrap();
    assert_eq!(client.ask(join.clone()).await, Err(error_code::UNIMPLEMENTED));
    assert!(shutdown.finish(Duration::from_secs(60)).await);
    drop(first);

    let grows = format!("{first_line}\nstandaloneEnabled=false\n");
    let (first, _stop_first) = start(folder.path(), 1, &grows).await;
    let both = format!("{first_line}\n{second_line}\n");
    let (second, _stop_second) = start(folder.path(), 2, &both).await;
    let mut client = client_of(&first).await;
    // The member first writes its own address to the log.
    while let Err(error) = client.ask(join.clone()).await {
        let may_come = [error_code::UNIMPLEMENTED, error_code::RECONFIG_IN_PROGRESS];
        assert!(may_come.contains(&error), "{error}");
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    while !second.ensemble().membership().is_voter(MemberId(2)) {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    let mut client = client_of(&second).await;
    client.create("/kept/by-both", 0).await.unwrap();
}
