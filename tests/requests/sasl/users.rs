//! SCRAM users: how they are made, shown and deleted.

use ottla_protocol::messages::alter_client_quotas::{AlterClientQuotasRequest, request as quota};
use ottla_protocol::messages::alter_user_scram_credentials;
use ottla_protocol::messages::alter_user_scram_credentials::request::*;
use ottla_protocol::messages::describe_client_quotas::DescribeClientQuotasRequest;
use ottla_protocol::messages::describe_configs::DescribeConfigsRequest;
use ottla_protocol::messages::describe_configs::request::*;
use ottla_protocol::messages::describe_user_scram_credentials as describe;
use ottla_protocol::messages::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, request as configs,
};

use super::*;

type Alter = alter_user_scram_credentials::AlterUserScramCredentialsRequest;

const SHA_256: ScramMechanism = ScramMechanism::Sha256;

fn upsertion(name: &str, password: &str) -> ScramCredentialUpsertion {
    ScramCredentialUpsertion {
        name: name.into(),
        mechanism: SHA_256.code(),
        iterations: 4096,
        salt: "salt".into(),
        salted_password: SHA_256.salted_password(password.as_bytes(), b"salt", 4096).into(),
        ..Default::default()
    }
}

fn setting(upsertions: Vec<ScramCredentialUpsertion>) -> Alter {
    Alter { upsertions, ..Default::default() }
}

fn deleting(name: &str) -> Alter {
    let (name, mechanism) = (name.into(), SHA_256.code());
    let deletion = ScramCredentialDeletion { name, mechanism, ..Default::default() };
    Alter { deletions: vec![deletion], ..Default::default() }
}

async fn alter(admin: &Connection, request: Alter) -> Vec<ErrorCode> {
    let results = admin.send(&request).await.unwrap().results;
    results.iter().map(|result| ErrorCode::from_code(result.error_code)).collect()
}

