//! The log levels of the broker's process as configs of the resource BROKER_LOGGER (KIP-412): one
//! for each module, and `root`. Changes take effect immediately, are not stored, and apply to all
//! brokers in the process.
//!
//! Names use dots instead of the colons in module paths, because Kafka's tools do not accept colons
//! in keys. Kafka's best-known loggers stand for the modules that do the same work.
//!
//! FATAL, which Kafka has and `tracing` has not, turns logging off.

use ottla_common::logging::{LogLevels, ROOT, aliases_of, module_of};
use tracing::level_filters::LevelFilter;
use tracing::warn;

use super::ConfigSource;
use super::describe::ConfigEntry;
use super::dynamic::{AlterOp, Alteration, Refusal};

/// Kafka's names of the log levels, sorted.
const LEVELS: [(&str, LevelFilter); 6] = [
    ("DEBUG", LevelFilter::DEBUG),
    ("ERROR", LevelFilter::ERROR),
    ("FATAL", LevelFilter::OFF),
    ("INFO", LevelFilter::INFO),
    ("TRACE", LevelFilter::TRACE),
    ("WARN", LevelFilter::WARN),
];

/// Kafka's loggers, each with its module.
const KAFKAS: [(&str, &str); 13] = [
    ("kafka", "ottla_broker"),
    ("kafka.cluster.Partition", "ottla_broker::replication::partition"),
    ("kafka.cluster.Replica", "ottla_broker::replication::background::isr_changes"),
    ("kafka.coordinator.transaction", "ottla_broker::transactions"),
    ("kafka.log", "ottla_storage"),
    ("kafka.log.LogCleaner", "ottla_storage::cleaner"),
    ("kafka.network", "ottla_broker::network"),
    ("kafka.server.ControllerServer", "ottla_broker::controller"),
    ("kafka.server.KafkaApis", "ottla_broker::handlers"),
    ("kafka.server.ReplicaFetcherThread", "ottla_broker::replication::follower::fetcher"),
    ("kafka.server.ReplicaManager", "ottla_broker::replication"),
    ("org.apache.kafka.controller", "ottla_broker::controller"),
    ("org.apache.kafka.coordinator.group", "ottla_groups"),
];

fn shown(module: &str) -> String {
    module.replace("::", ".")
}

fn level_name(level: LevelFilter) -> &'static str {
    LEVELS.iter().find(|(_, known)| *known == level).map_or("", |(name, _)| name)
}

pub fn describe(levels: &LogLevels) -> Vec<ConfigEntry> {
    let entry = |(module, level): (String, LevelFilter)| ConfigEntry {
        name: shown(&module),
        value: Some(level_name(level).to_owned()),
        source: ConfigSource::Logger,
        read_only: false,
        sensitive: false,
        synonyms: Vec::new(),
        kind: None,
        doc: None,
        no_effect: None,
    };
    let kafkas = KAFKAS.map(|(name, module)| (name.to_owned(), levels.of(module)));
    let mut loggers = levels.all();
    // `kafka-configs` changes only the loggers that are listed.
    for (module, level) in loggers.clone() {
        loggers.extend(aliases_of(&module).map(|alias| (alias, level)));
    }
    kafkas.into_iter().chain(loggers).map(entry).collect()
}

/// Applies all changes or none. Fails where Kafka does, with Kafka's messages.
pub fn alter(
    levels: &LogLevels,
    changes: &[Alteration],
    validate_only: bool,
) -> Result<(), Refusal> {
    let mut ops = changes.iter().map(|change| change.op);
    if let Some(op) = ops.find(|op| matches!(op, AlterOp::Append | AlterOp::Subtract)) {
        let text = format!("{} operation is not allowed for the BROKER_LOGGER resource", op.name());
        return Err(Refusal::InvalidRequest(text));
    }
    let loggers = levels.all();
    let find = |name: &str| {
        if let Some((_, module)) = KAFKAS.iter().find(|(kafkas, _)| *kafkas == name) {
            return Some((*module).to_owned());
        }
        let module = module_of(&name.replace('.', "::"));
        (!name.contains(':') && loggers.contains_key(&module)).then_some(module)
    };
    let check = |change| check(change, find);
    let checked: Vec<_> = changes.iter().map(check).collect::<Result<_, _>>()?;
    if validate_only {
        return Ok(());
    }
    for (logger, level) in checked {
        match level {
            Some(level) => levels.set(&logger, level),
            None => levels.unset(&logger),
        }
        let level = level.map(level_name);
        warn!(logger, level, "a log level was changed by a client");
    }
    Ok(())
}

