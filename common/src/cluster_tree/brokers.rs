//! The znodes of each broker: its registration and its log directories.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{InvalidValue, LogPosition, codec, decode, encode, invalid_content};
use crate::net::host_port;
use crate::types::{BrokerId, TopicId, Uuid};

/// The address of one of a broker's listeners.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Endpoint {
    /// The listener's name (`PLAINTEXT`, `INTERNAL`, …).
    pub listener: String,
    /// A host name or IP address. IPv6 addresses have no brackets here.
    pub host: String,
    pub port: u16,
    /// `PLAINTEXT`, `SSL`, `SASL_PLAINTEXT` or `SASL_SSL`.
    pub security_protocol: String,
}

/// A running broker. The node is ephemeral; its czxid is the broker epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerRegistration {
    /// One per listener.
    pub endpoints: Vec<Endpoint>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The feature levels that it supports, by feature name.
    pub features: BTreeMap<String, SupportedFeature>,
    /// Whether it is in a controlled shutdown. The controller then moves its leaderships to other
    /// brokers, and does not elect it for any partition.
    pub shutting_down: bool,
    /// Whether it has yet to load the keys of an OAuth provider, and so turns some clients away.
    pub awaits_keys: bool,
    /// Milliseconds since 1970. Only shown to people.
    pub registered_at_ms: i64,
    /// Unique names of the lock files in its log directories; a copied directory gets another name.
    /// A restarted broker that finds its own lock files here, and can lock them, knows that this
    /// process has ended. It need not wait for the session to expire.
    pub lock_files: Vec<String>,
    /// Whether its listeners take the Kafka clients that coordinators hand over.
    pub takes_handovers: bool,
    /// The listeners that serve other machines without a login. Only shown to people.
    pub open_listeners: Vec<String>,
    /// Whether it writes a [`LogReport`](super::LogReport) for partitions without a leader.
    pub reports_logs: bool,
    /// Whether it knows mirrored topics. A broker that does not would write to them.
    pub knows_mirrors: bool,
    /// Whether it knows ACLs for groups and roles. A broker that does not ignores their denials.
    pub knows_roles: bool,
    /// Whether one of its listeners reads groups from OAuth tokens.
    pub reads_groups: bool,
    /// Whether no listener takes such a token without the claims that hold the groups.
    pub requires_groups: bool,
    /// Whether its transaction coordinator keeps the outcomes that deleted topics are owed.
    pub keeps_outcomes: bool,
    /// Whether it writes a [`DiskReport`](super::DiskReport), and heeds those of others.
    pub watches_disks: bool,
    /// Whether it throttles the moves in [`MovePlans`](super::MovePlans), and as a leader lets a
    /// new replica join only with the uncommitted records.
    pub knows_moves: bool,
    /// Whether it obeys `retention.groups` and `retention.min.ms`.
    pub knows_holds: bool,
    pub log_dirs: RegisteredLogDirs,
    /// Whether it has a bucket. A broker without one cannot serve evicted records.
    pub has_bucket: bool,
}

/// What other brokers need to tell whether a broker takes new replicas. Empty for brokers of
/// release 0.1.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredLogDirs {
    /// Absolute.
    pub paths: Vec<String>,
    /// `cordoned.log.dirs` of its file, with absolute paths.
    pub cordoned: Vec<String>,
    /// One could not be opened. Since any log may be in it, the broker creates none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_incomplete: bool,
}

impl RegisteredLogDirs {
    fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupportedFeature {
    pub min_version: i16,
    pub max_version: i16,
}

/// [`BrokerRegistration`] in Kafka's JSON.
#[derive(Serialize, Deserialize)]
struct BrokerJson {
    version: i32,
    /// `host` and `port` repeat the PLAINTEXT endpoint, for tools that do not know `endpoints`.
    #[serde(default)]
    host: Option<String>,
    #[serde(default)]
    port: i32,
    #[serde(default)]
    jmx_port: i32,
    #[serde(default)]
    timestamp: String,
    endpoints: Vec<String>,
    #[serde(default)]
    listener_security_protocol_map: BTreeMap<String, String>,
    #[serde(default)]
    rack: Option<String>,
    #[serde(default)]
    features: BTreeMap<String, SupportedFeature>,
    #[serde(default)]
    shutting_down: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    awaits_keys: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    lock_files: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    takes_handovers: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    open_listeners: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    reports_logs: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    knows_mirrors: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    knows_roles: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    reads_groups: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    requires_groups: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    keeps_outcomes: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    watches_disks: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    knows_moves: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    knows_holds: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_bucket: bool,
    #[serde(default, skip_serializing_if = "RegisteredLogDirs::is_empty")]
    log_dirs: RegisteredLogDirs,
}

impl BrokerRegistration {
    /// The parent of all registrations.
    pub const PARENT: &str = "/brokers/ids";

    pub fn path(broker_id: BrokerId) -> String {
        format!("{}/{broker_id}", Self::PARENT)
    }

