//! `ottla schemas diff`: the lines in which two schemas differ.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use ottla_operations::registry::{DiffLine, RegistryClient, Schema, SchemaVersion, diff};
use serde_json::json;

use super::version_number;
use crate::files;
use crate::output::{Color, Output, paint, printable};

/// Unchanged lines around a change.
const CONTEXT_LINES: usize = 3;

#[derive(Args, Debug)]
pub(super) struct DiffArguments {
    /// The subject.
    subject: String,
    /// The older version [default: the one before the newer]
    #[arg(value_parser = version_number())]
    old: Option<i32>,
    /// The newer version [default: the latest]
    #[arg(value_parser = version_number())]
    new: Option<i32>,
    /// Take this file as the newer version; - is standard input.
    #[arg(short, long, conflicts_with = "new")]
    file: Option<PathBuf>,
}

pub(super) async fn run(
    output: Output,
    registry: &RegistryClient,
    arguments: &DiffArguments,
) -> anyhow::Result<()> {
    let DiffArguments { subject, old, new, file } = arguments;
    let name = |it: &SchemaVersion| format!("{subject} version {} (ID {})", it.version, it.id);
    let (old, new_name, new) = if let Some(file) = file {
        let old = registry.version(subject, *old).await?;
        let new = Schema { text: files::text_or_stdin(file)?, ..old.schema.clone() };
        (old, file.display().to_string(), new)
    } else {
        let new = registry.version(subject, *new).await?;
        let earlier = registry.versions(subject, false).await?.into_iter();
        let number = old.or(earlier.filter(|number| *number < new.version).max());
        let number =
            number.with_context(|| format!("{} has only one version", printable(subject)))?;
        (registry.version(subject, Some(number)).await?, name(&new), new.schema)
    };
    let lines = diff(&old.schema.comparable(), &new.comparable());
    let is_change = |line: &DiffLine| !matches!(line, DiffLine::Same(_));
    let is_changed = lines.iter().any(is_change);
    let marked = |line: &DiffLine| match line {
        DiffLine::Same(text) => format!(" {text}"),
        DiffLine::Removed(text) => format!("-{text}"),
        DiffLine::Added(text) => format!("+{text}"),
    };
    if output.json {
        let lines: Vec<_> = lines.iter().map(marked).collect();
        let (old, new) = (name(&old), new_name);
        return output
            .value(&json!({ "old": old, "new": new, "changed": is_changed, "lines": lines }));
    }
    if !is_changed {
        return output
            .line(printable(&format!("{} and {new_name} have the same text", name(&old))));
    }
    output.line(format_args!("--- {}\n+++ {}", printable(&name(&old)), printable(&new_name)))?;
    let mut has_skipped = false;
    for (index, line) in lines.iter().enumerate() {
        let near = lines.iter().take(index + CONTEXT_LINES + 1);
        let is_shown = near.skip(index.saturating_sub(CONTEXT_LINES)).any(is_change);
        let text = printable(&marked(line).replace('\t', "  ")).into_owned();
        match line {
            DiffLine::Removed(_) => output.line(paint(Color::Red, &text))?,
            DiffLine::Added(_) => output.line(paint(Color::Green, &text))?,
            DiffLine::Same(_) if is_shown => output.line(text)?,
            DiffLine::Same(_) if has_skipped => {}
            DiffLine::Same(_) => output.line(paint(Color::Dim, " ..."))?,
        }
        has_skipped = !is_shown;
    }
    Ok(())
}
