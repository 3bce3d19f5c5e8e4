//! Copies the configs of topics, and compares their effective values. The two clusters' defaults
//! differ, so a value that a topic has by default at the source becomes an override here, unless it
//! is the default here too.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_client::admin::{ConfigDetails, ConfigResource, ConfigSource};
use ottla_common::cluster_tree::MirrorLink;
use ottla_common::mirror::comparison::{Aspect, Mismatch};
use ottla_metadata::config::Overrides;
use ottla_metadata::config::describe::describe_topic;
use ottla_metadata::config::dynamic::{AlterOp, Alteration, Refusal};
use ottla_metadata::config::portability::in_kafkas_terms;
use ottla_metadata::config::retention::{
    RETENTION_GROUPS, RETENTION_MIN_MS, SWITCHED_OFF, adds_groups, broker_default, group_ids,
    is_hold_or_floor,
};
use ottla_protocol::ErrorCode;

use crate::admin::configs::ConfigChange;
use crate::mirror::error::SourceError;
use crate::mirror::link::Link;
use crate::mirror::source::{Source, SourceTopics};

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

/// Prefixes of the keys for which the source's default counts only if it is the safer one.
const OWN_DEFAULTS: [&str; 6] =
    ["acks.all.", "file.delete.", "flush.", "min.insync.", "preallocate", "unclean."];

const CLEANUP_POLICY: &str = "cleanup.policy";
const MIN_INSYNC: &str = "min.insync.replicas";

pub(super) type NewConfigs = Vec<(String, Option<String>)>;

/// A config of a topic at the source.
struct SourceConfig {
    key: String,
    value: String,
    /// Whether the topic itself sets it.
    is_set: bool,
}

/// The configs of a topic in this cluster.
struct Here<'a> {
    defaults: &'a Overrides,
    overrides: &'a Overrides,
    own: &'a BTreeSet<String>,
    /// Whether a longer retention than the source's stays.
    keeps_more: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Wanted<'a> {
    AsItIs,
    /// `None` deletes the override.
    Override(Option<String>),
    /// This value was set here, and stays although the source has another.
    Own(&'a str),
}

/// The configs of those topics for which the source shows them.
async fn read(
    source: &Source,
    names: &[Arc<str>],
    problems: &mut Vec<Mismatch>,
) -> Vec<(Arc<str>, Vec<SourceConfig>)> {
    let asked: Vec<_> = names.iter().map(|name| ConfigResource::topic(&**name)).collect();
    let results = source.admin.describe_configs_with(&asked, None, ConfigDetails::None).await;
    let results = results.unwrap_or_else(|error| {
        problems.push(Aspect::Configs.pending(SourceError::from(error).to_string()));
        Vec::new()
    });
    let mut topics = Vec::new();
    for (ConfigResource { name, .. }, entries) in results {
        let failed = format!("cannot read the configs of topic {name} at the source");
        match entries {
            Ok(entries) => {
                let configs = entries.iter().filter_map(|entry| {
                    let key = entry.name.to_string();
                    let value = in_kafkas_terms(&key, entry.value.as_deref()?)?.to_owned();
                    let is_set = entry.source == ConfigSource::DynamicTopic;
                    Some(SourceConfig { key, value, is_set })
                });
                topics.push((name.into(), with_absent_as_off(configs.collect())));
            }
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                let text = format!("{failed}; the mirror's user needs DescribeConfigs on it");
                problems.push(Aspect::Configs.unknown(text).of(&name));
            }
            Err(error) => {
                problems.push(Aspect::Configs.pending(format!("{failed}: {error}")).of(&name))
            }
        }
    }
    topics
}

fn has_delete(policy: &str) -> bool {
    policy.split(',').any(|item| item.trim() == "delete")
}

/// Where the source applies no hold or floor, this cluster's default must not apply to the copy
/// either.
fn with_absent_as_off(mut configs: Vec<SourceConfig>) -> Vec<SourceConfig> {
    if configs.iter().any(|config| config.key == CLEANUP_POLICY && !has_delete(&config.value)) {
        configs.retain(|config| !is_hold_or_floor(&config.key));
    }
    for (key, off) in SWITCHED_OFF {
        if configs.iter().all(|config| config.key != key) {
            configs.push(SourceConfig {
                key: key.to_owned(),
                value: off.to_owned(),
                is_set: false,
            });
        }
    }
    configs
}

