//! CreateAcls, DescribeAcls and DeleteAcls, and the ACLs in the coordinators' tree.
//!
//! `Guarded` is a cluster with an authorizer and the topic `t`; its `grant` replaces all ACLs of
//! the client's user. In a right, `!` in front denies and `+` at the end makes a prefix. Error
//! codes: 29 TOPIC_AUTHORIZATION_FAILED, 42 INVALID_REQUEST, 44 POLICY_VIOLATION.

use ottla_common::acl::{ANY_CODE, AclFilter, PatternFilter};
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_protocol::messages::create_acls::CreateAclsRequest;
use ottla_protocol::messages::delete_acls::DeleteAclsRequest;
use ottla_protocol::messages::describe_acls::DescribeAclsRequest;
use ottla_protocol::records::BatchOptions;

use super::{Guarded, TIMEOUT, add, errors, right};
use crate::helpers::{all_topics, batch, create, produce};

pub(crate) fn creation(rights: &[&str]) -> CreateAclsRequest {
    let mut request = CreateAclsRequest::default();
    for acl in rights.iter().map(|text| right(text)) {
        let new = add(&mut request.creations);
        new.resource_type = acl.pattern.resource_type.code();
        new.resource_pattern_type = acl.pattern.pattern_type.code();
        new.resource_name = acl.pattern.name.into();
        (new.principal, new.host) = (acl.entry.principal.into(), acl.entry.host.as_str().into());
        new.operation = acl.entry.operation.code();
        new.permission_type = acl.entry.permission.code();
    }
    request
}

fn deletion(filters: &[AclFilter]) -> DeleteAclsRequest {
    let mut request = DeleteAclsRequest::default();
    for filter in filters {
        let new = add(&mut request.filters);
        new.resource_type_filter = filter.resource_type.map_or(ANY_CODE, |only| only.code());
        new.resource_name_filter = filter.name.as_deref().map(Into::into);
        new.pattern_type_filter = filter.pattern_type.code();
        new.principal_filter = filter.principal.as_deref().map(Into::into);
        new.host_filter = filter.host.as_deref().map(Into::into);
        new.operation = filter.operation.map_or(ANY_CODE, |only| only.code());
        new.permission_type = filter.permission.map_or(ANY_CODE, |only| only.code());
    }
    request
}

