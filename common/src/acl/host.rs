//! The host of an ACL: all hosts, an IP address, or a CIDR range.
//!
//! Addresses are compared as numbers, so every spelling of an IPv6 address matches. Names are never
//! resolved: an ACL with a host name is stored, as in Kafka, and matches no client.

use std::fmt;
use std::net::IpAddr;

use super::WILDCARD;

/// Two patterns are equal if their texts are: filters find an ACL by the text that created it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPattern {
    text: String,
    range: Option<Range>,
}

/// IPv4 addresses are mapped into IPv6, so that a client matches whichever socket accepted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Range {
    network: u128,
    mask: u128,
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

impl Range {
    fn parse(text: &str) -> Option<Self> {
        if text == WILDCARD {
            return Some(Self { network: 0, mask: 0 });
        }
        let (address, length) = text.split_once('/').map_or((text, None), |(a, l)| (a, Some(l)));
        let address: IpAddr = address.parse().ok()?;
        let width: u32 = if address.is_ipv4() { 32 } else { 128 };
        let length = length.map_or(Some(width), |length| length.parse().ok())?;
        let mask = u128::MAX.checked_shl(width.checked_sub(length)?).unwrap_or(0);
        Some(Self { network: bits(address) & mask, mask })
    }
}

impl HostPattern {
    pub fn new(text: impl Into<String>) -> Self {
        let text = text.into();
        Self { range: Range::parse(&text), text }
    }

    pub fn any() -> Self {
        Self::new(WILDCARD)
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// False for host names and malformed ranges.
    pub fn can_match(&self) -> bool {
        self.range.is_some()
    }

    pub fn matches(&self, address: IpAddr) -> bool {
        self.range.is_some_and(|range| bits(address) & range.mask == range.network)
    }
}

impl fmt::Display for HostPattern {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&self.text)
    }
}