fn defaults(link: &Link) -> Overrides {
    let effective = link.local.dynamic.at(&link.local.image.load());
    let defaults = describe_topic(&Overrides::new(), &effective.layers()).into_iter();
    let optional =
        SWITCHED_OFF.map(|(key, _)| (key.to_owned(), broker_default(key, &effective.layers())));
    defaults.filter_map(|entry| Some((entry.name, entry.value?))).chain(optional).collect()
}

/// Whether a value keeps records better than another. False for keys without such an order.
fn is_safer(key: &str, value: &str, other: &str) -> bool {
    if key == RETENTION_GROUPS {
        return adds_groups(value, other);
    }
    let rank = |text: &str| match key {
        MIN_INSYNC => text.trim().parse().ok(),
        "retention.ms" | "retention.bytes" | RETENTION_MIN_MS => {
            text.trim().parse().ok().map(|limit: i64| if limit < 0 { i64::MAX } else { limit })
        }
        "unclean.leader.election.enable" => Some(i64::from(text.eq_ignore_ascii_case("false"))),
        "acks.all.durability" => Some(i64::from(text == "disk")),
        _ => None,
    };
    rank(value).zip(rank(other)).is_some_and(|(one, other): (i64, i64)| one > other)
}

fn wanted<'a>(config: &SourceConfig, here: &Here<'a>) -> Wanted<'a> {
    let SourceConfig { key, value, is_set } = config;
    let is_among = |prefixes: &[&str]| prefixes.iter().any(|prefix| key.starts_with(prefix));
    let (default, set_here) = (here.defaults.get(key), here.overrides.get(key));
    if is_among(&NEVER_COPIED) || !is_set && default.is_none() {
        return Wanted::AsItIs;
    }
    let effective = set_here.or(default).map_or("", String::as_str);
    let only_if_safer =
        !is_set && is_among(&OWN_DEFAULTS) || here.keeps_more && key.starts_with("retention.");
    if only_if_safer && !is_safer(key, value, effective) {
        return Wanted::AsItIs;
    }
    if here.own.contains(key) {
        let is_as_good = effective == value
            || is_among(&OWN_DEFAULTS) && is_safer(key, effective, value)
            || is_hold_or_floor(key) && !is_safer(key, value, effective);
        return if is_as_good { Wanted::AsItIs } else { Wanted::Own(effective) };
    }
    if here.keeps_more && key == RETENTION_GROUPS {
        let all: BTreeSet<_> = group_ids(effective).chain(group_ids(value)).collect();
        return Wanted::Override(Some(Vec::from_iter(all).join(",")));
    }
    let wanted = (*is_set || default != Some(value)).then_some(value);
    if wanted == set_here { Wanted::AsItIs } else { Wanted::Override(wanted.cloned()) }
}

/// The overrides that a topic needs changed. What differs after that is added to `problems`.
fn changes(
    link: &Link,
    topic: &str,
    configs: &[SourceConfig],
    here: &Here<'_>,
    problems: &mut Vec<Mismatch>,
) -> NewConfigs {
    let mut changes = NewConfigs::new();
    for config in configs {
        let SourceConfig { key, value, .. } = config;
        let text = match wanted(config, here) {
            Wanted::AsItIs => continue,
            Wanted::Own(own) => format!(
                "topic {topic} has {key}={value} at the source, and {own} was set here; delete the \
                 config here to follow the source"
            ),
            Wanted::Override(wanted) => {
                let change = (key.clone(), wanted);
                let refusal = change.1.as_ref().and_then(|_| {
                    link.local.admin.checked_topic_overrides(std::slice::from_ref(&change)).err()
                });
                let Some(error) = refusal else {
                    changes.push(change);
                    continue;
                };
                format!("a config of topic {topic} is not copied: {error}")
            }
        };
        problems.push(Aspect::Configs.different(text).of(topic));
    }
    end_hold_and_floor_without_delete(&mut changes, here);
    let current = link.local.image.load().topic(topic).map(|_| here.overrides);
    let check = |next: &Overrides| link.local.admin.check_retention(topic, current, next);
    for (key, refusal) in drop_refused(&mut changes, here, check) {
        let text = format!("{key} of topic {topic} is not copied: {}", refusal.message());
        problems.push(Aspect::Configs.different(text).of(topic));
        if key == RETENTION_GROUPS {
            changes.retain(|(key, value)| !shortens_age(key, value.as_ref(), here));
        }
    }
    changes
}

