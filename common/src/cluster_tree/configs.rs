//! The dynamic configs of topics, brokers and other entities: the nodes below `/config`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{codec, decode, encode, entity_to_segment};

/// The types of entities that have configs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConfigKind {
    Topics,
    /// By broker id, or [`DEFAULT_ENTITY`](super::DEFAULT_ENTITY) for all brokers.
    Brokers,
    /// SCRAM credentials and quotas.
    Users,
    /// Quotas of client ids.
    Clients,
    /// Connection quotas of addresses.
    Ips,
    /// Consumer groups.
    Groups,
    /// Subscriptions to client metrics (KIP-714).
    ClientMetrics,
}

impl ConfigKind {
    pub const ALL: [Self; 7] = [
        Self::Topics,
        Self::Brokers,
        Self::Users,
        Self::Clients,
        Self::Ips,
        Self::Groups,
        Self::ClientMetrics,
    ];

    /// The name in paths.
    pub fn name(self) -> &'static str {
        match self {
            Self::Topics => "topics",
            Self::Brokers => "brokers",
            Self::Users => "users",
            Self::Clients => "clients",
            Self::Ips => "ips",
            Self::Groups => "groups",
            Self::ClientMetrics => "client-metrics",
        }
    }
}

/// The configs of one entity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigOverrides {
    version: i32,
    pub config: BTreeMap<String, String>,
}

impl ConfigOverrides {
    /// The parent of the markers of brokers.
    pub const BROKER_MARKERS: &str = "/brokers/configured";

    pub fn new(config: BTreeMap<String, String>) -> Self {
        Self { version: 1, config }
    }

    /// The path of an entity's configs. The name may be any text.
    pub fn path(kind: ConfigKind, name: &str) -> String {
        format!("/config/{}/{}", kind.name(), entity_to_segment(name))
    }

    /// The path of an empty node which says that a topic or a broker has configs, so that their
    /// loss is noticed. A topic's is deleted with the topic. Other kinds have none.
    pub fn marker_path(kind: ConfigKind, name: &str) -> String {
        match kind {
            ConfigKind::Topics => format!("{}/configured", super::TopicAssignment::path(name)),
            _ => format!("{}/{}", Self::BROKER_MARKERS, entity_to_segment(name)),
        }
    }

    codec!(encode, decode);
}
