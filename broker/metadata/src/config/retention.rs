//! The configs `retention.groups` (the *hold*) and `retention.min.ms` (the *floor*): which
//! changes are refused. [`TopicConfig`] decides to which topics they apply.
//!
//! The checks depend on the broker's defaults, which can change under a topic. So they refuse only
//! a conflict that a change brings about, and never judge what is stored.

pub use super::keys::group_ids;
use super::keys::{self, Value};
use super::refusal::Refusal;
use super::{BrokerLayers, Overrides, TopicConfig, own_value};

pub const RETENTION_GROUPS: &str = "retention.groups";
pub const RETENTION_MIN_MS: &str = "retention.min.ms";
pub const LOG_RETENTION_GROUPS: &str = "log.retention.groups";
pub const LOG_RETENTION_MIN_MS: &str = "log.retention.min.ms";

/// The topic configs, each with the value that switches it off.
pub const SWITCHED_OFF: [(&str, &str); 2] = [(RETENTION_GROUPS, ""), (RETENTION_MIN_MS, "-1")];

pub fn is_hold_or_floor(name: &str) -> bool {
    [RETENTION_GROUPS, RETENTION_MIN_MS].contains(&name)
}

/// Whether one value of `retention.groups` names a group that another lacks.
pub fn adds_groups(value: &str, other: &str) -> bool {
    group_ids(value).any(|group| group_ids(other).all(|known| known != group))
}

/// The broker's default of a topic config, even if it applies to no topic.
pub fn broker_default(name: &str, layers: &BrokerLayers<'_>) -> String {
    let value = keys::topic_key(name).and_then(|key| layers.topic_default(key));
    value.map(|value| value.to_text()).unwrap_or_default()
}

/// Whether the topic itself switches the hold or the floor on.
pub fn is_switched_on(topic: &Overrides, name: &str) -> bool {
    match own_value(topic, name) {
        Some(Value::List(groups)) => !groups.is_empty(),
        Some(Value::Integer(floor_ms)) => floor_ms >= 0,
        _ => false,
    }
}

/// Whether `name` is the hold or the floor, and in effect for this topic.
pub(super) fn applies(name: &str, topic: &Overrides, layers: &BrokerLayers<'_>) -> bool {
    let config = |default: &str| {
        let is_set = topic.contains_key(name) || has_default(default, layers);
        is_set.then(|| TopicConfig::effective(topic, layers))
    };
    match name {
        RETENTION_GROUPS => {
            config(LOG_RETENTION_GROUPS).is_some_and(|config| !config.retention_groups.is_empty())
        }
        RETENTION_MIN_MS => {
            config(LOG_RETENTION_MIN_MS).is_some_and(|config| config.retention_min_ms >= 0)
        }
        _ => false,
    }
}

fn has_default(name: &str, layers: &BrokerLayers<'_>) -> bool {
    layers.iter().any(|(_, layer)| layer.contains_key(name))
}

/// Whether a group that has stopped would make this topic grow without a limit.
fn is_unbounded(topic: &Overrides, layers: &BrokerLayers<'_>) -> bool {
    applies(RETENTION_GROUPS, topic, layers)
        && TopicConfig::effective(topic, layers).retention_bytes < 0
}

fn conflicts(topic: &Overrides, layers: &BrokerLayers<'_>) -> Vec<String> {
    let config = TopicConfig::effective(topic, layers);
    let mut found = Vec::new();
    for (name, _) in SWITCHED_OFF {
        if is_switched_on(topic, name) && !config.cleanup_delete {
            found.push(format!(
                "{name} has no effect without delete in cleanup.policy: compaction ignores it. \
                 Remove {name} from this topic."
            ));
        }
    }
    if is_switched_on(topic, RETENTION_MIN_MS) && config.tiering.is_enabled {
        found.push(
            "retention.min.ms has no effect on a tiered topic: a short disk evicts its segments, \
             and the bucket keeps them. Remove retention.min.ms from this topic."
                .to_owned(),
        );
    }
    if is_unbounded(topic, layers) {
        found.push(
            "retention.groups (or its default, log.retention.groups) needs retention.bytes, or a \
             group that stops would fill the disks. Set retention.bytes to the most that a \
             partition may keep; records beyond it are deleted even if they are unread. If no \
             group needs this topic, set retention.groups to an empty value."
                .to_owned(),
        );
    }
    found
}

/// Checks a change of an ordinary topic's settings. `current` is `None` for a new topic.
pub fn check_topic_change(
    current: Option<&Overrides>,
    next: &Overrides,
    layers: &BrokerLayers<'_>,
) -> Result<(), Refusal> {
    let is_on = |topic, name| own_value(topic, name) == Some(Value::Boolean(true));
    let empties_bucket = current.is_some_and(|current| is_on(current, "remote.storage.enable"))
        && !is_on(next, "remote.storage.enable")
        && is_on(next, "remote.log.delete.on.disable");
    if empties_bucket && applies(RETENTION_GROUPS, next, layers) {
        return Err(Refusal::InvalidConfig(
            "remote.log.delete.on.disable would delete records that the groups in \
             retention.groups may still need. Set remote.log.download.on.disable=true instead \
             or, if no group needs them, set retention.groups to an empty value."
                .to_owned(),
        ));
    }
    let before = current.map(|current| conflicts(current, layers)).unwrap_or_default();
    let new = conflicts(next, layers).into_iter().find(|conflict| !before.contains(conflict));
    new.map_or(Ok(()), |conflict| Err(Refusal::InvalidConfig(conflict)))
}

/// The reason if the broker's default hold has no limit.
pub(super) fn unbounded_default(layers: &BrokerLayers<'_>) -> Option<String> {
    let deleting = Overrides::from([("cleanup.policy".to_owned(), "delete".to_owned())]);
    is_unbounded(&deleting, layers).then(|| {
        "log.retention.groups needs log.retention.bytes, or a group that stops would fill the \
         disks. That limit deletes records in every topic without its own; to avoid this, set \
         retention.groups and retention.bytes on single topics instead."
            .to_owned()
    })
}

/// Checks a change of a broker's configs against the settings of the ordinary `topics`.
pub fn check_default_change<'a>(
    before: &BrokerLayers<'_>,
    after: &BrokerLayers<'_>,
    mut topics: impl Iterator<Item = (&'a str, &'a Overrides)>,
) -> Result<(), Refusal> {
    let deciding = [RETENTION_GROUPS, "retention.bytes", "cleanup.policy"];
    if deciding.iter().all(|name| broker_default(name, before) == broker_default(name, after)) {
        return Ok(());
    }
    if let (None, Some(reason)) = (unbounded_default(before), unbounded_default(after)) {
        return Err(Refusal::InvalidConfig(reason));
    }
    match topics.find(|(_, topic)| is_unbounded(topic, after) && !is_unbounded(topic, before)) {
        Some((name, _)) => Err(Refusal::InvalidConfig(format!(
            "Topic {name} would have retention.groups without retention.bytes, so a group that \
             stops would fill the disks. First set retention.bytes on that topic or, if no group \
             needs it, set its retention.groups to an empty value."
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
