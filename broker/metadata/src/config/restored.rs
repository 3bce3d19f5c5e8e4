//! The settings in a broker's file that decide about its data. They are backed up, since the file
//! is lost with its machine. After a restore they keep what the new file would delete; see
//! [`ottla_common::cluster_tree::RestoredSettings`].

use std::borrow::Cow;

use ottla_common::cluster_tree::LostFile;

use super::keys::{self, Value};
use super::{BrokerConfig, BrokerLayers, Overrides, TopicConfig};

const RETENTION: &str = "log.retention.ms";
const CLEANER: &str = "log.cleaner.enable";
const OFFSETS: &str = "offsets.retention.minutes";
const TRASH: &str = "log.trash.retention.ms";

/// With what stands in for a setting that the backup lacks, if it decides about deletions.
const KEYS: [(&str, Option<&str>); 15] = [
    ("acks.all.durability", None),
    ("log.cleaner.delete.retention.ms", None),
    (CLEANER, None),
    ("log.cleaner.min.compaction.lag.ms", Some("9223372036854775807")),
    ("log.cleanup.policy", Some("")),
    ("log.local.retention.bytes", None),
    ("log.local.retention.ms", None),
    ("log.retention.bytes", Some("-1")),
    ("log.retention.groups", None),
    ("log.retention.min.ms", Some("-1")),
    (RETENTION, Some("-1")),
    (TRASH, Some("9223372036854775807")),
    ("min.insync.replicas", None),
    (OFFSETS, Some("2147483647")),
    ("unclean.leader.election.enable", Some("false")),
];

/// Those of a broker's file and flags, with the defaults. Dynamic configs are in the tree.
pub fn data_settings(config: &BrokerConfig) -> Overrides {
    let none = Overrides::new();
    let layers = config.layers(&none, &none);
    let setting = |(name, _): &(&str, _)| {
        let mut value = match *name {
            // It may be given in hours or minutes.
            RETENTION => layers.topic_default(keys::topic_key("retention.ms")?)?,
            _ => layers.value(keys::broker_key(name)?)?,
        };
        if let Value::List(items) = &mut value {
            items.sort_unstable();
        }
        Some(((*name).to_owned(), value.to_text()))
    };
    KEYS.iter().filter_map(setting).collect()
}

/// Describes each setting of the lost files that `config` does not have.
pub fn differences<'a>(
    lost: impl Iterator<Item = &'a LostFile>,
    config: &BrokerConfig,
) -> Vec<String> {
    let own = data_settings(config);
    let mut found = Vec::new();
    for file in lost {
        let Some(settings) = &file.settings else {
            found.push(
                "the backup lacks their retention and cleanup settings, \
                 so most topics keep all records"
                    .to_owned(),
            );
            continue;
        };
        for (name, before) in settings {
            if let Some(now) = own.get(name).filter(|now| *now != before) {
                found.push(format!("{name}={before} (now {now})"));
            }
        }
    }
    found.sort_unstable();
    found.dedup();
    found
}

fn settings_of(file: &LostFile) -> Cow<'_, Overrides> {
    let safest = KEYS.iter().filter_map(|&(name, value)| Some((name.into(), value?.into())));
    file.settings.as_ref().map_or_else(|| Cow::Owned(safest.collect()), Cow::Borrowed)
}

/// Widens the effective configs of a topic to keep all that it kept with the lost file.
pub fn keep_records(
    config: &mut TopicConfig,
    topic: &Overrides,
    layers: &BrokerLayers<'_>,
    lost: &LostFile,
) {
    let file = settings_of(lost);
    let before = TopicConfig::effective(topic, &BrokerLayers { file: &file, ..*layers });
    let wider = |one: i64, other: i64| if one.min(other) < 0 { -1 } else { one.max(other) };
    let limits = (config.retention_ms, config.retention_bytes);
    config.cleanup_delete &= before.cleanup_delete;
    if config.cleanup_compact
        && (!before.cleanup_compact || file.get(CLEANER).is_some_and(|is_on| is_on == "false"))
    {
        // The policy stays, since it also decides which records and requests are accepted.
        config.min_compaction_lag_ms = i64::MAX;
    }
    config.retention_ms = wider(config.retention_ms, before.retention_ms);
    config.retention_bytes = wider(config.retention_bytes, before.retention_bytes);
    // A short disk must not take what the wider limits are to keep.
    let is_widened = limits != (config.retention_ms, config.retention_bytes);
    config.retention_min_ms =
        if is_widened { -1 } else { wider(config.retention_min_ms, before.retention_min_ms) };
    for group in &before.retention_groups {
        if !config.retention_groups.contains(group) {
            config.retention_groups.push(group.clone());
        }
    }
    config.delete_retention_ms = config.delete_retention_ms.max(before.delete_retention_ms);
    config.min_compaction_lag_ms = config.min_compaction_lag_ms.max(before.min_compaction_lag_ms);
    config.max_compaction_lag_ms = config.max_compaction_lag_ms.max(config.min_compaction_lag_ms);
    config.unclean_leader_election_enable &= before.unclean_leader_election_enable;
}

