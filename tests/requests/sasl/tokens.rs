//! The life of a delegation token.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_protocol::messages::create_delegation_token::request::*;
use ottla_protocol::messages::create_delegation_token::{
    CreateDelegationTokenRequest as Create, CreateDelegationTokenResponse as Created,
};
use ottla_protocol::messages::describe_delegation_token::DescribeDelegationTokenRequest;
use ottla_protocol::messages::expire_delegation_token::ExpireDelegationTokenRequest as Expire;
use ottla_protocol::messages::renew_delegation_token::RenewDelegationTokenRequest as Renew;

use super::*;

fn token_login(token: &Created, mechanism: ScramMechanism) -> SaslLogin {
    login(SaslMechanism::Token(mechanism), &token.token_id, &STANDARD.encode(&token.hmac))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_logs_in_at_every_broker_until_it_is_expired() {
    let brokers = start(2, &[]).await;
    let alice = as_user(&brokers, "alice").await;
    let (principal_type, principal_name) = ("User".into(), "bob".into());
    let renewers = vec![CreatableRenewers { principal_type, principal_name, ..Default::default() }];
    let token = alice.send(&Create { renewers, ..Default::default() }).await.unwrap();
    assert_eq!((token.error_code, &*token.principal_name, token.hmac.len()), (0, "alice", 64));
    assert_eq!(token.expiry_timestamp_ms - token.issue_timestamp_ms, 86_400_000);

    connect(&brokers, 1, token_login(&token, ScramMechanism::Sha512)).await.unwrap();
    let as_token = token_login(&token, ScramMechanism::Sha256);
    let holder = connect(&brokers, 2, as_token.clone()).await.unwrap();
    let refused = holder.send(&Create::default()).await.unwrap().error_code;
    assert_eq!(refused, ErrorCode::DelegationTokenRequestNotAllowed.code());
    let guess = SaslLogin { password: Secret::new("guess".to_owned()), ..as_token.clone() };
    assert!(connect(&brokers, 2, guess).await.is_err());

    let renew = Renew { hmac: token.hmac.clone(), renew_period_ms: 600_000, ..Default::default() };
    let refused = as_user(&brokers, "eve").await.send(&renew).await.unwrap().error_code;
    assert_eq!(refused, ErrorCode::DelegationTokenOwnerMismatch.code());
    let renewed = as_user(&brokers, "bob").await.send(&renew).await.unwrap();
    let all = DescribeDelegationTokenRequest { owners: None, ..Default::default() };
    let listed = alice.send(&all).await.unwrap().tokens;
    assert_eq!(listed[0].expiry_timestamp, renewed.expiry_timestamp_ms);
    assert_eq!(&*listed[0].token_requester_principal_name, "alice");
    let listed = alice.dispatch(1, &all).await.unwrap().await.unwrap().tokens;
    assert_eq!(listed[0].hmac, token.hmac);

    let expire = Expire { hmac: token.hmac, expiry_time_period_ms: -1, ..Default::default() };
    assert_eq!(alice.send(&expire).await.unwrap().error_code, 0);
    until_closed(&holder).await;
    assert!(connect(&brokers, 2, as_token).await.is_err());
    let gone = alice.send(&renew).await.unwrap().error_code;
    assert_eq!(gone, ErrorCode::DelegationTokenNotFound.code());
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_that_runs_out_closes_its_connections_and_is_deleted() {
    let brokers = start(1, &[("delegation.token.expiry.check.interval.ms", "100")]).await;
    let alice = as_user(&brokers, "alice").await;
    let token = alice.send(&Create::default()).await.unwrap();
    let holder = connect(&brokers, 1, token_login(&token, ScramMechanism::Sha256)).await.unwrap();
    let expire = Expire { hmac: token.hmac, expiry_time_period_ms: 200, ..Default::default() };
    assert_eq!(alice.send(&expire).await.unwrap().error_code, 0);
    until_closed(&holder).await;
    let image = &brokers.broker(1).parts().image;
    let deleted = image.wait_until(Duration::from_secs(20), |it| it.delegation_tokens.is_empty());
    assert!(deleted.await.is_some());
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_user_loses_its_tokens_and_its_place_among_renewers() {
    let brokers = start(1, &[]).await;
    let owner = connect(&brokers, 1, login(SCRAM, "admin", "admin")).await.unwrap();
    let token = owner.send(&Create::default()).await.unwrap();
    let as_token = token_login(&token, ScramMechanism::Sha512);
    let holder = connect(&brokers, 1, as_token.clone()).await.unwrap();
    let (principal_type, principal_name) = ("User".into(), "admin".into());
    let renewers = vec![CreatableRenewers { principal_type, principal_name, ..Default::default() }];
    let alice = as_user(&brokers, "alice").await;
    let other = alice.send(&Create { renewers, ..Default::default() }).await.unwrap();

    let parts = brokers.broker(1).parts();
    parts.admin.alter_scram_credential("admin", ScramMechanism::Sha512, None).await.unwrap();
    until_closed(&holder).await;
    connect(&brokers, 1, as_token).await.unwrap_err();
    let tokens = parts.image.load().delegation_tokens.clone();
    assert_eq!(tokens.len(), 1);
    assert!(tokens.get(other.token_id.as_str()).unwrap().value.renewers.is_empty());
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_can_expire_any_token() {
    let authorizer = ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer");
    let brokers = start(1, &[authorizer, ("super.users", "User:bob")]).await;
    let token = as_user(&brokers, "alice").await.send(&Create::default()).await.unwrap();
    let expire = Expire { hmac: token.hmac, expiry_time_period_ms: -1, ..Default::default() };
    for (user, error) in
        [("eve", ErrorCode::DelegationTokenOwnerMismatch), ("bob", ErrorCode::None)]
    {
        let response = as_user(&brokers, user).await.send(&expire).await.unwrap();
        assert_eq!(response.error_code, error.code(), "{user}");
    }
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_can_hold_only_so_many_tokens() {
    let brokers = start(1, &[]).await;
    let alice = as_user(&brokers, "alice").await;
    for _ in 0..1_000 {
        assert_eq!(alice.send(&Create::default()).await.unwrap().error_code, 0);
    }
    let refused = alice.send(&Create::default()).await.unwrap().error_code;
    assert_eq!(refused, ErrorCode::PolicyViolation.code());
    let bob = as_user(&brokers, "bob").await;
    assert_eq!(bob.send(&Create::default()).await.unwrap().error_code, 0);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_configs_set_the_lifetimes_of_a_token() {
    let lifetimes = [
        ("delegation.token.expiry.time.ms", "70000"),
        ("delegation.token.max.lifetime.ms", "90000"),
    ];
    let brokers = start(1, &lifetimes).await;
    let token = as_user(&brokers, "alice").await.send(&Create::default()).await.unwrap();
    let ends = [token.expiry_timestamp_ms, token.max_timestamp_ms];
    assert_eq!(ends.map(|at_ms| at_ms - token.issue_timestamp_ms), [70_000, 90_000]);
    brokers.stop().await;
}
