//! `kafka-configs`, with the flags and output of Kafka's tool, for resources with configs.
//! [`quotas`](super::quotas) handles users, client IDs and IP addresses.

use std::collections::BTreeSet;
use std::ffi::OsString;

use clap::Parser;
use ottla_client::admin::{
    Admin, ConfigChange, ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource,
};
use ottla_client::units::config_value;
use ottla_common::config::Settings;
use ottla_common::kafka_client::ClientError;
use ottla_metadata::config::unknown_key;
use ottla_operations::configs::{self, source_name};

use super::client_options::CommonArguments;
use super::quotas::Entities;
use super::{check_options, message_of, print};
use crate::config_warnings;
use crate::output::{misuse, printable};

/// This tool helps to manipulate and describe entity config for a topic, client, user, broker, ip,
/// client-metrics or group.
#[derive(Debug, Parser)]
#[command(name = "kafka-configs", version)]
pub(crate) struct Configs {
    #[command(flatten)]
    common: CommonArguments,
    /// Alter the configuration for the entity.
    #[arg(long)]
    alter: bool,
    /// List configs for the given entity.
    #[arg(long)]
    describe: bool,
    /// List all configs for the given entity, not just those that were set.
    #[arg(long)]
    all: bool,
    /// Type of entity: topics, brokers, broker-loggers, client-metrics, groups, users, clients or
    /// ips; users and clients go together.
    #[arg(long)]
    entity_type: Vec<String>,
    /// Name of entity.
    #[arg(long)]
    entity_name: Vec<String>,
    /// The default entity name, for brokers, users, clients and ips.
    // Only for --help: `with_defaults_named` replaces the flag before it is parsed.
    #[arg(long)]
    entity_default: bool,
    /// The client's ID.
    #[arg(long)]
    client: Option<String>,
    /// The config defaults for all clients.
    #[arg(long)]
    client_defaults: bool,
    /// The user's principal name.
    #[arg(long)]
    user: Option<String>,
    /// The config defaults for all users.
    #[arg(long)]
    user_defaults: bool,
    /// The IP address.
    #[arg(long)]
    ip: Option<String>,
    /// The config defaults for all IPs.
    #[arg(long)]
    ip_defaults: bool,
    /// The topic's name.
    #[arg(long)]
    topic: Option<String>,
    /// The broker's number.
    #[arg(long)]
    broker: Option<String>,
    /// The config defaults for all brokers.
    #[arg(long)]
    broker_defaults: bool,
    /// The number of the broker whose loggers are meant.
    #[arg(long)]
    broker_logger: Option<String>,
    /// The name of the subscription to clients' metrics.
    #[arg(long)]
    client_metrics: Option<String>,
    /// The group's name.
    #[arg(long)]
    group: Option<String>,
    /// Key Value pairs of configs to add; square brackets can be used to group values.
    #[arg(long)]
    add_config: Option<String>,
    /// A properties file with configs to add.
    #[arg(long)]
    add_config_file: Option<std::path::PathBuf>,
    /// Config keys to remove 'k1,k2'.
    #[arg(long)]
    delete_config: Option<String>,
}

/// The values of `--entity-type`, except those for quotas.
const KINDS: [(&str, ConfigResourceType); 5] = [
    ("topics", ConfigResourceType::Topic),
    ("client-metrics", ConfigResourceType::ClientMetrics),
    ("brokers", ConfigResourceType::Broker),
    ("broker-loggers", ConfigResourceType::BrokerLogger),
    ("groups", ConfigResourceType::Group),
];

const MIXED_TYPES: &str = "Only 'users' and 'clients' entity types may be specified together";

#[derive(Debug, PartialEq, Eq)]
struct Entity {
    kind: ConfigResourceType,
    /// The plural, as in `--entity-type`.
    type_name: &'static str,
    /// `None` selects all resources of this type. An empty name selects the brokers' defaults.
    name: Option<String>,
}

impl Entity {
    fn new(type_name: &str, name: Option<String>) -> anyhow::Result<Self> {
        let found = KINDS.into_iter().find(|(known, _)| *known == type_name);
        let Some((type_name, kind)) = found else {
            return Err(misuse(format!("Invalid entity type {type_name}")));
        };
        let entity = Self { kind, type_name, name };
        let is_number = |name: &String| name.is_empty() || name.parse::<i32>().is_ok();
        match &entity.name {
            Some(name) if entity.is_of_broker() && !is_number(name) => Err(misuse(format!(
                "The entity name for {type_name} must be a valid integer broker id, found: {name}"
            ))),
            _ => Ok(entity),
        }
    }

    fn is_of_broker(&self) -> bool {
        matches!(self.kind, ConfigResourceType::Broker | ConfigResourceType::BrokerLogger)
    }

