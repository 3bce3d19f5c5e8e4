//! Handshakes between acceptors and connectors, with stores of every format.

mod company;

use std::path::{Path, PathBuf};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::{HandshakeKind, SignatureScheme};

use super::chain::Trust;
use super::extensions::Role;
use super::properties::SslProperties;
use super::revocation::Revocations;
use super::*;
use crate::config::Secret;

const CLIENT_SUBJECT: &str =
    "CN=client,1.2.840.113549.1.9.1=#16056140622e63,O=Example\\, Inc.,C=DE";

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tls/fixtures").join(name)
}

fn store(name: &str, password: &str) -> Store {
    Store { password: Secret::new(password.to_owned()), ..Store::file(fixture(name)) }
}

fn first_certificate(name: &str) -> CertificateDer<'static> {
    stores::read(&store(name, ""), None).unwrap().certificates.remove(0)
}

fn options(key: &str, trust: &str, client_auth: ClientAuth) -> AcceptorOptions {
    let trust_store = Some(store(trust, "password"));
    AcceptorOptions { trust_store, client_auth, ..AcceptorOptions::new(store(key, "password")) }
}

/// A client that presents the certificate in a file, if there is one.
fn client(certificate: Option<&str>) -> ConnectorOptions {
    let key_store = certificate.map(|name| store(name, ""));
    ConnectorOptions { trust_store: Some(store("ca.pem", "")), key_store, ..Default::default() }
}

async fn sockets() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dialled = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (listener.accept().await.unwrap().0, dialled)
}

/// Returns the subject that the server sees, or the errors of both sides.
async fn connect(
    acceptor: &Acceptor,
    connector: &Connector,
    host: &str,
) -> Result<Option<String>, String> {
    let (accepted, dialled) = sockets().await;
    match tokio::join!(acceptor.accept(accepted), connector.connect(host, dialled)) {
        (Ok(mut server), Ok(mut client)) => {
            server.write_all(b"!").await.unwrap();
            server.flush().await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), b'!');
            Ok(server.peer_subject())
        }
        (server, client) => Err(format!("server: {:?}, client: {:?}", server.err(), client.err())),
    }
}

async fn dial(
    server: &AcceptorOptions,
    client: &ConnectorOptions,
    host: &str,
) -> Result<Option<String>, String> {
    connect(&Acceptor::new(server).unwrap(), &Connector::new(client).unwrap(), host).await
}

async fn shake(server: &AcceptorOptions, own: Option<&str>) -> Result<Option<String>, String> {
    dial(server, &client(own), "localhost").await
}

/// Writes to another file and renames it, as tools do that renew certificates.
fn replace(path: &Path, name: &str) {
    let aside = path.with_extension("aside");
    std::fs::copy(fixture(name), &aside).unwrap();
    std::fs::rename(aside, path).unwrap();
}

#[tokio::test]
async fn a_key_store_that_serves_as_trust_store_trusts_its_own_certificate() {
    for name in ["server.jks", "server.p12"] {
        let server = options(name, name, ClientAuth::Need);
        let subject = shake(&server, Some("server.pem")).await.unwrap();
        assert_eq!(subject.as_deref(), Some("CN=localhost"));
        assert!(shake(&server, Some("client.pem")).await.is_err(), "{name}");
    }
}

#[tokio::test]
async fn a_connector_resumes_sessions_unless_it_is_told_not_to() {
    let acceptor = Acceptor::new(&options("server.pem", "ca.pem", ClientAuth::None)).unwrap();
    let resuming = Connector::new(&client(None)).unwrap();
    let kinds =
        [(resuming.without_resumption(), HandshakeKind::Full), (resuming, HandshakeKind::Resumed)];
    for (connector, kind) in kinds {
        connect(&acceptor, &connector, "localhost").await.unwrap();
        let (accepted, dialled) = sockets().await;
        let both = tokio::join!(acceptor.accept(accepted), connector.connect("localhost", dialled));
        let (Ok(Stream::Tls(second)), Ok(_)) = both else { panic!("{both:?}") };
        assert_eq!(second.get_ref().1.handshake_kind(), Some(kind));
    }
}

