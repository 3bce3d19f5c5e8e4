//! ACLs and quotas of users that have logged in.

use ottla_protocol::messages::alter_client_quotas::AlterClientQuotasRequest;
use ottla_protocol::messages::create_delegation_token::CreateDelegationTokenRequest;
use ottla_protocol::messages::describe_delegation_token::DescribeDelegationTokenRequest;

use super::*;
use crate::authorization::acls::creation;
use crate::authorization::add;

const AUTHORIZER: [(&str, &str); 2] = [
    ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer"),
    ("super.users", "User:alice"),
];

/// `right` is an operation, a resource type and a name: `Write Topic t`.
async fn grant(brokers: &Brokers, user: &str, right: &str) {
    let mut request = creation(&[right]);
    request.creations[0].principal = format!("User:{user}").into();
    let response = as_user(brokers, "alice").await.send(&request).await.unwrap();
    assert_eq!(response.results[0].error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn authorization_of_the_tokens_of_others_needs_rights_on_their_owner() {
    let brokers = start(1, &AUTHORIZER).await;
    let (bob, eve) = (as_user(&brokers, "bob").await, as_user(&brokers, "eve").await);
    let for_carol = CreateDelegationTokenRequest {
        owner_principal_type: Some("User".into()),
        owner_principal_name: Some("carol".into()),
        ..Default::default()
    };
    let denied = ErrorCode::DelegationTokenAuthorizationFailed.code();
    grant(&brokers, "bob", "DescribeTokens User User:carol").await;
    assert_eq!(bob.send(&for_carol).await.unwrap().error_code, denied);
    grant(&brokers, "bob", "CreateTokens User User:carol").await;
    assert_eq!(eve.send(&for_carol).await.unwrap().error_code, denied);
    assert_eq!(bob.send(&for_carol).await.unwrap().error_code, 0);
    let own = bob.send(&CreateDelegationTokenRequest::default()).await.unwrap();

    let all = DescribeDelegationTokenRequest { owners: None, ..Default::default() };
    assert_eq!(eve.send(&all).await.unwrap().tokens.len(), 0);
    grant(&brokers, "eve", "DescribeTokens User User:carol").await;
    assert_eq!(eve.send(&all).await.unwrap().tokens.len(), 1);
    grant(&brokers, "eve", &format!("Describe DelegationToken {}", own.token_id)).await;
    assert_eq!(eve.send(&all).await.unwrap().tokens.len(), 2);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn authorization_and_quotas_follow_the_user_that_logged_in() {
    let brokers = start(1, &AUTHORIZER).await;
    brokers.broker(1).parts().admin.auto_create_topic("t").await.unwrap();
    let mut quotas = AlterClientQuotasRequest::default();
    let entry = add(&mut quotas.entries);
    let (entity, op) = (add(&mut entry.entity), add(&mut entry.ops));
    (entity.entity_type, entity.entity_name) = ("user".into(), Some("bob".into()));
    (op.key, op.value) = ("producer_byte_rate".into(), 1024.0);
    as_user(&brokers, "alice").await.send(&quotas).await.unwrap();
    grant(&brokers, "bob", "Write Topic t").await;

    let request =
        produce(1, vec![("t", 0, batch(&[&"x".repeat(50_000)], BatchOptions::default()))]);
    // 29 is TOPIC_AUTHORIZATION_FAILED.
    for (user, code, is_throttled) in [("alice", 0, false), ("eve", 29, false), ("bob", 0, true)] {
        let connection = as_user(&brokers, user).await;
        let response = connection.dispatch(9, &request).await.unwrap().await.unwrap();
        let found = response.responses[0].partition_responses[0].error_code;
        assert_eq!((found, response.throttle_time_ms > 0), (code, is_throttled), "{user}");
    }
    brokers.stop().await;
}
