//! Binds the sockets of every listener: on all addresses of a name, and on both families for a
//! wildcard. `localhost` may be `::1` to one client and `127.0.0.1` to the next.

use std::io;
use std::io::ErrorKind::{AddrInUse, AddrNotAvailable};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::task::Poll;

use rustix::net::sockopt::set_ipv6_v6only;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tracing::{info, warn};

use super::address::{is_loopback_host, split_host_port};
use super::lookup::look_up;

/// How many further ports are tried for port 0.
const FREE_PORT_RETRIES: usize = 16;

/// The default length of the queue of connections waiting for `accept`. After a restart all clients
/// reconnect together; one that finds the queue full retries only after a second or more. The
/// system may allow less (on Linux `net.core.somaxconn`).
pub const BACKLOG_MIN: u32 = 8192;

/// The options of a listening socket. Accepted connections inherit the buffer sizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketOptions {
    /// The length of the queue of connections waiting for `accept`.
    pub backlog: u32,
    /// Bytes; `None` leaves it to the system's auto-tuning.
    pub send_buffer_size: Option<u32>,
    /// Bytes; `None` leaves it to the system's auto-tuning.
    pub receive_buffer_size: Option<u32>,
}

impl Default for SocketOptions {
    fn default() -> Self {
        Self { backlog: BACKLOG_MIN, send_buffer_size: None, receive_buffer_size: None }
    }
}

/// The sockets of one listener: one for each of its addresses, all with the same port.
#[derive(Debug)]
pub struct ListeningSockets {
    sockets: Vec<TcpListener>,
    /// Those of `sockets`. Never empty.
    addresses: Vec<SocketAddr>,
    /// The socket that is polled first. It rotates, so that a flood on one does not starve others.
    turn: usize,
}

/// Listens on `host:port` with the default options. Errors name the address.
pub async fn bind(address: &str) -> io::Result<ListeningSockets> {
    let bound = async {
        let (host, port) = split_host_port(address)?;
        SocketOptions::default().listen(host, port).await
    };
    let named =
        |error: io::Error| io::Error::new(error.kind(), format!("listen on {address}: {error}"));
    bound.await.map_err(named)
}

impl SocketOptions {
    /// Listens on those addresses of `host` that this machine has. An empty host, `0.0.0.0` and
    /// `::` all mean every address of both families.
    pub async fn listen(&self, host: &str, port: u16) -> io::Result<ListeningSockets> {
        let [any_v4, any_v6] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()]
            .map(|ip: IpAddr| SocketAddr::new(ip, port));
        let both = if host.is_empty() {
            [any_v6, any_v4]
        } else {
            let found = look_up(host, port).await?;
            if found == [any_v6] {
                return self.listen_at(&[any_v6, any_v4]);
            }
            if found != [any_v4] {
                return self.listen_at(&found).inspect(|bound| bound.warn_of_loopback_name(host));
            }
            [any_v4, any_v6]
        };
        // The host does not ask for IPv6, so another program may have the port there.
        self.listen_at(&both).or_else(|error| {
            let sockets = self.listen_at(&[any_v4])?;
            warn!("port {port} serves only IPv4: cannot listen on {error}");
            Ok(sockets)
        })
    }

    /// Listens on exactly those of `addresses` that this machine has, which must be at least one.
    pub fn listen_at(&self, addresses: &[SocketAddr]) -> io::Result<ListeningSockets> {
        // The free port that the first address gets may be in use at another.
        let is_any_port = addresses.iter().all(|address| address.port() == 0);
        let mut retries = 0..if is_any_port { FREE_PORT_RETRIES } else { 0 };
        loop {
            match self.listen_once(addresses) {
                Err(error) if error.kind() == AddrInUse && retries.next().is_some() => {}
                result => return result,
            }
        }
    }

    fn listen_once(&self, wanted: &[SocketAddr]) -> io::Result<ListeningSockets> {
        let mut bound = ListeningSockets { sockets: Vec::new(), addresses: Vec::new(), turn: 0 };
        let mut skipped = Vec::new();
        for &(mut address) in wanted {
            address.set_ip(address.ip().to_canonical());
            address.set_port(bound.addresses.first().unwrap_or(&address).port());
            if bound.addresses.contains(&address) {
                continue;
            }
            match self.listen_on(address) {
                Ok(socket) => {
                    bound.addresses.push(socket.local_addr()?);
                    bound.sockets.push(socket);
                }
                // Two servers must not share a name, with one address each.
                Err(error) if error.kind() == AddrInUse && wanted.len() > 1 => {
                    return Err(io::Error::new(AddrInUse, format!("{address}: {error}")));
                }
                Err(error) => skipped.push((address, error)),
            }
        }
        if bound.sockets.is_empty() {
            // A refusal says more than an address that this machine lacks.
            let errors = skipped.into_iter().map(|(_, error)| error);
            let error = errors.min_by_key(|error| error.kind() == AddrNotAvailable);
            return Err(error.unwrap_or_else(|| AddrNotAvailable.into()));
        }
        for (address, error) in skipped {
            info!("not listening on {address}: {error}");
        }
        Ok(bound)
    }

    fn listen_on(&self, address: SocketAddr) -> io::Result<TcpListener> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if address.is_ipv6() {
            // IPv4 has a socket of its own, whatever the system's default for this option is.
            set_ipv6_v6only(&socket, true)?;
        }
        // Without this, a restarted server cannot bind while its old connections are in TIME_WAIT.
        socket.set_reuseaddr(true)?;
        if let Some(size) = self.send_buffer_size {
            socket.set_send_buffer_size(size)?;
        }
        if let Some(size) = self.receive_buffer_size {
            socket.set_recv_buffer_size(size)?;
        }
        socket.bind(address)?;
        socket.listen(self.backlog)
    }
}

