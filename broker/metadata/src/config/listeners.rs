//! Parses the configs of listeners: `listeners`, `advertised.listeners`,
//! `listener.security.protocol.map` (KIP-103), and the limits of single listeners.

use std::collections::BTreeMap;

use ottla_common::cluster_tree::Endpoint;
use ottla_common::security_protocol::SecurityProtocol;

use super::{BrokerLayers, keys};

/// The prefix of configs that apply to a single listener.
const PREFIX: &str = "listener.name.";

/// The limits of a single listener, in addition to those for all listeners together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OwnListenerLimits {
    /// `listener.name.<listener>.max.connections`.
    pub max_connections: Option<u32>,
    /// `listener.name.<listener>.max.connection.creation.rate`, per second.
    pub max_connection_creation_rate: Option<u32>,
}

/// The limits of single listeners, by lower-case listener name.
pub fn own_limits(layers: &BrokerLayers<'_>) -> BTreeMap<String, OwnListenerLimits> {
    let mut found: BTreeMap<String, OwnListenerLimits> = BTreeMap::new();
    let set = layers.iter().flat_map(|(_, layer)| layer);
    for (name, text) in set {
        let Some(rest) = name.strip_prefix(PREFIX) else { continue };
        let Ok(number) = text.trim().parse() else { continue };
        let Some((listener, key)) = rest.split_once('.') else { continue };
        let is_rate = match key {
            "max.connections" => false,
            "max.connection.creation.rate" => true,
            _ => continue,
        };
        let limits = found.entry(listener.to_ascii_lowercase()).or_default();
        let OwnListenerLimits { max_connections, max_connection_creation_rate } = limits;
        let limit = if is_rate { max_connection_creation_rate } else { max_connections };
        // The first layer has the highest precedence.
        limit.get_or_insert(number);
    }
    found
}

/// Looks up the configs of one listener, which may override those of the broker (KIP-103).
#[derive(Clone, Copy)]
pub(crate) struct ListenerKeys<'a> {
    pub layers: &'a BrokerLayers<'a>,
    pub listener: &'a str,
}

impl<'a> ListenerKeys<'a> {
    /// The text of `listener.name.<listener>.<key>`. For a config of one SASL mechanism, `key` is
    /// `<mechanism>.<key>`. Letter case does not matter.
    pub(crate) fn prefixed(&self, key: &str) -> Option<&'a str> {
        let name = format!("{PREFIX}{}.{key}", self.listener);
        let mut set = self.layers.iter().flat_map(|(_, layer)| layer);
        set.find(|(other, _)| other.eq_ignore_ascii_case(&name)).map(|(_, text)| text.as_str())
    }

    /// The text of the prefixed key, else that of the plain key, else its default. An empty text
    /// counts as a value.
    pub(crate) fn text(&self, key: &str) -> Option<&'a str> {
        let plain = || self.layers.iter().find_map(|(_, layer)| layer.get(key)).map(String::as_str);
        self.prefixed(key).or_else(plain).or_else(|| keys::broker_key(key)?.default)
    }
}

/// The protocol of an endpoint that [`parse_listeners`] returned.
pub fn protocol_of(endpoint: &Endpoint) -> SecurityProtocol {
    // Parsing cannot fail for such an endpoint. For any other, require both TLS and a login.
    endpoint.security_protocol.parse().unwrap_or(SecurityProtocol::SaslSsl)
}

/// Parses `NAME:PROTOCOL,…` into a map from listener name to security protocol. The names of the
/// protocols themselves are always included.
pub(crate) fn parse_protocols(text: &str) -> Result<BTreeMap<String, String>, String> {
    let own_names = SecurityProtocol::ALL.map(|one| (one.to_string(), one.to_string()));
    let mut protocols = BTreeMap::from(own_names);
    for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let (name, protocol) = entry
            .split_once(':')
            .ok_or_else(|| format!("{entry:?} is not of the form LISTENER:PROTOCOL"))?;
        let protocol: SecurityProtocol = protocol.parse()?;
        protocols.insert(name.trim().to_ascii_uppercase(), protocol.to_string());
    }
    Ok(protocols)
}

