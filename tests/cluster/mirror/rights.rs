//! Logins, rights and secrets; ACLs and quotas that follow; links that are refused.

use ottla_client::admin::{Admin, ClientQuotaEntity, QuotaPart};
use ottla_common::acl::{
    AclBinding, AclEntry, AclFilter, AclOperation, HostPattern, Permission, ResourcePattern,
    ResourceType,
};
use ottla_common::cluster_tree::{BrokerRegistration, MirrorLink, access};
use ottla_common::config::Secret;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::protocol::CreateMode;
use ottla_common::kafka_client::{ClientOptions, ClientSecurity, SaslLogin, SaslMechanism};
use ottla_common::mirror::comparison::MirrorVerdict;
use ottla_common::mirror::requests::{LinkChange, MirrorRequest};
use ottla_common::mirror::{LinkSettings, NameFilter, SourceProperties};
use ottla_common::role_requests::RoleChange;
use ottla_common::types::BrokerId;
use ottla_protocol::ErrorCode;

use super::pair::{GROUP, LINK, Side, TOPIC, connect, pause, until};

const SECURE: [(&str, &str); 6] = [
    ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT"),
    ("security.inter.broker.protocol", "SASL_PLAINTEXT"),
    ("sasl.enabled.mechanisms", "PLAIN"),
    (
        "listener.name.plaintext.plain.sasl.jaas.config",
        "org.apache.kafka.common.security.plain.PlainLoginModule required \
         user_alice=sesame user_bob=sesame;",
    ),
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:alice"),
];

fn login(user: &str) -> ClientOptions {
    let (mechanism, password) = (SaslMechanism::Plain, Secret::new("sesame".to_owned()));
    let sasl = Some(SaslLogin { mechanism, user: user.to_owned(), password });
    ClientOptions { security: ClientSecurity { tls: None, sasl }, ..ClientOptions::default() }
}

fn create(settings: LinkSettings) -> MirrorRequest {
    MirrorRequest::Create { name: LINK.to_owned(), settings, reverse: false }
}