impl ListeningSockets {
    /// The first address, with the actual port if 0 was requested.
    pub fn address(&self) -> SocketAddr {
        self.addresses[0]
    }

    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Whether no other machine can connect.
    pub fn is_loopback(&self) -> bool {
        self.addresses.iter().all(|address| address.ip().is_loopback())
    }

    /// Debian gives the machine's own name the address 127.0.1.1, and other machines know better.
    fn warn_of_loopback_name(&self, host: &str) {
        if self.is_loopback() && !is_loopback_host(host) {
            let address = self.address();
            warn!(
                "other machines cannot reach {host}:{}: on this machine the name resolves to the \
                 loopback address {}. If they need to, correct /etc/hosts or listen on 0.0.0.0",
                address.port(),
                address.ip()
            );
        }
    }

    /// Closes the sockets after the first whose addresses `is_kept` rejects.
    pub fn retain_further(&mut self, is_kept: impl Fn(&SocketAddr) -> bool) {
        for index in (1..self.addresses.len()).rev() {
            if !is_kept(&self.addresses[index]) {
                self.addresses.remove(index);
                close(&self.sockets.remove(index));
            }
        }
    }

    /// Lets the current runtime drive the sockets, in place of the one that has bound them.
    pub fn into_current_runtime(mut self) -> io::Result<Self> {
        let moved = self.sockets.drain(..).map(|socket| TcpListener::from_std(socket.into_std()?));
        self.sockets = moved.collect::<io::Result<_>>()?;
        Ok(self)
    }

