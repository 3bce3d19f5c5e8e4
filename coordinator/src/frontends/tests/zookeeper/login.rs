//! Members that require a login, in every protocol of their port, and the published weaknesses of
//! ZooKeeper's access control.

use ottla_common::config::Settings;
use ottla_common::coordination::admin_client::{AdminClient, AdminError};
use ottla_common::coordination::client::{Client as NativeClient, ClientConfig};
use ottla_common::coordination::login::CoordinatorLogin;
use ottla_common::coordination::protocol::admin::AdminRequest;
use ottla_common::coordination::protocol::{CoordinationError, SessionRequest};
use ottla_common::types::Zxid;

use super::super::four_letter::answer_of;
use super::super::raw::RawClient;
use super::*;
use crate::config::Config;
use crate::tree::acl::digest_identity;

/// ApiVersions v0 without a client ID.
const API_VERSIONS: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];

fn fixture(name: &str) -> String {
    format!("{}/../common/src/tls/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn hash(credential: &str) -> String {
    digest_identity(credential.as_bytes()).unwrap().id
}

async fn member(options: &str) -> TestMember {
    let mut settings = Settings::new();
    let text = format!("data.dir=/d\nlisten=127.0.0.1:0\nzookeeper.four.letter.words=*\n{options}");
    settings.add_properties("options", &text).unwrap();
    let parsed = Config::from_settings(&settings).unwrap();
    TestMember::start_with(|config| {
        *config = Config { data_dir: config.data_dir.clone(), ..parsed }
    })
    .await
}

/// The broker has two passwords, as while one replaces the other.
async fn member_with_login() -> TestMember {
    let (old, new, admin) = (hash("broker:old"), hash("broker:new"), hash("admin:secret"));
    member(&format!("auth.required=digest\nauth.digests={old},{new}\nsuper.digest={admin}")).await
}

fn login(properties: &str) -> CoordinatorLogin {
    let mut settings = Settings::new();
    settings.add_properties("client", properties).unwrap();
    CoordinatorLogin::from_properties(&|key| Some(settings.get(key)?.value.clone())).unwrap()
}

fn user(name: &str, password: &str) -> CoordinatorLogin {
    login(&format!("coordinator.user={name}\ncoordinator.password={password}"))
}

async fn administrator(
    address: SocketAddr,
    login: &CoordinatorLogin,
) -> Result<AdminClient, CoordinationError> {
    match AdminClient::connect_as(&address.to_string(), login, TIMEOUT).await {
        Ok(client) => Ok(client),
        Err(AdminError::Refused(error)) => Err(error),
        Err(error) => panic!("{error}"),
    }
}

fn is_denied<T>(result: &Result<T, AdminError>) -> bool {
    matches!(result, Err(AdminError::Refused(CoordinationError::NoAuth { .. })))
}

fn set_acl(path: &str, acl: Vec<Acl>) -> Request {
    Request::SetAcl(SetAclRequest { path: path.to_owned(), acl, version: -1 })
}

#[tokio::test]
async fn a_stranger_gets_nothing_but_the_greeting_in_any_protocol() {
    let member = member_with_login().await;
    let zxid = member.server.live().zxid();
    for session in [SessionRequest::New { session_timeout_ms: 10_000 }, SessionRequest::None] {
        let refused = RawClient::hello(member.address, session, Zxid(0)).await.err();
        assert_eq!(refused, Some(CoordinationError::SaslRequired));
    }
    for wrong in [user("broker", "guess"), user("eve", "old")] {
        let refused = administrator(member.address, &wrong).await.err();
        assert_eq!(refused, Some(CoordinationError::AuthFailed));
    }
    assert_eq!(member.server.live().zxid(), zxid, "no session was opened");

    for word in crate::frontends::four_letter::WORDS {
        let answer = answer_of(member.address, word).await;
        assert!(
            answer.ends_with("requires authentication.\n") || answer == "imok",
            "{word}: {answer}"
        );
    }
    let mut kafka = TcpStream::connect(member.address).await.unwrap();
    kafka.write_all(&API_VERSIONS).await.unwrap();
    assert_eq!(kafka.read(&mut [0]).await.unwrap_or(0), 0);

    let sync = Request::Sync(PathRequest { path: "/".to_owned() });
    let read = Request::GetChildren(watched("/", false));
    for request in [read, sync, add_watch("/", 1), Request::Create(create("/a", 0))] {
        let mut client = Client::open(member.address).await;
        client.ask(digest("eve:made-up")).await.unwrap();
        assert_eq!(client.ask(request).await, Err(-124));
        assert!(client.is_closed().await);
    }
}

#[tokio::test]
async fn the_nodes_of_a_listed_user_outlast_a_change_of_its_password() {
    let member = member_with_login().await;
    let mut before = Client::open(member.address).await;
    before.ask(digest("broker:old")).await.unwrap();
    let private = CreateRequest { acl: grant("auth", ""), ..create("/private", 0) };
    before.ask(Request::Create(private)).await.unwrap();
    let config = ClientConfig::new(vec![member.address.to_string()], "test");
    let config = ClientConfig { login: user("broker", "new"), ..config };
    let after = NativeClient::connect(config).await.unwrap();
    assert_eq!(after.get("/private").await.unwrap().unwrap().0, "data");
}

#[tokio::test]
async fn a_certificate_is_a_login_where_x509_is_required() {
    let (ca, own) = (fixture("ca.pem"), fixture("broker.pem"));
    let member = member(&format!(
        "auth.required=x509\ntls.listen=127.0.0.1:0\ntls.key.store={own}\ntls.trust.store={ca}\n\
         tls.client.auth=want\nzookeeper.x509.super.user=CN=broker"
    ))
    .await;
    let address = member.server.secure_address.unwrap();
    let tls = format!("coordinator.ssl.enable=true\ncoordinator.ssl.truststore.location={ca}");
    let refused = administrator(address, &login(&tls)).await.err();
    assert_eq!(refused, Some(CoordinationError::SaslRequired));
    let known = login(&format!("{tls}\ncoordinator.ssl.keystore.location={own}"));
    administrator(address, &known).await.unwrap().backup_piece().await.unwrap();
    let config = ClientConfig::new(vec![address.to_string()], "test");
    let client = NativeClient::connect(ClientConfig { login: known, ..config }).await.unwrap();
    client.ensure("/a").await.unwrap();
}

#[tokio::test]
async fn cve_2026_82266_a_login_on_the_admin_port_is_no_superuser() {
    let member = member_with_login().await;
    let mut broker = administrator(member.address, &user("broker", "new")).await.unwrap();
    broker.status().await.unwrap();
    let remove = AdminRequest::RemoveMember { id: broker.member_id };
    for request in [remove, AdminRequest::TransferLeadership { to: None }, AdminRequest::Backup] {
        assert!(is_denied(&broker.ask(request).await));
    }
    let mut admin = administrator(member.address, &user("admin", "secret")).await.unwrap();
    admin.backup_piece().await.unwrap();
}

#[tokio::test]
async fn cve_2025_58457_snapshots_and_backups_need_all_permissions_on_the_root() {
    let member = member("").await;
    let mut local = administrator(member.address, &login("")).await.unwrap();
    local.backup_piece().await.unwrap();
    let mut owner = Client::open(member.address).await;
    owner.ask(digest("broker:secret")).await.unwrap();
    let all_but_admin = open().into_iter().map(|entry| Acl { perms: 15, ..entry });
    owner.ask(set_acl("/", all_but_admin.chain(grant("auth", "")).collect())).await.unwrap();
    assert!(is_denied(&local.backup_piece().await));
    assert!(is_denied(&local.execute(AdminRequest::TakeSnapshot).await));
    let mut broker = administrator(member.address, &user("broker", "secret")).await.unwrap();
    broker.backup_piece().await.unwrap();
}

#[tokio::test]
async fn cve_2019_0201_get_acl_shows_no_digests() {
    let member = member("").await;
    let mut client = Client::open(member.address).await;
    let owner = grant("digest", &hash("alice:secret"));
    let readers = open().into_iter().map(|entry| Acl { perms: 1, ..entry });
    let shared = owner.iter().cloned().chain(readers).collect();
    for (path, acl) in [("/shared", shared), ("/private", owner)] {
        client.ask(Request::Create(CreateRequest { acl, ..create(path, 0) })).await.unwrap();
    }
    let get_acl = |path: &str| Request::GetAcl(PathRequest { path: path.to_owned() });
    let shown = format!("{:?}", client.ask(get_acl("/shared")).await.unwrap());
    assert!(shown.contains("\"alice:x\"") && !shown.contains(&hash("alice:secret")), "{shown}");
    assert_eq!(client.ask(get_acl("/private")).await, Err(error_code::NO_AUTH));
}

#[tokio::test]
async fn cve_2026_100235_a_write_queued_behind_a_set_acl_is_judged_by_the_new_acl() {
    let member = member("").await;
    let mut client = Client::open(member.address).await;
    client.create("/a", 0).await.unwrap();
    let lock = set_acl("/a", grant("digest", &hash("alice:secret")));
    client.send_at_once(&[lock, set("/a", "late"), Request::Create(create("/a/b", 0))]).await;
    for expected in [0, error_code::NO_AUTH, error_code::NO_AUTH] {
        let reply = client.receive().await;
        assert!(matches!(reply, Received::Reply { err, .. } if err == expected), "{reply:?}");
    }
}

#[tokio::test]
async fn cve_2026_100300_odd_data_in_quota_nodes_stops_no_member() {
    let member = member("zookeeper.enforce.quota=true").await;
    let mut client = Client::open(member.address).await;
    let nodes = ["/zookeeper/quota/a/zookeeper_limits", "/zookeeper/quota/a/zookeeper_stats"];
    for path in ["/a", "/zookeeper/quota/a"].into_iter().chain(nodes) {
        client.create(path, 0).await.unwrap();
    }
    let extremes = [i64::MAX, i64::MIN].map(|n| format!("count={n},bytes={n};byteHardLimit={n}"));
    let texts = ["", "=", ",;", "count=x,bytes", "count=99999999999999999999", "\u{0}\u{feff}"];
    let texts = texts.into_iter().chain(extremes.iter().map(String::as_str));
    for data in texts.map(|text| Some(text.as_bytes().to_vec())).chain([None, Some(vec![0xff])]) {
        for path in nodes {
            let request = SetDataRequest { path: path.to_owned(), data: data.clone(), version: -1 };
            client.ask(Request::SetData(request)).await.unwrap();
        }
        if client.create("/a/b", 0).await.is_ok() {
            client.ask(delete("/a/b")).await.unwrap();
        }
    }
    let member = member.restart().await;
    Client::open(member.address).await.create("/a/c", 0).await.unwrap();
}

#[tokio::test]
async fn logins_in_both_protocols_are_counted_and_audited() {
    let folder = ottla_testing::folder();
    let path = folder.path().join("audit.log");
    let (admin, file) = (hash("admin:secret"), path.display());
    let member = member(&format!(
        "auth.required=digest\nsuper.digest={admin}\naudit.log.file={file}\n\
         audit.log.events=login,login_failure"
    ))
    .await;
    assert!(administrator(member.address, &user("eve", "hush")).await.is_err());
    let mut client = Client::open(member.address).await;
    for credential in ["admin:hush", "hush", "admin:secret", "shop:own"] {
        client.ask(digest(credential)).await.unwrap();
    }
    assert_eq!(member.server.service().options().login_log.failures(), 3);
    member.server.flush_audit_log().await;
    let text = std::fs::read_to_string(&path).unwrap();
    let summary = |line| {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        format!("{} {}", line["event"], line["user"]).replace('"', "")
    };
    assert_eq!(
        text.lines().map(summary).collect::<Vec<_>>(),
        ["login_failure eve", "login_failure admin", "login_failure null", "login admin"]
    );
    assert!(!text.contains("hush") && !text.contains("secret"), "{text}");
}
