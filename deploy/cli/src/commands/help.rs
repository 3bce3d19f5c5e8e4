//! `ottla help` and `ottla version`.

use clap::{Args, Command};
use serde_json::json;

use crate::output::{Output, misuse, refuse};

/// Flags of `ottla help`.
#[derive(Args, Debug)]
pub(crate) struct HelpArguments {
    /// The command, such as "topics create".
    command: Vec<String>,
}

pub(crate) fn run(output: Output, root: Command, arguments: &HelpArguments) -> anyhow::Result<()> {
    refuse("--json", output.json, "the help is text")?;
    let mut command = &root;
    for word in &arguments.command {
        let parent = command.get_name();
        let unknown = || misuse(format!("{parent} has no command {word:?}"));
        command = command.find_subcommand(word).ok_or_else(unknown)?;
    }
    // Clap returns the help as an error.
    let words = arguments.command.iter().map(String::as_str);
    if let Err(help) =
        root.try_get_matches_from(["ottla"].into_iter().chain(words).chain(["--help"]))
    {
        help.print()?;
    }
    Ok(())
}

pub(crate) fn version(output: Output) -> anyhow::Result<()> {
    let version = env!("CARGO_PKG_VERSION");
    match output.json {
        true => output.value(&json!({ "version": version })),
        false => output.line(format_args!("ottla {version}")),
    }
}
