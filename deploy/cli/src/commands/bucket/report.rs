//! Prints the results of restores and of a verification.

use std::collections::BTreeMap;

use ottla_bucket::replace::Replacement;
use ottla_bucket::restore::RestoredPartition;
use ottla_bucket::restore::cluster::RestoreReport;
use ottla_bucket::restore::topic::TopicCopy;
use ottla_bucket::verify::Verification;
use ottla_common::quantities::{count_of, size_text};
use serde_json::json;

use crate::output::{Output, printable};

/// Of each kind; `--json` has all.
const LINES_MAX: usize = 20;

fn time(at_ms: Option<i64>) -> String {
    let at = at_ms.and_then(|at_ms| jiff::Timestamp::from_millisecond(at_ms).ok());
    at.map_or_else(|| "unknown".to_owned(), |at| format!("{at:.0}"))
}

fn list(output: Output, title: &str, lines: &[String]) -> anyhow::Result<()> {
    if !lines.is_empty() {
        output.line(format!("\n{title}"))?;
    }
    lines.iter().take(LINES_MAX).try_for_each(|it| output.line(format!("  {}", printable(it))))?;
    match lines.len().saturating_sub(LINES_MAX) {
        0 => Ok(()),
        more => output.line(format!("  and {more} more (--json shows all)")),
    }
}

fn losses(output: Output, partitions: &[RestoredPartition]) -> anyhow::Result<()> {
    let (mut missing, mut aborted) = (Vec::new(), Vec::new());
    for it in partitions {
        let name = format!("{}-{}", it.topic, it.partition);
        for gap in &it.gaps {
            missing.push(format!("{name}: offsets {} to {}", gap.start, gap.end - 1));
        }
        if it.known_end_offset > it.end_offset {
            let (first, last) = (it.end_offset, it.known_end_offset - 1);
            missing.push(format!("{name}: offsets {first} to at least {last}"));
        }
        aborted.extend(it.aborted_producers.iter().map(|id| format!("{name}: producer {id}")));
    }
    list(output, "Known to be missing:", &missing)?;
    let title = "Transactions that are aborted for lack of their end; other partitions may have \
                 them as committed:";
    list(output, title, &aborted)
}

pub(crate) fn restoration(
    output: Output,
    report: &RestoreReport,
    is_dry: bool,
) -> anyhow::Result<()> {
    if output.json {
        return output.value(report);
    }
    let verb = if is_dry { "A restore would bring back" } else { "Restored" };
    let changed = time(Some(report.metadata_at_ms));
    output.line(format!(
        "{verb} cluster {}, whose metadata last changed at {changed}.\n",
        report.cluster_id
    ))?;
    let mut topics: BTreeMap<&str, Vec<&RestoredPartition>> = BTreeMap::new();
    for partition in &report.partitions {
        topics.entry(&partition.topic).or_default().push(partition);
    }
    let rows = topics.iter().map(|(name, partitions)| {
        let offsets: i64 = partitions.iter().map(|it| it.end_offset - it.start_offset).sum();
        let complete = partitions.iter().map(|it| it.complete_at_ms).min().flatten();
        [json!(name), json!(partitions.len()), json!(offsets), json!(time(complete))]
    });
    output.rows(["topic", "partitions", "offsets", "complete_until"], rows)?;
    output.line("\nWhat was written after these times may be missing, also commits of groups.")?;
    losses(output, &report.partitions)?;
    let title = "Created after the backup of the metadata, so without their names, configs and \
                 ACLs.\nThey have one replica, and keep all records until you set cleanup.policy:";
    list(output, title, &report.unnamed_topics)?;
    let title = "Not restored, since they are empty and newer than the backup of the metadata:";
    list(output, title, &report.omitted_partitions)?;
    list(output, "Positions that were beyond the restored records:", &report.lowered_positions)?;
    list(output, "Damage in the bucket:", &report.damage)?;
    let title = "The lost brokers' settings may differ from the new ones. Nothing is deleted for \
                 that until\nthe brokers' files agree, or you run \"ottla bucket \
                 confirm-settings\":";
    list(output, title, &report.setting_differences)?;
    if report.omitted_secrets > 0 {
        output.line(format!(
            "\nNot restored without bucket.backup.password: {} of users and their quotas, tokens, \
             mirrors or passwords. Create them again.",
            count_of(report.omitted_secrets, "znode")
        ))?;
    }
    Ok(())
}

pub(super) fn topic(output: Output, name: &str, copy: &TopicCopy) -> anyhow::Result<()> {
    copy.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    if output.json {
        return output.value(copy);
    }
    let all = &copy.partitions;
    output.line(format!("Created topic {name} from the bucket.\n"))?;
    let rows = all.iter().map(|it| {
        let (replicas, complete) = (json!(it.replicas.len()), json!(time(it.complete_at_ms)));
        [json!(it.partition), replicas, json!(it.start_offset), json!(it.end_offset), complete]
    });
    output.rows(["partition", "replicas", "start", "end", "complete_until"], rows)?;
    output.line("\nWhat was written after these times may be missing.")?;
    losses(output, all)
}

pub(super) fn replacement(output: Output, report: &Replacement) -> anyhow::Result<()> {
    if output.json {
        return output.value(report);
    }
    output.line(
        "The cluster uses this bucket now, and the brokers that have it as bucket.url upload their \
         records.\n\"ottla bucket status\" shows when the backup is complete.",
    )?;
    let tiered: Vec<String> = report.tiered_topics.iter().cloned().collect();
    list(output, "These topics lose the records that had left their leaders' disks:", &tiered)
}

pub(super) fn verification(
    output: Output,
    found: &Verification,
    is_deep: bool,
) -> anyhow::Result<()> {
    if output.json {
        return output.value(found);
    }
    output.line(format!(
        "Checked {} of {} ({}), by their {}.",
        count_of(found.pieces, "piece"),
        count_of(found.partitions, "partition"),
        size_text(found.bytes as f64),
        if is_deep { "checksums" } else { "sizes" }
    ))?;
    output.line(match found.metadata_at_ms {
        Some(_) => format!(
            "The metadata is backed up, with its last change at {}.",
            time(found.metadata_at_ms)
        ),
        None => "The metadata is not backed up, so the cluster cannot be restored.".to_owned(),
    })?;
    let unknown: Vec<String> = found.unknown_topics.iter().cloned().collect();
    list(output, "Not checked, since no topic has these IDs:", &unknown)?;
    list(output, "Problems:", &found.problems)
}
