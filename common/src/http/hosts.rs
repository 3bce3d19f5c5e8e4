//! Keeps web pages from using a server through their visitor's browser. A loopback peer proves
//! nothing: any page can send a request to `localhost` (its `Origin` gives it away), or let its own
//! name resolve to this machine (its `Host` does).

use std::net::IpAddr;

use crate::net::is_loopback_host;

/// The names under which a server may be addressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hosts(Option<Vec<String>>);

/// How a request addresses the server.
pub(super) struct Addressed<'a> {
    pub host: Option<&'a str>,
    pub origin: Option<&'a str>,
    /// The address that the peer has dialled.
    pub own: IpAddr,
    pub is_tls: bool,
}

impl Hosts {
    /// `localhost`, loopback addresses, the address that the peer has dialled, and `names`, whose
    /// ports do not count. `*` admits every `Host`. An `Origin` must be the server's own.
    pub fn named(names: &[String]) -> Self {
        Self(Some(names.iter().map(|name| name_of(name).to_owned()).collect()))
    }

    /// For a server that takes no changes and is addressed under any name.
    pub fn unchecked() -> Self {
        Self(None)
    }

    /// Says why a request is refused, if it is.
    pub(super) fn check(&self, request: &Addressed<'_>) -> Result<(), String> {
        let Some(names) = &self.0 else { return Ok(()) };
        if let Some(name) = request.host.map(name_of) {
            let is_own = |address: IpAddr| address.to_canonical() == request.own.to_canonical();
            let is_known = is_loopback_host(name)
                || name.parse().is_ok_and(is_own)
                || names.iter().any(|known| known == "*" || known.eq_ignore_ascii_case(name));
            if !is_known {
                return Err(format!("{name:?} is not among the host names of this server"));
            }
        }
        let Some(origin) = request.origin else { return Ok(()) };
        // A proxy may have ended the browser's TLS.
        let plain = || origin.strip_prefix("http://").filter(|_| !request.is_tls);
        match origin.strip_prefix("https://").or_else(plain).zip(request.host) {
            Some((authority, host)) if authority.eq_ignore_ascii_case(host) => Ok(()),
            _ => Err(format!("pages of {origin:?} may not use this server")),
        }
    }
}

/// The name or address in `host[:port]`.
fn name_of(host: &str) -> &str {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split_once(']').map_or(host, |(address, _)| address),
        None if host.parse::<IpAddr>().is_ok() => host,
        None => host.split_once(':').map_or(host, |(name, _)| name),
    };
    name.strip_suffix('.').unwrap_or(name)
}