async fn set_quota(admin: &Connection, user: &str) {
    let (entity_type, entity_name) = ("user".into(), Some(user.into()));
    let entity = vec![quota::EntityData { entity_type, entity_name, ..Default::default() }];
    let op = quota::OpData { key: "producer_byte_rate".into(), value: 1e6, ..Default::default() };
    let entries = vec![quota::EntryData { entity, ops: vec![op], ..Default::default() }];
    let response = admin.send(&AlterClientQuotasRequest { entries, ..Default::default() }).await;
    assert_eq!(response.unwrap().entries[0].error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_logs_in_at_every_broker_until_it_is_deleted() {
    // SCRAM messages escape `=` and `,`, and `/` separates the names in a znode's path.
    const NAME: &str = "a=b,c/d";
    let brokers = start(2, &[]).await;
    let admin = as_user(&brokers, "alice").await;
    let user = async |password| {
        connect(&brokers, 2, login(SaslMechanism::Scram(SHA_256), NAME, password)).await
    };
    let unknown = user("one").await.unwrap_err();
    assert_eq!(alter(&admin, setting(vec![upsertion(NAME, "one")])).await, [ErrorCode::None]);
    let connection = user("one").await.unwrap();
    assert_eq!(user("two").await.unwrap_err(), unknown, "the error tells who exists");

    set_quota(&admin, NAME).await;
    user("one").await.unwrap();
    assert_eq!(alter(&admin, setting(vec![upsertion(NAME, "two")])).await, [ErrorCode::None]);
    user("two").await.unwrap();
    connection.send(&all_topics()).await.unwrap();
    let quotas =
        admin.send(&DescribeClientQuotasRequest::default()).await.unwrap().entries.unwrap();
    let keys: Vec<_> = quotas.iter().flat_map(|entry| &entry.values).map(|it| &*it.key).collect();
    assert_eq!((quotas.len(), keys), (1, vec!["producer_byte_rate"]));
    let users = admin
        .send(&describe::DescribeUserScramCredentialsRequest::default())
        .await
        .unwrap()
        .results;
    let users: Vec<_> =
        users.iter().map(|it| (&*it.user, it.credential_infos[0].mechanism)).collect();
    // 1 is SCRAM-SHA-256, 2 SCRAM-SHA-512. `admin` comes from `sasl.scram.initial.users`.
    assert_eq!(users, [(NAME, 1), ("admin", 2)]);

    assert_eq!(alter(&admin, deleting(NAME)).await, [ErrorCode::None]);
    until_closed(&connection).await;
    assert_eq!(user("two").await.unwrap_err(), unknown);
    assert_eq!(alter(&admin, deleting(NAME)).await, [ErrorCode::ResourceNotFound]);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_that_is_created_again_does_not_revive_its_connections() {
    let brokers = start(1, &[]).await;
    let admin = as_user(&brokers, "alice").await;
    let create = async || alter(&admin, setting(vec![upsertion("u", "p")])).await;
    let user = async || connect(&brokers, 1, login(SaslMechanism::Scram(SHA_256), "u", "p")).await;
    assert_eq!(create().await, [ErrorCode::None]);
    let (busy, idle) = (user().await.unwrap(), user().await.unwrap());
    assert_eq!(alter(&admin, deleting("u")).await, [ErrorCode::None]);
    // Even the salt is the same again.
    assert_eq!(create().await, [ErrorCode::None]);
    busy.send(&all_topics()).await.unwrap_err();
    until_closed(&idle).await;
    user().await.unwrap().send(&all_topics()).await.unwrap();
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_credentials_are_refused_user_by_user() {
    let brokers = start(1, &[]).await;
    let valid = upsertion("valid", "p");
    let named = |name: &str| ScramCredentialUpsertion { name: name.into(), ..valid.clone() };
    let upsertions = vec![
        named("twice"),
        named("twice"),
        named(""),
        ScramCredentialUpsertion { iterations: 4095, ..named("few") },
        ScramCredentialUpsertion { mechanism: 2, ..named("short") },
        ScramCredentialUpsertion { mechanism: 0, ..named("unknown") },
        named("valid"),
    ];
    let codes = alter(&as_user(&brokers, "alice").await, setting(upsertions)).await;
    // 92 is DUPLICATE_RESOURCE, 93 UNACCEPTABLE_CREDENTIAL, 33 UNSUPPORTED_SASL_MECHANISM.
    assert_eq!(codes.iter().map(|code| code.code()).collect::<Vec<_>>(), [92, 93, 93, 93, 33, 0]);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_users_of_plain_cannot_be_changed_by_a_request() {
    let brokers = start(1, &[]).await;
    let (name, value) = (PROPERTIES[3].0.into(), Some(PROPERTIES[3].1.into()));
    let resource = configs::AlterConfigsResource {
        resource_type: 4,
        resource_name: "1".into(),
        configs: vec![configs::AlterableConfig { name, value, ..Default::default() }],
        ..Default::default()
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let response = as_user(&brokers, "alice").await.send(&request).await.unwrap();
    let message = response.responses[0].error_message.as_deref().unwrap();
    assert!(message.contains("cannot be updated dynamically"), "{message}");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_configs_of_a_broker_show_no_password() {
    let brokers = start(1, &[]).await;
    let resource = DescribeConfigsResource {
        resource_type: 4,
        resource_name: "1".into(),
        configuration_keys: None,
        ..Default::default()
    };
    let resources = vec![resource];
    let request =
        DescribeConfigsRequest { resources, include_synonyms: true, ..Default::default() };
    let shown = format!("{:?}", as_user(&brokers, "alice").await.send(&request).await.unwrap());
    assert!(shown.contains("PLAIN,SCRAM-SHA-256") && shown.contains("sasl.scram.initial.users"));
    assert!(!shown.contains("user_alice") && !shown.contains("password=admin"));
    brokers.stop().await;
}