    pub fn encode(&self) -> Vec<u8> {
        let plaintext = self.endpoints.iter().find(|end| end.security_protocol == "PLAINTEXT");
        encode(&BrokerJson {
            version: 5,
            host: plaintext.map(|end| end.host.clone()),
            port: plaintext.map_or(-1, |end| i32::from(end.port)),
            jmx_port: -1,
            timestamp: self.registered_at_ms.to_string(),
            endpoints: self.endpoints.iter().map(endpoint_text).collect(),
            listener_security_protocol_map: self
                .endpoints
                .iter()
                .map(|end| (end.listener.clone(), end.security_protocol.clone()))
                .collect(),
            rack: self.rack.clone(),
            features: self.features.clone(),
            shutting_down: self.shutting_down,
            awaits_keys: self.awaits_keys,
            lock_files: self.lock_files.clone(),
            takes_handovers: self.takes_handovers,
            open_listeners: self.open_listeners.clone(),
            reports_logs: self.reports_logs,
            knows_mirrors: self.knows_mirrors,
            knows_roles: self.knows_roles,
            reads_groups: self.reads_groups,
            requires_groups: self.requires_groups,
            keeps_outcomes: self.keeps_outcomes,
            watches_disks: self.watches_disks,
            knows_moves: self.knows_moves,
            knows_holds: self.knows_holds,
            has_bucket: self.has_bucket,
            log_dirs: self.log_dirs.clone(),
        })
    }

    pub fn decode(data: &[u8]) -> Result<Self, InvalidValue> {
        let json: BrokerJson = decode(data)?;
        let protocols = &json.listener_security_protocol_map;
        let endpoints = json.endpoints.iter().map(|text| parse_endpoint(text, protocols));
        Ok(Self {
            endpoints: endpoints.collect::<Result<_, _>>()?,
            rack: json.rack,
            features: json.features,
            shutting_down: json.shutting_down,
            awaits_keys: json.awaits_keys,
            registered_at_ms: json.timestamp.parse().unwrap_or(0),
            lock_files: json.lock_files,
            takes_handovers: json.takes_handovers,
            open_listeners: json.open_listeners,
            reports_logs: json.reports_logs,
            knows_mirrors: json.knows_mirrors,
            knows_roles: json.knows_roles,
            reads_groups: json.reads_groups,
            requires_groups: json.requires_groups,
            keeps_outcomes: json.keeps_outcomes,
            watches_disks: json.watches_disks,
            knows_moves: json.knows_moves,
            knows_holds: json.knows_holds,
            has_bucket: json.has_bucket,
            log_dirs: json.log_dirs,
        })
    }
}

/// `LISTENER://host:port`, with an IPv6 address in brackets.
fn endpoint_text(endpoint: &Endpoint) -> String {
    let Endpoint { listener, host, port, .. } = endpoint;
    format!("{listener}://{}", host_port(host, port))
}

fn parse_endpoint(
    text: &str,
    protocols: &BTreeMap<String, String>,
) -> Result<Endpoint, InvalidValue> {
    let parts = text.split_once("://").and_then(|(listener, address)| {
        let (host, port) = address.rsplit_once(':')?;
        let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
        Some((listener, host, port.parse().ok()?))
    });
    let Some((listener, host, port)) = parts else {
        return invalid_content(format!(
            "invalid endpoint {text:?}: expected LISTENER://host:port"
        ));
    };
    // A listener without an entry is named after its security protocol.
    let security_protocol = protocols.get(listener).map_or(listener, String::as_str).to_owned();
    Ok(Endpoint { listener: listener.to_owned(), host: host.to_owned(), port, security_protocol })
}

/// The log directories that a broker had when it last ran. If one is missing at the next start, its
/// records are lost although the broker may still be in the ISRs of its partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerDirectories {
    version: i32,
    pub directories: BTreeSet<Uuid>,
    /// The generation of each directory when this was written. It is stored in the directory too,
    /// where it only increases: a directory with a lower one is an older copy, such as a restored
    /// backup. A directory that the broker has run without stays here, with a higher generation
    /// than it has.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub generations: BTreeMap<Uuid, i64>,
    /// After a clean stop: the ends of the logs of which it was the last in-sync replica, by topic
    /// and partition number.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub last_ends: BTreeMap<TopicId, BTreeMap<i32, LogPosition>>,
    /// Its advertised host and port for each listener, to show while it is down.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub addresses: BTreeMap<String, (String, u16)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// As in its last registration, so that a cordon holds while it is down.
    #[serde(default, skip_serializing_if = "RegisteredLogDirs::is_empty")]
    pub log_dirs: RegisteredLogDirs,
}

impl BrokerDirectories {
    /// The parent of these nodes. They stay while their broker is down.
    pub const PARENT: &str = "/brokers/directories";

    pub fn new(directories: BTreeSet<Uuid>, generations: BTreeMap<Uuid, i64>) -> Self {
        Self { version: 1, directories, generations, ..Self::default() }
    }

    pub fn path(broker_id: BrokerId) -> String {
        format!("{}/{broker_id}", Self::PARENT)
    }

    codec!(encode, decode);
}
