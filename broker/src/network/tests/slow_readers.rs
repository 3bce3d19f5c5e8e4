//! Clients that request large responses without reading them, and other clients of the same broker.

use std::task::{Context, Waker};

use super::*;
use crate::network::frame_writer::FrameWriter;
use crate::network::transport::Transport;
use crate::network::unread_replies::MemoryLeft;

const MIB: usize = 1 << 20;

async fn server_with_room(size_max: usize) -> Server {
    let budget = MemoryBudget::new(64 << 20);
    Server::with_memory(ConnectionRules::default(), budget, UnreadReplies::new(size_max)).await
}

/// A client that requests 20 large responses and reads none.
async fn slow_reader(server: &Server) -> TcpStream {
    let mut client = server.connect().await;
    let requests: Vec<u8> = (0..20).flat_map(|id| request(id, &[LARGE])).collect();
    client.write_all(&requests).await.unwrap();
    client
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_readers_together_hold_a_bounded_memory_and_are_closed() {
    let server = server_with_room(8 * MIB).await;
    let mut slow = Vec::new();
    for _ in 0..24 {
        slow.push(slow_reader(&server).await);
    }
    let mut peak = 0;
    // The last few are closed only after half a minute, so in the short form they leave before.
    let closed = ottla_testing::short_or_full(8, 24);
    while server.connections.counts().open > 0 || server.unread.closed() < closed {
        if server.unread.closed() >= closed {
            slow.clear();
        }
        peak = peak.max(server.unread.size());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    // Each thread may be about to add a response when the last memory is taken.
    assert!(peak <= (8 + 2) * MIB + 64 * 1024, "{peak} bytes");
    assert_eq!(server.unread.size(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_clients_are_served_when_slow_readers_have_taken_all_memory() {
    let server = server_with_room(2 * MIB).await;
    let mut slow = Vec::new();
    while server.unread.supply() != MemoryLeft::Exhausted {
        slow.push(slow_reader(&server).await);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let mut client = server.connect().await;
    client.write_all(&request(7, &[ECHO])).await.unwrap();
    assert_eq!(read_reply(&mut client).await.0, 7);
    assert!(server.unread.closed() > 0);
}

#[tokio::test]
async fn a_client_that_reads_gets_all_replies_that_it_pipelined_though_memory_is_scarce() {
    let server = server_with_room(2 * MIB).await;
    let mut client = server.connect().await;
    let requests: Vec<u8> = (0..50).flat_map(|id| request(id, &[LARGE])).collect();
    client.write_all(&requests).await.unwrap();
    for id in 0..50 {
        let (answered, body) = read_reply(&mut client).await;
        assert_eq!((answered, body.len()), (id, MIB));
    }
}

#[tokio::test]
async fn requests_are_pipelined_while_there_is_memory_for_replies() {
    let server = server_with_room(2 * MIB).await;
    let mut client = server.connect().await;
    let requests: Vec<u8> = (0..50).flat_map(|id| request(id, &[LATER])).collect();
    client.write_all(&requests).await.unwrap();
    server.fake.wait_for(50).await;
    server.fake.releases.add_permits(50);
    for id in 0..50 {
        assert_eq!(read_reply(&mut client).await.0, id);
    }
}

#[tokio::test]
async fn a_client_that_reads_a_little_of_a_full_socket_makes_progress() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let mut transport = Transport::Plain(listener.accept().await.unwrap().0);
    let mut writer = FrameWriter::default();
    writer.push(reply(1, vec![Segment::Bytes(vec![0; 64 * MIB].into())]));
    // Writes when a connection would check on its client. Returns whether that made progress.
    let mut advances = async || {
        tokio::time::sleep(limits::SUPPLY_CHECK_INTERVAL).await;
        let (before, mut context) = (writer.steady_at(), Context::from_waker(Waker::noop()));
        assert!(writer.poll_write(&mut context, &mut transport).is_pending());
        writer.steady_at() > before
    };
    while advances().await {}
    // Far less than a third of the kernel's buffer.
    client.read_exact(&mut vec![0; MIB / 4]).await.unwrap();
    let progress = async { while !advances().await {} };
    tokio::time::timeout(Duration::from_secs(60), progress).await.unwrap();
}

#[tokio::test]
async fn a_followers_requests_are_read_while_its_responses_wait_for_the_link() {
    let server = server_with_room(100 * MIB).await;
    let mut follower = server.connect().await;
    follower.write_all(&request(0, &[FOLLOWER])).await.unwrap();
    let requests: Vec<u8> = (1..20).flat_map(|id| request(id, &[LARGE])).collect();
    follower.write_all(&requests).await.unwrap();
    tokio::time::timeout(Duration::from_secs(20), server.fake.wait_for(20)).await.unwrap();
}
