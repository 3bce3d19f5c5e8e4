//! `ottla completions`: prints a shell's tab completion script for all commands and flags.

use clap::{Args, CommandFactory};
use clap_complete::Shell;

use super::Arguments;

/// Flags of `ottla completions`.
#[derive(Args, Debug)]
pub struct CompletionsArguments {
    /// The shell, for example: ottla completions bash > /etc/bash_completion.d/ottla
    shell: Shell,
}

pub fn run(arguments: &CompletionsArguments) -> anyhow::Result<()> {
    // Buffered, because `generate` panics on a write error, such as a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut Arguments::command(), "ottla", &mut script);
    std::io::Write::write_all(&mut std::io::stdout().lock(), &script)?;
    Ok(())
}
