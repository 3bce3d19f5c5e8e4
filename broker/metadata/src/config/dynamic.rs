//! Validates config changes at run time: AlterConfigs, IncrementalAlterConfigs (KIP-339) and the
//! configs in CreateTopics. Returns the complete new settings of the topic, broker, group or
//! subscription, or an error with Kafka's message.

use std::collections::BTreeSet;

use ottla_common::tls::properties::STORE_KEYS;
use ottla_protocol::wire::STRING_SIZE_MAX;

use super::broker::parse_ip_overrides;
use super::client_metrics;
use super::group_bounds::check_group;
use super::keys::{self, ConfigKey, ConfigType, Origin, Update, Value};
use super::retention::{LOG_RETENTION_GROUPS, RETENTION_GROUPS, broker_default};
use super::{BrokerLayers, Overrides, topic_value};

mod reconfiguration;
mod tiering;

pub use super::refusal::Refusal;
pub use reconfiguration::{check_reconfiguration, check_relations};
pub use tiering::{check_tiering_change, is_tiered};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlterOp {
    Set = 0,
    Delete = 1,
    /// Adds items to a list, except those that it contains already.
    Append = 2,
    /// Removes items from a list.
    Subtract = 3,
}

impl AlterOp {
    /// The operation for a code in the protocol.
    pub fn from_code(code: i8) -> Option<Self> {
        [Self::Set, Self::Delete, Self::Append, Self::Subtract]
            .into_iter()
            .find(|op| *op as i8 == code)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Set => "SET",
            Self::Delete => "DELETE",
            Self::Append => "APPEND",
            Self::Subtract => "SUBTRACT",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alteration {
    pub name: String,
    pub op: AlterOp,
    /// The value or list items. Ignored for [`AlterOp::Delete`].
    pub value: Option<String>,
}

/// Whether a change applies to a single broker or to all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerScope {
    One,
    All,
}

/// Applies changes to a topic's settings.
pub fn alter_topic(
    current: &Overrides,
    changes: &[Alteration],
    layers: &BrokerLayers<'_>,
) -> Result<Overrides, Refusal> {
    let base = with_inherited_groups(current, RETENTION_GROUPS, changes, layers);
    let next = apply(&base, changes, keys::topic_key)?;
    check_topic(&next, layers)?;
    Ok(next)
}

/// What `changes` start from. Adding or removing one group must not end the hold of those that
/// `key` inherits from `below`.
fn with_inherited_groups(
    current: &Overrides,
    key: &str,
    changes: &[Alteration],
    below: &BrokerLayers<'_>,
) -> Overrides {
    let mut base = current.clone();
    if changes.iter().any(|change| change.name == key) {
        base.entry(key.to_owned()).or_insert_with(|| broker_default(RETENTION_GROUPS, below));
    }
    base
}

/// Replaces a topic's settings (AlterConfigs, CreateTopics).
pub fn replace_topic(
    entries: &[(String, Option<String>)],
    layers: &BrokerLayers<'_>,
) -> Result<Overrides, Refusal> {
    let next = collect(entries)?;
    check_topic(&next, layers)?;
    Ok(next)
}

/// Applies changes to the settings of one broker or of all.
pub fn alter_broker(
    scope: BrokerScope,
    current: &Overrides,
    changes: &[Alteration],
    layers: &BrokerLayers<'_>,
) -> Result<Overrides, Refusal> {
    let none = &Overrides::new();
    let below = match scope {
        BrokerScope::One => BrokerLayers { own: none, ..*layers },
        BrokerScope::All => BrokerLayers { own: none, all: none, ..*layers },
    };
    let base = with_inherited_groups(current, LOG_RETENTION_GROUPS, changes, &below);
    let find = |name: &str| keys::broker_key(name).or_else(|| keys::listener_key(name));
    let next = apply(&base, changes, find)?;
    check_broker(scope, &next)?;
    Ok(next)
}

/// Replaces the settings of one broker or of all.
pub fn replace_broker(
    scope: BrokerScope,
    entries: &[(String, Option<String>)],
) -> Result<Overrides, Refusal> {
    let next = collect(entries)?;
    check_broker(scope, &next)?;
    Ok(next)
}

/// Applies changes to a group's settings.
pub fn alter_group(
    current: &Overrides,
    changes: &[Alteration],
    layers: &BrokerLayers<'_>,
) -> Result<Overrides, Refusal> {
    let next = apply(current, changes, keys::group_key)?;
    check_group(&next, layers)?;
    Ok(next)
}

/// Replaces a group's settings.
pub fn replace_group(
    entries: &[(String, Option<String>)],
    layers: &BrokerLayers<'_>,
) -> Result<Overrides, Refusal> {
    let next = collect(entries)?;
    check_group(&next, layers)?;
    Ok(next)
}

/// Applies changes to the settings of a client metrics subscription.
pub fn alter_client_metrics(
    current: &Overrides,
    changes: &[Alteration],
) -> Result<Overrides, Refusal> {
    // Kafka does not support appending to the lists of subscriptions either.
    let next = apply(current, changes, |_| None)?;
    client_metrics::check(&next)?;
    Ok(next)
}

/// Replaces the settings of a client metrics subscription.
pub fn replace_client_metrics(entries: &[(String, Option<String>)]) -> Result<Overrides, Refusal> {
    let next = collect(entries)?;
    client_metrics::check(&next)?;
    Ok(next)
}

fn collect(entries: &[(String, Option<String>)]) -> Result<Overrides, Refusal> {
    let names: Vec<&str> = entries.iter().map(|(name, _)| name.as_str()).collect();
    refuse_duplicates(&names)?;
    let nulls: Vec<&str> = entries
        .iter()
        .filter(|(_, value)| value.is_none())
        .map(|(name, _)| name.as_str())
        .collect();
    refuse_nulls(&nulls)?;
    Ok(entries.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?))).collect())
}

