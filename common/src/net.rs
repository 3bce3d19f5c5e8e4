//! A TCP listener that enforces connection limits and survives errors of `accept`. Brokers,
//! coordinator members and the monitoring server accept their connections through it.
//!
//! It counts connections, in total and per address, and closes those over a limit immediately, so
//! that the peer sees a refusal instead of a hang. Some slots are reserved for the loopback
//! address, so that an administrator on the machine still gets in when all others are taken. When
//! the process runs out of file descriptors, the listener waits and tries again.
//!
//! Several listeners can share limits, and then count together. Limits can change while the
//! listeners run; open connections stay, even if there are now more than allowed.

mod connection_limits;
mod sockets;

use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};

pub use connection_limits::{
    ConnectionCounts, ConnectionLimits, ConnectionPermit, LimitKeys, SharedLimits,
};
pub use sockets::{BACKLOG_MIN, SocketOptions};

/// The shortest and the longest wait after a failed `accept`.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// A TCP listener with connection limits.
#[derive(Debug)]
pub struct Listener {
    listener: TcpListener,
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

/// The host of `host:port`; an IPv6 address without its brackets.
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Whether a host name or an IP address is this machine's loopback. Looks nothing up.
pub fn is_loopback_host(host: &str) -> bool {
    match host.parse::<std::net::IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback(),
        Err(_) => host.eq_ignore_ascii_case("localhost"),
    }
}

/// Binds the first address that `address` (`host:port`; an empty host means all addresses) resolves
/// to and that can be bound. Errors name the address.
pub async fn bind(address: &str) -> io::Result<TcpListener> {
    let named =
        |error: io::Error| io::Error::new(error.kind(), format!("listen on {address}: {error}"));
    let options = SocketOptions::default();
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    if host.is_empty() {
        // One socket for both families if the system has IPv6, else one for IPv4.
        let port = port.parse().map_err(|_| named(io::ErrorKind::InvalidInput.into()))?;
        let every = SocketAddr::from(([0_u16; 8], port));
        let every_v4 = SocketAddr::from(([0_u8; 4], port));
        return options.listen_on(every).or_else(|_| options.listen_on(every_v4)).map_err(named);
    }
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in lookup_host(address).await.map_err(named)? {
        match options.listen_on(address) {
            Ok(listener) => return Ok(listener),
            Err(error) => failure = error,
        }
    }
    Err(named(failure))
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
    pub fn new(listener: TcpListener, limits: ConnectionLimits, keys: LimitKeys) -> Self {
        Self::sharing(listener, SharedLimits::new(limits, keys))
    }

    /// Listens with limits shared with other listeners.
    pub fn sharing(listener: TcpListener, limits: SharedLimits) -> Self {
        Self { listener, limits, own_limits: None, backoff: BACKOFF_MIN }
    }

    /// Adds a second set of limits, such as those of this listener alone.
    pub fn within(mut self, own_limits: SharedLimits) -> Self {
        self.own_limits = Some(own_limits);
        self
    }

    /// The address that it listens on, with the actual port if 0 was requested.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    pub fn counts(&self) -> ListenerCounts {
        ListenerCounts(self.limits.clone())
    }

    /// Returns the next connection within the limits. Never fails. Cancel safe: the caller can drop
    /// the future, for instance on a stop signal, without losing a connection.
    pub async fn accept(&mut self) -> (TcpStream, SocketAddr, ConnectionPermit) {
        loop {
            let (stream, mut peer) = match self.listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    self.after_failure(&error).await;
                    continue;
                }
            };
            self.backoff = BACKOFF_MIN;
            // On `[::]`, IPv4 peers arrive as `::ffff:a.b.c.d`. Limits, quotas and ACLs name them
            // as `a.b.c.d`.
            peer.set_ip(peer.ip().to_canonical());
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

impl Drop for Listener {
    fn drop(&mut self) {
        // Closing the socket is not enough. A child process that any thread is starting has a copy
        // of the descriptor until it calls `exec`, and would keep the port for that long. Only
        // Linux can shut a listening socket down.
        let _ = rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Read);
    }
}

/// `host:port`, with an IPv6 address in brackets.
pub fn host_port(host: &str, port: impl std::fmt::Display) -> String {
    let needs_brackets = host.contains(':') && !host.starts_with('[');
    if needs_brackets { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    async fn listener(limits: ConnectionLimits) -> (Listener, SocketAddr) {
        let listener = Listener::new(bind("127.0.0.1:0").await.unwrap(), limits, LimitKeys::NONE);
        let address = listener.local_addr().unwrap();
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

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_copy_of_the_descriptor_does_not_keep_the_port() {
        let address = ottla_testing::free_address();
        let bound = bind(&address).await.unwrap();
        let _inherited = rustix::io::dup(&bound).unwrap();
        let listener = Listener::new(bound, ConnectionLimits::NONE, LimitKeys::NONE);
        assert_eq!(bind(&address).await.unwrap_err().kind(), io::ErrorKind::AddrInUse);
        drop(listener);
        let refusal = TcpStream::connect(&address).await.unwrap_err();
        assert_eq!(refusal.kind(), io::ErrorKind::ConnectionRefused);
        bind(&address).await.unwrap();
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
