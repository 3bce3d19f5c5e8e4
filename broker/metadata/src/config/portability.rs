//! Which dynamic configs can be carried over from Kafka or Redpanda, and back. `ottla adopt` and
//! mirrors ask this.

use ottla_common::cluster_tree::ConfigKind;

use super::keys::{self, Effect, Origin};

/// Prefixes of Redpanda's topic configs that only say where and how it stores records.
const REDPANDAS_STORAGE: [&str; 8] = [
    "flush.bytes",
    "initial.retention.local.",
    "redpanda.cloud_topic.",
    "redpanda.leaders.",
    "redpanda.remote.",
    "redpanda.storage.",
    "retention.local.",
    "write.caching",
];

/// 292 years: clients can still add it to a timestamp.
const NEVER_MS: &str = "9223372036854";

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

/// The value that a topic config of a mirror's source has in Kafka's terms; `None` if it means
/// nothing for a copy. Redpanda writes "never" as -1 where Kafka has no such value.
pub fn in_kafkas_terms<'a>(name: &str, text: &'a str) -> Option<&'a str> {
    match (name, text) {
        ("delete.retention.ms" | "segment.ms", "-1") => Some(NEVER_MS),
        _ if REDPANDAS_STORAGE.iter().any(|prefix| name.starts_with(prefix)) => None,
        _ => Some(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redpandas_configs_fit_unless_a_copy_would_behave_differently() {
        let fit = |name, text| in_kafkas_terms(name, text).map(|it| topic_config_fit(name, it));
        for name in ["delete.retention.ms", "segment.ms", "retention.ms"] {
            assert_eq!(fit(name, "-1"), Some(TopicConfigFit::Fits), "{name}");
        }
        assert_eq!(in_kafkas_terms("retention.ms", "-1"), Some("-1"));
        assert_eq!(fit("redpanda.remote.write", "true"), None);
        let validation = fit("redpanda.value.schema.id.validation", "true");
        assert_eq!(validation, Some(TopicConfigFit::Unknown));
    }
}
