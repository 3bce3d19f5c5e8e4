//! A broker that leaves the ISRs because it cannot read its logs.
//!
//! An eligible replica is one in the ELR (KIP-966): out of the ISR, but known to have all committed
//! records. `leave` returns the partitions whose ISR the broker could not leave yet.

use std::time::Duration;

use ottla_broker::replication::background::resignation::{LastMember, Resignation};
use ottla_common::cluster_tree::{BrokerRegistration, PartitionState};
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::protocol::CreateMode;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_coordinator::server::{Config, Server};

#[tokio::test(flavor = "multi_thread")]
async fn the_last_isr_member_stays_until_an_eligible_replica_is_alive() {
    let folder = ottla_testing::folder();
    let shutdown = Shutdown::new();
    let config = Config { listen: "127.0.0.1:0".to_owned(), ..Config::new(folder.path()) };
    let server = Server::start(config, shutdown.clone()).await.unwrap();
    let config = ClientConfig::new(vec![server.client_address.to_string()], "resignation test");
    let client = Client::connect(config).await.unwrap();
    let partition = TopicPartition::new("t", 0);
    let path = PartitionState::path("t", 0);
    let alone = PartitionState {
        leader: Some(BrokerId(1)),
        isr: vec![BrokerId(1)],
        elr: vec![BrokerId(2)],
        ..PartitionState::default()
    };
    put(&client, &path, alone.encode()).await;

    let resignation = Resignation { client: client.clone(), broker_id: BrokerId(1) };
    let leave = async || resignation.leave([partition.clone()], LastMember::Stays).await.unwrap();
    let state = async || PartitionState::decode(&client.get(&path).await.unwrap().unwrap().0);
    assert_eq!(leave().await, std::slice::from_ref(&partition), "the ISR must be left later");
    assert_eq!(state().await.unwrap(), alone, "no other broker could lead");
    put(&client, &BrokerRegistration::path(BrokerId(2)), Vec::new()).await;
    assert!(leave().await.is_empty());
    let left = state().await.unwrap();
    assert_eq!((left.leader, left.isr, left.elr), (None, vec![], vec![BrokerId(2)]));
    client.close().await;
    assert!(shutdown.finish(Duration::from_secs(60)).await, "something does not stop");
}

async fn put(client: &Client, path: &str, data: Vec<u8>) {
    for (end, _) in path.match_indices('/').skip(1) {
        client.ensure(&path[..end]).await.unwrap();
    }
    client.create(path, data, CreateMode::Persistent).await.unwrap();
}
