//! Opens all outgoing TCP connections: of servers, commands, mirrors and the HTTP client.
//!
//! A caller first resolves an address, which has its own timeout, and then starts its timer for the
//! connection. The addresses of a name are tried in parallel, a short delay apart (RFC 8305), so
//! that one which drops packets does not use up that time.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::address::split_host_port;
use super::lookup::look_up;

/// How long an attempt runs alone before the next address is tried too.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// The limit of [`await_lookups`], and so what a name that hangs costs. The C library gives each
/// silent name server 5 s, and this allows for two.
const LOOKUPS_WAIT: Duration = Duration::from_secs(12);

/// A host and a port, with the addresses that the host had just now.
#[derive(Clone, Debug)]
pub struct ResolvedAddress {
    host: String,
    addresses: Vec<SocketAddr>,
}

/// Looks up the host of `host:port`.
pub async fn resolve(address: &str) -> io::Result<ResolvedAddress> {
    let (host, port) = split_host_port(address)?;
    Ok(ResolvedAddress { host: host.to_owned(), addresses: look_up(host, port).await? })
}

/// Waits for the lookups of several addresses, so that a timer that starts afterwards does not
/// count them: the results of slow lookups are kept.
pub async fn await_lookups(addresses: &[String]) {
    let _ = timeout(LOOKUPS_WAIT, join_all(addresses.iter().map(|each| resolve(each)))).await;
}

impl ResolvedAddress {
    /// As it was written, for TLS. An IPv6 address has no brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the first connection that succeeds, with `TCP_NODELAY`. The caller limits the time.
    pub async fn connect(&self) -> io::Result<TcpStream> {
        let stream = race(alternating(&self.addresses), TcpStream::connect).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}

/// Takes turns between the two families, since usually a whole family is unreachable.
fn alternating(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let mut seen = [0_usize; 2];
    let mut ranked: Vec<_> = addresses
        .iter()
        .map(|address| {
            let rank = &mut seen[usize::from(address.is_ipv6())];
            *rank += 1;
            (*rank, *address)
        })
        .collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, address)| address).collect()
}

/// Starts the next attempt when one fails or is slow. If all fail, returns the first error that is
/// about the server, and not about a family that this machine lacks.
async fn race<T, A: Future<Output = io::Result<T>>>(
    addresses: Vec<SocketAddr>,
    attempt: impl Fn(SocketAddr) -> A,
) -> io::Result<T> {
    use io::ErrorKind::{ConnectionRefused, HostUnreachable, TimedOut};
    let (mut waiting, mut running) = (addresses.into_iter(), FuturesUnordered::new());
    let mut errors: Vec<io::Error> = Vec::new();
    loop {
        running.extend(waiting.next().map(&attempt));
        let delay = if waiting.as_slice().is_empty() { Duration::MAX } else { ATTEMPT_DELAY };
        match timeout(delay, running.next()).await {
            Ok(Some(Ok(connected))) => return Ok(connected),
            Ok(Some(Err(error))) => errors.push(error),
            Ok(None) => break,
            Err(_slow) => {}
        }
    }
    let is_local =
        |error: &io::Error| !matches!(error.kind(), ConnectionRefused | HostUnreachable | TimedOut);
    let error = errors.into_iter().min_by_key(is_local);
    Err(error.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into()))
}

#[cfg(test)]
mod tests {
    use io::ErrorKind::{ConnectionRefused, NetworkUnreachable};

    use super::*;

    fn list(hosts: &str) -> Vec<SocketAddr> {
        hosts.split(' ').map(|host| SocketAddr::new(host.parse().unwrap(), 1)).collect()
    }

    #[test]
    fn the_families_take_turns_and_the_preferred_one_begins() {
        let order = alternating(&list("::1 ::2 ::3 192.0.2.1 192.0.2.2"));
        assert_eq!(order, list("::1 192.0.2.1 ::2 192.0.2.2 ::3"));
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_that_is_silent_does_not_hold_up_the_next() {
        let attempt = async |address: SocketAddr| match address.is_ipv6() {
            true => std::future::pending().await,
            false => Ok(address),
        };
        let connected = race(list("::1 ::2 192.0.2.1 192.0.2.2"), attempt).await;
        assert_eq!([connected.unwrap()], *list("192.0.2.1"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_address_is_awaited_when_the_others_have_failed() {
        let attempt = async |address: SocketAddr| {
            if address.is_ipv4() {
                return Err(ConnectionRefused.into());
            }
            tokio::time::sleep(10 * ATTEMPT_DELAY).await;
            Ok(address)
        };
        assert!(race(list("::1 192.0.2.1"), attempt).await.unwrap().is_ipv6());
    }

    #[tokio::test]
    async fn the_servers_refusal_is_reported_before_a_missing_family() {
        let attempt = async |address: SocketAddr| -> io::Result<()> {
            Err(if address.is_ipv6() { NetworkUnreachable } else { ConnectionRefused }.into())
        };
        for hosts in ["::1 192.0.2.1", "192.0.2.1 ::1"] {
            assert_eq!(race(list(hosts), attempt).await.unwrap_err().kind(), ConnectionRefused);
        }
    }
}