/// Widens a broker's effective configs to keep deleted topics and the offsets of groups for as long
/// as with the lost file.
pub fn keep_trash_and_offsets(
    config: &mut BrokerConfig,
    layers: &BrokerLayers<'_>,
    lost: &LostFile,
) {
    let file = settings_of(lost);
    let before = |name| BrokerLayers { file: &file, ..*layers }.value(keys::broker_key(name)?);
    if let Some(Value::Integer(kept_ms)) = before(TRASH) {
        config.logs.log_trash_retention_ms = config.logs.log_trash_retention_ms.max(kept_ms);
    }
    if let Some(Value::Integer(minutes)) = before(OFFSETS)
        && let Ok(minutes) = u32::try_from(minutes)
    {
        config.groups.offsets_retention_minutes =
            minutes.max(config.groups.offsets_retention_minutes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(text: &str) -> BrokerConfig {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        BrokerConfig::from_properties(pairs.chain([("node.id", "1"), ("log.dirs", "a")])).unwrap()
    }

    fn lost(text: &str) -> LostFile {
        LostFile { broker_id: 1, settings: Some(data_settings(&broker(text))) }
    }

    fn kept(topic: &Overrides, now: &str, lost: &LostFile) -> TopicConfig {
        let none = Overrides::new();
        let now = broker(now);
        let layers = now.layers(&none, &none);
        let mut config = TopicConfig::effective(topic, &layers);
        keep_records(&mut config, topic, &layers, lost);
        config
    }

    #[test]
    fn another_spelling_is_no_difference() {
        assert_eq!(data_settings(&broker("")).len(), KEYS.len());
        let file = lost("log.retention.hours=1 log.cleanup.policy=delete,compact");
        let compared = |text: &str| differences([&file].into_iter(), &broker(text));
        assert_eq!(compared("log.retention.minutes=60 log.cleanup.policy=compact,delete"), [""; 0]);
        assert_eq!(compared("")[1], "log.retention.ms=3600000 (now 604800000)");
    }

    #[test]
    fn what_either_file_keeps_is_kept_unless_the_topic_says_otherwise() {
        let none = Overrides::new();
        assert_eq!(kept(&none, "", &lost("")), TopicConfig::default());
        assert_eq!(kept(&none, "", &lost("log.retention.hours=-1")).retention_ms, -1);
        assert_eq!(kept(&none, "log.retention.ms=-1", &lost("")).retention_ms, -1);
        assert_eq!(kept(&none, "log.retention.bytes=5", &lost("")).retention_bytes, -1);
        assert!(!kept(&none, "", &lost("log.cleanup.policy=compact")).cleanup_delete);
        let compacted = kept(&none, "log.cleanup.policy=compact", &lost(""));
        assert_eq!(compacted.min_compaction_lag_ms, i64::MAX);
        let own = Overrides::from([("retention.ms".to_owned(), "5".to_owned())]);
        assert_eq!(kept(&own, "", &lost("log.retention.ms=-1")).retention_ms, 5);
    }

    #[test]
    fn settings_that_are_unknown_keep_records_offsets_and_the_trash() {
        let file = LostFile { broker_id: 1, settings: None };
        assert!(!kept(&Overrides::new(), "", &file).cleanup_delete);
        let now = broker("");
        assert_eq!(differences([&file].into_iter(), &now).len(), 1);
        let none = Overrides::new();
        let dynamic = Overrides::from([(TRASH.to_owned(), "0".to_owned())]);
        let mut config = now.clone();
        keep_trash_and_offsets(&mut config, &now.layers(&none, &dynamic), &file);
        assert_eq!(config.logs.log_trash_retention_ms, now.logs.log_trash_retention_ms);
        keep_trash_and_offsets(&mut config, &now.layers(&none, &none), &file);
        assert_eq!(config.logs.log_trash_retention_ms, i64::MAX);
        assert!(config.groups.offsets_retention_minutes > 1 << 30);
    }

    #[test]
    fn the_groups_of_both_files_hold_and_a_floor_needs_both() {
        let none = Overrides::new();
        let held = |group: &str| format!("log.retention.bytes=5 log.retention.groups={group}");
        assert_eq!(kept(&none, &held("a"), &lost(&held("b,a"))).retention_groups, ["a", "b"]);
        let floor = |file: &LostFile| kept(&none, "log.retention.min.ms=5", file).retention_min_ms;
        assert_eq!(floor(&lost("log.retention.min.ms=6")), 6);
        assert_eq!(floor(&lost("log.retention.min.ms=6 log.retention.ms=-1")), -1);
        assert_eq!(floor(&lost("")), -1);
        assert_eq!(floor(&LostFile { broker_id: 1, settings: None }), -1);
    }
}
