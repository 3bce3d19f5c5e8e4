//! The `ottla` command: a whole cluster in one process, and the operator's tools.
//!
//! Called under the name of one of Kafka's tools, it takes that tool's flags and prints what that
//! tool prints.
//!
//! Nothing here runs for each record or request, so this crate needs no optimization: such code is
//! in `ottla_cli_records`, and the servers of `ottla dev` start in `ottla_cli_servers`. A command
//! builds its own runtime ([`context::block_on`]), because the servers have theirs.

mod acl_flags;
mod commands;
mod config_warnings;
mod container;
mod files;
mod kafka_tools;
mod keyboard;
mod offsets_file;
mod partitions;
mod secrets;
mod size_limit;
mod spec;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use ottla_cli_records::{context, key_values, output};

/// Runs the command that the process was started with.
pub fn run() -> ExitCode {
    ottla_common::platform::prepare_name_lookups();
    // `ottla dev` runs servers, and `ottla bench` thousands of clients.
    ottla_common::process::open_files::raise_limit();
    let arguments: Vec<OsString> = std::env::args_os().collect();
    if let Some(exit_code) = container::init::run_as_child(&arguments) {
        return exit_code;
    }
    let program = arguments.first().map(Path::new).unwrap_or(Path::new("ottla"));
    if program.ends_with(container::PROGRAM) {
        return output::exit_code("ottla", container::run(&arguments));
    }
    if program.ends_with(container::cub::PROGRAM) {
        return output::exit_code(container::cub::PROGRAM, container::cub::run(&arguments));
    }
    if program.ends_with(container::health::PROGRAM) {
        return output::exit_code(container::health::PROGRAM, container::health::run(&arguments));
    }
    if let Some(tool) = kafka_tools::tool_name(program) {
        return kafka_tools::run(tool, arguments);
    }
    output::exit_code("ottla", commands::run(commands::parse(arguments)))
}