fn refuse_duplicates(names: &[&str]) -> Result<(), Refusal> {
    let mut seen = BTreeSet::new();
    if names.iter().all(|name| seen.insert(name)) {
        return Ok(());
    }
    Err(Refusal::InvalidRequest("Error due to duplicate config keys".to_owned()))
}

fn refuse_nulls(names: &[&str]) -> Result<(), Refusal> {
    if names.is_empty() {
        return Ok(());
    }
    Err(Refusal::InvalidRequest(format!("Null value not supported for : {}", names.join(","))))
}

/// Applies `changes` without validating the values. APPEND and SUBTRACT need a key that `find`
/// knows as a list, and start from its default if it is not set.
fn apply(
    current: &Overrides,
    changes: &[Alteration],
    find: impl Fn(&str) -> Option<&'static ConfigKey>,
) -> Result<Overrides, Refusal> {
    let names: Vec<&str> = changes.iter().map(|change| change.name.as_str()).collect();
    refuse_duplicates(&names)?;
    let is_null = |change: &&Alteration| change.op != AlterOp::Delete && change.value.is_none();
    let nulls: Vec<&str> =
        changes.iter().filter(is_null).map(|change| change.name.as_str()).collect();
    refuse_nulls(&nulls)?;

    let mut next = current.clone();
    for Alteration { name, op, value } in changes {
        let value = value.clone().unwrap_or_default();
        match op {
            AlterOp::Set => next.insert(name.clone(), value),
            AlterOp::Delete => next.remove(name),
            AlterOp::Append | AlterOp::Subtract => {
                let key = find(name);
                if key.is_none_or(|key| key.kind != ConfigType::List) {
                    return Err(Refusal::InvalidConfig(format!(
                        "Can't {} to key {name} because its type is not LIST.",
                        op.name()
                    )));
                }
                let base = next.get(name).map(String::as_str);
                let base = base.or(key.and_then(|key| key.default)).unwrap_or_default();
                let list = change_list(base, &value, *op);
                // No response could contain a longer string.
                if list.len() > STRING_SIZE_MAX {
                    return Err(Refusal::InvalidConfig(format!(
                        "The configuration value cannot be added because it exceeds the maximum \
                         value size of {STRING_SIZE_MAX} bytes."
                    )));
                }
                next.insert(name.clone(), list)
            }
        };
    }
    Ok(next)
}

