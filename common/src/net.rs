//! The one way to listen, and the one way to dial. `sockets` binds and `dial` connects; both get
//! the addresses of a name from `lookup`. All servers accept their connections through
//! [`Listener`], which enforces connection limits and survives errors of `accept`.
//!
//! It counts connections, in total and per address, and closes those over a limit immediately, so
//! that the peer sees a refusal instead of a hang. Some slots are reserved for the loopback
//! address, so that an administrator on the machine still gets in when all others are taken. When
//! the process runs out of file descriptors, the listener waits and tries again.
//!
//! Several listeners can share limits, and then count together. Limits can change while the
//! listeners run; open connections stay, even if there are now more than allowed.

mod address;
mod connection_limits;
mod dial;
mod lookup;
mod sockets;

use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use tokio::net::{TcpSocket, TcpStream};

pub use address::{host_of, host_port, is_loopback_host};
pub use connection_limits::{
    ConnectionCounts, ConnectionLimits, ConnectionPermit, LimitKeys, SharedLimits,
};
pub use dial::{ResolvedAddress, await_lookups, resolve};
pub use lookup::{SLOW_LOOKUP, look_up};
pub use sockets::{BACKLOG_MIN, ListeningSockets, SocketOptions, bind};

/// The shortest and the longest wait after a failed `accept`.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// A TCP listener with connection limits.
#[derive(Debug)]
pub struct Listener {
    sockets: ListeningSockets,
    limits: SharedLimits,
    /// Limits that apply to this listener alone, besides the shared ones.
    own_limits: Option<SharedLimits>,
    backoff: Duration,
}

/// Reads the connection counts of a [`Listener`] from elsewhere.
#[derive(Clone, Debug)]
pub struct ListenerCounts(SharedLimits);

impl ListenerCounts {
    pub fn get(&self) -> ConnectionCounts {
        self.0.counts()
    }

    /// See [`SharedLimits::recent_refusal`].
    pub fn recent_refusal(&self) -> Option<String> {
        self.0.recent_refusal()
    }
}

/// Ports outside of Linux's default range for outgoing connections, which begins at 32768.
pub const SERVERS_PORTS: Range<u16> = 22_000..32_700;

/// The first of `count` consecutive free ports of the loopback address within [`SERVERS_PORTS`],
/// searching from `from`. For servers that restart on the same port: while one is down, the system
/// cannot give its port to an outgoing connection, not even to that of a client trying to reach it.
pub fn free_ports(count: u16, from: u16) -> io::Result<u16> {
    let last = SERVERS_PORTS.end.saturating_sub(count);
    let mut first = from;
    for _ in SERVERS_PORTS.start..=last {
        if !(SERVERS_PORTS.start..=last).contains(&first) {
            first = SERVERS_PORTS.start;
        }
        match (first..first + count).find(|port| probe(*port).is_err()) {
            None => return Ok(first),
            Some(taken) => first = taken + 1,
        }
    }
    let reason = format!("no {count} free ports in a row in {SERVERS_PORTS:?}");
    Err(io::Error::new(io::ErrorKind::AddrInUse, reason))
}

/// Binds a port of the loopback address, and does not listen. A process that another thread is
/// starting holds a copy of the socket until its `exec`, and a listener would keep the port taken.
fn probe(port: u16) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(SocketAddr::from(([127_u8, 0, 0, 1], port)))?;
    Ok(socket)
}

impl Listener {
    /// Listens with limits that no other listener shares.
    pub fn new(sockets: ListeningSockets, limits: ConnectionLimits, keys: LimitKeys) -> Self {
        Self::sharing(sockets, SharedLimits::new(limits, keys))
    }

    /// Listens with limits shared with other listeners.
    pub fn sharing(sockets: ListeningSockets, limits: SharedLimits) -> Self {
        Self { sockets, limits, own_limits: None, backoff: BACKOFF_MIN }
    }

    /// Adds a second set of limits, such as those of this listener alone.
    pub fn within(mut self, own_limits: SharedLimits) -> Self {
        self.own_limits = Some(own_limits);
        self
    }

    pub fn sockets(&self) -> &ListeningSockets {
        &self.sockets
    }

    pub fn counts(&self) -> ListenerCounts {
        ListenerCounts(self.limits.clone())
    }

