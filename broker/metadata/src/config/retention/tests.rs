//! Where the hold and the floor apply, and which changes of them are refused.

use super::*;
use crate::config::BrokerConfig;
use crate::config::describe::describe_topic;
use crate::config::dynamic::{AlterOp, Alteration, BrokerScope, alter_broker, alter_topic};
use crate::limits::RETENTION_GROUPS_MAX;

const DEFAULTS: &str = "log.retention.groups=a log.retention.bytes=9 log.retention.min.ms=5";

fn set(text: &str) -> Overrides {
    let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn layers(all: &Overrides) -> BrokerLayers<'_> {
    static NONE: Overrides = Overrides::new();
    BrokerLayers { own: &NONE, all, file: &NONE }
}

#[test]
fn groups_are_tidied_and_limited() {
    let key = keys::topic_key(RETENTION_GROUPS).unwrap();
    assert_eq!(key.parse(" b, a,,b ,").unwrap().to_text(), "b,a");
    let list = |count: usize| (0..count).map(|id| id.to_string()).collect::<Vec<_>>().join(",");
    assert!(key.parse(&list(RETENTION_GROUPS_MAX)).is_ok());
    assert!(key.parse(&list(RETENTION_GROUPS_MAX + 1)).is_err());
    assert!(key.doc.contains(&RETENTION_GROUPS_MAX.to_string()));
}

#[test]
fn a_default_is_listed_exactly_where_it_applies() {
    for (defaults, topic, groups, floor_ms) in [
        ("", "", 0, -1),
        (DEFAULTS, "", 1, 5),
        (DEFAULTS, "cleanup.policy=compact,delete", 1, 5),
        (DEFAULTS, "cleanup.policy=compact", 0, -1),
        (DEFAULTS, "remote.storage.enable=true", 1, -1),
        (DEFAULTS, "retention.ms=-1", 1, -1),
        (DEFAULTS, "retention.ms=-1 retention.min.ms=0", 1, 0),
    ] {
        let (all, own) = (set(defaults), set(topic));
        let config = TopicConfig::effective(&own, &layers(&all));
        let found = (config.retention_groups.len(), config.retention_min_ms);
        assert_eq!(found, (groups, floor_ms), "{topic}");
        let entries = describe_topic(&own, &layers(&all));
        let listed = SWITCHED_OFF.map(|(name, _)| entries.iter().any(|entry| entry.name == name));
        assert_eq!(listed, [groups > 0, floor_ms >= 0], "{topic}");
    }
}

#[test]
fn only_a_new_conflict_is_refused() {
    for (defaults, topic, is_valid) in [
        ("", "retention.groups=a retention.bytes=0", true),
        ("", "retention.groups=a", false),
        (DEFAULTS, "retention.groups=b", true),
        (DEFAULTS, "retention.bytes=-1", false),
        (DEFAULTS, "retention.bytes=-1 retention.groups=", true),
        (DEFAULTS, "retention.bytes=-1 cleanup.policy=compact", true),
        (DEFAULTS, "retention.groups=b cleanup.policy=compact", false),
        ("", "retention.min.ms=0 cleanup.policy=compact", false),
        ("", "retention.min.ms=0 remote.storage.enable=true", false),
        (DEFAULTS, "remote.storage.enable=true", true),
    ] {
        let (all, own) = (set(defaults), set(topic));
        assert_eq!(check_topic_change(None, &own, &layers(&all)).is_ok(), is_valid, "{topic}");
        let next = set(&format!("{topic} segment.ms=5"));
        assert_eq!(check_topic_change(Some(&own), &next, &layers(&all)), Ok(()));
    }
}

#[test]
fn a_default_leaves_no_hold_without_a_limit() {
    for (before, after, topic, is_valid) in [
        ("", DEFAULTS, "", true),
        ("", "log.retention.groups=a", "retention.bytes=1", false),
        ("", DEFAULTS, "retention.bytes=-1", false),
        (DEFAULTS, "", "", true),
        (DEFAULTS, "", "retention.groups=b", false),
        ("log.retention.groups=a,b", "log.retention.groups=a", "", true),
    ] {
        let (old, new, own) = (set(before), set(after), set(topic));
        let checked = check_default_change(&layers(&old), &layers(&new), [("t", &own)].into_iter());
        assert_eq!(checked.is_ok(), is_valid, "{before} to {after} with {topic}");
    }
    let file = [("node.id", "1"), ("log.dirs", "/x"), (LOG_RETENTION_GROUPS, "a")];
    assert!(BrokerConfig::from_properties(file).is_err());
}

#[test]
fn appending_a_group_keeps_the_inherited_ones() {
    let name = RETENTION_GROUPS.to_owned();
    let append = Alteration { name, op: AlterOp::Append, value: Some("b".to_owned()) };
    let next = alter_topic(&set(""), &[append], &layers(&set(DEFAULTS)));
    assert_eq!(next, Ok(set("retention.groups=a,b")));
}

#[test]
fn appending_a_default_group_keeps_those_of_the_layers_below() {
    let name = LOG_RETENTION_GROUPS.to_owned();
    let append = [Alteration { name, op: AlterOp::Append, value: Some("new".to_owned()) }];
    let [own, all, file] =
        ["own", "all", "file"].map(|id| set(&format!("log.retention.groups={id}")));
    let layers = BrokerLayers { own: &own, all: &all, file: &file };
    let appended = |scope, current| alter_broker(scope, current, &append, &layers);
    let none = Overrides::new();
    assert_eq!(appended(BrokerScope::One, &own), Ok(set("log.retention.groups=own,new")));
    assert_eq!(appended(BrokerScope::One, &none), Ok(set("log.retention.groups=all,new")));
    assert_eq!(appended(BrokerScope::All, &none), Ok(set("log.retention.groups=file,new")));
}

#[test]
fn the_bucket_is_not_emptied_under_a_named_group() {
    let (all, tiered) = (set(DEFAULTS), set("remote.storage.enable=true"));
    for (next, is_valid) in [
        ("remote.log.delete.on.disable=true", false),
        ("remote.log.delete.on.disable=true retention.groups=", true),
        ("remote.log.delete.on.disable=true remote.storage.enable=true", true),
        ("remote.log.download.on.disable=true", true),
    ] {
        let checked = check_topic_change(Some(&tiered), &set(next), &layers(&all));
        assert_eq!(checked.is_ok(), is_valid, "{next}");
    }
}