/// A policy without delete is refused beside a hold or a floor. The copy must follow it all the
/// same, or its limits would delete records that the source keeps. One that was set here stays,
/// and the refusal then stops all changes of the topic.
fn end_hold_and_floor_without_delete(changes: &mut NewConfigs, here: &Here<'_>) {
    let Some((_, policy)) = changes.iter().find(|(key, _)| key == CLEANUP_POLICY) else { return };
    let policy = policy.as_ref().or(here.defaults.get(CLEANUP_POLICY));
    if policy.is_none_or(|policy| has_delete(policy)) {
        return;
    }
    for (key, off) in SWITCHED_OFF {
        let default = here.defaults.get(key).map_or(off, String::as_str);
        let is_on = here.overrides.get(key).map_or(default, String::as_str) != off;
        if is_on && !here.own.contains(key) && changes.iter().all(|(name, _)| name != key) {
            changes.push((key.to_owned(), (default != off).then(|| off.to_owned())));
        }
    }
}

/// The source may keep records only briefly because its groups hold them.
fn shortens_age(key: &str, value: Option<&String>, here: &Here<'_>) -> bool {
    let default = here.defaults.get(key);
    let ages = here.overrides.get(key).or(default).zip(value.or(default));
    ["retention.ms", RETENTION_MIN_MS].contains(&key)
        && ages.is_some_and(|(now, next)| is_safer(key, now, next))
}

/// The hold, its size limit and the floor are valid only together with the other configs. Removes
/// as few of their changes as `check` needs to pass.
fn drop_refused(
    changes: &mut NewConfigs,
    here: &Here<'_>,
    check: impl Fn(&Overrides) -> Result<(), Refusal>,
) -> Vec<(String, Refusal)> {
    let check_without = |dropped: &[&str]| {
        let mut next = here.overrides.clone();
        for (name, value) in changes.iter().filter(|(name, _)| !dropped.contains(&name.as_str())) {
            match value {
                Some(value) => next.insert(name.clone(), value.clone()),
                None => next.remove(name),
            };
        }
        check(&next)
    };
    let Err(refusal) = check_without(&[]) else { return Vec::new() };
    let all: &[&str] = &[RETENTION_MIN_MS, RETENTION_GROUPS, "retention.bytes"];
    let both: &[&str] = &[RETENTION_MIN_MS, RETENTION_GROUPS];
    // Without the hold, a lower floor would delete unread records.
    let lowers_floor = changes
        .iter()
        .any(|(key, value)| key == RETENTION_MIN_MS && shortens_age(key, value.as_ref(), here));
    let hold = if lowers_floor { both } else { &[RETENTION_GROUPS] };
    let choices: [&[&str]; 4] = [&[RETENTION_MIN_MS], hold, both, &["retention.bytes"]];
    let dropped = choices.into_iter().find(|keys| check_without(keys).is_ok()).unwrap_or(all);
    let refused = changes.extract_if(.., |(key, _)| dropped.contains(&key.as_str()));
    refused.map(|(key, _)| (key, refusal.clone())).collect()
}

/// The overrides of topics that are about to be created. Omits those whose configs are not known.
pub(super) async fn for_new_topics(
    link: &Link,
    source: &Source,
    names: &[Arc<str>],
    problems: &mut Vec<Mismatch>,
) -> Vec<(Arc<str>, NewConfigs)> {
    let (found, defaults) = (read(source, names, problems).await, defaults(link));
    let (overrides, own) = (Overrides::new(), BTreeSet::new());
    let here = Here { defaults: &defaults, overrides: &overrides, own: &own, keeps_more: false };
    let mut topics = Vec::new();
    for (name, configs) in found {
        let changes = changes(link, &name, &configs, &here, problems);
        topics.push((name, changes));
    }
    topics
}

/// Updates the topics that are being copied. Returns what differs after that.
pub(super) async fn follow(
    link: &Link,
    value: &MirrorLink,
    source: &Source,
    at_source: &SourceTopics,
) -> Vec<Mismatch> {
    let (image, defaults, mut problems) = (link.local.image.load(), defaults(link), Vec::new());
    let copied = image.mirrors.topics_of(&link.name).filter(|(name, mirror)| {
        mirror.state.is_copying() && mirror.stop.is_none() && at_source.contains_key(*name)
    });
    let names: Vec<Arc<str>> = copied.map(|(name, _)| Arc::clone(name)).collect();
    for names in names.chunks(TOPICS_PER_REQUEST) {
        for (name, configs) in read(source, names, &mut problems).await {
            // The owner may have changed while the source answered.
            let image = link.local.image.load();
            let mirror = image.mirrors.topic(&name);
            let mirror = mirror.filter(|it| *it.link == *link.name && it.state.is_copying());
            let (Some(mirror), Some(topic)) = (mirror, image.topic(&name)) else { continue };
            let overrides = image.topic_overrides(&name);
            let here = Here {
                defaults: &defaults,
                overrides: &overrides,
                own: &mirror.own_configs,
                keeps_more: value.settings.is_standby,
            };
            let changes = changes(link, &name, &configs, &here, &mut problems);
            let replicas = topic.partitions.iter().map(|it| it.replicas.len()).min().unwrap_or(0);
            problems.extend(too_few_replicas(&name, replicas, &configs, at_source));
            if let Err(text) = apply(link, &name, changes).await {
                problems.push(Aspect::Configs.different(text).of(&name));
            }
        }
    }
    problems
}