#[tokio::test]
async fn replaced_certificates_are_picked_up_and_bad_ones_are_not() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("key.pem");
    replace(&path, "server.pem");
    let acceptor = Acceptor::new(&AcceptorOptions::new(Store::file(&path))).unwrap();
    let connector = Connector::new(&client(None)).unwrap();
    assert!(!acceptor.reload().unwrap(), "nothing was replaced");

    for (bad, why) in [("make.sh", "neither PEM"), ("broker-expired.pem", "test handshake")] {
        replace(&path, bad);
        let error = acceptor.reload().unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
        assert!(acceptor.reload().is_err(), "the same files are tried again");
        connect(&acceptor, &connector, "localhost").await.unwrap();
    }

    replace(&path, "client.pem");
    assert!(acceptor.reload().unwrap());
    let error = connect(&acceptor, &connector, "localhost").await.unwrap_err();
    assert!(error.contains("not valid for name"), "{error}");
}

#[test]
fn a_replaced_certificate_must_pass_the_configured_checks() {
    let replaced_by = |name, reload_checks| {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key.pem");
        replace(&path, "broker.pem");
        let (key_store, rest) = (Store::file(&path), options("", "ca.pem", ClientAuth::Need));
        let acceptor = Acceptor::new(&AcceptorOptions { key_store, reload_checks, ..rest });
        replace(&path, name);
        acceptor.unwrap().reload().map_err(|error| error.to_string())
    };
    let all = ReloadChecks {
        keeps_subject: true,
        keeps_names: true,
        trusts_itself: true,
        keeps_trust: true,
    };
    assert_eq!(replaced_by("broker-renewed.pem", all), Ok(true));
    assert!(replaced_by("server.pem", all).unwrap_err().contains("ssl.allow.dn.changes"));
    let error = replaced_by("broker-without-address.pem", all).unwrap_err();
    assert!(error.contains("ssl.allow.san.changes"), "{error}");
    let trust = ReloadChecks { trusts_itself: true, ..ReloadChecks::default() };
    assert_eq!(replaced_by("server.pem", trust), Ok(true));
    assert!(replaced_by("forged.pem", trust).unwrap_err().contains("test handshake"));
    assert_eq!(replaced_by("forged.pem", ReloadChecks::default()), Ok(true));
    let keeps = ReloadChecks { keeps_trust: true, ..ReloadChecks::default() };
    assert_eq!(replaced_by("server.pem", keeps), Ok(true));
    assert!(replaced_by("stranger.pem", keeps).unwrap_err().contains("no authority"));
}

#[tokio::test]
async fn a_client_picks_up_its_replaced_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("key.pem");
    replace(&path, "client.pem");
    let own = ConnectorOptions { key_store: Some(Store::file(&path)), ..client(None) };
    let connector = Connector::new(&own).unwrap();
    let acceptor = Acceptor::new(&options("server.pem", "ca.pem", ClientAuth::Need)).unwrap();
    let subject = async || connect(&acceptor, &connector, "localhost").await.unwrap().unwrap();
    assert_eq!(subject().await, CLIENT_SUBJECT);
    replace(&path, "broker.pem");
    assert!(connector.reload().unwrap());
    assert_eq!(subject().await, "CN=broker");
}

#[tokio::test]
async fn a_server_dials_only_with_certificates_that_it_serves() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("key.pem");
    replace(&path, "broker.pem");
    let mut own = options("", "ca.pem", ClientAuth::Need);
    own.key_store = Store::file(&path);
    own.reload_checks.trusts_itself = true;
    let acceptor = Acceptor::new(&own).unwrap();
    let connector = acceptor.connector(true).unwrap();
    for (name, subject) in [("stranger.pem", "CN=broker"), ("server.pem", "CN=localhost")] {
        replace(&path, name);
        let _ = acceptor.reload();
        assert_eq!(connect(&acceptor, &connector, "localhost").await.unwrap().unwrap(), subject);
    }
}

