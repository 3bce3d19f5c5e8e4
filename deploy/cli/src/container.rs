//! The entry point of the container image: this program under the name [`PROGRAM`]. Without
//! arguments it stands in for an image of Kafka or of ZooKeeper, as its variables suggest.

mod broker_id;
pub(crate) mod cub;
pub(crate) mod health;
pub(crate) mod init;
mod init_scripts;
mod kafka;
mod zookeeper;

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use clap::CommandFactory;
use ottla_common::config::{ConfigError, Settings};
use ottla_common::container::health::HealthSocket;
use ottla_common::container::{ServerKind, data_dirs};
use ottla_common::net;
use ottla_metadata::config::broker::{Environment, environment};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::commands::Arguments;

pub(crate) const PROGRAM: &str = "ottla-entrypoint";

/// The argument with which the image's `zkServer.sh status` calls the entry point.
const MEMBER_STATUS: &str = "member-status";

/// The limits of an [`exchange`].
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_SIZE_MAX: u64 = 64 * 1024;

/// `line` begins with the program's name.
pub(crate) fn run(line: &[OsString]) -> anyhow::Result<()> {
    let environment = environment();
    match line {
        [_, only] if only == MEMBER_STATUS => return zookeeper::status(&environment),
        [_, first, rest @ ..] => return exec(first, rest),
        _ => {}
    }
    if zookeeper::is_meant(&environment) {
        return zookeeper::run(&environment);
    }
    let health = HealthSocket::open(ServerKind::Broker);
    init_scripts::run()?;
    let mut servers = kafka::servers(&environment, kafka::DEFAULT_ID)?;
    data_dirs::check(
        ServerKind::Broker,
        &servers.broker.log_dirs,
        &servers.log_dirs_setting,
        None,
    )?;
    if let Some(reserved_max) = servers.generates_id_above {
        let found = broker_id::find(&servers.broker, reserved_max, &servers.zookeeper_path)?;
        let Some(id) = found else { return Ok(()) };
        servers = kafka::servers(&environment, &id)?;
    }
    ottla_cli_servers::container::run(servers.broker, servers.coordinator, &health)
}

/// Sends a text to a server that answers and then closes the connection.
async fn exchange(address: &str, request: &str) -> anyhow::Result<String> {
    let resolved =
        net::resolve(address).await.with_context(|| format!("cannot reach {address}"))?;
    let exchanged = tokio::time::timeout(RESPONSE_TIMEOUT, async {
        let (mut stream, mut response) = (resolved.connect().await?, Vec::new());
        stream.write_all(request.as_bytes()).await?;
        stream.take(RESPONSE_SIZE_MAX).read_to_end(&mut response).await?;
        std::io::Result::Ok(String::from_utf8_lossy(&response).into_owned())
    });
    let response = exchanged.await.with_context(|| format!("{address} does not answer"))?;
    response.with_context(|| format!("cannot reach {address}"))
}

/// Replaces this process by a command of `ottla`, or else by the program `first`.
fn exec(first: &OsString, rest: &[OsString]) -> anyhow::Result<()> {
    let word = first.to_string_lossy();
    let is_ours = word.starts_with('-') || Arguments::command().find_subcommand(first).is_some();
    let error = match is_ours {
        true => Command::new(std::env::current_exe()?).arg0("ottla").arg(first).args(rest).exec(),
        false => Command::new(first).args(rest).exec(),
    };
    Err(error)
        .with_context(|| format!("cannot run {word} as a command of ottla or as an executable"))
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
