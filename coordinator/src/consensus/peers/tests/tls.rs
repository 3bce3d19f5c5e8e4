//! Members that connect with mutual TLS.

use ottla_common::tls::{Store, Stream};

use super::super::PeerTls;
use super::super::handshake::{self, HandshakeError, Side};
use super::*;
use crate::config::members::PeerStores;

const CLUSTER: Option<Uuid> = Some(Uuid([1; 16]));

/// `broker.pem` names `localhost` and `127.0.0.1`, `broker-without-address.pem` only the first.
fn tls(certificate: &str) -> PeerTls {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../common/src/tls/fixtures");
    let store = |name: &str| Store::file(format!("{folder}/{name}"));
    let stores = PeerStores { key_store: store(certificate), trust_store: store("ca.pem") };
    PeerTls::new(&stores).unwrap()
}

async fn start(id: u64, key: &str, certificate: &str) -> Member {
    let security = PeerSecurity { tls: Some(tls(certificate)), ..PeerSecurity::default() };
    Member::start_with(id, key, CLUSTER, security).await
}

/// How member 2 presents itself to member 1.
struct Caller<'a> {
    certificate: &'a str,
    key: &'a str,
    address: &'a str,
}

impl Caller<'_> {
    async fn call(&self, one: &Member) -> Result<(), HandshakeError> {
        let socket = TcpStream::connect(&one.address).await.unwrap();
        let mut stream = match self.certificate {
            "" => Stream::Plain(socket),
            name => tls(name).connector.connect("127.0.0.1", socket).await?,
        };
        let (key, address) = (self.key.as_bytes(), self.address);
        let side = Side { member_id: MemberId(2), key, cluster_id: CLUSTER, address };
        handshake::dial(&mut stream, &side, MemberId(1)).await.map(drop)
    }

    async fn has_wrong_name(&self, one: &Member) -> bool {
        self.call(one).await.is_err_and(|error| error.to_string().contains("does not name"))
    }
}

#[tokio::test]
async fn messages_of_any_size_arrive_in_order() {
    let (mut one, mut two) = (start(1, "", "broker.pem").await, start(2, "", "broker.pem").await);
    one.meet(&[(2, &two)]);
    two.meet(&[(1, &one)]);
    one.hears(Heard::Connected(MemberId(2))).await;
    two.hears(Heard::Connected(MemberId(1))).await;
    let said = |number: u8| "x".repeat(1 << number);
    assert!((0..21).all(|number| one.says(2, &said(number))));
    for number in 0..21 {
        two.hears(Heard::Said(MemberId(1), said(number))).await;
    }
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn cve_2023_44981_half_a_proof_does_not_make_a_member() {
    let one = start(1, "key", "broker.pem").await;
    let away = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = &away.local_addr().unwrap().to_string();
    for (certificate, key) in [("", "key"), ("stranger.pem", "key"), ("broker.pem", "guess")] {
        let caller = Caller { certificate, key, address };
        assert!(caller.call(&one).await.is_err(), "{certificate} with {key}");
    }
    let nameless = Caller { certificate: "client.pem", key: "key", address };
    assert!(nameless.has_wrong_name(&one).await);
    Caller { certificate: "broker.pem", ..nameless }.call(&one).await.unwrap();
    one.stop().await;
}

#[tokio::test]
async fn cve_2026_59969_names_are_checked_with_and_without_a_key() {
    let away = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = &away.local_addr().unwrap().to_string();
    for key in ["", "key"] {
        let one = start(1, key, "broker.pem").await;
        let right = Caller { certificate: "broker.pem", key, address };
        // Without a key, the address that an unknown member tells is no proof.
        assert_eq!(right.has_wrong_name(&one).await, key.is_empty());
        one.peers.set_members(&[(MemberId(2), address.clone())].into());
        right.call(&one).await.unwrap();
        assert!(Caller { certificate: "client.pem", ..right }.has_wrong_name(&one).await);
        one.stop().await;
    }
}

/// A reverse lookup of 127.0.0.1 would return `localhost`, which the certificate names.
#[tokio::test]
async fn cve_2026_24281_names_are_checked_without_reverse_dns() {
    let certificate = "broker-without-address.pem";
    let (one, two) = (start(1, "", "broker.pem").await, start(2, "", certificate).await);
    one.meet(&[(2, &two)]);
    assert!(Caller { certificate, key: "", address: &two.address }.has_wrong_name(&one).await);
    let dialled = Caller { certificate: "broker.pem", key: "", address: "" }.call(&two).await;
    assert!(matches!(dialled, Err(HandshakeError::Tls(_))), "{dialled:?}");
    one.stop().await;
    two.stop().await;
}
