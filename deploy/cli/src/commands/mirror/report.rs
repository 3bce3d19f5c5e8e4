//! What the commands for mirrors share: looking up a link, and parts of their output.

use anyhow::Context as _;
use ottla_client::admin::Admin;
use ottla_common::mirror::comparison::{Aspect, MirrorVerdict, Mismatch};
use ottla_common::mirror::status::{LinkStatus, MirrorTopicStatus};
use ottla_common::quantities;
use ottla_operations::mirror::{LinkComparison, NextStep, next_step};

use crate::context::Context;
use crate::output::{Color, paint, printable};

/// How many names a sentence lists.
const NAMED_MAX: usize = 8;

pub(super) async fn link(
    admin: &Admin,
    name: &str,
    with_partitions: bool,
) -> anyhow::Result<LinkStatus> {
    let links = admin.describe_mirrors(Some(name), with_partitions).await?;
    links.into_iter().next().with_context(|| format!("mirror {name} does not exist"))
}

/// The link's topics with these names; all if none is named.
pub(super) fn chosen(
    link: &LinkStatus,
    names: &[String],
) -> anyhow::Result<Vec<MirrorTopicStatus>> {
    if let Some(name) = names.iter().find(|name| link.topics.iter().all(|it| it.name != **name)) {
        let link = &link.name;
        anyhow::bail!(
            "mirror {link} has no topic {name}; \"ottla mirror status {link}\" lists them"
        );
    }
    let is_chosen = |topic: &&MirrorTopicStatus| names.is_empty() || names.contains(&topic.name);
    Ok(link.topics.iter().filter(is_chosen).cloned().collect())
}

/// With the flags that name the cluster: an operator of a mirror works with two.
pub(super) fn command_line(context: &Context, step: &NextStep) -> String {
    format!("ottla {}{}", step.command, context.cluster_flags)
}

pub(super) fn print_step(context: &Context, step: &NextStep) -> anyhow::Result<()> {
    let (next, command) = (paint(Color::Bold, "Next:"), command_line(context, step));
    context.output.remark(format_args!("\n{next} {}\n  {}", step.text, printable(&command)))
}

pub(super) fn warn_of(mismatches: &[&Mismatch]) {
    for mismatch in mismatches.iter().take(NAMED_MAX) {
        eprintln!("Warning: {}", printable(&mismatch.reason));
    }
    if mismatches.len() > NAMED_MAX {
        eprintln!("Warning: \"ottla mirror check\" shows all {} of these", mismatches.len());
    }
}

/// All mismatches but the lag of records, which has figures of its own.
pub(super) fn without_lag(comparison: &LinkComparison) -> Vec<&Mismatch> {
    let is_lag = |it: &Mismatch| {
        it.aspect == Aspect::Records && it.is_passing && it.verdict == MirrorVerdict::Different
    };
    comparison.mismatches.iter().filter(|it| !is_lag(it)).collect()
}

/// Prints the mismatches and the next step after a change. That is made, so nothing here fails it.
pub(super) async fn advise(context: &Context, admin: &Admin, name: &str) -> anyhow::Result<()> {
    match link(admin, name, false).await {
        Ok(link) => {
            warn_of(&without_lag(&LinkComparison::of(&link)));
            print_step(context, &next_step(&link))
        }
        Err(_) => advise_to_watch(context, name),
    }
}

pub(super) fn advise_to_watch(context: &Context, name: &str) -> anyhow::Result<()> {
    let command = format!("mirror status {name} --watch");
    print_step(context, &NextStep { text: "Watch it catch up.", command })
}

/// `a, b, c and 4 more`.
pub(super) fn some_of<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let names: Vec<String> = names.into_iter().cloned().collect();
    printable(&quantities::some_of(&names, NAMED_MAX)).into_owned()
}
