//! Ports for servers that need their address before they start, or that restart on it.
//!
//! A port from `bind("127.0.0.1:0")` does not serve for that: while nobody holds it, the system
//! gives it to another test's listener or outgoing connection.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use rustix::net::{AddressFamily, SocketType, bind, socket, sockopt};

/// Below the ports that the system gives out, and those that `ottla dev` chooses for itself.
const PORTS: Range<u16> = 10_000..22_000;

/// The start of the next search, so that a port is returned again only after all others.
static NEXT: Mutex<Option<u16>> = Mutex::new(None);

/// Returns the first of `count` consecutive unused ports of the loopback address.
///
/// # Panics
/// If there are none.
pub fn free_ports(count: u16) -> u16 {
    let mut next = NEXT.lock().unwrap_or_else(PoisonError::into_inner);
    // Test programs that run at the same time begin in different places.
    let from = next.unwrap_or_else(|| fastrand::u16(PORTS));
    let found = (from..PORTS.end)
        .chain(PORTS.start..from)
        .find(|first| first + count <= PORTS.end && (*first..first + count).all(is_free));
    let first = found.unwrap_or_else(|| panic!("no {count} free ports in a row in {PORTS:?}"));
    *next = Some(first + count);
    first
}

/// Returns an unused port of the loopback address.
///
/// # Panics
/// If there is none.
pub fn free_port() -> u16 {
    free_ports(1)
}

/// Returns `127.0.0.1:PORT` with an unused port.
///
/// # Panics
/// If there is none.
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// Does not listen: a process that another thread is starting inherits the socket, and a listener
/// would keep the port taken.
fn is_free(port: u16) -> bool {
    let probe = || {
        let probe = socket(AddressFamily::INET, SocketType::STREAM, None)?;
        sockopt::set_socket_reuseaddr(&probe, true)?;
        bind(&probe, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, port))
    };
    probe().is_ok()
}
