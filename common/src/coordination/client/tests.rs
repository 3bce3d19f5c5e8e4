//! Runs a client against a minimal member.

use futures_util::{SinkExt, StreamExt};
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio_util::codec::Framed;

use super::super::codec::MessageCodec;
use super::super::protocol::{
    ClientHello, PREAMBLE, PROTOCOL_VERSION, RequestFrame, ServerHello, SessionGrant,
};
use super::*;
use crate::types::MemberId;

#[tokio::test]
async fn a_request_fails_if_the_session_has_expired() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let client = Client::start(ClientConfig::new(vec![address], "test"));
    let answering = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_exact(&mut [0; PREAMBLE.len()]).await.unwrap();
        let mut frames = Framed::new(stream, MessageCodec::<ClientHello>::new());
        frames.next().await.unwrap().unwrap();
        let grant = SessionGrant {
            session_id: SessionId(1),
            password: Vec::new(),
            session_timeout_ms: 60_000,
            disconnect_grace_ms: 60_000,
            zxid: Zxid(1),
        };
        let (version, member_id) = (PROTOCOL_VERSION, MemberId(1));
        frames.send(ServerHello::new(version, member_id, Ok(grant))).await.unwrap();
        let mut frames = frames.map_codec(|_| MessageCodec::<RequestFrame>::new());
        let RequestFrame { xid, .. } = frames.next().await.unwrap().unwrap();
        let result = Err(CoordinationError::SessionExpired);
        frames.send(ServerFrame::Reply { xid, zxid: Zxid(2), result }).await.unwrap();
    };
    let (asked, ()) = tokio::join!(client.get("/a"), answering);
    assert_eq!(asked, Err(CoordinationError::SessionExpired.into()));
}
