//! Clients that are refused or cannot get in, and who may see the history.

use std::time::Instant;

use ottla_client::admin::{Admin, ConfigChange, ConfigResource, NewTopic};
use ottla_common::acl::{
    AclBinding, AclEntry, AclOperation, HostPattern, Permission, ResourcePattern, ResourceType,
};
use ottla_common::config::Secret;
use ottla_common::kafka_client::{
    ClientOptions, ClientSecurity, Connection, SaslLogin, SaslMechanism,
};
use ottla_diagnostics::report::HistoryQuery;
use ottla_diagnostics::wire;
use ottla_operations::configs;
use ottla_operations::registry::{RegistryClient, Schema};
use ottla_operations::topic_clients::topic_clients;
use ottla_operations::why::{CONSOLE_CLIENT_ID, Cause, Subject, Verdict, explain};
use ottla_protocol::messages::init_producer_id::InitProducerIdRequest;
use ottla_protocol::messages::metadata::MetadataRequest;
use tokio::net::TcpListener;

use super::rig::{
    GROUP, Rig, TOPIC, client, connect, named, options, partition, retry, send, topic,
};

const SECURE: [(&str, &str); 6] = [
    ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT"),
    ("security.inter.broker.protocol", "SASL_PLAINTEXT"),
    ("sasl.enabled.mechanisms", "PLAIN"),
    (
        "listener.name.plaintext.plain.sasl.jaas.config",
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=alice \
         user_bob=bob user_mallory=mallory;",
    ),
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:alice"),
];

