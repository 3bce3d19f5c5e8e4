//! Precedence between sources for settings with several names: a flag that uses one name overrides
//! a file that uses another. Within one source, and among dynamic configs, Kafka's precedence of
//! the names applies.

use std::collections::BTreeMap;

use ottla_common::config::{Settings, Source};

/// Names of the same setting.
const SPELLINGS: [&[&str]; 6] = [
    &["broker.id", "node.id"],
    &["inter.broker.listener.name", "security.inter.broker.protocol"],
    &["log.dir", "log.dirs"],
    &["log.retention.hours", "log.retention.minutes", "log.retention.ms"],
    &["log.roll.hours", "log.roll.ms"],
    &["log.roll.jitter.hours", "log.roll.jitter.ms"],
];

/// Returns the same text for all names of a setting. Listener names are case-insensitive.
pub(super) fn meaning(key: &str) -> String {
    let spelling =
        SPELLINGS.iter().find(|names| names.contains(&key)).and_then(|names| names.first());
    match spelling {
        Some(first) => (*first).to_owned(),
        None if key.starts_with("listener.name.") => key.to_ascii_lowercase(),
        None => key.to_owned(),
    }
}

/// Removes settings that a nearer source sets, under whatever name. Flags are nearer than the
/// environment, which is nearer than the file.
pub(crate) fn keep_nearest(settings: &mut Settings) {
    let mut nearest: BTreeMap<String, Source> = BTreeMap::new();
    for (key, setting) in settings.iter() {
        let source = nearest.entry(meaning(key)).or_insert(setting.source);
        *source = setting.source.max(*source);
    }
    settings.retain(|key, setting| nearest.get(&meaning(key)) == Some(&setting.source));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::keys;

    #[test]
    fn what_was_said_last_counts_under_each_of_its_names() {
        for names in SPELLINGS {
            for farther in names {
                for nearer in names.iter().filter(|name| *name != farther) {
                    let mut settings = Settings::new();
                    settings.add_properties("file", &format!("{farther}=1")).unwrap();
                    settings.add_flag("--override", &format!("{nearer}=2")).unwrap();
                    keep_nearest(&mut settings);
                    let left: Vec<&str> = settings.iter().map(|(key, _)| key).collect();
                    assert_eq!(left, [*nearer]);
                }
            }
        }
    }

    #[test]
    fn names_from_one_source_stay_together() {
        let mut settings = Settings::new();
        settings.add_properties("file", "log.retention.ms=1\nlog.retention.hours=2").unwrap();
        keep_nearest(&mut settings);
        assert_eq!(settings.iter().count(), 2);
    }

    #[test]
    fn names_of_listeners_have_no_case() {
        let mut settings = Settings::new();
        settings.add_properties("file", "listener.name.OUT.max.connections=1").unwrap();
        let variable = ("X_LISTENER_NAME_OUT_MAX_CONNECTIONS".into(), "2".into());
        settings.add_environment("X_", [variable]).unwrap();
        keep_nearest(&mut settings);
        assert_eq!(settings.text("listener.name.out.max.connections", ""), "2");
        assert_eq!(settings.iter().count(), 1);
    }

    /// Every topic config with several broker configs must be listed above. The exception is the
    /// interval of the flush scheduler, a separate setting that only serves as a default.
    #[test]
    fn all_synonyms_of_the_key_tables_are_known() {
        for names in keys::broker_keys().map(|key| keys::broker_synonyms(key.name)) {
            let is_scheduler = names.contains(&"log.flush.scheduler.interval.ms");
            for name in names.iter().filter(|_| !is_scheduler) {
                assert!(SPELLINGS.iter().any(|known| known.contains(name)), "{name}");
            }
        }
    }
}
