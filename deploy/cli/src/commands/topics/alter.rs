//! `ottla topics alter`: adds partitions, or changes the replication factor.

use anyhow::ensure;
use clap::{ArgGroup, Args};
use ottla_cli_records::waiting::announced;
use ottla_client::admin::{Admin, ConfigResource};
use ottla_common::quantities::count_of;
use ottla_operations::reassignment::{self, Counts, PROGRESS_PAUSE, Plan};
use ottla_operations::topics::add_partitions;
use ottla_operations::{configs, replication_factor};
use serde_json::json;

use crate::output::Output;
use crate::size_limit::print_size_limit;

/// Flags of `ottla topics alter`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("change").required(true))]
pub(crate) struct AlterArguments {
    /// The topic.
    topic: String,
    /// The new number of partitions.
    #[arg(short, long, group = "change")]
    partitions: Option<i32>,
    /// The new number of replicas of each partition. Leaders stay where they are.
    #[arg(short, long, group = "change", value_parser = clap::value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,
    /// Return as soon as the replicas have started to change.
    #[arg(long, conflicts_with = "partitions")]
    no_wait: bool,
    /// Only print the new replicas, as a file for "ottla topics reassign --execute".
    #[arg(long, conflicts_with_all = ["partitions", "no_wait"])]
    dry_run: bool,
}

pub(crate) async fn run(
    output: Output,
    admin: &Admin,
    arguments: &AlterArguments,
) -> anyhow::Result<()> {
    let topic = &arguments.topic;
    if let Some(partitions) = arguments.partitions {
        add_partitions(admin, topic, partitions, None).await?;
        let result = json!({ "topic": topic, "partitions": partitions });
        output.done(result, format_args!("Topic {topic} now has {partitions} partitions"))?;
        print_size_limit(admin, &[topic], None).await;
    }
    match arguments.replication_factor {
        Some(factor) => change_factor(output, admin, arguments, factor.into()).await,
        None => Ok(()),
    }
}

async fn change_factor(
    output: Output,
    admin: &Admin,
    arguments: &AlterArguments,
    factor: usize,
) -> anyhow::Result<()> {
    let topic = &arguments.topic;
    let moving = admin.list_partition_reassignments().await?;
    ensure!(
        moving.iter().all(|each| *each.partition.topic != **topic),
        "replicas of {topic} are being moved; wait until \"ottla cluster status\" shows none"
    );
    let plan = replication_factor::plan(admin, topic, factor).await?;
    let result =
        |done: bool| json!({ "topic": topic, "replication_factor": factor, "complete": done });
    if plan.partitions.is_empty() {
        let message = format_args!("Topic {topic} has replication factor {factor} already");
        return output.unchanged(result(true), message);
    }
    let configs = configs::describe(admin, ConfigResource::topic(topic)).await?;
    let minimum = configs.iter().find(|entry| entry.name == "min.insync.replicas");
    let minimum = minimum.and_then(|entry| configs::value_text(entry).parse::<usize>().ok());
    if let Some(minimum) = minimum.filter(|minimum| *minimum > factor) {
        eprintln!("Warning: min.insync.replicas is {minimum}, more than the topic will have");
    }
    if arguments.dry_run {
        return output.line(plan.json()?);
    }
    reassignment::start(admin, &plan).await?;
    let partitions = count_of(plan.partitions.len(), "partition");
    let begun = format!("Changing the replicas of {partitions}");
    if arguments.no_wait {
        return output.done(result(false), begun);
    }
    output.remark(begun)?;
    announced(|| "the replicas to be in sync".to_owned(), wait(output, admin, &plan)).await?;
    output.done(result(true), format_args!("Topic {topic} now has replication factor {factor}"))?;
    print_size_limit(admin, &[topic], None).await;
    Ok(())
}

async fn wait(output: Output, admin: &Admin, plan: &Plan) -> anyhow::Result<()> {
    let (mut printed, partitions) = (0, count_of(plan.partitions.len(), "partition"));
    loop {
        let Counts { done, moving, elsewhere } = Counts::read(admin, plan).await?;
        if moving == 0 {
            ensure!(elsewhere == 0, "another reassignment moved {elsewhere} of the partitions");
            return Ok(());
        }
        if std::mem::replace(&mut printed, done) != done {
            output.remark(format_args!("Changed {done} of {partitions}"))?;
        }
        tokio::time::sleep(PROGRESS_PAUSE).await;
    }
}
