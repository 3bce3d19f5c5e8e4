//! Every advertised version of every API gets a response, for topics that exist and for others.
//! This finds versions in which the broker closes the connection, or sends a response that cannot
//! be decoded. A response with an error code passes.

use ottla_common::types::{TopicId, Uuid};
use ottla_protocol::messages as api;
use ottla_protocol::records::BatchOptions;
use ottla_protocol::request::ApiRequest;
use ottla_protocol::wire::KafkaString;
use ottla_protocol::{ApiKey, ErrorCode};
use ottla_tests::node::Node;
use ottla_tests::raw::RawClient;

use crate::authorization::add;
use crate::helpers::{all_topics, batch, create, fetch, produce, put};

/// The client, and the APIs that have been tested.
struct Versions {
    client: RawClient,
    keys: Vec<i16>,
}

impl Versions {
    /// Sends the request in every version, for an existing topic and for a missing one.
    async fn check<R: ApiRequest>(&mut self, request: impl Fn(i16, &Target) -> R)
    where
        R::Response: std::fmt::Debug,
    {
        self.keys.push(R::KEY.code());
        // An unstable version must not be advertised, so it is not tested.
        let served = if R::LATEST_UNSTABLE { R::MAX_VERSION - 1 } else { R::MAX_VERSION };
        // Metadata version 12, which has topic IDs.
        let id = self.client.call(12, &all_topics()).await.unwrap().topics[0].topic_id;
        let existing = Target { topic: "t".into(), id, partition: 0 };
        let missing = Target { topic: "nowhere".into(), id: Uuid([9; 16]), partition: 77 };
        for version in R::MIN_VERSION..=served {
            for target in [&existing, &missing] {
                let result = self.client.call(version, &request(version, target)).await;
                assert!(result.is_ok(), "{} v{version} {}: {result:?}", R::KEY, target.topic);
            }
        }
    }
}

/// The partition that a request is for.
struct Target {
    topic: KafkaString,
    id: TopicId,
    partition: i32,
}

#[tokio::test(flavor = "multi_thread")]
async fn every_advertised_version_gets_a_response() {
    let node = Node::start(&[]).await.unwrap();
    let mut client = node.client().await.unwrap();
    create(&mut client, "t", 1).await;
    put(&mut client, "t", &["a", "b"]).await;
    let mut versions = Versions { client, keys: Vec::new() };
    records(&mut versions).await;
    offsets(&mut versions).await;
    topics(&mut versions).await;
    configs(&mut versions).await;
    cluster(&mut versions).await;
    groups(&mut versions).await;
    share_and_streams_groups(&mut versions).await;
    share_partitions(&mut versions).await;
    transactions(&mut versions).await;
    quotas(&mut versions).await;
    acls(&mut versions).await;
    credentials(&mut versions).await;

    let request = api::api_versions::ApiVersionsRequest::default();
    let mut offered: Vec<i16> = Vec::new();
    for range in versions.client.call(0, &request).await.unwrap().api_keys {
        offered.push(range.api_key);
        let key = ApiKey::try_from(range.api_key).unwrap();
        assert!(range.max_version <= key.max_version());
    }
    versions.keys.sort_unstable();
    assert_eq!(versions.keys, offered, "this test lacks an API");
    node.stop().await;
}

async fn acls(versions: &mut Versions) {
    versions.check(|_, _| api::describe_acls::DescribeAclsRequest::default()).await;
    versions.check(|_, _| api::create_acls::CreateAclsRequest::default()).await;
    versions.check(|_, _| api::delete_acls::DeleteAclsRequest::default()).await;
}

async fn credentials(versions: &mut Versions) {
    use api::alter_user_scram_credentials::AlterUserScramCredentialsRequest;
    use api::create_delegation_token::CreateDelegationTokenRequest;
    use api::describe_delegation_token::DescribeDelegationTokenRequest;
    use api::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;
    use api::expire_delegation_token::ExpireDelegationTokenRequest;
    use api::renew_delegation_token::RenewDelegationTokenRequest;
    versions.check(|_, _| AlterUserScramCredentialsRequest::default()).await;
    versions.check(|_, _| DescribeUserScramCredentialsRequest::default()).await;
    versions.check(|_, _| CreateDelegationTokenRequest::default()).await;
    versions.check(|_, _| DescribeDelegationTokenRequest::default()).await;
    versions.check(|_, _| ExpireDelegationTokenRequest::default()).await;
    versions.check(|_, _| RenewDelegationTokenRequest::default()).await;
}

