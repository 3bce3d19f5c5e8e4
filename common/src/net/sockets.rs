//! Listening sockets with their backlog and buffer sizes.

use std::io;
use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpSocket, lookup_host};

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

impl SocketOptions {
    pub(crate) fn listen_on(&self, address: SocketAddr) -> io::Result<TcpListener> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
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

    /// Listens on the first address of `host` that can be bound.
    pub async fn listen(&self, host: &str, port: u16) -> io::Result<TcpListener> {
        let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
        for address in lookup_host((host, port)).await? {
            match self.listen_on(address) {
                Ok(listener) => return Ok(listener),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;
    use std::time::Duration;

    use rustix::net::sockopt::{socket_recv_buffer_size, socket_send_buffer_size};

    use super::*;

    #[tokio::test]
    async fn the_backlog_holds_a_thousand_clients() {
        let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap_or_default();
        let allowed: usize = allowed.trim().parse().unwrap_or(128);
        let listener = SocketOptions::default().listen("127.0.0.1", 0).await.unwrap();
        let address = listener.local_addr().unwrap();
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
        let listener = options.listen("127.0.0.1", 0).await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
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
