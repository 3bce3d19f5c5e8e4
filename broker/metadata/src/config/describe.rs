//! All configs of a topic, group or broker with their values, sources and synonyms, for
//! DescribeConfigs (KIP-133, KIP-226, KIP-569).
//!
//! Tools read all configs, change some, and write back all that were set. So none may be missing,
//! and the sources must show exactly what was set. The reference is a real Kafka 4.4:
//! `tests/compat/describe_configs` contains its responses, and a test here compares them.

use std::collections::BTreeSet;

use super::keys::{self, ConfigKey, ConfigType, Effect, Origin, Update};
use super::{BrokerLayers, ConfigSource, Overrides, retention, topic_value};

/// A config in a DescribeConfigs response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: String,
    /// `None` if there is no value, or if it is a secret.
    pub value: Option<String>,
    pub source: ConfigSource,
    /// Whether a change needs a restart.
    pub read_only: bool,
    /// Whether the value is a secret.
    pub sensitive: bool,
    /// All values that are set for the config, under any of its names, in order of precedence.
    pub synonyms: Vec<Synonym>,
    /// `None` for unknown keys.
    pub kind: Option<ConfigType>,
    /// The documentation.
    pub doc: Option<&'static str>,
    /// Why the broker ignores the key, if it does.
    pub no_effect: Option<&'static str>,
}

impl ConfigEntry {
    /// The type's code in the protocol; 0 if unknown.
    pub fn type_code(&self) -> i8 {
        self.kind.map_or(0, ConfigType::code)
    }
}

/// A value of a config in one layer, under one of its names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synonym {
    pub name: String,
    /// `None` if it is a secret.
    pub value: Option<String>,
    pub source: ConfigSource,
}

/// All configs of a topic, sorted by name.
pub fn describe_topic(topic: &Overrides, layers: &BrokerLayers<'_>) -> Vec<ConfigEntry> {
    let mut keys: Vec<_> = keys::topic_keys()
        .filter(|key| {
            key.is_always_listed()
                || topic.contains_key(key.name)
                || retention::applies(key.name, topic, layers)
        })
        .collect();
    keys.sort_unstable_by_key(|key| key.name);
    keys.into_iter().map(|key| describe_topic_key(key, topic, layers)).collect()
}

fn describe_topic_key(
    key: &ConfigKey,
    topic: &Overrides,
    layers: &BrokerLayers<'_>,
) -> ConfigEntry {
    let value = topic_value(key, topic, layers).map(|value| value.to_text());
    let mut synonyms = Vec::new();
    if topic.contains_key(key.name) {
        let name = key.name.to_owned();
        synonyms.push(Synonym { name, value: value.clone(), source: ConfigSource::Topic });
    }
    if let Some(name) = keys::broker_synonyms_of_topic_key(key.name).first() {
        synonyms.extend(synonym_values(name, layers));
    }
    writable_entry(key, value, synonyms)
}

/// All configs of a group, sorted by name. The default is the broker config with the prefix
/// `group.`, if there is one.
pub fn describe_group(group: &Overrides, layers: &BrokerLayers<'_>) -> Vec<ConfigEntry> {
    let mut keys: Vec<_> = keys::group_keys()
        .filter(|key| key.is_always_listed() || group.contains_key(key.name))
        .collect();
    keys.sort_unstable_by_key(|key| key.name);
    let entries = keys.into_iter().map(|key| {
        let broker_name = format!("group.{}", key.name);
        let mut synonyms = Vec::new();
        if let Some(value) = group.get(key.name) {
            let (name, value) = (key.name.to_owned(), Some(value.clone()));
            synonyms.push(Synonym { name, value, source: ConfigSource::Group });
        }
        let value = group.get(key.name).cloned().or_else(|| broker_value(&broker_name, layers));
        let value = value.or_else(|| key.default.map(str::to_owned));
        synonyms.extend(synonym_values(&broker_name, layers));
        if keys::broker_key(&broker_name).is_none() {
            let (name, value) = (key.name.to_owned(), key.default.map(str::to_owned));
            synonyms.push(Synonym { name, value, source: ConfigSource::Default });
        }
        writable_entry(key, value, synonyms)
    });
    entries.collect()
}

/// All configs of a broker, sorted by name: all known keys, and everything else that is set.
pub fn describe_broker(layers: &BrokerLayers<'_>) -> Vec<ConfigEntry> {
    let listed = keys::broker_keys().filter(|key| key.is_always_listed()).map(|key| key.name);
    let set = layers.iter().flat_map(|(_, layer)| layer.keys().map(String::as_str));
    let names: BTreeSet<&str> = listed.chain(set).collect();
    let entries = names.into_iter().map(|name| {
        let synonyms = synonym_values(name, layers);
        let value = broker_value(name, layers);
        describe_broker_key(name, value, synonyms)
    });
    entries.collect()
}