fn change_list(base: &str, items: &str, op: AlterOp) -> String {
    let split = |text: &str| -> Vec<String> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        parts.map(str::to_owned).collect()
    };
    let mut list = split(base);
    for item in split(items) {
        match op {
            AlterOp::Append if !list.contains(&item) => list.push(item),
            AlterOp::Append => {}
            _ => list.retain(|other| *other != item),
        }
    }
    list.join(",")
}

pub fn check_topic(topic: &Overrides, layers: &BrokerLayers<'_>) -> Result<(), Refusal> {
    for (name, text) in topic {
        let Some(key) = keys::topic_key(name) else {
            return Err(Refusal::InvalidConfig(keys::unknown("topic", name, keys::topic_keys())));
        };
        key.parse(text).map_err(Refusal::InvalidConfig)?;
    }
    let number =
        |name: &str| match keys::topic_key(name).and_then(|k| topic_value(k, topic, layers)) {
            Some(Value::Integer(number)) => number,
            _ => 0,
        };
    let (least, most) = (number("min.compaction.lag.ms"), number("max.compaction.lag.ms"));
    if least > most {
        return Err(Refusal::InvalidConfig(format!(
            "conflict topic config setting min.compaction.lag.ms ({least}) > \
             max.compaction.lag.ms ({most})"
        )));
    }
    tiering::check(topic, layers)
}

fn check_broker(scope: BrokerScope, settings: &Overrides) -> Result<(), Refusal> {
    let mut read_only = Vec::new();
    let mut per_broker = Vec::new();
    let mut per_listener = Vec::new();
    for name in settings.keys() {
        let name = name.as_str();
        if let Some(key) = keys::listener_key(name) {
            match key.update {
                Update::ReadOnly => read_only.push(name),
                Update::PerBroker if scope == BrokerScope::All => per_broker.push(name),
                Update::PerBroker | Update::ClusterWide => {}
            }
            continue;
        }
        let Some(key) = keys::broker_key(name) else {
            return Err(Refusal::InvalidRequest(keys::unknown(
                "broker",
                name,
                keys::broker_keys(),
            )));
        };
        match key.update {
            Update::ReadOnly => read_only.push(name),
            _ if is_per_listener(name) => per_listener.push(name),
            Update::PerBroker if scope == BrokerScope::All => per_broker.push(name),
            _ if !changes_at_run_time(key) => read_only.push(name),
            Update::PerBroker | Update::ClusterWide => {}
        }
    }
    let refuse = |names: &[&str], why: &str| match names {
        [] => Ok(()),
        names => Err(Refusal::InvalidRequest(format!("{why}: [{}]", names.join(", ")))),
    };
    refuse(&read_only, "Cannot update these configs dynamically")?;
    refuse(
        &per_listener,
        "These security configs can be dynamically updated only per-listener using the listener \
         prefix",
    )?;
    let why = "Cannot update these configs at default cluster level, broker id must be specified";
    refuse(&per_broker, why)?;
    check_broker_values(settings)
}

/// Whether a running broker can apply a new value. Kafka supports more: it can open listeners and
/// load Java classes. The security configs of listeners count as changeable, as in Kafka, but
/// [`check_reconfiguration`] refuses those that would change a listener with TLS.
pub(super) fn changes_at_run_time(key: &ConfigKey) -> bool {
    const NOT_HERE: [&str; 5] = [
        "config.providers",
        "listener.security.protocol.map",
        "listeners",
        "metric.reporters",
        "principal.builder.class",
    ];
    key.update != Update::ReadOnly && !NOT_HERE.contains(&key.name)
}

/// Key and trust stores belong to a single listener. Without its prefix, a change would affect all.
fn is_per_listener(name: &str) -> bool {
    STORE_KEYS.contains(&name)
}

fn check_broker_values(settings: &Overrides) -> Result<(), Refusal> {
    for (name, text) in settings {
        let key = keys::broker_key(name).or_else(|| keys::listener_key(name));
        let Some(key) = key else { continue };
        key.parse(text).map_err(Refusal::InvalidRequest)?;
        if key.name == "max.connections.per.ip.overrides" {
            parse_ip_overrides(text).map_err(Refusal::InvalidRequest)?;
        }
        if key.origin == Origin::KafkaInternal {
            let message = format!("Cannot update these configs dynamically: [{name}]");
            return Err(Refusal::InvalidRequest(message));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
