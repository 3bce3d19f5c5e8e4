//! `ottla schemas import`: copies another registry.

use std::path::PathBuf;

use anyhow::{Context as _, bail};
use clap::Args;
use ottla_cli_records::properties::Properties;
use ottla_cli_records::registry::named;
use ottla_common::quantities::count_of;
use ottla_operations::registry::RegistryClient;
use ottla_operations::registry::import::ImportPlan;
use serde_json::json;

use crate::output::{Output, printable};

#[derive(Args, Debug)]
pub(super) struct ImportArguments {
    /// The registry to copy.
    #[arg(long, value_name = "URL")]
    from: String,
    /// Properties with the credentials and TLS settings for it: basic.auth.user.info,
    /// bearer.auth.token, ssl.truststore.location and the like.
    #[arg(long, value_name = "FILE")]
    from_config: Option<PathBuf>,
    /// Only say what would be copied.
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(
    output: Output,
    to: &RegistryClient,
    arguments: &ImportArguments,
) -> anyhow::Result<()> {
    let from = named(&arguments.from, &Properties::new(arguments.from_config.as_deref(), [])?)?;
    let cannot = || format!("cannot import {} into {}", from.url(), to.url());
    let plan = ImportPlan::new(&from, to).await.with_context(cannot)?;
    if !plan.conflicts.is_empty() {
        plan.conflicts.iter().for_each(|conflict| eprintln!("{}", printable(conflict)));
        let conflicts = count_of(plan.conflicts.len(), "conflict");
        bail!("{}: {conflicts} with its schemas; nothing was changed", cannot());
    }
    if !arguments.dry_run {
        plan.run(to).await.with_context(cannot)?;
    }
    for subject in plan.in_import_mode() {
        eprintln!(
            "Note: {} stays in the mode IMPORT, which refuses applications' new schemas. If an \
             interrupted import has left it, send DELETE /mode/SUBJECT to the registry.",
            printable(subject)
        );
    }
    let (versions, subjects, present) = (plan.versions.len(), plan.written().len(), plan.present);
    if output.json {
        return output.value(&json!({
            "versions": versions, "subjects": subjects, "present": present,
            "dry_run": arguments.dry_run,
        }));
    }
    let verb = if arguments.dry_run { "Would import" } else { "Imported" };
    let (versions, subjects) = (count_of(versions, "version"), count_of(subjects, "subject"));
    let rest = if present > 0 { format!("; {present} already here") } else { String::new() };
    output.line(format_args!("{verb} {versions} of {subjects} from {}{rest}", from.url()))
}
