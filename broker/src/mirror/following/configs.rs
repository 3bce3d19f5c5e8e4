//! Copies the configs of topics. The two clusters' defaults differ, so a value that a topic has by
//! default at the source becomes an override here, unless it is the default here too.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_client::admin::{ConfigResource, ConfigSource};
use ottla_common::cluster_tree::MirrorLink;
use ottla_metadata::config::Overrides;
use ottla_metadata::config::describe::describe_topic;
use ottla_metadata::config::dynamic::{AlterOp, Alteration};
use ottla_protocol::ErrorCode;

use crate::controller::configs::ConfigChange;
use crate::mirror::error::SourceError;
use crate::mirror::link::Link;
use crate::mirror::source::Source;

const TOPICS_PER_REQUEST: usize = 200;

/// Prefixes of the keys that describe the source's brokers, storage or formats.
const NEVER_COPIED: [&str; 8] = [
    "follower.replication.",
    "leader.replication.",
    "local.retention.",
    "remote.",
    "internal.",
    "message.downconversion.",
    "message.format.",
    "message.timestamp.difference.",
];

/// Prefixes of the keys for which this cluster's default holds, unless the topic itself sets one.
/// The source's default must not weaken what this cluster promises.
const OWN_DEFAULTS: [&str; 6] =
    ["acks.all.", "file.delete.", "flush.", "min.insync.", "preallocate", "unclean."];

/// Keys with the override that they need here, if any. Other keys are not the mirror's to change.
pub(super) type Configs = BTreeMap<String, Option<String>>;

/// The configs of those topics for which the source shows them.
pub(super) async fn read(
    link: &Link,
    source: &Source,
    names: &[Arc<str>],
    problems: &mut Vec<String>,
) -> Vec<(Arc<str>, Configs)> {
    let asked: Vec<_> = names.iter().map(|name| ConfigResource::topic(&**name)).collect();
    let results = source.admin.describe_configs_with(&asked, None, false).await;
    let results = results.map_err(|error| problems.push(SourceError::from(error).to_string()));
    let effective = link.local.dynamic.at(&link.local.image.load());
    let defaults = describe_topic(&Overrides::new(), &effective.layers()).into_iter();
    let defaults: Overrides =
        defaults.filter_map(|entry| Some((entry.name, entry.value?))).collect();
    let mut topics = Vec::new();
    for (ConfigResource { name, .. }, entries) in results.unwrap_or_default() {
        let entries = match entries.map_err(|error| error.code()) {
            Ok(entries) => entries,
            Err(None | Some(ErrorCode::UnknownTopicOrPartition)) => continue,
            Err(Some(code)) => {
                problems.push(format!(
                    "cannot read the configs of topic {name} at the source ({code}); the mirror's \
                     login needs DescribeConfigs on it"
                ));
                continue;
            }
        };
        let mut configs = Configs::new();
        for entry in &entries {
            let Some(value) = entry.value.as_deref() else { continue };
            let is_set = entry.source == ConfigSource::DynamicTopic;
            let Some(wanted) = wanted(&entry.name, value, is_set, &defaults) else { continue };
            let config = (entry.name.to_string(), wanted);
            let refusal = config.1.as_ref().and_then(|_| {
                link.local.admin.checked_topic_overrides(std::slice::from_ref(&config)).err()
            });
            match refusal {
                Some(error) => {
                    problems.push(format!("a config of topic {name} is not copied: {error}"))
                }
                None => configs.extend([config]),
            }
        }
        topics.push((name.into(), configs));
    }
    topics
}

/// `None` leaves the key alone.
fn wanted(key: &str, value: &str, is_set: bool, defaults: &Overrides) -> Option<Option<String>> {
    let is_among = |prefixes: &[&str]| prefixes.iter().any(|prefix| key.starts_with(prefix));
    if is_among(&NEVER_COPIED) || !is_set && is_among(&OWN_DEFAULTS) {
        return None;
    }
    Some((is_set || defaults.get(key)? != value).then(|| value.to_owned()))
}

/// Updates the topics that are being copied. Returns the problems.
pub(super) async fn follow(link: &Link, value: &MirrorLink, source: &Source) -> Vec<String> {
    let image = link.local.image.load();
    let topics = image.mirrors.topics_of(&link.name);
    let copied = topics.filter(|(_, mirror)| mirror.state.is_copying() && mirror.stop.is_none());
    let names: Vec<Arc<str>> = copied.map(|(name, _)| Arc::clone(name)).collect();
    let mut problems = Vec::new();
    for names in names.chunks(TOPICS_PER_REQUEST) {
        for (name, configs) in read(link, source, names, &mut problems).await {
            let changes =
                changes(configs, &image.topic_overrides(&name), value.settings.is_standby);
            if !changes.is_empty() && names.contains(&name) {
                let change = ConfigChange::Alter(changes);
                let failure =
                    link.local.admin.alter_topic_config(&name, &change, false).await.err();
                problems.extend(failure.map(|why| format!("cannot configure topic {name}: {why}")));
            }
        }
    }
    problems
}

/// A standby takes the source's retention only when its topic is created.
fn changes(configs: Configs, current: &Overrides, is_standby: bool) -> Vec<Alteration> {
    let changed = configs.into_iter().filter(|(key, value)| {
        current.get(key) != value.as_ref() && !(is_standby && key.starts_with("retention."))
    });
    let alterations = changed.map(|(name, value)| {
        let op = if value.is_some() { AlterOp::Set } else { AlterOp::Delete };
        Alteration { name, op, value }
    });
    alterations.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_of_the_source_becomes_an_override_if_it_differs() {
        let defaults: Overrides = [("retention.ms", "7"), ("min.insync.replicas", "2")]
            .map(|(k, v)| (k.into(), v.into()))
            .into();
        let wanted = |key, value, is_set| wanted(key, value, is_set, &defaults);
        assert_eq!(wanted("retention.ms", "7", false), Some(None));
        assert_eq!(wanted("retention.ms", "9", false), Some(Some("9".to_owned())));
        assert_eq!(wanted("retention.ms", "7", true), Some(Some("7".to_owned())));
        assert_eq!(wanted("min.insync.replicas", "1", false), None);
        assert_eq!(wanted("remote.storage.enable", "true", true), None);
        assert_eq!(wanted("unknown.here", "1", false), None);
    }
}