async fn quotas(versions: &mut Versions) {
    versions
        .check(|_, _| api::describe_client_quotas::DescribeClientQuotasRequest::default())
        .await;
    versions.check(|_, _| api::alter_client_quotas::AlterClientQuotasRequest::default()).await;
}

/// The groups have no name or do not exist, so no request waits for other members.
async fn groups(versions: &mut Versions) {
    versions.check(|_, _| api::find_coordinator::FindCoordinatorRequest::default()).await;
    versions.check(|_, _| api::join_group::JoinGroupRequest::default()).await;
    versions.check(|_, _| api::sync_group::SyncGroupRequest::default()).await;
    versions.check(|_, _| api::heartbeat::HeartbeatRequest::default()).await;
    versions.check(|_, _| api::leave_group::LeaveGroupRequest::default()).await;
    versions.check(|_, _| api::describe_groups::DescribeGroupsRequest::default()).await;
    versions
        .check(|_, _| api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest::default())
        .await;
    versions
        .check(|_, _| api::consumer_group_describe::ConsumerGroupDescribeRequest::default())
        .await;
    versions.check(|_, _| api::list_groups::ListGroupsRequest::default()).await;
    versions.check(|_, _| api::delete_groups::DeleteGroupsRequest::default()).await;
    versions.check(|_, _| api::offset_delete::OffsetDeleteRequest::default()).await;
    versions.check(|_, _| api::offset_fetch::OffsetFetchRequest::default()).await;
    versions
        .check(|version, target| {
            use api::offset_commit::{OffsetCommitRequest, request::*};
            let partition = OffsetCommitRequestPartition {
                partition_index: target.partition,
                committed_offset: 1,
                ..Default::default()
            };
            let mut topic =
                OffsetCommitRequestTopic { partitions: vec![partition], ..Default::default() };
            match version {
                ..=9 => topic.name = target.topic.clone(),
                _ => topic.topic_id = target.id,
            }
            OffsetCommitRequest { topics: vec![topic], ..Default::default() }
        })
        .await;
}

async fn share_and_streams_groups(versions: &mut Versions) {
    use api::alter_share_group_offsets::AlterShareGroupOffsetsRequest;
    use api::delete_share_group_offsets::DeleteShareGroupOffsetsRequest;
    use api::describe_share_group_offsets::DescribeShareGroupOffsetsRequest;
    use api::share_group_describe::ShareGroupDescribeRequest;
    use api::share_group_heartbeat::ShareGroupHeartbeatRequest;
    use api::streams_group_describe::StreamsGroupDescribeRequest;
    use api::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
    use api::streams_group_topology_description_update as description;
    versions.check(|_, _| ShareGroupHeartbeatRequest::default()).await;
    versions.check(|_, _| ShareGroupDescribeRequest::default()).await;
    versions.check(|_, _| DescribeShareGroupOffsetsRequest::default()).await;
    versions.check(|_, _| AlterShareGroupOffsetsRequest::default()).await;
    versions.check(|_, _| DeleteShareGroupOffsetsRequest::default()).await;
    versions.check(|_, _| StreamsGroupHeartbeatRequest::default()).await;
    versions.check(|_, _| StreamsGroupDescribeRequest::default()).await;
    let update = description::StreamsGroupTopologyDescriptionUpdateRequest::default();
    versions.check(|_, _| update.clone()).await;
}

