//! `ottla broker`: runs a broker, as the program `ottla-broker` does.

use clap::{Args, Subcommand};
use ottla_broker::serve::{self, Serve};

use crate::context::GlobalArguments;

/// Flags of `ottla broker`: those of the server, with or without the word `serve`.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct BrokerArguments {
    #[command(subcommand)]
    command: Option<BrokerCommand>,
    #[command(flatten)]
    serve: Serve,
}

#[derive(Debug, Subcommand)]
enum BrokerCommand {
    /// Run a broker until SIGINT or SIGTERM; the same as "ottla broker" without a command.
    Serve(Serve),
}

/// Runs a broker, on the server's own runtime.
pub(crate) fn run(global: &GlobalArguments, arguments: &BrokerArguments) -> anyhow::Result<()> {
    global.check_for_broker()?;
    match &arguments.command {
        Some(BrokerCommand::Serve(serve)) => serve::run(serve),
        None => serve::run(&arguments.serve),
    }
}
