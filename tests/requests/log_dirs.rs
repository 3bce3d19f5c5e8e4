//! Cordoned log directories, and what clients learn of replicas and brokers that do not lead.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::alter_replica_log_dirs::AlterReplicaLogDirsRequest;
use ottla_protocol::messages::alter_replica_log_dirs::request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use ottla_protocol::messages::api_versions::ApiVersionsRequest;
use ottla_protocol::messages::create_topics::CreateTopicsRequest;
use ottla_protocol::messages::create_topics::request::{
    CreatableReplicaAssignment, CreatableTopic,
};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use ottla_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use ottla_protocol::messages::list_offsets::ListOffsetsRequest;
use ottla_protocol::messages::list_offsets::request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::metadata::MetadataRequest;
use ottla_protocol::messages::unregister_broker::UnregisterBrokerRequest;
use ottla_tests::brokers::Brokers;
use ottla_tests::raw::RawClient;

use crate::helpers::{configure, create, eventually, put};

const CORDON: &str = "cordoned.log.dirs";

/// Creates a partition on these brokers; without any, on one that the broker chooses.
pub(crate) async fn place(client: &mut RawClient, name: &str, on: &[i32]) -> ErrorCode {
    let mut topic = CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        ..Default::default()
    };
    if !on.is_empty() {
        let broker_ids = on.to_vec();
        topic.assignments = vec![CreatableReplicaAssignment { broker_ids, ..Default::default() }];
    }
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    ErrorCode::from_code(client.call(7, &request).await.unwrap().topics[0].error_code)
}

/// For each directory, whether it is cordoned, and its number of partitions.
async fn described(client: &mut RawClient) -> Vec<(bool, usize)> {
    let request = DescribeLogDirsRequest { topics: None, ..Default::default() };
    let dirs = client.call(5, &request).await.unwrap().results.into_iter();
    dirs.map(|dir| (dir.is_cordoned, dir.topics.iter().map(|it| it.partitions.len()).sum()))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cordoned_directory_gets_no_replicas() {
    let brokers = Brokers::start_with_log_dirs(1, 2, &[]).await.unwrap();
    let mut client = brokers.client(1).await.unwrap();
    let [old, new] = ["0", "1"].map(|name| brokers.folder(1).join(name).display().to_string());
    assert_eq!(configure(&mut client, 4, "1", CORDON, "/typo").await, ErrorCode::InvalidRequest);
    assert_eq!(configure(&mut client, 4, "1", CORDON, &old).await, ErrorCode::None);
    create(&mut client, "t", 4).await;
    assert_eq!(described(&mut client).await, [(true, 0), (false, 4)]);

    let topics = vec![AlterReplicaLogDirTopic {
        name: "t".into(),
        partitions: vec![0],
        ..Default::default()
    }];
    let dirs = vec![AlterReplicaLogDir { path: old.as_str().into(), topics, ..Default::default() }];
    let request = AlterReplicaLogDirsRequest { dirs, ..Default::default() };
    let moved = client.call(2, &request).await.unwrap().results[0].partitions[0].error_code;
    assert_eq!(moved, ErrorCode::InvalidReplicaAssignment.code());

    configure(&mut client, 4, "1", CORDON, &format!("{old},{new}")).await;
    assert_eq!(place(&mut client, "u", &[]).await, ErrorCode::InvalidReplicationFactor);
    assert_eq!(place(&mut client, "u", &[1]).await, ErrorCode::InvalidReplicaAssignment);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cordon_in_the_file_holds_until_it_is_lifted_at_run_time() {
    let brokers = Brokers::start(1, &[(CORDON, "*")]).await.unwrap();
    let mut client = brokers.client(1).await.unwrap();
    assert_eq!(described(&mut client).await, [(true, 0)]);
    assert_eq!(place(&mut client, "t", &[]).await, ErrorCode::InvalidReplicationFactor);
    configure(&mut client, 4, "1", CORDON, "").await;
    assert_eq!(place(&mut client, "t", &[]).await, ErrorCode::None);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cordon_holds_while_its_broker_is_down() {
    let mut brokers = Brokers::start(1, &[]).await.unwrap();
    brokers.set_property(CORDON, Some("*"));
    brokers.start_broker(2).await.unwrap();
    brokers.stop_broker(2).await.unwrap();
    let running = || brokers.broker(1).parts().image.load().brokers.len();
    eventually(async || (running() == 1).then_some(())).await;
    let mut client = brokers.client(1).await.unwrap();
    assert_eq!(place(&mut client, "t", &[1, 2]).await, ErrorCode::InvalidReplicaAssignment);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_tells_its_offsets_to_a_debugging_tool() {
    let brokers = Brokers::start(2, &[]).await.unwrap();
    let (mut leader, mut follower) =
        (brokers.client(1).await.unwrap(), brokers.client(2).await.unwrap());
    place(&mut leader, "t", &[1, 2]).await;
    put(&mut leader, "t", &["a", "b"]).await;
    for (replica_id, expected) in [(-1, (ErrorCode::NotLeaderOrFollower.code(), -1)), (-2, (0, 2))]
    {
        let partitions = vec![ListOffsetsPartition { timestamp: -1, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: "t".into(), partitions, ..Default::default() }];
        let request = ListOffsetsRequest { replica_id, topics, ..Default::default() };
        let found = follower.call(6, &request).await.unwrap().topics.remove(0).partitions.remove(0);
        assert_eq!((found.error_code, found.offset), expected);
    }
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_broker_is_fenced_until_it_is_unregistered() {
    let mut brokers = Brokers::start(2, &[]).await.unwrap();
    let mut client = brokers.client(1).await.unwrap();
    place(&mut client, "t", &[1, 2]).await;
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    let mut second = client.call(2, &request).await.unwrap().brokers.remove(1);
    brokers.stop_broker(2).await.unwrap();
    second.is_fenced = true;
    eventually(async || {
        client.call(2, &request).await.unwrap().brokers.contains(&second).then_some(())
    })
    .await;
    assert_eq!(client.call(2, &DescribeClusterRequest::default()).await.unwrap().brokers.len(), 1);

    let mut old_tool = brokers.client(1).await.unwrap();
    let greeting = ApiVersionsRequest {
        client_software_name: "ottla".into(),
        client_software_version: "0.1.0".into(),
        ..Default::default()
    };
    old_tool.call(3, &greeting).await.unwrap();
    assert_eq!(old_tool.call(2, &request).await.unwrap().brokers.len(), 1);

    let all = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    let oldest = client.call(0, &all).await.unwrap().topics.remove(0).partitions.remove(0);
    let expected = (ErrorCode::ReplicaNotAvailable.code(), vec![1]);
    assert_eq!((oldest.error_code, oldest.replica_nodes), expected);

    let unregister = UnregisterBrokerRequest { broker_id: 2, ..Default::default() };
    eventually(async || (client.call(0, &unregister).await.unwrap().error_code == 0).then_some(()))
        .await;
    assert_eq!(client.call(2, &request).await.unwrap().brokers.len(), 1);
    brokers.stop().await;
}