/// Returns the logger and its new level; `None` if it should inherit the level of its parent
/// module.
fn check(
    change: &Alteration,
    find: impl Fn(&str) -> Option<String>,
) -> Result<(String, Option<LevelFilter>), Refusal> {
    let name = change.name.as_str();
    let Some(logger) = find(name) else {
        return Err(Refusal::InvalidConfig(format!("Logger {name} does not exist!")));
    };
    if change.op == AlterOp::Delete {
        let is_root = logger == ROOT;
        let text = format!("Removing the log level of the {ROOT} logger is not allowed");
        return if is_root { Err(Refusal::InvalidRequest(text)) } else { Ok((logger, None)) };
    }
    let value = change.value.as_deref().unwrap_or_default();
    match LEVELS.iter().find(|(name, _)| *name == value) {
        Some((_, level)) => Ok((logger, Some(*level))),
        None => Err(Refusal::InvalidConfig(format!(
            "Cannot set the log level of {name} to {value} as it is not a supported log level. \
             Valid log levels are {}",
            LEVELS.map(|(name, _)| name).join(", ")
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(op: AlterOp, name: &str, value: &str) -> Alteration {
        Alteration { name: name.to_owned(), op, value: Some(value.to_owned()) }
    }

    fn listed(levels: &LogLevels) -> Vec<(String, String)> {
        let entries = describe(levels).into_iter().skip(KAFKAS.len());
        entries.map(|entry| (entry.name, entry.value.unwrap_or_default())).collect()
    }

    #[test]
    fn kafkas_names_reach_the_modules() {
        let levels: LogLevels = "info".parse().unwrap();
        let changes = [("kafka", "DEBUG"), ("kafka.log.LogCleaner", "ERROR")];
        let changes = changes.map(|(name, level)| change(AlterOp::Set, name, level));
        alter(&levels, &changes, false).unwrap();
        assert_eq!(levels.of("ottla_groups::shard"), LevelFilter::DEBUG);
        assert_eq!(levels.of("ottla_storage::cleaner::pass"), LevelFilter::ERROR);
        let shown = describe(&levels).into_iter().find(|entry| entry.name == "kafka.log");
        assert_eq!(shown.unwrap().value.unwrap(), "DEBUG");
    }

    #[test]
    fn an_alias_is_listed_with_the_level_of_its_module() {
        let module = "ottla_broker::replication::background::log_audit::warnings";
        let alias = "ottla_broker.replication.log_audit.warnings";
        let levels: LogLevels = format!("info,{module}=warn").parse().unwrap();
        assert!(listed(&levels).contains(&(alias.to_owned(), "WARN".to_owned())));
        alter(&levels, &[change(AlterOp::Set, alias, "DEBUG")], false).unwrap();
        assert_eq!(levels.of(module), LevelFilter::DEBUG);
    }

    #[test]
    fn all_changes_are_made_or_none() {
        let levels: LogLevels = "info,mill::door=off".parse().unwrap();
        let before = listed(&levels);
        let expected = [("mill", "INFO"), ("mill.door", "FATAL"), (ROOT, "INFO")];
        assert_eq!(before, expected.map(|(name, level)| (name.to_owned(), level.to_owned())));
        let good = change(AlterOp::Set, "mill", "DEBUG");
        for (bad, refusal) in [
            (change(AlterOp::Set, "barn", "DEBUG"), "Logger barn does not exist!"),
            (change(AlterOp::Append, "mill", "DEBUG"), "APPEND operation is not allowed for the"),
            (change(AlterOp::Delete, ROOT, ""), "Removing the log level of the root logger is not"),
            (change(AlterOp::Set, "mill", "loud"), "Cannot set the log level of mill to loud as"),
        ] {
            let refused = alter(&levels, &[good.clone(), bad], false).unwrap_err();
            assert!(refused.message().starts_with(refusal), "{refused:?}");
        }
        alter(&levels, std::slice::from_ref(&good), true).unwrap();
        assert_eq!(listed(&levels), before, "nothing was changed");
        alter(&levels, &[good, change(AlterOp::Delete, "mill.door", "")], false).unwrap();
        assert_eq!(listed(&levels)[0].1, "DEBUG");
        assert_eq!(listed(&levels).len(), 2, "nothing is known of the door but its level");
    }
}
