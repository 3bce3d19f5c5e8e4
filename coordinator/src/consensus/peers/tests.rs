//! Tests with members that connect over real sockets.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{MemberId, Uuid};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use super::{PeerOptions, PeerSecurity, Peers, Receiver, WireMessage};
use crate::limits::PEER_HANDSHAKES_MAX;

mod tls;

impl WireMessage for String {
    fn size(&self) -> usize {
        self.len()
    }
}

#[derive(Debug, PartialEq)]
enum Heard {
    Said(MemberId, String),
    Connected(MemberId),
    Disconnected(MemberId),
}

struct TestReceiver {
    cluster_id: Option<Uuid>,
    heard: mpsc::UnboundedSender<Heard>,
}

impl Receiver<String> for TestReceiver {
    fn cluster_id(&self) -> Option<Uuid> {
        self.cluster_id
    }

    async fn received(&self, from: MemberId, message: String) {
        let _ = self.heard.send(Heard::Said(from, message));
    }

    fn connected(&self, to: MemberId) {
        let _ = self.heard.send(Heard::Connected(to));
    }

    fn disconnected(&self, to: MemberId) {
        let _ = self.heard.send(Heard::Disconnected(to));
    }
}

struct Member {
    peers: Peers<String, TestReceiver>,
    heard: mpsc::UnboundedReceiver<Heard>,
    address: String,
    shutdown: Shutdown,
}

impl Member {
    async fn start(id: u64, key: &str, cluster_id: Option<Uuid>) -> Self {
        Self::start_with(id, key, cluster_id, PeerSecurity::default()).await
    }

    async fn start_with(
        id: u64,
        key: &str,
        cluster_id: Option<Uuid>,
        security: PeerSecurity,
    ) -> Self {
        let listener = ottla_common::net::bind("127.0.0.1:0").await.unwrap();
        let address = listener.address().to_string();
        let (heard, hears) = mpsc::unbounded_channel();
        let key = key.as_bytes().into();
        let options =
            PeerOptions { member_id: MemberId(id), address: address.clone(), key, security };
        let shutdown = Shutdown::new();
        let receiver = Arc::new(TestReceiver { cluster_id, heard });
        let peers = Peers::start(options, listener, receiver, &shutdown);
        Self { peers, heard: hears, address, shutdown }
    }

    fn meet(&self, others: &[(u64, &Member)]) {
        let others = others.iter().map(|(id, other)| (MemberId(*id), other.address.clone()));
        self.peers.set_members(&others.collect());
    }

    fn says(&self, to: u64, message: &str) -> bool {
        let is_taken = self.peers.send(MemberId(to), message.to_owned());
        self.peers.flush();
        is_taken
    }

    async fn hears(&mut self, expected: Heard) {
        assert_eq!(self.heard.recv().await, Some(expected));
    }

    async fn stop(self) {
        self.shutdown.finish(std::time::Duration::from_secs(10)).await;
    }
}

