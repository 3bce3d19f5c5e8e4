//! Feature versions, the metadata quorum and the unregistration of brokers.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::alter_user_scram_credentials::AlterUserScramCredentialsRequest;
use ottla_protocol::messages::alter_user_scram_credentials::request::ScramCredentialUpsertion;
use ottla_protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::describe_quorum::{DescribeQuorumRequest, request};
use ottla_protocol::messages::unregister_broker::UnregisterBrokerRequest;
use ottla_protocol::messages::update_features::UpdateFeaturesRequest;
use ottla_protocol::messages::update_features::request::FeatureUpdateKey;
use ottla_tests::brokers::Brokers;
use ottla_tests::node::Node;
use ottla_tests::raw::RawClient;

use crate::helpers::configure;

async fn features(client: &mut RawClient, version: i16) -> ApiVersionsResponse {
    let request = ApiVersionsRequest {
        client_software_name: "t".into(),
        client_software_version: "1".into(),
        ..ApiVersionsRequest::default()
    };
    client.call(version, &request).await.unwrap()
}

fn finalized(response: &ApiVersionsResponse) -> Vec<(&str, i16)> {
    let features = response.finalized_features.iter();
    features.map(|feature| (&*feature.name, feature.max_version_level)).collect()
}

/// Sets `group.version`. `upgrade_type` is 1 for an upgrade, 2 for a safe downgrade.
async fn update(client: &mut RawClient, level: i16, upgrade_type: i8) -> (ErrorCode, String) {
    set(client, "group.version", level, upgrade_type).await
}

async fn set(
    client: &mut RawClient,
    name: &str,
    level: i16,
    upgrade_type: i8,
) -> (ErrorCode, String) {
    let update = FeatureUpdateKey {
        feature: name.into(),
        max_version_level: level,
        upgrade_type,
        ..FeatureUpdateKey::default()
    };
    let feature_updates = vec![update];
    let request = UpdateFeaturesRequest { feature_updates, ..UpdateFeaturesRequest::default() };
    let response = client.call(2, &request).await.unwrap();
    let message = response.error_message.map(|text| text.to_string()).unwrap_or_default();
    (ErrorCode::from_code(response.error_code), message)
}

