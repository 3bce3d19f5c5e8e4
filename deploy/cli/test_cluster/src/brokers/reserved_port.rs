//! A port that stays a broker's own while the broker is down. Connections to it are then refused,
//! and the system does not hand it out as a free port, so no client reaches another test's cluster.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpSocket;

pub(super) struct ReservedPort {
    pub number: u16,
    /// Bound, and not listening.
    socket: Option<TcpSocket>,
}

impl ReservedPort {
    /// 0 chooses a free port.
    pub(super) fn new(number: u16) -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, number)))?;
        Ok(Self { number: socket.local_addr()?.port(), socket: Some(socket) })
    }

    /// Lets the broker bind the port. Only Linux allows that beside our socket.
    pub(super) fn lend(&mut self) {
        if !cfg!(target_os = "linux") {
            self.socket = None;
        }
    }

    /// Call it once the broker has closed its listener.
    pub(super) fn take_back(&mut self) {
        if self.socket.is_none() {
            self.socket = Self::new(self.number).ok().and_then(|port| port.socket);
        }
    }
}
