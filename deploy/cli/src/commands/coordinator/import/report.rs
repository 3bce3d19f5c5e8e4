//! The output of `ottla coordinator import`, which copies the znodes of a running ZooKeeper or
//! coordinator (the source) into another tree (the copy).

use serde_json::{Value, json};

use super::compare::{Comparison, Difference, Named};
use super::write::Written;
use crate::output::Output;

/// How many conflicts, and how many skipped, kept or unreadable paths, the text output lists.
const PATHS_SHOWN: usize = 20;

/// Prints what an import would change, for `--dry-run`.
pub(crate) fn print_differences(output: Output, comparison: &Comparison) -> anyhow::Result<()> {
    if output.json {
        let differences = comparison.differences.iter().map(difference_json);
        return output.value(&json!({
            "differences": differences.collect::<Vec<_>>(),
            "existing": comparison.equal,
            "only_on_copy": comparison.only_on_copy,
            "left_out": left_out(comparison),
            "failed": named(&comparison.unreadable),
        }));
    }
    for difference in &comparison.differences {
        let Difference { path, change, conflict } = difference;
        match conflict {
            None => output.line(format_args!("{:<8} {path}", change.name()))?,
            Some(what) => {
                output.line(format_args!("{:<8} {path} ({what} on the copy)", change.name()))?;
            }
        }
    }
    print_what_stays(output, comparison)
}

pub(crate) fn print_written(
    output: Output,
    comparison: &Comparison,
    written: &Written,
) -> anyhow::Result<()> {
    let failed = || comparison.unreadable.iter().chain(&written.failed);
    if output.json {
        return output.value(&json!({
            "copied": written.created,
            "existing": comparison.equal,
            "overwritten": written.replaced,
            "deleted": written.deleted,
            "only_on_copy": comparison.only_on_copy,
            "left_out": left_out(comparison),
            "failed": named(failed()),
        }));
    }
    print_what_stays(output, comparison)?;
    for Named { path, what } in &written.failed {
        eprintln!("not copied: {path}: {what}");
    }
    output.line(format_args!(
        "{} znodes copied, {} replaced, {} deleted, {} unchanged, {} skipped, {} failed",
        written.created,
        written.replaced,
        written.deleted,
        comparison.equal,
        comparison.ephemerals.len(),
        failed().count()
    ))
}

/// Names the znodes that were changed on the copy.
pub(crate) fn print_conflicts(comparison: &Comparison) {
    for Difference { path, conflict, .. } in comparison.conflicts().take(PATHS_SHOWN) {
        eprintln!("{} on the copy: {path}", conflict.unwrap_or_default());
    }
}

/// Lists the znodes that the import neither copies nor deletes.
fn print_what_stays(output: Output, comparison: &Comparison) -> anyhow::Result<()> {
    some(output, "skipped (ephemeral)", &comparison.ephemerals)?;
    some(output, "only on the copy, kept", &comparison.only_on_copy)?;
    for Named { path, what } in comparison.unreadable.iter().take(PATHS_SHOWN) {
        eprintln!("not copied: {path}: {what}");
    }
    Ok(())
}

/// Prints the first `PATHS_SHOWN` paths, then the number of the others.
fn some(output: Output, what: &str, paths: &[String]) -> anyhow::Result<()> {
    for path in paths.iter().take(PATHS_SHOWN) {
        output.line(format_args!("{what}: {path}"))?;
    }
    match paths.len().checked_sub(PATHS_SHOWN) {
        None | Some(0) => Ok(()),
        Some(more) => output.line(format_args!("{what}: {more} more")),
    }
}

fn difference_json(difference: &Difference) -> Value {
    let Difference { path, change, conflict } = difference;
    json!({ "path": path, "change": change.name(), "on_copy": conflict })
}

fn left_out(comparison: &Comparison) -> Vec<Value> {
    let paths = comparison.ephemerals.iter();
    paths.map(|path| json!({ "path": path, "what": "ephemeral" })).collect()
}

fn named<'a>(all: impl IntoIterator<Item = &'a Named>) -> Vec<Value> {
    let named = |Named { path, what }: &Named| json!({ "path": path, "what": what });
    all.into_iter().map(named).collect()
}
