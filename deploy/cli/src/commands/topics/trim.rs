//! `ottla topics trim`: deletes the oldest records of partitions.

use clap::Args;
use ottla_cli_records::flag_values::time;
use ottla_client::admin::Admin;
use ottla_common::quantities::count_of;
use ottla_operations::lag::Offsets;
use ottla_operations::offset_reset::{Target, target_offsets};
use serde_json::json;

use super::fail_if_any;
use crate::output::{Output, confirm, misuse};
use crate::partitions::selected_partitions;

/// Flags of `ottla topics trim`.
#[derive(Args, Debug)]
pub(crate) struct TrimArguments {
    /// The topics, or some of their partitions.
    #[arg(required = true, value_name = "TOPIC[:PARTITIONS]")]
    topics: Vec<String>,
    /// Delete what is before this: an offset, end, or a time such as 7d (ago) or 2026-01-31.
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true, value_parser = parse_limit)]
    before: Target,
    /// Only print the new first offsets.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask.
    #[arg(short, long)]
    yes: bool,
}

fn parse_limit(text: &str) -> Result<Target, String> {
    match (text, text.parse()) {
        ("end" | "latest", _) => Ok(Target::Latest),
        (_, Ok(offset @ 0..)) => Ok(Target::Offset(offset)),
        _ => time(text).map(Target::Time).map_err(|why| format!("not an offset or end, so {why}")),
    }
}

pub(crate) async fn run(
    output: Output,
    admin: &Admin,
    arguments: &TrimArguments,
) -> anyhow::Result<()> {
    let mut names = selected_partitions(admin, &arguments.topics).await?;
    names.sort();
    names.dedup();
    let starts = target_offsets(admin, &names, Target::Earliest, &Offsets::new()).await?;
    let mut new = target_offsets(admin, &names, arguments.before, &Offsets::new()).await?;
    // A mistyped offset must not empty the partition.
    if let Target::Offset(wanted) = arguments.before
        && let Some((name, end)) = new.iter().find(|(_, offset)| **offset < wanted)
    {
        let advice = "name partitions as TOPIC:PARTITION; --before end deletes all records";
        return Err(misuse(format!("{name} ends at {end}, before offset {wanted} ({advice})")));
    }
    new.retain(|name, offset| starts.get(name) != Some(offset));
    if new.is_empty() {
        return output.notice("No record is that old; nothing was deleted");
    }
    let rows = new.iter().map(|(name, offset)| {
        let from = starts.get(name).copied();
        [json!(name.topic), name.partition.into(), from.into(), (*offset).into()]
    });
    output.rows(["topic", "partition", "start", "new start"], rows)?;
    if arguments.dry_run {
        return output.notice("Nothing was deleted");
    }
    if !arguments.yes {
        confirm("Delete the records before the new starts?")?;
    }
    let results = admin.delete_records(&new.into_iter().collect::<Vec<_>>()).await;
    let failures = results.iter().filter_map(|(_, result)| result.as_ref().err());
    let failures: Vec<String> = failures.map(ToString::to_string).collect();
    output.remark(format_args!(
        "Trimmed {}",
        count_of(results.len() - failures.len(), "partition")
    ))?;
    fail_if_any(&failures)
}