async fn transactions(versions: &mut Versions) {
    versions
        .check(|version, target| {
            use api::add_partitions_to_txn::{AddPartitionsToTxnRequest, request::*};
            let topic = AddPartitionsToTxnTopic {
                name: target.topic.clone(),
                partitions: vec![target.partition],
                ..Default::default()
            };
            if version < 4 {
                return AddPartitionsToTxnRequest {
                    v3_and_below_transactional_id: "x".into(),
                    v3_and_below_topics: vec![topic],
                    ..Default::default()
                };
            }
            let transaction = AddPartitionsToTxnTransaction {
                transactional_id: "x".into(),
                verify_only: true,
                topics: vec![topic],
                ..Default::default()
            };
            AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() }
        })
        .await;
    versions.check(|_, _| api::add_offsets_to_txn::AddOffsetsToTxnRequest::default()).await;
    versions.check(|_, _| api::end_txn::EndTxnRequest::default()).await;
    versions
        .check(|_, target| {
            use api::write_txn_markers::{WriteTxnMarkersRequest, request::*};
            let topic = WritableTxnMarkerTopic {
                name: target.topic.clone(),
                partition_indexes: vec![target.partition],
                ..Default::default()
            };
            let marker = WritableTxnMarker { topics: vec![topic], ..Default::default() };
            WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() }
        })
        .await;
    versions
        .check(|version, target| {
            use api::txn_offset_commit::{TxnOffsetCommitRequest, request::*};
            let partition = TxnOffsetCommitRequestPartition {
                partition_index: target.partition,
                ..Default::default()
            };
            let mut topic =
                TxnOffsetCommitRequestTopic { partitions: vec![partition], ..Default::default() };
            match version {
                ..=5 => topic.name = target.topic.clone(),
                _ => topic.topic_id = target.id,
            }
            TxnOffsetCommitRequest { topics: vec![topic], ..Default::default() }
        })
        .await;
    versions
        .check(|_, target| api::describe_transactions::DescribeTransactionsRequest {
            transactional_ids: vec![target.topic.clone()],
            ..Default::default()
        })
        .await;
    versions.check(|_, _| api::list_transactions::ListTransactionsRequest::default()).await;
}

async fn records(versions: &mut Versions) {
    versions
        .check(|version, target| {
            let records = batch(&["x"], BatchOptions::default());
            let mut request = produce(-1, vec![(&*target.topic, target.partition, records)]);
            if version >= 13 {
                request.topic_data[0].name = KafkaString::default();
                request.topic_data[0].topic_id = target.id;
            }
            request
        })
        .await;
    versions
        .check(|version, target| {
            let mut request = fetch(&[(&*target.topic, target.partition, 0)]);
            if version >= 13 {
                request.topics[0].topic = KafkaString::default();
                request.topics[0].topic_id = target.id;
            }
            request
        })
        .await;
    versions
        .check(|_, target| {
            use api::list_offsets::{ListOffsetsRequest, request::*};
            let partition = ListOffsetsPartition {
                partition_index: target.partition,
                timestamp: -1,
                ..Default::default()
            };
            let topic = ListOffsetsTopic {
                name: target.topic.clone(),
                partitions: vec![partition],
                ..Default::default()
            };
            ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() }
        })
        .await;
}

async fn offsets(versions: &mut Versions) {
    versions
        .check(|_, target| {
            use api::delete_records::{DeleteRecordsRequest, request::*};
            let partition =
                DeleteRecordsPartition { partition_index: target.partition, ..Default::default() };
            let topic = DeleteRecordsTopic {
                name: target.topic.clone(),
                partitions: vec![partition],
                ..Default::default()
            };
            DeleteRecordsRequest { topics: vec![topic], ..Default::default() }
        })
        .await;
    versions
        .check(|_, target| {
            use api::offset_for_leader_epoch::{OffsetForLeaderEpochRequest, request::*};
            let partition =
                OffsetForLeaderPartition { partition: target.partition, ..Default::default() };
            let topic = OffsetForLeaderTopic {
                topic: target.topic.clone(),
                partitions: vec![partition],
                ..Default::default()
            };
            OffsetForLeaderEpochRequest { topics: vec![topic], ..Default::default() }
        })
        .await;
    versions
        .check(|_, target| {
            use api::describe_producers::{DescribeProducersRequest, request::*};
            let topic = TopicRequest {
                name: target.topic.clone(),
                partition_indexes: vec![target.partition],
                ..Default::default()
            };
            DescribeProducersRequest { topics: vec![topic], ..Default::default() }
        })
        .await;
    let producer = |_: i16, target: &Target| api::init_producer_id::InitProducerIdRequest {
        transactional_id: (&*target.topic == "nowhere").then(|| "transactional".into()),
        ..Default::default()
    };
    versions.check(producer).await;
}

