//! `kafka-storage`. Kafka's log directories must be formatted before a broker starts; ours need no
//! preparation, and `format` says so.

use std::path::{Path, PathBuf};

use clap::{Args, Parser, Subcommand};
use ottla_common::config::Settings;
use ottla_common::types::Uuid;
use ottla_metadata::config::broker::BrokerConfig;

use super::print;
use crate::output::misuse;

/// This tool shows what a broker's log directories hold. They need no formatting.
#[derive(Debug, Parser)]
#[command(name = "kafka-storage", version)]
pub(crate) struct Storage {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Get information about the log directories on this node.
    Info {
        /// The broker's configuration file.
        #[arg(short, long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Check the configuration file, and say what to do next: nothing has to be formatted.
    Format(Format),
    /// Print a random UUID.
    RandomUuid,
}

#[derive(Args, Debug)]
struct Format {
    /// The broker's configuration file.
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    /// The cluster ID for Kafka; a cluster of Ottla chooses its own.
    #[arg(short = 't', long, value_name = "ID")]
    cluster_id: String,
    /// Accepted, since nothing is formatted.
    #[arg(short = 'g', long)]
    ignore_formatted: bool,
    /// Not offered.
    #[arg(short = 'S', long, hide = true)]
    add_scram: Vec<String>,
    /// No effect: coordinators keep the metadata.
    #[arg(short, long)]
    standalone: bool,
    /// No effect: coordinators keep the metadata.
    #[arg(short = 'I', long, value_name = "CONTROLLERS")]
    initial_controllers: Option<String>,
    /// No effect: coordinators keep the metadata.
    #[arg(short = 'N', long)]
    no_initial_controllers: bool,
    /// No effect: "kafka-features.sh upgrade" sets levels.
    #[arg(short, long, value_name = "VERSION")]
    release_version: Option<String>,
    /// No effect: "kafka-features.sh upgrade" sets levels.
    #[arg(short, long, value_name = "FEATURE=LEVEL")]
    feature: Vec<String>,
}

/// Runs the tool.
pub(crate) fn run(arguments: &Storage) -> anyhow::Result<()> {
    match &arguments.command {
        Command::Info { config } => info(config),
        Command::Format(arguments) => format(arguments),
        Command::RandomUuid => print(Uuid::random()?),
    }
}

fn log_dirs(file: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut settings = Settings::new();
    settings.add_file(file)?;
    Ok(BrokerConfig::from_settings(&settings)?.log_dirs)
}

fn joined(dirs: &[PathBuf]) -> String {
    dirs.iter().map(|dir| dir.display().to_string()).collect::<Vec<_>>().join(", ")
}

fn info(file: &Path) -> anyhow::Result<()> {
    let (found, missing): (Vec<PathBuf>, Vec<PathBuf>) =
        log_dirs(file)?.into_iter().partition(|dir| dir.is_dir());
    if !found.is_empty() {
        let plural = if found.len() == 1 { "directory" } else { "directories" };
        print(format_args!("Found log {plural}:"))?;
        found.iter().try_for_each(|dir| print(format_args!("  {}", dir.display())))?;
        print("")?;
    }
    let properties = found.iter().map(|dir| dir.join("meta.properties"));
    if let Some(properties) = properties.into_iter().find(|file| file.exists()) {
        let mut metadata = Settings::new();
        metadata.add_file(&properties)?;
        let pairs = metadata.iter().map(|(key, setting)| format!("{key}={}", setting.value));
        print(format_args!("Found metadata: {{{}}}\n", pairs.collect::<Vec<_>>().join(", ")))?;
    }
    if missing.is_empty() {
        return Ok(());
    }
    print(format_args!("The broker creates {} when it starts.", joined(&missing)))
}

fn format(arguments: &Format) -> anyhow::Result<()> {
    if !arguments.add_scram.is_empty() {
        return Err(misuse(
            "--add-scram is not offered: put its value into the broker's sasl.scram.initial.users",
        ));
    }
    let id = &arguments.cluster_id;
    if id.parse::<Uuid>().is_err() {
        return Err(misuse(format!(
            "Cluster ID string {id} does not appear to be a valid UUID (\"kafka-storage.sh \
             random-uuid\" prints one)"
        )));
    }
    let file = &arguments.config;
    let dirs = joined(&log_dirs(file)?);
    print(format_args!(
        "Nothing has to be formatted, and nothing was changed. The broker prepares {dirs} when it \
         starts. The cluster gets an ID of its own, not {id}."
    ))?;
    let without_effect = [
        ("--standalone", arguments.standalone),
        ("--initial-controllers", arguments.initial_controllers.is_some()),
        ("--no-initial-controllers", arguments.no_initial_controllers),
        ("--release-version", arguments.release_version.is_some()),
        ("--feature", !arguments.feature.is_empty()),
    ];
    for (flag, _) in without_effect.iter().filter(|(_, is_given)| *is_given) {
        print(format_args!("{flag} has no effect: coordinators keep the cluster's metadata."))?;
    }
    print(format_args!(
        "Next, start a coordinator (zookeeper-server-start.sh FILE) unless one is running, then \
         the broker (kafka-server-start.sh {}).",
        file.display()
    ))
}
