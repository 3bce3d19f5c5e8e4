//! The configs of the schema registry.

use ottla_common::cluster_tree::Endpoint;
use ottla_common::net::host_of;
use ottla_common::protected_mode::REGISTRY;
use ottla_common::security_protocol::SecurityProtocol;
use ottla_common::topic_name::is_valid_name;
use ottla_common::types::is_internal_name;

use super::{Problem, Read};
use crate::config::typed_values::TypedValues as _;

const LISTEN: &str = "schema.registry.listen";
const PROTOCOL: &str = "schema.registry.security.protocol";
const URL: &str = "schema.registry.advertised.url";
const TOPIC: &str = "schema.registry.topic";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryConfig {
    /// `host:port`; `None` if this broker does not serve the registry.
    pub listen: Option<String>,
    /// The listener whose `ssl.*` and `sasl.*` configs apply: the broker's first one, or
    /// [`REGISTRY`] if the registry has a protocol of its own.
    pub secured_as: String,
    pub protocol: SecurityProtocol,
    pub advertised_url: Option<String>,
    /// Further names that requests may have in their `Host` header.
    pub hosts: Vec<String>,
    pub topic: String,
    pub replication_factor: i16,
    /// `schema.registry.user.bytes.max`.
    pub user_bytes_max: u64,
}

impl RegistryConfig {
    pub(super) fn read(read: &Read<'_>, listeners: &[Endpoint]) -> Self {
        let (listen, own) = (read.optional(LISTEN), read.optional(PROTOCOL));
        let (secured_as, protocol) = match (&own, listeners.first()) {
            (None, Some(first)) => (first.listener.as_str(), first.security_protocol.as_str()),
            _ => (REGISTRY, own.as_deref().unwrap_or_default()),
        };
        let (advertised_url, topic) = (read.optional(URL), read.text(TOPIC));
        let has_port = |address: &String| {
            address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
        };
        let is_url = |url: &String| url.starts_with("http://") || url.starts_with("https://");
        let is_name_taken = listeners.iter().any(|end| end.listener == REGISTRY);
        for (is_fine, key, reason) in [
            (
                listen.as_ref().is_none_or(has_port),
                LISTEN,
                "expected host:port, as in 0.0.0.0:8081",
            ),
            (listen.is_none() || !is_name_taken, LISTEN, "another listener is named REGISTRY"),
            (
                advertised_url.as_ref().is_none_or(is_url),
                URL,
                "must begin with http:// or https://",
            ),
            (
                is_valid_name(&topic) && !is_internal_name(&topic),
                TOPIC,
                "must be a valid topic name, and not that of an internal topic",
            ),
        ] {
            read.checked(if is_fine { Ok(()) } else { Err(Problem::new(key, reason)) });
        }
        Self {
            listen,
            secured_as: secured_as.to_owned(),
            // A protocol that is unknown has been reported already.
            protocol: protocol.parse().unwrap_or(SecurityProtocol::Plaintext),
            advertised_url,
            hosts: read.list("schema.registry.hosts"),
            topic,
            user_bytes_max: read.u64("schema.registry.user.bytes.max"),
            replication_factor: i16::try_from(read.i64("schema.registry.topic.replication.factor"))
                .unwrap_or(i16::MAX),
        }
    }

    /// `listeners`, and the registry's if it has `ssl.*` and `sasl.*` configs of its own.
    pub(super) fn with(&self, listeners: &[Endpoint]) -> Vec<Endpoint> {
        let own = self.listen.as_ref().filter(|_| self.secured_as == REGISTRY).map(|at| Endpoint {
            listener: REGISTRY.to_owned(),
            host: host_of(at).to_owned(),
            port: 0,
            security_protocol: self.protocol.to_string(),
        });
        listeners.iter().cloned().chain(own).collect()
    }
}