fn login(user: &str, password: &str) -> ClientOptions {
    let (mechanism, password) = (SaslMechanism::Plain, Secret::new(password.to_owned()));
    let sasl = Some(SaslLogin { mechanism, user: user.to_owned(), password });
    ClientOptions { security: ClientSecurity { tls: None, sasl }, ..named(&format!("{user}-app")) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_is_too_large_and_a_producer_takes_an_id_for_each_record() {
    let rig = Rig::start(1, 1).await;
    let change = vec![ConfigChange::set("max.message.bytes", "1000")];
    configs::alter(&rig.admin, ConfigResource::topic(TOPIC), change).await.unwrap();
    retry(async || send(&rig.producer, 0, &[0; 2000]).await.await.err().ok_or("accepted")).await;
    for subject in [topic(), client("shop")] {
        rig.named(subject, Cause::Refused, "cannot write to topic orders: MESSAGE_TOO_LARGE").await;
    }

    let wasteful = connect(&rig.brokers, named("wasteful")).await;
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let step = async || {
        for _ in 0..100 {
            wasteful.send_to_any(&request).await.unwrap();
        }
    };
    rig.until(client("wasteful"), Cause::Refused, " producer IDs in ", step).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_broker_listens_at_the_advertised_address() {
    // The test holds the advertised port, and no broker is behind it.
    let nowhere = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (wrong, inside) = (nowhere.local_addr().unwrap(), ottla_testing::free_port());
    let listeners = format!("PLAINTEXT://127.0.0.1:{inside},OUTSIDE://127.0.0.1:0");
    let advertised = format!("PLAINTEXT://127.0.0.1:{inside},OUTSIDE://{wrong}");
    let properties = [
        ("listeners", listeners.as_str()),
        ("advertised.listeners", &advertised),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT"),
    ];
    let rig = Rig::start_with(1, 1, &properties, named("test")).await;
    let bootstrap = rig.brokers.broker(1).addresses["OUTSIDE"].to_string();
    let bootstrap_again = async || {
        let connection = Connection::connect(&bootstrap, &named("outsider")).await.unwrap();
        connection.send(&MetadataRequest::default()).await.unwrap();
    };
    let words = format!("probably cannot reach {wrong}");
    rig.until(client("outsider"), Cause::Refused, &words, bootstrap_again).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_are_named_to_those_who_may_see_them() {
    let rig = Rig::start_with(1, 1, &SECURE, login("alice", "alice")).await;
    rig.produce(0, 5).await;
    rig.admin.set_group_offsets(GROUP, &[(partition(0), 1)].into()).await.unwrap();
    rig.admin.create_topic(&NewTopic::new("open", 1, 1)).await.unwrap();
    let entry = AclEntry {
        principal: "User:bob".to_owned(),
        host: HostPattern::new("*"),
        operation: AclOperation::Describe,
        permission: Permission::Allow,
    };
    let pattern = ResourcePattern::literal(ResourceType::Topic, "open");
    rig.admin.create_acls(&[AclBinding { pattern, entry }]).await.unwrap();

    let address = rig.brokers.bootstrap();
    Connection::connect(&address, &login("mallory", "guess")).await.unwrap_err();
    rig.named(client("mallory"), Cause::Refused, "(User:mallory, 127.0.0.1) cannot authenticate")
        .await;
    let bob = Admin::new(connect(&rig.brokers, login("bob", "bob")).await);
    bob.cluster().topic(TOPIC).await.unwrap_err();
    let answer = rig.named(client("bob"), Cause::Refused, "denied Describe on topic orders").await;
    let explain_acl = "ottla acls explain User:bob Describe topic:orders --host 127.0.0.1";
    assert_eq!(answer.finding.command.as_deref(), Some(explain_acl));

    let query = HistoryQuery {
        topics: vec![TOPIC.into(), "open".into()],
        group: Some(GROUP.into()),
        client: Some("shop".into()),
        troubled: true,
        replicas_only: false,
        coordinators: false,
        losses: true,
        awaits_backlogs: true,
        refreshes_losses: true,
    };
    rig.admin.delete_records(&[(partition(0), 4)]).await.remove(0).1.unwrap();
    let report_for = async |admin: &Admin| {
        let response = admin.cluster().send_to_any(&wire::request(&query)).await.unwrap();
        serde_json::to_string(&wire::report(&response).unwrap()).unwrap()
    };
    let checked = async { while !report_for(&rig.admin).await.contains("\"expired\"") {} };
    tokio::time::timeout(std::time::Duration::from_secs(60), checked).await.unwrap();
    let (whole, restricted) = (report_for(&rig.admin).await, report_for(&bob).await);
    for secret in [TOPIC, "shop", "alice", "mallory", "broker-1", "\"commits\"", "\"expired\""] {
        assert!(whole.contains(secret), "{secret} is missing in {whole}");
        assert!(!restricted.contains(secret), "{secret} is in {restricted}");
    }
    assert!(topic_clients(&bob, "open").await.unwrap().is_none());
    let ask = async |subject| explain(&bob, &subject, &options(Instant::now())).await;
    let own = ask(client("bob-app")).await.finding.sentence;
    assert!(own.ends_with("is denied Describe on a topic that you may not describe."), "{own}");
    assert_eq!(ask(client("shop")).await.verdict, Verdict::CannotTell);
    let open = ask(Subject::Topic("open".into())).await;
    assert!(open.blind_spots.iter().any(|it| it.contains("Describe on the cluster")), "{open:#?}");

    // What the console may not show to a visitor is no application's problem.
    let visitor = ClientOptions { client_id: CONSOLE_CLIENT_ID.into(), ..login("bob", "bob") };
    connect(&rig.brokers, visitor).await.topic(TOPIC).await.unwrap_err();
    rig.named(client(CONSOLE_CLIENT_ID), Cause::Refused, "denied Describe on topic orders").await;
    let about_bob = explain(&rig.admin, &client("bob"), &options(Instant::now())).await;
    assert!(!about_bob.finding.sentence.contains(CONSOLE_CLIENT_ID), "{about_bob:#?}");

    let unasked = rig.admin.describe_cluster(false).await.unwrap();
    assert!(wire::report(&unasked).is_none());
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_of_the_schema_registry_is_named() {
    let properties = [&SECURE[..], &[("schema.registry.listen", "127.0.0.1:0")]].concat();
    let rig = Rig::start_with(1, 1, &properties, login("alice", "alice")).await;
    let bob = connect(&rig.brokers, login("bob", "bob")).await;
    let registry = RegistryClient::discover(&bob).await.unwrap().unwrap();
    let schema = Schema { text: "\"int\"".to_owned(), ..Schema::default() };
    let refusal = registry.register("orders-value", &schema, false).await.unwrap_err();
    assert!(refusal.is_denied(), "{refusal}");
    let words = "on subject orders-value of the schema registry";
    rig.named(client("bob"), Cause::Refused, words).await;
    rig.stop().await;
}
