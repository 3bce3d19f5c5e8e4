//! `ottla mirror`: steers the links through which the brokers copy another cluster.

mod check;
mod cutover;
mod links;
mod report;
mod settings;
mod source;
mod status;
mod verify;

use clap::Subcommand;
use ottla_common::kafka_client::ClientError;
use ottla_protocol::error_code::ErrorCode;

use crate::context::Context;

#[derive(Debug, Subcommand)]
pub(crate) enum MirrorCommand {
    /// Start to copy a running cluster into this one, with the same offsets.
    Create(links::CreateMirrorArguments),
    /// Show lag, rate and time left, what has stopped, and who still uses the source.
    Status(status::MirrorStatusArguments),
    /// Say whether it is safe to move. Fails if anything differs from the source, or is unknown.
    Check(check::CheckMirrorArguments),
    /// Read both clusters and compare their batches. Fails if they differ.
    Verify(verify::VerifyMirrorArguments),
    /// Copy the last records and open the topics for writes. Loses nothing.
    Promote(cutover::PromoteArguments),
    /// Open the topics for writes without the source, and say what may be missing.
    Failover(cutover::FailoverArguments),
    /// List the mirrors.
    List,
    /// Change the throttle, the patterns, the credentials or other settings.
    Alter(links::AlterMirrorArguments),
    /// Stop copying for now. Writes are still forwarded.
    Pause {
        /// The mirror.
        mirror: String,
    },
    /// Continue after a pause, and let stopped partitions try again.
    Resume {
        /// The mirror.
        mirror: String,
    },
    /// Let stopped partitions give up what contradicts the source, and copy again.
    Recopy(cutover::RecopyArguments),
    /// On a former source: turn its topics into mirrors of the cluster that took them over.
    Reverse(links::ReverseMirrorArguments),
    /// Remove a mirror whose topics are promoted, failed over or deleted. The topics stay.
    Delete {
        /// The mirror.
        mirror: String,
        /// Do not ask if applications still use the source, or the clusters differ.
        #[arg(short, long)]
        yes: bool,
    },
}

pub(crate) async fn run(context: &Context, command: MirrorCommand) -> anyhow::Result<()> {
    dispatch(context, command).await.map_err(without_code)
}

/// The brokers explain a refusal in whole sentences, to which its error code adds nothing. That of
/// a missing right stays, since it draws advice.
fn without_code(error: anyhow::Error) -> anyhow::Error {
    let outermost = error.chain().next().and_then(|it| it.downcast_ref::<ClientError>());
    match outermost {
        Some(ClientError::Refused { code, message: Some(message), .. })
            if *code != ErrorCode::ClusterAuthorizationFailed =>
        {
            anyhow::anyhow!("{message}")
        }
        _ => error,
    }
}

async fn dispatch(context: &Context, command: MirrorCommand) -> anyhow::Result<()> {
    match command {
        MirrorCommand::Create(arguments) => links::create(context, &arguments).await,
        MirrorCommand::Status(arguments) => status::run(context, &arguments).await,
        MirrorCommand::Check(arguments) => check::run(context, &arguments).await,
        MirrorCommand::Verify(arguments) => verify::run(context, &arguments).await,
        MirrorCommand::Promote(arguments) => cutover::promote(context, arguments).await,
        MirrorCommand::Failover(arguments) => cutover::failover(context, arguments).await,
        MirrorCommand::List => status::list(context).await,
        MirrorCommand::Alter(arguments) => links::alter(context, &arguments).await,
        MirrorCommand::Pause { mirror } => links::pause(context, &mirror).await,
        MirrorCommand::Resume { mirror } => links::resume(context, &mirror).await,
        MirrorCommand::Recopy(arguments) => cutover::recopy(context, arguments).await,
        MirrorCommand::Reverse(arguments) => links::reverse(context, &arguments).await,
        MirrorCommand::Delete { mirror, yes } => links::delete(context, &mirror, yes).await,
    }
}