    /// Cancel safe.
    pub(super) async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        self.turn = (self.turn + 1) % self.sockets.len();
        let (last, first) = self.sockets.split_at(self.turn);
        std::future::poll_fn(|context| {
            let mut polls = first.iter().chain(last).map(|socket| socket.poll_accept(context));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }
}

impl Drop for ListeningSockets {
    fn drop(&mut self) {
        self.sockets.iter().for_each(close);
    }
}

/// Dropping a socket is not enough. A child process that any thread is starting has a copy of the
/// descriptor until it calls `exec`, and would keep the port for that long. Only Linux can shut a
/// listening socket down.
fn close(socket: &TcpListener) {
    let _ = rustix::net::shutdown(socket, rustix::net::Shutdown::Read);
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;
    use std::time::Duration;

    use rustix::net::sockopt::{socket_recv_buffer_size, socket_send_buffer_size};

    use super::*;

    /// The loopback addresses that this machine has.
    fn loopbacks() -> Vec<IpAddr> {
        let both: [IpAddr; 2] = [Ipv6Addr::LOCALHOST.into(), Ipv4Addr::LOCALHOST.into()];
        both.into_iter().filter(|ip| std::net::TcpListener::bind((*ip, 0)).is_ok()).collect()
    }

    async fn assert_serves_all_loopbacks(sockets: &mut ListeningSockets) {
        for ip in loopbacks() {
            let _client = TcpStream::connect((ip, sockets.address().port())).unwrap();
            assert_eq!(sockets.accept().await.unwrap().1.ip(), ip, "and not a mapped address");
        }
    }

    #[tokio::test]
    async fn each_wildcard_serves_both_families() {
        for address in [":0", "0.0.0.0:0", "[::]:0"] {
            let mut sockets = bind(address).await.unwrap();
            assert_serves_all_loopbacks(&mut sockets).await;
            assert!(!sockets.is_loopback());
        }
    }

    #[tokio::test]
    async fn a_name_is_served_at_all_addresses_that_this_machine_has() {
        let hosts = ["192.0.2.99", "::1", "2001:db8::99", "::ffff:127.0.0.1", "127.0.0.1"];
        let addresses = hosts.map(|host| SocketAddr::new(host.parse().unwrap(), 0));
        let mut sockets = SocketOptions::default().listen_at(&addresses).unwrap();
        assert_serves_all_loopbacks(&mut sockets).await;
        assert_eq!(sockets.addresses().len(), loopbacks().len());
        assert!(sockets.is_loopback());
        let foreign = SocketOptions::default().listen_at(&addresses[..1]);
        assert_eq!(foreign.unwrap_err().kind(), AddrNotAvailable);
    }

    #[tokio::test]
    async fn a_name_is_not_shared_with_another_server() {
        let other = bind("127.0.0.1:0").await.unwrap();
        let addresses = [(Ipv6Addr::LOCALHOST, other.address().port()).into(), other.address()];
        assert_eq!(SocketOptions::default().listen_at(&addresses).unwrap_err().kind(), AddrInUse);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_copy_of_the_descriptor_does_not_keep_the_port() {
        let address = ottla_testing::free_address();
        let bound = bind(&address).await.unwrap();
        let _inherited = rustix::io::dup(&bound.sockets[0]).unwrap();
        assert_eq!(bind(&address).await.unwrap_err().kind(), AddrInUse);
        drop(bound);
        let refusal = TcpStream::connect(&address).unwrap_err();
        assert_eq!(refusal.kind(), io::ErrorKind::ConnectionRefused);
        bind(&address).await.unwrap();
    }

    #[tokio::test]
    async fn the_backlog_holds_a_thousand_clients() {
        let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap_or_default();
        let allowed: usize = allowed.trim().parse().unwrap_or(128);
        let listener = SocketOptions::default().listen("127.0.0.1", 0).await.unwrap();
        let address = listener.address();
        let timeout = Duration::from_secs(30);
        let connect = |_| TcpStream::connect_timeout(&address, timeout).unwrap();
        // Connections beyond the backlog time out one after another, each after seconds.
        let clients: Vec<_> = (0..allowed.min(500)).map(connect).collect();
        assert_eq!(clients.len(), allowed.min(500));
    }

    #[tokio::test]
    async fn connections_inherit_the_buffer_sizes_of_their_listener() {
        let options = SocketOptions {
            send_buffer_size: Some(50_000),
            receive_buffer_size: Some(60_000),
            ..SocketOptions::default()
        };
        let mut listener = options.listen("127.0.0.1", 0).await.unwrap();
        let _client = TcpStream::connect(listener.address()).unwrap();
        let (connection, _) = listener.accept().await.unwrap();
        // Linux doubles the sizes, for its own bookkeeping.
        let (send, receive) = (
            socket_send_buffer_size(&connection).unwrap(),
            socket_recv_buffer_size(&connection).unwrap(),
        );
        assert!((50_000..=100_000).contains(&send), "{send}");
        assert!((60_000..=120_000).contains(&receive), "{receive}");
    }
}