async fn heartbeat(client: &mut RawClient) -> ErrorCode {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "a-member-of-the-group".into(),
        rebalance_timeout_ms: 10_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..ConsumerGroupHeartbeatRequest::default()
    };
    // The coordinator may still be loading the group's partition.
    loop {
        let code = ErrorCode::from_code(client.call(1, &request).await.unwrap().error_code);
        match code {
            ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator => {
                let request = ottla_protocol::messages::find_coordinator::FindCoordinatorRequest {
                    coordinator_keys: vec!["g".into()],
                    ..Default::default()
                };
                client.call(4, &request).await.unwrap();
            }
            code => return code,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_consumer_protocol_can_be_disabled_and_enabled() {
    let node = Node::start(&[]).await.unwrap();
    let mut client = node.client().await.unwrap();
    let before = features(&mut client, 4).await;
    let replicas = ("eligible.leader.replicas.version", 1);
    let transactions = ("transaction.version", 2);
    let (kraft, metadata) = (("kraft.version", 1), ("metadata.version", 33));
    let (share, streams) = (("share.version", 2), ("streams.version", 1));
    assert_eq!(
        finalized(&before),
        [replicas, ("group.version", 1), kraft, metadata, share, streams, transactions]
    );
    assert_eq!(before.supported_features.len(), 7);
    // Versions below 4 leave out supported features whose minimum is 0.
    let old = features(&mut client, 3).await;
    assert_eq!((old.supported_features.len(), finalized(&old).len()), (1, 7), "KAFKA-17011");
    assert_eq!(heartbeat(&mut client).await, ErrorCode::None);

    let (code, message) = update(&mut client, 0, 1).await;
    assert_eq!(code, ErrorCode::InvalidUpdateVersion);
    assert!(message.contains("Invalid update version 0 for feature group.version."), "{message}");
    assert_eq!(update(&mut client, 0, 2).await, (ErrorCode::None, String::new()));
    let off = features(&mut client, 4).await;
    assert_eq!(finalized(&off), [replicas, kraft, metadata, share, streams, transactions]);
    assert!(off.finalized_features_epoch > before.finalized_features_epoch);
    assert_eq!(heartbeat(&mut client).await, ErrorCode::UnsupportedVersion);

    let node = node.restart().await.unwrap();
    let mut client = node.client().await.unwrap();
    let kept = features(&mut client, 4).await;
    assert_eq!(
        finalized(&kept),
        [replicas, kraft, metadata, share, streams, transactions],
        "kept after the restart"
    );
    assert_eq!(update(&mut client, 1, 1).await.0, ErrorCode::None);
    assert_eq!(heartbeat(&mut client).await, ErrorCode::None);
    node.stop().await;
}

fn quorum_of(topic: &str, partition_index: i32) -> DescribeQuorumRequest {
    let partition = request::PartitionData { partition_index, ..Default::default() };
    let topic = request::TopicData {
        topic_name: topic.into(),
        partitions: vec![partition],
        ..Default::default()
    };
    DescribeQuorumRequest { topics: vec![topic], ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn describe_quorum_reports_the_coordinators_as_voters() {
    let node = Node::start(&[]).await.unwrap();
    let mut client = node.client().await.unwrap();
    let response = client.call(2, &quorum_of("__cluster_metadata", 0)).await.unwrap();
    assert_eq!(response.error_code, 0);
    let quorum = &response.topics[0].partitions[0];
    assert_eq!((quorum.error_code, quorum.leader_id), (0, 1));
    assert!(quorum.leader_epoch > 0 && quorum.high_watermark > 0);
    let voters: Vec<i32> = quorum.current_voters.iter().map(|voter| voter.replica_id).collect();
    assert_eq!(voters, [1]);
    assert!(quorum.current_voters[0].log_end_offset >= quorum.high_watermark);
    assert_eq!(quorum.observers[0].replica_id, 1, "the broker");
    assert_eq!(response.nodes[0].node_id, 1);
    for wrong in [quorum_of("t", 0), quorum_of("__cluster_metadata", 1)] {
        let response = client.call(2, &wrong).await.unwrap();
        let code = ErrorCode::from_code(response.topics[0].partitions[0].error_code);
        assert_eq!(code, ErrorCode::UnknownTopicOrPartition);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_stopped_broker_can_be_unregistered() {
    let mut brokers = Brokers::start(2, &[]).await.unwrap();
    let mut client = brokers.client(1).await.unwrap();
    async fn unregister(client: &mut RawClient, broker_id: i32) -> ErrorCode {
        let request = UnregisterBrokerRequest { broker_id, ..Default::default() };
        ErrorCode::from_code(client.call(0, &request).await.unwrap().error_code)
    }
    assert_eq!(unregister(&mut client, 2).await, ErrorCode::InvalidRequest, "it is running");
    assert_eq!(unregister(&mut client, 9).await, ErrorCode::BrokerIdNotRegistered);
    brokers.stop_broker(2).await.unwrap();
    let image = &brokers.broker(1).parts().image;
    let gone =
        image.wait_until(std::time::Duration::from_secs(20), |image| image.brokers.len() == 1);
    assert!(gone.await.is_some(), "broker 2 is still registered");
    assert_eq!(unregister(&mut client, 2).await, ErrorCode::None);
    assert_eq!(unregister(&mut client, 2).await, ErrorCode::BrokerIdNotRegistered);
    brokers.start_broker(2).await.unwrap();
    let just_back = unregister(&mut client, 2).await;
    assert_eq!(just_back, ErrorCode::InvalidRequest, "even if broker 1 does not know it yet");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_low_metadata_version_refuses_what_its_kafka_could_not_store() {
    let node = Node::start(&[]).await.unwrap();
    let mut client = node.client().await.unwrap();
    let user = ScramCredentialUpsertion {
        name: "alice".into(),
        mechanism: 1,
        iterations: 4096,
        salt: vec![1; 16].into(),
        salted_password: vec![2; 32].into(),
        ..Default::default()
    };
    let request = AlterUserScramCredentialsRequest { upsertions: vec![user], ..Default::default() };
    for (level, upgrade_type, of_user, of_cordon) in [
        (10, 2, ErrorCode::UnsupportedVersion, ErrorCode::InvalidConfig),
        (11, 1, ErrorCode::None, ErrorCode::InvalidConfig),
        (30, 1, ErrorCode::None, ErrorCode::None),
    ] {
        assert_eq!(
            set(&mut client, "metadata.version", level, upgrade_type).await.0,
            ErrorCode::None
        );
        assert_eq!(client.call(0, &request).await.unwrap().results[0].error_code, of_user.code());
        assert_eq!(configure(&mut client, 4, "1", "cordoned.log.dirs", "*").await, of_cordon);
    }
    node.stop().await;
}
