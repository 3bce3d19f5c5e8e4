//! What a user can learn about resources on which it has no rights, and how soon a changed ACL
//! applies to what it has begun.
//!
//! `Guarded` is a cluster with an authorizer and the topic `t`; its `grant` replaces all ACLs of
//! the client's user. In a right, `!` in front denies and `+` at the end makes a prefix. Error
//! codes 29, 30, 31 and 53 are TOPIC, GROUP, CLUSTER and TRANSACTIONAL_ID_AUTHORIZATION_FAILED.

use std::collections::BTreeSet;

use ottla_common::types::TopicId;
use ottla_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::metadata::MetadataRequest;
use ottla_protocol::messages::*;
use ottla_protocol::records::BatchOptions;

use super::{Guarded, add, errors};
use crate::helpers::{all_topics, batch, fetch, produce, put, values};

/// Bits of `authorized_operations`: 1 shifted by the code of the ACL operation.
const READ: i32 = 1 << 3;
const DESCRIBE: i32 = 1 << 8;

fn metadata_of(name: &str) -> MetadataRequest {
    let mut request = MetadataRequest::default();
    add(request.topics.insert(Vec::new())).name = Some(name.into());
    request
}

/// The responses to requests that name a topic, as text without the name.
async fn probe(guarded: &mut Guarded, name: &str) -> String {
    let records = vec![(name, 0, batch(&["a"], BatchOptions::default()))];
    let mut delete = delete_topics::DeleteTopicsRequest::default();
    add(&mut delete.topics).name = Some(name.into());
    let mut describe = describe_topic_partitions::DescribeTopicPartitionsRequest::default();
    add(&mut describe.topics).name = name.into();
    let mut configs = describe_configs::DescribeConfigsRequest::default();
    let resource = add(&mut configs.resources);
    (resource.resource_type, resource.resource_name) = (2, name.into());
    let responses = (
        guarded.call(9, &produce(1, records)).await,
        guarded.call(12, &fetch(&[(name, 0, 0)])).await,
        guarded.call(12, &metadata_of(name)).await,
        guarded.call(6, &delete).await,
        guarded.call(0, &describe).await,
        guarded.call(4, &configs).await,
    );
    assert_eq!(errors(&responses), [29; 6]);
    format!("{responses:?}").replace(name, "")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forbidden_topic_looks_like_a_missing_one() {
    let mut guarded = Guarded::start(1, &[]).await;
    let id = guarded.create("secret").await;
    assert_eq!(probe(&mut guarded, "secret").await, probe(&mut guarded, "absent").await);
    let dirs = describe_log_dirs::DescribeLogDirsRequest { topics: None, ..Default::default() };
    assert!(guarded.call(1, &dirs).await.results.is_empty());

    let mut metadata = MetadataRequest::default();
    let asked = add(metadata.topics.insert(Vec::new()));
    (asked.name, asked.topic_id) = (None, id);
    let mut delete = delete_topics::DeleteTopicsRequest::default();
    add(&mut delete.topics).topic_id = id;
    let by_id = (guarded.call(12, &metadata).await, guarded.call(6, &delete).await);
    assert_eq!(errors(&by_id), [29, 29]);
    assert!(!format!("{by_id:?}").contains("secret"), "{by_id:?}");

    guarded.grant(&["Describe Topic secret"]).await;
    let refused = guarded.call(6, &delete).await.responses.remove(0);
    assert_eq!((refused.error_code, refused.name.as_deref()), (29, Some("secret")));
    guarded.grant(&["Delete Topic secret"]).await;
    assert_eq!(errors(&guarded.call(6, &delete).await), [0; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_leave_out_what_is_hidden_and_show_the_allowed_operations() {
    let mut guarded = Guarded::start(1, &[]).await;
    guarded.create_internal_topics().await;
    guarded.commit_an_offset().await;
    guarded.grant(&["Write TransactionalId x"]).await;
    let init = init_producer_id::InitProducerIdRequest {
        transactional_id: Some("x".into()),
        transaction_timeout_ms: 1000,
        ..Default::default()
    };
    guarded.until_accepted(4, &init).await;
    let all = MetadataRequest { include_topic_authorized_operations: true, ..all_topics() };
    let pages = describe_topic_partitions::DescribeTopicPartitionsRequest::default();
    let groups = list_groups::ListGroupsRequest::default();
    let ids = list_transactions::ListTransactionsRequest::default();
    let group_id = "g".into();
    let offsets = offset_fetch::OffsetFetchRequest { group_id, topics: None, ..Default::default() };
    let cluster = describe_cluster::DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        ..Default::default()
    };
    for (rights, expected, cluster_operations) in [
        (&["Create Cluster"][..], [0, 0, 0, 0, 0], 0),
        (&["Describe Cluster"], [0, 0, 1, 0, 0], DESCRIBE),
        (&["Describe Group g", "Describe TransactionalId x"], [0, 0, 1, 1, 0], 0),
        (&["Read Group g", "Read Topic *", "!All Topic __+"], [1, 1, 1, 0, 1], 0),
    ] {
        guarded.grant(rights).await;
        let listed = [
            guarded.call(12, &all).await.topics.len(),
            guarded.call(0, &pages).await.topics.len(),
            guarded.call(5, &groups).await.groups.len(),
            guarded.call(2, &ids).await.transaction_states.len(),
            guarded.call(7, &offsets).await.topics.len(),
        ];
        assert_eq!(listed, expected, "{rights:?}");
        let found = guarded.call(2, &cluster).await.cluster_authorized_operations;
        assert_eq!(found, cluster_operations, "{rights:?}");
    }
    let describe = describe_groups::DescribeGroupsRequest {
        groups: vec!["g".into()],
        include_authorized_operations: true,
        ..Default::default()
    };
    let operations = [
        guarded.call(12, &all).await.topics[0].topic_authorized_operations,
        guarded.call(0, &pages).await.topics[0].topic_authorized_operations,
        guarded.call(5, &describe).await.groups[0].authorized_operations,
    ];
    assert_eq!(operations, [READ | DESCRIBE; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_created_for_a_user_without_rights() {
    let mut guarded = Guarded::start(1, &[]).await;
    let find = find_coordinator::FindCoordinatorRequest { key: "g".into(), ..Default::default() };
    assert_eq!(errors(&guarded.call(3, &find).await), [30]);
    for rights in [["Describe Topic n"], ["Create Topic n"]] {
        guarded.grant(&rights).await;
        assert_eq!(errors(&guarded.call(12, &metadata_of("n")).await), [29]);
    }
    assert_eq!(guarded.parts().image.load().topics.len(), 1);
    guarded.grant(&["Describe Topic n", "Create Cluster"]).await;
    guarded.until_accepted(12, &metadata_of("n")).await;

    let mut create = create_topics::CreateTopicsRequest::default();
    let topic = add(&mut create.topics);
    (topic.name, topic.num_partitions, topic.replication_factor) = ("o".into(), 1, 1);
    let created = guarded.call(7, &create).await.topics.remove(0);
    assert_eq!((created.error_code, created.topic_config_error_code), (0, 29));
    assert_eq!((created.num_partitions, created.configs), (-1, Some(Vec::new())));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_right_ends_fetch_sessions_and_waiting_fetches() {
    let mut guarded = Guarded::start(1, &[]).await;
    guarded.grant(&["All Topic t"]).await;
    put(&mut guarded.client, "t", &["a"]).await;
    let first = fetch::FetchRequest { session_epoch: 0, ..fetch(&[("t", 0, 0)]) };
    let opened = guarded.call(12, &first).await;
    assert_eq!(values(&opened.responses[0].partitions[0]), ["a"]);
    let mut waiting = guarded.brokers.client(1).await.unwrap();
    let parked = waiting.send(12, &fetch(&[("t", 0, 1)])).await.unwrap();

    let denial = super::right("!Read Topic t");
    let change = (denial.pattern, super::AclChange::Add(vec![denial.entry]));
    guarded.parts().admin.change_acls(&[change]).await.remove(0).unwrap();
    put(&mut guarded.client, "t", &["b"]).await;
    assert_eq!(errors(&waiting.receive::<fetch::FetchRequest>(12, parked).await.unwrap()), [29]);
    let next =
        fetch::FetchRequest { session_id: opened.session_id, session_epoch: 1, ..fetch(&[]) };
    assert_eq!(errors(&guarded.call(12, &next).await), [29]);
}

/// A member of `g` that subscribes to all topics.
struct Member(ConsumerGroupHeartbeatRequest);

impl Member {
    fn new() -> Self {
        Self(ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: "m".into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_regex: Some(".*".into()),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        })
    }

    /// Takes its assignments until they are stable. Returns the topics of each.
    async fn settle(&mut self, guarded: &mut Guarded) -> Vec<BTreeSet<TopicId>> {
        let mut seen = Vec::new();
        for _ in 0..4 {
            let response = guarded.until_accepted(1, &self.0).await;
            self.0.member_epoch = response.member_epoch;
            let owned = self.0.topic_partitions.insert(Vec::new());
            for assigned in response.assignment.unwrap().topic_partitions {
                let topic = add(owned);
                (topic.topic_id, topic.partitions) = (assigned.topic_id, assigned.partitions);
            }
            seen.push(owned.iter().map(|topic| topic.topic_id).collect());
        }
        seen
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_pattern_matches_only_what_its_member_may_describe() {
    let mut guarded = Guarded::start(1, &[]).await;
    guarded.create_internal_topics().await;
    let (t, u, mut member) = (guarded.id_of("t"), guarded.create("u").await, Member::new());
    for (rights, expected) in [
        (&["Read Group g", "Read Topic t"][..], BTreeSet::from([t])),
        (&["Read Group g", "Read Topic t", "Read Topic u"], BTreeSet::from([t, u])),
        (&["Read Group g", "Read Topic u"], BTreeSet::from([u])),
    ] {
        guarded.grant(rights).await;
        let seen = member.settle(&mut guarded).await;
        assert!(seen.iter().all(|topics| topics.is_subset(&expected)), "{rights:?}: {seen:?}");
        assert_eq!(seen.last(), Some(&expected), "{rights:?}");
    }
    let epoch = member.0.member_epoch;
    member.settle(&mut guarded).await;
    assert_eq!(member.0.member_epoch, epoch, "hidden topics cause no further rebalances");
}

#[tokio::test(flavor = "multi_thread")]
async fn cve_2026_41115_describing_a_consumer_group_needs_describe_on_it_and_its_topics() {
    let mut guarded = Guarded::start(1, &[]).await;
    guarded.create_internal_topics().await;
    guarded.grant(&["Read Group g", "Read Topic t"]).await;
    Member::new().settle(&mut guarded).await;
    let mut request = consumer_group_describe::ConsumerGroupDescribeRequest::default();
    request.group_ids.push("g".into());
    for (rights, code, members) in [
        (&["Read Group g", "!Describe Group g", "Describe Topic t"][..], 30, 0),
        (&["Describe Group g"], 29, 0),
        (&["Describe Group g", "Describe Topic t"], 0, 1),
    ] {
        guarded.grant(rights).await;
        let group = guarded.call(1, &request).await.groups.remove(0);
        assert_eq!((group.error_code, group.members.len()), (code, members), "{rights:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cve_2018_1288_not_even_a_super_user_can_fetch_as_a_replica() {
    let mut guarded = Guarded::start(1, &[("super.users", "User:ANONYMOUS")]).await;
    put(&mut guarded.client, "t", &["a"]).await;
    let request = fetch::FetchRequest { replica_id: 1, ..fetch(&[("t", 0, 0)]) };
    for version in 4..=14 {
        assert_eq!(errors(&guarded.call(version, &request).await), [31], "version {version}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cve_2018_17196_batches_are_authorized_by_their_flags() {
    let mut guarded = Guarded::start(1, &[]).await;
    guarded.grant(&["Write Topic t"]).await;
    let plain = || ("t", 0, batch(&["a"], BatchOptions::default()));
    let flagged = BatchOptions {
        transactional: true,
        producer_id: 7,
        producer_epoch: 0,
        base_sequence: 0,
        ..BatchOptions::default()
    };
    let mut request = produce(1, vec![plain(), ("t", 0, batch(&["b"], flagged))]);
    for id in [None, Some("x".into())] {
        request.transactional_id = id;
        assert_eq!(errors(&guarded.call(9, &request).await), [53, 53]);
    }
    assert_eq!(put(&mut guarded.client, "t", &["c"]).await, 0, "nothing was appended");
}

#[tokio::test(flavor = "multi_thread")]
async fn cve_2024_31141_configs_are_authorized_before_they_are_validated() {
    let mut guarded = Guarded::start(1, &[]).await;
    let mut request = incremental_alter_configs::IncrementalAlterConfigsRequest::default();
    for (kind, name, operation) in [(4, "1", 0), (4, "1", 0), (4, "2", 0), (4, "", 9), (2, "?", 0)]
    {
        let resource = add(&mut request.resources);
        (resource.resource_type, resource.resource_name) = (kind, name.into());
        let config = add(&mut resource.configs);
        (config.name, config.config_operation) = ("log.retention.ms".into(), operation);
        config.value = Some("${env:OTTLA_TEST_UNSET}".into());
    }
    let response = guarded.call(1, &request).await;
    assert_eq!(errors(&response), [31, 31, 31, 31, 29]);
    let mut messages = response.responses.iter().map(|one| one.error_message.as_deref().unwrap());
    assert!(messages.all(|message| message.ends_with(" authorization failed.")));
}
