//! `ottla configs`: shows and changes dynamic configs.

mod change;

use clap::{Subcommand, ValueEnum};
use ottla_client::admin::{Admin, ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource};
use ottla_operations::configs::{describe, source_name};

use crate::context::Context;
use crate::output::{Output, misuse, printable};
use change::Target;

/// The resources that have configs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ResourceKind {
    /// A topic, by name.
    Topic,
    /// A broker, by ID.
    Broker,
    /// The log levels of a broker, by ID. They last until it restarts.
    Logger,
    /// A consumer, share or streams group, by name.
    Group,
    /// A client metrics subscription, by name.
    ClientMetrics,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigsCommand {
    /// Print configs and their sources.
    Describe {
        /// The type of resource.
        kind: ResourceKind,
        /// Its name or ID; for brokers, `default` or `all` means the defaults of all brokers.
        name: String,
        /// Include defaults.
        #[arg(short, long)]
        all: bool,
    },
    /// Set configs.
    Set {
        /// The type of resource.
        kind: ResourceKind,
        /// Its name or ID; for brokers, `default` or `all` means the defaults of all brokers.
        name: String,
        /// The configs to set. Times and sizes may have units: retention.ms=7d, segment.bytes=2MB.
        #[arg(required = true, value_name = "KEY=VALUE")]
        configs: Vec<String>,
    },
    /// Reset configs to their defaults.
    Unset {
        /// The type of resource.
        kind: ResourceKind,
        /// Its name or ID; for brokers, `default` or `all` means the defaults of all brokers.
        name: String,
        /// The configs to reset.
        #[arg(required = true, value_name = "KEY")]
        keys: Vec<String>,
    },
}

/// Runs `ottla configs`.
pub(crate) async fn run(context: &Context, command: ConfigsCommand) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    match command {
        ConfigsCommand::Describe { kind, name, all } => {
            let entries = describe(&admin, resource(kind, &name)?).await?;
            print(context.output, &entries, all)
        }
        ConfigsCommand::Set { kind, name, configs } => {
            target(context, &admin, kind, &name)?.set(&configs).await
        }
        ConfigsCommand::Unset { kind, name, keys } => {
            target(context, &admin, kind, &name)?.unset(&keys).await
        }
    }
}

fn target<'a>(
    context: &Context,
    admin: &'a Admin,
    kind: ResourceKind,
    name: &'a str,
) -> anyhow::Result<Target<'a>> {
    let word = match kind {
        ResourceKind::Topic => "topic",
        ResourceKind::Broker => "broker",
        ResourceKind::Logger => "logger",
        ResourceKind::Group => "group",
        ResourceKind::ClientMetrics => "client-metrics",
    };
    Ok(Target { admin, output: context.output, resource: resource(kind, name)?, kind: word, name })
}

fn resource(kind: ResourceKind, name: &str) -> anyhow::Result<ConfigResource> {
    let kind = match kind {
        ResourceKind::Topic => ConfigResourceType::Topic,
        ResourceKind::Broker if matches!(name, "default" | "all") => {
            return Ok(ConfigResource::all_brokers());
        }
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
    for entry in entries {
        for (source, value) in entry.ignored() {
            let owner = if source == ConfigSource::DynamicBroker { "it" } else { "all brokers" };
            let setting = format!("{}={}", entry.name, value.unwrap_or("(secret)"));
            eprintln!(
                "Warning: the broker ignores {}, which is set for {owner}, because that \
                 contradicts its other configs; change or unset it",
                printable(&setting)
            );
        }
    }
    let entries = entries.iter().filter(|entry| all || entry.source != ConfigSource::Default);
    output.rows(
        ["key", "value", "set by"],
        entries.map(|entry| {
            let source = source_name(entry.source).to_lowercase();
            [entry.name.as_str().into(), entry.value.clone().into(), source.into()]
        }),
    )
}
