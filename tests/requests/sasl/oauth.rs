//! OAUTHBEARER, with a provider's keys in a file or on a web server of the test.

use std::path::Path;

use ottla_common::config::Settings;
use ottla_common::http::Method;
use ottla_common::http_client::HttpClient;
use ottla_common::tls::{Acceptor, AcceptorOptions, ConnectorOptions, Store, Stream};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;

const KEYS: &str = include_str!("../../../broker/src/security/jwt/rsa_keys.json");
const TOKENS: &str = include_str!("../../../broker/src/security/jwt/rsa_tokens.txt");
const CERTIFICATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../common/src/tls/fixtures");

async fn start_with_keys(url: &str) -> anyhow::Result<Brokers> {
    start_with(url, &[]).await
}

async fn start_with(url: &str, others: &[(&str, &str)]) -> anyhow::Result<Brokers> {
    let module = ottla_common::jaas::OAUTHBEARER_MODULE;
    let jaas = format!("{module} required ssl.truststore.location=\"{CERTIFICATES}/ca.pem\";");
    let more = [
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        ("listener.name.plaintext.oauthbearer.sasl.jaas.config", &jaas),
        ("sasl.oauthbearer.jwks.endpoint.url", url),
        ("sasl.oauthbearer.jwks.endpoint.refresh.ms", "1000"),
        ("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", "0"),
        ("sasl.oauthbearer.expected.audience", "ottla"),
        ("sasl.oauthbearer.expected.issuer", "issuer"),
    ];
    try_start(1, &[&more, others].concat()).await
}

