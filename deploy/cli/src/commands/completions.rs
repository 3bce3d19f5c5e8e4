//! `ottla completions`: prints a shell's tab completion script for all commands and flags.

use clap::Args;
use clap_complete::Shell;

use super::definition;

/// Flags of `ottla completions`.
#[derive(Args, Debug)]
pub(crate) struct CompletionsArguments {
    /// The shell.
    shell: Shell,
}

pub(crate) fn run(arguments: &CompletionsArguments) -> anyhow::Result<()> {
    // Buffered, because `generate` panics on a write error, such as a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut definition(), "ottla", &mut script);
    std::io::Write::write_all(&mut std::io::stdout().lock(), &script)?;
    Ok(())
}
