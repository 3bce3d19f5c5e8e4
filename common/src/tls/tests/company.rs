//! Certificates, keys and revocation lists as the authorities of companies issue them.
//! `fixtures/company/make.sh` says what is special about each.

use super::*;
use crate::problems::Problems;
use crate::tls::watch::Watcher;

fn company(name: &str) -> Store {
    store(&format!("company/{name}.pem"), "password")
}

/// A server that requires certificates of the company.
fn server() -> AcceptorOptions {
    options("server.pem", "company/root.pem", ClientAuth::Need)
}

fn holder(name: &str) -> ConnectorOptions {
    ConnectorOptions { key_store: Some(company(name)), ..client(None) }
}

#[tokio::test]
async fn certificates_that_kafka_accepts_log_in() {
    for version in ["TLSv1.2", "TLSv1.3"] {
        let mut server = server();
        server.protocols.versions = vec![version.to_owned()];
        for name in [
            "ordinary",
            "version-1",
            "marked-ca",
            "any-usage",
            "within",
            "with-policy",
            "p521",
            "rsa",
        ] {
            let dialled = dial(&server, &holder(name), "localhost").await;
            assert!(matches!(dialled, Ok(Some(_))), "{name} with {version}: {dialled:?}");
        }
    }
}

#[tokio::test]
async fn a_refusal_names_its_reason() {
    for (name, reason) in [
        ("server-only", "CN=server-only lacks the extended key usage clientAuth"),
        ("no-signing", "digitalSignature"),
        ("unknown-critical", "1.2.3.4"),
        ("under-leaf", "CN=ordinary has signed another, but is no authority"),
        ("under-version-1", "is no authority"),
        ("under-unfit", "keyCertSign"),
        ("under-for-servers", "CN=for-servers lacks"),
        ("under-expired", "expired"),
        ("too-deep", "pathlen"),
        ("forged", "no authority in the trust store"),
        ("outside-host", "name constraints: DNSName(admin.other.example)"),
        ("outside-subject", "name constraints: DirectoryName"),
        ("outside-uri", "name constraints: URI"),
        ("other-policy", "requires a policy"),
        ("sha1", "algorithm that is not supported"),
        ("under-small", "RSA of 2048"),
    ] {
        let error = dial(&server(), &holder(name), "localhost").await.expect_err(name);
        assert!(error.contains(reason), "{name}: {error}");
    }
}

#[test]
fn a_chain_with_any_bit_changed_is_refused() {
    let trust = stores::trust(&company("root")).unwrap();
    let chain = stores::certified_key(&company("ordinary")).unwrap().cert.clone();
    let verify = |chain: &[_]| trust.verify(&chain[0], &chain[1..], Role::Client, UnixTime::now());
    verify(&chain).unwrap();
    for (index, certificate) in chain.iter().enumerate() {
        let parsed = certificate::read(certificate).unwrap();
        // The signed part follows a header of four bytes.
        for place in 4..4 + parsed.tbs_certificate.as_ref().len() {
            let (mut changed, mut bytes) = (chain.clone(), certificate.to_vec());
            bytes[place] ^= 1 << (place % 8);
            changed[index] = bytes.into();
            assert!(verify(&changed).is_err(), "byte {place} of certificate {index}");
        }
    }
}

#[test]
fn the_issuers_may_come_in_any_order_and_more_than_once() {
    let trust = stores::trust(&company("root")).unwrap();
    let chain = stores::certified_key(&company("p521")).unwrap().cert.clone();
    let others = [2, 0, 1, 2].map(|index| chain[index].clone());
    trust.verify(&chain[0], &others, Role::Client, UnixTime::now()).unwrap();
    assert!(trust.verify(&chain[0], &others[..2], Role::Client, UnixTime::now()).is_err());
}

#[tokio::test]
async fn servers_may_have_such_certificates_and_keys_too() {
    let client = ConnectorOptions { trust_store: Some(company("root")), ..client(None) };
    for name in ["with-policy", "p521", "p521-sec1", "3des-with-root"] {
        let dialled = dial(&AcceptorOptions::new(company(name)), &client, "localhost").await;
        assert_eq!(dialled, Ok(None), "{name}");
    }
    let error = dial(&AcceptorOptions::new(company("no-signing")), &client, "no-signing").await;
    assert!(error.unwrap_err().contains("digitalSignature"));
}

#[test]
fn a_key_store_that_cannot_be_used_says_why() {
    let error = |key: Store| Acceptor::new(&AcceptorOptions::new(key)).unwrap_err().to_string();
    assert!(error(company("leaf-last")).contains("number 2 in the chain, but must come first"));
    assert!(error(store("company/3des-with-root.pem", "other")).contains("password"));
    let pasted = error(Store::file("-----BEGIN PRIVATE KEY----- hush"));
    assert!(pasted.contains("in place of a file name") && !pasted.contains("hush"), "{pasted}");
}

