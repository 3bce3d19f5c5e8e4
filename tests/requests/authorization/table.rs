//! The rights that each API needs, checked in every version: as a user without rights, with all
//! rights but a needed one, and with exactly the needed ones.

use std::collections::BTreeSet;
use std::fmt::Debug;

use bytes::Bytes;
use ottla_broker::handlers::APIS;
use ottla_common::acl::{AclBinding, AclEntry, AclOperation};
use ottla_common::types::TopicId;
use ottla_protocol::ApiKey;
use ottla_protocol::messages::*;
use ottla_protocol::records::BatchOptions;
use ottla_protocol::request::{ApiRequest, encode_request};
use ottla_protocol::response::decode_response;

use super::{Guarded, add, errors, right};
use crate::helpers::batch;

/// TOPIC, GROUP, CLUSTER and TRANSACTIONAL_ID_AUTHORIZATION_FAILED.
const DENIALS: [i16; 4] = [29, 30, 31, 53];

/// A right, or several separated by `|` of which one is enough, and the error without it.
type Need = (&'static str, i16);

const READ_T: Need = ("Read Topic t", 29);
const WRITE_T: Need = ("Write Topic t", 29);
const DESCRIBE_T: Need = ("Describe Topic t", 29);
const READ_G: Need = ("Read Group g", 30);
const DESCRIBE_G: Need = ("Describe Group g", 30);
const DELETE_G: Need = ("Delete Group g", 30);
const WRITE_X: Need = ("Write TransactionalId x", 53);
const DESCRIBE_X: Need = ("Describe TransactionalId x", 53);
const ALTER: Need = ("Alter Cluster", 31);
const DESCRIBE: Need = ("Describe Cluster", 31);
const ALTER_CONFIGS: Need = ("AlterConfigs Cluster", 31);
const DESCRIBE_CONFIGS: Need = ("DescribeConfigs Cluster", 31);

/// A request and the rights that it needs.
struct Row {
    key: ApiKey,
    /// In the order in which they are checked.
    needs: Vec<Need>,
    /// The request in each version that can express it.
    frames: Vec<(i16, Bytes)>,
    /// Decodes a response of this API in a version, and returns its error codes.
    errors: fn(Bytes, i16) -> Vec<i16>,
}

fn row<R: ApiRequest<Response: Debug>>(needs: &[Need], fill: impl FnOnce(&mut R)) -> Row {
    let mut request = R::default();
    fill(&mut request);
    let api = APIS.iter().find(|api| api.key == R::KEY).unwrap();
    let frames = (api.min..=api.max).filter_map(|version| {
        Some((version, encode_request(version, 0, None, &request).ok()?.to_bytes().unwrap()))
    });
    let errors =
        |frame, version| errors(&decode_response::<R::Response>(frame, version).unwrap().1);
    Row { key: R::KEY, needs: needs.to_vec(), frames: frames.collect(), errors }
}

impl Row {
    fn since(mut self, first: i16) -> Self {
        self.frames.retain(|(version, _)| *version >= first);
        self
    }

    fn until(mut self, last: i16) -> Self {
        self.frames.retain(|(version, _)| *version <= last);
        self
    }

    /// Replaces all ACLs and sends the request in each version. `denial` must be the only error;
    /// without one, any error but a denial is accepted, since most requests are not valid.
    async fn expect(&self, guarded: &mut Guarded, acls: Vec<AclBinding>, denial: Option<i16>) {
        let rights: Vec<String> = acls.iter().map(ToString::to_string).collect();
        guarded.set_acls(acls).await;
        for (version, frame) in &self.frames {
            guarded.client.send_bytes(frame).await.unwrap();
            let about = format!("{:?} v{version} with {rights:#?}", self.key);
            let response = guarded.client.receive_bytes().await.unwrap().expect(&about);
            let mut found: BTreeSet<i16> = (self.errors)(response, *version).into_iter().collect();
            found.retain(|code| denial.is_some() || DENIALS.contains(code));
            assert_eq!(found, denial.into_iter().collect(), "{about}");
        }
    }

    async fn check(&self, guarded: &mut Guarded) {
        assert!(!self.frames.is_empty(), "no version can express this {:?}", self.key);
        let ways = |need: &Need| need.0.split('|').map(right).collect::<Vec<_>>();
        let others = |need: &Need| {
            let others = self.needs.iter().filter(|other| *other != need);
            others.map(|other| ways(other).remove(0)).collect::<Vec<_>>()
        };
        self.expect(guarded, Vec::new(), Some(self.needs[0].1)).await;
        for need in &self.needs {
            let acls = [others(need), all_but(&ways(need))].concat();
            self.expect(guarded, acls, Some(need.1)).await;
        }
        for need in &self.needs {
            for way in ways(need) {
                self.expect(guarded, [others(need), vec![way]].concat(), None).await;
            }
        }
    }
}

/// All rights on the same resources that imply none of these.
fn all_but(ways: &[AclBinding]) -> Vec<AclBinding> {
    let all = ways.iter().flat_map(|way| {
        AclOperation::VALUES.iter().map(|operation| AclBinding {
            pattern: way.pattern.clone(),
            entry: AclEntry { operation: *operation, ..way.entry.clone() },
        })
    });
    let implies = |acl: &AclBinding, way: &AclBinding| {
        acl.pattern == way.pattern && acl.entry.operation.allows(way.entry.operation)
    };
    all.filter(|acl| !ways.iter().any(|way| implies(acl, way))).collect()
}

fn produce_to_t(request: &mut produce::ProduceRequest, id: TopicId, options: BatchOptions) {
    request.acks = 1;
    let topic = add(&mut request.topic_data);
    (topic.name, topic.topic_id) = ("t".into(), id);
    add(&mut topic.partition_data).records = Some(batch(&["a"], options).into());
}

fn records(id: TopicId) -> Vec<Row> {
    vec![
        row(&[WRITE_T], |r| produce_to_t(r, id, BatchOptions::default())),
        row(&[READ_T], |r: &mut fetch::FetchRequest| {
            let topic = add(&mut r.topics);
            (topic.topic, topic.topic_id) = ("t".into(), id);
            add(&mut topic.partitions);
        }),
        row(&[DESCRIBE_T], |r: &mut list_offsets::ListOffsetsRequest| {
            let topic = add(&mut r.topics);
            topic.name = "t".into();
            add(&mut topic.partitions);
        }),
        row(&[("Delete Topic t", 29)], |r: &mut delete_records::DeleteRecordsRequest| {
            let topic = add(&mut r.topics);
            topic.name = "t".into();
            add(&mut topic.partitions);
        }),
        row(
            &[("Describe Topic t|ClusterAction Cluster", 29)],
            |r: &mut offset_for_leader_epoch::OffsetForLeaderEpochRequest| {
                let topic = add(&mut r.topics);
                topic.topic = "t".into();
                add(&mut topic.partitions);
            },
        ),
        row(&[READ_T], |r: &mut describe_producers::DescribeProducersRequest| {
            let topic = add(&mut r.topics);
            (topic.name, topic.partition_indexes) = ("t".into(), vec![0]);
        }),
        row::<init_producer_id::InitProducerIdRequest>(
            &[("IdempotentWrite Cluster|Write Topic any", 31)],
            |r| r.transactional_id = None,
        ),
    ]
}

fn topics() -> Vec<Row> {
    let mut rows = vec![
        row(&[DESCRIBE_T], |r: &mut metadata::MetadataRequest| {
            add(r.topics.insert(Vec::new())).name = Some("t".into());
        }),
        row::<describe_topic_partitions::DescribeTopicPartitionsRequest>(&[DESCRIBE_T], |r| {
            add(&mut r.topics).name = "t".into();
        }),
        row::<create_topics::CreateTopicsRequest>(&[("Create Topic n|Create Cluster", 29)], |r| {
            let topic = add(&mut r.topics);
            (topic.name, topic.num_partitions, topic.replication_factor) = ("n".into(), 1, 1);
        }),
        row::<delete_topics::DeleteTopicsRequest>(&[("Delete Topic n|Delete Cluster", 29)], |r| {
            r.topic_names = vec!["n".into()];
        })
        .until(5),
        row::<create_partitions::CreatePartitionsRequest>(&[("Alter Topic t", 29)], |r| {
            add(&mut r.topics).name = "t".into();
        }),
    ];
    // Resource types: 2 topic, 32 group, 4 broker, 8 broker logger, 16 client metrics.
    for (kind, name, describe, alter) in [
        (2, "t", ("DescribeConfigs Topic t", 29), ("AlterConfigs Topic t", 29)),
        (32, "g", ("DescribeConfigs Group g", 30), ("AlterConfigs Group g", 30)),
        (4, "1", DESCRIBE_CONFIGS, ALTER_CONFIGS),
        (4, "", DESCRIBE_CONFIGS, ALTER_CONFIGS),
        (8, "1", DESCRIBE_CONFIGS, ALTER_CONFIGS),
        (16, "m", DESCRIBE_CONFIGS, ALTER_CONFIGS),
    ] {
        rows.push(row(&[describe], |r: &mut describe_configs::DescribeConfigsRequest| {
            let resource = add(&mut r.resources);
            (resource.resource_type, resource.resource_name) = (kind, name.into());
        }));
        rows.push(row(&[alter], |r: &mut alter_configs::AlterConfigsRequest| {
            let resource = add(&mut r.resources);
            (resource.resource_type, resource.resource_name) = (kind, name.into());
        }));
        rows.push(row::<incremental_alter_configs::IncrementalAlterConfigsRequest>(
            &[alter],
            |r| {
                let resource = add(&mut r.resources);
                (resource.resource_type, resource.resource_name) = (kind, name.into());
            },
        ));
    }
    rows
}

fn groups(id: TopicId) -> Vec<Row> {
    let g = || "g".into();
    vec![
        row(&[READ_G, READ_T], |r: &mut offset_commit::OffsetCommitRequest| {
            r.group_id = g();
            let topic = add(&mut r.topics);
            (topic.name, topic.topic_id) = ("t".into(), id);
            add(&mut topic.partitions);
        }),
        row(&[DESCRIBE_G, DESCRIBE_T], |r: &mut offset_fetch::OffsetFetchRequest| {
            r.group_id = g();
            let topic = add(r.topics.insert(Vec::new()));
            (topic.name, topic.partition_indexes) = ("t".into(), vec![0]);
        }),
        row(&[DESCRIBE_G, DESCRIBE_T], |r: &mut offset_fetch::OffsetFetchRequest| {
            let group = add(&mut r.groups);
            group.group_id = g();
            let topic = add(group.topics.insert(Vec::new()));
            (topic.name, topic.topic_id, topic.partition_indexes) = ("t".into(), id, vec![0]);
        }),
        row(&[DESCRIBE_G], |r: &mut find_coordinator::FindCoordinatorRequest| r.key = g()),
        row(&[DESCRIBE_G], |r: &mut find_coordinator::FindCoordinatorRequest| {
            r.coordinator_keys = vec![g()];
        }),
        row(&[READ_G], |r: &mut join_group::JoinGroupRequest| r.group_id = g()),
        row(&[READ_G], |r: &mut heartbeat::HeartbeatRequest| r.group_id = g()),
        row(&[READ_G], |r: &mut leave_group::LeaveGroupRequest| r.group_id = g()),
        row(&[READ_G], |r: &mut sync_group::SyncGroupRequest| r.group_id = g()),
        row(&[DESCRIBE_G], |r: &mut describe_groups::DescribeGroupsRequest| r.groups = vec![g()]),
        row(&[DELETE_G, READ_T], |r: &mut offset_delete::OffsetDeleteRequest| {
            r.group_id = g();
            let topic = add(&mut r.topics);
            topic.name = "t".into();
            add(&mut topic.partitions);
        }),
        row(&[DELETE_G], |r: &mut delete_groups::DeleteGroupsRequest| r.groups_names = vec![g()]),
        row::<consumer_group_heartbeat::ConsumerGroupHeartbeatRequest>(
            &[READ_G, DESCRIBE_T],
            |r| {
                (r.group_id, r.subscribed_topic_names) = (g(), Some(vec!["t".into()]));
            },
        ),
        row::<consumer_group_describe::ConsumerGroupDescribeRequest>(&[DESCRIBE_G], |r| {
            r.group_ids = vec![g()];
        }),
    ]
}

fn share_and_streams_groups() -> Vec<Row> {
    use streams_group_topology_description_update::StreamsGroupTopologyDescriptionUpdateRequest;
    // `g` is a classic group. The first of these requests to be accepted creates `q`.
    let (g, q) = (|| "g".into(), || "q".into());
    vec![
        row(&[READ_G, DESCRIBE_T], |r: &mut share_group_heartbeat::ShareGroupHeartbeatRequest| {
            (r.group_id, r.member_id, r.subscribed_topic_names) =
                (g(), g(), Some(vec!["t".into()]));
        }),
        row(&[DESCRIBE_G], |r: &mut share_group_describe::ShareGroupDescribeRequest| {
            r.group_ids = vec![g()];
        }),
        row::<streams_group_heartbeat::StreamsGroupHeartbeatRequest>(&[READ_G, DESCRIBE_T], |r| {
            let part = add(&mut r.topology.insert(Default::default()).subtopologies);
            (r.group_id, part.source_topics) = (g(), vec!["t".into()]);
        }),
        row(&[READ_G], |r: &mut StreamsGroupTopologyDescriptionUpdateRequest| r.group_id = g()),
        row(&[DESCRIBE_G], |r: &mut streams_group_describe::StreamsGroupDescribeRequest| {
            r.group_ids = vec![g()];
        }),
        row::<describe_share_group_offsets::DescribeShareGroupOffsetsRequest>(
            &[DESCRIBE_G, DESCRIBE_T],
            |r| {
                let group = add(&mut r.groups);
                let topic = add(group.topics.insert(Vec::new()));
                (group.group_id, topic.topic_name, topic.partitions) = (g(), "t".into(), vec![0]);
            },
        ),
        row::<alter_share_group_offsets::AlterShareGroupOffsetsRequest>(
            &[("Read Group q", 30), READ_T],
            |r| {
                let topic = add(&mut r.topics);
                (r.group_id, topic.topic_name) = (q(), "t".into());
                add(&mut topic.partitions);
            },
        ),
        row::<delete_share_group_offsets::DeleteShareGroupOffsetsRequest>(
            &[("Delete Group q", 30), READ_T],
            |r| (r.group_id, add(&mut r.topics).topic_name) = (q(), "t".into()),
        ),
    ]
}

fn share_partitions(id: TopicId) -> Vec<Row> {
    /// Each request to the share coordinator, for one partition.
    macro_rules! state_row {
        ($request:ty) => {
            row(&[("ClusterAction Cluster", 31)], |r: &mut $request| {
                add(&mut add(&mut r.topics).partitions);
            })
        };
    }
    let ids = || (Some("g".into()), Some("m".into()));
    vec![
        row(&[READ_G, READ_T], |r: &mut share_fetch::ShareFetchRequest| {
            ((r.group_id, r.member_id), r.max_records) = (ids(), 1);
            let topic = add(&mut r.topics);
            topic.topic_id = id;
            add(&mut topic.partitions);
        }),
        // Its topics are checked by the same function, but only within a session.
        row(&[READ_G], |r: &mut share_acknowledge::ShareAcknowledgeRequest| {
            (r.group_id, r.member_id) = ids();
        }),
        row::<find_coordinator::FindCoordinatorRequest>(&[("ClusterAction Cluster", 31)], |r| {
            (r.key_type, r.coordinator_keys) = (2, vec![format!("g:{id}:0").into()]);
        })
        .since(6),
        state_row!(initialize_share_group_state::InitializeShareGroupStateRequest),
        state_row!(read_share_group_state::ReadShareGroupStateRequest),
        state_row!(write_share_group_state::WriteShareGroupStateRequest),
        state_row!(delete_share_group_state::DeleteShareGroupStateRequest),
        state_row!(read_share_group_state_summary::ReadShareGroupStateSummaryRequest),
    ]
}

fn transactions(id: TopicId) -> Vec<Row> {
    let x = || "x".into();
    let flagged = BatchOptions {
        transactional: true,
        producer_id: 7,
        producer_epoch: 0,
        base_sequence: 0,
        ..BatchOptions::default()
    };
    vec![
        row(&[WRITE_X, WRITE_T], |r: &mut produce::ProduceRequest| {
            r.transactional_id = Some(x());
            produce_to_t(r, id, flagged);
        }),
        row(&[DESCRIBE_X], |r: &mut find_coordinator::FindCoordinatorRequest| {
            (r.key_type, r.coordinator_keys) = (1, vec![x()]);
        }),
        row(&[WRITE_X], |r: &mut init_producer_id::InitProducerIdRequest| {
            r.transactional_id = Some(x());
        }),
        row(&[WRITE_X, WRITE_T], |r: &mut add_partitions_to_txn::AddPartitionsToTxnRequest| {
            r.v3_and_below_transactional_id = x();
            let topic = add(&mut r.v3_and_below_topics);
            (topic.name, topic.partitions) = ("t".into(), vec![0]);
        }),
        row::<add_partitions_to_txn::AddPartitionsToTxnRequest>(
            &[("ClusterAction Cluster", 31)],
            |r| add(&mut r.transactions).transactional_id = x(),
        ),
        row(&[WRITE_X, READ_G], |r: &mut add_offsets_to_txn::AddOffsetsToTxnRequest| {
            (r.transactional_id, r.group_id) = (x(), "g".into());
        }),
        row(&[WRITE_X], |r: &mut end_txn::EndTxnRequest| r.transactional_id = x()),
        row::<write_txn_markers::WriteTxnMarkersRequest>(
            &[("Alter Cluster|ClusterAction Cluster", 31)],
            |r| {
                let topic = add(&mut add(&mut r.markers).topics);
                (topic.name, topic.partition_indexes) = ("t".into(), vec![0]);
            },
        ),
        row(&[WRITE_X, READ_G, READ_T], |r: &mut txn_offset_commit::TxnOffsetCommitRequest| {
            (r.transactional_id, r.group_id) = (x(), "g".into());
            let topic = add(&mut r.topics);
            (topic.name, topic.topic_id) = ("t".into(), id);
            add(&mut topic.partitions);
        }),
        row(&[DESCRIBE_X], |r: &mut describe_transactions::DescribeTransactionsRequest| {
            r.transactional_ids = vec![x()];
        }),
    ]
}

fn cluster() -> Vec<Row> {
    vec![
        row::<describe_acls::DescribeAclsRequest>(&[DESCRIBE], |_| ()),
        row(&[ALTER], |r: &mut create_acls::CreateAclsRequest| _ = add(&mut r.creations)),
        row(&[ALTER], |r: &mut delete_acls::DeleteAclsRequest| _ = add(&mut r.filters)),
        row(&[ALTER], |r: &mut alter_replica_log_dirs::AlterReplicaLogDirsRequest| {
            let topic = add(&mut add(&mut r.dirs).topics);
            (topic.name, topic.partitions) = ("t".into(), vec![0]);
        }),
        // Earlier versions have no error code; an empty response stands for it.
        row::<describe_log_dirs::DescribeLogDirsRequest>(&[DESCRIBE], |_| ()).since(3),
        row(&[ALTER], |r: &mut elect_leaders::ElectLeadersRequest| {
            let topic = add(r.topic_partitions.insert(Vec::new()));
            (topic.topic, topic.partitions) = ("t".into(), vec![0]);
        }),
        row::<alter_partition_reassignments::AlterPartitionReassignmentsRequest>(&[ALTER], |_| ()),
        row::<list_partition_reassignments::ListPartitionReassignmentsRequest>(&[DESCRIBE], |_| ()),
        row::<describe_client_quotas::DescribeClientQuotasRequest>(&[DESCRIBE_CONFIGS], |_| ()),
        row::<alter_client_quotas::AlterClientQuotasRequest>(&[ALTER_CONFIGS], |r| {
            add(&mut r.entries);
        }),
        row::<describe_user_scram_credentials::DescribeUserScramCredentialsRequest>(
            &[DESCRIBE],
            |_| (),
        ),
        row::<alter_user_scram_credentials::AlterUserScramCredentialsRequest>(&[ALTER], |r| {
            add(&mut r.deletions).name = "alice".into();
        }),
        row::<describe_quorum::DescribeQuorumRequest>(&[DESCRIBE], |_| ()),
        row::<update_features::UpdateFeaturesRequest>(&[ALTER], |_| ()),
        row::<unregister_broker::UnregisterBrokerRequest>(&[ALTER], |r| r.broker_id = 9),
        row::<list_config_resources::ListConfigResourcesRequest>(&[DESCRIBE_CONFIGS], |_| ()),
    ]
}

async fn check(rows: fn(TopicId) -> Vec<Row>) {
    let mut guarded = Guarded::start(1, &[]).await;
    guarded.create_internal_topics().await;
    guarded.commit_an_offset().await;
    for row in rows(guarded.id_of("t")) {
        row.check(&mut guarded).await;
    }
    guarded.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_apis_of_records_need_their_rights() {
    check(records).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_apis_of_topics_and_configs_need_their_rights() {
    check(|_| topics()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_apis_of_groups_need_their_rights() {
    check(groups).await;
    check(|_| share_and_streams_groups()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_apis_of_share_partitions_need_their_rights() {
    check(share_partitions).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cve_2023_50976_each_transaction_api_needs_its_rights() {
    check(transactions).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_apis_of_the_cluster_need_their_rights() {
    check(|_| cluster()).await;
}

#[test]
fn no_api_is_served_without_a_row() {
    // Logins, ApiVersions, DescribeCluster and telemetry.
    let open = [17, 18, 36, 60, 71, 72];
    // ListGroups and ListTransactions leave out what is hidden; see `visibility`.
    let listings = [16, 66];
    // Delegation tokens need a login; see `sasl::rights`.
    let with_logins = [38, 39, 40, 41];
    let id = TopicId::ZERO;
    let rows =
        [records(id), topics(), groups(id), transactions(id), cluster(), share_partitions(id)];
    let rows = rows.into_iter().flatten().chain(share_and_streams_groups());
    let tested = rows.map(|row| row.key.code());
    let known: BTreeSet<i16> = tested.chain(open).chain(listings).chain(with_logins).collect();
    let missing = APIS.iter().map(|api| api.key).filter(|key| !known.contains(&key.code()));
    assert_eq!(missing.collect::<Vec<_>>(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_reassignment_answers_for_each_partition() {
    let mut guarded = Guarded::start(1, &[]).await;
    let mut request = alter_partition_reassignments::AlterPartitionReassignmentsRequest::default();
    let topic = add(&mut request.topics);
    topic.name = "t".into();
    add(&mut topic.partitions).partition_index = 7;
    let response = guarded.call(1, &request).await;
    let partition = &response.responses[0].partitions[0];
    assert_eq!((response.error_code, partition.partition_index, partition.error_code), (31, 7, 31));
}
