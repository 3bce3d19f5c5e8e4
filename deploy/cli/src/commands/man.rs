//! `ottla man`.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Command};
use serde_json::json;

use crate::output::Output;

/// Flags of `ottla man`.
#[derive(Args, Debug)]
pub(crate) struct ManArguments {
    /// Where to write the pages, for example ~/.local/share/man/man1
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

/// Writes a page for `root` and for each of its subcommands.
pub(crate) fn run(output: Output, root: Command, arguments: &ManArguments) -> anyhow::Result<()> {
    let folder = &arguments.folder;
    std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(root, folder))
        .with_context(|| format!("cannot write the manual pages to {}", folder.display()))?;
    let result = json!({ "directory": folder.display().to_string() });
    output.done(result, format_args!("Wrote the manual pages to {}", folder.display()))
}
