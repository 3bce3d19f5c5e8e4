//! The server over real sockets.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use super::*;
use crate::net::{ConnectionLimits, LimitKeys, Listener};
use crate::shutdown::Shutdown;

/// Describes each request. `/events` is a stream that reports when its peer has left.
#[derive(Default)]
struct Echo {
    left: Notify,
}

impl Handler for Echo {
    fn handle(self: Arc<Self>, request: HttpRequest) -> BoxFuture<'static, HttpResponse> {
        Box::pin(async move {
            if request.path() != ["events"] {
                let (path, value) = (request.path(), request.query.all("a"));
                let text = format!("{path:?} {value:?} {};", request.body.len());
                return HttpResponse::text(StatusCode::OK, text);
            }
            let (response, sender) = HttpResponse::stream("text/event-stream");
            tokio::spawn(async move {
                sender.event("record", "a\r\rb\r\nc").await.unwrap();
                sender.closed().await;
                self.left.notify_one();
            });
            response
        })
    }
}

async fn start(echo: Arc<Echo>) -> SocketAddr {
    start_with_limit(echo, 10).await
}

async fn start_with_limit(echo: Arc<Echo>, body_size_max: usize) -> SocketAddr {
    let bound = crate::net::bind("127.0.0.1:0").await.unwrap();
    let listener = Listener::new(bound, ConnectionLimits::NONE, LimitKeys::NONE);
    let address = listener.sockets().address();
    let hosts = Hosts::named(&["Own.example:8081".to_owned()]);
    let options = ServerOptions { hosts, body_size_max, ..ServerOptions::default() };
    tokio::spawn(serve(listener, echo, options, Shutdown::new()));
    address
}

/// Sends `request`, and reads until the response contains `end`.
async fn exchange(socket: &mut TcpStream, request: &str, end: &str) -> String {
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    while !String::from_utf8_lossy(&response).contains(end) {
        assert_ne!(socket.read_buf(&mut response).await.unwrap(), 0, "{response:?}");
    }
    String::from_utf8(response).unwrap()
}

async fn status(address: SocketAddr, headers: &str, body: &str) -> String {
    let request = format!("POST / HTTP/1.1\r\n{headers}\r\n\r\n{body}");
    let mut socket = TcpStream::connect(address).await.unwrap();
    exchange(&mut socket, &request, "\r\n\r\n").await[9..12].to_owned()
}

#[tokio::test]
async fn a_connection_serves_several_requests_whose_paths_are_split_and_then_decoded() {
    let mut socket = TcpStream::connect(start(Arc::default()).await).await.unwrap();
    for _ in 0..2 {
        let request = "PUT /a%2Fb+/%C3%A4/?a=1+2&a=%26 HTTP/1.1\r\ncontent-length: 2\r\n\r\nxy";
        exchange(&mut socket, request, r#"["a/b+", "ä"] ["1 2", "&"] 2;"#).await;
    }
    exchange(&mut socket, "GET /%FF HTTP/1.1\r\n\r\n", "not UTF-8").await;
}

#[tokio::test]
async fn foreign_hosts_and_origins_are_refused_on_loopback_too() {
    let address = start(Arc::default()).await;
    for (headers, expected) in [
        ("host: localhost:1", "200"),
        ("host: [::1]:1", "200"),
        ("host: own.example", "200"),
        ("host: localhost:1\r\norigin: http://localhost:1", "200"),
        ("host: other.example", "403"),
        ("host: localhost.other.example\r\norigin: http://localhost.other.example", "403"),
        ("host: localhost:1\r\norigin: http://localhost:2", "403"),
        ("host: localhost:1\r\norigin: null", "403"),
        ("host: localhost:1\r\norigin: http://ä", "403"),
    ] {
        assert_eq!(status(address, headers, "").await, expected, "{headers}");
    }
}

#[tokio::test]
async fn a_body_over_the_limit_is_refused_whether_it_is_announced_or_not() {
    let address = start(Arc::default()).await;
    assert_eq!(status(address, "content-length: 11", "").await, "413");
    let chunks = "6\r\nabcdef\r\n6\r\nabcdef\r\n0\r\n\r\n";
    assert_eq!(status(address, "transfer-encoding: chunked", chunks).await, "413");
    for _ in 0..20 {
        assert_eq!(status(address, "content-length: 10", "0123456789").await, "200");
    }
}

#[tokio::test]
async fn a_small_body_is_served_while_idle_senders_hold_all_memory() {
    let address = start_with_limit(Arc::default(), 1280).await;
    let unfinished = format!("POST / HTTP/1.1\r\ncontent-length: 1280\r\n\r\n{:1279}", "");
    // Sixteen of them leave 16 bytes, and the last one takes these.
    let mut idle = Vec::new();
    for unsent in [0; 16].into_iter().chain([1279 - 16]) {
        let mut socket = TcpStream::connect(address).await.unwrap();
        socket.write_all(&unfinished.as_bytes()[..unfinished.len() - unsent]).await.unwrap();
        // The server runs on this thread, and has read that when it answers this.
        assert_eq!(status(address, "content-length: 0", "").await, "200");
        idle.push(socket);
    }
    while status(address, "content-length: 11", "0123456789a").await != "503" {}
    assert_eq!(status(address, "content-length: 10", "0123456789").await, "200");
}

#[tokio::test]
async fn a_stream_keeps_lines_in_their_event_and_notices_that_its_peer_has_left() {
    let echo = Arc::new(Echo::default());
    let mut socket = TcpStream::connect(start(echo.clone()).await).await.unwrap();
    let event = "event: record\ndata: a\ndata: \ndata: b\ndata: c\n\n";
    exchange(&mut socket, "GET /events HTTP/1.1\r\n\r\n", event).await;
    drop(socket);
    echo.left.notified().await;
}

#[tokio::test]
async fn the_client_sends_several_requests_and_bounds_the_response() {
    use crate::http_client::{HttpClient, encode_segment};
    let address = start(Arc::default()).await;
    let url = format!("http://{address}/{}", encode_segment("a/b ä"));
    let client = HttpClient::new(Default::default(), 100);
    for _ in 0..2 {
        let answer = client.send(Method::POST, &url, &[], Bytes::from("xy")).await.unwrap();
        assert_eq!(answer.body, r#"["a/b ä"] [] 2;"#);
    }
    let client = HttpClient::new(Default::default(), 5);
    assert!(client.send(Method::GET, &url, &[], Bytes::new()).await.is_err());
}

#[test]
fn a_cookie_is_found_among_others() {
    let mut request = HttpRequest::new(Method::GET, "/").unwrap();
    let cookies = HeaderValue::from_bytes(b"a=\xff; session=x=y; b=2").unwrap();
    request.headers.insert(header::COOKIE, cookies);
    assert_eq!((request.cookie("session"), request.cookie("c")), (Some("x=y"), None));
}