#[tokio::test]
async fn one_file_is_key_store_and_trust_store_without_the_keys_password() {
    let mut pem = AcceptorOptions { key_store: company("3des-with-root"), ..server() };
    pem.trust_store = Some(store("company/3des-with-root.pem", ""));
    let client = ConnectorOptions { trust_store: Some(company("root")), ..holder("any-usage") };
    assert_eq!(dial(&pem, &client, "localhost").await, Ok(Some("CN=any-usage".to_owned())));

    let mut java = options("server-key-password.jks", "server-key-password.jks", ClientAuth::Need);
    java.key_store.key_password = Some(Secret::new("another".to_owned()));
    assert_eq!(shake(&java, Some("server.pem")).await, Ok(Some("CN=localhost".to_owned())));
}

#[tokio::test]
async fn revocation_lists_apply_and_follow_their_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("crl");
    replace(&path, "company/empty-der.crl");
    let root = fixture("company/root.pem").display().to_string();
    let lists = ["ssl.crl", path.to_str().unwrap()];
    assert!(from_properties(&[lists]).unwrap_err().contains("needs ssl.truststore.location"));
    let trust_store = from_properties(&[["ssl.ca.location", &root], lists]).unwrap().trust_store;
    let acceptor = Acceptor::new(&AcceptorOptions { trust_store, ..server() }).unwrap();
    let problems = Problems::default();
    let watcher =
        Watcher { name: "OUT".to_owned(), acceptor: acceptor.clone(), problems: problems.clone() };
    for (file, revoked, problem) in [
        ("company/empty-der.crl", &[][..], None),
        ("company/ordinary-revoked.crl", &["ordinary"], None),
        ("company/root.pem", &["ordinary"], Some("no revocation list")),
        ("company/middle-revoked-outdated.crl", &["ordinary", "version-1"], Some("nextUpdate")),
        ("company/empty-der.crl", &[], None),
    ] {
        replace(&path, file);
        watcher.check();
        match (problems.sentences().as_slice(), problem) {
            ([], None) => {}
            ([sentence], Some(part)) if sentence.contains(part) && sentence.contains("OUT") => {}
            (sentences, _) => panic!("{file}: {sentences:?}"),
        }
        for name in ["ordinary", "version-1", "any-usage"] {
            let connector = Connector::new(&holder(name)).unwrap();
            let error = connect(&acceptor, &connector, "localhost").await.err();
            let expected = revoked.contains(&name).then_some(true);
            assert_eq!(error.map(|error| error.contains("revoked")), expected, "{name}, {file}");
        }
    }
}

#[test]
fn es512_is_verified() {
    let key = stores::certified_key(&company("p521")).unwrap();
    let signer = key.key.choose_scheme(&[SignatureScheme::ECDSA_NISTP521_SHA512]).unwrap();
    let signature = p521::ecdsa::Signature::from_der(&signer.sign(b"text").unwrap()).unwrap();
    let certificate = certificate::read(&key.cert[0]).unwrap();
    let point = &certificate.public_key().subject_public_key.data;
    assert!(curves::verify_es512(point, b"text", &signature.to_bytes()));
    assert!(!curves::verify_es512(point, b"other", &signature.to_bytes()));
}

#[test]
fn a_damaged_revocation_list_is_refused() {
    let text = std::fs::read_to_string(fixture("company/middle-revoked-outdated.crl")).unwrap();
    let mut list = crate::tls::pem::revocation_lists(&text).unwrap().remove(0);
    let file = tempfile::NamedTempFile::new().unwrap();
    let store = Store { revocation_lists: Some(file.path().to_owned()), ..company("root") };
    std::fs::write(file.path(), &list).unwrap();
    stores::trust(&store).unwrap();
    // The serial number 2, and the tag of the time that follows it.
    let serial = list.windows(4).position(|bytes| bytes == [2, 1, 2, 0x17]).unwrap() + 2;
    list[serial] ^= 0x40;
    std::fs::write(file.path(), &list).unwrap();
    let error = stores::trust(&store).unwrap_err().to_string();
    assert!(error.contains("CN=root is damaged"), "{error}");
}

#[test]
fn pem_files_may_be_saved_as_on_windows() {
    let folder = tempfile::tempdir().unwrap();
    let saved = |name: &str| {
        let text = std::fs::read_to_string(fixture(&format!("company/{name}"))).unwrap();
        let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(folder.path().join(name), bytes).unwrap();
        folder.path().join(name)
    };
    let revocation_lists = Some(saved("ordinary-revoked.crl"));
    let trust = stores::trust(&Store { revocation_lists, ..Store::file(saved("root.pem")) });
    let key = stores::certified_key(&Store::file(saved("ordinary.pem"))).unwrap();
    let verified =
        trust.unwrap().verify(&key.cert[0], &key.cert[1..], Role::Client, UnixTime::now());
    assert!(crate::tls::error::explain(&verified.unwrap_err()).contains("revoked"));
}
