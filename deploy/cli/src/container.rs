//! The entry point of the container image: this program under the name [`PROGRAM`]. Without
//! arguments it stands in for an image of Kafka or of ZooKeeper, as its variables suggest.

mod kafka;
mod zookeeper;

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::Context;
use clap::CommandFactory;
use ottla_common::config::{ConfigError, Settings};
use ottla_metadata::config::broker::{Environment, environment};

use crate::commands::Arguments;

pub(crate) const PROGRAM: &str = "ottla-entrypoint";

/// `line` begins with the program's name.
pub(crate) fn run(line: &[OsString]) -> anyhow::Result<()> {
    if let [_, first, rest @ ..] = line {
        return exec(first, rest);
    }
    let environment = environment();
    if zookeeper::is_meant(&environment) {
        return zookeeper::run(&environment);
    }
    let kafka::Servers { broker, coordinator } = kafka::servers(&environment)?;
    ottla_cli_servers::container::run(broker, coordinator)
}

/// Replaces this process by a command of `ottla`, or else by the program `first`.
fn exec(first: &OsString, rest: &[OsString]) -> anyhow::Result<()> {
    let word = first.to_string_lossy();
    let is_ours = word.starts_with('-') || Arguments::command().find_subcommand(first).is_some();
    let error = match is_ours {
        true => Command::new(std::env::current_exe()?).arg0("ottla").arg(first).args(rest).exec(),
        false => Command::new(first).args(rest).exec(),
    };
    Err(error).with_context(|| format!("cannot run {word} as a command of ottla or as a program"))
}

/// The settings of our own variables with this prefix.
fn own_settings(environment: &Environment, prefix: &str) -> Result<Settings, ConfigError> {
    let mut settings = Settings::new();
    // This one is the login of the command line.
    let variables = environment.iter().filter(|(name, _)| *name != "OTTLA_COORDINATOR_AUTH");
    settings.add_environment(prefix, variables.map(|(name, value)| (name.into(), value.into())))?;
    Ok(settings)
}

/// Whether a switch of Bitnami's images is on.
fn is_yes(value: &str) -> bool {
    ["yes", "true", "1"].contains(&value.trim().to_ascii_lowercase().as_str())
}

#[cfg(test)]
fn environment_of(lines: &str) -> Environment {
    let pairs = lines.lines().filter_map(|line| line.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}
