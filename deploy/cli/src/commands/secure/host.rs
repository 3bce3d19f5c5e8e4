//! A server's name or IP address, as certificates, folders and addresses need it.

use ottla_common::net::host_port;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// Contains only the characters of DNS names and IP addresses, so it is safe as a file name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Host(String);

impl FromStr for Host {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if let Ok(address) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
            return match address.is_unspecified() {
                true => Err("no client can connect to this address".to_owned()),
                false => Ok(Self(address.to_string())),
            };
        }
        let is_label = |label: &str| {
            (1..=63).contains(&label.len())
                && !label.starts_with('-')
                && label.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
        };
        match text.len() <= 253 && text.split('.').all(is_label) {
            true => Ok(Self(text.to_ascii_lowercase())),
            false => Err("expected a host name or an IP address, without a port".to_owned()),
        }
    }
}

impl Host {
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// The address to which others connect.
    pub(crate) fn address(&self, port: u16) -> String {
        host_port(&self.0, port)
    }

    /// The address to bind: all interfaces, since a name may belong to a load balancer or resolve
    /// to loopback on the machine itself. Loopback hosts stay on loopback.
    pub(crate) fn listen_address(&self, port: u16) -> String {
        match self.0.parse::<IpAddr>() {
            Ok(address) if address.is_loopback() => self.address(port),
            Ok(IpAddr::V6(_)) => format!("[::]:{port}"),
            Err(_) if self.0 == "localhost" => format!("127.0.0.1:{port}"),
            _ => format!("0.0.0.0:{port}"),
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_a_name_or_an_address_and_never_a_path() {
        let host = |text: &str| text.parse::<Host>();
        assert_eq!(host("Kafka-1.example").unwrap().address(1), "kafka-1.example:1");
        assert_eq!(host("[2001:db8::1]").unwrap().address(1), "[2001:db8::1]:1");
        assert_eq!(host("192.0.2.1").unwrap().listen_address(1), "0.0.0.0:1");
        assert_eq!(host("127.0.0.2").unwrap().listen_address(1), "127.0.0.2:1");
        for wrong in ["", "..", "a/b", "a:9092", "0.0.0.0", "a b", "*.example"] {
            assert!(host(wrong).is_err(), "{wrong}");
        }
    }
}
