//! Finds settings without effect, for the warnings at startup. Keys with the same reason share a
//! warning, so that the file of a production broker causes only a few log lines.

use ottla_common::cluster_tree::Endpoint;
use ottla_common::config::{Setting, Settings, line_of};

use super::{BrokerConfig, RACK_AWARE_SELECTOR, sasl, tls};
use crate::config::keys::retired::{self, Retired};
use crate::config::keys::{self, ConfigKey, Effect};

/// Keys that can be set for a single listener with its prefix.
const OF_LISTENERS: [&str; 2] = ["max.connection.creation.rate", "max.connections"];

/// The class that is equivalent to no `replica.selector.class`.
const LEADER_SELECTOR: &str = "org.apache.kafka.common.replica.LeaderSelector";

/// The settings without effect, grouped by reason.
#[derive(Clone, Debug, Default)]
pub(crate) struct NoEffect {
    reasons: Vec<(String, Vec<Named>)>,
}

#[derive(Clone, Debug)]
struct Named {
    key: String,
    /// Where the key is set, such as `broker.properties line 3`.
    place: String,
}

/// Formats a key and the place where it is set.
pub(crate) fn named(key: &str, place: &str) -> String {
    format!("{key} ({place})")
}

impl NoEffect {
    pub(crate) fn add(&mut self, key: &str, place: &str, reason: impl Into<String>) {
        let (reason, named) =
            (reason.into(), Named { key: key.to_owned(), place: place.to_owned() });
        match self.reasons.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, keys)) => keys.push(named),
            None => self.reasons.push((reason, vec![named])),
        }
    }

    /// Adds all settings that have no effect on this broker.
    pub(crate) fn add_all(&mut self, settings: &Settings, config: &BrokerConfig) {
        for (name, setting) in settings.iter() {
            if let Some(reason) = reason(name, setting, config) {
                self.add(name, &setting.place, reason);
            }
        }
    }

    /// Returns one warning for each reason, in the order of the lines in the file.
    pub(crate) fn into_warnings(mut self) -> impl Iterator<Item = String> {
        let line =
            |named: &Named| line_of(&named.place).map(|(file, line)| (file.to_owned(), line));
        self.reasons.iter_mut().for_each(|(_, keys)| keys.sort_by_cached_key(line));
        self.reasons.sort_by_cached_key(|(_, keys)| keys.first().and_then(line));
        self.reasons.into_iter().map(|(reason, keys)| {
            let verb = if keys.len() == 1 { "has" } else { "have" };
            format!("{} {verb} no effect: {reason}", list(&keys))
        })
    }
}

/// Lists the keys and their places. Omits the file name if it is the same as for the previous key.
fn list(keys: &[Named]) -> String {
    let mut file = None;
    let mut texts = Vec::with_capacity(keys.len());
    for Named { key, place } in keys {
        let line = line_of(place);
        texts.push(match line {
            Some((name, line)) if file == Some(name) => format!("{key} (line {line})"),
            _ => named(key, place),
        });
        file = line.map(|(name, _)| name);
    }
    texts.join(", ")
}

/// Returns why a setting has no effect; `None` if it has one.
fn reason(name: &str, setting: &Setting, config: &BrokerConfig) -> Option<String> {
    let listeners = &config.registry.with(&config.listeners);
    if let Some(key) = keys::broker_key(name).or_else(|| keys::listener_key(name))
        && sasl::SASL_LISTENER_KEYS.contains(&key.name)
    {
        let unused = sasl::unused(name, key.name, listeners);
        return unused.filter(|_| !is_default(key, setting)).map(str::to_owned);
    }
    if let Some(key) = keys::broker_key(name) {
        return reason_of_key(key, setting)
            .or_else(|| reason_of_tls(key, setting, None, listeners));
    }
    let Some(key) = keys::listener_key(name) else {
        return match retired::find(name) {
            Some(Retired::Ignored(reason)) => Some(reason.to_owned()),
            _ => None,
        };
    };
    reason_of_prefix(name, key, config).or_else(|| match key.effect {
        Effect::Works if is_of_tls(key) => {
            reason_of_tls(key, setting, Some(listener_in(name)), listeners)
        }
        _ => reason_of_key(key, setting),
    })
}

/// Returns why a key that works elsewhere does not behind this listener's prefix. Like Kafka, lets
/// security configs be stored for a listener that comes later.
pub(super) fn misplaced(name: &str, config: &BrokerConfig) -> Option<String> {
    let key = keys::listener_key(name).filter(|key| key.effect == Effect::Works)?;
    let is_of_security = is_of_tls(key) || sasl::SASL_LISTENER_KEYS.contains(&key.name);
    reason_of_prefix(name, key, config).filter(|_| !is_of_security)
}

/// `name` is `listener.name.<listener>.…`.
fn listener_in(name: &str) -> &str {
    name.split('.').nth(2).unwrap_or_default()
}

fn reason_of_prefix(name: &str, key: &ConfigKey, config: &BrokerConfig) -> Option<String> {
    let listener = listener_in(name);
    let is_among =
        |ends: &[Endpoint]| ends.iter().any(|end| end.listener.eq_ignore_ascii_case(listener));
    let is_limit = OF_LISTENERS.contains(&key.name);
    if !is_among(&config.registry.with(&config.listeners)) {
        Some(format!("there is no listener {}", listener.to_ascii_uppercase()))
    } else if key.effect != Effect::Works {
        None
    } else if !is_limit && !is_of_tls(key) {
        Some(format!("{} holds for all listeners alike", key.name))
    } else if keys::mechanism_in(name, key.name).is_some() {
        Some(format!("brokers read it only as listener.name.{listener}.{}", key.name))
    } else if is_limit && !is_among(&config.listeners) {
        Some("the schema registry has fixed limits".to_owned())
    } else {
        None
    }
}

fn is_of_tls(key: &ConfigKey) -> bool {
    key.name.starts_with("ssl.")
}

fn reason_of_tls(
    key: &ConfigKey,
    setting: &Setting,
    listener: Option<&str>,
    listeners: &[Endpoint],
) -> Option<String> {
    let is_set = is_of_tls(key) && !is_default(key, setting);
    is_set.then(|| tls::unused(key.name, listener, listeners)).flatten()
}

fn is_default(key: &ConfigKey, setting: &Setting) -> bool {
    match key.default {
        Some(default) => key.parse(&setting.value) == key.parse(default),
        None => setting.value.trim().is_empty(),
    }
}

fn reason_of_key(key: &ConfigKey, setting: &Setting) -> Option<String> {
    match key.effect {
        _ if is_default(key, setting) => None,
        Effect::Ignored(reason) => Some(reason.to_owned()),
        Effect::Works if key.name == "replica.selector.class" => {
            let is_known = [RACK_AWARE_SELECTOR, LEADER_SELECTOR].contains(&setting.value.trim());
            (!is_known).then(|| format!("there are {RACK_AWARE_SELECTOR} and {LEADER_SELECTOR}"))
        }
        Effect::Works | Effect::Refused(_) => None,
    }
}
