//! Addresses as text: `host:port`, with an IPv6 address in brackets. Nothing here looks up a name.

use std::io;
use std::net::IpAddr;

/// `host:port`, with an IPv6 address in brackets.
pub fn host_port(host: &str, port: impl std::fmt::Display) -> String {
    let needs_brackets = host.contains(':') && !host.starts_with('[');
    if needs_brackets { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// The host of `host:port`; an IPv6 address without its brackets.
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

pub(super) fn split_host_port(address: &str) -> io::Result<(&str, u16)> {
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    let invalid = || io::Error::new(io::ErrorKind::InvalidInput, "expected host:port");
    Ok((host_of(address), port.ok_or_else(invalid)?))
}

/// Whether a host name or an IP address is this machine's loopback.
pub fn is_loopback_host(host: &str) -> bool {
    match host.parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback(),
        Err(_) => host.eq_ignore_ascii_case("localhost"),
    }
}
