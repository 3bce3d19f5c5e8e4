//! Logins, TLS and the ACLs of subjects.

use ottla_common::config::Secret;
use ottla_common::http_client::basic_authorization;
use ottla_common::kafka_client::{SaslLogin, SaslMechanism};
use ottla_common::scram::ScramMechanism;
use ottla_common::tls::Store;

use super::*;
use crate::authorization::acls::creation;

const TOKENS: &str = include_str!("../../../broker/src/security/jwt/rsa_tokens.txt");
const KEYS: &str =
    concat!("file:", env!("CARGO_MANIFEST_DIR"), "/../broker/src/security/jwt/rsa_keys.json");

/// The registry shares the security of the listener. Each user's password is its name.
const SASL: [(&str, &str); 12] = [
    LISTEN,
    ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT"),
    ("security.inter.broker.protocol", "SASL_PLAINTEXT"),
    ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512,OAUTHBEARER"),
    (
        "listener.name.plaintext.plain.sasl.jaas.config",
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_root=root;",
    ),
    ("sasl.scram.initial.users", "SCRAM-SHA-512=[name=bob,password=bob,iterations=4096]"),
    ("sasl.oauthbearer.jwks.endpoint.url", KEYS),
    ("sasl.oauthbearer.expected.audience", "ottla"),
    ("sasl.oauthbearer.expected.issuer", "issuer"),
    ("connection.failed.authentication.delay.ms", "0"),
    ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer"),
    ("super.users", "User:root"),
];

fn as_user(brokers: &Brokers, user: &str, password: &str) -> Registry {
    Registry::of(brokers, 1).with("authorization", &basic_authorization(user, password))
}

/// Gives bob a right such as `Write Topic t`, or denies it.
async fn set_right(brokers: &Brokers, right: &str, is_allowed: bool) {
    let mut options = ClientOptions::default();
    let (user, password) = ("root".to_owned(), Secret::new("root".to_owned()));
    options.security.sasl = Some(SaslLogin { mechanism: SaslMechanism::Plain, user, password });
    let connection = Connection::connect(&brokers.bootstrap(), &options).await.unwrap();
    let mut request = creation(&[right]);
    request.creations[0].principal = "User:bob".into();
    request.creations[0].permission_type = if is_allowed { 3 } else { 2 };
    assert_eq!(connection.send(&request).await.unwrap().results[0].error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_clusters_users_and_tokens_log_in_until_they_are_withdrawn() {
    let brokers = Brokers::start(1, &SASL).await.unwrap();
    let token = format!("Bearer {}", TOKENS.lines().next().unwrap());
    let bearer = |token: &str| Registry::of(&brokers, 1).with("authorization", token);
    let bob = as_user(&brokers, "bob", "bob");
    for known in [&bob, &bob, &as_user(&brokers, "root", "root"), &bearer(&token)] {
        assert_eq!(known.ask("GET /subjects").await, json!([]));
    }
    for stranger in [
        Registry::of(&brokers, 1),
        as_user(&brokers, "bob", "root"),
        as_user(&brokers, "root", ""),
        as_user(&brokers, "nobody", "bob"),
        bearer(&token[..token.len() - 4]),
    ] {
        assert_eq!(stranger.ask("GET /subjects").await["error_code"], 40101);
    }
    let parts = brokers.broker(1).parts();
    assert_eq!(parts.metrics.failed_logins.get(), 4);

    parts.admin.alter_scram_credential("bob", ScramMechanism::Sha512, None).await.unwrap();
    until("bob is refused", async || bob.ask("GET /subjects").await["error_code"] == 40101).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subject_has_its_own_acls_and_those_of_its_topic() {
    let brokers = Brokers::start(1, &SASL).await.unwrap();
    let (root, bob) = (as_user(&brokers, "root", "root"), as_user(&brokers, "bob", "bob"));
    assert_eq!(root.register("shared", &schema("A")).await, 1);
    assert_eq!(bob.register("orders-value", &schema("B")).await, -40301);
    assert_eq!(bob.ask("GET /schemas/ids/1").await["error_code"], 40403);

    set_right(&brokers, "Write Topic orders", true).await;
    assert_eq!(bob.register("orders-value", &schema("B")).await, 2);
    assert_eq!(bob.ask("GET /subjects").await, json!(["orders-value"]));
    assert_eq!(bob.ask("DELETE /subjects/orders-value").await["error_code"], 40301);
    let none = json!({"compatibility": "NONE"});
    for line in ["PUT /config", "PUT /config/orders-value"] {
        assert_eq!(bob.send(line, &none).await["error_code"], 40301);
    }

    set_right(&brokers, "Read Topic /subjects/shared", true).await;
    assert_eq!(bob.ask("GET /schemas/ids/1").await["subject"], "shared");
    assert_eq!(bob.register("shared", &schema("A")).await, -40301);
    set_right(&brokers, "Write Topic /subjects/orders-key", false).await;
    assert_eq!(bob.register("orders-key", &schema("C")).await, -40301);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_a_protocol_of_its_own_the_registry_can_require_certificates() {
    let fixture =
        |name| format!("{}/../common/src/tls/fixtures/{name}", env!("CARGO_MANIFEST_DIR"));
    let (key, trusted) = (fixture("broker.pem"), fixture("ca.pem"));
    let properties = [
        LISTEN,
        ("schema.registry.security.protocol", "ssl"),
        ("listener.name.registry.ssl.keystore.location", &key),
        ("listener.name.registry.ssl.truststore.location", &trusted),
        ("listener.name.registry.ssl.client.auth", "requested"),
        ("listener.name.registry.ssl.principal.mapping.rules", "RULE:^.*$/holder/"),
        ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer"),
        ("super.users", "User:holder"),
    ];
    let brokers = Brokers::start(1, &properties).await.unwrap();
    assert_eq!(brokers.broker(1).parts().config.warnings, [""; 0]);
    for (key_store, expected) in [(None, -40301), (Some(Store::file(fixture("client.pem"))), 1)] {
        let trust_store = Some(Store::file(&trusted));
        let tls = ConnectorOptions { trust_store, key_store, ..ConnectorOptions::default() };
        let registry = Registry::with_tls(&brokers, 1, tls);
        assert!(registry.url.starts_with("https://"));
        assert_eq!(registry.register("s", &schema("A")).await, expected);
    }
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_that_has_filled_its_part_of_the_registry_does_not_stop_others() {
    let limit = [("schema.registry.user.bytes.max", "100")];
    let brokers = Brokers::start(1, &[&SASL[..], &limit].concat()).await.unwrap();
    let (root, bob) = (as_user(&brokers, "root", "root"), as_user(&brokers, "bob", "bob"));
    set_right(&brokers, "Write Topic t", true).await;
    assert_eq!(bob.register("t-value", &schema("A")).await, 1);
    assert_eq!(bob.register("t-key", &schema("B")).await, -42209);
    assert_eq!(brokers.broker(1).parts().metrics.refused_schemas.get(), 1);
    assert_eq!(root.register("t-key", &schema("B")).await, 2);
    brokers.stop().await;
}