    /// The singular of the type name, as Kafka's tool derives it.
    fn noun(&self) -> &'static str {
        let last = self.type_name.len().saturating_sub(1);
        self.type_name.get(..last).unwrap_or_default()
    }

    /// The source of configs that were set for the entity itself. `None`: any source.
    fn source(&self, name: &str) -> Option<ConfigSource> {
        match self.kind {
            ConfigResourceType::Topic => Some(ConfigSource::DynamicTopic),
            ConfigResourceType::Broker if name.is_empty() => {
                Some(ConfigSource::DynamicDefaultBroker)
            }
            ConfigResourceType::Broker => Some(ConfigSource::DynamicBroker),
            ConfigResourceType::ClientMetrics => Some(ConfigSource::ClientMetrics),
            ConfigResourceType::Group => Some(ConfigSource::Group),
            _ => None,
        }
    }

    /// The names of all resources of this type.
    async fn all_names(&self, admin: &Admin) -> Result<BTreeSet<String>, ClientError> {
        Ok(match self.kind {
            ConfigResourceType::Topic => {
                admin.list_topics().await?.iter().map(|topic| topic.name.to_string()).collect()
            }
            ConfigResourceType::Broker | ConfigResourceType::BrokerLogger => {
                admin.cluster().all_brokers().await?.iter().map(ToString::to_string).collect()
            }
            kind => {
                let configured = admin.list_config_resources(&[kind]).await?.into_iter();
                let mut names: BTreeSet<String> = configured.map(|one| one.name).collect();
                if kind == ConfigResourceType::Group {
                    names.extend(admin.list_groups().await?.into_iter().map(|group| group.id));
                }
                names
            }
        })
    }

    /// The configs that were set for a resource or, with `all`, including inherited values and
    /// defaults.
    async fn configs(
        &self,
        admin: &Admin,
        name: &str,
        all: bool,
    ) -> Result<Vec<ConfigEntry>, ClientError> {
        let resource = ConfigResource { kind: self.kind, name: name.to_owned() };
        let mut entries = configs::describe(admin, resource).await?;
        let source = self.source(name).filter(|_| !all);
        entries.retain(|entry| source.is_none_or(|source| entry.source == source));
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }
}

/// Replaces `--entity-default` with an empty `--entity-name`. The names are matched to the types by
/// their order, which separate flags would lose.
pub(crate) fn with_defaults_named(arguments: Vec<OsString>) -> Vec<OsString> {
    let named = |argument: OsString| match argument.to_str() {
        Some("--entity-default" | "-entity-default") => "--entity-name=".into(),
        _ => argument,
    };
    arguments.into_iter().map(named).collect()
}

/// The users, client IDs or IP addresses that the flags name. `None` if they name other resources.
fn quota_entities(arguments: &Configs) -> anyhow::Result<Option<Entities>> {
    let default = |is_meant: bool| is_meant.then(String::new);
    // In the order in which Kafka's tool looks for them.
    let flags = [
        ("clients", arguments.client.clone()),
        ("users", arguments.user.clone()),
        ("ips", arguments.ip.clone()),
        ("clients", default(arguments.client_defaults)),
        ("users", default(arguments.user_defaults)),
        ("ips", default(arguments.ip_defaults)),
    ];
    let flags = flags.into_iter().filter_map(|(kind, name)| Some((kind.to_owned(), name?)));
    let (types, names): (Vec<String>, Vec<String>) = flags.unzip();
    if types.is_empty() {
        return Entities::new(&arguments.entity_type, &arguments.entity_name);
    }
    if !arguments.entity_type.is_empty() || !arguments.entity_name.is_empty() {
        return Err(misuse(
            "--entity-{type,name,default} should not be used in conjunction with specific entity \
             flags",
        ));
    }
    Entities::new(&types, &names)
}