/// The names of the patterns that cover `name`, each with the number of its ACLs.
async fn covering(guarded: &mut Guarded, name: Option<&str>) -> Vec<(String, usize)> {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY_CODE,
        resource_name_filter: name.map(Into::into),
        pattern_type_filter: PatternFilter::Match.code(),
        principal_filter: None,
        host_filter: None,
        operation: ANY_CODE,
        permission_type: ANY_CODE,
        ..DescribeAclsRequest::default()
    };
    let resources = guarded.call(3, &request).await.resources.into_iter();
    resources.map(|found| (found.resource_name.to_string(), found.acls.len())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn acls_are_created_described_and_deleted() {
    let mut guarded = Guarded::start(1, &[("super.users", "User:ANONYMOUS")]).await;
    let good =
        ["Read Topic ab", "Read Topic ab", "Write Topic ab", "Read Topic a+", "Read Group a/b"];
    let mut request = creation(&[&good[..], &["Read Topic b"; 5], &["Alter Cluster c"]].concat());
    request.creations[5].operation = ANY_CODE;
    request.creations[6].resource_pattern_type = PatternFilter::Match.code();
    request.creations[7].principal = "alice".into();
    request.creations[8].host = "10.0.0.0/40".into();
    request.creations[9].resource_name = "".into();
    for version in 1..=3 {
        let results = guarded.call(version, &request).await.results;
        let codes: Vec<i16> = results.iter().map(|result| result.error_code).collect();
        assert_eq!(codes, [0, 0, 0, 0, 0, 42, 42, 42, 42, 42, 42]);
    }
    assert_eq!(covering(&mut guarded, Some("ab")).await, [("ab".into(), 2), ("a".into(), 1)]);
    assert_eq!(
        guarded.call(3, &creation(&["Read Topic b"; 10_001])).await.results[0].error_code,
        44
    );

    let mut request =
        deletion(&[right(good[0]).into(), AclFilter::default(), AclFilter::default()]);
    request.filters[2].operation = 0;
    let results = guarded.call(3, &request).await.filter_results;
    let found: Vec<_> =
        results.iter().map(|one| (one.error_code, one.matching_acls.len())).collect();
    assert_eq!(found, [(0, 1), (0, 4), (42, 0)]);
    assert_eq!(covering(&mut guarded, None).await, []);
    assert!(guarded.parts().image.load().acl_node_versions.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn all_brokers_enforce_an_answered_change_and_still_replicate() {
    let properties = [("default.replication.factor", "3"), ("min.insync.replicas", "3")];
    let mut guarded = Guarded::start(3, &properties).await;
    guarded.grant(&["Alter Cluster"]).await;
    let mut third = guarded.brokers.client(3).await.unwrap();
    for _ in 0..10 {
        assert_eq!(errors(&guarded.call(3, &creation(&["Write Topic t"])).await), [0; 0]);
        assert_eq!(third.call(12, &all_topics()).await.unwrap().topics.len(), 1);
        guarded.call(3, &deletion(&[right("Write Topic t").into()])).await;
        assert_eq!(third.call(12, &all_topics()).await.unwrap().topics.len(), 0);
    }
    guarded.call(3, &creation(&["Write Topic t"])).await;
    let leader = guarded.parts().image.load().topic("t").unwrap().partitions[0].leader.unwrap();
    guarded.client = guarded.brokers.client(leader.0).await.unwrap();
    let request = produce(-1, vec![("t", 0, batch(&["a"], BatchOptions::default()))]);
    guarded.until_accepted(9, &request).await;
    guarded.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cve_2024_27309_removing_an_acl_leaves_the_others_in_force_at_every_moment() {
    let mut guarded = Guarded::start(1, &[]).await;
    guarded.grant(&["Alter Cluster", "All Topic *", "!Write Topic t"]).await;
    let mut writer = guarded.brokers.client(1).await.unwrap();
    let request = produce(1, vec![("t", 0, batch(&["a"], BatchOptions::default()))]);
    let writing = async {
        loop {
            assert_eq!(errors(&writer.call(9, &request).await.unwrap()), [29]);
        }
    };
    let changing = async {
        for other in ["!Read Topic t", "Write Topic t", "!Delete Topic t"].repeat(5) {
            guarded.call(3, &creation(&[other])).await;
            let deleted = guarded.call(3, &deletion(&[right(other).into()])).await;
            assert_eq!(deleted.filter_results[0].matching_acls.len(), 1);
        }
    };
    tokio::select! {
        () = changing => {}
        () = writing => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_acl_node_closes_its_resource_until_it_is_deleted() {
    let mut guarded = Guarded::start(1, &[("allow.everyone.if.no.acl.found", "true")]).await;
    create(&mut guarded.client, "u", 1).await;
    guarded.grant(&["Read Topic t"]).await;
    let config = ClientConfig::new(vec![guarded.brokers.coordinator.to_string()], "test");
    let tree = Client::connect(config).await.unwrap();
    let (stored, _) = tree.get("/kafka-acl/Topic/t").await.unwrap().unwrap();
    assert!(stored.starts_with(br#"{"version":1,"acls":[{"principal":"User:ANONYMOUS""#));
    let stat = tree.set("/kafka-acl/Topic/t", b"{".to_vec(), None).await.unwrap();
    assert!(guarded.parts().image.reached(stat.mzxid, TIMEOUT).await);
    assert_eq!(guarded.call(12, &all_topics()).await.topics.len(), 1);
    guarded.call(3, &deletion(&[AclFilter::default()])).await;
    assert_eq!(guarded.call(12, &all_topics()).await.topics.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn acls_are_written_back_to_a_coordinator_that_has_lost_them() {
    let mut guarded = Guarded::start(1, &[("coordinator.session.timeout.ms", "2000")]).await;
    guarded.grant(&["Read Topic t", "!Read Group a/+"]).await;
    let before = guarded.parts().image.load();
    let erase = |folder: &std::path::Path| Ok(std::fs::remove_dir_all(folder)?);
    guarded.brokers.restart_coordinator(erase).await.unwrap();
    let images = &guarded.parts().image;
    let repaired = images.wait_until(TIMEOUT, |image| image.history.value.repairs == 1).await;
    assert_eq!(repaired.unwrap().acls, before.acls);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deny_that_can_never_apply_is_refused_and_such_an_allow_is_stored() {
    let mut guarded = Guarded::start(1, &[("super.users", "User:ANONYMOUS")]).await;
    let mut request = creation(&["!Read Topic *+", "!Read Topic t", "Read Topic *+"]);
    request.creations[1].principal = "team:bob".into();
    let results = guarded.call(3, &request).await.results;
    // 42 is INVALID_REQUEST.
    assert_eq!(results.iter().map(|result| result.error_code).collect::<Vec<_>>(), [42, 42, 0]);
    assert!(results[1].error_message.as_deref().unwrap().contains("User:team:bob"));
}
