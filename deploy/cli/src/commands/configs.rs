//! `ottla configs`: shows and changes dynamic configs.

use clap::{Subcommand, ValueEnum};
use ottla_client::admin::{
    Admin, ConfigChange, ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource,
};
use ottla_common::kafka_client::ClientError;
use ottla_protocol::error_code::ErrorCode;

use super::key_values::pairs;
use crate::context::Context;
use crate::output::{Output, count_of, misuse};

/// The resources that have configs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ResourceKind {
    /// A topic, by name.
    Topic,
    /// A broker, by ID.
    Broker,
    /// The log levels of a broker, by ID. They last until it restarts.
    Logger,
    /// A consumer group, by name.
    Group,
    /// A client metrics subscription, by name.
    ClientMetrics,
}

#[derive(Debug, Subcommand)]
pub enum ConfigsCommand {
    /// Print configs and their sources.
    Describe {
        /// The type of resource.
        kind: ResourceKind,
        /// Its name or ID; for brokers, `default` means the defaults of all brokers.
        name: String,
        /// Include defaults.
        #[arg(short, long)]
        all: bool,
    },
    /// Set configs.
    Set {
        /// The type of resource.
        kind: ResourceKind,
        /// Its name or ID; for brokers, `default` means the defaults of all brokers.
        name: String,
        /// The configs to set.
        #[arg(required = true, value_name = "KEY=VALUE")]
        configs: Vec<String>,
    },
    /// Reset configs to their defaults.
    Unset {
        /// The type of resource.
        kind: ResourceKind,
        /// Its name or ID; for brokers, `default` means the defaults of all brokers.
        name: String,
        /// The configs to reset.
        #[arg(required = true, value_name = "KEY")]
        keys: Vec<String>,
    },
}

/// Kafka's name for the source of a config.
pub fn source_name(source: ConfigSource) -> &'static str {
    match source {
        ConfigSource::DynamicTopic => "DYNAMIC_TOPIC_CONFIG",
        ConfigSource::DynamicBroker => "DYNAMIC_BROKER_CONFIG",
        ConfigSource::DynamicDefaultBroker => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        ConfigSource::StaticBroker => "STATIC_BROKER_CONFIG",
        ConfigSource::Default => "DEFAULT_CONFIG",
        ConfigSource::BrokerLogger => "DYNAMIC_BROKER_LOGGER_CONFIG",
        ConfigSource::ClientMetrics => "DYNAMIC_CLIENT_METRICS_CONFIG",
        ConfigSource::Group => "DYNAMIC_GROUP_CONFIG",
        ConfigSource::Other(_) => "UNKNOWN",
    }
}

pub fn value_text(entry: &ConfigEntry) -> &str {
    entry.value.as_deref().unwrap_or(if entry.is_sensitive { "(secret)" } else { "(none)" })
}

/// Runs `ottla configs`.
pub async fn run(context: &Context, command: ConfigsCommand) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    match command {
        ConfigsCommand::Describe { kind, name, all } => {
            let entries = describe(&admin, resource(kind, &name)?).await?;
            print(context.output, &entries, all)
        }
        ConfigsCommand::Set { kind, name, configs } => {
            let changes = pairs("configs", &configs)?;
            let changes: Vec<ConfigChange> =
                changes.into_iter().map(|(key, value)| ConfigChange::set(key, value)).collect();
            let set = changes.len();
            alter(&admin, resource(kind, &name)?, changes).await?;
            context.output.done(format_args!("Set {} of {name}", count_of(set, "config")))
        }
        ConfigsCommand::Unset { kind, name, keys } => {
            let changes: Vec<ConfigChange> = keys.into_iter().map(ConfigChange::delete).collect();
            let unset = changes.len();
            alter(&admin, resource(kind, &name)?, changes).await?;
            context.output.done(format_args!("Reset {} of {name}", count_of(unset, "config")))
        }
    }
}

fn resource(kind: ResourceKind, name: &str) -> anyhow::Result<ConfigResource> {
    let kind = match kind {
        ResourceKind::Topic => ConfigResourceType::Topic,
        ResourceKind::Broker if name == "default" => return Ok(ConfigResource::all_brokers()),
        ResourceKind::Broker => ConfigResourceType::Broker,
        ResourceKind::Logger => ConfigResourceType::BrokerLogger,
        ResourceKind::Group => ConfigResourceType::Group,
        ResourceKind::ClientMetrics => ConfigResourceType::ClientMetrics,
    };
    let is_of_broker =
        matches!(kind, ConfigResourceType::Broker | ConfigResourceType::BrokerLogger);
    if is_of_broker && name.parse::<i32>().is_err() {
        let default = if kind == ConfigResourceType::Broker { " or \"default\"" } else { "" };
        return Err(misuse(format!("{name:?} is not a broker ID; expected a number{default}")));
    }
    Ok(ConfigResource { kind, name: name.to_owned() })
}

fn print(output: Output, entries: &[ConfigEntry], all: bool) -> anyhow::Result<()> {
    let entries = entries.iter().filter(|entry| all || entry.source != ConfigSource::Default);
    output.rows(
        ["key", "value", "set by"],
        entries.map(|entry| {
            let source = source_name(entry.source).to_lowercase();
            [entry.name.as_str().into(), entry.value.clone().into(), source.into()]
        }),
    )
}

/// The configs of one resource.
pub async fn describe(
    admin: &Admin,
    resource: ConfigResource,
) -> Result<Vec<ConfigEntry>, ClientError> {
    let name = resource.name.clone();
    let mut described = Vec::new();
    for (_, entries) in admin.describe_configs(&[resource], None).await? {
        described.extend(entries.map_err(|error| match error.code() {
            Some(ErrorCode::UnknownTopicOrPartition) => {
                ClientError::UnknownTopic { topic: name.clone() }
            }
            _ => error,
        })?);
    }
    Ok(described)
}

/// Changes configs of one resource, all or none.
pub async fn alter(
    admin: &Admin,
    resource: ConfigResource,
    changes: Vec<ConfigChange>,
) -> Result<(), ClientError> {
    let results = admin.incremental_alter_configs(&[(resource, changes)], false).await?;
    results.into_iter().try_for_each(|(_, result)| result)
}
