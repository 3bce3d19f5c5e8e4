//! The `ottla-broker` server.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use ottla_broker::serve::{self, Serve};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// An Ottla broker: speaks Kafka's protocol, stores in Kafka's file formats.
#[derive(Parser)]
#[command(name = "ottla-broker", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a broker until SIGINT or SIGTERM
    Serve(Serve),
}

fn main() -> ExitCode {
    ottla_common::platform::prepare_name_lookups();
    let Command::Serve(arguments) = Arguments::parse().command;
    match serve::run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ottla-broker: {}", ottla_common::text::with_causes(&*error));
            ExitCode::FAILURE
        }
    }
}