pub(super) fn may_read(user: &str) -> AclBinding {
    let entry = AclEntry {
        principal: format!("User:{user}"),
        host: HostPattern::new("*"),
        operation: AclOperation::Read,
        permission: Permission::Allow,
    };
    AclBinding { pattern: ResourcePattern::literal(ResourceType::Topic, TOPIC), entry }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_logs_in_keeps_its_password_and_copies_the_changes_of_rights() {
    let folder = ottla_testing::folder();
    let audit = folder.path().join("audit.log").display().to_string();
    let source = Side::start_with(1, &SECURE, login("alice")).await;
    let audited = [&SECURE[..], &[("audit.log.file", &audit)]].concat();
    let mirror = Side::start_with(1, &audited, login("alice")).await;
    source.create(TOPIC, 1, &[]).await;
    source.write(0, 0..3).await;
    source.admin.create_acls(&[may_read("carol"), may_read("dave")]).await.unwrap();
    mirror.admin.create_acls(&[may_read("erin")]).await.unwrap();
    let till = ClientQuotaEntity::from([(QuotaPart::ClientId, Some("till".to_owned()))]);
    let rate = |value| [("producer_byte_rate".to_owned(), value)];
    source.admin.alter_client_quotas(&till, &rate(Some(1e6)), false).await.unwrap();

    let with = |password: &str| {
        let properties = [
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.username", "alice"),
            ("sasl.password", password),
        ];
        let properties = SourceProperties(properties.map(|(k, v)| (k.into(), v.into())).into());
        create(LinkSettings { properties, ..source.settings() })
    };
    assert_eq!(mirror.refusal(with("wrong")).await.0, ErrorCode::InvalidConfig);
    mirror.change(with("sesame")).await;
    mirror.until_copied(&source, TOPIC).await;
    let change = LinkChange { bootstrap: Some(mirror.settings().bootstrap), ..Default::default() };
    let refused = mirror.refusal(MirrorRequest::Alter { name: LINK.to_owned(), change }).await.1;
    assert!(refused.contains("credentials are not sent to a new address"), "{refused}");
    let bob = Admin::new(connect(&mirror.brokers, login("bob")).await);
    let denied = [bob.change_mirror(&pause()).await.err(), bob.list_mirrors().await.err()];
    assert_eq!(denied.map(|it| it?.code()), [Some(ErrorCode::ClusterAuthorizationFailed); 2]);

    let image = mirror.brokers.broker(1).parts().image.clone();
    let rights = async || {
        let (image, all) = (image.load(), AclFilter::default());
        let readers = image.acls.matching(&all).map(|(_, entry)| entry.principal[5..].to_owned());
        let quotas = image.quota_overrides().map(|(_, values)| values.len()).sum::<usize>();
        (readers.collect::<Vec<_>>().join(" "), quotas)
    };
    until(("carol dave erin".to_owned(), 1), rights).await;
    source.admin.delete_acls(&[may_read("dave").into()]).await.unwrap();
    source.admin.alter_client_quotas(&till, &rate(None), false).await.unwrap();
    until(("carol erin".to_owned(), 0), rights).await;

    let status = serde_json::to_string(&mirror.status().await).unwrap();
    mirror.stop().await;
    source.stop().await;
    for text in [status, std::fs::read_to_string(&audit).unwrap()] {
        assert!(text.contains("sasl.password") && !text.contains("sesame"), "{text}");
    }
    assert!(access::is_secret(&MirrorLink::path(LINK)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_the_source_refuses_is_unknown_and_keeps_its_offsets() {
    let source = Side::start_with(1, &SECURE, login("alice")).await;
    let mirror = Side::start_with(1, &SECURE, login("alice")).await;
    source.create(TOPIC, 1, &[]).await;
    source.commit(5).await;
    let bobs = |pattern| {
        let entry = AclEntry { operation: AclOperation::All, ..may_read("bob").entry };
        AclBinding { pattern, entry }
    };
    let of_group = bobs(ResourcePattern::literal(ResourceType::Group, GROUP));
    let of_topic = bobs(may_read("bob").pattern);
    let acls = [of_group.clone(), of_topic, bobs(ResourcePattern::cluster())];
    source.admin.create_acls(&acls).await.unwrap();
    let properties = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", "bob"),
        ("sasl.password", "sesame"),
    ];
    let properties = SourceProperties(properties.map(|(k, v)| (k.into(), v.into())).into());
    mirror.link(LinkSettings { properties, ..source.settings() }).await;
    mirror.until_copied(&source, TOPIC).await;
    until(Some(5), async || mirror.committed().await).await;

    source.admin.delete_acls(&[of_group.into()]).await.unwrap();
    let found = mirror.mismatch("refuses the offsets of group \"billing\"").await;
    assert_eq!((found.verdict, mirror.committed().await), (MirrorVerdict::Unknown, Some(5)));
    // The mirror removes bob's ACL on the group here too.
    let bob = Admin::new(connect(&mirror.brokers, login("bob")).await);
    until(true, async || {
        let seen = format!("{:?}", bob.check_mirror(LINK).await.unwrap());
        seen.contains("a group that you may not describe") && !seen.contains(GROUP)
    })
    .await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_role_that_is_missing_or_has_other_members_is_a_difference() {
    let open = [SECURE[4], ("super.users", "User:ANONYMOUS")];
    let source = Side::start_with(1, &open, ClientOptions::default()).await;
    let mirror = Side::start_with(1, &open, ClientOptions::default()).await;
    source.create(TOPIC, 1, &[]).await;
    let members = |user: &str| vec![format!("User:{user}")];
    let new = |user| RoleChange::Create { members: members(user), with_acls: true };
    source.admin.change_role("staff", new("carol"), false).await.unwrap();
    let mut acl = may_read("");
    acl.entry.principal = "Role:staff".to_owned();
    source.admin.create_acls(&[acl]).await.unwrap();

    mirror.link(source.settings()).await;
    mirror.mismatch("the role \"staff\" does not exist").await;
    mirror.admin.change_role("staff", new("dave"), false).await.unwrap();
    mirror.mismatch("the role staff has other members here").await;
    mirror.admin.change_role("staff", RoleChange::Replace(members("carol")), false).await.unwrap();
    mirror.until_equal().await;

    for side in [&source, &mirror] {
        let group = RoleChange::Add(vec!["Group:temps".to_owned()]);
        side.admin.change_role("staff", group, false).await.unwrap();
    }
    mirror.mismatch("the groups in the role staff do not count as members here").await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_that_cannot_work_is_refused() {
    let (source, mirror) = (Side::start(1).await, Side::start(1).await);
    let code = async |request| mirror.refusal(request).await.0;
    assert_eq!(code(pause()).await, ErrorCode::ResourceNotFound);
    assert_eq!(code(create(mirror.settings())).await, ErrorCode::InvalidRequest);
    let topics = NameFilter { include: vec!["*".to_owned()], exclude: Vec::new() };
    assert_eq!(
        code(create(LinkSettings { topics, ..source.settings() })).await,
        ErrorCode::InvalidRequest
    );
    let request = MirrorRequest::Create {
        name: "a/b".to_owned(),
        settings: source.settings(),
        reverse: false,
    };
    assert_eq!(code(request).await, ErrorCode::InvalidRequest);

    // A broker of an earlier version.
    let config = ClientConfig::new(vec![mirror.brokers.coordinator.to_string()], "test");
    let (tree, path) =
        (Client::connect(config).await.unwrap(), BrokerRegistration::path(BrokerId(9)));
    tree.create(&path, BrokerRegistration::default().encode(), CreateMode::Persistent)
        .await
        .unwrap();
    let image = &mirror.brokers.broker(1).parts().image;
    until(2, async || image.load().brokers.len()).await;
    assert_eq!(code(create(source.settings())).await, ErrorCode::UnsupportedVersion);
    tree.delete(&path, None).await.unwrap();
    until(1, async || image.load().brokers.len()).await;
    mirror.link(source.settings()).await;
    assert_eq!(code(create(source.settings())).await, ErrorCode::DuplicateResource);
    mirror.stop().await;
    source.stop().await;
}