/// Adds the stored configs that the broker ignores to its entries, as their last synonyms. They
/// decide neither a value nor a source, but operators can find them there.
pub fn with_ignored(mut entries: Vec<ConfigEntry>, stored: &BrokerLayers<'_>) -> Vec<ConfigEntry> {
    for entry in &mut entries {
        let mut ignored = synonym_values(&entry.name, stored);
        ignored.retain(|synonym| synonym.name == entry.name && !entry.synonyms.contains(synonym));
        entry.synonyms.extend(ignored);
    }
    entries
}

/// The dynamic configs of all brokers, sorted by name (the resource with the empty name).
pub fn describe_all_brokers(layers: &BrokerLayers<'_>) -> Vec<ConfigEntry> {
    let entries = layers.all.iter().map(|(name, value)| {
        let mut synonyms = synonym_values(name, layers);
        synonyms.retain(|synonym| synonym.source == ConfigSource::DynamicDefaultBroker);
        describe_broker_key(name, Some(value.clone()), synonyms)
    });
    entries.collect()
}

/// Whether to hide the value of a broker config. An unknown key may hold a secret.
pub fn may_be_secret(name: &str) -> bool {
    keys::broker_key(name).or_else(|| keys::listener_key(name)).is_none_or(ConfigKey::is_sensitive)
}

fn describe_broker_key(name: &str, value: Option<String>, synonyms: Vec<Synonym>) -> ConfigEntry {
    let exact = keys::broker_key(name);
    let key = exact.or_else(|| keys::listener_key(name));
    let sensitive = may_be_secret(name);
    ConfigEntry {
        name: name.to_owned(),
        value: value.filter(|_| !sensitive),
        source: source_of(&synonyms),
        read_only: exact.is_none_or(|key| key.update == Update::ReadOnly),
        sensitive,
        synonyms,
        kind: key.map(|key| key.kind),
        doc: exact.map(|key| key.doc),
        no_effect: key.and_then(no_effect),
    }
}

fn writable_entry(key: &ConfigKey, value: Option<String>, synonyms: Vec<Synonym>) -> ConfigEntry {
    ConfigEntry {
        name: key.name.to_owned(),
        value,
        source: source_of(&synonyms),
        read_only: false,
        sensitive: key.is_sensitive(),
        synonyms,
        kind: Some(key.kind),
        doc: Some(key.doc),
        no_effect: no_effect(key),
    }
}

fn no_effect(key: &ConfigKey) -> Option<&'static str> {
    if let Effect::Ignored(reason) = key.effect { Some(reason) } else { None }
}

/// The source of the effective value. The synonyms are in order of precedence.
fn source_of(synonyms: &[Synonym]) -> ConfigSource {
    synonyms.first().map_or(ConfigSource::Default, |first| first.source)
}

/// The effective value of a broker config, ignoring its other names.
fn broker_value(name: &str, layers: &BrokerLayers<'_>) -> Option<String> {
    let raw = layers.iter().find_map(|(_, layer)| layer.get(name));
    match (keys::broker_key(name), raw) {
        (Some(key), Some(raw)) => Some(key.parse(raw).map_or(raw.clone(), |value| value.to_text())),
        (Some(key), None) => key.default.map(str::to_owned),
        (None, raw) => raw.cloned(),
    }
}

/// The values that are set for a broker config under all its names, in order of precedence. Like
/// Kafka, omits everything before the first value under the config's own name, or everything if
/// there is none: a lone `log.retention.hours` is not a synonym of `log.retention.ms`.
fn synonym_values(name: &str, layers: &BrokerLayers<'_>) -> Vec<Synonym> {
    let only_name = [name];
    let names = match keys::broker_synonyms(name) {
        [] => only_name.as_slice(),
        names => names,
    };
    // A listener's own config overrides the one for all listeners.
    let for_all_listeners = keys::listener_key(name).map(|key| key.name);
    let names: Vec<&str> = names.iter().copied().chain(for_all_listeners).collect();
    let sensitive = keys::broker_key(name)
        .or_else(|| keys::listener_key(name))
        .is_none_or(ConfigKey::is_sensitive);
    let shown = |value: &str| (!sensitive).then(|| value.to_owned());

    let mut synonyms = Vec::new();
    for (source, layer) in layers.iter() {
        let set = names.iter().filter_map(|name| Some((name, layer.get(*name)?)));
        synonyms.extend(set.map(|(name, value)| Synonym {
            name: (*name).to_owned(),
            value: shown(value),
            source,
        }));
    }
    for key in names.iter().filter_map(|name| keys::broker_key(name)) {
        // Kafka lists no defaults of configs that exist only at run time.
        if let Some(default) = key.default.filter(|_| key.origin != Origin::RunTime) {
            let (name, value) = (key.name.to_owned(), shown(default));
            synonyms.push(Synonym { name, value, source: ConfigSource::Default });
        }
    }
    synonyms.into_iter().skip_while(|synonym| synonym.name != name).collect()
}

#[cfg(test)]
mod tests;
