//! Runs a client against a minimal member.

use bytes::BytesMut;
use futures_util::{SinkExt, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::codec::Framed;

use super::super::admin_client::{AdminClient, AdminError};
use super::super::codec::{MessageCodec, encode_frame};
use super::super::protocol::admin::{AdminReply, AdminRequestFrame, AdminResponse, BackupPiece};
use super::super::protocol::{
    ClientHello, FRAME_SIZE_MAX, PREAMBLE, PROTOCOL_VERSION, RequestFrame, ServerHello,
    SessionGrant, SnapshotNode, Stat,
};
use super::super::subscription::{Subscription, SubscriptionEvent};
use super::*;
use crate::types::MemberId;

/// Grants a session to the next client, whose requests are of type `T`.
async fn accept<T>(listener: &TcpListener) -> Framed<TcpStream, MessageCodec<T>> {
    let (mut stream, _) = listener.accept().await.unwrap();
    stream.set_nodelay(true).unwrap();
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
    frames.map_codec(|_| MessageCodec::<T>::new())
}

/// Pauses the clock, sends one byte a second, and then stays silent. It never stops ticking, so
/// that the clock cannot jump to a timeout while a byte is on its way.
async fn trickle(mut stream: TcpStream, frames: &[impl serde::Serialize]) {
    let mut bytes = BytesMut::new();
    for frame in frames {
        encode_frame(frame, FRAME_SIZE_MAX, &mut bytes).unwrap();
    }
    tokio::time::pause();
    loop {
        if !bytes.is_empty() {
            stream.write_all(&bytes.split_to(1)).await.unwrap();
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Answers a subscription with pages of one node. Each takes several minutes.
async fn serve_slow_snapshot(listener: TcpListener, pages: usize) {
    let mut frames = accept::<RequestFrame>(&listener).await;
    let RequestFrame { xid, .. } = frames.next().await.unwrap().unwrap();
    let zxid = Zxid(1);
    let result = Ok(Response::Subscribed { resumed: false });
    frames.send(ServerFrame::Reply { xid, zxid, result }).await.unwrap();
    let page = |number: usize| {
        let node =
            SnapshotNode { path: format!("/{number}"), data: vec![0; 100], stat: Stat::default() };
        ServerFrame::Snapshot { subscription: xid, zxid, nodes: vec![node], last: number == pages }
    };
    let snapshot: Vec<_> = (1..=pages).map(page).collect();
    trickle(frames.into_inner(), &snapshot).await;
}

#[tokio::test]
async fn a_request_fails_if_the_session_has_expired() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let client = Client::start(ClientConfig::new(vec![address], "test"));
    let answering = async {
        let mut frames = accept::<RequestFrame>(&listener).await;
        let RequestFrame { xid, .. } = frames.next().await.unwrap().unwrap();
        let result = Err(CoordinationError::SessionExpired);
        frames.send(ServerFrame::Reply { xid, zxid: Zxid(2), result }).await.unwrap();
    };
    let (asked, ()) = tokio::join!(client.get("/a"), answering);
    assert_eq!(asked, Err(CoordinationError::SessionExpired.into()));
}

#[tokio::test]
async fn only_a_client_without_a_member_counts_as_disconnected() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let client = Client::start(ClientConfig::new(vec![address], "test"));
    let connection = accept::<RequestFrame>(&listener).await;
    client.connected().await.unwrap();
    let mut disconnected = std::pin::pin!(client.until_disconnected_for(Duration::ZERO));
    assert!(futures_util::poll!(&mut disconnected).is_pending());
    drop((connection, listener));
    disconnected.await;
    assert_eq!(client.session_id(), None);
}

#[tokio::test]
async fn a_client_stays_with_a_member_whose_page_is_still_arriving() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let client = Client::start(ClientConfig::new(vec![address], "test"));
    let mut subscription = Subscription::open(&client, "/");
    let event = tokio::select! {
        event = subscription.next() => event,
        () = serve_slow_snapshot(listener, 1) => unreachable!(),
    };
    assert!(matches!(event, Some(SubscriptionEvent::Snapshot { .. })));
}

#[tokio::test]
async fn a_snapshot_may_outlast_its_timeout_while_pages_arrive() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let client = Client::start(ClientConfig::new(vec![address], "test"));
    let mut subscription = Subscription::open(&client, "/");
    let reading = async {
        let timeout = Duration::from_secs(600);
        let event = subscription.next_unless_stalled(timeout).await.unwrap();
        assert!(matches!(event, Some(SubscriptionEvent::Snapshot { .. })));
        assert!(subscription.next_unless_stalled(Duration::from_secs(5)).await.is_err());
    };
    tokio::select! {
        () = reading => {}
        () = serve_slow_snapshot(listener, 10) => unreachable!(),
    }
}

#[tokio::test]
async fn a_backup_times_out_only_when_the_member_is_silent() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let piece = BackupPiece { records: vec![0; 100], ..BackupPiece::default() };
    let answering = async {
        let mut frames = accept::<AdminRequestFrame>(&listener).await;
        let AdminRequestFrame { xid, .. } = frames.next().await.unwrap().unwrap();
        let result = Ok(AdminResponse::Backup(piece.clone()));
        trickle(frames.into_inner(), &[AdminReply { xid, result }]).await;
    };
    let asking = async {
        let mut member = AdminClient::connect(&address, Duration::from_secs(60)).await.unwrap();
        assert_eq!(member.backup_piece().await.unwrap(), piece);
        assert!(matches!(member.backup_piece().await, Err(AdminError::TimedOut)));
    };
    tokio::select! {
        () = asking => {}
        () = answering => unreachable!(),
    }
}
