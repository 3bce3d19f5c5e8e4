//! A TCP proxy between a client and a server. Tests use it to delay and cut connections.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The state of the proxied network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetworkState {
    /// Requests are held back; connections stay open.
    pub requests_wait: bool,
    /// Replies are held back; connections stay open.
    pub replies_wait: bool,
    /// Counts how often all connections were cut.
    cuts: u64,
}

/// A proxy for one server. It stops when this is dropped.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    state: watch::Sender<NetworkState>,
    accepting: tokio::task::JoinHandle<()>,
}

impl Proxy {
    pub async fn start(server: SocketAddr) -> std::io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let state = watch::Sender::new(NetworkState::default());
        let states = state.clone();
        let accepting = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(carry(client, server, states.subscribe()));
            }
        });
        Ok(Self { address, state, accepting })
    }

    /// The address for clients.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Holds back everything that clients send, or delivers it.
    pub fn hold_requests(&self, wait: bool) {
        self.state.send_modify(|state| state.requests_wait = wait);
    }

    /// Holds back everything that the server sends, or delivers it.
    pub fn hold_replies(&self, wait: bool) {
        self.state.send_modify(|state| state.replies_wait = wait);
    }

    /// Closes all connections. Data that is held back is lost.
    pub fn cut(&self) {
        self.state.send_modify(|state| state.cuts += 1);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
        self.cut();
    }
}

/// Forwards one connection until either side closes it or the next `cut`.
async fn carry(client: TcpStream, server: SocketAddr, mut state: watch::Receiver<NetworkState>) {
    let Ok(server) = TcpStream::connect(server).await else { return };
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    let (client_reads, client_writes) = client.into_split();
    let (server_reads, server_writes) = server.into_split();
    let cuts = state.borrow().cuts;
    let waits = Arc::new(state.clone());
    let requests = pump(client_reads, server_writes, waits.clone(), |w| w.requests_wait);
    let replies = pump(server_reads, client_writes, waits, |w| w.replies_wait);
    tokio::select! {
        () = requests => {}
        () = replies => {}
        _ = state.wait_for(|state| state.cuts != cuts) => {}
    }
}

/// Copies one direction, and pauses while `waits` is true.
async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    state: Arc<watch::Receiver<NetworkState>>,
    waits: fn(&NetworkState) -> bool,
) {
    let mut state = watch::Receiver::clone(&state);
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let Ok(count @ 1..) = from.read(&mut buffer).await else { return };
        if state.wait_for(|state| !waits(state)).await.is_err() {
            return;
        }
        let Some(bytes) = buffer.get(..count) else { return };
        if to.write_all(bytes).await.is_err() {
            return;
        }
    }
}