/// Parses `NAME://host:port,…`. An empty host means all interfaces, IPv6 addresses need brackets,
/// and port 0 means any free port. Names must be unique.
pub(crate) fn parse_listeners(
    text: &str,
    protocols: &BTreeMap<String, String>,
) -> Result<Vec<Endpoint>, String> {
    let mut endpoints: Vec<Endpoint> = Vec::new();
    for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let endpoint = parse_listener(entry, protocols)?;
        if endpoints.iter().any(|other| other.listener == endpoint.listener) {
            return Err(format!("the listener name {} is listed twice", endpoint.listener));
        }
        endpoints.push(endpoint);
    }
    if endpoints.is_empty() {
        return Err("there must be at least one listener".to_owned());
    }
    Ok(endpoints)
}

fn parse_listener(entry: &str, protocols: &BTreeMap<String, String>) -> Result<Endpoint, String> {
    let malformed = || format!("{entry:?} is not of the form NAME://host:port");
    let (name, address) = entry.split_once("://").ok_or_else(malformed)?;
    let (host, port) = address.rsplit_once(':').ok_or_else(malformed)?;
    let port = port.parse().map_err(|_| malformed())?;
    let host = match host.strip_prefix('[').map(|host| host.strip_suffix(']')) {
        Some(Some(inner)) => inner,
        Some(None) => return Err(malformed()),
        None if host.contains(':') => {
            return Err(format!("an IPv6 address needs brackets, unlike in {entry:?}"));
        }
        None => host,
    };
    let listener = name.to_ascii_uppercase();
    let security_protocol = protocols.get(&listener).ok_or_else(|| {
        format!("listener.security.protocol.map does not say what the listener {listener} speaks")
    })?;
    let (host, security_protocol) = (host.to_owned(), security_protocol.clone());
    Ok(Endpoint { listener, host, port, security_protocol })
}

/// Whether a host means all interfaces. Such a host is valid for listening, but clients cannot
/// connect to it.
pub(crate) fn is_any_host(host: &str) -> bool {
    matches!(host, "" | "0.0.0.0" | "::")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Overrides;

    fn listeners(text: &str) -> Result<Vec<(String, String, u16)>, String> {
        let protocols = parse_protocols("outside:ssl").unwrap();
        let parsed = parse_listeners(text, &protocols)?;
        Ok(parsed.into_iter().map(|end| (end.listener, end.host, end.port)).collect())
    }

    #[test]
    fn a_listener_has_the_limits_that_its_prefix_sets_and_run_time_wins() {
        let set = |pairs: &[(&str, &str)]| -> Overrides {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let file = set(&[
            ("listener.name.outside.max.connections", "100"),
            ("listener.name.OUTSIDE.max.connection.creation.rate", " 7 "),
            ("listener.name.inside.ssl.key.password", "5"),
            ("max.connections", "9"),
        ]);
        let own = set(&[("listener.name.outside.max.connections", "50")]);
        let layers = BrokerLayers { own: &own, all: &Overrides::new(), file: &file };
        let outside =
            OwnListenerLimits { max_connections: Some(50), max_connection_creation_rate: Some(7) };
        assert_eq!(own_limits(&layers), BTreeMap::from([("outside".to_owned(), outside)]));
    }

    #[test]
    fn addresses_of_all_kinds() {
        let end = |name: &str, host: &str, port| (name.to_owned(), host.to_owned(), port);
        assert_eq!(
            listeners("plaintext://:9092, OUTSIDE://[::1]:0").unwrap(),
            [end("PLAINTEXT", "", 9092), end("OUTSIDE", "::1", 0)]
        );
    }

    #[test]
    fn mistakes_are_named() {
        for (text, expected) in [
            ("", "at least one"),
            ("localhost:9092", "NAME://host:port"),
            ("PLAINTEXT://localhost", "NAME://host:port"),
            ("PLAINTEXT://localhost:70000", "NAME://host:port"),
            ("PLAINTEXT://::1:9092", "brackets"),
            ("INSIDE://localhost:9092", "listener.security.protocol.map"),
            ("PLAINTEXT://a:1,PLAINTEXT://b:2", "twice"),
        ] {
            let error = listeners(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
        assert!(parse_protocols("X:TLS").unwrap_err().contains("SASL_SSL"));
        assert!(parse_protocols("X").unwrap_err().contains("LISTENER:PROTOCOL"));
    }
}