async fn topics(versions: &mut Versions) {
    versions
        .check(|version, target| {
            use api::create_topics::{CreateTopicsRequest, request::*};
            let name = match &*target.topic {
                "t" => format!("created-{version}").into(),
                _ => KafkaString::from("bad name"),
            };
            let topic = CreatableTopic {
                name,
                num_partitions: 1,
                replication_factor: 1,
                ..Default::default()
            };
            CreateTopicsRequest { topics: vec![topic], ..Default::default() }
        })
        .await;
    versions
        .check(|_, target| {
            use api::create_partitions::{CreatePartitionsRequest, request::*};
            let topic = CreatePartitionsTopic {
                name: target.topic.clone(),
                count: 2,
                assignments: None,
                ..Default::default()
            };
            let topics = vec![topic];
            CreatePartitionsRequest { topics, validate_only: true, ..Default::default() }
        })
        .await;
    versions
        .check(|version, target| {
            use api::delete_topics::{DeleteTopicsRequest, request::*};
            let name: KafkaString = match &*target.topic {
                "t" => format!("created-{}", version + 1).into(),
                _ => target.topic.clone(),
            };
            let topic = DeleteTopicState { name: Some(name.clone()), ..Default::default() };
            match version {
                6.. => DeleteTopicsRequest { topics: vec![topic], ..Default::default() },
                _ => DeleteTopicsRequest { topic_names: vec![name], ..Default::default() },
            }
        })
        .await;
    versions
        .check(|version, target| {
            use api::metadata::{MetadataRequest, request::*};
            let by_id = version >= 12;
            let topic = MetadataRequestTopic {
                topic_id: if by_id { target.id } else { Uuid::ZERO },
                name: (!by_id).then(|| target.topic.clone()),
                ..Default::default()
            };
            MetadataRequest {
                topics: Some(vec![topic]),
                // Before version 4 the field does not exist, and only `true` can be encoded.
                allow_auto_topic_creation: version < 4,
                include_topic_authorized_operations: version >= 8,
                include_cluster_authorized_operations: (8..=10).contains(&version),
                ..Default::default()
            }
        })
        .await;
    versions
        .check(|_, target| {
            use api::describe_topic_partitions::{DescribeTopicPartitionsRequest, request::*};
            let topic = TopicRequest { name: target.topic.clone(), ..Default::default() };
            DescribeTopicPartitionsRequest { topics: vec![topic], ..Default::default() }
        })
        .await;
}

async fn configs(versions: &mut Versions) {
    versions
        .check(|version, target| {
            use api::describe_configs::{DescribeConfigsRequest, request::*};
            let resource = DescribeConfigsResource {
                resource_type: 2,
                resource_name: target.topic.clone(),
                configuration_keys: None,
                ..Default::default()
            };
            DescribeConfigsRequest {
                resources: vec![resource],
                include_synonyms: true,
                include_documentation: version >= 3,
                ..Default::default()
            }
        })
        .await;
    versions
        .check(|_, target| {
            use api::alter_configs::{AlterConfigsRequest, request::*};
            let config = AlterableConfig {
                name: "retention.ms".into(),
                value: Some("1000".into()),
                ..Default::default()
            };
            let resource = AlterConfigsResource {
                resource_type: 2,
                resource_name: target.topic.clone(),
                configs: vec![config],
                ..Default::default()
            };
            AlterConfigsRequest { resources: vec![resource], ..Default::default() }
        })
        .await;
    versions
        .check(|_, target| {
            use api::incremental_alter_configs::{IncrementalAlterConfigsRequest, request::*};
            let config = AlterableConfig {
                name: "retention.ms".into(),
                value: Some("2000".into()),
                ..Default::default()
            };
            let resource = AlterConfigsResource {
                resource_type: 2,
                resource_name: target.topic.clone(),
                configs: vec![config],
                ..Default::default()
            };
            IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() }
        })
        .await;
    let resources =
        |version: i16, _: &Target| api::list_config_resources::ListConfigResourcesRequest {
            resource_types: if version >= 1 { vec![2, 4] } else { Vec::new() },
            ..Default::default()
        };
    versions.check(resources).await;
}