#[tokio::test]
async fn every_kind_of_store_is_read() {
    for (key, trust) in [
        ("server.pem", "ca.pem"),
        ("server-encrypted.pem", "ca.pem"),
        ("server.p12", "ca.p12"),
        ("server.jks", "ca.jks"),
    ] {
        let subject = shake(&options(key, trust, ClientAuth::Need), Some("client.pem")).await;
        assert_eq!(subject.unwrap().as_deref(), Some(CLIENT_SUBJECT), "{key}");
    }
    let mut java = options("server-key-password.jks", "", ClientAuth::Need);
    java.trust_store = Some(store("ca.jks", ""));
    assert!(Acceptor::new(&java).unwrap_err().to_string().contains("another password"));
    java.key_store.key_password = Some(Secret::new("another".to_owned()));
    shake(&java, Some("client.pem")).await.unwrap();
}

#[tokio::test]
async fn the_elliptic_keys_of_keytool_work_although_they_lack_their_public_half() {
    for name in ["keytool-secp256r1.p12", "keytool-secp384r1.jks"] {
        let own = Some(store(name, "password"));
        let client = ConnectorOptions { trust_store: own.clone(), key_store: own, ..client(None) };
        let subject = dial(&options(name, name, ClientAuth::Need), &client, "localhost").await;
        assert_eq!(subject, Ok(Some("CN=localhost".to_owned())), "{name}");
        let error = stores::certified_key(&store(name, "other")).unwrap_err().to_string();
        assert!(error.contains("its password is another"), "{error}");
    }
}

fn from_properties(pairs: &[[&str; 2]]) -> Result<ConnectorOptions, String> {
    let get = |key: &str| pairs.iter().find(|[k, _]| *k == key).map(|[_, v]| (*v).to_owned());
    SslProperties(&get).connector_options().map_err(|error| error.to_string())
}

#[tokio::test]
async fn stores_are_named_as_in_java_or_as_in_librdkafka() {
    let server = options("server.pem", "ca.pem", ClientAuth::Need);
    let [own, ca] = ["client.pem", "ca.pem"].map(|name| fixture(name).display().to_string());
    let [own_text, ca_text] = [&own, &ca].map(|path| std::fs::read_to_string(path).unwrap());
    let (key, chain) = own_text.split_at(own_text.find("-----BEGIN CERT").unwrap());
    let (key, chain) = (key.replace('\n', " "), chain.replace('\n', "\\n"));
    for pairs in [
        &[["ssl.truststore.location", &ca], ["ssl.keystore.location", &own]][..],
        &[["ssl.ca.location", &ca], ["ssl.key.location", &own], ["ssl.certificate.location", &own]],
        &[
            ["ssl.truststore.certificates", &ca_text],
            ["ssl.keystore.key", &key],
            ["ssl.keystore.certificate.chain", &chain],
        ],
    ] {
        let subject = dial(&server, &from_properties(pairs).unwrap(), "localhost").await;
        assert_eq!(subject.unwrap().as_deref(), Some(CLIENT_SUBJECT));
    }
    let error = |pairs: &[[&str; 2]]| from_properties(pairs).unwrap_err();
    assert!(error(&[["ssl.key.location", "k"]]).contains("ssl.certificate.location"));
    assert!(error(&[["ssl.ca.location", "a"], ["ssl.truststore.location", "b"]]).contains("twice"));
    assert!(error(&[["ssl.endpoint.identification.algorithm", "ldap"]]).contains("https"));
    assert!(
        !from_properties(&[["ssl.endpoint.identification.algorithm", ""]]).unwrap().checks_name
    );
}

#[tokio::test]
async fn cve_2026_24281_names_are_checked_without_reverse_dns() {
    // The certificate names localhost, which is what 127.0.0.1 resolves back to.
    let by_name = options("server.pem", "ca.pem", ClientAuth::None);
    let error = dial(&by_name, &client(None), "127.0.0.1").await.unwrap_err();
    assert!(error.contains("not valid for name"), "{error}");
    let by_address = options("broker.pem", "ca.pem", ClientAuth::None);
    dial(&by_address, &client(None), "127.0.0.1").await.unwrap();
}

