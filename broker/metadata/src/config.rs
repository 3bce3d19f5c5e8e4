//! The broker's configuration: all config keys, where their values come from, and how they change
//! at run time. Pure: every layer is a plain map, and the dynamic ones come from the metadata
//! image.
//!
//! A broker config is looked up in four layers (KIP-226): dynamic for this broker, dynamic default
//! for all brokers, this broker's file or flags, and Kafka's default. A topic config is looked up
//! in the topic's own settings and then, under its broker name, in those four layers.
//!
//! - [`keys`]: the tables of all keys, with types, defaults, valid values and descriptions
//! - [`topic`], [`broker`]: typed effective configs, for the code that uses them
//! - [`schema_validation`]: the topic configs that check records against their schemas
//! - [`retention`]: the topic configs that wait for groups, or free a short disk
//! - [`listeners`]: parses listeners and their limits
//! - [`describe`]: all keys with their values and sources, for DescribeConfigs
//! - [`client_metrics`]: the configs of client metrics subscriptions
//! - [`reference`]: generates the documentation of all configs
//! - [`relations`]: constraints between broker configs
//! - [`dynamic`]: validates changes at run time
//! - [`portability`]: which configs can move between Kafka and Ottla
//! - [`loggers`]: the log levels
//! - [`quotas`]: client quotas, and validation of their changes

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

use std::collections::BTreeMap;

pub mod broker;
pub mod client_metrics;
pub mod cordon;
pub mod describe;
pub mod dynamic;
pub(crate) mod group_bounds;
pub(crate) mod keys;
pub mod listeners;
pub mod loggers;
pub mod portability;
pub mod principal_mapping;
pub mod quotas;
pub mod reference;
mod refusal;
pub(crate) mod relations;
pub mod restored;
pub mod retention;
pub mod schema_validation;
pub mod topic;
mod typed_values;

pub use broker::{
    BrokerConfig, InitialCredential, InitialUser, KerberosConfig, MechanismKind, OauthConfig,
    SaslConfig, SaslListenerConfig, TokenConfig,
};
pub use keys::{OffsetReset, unknown_key};
pub use retention::{RETENTION_GROUPS, RETENTION_MIN_MS};
pub use topic::TopicConfig;

use keys::{ConfigKey, Value};

/// The settings of one layer: key → value.
pub type Overrides = BTreeMap<String, String>;

/// The source of a value, with its code in DescribeConfigs (KIP-226).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigSource {
    Topic = 1,
    /// Dynamic, for this broker.
    DynamicBroker = 2,
    /// Dynamic, for all brokers.
    DynamicDefaultBroker = 3,
    /// From the broker's file or flags.
    StaticBroker = 4,
    Default = 5,
    /// A log level.
    Logger = 6,
    ClientMetrics = 7,
    Group = 8,
}

impl ConfigSource {
    pub fn code(self) -> i8 {
        self as i8
    }
}

/// The layers in which broker configs are set.
#[derive(Clone, Copy, Debug)]
pub struct BrokerLayers<'a> {
    /// Dynamic, for this broker (`/config/brokers/<id>`).
    pub own: &'a Overrides,
    /// Dynamic, for all brokers (`/config/brokers/<default>`).
    pub all: &'a Overrides,
    /// The broker's file and flags ([`BrokerConfig::properties`]).
    pub file: &'a Overrides,
}