    /// Returns the next connection within the limits. Never fails. Cancel safe: the caller can drop
    /// the future, for instance on a stop signal, without losing a connection.
    pub async fn accept(&mut self) -> (TcpStream, SocketAddr, ConnectionPermit) {
        loop {
            let (stream, peer) = match self.sockets.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    self.after_failure(&error).await;
                    continue;
                }
            };
            self.backoff = BACKOFF_MIN;
            // IPv4 has its own sockets, so an address such as `::ffff:127.0.0.1` is forged.
            if peer.ip() != peer.ip().to_canonical() {
                continue;
            }
            // The peer waits for each response: filling a packet first (Nagle) only adds delay.
            let _ = stream.set_nodelay(true);
            // Detects peers that vanished without closing, which would otherwise keep their slots.
            let _ = rustix::net::sockopt::set_socket_keepalive(&stream, true);
            if let Some(permit) = self.admit(peer) {
                return (stream, peer, permit);
            }
        }
    }

    fn admit(&self, peer: SocketAddr) -> Option<ConnectionPermit> {
        // If the listener's own limits refuse, dropping this permit frees the shared slot.
        let permit = self.limits.place_for(peer)?;
        match &self.own_limits {
            Some(own_limits) => Some(permit.with(own_limits.place_for(peer)?)),
            None => Some(permit),
        }
    }

    /// Waits before the next `accept`, unless the error concerned a single peer's connection.
    async fn after_failure(&mut self, error: &io::Error) {
        use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset, Interrupted};
        if matches!(
            error.kind(),
            ConnectionAborted | ConnectionRefused | ConnectionReset | Interrupted
        ) {
            return;
        }
        if self.backoff == BACKOFF_MIN {
            tracing::warn!(%error, "cannot accept connections; retrying");
        }
        tokio::time::sleep(self.backoff).await;
        self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    async fn listener(limits: ConnectionLimits) -> (Listener, SocketAddr) {
        let listener = Listener::new(bind("127.0.0.1:0").await.unwrap(), limits, LimitKeys::NONE);
        let address = listener.sockets().address();
        (listener, address)
    }

    #[tokio::test]
    async fn a_connection_over_the_limit_is_closed_until_another_one_ends() {
        let limits = ConnectionLimits { connections_per_ip_max: 2, ..ConnectionLimits::NONE };
        let (mut listener, address) = listener(limits).await;
        let counts = listener.counts();
        let _one = TcpStream::connect(address).await.unwrap();
        let first = listener.accept().await;
        let _two = TcpStream::connect(address).await.unwrap();
        let _second = listener.accept().await;
        let mut three = TcpStream::connect(address).await.unwrap();
        // The third is refused while the listener waits for one that it can accept.
        let accepting = tokio::spawn(async move { listener.accept().await });
        assert_eq!(three.read(&mut [0]).await.unwrap(), 0);
        assert_eq!(counts.get(), ConnectionCounts { open: 2, refused: 1 });
        drop(first);
        let _four = TcpStream::connect(address).await.unwrap();
        let _fourth = accepting.await.unwrap();
        assert_eq!(counts.get(), ConnectionCounts { open: 2, refused: 1 });
    }

    #[tokio::test]
    async fn a_listener_enforces_its_own_and_the_shared_limits() {
        let at_most = |connections_max| {
            let limits = ConnectionLimits { connections_max, ..ConnectionLimits::NONE };
            SharedLimits::new(limits, LimitKeys::NONE)
        };
        let (shared, own) = (at_most(3), at_most(1));
        let bound = bind("127.0.0.1:0").await.unwrap();
        let listener = Listener::sharing(bound, shared.clone()).within(own.clone());
        let peer = SocketAddr::from(([192, 0, 2, 1], 9));
        let held = listener.admit(peer).unwrap();
        assert!(listener.admit(peer).is_none());
        assert_eq!((shared.counts().open, own.counts().open), (1, 1));
        drop(held);
        assert_eq!((shared.counts().open, own.counts().open), (0, 0));
        assert!(listener.admit(peer).is_some());
    }

    #[tokio::test]
    async fn an_error_of_bind_names_the_address() {
        let (_listener, address) = listener(ConnectionLimits::NONE).await;
        let error = bind(&address.to_string()).await.unwrap_err();
        assert!(error.to_string().contains(&address.to_string()), "{error}");
        assert!(bind("no.such.host.invalid:1").await.is_err());
        assert!(bind(":0").await.is_ok());
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_probe_that_is_still_open_leaves_its_port_to_a_server() {
        let inherited = probe(0).unwrap();
        let address = inherited.local_addr().unwrap();
        let _server = bind(&address.to_string()).await.unwrap();
        assert!(probe(address.port()).is_err());
    }

    #[test]
    fn free_ports_are_outside_of_the_range_for_outgoing_connections() {
        let first = free_ports(3, SERVERS_PORTS.start + 5_000).unwrap();
        let _listener = std::net::TcpListener::bind(("127.0.0.1", first + 1)).unwrap();
        let others = free_ports(2, first).unwrap();
        assert!(!(others..others + 2).contains(&(first + 1)));
        let last = free_ports(2, SERVERS_PORTS.end - 1).unwrap();
        assert!(SERVERS_PORTS.contains(&last) && SERVERS_PORTS.contains(&(last + 1)));
    }
}
