//! Many clients that compete for the memory of requests and for file descriptors.

use futures_util::future::join_all;

use super::*;
use crate::network::descriptors::Descriptors;

const MIB: usize = 1 << 20;

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn requests_that_arrive_side_by_side_are_served_in_turn() {
    let server = Server::with_budget(ConnectionRules::default(), MemoryBudget::new(2 * MIB)).await;
    let clients = (0..16).map(async |id| {
        let mut client = server.connect().await;
        let bytes = [request(id, &vec![SILENT; 900_000]), request(id, &[ECHO])].concat();
        for piece in bytes.chunks(30_000) {
            client.write_all(piece).await.unwrap();
            tokio::task::yield_now().await;
            assert!(server.budget.used() <= 2 * MIB);
        }
        read_reply(&mut client).await.0
    });
    assert_eq!(join_all(clients).await, (0..16).collect::<Vec<_>>());
}

#[tokio::test]
async fn an_idle_sender_loses_its_memory_to_a_request_that_waits() {
    // Only the rule for contended memory can end the idle connection.
    let rules = ConnectionRules { frame_timeout: limits::IDLE_TIMEOUT, ..Default::default() };
    let server = Server::with_budget(rules, MemoryBudget::new(MIB)).await;
    let bytes = request(1, &vec![ECHO; MIB - 100]);
    let mut idle = server.connect().await;
    idle.write_all(&bytes[..MIB / 2]).await.unwrap();
    until(|| server.budget.used() > MIB / 2).await;
    let mut other = server.connect().await;
    other.write_all(&request(2, &[ECHO; 5000])).await.unwrap();
    assert_eq!(read_reply(&mut other).await.0, 2);
    assert!(is_closed(&mut idle).await);
}

#[tokio::test]
async fn the_wait_for_memory_does_not_count_against_a_request() {
    let server = Server::with_budget(ConnectionRules::default(), MemoryBudget::new(MIB)).await;
    let mut holder = server.connect().await;
    holder.write_all(&request(1, &vec![LATER; MIB - 100])).await.unwrap();
    server.fake.wait_for(1).await;
    let (mut waiter, bytes) = (server.connect().await, request(2, &vec![ECHO; 100_000]));
    waiter.write_all(&bytes[..20_000]).await.unwrap();
    until(|| server.budget.waiting() == 1).await;
    tokio::time::pause();
    tokio::time::sleep(limits::FRAME_TIMEOUT * 2).await;
    tokio::time::resume();
    server.fake.releases.add_permits(1);
    waiter.write_all(&bytes[20_000..]).await.unwrap();
    assert_eq!(read_reply(&mut waiter).await.0, 2);
}

#[tokio::test]
async fn only_brokers_keep_a_descriptor_beyond_the_share_of_clients() {
    let defaults = ListenerConfig::new("test", MemoryBudget::new(MIB), UnreadReplies::new(MIB));
    let descriptors = Descriptors::new(40);
    let server = Server::with_config(ListenerConfig { descriptors, ..defaults }).await;
    let served = async |behaviour| {
        let mut client = server.connect().await;
        client.write_all(&request(1, &[behaviour])).await.unwrap();
        read_reply(&mut client).await;
        client
    };
    let mut clients = join_all((0..24).map(|_| served(ECHO))).await;
    let (mut broker, mut late) = (served(BROKER).await, served(ECHO).await);
    assert!(is_closed(&mut server.connect().await).await);
    assert!(is_closed(&mut late).await);
    for kept in [&mut broker, &mut clients[0]] {
        kept.write_all(&request(2, &[ECHO])).await.unwrap();
        assert_eq!(read_reply(kept).await.0, 2);
    }
}