impl<'a> BrokerLayers<'a> {
    /// The layers and their sources, in order of precedence.
    pub fn iter(&self) -> impl Iterator<Item = (ConfigSource, &'a Overrides)> + use<'a> {
        [
            (ConfigSource::DynamicBroker, self.own),
            (ConfigSource::DynamicDefaultBroker, self.all),
            (ConfigSource::StaticBroker, self.file),
        ]
        .into_iter()
    }

    /// The value from the first layer that sets the key. Skips invalid values, which can only exist
    /// if they were written without the checks of [`dynamic`].
    pub(crate) fn set_value(&self, key: &ConfigKey) -> Option<Value> {
        self.iter().find_map(|(_, layer)| key.parse(layer.get(key.name)?).ok())
    }

    /// The effective value: the configured one or the default. `None` if there is neither.
    pub fn value(&self, key: &ConfigKey) -> Option<Value> {
        self.set_value(key).or_else(|| key.parse(key.default?).ok())
    }

    /// The effective value of a topic config for topics that do not set it.
    pub(crate) fn topic_default(&self, topic_key: &ConfigKey) -> Option<Value> {
        for name in keys::broker_synonyms_of_topic_key(topic_key.name) {
            let broker_key = keys::broker_key(name)?;
            if let Some(value) = self.set_value(broker_key) {
                return Some(to_unit_of_topic_key(name, topic_key.name, value));
            }
        }
        topic_key.parse(topic_key.default?).ok()
    }
}

/// Converts hours and minutes to milliseconds, which topic configs use.
fn to_unit_of_topic_key(broker_name: &str, topic_name: &str, value: Value) -> Value {
    let Value::Integer(number) = value else { return value };
    let factor = match broker_name.rsplit('.').next() {
        Some("hours") => 60 * 60 * 1000,
        Some("minutes") => 60 * 1000,
        _ => 1,
    };
    if number < 0 && topic_name == "retention.ms" {
        // Any negative value means unlimited, as in Kafka.
        return Value::Integer(-1);
    }
    Value::Integer(number.saturating_mul(factor))
}

/// The effective value of a topic config, from the topic's own settings and those of its broker.
pub(crate) fn topic_value(
    key: &ConfigKey,
    topic: &Overrides,
    layers: &BrokerLayers<'_>,
) -> Option<Value> {
    let own = topic.get(key.name).and_then(|text| key.parse(text).ok());
    own.or_else(|| layers.topic_default(key))
}

/// The value that a topic itself sets, if it is valid.
fn own_value(topic: &Overrides, name: &str) -> Option<Value> {
    keys::topic_key(name)?.parse(topic.get(name)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overrides(entries: &[(&str, &str)]) -> Overrides {
        entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn retention(topic: &Overrides, layers: &BrokerLayers<'_>) -> String {
        let key = keys::topic_key("retention.ms").unwrap();
        topic_value(key, topic, layers).unwrap().to_text()
    }

    #[test]
    fn the_strongest_layer_wins() {
        let none = Overrides::new();
        let file = overrides(&[("log.retention.hours", "24")]);
        let all = overrides(&[("log.retention.ms", "3600000")]);
        let own = overrides(&[("log.retention.ms", "7200000")]);
        let topic = overrides(&[("retention.ms", "1000")]);

        let mut layers = BrokerLayers { own: &none, all: &none, file: &none };
        assert_eq!(retention(&none, &layers), "604800000");
        layers.file = &file;
        assert_eq!(retention(&none, &layers), "86400000");
        layers.all = &all;
        assert_eq!(retention(&none, &layers), "3600000");
        layers.own = &own;
        assert_eq!(retention(&none, &layers), "7200000");
        assert_eq!(retention(&topic, &layers), "1000");
    }

    #[test]
    fn milliseconds_go_before_minutes_and_minutes_before_hours() {
        let none = Overrides::new();
        let mut file = overrides(&[("log.retention.hours", "24"), ("log.retention.minutes", "99")]);
        let read =
            |file: &Overrides| retention(&none, &BrokerLayers { own: &none, all: &none, file });
        assert_eq!(read(&file), "5940000");
        file.insert("log.retention.minutes".to_owned(), "-7".to_owned());
        assert_eq!(read(&file), "-1");
        file.insert("log.retention.ms".to_owned(), "5".to_owned());
        assert_eq!(read(&file), "5");
    }

    #[test]
    fn a_topic_config_and_its_broker_config_have_one_default() {
        for topic in keys::topic_keys() {
            if let [broker] = keys::broker_synonyms_of_topic_key(topic.name) {
                let broker = keys::broker_key(broker).unwrap();
                assert_eq!((topic.default, topic.kind), (broker.default, broker.kind));
            }
        }
    }

    #[test]
    fn a_bad_value_is_passed_over() {
        let none = Overrides::new();
        let bad = overrides(&[("log.retention.ms", "soon")]);
        let all = overrides(&[("log.retention.ms", "9")]);
        let layers = BrokerLayers { own: &bad, all: &all, file: &none };
        assert_eq!(retention(&overrides(&[("retention.ms", "later")]), &layers), "9");
    }
}
