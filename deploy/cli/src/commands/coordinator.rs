//! `ottla coordinator`: the list of its commands, and the session that they use. `ensemble.rs`,
//! `recovery.rs` and `import.rs` manage the ensemble, `znodes.rs` and `leaders.rs` use its tree.

mod backup_file;
mod ensemble;
mod ensemble_client;
mod import;
mod leaders;
mod recovery;
mod secret;
mod znodes;
pub(crate) mod zookeeper_client;

use std::time::Duration;

use anyhow::bail;
use clap::Subcommand;
use ottla_cli_records::waiting::announced;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::login::CoordinatorLogin;

use crate::context::Context;
use crate::keyboard::until_quit;

/// How long a command waits for a response from the coordinator.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// What to try if no member serves a command.
const ADVICE: &str = "check the address (--coordinators) and the credentials (--command-config); \
    \"ottla dev\" starts a coordinator";

#[derive(Debug, Subcommand)]
pub(crate) enum CoordinatorCommand {
    /// Run a coordinator member until SIGINT or SIGTERM.
    Serve(Box<ottla_coordinator::serve::Serve>),
    /// Print the state of each member: role, zxid, log, clients.
    Status,
    /// List the members of the ensemble.
    Members,
    /// Add a member to the ensemble, or change its addresses.
    Add(ensemble::AddArguments),
    /// Remove a member from the ensemble.
    Remove(ensemble::RemoveArguments),
    /// Transfer leadership to another member.
    TransferLeader(ensemble::TransferArguments),
    /// Write a snapshot on each member now.
    Snapshot(ensemble::SnapshotArguments),
    /// Compare the data of all members.
    Verify,
    /// Print the activity of each member, once a second.
    Top(ensemble::TopArguments),
    /// Back up the tree of a running ensemble to a file.
    Backup(recovery::BackupArguments),
    /// Create a new ensemble from a backup.
    Restore(recovery::RestoreArguments),
    /// Create a new ensemble from one surviving member, after a majority is lost permanently.
    NewEnsemble(recovery::NewEnsembleArguments),
    /// Copy the tree of a running ZooKeeper.
    Import(import::ImportArguments),
    /// Replace the secret with which brokers authenticate to each other. Needs no restart.
    RotateSecret,
    #[command(flatten)]
    Znode(znodes::ZnodeCommand),
    /// Print the leader and the in-sync replicas of each partition, as the coordinator has them.
    Leaders {
        /// Only these topics.
        topics: Vec<String>,
    },
}

/// Runs a command of `ottla coordinator`, except `serve`, which needs a runtime of its own.
pub(crate) async fn run(context: &Context, command: CoordinatorCommand) -> anyhow::Result<()> {
    use CoordinatorCommand as Do;
    let has_own_addresses = matches!(&command, Do::Import(arguments) if arguments.names_members());
    if !has_own_addresses && !matches!(command, Do::Restore(_) | Do::NewEnsemble(_)) {
        context.check_coordinators().await?;
    }
    let members = format!("the coordinators at {}", context.coordinators.join(","));
    let subject = match &command {
        Do::Znode(znodes::ZnodeCommand::Watch { path, .. }) => {
            format!("{members} to report changes of {path}")
        }
        Do::Import(_) => "the comparison of the two trees".to_owned(),
        Do::Restore(_) | Do::NewEnsemble(_) => "the member's files to be written".to_owned(),
        _ => members,
    };
    announced(|| subject, Box::pin(execute(context, command))).await
}

async fn execute(context: &Context, command: CoordinatorCommand) -> anyhow::Result<()> {
    use CoordinatorCommand as Do;
    match command {
        Do::Status => ensemble::status(context).await,
        Do::Members => ensemble::members(context).await,
        Do::Add(arguments) => ensemble::add(context, arguments).await,
        Do::Remove(arguments) => ensemble::remove(context, arguments).await,
        Do::TransferLeader(arguments) => ensemble::transfer_leader(context, arguments).await,
        Do::Snapshot(arguments) => ensemble::snapshot(context, arguments).await,
        Do::Verify => ensemble::verify(context).await,
        Do::Top(arguments) => until_quit(ensemble::top(context, &arguments)).await,
        Do::Backup(arguments) => recovery::backup(context, arguments).await,
        Do::Restore(arguments) => recovery::restore(context, arguments).await,
        Do::NewEnsemble(arguments) => recovery::new_ensemble(context, arguments).await,
        Do::Import(arguments) => import::run(context, arguments).await,
        Do::Znode(command) => {
            let client = connect(context).await?;
            let result = znodes::run(context.output, &client, command).await;
            client.close().await;
            result
        }
        Do::RotateSecret => {
            let client = connect(context).await?;
            let result = secret::rotate(context.output, &client).await;
            client.close().await;
            result
        }
        Do::Leaders { topics } => {
            let client = connect(context).await?;
            let result = leaders::run(context.output, &client, &topics).await;
            client.close().await;
            result
        }
        Do::Serve(_) => unreachable!("commands::run starts members"),
    }
}

/// Opens a session with the coordinator.
pub(crate) async fn connect(context: &Context) -> anyhow::Result<Client> {
    let mut config = ClientConfig::new(context.coordinators.clone(), "ottla");
    config.request_timeout = REQUEST_TIMEOUT;
    config.login = login(context)?;
    let client = Client::start(config);
    let Err(error) = client.connected().await else { return Ok(client) };
    let reasons = client.connect_errors().map(|reasons| format!(": {reasons}"));
    bail!("{error}{} ({ADVICE})", reasons.unwrap_or_default())
}

/// TLS and credentials, from the `coordinator.*` keys of the client properties.
pub(crate) fn login(context: &Context) -> anyhow::Result<CoordinatorLogin> {
    CoordinatorLogin::from_properties(&|key| context.properties.get(key))
        .map_err(anyhow::Error::msg)
}
