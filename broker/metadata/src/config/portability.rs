//! Which dynamic configs can be carried over from Kafka, and back. `ottla adopt` asks this.

use ottla_common::cluster_tree::ConfigKind;

use super::keys::{self, Effect, Origin};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicConfigFit {
    Fits,
    /// A key of an older Kafka, or of a vendor's.
    Unknown,
    /// With the reason.
    Refused(String),
}

pub fn topic_config_fit(name: &str, text: &str) -> TopicConfigFit {
    let Some(key) = keys::topic_key(name) else { return TopicConfigFit::Unknown };
    match (key.parse(text), key.effect) {
        (Err(reason), _) => TopicConfigFit::Refused(reason),
        (Ok(value), Effect::Refused(reason)) if Some(value.to_text().as_str()) != key.default => {
            TopicConfigFit::Refused(reason.to_owned())
        }
        _ => TopicConfigFit::Fits,
    }
}

/// Whether Ottla knows this config of a group, and accepts its value whatever the brokers' bounds.
pub fn is_usable_group_config(name: &str, text: &str) -> bool {
    keys::group_key(name).is_some_and(|key| key.parse(text).is_ok())
}

/// Whether this is one of Ottla's own keys.
pub fn is_unknown_to_kafka(kind: ConfigKind, name: &str) -> bool {
    let key = match kind {
        ConfigKind::Topics => keys::topic_key(name),
        ConfigKind::Brokers => keys::broker_key(name),
        ConfigKind::Groups => keys::group_key(name),
        _ => None,
    };
    key.is_some_and(|key| matches!(key.origin, Origin::Ottla | Origin::OttlaOptional))
}