async fn cluster(versions: &mut Versions) {
    versions
        .check(|_, _| api::get_telemetry_subscriptions::GetTelemetrySubscriptionsRequest::default())
        .await;
    versions.check(|_, _| api::push_telemetry::PushTelemetryRequest::default()).await;
    versions.check(|_, _| api::sasl_handshake::SaslHandshakeRequest::default()).await;
    versions.check(|_, _| api::sasl_authenticate::SaslAuthenticateRequest::default()).await;
    versions.check(|_, _| api::api_versions::ApiVersionsRequest::default()).await;
    versions.check(|_, _| api::describe_cluster::DescribeClusterRequest::default()).await;
    versions
        .check(|_, target| {
            use api::describe_log_dirs::{DescribeLogDirsRequest, request::*};
            let topic = DescribableLogDirTopic {
                topic: target.topic.clone(),
                partitions: vec![target.partition],
                ..Default::default()
            };
            DescribeLogDirsRequest { topics: Some(vec![topic]), ..Default::default() }
        })
        .await;
    versions
        .check(|_, target| {
            use api::alter_replica_log_dirs::{AlterReplicaLogDirsRequest, request::*};
            let topic = AlterReplicaLogDirTopic {
                name: target.topic.clone(),
                partitions: vec![target.partition],
                ..Default::default()
            };
            let path = "/no/such/dir".into();
            let dir = AlterReplicaLogDir { path, topics: vec![topic], ..Default::default() };
            AlterReplicaLogDirsRequest { dirs: vec![dir], ..Default::default() }
        })
        .await;
    versions
        .check(|_, _| {
            use api::describe_quorum::{DescribeQuorumRequest, request::*};
            let partitions = vec![PartitionData::default()];
            let topic_name = "__cluster_metadata".into();
            let topic = TopicData { topic_name, partitions, ..Default::default() };
            DescribeQuorumRequest { topics: vec![topic], ..Default::default() }
        })
        .await;
    versions
        .check(|version, target| {
            use api::update_features::{UpdateFeaturesRequest, request::*};
            let (feature, max_version_level) = ("group.version".into(), target.partition.min(1));
            let update = FeatureUpdateKey {
                feature,
                max_version_level: i16::try_from(max_version_level).unwrap(),
                ..Default::default()
            };
            let feature_updates = vec![update];
            let validate_only = version >= 1;
            UpdateFeaturesRequest { feature_updates, validate_only, ..Default::default() }
        })
        .await;
    versions.check(|_, _| api::unregister_broker::UnregisterBrokerRequest::default()).await;
    replicas(versions).await;
    let metadata = versions.client.call(12, &all_topics()).await.unwrap();
    assert_eq!(ErrorCode::from_code(metadata.error_code), ErrorCode::None);
}

async fn share_partitions(versions: &mut Versions) {
    use api::delete_share_group_state::DeleteShareGroupStateRequest;
    use api::initialize_share_group_state::InitializeShareGroupStateRequest;
    use api::read_share_group_state::ReadShareGroupStateRequest;
    use api::read_share_group_state_summary::ReadShareGroupStateSummaryRequest;
    use api::share_acknowledge::ShareAcknowledgeRequest;
    use api::share_fetch::ShareFetchRequest;
    use api::write_share_group_state::WriteShareGroupStateRequest;
    versions
        .check(|_, target| {
            let mut request = ShareFetchRequest { max_records: 1, ..Default::default() };
            (request.group_id, request.member_id) = (Some("q".into()), Some("m".into()));
            let topic = add(&mut request.topics);
            topic.topic_id = target.id;
            add(&mut topic.partitions).partition_index = target.partition;
            request
        })
        .await;
    versions.check(|_, _| ShareAcknowledgeRequest::default()).await;
    versions.check(|_, _| InitializeShareGroupStateRequest::default()).await;
    versions.check(|_, _| ReadShareGroupStateRequest::default()).await;
    versions.check(|_, _| WriteShareGroupStateRequest::default()).await;
    versions.check(|_, _| DeleteShareGroupStateRequest::default()).await;
    versions.check(|_, _| ReadShareGroupStateSummaryRequest::default()).await;
}

async fn replicas(versions: &mut Versions) {
    versions
        .check(|_, target| {
            use api::elect_leaders::{ElectLeadersRequest, request::*};
            let topic = TopicPartitions {
                topic: target.topic.clone(),
                partitions: vec![target.partition],
                ..Default::default()
            };
            ElectLeadersRequest { topic_partitions: Some(vec![topic]), ..Default::default() }
        })
        .await;
    versions
        .check(|_, target| {
            use api::alter_partition_reassignments::{
                AlterPartitionReassignmentsRequest, request::*,
            };
            let partition = ReassignablePartition {
                partition_index: target.partition,
                replicas: Some(vec![1]),
                ..Default::default()
            };
            let topic = ReassignableTopic {
                name: target.topic.clone(),
                partitions: vec![partition],
                ..Default::default()
            };
            AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() }
        })
        .await;
    versions
        .check(|_, target| {
            use api::list_partition_reassignments::{
                ListPartitionReassignmentsRequest, request::*,
            };
            let topic = ListPartitionReassignmentsTopics {
                name: target.topic.clone(),
                partition_indexes: vec![target.partition],
                ..Default::default()
            };
            ListPartitionReassignmentsRequest { topics: Some(vec![topic]), ..Default::default() }
        })
        .await;
}
