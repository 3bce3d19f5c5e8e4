//! The `ottla-coordinator` server.

use clap::{Parser, Subcommand};
use ottla_coordinator::serve::{self, Serve};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Ottla's coordinator: a replicated tree of nodes with sessions, ephemerals and watches.
#[derive(Debug, Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one member until SIGINT or SIGTERM, or until it cannot continue
    Serve(Serve),
}

fn main() -> anyhow::Result<()> {
    ottla_common::platform::prepare_name_lookups();
    let Cli { command: Command::Serve(arguments) } = Cli::parse();
    serve::run(&arguments)
}
