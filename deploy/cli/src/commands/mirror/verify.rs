//! `ottla mirror verify`: compares the copy with the source, and says what it has left out.

use anyhow::Context as _;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use ottla_cli_records::waiting::announced;
use ottla_common::mirror::comparison::{Aspect, MirrorVerdict, Mismatch};
use ottla_common::quantities::{count_of, count_text, size_text};
use ottla_operations::mirror::verify::{Tally, VerifiedPartition, Verifier};
use ottla_operations::mirror::{LinkComparison, NextStep};
use serde_json::json;

use super::check::{PATIENCE, print_mismatches, settled, summary};
use super::report::{advise, chosen, link, print_step, some_of};
use super::source::SourceArguments;
use crate::context::Context;
use crate::output::{Color, Output, paint, printable};

/// Flags of `ottla mirror verify`.
#[derive(Args, Debug)]
pub(crate) struct VerifyMirrorArguments {
    /// The mirror.
    mirror: String,
    /// The topics [default: all]
    topics: Vec<String>,
    #[command(flatten)]
    source: SourceArguments,
}

pub(super) async fn run(
    context: &Context,
    arguments: &VerifyMirrorArguments,
) -> anyhow::Result<()> {
    let (name, output, copy) = (&arguments.mirror, context.output, context.admin().await?);
    let link = link(&copy, name, true).await?;
    let topics = chosen(&link, &arguments.topics)?;
    anyhow::ensure!(!topics.is_empty(), "mirror {name} has no topics, so nothing was compared");
    let source = arguments.source.connect(&link).await?;
    let verifier = Verifier { source: &source, copy: &copy };
    let left_out = match arguments.topics.is_empty() {
        true => verifier.left_out(&link).await.context("cannot list the topics")?,
        false => Vec::new(),
    };
    let bar = ProgressBar::new(topics.iter().map(|topic| topic.partition_count as u64).sum());
    bar.set_style(ProgressStyle::with_template("Comparing [{bar:30}] {pos}/{len} partitions")?);
    bar.tick();
    let on_done = |_: &VerifiedPartition| bar.inc(1);
    let comparing = verifier.verify(&topics, &on_done);
    let results = match bar.is_hidden() {
        true => announced(|| "the comparison of all records".to_owned(), comparing).await,
        false => comparing.await,
    };
    bar.finish_and_clear();
    let named = &arguments.topics;
    let comparison =
        LinkComparison::of(&settled(&copy, name, PATIENCE, &|it| doubts(it, named)).await?);
    let doubts = doubts(&comparison, named);

    let mut total = Tally::default();
    results.iter().for_each(|result| total.add(&result.tally));
    let differing = results.iter().filter(|it| it.difference.is_some()).count();
    let failed = results.iter().filter(|it| it.failure.is_some()).count();
    if output.json {
        output.value(&json!({
            "mirror": name,
            "differing_partitions": differing,
            "failed_partitions": failed,
            "left_out_topics": left_out,
            "mismatches": doubts,
            "total": total,
            "partitions": results,
        }))?;
    } else {
        print(output, &results, &total)?;
        print_mismatches(output, &doubts, usize::MAX)?;
    }
    if let Some(first) = results.iter().find(|it| it.difference.is_some()) {
        let text = "Look at the record on both sides, and at the state of its partition.";
        let command = format!("mirror status {name} --partitions");
        print_step(context, &NextStep { text, command })?;
        let count = count_of(differing, "partition");
        anyhow::bail!("found differences in {count}, the first in topic {}", first.topic);
    }
    let count = count_of(failed, "partition");
    anyhow::ensure!(failed == 0, "the comparison is incomplete: {count} could not be read");
    anyhow::ensure!(
        left_out.is_empty(),
        "the mirror lacks {} of the source: {} (its status says why)",
        count_of(left_out.len(), "topic"),
        some_of(&left_out)
    );
    let lacked = total.uncopied_offsets + total.deleted_only_in_copy;
    anyhow::ensure!(
        total.equal_records > 0 || lacked == 0,
        "nothing was compared: the copy has none of the source's records"
    );
    anyhow::ensure!(
        doubts.is_empty(),
        "mirror {name} does not equal its source: {}",
        summary(&doubts)
    );
    output.remark(match total.equal_records {
        0 => "No record was compared.".to_owned(),
        _ if lacked > 0 => "No difference was found in the records that the copy has.".to_owned(),
        _ => paint(Color::Green, "No difference was found."),
    })?;
    advise(context, &copy, name).await
}

/// Those of the named topics, or all. What the brokers do not know about records was just read.
fn doubts<'a>(comparison: &'a LinkComparison, named: &[String]) -> Vec<&'a Mismatch> {
    let is_named = |topic: &str| named.iter().any(|name| name == topic);
    let all = comparison.doubts().filter(|it| named.is_empty() || it.topic().is_some_and(is_named));
    all.filter(|it| it.aspect != Aspect::Records || it.verdict == MirrorVerdict::Different)
        .collect()
}

fn print(output: Output, results: &[VerifiedPartition], total: &Tally) -> anyhow::Result<()> {
    output.line(format_args!(
        "Read {} on both sides\nEqual: {}; {} with the same bytes and checksums ({})",
        count_of(results.len(), "partition"),
        count_of(total.equal_records, "record"),
        match total.equal_batches {
            1 => "1 batch".to_owned(),
            count => format!("{} batches", count_text(count)),
        },
        size_text(total.equal_bytes as f64)
    ))?;
    for (count, noun, reason) in [
        (total.uncopied_offsets, "offset", "that the mirror had not copied yet"),
        (total.deleted_only_in_copy, "offset", "that the copy has deleted and the source has"),
        (total.deleted_offsets - total.deleted_only_in_copy, "offset", "that one side has deleted"),
        (total.compacted_records, "record", "that only one side of a compacted topic has"),
    ] {
        if count > 0 {
            output.line(format_args!("Not compared: {} {reason}", count_of(count, noun)))?;
        }
    }
    for VerifiedPartition { topic, partition, difference, failure, .. } in results {
        if let Some(text) = difference.as_ref().map(ToString::to_string).or(failure.clone()) {
            let name = paint(Color::Red, format_args!("{topic}-{partition}"));
            output.line(format_args!("{name}: {}", printable(&text)))?;
        }
    }
    Ok(())
}