/// A write needs `min.insync.replicas` replicas, but at most as many as its partition has.
fn too_few_replicas(
    topic: &str,
    replicas: usize,
    configs: &[SourceConfig],
    at_source: &SourceTopics,
) -> Option<Mismatch> {
    let minimum: usize = configs.iter().find(|it| it.key == MIN_INSYNC)?.value.parse().ok()?;
    let there = at_source.get(topic)?.partitions.iter().map(|it| it.replicas.len()).min()?;
    let needed = minimum.min(there);
    let text = format!(
        "{MIN_INSYNC} puts each write to topic {topic} on {needed} brokers of the source, and its \
         replication factor here is {replicas}"
    );
    (replicas < needed).then(|| Aspect::Configs.different(text).of(topic))
}

async fn apply(link: &Link, topic: &str, changes: NewConfigs) -> Result<(), String> {
    if changes.is_empty() {
        return Ok(());
    }
    let alterations = changes.into_iter().map(|(name, value)| {
        let op = if value.is_some() { AlterOp::Set } else { AlterOp::Delete };
        Alteration { name, op, value }
    });
    let change = ConfigChange::Alter(alterations.collect());
    let changed = link.local.admin.alter_topic_config(topic, &change, false).await;
    changed.map_err(|why| format!("cannot configure topic {topic}: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overrides(entries: &[(&str, &str)]) -> Overrides {
        entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn config(key: &str, value: &str, is_set: bool) -> SourceConfig {
        SourceConfig { key: key.to_owned(), value: value.to_owned(), is_set }
    }

    fn set(value: &str) -> Wanted<'static> {
        Wanted::Override(Some(value.to_owned()))
    }

    #[test]
    fn a_default_of_the_source_becomes_an_override_if_it_differs() {
        let defaults = &overrides(&[("retention.ms", "7"), (MIN_INSYNC, "2")]);
        let (overrides, own) = (&overrides(&[("retention.ms", "8")]), &BTreeSet::new());
        let here = Here { defaults, overrides, own, keeps_more: false };
        let wanted = |key, value, is_set| wanted(&config(key, value, is_set), &here);
        assert_eq!(wanted("retention.ms", "7", false), Wanted::Override(None));
        assert_eq!(wanted("retention.ms", "9", false), set("9"));
        assert_eq!(wanted("retention.ms", "7", true), set("7"));
        assert_eq!(wanted(MIN_INSYNC, "1", false), Wanted::AsItIs);
        assert_eq!(wanted(MIN_INSYNC, "3", false), set("3"));
        assert_eq!(wanted("remote.storage.enable", "true", true), Wanted::AsItIs);
        assert_eq!(wanted("unknown.here", "1", false), Wanted::AsItIs);
    }

    #[test]
    fn a_standby_keeps_as_much_as_its_source_unless_it_is_told_otherwise() {
        let defaults = &overrides(&[("retention.ms", "7")]);
        let (overrides, own) = (&overrides(&[("retention.ms", "8")]), &BTreeSet::new());
        let here = Here { defaults, overrides, own, keeps_more: true };
        assert_eq!(wanted(&config("retention.ms", "3", true), &here), Wanted::AsItIs);
        assert_eq!(wanted(&config("retention.ms", "-1", true), &here), set("-1"));
        let own = &BTreeSet::from(["retention.ms".to_owned()]);
        let told = Here { own, ..here };
        assert_eq!(wanted(&config("retention.ms", "-1", true), &told), Wanted::Own("8"));
    }

    #[test]
    fn a_hold_or_floor_that_the_source_lacks_is_off_in_the_copy() {
        let (none, own) = (&Overrides::new(), &BTreeSet::new());
        let off = &overrides(&SWITCHED_OFF);
        let on = &overrides(&[(RETENTION_GROUPS, "a"), (RETENTION_MIN_MS, "5")]);
        let absent = with_absent_as_off(Vec::new());
        for (defaults, keeps_more, expected) in [
            (off, false, [Wanted::AsItIs, Wanted::AsItIs]),
            (on, false, [set(""), set("-1")]),
            (on, true, [Wanted::AsItIs, set("-1")]),
        ] {
            let here = Here { defaults, overrides: none, own, keeps_more };
            let found: Vec<_> = absent.iter().map(|config| wanted(config, &here)).collect();
            assert_eq!(found, expected);
        }
        assert!(is_safer(RETENTION_GROUPS, "a,b", "b") && !is_safer(RETENTION_GROUPS, "b", "a,b"));
        assert!(is_safer(RETENTION_MIN_MS, "6", "5") && !is_safer(RETENTION_MIN_MS, "6", "-1"));
    }

    #[test]
    fn a_standby_adds_groups_and_a_lower_age_is_recognized() {
        let defaults = &overrides(&[("retention.ms", "7")]);
        let (overrides, own) = (&overrides(&[(RETENTION_GROUPS, "a,b")]), &BTreeSet::new());
        let here = Here { defaults, overrides, own, keeps_more: true };
        assert_eq!(wanted(&config(RETENTION_GROUPS, "c,b", true), &here), set("a,b,c"));
        let shortens = |ms: &str| shortens_age("retention.ms", Some(&ms.into()), &here);
        assert_eq!(["6", "8", "-1"].map(shortens), [true, false, false]);
    }

    #[test]
    fn a_copy_loses_its_hold_and_floor_when_its_policy_loses_delete() {
        let added = |policy: &str, here: &Here<'_>| {
            let mut changes = vec![(CLEANUP_POLICY.to_owned(), Some(policy.to_owned()))];
            end_hold_and_floor_without_delete(&mut changes, here);
            changes.split_off(1)
        };
        let on = &overrides(&[(RETENTION_GROUPS, "a"), (RETENTION_MIN_MS, "5")]);
        let (none, own) = (&Overrides::new(), &BTreeSet::new());
        let copied = Here { defaults: none, overrides: on, own, keeps_more: true };
        assert_eq!(added("compact", &copied), SWITCHED_OFF.map(|(key, _)| (key.to_owned(), None)));
        assert_eq!(added("compact, delete", &copied), []);
        let inherited = Here { defaults: on, overrides: none, ..copied };
        let off = SWITCHED_OFF.map(|(key, off)| (key.to_owned(), Some(off.to_owned())));
        assert_eq!(added("compact", &inherited), off);
        let set_here = Here { own: &on.keys().cloned().collect(), ..copied };
        assert_eq!(added("compact", &set_here), []);
    }

    #[test]
    fn a_hold_that_has_no_effect_at_the_source_is_not_copied() {
        let listed =
            vec![config(CLEANUP_POLICY, "compact", false), config(RETENTION_GROUPS, "a", true)];
        assert!(with_absent_as_off(listed).iter().all(|config| config.value != "a"));
    }

    #[test]
    fn a_hold_is_checked_with_the_other_changes_and_a_floor_is_not_copied_without_it() {
        let check = |next: &Overrides| {
            if next.contains_key(RETENTION_GROUPS) && !next.contains_key("retention.bytes") {
                return Err(Refusal::InvalidConfig(String::new()));
            }
            Ok(())
        };
        let (defaults, own) = (&overrides(&SWITCHED_OFF), &BTreeSet::new());
        let here = Here {
            defaults,
            overrides: &overrides(&[(RETENTION_MIN_MS, "8")]),
            own,
            keeps_more: false,
        };
        let removal = (RETENTION_MIN_MS.to_owned(), None);
        let mut changes =
            vec![(RETENTION_GROUPS.to_owned(), Some("a".to_owned())), removal.clone()];
        drop_refused(&mut changes, &here, check);
        assert_eq!(changes, [removal]);
        let held = Here {
            overrides: &overrides(&[(RETENTION_GROUPS, "a"), ("retention.bytes", "7")]),
            ..here
        };
        let mut changes =
            ["retention.bytes", "retention.ms"].map(|key| (key.to_owned(), None)).to_vec();
        drop_refused(&mut changes, &held, check);
        assert_eq!(changes, [("retention.ms".to_owned(), None)], "a hold keeps its limit");
        for (other, left) in [("retention.bytes", 3), ("segment.ms", 1)] {
            let keys = [RETENTION_GROUPS, RETENTION_MIN_MS, other];
            let mut changes = keys.map(|key| (key.to_owned(), Some("7".to_owned()))).to_vec();
            let refused = drop_refused(&mut changes, &here, check);
            assert_eq!((changes.len(), refused.len()), (left, 3 - left));
        }
    }
}