#[tokio::test]
async fn members_hear_each_other_in_order_and_again_after_one_was_away() {
    let (mut one, mut two) = (Member::start(1, "k", None).await, Member::start(2, "k", None).await);
    one.meet(&[(2, &two)]);
    two.meet(&[(1, &one)]);
    one.hears(Heard::Connected(MemberId(2))).await;
    two.hears(Heard::Connected(MemberId(1))).await;
    for number in 0..1_000 {
        assert!(one.says(2, &number.to_string()));
    }
    for number in 0..1_000 {
        two.hears(Heard::Said(MemberId(1), number.to_string())).await;
    }
    // Messages to an unknown member are rejected.
    assert!(!one.says(3, "x"));
    two.peers.set_members(&BTreeMap::new());
    one.hears(Heard::Disconnected(MemberId(2))).await;
    two.hears(Heard::Disconnected(MemberId(1))).await;
    assert!(!two.says(1, "x"));
    two.meet(&[(1, &one)]);
    two.hears(Heard::Connected(MemberId(1))).await;
    one.hears(Heard::Connected(MemberId(2))).await;
    assert!(two.says(1, "again"));
    one.hears(Heard::Said(MemberId(2), "again".to_owned())).await;
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn what_a_socket_does_not_take_at_once_arrives_in_its_order() {
    let (mut one, mut two) = (Member::start(1, "k", None).await, Member::start(2, "k", None).await);
    one.meet(&[(2, &two)]);
    two.meet(&[(1, &one)]);
    one.hears(Heard::Connected(MemberId(2))).await;
    two.hears(Heard::Connected(MemberId(1))).await;
    let said = |number: usize| {
        number.to_string().repeat(if number.is_multiple_of(3) { 1 } else { 40_000 })
    };
    for number in 0..100 {
        assert!(one.says(2, &said(number)));
    }
    for number in 0..100 {
        two.hears(Heard::Said(MemberId(1), said(number))).await;
    }
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn cve_2018_8012_a_member_without_proof_cannot_join() {
    let cluster = |byte| Some(Uuid([byte; 16]));
    let mut one = Member::start(1, "key", cluster(1)).await;
    let wrong_key = Member::start(2, "Key", cluster(1)).await;
    let other_cluster = Member::start(3, "key", cluster(2)).await;
    let unknown = Member::start(4, "key", None).await;
    let mut right = Member::start(5, "key", None).await;
    let (two, three) = ((2, &wrong_key), (3, &other_cluster));
    one.meet(&[two, three, (5, &right)]);
    for member in [&wrong_key, &other_cluster, &unknown, &right] {
        member.meet(&[(1, &one)]);
    }
    right.hears(Heard::Connected(MemberId(1))).await;
    one.hears(Heard::Connected(MemberId(5))).await;
    // By now each of them has been refused at least once, since their pauses are short.
    for (member, id) in [(&wrong_key, 2), (&other_cluster, 3), (&unknown, 4)] {
        assert!(!member.says(1, "x"));
        assert!(!one.peers.is_connected(MemberId(id)));
    }
    assert!(right.says(1, "hello"));
    one.hears(Heard::Said(MemberId(5), "hello".to_owned())).await;
    for member in [one, wrong_key, other_cluster, unknown, right] {
        member.stop().await;
    }
}

#[tokio::test]
async fn a_member_that_nobody_has_named_is_answered_if_it_belongs_to_the_ensemble() {
    let cluster_id = Some(Uuid([1; 16]));
    let mut one = Member::start(1, "key", cluster_id).await;
    let mut added = Member::start(4, "key", cluster_id).await;
    added.meet(&[(1, &one)]);
    added.hears(Heard::Connected(MemberId(1))).await;
    one.hears(Heard::Connected(MemberId(4))).await;
    assert!(one.says(4, "who are you?"));
    added.hears(Heard::Said(MemberId(1), "who are you?".to_owned())).await;
    // It stays connected when the membership changes, until it is part of it.
    one.peers.set_members(&BTreeMap::new());
    assert!(one.peers.is_connected(MemberId(4)));
    one.stop().await;
    added.stop().await;
}

#[tokio::test]
async fn a_member_that_nobody_has_named_is_not_dialled_for_ever() {
    let cluster_id = Some(Uuid([1; 16]));
    let mut one = Member::start(1, "key", cluster_id).await;
    let added = Member::start(4, "key", cluster_id).await;
    added.meet(&[(1, &one)]);
    one.hears(Heard::Connected(MemberId(4))).await;
    added.stop().await;
    let forgotten = async {
        while one.peers.shared.is_member(MemberId(4)) {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), forgotten).await.unwrap();
    assert!(one.peers.shared.unlisted.lock().is_empty(), "its place is free again");
    one.stop().await;
}

#[tokio::test]
async fn many_who_say_nothing_keep_no_member_out() {
    let (mut one, mut two) = (Member::start(1, "k", None).await, Member::start(2, "k", None).await);
    let mut silent = Vec::new();
    for _ in 0..2 * PEER_HANDSHAKES_MAX {
        silent.push(TcpStream::connect(&one.address).await.unwrap());
    }
    two.meet(&[(1, &one)]);
    one.meet(&[(2, &two)]);
    two.hears(Heard::Connected(MemberId(1))).await;
    one.hears(Heard::Connected(MemberId(2))).await;
    // The first one was closed, the last one is still open.
    assert_eq!(silent[0].read(&mut [0]).await.unwrap(), 0);
    let last = silent.last_mut().unwrap();
    assert!(last.read(&mut [0]).now_or_never().is_none());
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn strangers_get_a_closed_connection() {
    let one = Member::start(1, "key", None).await;
    for said in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &[0xff; 64],
        &[0, 0, 0, 1, 0xc0],
        &[0, 0, 0, 0],
        &[0, 0, 4, 0, 0xdd, 0xff, 0xff, 0xff, 0xff],
    ] {
        let mut stream = TcpStream::connect(&one.address).await.unwrap();
        stream.write_all(said).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut answer = Vec::new();
        // The connection is closed, or reset if not everything was read.
        let _ = stream.read_to_end(&mut answer).await;
        assert_eq!(answer, b"");
    }
    one.stop().await;
}