#[tokio::test]
async fn the_common_name_counts_only_without_alternative_names() {
    for (key, host, is_valid) in [
        ("client.pem", "client", true),
        ("client-v1.pem", "old", true),
        ("client-v1.pem", "new", false),
        ("broker.pem", "broker", false),
    ] {
        let dialled = dial(&options(key, "ca.pem", ClientAuth::None), &client(None), host).await;
        assert_eq!(dialled.is_ok(), is_valid, "{key} as {host}: {dialled:?}");
    }
}

#[tokio::test]
async fn without_the_name_check_a_server_must_still_be_trusted() {
    let careless = ConnectorOptions { checks_name: false, ..client(None) };
    for (key, is_trusted) in [
        ("server.pem", true),
        ("stranger.pem", false),
        ("forged.pem", false),
        ("forged-v1.pem", false),
        ("broker-expired.pem", false),
    ] {
        let dialled = dial(&options(key, "ca.pem", ClientAuth::None), &careless, "other").await;
        assert_eq!(dialled.is_ok(), is_trusted, "{key}: {dialled:?}");
    }
}

#[tokio::test]
async fn both_sides_need_a_common_version_and_cipher_suite() {
    let protocols = |[versions, suites]: [&str; 2]| TlsProtocols {
        versions: versions.split_whitespace().map(str::to_owned).collect(),
        cipher_suites: suites.split_whitespace().map(str::to_owned).collect(),
    };
    let server = |names| AcceptorOptions {
        protocols: protocols(names),
        ..options("server.pem", "ca.pem", ClientAuth::Need)
    };
    for (served, asked, do_agree) in [
        (["TLSv1.1 TLSv1.2", ""], ["", ""], true),
        (["TLSv1.3", ""], ["TLSv1.2", ""], false),
        (["", "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"], ["", ""], true),
        (["", "TLS_AES_256_GCM_SHA384"], ["", "TLS_AES_128_GCM_SHA256"], false),
    ] {
        let client = ConnectorOptions { protocols: protocols(asked), ..client(Some("client.pem")) };
        let dialled = dial(&server(served), &client, "localhost").await;
        assert_eq!(dialled.is_ok(), do_agree, "{served:?} and {asked:?}: {dialled:?}");
    }
    let error = |names| Acceptor::new(&server(names)).unwrap_err().to_string();
    assert!(error(["TLSv1", ""]).contains("ssl.enabled.protocols"));
    assert!(error(["", "TLS_RSA_WITH_AES_128_CBC_SHA"]).contains("TLS_AES_128_GCM_SHA256"));
}

#[tokio::test]
async fn plaintext_is_told_from_other_failures() {
    let acceptor = Acceptor::new(&options("server.pem", "ca.pem", ClientAuth::None)).unwrap();
    let (accepted, mut dialled) = sockets().await;
    dialled.write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff]).await.unwrap();
    assert!(matches!(acceptor.accept(accepted).await, Err(HandshakeError::Plaintext)));
    let (accepted, _) = sockets().await;
    assert!(matches!(acceptor.accept(accepted).await, Err(HandshakeError::Closed)));
}

#[tokio::test]
async fn certificates_of_version_1_are_believed_as_java_believes_them() {
    let options = options("server.pem", "ca.pem", ClientAuth::Need);
    let subject = shake(&options, Some("client-v1.pem")).await.unwrap();
    assert_eq!(subject.as_deref(), Some("CN=old"));
}

#[tokio::test]
async fn a_certificate_that_stands_in_the_trust_store_is_believed() {
    let mut options = options("server.pem", "stranger.pem", ClientAuth::Need);
    assert!(shake(&options, Some("stranger.pem")).await.is_ok());
    let own = first_certificate("stranger.pem");
    let trust = Trust::new(vec![own.clone()], Revocations::default()).unwrap();
    assert!(trust.verify(&own, &[], Role::Client, UnixTime::now()).is_ok());
    let future = UnixTime::since_unix_epoch(std::time::Duration::from_secs(1 << 40));
    assert!(trust.verify(&own, &[], Role::Client, future).is_err(), "but not for ever");
    options.trust_store = Some(store("ca.pem", ""));
    let refused = shake(&options, Some("stranger.pem")).await;
    assert!(refused.is_err(), "the name of an authority alone does not do");
}