pub(crate) async fn run(arguments: &Configs) -> anyhow::Result<()> {
    if arguments.alter == arguments.describe {
        return Err(misuse("Command must include exactly one action: --describe, --alter"));
    }
    check_options(
        if arguments.alter { "alter" } else { "describe" },
        &[
            ("all", arguments.all, &["describe"]),
            ("add-config", arguments.add_config.is_some(), &["alter"]),
            ("add-config-file", arguments.add_config_file.is_some(), &["alter"]),
            ("delete-config", arguments.delete_config.is_some(), &["alter"]),
        ],
    )?;
    let quotas = quota_entities(arguments)?;
    let changes = changes(arguments)?;
    if arguments.alter && changes.is_empty() {
        return Err(misuse(
            "At least one of --add-config, --add-config-file, or --delete-config must be specified \
             with --alter",
        ));
    }
    if let Some(quotas) = quotas {
        if !flagged_entities(arguments).is_empty() {
            return Err(misuse(MIXED_TYPES));
        }
        let admin = Admin::new(arguments.common.cluster().await?);
        return match arguments.describe {
            true => quotas.describe(&admin).await,
            false => quotas.alter(&admin, &changes).await,
        };
    }
    let entity = entity(arguments)?;
    let admin = Admin::new(arguments.common.cluster().await?);
    if arguments.describe {
        return describe(arguments, &admin, &entity).await;
    }
    let Some(name) = &entity.name else {
        return Err(misuse("An entity name must be specified for every entity type"));
    };
    match alter(&admin, &entity, name, changes).await {
        Ok(()) if name.is_empty() => print(format_args!(
            "Completed updating default config for {} in the cluster.",
            entity.type_name
        )),
        Ok(()) => print(format_args!("Completed updating config for {} {name}.", entity.noun())),
        Err(error) => anyhow::bail!("Error while executing config command: {error}"),
    }
}

/// Changes configs. An unknown logger is an error.
async fn alter(
    admin: &Admin,
    entity: &Entity,
    name: &str,
    changes: Vec<ConfigChange>,
) -> anyhow::Result<()> {
    let to_error = |error: ClientError| anyhow::Error::msg(message_of(&error));
    if entity.kind == ConfigResourceType::BrokerLogger {
        let known = entity.configs(admin, name, true).await.map_err(to_error)?;
        let is_missing = |change: &&ConfigChange| known.iter().all(|one| one.name != change.name);
        let missing = changes.iter().filter(is_missing).map(|change| change.name.as_str());
        let missing: Vec<&str> = missing.collect();
        if !missing.is_empty() {
            return Err(misuse(format!("Invalid broker logger(s): {}", missing.join(","))));
        }
    }
    let resource = ConfigResource { kind: entity.kind, name: name.to_owned() };
    let before = configs::describe(admin, resource.clone()).await;
    configs::alter(admin, resource.clone(), changes.clone()).await.map_err(to_error)?;
    let is_absent = |change: &&ConfigChange| {
        let is_set = |entry: &ConfigEntry| entry.name == change.name && entry.is_set_on(&resource);
        change.value.is_none() && before.as_ref().is_ok_and(|entries| !entries.iter().any(is_set))
    };
    for ConfigChange { name, .. } in changes.iter().filter(is_absent) {
        let absent = || format!("{name} is not set for {resource}");
        let reason = unknown_key(entity.noun(), name).unwrap_or_else(absent);
        eprintln!("Warning: nothing was deleted: {}", printable(&reason));
    }
    config_warnings::after_change(admin, &resource, &changes).await;
    Ok(())
}

/// The types and names of the resources with configs that flags such as `--topic` name.
fn flagged_entities(arguments: &Configs) -> Vec<(&'static str, String)> {
    let flags = [
        ("topics", arguments.topic.clone()),
        ("brokers", arguments.broker.clone()),
        ("brokers", arguments.broker_defaults.then(String::new)),
        ("broker-loggers", arguments.broker_logger.clone()),
        ("client-metrics", arguments.client_metrics.clone()),
        ("groups", arguments.group.clone()),
    ];
    flags.into_iter().filter_map(|(kind, name)| Some((kind, name?))).collect()
}

fn entity(arguments: &Configs) -> anyhow::Result<Entity> {
    let mut flagged = flagged_entities(arguments);
    if flagged.len() + arguments.entity_name.len() > 1 {
        return Err(misuse("Only one entity may be specified"));
    }
    match (flagged.pop(), arguments.entity_type.as_slice()) {
        (Some((kind, name)), types) if types.iter().all(|it| it == kind) => {
            Entity::new(kind, Some(name))
        }
        (None, [kind]) => Entity::new(kind, arguments.entity_name.first().cloned()),
        (None, []) => {
            Err(misuse("At least one of --entity-type, --topic or --broker must be specified"))
        }
        _ => Err(misuse(MIXED_TYPES)),
    }
}

fn changes(arguments: &Configs) -> anyhow::Result<Vec<ConfigChange>> {
    let mut changes = Vec::new();
    if let Some(file) = &arguments.add_config_file {
        let mut settings = Settings::new();
        settings.add_file(file)?;
        let set = settings.iter();
        changes.extend(set.map(|(key, set)| ConfigChange::set(key.to_owned(), set.value.clone())));
    }
    for text in arguments.add_config.iter().flat_map(|text| split_outside_brackets(text)) {
        let Some((key, value)) = text.split_once('=') else {
            // The text is left out: it may be what follows a comma in a password.
            return Err(misuse(
                "Invalid entity config: each must be key=value, or key=[value] if it has commas",
            ));
        };
        let value = value.trim();
        let grouped = value.strip_prefix('[').and_then(|value| value.strip_suffix(']'));
        let value = config_value(key.trim(), grouped.unwrap_or(value));
        let value = value.map_err(|reason| misuse(format!("{}: {reason}", text.trim())))?;
        changes.push(ConfigChange::set(key.trim().to_owned(), value));
    }
    let removed = arguments.delete_config.iter().flat_map(|keys| keys.split(','));
    changes.extend(removed.map(|key| ConfigChange::delete(key.trim())));
    Ok(changes)
}

