//! The same fake broker behind a listener with TLS.

use ottla_common::security_protocol::SecurityProtocol;
use ottla_common::tls::{
    Acceptor, AcceptorOptions, ClientAuth, Connector, ConnectorOptions, Store, Stream,
};
use ottla_metadata::config::principal_mapping::PrincipalMapping;

use super::*;
use crate::network::transport::ListenerTls;

fn store(name: &str) -> Store {
    Store::file(format!("{}/../common/src/tls/fixtures/{name}", env!("CARGO_MANIFEST_DIR")))
}

async fn start_as(protocol: SecurityProtocol, mapping: &str, rules: ConnectionRules) -> Server {
    let options = AcceptorOptions {
        trust_store: Some(store("ca.pem")),
        client_auth: ClientAuth::Want,
        ..AcceptorOptions::new(store("broker.pem"))
    };
    let acceptor = Acceptor::new(&options).unwrap();
    let principal_mapping = PrincipalMapping::parse(mapping).unwrap();
    let tls = Some(Arc::new(ListenerTls { acceptor, principal_mapping }));
    let rest =
        ListenerConfig::new("test", MemoryBudget::new(64 << 20), UnreadReplies::new(1 << 30));
    Server::with_config(ListenerConfig { protocol, tls, rules, ..rest }).await
}

async fn start(rules: ConnectionRules) -> Server {
    start_as(SecurityProtocol::Ssl, "DEFAULT", rules).await
}

async fn connect(server: &Server, certificate: Option<&str>) -> Stream {
    let (trust_store, key_store) = (Some(store("ca.pem")), certificate.map(store));
    let options = ConnectorOptions { trust_store, key_store, ..ConnectorOptions::default() };
    Connector::new(&options).unwrap().connect("127.0.0.1", server.connect().await).await.unwrap()
}

async fn send(client: &mut Stream, bytes: &[u8]) {
    client.write_all(bytes).await.unwrap();
    client.flush().await.unwrap();
}

async fn until_all_are_closed(server: &Server) {
    while server.connections.counts().open > 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn requests_of_any_size_arrive_and_files_are_sent_between_bytes() {
    let server = start(ConnectionRules::default()).await;
    let mut client = connect(&server, None).await;
    for size in [1, 4_000, 16_370, 16_384, 70_000, 900_000] {
        let body: Vec<u8> =
            [ECHO].into_iter().chain((1..size).map(|at| (at % 253) as u8)).collect();
        send(&mut client, &[request(1, &[FILE, 9]), request(2, &body)].concat()).await;
        let file = (9..9 + 256 * 1024_u32).map(|at| (at % 251) as u8);
        let expected: Vec<u8> = b"head".iter().copied().chain(file).chain(*b"tail").collect();
        assert!(read_reply(&mut client).await == (1, expected), "before {size} bytes");
        assert!(read_reply(&mut client).await == (2, body), "{size} bytes");
    }
    for byte in request(3, &[ECHO]) {
        send(&mut client, &[byte]).await;
    }
    assert_eq!(read_reply(&mut client).await, (3, vec![ECHO]));
}

#[tokio::test]
async fn responses_that_fill_the_socket_are_all_sent_before_a_close() {
    let server = start(ConnectionRules::default()).await;
    let mut client = connect(&server, None).await;
    let mut requests: Vec<u8> = (0..12).flat_map(|id| request(id, &[LARGE])).collect();
    requests.extend(request(12, &[REFUSE]));
    send(&mut client, &requests).await;
    for id in 0..12 {
        assert!(read_reply(&mut client).await == (id, vec![7; 1 << 20]), "response {id}");
    }
    assert_eq!(client.read(&mut [0]).await.unwrap(), 0, "the end is announced");
}

#[tokio::test]
async fn a_file_that_ends_early_closes_the_connection_after_earlier_responses() {
    let server = start(ConnectionRules::default()).await;
    server.fake.file.set_len(1_000).unwrap();
    let mut client = connect(&server, None).await;
    send(&mut client, &[request(1, &[ECHO]), request(2, &[FILE, 0])].concat()).await;
    assert_eq!(read_reply(&mut client).await.0, 1);
    assert_eq!(client.read_to_end(&mut Vec::new()).await.unwrap(), 12 + 1_000);
}

#[tokio::test]
async fn the_certificate_is_the_principal_unless_a_login_follows() {
    let mapping = "RULE:CN=(client),.*/$1/U,RULE:CN=old/$0/";
    for (protocol, certificate, principal) in [
        (SecurityProtocol::Ssl, Some("client.pem"), "User:CLIENT"),
        (SecurityProtocol::Ssl, Some("client-v1.pem"), "User:CN=old"),
        (SecurityProtocol::Ssl, None, "User:ANONYMOUS"),
        (SecurityProtocol::SaslSsl, Some("client.pem"), "User:ANONYMOUS"),
    ] {
        let server = start_as(protocol, mapping, ConnectionRules::default()).await;
        let mut client = connect(&server, certificate).await;
        send(&mut client, &request(1, &[WHO])).await;
        assert_eq!(read_reply(&mut client).await.1, principal.as_bytes());
    }
    let server = start_as(SecurityProtocol::Ssl, mapping, ConnectionRules::default()).await;
    let mut unmapped = connect(&server, Some("server.pem")).await;
    assert!(is_closed(&mut unmapped).await);
}

#[tokio::test]
async fn a_stalled_handshake_delays_nobody_and_times_out() {
    let server = start(ConnectionRules::default()).await;
    let _silent = server.connect().await;
    let mut client = connect(&server, None).await;
    send(&mut client, &request(1, &[ECHO])).await;
    assert_eq!(read_reply(&mut client).await.0, 1);
    assert!(server.shutdown.finish(Duration::from_secs(20)).await);

    let frame_timeout = Duration::from_millis(50);
    let server = start(ConnectionRules { frame_timeout, ..ConnectionRules::default() }).await;
    assert!(is_closed(&mut server.connect().await).await);
}

#[tokio::test]
async fn a_muted_client_that_leaves_is_noticed() {
    let server = start(ConnectionRules::default()).await;
    let mut client = connect(&server, None).await;
    send(&mut client, &request(1, &[MUTE, 255])).await;
    assert_eq!(read_reply(&mut client).await.0, 1);
    client.shutdown().await.unwrap();
    tokio::time::timeout(Duration::from_secs(20), until_all_are_closed(&server)).await.unwrap();
}

#[tokio::test]
async fn a_client_that_does_not_read_is_closed() {
    let write_stall_timeout = Duration::from_millis(100);
    let server = start(ConnectionRules { write_stall_timeout, ..ConnectionRules::default() }).await;
    let mut client = connect(&server, None).await;
    send(&mut client, &(0..40).flat_map(|id| request(id, &[LARGE])).collect::<Vec<_>>()).await;
    until_all_are_closed(&server).await;
    assert_eq!((server.unread.closed(), server.unread.size()), (1, 0));
}