#[test]
fn what_a_trusted_client_has_signed_is_not_believed() {
    let own = first_certificate;
    for trusted in [vec![own("client.pem")], vec![own("client.pem"), own("ca.pem")]] {
        let trust = Trust::new(trusted, Revocations::default()).unwrap();
        let verify = |name| trust.verify(&own(name), &[], Role::Client, UnixTime::now());
        assert!(verify("client.pem").is_ok());
        assert!(verify("forged.pem").is_err());
        assert!(verify("forged-v1.pem").is_err(), "nor what cannot be checked so well");
    }
}

#[tokio::test]
async fn who_must_show_a_certificate_and_who_need_not() {
    let shake = async |auth, certificate| {
        shake(&options("server.pem", "ca.pem", auth), certificate).await.ok()
    };
    assert_eq!(shake(ClientAuth::Need, None).await, None);
    assert_eq!(shake(ClientAuth::Want, None).await, Some(None));
    assert_eq!(shake(ClientAuth::Want, Some("stranger.pem")).await, None);
    assert_eq!(shake(ClientAuth::Want, Some("client-v1.pem")).await, Some(Some("CN=old".into())));
    assert_eq!(shake(ClientAuth::None, Some("stranger.pem")).await, Some(None));
}

#[test]
fn a_wrong_password_or_file_is_told_with_the_file() {
    let error = |key: Store| Acceptor::new(&AcceptorOptions::new(key)).unwrap_err().to_string();
    for name in ["server.p12", "server.jks", "server-encrypted.pem"] {
        let message = error(store(name, "hush"));
        assert!(message.contains(name) && !message.contains("hush"), "{message}");
    }
    assert!(error(store("ca.pem", "")).contains("no key"));
    assert!(error(store("missing.pem", "")).contains("missing.pem"));
    assert!(error(store("make.sh", "")).contains("neither PEM"));
    let other = Store { kind: Some("BCFKS".to_owned()), ..store("server.p12", "password") };
    assert!(error(other).contains("BCFKS"));
}

#[test]
fn a_damaged_java_store_is_refused_wherever_it_is_damaged() {
    let read = |file: &[u8]| jks::read(file, "password", Some("password"));
    let good = std::fs::read(fixture("server.jks")).unwrap();
    assert!(read(&good).is_ok());
    for place in 0..good.len() {
        let mut bad = good.clone();
        bad[place] ^= 1;
        assert!(read(&bad).is_err(), "byte {place}");
        assert!(read(&good[..place]).is_err(), "cut at {place}");
    }
}

#[test]
fn stores_of_every_format_can_be_inlined() {
    let path = |name| fixture(name).display().to_string();
    for (keys, trusted) in
        [("server.jks", "ca.jks"), ("server.p12", "ca.p12"), ("server-encrypted.pem", "ca.pem")]
    {
        let mut properties = std::collections::BTreeMap::from(
            [
                ("ssl.keystore.location", path(keys)),
                ("ssl.keystore.password", "password".to_owned()),
                ("ssl.truststore.location", path(trusted)),
                ("ssl.truststore.password", "password".to_owned()),
            ]
            .map(|(key, value)| (key.to_owned(), value)),
        );
        inline::inline_stores(&mut properties).unwrap();
        assert!(properties.values().all(|value| value.starts_with("-----BEGIN ")), "{keys}");
        let value = |key: &str| properties.get(key).cloned();
        let options = SslProperties(&value).connector_options().unwrap();
        let key = stores::certified_key(&options.key_store.unwrap()).unwrap();
        assert_eq!(key.cert[0], first_certificate("server.pem"));
        let trusted = stores::trusted_certificates(&options.trust_store.unwrap()).unwrap();
        assert_eq!(trusted, [first_certificate("ca.pem")]);
    }
}