/// Whether a client with the provider's token is served.
async fn logs_in(brokers: &Brokers) -> bool {
    let mut client = handshake(brokers, 1, "OAUTHBEARER").await;
    let message = format!("n,,\x01auth=Bearer {}\x01\x01", TOKENS.lines().next().unwrap());
    let response = authenticate(&mut client, &message).await;
    assert_eq!(response.error_code, 0);
    if response.auth_bytes.is_empty() {
        assert!(response.session_lifetime_ms > 0);
        return client.call(12, &all_topics()).await.is_ok();
    }
    // RFC 7628: the refusal comes as a challenge, and the login fails once the client confirms it.
    assert_eq!(response.auth_bytes, r#"{"status":"invalid_token"}"#);
    let refused = authenticate(&mut client, "\x01").await;
    assert_eq!(refused.error_code, ErrorCode::SaslAuthenticationFailed.code());
    assert_closed(&mut client).await;
    false
}

fn from_file(token: &Path) -> SaslLogin {
    let mut properties = Settings::new();
    let url = format!("sasl.oauthbearer.token.endpoint.url=file:{}", token.display());
    properties.add_properties("client", &format!("sasl.mechanism=OAUTHBEARER\n{url}")).unwrap();
    SaslLogin::from_properties(&properties).unwrap()
}

async fn serve_keys(listener: TcpListener, tls: Option<Acceptor>) {
    loop {
        // A broker that stops may leave in the middle of a fetch.
        let _ = answer_fetch(listener.accept().await.unwrap().0, tls.as_ref()).await;
    }
}

async fn answer_fetch(socket: TcpStream, tls: Option<&Acceptor>) -> std::io::Result<()> {
    let mut stream = BufReader::new(match tls {
        Some(acceptor) => acceptor.accept(socket).await?,
        None => Stream::Plain(socket),
    });
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await? > 0 {}
    assert!(!head.contains("authorization"), "{head}");
    let response = match head.split(' ').nth(1).ok_or(std::io::ErrorKind::UnexpectedEof)? {
        "/keys" => "HTTP/1.1 302 Found\r\nlocation: /moved\r\ncontent-length: 0\r\n\r\n".into(),
        "/moved" => format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{KEYS}", KEYS.len()),
        other => panic!("{other}"),
    };
    stream.write_all(response.as_bytes()).await?;
    stream.flush().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_come_over_http_or_https_after_a_redirect() {
    let store = Store::file(Path::new(CERTIFICATES).join("broker.pem"));
    let acceptor = Acceptor::new(&AcceptorOptions::new(store)).unwrap();
    for (scheme, tls) in [("http", None), ("https", Some(acceptor))] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://{}/keys", listener.local_addr().unwrap());
        let server = tokio::spawn(serve_keys(listener, tls));
        let brokers = start_with_keys(&url).await.unwrap();
        assert!(logs_in(&brokers).await, "{scheme}");
        brokers.stop().await;
        server.abort();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cve_2026_33557_no_keys_no_start_and_only_current_keys_count() {
    let dir = ottla_testing::folder();
    let path = dir.path().join("keys.json");
    let url = format!("file://{}", path.display());
    let error = start_with_keys(&url).await.err().unwrap().to_string();
    assert!(error.contains("cannot load the OAuth provider's keys"), "{error}");

    // Changes the key ID, so that the token's key is unknown.
    std::fs::write(&path, KEYS.replace("\"rsa\"", "\"older\"")).unwrap();
    let brokers = start_with_keys(&url).await.unwrap();
    assert!(!logs_in(&brokers).await);
    std::fs::write(&path, KEYS).unwrap();
    assert!(logs_in(&brokers).await, "the first login with a new key");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn our_client_logs_in_until_the_provider_withdraws_its_last_key() {
    let dir = ottla_testing::folder();
    let (keys, token) = (dir.path().join("keys.json"), dir.path().join("token"));
    std::fs::write(&keys, KEYS).unwrap();
    std::fs::write(&token, format!("{}\r\n", TOKENS.lines().next().unwrap())).unwrap();
    let brokers = start_with_keys(&format!("file:{}", keys.display())).await.unwrap();
    let bearer = from_file(&token);
    let connection = connect(&brokers, 1, bearer.clone()).await.unwrap();
    connection.send(&all_topics()).await.unwrap();

    std::fs::write(&keys, r#"{"keys":[]}"#).unwrap();
    until_closed(&connection).await;
    let error = connect(&brokers, 1, bearer).await.unwrap_err().to_string();
    assert!(error.contains("refuses the token"), "{error}");
    assert_eq!(brokers.broker(1).parts().metrics.failed_logins.get(), 1);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_cannot_be_refreshed_stay_in_use_and_are_a_problem() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let as_on_windows = format!("\u{feff}{KEYS}\r\n");
    std::fs::write(file.path(), &as_on_windows).unwrap();
    let brokers = start_with_keys(&format!("file:{}", file.path().display())).await.unwrap();
    let problems = brokers.broker(1).parts().problems.clone();
    for (text, is_problem) in [("{", true), (as_on_windows.as_str(), false)] {
        std::fs::write(file.path(), text).unwrap();
        let reported = async {
            while problems.sentences().concat().contains("OAuth provider's keys") != is_problem {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), reported).await.unwrap();
        assert!(logs_in(&brokers).await);
    }
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_starts_in_an_outage_and_asks_clients_to_try_again() {
    assert!(start_with_keys("http://no url/keys").await.is_err(), "a mistake is no outage");
    let address = ottla_testing::free_address();
    let url = format!("http://{address}/keys");
    let brokers = start_with(&url, &[("http.listen", "127.0.0.1:0")]).await.unwrap();
    let problems = brokers.broker(1).parts().problems.clone();
    assert!(problems.sentences().concat().contains("no token is accepted"));
    let ready = format!("http://{}/ready", brokers.broker(1).http_address.unwrap());
    let http = HttpClient::new(ConnectorOptions::default(), 1 << 20);
    let is_ready =
        async || http.send(Method::GET, &ready, &[], "".into()).await.unwrap().status.is_success();
    let mut unnamed = brokers.client(1).await.unwrap();
    let request = SaslHandshakeRequest { mechanism: "OAUTHBEARER".into() };
    assert!(unnamed.call(1, &request).await.is_err(), "closed without an answer");
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(token.path(), TOKENS.lines().next().unwrap()).unwrap();
    let error = connect(&brokers, 1, from_file(token.path())).await.unwrap_err();
    assert!(error.is_retriable() && error.to_string().contains("provider's keys"), "{error}");
    let awaits_keys = || brokers.broker(1).parts().image.load().brokers[&BrokerId(1)].awaits_keys;
    assert!(awaits_keys());
    assert!(!is_ready().await);

    let server = tokio::spawn(serve_keys(TcpListener::bind(&address).await.unwrap(), None));
    let recovered = async {
        while awaits_keys() || !is_ready().await || problems.sentences().concat().contains("OAuth")
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), recovered).await.unwrap();
    assert!(logs_in(&brokers).await);
    brokers.stop().await;
    server.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_token_for_the_keys_is_read_each_time_and_follows_no_redirect_elsewhere() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let first = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let second = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let [url, moved] = [&first, &second]
        .map(|listener| format!("http://{}/moved", listener.local_addr().unwrap()));
    let setting =
        [("sasl.oauthbearer.jwks.endpoint.token.location", file.path().to_str().unwrap())];
    let error = start_with(&url, &setting).await.err().unwrap().to_string();
    assert!(error.contains("expected one token"), "{error}");

    let server = tokio::spawn(serve_keys(second, None));
    let redirect = async || {
        let (mut stream, mut head) =
            (BufReader::new(first.accept().await.unwrap().0), String::new());
        while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.unwrap() > 0 {}
        let response = format!("HTTP/1.1 302 Found\r\nlocation: {moved}\r\n\r\n");
        stream.write_all(response.as_bytes()).await.unwrap();
        head
    };
    std::fs::write(file.path(), "older\n").unwrap();
    let (brokers, head) = tokio::join!(start_with(&url, &setting), redirect());
    let brokers = brokers.unwrap();
    assert!(head.contains("Bearer older\r\n") && logs_in(&brokers).await, "{head}");
    std::fs::write(file.path(), "newer").unwrap();
    let renewed = async { while !redirect().await.contains("Bearer newer") {} };
    tokio::time::timeout(Duration::from_secs(60), renewed).await.unwrap();
    brokers.stop().await;
    server.abort();
}