/// Splits a text at its commas, except within square brackets.
fn split_outside_brackets(text: &str) -> Vec<&str> {
    let (mut depth, mut start, mut parts) = (0_i32, 0, Vec::new());
    for (at, c) in text.char_indices() {
        match c {
            '[' => depth += 1,
            ']' => depth -= 1,
            ',' if depth == 0 => {
                parts.push(&text[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    parts.push(&text[start..]);
    parts.retain(|part| !part.trim().is_empty());
    parts
}

async fn describe(arguments: &Configs, admin: &Admin, entity: &Entity) -> anyhow::Result<()> {
    let noun = entity.noun();
    let names: Vec<String> = match &entity.name {
        Some(name) if arguments.all || name.is_empty() => vec![name.clone()],
        Some(name) if entity.all_names(admin).await?.contains(name) => vec![name.clone()],
        Some(name) => {
            return print(format_args!(
                "The {noun} '{name}' doesn't exist and doesn't have dynamic config."
            ));
        }
        None => {
            let defaults = (entity.kind == ConfigResourceType::Broker).then(String::new);
            entity.all_names(admin).await?.into_iter().chain(defaults).collect()
        }
    };
    let which = if arguments.all { "All" } else { "Dynamic" };
    for name in &names {
        match name.as_str() {
            "" => {
                print(format_args!("Default configs for {} in the cluster are:", entity.type_name))?
            }
            name => print(format_args!("{which} configs for {noun} {name} are:"))?,
        }
        let entries = entity.configs(admin, name, arguments.all).await?;
        entries.iter().try_for_each(|entry| print(entry_line(entry)))?;
    }
    Ok(())
}

fn entry_line(entry: &ConfigEntry) -> String {
    let null = |value: &Option<String>| value.clone().unwrap_or("null".to_owned());
    let synonyms: Vec<String> = entry
        .synonyms
        .iter()
        .map(|(source, key, value)| format!("{}:{key}={}", source_name(*source), null(value)))
        .collect();
    let (name, sensitive) = (&entry.name, entry.is_sensitive);
    let synonyms = synonyms.join(", ");
    format!("  {name}={} sensitive={sensitive} synonyms={{{synonyms}}}", null(&entry.value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_second_type_of_entity_is_refused_instead_of_ignored() {
        for mixed in ["--topic t --user u", "--topic t --entity-type brokers"] {
            let line = format!("kafka-configs --bootstrap-server 127.0.0.1:0 --describe {mixed}");
            let refused = run(&Configs::parse_from(line.split(' '))).await.unwrap_err();
            assert_eq!(refused.to_string(), MIXED_TYPES);
        }
    }

    #[test]
    fn values_with_commas_stand_in_brackets() {
        let parts = split_outside_brackets("a=1,b=[x,y],c=");
        assert_eq!(parts, ["a=1", "b=[x,y]", "c="]);
    }

    #[test]
    fn a_config_is_printed_as_kafka_prints_it() {
        let synonym =
            |source, key: &str, value: &str| (source, key.to_owned(), Some(value.to_owned()));
        let entry = ConfigEntry {
            name: "cleanup.policy".to_owned(),
            value: Some("compact".to_owned()),
            source: ConfigSource::DynamicTopic,
            read_only: false,
            is_sensitive: false,
            synonyms: vec![
                synonym(ConfigSource::DynamicTopic, "cleanup.policy", "compact"),
                synonym(ConfigSource::Default, "log.cleanup.policy", "delete"),
            ],
            documentation: None,
        };
        assert_eq!(
            entry_line(&entry),
            "  cleanup.policy=compact sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:\
             cleanup.policy=compact, DEFAULT_CONFIG:log.cleanup.policy=delete}"
        );
    }

    #[test]
    fn an_error_does_not_quote_a_part_of_a_password() {
        let line = "kafka-configs --bootstrap-server 127.0.0.1:0 --alter --user u --add-config \
                    SCRAM-SHA-512=password=a,hush";
        let Err(error) = changes(&Configs::parse_from(line.split(' '))) else { panic!("accepted") };
        assert!(error.to_string().contains("key=[value]") && !error.to_string().contains("hush"));
    }
}
